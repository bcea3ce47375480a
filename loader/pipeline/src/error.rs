//! The errors of a load, classified by the action that the caller can take.

pub(crate) mod bad_records;
mod lost_offsets;

use arrow_schema::ArrowError;
use broker_client::protocol::ids::TopicName;
use loader_dataset::envelope::Damage;
use loader_dataset::plan::Moved;
use loader_dataset::skip::Skip;
use loader_store::StorePath;
use parquet::errors::ParquetError;

pub use self::lost_offsets::LostOffsets;
use self::lost_offsets::lost_remedy;
use crate::decode::UnusableFormat;
use crate::encode::EncodeError;
use crate::joined;
use crate::transform::TransformError;

pub use loader_store::chain;

/// Begins a further line of a remedy. Any other line break is shown escaped.
#[doc(hidden)]
pub const NEXT_LINE: &str = "\n     ";

/// The exit status of a load.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Exit {
    /// Failed: newest manifest unreadable, internal error.
    Failed,
    /// Usage or configuration.
    Usage,
    /// Bad data: too many rejected records, bad CRC, unknown codec, oversize record, or corruption.
    Data,
    /// Offsets no longer at the source.
    OffsetsGone,
    /// The source or the store is unavailable.
    Unavailable,
    /// Fenced by another run.
    Fenced,
    /// Published, but less than planned.
    Partial,
    /// Stopped by SIGTERM.
    Stopped,
}

impl Exit {
    /// The process's exit code.
    #[must_use]
    pub const fn code(self) -> u8 {
        match self {
            Self::Failed => 1,
            Self::Usage => 2,
            Self::Data => 65,
            Self::OffsetsGone => 66,
            Self::Unavailable => 69,
            Self::Fenced => 75,
            Self::Partial => 76,
            Self::Stopped => 143,
        }
    }
}

