//! The items of release 0.7.0 that have successors or new paths. The product itself uses none of them.
//!
//! A function that reads refuses a document that its types cannot hold. A function that has changed the dataset
//! reports its result as far as they can.

#![deprecated(
    since = "0.8.0",
    note = "see \"Rust interface\" in docs/compatibility.md for the successor"
)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::must_use_candidate,
    reason = "the successors document these items"
)]
#![expect(deprecated, reason = "the released types of other crates")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_avro::framing::Framing;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::successor::Released;
use broker_client::protocol::{delegate_to_successor, released_struct};
use broker_client::{Client, SaslConfig, TlsConfig};
use broker_registry::client::RegistryConfig;
use bytesize::ByteSize;
use futures::future::BoxFuture;
use loader_dataset as dataset;
use loader_dataset::DatasetLocation as Place;
use loader_dataset::envelope::Document;
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_rows::schema::TableSchema;
use loader_store::{Patience, StoreConfig, StorePath};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::config::JobConfig;
use self::manifest::Manifest;
use self::plan::Plan;
use crate::error::Error;
use crate::partitioner::Grouping;
use crate::quantity::Period;
use crate::untaken::{Kind, Untaken};
use crate::{followers, job, maintenance, run, source};

pub use loader_dataset::layout;
pub use loader_rows::schema;

/// Converts a result to its released type, or refuses it.
fn exact<T: Released<Successor: PartialEq>>(successor: T::Successor) -> Result<T, Error> {
    T::exact(successor).map_err(|refusal| Error::Refused {
        problem: refusal.to_string(),
        remedy: "see \"Rust interface\" in `logferry docs compatibility`".to_owned(),
    })
}

/// Defines the released form of an enum without fields.
macro_rules! released_enum {
    ($name:ident => $successor:ty { $($variant:ident),* } $(else $fallback:ident)?) => {
        #[doc = concat!("The released form of [`", stringify!($successor), "`].")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $name { $($variant),* }

        impl Released for $name {
            type Successor = $successor;

            fn successor(&self) -> $successor {
                match self { $(Self::$variant => <$successor>::$variant),* }
            }

            fn approximate(successor: &$successor) -> Self {
                match *successor { $(<$successor>::$variant => Self::$variant,)* $(_ => Self::$fallback)? }
            }
        }

        delegate_to_successor!($name: From, Default, Serialize, Deserialize);
    };
}

/// Lets released types read and write the documents of their successors, up to a version.
macro_rules! released_documents {
    ($($name:ty: $version:literal),*) => {$(
        impl Document for $name {
            const FORMAT: &'static str = <<$name as Released>::Successor>::FORMAT;
            const VERSION: u32 = $version;

            fn version(&self) -> u32 {
                self.successor().version()
            }
        }
    )*};
}

released_documents! {
    Manifest: 3, Plan: 3, report::AttemptReport: 3, commit::dataset::Dataset: 3, commit::prune::PrunedRun: 1
}

pub mod config {
    use super::*;
    use crate::encode::avro::AvroOptions;
    use crate::encode::parquet::ParquetOptions;
    pub use crate::job::{Isolation, OWN_TIERS, RecordFraming, StartAt, SubjectStrategy};
    use crate::transform::{BadRecordPolicy, PolicyProblem, RecordPolicy, TombstonePolicy};

    released_enum!(RecordFormat => job::RecordFormat { Json, Avro, Text, Raw } else Raw);
    released_enum!(FileFormat => job::FileFormat { Parquet, Avro } else Parquet);

