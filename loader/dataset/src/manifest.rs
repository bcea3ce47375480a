//! The manifest of a run: its published contents, and the positions from which the next run continues.
//!
//! The newest manifest alone is the state of a dataset. It lists every partition that was ever loaded
//! into it, whether or not this run moved it.

mod alert;
mod current;
mod drift;
mod kind;
mod packing;
mod position;
mod retry;
mod rewrite;
mod version;

use std::ops::Range;

use arrow_schema::SchemaRef;
use broker_protocol::ids::TopicName;
use loader_rows::columns::TableSchema;
use loader_rows::encode::parquet::Compatibility;
use loader_rows::partitioner::{Grouping, OwnerRules};
use loader_rows::rejected::rejected_schema;
use loader_rows::untaken::{Kind, Untaken};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::alert::{Alert, QuarantineConfig};
pub use self::current::{CurrentRun, PlannedCurrent};
pub use self::drift::{Drift, DriftKind, DriftRules, DriftSum, JudgedRun};
pub use self::kind::RunKind;
pub use self::packing::Packing;
pub use self::position::{OriginalTopic, PartitionKey, PartitionState};
pub use self::retry::{OffsetSet, RejectOrigin, RetriedRange, SupersededFile};
#[doc(hidden)]
pub use self::rewrite::{ColumnRewrite, NumberedColumns, leftovers_of};
use crate::layout::{RunNumber, TABLE};
use crate::skip::Skip;

/// The build that plans and writes: the same plan, data and build give the same bytes.
pub const BUILD: &str = concat!("logferry ", env!("CARGO_PKG_VERSION"));

/// A reference to a published run. The uuid distinguishes it from another run with the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunRef {
    /// Number of the run.
    pub number: RunNumber,
    /// Unique id of the run.
    pub uuid: Uuid,
}

/// The offsets of a range, by outcome (I2). All counts are in offsets, so that they add up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct OffsetCounts {
    /// Rows in data files.
    pub rows: u64,
    /// Records written to `_rejected`.
    pub rejected: u64,
    /// Records without a value, left out by policy.
    pub tombstones_skipped: u64,
    /// Records of aborted transactions.
    pub aborted: u64,
    /// Control records (transaction markers).
    pub control: u64,
    /// Offsets without a record (compaction), counted from the batch headers.
    pub holes: u64,
    /// Offsets that the operator skipped. Since version 2.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub skipped: u64,
    /// Records that the job's filter left out. Since version 5.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub filtered: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl OffsetCounts {
    /// Returns the sum of all counts. It saturates, because a stored manifest may contain any values.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.records()
            .saturating_add(self.aborted)
            .saturating_add(self.control)
            .saturating_add(self.holes)
            .saturating_add(self.skipped)
    }

    /// Returns the records that a task read: rows, rejected and filtered records, and skipped tombstones.
    #[must_use]
    pub const fn records(&self) -> u64 {
        self.rows
            .saturating_add(self.rejected)
            .saturating_add(self.filtered)
            .saturating_add(self.tombstones_skipped)
    }

    /// Adds another range's counts.
    pub const fn add(&mut self, other: &Self) {
        self.rows = self.rows.saturating_add(other.rows);
        self.rejected = self.rejected.saturating_add(other.rejected);
        self.tombstones_skipped = self
            .tombstones_skipped
            .saturating_add(other.tombstones_skipped);
        self.aborted = self.aborted.saturating_add(other.aborted);
        self.control = self.control.saturating_add(other.control);
        self.holes = self.holes.saturating_add(other.holes);
        self.filtered = self.filtered.saturating_add(other.filtered);
        self.skipped = self.skipped.saturating_add(other.skipped);
    }
}

impl<'a> std::iter::Sum<&'a Self> for OffsetCounts {
    fn sum<I: Iterator<Item = &'a Self>>(all: I) -> Self {
        let mut sum = Self::default();
        all.for_each(|counts| sum.add(counts));
        sum
    }
}

/// An offset range `[start, end)` that a run loaded, with its counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LoadedRange {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// First offset.
    pub start: i64,
    /// Exclusive end.
    pub end: i64,
    /// The offsets by outcome.
    pub counts: OffsetCounts,
    /// Leader epoch of the last batch; −1 when the range held none.
    pub leader_epoch: i32,
}

