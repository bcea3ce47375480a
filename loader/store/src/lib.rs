//! Write-once storage with a rename that never overwrites: local directories and HDFS. Buckets have a conditional put
//! instead, and no directories.
//!
//! ```text
//!  open("hdfs://nn:8020/warehouse/views") ──► (Arc<dyn Store>, StorePath)
//!
//!  create ─► write … write ─► close        one file, durable when close returns
//!  rename_no_overwrite(out-000042, run=000042)      the commit: atomic, refuses to overwrite
//! ```
//!
//! The commit protocol of `loader-dataset` relies on the guarantees of [`Store`]: nothing overwrites
//! unasked, nothing creates missing parents, a directory rename is atomic, and a change that returned `Ok` is durable.
//! [`conformance`] (feature `conformance`) tests these guarantees on every implementation, and [`faulty`]
//! (feature `faulty`) breaks them on demand. A store knows nothing of datasets, runs or leases, never retries
//! a change whose outcome is unknown, and deletes only on request. With [`StoreConfig::patience`] it retries
//! transient errors.
//!
//! **Cancel safety**, for all methods: dropping the future of a read is harmless. Dropping the future of a
//! change does not undo it: it has happened, has not, or still may, as with [`Error::OutcomeUnknown`].
//!
//! The modules:
//! - `local`, `hdfs`, `error`, `retry`, `ops`: the stores; the outcome of a failed call; retries; atomic writes.
//! - `hdfs/namenodes`, `hdfs/access`, `hdfs/tokens`: failover; Kerberos and its mistakes; delegation tokens.
//! - `s3`: buckets: settings, clients, uploads and errors.
//! - `conformance`, `faulty`: tests that every store passes; fault injection.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

mod blocking;
mod error;
mod hdfs;
mod local;
mod location;
#[doc(hidden)]
pub mod ops;
#[doc(hidden)]
pub mod owners;
mod path;
mod retry;
#[doc(hidden)]
pub mod s3;
mod stores;

#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
#[cfg(any(test, feature = "faulty"))]
pub mod faulty;

#[doc(hidden)]
pub use blocking::batch_reads;
pub use broker_kerberos::Login;
pub use error::{Cause, Error, ErrorKind, Operation, Result, chain};
pub use hdfs::{HdfsStore, Quota, Usage};
pub use local::LocalStore;
pub use path::{InvalidStorePath, StorePath};
pub use retry::{Patience, Tries};
pub use s3::S3Settings;
pub use stores::Stores;

/// The kind of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// A file, or on a local file system anything else that is not a directory.
    File,
    /// A directory.
    Directory,
}

/// One file or directory, as [`Store::stat`] and [`Store::list`] report it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its path.
    pub path: StorePath,
    /// Its kind.
    pub kind: EntryKind,
    /// Length in bytes; 0 for a directory. For a file that is being written, HDFS counts only complete
    /// blocks.
    pub len: u64,
    /// The modification time in milliseconds since 1970, by the *store's* clock (on HDFS, the NameNode's).
    /// Compare it only with times from the same store. A rename preserves it. HDFS sets it when a file is
    /// created and when it is closed.
    pub modified_ms: i64,
}

impl Entry {
    /// The last segment of its path.
    #[must_use]
    pub fn name(&self) -> &str {
        self.path.name()
    }

    /// Returns true if it is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.kind == EntryKind::Directory
    }
}

/// The user to whom a file or directory belongs. Internal to logferry.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The entry's name.
    pub name: String,
    /// The user's name, or on a local disk the uid.
    pub owner: String,
    /// True for root, and for `hdfs`, the usual superuser of HDFS.
    pub is_superuser: bool,
    /// True if other users may change it too, through its group or an ACL.
    pub is_shared: bool,
}

/// The guarantees of [`Store::rename_no_overwrite`] on a store. Publishing needs the first two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RenameSemantics {
    /// A directory is renamed atomically with all its contents.
    pub atomic_directory_rename: bool,
    /// The store itself rejects an existing target, even between racing clients.
    pub never_overwrites: bool,
    /// A visible rename is durable. This is false for a local store, where an unknown outcome means that the
    /// directory's fsync failed.
    pub seen_is_durable: bool,
}

