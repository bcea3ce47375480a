//! Replaces a local file so that readers see either its old or its new content.

use std::path::Path;
use std::{fs, io};

/// Lets `write` create `temp`, and renames that over `path`.
///
/// # Errors
/// The first step that failed. `path` is unchanged then, and `temp` is removed.
pub fn replace(
    path: &Path,
    temp: &Path,
    write: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    let replaced = write(temp).and_then(|()| fs::rename(temp, path));
    replaced.inspect_err(|_| drop(fs::remove_file(temp)))
}
