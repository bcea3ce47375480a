//! The job file: the source, the topics and the dataset of a load.
//!
//! Every table rejects unknown keys. Sizes and durations are strings (`"256MiB"`, `"30s"`).

mod audit;
mod backup;
pub mod clients;
mod current;
mod drift;
mod export;
mod health;
mod iceberg;
mod overrides;
pub mod placeholders;
mod privacy;
mod quarantine;
mod range_end;
mod records;
mod services;
mod time_grain;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use broker_client::selection::{Selection, is_pattern};
use broker_client::{SaslConfig, TlsConfig};
use broker_registry::client::RegistrySettings;
use bytesize::ByteSize;
use loader_store::{Login, S3Settings};
use serde::{Deserialize, Serialize};

use crate::columns::TableSchema;
use crate::columns::iceberg::RESERVED;
use crate::encode::avro::AvroSettings;
use crate::encode::parquet::ParquetSettings;
use crate::partitioner::Grouping;
use crate::quantity::Period;
use crate::untaken::Kind;
pub use loader_dataset::manifest::{FileFormat, QuarantineConfig};
pub use loader_dataset::plan::Isolation;

pub use self::audit::{AuditConfig, OWN_TIERS, UpstreamConfig};
pub use self::backup::BackupConfig;
pub use self::current::CurrentConfig;
pub use self::drift::DriftConfig;
pub use self::export::ExportConfig;
pub(crate) use self::export::TimePattern;
pub use self::health::HealthConfig;
pub use self::iceberg::{IcebergConfig, OAuthConfig};
pub use self::privacy::{MaskSecret, PrivacyConfig};
pub use self::range_end::EndAt;
pub use self::records::{
    BadTimePolicy, MisfitPolicy, RecordFormat, RecordFraming, RecordsConfig, SubjectStrategy,
};
pub use self::services::{HiveConfig, HooksConfig, MetricsConfig, YarnConfig};
pub(crate) use self::time_grain::TimeGrain;

/// Each task occupies one of the runtime's 512 blocking threads, and local stores need some too.
const MAX_THREADS: usize = 256;

/// A job file.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct JobConfig {
    /// Name of the job, written into manifests and logs. Default: the file name without its extension.
    #[serde(default)]
    pub name: String,
    /// The cluster and the topics.
    pub source: SourceConfig,
    /// The dataset.
    pub output: OutputConfig,
    /// Columns. Without it they are inferred from samples of the records.
    #[serde(default)]
    pub schema: Option<TableSchema>,
    /// True if the file's `[schema]` has no key `columns`. The columns are then found as without that table, whereas
    /// `columns = []` declares that there are none.
    #[serde(skip)]
    pub schema_omits_columns: bool,
    /// The grouping of rows into directories.
    #[serde(default)]
    pub grouping: Grouping,
    /// The format of the records, and the policy for tombstones and bad records.
    #[serde(default)]
    pub records: RecordsConfig,
    /// Sets bad records aside, however many there are, and raises an alert on too many.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<QuarantineConfig>,
    /// Lets the columns follow the data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drift: Option<DriftConfig>,
    /// The job as `[overrides]` changes it, by topic or pattern. [`Self::of_dataset`] takes only the parts that may differ.
    #[serde(skip)]
    pub overrides: BTreeMap<String, Self>,
    /// True for the entry in [`Self::overrides`] of a single topic, whose tables need no placeholder in their names.
    #[doc(hidden)]
    #[serde(skip)]
    pub is_for_one_topic: bool,
    /// The fields that are hashed or left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub privacy: Option<PrivacyConfig>,
    /// The rule for claiming an hour as complete. Without it no hour is claimed.
    #[serde(default)]
    pub completeness: Option<CompletenessConfig>,
    /// The limits of one run.
    #[serde(default)]
    pub limits: LimitsConfig,
    /// The Kerberos identity on HDFS. It does not affect the output.
    #[serde(default, skip_serializing_if = "Login::is_empty")]
    pub hadoop: Login,
    /// Execution settings. None of them affects the output.
    #[serde(default)]
    pub engine: EngineConfig,
    /// The settings of `load --on yarn`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yarn: Option<YarnConfig>,
    /// The table that shows the dataset. Without it no Metastore is contacted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hive: Option<HiveConfig>,
    /// The directories into which complete hours are copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub export: Option<ExportConfig>,
    /// The Iceberg table that the files belong to. Without it the dataset is plain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iceberg: Option<IcebergConfig>,
    /// The table with one row for each key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentConfig>,
    /// The settings for object storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Settings>,
    /// The commands that run after a load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hooks: Option<HooksConfig>,
    /// The file that receives a load's metrics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<MetricsConfig>,
    /// The limits of a healthy dataset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<HealthConfig>,
    /// The settings of the audit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<AuditConfig>,
    /// Records the topics' settings and their groups' offsets, for `logferry restore`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupConfig>,
}

