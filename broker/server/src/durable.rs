//! Atomic replacement of a small file: a crash leaves either the old or the new content.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
};

use broker_common::atomic_file;

/// A failure to replace a file durably.
#[derive(Debug)]
pub(crate) struct NotReplaced {
    /// The first step that failed.
    pub(crate) source: io::Error,
    /// True if the new content is in place anyway, so that only a machine crash can bring back the old.
    pub(crate) new_content: bool,
}

/// Writes `content` to a temporary file, fsyncs it, renames it over `path` and fsyncs the directory.
///
/// Blocks on the disk.
///
/// # Errors
/// The first step that failed, and what `path` holds now.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> Result<(), NotReplaced> {
    replace_file_with(path, content, sync_folder)
}

/// Like [`replace_file`], for a file that only its owner may read.
pub(crate) fn replace_private_file(path: &Path, content: &[u8]) -> Result<(), NotReplaced> {
    replace(path, content, 0o600, sync_folder)
}

/// Like [`replace_file`], with a custom function to fsync the directory.
pub(crate) fn replace_file_with(
    path: &Path,
    content: &[u8],
    sync_folder: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), NotReplaced> {
    replace(path, content, 0o666, sync_folder)
}

fn replace(
    path: &Path,
    content: &[u8],
    mode: u32,
    sync_folder: impl FnOnce(&Path) -> io::Result<()>,
) -> Result<(), NotReplaced> {
    let write = |temp: &Path| {
        let mut options = File::options();
        options.write(true).create(true).truncate(true).mode(mode);
        let mut file = options.open(temp)?;
        file.write_all(content)?;
        file.sync_all()
    };
    atomic_file::replace(path, &path.with_extension("new"), write).map_err(|source| {
        NotReplaced {
            source,
            new_content: false,
        }
    })?;
    let folder = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    sync_folder(folder.unwrap_or_else(|| Path::new("."))).map_err(|source| NotReplaced {
        source,
        new_content: true,
    })
}

pub(crate) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_replaced_file_holds_the_new_content_and_leaves_nothing_beside_it() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("topics.json");
        replace_file(&path, b"old and longer").unwrap();
        replace_file(&path, b"new").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_failed_replacement_says_which_content_is_there() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("topics.json");
        replace_file(&path, b"old").unwrap();
        let fails = |_: &Path| Err(io::Error::other("the disk fails"));
        let error = replace_file_with(&path, b"new", fails).unwrap_err();
        assert!(error.new_content, "{error:?}");
        assert_eq!(fs::read(&path).unwrap(), b"new");
        fs::create_dir(path.with_extension("new")).unwrap();
        let error = replace_file(&path, b"newer").unwrap_err();
        assert!(!error.new_content, "{error:?}");
        assert_eq!(fs::read(&path).unwrap(), b"new");
    }
}
