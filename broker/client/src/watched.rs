//! Credentials that follow their files, so that a process never has to restart for a renewal.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use broker_common::causes::in_full;
use broker_common::sync::Mutex;

use crate::error::Result;

/// Inode, length and change time; `None` for a missing file.
type FileStamp = Option<(u64, u64, i64, i64)>;

/// The last usable value that some small files have had.
#[derive(Debug)]
pub(crate) struct Watched<T> {
    has_pipe: bool,
    last: Mutex<(Vec<FileStamp>, T)>,
    /// The state of the files at the last failure.
    logged: Mutex<Vec<FileStamp>>,
}

impl<T: Clone> Watched<T> {
    /// The first use reads the files again, because they may have changed since `value` was read. Pipes are read only once.
    pub(crate) fn new(files: &[PathBuf], value: T) -> Self {
        Self {
            has_pipe: files.iter().any(|file| {
                file.metadata()
                    .is_ok_and(|found| !found.is_file() && !found.is_dir())
            }),
            last: Mutex::new((Vec::new(), value)),
            logged: Mutex::default(),
        }
    }

    /// Calls `read` if a file has changed. After a failure, which is logged once, the earlier value stays until a call succeeds.
    pub(crate) fn current(&self, files: &[PathBuf], read: impl FnOnce() -> Result<T>) -> T {
        let stamp = |file: &PathBuf| {
            file.metadata()
                .ok()
                .map(|found| (found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
        };
        let mut last = self.last.lock();
        let stamps: Vec<_> = files.iter().map(stamp).collect();
        if !self.has_pipe && last.0 != stamps {
            match read() {
                Ok(value) => *last = (stamps, value),
                Err(_) if std::mem::replace(&mut *self.logged.lock(), stamps.clone()) == stamps => {
                }
                Err(error) => tracing::error!(
                    error = in_full(&error),
                    "cannot use the changed credentials; keeping the previous ones"
                ),
            }
        }
        last.1.clone()
    }
}
