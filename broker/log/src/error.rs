//! Log errors, classified by how the caller can react.

use std::io;
use std::path::{Path, PathBuf};

use broker_protocol::{ErrorCode, TopicName, record};

/// The result of an operation on a log.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The class of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The same call may succeed later without a repair, for example once space is freed or a lock is
    /// released.
    Retriable,
    /// The log or the disk is corrupt, or the log is offline until it is reopened.
    Fatal,
    /// The request was wrong.
    Caller,
}

/// An operation on a log or log directory failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The requested offset is not in the log.
    #[error(
        "offset {offset} of {topic}-{partition} is outside [{log_start_offset}, {log_end_offset}]"
    )]
    OffsetOutOfRange {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The requested offset.
        offset: i64,
        /// First offset in the log.
        log_start_offset: i64,
        /// Offset the next record gets (for a change of the log start: the high watermark).
        log_end_offset: i64,
    },
    /// A batch may not be appended; nothing was written.
    #[error("cannot append to {topic}-{partition}")]
    Rejected {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The cause.
        source: Rejected,
    },
    /// Bytes in the log are not a record batch.
    #[error(
        "{topic}-{partition} is corrupt near offset {offset}, byte {position} of {}: {reason}",
        path.display()
    )]
    Corrupt {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The requested offset, or the first offset of the corrupt region if known.
        offset: i64,
        /// The segment.
        path: PathBuf,
        /// The byte position in the segment.
        position: u64,
        /// The cause.
        reason: String,
    },
    /// The file system (or a quota on it) is full. Reads and deletes still work.
    #[error("no space left: cannot {operation} {}", path.display())]
    DiskFull {
        /// The operation that failed.
        operation: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The process has reached its open file limit. The disk is healthy, and a retry may succeed.
    #[error("cannot {operation} {}: too many open files; raise the limit (LimitNOFILE, ulimit -n)", path.display())]
    TooManyFiles {
        /// The operation that failed.
        operation: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// Input or output failed for another reason.
    #[error("cannot {operation} {}", path.display())]
    Io {
        /// The operation that failed.
        operation: &'static str,
        /// The affected file.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A failed fsync or rollback left the on-disk state unknown. Published data is still readable, but
    /// writes fail until the log is reopened, which recovers it.
    #[error(
        "{topic}-{partition} is read-only after an I/O failure; restart the broker to recover it"
    )]
    Offline {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
    },
    /// The partition has been deleted.
    #[error("{topic}-{partition} has been deleted")]
    Deleted {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
    },
    /// Another process holds the log directory.
    #[error("log directory {} is in use by another broker", path.display())]
    InUse {
        /// The log directory.
        path: PathBuf,
    },
    /// The partition's directory already exists.
    #[error("{topic}-{partition} already exists in {}", path.display())]
    PartitionExists {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
        /// The log directory.
        path: PathBuf,
    },
    /// A checkpoint or metadata file is malformed.
    #[error("{} is malformed at line {line}: {reason}", path.display())]
    MalformedFile {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
        /// The cause.
        reason: &'static str,
    },
    /// A clean shutdown was requested while a partition was still open elsewhere or had failed to open. The
    /// given logs were flushed, but the marker was not written.
    #[error("unclean shutdown: {topic}-{partition} was not closed cleanly")]
    NotClosed {
        /// The topic.
        topic: TopicName,
        /// The partition.
        partition: i32,
    },
}

impl Error {
    /// Wraps an I/O error, distinguishing a full disk and descriptor exhaustion from other errors.
    pub(crate) fn io(operation: &'static str, path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        if has_no_room(&source) {
            Self::DiskFull {
                operation,
                path,
                source,
            }
        } else if is_out_of_files(&source) {
            Self::TooManyFiles {
                operation,
                path,
                source,
            }
        } else {
            Self::Io {
                operation,
                path,
                source,
            }
        }
    }

    /// Returns true if a file was missing.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }

    /// Returns the class of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::DiskFull { .. } | Self::TooManyFiles { .. } | Self::InUse { .. } => {
                ErrorKind::Retriable
            }
            Self::OffsetOutOfRange { .. }
            | Self::Rejected { .. }
            | Self::Deleted { .. }
            | Self::PartitionExists { .. }
            | Self::NotClosed { .. } => ErrorKind::Caller,
            Self::Corrupt { .. }
            | Self::Io { .. }
            | Self::Offline { .. }
            | Self::MalformedFile { .. } => ErrorKind::Fatal,
        }
    }

    /// Returns the Kafka error code for clients.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::OffsetOutOfRange { .. } => ErrorCode::OffsetOutOfRange,
            Self::Rejected { source, .. } => source.error_code(),
            Self::Deleted { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::PartitionExists { .. } => ErrorCode::TopicAlreadyExists,
            Self::Corrupt { .. }
            | Self::DiskFull { .. }
            | Self::TooManyFiles { .. }
            | Self::Io { .. }
            | Self::Offline { .. }
            | Self::InUse { .. }
            | Self::MalformedFile { .. }
            | Self::NotClosed { .. } => ErrorCode::KafkaStorageError,
        }
    }
}