impl LoadedRange {
    /// Returns a range in which nothing is counted yet.
    #[must_use]
    pub fn new(topic: TopicName, partition: i32, offsets: Range<i64>) -> Self {
        Self {
            topic,
            partition,
            start: offsets.start,
            end: offsets.end,
            counts: OffsetCounts::default(),
            leader_epoch: -1,
        }
    }
}

/// One published file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PublishedFile {
    /// Path below the run's directory, e.g. `dt=2026-11-30/hour=13/part-….parquet`.
    pub path: String,
    /// The kind of content: rows or rejected records.
    pub kind: FileKind,
    /// Rows.
    pub rows: u64,
    /// Length.
    pub bytes: u64,
    /// CRC-32C of the whole file.
    pub checksum: String,
    /// The task that wrote it.
    pub task: u32,
    /// Smallest event time in milliseconds, if rows have one.
    pub min_event_time_ms: Option<i64>,
    /// Largest event time in milliseconds (inclusive), if rows have one.
    pub max_event_time_ms: Option<i64>,
    /// The offsets `[start, end)` spanned by its rows, one entry per partition.
    pub ranges: Vec<FileRange>,
    /// The path of an erasure's replacement in a bucket, where it never overwrites the file at `path`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_as: Option<String>,
}

impl PublishedFile {
    /// The path that has this version of the file.
    #[must_use]
    pub fn stored_path(&self) -> &str {
        self.stored_as.as_ref().unwrap_or(&self.path)
    }

    /// Returns the entry of a file without rows.
    #[must_use]
    pub const fn new(path: String, kind: FileKind, task: u32) -> Self {
        Self {
            path,
            kind,
            rows: 0,
            bytes: 0,
            checksum: String::new(),
            task,
            min_event_time_ms: None,
            max_event_time_ms: None,
            stored_as: None,
            ranges: Vec::new(),
        }
    }
}

/// Counts the rows in the files of one kind.
#[doc(hidden)]
pub fn rows_in(files: &[PublishedFile], kind: FileKind) -> u64 {
    let of_kind = files.iter().filter(|file| file.kind == kind);
    of_kind.map(|file| file.rows).sum()
}

/// Sums the lengths of files.
#[doc(hidden)]
pub fn bytes_in(files: &[PublishedFile]) -> u64 {
    files.iter().map(|file| file.bytes).sum()
}

/// The format of a dataset's data files. Rejected records are always Parquet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FileFormat {
    /// Parquet.
    #[default]
    Parquet,
    /// Avro container files.
    Avro,
}

impl FileFormat {
    /// Returns true for the default.
    #[must_use]
    pub const fn is_parquet(&self) -> bool {
        matches!(self, Self::Parquet)
    }
}

/// The kind of content in a published file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileKind {
    /// Rows of the table.
    Data,
    /// Rejected records.
    Rejected,
}

/// The span of offsets of one partition in a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FileRange {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// Smallest offset.
    pub start: i64,
    /// Largest offset + 1.
    pub end: i64,
}

/// A gap that the operator accepted (I6).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptedGap {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// The cause of the gap.
    pub reason: GapReason,
    /// The end offset of the previous runs.
    pub previous_end: i64,
    /// The start offset of this run.
    pub start: i64,
}

impl AcceptedGap {
    /// Returns the loaded offsets that the run went back over, which a truncated or recreated log uses again.
    #[must_use]
    pub fn reused_offsets(&self) -> Option<Range<i64>> {
        (self.start < self.previous_end).then_some(self.start..self.previous_end)
    }

    /// Returns the number of loaded offsets that the run went back over in the same topic.
    #[must_use]
    pub const fn reread_offsets(&self) -> u64 {
        match self.reason {
            GapReason::Truncation if self.start < self.previous_end => {
                self.previous_end.abs_diff(self.start)
            }
            GapReason::Truncation | GapReason::Retention | GapReason::TopicRecreated => 0,
        }
    }
}

