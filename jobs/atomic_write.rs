//! Replaces a local file atomically, for readers such as Prometheus' node exporter.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// Writes a file under another name, then renames it.
pub(crate) fn file(file: &Path, text: &str) -> io::Result<()> {
    // Renaming would replace a device such as /dev/stdout.
    if fs::metadata(file).is_ok_and(|found| !found.is_file()) {
        return fs::write(file, text);
    }
    let beside = beside(file);
    let written = fs::write(&beside, text).and_then(|()| fs::rename(&beside, file));
    written.inspect_err(|_| drop(fs::remove_file(&beside)))
}

/// Checks that [`file`] can create its temporary file.
pub(crate) fn probe(file: &Path) -> io::Result<()> {
    let beside = beside(file);
    fs::write(&beside, "").and_then(|()| fs::remove_file(&beside))
}

/// Returns a name that the exporter ignores, because it does not end in `.prom`.
fn beside(file: &Path) -> PathBuf {
    file.with_added_extension(format!("{}.tmp", std::process::id()))
}
