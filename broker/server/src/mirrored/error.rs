//! Errors of mirror writes, and how to handle them.

pub use broker_protocol::copies::RefusalKind as MirrorErrorKind;
use broker_protocol::{ErrorCode, TopicId, TopicName};

use crate::{
    cluster::topic_config::MIRROR_PAUSED,
    error::change::ChangeError,
    replica::partition::{Partition, PartitionError},
};

/// The reason that a mirror cannot write.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// A topic with this name exists, and is a regular topic or a copy of a different one.
    #[error(
        "topic {topic} already exists at the target and is {is}; to keep its records in a dataset and copy the source's, load it \
         to its end and run `logferry topics delete {topic} --brokers TARGET`; or exclude the topic, copy it in a further \
         [[mirror]] with another `rename`, add that name to the jobs, and promote the old copy"
    )]
    NotThisCopy {
        /// The topic.
        topic: TopicName,
        /// A description of the existing topic.
        is: String,
    },
    /// The topic accepts producers: it was promoted, or is the original.
    #[error(
        "topic {topic} is writable at the target and is not copied: it was promoted, or it is the original of the \
         source's topic; `logferry mirror demote` makes it a copy again"
    )]
    Promoted {
        /// The topic.
        topic: TopicName,
    },
    /// The topic has the source's id, but nothing says whether it was promoted.
    #[error(
        "topic {topic} was rebuilt from disks that do not say whether it is a copy; if it is, run `logferry mirror \
         demote {topic} --source BROKERS`, and otherwise exclude it from the mirror"
    )]
    UnknownRole {
        /// The topic.
        topic: TopicName,
    },
    /// The copy has more partitions than the source.
    #[error(
        "topic {topic} has {here} partitions at the target but {there} at the source; a topic cannot shrink"
    )]
    MorePartitions {
        /// The topic.
        topic: TopicName,
        /// The copy's partition count.
        here: usize,
        /// The source's partition count.
        there: usize,
    },
    /// Another mirror of this broker copies it.
    #[error(
        "topic {topic} is already copied by {by}, but {wanted_by} also selects it; exclude it from one of them, or \
         give each its own `rename`"
    )]
    Claimed {
        /// The topic.
        topic: TopicName,
        /// The mirror that owns the topic.
        by: String,
        /// The mirror that was refused.
        wanted_by: String,
    },
    /// An operator paused the copy.
    #[error(
        "copying {topic} is paused; to continue, run logferry mirror resume, or delete its setting {MIRROR_PAUSED}"
    )]
    Paused {
        /// The topic.
        topic: TopicName,
    },
    /// The client lacks permission.
    #[error(
        "user {user} on listener {listener} may not {action}; add the user to broker.mirror_users, or the \
         listener to broker.mirror_listeners, and list all other mirrors of this broker as well"
    )]
    NotAllowed {
        /// The client's user.
        user: String,
        /// The client's listener.
        listener: String,
        /// The refused action.
        action: &'static str,
    },
    /// The ACLs do not let the client mirror the topic.
    #[error(
        "user {user} lacks the right {operation} on topic {topic}; allow the mirror All on its topics"
    )]
    NotAuthorized {
        /// The client's user.
        user: String,
        /// The missing operation.
        operation: String,
        /// The topic.
        topic: String,
    },
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// No topic has the id.
    #[error("no topic has the id {topic_id}; the copy has been deleted")]
    UnknownTopic {
        /// The id.
        topic_id: TopicId,
    },
    /// The copy has no such partition.
    #[error("topic {topic} has no partition {partition}")]
    UnknownPartition {
        /// The topic.
        topic: TopicName,
        /// Its number.
        partition: i32,
    },
    /// The mirror has not begun this copy since the broker started.
    #[error(
        "{what}: the mirror has not sent MirrorBegin since the broker started or the copy was created; it must \
         begin again"
    )]
    NotBegun {
        /// The partition or topic.
        what: String,
    },
    /// The copy does not end at the offset that the mirror expects.
    #[error("{partition}: {message}")]
    NotTheEnd {
        /// The partition.
        partition: String,
        /// The details.
        message: String,
    },
    /// The record batches are malformed.
    #[error("{partition}: malformed record batches: {message}")]
    NoBatches {
        /// The partition.
        partition: String,
        /// The details.
        message: String,
    },
    /// A newer mirror writes it, or it has been promoted.
    #[error("{what}: another mirror took over, or the topic was promoted")]
    Fenced {
        /// The partition or topic.
        what: String,
    },
    /// The topic has been deleted here.
    #[error("{partition} was deleted at the target")]
    Gone {
        /// The partition.
        partition: String,
    },
    /// Another broker leads the partition, or none does.
    #[error(
        "{partition} is not led by this broker; `logferry cluster status` names the partitions without a leader"
    )]
    NotLeader {
        /// The partition.
        partition: String,
    },
    /// The partition's directory or disk has failed.
    #[error("{partition} is offline at the target; check the broker's log")]
    Offline {
        /// The partition.
        partition: String,
    },
    /// The disk is full.
    #[error("{0}")]
    Full(String),
    /// A change of topics failed.
    #[error("{message}")]
    Change {
        /// The cause.
        message: String,
        /// Kafka's code for it.
        code: ErrorCode,
    },
    /// The log refused or failed.
    #[error("{partition}: {message}")]
    Log {
        /// The partition.
        partition: String,
        /// The cause.
        message: String,
        /// Kafka's code for it.
        code: ErrorCode,
        /// True if a retry may succeed.
        retriable: bool,
    },
    /// An internal error.
    #[error("the mirror's change failed with an internal broker error")]
    Internal,
}