/// `[source]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SourceConfig {
    /// Bootstrap brokers, `host:port` (`bootstrap.servers`).
    pub brokers: Vec<String>,
    /// TLS to the brokers. Without the table: plaintext (`security.protocol`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// SASL credentials for the brokers. Without the table: no authentication (`security.protocol`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<SaslConfig>,
    /// The source of schemas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<RegistrySettings>,
    /// Names of the topics to load, and patterns with `*` and `?`.
    pub topics: Vec<String>,
    /// Names and patterns of topics to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// The start of a topic's first load. Ignored once the dataset knows the topic: a partition added later
    /// starts at its earliest offset.
    #[serde(default)]
    pub start: StartAt,
    /// The point before which each partition ends. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<EndAt>,
    /// The `logs.dir` of the sink that [`StartAt::Connect`] takes over from. Default: `logs` in a directory above its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connect_logs: Option<String>,
    /// The isolation level (`isolation.level`). Default `read_committed`.
    #[serde(default)]
    pub isolation: Isolation,
    /// Accept and count offsets without a record even if `cleanup.policy` does not contain `compact`, for
    /// topics that were compacted in the past. Default false: such a hole fails the task.
    #[serde(default)]
    pub allow_holes: bool,
    /// Confirms that this cluster continues the one with this cluster id (a move to a mirror that
    /// keeps offsets and topic ids).
    #[serde(default)]
    pub continues_cluster: Option<String>,
    /// The names that the column `_cluster` holds instead of these cluster ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_names: BTreeMap<String, String>,
    /// Consumer group under which published ends are committed, for lag tools. Never read back.
    #[serde(default)]
    pub lag_group: Option<String>,
    /// The maximum size of a record batch. Default 64 MiB.
    #[serde(default = "default_max_batch", with = "crate::quantity::byte_size")]
    pub max_batch_bytes: ByteSize,
    /// The timeout of one request (`request.timeout.ms`). Default 30 s.
    #[serde(default = "default_request_timeout")]
    pub request_timeout: Period,
    /// The time limit for retrying retriable errors. Default 60 s.
    #[serde(default = "default_retry_deadline")]
    pub retry_deadline: Period,
}

/// See [`SourceConfig::start`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StartAt {
    /// The log start.
    #[default]
    Earliest,
    /// The log end.
    Latest,
    /// The first record at or after this time.
    Time(jiff::Timestamp),
    /// The committed offsets of a consumer group.
    Group(String),
    /// The end of the files that Kafka Connect's HDFS sink wrote below this location, its `topics.dir`.
    Connect(String),
    /// The offsets in a local file.
    Offsets(PathBuf),
}

impl StartAt {
    /// Returns true if the start continues the work of another loader, so that it must be met exactly.
    #[must_use]
    pub const fn is_takeover(&self) -> bool {
        matches!(self, Self::Group(_) | Self::Connect(_) | Self::Offsets(_))
    }
}

impl std::fmt::Display for StartAt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Earliest => f.write_str("earliest"),
            Self::Latest => f.write_str("latest"),
            Self::Time(time) => write!(f, "{time}"),
            Self::Group(group) => write!(f, "group:{group}"),
            Self::Connect(location) => write!(f, "connect:{location}"),
            Self::Offsets(file) => write!(f, "offsets:{}", file.display()),
        }
    }
}

impl std::str::FromStr for StartAt {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match (text, text.split_once(':')) {
            ("earliest", _) => Ok(Self::Earliest),
            ("latest", _) => Ok(Self::Latest),
            (_, Some(("group", ""))) => Err("`group:` needs the name of a consumer group".to_owned()),
            (_, Some(("connect" | "offsets", ""))) => Err(format!("`{text}` needs a path")),
            (_, Some(("group", group))) => Ok(Self::Group(group.to_owned())),
            (_, Some(("connect", location))) => Ok(Self::Connect(location.to_owned())),
            (_, Some(("offsets", file))) => Ok(Self::Offsets(file.into())),
            _ => text.parse().map(Self::Time).map_err(|_| {
                format!(
                    "`{text}` is not earliest, latest, group:NAME, connect:DIRECTORY, offsets:FILE or an RFC 3339 \
                     time such as 2026-11-30T00:00:00Z"
                )
            }),
        }
    }
}

