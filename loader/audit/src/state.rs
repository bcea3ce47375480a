//! The audit's files on local disk.
//!
//! ```text
//! lock          one pass at a time
//! head          the positions in the counts topics, and the times of passes that left a ledger as it was
//! topics/NAME   the ledger of a topic
//! hours/NAME    the windows of its settled hours
//! runs/NAME     the digest of a topic's dataset, or `@all` for a shared one
//! ```
//! These lie in a directory that is named after the settings that give them their meaning, so that an audit with other
//! settings leaves them alone. A file is `LFA`, a version byte, a CRC-32C, and its body in postcard's encoding. The
//! tiers can replace most of it, so a damaged file counts as absent, and no file is synced: the head notices a ledger
//! that has lost counts.
//!
//! A reader ignores bytes after the fields that it knows. A file can therefore gain fields at its end within one
//! version; see [`appended`].

use std::convert::Infallible;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_common::atomic_file;
use crc32c::crc32c;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::error::Error;

const MAGIC: &[u8] = b"LFA";
/// In version 2 a ledger may have settled hours, whose sums earlier builds would take for windows.
const VERSION: u8 = 2;
const INITIAL_BUFFER_BYTES: usize = 8 << 10;
/// The longest wait for another pass.
const LOCK_TIMEOUT: Duration = Duration::from_secs(600);
const LOCK_POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy)]
pub(crate) enum StateFile<'a> {
    Head,
    Ledger(&'a TopicName),
    Hours(&'a TopicName),
    /// The digest of a topic's own dataset, or of the shared one.
    Runs(Option<&'a TopicName>),
}

impl StateFile<'_> {
    fn below(self, directory: &Path) -> PathBuf {
        match self {
            Self::Head => directory.join("head"),
            Self::Ledger(topic) => directory.join("topics").join(topic.as_str()),
            Self::Hours(topic) => directory.join("hours").join(topic.as_str()),
            Self::Runs(topic) => directory
                .join("runs")
                .join(topic.map_or("@all", TopicName::as_str)),
        }
    }
}

/// A locked state directory.
#[derive(Debug)]
pub(crate) struct StateDirectory {
    directory: PathBuf,
    /// The directory, or the highest one above it that this pass has created.
    top: PathBuf,
    _lock: File,
}

/// A pass by root leaves a state that the usual user can go on with.
impl Drop for StateDirectory {
    fn drop(&mut self) {
        loader_store::owners::hand_over_tree(&self.top);
    }
}

impl StateDirectory {
    /// Creates the directory if necessary, and waits for any other pass in it.
    pub(crate) async fn open(directory: PathBuf, settings_hash: u32) -> Result<Self, Error> {
        let directory = directory.join(format!("{settings_hash:08x}"));
        let missing = directory
            .ancestors()
            .take_while(|path| matches!(path.try_exists(), Ok(false)));
        let top = missing.filter(|path| path.parent().is_some()).last();
        let top = top.unwrap_or(&directory).to_owned();
        for part in ["topics", "hours", "runs", "new/topics", "new/hours"] {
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
        let locked = tokio::time::timeout(LOCK_TIMEOUT, locking).await;
        locked
            .map_err(|_| Error::Busy {
                directory: directory.clone(),
            })?
            .map_err(at(&path))?;
        Ok(Self {
            directory,
            top,
            _lock: lock,
        })
    }

    pub(crate) fn read<T: DeserializeOwned + Default>(
        &self,
        name: StateFile<'_>,
    ) -> Result<T, Error> {
        Ok(self.read_with_crc(name)?.unwrap_or_default().0)
    }

    /// Returns a file's value and the checksum of its body, unless it is absent or damaged.
    pub(crate) fn read_with_crc<T: DeserializeOwned>(
        &self,
        name: StateFile<'_>,
    ) -> Result<Option<(T, u32)>, Error> {
        let path = name.below(&self.directory);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(at(&path))?,
        };
        match bytes.strip_prefix(MAGIC) {
            Some([1..=VERSION, rest @ ..]) => Ok(decode(rest)),
            Some([version, ..]) if *version > VERSION => {
                let problem = format!(
                    "{} has version {version}, but this build reads up to version {VERSION}",
                    path.display()
                );
                Err(Error::usage(
                    problem,
                    "use the build that wrote it, or another state directory",
                ))
            }
            _ => Ok(None),
        }
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, name: StateFile<'_>, value: &impl Serialize) -> Result<(), Error> {
        self.replacement(name, value)?()
    }

    /// Like [`Self::write`], but frees the thread for other topics: the rename waits for the disk.
    pub(crate) async fn write_async(
        self: &Arc<Self>,
        name: StateFile<'_>,
        value: &(impl Serialize + Sync),
    ) -> Result<(), Error> {
        let (replacement, locked) = (self.replacement(name, value)?, Arc::clone(self));
        let write = move || {
            let _until_written = locked;
            replacement()
        };
        let written = tokio::task::spawn_blocking(write).await;
        written
            .map_err(io::Error::other)
            .map_err(at(&self.directory))?
    }

    /// Writes over a file that can be rebuilt without loss. That costs much less than a rename.
    pub(crate) fn overwrite(
        &self,
        name: StateFile<'_>,
        value: &impl Serialize,
    ) -> Result<(), Error> {
        let (path, bytes) = (name.below(&self.directory), self.content(name, value)?);
        let opened = File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path);
        let written = opened.and_then(|mut file| {
            file.write_all(&bytes)?;
            file.set_len(bytes.len() as u64)
        });
        written.map_err(at(&path))
    }

    fn content(&self, name: StateFile<'_>, value: &impl Serialize) -> Result<Vec<u8>, Error> {
        let body = self.encode(name, value)?;
        Ok([MAGIC, &[VERSION], &crc32c(&body).to_be_bytes(), &body].concat())
    }

    /// Encodes a file's body, or a part of it.
    pub(crate) fn encode(
        &self,
        name: StateFile<'_>,
        value: &impl Serialize,
    ) -> Result<Vec<u8>, Error> {
        let buffer = EncodeBuffer(Vec::with_capacity(INITIAL_BUFFER_BYTES));
        let body = postcard::serialize_with_flavor(value, buffer);
        body.map_err(|error| at(&name.below(&self.directory))(io::Error::other(error)))
    }

    /// Encodes a value, and returns the function that writes it.
    fn replacement(
        &self,
        name: StateFile<'_>,
        value: &impl Serialize,
    ) -> Result<Box<dyn FnOnce() -> Result<(), Error> + Send>, Error> {
        let path = name.below(&self.directory);
        let bytes = self.content(name, value)?;
        let temp = name.below(&self.directory.join("new"));
        Ok(Box::new(move || {
            atomic_file::replace(&path, &temp, |temp| fs::write(temp, bytes)).map_err(at(&path))
        }))
    }

    pub(crate) fn remove(&self, name: StateFile<'_>) -> Result<(), Error> {
        let path = name.below(&self.directory);
        match fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(at(&path)),
        }
    }
}

/// Collects an encoding. Nearly every piece is a number of a few bytes, for which pushing is faster than copying.
struct EncodeBuffer(Vec<u8>);

impl postcard::ser_flavors::Flavor for EncodeBuffer {
    type Output = Vec<u8>;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    fn finalize(self) -> Result<Vec<u8>, Infallible> {
        Ok(self.0)
    }
}

/// Reads a field at the end of a file, which earlier builds do not write.
pub(crate) fn appended<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(deserializer).unwrap_or_default())
}

/// Reads and drops a field that only earlier builds keep up to date.
pub(crate) fn unused<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    T::deserialize(deserializer).map(|_| T::default())
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<(T, u32)> {
    let (stored, body) = bytes.split_first_chunk()?;
    let crc = Some(crc32c(body)).filter(|crc| crc.to_be_bytes() == *stored)?;
    Some((postcard::from_bytes(body).ok()?, crc))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |source| Error::State {
        path: path.to_owned(),
        source,
    }
}