/// A file store. Safe for concurrent use by many tasks and processes.
///
/// Every change is durable when it returns `Ok`, except [`Store::create`], which becomes durable with
/// [`FileWriter::close`]. A path below a file counts as missing, and creating it returns
/// [`Error::NotADirectory`]. Every method can fail with `PermissionDenied`, `Unreachable` or `Io`; changes
/// also with `ReadOnly`, `SafeMode`, `Quota`, `NoSpace` or `OutcomeUnknown`; reads also with `Timeout`. The
/// methods list only their specific errors. See the crate's documentation for cancel safety.
#[async_trait]
pub trait Store: Send + Sync + std::fmt::Debug {
    /// Returns the store's name for messages: `hdfs://nn:8020`, `file://`.
    fn describe(&self) -> String;

    /// Returns true for a [`LocalStore`] that no other store wraps. Internal to logferry.
    #[doc(hidden)]
    fn is_local(&self) -> bool {
        false
    }

    /// Returns the store if it is object storage. Internal to logferry.
    #[doc(hidden)]
    fn as_bucket(&self) -> Option<&s3::S3Store> {
        None
    }

    /// Returns `path` as a URI for other programs: `hdfs://nn:8020/a/b`, `file:///a/b`. Nothing is escaped.
    fn uri(&self, path: &StorePath) -> String;

    /// Returns the guarantees of a rename. A local store can only find out by trying, so it reports `true`
    /// until its file system has rejected such a rename, which changes nothing.
    fn rename_semantics(&self) -> RenameSemantics;

    /// Returns the caller's retry budget for operations that the store cannot retry itself: a failed write
    /// (under a new name), or a change whose response was lost (after a check). The default is none, because
    /// local disk errors are not transient.
    fn patience(&self) -> Patience {
        Patience::default()
    }

    /// Returns the entry at `path`, or `None` if it does not exist. Follows symbolic links.
    async fn stat(&self, path: &StorePath) -> Result<Option<Entry>>;

    /// Lists the direct children of a directory, including hidden ones, sorted by name in byte order.
    ///
    /// Holds the whole listing in memory. It is not a snapshot: entries created, renamed or deleted during
    /// the call may or may not appear, but all others do.
    ///
    /// # Errors
    /// [`Error::NotFound`], or [`Error::NotADirectory`] for a file.
    async fn list(&self, directory: &StorePath) -> Result<Vec<Entry>>;

    /// Like [`Store::list`], but with only names and kinds, in any order. That saves a local disk one call per entry.
    ///
    /// # Errors
    /// Same as [`Store::list`].
    async fn list_names(&self, directory: &StorePath) -> Result<Vec<(String, EntryKind)>> {
        let entries = self.list(directory).await?;
        Ok(entries
            .iter()
            .map(|entry| (entry.name().to_owned(), entry.kind))
            .collect())
    }

    /// Lists the owners of a directory's children, or nothing if the store has no owners. Internal to logferry.
    #[doc(hidden)]
    async fn owners(&self, _directory: &StorePath) -> Result<Vec<Ownership>> {
        Ok(Vec::new())
    }

    /// Returns true if a new, empty directory lies in several file systems at once. Internal to logferry.
    #[doc(hidden)]
    async fn is_spread(&self, _directory: &StorePath) -> Result<bool> {
        Ok(false)
    }

    /// Creates one directory, but never its parents.
    ///
    /// HDFS has no exclusive mkdir. The name is looked up first, so two clients that create the *same* name
    /// concurrently may both get `Ok`. Use unique names (with a fresh uuid), or decide races with
    /// [`Store::rename_no_overwrite`].
    ///
    /// # Errors
    /// [`Error::ParentMissing`]; [`Error::AlreadyExists`] if anything has the name.
    async fn mkdir(&self, directory: &StorePath) -> Result<()>;