impl From<ChangeError> for MirrorError {
    fn from(error: ChangeError) -> Self {
        Self::Change {
            message: error.to_string(),
            code: error.error_code(),
        }
    }
}

impl MirrorError {
    /// Returns the way to handle this error.
    #[must_use]
    pub fn kind(&self) -> MirrorErrorKind {
        match self {
            Self::Full(_)
            | Self::Change { .. }
            | Self::NotTheEnd { .. }
            | Self::NotLeader { .. }
            | Self::Log {
                retriable: true, ..
            } => MirrorErrorKind::Retriable,
            Self::Gone { .. }
            | Self::UnknownTopic { .. }
            | Self::UnknownPartition { .. }
            | Self::NotBegun { .. } => MirrorErrorKind::Gone,
            Self::Paused { .. } => MirrorErrorKind::Paused,
            Self::Promoted { .. } => MirrorErrorKind::Promoted,
            Self::Log { .. }
            | Self::Invalid(_)
            | Self::NotAllowed { .. }
            | Self::NotAuthorized { .. }
            | Self::NoBatches { .. }
            | Self::NotThisCopy { .. }
            | Self::UnknownRole { .. }
            | Self::MorePartitions { .. }
            | Self::Claimed { .. }
            | Self::Fenced { .. }
            | Self::Offline { .. }
            | Self::Internal => MirrorErrorKind::Refused,
        }
    }

    /// Kafka's code for it.
    pub(crate) fn error_code(&self) -> ErrorCode {
        match self {
            Self::NotThisCopy { .. }
            | Self::UnknownRole { .. }
            | Self::Promoted { .. }
            | Self::Claimed { .. } => ErrorCode::TopicAlreadyExists,
            Self::MorePartitions { .. } => ErrorCode::InvalidPartitions,
            Self::Paused { .. } => ErrorCode::PolicyViolation,
            Self::NotAllowed { .. } => ErrorCode::ClusterAuthorizationFailed,
            Self::NotAuthorized { .. } => ErrorCode::TopicAuthorizationFailed,
            Self::Invalid(_) => ErrorCode::InvalidRequest,
            Self::UnknownTopic { .. } | Self::Gone { .. } => ErrorCode::UnknownTopicId,
            Self::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::NotBegun { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::Fenced { .. } => ErrorCode::FencedLeaderEpoch,
            Self::NotTheEnd { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotLeader { .. } => ErrorCode::NotLeaderOrFollower,
            Self::NoBatches { .. } => ErrorCode::CorruptMessage,
            Self::Offline { .. } | Self::Full(_) => ErrorCode::KafkaStorageError,
            Self::Change { code, .. } | Self::Log { code, .. } => *code,
            Self::Internal => ErrorCode::UnknownServerError,
        }
    }
}

/// Converts a partition's error.
pub(super) fn failed(partition: &Partition, error: &PartitionError) -> MirrorError {
    let named = partition.id().to_string();
    match error {
        PartitionError::Fenced => return MirrorError::Fenced { what: named },
        PartitionError::NotLeader => return MirrorError::NotLeader { partition: named },
        // A reassignment also closes a replica.
        PartitionError::Closed if partition.is_replicated() => {
            return MirrorError::NotLeader { partition: named };
        }
        PartitionError::Closed => return MirrorError::Gone { partition: named },
        PartitionError::NotTheEnd { .. } => {
            return MirrorError::NotTheEnd {
                partition: named,
                message: error.message(),
            };
        }
        PartitionError::Poisoned
        | PartitionError::TransactionEnded
        | PartitionError::NotEmpty
        | PartitionError::TooFewReplicas
        | PartitionError::Unconfirmed
        | PartitionError::Log(_) => {}
    }
    if partition.is_offline() {
        return MirrorError::Offline { partition: named };
    }
    let lasting = [ErrorCode::CorruptMessage, ErrorCode::InvalidRequest];
    let code = error.error_code();
    MirrorError::Log {
        partition: named,
        message: error.message(),
        code,
        retriable: !lasting.contains(&code),
    }
}
