//! Partitions on disk: segments, indexes, recovery. Synchronous; Apache Kafka's on-disk format.
//!
//! ```text
//!            LogDir::open ──► PartitionLog (one owner, &mut)      PartitionReader (any number, Clone)
//!                                  │ append(batches)                 │ slice / read(offset)
//!                                  ▼                                 ▼
//!      Rejected ◄── check ──► stamp header copy ──► pwritev ──► segment.log ◄── pread / sendfile
//!                                                                 │ .index .timeindex (derived)
//!                                  flush ──► fsync ──► recovery point ──► checkpoint files
//! ```
//! - [`LogDir`]: the directory, its lock, checkpoints, clean shutdown; creates and deletes partitions.
//! - [`PartitionLog`]: append (as leader or replicated at given offsets), truncate, advance the log start, roll, flush.
//! - [`PartitionReader`]: whole batches from an offset, offsets by timestamp, ends of leader epochs.
//! - [`RecoveryReport`]: the data that crash recovery truncated, and the reason.
//! - [`disk`]: the only interface to the file system.
//!
//! Batches are stored and returned byte for byte; only the base offset, the leader epoch and, for log append
//! time, the timestamp are stamped. This crate does not wait, read a clock, or spawn threads (except in
//! [`LogDir`]).
//!
//! The modules:
//! - `partition_log`, `append`, `segment`, `index`: one partition on disk.
//! - `recovery`, `scan`, `repair`, `log_dir`, `checkpoints`: startup checks; replacing a damaged batch; all
//!   partitions of a directory.
//! - `log_copy`, `log_dir/moves`: moving a log to another directory.
//! - `producer_state`, `snapshots`, `transactions`: idempotent producers; open and aborted transactions.
//! - `retention`, `compaction`, `flush_policy`: deleting and flushing.
//! - `disk`: all file system access; `disk/faulty.rs` injects faults.

mod append;
mod checkpoint;
mod checkpoints;
mod compaction;
mod config;
pub mod disk;
mod error;
mod file_pool;
mod flush_policy;
mod index;
mod leader_epochs;
mod log_copy;
mod log_dir;
mod missing_timestamps;
mod partition_log;
mod producer_state;
mod reader;
mod recovery;
mod repair;
mod replicate;
mod reserve;
mod retention;
mod scan;
mod segment;
mod snapshots;
mod topic_partition;
mod transactions;

pub use append::Appended;
pub use broker_protocol::record::TimestampType;
pub use compaction::{CompactedSegment, Compaction, CompactionLimits, CompactionReport, Dirtiness};
pub use config::{CompactionConfig, LogConfig, LogDirConfig, Visibility};
pub use error::{Error, ErrorKind, Rejected, Result};
pub use leader_epochs::EpochEnd;
pub use log_copy::LogCopy;
pub use log_dir::{LogDir, Opened};
pub use missing_timestamps::lacks_max_timestamp;
pub use partition_log::{Flush, Flushed, PartitionLog};
pub use producer_state::ActiveProducer;
pub use reader::{LogSlice, Offsets, PartitionReader, ReadLimits, TimestampedOffset};
pub use recovery::{Cut, RecoveryReport};
pub use retention::{DeletedSegment, Expiry};
pub use topic_partition::TopicPartition;
pub use transactions::{AbortedTransaction, Marker};

#[cfg(test)]
mod tests;