/// Returns true for a full disk, an exceeded quota, or the file size limit (`ulimit -f`).
pub(crate) fn has_no_room(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge
    )
}

fn is_out_of_files(error: &io::Error) -> bool {
    let errno = rustix::io::Errno::from_io_error(error);
    matches!(
        errno,
        Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE)
    )
}

/// The reason that a batch was not appended. The log is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Rejected {
    /// The checksum does not match.
    #[error("the batch fails its checksum")]
    BadCrc {
        /// The decoder's error.
        source: record::Error,
    },
    /// The header contradicts itself.
    #[error("the batch is malformed: {reason}")]
    Malformed {
        /// The cause.
        reason: &'static str,
    },
    /// Not a record batch of version 2.
    #[error("message format {magic} is not supported; the client must write format 2")]
    UnsupportedMagic {
        /// The batch's magic byte.
        magic: i8,
    },
    /// The batch exceeds the partition's size limit.
    #[error("a batch of {size} bytes exceeds the limit of {limit} (max.message.bytes)")]
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// A producer sent a control batch.
    #[error("producers may not write control batches")]
    ControlBatch,
    /// A producer sent a batch marked with log append time.
    #[error("producers may not set the timestamp type to log append time")]
    TimestampType,
    /// A replicated batch does not continue the log.
    #[error("the batch begins at offset {base_offset}, before the log end offset {log_end_offset}")]
    OffsetBehindLogEnd {
        /// The batch's first offset.
        base_offset: i64,
        /// The log end offset.
        log_end_offset: i64,
    },
    /// The log cannot hold offsets this high.
    #[error("offset {base_offset} plus the batch's records exceed the largest offset")]
    OffsetOverflow {
        /// The first offset the batch would get.
        base_offset: i64,
    },
    /// An idempotent producer's batch does not follow its last one.
    #[error(
        "out of order sequence from producer {producer_id} epoch {producer_epoch}: \
         expected {expected}, got {got}"
    )]
    OutOfOrderSequence {
        /// The producer.
        producer_id: i64,
        /// Its epoch.
        producer_epoch: i16,
        /// The expected sequence.
        expected: i32,
        /// Sequence sent.
        got: i32,
    },
    /// The producer has been replaced by one with the same id and a newer epoch.
    #[error("producer {producer_id} epoch {producer_epoch} is fenced by epoch {current_epoch}")]
    FencedProducer {
        /// The producer.
        producer_id: i64,
        /// The epoch sent.
        producer_epoch: i16,
        /// The newest epoch seen in this partition.
        current_epoch: i16,
    },
    /// The batch would continue an open transaction to which it does not belong.
    #[error(
        "producer {producer_id} has an open transaction that this batch is no part of; abort that one first"
    )]
    OpenTransaction {
        /// The producer id.
        producer_id: i64,
    },
    /// A newer coordinator has ended a transaction of the producer.
    #[error("coordinator epoch {coordinator_epoch} is fenced by epoch {current_epoch}")]
    FencedCoordinator {
        /// The marker's coordinator epoch.
        coordinator_epoch: i32,
        /// The newest one.
        current_epoch: i32,
    },
}

impl Rejected {
    /// Returns the Kafka error code for clients.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        match self {
            Self::BadCrc { .. } => ErrorCode::CorruptMessage,
            Self::Malformed { .. } | Self::ControlBatch => ErrorCode::InvalidRecord,
            Self::UnsupportedMagic { .. } => ErrorCode::UnsupportedForMessageFormat,
            Self::TooLarge { .. } => ErrorCode::MessageTooLarge,
            Self::TimestampType => ErrorCode::InvalidTimestamp,
            Self::OffsetBehindLogEnd { .. } | Self::OffsetOverflow { .. } => {
                ErrorCode::InvalidRequest
            }
            Self::OutOfOrderSequence { .. } => ErrorCode::OutOfOrderSequenceNumber,
            Self::FencedProducer { .. } => ErrorCode::InvalidProducerEpoch,
            Self::OpenTransaction { .. } => ErrorCode::InvalidTxnState,
            Self::FencedCoordinator { .. } => ErrorCode::TransactionCoordinatorFenced,
        }
    }
}