    released_struct! {
        #[derive(Debug, Clone, PartialEq)]
        JobConfig => job::JobConfig: [Serialize, Deserialize] {
            same { name: String, grouping: Grouping, hadoop: loader_store::Login }
            converted {
                source: SourceConfig, output: OutputConfig, schema: Option<TableSchema>, records: RecordsConfig,
                completeness: Option<CompletenessConfig>, limits: LimitsConfig, engine: EngineConfig,
                yarn: Option<YarnConfig>, hive: Option<HiveConfig>, hooks: Option<HooksConfig>,
                metrics: Option<MetricsConfig>, audit: Option<AuditConfig>,
            }
            blank |old| job::JobConfig::new(String::new(), old.source.successor(), old.output.successor());
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        SourceConfig => job::SourceConfig: [Serialize, Deserialize] {
            same {
                brokers: Vec<String>, tls: Option<TlsConfig>, sasl: Option<SaslConfig>,
                topics: Vec<String>, exclude: Vec<String>, start: StartAt,
                isolation: Isolation, allow_holes: bool, continues_cluster: Option<String>,
                lag_group: Option<String>, max_batch_bytes: ByteSize, request_timeout: Period, retry_deadline: Period,
            }
            converted { registry: Option<RegistryConfig> }
            blank |_| job::SourceConfig::new(Vec::new(), Vec::new());
        }

        #[derive(Debug, Clone, PartialEq)]
        OutputConfig => job::OutputConfig: [Serialize, Deserialize] {
            same { dataset: String }
            converted { parquet: ParquetOptions, format: FileFormat, avro: AvroOptions }
            blank |_| job::OutputConfig::new(String::new());
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        RecordsConfig => job::RecordsConfig: [Default, Serialize, Deserialize] {
            same {
                tombstones: TombstonePolicy, bad_records: BadRecordPolicy, headers: Option<bool>,
                framing: Option<RecordFraming>, schema_file: Option<PathBuf>, subject: Option<String>,
                subject_strategy: Option<SubjectStrategy>, subject_version: Option<u32>, types: Vec<String>,
            }
            converted { format: RecordFormat }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        CompletenessConfig => job::CompletenessConfig: [Serialize, Deserialize] {
            same { grace: Period }
            blank |old| job::CompletenessConfig::new(old.grace);
        }

        #[derive(Debug, Clone, PartialEq)]
        LimitsConfig => job::LimitsConfig: [Default, Serialize, Deserialize] {
            same {
                max_rejected: Option<u64>, max_rejected_percent: f64, max_untaken: BTreeMap<Kind, u64>,
                max_offsets_per_partition: Option<u64>, task_bytes: ByteSize, max_groups: usize,
                time_budget: Option<Period>,
            }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq)]
        EngineConfig => job::EngineConfig: [Default, Serialize, Deserialize] {
            same {
                threads: Option<usize>, attempts: u32, memory: ByteSize, spill_dir: Option<PathBuf>,
                prefetch_bytes: Option<ByteSize>, lease_timeout: Period, store_timeout: Period, store_patience: Period,
            }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        YarnConfig => job::YarnConfig: [Default, Serialize, Deserialize] {
            same {
                queue: Option<String>, memory: ByteSize, mapred: PathBuf, files: Vec<PathBuf>,
                properties: BTreeMap<String, String>,
            }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        HiveConfig => job::HiveConfig: [Serialize, Deserialize] {
            same { metastore: String, table: String, principal: Option<String>, timeout: Period }
            blank |_| job::HiveConfig::new(String::new(), String::new());
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        HooksConfig => job::HooksConfig: [Serialize, Deserialize] {
            same { on_success: Option<String>, on_failure: Option<String>, timeout: Period }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        MetricsConfig => job::MetricsConfig: [Serialize, Deserialize] {
            same { file: PathBuf }
            blank |_| job::MetricsConfig::new(PathBuf::new());
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        AuditConfig => job::AuditConfig: [Default, Serialize, Deserialize] {
            same {
                window: Period, grace: Period, silence: Period, keep: Period, counts_topic: String,
                allow_unmarked: bool, server_field: Option<String>, sequence_field: Option<String>,
                time_field: Option<String>, state: Option<PathBuf>,
            }
            converted { upstream: Vec<UpstreamConfig> }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        UpstreamConfig => job::UpstreamConfig: [Serialize, Deserialize] {
            same {
                name: String, brokers: Vec<String>, topics: Vec<String>, tls: Option<TlsConfig>,
                sasl: Option<SaslConfig>,
            }
            blank |_| job::UpstreamConfig::new(String::new(), Vec::new());
        }
    }

    impl RecordFraming {
        pub fn with(self, registry: Option<&RegistryConfig>) -> Framing {
            match self {
                Self::Registry => {
                    registry.map_or(Framing::Confluent, |registry| registry.kind.framing())
                }
                Self::SingleObject => Framing::SingleObject,
                Self::Bare => Framing::Bare,
            }
        }
    }

    impl FileFormat {
        pub const fn is_parquet(&self) -> bool {
            matches!(self, Self::Parquet)
        }
    }

    impl JobConfig {
        pub fn validate(&self) -> Result<(), Vec<String>> {
            self.successor().validate()
        }
    }

    impl SourceConfig {
        pub fn has_patterns(&self) -> bool {
            self.successor().has_patterns()
        }
    }

    impl RecordsConfig {
        pub const fn policy(&self) -> RecordPolicy {
            RecordPolicy {
                tombstones: self.tombstones,
                bad_records: self.bad_records,
            }
        }

        pub fn validate(&self, schema: &TableSchema) -> Result<(), PolicyProblem> {
            self.policy().validate(schema)
        }
    }

    impl AuditConfig {
        pub fn problems(&self) -> Vec<String> {
            self.successor().problems()
        }
    }
}

pub mod manifest {
    use loader_dataset::manifest as new;
    pub use loader_dataset::manifest::{
        AcceptedGap, CompleteHour as HourClaim, FileKind, FileRange, GapReason, LeftOut,
        PartitionKey, Rewound, RunRef,
    };

    use super::*;

    released_struct! {
        #[derive(Debug, Clone, PartialEq)]
        Manifest => new::Manifest: [Serialize, Deserialize] {
            same {
                number: RunNumber, uuid: Uuid, previous: Option<RunRef>, job: String, build: String,
                planned_at_ms: i64, grouping: Grouping, cluster_id: String, accepted_gaps: Vec<AcceptedGap>,
                left_out: Vec<LeftOut>, unknown_fields: u64, event_time_from: Vec<u64>, partial: bool,
                complete_hours: Vec<HourClaim>, complete_before_ms: Option<i64>, untaken: Untaken,
                rewind: Option<Rewound>,
            }
            converted {
                schema: TableSchema, partitions: Vec<PartitionState>, ranges: Vec<LoadedRange>,
                files: Vec<PublishedFile>, file_format: config::FileFormat,
            }
            blank |old| new::Manifest::new(old.run_ref(), Default::default(), Grouping::none());
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        PartitionState => new::PartitionState: [Serialize, Deserialize] {
            same { key: PartitionKey, topic_id: Option<TopicId>, start: i64, end: i64, leader_epoch: i32 }
            blank |old| new::PartitionState::new(old.key.clone(), 0);
            optional |state| (state.last_record, state.last_content, state.last_abort, state.epoch_starts) = Default::default();
        }

        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        OffsetCounts => new::OffsetCounts: [Default, Serialize, Deserialize] {
            same { rows: u64, rejected: u64, tombstones_skipped: u64, aborted: u64, control: u64, holes: u64, skipped: u64 }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        LoadedRange => new::LoadedRange: [Serialize, Deserialize] {
            same { topic: TopicName, partition: i32, start: i64, end: i64, leader_epoch: i32 }
            converted { counts: OffsetCounts }
            blank |old| new::LoadedRange::new(old.topic.clone(), 0, 0..0);
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        PublishedFile => new::PublishedFile: [Serialize, Deserialize] {
            same {
                path: String, kind: FileKind, rows: u64, bytes: u64, checksum: String, task: u32,
                min_event_time_ms: Option<i64>, max_event_time_ms: Option<i64>, ranges: Vec<FileRange>,
            }
            blank |old| new::PublishedFile::new(String::new(), old.kind, 0);
        }
    }

    impl OffsetCounts {
        pub const fn total(&self) -> u64 {
            let unread = self.holes.saturating_add(self.skipped);
            let dropped = self.aborted.saturating_add(self.control);
            self.records()
                .saturating_add(dropped)
                .saturating_add(unread)
        }

        pub const fn records(&self) -> u64 {
            let without_row = self.rejected.saturating_add(self.tombstones_skipped);
            self.rows.saturating_add(without_row)
        }

        pub const fn add(&mut self, other: &Self) {
            *self = Self {
                rows: self.rows.saturating_add(other.rows),
                rejected: self.rejected.saturating_add(other.rejected),
                tombstones_skipped: self
                    .tombstones_skipped
                    .saturating_add(other.tombstones_skipped),
                aborted: self.aborted.saturating_add(other.aborted),
                control: self.control.saturating_add(other.control),
                holes: self.holes.saturating_add(other.holes),
                skipped: self.skipped.saturating_add(other.skipped),
            };
        }
    }

    impl Manifest {
        pub const fn run_ref(&self) -> RunRef {
            RunRef {
                number: self.number,
                uuid: self.uuid,
            }
        }

        pub fn pins(&self) -> bool {
            self.successor().pins()
        }

        pub fn partition(&self, key: &PartitionKey) -> Option<&PartitionState> {
            self.partitions.iter().find(|state| state.key == *key)
        }

        pub fn skips(&self) -> Vec<skip::Skip> {
            self.successor().skips()
        }

        pub fn counts(&self) -> OffsetCounts {
            OffsetCounts::approximate(&self.successor().counts())
        }
    }
}

pub mod plan {
    pub use loader_dataset::manifest::BUILD;
    use loader_dataset::plan as new;
    pub use loader_dataset::plan::{Moved, Task, TaskRange};

    use super::manifest::{AcceptedGap, HourClaim, LeftOut, PartitionKey, RunRef};
    use super::*;
    use crate::decode::Format;
    use crate::encode::avro::AvroOptions;
    use crate::encode::parquet::ParquetOptions;
    use crate::source::connection::restored;
    use crate::transform::{RecordPolicy, TransformSpec};

    released_struct! {
        #[derive(Debug, Clone, PartialEq)]
        Plan => new::Plan: [Serialize, Deserialize] {
            same {
                base: Option<RunRef>, job: String, fingerprint: String, build: String, planned_at_ms: i64,
                grouping: Grouping, policy: RecordPolicy, tasks: Vec<Task>, accepted_gaps: Vec<AcceptedGap>,
                left_out: Vec<LeftOut>, complete_hours: Vec<HourClaim>, complete_before_ms: Option<i64>,
                guessed_columns: BTreeSet<String>, skips: Vec<skip::Skip>,
            }
            converted {
                source: PlannedSource, schema: TableSchema, parquet: ParquetOptions, limits: PlannedLimits,
                partitions: Vec<PlannedPartition>, format: Format, avro_files: Option<AvroOptions>,
            }
            blank |_| new::Plan::new("", Default::default(), 0);
            optional |plan| plan.clusters.clear();
        }

        #[derive(Debug, Clone, PartialEq)]
        PlannedLimits => new::PlannedLimits: [Serialize, Deserialize] {
            same { max_groups: usize, max_rejected: Option<u64>, max_rejected_percent: f64, max_untaken: BTreeMap<Kind, u64> }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        PlannedPartition => new::PlannedPartition: [Serialize, Deserialize] {
            same {
                topic: TopicName, topic_id: Option<TopicId>, partition: i32, start: i64, end: i64, leader_epoch: i32,
                holes_allowed: bool,
            }
            converted { previous: Option<PreviousPosition> }
            blank |old| new::PlannedPartition::new(old.topic.clone(), 0, 0..0);
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        PreviousPosition => new::PreviousPosition: [Serialize, Deserialize] {
            same { cluster_id: String, topic_id: Option<TopicId>, end: i64 }
            blank |_| Default::default();
        }
    }

    /// The released form of [`new::PlannedSource`].
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct PlannedSource {
        pub brokers: Vec<String>,
        pub tls: Option<TlsConfig>,
        pub sasl: Option<SaslConfig>,
        pub cluster_id: String,
        pub isolation: config::Isolation,
        pub max_batch_bytes: u64,
        pub request_timeout_ms: i64,
        pub retry_deadline_ms: i64,
        pub registry: Option<RegistryConfig>,
    }

    impl Released for PlannedSource {
        type Successor = new::PlannedSource;

        fn successor(&self) -> new::PlannedSource {
            // A table that is not valid JSON becomes null, which a task refuses.
            fn stored(table: Option<&impl serde::Serialize>) -> Option<serde_json::Value> {
                table.map(|table| serde_json::to_value(table).unwrap_or_default())
            }
            let mut source = new::PlannedSource::default();
            source.brokers.clone_from(&self.brokers);
            source.tls = stored(self.tls.as_ref());
            source.sasl = stored(self.sasl.as_ref());
            source.registry = stored(self.registry.as_ref());
            source.cluster_id.clone_from(&self.cluster_id);
            source.isolation = self.isolation;
            source.max_batch_bytes = self.max_batch_bytes;
            source.request_timeout_ms = self.request_timeout_ms;
            source.retry_deadline_ms = self.retry_deadline_ms;
            source
        }

        fn strip_optional(source: &mut new::PlannedSource) {
            source.writer_subjects.clear();
        }

        fn approximate(source: &new::PlannedSource) -> Self {
            Self {
                brokers: source.brokers.clone(),
                tls: restored(source.tls.as_ref()).unwrap_or_default(),
                sasl: restored(source.sasl.as_ref()).unwrap_or_default(),
                registry: restored(source.registry.as_ref()).unwrap_or_default(),
                cluster_id: source.cluster_id.clone(),
                isolation: source.isolation,
                max_batch_bytes: source.max_batch_bytes,
                request_timeout_ms: source.request_timeout_ms,
                retry_deadline_ms: source.retry_deadline_ms,
            }
        }
    }

    delegate_to_successor!(PlannedSource: From, Serialize, Deserialize);

    impl Plan {
        pub fn transform_spec(&self) -> TransformSpec {
            TransformSpec::approximate(&self.successor().transform_settings())
        }

        pub fn key(&self, topic: &TopicName, partition: i32) -> PartitionKey {
            PartitionKey {
                cluster_id: self.source.cluster_id.clone(),
                topic: topic.clone(),
                partition,
            }
        }

        pub fn is_worth_publishing(&self) -> bool {
            self.successor().is_worth_publishing()
        }

        pub fn offsets(&self) -> u64 {
            self.successor().offsets()
        }

        pub fn still_fits(&self, now: &Self) -> bool {
            self.successor().still_fits(&now.successor())
        }

        pub fn continues(&self, newest: Option<&Manifest>) -> Result<(), Moved> {
            self.successor()
                .continues(newest.map(Manifest::successor).as_ref())
        }

        /// Converts a fresh plan. The released type also holds the job's passwords.
        pub(super) fn of_job(plan: new::Plan, job: &JobConfig) -> Result<Self, Error> {
            let mut plan: Self = exact(plan)?;
            plan.source.tls.clone_from(&job.source.tls);
            plan.source.sasl.clone_from(&job.source.sasl);
            plan.source.registry.clone_from(&job.source.registry);
            Ok(plan)
        }
    }

    #[derive(Debug)]
    pub struct PlanRequest<'a> {
        pub job: &'a JobConfig,
        pub schema: &'a TableSchema,
        pub newest: Option<&'a Manifest>,
        pub source: &'a snapshot::SourceSnapshot,
        pub accept_gap: bool,
        pub now_ms: i64,
    }

    pub fn plan(request: &PlanRequest<'_>) -> Result<Plan, Error> {
        let planned = run::planner::plan(&run::planner::PlanRequest {
            job: &request.job.successor(),
            schema: &request.schema.successor(),
            newest: request.newest.map(Manifest::successor).as_ref(),
            source: &request.source.successor(),
            accept_gap: request.accept_gap,
            now_ms: request.now_ms,
        })?;
        Plan::of_job(planned, request.job)
    }

    pub fn fingerprint(job: &JobConfig) -> Result<String, Error> {
        run::planner::fingerprint(&job.successor())
    }
}

pub mod report {
    pub use loader_dataset::report::REPORT;

    use super::*;

    released_struct! {
        #[derive(Debug, Clone, PartialEq)]
        AttemptReport => dataset::report::AttemptReport: [Serialize, Deserialize] {
            same { task: u32, rejected_samples: Vec<String>, unknown_fields: u64, event_time_from: Vec<u64>, untaken: Untaken }
            converted { ranges: Vec<manifest::LoadedRange>, files: BTreeMap<String, manifest::PublishedFile> }
            blank |_| Default::default();
            optional |report| (report.last_records, report.last_contents, report.last_aborts, report.epoch_starts) = Default::default();
        }
    }

    impl AttemptReport {
        pub fn is_of(&self, task: &plan::Task) -> bool {
            self.successor().is_of(task)
        }
    }
}

pub mod skip {
    pub use loader_dataset::skip::Skip;
}

pub mod failpoint {
    pub use loader_dataset::failpoint::arm;
}

pub mod sealed {
    use loader_dataset::envelope;
    pub use loader_dataset::envelope::{
        Damage, Document, checksum, decode as unseal, format_checksum as spell_checksum,
    };
    use loader_store::Store;

    use super::{Error, StorePath};

    pub fn seal<D: Document>(document: &D) -> Result<bytes::Bytes, Error> {
        Ok(envelope::encode(document)?)
    }

    pub async fn read<D: Document>(
        store: &dyn Store,
        path: &StorePath,
    ) -> Result<Option<D>, Error> {
        Ok(envelope::read(store, path).await?)
    }

    pub async fn read_once<D: Document>(
        store: &dyn Store,
        path: &StorePath,
    ) -> Result<Option<D>, Error> {
        Ok(envelope::read_once(store, path).await?)
    }
}

pub mod commit {
    pub use loader_dataset::DatasetLocation as Place;

    pub mod assemble {
        pub use loader_dataset::commit::run_log::Tree;
        use loader_dataset::commit::{compose as new, run_log};

        use super::super::report::AttemptReport;
        use super::super::*;
        use super::staging::Staging;

        released_struct! {
            #[derive(Debug)]
            Selection => new::CompletedTasks: [Default] {
                same { partial: bool }
                converted { reports: BTreeMap<u32, AttemptReport> }
                blank |_| Default::default();
            }
        }

        impl Selection {
            #[expect(clippy::needless_pass_by_value, reason = "the released signature")]
            pub fn choose(plan: &Plan, done: BTreeMap<u32, AttemptReport>) -> Self {
                Self::approximate(&new::CompletedTasks::choose(
                    &plan.successor(),
                    done.successor(),
                ))
            }

            pub fn check_rejected(&self, plan: &Plan) -> Result<(), Error> {
                run::limits::check_rejected(&self.successor(), &plan.successor())
            }
        }

        pub fn compose(
            plan: &Plan,
            selection: &Selection,
            run: Uuid,
            base: Option<&Manifest>,
        ) -> Manifest {
            let base = base.map(Manifest::successor);
            Manifest::approximate(&new::compose(
                &plan.successor(),
                &selection.successor(),
                run,
                base.as_ref(),
            ))
        }

        pub async fn finished(
            place: &Place,
            staging: &Staging,
            plan: &Plan,
        ) -> Result<BTreeMap<u32, AttemptReport>, Error> {
            exact(run_log::finished(place, &staging.0, &plan.successor()).await?)
        }

        pub async fn assemble(
            place: &Place,
            staging: &Staging,
            selection: &Selection,
            manifest: &Manifest,
        ) -> Result<(), Error> {
            Ok(run_log::assemble(
                place,
                &staging.0,
                &selection.successor(),
                &manifest.successor(),
            )
            .await?)
        }

        pub async fn list_files(place: &Place, directory: &StorePath) -> Result<Tree, Error> {
            Ok(run_log::list_files(place, directory).await?)
        }
    }

    pub mod dataset {
        use loader_dataset::commit::dataset as new;
        pub use loader_dataset::commit::dataset::LAYOUT;

        use super::super::*;

        released_struct! {
            #[derive(Debug, Clone, PartialEq)]
            Dataset => new::Dataset: [Serialize, Deserialize] {
                same {
                    uuid: Uuid, job: String, cluster_id: String, layout: String, schema_inferred: bool,
                    grouping: Grouping, made_at_ms: i64,
                }
                converted { schema: TableSchema }
                blank |_| new::Dataset::new("", "", Default::default(), Grouping::none(), 0);
            }
        }

        impl Dataset {
            pub async fn read(place: &Place) -> Result<Option<Self>, Error> {
                exact(new::Dataset::read(place).await?)
            }

            pub async fn make(self, place: &Place) -> Result<Self, Error> {
                exact(self.successor().make(place).await?)
            }

            pub fn contradictions(
                &self,
                job: &JobConfig,
                columns_now: &TableSchema,
            ) -> Vec<String> {
                let pins = (&columns_now.successor(), &self.grouping);
                run::job_checks::contradictions(&self.successor(), &job.successor(), Some(pins))
            }
        }

        pub async fn make_directories(place: &Place) -> Result<(), Error> {
            Ok(new::make_directories(place).await?)
        }
    }

    pub mod newest {
        use loader_dataset::commit::latest as new;

        use super::super::*;

        released_struct! {
            #[derive(Debug)]
            RunListing => new::RunListing: [Default] {
                same { numbers: Vec<RunNumber>, misspelt: Vec<StorePath>, foreign: Vec<StorePath> }
                blank |_| Default::default();
            }
        }

        impl RunListing {
            pub async fn read(place: &Place) -> Result<Self, Error> {
                Ok(Self::approximate(&new::RunListing::read(place).await?))
            }
        }

        pub async fn run_numbers(place: &Place) -> Result<Vec<RunNumber>, Error> {
            Ok(new::run_numbers(place).await?)
        }

        pub async fn runs(place: &Place) -> Result<Vec<RunNumber>, Error> {
            Ok(new::checked_run_numbers(place).await?)
        }

        pub async fn newest_number(place: &Place) -> Result<Option<RunNumber>, Error> {
            Ok(new::latest_number(place).await?)
        }

        pub async fn newest(place: &Place) -> Result<Option<Manifest>, Error> {
            exact(new::latest_manifest(place).await?)
        }

        pub fn newest_if_any(place: &Place) -> BoxFuture<'_, Result<Option<Manifest>, Error>> {
            Box::pin(async move { exact(new::latest_if_any(place).await?) })
        }

        pub async fn read_manifest(place: &Place, number: RunNumber) -> Result<Manifest, Error> {
            exact(new::read_manifest(place, number).await?)
        }
    }

    pub mod prune {
        use loader_dataset::commit::prune as new;
        pub use loader_dataset::commit::prune::{Keep, PruneOptions, PruneReport};

        use super::super::*;

        released_struct! {
            #[derive(Debug, Clone, PartialEq, Eq)]
            PrunedRun => new::PrunedRun: [Serialize, Deserialize] {
                same { run: manifest::RunRef, files: usize, bytes: u64, build: String }
                blank |old| new::PrunedRun { run: old.run, files: 0, bytes: 0, build: String::new() };
            }
        }

        impl PrunedRun {
            pub async fn read(place: &Place, manifest: &Manifest) -> Result<Option<Self>, Error> {
                exact(new::PrunedRun::read(place, &manifest.successor()).await?)
            }
        }

        pub fn prune(
            place: &Place,
            options: PruneOptions,
        ) -> BoxFuture<'_, Result<PruneReport, Error>> {
            new::prune_listed(place, options, None)
        }

        pub async fn count_pruned(place: &Place, numbers: &[RunNumber]) -> Result<usize, Error> {
            Ok(new::count_pruned(place, numbers).await?)
        }
    }

    pub mod publish {
        use loader_dataset::commit::run_log as new;

        use super::super::*;

        pub async fn publish(
            place: &Place,
            staging: &super::staging::Staging,
            plan: &Plan,
            selection: &super::assemble::Selection,
            base: Option<Manifest>,
        ) -> Result<Manifest, Error> {
            let (plan, completed) = (plan.successor(), selection.successor());
            let published =
                new::publish(place, &staging.0, &plan, &completed, base.successor(), None).await?;
            Ok(Manifest::approximate(&published))
        }
    }

    pub mod staging {
        use loader_dataset::commit::staging as new;

        use super::super::*;

        #[derive(Debug)]
        pub struct Staging(pub(super) new::Staging);

        #[derive(Debug)]
        pub struct TakenOver {
            pub plan: Plan,
            pub newest: Option<Manifest>,
        }

        impl Staging {
            pub async fn create(
                place: &Place,
                job: &str,
                lease_timeout: Duration,
            ) -> Result<Self, Error> {
                Ok(Self(new::Staging::create(place, job, lease_timeout).await?))
            }

            pub const fn run(&self) -> Uuid {
                self.0.run()
            }

            pub const fn paths(&self) -> &StagingLayout {
                self.0.paths()
            }

            pub fn keep_lease(&mut self) -> CancellationToken {
                self.0.keep_lease()
            }

            pub async fn write_plan(&self, plan: &Plan) -> Result<(), Error> {
                Ok(self.0.write_plan(&plan.successor()).await?)
            }

            pub async fn drop_plan(&self) -> Result<(), Error> {
                Ok(self.0.drop_plan().await?)
            }

            pub async fn leave_for_next(self) {
                self.0.leave_for_next().await;
            }

            pub async fn discard(self) {
                self.0.discard().await;
            }

            pub async fn take_over(
                self,
                fingerprint: &str,
            ) -> Result<(Self, Option<TakenOver>), Error> {
                let (staging, taken) = self.0.resume(fingerprint).await?;
                let taken = match taken {
                    Some(taken) => Some(TakenOver {
                        plan: exact(taken.plan)?,
                        newest: exact(taken.newest)?,
                    }),
                    None => None,
                };
                Ok((Self(staging), taken))
            }

            pub async fn clean_up(&self, job: &str) -> Result<(), Error> {
                Ok(self.0.clean_up(job).await?)
            }

            pub fn gone(&self) -> Error {
                self.0.gone().into()
            }

            pub async fn was_taken_over(&self, error: &Error) -> bool {
                matches!(error, Error::Store(error) if self.0.was_taken_over(error).await)
            }

            pub async fn is_there(&self) -> Result<bool, Error> {
                Ok(self.0.exists().await?)
            }
        }

        pub async fn read_plan(place: &Place, paths: &StagingLayout) -> Result<Plan, Error> {
            exact(new::read_plan(place, paths).await?)
        }
    }
}

pub mod history {
    pub use loader_dataset::history::{Rejected, RunState};

    use super::*;

    #[derive(Debug)]
    pub struct Runs<'a>(dataset::history::Runs<'a>);

    impl<'a> Runs<'a> {
        pub fn of(place: &'a Place) -> BoxFuture<'a, Result<Self, Error>> {
            Box::pin(async move { Ok(Self(dataset::history::Runs::of(place).await?)) })
        }

        pub fn unread(&self) -> &[RunNumber] {
            self.0.unread()
        }

        pub fn is_removed(&self, run: RunNumber) -> bool {
            self.0.is_removed(run)
        }

        pub fn is_rewound(&self, run: RunNumber) -> bool {
            self.0.is_rewound(run)
        }

        pub const fn are_all_pruned(&self) -> bool {
            self.0.are_all_pruned()
        }

        pub fn next_after(
            &mut self,
            limit: RunNumber,
        ) -> BoxFuture<'_, Result<Option<(Manifest, RunState)>, Error>> {
            Box::pin(async move {
                let next = self.0.next_after(limit).await?;
                next.map(|(run, state)| Ok((exact(run)?, state)))
                    .transpose()
            })
        }
    }

    pub async fn fold_rejected<S: Send + 'static>(
        place: &Place,
        (run, file): (RunNumber, &manifest::PublishedFile),
        state: S,
        visit: fn(&mut S, &Rejected<'_>),
    ) -> Result<S, Error> {
        Ok(dataset::history::fold_rejected(place, (run, &file.successor()), state, visit).await?)
    }
}

pub mod progress {
    use super::*;
    use crate::columns::SchemaChange;
    pub use crate::scan::progress::{Quiet, Stage};

    /// The released form of [`crate::scan::progress::Progress`].
    pub trait Progress: Send + Sync + std::fmt::Debug {
        fn planned(&self, plan: &Plan, finished: usize);
        fn advanced(&self, offsets: u64, bytes: u64);
        fn task_done(&self, task: u32);
        fn task_retried(&self, task: u32, error: &Error);
        fn submitted(&self, _application: &str) {}
        fn attempt_failed(&self, _reason: &str) {}
        fn assembling(&self);
        fn published(&self, manifest: &Manifest);
        fn column_changed(&self, _change: &SchemaChange) {}
        fn spent(&self, _stage: Stage, _cpu: Duration) {}
    }

    impl Progress for Quiet {
        fn planned(&self, _: &Plan, _: usize) {}
        fn advanced(&self, _: u64, _: u64) {}
        fn task_done(&self, _: u32) {}
        fn task_retried(&self, _: u32, _: &Error) {}
        fn assembling(&self) {}
        fn published(&self, _: &Manifest) {}
    }

    /// Lets a listener of one of the two traits serve as one of the other.
    macro_rules! adapter {
        ($inner:path as $outer:path, $plan:ty, $manifest:ty, $convert:path) => {
            impl $outer for Arc<dyn $inner> {
                fn planned(&self, plan: &$plan, finished: usize) {
                    (**self).planned(&$convert(plan), finished);
                }
                fn advanced(&self, offsets: u64, bytes: u64) {
                    (**self).advanced(offsets, bytes);
                }
                fn task_done(&self, task: u32) {
                    (**self).task_done(task);
                }
                fn task_retried(&self, task: u32, error: &Error) {
                    (**self).task_retried(task, error);
                }
                fn submitted(&self, application: &str) {
                    (**self).submitted(application);
                }
                fn attempt_failed(&self, reason: &str) {
                    (**self).attempt_failed(reason);
                }
                fn assembling(&self) {
                    (**self).assembling();
                }
                fn published(&self, manifest: &$manifest) {
                    (**self).published(&$convert(manifest));
                }
                fn column_changed(&self, change: &SchemaChange) {
                    (**self).column_changed(change);
                }
                fn spent(&self, stage: Stage, cpu: Duration) {
                    (**self).spent(stage, cpu);
                }
            }
        };
    }

    adapter!(
        Progress as crate::scan::progress::Progress,
        dataset::plan::Plan,
        dataset::manifest::Manifest,
        Released::approximate
    );
    adapter!(
        crate::scan::progress::Progress as Progress,
        Plan,
        Manifest,
        Released::successor
    );

    pub(super) fn successor(
        listener: &Arc<dyn Progress>,
    ) -> Arc<dyn crate::scan::progress::Progress> {
        Arc::new(Arc::clone(listener))
    }
}

pub mod session {
    use super::*;

    /// The released form of [`run::session::Session`].
    #[derive(Debug, Clone)]
    pub struct Session {
        job: Arc<JobConfig>,
        pub(super) successor: run::session::Session,
    }

    impl Session {
        pub fn new(job: &JobConfig, patience: Patience) -> Self {
            Self {
                job: Arc::new(job.clone()),
                successor: run::session::Session::new(&job.successor(), patience),
            }
        }

        pub fn on_yarn(self) -> Result<Self, Error> {
            Ok(Self {
                job: self.job,
                successor: self.successor.on_yarn()?,
            })
        }

        pub fn job(&self) -> &JobConfig {
            &self.job
        }

        pub fn datasets_at_once(&self) -> usize {
            self.successor.datasets_at_once()
        }

        pub async fn client(&self) -> Result<Client, broker_client::Error> {
            self.successor.client().await
        }

        pub fn stores(&self) -> &loader_store::Stores {
            self.successor.stores()
        }

        pub async fn place(&self, location: &str) -> Result<Place, Error> {
            self.successor.locate(location).await
        }
    }
}

pub mod load {
    use super::session::Session;
    use super::*;
    use crate::error::Exit;
    use crate::run::load as new;

    /// The released form of [`new::Load`].
    #[derive(Debug, Clone)]
    pub struct Load {
        pub job: JobConfig,
        pub topics: Vec<TopicName>,
        pub location: String,
        pub create: bool,
        pub accept_gap: bool,
        pub progress: Arc<dyn progress::Progress>,
        pub stop: CancellationToken,
        pub patience: Patience,
        pub now_ms: i64,
    }

    #[derive(Debug, Clone, Default)]
    #[non_exhaustive]
    pub struct Accepted {
        pub skips: Vec<skip::Skip>,
        pub new_cluster: bool,
    }

    /// The released form of [`new::Outcome`].
    #[derive(Debug)]
    pub enum Outcome {
        Published(Box<Manifest>),
        Nothing(Vec<manifest::LeftOut>),
        OutOfTime,
    }

    impl Outcome {
        pub fn exit(&self) -> Option<Exit> {
            let successor = match self {
                Self::Published(run) => new::Outcome::Published(Box::new(run.successor())),
                Self::Nothing(left_out) => new::Outcome::Nothing(left_out.clone()),
                Self::OutOfTime => new::Outcome::OutOfTime,
            };
            successor.exit()
        }
    }

    impl Load {
        pub(super) fn successor(&self, accepted: &Accepted) -> new::Load {
            new::Load {
                clash: None,
                accept_table: false,
                continue_at: None,
                job: self.job.successor(),
                topics: self.topics.clone(),
                location: self.location.clone(),
                create: self.create,
                accept_gap: self.accept_gap,
                accept_cluster: accepted.new_cluster,
                skips: accepted.skips.clone(),
                progress: progress::successor(&self.progress),
                stop: self.stop.clone(),
                now_ms: self.now_ms,
            }
        }

        fn own_session(&self) -> Session {
            Session::new(&self.job, self.patience.clone())
        }

        pub async fn run(&self) -> Result<Outcome, Error> {
            self.run_with(&Accepted::default()).await
        }

        pub fn run_with<'a>(
            &'a self,
            accepted: &'a Accepted,
        ) -> BoxFuture<'a, Result<Outcome, Error>> {
            Box::pin(async move { self.run_in(&self.own_session(), accepted).await })
        }

        pub fn run_in<'a>(
            &'a self,
            session: &'a Session,
            accepted: &'a Accepted,
        ) -> BoxFuture<'a, Result<Outcome, Error>> {
            Box::pin(async move {
                Ok(
                    match self.successor(accepted).run(&session.successor).await? {
                        new::Outcome::Published(run) => {
                            Outcome::Published(Box::new(Manifest::approximate(&run)))
                        }
                        new::Outcome::Nothing(left_out) => Outcome::Nothing(left_out),
                        new::Outcome::OutOfTime => Outcome::OutOfTime,
                    },
                )
            })
        }

        pub async fn dry_run(&self) -> Result<Plan, Error> {
            self.dry_run_with(&Accepted::default()).await
        }

        pub fn dry_run_with<'a>(
            &'a self,
            accepted: &'a Accepted,
        ) -> BoxFuture<'a, Result<Plan, Error>> {
            Box::pin(async move { self.dry_run_in(&self.own_session(), accepted).await })
        }

        pub fn dry_run_in<'a>(
            &'a self,
            session: &'a Session,
            accepted: &'a Accepted,
        ) -> BoxFuture<'a, Result<Plan, Error>> {
            Box::pin(async move {
                let plan = self.successor(accepted).dry_run(&session.successor).await?;
                Plan::of_job(plan, &self.job)
            })
        }

        pub async fn plan_only(&self) -> Result<Option<(Plan, String)>, Error> {
            self.plan_only_with(&Accepted::default()).await
        }

        pub fn plan_only_with<'a>(
            &'a self,
            accepted: &'a Accepted,
        ) -> BoxFuture<'a, Result<Option<(Plan, String)>, Error>> {
            Box::pin(async move {
                let session = self.own_session().successor;
                let stored = self.successor(accepted).plan_only(&session).await?;
                stored
                    .map(|(plan, uri)| Ok((Plan::of_job(plan, &self.job)?, uri)))
                    .transpose()
            })
        }
    }

    /// The released form of [`new::SingleTask`].
    #[derive(Debug, Clone)]
    pub struct SingleTask {
        pub store: StoreConfig,
        pub engine: config::EngineConfig,
        pub progress: Arc<dyn progress::Progress>,
    }

    impl SingleTask {
        pub fn run<'a>(
            &'a self,
            plan_location: &'a str,
            task: u32,
        ) -> BoxFuture<'a, Result<(), Error>> {
            let listener = progress::successor(&self.progress);
            let single =
                new::SingleTask::new(self.store.clone(), self.engine.successor(), listener);
            Box::pin(async move { single.run(plan_location, task).await })
        }
    }

    pub fn run_task<'a>(
        plan_location: &'a str,
        task: u32,
        store: &'a StoreConfig,
        attempts_allowed: u32,
        progress: Arc<dyn progress::Progress>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        let single = SingleTask {
            store: store.clone(),
            engine: config::EngineConfig {
                attempts: attempts_allowed,
                ..Default::default()
            },
            progress,
        };
        Box::pin(async move { single.run(plan_location, task).await })
    }

    pub async fn open_place(job: &JobConfig, location: &str) -> Result<Place, Error> {
        new::open_place(&job.successor(), location).await
    }

    pub fn store_patience(engine: &config::EngineConfig, stop: &CancellationToken) -> Patience {
        new::store_patience(&engine.successor(), stop)
    }

    pub fn store_config(job: &JobConfig) -> StoreConfig {
        job::clients::store_config(&job.successor())
    }

    pub fn client_config(job: &JobConfig) -> broker_client::ClientConfig {
        job::clients::client_config(&job.successor())
    }
}

