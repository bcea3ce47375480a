//! A store in local directories.
//!
//! Each operation is one system call with the full path. A path that another process renamed away is
//! therefore missing, even if this process was paused in between. Directories are opened only to fsync them.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use rustix::fs::{CWD, OFlags, RenameFlags, renameat_with};
use rustix::io::Errno;

use crate::blocking::blocking;
use crate::owners;
use crate::{
    Entry, EntryKind, Error, FileWriter, Operation, Ownership, RenameSemantics, Result, Store,
    StorePath,
};

/// Directories of this machine; a [`StorePath`] is the absolute path of the file system.
///
/// Needs a Linux file system with `renameat2(RENAME_NOREPLACE)`, and read permission on the
/// directories it changes (to fsync them). What root creates belongs to the owner of its directory.
#[derive(Debug)]
pub struct LocalStore {
    rename_supported: Arc<AtomicBool>,
}

impl LocalStore {
    /// The local file system. No I/O.
    #[must_use]
    pub fn new() -> Self {
        Self {
            rename_supported: Arc::new(AtomicBool::new(true)),
        }
    }
}

impl Default for LocalStore {
    fn default() -> Self {
        Self::new()
    }
}

/// Maps the errno of a system call on `path`.
fn from_io(operation: Operation, path: &StorePath, error: io::Error) -> Error {
    let path = path.clone();
    let errno = Errno::from_io_error(&error);
    let source = error.into();
    match errno {
        Some(Errno::NOENT) => Error::NotFound { path },
        Some(Errno::EXIST | Errno::NOTEMPTY) => Error::AlreadyExists { path },
        Some(Errno::NOTDIR) => Error::NotADirectory { path },
        Some(Errno::ISDIR) => Error::IsADirectory { path },
        Some(Errno::NAMETOOLONG) => Error::NameTooLong { path },
        Some(Errno::ACCESS | Errno::PERM) => Error::PermissionDenied {
            operation,
            path,
            source,
        },
        Some(Errno::ROFS) => Error::ReadOnly {
            operation,
            path,
            source,
        },
        Some(Errno::NOSPC) => Error::NoSpace {
            operation,
            path,
            source,
        },
        Some(Errno::DQUOT) => Error::Quota {
            operation,
            path,
            source,
        },
        _ => Error::Io {
            operation,
            path,
            source,
        },
    }
}

/// Returns true if the path does not exist, including when an ancestor is a file.
fn is_missing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
    )
}

/// [`from_io`] for a call on a path that should exist.
fn from_finding(operation: Operation, path: &StorePath, error: io::Error) -> Error {
    match is_missing(&error) {
        true => Error::NotFound { path: path.clone() },
        false => from_io(operation, path, error),
    }
}

/// [`from_io`] for a call that creates `path`, where "not found" means a missing parent.
fn from_making(operation: Operation, path: &StorePath, error: io::Error) -> Error {
    let error = from_io(operation, path, error);
    if let Error::NotFound { path } = error {
        Error::ParentMissing { path }
    } else {
        error
    }
}

/// [`from_io`] for a write or fsync. Any error but a full disk means "retry under a new name".
fn from_writing(operation: Operation, path: &StorePath, error: io::Error) -> Error {
    let error = from_io(operation, path, error);
    if let Error::Io { path, source, .. } = error {
        return Error::WriteFailed { path, source };
    }
    error
}

/// Opens the directory that holds `path`, in order to fsync it after a change.
fn open_parent(path: &StorePath) -> io::Result<File> {
    let parent = path.parent().unwrap_or_else(StorePath::root);
    let directory = File::open(&parent)?;
    // Opening also succeeds for a file, so return the error that the kernel would.
    if directory.metadata()?.is_dir() {
        Ok(directory)
    } else {
        Err(Errno::NOTDIR.into())
    }
}

