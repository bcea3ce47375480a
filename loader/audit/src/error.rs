//! The errors of an audit.

use std::path::PathBuf;

use loader_job::{Exit, Failure};

/// A failure of the whole audit, or of one cluster, dataset or topic in it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is wrong.
    #[error("{problem}")]
    Usage {
        /// The mistake.
        problem: String,
        /// The way to correct it.
        remedy: String,
    },
    /// A cluster does not answer, or refuses.
    #[error("cannot read {what} from the tier {tier}")]
    Cluster {
        /// The cluster's name.
        tier: String,
        /// The subject of the request.
        what: String,
        /// The client's error.
        #[source]
        source: Box<broker_client::Error>,
    },
    /// A dataset cannot be read.
    #[error("cannot read the runs of {location}")]
    Dataset {
        /// Its location.
        location: String,
        /// The loader's error.
        #[source]
        source: Box<loader_pipeline::error::Error>,
    },
    /// The state directory is unusable.
    #[error("cannot use the audit's state at {}", path.display())]
    State {
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
    /// Another audit has held the lock for too long.
    #[error("another audit has used {} for ten minutes", directory.display())]
    Busy {
        /// The state directory.
        directory: PathBuf,
    },
    /// The task of a topic panicked.
    #[error("internal error in the audit of topic {topic}")]
    Internal {
        /// The topic.
        topic: String,
        /// The panic.
        #[source]
        source: tokio::task::JoinError,
    },
    /// A topic's ledger is damaged, absent or outdated, so it lacks counts that were read.
    #[error("the audit's state of topic {topic} was lost or damaged; the next audit rebuilds it")]
    Stale {
        /// The topic.
        topic: String,
    },
    /// A topic's ledger exceeds the size limit: it has too many producer instances, or scattered sequences.
    #[error("the audit's state of topic {topic} exceeds {limit_mib} MiB, with {servers} servers")]
    TooLarge {
        /// The topic.
        topic: String,
        /// The limit.
        limit_mib: usize,
        /// The producer instances in its ledger.
        servers: usize,
    },
    /// Two tiers hold different records at one offset.
    #[error("the tiers hold different records before offset {offset} of {topic}-{partition}")]
    Diverged {
        /// The topic.
        topic: String,
        /// The partition.
        partition: i32,
        /// The offset up to which one of them was read.
        offset: u64,
    },
    /// The caller's callback failed on a topic's report.
    #[error("cannot write the report")]
    Report(#[source] std::io::Error),
}

impl Error {
    /// Returns true if another audit cannot succeed until somebody changes a setting or grants a right.
    #[must_use]
    pub fn needs_operator(&self) -> bool {
        use broker_client::protocol::ErrorCode::TopicAuthorizationFailed;
        matches!(self, Self::Usage { .. })
            || matches!(self, Self::Cluster { source, .. } if source.code() == Some(TopicAuthorizationFailed))
    }

    /// Returns true if reading the same batch again would fail again.
    pub(crate) fn is_unreadable_batch(&self) -> bool {
        use broker_client::Error::{BatchTooLarge, CorruptBatch};
        matches!(self, Self::Cluster { source, .. } if matches!(source.root(), CorruptBatch { .. } | BatchTooLarge { .. }))
    }

    pub(crate) fn usage(problem: String, remedy: &str) -> Self {
        Self::Usage {
            problem,
            remedy: remedy.to_owned(),
        }
    }

    pub(crate) fn dataset(location: &str, source: loader_pipeline::error::Error) -> Self {
        Self::Dataset {
            location: location.to_owned(),
            source: Box::new(source),
        }
    }
}

impl From<Error> for Failure {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others have no remedy")]
    fn from(error: Error) -> Self {
        let text = error.to_string();
        let (exit, remedy) = match error {
            Error::Cluster { source, .. } => return Self::from(*source).concerning(text),
            Error::Dataset { source, .. } => return Self::from(*source).concerning(text),
            Error::Usage { problem, remedy } => return Self::usage(problem).try_this(remedy),
            Error::State { .. } => (
                Exit::Unavailable,
                "set `audit.state` or --state to a directory that this user may write to",
            ),
            Error::Busy { .. } => (
                Exit::Unavailable,
                "wait for it or stop it, or use another --state",
            ),
            Error::Stale { .. } => (Exit::Unavailable, "run the audit again"),
            Error::TooLarge { .. } => (
                Exit::Data,
                "let each process keep one server name and number its records without gaps, or lower `audit.keep`",
            ),
            Error::Diverged { .. } => (
                Exit::Data,
                "see `logferry mirror status` and `logferry mirror verify`",
            ),
            _ => return Self::new(Exit::Failed, error),
        };
        Self::new(exit, error).try_this(remedy)
    }
}