impl Serialize for StartAt {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for StartAt {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// `[output]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OutputConfig {
    /// Directory of the dataset: `hdfs://namenode/path`, `hdfs:///path` (the default file system of
    /// `HADOOP_CONF_DIR`), `viewfs://table/path` or a local path. With `{topic}` in it each topic is a dataset of its own.
    pub dataset: String,
    /// Parquet settings.
    #[serde(default)]
    pub parquet: ParquetSettings,
    /// The format of the data files. Default `parquet`.
    #[serde(default)]
    pub format: FileFormat,
    /// Settings of Avro files.
    #[serde(default)]
    pub avro: AvroSettings,
}

/// `[completeness]`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CompletenessConfig {
    /// The maximum delay between a record's event time and its arrival in the log. An hour is claimed
    /// complete once every partition is loaded past the first record stamped `hour end + grace` or later.
    pub grace: Period,
}

/// `[limits]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct LimitsConfig {
    /// The maximum rejected records per run; more fail the run (exit 65). Default: no limit.
    pub max_rejected: Option<u64>,
    /// The maximum percentage of rejected records per run. Default 1.
    pub max_rejected_percent: f64,
    /// The maximum count per run for each kind of untaken data; more fail the run (exit 65). Default: no
    /// limits.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub max_untaken: BTreeMap<Kind, u64>,
    /// The maximum offsets per partition and run. Default: no limit.
    pub max_offsets_per_partition: Option<u64>,
    /// The target input size of a task, compressed as the broker stores it. Default 256 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub task_bytes: ByteSize,
    /// The maximum directories that one task may write to; more fail the run (exit 65). Default 2,000.
    pub max_groups: usize,
    /// The time after which no new task starts. The contiguous finished tasks are published (exit 76).
    /// Default: no limit.
    pub time_budget: Option<Period>,
}

/// `[engine]`
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct EngineConfig {
    /// The number of concurrent tasks. Default: all cores.
    pub threads: Option<usize>,
    /// Attempts of one task before the run fails. Default 3.
    pub attempts: u32,
    /// Memory for records and rows, shared by the running tasks. Excess rows spill to local disk. The process
    /// uses about 100 MiB more. Default 1 GiB, at least 64 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub memory: ByteSize,
    /// The directory for rows that do not fit into memory, at most the decoded rows of the running tasks.
    /// Default: the system's temporary directory (`TMPDIR`).
    pub spill_dir: Option<PathBuf>,
    /// The bytes of batches prefetched per running task. Default: a sixteenth of the task's share of
    /// `memory`, at most 4 MiB.
    #[serde(deserialize_with = "crate::quantity::byte_size::optional")]
    pub prefetch_bytes: Option<ByteSize>,
    /// A staging directory whose lease is older belongs to a dead run and is taken over. Default 60 s.
    pub lease_timeout: Period,
    /// The timeout of each call to the store. Default 60 s.
    pub store_timeout: Period,
    /// The time limit for retrying transient HDFS errors, such as a NameNode restart or a dead DataNode that
    /// is not yet detected (10.5 minutes by default). Default 12 min; 0 disables these retries.
    pub store_patience: Period,
}

impl OutputConfig {
    /// Returns the default settings for a dataset.
    #[must_use]
    pub fn new(dataset: String) -> Self {
        Self {
            dataset,
            parquet: ParquetSettings::default(),
            format: FileFormat::default(),
            avro: AvroSettings::default(),
        }
    }
}

impl SourceConfig {
    /// Returns the default settings for these brokers and topics.
    #[must_use]
    pub fn new(brokers: Vec<String>, topics: Vec<String>) -> Self {
        Self {
            brokers,
            tls: None,
            sasl: None,
            registry: None,
            topics,
            exclude: Vec::new(),
            start: StartAt::default(),
            end: None,
            connect_logs: None,
            isolation: Isolation::default(),
            allow_holes: false,
            continues_cluster: None,
            cluster_names: BTreeMap::new(),
            lag_group: None,
            max_batch_bytes: default_max_batch(),
            request_timeout: default_request_timeout(),
            retry_deadline: default_retry_deadline(),
        }
    }

    /// Returns true if `topics` has a pattern.
    #[must_use]
    pub fn has_patterns(&self) -> bool {
        self.topics.iter().any(|topic| is_pattern(topic))
    }