/// Fsyncs a change in `directory`. The change is already visible, so an error is `OutcomeUnknown`, not a
/// failure.
fn sync_change(operation: Operation, path: &StorePath, directory: &File) -> Result<()> {
    directory.sync_all().map_err(|error| Error::OutcomeUnknown {
        operation,
        path: path.clone(),
        source: error.into(),
    })
}

fn entry(path: StorePath, metadata: &std::fs::Metadata) -> Entry {
    let (kind, len) = match metadata.is_dir() {
        true => (EntryKind::Directory, 0),
        false => (EntryKind::File, metadata.len()),
    };
    let modified_ms = metadata
        .mtime()
        .saturating_mul(1000)
        .saturating_add(metadata.mtime_nsec() / 1_000_000);
    Entry {
        path,
        kind,
        len,
        modified_ms,
    }
}

fn stat(path: &StorePath) -> Result<Option<Entry>> {
    match std::fs::metadata(path) {
        Ok(metadata) => Ok(Some(entry(path.clone(), &metadata))),
        Err(error) if is_missing(&error) => Ok(None),
        Err(error) => Err(from_io(Operation::Stat, path, error)),
    }
}

fn list_names(directory: &StorePath) -> Result<Vec<(String, EntryKind)>> {
    let from = |error| from_io(Operation::List, directory, error);
    let children = std::fs::read_dir(directory).map_err(|error| match stat(directory) {
        Ok(Some(_)) => from(error),
        _ => from_finding(Operation::List, directory, error),
    })?;
    let mut names = Vec::new();
    for child in children {
        let child = child.map_err(from)?;
        let name = child
            .file_name()
            .into_string()
            .map_err(|name| Error::InvalidPath {
                path: format!("{directory}/{}", name.display()),
                reason: "the name is not UTF-8".to_owned(),
            })?;
        match child.file_type() {
            Ok(kind) => names.push((
                name,
                if kind.is_dir() {
                    EntryKind::Directory
                } else {
                    EntryKind::File
                },
            )),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(from(error)),
        }
    }
    Ok(names)
}

fn list(directory: &StorePath) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for (name, _) in list_names(directory)? {
        let path = directory
            .try_join(&name)
            .map_err(|error| Error::InvalidPath {
                path: format!("{directory}/{name}"),
                reason: error.to_string(),
            })?;
        // Links are never followed, because they may lead outside the directory or form a cycle. Entries
        // deleted in the meantime are skipped.
        match std::fs::symlink_metadata(&path) {
            Ok(metadata) => entries.push(entry(path, &metadata)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(from_io(Operation::List, &path, error)),
        }
    }
    entries.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    Ok(entries)
}

fn hand_over(new: &StorePath) {
    let parent = new.parent().unwrap_or_else(StorePath::root);
    owners::hand_over(new.as_ref(), parent.as_ref());
}

fn mkdir(operation: Operation, directory: &StorePath) -> Result<()> {
    let parent = open_parent(directory).map_err(|e| from_making(operation, directory, e))?;
    std::fs::create_dir(directory).map_err(|e| from_making(operation, directory, e))?;
    hand_over(directory);
    sync_change(operation, directory, &parent)
}