/// Error of planning, loading, publishing or verifying.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The job file is invalid or conflicts with the dataset.
    #[error("the job cannot run as configured: {}", problems.join("; "))]
    Config {
        /// Every problem.
        problems: Vec<String>,
    },
    /// The command does not fit the dataset.
    #[error("{problem}")]
    Refused {
        /// The reason.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// The command must not write to the dataset at all, not even to note this failure.
    #[error("{problem}")]
    NotAdmitted {
        /// The reason.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// A rewind would delete records that cannot be loaded again.
    #[error("the source no longer has all the records that these runs loaded: {problem}")]
    NotReloadable {
        /// The partition and its loss.
        problem: String,
    },
    /// A record batch at the source is corrupt.
    #[error("cannot read from the source")]
    DamagedBatch {
        /// Its offsets.
        skip: Skip,
        /// The cause.
        source: Box<broker_client::Error>,
    },
    /// A run exceeded `limits.max_untaken`.
    #[error("the run exceeds `limits.max_untaken`: {found} found, {allowed} allowed: {line}")]
    TooMuchUntaken {
        /// Occurrences.
        found: u64,
        /// The limit.
        allowed: u64,
        /// Their kind and names.
        line: String,
    },
    /// The first run names topics that do not exist.
    #[error("no such topic: {}", joined(topics, "; "))]
    UnknownTopics {
        /// The topics.
        topics: Vec<TopicName>,
    },
    /// A pattern matched a topic that has no records from which to infer columns.
    #[error("{location} is created once its topic has records")]
    NoRecords {
        /// The location of the dataset.
        location: String,
    },
    /// There is no dataset at the path.
    #[error("there is no dataset at {location}")]
    NoDataset {
        /// The location that was checked.
        location: String,
    },
    /// `start = "group:…"`, and the group has no offset for a partition.
    #[error("consumer group {group} has no committed offset for {topic}-{partition}")]
    NoCommittedOffset {
        /// Group.
        group: String,
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
    },
    /// Offsets are no longer at the source (I6).
    #[error("offsets are no longer at the source: {}", joined(lost, "; "))]
    OffsetsGone {
        /// Every partition that cannot continue.
        lost: Vec<LostOffsets>,
    },
    /// A mirror's copy lacks offsets of the planned ranges.
    #[error(
        "records were deleted at the mirror's source before they were copied: {}",
        joined(lost, ", ")
    )]
    NotCopied {
        /// The offsets.
        lost: Vec<Skip>,
    },
    /// A document of the commit protocol cannot be trusted.
    #[error("{path} cannot be trusted")]
    Damaged {
        /// The document.
        path: StorePath,
        /// The problem.
        #[source]
        damage: Damage,
    },
    /// The dataset's directory has an unexpected or missing entry.
    #[error("{path}: {problem}")]
    Inconsistent {
        /// The path.
        path: StorePath,
        /// The problem.
        problem: String,
    },
    /// A range could not be read as planned.
    #[error("{topic}-{partition} at offset {offset}: {problem}")]
    Range {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// Offset.
        offset: i64,
        /// The problem.
        problem: String,
    },
    /// More records were rejected than the job allows.
    #[error("{rejected} of {records} records were rejected, but the job allows {allowed}; first: {}", samples.join("; "))]
    TooManyRejected {
        /// Rejected records.
        rejected: u64,
        /// Records read.
        records: u64,
        /// The limit, as text.
        allowed: String,
        /// The first few, with coordinates and reason.
        samples: Vec<String>,
    },
    /// A task would write to more directories than allowed.
    #[error("task {task} writes to more than {limit} directories")]
    TooManyGroups {
        /// Task.
        task: u32,
        /// `limits.max_groups`.
        limit: usize,
    },
    /// Another run has superseded this one.
    #[error("fenced by another run: {what}")]
    Fenced {
        /// The symptom.
        what: String,
    },
    /// A run whose files have their final paths cannot be published, although no other run has its records.
    #[error("the run's files cannot be published: {what}")]
    Outdated {
        /// The reason.
        what: String,
    },
    /// The response to the publishing rename was lost, and its outcome cannot be checked.
    #[error(
        "it is unknown whether run {number} was published: the response was lost and the store is unavailable"
    )]
    PublishUnknown {
        /// The run.
        number: loader_dataset::layout::RunNumber,
        /// The error that prevented the check.
        #[source]
        source: loader_store::Error,
    },
    /// Another run moved a partition of this plan.
    #[error("fenced by run {number}")]
    Moved {
        /// The other run.
        number: loader_dataset::layout::RunNumber,
        /// The change.
        #[source]
        moved: Moved,
    },
    /// Stopped by a signal.
    #[error("stopped; the plan and the finished tasks are kept for the next run")]
    Stopped,
    /// The brokers do not belong to the plan's cluster.
    #[error("the brokers belong to cluster `{found}`, but the plan is for `{planned}`")]
    WrongCluster {
        /// Cluster of the plan.
        planned: String,
        /// The brokers' cluster.
        found: String,
    },
    /// Reading from the source failed.
    #[error("cannot read from the source")]
    Source(#[from] broker_client::Error),
    /// A schema cannot be looked up.
    #[error("cannot look up a schema")]
    Registry(#[from] broker_registry::client::Error),
    /// The Hive Metastore failed or refused.
    #[error("cannot use the Hive table")]
    Hive(#[from] loader_hive::Error),
    /// A table or its catalog cannot be used.
    #[error("{problem}")]
    Table {
        /// The exit status that fits the failure.
        exit: Exit,
        /// The failure and its cause.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// The tasks did not finish on YARN.
    #[error("{problem}")]
    Yarn {
        /// The exit status of the failed task, or the one that fits the cluster's failure.
        exit: Exit,
        /// The failure and its cause.
        problem: String,
        /// The suggested fix.
        remedy: String,
    },
    /// A store operation failed.
    #[error("cannot use the store")]
    Store(#[from] loader_store::Error),
    /// Spilling rows to local disk failed.
    #[error("cannot spill rows to local disk in {}", directory.display())]
    Spill {
        /// `engine.spill_dir`.
        directory: std::path::PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// Converting records to rows failed.
    #[error("cannot convert records to rows")]
    Transform(#[from] TransformError),
    /// Encoding rows failed.
    #[error("cannot encode rows")]
    Encode(#[from] EncodeError),
    /// A bug in logferry or in a library.
    #[error("{what}")]
    Internal {
        /// A description of the failure.
        what: String,
        /// Cause.
        #[source]
        source: Option<Box<dyn std::error::Error + Send + Sync>>,
    },
}

impl From<loader_dataset::Error> for Error {
    fn from(error: loader_dataset::Error) -> Self {
        use loader_dataset::Error as Dataset;
        match error {
            Dataset::UnsupportedStore { .. } => config(error.to_string()),
            Dataset::SpreadMount { .. } => Self::NotAdmitted {
                problem: error.to_string(),
                remedy: "use a mount with a single destination, or the address of one name service"
                    .to_owned(),
            },
            Dataset::OtherUser { .. } => Self::NotAdmitted {
                problem: error.to_string(),
                remedy: "run the command as the owner, with `sudo -u`, HADOOP_USER_NAME or the owner's Kerberos ticket; \
                         to hand the dataset over for good, change its owner with `chown -R`"
                    .to_owned(),
            },
            Dataset::IsTable { .. } => {
                refused(error, "set `iceberg.keep`, and run `logferry maintain`")
            }
            Dataset::Export { problem, remedy } => Self::Refused { problem, remedy },
            Dataset::NoDataset { location } => Self::NoDataset { location },
            Dataset::Damaged { path, damage } => Self::Damaged { path, damage },
            Dataset::Inconsistent { path, problem } => Self::Inconsistent { path, problem },
            Dataset::Fenced { what } => Self::Fenced { what },
            Dataset::Outdated { what } => Self::Outdated { what },
            Dataset::Moved { number, moved } => Self::Moved { number, moved },
            Dataset::PublishUnknown { number, source } => Self::PublishUnknown { number, source },
            Dataset::Store(error) => Self::Store(error),
            Dataset::Internal { what, source } => Self::Internal { what, source },
            other => Self::Internal {
                what: chain(&other),
                source: None,
            },
        }
    }
}

impl From<loader_iceberg::Error> for Error {
    fn from(error: loader_iceberg::Error) -> Self {
        let exit = match error {
            loader_iceberg::Error::Store(error) => return error.into(),
            loader_iceberg::Error::Catalog { .. } => Exit::Unavailable,
            loader_iceberg::Error::Unsupported { .. } => Exit::Usage,
            _ => Exit::Failed,
        };
        Self::Table {
            exit,
            problem: error.to_string(),
            remedy: error.remedy().to_owned(),
        }
    }
}

impl Error {
    /// Returns the exit status for this error.
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Config { .. }
            | Self::Refused { .. }
            | Self::NotAdmitted { .. }
            | Self::UnknownTopics { .. }
            | Self::NoDataset { .. }
            | Self::NoRecords { .. }
            | Self::NoCommittedOffset { .. }
            | Self::WrongCluster { .. } => Exit::Usage,
            Self::OffsetsGone { .. } | Self::NotReloadable { .. } => Exit::OffsetsGone,
            Self::Damaged { .. } | Self::Inconsistent { .. } | Self::Internal { .. } => {
                Exit::Failed
            }
            Self::NotCopied { .. }
            | Self::Range { .. }
            | Self::DamagedBatch { .. }
            | Self::TooMuchUntaken { .. }
            | Self::TooManyRejected { .. }
            | Self::TooManyGroups { .. } => Exit::Data,
            Self::Fenced { .. } | Self::Moved { .. } | Self::Outdated { .. } => Exit::Fenced,
            Self::Stopped => Exit::Stopped,
            Self::PublishUnknown { .. } | Self::Spill { .. } => Exit::Unavailable,
            Self::Source(error) => source_exit(error),
            Self::Registry(error) if error.is_usage() => Exit::Usage,
            Self::Registry(_) => Exit::Unavailable,
            Self::Hive(_) => Exit::Unavailable,
            Self::Table { exit, .. } | Self::Yarn { exit, .. } => *exit,
            Self::Store(error) => store_exit(error),
            Self::Transform(error) => transform_exit(error),
            Self::Encode(_) => Exit::Failed,
        }
    }

    /// Returns true if another attempt of the same task may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Source(error) => error.kind() == broker_client::ErrorKind::Retriable,
            Self::Store(error) => matches!(
                error.kind(),
                loader_store::ErrorKind::Retriable | loader_store::ErrorKind::Ambiguous
            ),
            _ => false,
        }
    }

    /// Returns true if the plan and finished tasks are always kept for the next run, because it may succeed as it is.
    #[must_use]
    pub fn leaves_work(&self) -> bool {
        matches!(self.exit(), Exit::Unavailable | Exit::Stopped)
    }

    /// Returns true if finished tasks stay useful, because an option such as `--skip` or `--accept-gap` gets past the error.
    pub(crate) fn spares_other_tasks(&self) -> bool {
        match self {
            Self::Refused { .. }
            | Self::OffsetsGone { .. }
            | Self::NotCopied { .. }
            | Self::DamagedBatch { .. } => true,
            Self::Transform(_) | Self::Yarn { .. } => {
                matches!(self.exit(), Exit::Data | Exit::OffsetsGone)
            }
            Self::Source(error) => log_start_after_expiry(error).is_some(),
            _ => false,
        }
    }

    /// Reports the failure of a step after the commit as a partial success.
    pub(crate) fn after_commit(self, problem: &str, outlook: &str) -> Self {
        Self::Table {
            exit: Exit::Partial,
            problem: format!("{problem}: {}", chain(&self)),
            remedy: format!("{}; {outlook}", self.remedy().unwrap_or_default()),
        }
    }

    /// Describes the error for a report that goes on, with the remedy if the user has to act.
    pub(crate) fn as_finding(&self) -> String {
        match self.remedy().filter(|_| self.exit() == Exit::Usage) {
            Some(remedy) => format!("{}; {remedy}", chain(self)),
            None => chain(self),
        }
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let text = match self {
            Self::Config { problems } => job_remedy(problems),
            Self::UnknownTopics { .. } => {
                "check `source.topics` and `source.brokers`; `logferry topics` lists the topics"
            }
            Self::NoDataset { .. } => {
                "check `output.dataset`; to create the dataset, run `logferry load JOB --create`"
            }
            Self::NoRecords { .. } => "wait for records, or declare the columns in `[schema]`",
            Self::NoCommittedOffset { .. } => {
                "commit an offset for every partition; if the takeover is done and the topic is new, remove `source.start`"
            }
            Self::OffsetsGone { lost } => return Some(lost_remedy(lost)),
            Self::Refused { remedy, .. }
            | Self::NotAdmitted { remedy, .. }
            | Self::Table { remedy, .. }
            | Self::Yarn { remedy, .. } => remedy,
            Self::Hive(error) => error.remedy(),
            Self::NotReloadable { .. } => {
                "rewind to a later run, or load into a new dataset; nothing was changed"
            }
            Self::DamagedBatch { skip, .. } => {
                return Some(format!(
                    "the broker's copy is corrupt; check it with kafka-dump-log, or move leadership to \
                     another replica. If no replica is intact, skip these records: load once with --skip \
                     {skip}"
                ));
            }
            Self::TooMuchUntaken { .. } => {
                "correct the producer or the columns, or raise the limit; nothing was published"
            }
            Self::Damaged {
                damage: Damage::WrongVersion { .. } | Damage::UnknownFeature(_),
                ..
            } => "upgrade logferry on this machine; nothing was changed",
            Self::Damaged { .. } => {
                "restore the file from a backup or snapshot; nothing was published, and logferry never \
                 falls back to an earlier run"
            }
            Self::Inconsistent { .. } => "inspect the path; `logferry verify` lists all problems",
            Self::NotCopied { .. } => {
                "to continue without them, load once with --accept-gap: the manifest records the gap"
            }
            Self::Range { .. } => {
                "if the topic was ever compacted, set `source.allow_holes = true`; otherwise the log has \
                 lost records; after `mirror resume --accept-gaps`, run once with --accept-gap"
            }
            Self::TooManyRejected { .. } => return Some(bad_records::remedy_for_many()),
            Self::TooManyGroups { .. } => {
                "raise `limits.max_groups`, group more coarsely, or narrow the time window in `grouping`"
            }
            Self::Outdated { .. } => "run the command again; nothing was published",
            Self::Fenced { .. } | Self::Moved { .. } => {
                "nothing is wrong: the next run continues where the other run ended"
            }
            Self::Stopped => "run the same command again to resume",
            Self::WrongCluster { .. } => "point the task at the brokers of the plan's cluster",
            Self::Source(error) => return source_remedy(error),
            Self::PublishUnknown { .. } => {
                "run again when the store is available: the next run determines the outcome and continues"
            }
            Self::Registry(error) => error.remedy(),
            Self::Store(error) => error.remedy(),
            Self::Spill { .. } => {
                "create that directory or free space there, change `engine.spill_dir`, or raise `engine.memory`; \
                 then repeat the command"
            }
            Self::Transform(error) => return transform_remedy(error),
            Self::Encode(_) | Self::Internal { .. } => {
                "this is a bug in logferry; please report it"
            }
        };
        Some(text.to_owned())
    }
}

/// Converts the failure of a rewrite to decode a stored row.
pub(crate) fn unfit_value(error: TransformError) -> Error {
    match error {
        TransformError::BadRecord { reason, .. } => Error::Table {
            exit: Exit::Data,
            problem: format!("a stored row does not fit the new columns: {reason}"),
            remedy: "make that column nullable, or choose another type; then run `logferry fix JOB --execute` again"
                .to_owned(),
        },
        other => other.into(),
    }
}

/// Returns the log's start, if a fetch has failed because retention has deleted its offset.
pub(crate) fn log_start_after_expiry(error: &broker_client::Error) -> Option<i64> {
    match *error.root() {
        broker_client::Error::OffsetOutOfRange {
            offset,
            log_start_offset,
            ..
        } if offset < log_start_offset => Some(log_start_offset),
        _ => None,
    }
}

fn source_exit(error: &broker_client::Error) -> Exit {
    use broker_client::Error as Source;
    match error.root() {
        Source::OffsetOutOfRange { .. }
        | Source::UnknownTopic { .. }
        | Source::UnknownPartition { .. }
        | Source::TopicReplaced { .. } => Exit::OffsetsGone,
        Source::CorruptBatch { .. } | Source::BatchTooLarge { .. } => Exit::Data,
        Source::InvalidConfig { .. } | Source::BrokerTooOld { .. } => Exit::Usage,
        Source::Kerberos { source } if source.is_in_settings() => Exit::Usage,
        _ => Exit::Unavailable,
    }
}

/// The end of the problem of a load that refuses a new type.
pub(crate) const RUN_FIX: &str = "run `logferry fix JOB`";

fn job_remedy(problems: &[String]) -> &'static str {
    match problems.iter().any(|text| text.ends_with(RUN_FIX)) {
        true => {
            "run `logferry fix JOB` for the plan, and add --execute to carry it out; loads go on while it works"
        }
        false => {
            "correct the job file, or a LOGFERRY__JOB__ variable that overrides it; `logferry docs job-file` describes every key"
        }
    }
}

fn source_remedy(error: &broker_client::Error) -> Option<String> {
    use broker_client::Error as Source;
    let text = match error.root() {
        _ if log_start_after_expiry(error).is_some() => {
            "retention overtook the load; run once with --accept-gap, which loads the rest and records the lost offsets"
        }
        Source::OffsetOutOfRange { .. } => {
            "the log was truncated; run again to see which offsets are lost"
        }
        Source::UnknownTopic { .. } | Source::TopicReplaced { .. } => {
            "the topic was deleted during the load; run again"
        }
        Source::CorruptBatch { .. } => {
            "the broker's copy is corrupt; check it with kafka-dump-log, or move leadership to another \
             replica. Nothing after this batch was loaded"
        }
        Source::BatchTooLarge { .. } => "raise `source.max_batch_bytes`",
        Source::Unreachable { .. } | Source::Disconnected { .. } | Source::NoAnswer { .. } => {
            "check `source.brokers`, that the brokers are running, and that their advertised addresses are \
             reachable from this machine"
        }
        other => other.remedy(),
    };
    Some(text.to_owned())
}

fn store_exit(error: &loader_store::Error) -> Exit {
    if matches!(
        error,
        loader_store::Error::Location { .. }
            | loader_store::Error::HadoopConfig { .. }
            | loader_store::Error::BucketSettings { .. }
    ) || matches!(error, loader_store::Error::Kerberos { source, .. } if source.is_in_settings())
    {
        return Exit::Usage;
    }
    match error.kind() {
        loader_store::ErrorKind::Caller => Exit::Failed,
        _ => Exit::Unavailable,
    }
}

fn transform_exit(error: &TransformError) -> Exit {
    match error {
        TransformError::BadRecord { .. }
        | TransformError::Tombstone { .. }
        | TransformError::Undecodable { .. }
        | TransformError::TooLarge { .. } => Exit::Data,
        TransformError::Secret | TransformError::Format(UnusableFormat::Setting(_)) => Exit::Usage,
        _ => Exit::Failed,
    }
}

fn transform_remedy(error: &TransformError) -> Option<String> {
    let text = match error {
        TransformError::BadRecord {
            topic,
            partition,
            offset,
            reason,
        } => {
            return Some(bad_records::remedy(
                reason,
                &format!("{topic}-{partition}@{offset}"),
            ));
        }
        TransformError::Tombstone { .. } => {
            "choose a policy for records without a value: `records.tombstones = \"skip\"`, \"write\" or \
             \"reject\"; nothing was published"
        }
        TransformError::Undecodable { .. } => {
            "the broker's copy of the batch is corrupt or uses an unknown codec; check it with \
             kafka-dump-log"
        }
        TransformError::Secret => {
            "give every machine that runs tasks the same secret, and load again"
        }
        TransformError::Format(UnusableFormat::Setting(_)) => {
            "correct the settings of the format; see `logferry docs formats`"
        }
        TransformError::TooLarge { .. } => "configure the producer to send smaller batches",
        _ => "this is a bug in logferry; please report it",
    };
    Some(text.to_owned())
}

pub(crate) fn config(problem: String) -> Error {
    Error::Config {
        problems: vec![problem],
    }
}

/// Fails with [`Error::Config`] if there are problems.
pub(crate) fn require_no_problems(problems: Vec<String>) -> Result<(), Error> {
    match problems.is_empty() {
        true => Ok(()),
        false => Err(Error::Config { problems }),
    }
}

pub(crate) fn refused(problem: impl std::fmt::Display, remedy: impl std::fmt::Display) -> Error {
    Error::Refused {
        problem: problem.to_string(),
        remedy: remedy.to_string(),
    }
}

/// Returns the error for a step that cannot fail with valid rows.
pub(crate) fn internal(
    what: &str,
    source: impl std::error::Error + Send + Sync + 'static,
) -> Error {
    Error::Internal {
        what: what.to_owned(),
        source: Some(Box::new(source)),
    }
}

/// Distinguishes a disk error in `directory` from a bug. Spilling and encoding do no other I/O.
pub(crate) fn spill_or_encode_error(directory: &std::path::Path, error: EncodeError) -> Error {
    let source = match error {
        EncodeError::Arrow(ArrowError::IoError(_, source)) => source,
        EncodeError::Parquet(ParquetError::External(cause)) => match cause.downcast() {
            Ok(source) => *source,
            Err(other) => return Error::Encode(ParquetError::External(other).into()),
        },
        other => return Error::Encode(other),
    };
    let directory = directory.to_owned();
    Error::Spill { directory, source }
}