    fn topic_problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if self.topics.is_empty() {
            problems.push("`source.topics` is empty".to_owned());
        }
        if self.topics.iter().collect::<BTreeSet<_>>().len() < self.topics.len() {
            problems.push("`source.topics` lists a topic twice".to_owned());
        }
        let patterns: Vec<String> = self
            .topics
            .iter()
            .filter(|topic| is_pattern(topic))
            .cloned()
            .collect();
        for (key, list) in [("topics", &patterns), ("exclude", &self.exclude)] {
            problems.extend(
                Selection::new(list, &[])
                    .err()
                    .map(|bad| format!("`source.{key}`: {bad}")),
            );
        }
        if self.has_patterns() && self.start == StartAt::Latest {
            problems.push(
                "`source.start = \"latest\"` would skip the first records of every topic that a pattern finds later; \
                 name a time instead"
                    .to_owned(),
            );
        }
        problems
    }
}

impl CompletenessConfig {
    /// Returns the table with its required key.
    #[must_use]
    pub const fn new(grace: Period) -> Self {
        Self { grace }
    }
}

impl JobConfig {
    /// Returns a job whose other tables have their defaults.
    #[must_use]
    pub fn new(name: String, source: SourceConfig, output: OutputConfig) -> Self {
        Self {
            name,
            source,
            output,
            schema: None,
            schema_omits_columns: false,
            grouping: Grouping::default(),
            records: RecordsConfig::default(),
            quarantine: None,
            drift: None,
            overrides: BTreeMap::new(),
            is_for_one_topic: false,
            privacy: None,
            completeness: None,
            limits: LimitsConfig::default(),
            hadoop: Login::default(),
            engine: EngineConfig::default(),
            yarn: None,
            hive: None,
            export: None,
            iceberg: None,
            current: None,
            s3: None,
            hooks: None,
            metrics: None,
            health: None,
            audit: None,
            backup: None,
        }
    }

    /// The names that readers show as columns by themselves: the keys in the path of a data file, and a table's own.
    pub(crate) fn path_keys(&self) -> impl Iterator<Item = &str> {
        let reserved = self.table().into_iter().flat_map(|_| RESERVED);
        self.grouping.key_names().chain(["run"]).chain(reserved)
    }

    /// Returns true if the job lists its columns.
    #[must_use]
    pub const fn declares_columns(&self) -> bool {
        self.schema.is_some() && !self.schema_omits_columns
    }

    /// Returns the conflict between `[schema]` and `[records]`.
    fn schema_problem(&self) -> Option<String> {
        (self.schema.as_ref()?.headers && self.records.headers == Some(false))
            .then(|| "`records.headers` and `schema.headers` contradict each other".to_owned())
    }