fn mkdirs(directory: &StorePath) -> Result<()> {
    let mut missing = Vec::new();
    let mut next = Some(directory.clone());
    while let Some(path) = next {
        if stat(&path)?.is_some() {
            break;
        }
        next = path.parent();
        missing.push(path);
    }
    for path in missing.iter().rev() {
        match mkdir(Operation::Mkdirs, path) {
            Ok(()) | Err(Error::AlreadyExists { .. }) => {}
            Err(other) => return Err(other),
        }
    }
    match stat(directory)? {
        Some(entry) if entry.is_directory() => Ok(()),
        Some(entry) => Err(Error::AlreadyExists { path: entry.path }),
        None => Err(Error::NotFound {
            path: directory.clone(),
        }),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    New,
    Overwrite,
}

/// An open file and its parent directory. Both descriptors follow a rename.
#[derive(Debug)]
struct OpenFile {
    file: File,
    directory: File,
    len: u64,
}

impl OpenFile {
    fn create(operation: Operation, path: &StorePath, mode: Mode) -> Result<Self> {
        let from = |error| from_making(operation, path, error);
        let directory = open_parent(path).map_err(from)?;
        let mut options = File::options();
        match mode {
            Mode::New => options.write(true).create_new(true),
            Mode::Overwrite => options.write(true).create(true).truncate(true),
        };
        let file = options.open(path).map_err(from)?;
        hand_over(path);
        Ok(Self {
            file,
            directory,
            len: 0,
        })
    }

    fn write(&mut self, path: &StorePath, bytes: &[u8]) -> Result<()> {
        self.file
            .write_all(bytes)
            .map_err(|e| from_writing(Operation::Write, path, e))?;
        self.len = self.len.saturating_add(bytes.len() as u64);
        Ok(())
    }

    fn close(self, path: &StorePath) -> Result<u64> {
        let from = |error| from_writing(Operation::Close, path, error);
        self.file.sync_all().map_err(from)?;
        let metadata = self.file.metadata().map_err(from)?;
        if metadata.nlink() == 0 {
            return Err(Error::NotFound { path: path.clone() });
        }
        if metadata.len() != self.len {
            let source = format!("{} bytes written, {} in the file", self.len, metadata.len());
            return Err(Error::WriteFailed {
                path: path.clone(),
                source: source.into(),
            });
        }
        self.directory.sync_all().map_err(from)?;
        Ok(self.len)
    }
}

fn write_whole(operation: Operation, path: &StorePath, content: &[u8], mode: Mode) -> Result<()> {
    let mut open = OpenFile::create(operation, path, mode)?;
    open.write(path, content)?;
    open.close(path).map(drop)
}

fn read(path: &StorePath, range: Range<u64>) -> Result<Bytes> {
    let from = |error| from_finding(Operation::Read, path, error);
    // Do not block if the path is a FIFO.
    let mut file = File::options()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .map_err(from)?;
    let metadata = file.metadata().map_err(from)?;
    if metadata.is_dir() {
        return Err(Error::IsADirectory { path: path.clone() });
    }
    if !metadata.is_file() {
        return Err(from(io::Error::other("not a regular file")));
    }
    let len = range.end.min(metadata.len()).saturating_sub(range.start);
    let capacity = usize::try_from(len).map_err(|e| from(io::Error::other(e)))?;
    let mut content = Vec::with_capacity(capacity);
    file.seek(SeekFrom::Start(range.start.min(metadata.len())))
        .map_err(from)?;
    file.take(len).read_to_end(&mut content).map_err(from)?;
    Ok(content.into())
}

/// Renames, then fsyncs both directories. This needs `RENAME_NOREPLACE`, because a plain `rename` replaces an
/// empty directory.
fn rename(
    from: &StorePath,
    to: &StorePath,
    flags: RenameFlags,
    supported: &AtomicBool,
) -> Result<()> {
    if from != to && to.starts_with(from) {
        let reason = format!("{from} cannot be moved into itself");
        return Err(Error::InvalidPath {
            path: to.to_string(),
            reason,
        });
    }
    let source_directory =
        open_parent(from).map_err(|e| from_finding(Operation::Rename, from, e))?;
    // Report a missing source before a missing target directory, as HDFS does.
    std::fs::symlink_metadata(from).map_err(|e| from_finding(Operation::Rename, from, e))?;
    let target_directory = open_parent(to).map_err(|e| from_making(Operation::Rename, to, e))?;
    match renameat_with(CWD, from.as_str(), CWD, to.as_str(), flags) {
        Ok(()) => {}
        Err(Errno::NOENT) => {
            return Err(match std::fs::symlink_metadata(from) {
                Ok(_) => Error::ParentMissing { path: to.clone() },
                Err(_) => Error::NotFound { path: from.clone() },
            });
        }
        Err(Errno::XDEV) => {
            return Err(Error::CrossVolume {
                from: from.clone(),
                to: to.clone(),
            });
        }
        Err(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP) => {
            supported.store(false, Ordering::Relaxed);
            return Err(Error::RenameUnsupported { path: to.clone() });
        }
        Err(errno) => return Err(from_io(Operation::Rename, to, errno.into())),
    }
    sync_change(Operation::Rename, to, &target_directory)?;
    sync_change(Operation::Rename, to, &source_directory)
}

/// Returns `Some(true)` if the path was removed, `Some(false)` if it did not exist, and `None` if another
/// process was removing parts of it concurrently.
fn try_delete(path: &StorePath) -> Result<Option<bool>> {
    let from = |error| from_io(Operation::Delete, path, error);
    let metadata = match std::fs::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if is_missing(&error) => return Ok(Some(false)),
        Err(error) => return Err(from(error)),
    };
    let removed = match metadata.is_dir() {
        true => std::fs::remove_dir_all(path),
        false => std::fs::remove_file(path),
    };
    match removed {
        Ok(()) => Ok(Some(true)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(from(error)),
    }
}

fn delete(path: &StorePath) -> Result<bool> {
    const ATTEMPTS_BESIDE_OTHERS: usize = 10;
    let directory = match open_parent(path) {
        Ok(directory) => directory,
        Err(error) if is_missing(&error) => return Ok(false),
        Err(error) => return Err(from_io(Operation::Delete, path, error)),
    };
    let mut begun = false;
    for _ in 0..ATTEMPTS_BESIDE_OTHERS {
        if let Some(removed) = try_delete(path)? {
            sync_change(Operation::Delete, path, &directory)?;
            return Ok(removed || begun);
        }
        begun = true;
    }
    let source = "the directory keeps changing while it is being removed".into();
    Err(Error::Io {
        operation: Operation::Delete,
        path: path.clone(),
        source,
    })
}

#[async_trait]
impl Store for LocalStore {
    fn describe(&self) -> String {
        "file://".to_owned()
    }

    fn is_local(&self) -> bool {
        true
    }

    fn uri(&self, path: &StorePath) -> String {
        format!("file://{path}")
    }

    fn rename_semantics(&self) -> RenameSemantics {
        let supported = self.rename_supported.load(Ordering::Relaxed);
        RenameSemantics {
            atomic_directory_rename: true,
            never_overwrites: supported,
            seen_is_durable: false,
        }
    }

    async fn stat(&self, path: &StorePath) -> Result<Option<Entry>> {
        let own = path.clone();
        blocking(Operation::Stat, path, move || stat(&own)).await
    }

    async fn list(&self, directory: &StorePath) -> Result<Vec<Entry>> {
        let own = directory.clone();
        blocking(Operation::List, directory, move || list(&own)).await
    }

    async fn list_names(&self, directory: &StorePath) -> Result<Vec<(String, EntryKind)>> {
        let own = directory.clone();
        blocking(Operation::List, directory, move || list_names(&own)).await
    }

    async fn owners(&self, directory: &StorePath) -> Result<Vec<Ownership>> {
        let own = directory.clone();
        let list =
            move || owners::list(own.as_ref()).map_err(|e| from_finding(Operation::List, &own, e));
        blocking(Operation::List, directory, list).await
    }

    async fn mkdir(&self, directory: &StorePath) -> Result<()> {
        let own = directory.clone();
        blocking(Operation::Mkdir, directory, move || {
            mkdir(Operation::Mkdir, &own)
        })
        .await
    }

    async fn mkdirs(&self, directory: &StorePath) -> Result<()> {
        let own = directory.clone();
        blocking(Operation::Mkdirs, directory, move || mkdirs(&own)).await
    }

    async fn create(&self, file: &StorePath) -> Result<Box<dyn FileWriter>> {
        let path = file.clone();
        let open = blocking(Operation::Create, file, move || {
            OpenFile::create(Operation::Create, &path, Mode::New)
        })
        .await?;
        Ok(Box::new(LocalWriter {
            path: file.clone(),
            open: Some(open),
        }))
    }

    async fn put(&self, file: &StorePath, content: Bytes) -> Result<()> {
        let own = file.clone();
        blocking(Operation::Put, file, move || {
            write_whole(Operation::Put, &own, &content, Mode::New)
        })
        .await
    }

    async fn replace(&self, file: &StorePath, content: Bytes) -> Result<()> {
        let own = file.clone();
        blocking(Operation::Replace, file, move || {
            write_whole(Operation::Replace, &own, &content, Mode::Overwrite)
        })
        .await
    }

    async fn read(&self, file: &StorePath) -> Result<Bytes> {
        self.read_range(file, 0..u64::MAX).await
    }

    /// Passing a call to another thread costs more than reading a small file, so all share one call.
    async fn read_each(&self, files: &[StorePath]) -> Vec<Result<Bytes>> {
        let own = files.to_vec();
        let all = move || Ok(own.iter().map(|file| read(file, 0..u64::MAX)).collect());
        match blocking(Operation::Read, &StorePath::root(), all).await {
            Ok(contents) => contents,
            // The runtime is shutting down, and each file needs its own error.
            Err(_) => futures::future::join_all(files.iter().map(|file| self.read(file))).await,
        }
    }

    async fn read_range(&self, file: &StorePath, range: Range<u64>) -> Result<Bytes> {
        let own = file.clone();
        blocking(Operation::Read, file, move || read(&own, range)).await
    }

    async fn rename_no_overwrite(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        let (own_from, own_to) = (from.clone(), to.clone());
        let supported = Arc::clone(&self.rename_supported);
        blocking(Operation::Rename, to, move || {
            rename(&own_from, &own_to, RenameFlags::NOREPLACE, &supported)
        })
        .await
    }

    async fn rename_overwriting(&self, from: &StorePath, to: &StorePath) -> Result<()> {
        let (own_from, own_to) = (from.clone(), to.clone());
        let supported = Arc::clone(&self.rename_supported);
        blocking(Operation::Rename, to, move || {
            rename(&own_from, &own_to, RenameFlags::empty(), &supported)
        })
        .await
    }

    async fn delete(&self, path: &StorePath) -> Result<bool> {
        if *path == StorePath::root() {
            let reason = "the root of a file system cannot be deleted".to_owned();
            return Err(Error::InvalidPath {
                path: path.to_string(),
                reason,
            });
        }
        let own = path.clone();
        blocking(Operation::Delete, path, move || delete(&own)).await
    }
}

/// `open` is `None` during a write, and permanently after an error or a dropped call.
#[derive(Debug)]
struct LocalWriter {
    path: StorePath,
    open: Option<OpenFile>,
}

impl LocalWriter {
    fn take(&mut self) -> Result<OpenFile> {
        self.open.take().ok_or_else(|| Error::WriteFailed {
            path: self.path.clone(),
            source: "an earlier write failed or was cancelled".into(),
        })
    }
}

#[async_trait]
impl FileWriter for LocalWriter {
    async fn write(&mut self, bytes: Bytes) -> Result<()> {
        let mut open = self.take()?;
        let path = self.path.clone();
        let open = blocking(Operation::Write, &self.path, move || {
            open.write(&path, &bytes).map(|()| open)
        })
        .await?;
        self.open = Some(open);
        Ok(())
    }

    async fn close(mut self: Box<Self>) -> Result<u64> {
        let open = self.take()?;
        let path = self.path.clone();
        blocking(Operation::Close, &self.path, move || open.close(&path)).await
    }
}

#[cfg(test)]
mod tests;
