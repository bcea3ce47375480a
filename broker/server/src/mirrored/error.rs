//! Why a mirror cannot write, and what is to be done about it.

use broker_protocol::{ErrorCode, TopicId, TopicName};

use crate::{
    partition::{Partition, Unavailable},
    topic_config::MIRROR_PAUSED,
    topics::ChangeError,
};

/// Why a mirror cannot write.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    /// A topic of the name takes records of its own, or is the copy of another.
    #[error(
        "topic {topic} already exists at the target and is {is}; exclude it from the mirror, or delete it"
    )]
    NotThisCopy {
        /// The topic.
        topic: TopicName,
        /// What it is.
        is: String,
    },
    /// The topic takes records of its own.
    #[error(
        "topic {topic} is writable at the target and is not copied: it was promoted, or it is the original of the \
         source's topic; `logferry mirror demote` makes it a copy again"
    )]
    Promoted {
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
        /// Here.
        here: usize,
        /// There.
        there: usize,
    },
    /// Another mirror of this broker copies it.
    #[error(
        "topic {topic} is already copied by {by}, but {wanted_by} also selects it; exclude it from one of them"
    )]
    Claimed {
        /// The topic.
        topic: TopicName,
        /// Who copies it.
        by: String,
        /// Who wants to.
        wanted_by: String,
    },
    /// Somebody wants it to stay as it is for now.
    #[error(
        "copying {topic} is paused; to continue, run logferry mirror resume, or delete its setting {MIRROR_PAUSED}"
    )]
    Paused {
        /// The topic.
        topic: TopicName,
    },
    /// The client lacks the right.
    #[error(
        "user {user} on listener {listener} may not {action}; add the user to broker.mirror_users, or the \
         listener to broker.mirror_listeners, and list all other mirrors of this broker as well"
    )]
    NotAllowed {
        /// The client's user.
        user: String,
        /// The listener that it came by.
        listener: String,
        /// The refused action.
        action: &'static str,
    },
    /// What is to be copied cannot be.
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
    /// The mirror has not begun since the broker was started, or not this copy.
    #[error(
        "{what}: the mirror has not sent MirrorBegin since the broker started or the copy was created; it must \
         begin again"
    )]
    NotBegun {
        /// Which partition or topic.
        what: String,
    },
    /// A mirror believes the copy to end elsewhere.
    #[error("{partition}: {message}")]
    NotTheEnd {
        /// Which.
        partition: String,
        /// What is wrong.
        message: String,
    },
    /// Bytes that are no batches.
    #[error("{partition}: malformed record batches: {message}")]
    NoBatches {
        /// Which.
        partition: String,
        /// What is wrong.
        message: String,
    },
    /// A newer mirror writes it, or it has been promoted.
    #[error("{what}: another mirror took over, or the topic was promoted")]
    Fenced {
        /// Which partition or topic.
        what: String,
    },
    /// The topic has been deleted here.
    #[error("{partition} was deleted at the target")]
    Gone {
        /// Which.
        partition: String,
    },
    /// The partition's directory or disk has failed.
    #[error("{partition} is offline at the target; check the broker's log")]
    Offline {
        /// Which.
        partition: String,
    },
    /// The disk is full.
    #[error("{0}")]
    Full(String),
    /// A change of topics failed.
    #[error("{message}")]
    Change {
        /// Why.
        message: String,
        /// Kafka's code for it.
        code: ErrorCode,
    },
    /// The log refused or failed.
    #[error("{partition}: {message}")]
    Log {
        /// Which.
        partition: String,
        /// Why.
        message: String,
        /// Kafka's code for it.
        code: ErrorCode,
        /// Whether trying again may help.
        retriable: bool,
    },
    /// Something went wrong that should not be possible.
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

/// What to do about a [`MirrorError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MirrorErrorKind {
    /// Try again soon.
    Retriable,
    /// Follow the topic again.
    Gone,
    /// Nothing, until somebody has changed something.
    Refused,
    /// Wait: nothing is wrong, and somebody will let it go on.
    Paused,
    /// Leave it alone: nothing is wrong, and it is no copy any more.
    Promoted,
}

impl MirrorErrorKind {
    /// The number on the wire.
    pub(crate) const fn code(self) -> i8 {
        match self {
            Self::Refused => 0,
            Self::Retriable => 1,
            Self::Gone => 2,
            Self::Paused => 3,
            Self::Promoted => 4,
        }
    }
}

impl MirrorError {
    /// What to do about it.
    #[must_use]
    pub fn kind(&self) -> MirrorErrorKind {
        match self {
            Self::Full(_)
            | Self::Change { .. }
            | Self::NotTheEnd { .. }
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
            | Self::NoBatches { .. }
            | Self::NotThisCopy { .. }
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
            Self::NotThisCopy { .. } | Self::Promoted { .. } | Self::Claimed { .. } => {
                ErrorCode::TopicAlreadyExists
            }
            Self::MorePartitions { .. } => ErrorCode::InvalidPartitions,
            Self::Paused { .. } => ErrorCode::PolicyViolation,
            Self::NotAllowed { .. } => ErrorCode::ClusterAuthorizationFailed,
            Self::Invalid(_) => ErrorCode::InvalidRequest,
            Self::UnknownTopic { .. } | Self::Gone { .. } => ErrorCode::UnknownTopicId,
            Self::UnknownPartition { .. } => ErrorCode::UnknownTopicOrPartition,
            Self::NotBegun { .. } => ErrorCode::UnknownLeaderEpoch,
            Self::Fenced { .. } => ErrorCode::FencedLeaderEpoch,
            Self::NotTheEnd { .. } => ErrorCode::OffsetOutOfRange,
            Self::NoBatches { .. } => ErrorCode::CorruptMessage,
            Self::Offline { .. } | Self::Full(_) => ErrorCode::KafkaStorageError,
            Self::Change { code, .. } | Self::Log { code, .. } => *code,
            Self::Internal => ErrorCode::UnknownServerError,
        }
    }
}

/// Why a partition did not take something.
pub(super) fn failed(partition: &Partition, error: &Unavailable) -> MirrorError {
    let named = partition.id().to_string();
    match error {
        Unavailable::Fenced => return MirrorError::Fenced { what: named },
        Unavailable::Closed => return MirrorError::Gone { partition: named },
        Unavailable::NotTheEnd { .. } => {
            return MirrorError::NotTheEnd {
                partition: named,
                message: error.message(),
            };
        }
        Unavailable::Poisoned | Unavailable::NotEmpty | Unavailable::Log(_) => {}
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