/// The reason that a partition could not continue from the end of the last run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapReason {
    /// The log starts after the dataset's end: `[previous_end, start)` is lost.
    Retention,
    /// The log was truncated below the dataset's end. From `start` on, new data reuses old offsets.
    Truncation,
    /// The topic was deleted and recreated, so its offsets restart.
    TopicRecreated,
}

/// A partition that a run had to leave out (I7).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LeftOut {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// The reason.
    pub reason: String,
}

/// Claim that no more records of an hour are expected: all partitions were loaded past it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CompleteHour {
    /// Directory of the hour below a run, e.g. `dt=2026-11-30/hour=13`.
    pub directory: String,
    /// Start of the hour, milliseconds since the epoch.
    pub hour_start_ms: i64,
}

/// The record of a rewind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rewound {
    /// The last run that is kept; 0 if there is none.
    pub to: RunNumber,
    /// The later runs, oldest first, except runs that were already rewound.
    pub taken_back: Vec<RunRef>,
}

/// The Iceberg table that a run's files belong to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TablePin {
    /// The address of its catalog, if it has one.
    pub catalog: Option<String>,
    /// Its name there.
    pub name: Option<String>,
    /// Its unique id.
    pub uuid: Uuid,
    /// The id of each field of the files, followed by the ids of those inside it.
    pub field_ids: Vec<i32>,
    /// The path in the table's location below which the data files of runs lie, unless they lie in their runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
    /// The rules of its owner that the files follow.
    #[serde(default, skip_serializing_if = "OwnerRules::is_empty")]
    pub owner: OwnerRules,
}

/// The origin of a run that holds runs of a plain dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConversionOrigin {
    /// The id of that dataset.
    pub dataset: Uuid,
    /// The last of its runs that this run or an earlier one holds.
    pub through: RunRef,
    /// The number of its records of erasures.
    pub erasures: usize,
    /// The rows that the ranges count, but that were pruned or erased there.
    pub removed_rows: u64,
    /// The same for rejected records.
    pub removed_rejected: u64,
    /// True if the rows have got other columns.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reshaped: bool,
    /// The run that has committed the last rewrite of that dataset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_rewrite: Option<RunNumber>,
}

impl ConversionOrigin {
    /// Returns the origin of a run that lacks no row.
    #[must_use]
    pub const fn new(dataset: Uuid, through: RunRef, erasures: usize) -> Self {
        Self {
            dataset,
            through,
            erasures,
            removed_rows: 0,
            removed_rejected: 0,
            reshaped: false,
            last_rewrite: None,
        }
    }
}

/// The record of a published run, stored as `_manifest.json` in its directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Manifest {
    /// Number of this run.
    pub number: RunNumber,
    /// Unique id of this run.
    pub uuid: Uuid,
    /// The run before it.
    pub previous: Option<RunRef>,
    /// Name of the job that published it.
    pub job: String,
    /// Build that planned and wrote it.
    pub build: String,
    /// Plan time, milliseconds since the epoch.
    pub planned_at_ms: i64,
    /// Columns of the data files of this run.
    pub schema: TableSchema,
    /// The grouping of rows into directories.
    pub grouping: Grouping,
    /// Every partition ever loaded, sorted by key.
    pub partitions: Vec<PartitionState>,
    /// The ranges that this run loaded, sorted. Empty ranges are omitted.
    pub ranges: Vec<LoadedRange>,
    /// Cluster the ranges came from.
    pub cluster_id: String,
    /// Files of this run, sorted by path.
    pub files: Vec<PublishedFile>,
    /// Gaps accepted by this run.
    pub accepted_gaps: Vec<AcceptedGap>,
    /// Partitions left out.
    pub left_out: Vec<LeftOut>,
    /// The number of record fields without a column.
    pub unknown_fields: u64,
    /// Row counts per event time source, in the order of `grouping.event_time`, then rows without a time.
    pub event_time_from: Vec<u64>,
    /// True if fewer ranges than planned were published (time budget).
    pub partial: bool,
    /// Hours that became complete with this run.
    pub complete_hours: Vec<CompleteHour>,
    /// Every hour before this one (milliseconds) has been claimed complete by this run or one before.
    pub complete_before_ms: Option<i64>,
    /// The untaken data. Since version 2.
    #[serde(default, skip_serializing_if = "Untaken::is_empty")]
    pub untaken: Untaken,
    /// Set if this run is a rewind. Since version 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rewind: Option<Rewound>,
    /// The format of the data files. Since version 3.
    #[serde(default, skip_serializing_if = "FileFormat::is_parquet")]
    pub file_format: FileFormat,
    /// The Parquet types of the data files. Since version 4.
    #[serde(default, skip_serializing_if = "Compatibility::is_standard")]
    pub compatibility: Compatibility,
    /// Set if the data files belong to a table. Since version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TablePin>,
    /// Set if `logferry convert` made this run. Since version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub converted: Option<ConversionOrigin>,
    /// True if this is the placeholder of a lost run, whose offsets are unknown. Since version 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub given_up: bool,
    /// Set if this run is a retry: the files that it supersedes, in the order of its tasks. An acknowledgement has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<Vec<SupersededFile>>,
    /// The open alert of this run and earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<Alert>,
    /// The sums behind that alert, if the job has `drift.alert`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drift: Option<Drift>,
    /// Set if the job has `[current]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentRun>,
    /// Set if the manifests of old runs move into packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packing: Option<Packing>,
    /// The rewrites up to this run, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[doc(hidden)]
    pub rewrites: Vec<ColumnRewrite>,
    /// True if `logferry fix` has replaced the run's data files, and this manifest with them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rewritten: bool,
    /// True if the job of this run or of an earlier one has `[export]`. Older releases, which would ignore the export, refuse it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exported: bool,
}

