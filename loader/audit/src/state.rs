//! The audit's files on local disk.
//!
//! ```text
//! lock          one pass at a time
//! head          the positions in the counts topics
//! topics/NAME   the ledger of a topic
//! runs/NAME     the digest of a topic's dataset, or `@all` for a shared one
//! ```
//! A file is `LFA`, a version byte, a CRC-32C, and its body in postcard's encoding. The CRC also covers the settings
//! that give the body its meaning. The tiers can replace most of it, so a file that does not fit counts
//! as absent, and no file is synced: the head notices a ledger that a power cut has set back.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;

const NAME: &[u8] = b"LFA";
const VERSION: u8 = 1;
/// The longest wait for another pass.
const LOCK_PATIENCE: Duration = Duration::from_secs(600);
const LOCK_POLL: Duration = Duration::from_millis(50);

/// A locked state directory.
#[derive(Debug)]
pub(crate) struct State {
    directory: PathBuf,
    settings: u32,
    _lock: File,
}

impl State {
    /// Creates the directory if necessary, and waits for any other pass in it.
    pub(crate) async fn open(directory: PathBuf, settings: u32) -> Result<Self, Error> {
        for part in ["topics", "runs", "new/topics", "new/runs"] {
            fs::create_dir_all(directory.join(part)).map_err(at(&directory))?;
        }
        let path = directory.join("lock");
        let lock = File::create(&path).map_err(at(&path))?;
        let locking = async {
            loop {
                match lock.try_lock() {
                    Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL).await,
                    locked => return locked.map_err(io::Error::from),
                }
            }
        };
        let locked = tokio::time::timeout(LOCK_PATIENCE, locking).await;
        let busy = |_| {
            Err(io::Error::other(
                "another audit has held it for ten minutes",
            ))
        };
        locked.unwrap_or_else(busy).map_err(at(&path))?;
        Ok(Self {
            directory,
            settings,
            _lock: lock,
        })
    }

    pub(crate) fn read<T: DeserializeOwned + Default>(&self, name: &str) -> Result<T, Error> {
        let path = self.directory.join(name);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(at(&path))?,
        };
        match bytes.strip_prefix(NAME) {
            Some([VERSION, rest @ ..]) => Ok(self.decode(rest).unwrap_or_default()),
            Some([version, ..]) if *version > VERSION => {
                let newer = format!("it has version {version}, but this build reads up to version {VERSION}");
                Err(at(&path)(io::Error::other(newer)))
            }
            _ => Ok(T::default()),
        }
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Option<T> {
        let (crc, body) = bytes.split_first_chunk()?;
        (*crc == self.crc(body)).then(|| postcard::from_bytes(body).ok())?
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> Result<(), Error> {
        let (new, path) = (
            self.directory.join("new").join(name),
            self.directory.join(name),
        );
        let body = postcard::to_allocvec(value).map_err(io::Error::other);
        let body = body.map_err(at(&path))?;
        fs::write(&new, [NAME, &[VERSION], &self.crc(&body), &body].concat()).map_err(at(&new))?;
        fs::rename(&new, &path).map_err(at(&path))
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.directory.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(at(&path)),
        }
    }

    fn crc(&self, body: &[u8]) -> [u8; 4] {
        crc32c::crc32c_append(self.settings, body).to_be_bytes()
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::State {
        path: path.to_owned(),
        source,
    }
}