pub mod bench {
    use super::*;
    pub use crate::run::bench::Round;

    pub fn round(load: &load::Load) -> BoxFuture<'_, Result<Round, Error>> {
        let successor = load.successor(&load::Accepted::default());
        Box::pin(async move { run::bench::round(&successor, &load.patience).await })
    }
}

pub mod memory {
    use super::*;
    pub use crate::run::memory::TaskMemory;

    impl TaskMemory {
        pub fn new(engine: &config::EngineConfig, tasks: usize, row_group: ByteSize) -> Self {
            Self::for_tasks(&engine.successor(), tasks, row_group)
        }
    }
}

pub mod task {
    use super::*;

    #[derive(Debug, Clone)]
    pub struct TaskContext {
        pub place: Place,
        pub staging: StagingLayout,
        pub plan: Arc<Plan>,
        pub client: Client,
        pub memory: memory::TaskMemory,
        pub progress: Arc<dyn progress::Progress>,
    }

    impl TaskContext {
        pub(super) fn successor(&self) -> run::task::TaskContext {
            run::task::TaskContext {
                idle_threads: None,
                accepts_expiry: false,
                place: self.place.clone(),
                staging: self.staging.clone(),
                plan: Arc::new(self.plan.successor()),
                client: self.client.clone(),
                registry: self.plan.source.registry.successor(),
                memory: self.memory.clone(),
                progress: progress::successor(&self.progress),
            }
        }
    }