impl Manifest {
    /// Returns the manifest of a run by this build that has no predecessor, partitions or files.
    #[must_use]
    pub fn new(run: RunRef, schema: TableSchema, grouping: Grouping) -> Self {
        Self {
            number: run.number,
            uuid: run.uuid,
            previous: None,
            job: String::new(),
            build: BUILD.to_owned(),
            planned_at_ms: 0,
            schema,
            grouping,
            partitions: Vec::new(),
            ranges: Vec::new(),
            cluster_id: String::new(),
            files: Vec::new(),
            accepted_gaps: Vec::new(),
            left_out: Vec::new(),
            unknown_fields: 0,
            event_time_from: Vec::new(),
            partial: false,
            complete_hours: Vec::new(),
            complete_before_ms: None,
            untaken: Untaken::default(),
            rewind: None,
            file_format: FileFormat::Parquet,
            compatibility: Compatibility::Standard,
            table: None,
            converted: None,
            given_up: false,
            retry: None,
            alert: None,
            drift: None,
            current: None,
            packing: None,
            rewrites: Vec::new(),
            rewritten: false,
            exported: false,
        }
    }

    /// Returns the manifest of a run without data that has this run's columns, file format and table.
    #[must_use]
    pub fn without_data(&self, run: RunRef) -> Self {
        Self {
            cluster_id: self.cluster_id.clone(),
            file_format: self.file_format,
            compatibility: self.compatibility,
            table: self.table.clone(),
            packing: self.packing,
            rewrites: self.rewrites.clone(),
            exported: self.exported,
            ..Self::new(run, self.schema.clone(), self.grouping.clone())
        }
    }

    /// Returns the manifest of the next run, if that has no data and changes nothing.
    #[must_use]
    pub fn successor(&self, uuid: Uuid) -> Self {
        Self {
            previous: Some(self.run_ref()),
            partitions: self
                .partitions
                .iter()
                .map(PartitionState::unmoved)
                .collect(),
            complete_before_ms: self.complete_before_ms,
            alert: self.alert,
            drift: self.drift.clone(),
            ..self.without_data(RunRef {
                number: self.number.next(),
                uuid,
            })
        }
    }

    /// Returns true if this run has exceeded the limits of the alert.
    #[must_use]
    pub fn raises_alert(&self) -> bool {
        self.alert
            .is_some_and(|alert| alert.last_run == self.number)
    }

    /// Returns the reference that other documents use for this run.
    #[must_use]
    pub const fn run_ref(&self) -> RunRef {
        RunRef {
            number: self.number,
            uuid: self.uuid,
        }
    }

