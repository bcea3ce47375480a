//! The failure of a change that a client has asked for.

use broker_protocol::{ErrorCode, TopicName};

use super::Error;

/// The reason that a topic change failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// The topic already exists.
    #[error("topic {topic} already exists")]
    Exists { topic: TopicName },
    /// The topic does not exist.
    #[error("this server does not host this topic")]
    Unknown,
    /// The broker's limit.
    #[error(
        "the broker would have {wanted} partitions, but max_partitions allows {limit}; delete topics or raise the \
         limit"
    )]
    TooMany { wanted: usize, limit: u32 },
    /// A topic only grows.
    #[error("the topic already has {current} partitions, so it cannot grow to {wanted}")]
    NotMore { current: usize, wanted: usize },
    /// A setting or the request is invalid, or the cluster cannot store the change.
    #[error("{message}")]
    Setting { code: ErrorCode, message: String },
    /// The metadata could not be written.
    #[error(transparent)]
    Metadata(#[from] Error),
    /// A directory could not be created or removed.
    #[error(transparent)]
    Log(Box<broker_log::Error>),
}

impl From<broker_log::Error> for ChangeError {
    fn from(error: broker_log::Error) -> Self {
        Self::Log(Box::new(error))
    }
}

impl ChangeError {
    /// Returns the refusal with this code and message.
    pub(crate) fn refusal(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Setting {
            code,
            message: message.into(),
        }
    }

    /// The code for the client.
    pub(crate) fn error_code(&self) -> ErrorCode {
        match self {
            Self::Exists { .. } | Self::Metadata(Error::TopicExists { .. }) => {
                ErrorCode::TopicAlreadyExists
            }
            Self::Unknown | Self::Metadata(Error::NoSuchTopic { .. }) => {
                ErrorCode::UnknownTopicOrPartition
            }
            Self::TooMany { .. } => ErrorCode::PolicyViolation,
            Self::NotMore { .. } => ErrorCode::InvalidPartitions,
            Self::Setting { code, .. } => *code,
            Self::Metadata(_) => ErrorCode::KafkaStorageError,
            Self::Log(error) => error.error_code(),
        }
    }
}