    pub async fn run_attempt(context: &TaskContext, task: &plan::Task) -> Result<(), Error> {
        Box::pin(run::task::run_attempt(&context.successor(), task)).await
    }
}

pub mod engine {
    use super::*;
    pub use crate::run::engine::Engine;

    impl Engine {
        pub async fn run(
            &self,
            context: &task::TaskContext,
            tasks: Vec<plan::Task>,
            stop: &CancellationToken,
        ) -> Result<(), Error> {
            let threads = self.threads.min(context.memory.max_tasks).max(1);
            let slots = Arc::new(tokio::sync::Semaphore::new(threads));
            self.run_in(&slots, &context.successor(), tasks, stop).await
        }
    }
}

pub mod targets {
    use super::session::Session;
    use super::*;
    pub use crate::job::placeholders::TOPIC;
    use crate::run::targets as new;
    pub use crate::run::targets::{Target, Targets};

    impl Target {
        pub fn is_matched(&self, job: &JobConfig) -> bool {
            self.is_from_pattern(&job.successor())
        }
    }

    pub fn at_source(session: &Session) -> BoxFuture<'_, Result<Targets, Error>> {
        new::at_source(&session.successor)
    }

    pub fn in_store(session: &Session) -> BoxFuture<'_, Result<Vec<Target>, Error>> {
        new::in_store(&session.successor)
    }

    pub fn has_begun(session: &Session) -> BoxFuture<'_, Result<bool, Error>> {
        new::has_begun(&session.successor)
    }

    pub fn location(job: &JobConfig, topic: &TopicName) -> String {
        new::location(&job.successor(), topic)
    }
}