    /// Creates a directory and any missing parents; `Ok` if it exists. Use it only for a dataset's root:
    /// inside staging, a recreated path would break the fence.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`] if it is a file.
    async fn mkdirs(&self, directory: &StorePath) -> Result<()>;

    /// Creates an empty file and opens it for writing. Never overwrites and never creates parents.
    ///
    /// The file is visible immediately and remains if the writer is dropped. The writer follows a rename of
    /// its directory, so never open a file in a directory that is about to be published.
    ///
    /// # Errors
    /// [`Error::AlreadyExists`], [`Error::FileLease`] if it exists and is being written,
    /// [`Error::ParentMissing`].
    async fn create(&self, file: &StorePath) -> Result<Box<dyn FileWriter>>;

    /// Like [`Store::create`], for a file whose length is known. HDFS then reserves less of a quota for a small one.
    ///
    /// # Errors
    /// Same as [`Store::create`].
    async fn create_sized(&self, file: &StorePath, _len: usize) -> Result<Box<dyn FileWriter>> {
        self.create(file).await
    }

    /// Calls [`Store::create`], writes `content`, and calls [`FileWriter::close`]. Not atomic: during the
    /// call and after an error, other clients may see an empty or partial file.
    ///
    /// # Errors
    /// The errors of [`Store::create`] and of [`FileWriter`].
    async fn put(&self, file: &StorePath, content: Bytes) -> Result<()>;

    /// Like [`Store::put`], but overwrites any existing file, even one that another client is writing. Not
    /// atomic: other clients may see a missing, empty or partial file. Use it only for advisory files whose
    /// readers tolerate that.
    ///
    /// # Errors
    /// [`Error::ParentMissing`] (it does not create parents), [`Error::IsADirectory`].
    async fn replace(&self, file: &StorePath, content: Bytes) -> Result<()>;

    /// Reads the whole file into memory. Call [`Store::stat`] first if it may be large.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::IsADirectory`].
    async fn read(&self, file: &StorePath) -> Result<Bytes>;

    /// Reads several small files, and returns the result of [`Store::read`] for each.
    async fn read_each(&self, files: &[StorePath]) -> Vec<Result<Bytes>> {
        futures::future::join_all(files.iter().map(|file| self.read(file))).await
    }

    /// Reads the bytes `[range.start, range.end)` of a file. The result is shorter, or empty, if the file
    /// ends earlier. An inverted range is empty. Memory: the size of the result.
    ///
    /// # Errors
    /// [`Error::NotFound`], [`Error::IsADirectory`].
    async fn read_range(&self, file: &StorePath, range: Range<u64>) -> Result<Bytes>;

    /// Renames a file or directory atomically: every client sees it under `from` or under `to`, never both
    /// and never in part. Among racing renames of one source, or to one target, exactly one wins.
    ///
    /// # Errors
    /// These errors change nothing: [`Error::NotFound`] (no source; checked first), [`Error::AlreadyExists`]
    /// (the target is a file, a directory, even an empty one, or the source itself), [`Error::ParentMissing`]
    /// of the target, [`Error::InvalidPath`] (into itself), [`Error::CrossVolume`],
    /// [`Error::RenameUnsupported`]. After [`Error::OutcomeUnknown`], check both paths.
    async fn rename_no_overwrite(&self, from: &StorePath, to: &StorePath) -> Result<()>;

    /// Renames a file, and atomically replaces the file at `to` if there is one.
    ///
    /// # Errors
    /// As [`Store::rename_no_overwrite`], except that the target may exist. [`Error::RenameUnsupported`] by default.
    async fn rename_overwriting(&self, _from: &StorePath, to: &StorePath) -> Result<()> {
        Err(Error::RenameUnsupported { path: to.clone() })
    }

    /// Removes a file, or a directory recursively. Returns `false` if it did not exist. Links are removed,
    /// not followed. HDFS deletes atomically and bypasses its trash. A local tree is deleted entry by entry,
    /// so rename it out of sight first.
    ///
    /// # Errors
    /// [`Error::InvalidPath`] for the root.
    async fn delete(&self, path: &StorePath) -> Result<bool>;
}

