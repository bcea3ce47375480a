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
    files: Vec<PathBuf>,
    last: Mutex<(Vec<FileStamp>, T)>,
    /// The state of the files at the last failure.
    logged: Mutex<Vec<FileStamp>>,
}

impl<T: Clone> Watched<T> {
    /// The first use reads the files again, because they may have changed since `value` was read. Pipes are read only once.
    pub(crate) fn new(mut files: Vec<PathBuf>, value: T) -> Self {
        if !files.iter().all(|file| file.is_file()) {
            files.clear();
        }
        Self {
            files,
            last: Mutex::new((Vec::new(), value)),
            logged: Mutex::default(),
        }
    }

    /// Calls `read` if a file has changed. After a failure, which is logged once, the earlier value stays until a call succeeds.
    pub(crate) fn current(&self, read: impl FnOnce() -> Result<T>) -> T {
        let stamp = |file: &PathBuf| {
            file.metadata()
                .ok()
                .map(|found| (found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
        };
        let mut last = self.last.lock();
        let stamps: Vec<_> = self.files.iter().map(stamp).collect();
        if last.0 != stamps {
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