pub mod snapshot {
    use super::*;
    pub use crate::job::clients::isolation;
    use crate::source::snapshot as new;

    released_struct! {
        #[derive(Debug, Clone)]
        SourceSnapshot => new::SourceSnapshot: [] {
            same { cluster_id: String, missing: Vec<TopicName> }
            converted { topics: Vec<TopicSnapshot> }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone)]
        TopicSnapshot => new::TopicSnapshot: [] {
            same { topic: TopicName, topic_id: Option<TopicId>, compacted: bool }
            converted { partitions: Vec<PartitionSnapshot> }
            blank |old| new::TopicSnapshot { topic: old.topic.clone(), topic_id: None, compacted: false, is_purged: false, partitions: Vec::new(), origin: None, gaps: Vec::new() };
            optional |topic| topic.origin = None;
        }

        #[derive(Debug, Clone)]
        PartitionSnapshot => new::PartitionSnapshot: [] {
            same { partition: i32 }
            converted { offsets: Result<LogOffsets, String> }
            blank |_| new::PartitionSnapshot { partition: 0, offsets: Err(String::new()) };
        }

        #[derive(Debug, Clone, Copy)]
        LogOffsets => new::LogOffsets: [] {
            same {
                earliest: i64, end: i64, leader_epoch: i32, start_at: Option<i64>,
                previous_epoch: Option<broker_client::EpochEnd>, complete_until: Option<i64>, bytes: Option<u64>,
            }
            blank |_| Default::default();
        }
    }

    pub async fn take(
        client: &Client,
        job: &JobConfig,
        topics: &[TopicName],
        previous: Option<&Manifest>,
        complete_at_ms: Option<i64>,
    ) -> Result<SourceSnapshot, Error> {
        let (job, previous) = (job.successor(), previous.map(Manifest::successor));
        let taken = new::take(client, &job, topics, previous.as_ref(), complete_at_ms).await?;
        Ok(SourceSnapshot::approximate(&taken))
    }
}