/// A file being written sequentially.
///
/// Dropping it unclosed leaves a partial file, whose HDFS lease is held until it expires (a minute to an
/// hour). After an error or a dropped `write`, all further calls fail: start again under a new name.
///
/// Memory: a local writer buffers nothing. An HDFS writer holds up to 200 unacknowledged packets of 64 KiB,
/// which keep the caller's whole buffers alive.
#[async_trait]
pub trait FileWriter: Send + std::fmt::Debug {
    /// Writes `bytes`, with backpressure. They are not durable before [`FileWriter::close`]. The store's
    /// timeout applies per megabyte, not per call.
    ///
    /// # Errors
    /// [`Error::WriteFailed`] (write again under a new name), [`Error::NoSpace`], [`Error::Quota`],
    /// [`Error::SafeMode`], [`Error::NotFound`] if the file was deleted.
    async fn write(&mut self, bytes: Bytes) -> Result<()>;

    /// Gives the file another path, if it has none in the store before it is closed. Internal to logferry.
    #[doc(hidden)]
    fn retarget(&mut self, _path: &StorePath) -> bool {
        false
    }

    /// Makes everything written, and the file's name, durable, and returns its length.
    ///
    /// # Errors
    /// Same as [`FileWriter::write`]. The file may be complete despite an error.
    async fn close(self: Box<Self>) -> Result<u64>;
}

/// The settings of a store. The location selects the store itself.
#[derive(Clone, Debug)]
pub struct StoreConfig {
    /// The timeout of one HDFS request (a large read or write is many requests). Default 60 s. Local file
    /// systems have no timeout, because a call to a hung mount cannot be cancelled.
    pub operation_timeout: Duration,
    /// The retry budget for transient HDFS errors, such as a NameNode restart or an undetected dead DataNode.
    /// It applies once HDFS has responded. Default: no retries. Stores opened with clones of one value give
    /// up together.
    pub patience: Patience,
    /// The directory of core-site.xml and hdfs-site.xml. Default: `HADOOP_CONF_DIR`, then
    /// `HADOOP_HOME/etc/hadoop`, as in Hadoop; otherwise none.
    pub hadoop_conf_dir: Option<PathBuf>,
    /// The user on HDFS (under Kerberos: the user to act for). Default: `HADOOP_USER_NAME`, then the
    /// operating system's.
    pub hadoop_user: Option<String>,
    /// The Kerberos identity on a cluster that demands one. A delegation token for the cluster in
    /// `HADOOP_TOKEN_FILE_LOCATION` takes its place.
    pub login: Login,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            operation_timeout: Duration::from_secs(60),
            patience: Patience::default(),
            hadoop_conf_dir: None,
            hadoop_user: None,
            login: Login::default(),
        }
    }
}

/// Finds the store and the path that `location` names:
///
/// | location | store |
/// |---|---|
/// | `hdfs://namenode:8020/a/b` | that NameNode; the port may be left out |
/// | `hdfs://nameservice/a/b` | its namenodes, from hdfs-site.xml |
/// | `hdfs:///a/b`, `hdfs:/a/b` | `fs.defaultFS` of core-site.xml |
/// | `viewfs://table/a/b`, `viewfs:///a/b` | the target of the link in Hadoop's mount table |
/// | `s3://bucket/a/b`, `s3a://bucket/a/b` | object storage, as `AWS_*` or Hadoop configure it |
/// | `file:///a/b`, `/a/b`, `a/b` | the local file system; relative to the working directory |
/// | `~/a/b` | the local file system, below the home directory |
///
/// Double and trailing slashes and `.` are dropped; `..` is resolved for local paths only. `%` stands
/// for itself. A name with `$` is refused unless it exists; no other location causes a request.
///
/// # Errors
/// [`Error::Location`], [`Error::HadoopConfig`].
pub async fn open(location: &str, config: &StoreConfig) -> Result<(Arc<dyn Store>, StorePath)> {
    Stores::new(config.clone()).open(location).await
}
