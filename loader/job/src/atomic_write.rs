//! Replaces a local file atomically, for readers such as Prometheus' node exporter.

use std::path::{Path, PathBuf};
use std::{fs, io};

use broker_common::atomic_file;
use loader_store::owners::hand_over;

/// Writes a file under another name, then renames it.
pub fn file(file: &Path, text: &str) -> io::Result<()> {
    // Renaming would replace a device such as /dev/stdout.
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        return fs::write(file, text);
    }
    atomic_file::replace(file, &temp_path(file), |temp| {
        fs::write(temp, text)?;
        // In a directory such as /tmp, the usual writer could not replace a file of root's.
        hand_over(temp, file);
        Ok(())
    })
}

/// Checks that [`file`] can create its temporary file.
pub fn probe(file: &Path) -> io::Result<()> {
    let temp = temp_path(file);
    fs::write(&temp, "").and_then(|()| fs::remove_file(&temp))
}

/// Returns a name that the exporter ignores, because it does not end in `.prom`.
fn temp_path(file: &Path) -> PathBuf {
    file.with_added_extension(format!("{}.tmp", std::process::id()))
}
