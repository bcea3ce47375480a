//! Store errors, classified by the action that the caller can take.

use std::fmt;
use std::time::Duration;

use crate::StorePath;
pub use broker_common::causes::in_full as chain;

/// The cause of an [`enum@Error`]: an operating system error or the NameNode's response.
pub type Cause = Box<dyn std::error::Error + Send + Sync + 'static>;

/// `Result` of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A store operation. It names the call in errors, and selects it in `faulty`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Operation {
    /// [`crate::open`].
    Open,
    /// [`crate::Store::stat`].
    Stat,
    /// [`crate::Store::list`].
    List,
    /// [`crate::Store::mkdir`].
    Mkdir,
    /// [`crate::Store::mkdirs`].
    Mkdirs,
    /// [`crate::Store::create`].
    Create,
    /// [`crate::FileWriter::write`].
    Write,
    /// [`crate::FileWriter::close`].
    Close,
    /// [`crate::Store::put`].
    Put,
    /// [`crate::Store::replace`].
    Replace,
    /// [`crate::Store::read`] and [`crate::Store::read_range`].
    Read,
    /// [`crate::Store::rename_no_overwrite`].
    Rename,
    /// [`crate::Store::delete`].
    Delete,
}

impl Operation {
    /// Returns true if the operation changes the store, so that a lost response leaves its outcome unknown.
    #[must_use]
    pub fn changes(self) -> bool {
        match self {
            Self::Open | Self::Stat | Self::List | Self::Read => false,
            Self::Mkdir
            | Self::Mkdirs
            | Self::Create
            | Self::Write
            | Self::Close
            | Self::Put
            | Self::Replace
            | Self::Rename
            | Self::Delete => true,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Stat => "look up",
            Self::List => "list",
            Self::Mkdir => "create directory",
            Self::Mkdirs => "create directories",
            Self::Create => "create",
            Self::Write => "write",
            Self::Close => "close",
            Self::Put => "write whole file",
            Self::Replace => "replace",
            Self::Read => "read",
            Self::Rename => "rename",
            Self::Delete => "delete",
        })
    }
}

/// The way to proceed after an [`enum@Error`]. Retry loops depend only on this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// A retry may succeed soon. A file must be rewritten *under a new name*.
    Retriable,
    /// The store needs an operator: unreachable, safe mode, quota, permission, disk full. An immediate retry
    /// is pointless.
    Unavailable,
    /// The request is invalid: a missing source, an existing target, a bad path.
    Caller,
    /// The operation may or may not have happened. Check before doing anything else.
    Ambiguous,
}

