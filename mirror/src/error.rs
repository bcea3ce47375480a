//! Errors that prevent a mirror from starting or halt a partition.

use broker_client::ErrorKind;
use broker_common::causes::in_full;

use crate::target::TargetError;

/// A failure to start a mirror.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No source broker returned cluster metadata.
    #[error("the source does not respond")]
    Source(#[from] broker_client::Error),
    /// The source predates cluster ids.
    #[error("the source has no cluster id; brokers of version 0.10.1 and later have one")]
    NoClusterId,
    /// The mirror would copy a cluster into itself.
    #[error(
        "source and target are the same cluster, {cluster_id}; specify the brokers of a different cluster"
    )]
    SameCluster {
        /// The id that both have.
        cluster_id: String,
    },
}

impl Error {
    /// Returns true if a retry may succeed without an operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Source(error) => error.kind() == ErrorKind::Retriable,
            Self::NoClusterId | Self::SameCluster { .. } => false,
        }
    }
}

/// The advice for a copy that its source no longer continues.
const COPY_AGAIN: &str = "to keep its records and go on copying, load the copy to its end, and then delete it so that the mirror recreates it";

/// The reason that a partition halted.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum PartitionError {
    #[error(
        "the source's log now begins at offset {start}: records from offset {position} were deleted before they \
         were copied; to continue without them{}",
        if *.keeps_offsets { ", wait until the copy has been loaded, and run `logferry mirror resume --accept-gaps COPY`" } else { ", delete the copy so that the mirror recreates it" }
    )]
    Overtaken {
        start: i64,
        position: i64,
        /// True if the copy can have a gap there.
        keeps_offsets: bool,
    },
    #[error(
        "the source's leader epoch {epoch} ends at offset {end}, but the copy has records of that epoch up to \
         {position}: the source has lost records that were copied (an unclean leader election, or a recreated topic); \
         {COPY_AGAIN}"
    )]
    OtherLog { epoch: i32, end: i64, position: i64 },
    #[error(
        "the source has another record than the copy at offset {offset}: its topic was deleted and recreated, or \
         truncated; {COPY_AGAIN}"
    )]
    Recreated { offset: i64 },
    #[error(
        "the copy has keys that the source lacks, at least {keys}: compaction has removed their tombstones before they \
         were copied, or another producer has written them to the copy; {COPY_AGAIN}"
    )]
    MissedTombstones { keys: usize },
    #[error("the batch at offset {offset} has {size} bytes, above the mirror's limit of {largest}")]
    TooLarge {
        offset: i64,
        size: usize,
        largest: usize,
    },
    /// A batch that cannot be copied.
    #[error("{0}")]
    Batch(String),
    #[error("the target refused the batch at offset {offset}: {error}")]
    Refused { offset: i64, error: TargetError },
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("{}", in_full(.0))]
    Source(#[from] broker_client::Error),
    /// The source did not provide required information.
    #[error("{0}")]
    Unclear(String),
}

impl PartitionError {
    /// Returns true if the target partition no longer exists, so the topic must be followed again.
    pub(crate) fn is_gone(&self) -> bool {
        matches!(
            self,
            Self::Target(TargetError::Gone(_))
                | Self::Refused {
                    error: TargetError::Gone(_),
                    ..
                }
        )
    }

    /// Returns true if a retry may succeed.
    pub(crate) fn is_retriable(&self) -> bool {
        match self {
            Self::Target(error) | Self::Refused { error, .. } => error.is_retriable(),
            Self::Source(error) => may_pass(error),
            Self::Unclear(_) => true,
            Self::Overtaken { .. }
            | Self::OtherLog { .. }
            | Self::Recreated { .. }
            | Self::MissedTombstones { .. }
            | Self::TooLarge { .. }
            | Self::Batch(_) => false,
        }
    }
}

/// Returns true if a retry may succeed, which includes errors from stale metadata.
fn may_pass(error: &broker_client::Error) -> bool {
    let lags = matches!(
        error,
        broker_client::Error::UnknownTopic { .. } | broker_client::Error::UnknownPartition { .. }
    );
    lags || error.kind() == ErrorKind::Retriable
}