pub mod infer {
    use super::*;

    pub fn columns<'a>(
        client: &'a Client,
        job: &'a JobConfig,
        topics: &'a [TopicName],
    ) -> BoxFuture<'a, Result<TableSchema, Error>> {
        Box::pin(async move {
            let mut job = job.successor();
            job.schema = None;
            let logs = source::snapshot::take(client, &job, topics, None, None)
                .await?
                .without_missing()?;
            exact(
                source::infer::first_format(client, &job, &logs)
                    .await?
                    .schema,
            )
        })
    }
}

pub mod status {
    use super::manifest::{HourClaim, LeftOut, OffsetCounts, Rewound};
    use super::*;
    use crate::maintenance::status as new;
    pub use crate::maintenance::status::StagingStatus;

    released_struct! {
        #[derive(Debug, Clone)]
        Status => new::Status: [Serialize] {
            same {
                location: String, runs: usize, pruned_runs: usize, newest_run: Option<RunNumber>,
                planned_at_ms: Option<i64>, last_load_ms: Option<i64>, untaken: Untaken, rewind: Option<Rewound>,
                files: usize, left_out: Vec<LeftOut>, complete: Option<HourClaim>, unavailable: Vec<LeftOut>,
                staging: Vec<StagingStatus>, source_error: Option<String>,
            }
            converted { counts: OffsetCounts, partitions: Vec<PartitionStatus> }
            blank |_| Default::default();
        }

        #[derive(Debug, Clone)]
        PartitionStatus => new::PartitionStatus: [Serialize] {
            same {
                cluster_id: String, topic: String, partition: i32, end: Option<i64>, log_start: Option<i64>,
                log_end: Option<i64>, lag: Option<i64>,
            }
            blank |_| Default::default();
        }
    }