/// A store error. The cause is in `source()`, not in the message, and [`Error::remedy`] suggests a fix.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The path to read, list or rename does not exist.
    #[error("{path} does not exist")]
    NotFound {
        /// The missing path.
        path: StorePath,
    },
    /// A file or directory, even an empty one, already has that name. Nothing was changed.
    #[error("{path} already exists")]
    AlreadyExists {
        /// The name that is taken.
        path: StorePath,
    },
    /// The parent directory of `path` does not exist. Inside staging, this means that another driver took the
    /// directory over.
    #[error("cannot create {path}: its directory does not exist")]
    ParentMissing {
        /// The path to create.
        path: StorePath,
    },
    /// `path` or an ancestor is a file where a directory is needed.
    #[error("{path} or one of its ancestors is not a directory")]
    NotADirectory {
        /// The requested path.
        path: StorePath,
    },
    /// `path` is a directory where a file is needed.
    #[error("{path} is a directory, not a file")]
    IsADirectory {
        /// The requested path.
        path: StorePath,
    },
    /// The store rejects the name, or a directory would be moved into itself.
    #[error("the store rejects the path {path}: {reason}")]
    InvalidPath {
        /// The requested path.
        path: String,
        /// The problem.
        reason: String,
    },
    /// A segment is longer than the store allows (255 bytes on Linux and HDFS by default).
    #[error("the path {path} has a name longer than the store allows")]
    NameTooLong {
        /// The requested path.
        path: StorePath,
    },
    /// Source and target are on different volumes, mounts or encryption zones.
    #[error("cannot rename {from} to {to}: they are on different volumes")]
    CrossVolume {
        /// The source.
        from: StorePath,
        /// The target.
        to: StorePath,
    },
    /// The file system cannot rename without overwriting (no `RENAME_NOREPLACE`). Nothing was done.
    #[error("the file system of {path} cannot rename without overwriting")]
    RenameUnsupported {
        /// The target.
        path: StorePath,
    },
    /// The user lacks permission.
    #[error("no permission to {operation} {path}")]
    PermissionDenied {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The store's message. On HDFS it names the user, access and inode.
        #[source]
        source: Cause,
    },
    /// A name quota or space quota is exceeded.
    #[error("cannot {operation} {path}: quota exceeded")]
    Quota {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The store's message. On HDFS it names the directory, its quota and its usage.
        #[source]
        source: Cause,
    },
    /// The NameNode is in safe mode: it serves reads and rejects all changes.
    #[error("cannot {operation} {path}: the namenode is in safe mode")]
    SafeMode {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The NameNode's message.
        #[source]
        source: Cause,
    },
    /// The device is full.
    #[error("cannot {operation} {path}: no space left")]
    NoSpace {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The store's message.
        #[source]
        source: Cause,
    },
    /// The file system is mounted read-only.
    #[error("cannot {operation} {path}: the file system is read-only")]
    ReadOnly {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The store's message.
        #[source]
        source: Cause,
    },
    /// No NameNode accepted the request, so nothing was changed.
    #[error("cannot {operation} {path}: no usable namenode at {address}")]
    Unreachable {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// `host:port`, or the name service with its addresses.
        address: String,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// A read-only request timed out.
    #[error("no response from {address} within {after:?} to {operation} {path}")]
    Timeout {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The address that did not respond.
        address: String,
        /// The timeout.
        after: Duration,
    },
    /// The response to a change was lost. The change has happened, has not, or *still may*. Check before
    /// acting on it.
    #[error("outcome unknown: {operation} {path}")]
    OutcomeUnknown {
        /// The operation.
        operation: Operation,
        /// The path; for a rename, the target.
        path: StorePath,
        /// The cause of the lost response.
        #[source]
        source: Cause,
    },
    /// The file exists and another writer holds its HDFS lease: it is being written, or its writer
    /// died less than the lease's limit ago.
    #[error("{path} is being written by another client")]
    FileLease {
        /// The file.
        path: StorePath,
        /// The NameNode's message, which names the holder.
        #[source]
        source: Cause,
    },
    /// The file could not be written completely. It may be missing, partial or whole, so rewrite it *under a
    /// new name*.
    #[error("writing {path} failed; an incomplete file may remain")]
    WriteFailed {
        /// The file.
        path: StorePath,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// No DataNode could serve an existing file: they are down, or its replicas are lost.
    #[error("cannot read {path}: no datanode can serve its blocks")]
    ReadFailed {
        /// The file.
        path: StorePath,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The file needs a feature of HDFS that the client lacks. Waiting does not help.
    #[error("cannot {operation} {path}: logferry does not support {feature}")]
    Unsupported {
        /// The request.
        operation: Operation,
        /// The file.
        path: StorePath,
        /// The missing feature.
        feature: String,
    },
    /// The client has no Kerberos ticket for the cluster. Nothing was changed.
    #[error("cannot log in to hdfs at {address}")]
    Kerberos {
        /// `host:port`, or the name service with its addresses.
        address: String,
        /// The cause.
        #[source]
        source: Box<broker_kerberos::Error>,
    },
    /// The cluster refuses the client's ticket, token or security settings. Waiting does not help.
    #[error("cannot authenticate to hdfs at {address}: {problem}")]
    Authentication {
        /// `host:port`, or the name service with its addresses.
        address: String,
        /// The mistake.
        problem: String,
        /// The advice for it.
        remedy: &'static str,
    },
    /// The file is in an encryption zone, and the key server (KMS) did not provide its key.
    #[error("cannot get the encryption key of {path}")]
    KeyServer {
        /// The file.
        path: StorePath,
        /// The cause.
        #[source]
        source: Cause,
    },
    /// The text given to [`crate::open`] is not a valid location, or its store cannot be set up.
    #[error("cannot use {location:?} as a store: {reason}")]
    Location {
        /// The location as given.
        location: String,
        /// The problem.
        reason: String,
    },
    /// The Hadoop configuration cannot be used.
    #[error("cannot use the hadoop configuration {file}: {reason}")]
    HadoopConfig {
        /// File or directory.
        file: String,
        /// The problem.
        reason: String,
    },
    /// A request to object storage has failed.
    #[error("cannot {operation} s3:/{path}: {problem}")]
    #[non_exhaustive]
    Bucket {
        /// The operation.
        operation: Operation,
        /// The bucket and the key.
        path: StorePath,
        /// The server's answer, or the reason that there is none.
        problem: String,
        /// The answer's HTTP status.
        status: Option<u16>,
        /// The advice for it.
        remedy: &'static str,
        /// True if waiting may help.
        may_pass: bool,
    },
    /// The settings for a bucket, or its server, cannot be used.
    #[error("cannot use s3:/{path}: {reason}")]
    #[non_exhaustive]
    BucketSettings {
        /// The bucket, or a prefix in it.
        path: StorePath,
        /// The problem.
        reason: String,
    },
    /// Any other error.
    #[error("cannot {operation} {path}")]
    Io {
        /// The operation.
        operation: Operation,
        /// The path.
        path: StorePath,
        /// The cause.
        #[source]
        source: Cause,
    },
}

impl Error {
    /// Classifies the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Timeout { .. } | Self::FileLease { .. } | Self::WriteFailed { .. } => {
                ErrorKind::Retriable
            }
            Self::OutcomeUnknown { .. } => ErrorKind::Ambiguous,
            Self::PermissionDenied { .. }
            | Self::Quota { .. }
            | Self::SafeMode { .. }
            | Self::NoSpace { .. }
            | Self::ReadOnly { .. }
            | Self::Unreachable { .. }
            | Self::ReadFailed { .. }
            | Self::Unsupported { .. }
            | Self::Kerberos { .. }
            | Self::Authentication { .. }
            | Self::KeyServer { .. }
            | Self::Bucket { .. }
            | Self::Io { .. } => ErrorKind::Unavailable,
            Self::NotFound { .. }
            | Self::AlreadyExists { .. }
            | Self::ParentMissing { .. }
            | Self::NotADirectory { .. }
            | Self::IsADirectory { .. }
            | Self::InvalidPath { .. }
            | Self::NameTooLong { .. }
            | Self::CrossVolume { .. }
            | Self::RenameUnsupported { .. }
            | Self::Location { .. }
            | Self::BucketSettings { .. }
            | Self::HadoopConfig { .. } => ErrorKind::Caller,
        }
    }

    /// Returns true if the error may clear within minutes: a NameNode restart, a dropped connection, or a
    /// dead DataNode. [`crate::Tries`] retries only these.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Timeout { .. }
                | Self::SafeMode { .. }
                | Self::OutcomeUnknown { .. }
                | Self::FileLease { .. }
                | Self::WriteFailed { .. }
                | Self::ReadFailed { .. }
                | Self::Bucket { may_pass: true, .. }
        ) || matches!(self, Self::Kerberos { source, .. } if source.may_pass())
    }

    /// Returns true if the user lacks a right.
    #[must_use]
    pub const fn is_denial(&self) -> bool {
        // Amazon's table buckets neither list nor delete.
        let is_unsupported = matches!(
            self,
            Self::Bucket {
                operation: Operation::List | Operation::Delete,
                status: Some(405 | 501),
                ..
            }
        );
        is_unsupported
            || matches!(
                self,
                Self::PermissionDenied { .. }
                    | Self::Bucket {
                        status: Some(403),
                        ..
                    }
            )
    }

    /// Returns one line of advice for the operator, shown after `try:`.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Bucket { remedy, .. } => remedy,
            Self::BucketSettings { .. } => "see `logferry docs object-storage`",
            Self::NotFound { .. } => "check the path; another run may have moved or pruned it",
            Self::AlreadyExists { .. } => {
                "another run or user created it first; check its contents before removing anything"
            }
            Self::ParentMissing { .. } => {
                "if another run took the directory over, run again; otherwise create it"
            }
            Self::NotADirectory { .. } | Self::IsADirectory { .. } => {
                "inspect that path; move it away or choose another output directory"
            }
            Self::InvalidPath { .. } | Self::NameTooLong { .. } => {
                "choose other names or partition keys (an hdfs name has at most 255 bytes and no ':')"
            }
            Self::CrossVolume { .. } => {
                "keep the whole dataset directory on one volume, mount and encryption zone"
            }
            Self::RenameUnsupported { .. } => {
                "use a file system with renameat2 RENAME_NOREPLACE (ext4, xfs, btrfs, tmpfs) or hdfs"
            }
            Self::PermissionDenied { .. } => {
                "give the user read, write and execute on all of the dataset, such as with `chown -R`, or run as another \
                 user (HADOOP_USER_NAME or a Kerberos ticket on hdfs)"
            }
            Self::Quota { .. } => {
                "raise the quota (hdfs dfsadmin -setQuota or -setSpaceQuota), or remove old data: for a plain dataset, `logferry prune JOB --older-than AGE` needs no space"
            }
            Self::SafeMode { .. } => {
                "wait until the namenode leaves safe mode (hdfs dfsadmin -safemode get), then run again"
            }
            Self::NoSpace { .. } => "free space or add disks, then run again",
            Self::ReadOnly { .. } => "mount it read-write or choose another output directory",
            Self::Unreachable { .. } => {
                "check the address, HADOOP_CONF_DIR, the network, Kerberos, and that an active namenode is \
                 running there"
            }
            Self::Timeout { .. } => "check that the store responds, or raise the operation timeout",
            Self::OutcomeUnknown { .. } => {
                "run again when the store is available: the next run checks the outcome first and repeats nothing"
            }
            Self::FileLease { .. } => {
                "wait for its writer, or release the lease: hdfs debug recoverLease -path PATH"
            }
            Self::WriteFailed { .. } => {
                "check the datanodes (hdfs dfsadmin -report) or the local disk, then run again; the \
                 namenode keeps assigning a dead datanode for 10.5 minutes by default, so \
                 engine.store_patience must be longer"
            }
            Self::Location { .. } => {
                "use hdfs://namenode:port/path, hdfs:///path, viewfs://table/path, s3://bucket/path, file:///path or a local path"
            }
            Self::ReadFailed { .. } => {
                "bring the datanodes back (hdfs dfsadmin -report, hdfs fsck PATH -files -blocks -locations), then \
                 run again"
            }
            Self::Unsupported { .. } => {
                "keep the dataset under replication or an RS policy (hdfs ec \
                 -setPolicy -replicate -path DIR); existing files keep their policy until they are copied"
            }
            Self::Kerberos { source, .. } => source.remedy(),
            Self::Authentication { remedy, .. } => remedy,
            Self::KeyServer { .. } => {
                "check hadoop.security.key.provider.path, that the KMS is running and its certificate is trusted \
                 (SSL_CERT_FILE), and that the user may DECRYPT_EEK with the zone's key"
            }
            Self::HadoopConfig { .. } => {
                "check HADOOP_CONF_DIR and its core-site.xml and hdfs-site.xml"
            }
            Self::Io { .. } => "see the cause; check the store's own logs",
        }
    }
}