    /// Returns true if this run pins the columns and grouping for later runs. Rewinding all runs unpins them.
    #[must_use]
    pub fn pins(&self) -> bool {
        self.rewind
            .as_ref()
            .is_none_or(|rewind| rewind.to > RunNumber(0))
    }

    /// Returns true for a path below the run whose fate a table decides.
    #[doc(hidden)]
    pub fn is_of_table(&self, path: &str) -> bool {
        self.table.is_some() && path.split('/').next() == Some(TABLE)
    }

    /// The files of rows, as they were published.
    #[doc(hidden)]
    pub fn data_files(&self) -> impl Iterator<Item = &PublishedFile> {
        self.files.iter().filter(|file| file.kind == FileKind::Data)
    }

    /// The format of the files of one kind.
    #[must_use]
    pub const fn format_of(&self, kind: FileKind) -> FileFormat {
        match kind {
            FileKind::Data => self.file_format,
            FileKind::Rejected => FileFormat::Parquet,
        }
    }

    /// The Arrow schema of the files of one kind.
    #[must_use]
    pub fn file_schema(&self, kind: FileKind) -> SchemaRef {
        match (kind, &self.table) {
            (FileKind::Rejected, _) => rejected_schema(),
            (FileKind::Data, Some(table)) => {
                table.owner.file_schema(&self.schema, &table.field_ids)
            }
            (FileKind::Data, None) => self.schema.to_arrow(),
        }
    }

    /// The state of one partition.
    #[must_use]
    pub fn partition(&self, key: &PartitionKey) -> Option<&PartitionState> {
        self.partitions.iter().find(|state| state.key == *key)
    }

    /// Returns this manifest's position for the partition of `state`, a position of an earlier or later `run`.
    ///
    /// A move between clusters or a rename replaces one key by another. Without topic ids, only a single move can be
    /// traced.
    #[must_use]
    pub fn counterpart(&self, state: &PartitionState, run: &Self) -> Option<&PartitionState> {
        let same_key = self.partition(&state.key);
        let by_id = || {
            self.partitions
                .iter()
                .find(|other| other.is_same_partition(state))
        };
        if let Some(same) = same_key {
            if same.topic_id == state.topic_id {
                return same_key;
            }
            // The topic was recreated, unless it took over the name of a renamed one.
            let was_renamed = run
                .partitions
                .iter()
                .any(|other| other.key != same.key && other.is_same_partition(same));
            return by_id().or_else(|| same_key.filter(|_| !was_renamed));
        }
        by_id().or_else(|| {
            match (
                &self.same_partition_absent_from(run, &state.key)[..],
                &run.same_partition_absent_from(self, &state.key)[..],
            ) {
                ([only], [_]) => Some(*only),
                _ => None,
            }
        })
    }

    /// Returns the positions with the topic and partition of `key` that `other` has neither by key nor by id.
    fn same_partition_absent_from(&self, other: &Self, key: &PartitionKey) -> Vec<&PartitionState> {
        let states = self.partitions.iter();
        states
            .filter(|state| state.key.partition == key.partition && state.key.topic == key.topic)
            .filter(|state| other.partition(&state.key).is_none())
            .filter(|state| {
                !other
                    .partitions
                    .iter()
                    .any(|one| one.is_same_partition(state))
            })
            .collect()
    }

    /// Returns the offsets that the operator skipped in this run, sorted.
    #[must_use]
    pub fn skips(&self) -> Vec<Skip> {
        let names = self.untaken.names(Kind::SkippedOffsets);
        let mut skips: Vec<Skip> = names.filter_map(|(name, _)| name.parse().ok()).collect();
        skips.sort();
        skips
    }

    /// Sum over the ranges that this run has loaded or retried.
    #[must_use]
    pub fn counts(&self) -> OffsetCounts {
        sum_counts(
            self.ranges.iter().map(|range| &range.counts),
            self.superseded(),
        )
    }
}

pub(crate) fn sum_counts<'a>(
    loaded: impl Iterator<Item = &'a OffsetCounts>,
    superseded: &'a [SupersededFile],
) -> OffsetCounts {
    let retried = superseded.iter().flat_map(|file| &file.ranges);
    loaded.chain(retried.map(|range| &range.span.counts)).sum()
}
