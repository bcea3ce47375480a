//! The errors of a transform.

use std::sync::Arc;

use arrow_schema::ArrowError;
use broker_protocol::record;
use thiserror::Error;

use super::PolicyProblem;
use crate::columns::SchemaProblems;
use crate::decode::UnusableFormat;
use crate::partitioner::GroupingProblems;

/// An error that leaves the transform unusable and fails its attempt.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TransformError {
    /// A bad record, and the policy is `fail`.
    #[error("bad record in {topic}-{partition} at offset {offset}: {reason}")]
    BadRecord {
        /// Its topic.
        topic: Arc<str>,
        /// Its partition.
        partition: i32,
        /// Its offset.
        offset: i64,
        /// The reason.
        reason: String,
    },
    /// A record without a value, and the policy is `fail`.
    #[error("tombstone (null value) in {topic}-{partition} at offset {offset}")]
    Tombstone {
        /// Its topic.
        topic: Arc<str>,
        /// Its partition.
        partition: i32,
        /// Its offset.
        offset: i64,
    },
    /// A batch that cannot be split into records.
    #[error("malformed record batch in {topic}-{partition}")]
    Undecodable {
        /// Its topic.
        topic: Arc<str>,
        /// Its partition.
        partition: i32,
        /// The problem.
        source: record::Error,
    },
    /// A batch too large to be decoded.
    #[error("a record batch in {topic}-{partition} holds {bytes} bytes, more than 1 GiB")]
    TooLarge {
        /// Its topic.
        topic: Arc<str>,
        /// Its partition.
        partition: i32,
        /// Its decompressed size.
        bytes: usize,
    },
    /// The schema cannot be used.
    #[error("invalid schema")]
    Schema(#[from] SchemaProblems),
    /// The format does not fit the schema.
    #[error("invalid record format")]
    Format(#[from] UnusableFormat),
    /// The grouping cannot be used.
    #[error("invalid grouping")]
    Grouping(#[from] GroupingProblems),
    /// The policy does not fit the schema.
    #[error("invalid record policy")]
    Policy(#[from] PolicyProblem),
    /// The secret for masking is missing, or is not the plan's.
    #[error("the secret of `[privacy]` differs from the one with which the run was planned")]
    Secret,
    /// Inconsistent arrays, which indicate a bug.
    #[error("the decoded columns are inconsistent")]
    Arrow(#[from] ArrowError),
}