    pub fn status<'a>(
        place: &'a Place,
        job: &'a JobConfig,
        topics: &'a [TopicName],
        client: Result<Client, broker_client::Error>,
    ) -> BoxFuture<'a, Result<Status, Error>> {
        Box::pin(async move {
            Ok(Status::approximate(
                &new::status(place, &job.successor(), topics, client).await?,
            ))
        })
    }

    pub fn first_lag<'a>(
        client: &'a Client,
        job: &'a JobConfig,
        topics: &'a [TopicName],
    ) -> BoxFuture<'a, Result<i64, Error>> {
        Box::pin(async move { new::first_lag(client, &job.successor(), topics).await })
    }
}

pub mod verify {
    use super::*;
    pub use crate::maintenance::verify::{Problem, VerifyOptions};

    released_struct! {
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        VerifyReport => maintenance::verify::VerifyReport: [Default] {
            same {
                runs: usize, pruned_runs: usize, rewound_runs: usize, untaken: Untaken, files: usize,
                accepted_gaps: usize, offsets_proved: bool, problems: Vec<Problem>,
            }
            converted { counts: manifest::OffsetCounts }
            blank |_| Default::default();
        }
    }

    pub fn verify(
        place: &Place,
        options: VerifyOptions,
    ) -> BoxFuture<'_, Result<VerifyReport, Error>> {
        Box::pin(async move {
            Ok(VerifyReport::approximate(
                &maintenance::verify::verify(place, options).await?,
            ))
        })
    }
}