    /// Returns a problem for each key that has no effect without another.
    fn ineffective_keys(&self) -> impl Iterator<Item = &'static str> {
        let (source, output) = (&self.source, &self.output);
        let rules = [
            (
                output.format.is_parquet() && output.avro != AvroSettings::default(),
                "`output.avro` needs `output.format = \"avro\"`",
            ),
            (
                !output.format.is_parquet() && !output.parquet.compatibility.is_standard(),
                "`output.parquet.compatibility` needs `output.format = \"parquet\"`; Hive 3 reads Avro files without it",
            ),
            (
                !output.format.is_parquet() && !output.parquet.bloom_filters.is_empty(),
                "`output.parquet.bloom_filters` needs `output.format = \"parquet\"`",
            ),
            (
                source.connect_logs.is_some() && !matches!(source.start, StartAt::Connect(_)),
                "`source.connect_logs` needs `source.start = \"connect:…\"`",
            ),
            (
                matches!((&source.start, &source.end), (StartAt::Time(start), Some(EndAt::Time(end))) if end <= start),
                "`source.end` must be after `source.start`",
            ),
            (
                source.end.is_some() && self.completeness.is_some(),
                "`completeness` claims the hours before the present, which a job with `source.end` does not load",
            ),
            (
                self.schema.as_ref().is_some_and(|schema| {
                    !schema.filter.is_empty()
                        || schema.privacy.is_some()
                        || !schema.aliases.is_empty()
                }),
                "`filter` belongs in `[records]`, and `[privacy]` is a table of its own",
            ),
        ];
        rules
            .into_iter()
            .filter_map(|(is_broken, problem)| is_broken.then_some(problem))
    }

    /// Runs the checks that need neither a dataset nor a source.
    ///
    /// # Errors
    /// Every problem, by key.
    pub fn validate(&self) -> Result<(), Vec<String>> {
        let mut problems = self.records.problems(self.source.registry.as_ref());
        problems.extend(self.source.topic_problems());
        problems.extend(services::problems(self));
        problems.extend(privacy::problems(self));
        problems.extend(iceberg::problems(self));
        problems.extend(current::problems(self));
        problems.extend(export::problems(self));
        problems.extend(self.schema_problem());
        problems.extend(quarantine::problem(self).map(str::to_owned));
        problems.extend(backup::problem(self).map(str::to_owned));
        problems.extend(self.ineffective_keys().map(str::to_owned));
        problems.extend(self.audit.iter().flat_map(AuditConfig::problems));
        let mut check = |fits: bool, problem: &str| {
            if !fits {
                problems.push(problem.to_owned());
            }
        };
        let (source, limits, engine) = (&self.source, &self.limits, &self.engine);
        check(!source.brokers.is_empty(), "`source.brokers` is empty");
        check(
            source.retry_deadline.as_ms() > 0,
            "`source.retry_deadline` is 0",
        );
        check(
            engine.prefetch_bytes.is_none_or(|size| size.as_u64() > 0),
            "`engine.prefetch_bytes` is 0",
        );
        check(
            engine.memory >= ByteSize::mib(64),
            "`engine.memory` is less than 64MiB",
        );
        check(
            source.max_batch_bytes.as_u64() > 0,
            "`source.max_batch_bytes` is 0",
        );
        check(
            source.request_timeout.as_ms() > 0,
            "`source.request_timeout` is 0",
        );
        check(!self.output.dataset.is_empty(), "`output.dataset` is empty");
        check(
            self.records.has_plain_json(source.registry.as_ref())
                || !self.audit.as_ref().is_some_and(AuditConfig::has_fields),
            "`audit` reads only fields of plain JSON, not of Avro or other formats; use the headers and the record timestamp",
        );
        let percent = limits.max_rejected_percent;
        let is_share = (0.0..=100.0).contains(&percent);
        check(
            is_share,
            "`limits.max_rejected_percent` must be between 0 and 100",
        );
        let entries = self.grouping.keys.len().max(self.grouping.event_time.len());
        check(
            entries <= 100,
            "`grouping` has more than 100 keys or event time sources",
        );
        check(limits.max_groups > 0, "`limits.max_groups` is 0");
        check(limits.task_bytes.as_u64() > 0, "`limits.task_bytes` is 0");
        let least = limits.max_offsets_per_partition.unwrap_or(1);
        check(least > 0, "`limits.max_offsets_per_partition` is 0");
        check(engine.threads != Some(0), "`engine.threads` is 0");
        check(
            engine.threads.unwrap_or(1) <= MAX_THREADS,
            "`engine.threads` is above 256",
        );
        check(engine.attempts > 0, "`engine.attempts` is 0");
        check(
            engine.lease_timeout.as_ms() > 0,
            "`engine.lease_timeout` is 0",
        );
        check(
            engine.store_timeout.as_ms() > 0,
            "`engine.store_timeout` is 0",
        );
        if problems.is_empty() {
            Ok(())
        } else {
            Err(problems)
        }
    }
}

fn default_max_batch() -> ByteSize {
    ByteSize::mib(64)
}

fn default_request_timeout() -> Period {
    Period::from_ms(30_000)
}

fn default_retry_deadline() -> Period {
    Period::from_ms(60_000)
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            max_rejected: None,
            max_rejected_percent: 1.0,
            max_untaken: BTreeMap::new(),
            max_offsets_per_partition: None,
            task_bytes: ByteSize::mib(256),
            max_groups: 2_000,
            time_budget: None,
        }
    }
}

impl EngineConfig {
    pub(crate) fn thread_count(&self) -> usize {
        let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        self.threads.unwrap_or_else(cores).max(1)
    }

    pub(crate) fn spill_directory(&self) -> PathBuf {
        self.spill_dir.clone().unwrap_or_else(std::env::temp_dir)
    }
}

impl Default for EngineConfig {
    fn default() -> Self {
        Self {
            threads: None,
            attempts: 3,
            memory: ByteSize::gib(1),
            spill_dir: None,
            prefetch_bytes: None,
            lease_timeout: Period::from_ms(60_000),
            store_timeout: Period::from_ms(60_000),
            store_patience: Period::from_ms(12 * 60_000),
        }
    }
}