pub mod rewind {
    use super::*;
    use crate::maintenance::rewind as new;
    pub use crate::maintenance::rewind::{Move, RewindReport};

    released_struct! {
        #[derive(Debug, Clone)]
        Rewind => new::Rewind: [] {
            same { to: RunNumber, forget: bool, dry_run: bool, now_ms: i64 }
            converted { job: JobConfig, other_jobs: Vec<JobConfig> }
            blank |old| new::Rewind::new(old.job.successor(), old.to, 0);
        }
    }

    impl Rewind {
        pub fn run<'a>(&'a self, place: &'a Place) -> BoxFuture<'a, Result<RewindReport, Error>> {
            Box::pin(async move { self.successor().run(place).await })
        }
    }
}

pub mod hive {
    use super::commit::prune::{PruneOptions, PruneReport};
    use super::session::Session;
    use super::*;
    pub use crate::followers::hive::Registered;

    #[derive(Debug, Clone)]
    pub struct Shape(followers::hive::Shape);

    impl Shape {
        pub fn of_run(job: &JobConfig, place: &Place, run: &Manifest) -> Result<Self, Error> {
            followers::hive::Shape::of_run(&job.successor(), place, &run.successor()).map(Self)
        }

        pub fn of_plan(job: &JobConfig, place: &Place, plan: &Plan) -> Result<Self, Error> {
            followers::hive::Shape::of_plan(&job.successor(), place, &plan.successor()).map(Self)
        }

        pub fn check<'a>(
            &'a self,
            session: &'a Session,
        ) -> BoxFuture<'a, Result<Option<String>, Error>> {
            self.0.check(session.successor.hive())
        }
    }

    pub fn register<'a>(
        session: &'a Session,
        place: &'a Place,
    ) -> BoxFuture<'a, Result<Option<Registered>, Error>> {
        followers::hive::register(session.successor.hive(), place)
    }

    pub fn prune<'a>(
        session: &'a Session,
        place: &'a Place,
        options: PruneOptions,
    ) -> BoxFuture<'a, Result<PruneReport, Error>> {
        followers::hive::prune(session.successor.hive(), place, options)
    }

    pub mod ddl {
        use crate::followers::hive::ddl;
        pub use crate::followers::hive::ddl::Dialect;

        pub fn statements(shape: &super::Shape, dialect: Dialect) -> String {
            ddl::statements(&shape.0, dialect)
        }
    }
}
