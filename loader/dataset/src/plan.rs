//! The plan of a run. It fixes everything that the output depends on: ranges, tasks, columns, grouping, policies and
//! the plan time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use broker_protocol::ids::{TopicId, TopicName};
use loader_rows::columns::TableSchema;
use loader_rows::decode::{Leniency, RecordPart, ValueFormat};
use loader_rows::encode::avro::AvroSettings;
use loader_rows::encode::parquet::ParquetSettings;
use loader_rows::partitioner::Grouping;
use loader_rows::transform::{RecordPolicy, TransformSettings};
use loader_rows::untaken::Kind;
use serde::{Deserialize, Serialize};

use crate::envelope::{self, Document, Feature};
use crate::layout::RunNumber;
use crate::manifest::{
    AcceptedGap, BUILD, CompleteHour, DriftRules, LeftOut, Manifest, OriginalTopic, PartitionKey,
    PartitionState, PlannedCurrent, QuarantineConfig, RunRef, TablePin,
};
use crate::skip::Skip;

/// The plan of one run, stored as `plan.json` in the run's staging directory.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Plan {
    /// The newest run when the plan was made.
    pub base: Option<RunRef>,
    /// Name of the job.
    pub job: String,
    /// Checksum of everything in the job file that shapes the output.
    pub fingerprint: String,
    /// Build that made the plan; only the same build resumes it.
    pub build: String,
    /// Plan time, milliseconds since the epoch. The output depends on no other clock reading.
    pub planned_at_ms: i64,
    /// The source cluster.
    pub source: PlannedSource,
    /// Columns of the output.
    pub schema: TableSchema,
    /// Directories of the output.
    pub grouping: Grouping,
    /// The policy for tombstones and bad records.
    pub policy: RecordPolicy,
    /// The Parquet options.
    pub parquet: ParquetSettings,
    /// The limits of the run.
    pub limits: PlannedLimits,
    /// Every partition of this run, sorted by topic and partition; `start == end` for one that was
    /// only seen for the first time.
    pub partitions: Vec<PlannedPartition>,
    /// The work, by task number.
    pub tasks: Vec<Task>,
    /// Gaps that the operator accepted.
    pub accepted_gaps: Vec<AcceptedGap>,
    /// Partitions that could not be planned.
    pub left_out: Vec<LeftOut>,
    /// Hours that become complete with this run, if all of it is published.
    pub complete_hours: Vec<CompleteHour>,
    /// Boundary of the claims after this run.
    pub complete_before_ms: Option<i64>,
    /// Inferred columns that pass values they cannot hold to the rest column. Since version 2.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guessed_columns: BTreeSet<String>,
    /// Offsets that are not read, sorted. Since version 2.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skips: Vec<Skip>,
    /// The format of the records. Since version 3.
    #[serde(default, skip_serializing_if = "ValueFormat::is_json")]
    pub format: ValueFormat,
    /// Set if the data files are Avro instead of Parquet. Since version 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub avro_files: Option<AvroSettings>,
    /// The value of the column `_cluster`, by topic. Since version 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clusters: BTreeMap<String, String>,
    /// The format of the keys, if they are decoded. Since version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_format: Option<ValueFormat>,
    /// The place from which a task reads the secret for masking. It is opaque to this crate. Since version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mask_secret: Option<serde_json::Value>,
    /// Set if the data files belong to a table. Since version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub table: Option<TablePin>,
    /// The limits beyond which the run raises an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<QuarantineConfig>,
    /// Set if sums over runs decide the alert instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drift: Option<DriftRules>,
    /// See [`TransformSettings::leniency`].
    #[serde(default, skip_serializing_if = "Leniency::is_strict")]
    pub leniency: Leniency,
    /// See [`TransformSettings::keeps_bad_times`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_bad_times: bool,
    /// The [`PartitionState::copy_of`] of each topic that is a copy.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, OriginalTopic>,
    /// Set if the job has `[current]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<PlannedCurrent>,
    /// True if the job has `[export]`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exported: bool,
}

impl Document for Plan {
    const FORMAT: &'static str = "logferry-plan";
    const VERSION: u32 = 6;

    fn features() -> Vec<Feature<Self>> {
        vec![
            ("data-in-location", Self::writes_in_place),
            ("owner-rules", |plan| {
                plan.table.as_ref().is_some_and(|pin| !pin.owner.is_empty())
            }),
            ("quarantine", |plan| plan.quarantine.is_some()),
            ("drift", |plan| {
                plan.drift.is_some()
                    || !plan.leniency.is_strict()
                    || plan.limits.max_untaken.contains_key(&Kind::EmptyFields)
            }),
            ("bad-times", |plan| plan.keeps_bad_times),
            ("column-aliases", |plan| plan.schema.has_column_aliases()),
            ("source-table", |plan| plan.schema.source_table.is_some()),
            ("connect-types", |plan| plan.schema.connect_types),
            ("unopened-values", |plan| {
                plan.limits.max_untaken.contains_key(&Kind::UnopenedValues)
            }),
            ("contradicted-keys", |plan| {
                plan.limits
                    .max_untaken
                    .contains_key(&Kind::ContradictedKeys)
            }),
            ("unavailable-values", |plan| {
                plan.limits
                    .max_untaken
                    .contains_key(&Kind::UnavailableValues)
            }),
            ("current", |plan| {
                plan.current.is_some() || plan.schema.operation
            }),
            ("export", |plan| plan.exported),
            ("scalar-keys", |plan| {
                matches!(plan.key_format, Some(ValueFormat::Scalar(_)))
            }),
            ("copies", |plan| !plan.copies.is_empty()),
            ("bloom-filters", |plan| {
                !plan.parquet.bloom_filters.is_empty()
            }),
        ]
    }

    fn version(&self) -> u32 {
        let fits_version_4 = matches!(
            self.format,
            ValueFormat::Json | ValueFormat::Avro { .. } | ValueFormat::Text | ValueFormat::Raw
        );
        let own = if self.table.is_some() {
            6
        } else if !fits_version_4 || self.key_format.is_some() {
            5
        } else if !self.source.writer_subjects.is_empty()
            || !self.source.original_names.is_empty()
            || self.partitions.iter().any(PlannedPartition::is_renamed)
            || !self.parquet.compatibility.is_standard()
        {
            4
        } else if !self.format.is_json() || self.avro_files.is_some() {
            3
        } else if self.guessed_columns.is_empty()
            && self.skips.is_empty()
            && self.limits.max_untaken.is_empty()
        {
            1
        } else {
            2
        };
        own.max(envelope::version_for(&self.schema, &self.grouping))
    }
}

/// The settings with which a task connects to the source. The security settings are opaque to this crate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedSource {
    /// Bootstrap brokers.
    pub brokers: Vec<String>,
    /// The TLS settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<serde_json::Value>,
    /// The user name and the location of the password. The password itself is never stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl: Option<serde_json::Value>,
    /// Cluster id. A task that reaches a different cluster fails.
    pub cluster_id: String,
    /// The isolation level.
    pub isolation: Isolation,
    /// The maximum size of a record batch.
    pub max_batch_bytes: u64,
    /// Request timeout in milliseconds.
    pub request_timeout_ms: i64,
    /// Retry deadline in milliseconds.
    pub retry_deadline_ms: i64,
    /// The source of schemas, without its password. Since version 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub registry: Option<serde_json::Value>,
    /// The subjects that schema ids are looked up under; `{topic}` is the record's topic. Empty means `{topic}-value`.
    /// Since version 4.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub writer_subjects: Vec<String>,
    /// The names that renamed copies have for their producers, which their subjects go by. Since version 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub original_names: BTreeMap<String, String>,
}

/// The isolation level of a load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// Only records of committed transactions, up to the last stable offset.
    #[default]
    ReadCommitted,
    /// Everything up to the high watermark.
    ReadUncommitted,
}

/// The limits that a run must meet to be published.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedLimits {
    /// The maximum number of directories a task may write to.
    pub max_groups: usize,
    /// The maximum number of rejected records.
    pub max_rejected: Option<u64>,
    /// The maximum percentage of rejected records.
    pub max_rejected_percent: f64,
    /// The maximum count for each kind of untaken data. Since version 2.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub max_untaken: BTreeMap<Kind, u64>,
}

/// One partition in a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PlannedPartition {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Topic id.
    #[serde(with = "crate::serde_text::option")]
    pub topic_id: Option<TopicId>,
    /// Partition.
    pub partition: i32,
    /// The dataset's previous position; `None` for a new partition.
    pub previous: Option<PreviousPosition>,
    /// First offset to load.
    pub start: i64,
    /// Exclusive end.
    pub end: i64,
    /// Leader epoch at the end when planned; −1 when unknown.
    pub leader_epoch: i32,
    /// True if offsets may lack records (compaction).
    pub holes_allowed: bool,
}

impl PlannedPartition {
    /// Returns the plan for a partition that is new to the dataset, in a log without topic id, epochs or holes.
    #[must_use]
    pub const fn new(topic: TopicName, partition: i32, offsets: Range<i64>) -> Self {
        Self {
            topic,
            topic_id: None,
            partition,
            previous: None,
            start: offsets.start,
            end: offsets.end,
            leader_epoch: -1,
            holes_allowed: false,
        }
    }

    /// Makes the partition continue a position, which may be in another cluster or under another name.
    pub fn continue_from(&mut self, state: &PartitionState) {
        let topic = Some(state.key.topic.clone()).filter(|topic| *topic != self.topic);
        self.previous = Some(PreviousPosition {
            topic,
            ..state.into()
        });
    }

    /// Returns the key of the position that the partition continues.
    #[must_use]
    pub fn previous_key(&self) -> Option<PartitionKey> {
        let previous = self.previous.as_ref()?;
        Some(PartitionKey {
            cluster_id: previous.cluster_id.clone(),
            topic: previous.topic.as_ref().unwrap_or(&self.topic).clone(),
            partition: self.partition,
        })
    }

    /// Returns true if the dataset knows the partition under another topic name.
    #[must_use]
    pub fn is_renamed(&self) -> bool {
        self.previous
            .as_ref()
            .is_some_and(|previous| previous.topic.is_some())
    }
}

/// The position a plan starts from; publishing requires that it still holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PreviousPosition {
    /// The cluster that the position belongs to. It differs from the source after a confirmed move.
    pub cluster_id: String,
    /// The topic's name in that position, if it was another. Since version 4.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        with = "crate::serde_text::option"
    )]
    pub topic: Option<TopicName>,
    /// Topic id recorded with it.
    #[serde(with = "crate::serde_text::option")]
    pub topic_id: Option<TopicId>,
    /// End of the newest run.
    pub end: i64,
}

impl From<&PartitionState> for PreviousPosition {
    fn from(state: &PartitionState) -> Self {
        Self {
            cluster_id: state.key.cluster_id.clone(),
            topic: None,
            topic_id: state.topic_id,
            end: state.end,
        }
    }
}

/// An atomic unit of work that can run anywhere, any number of times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// Number of the task in its plan.
    pub task: u32,
    /// Ranges, read one after the other.
    pub ranges: Vec<TaskRange>,
}

/// Offsets `[start, end)` of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskRange {
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
    /// First offset.
    pub start: i64,
    /// Exclusive end.
    pub end: i64,
    /// True if offsets may lack records.
    pub holes_allowed: bool,
}

impl Plan {
    /// Returns a plan by this build that has no base run, partitions or columns.
    #[must_use]
    pub fn new(job: &str, source: PlannedSource, planned_at_ms: i64) -> Self {
        Self {
            base: None,
            job: job.to_owned(),
            fingerprint: String::new(),
            build: BUILD.to_owned(),
            planned_at_ms,
            source,
            schema: TableSchema::default(),
            grouping: Grouping::default(),
            policy: RecordPolicy::default(),
            parquet: ParquetSettings::default(),
            limits: PlannedLimits::default(),
            partitions: Vec::new(),
            tasks: Vec::new(),
            accepted_gaps: Vec::new(),
            left_out: Vec::new(),
            complete_hours: Vec::new(),
            complete_before_ms: None,
            guessed_columns: BTreeSet::new(),
            skips: Vec::new(),
            format: ValueFormat::Json,
            avro_files: None,
            clusters: BTreeMap::new(),
            key_format: None,
            mask_secret: None,
            table: None,
            quarantine: None,
            drift: None,
            leniency: Leniency::default(),
            keeps_bad_times: false,
            copies: BTreeMap::new(),
            current: None,
            exported: false,
        }
    }

    /// Returns the settings for converting records to rows.
    #[must_use]
    pub fn transform_settings(&self) -> TransformSettings {
        let mut settings = TransformSettings::new(
            self.schema.clone(),
            self.grouping.clone(),
            self.planned_at_ms,
        );
        (settings.policy, settings.keeps_bad_times) = (self.policy, self.keeps_bad_times);
        settings.leniency = self.leniency;
        settings.row_key = self.current.clone().unwrap_or_default().key;
        settings.clusters.clone_from(&self.clusters);
        settings.key_format.clone_from(&self.key_format);
        settings.owner = self
            .table
            .as_ref()
            .map(|table| table.owner.clone())
            .unwrap_or_default();
        settings.field_ids = self.table.as_ref().map(|table| table.field_ids.clone());
        settings
    }

    /// Returns true if tasks write data files at their final paths. These have the run's number, so the plan cannot rebase.
    #[must_use]
    pub fn writes_in_place(&self) -> bool {
        self.table.as_ref().is_some_and(|pin| pin.data.is_some())
    }

    /// The number of the run, unless it rebases.
    #[must_use]
    pub fn number(&self) -> RunNumber {
        self.base.map_or(RunNumber(1), |base| base.number.next())
    }

    /// Returns the format of one part of the records.
    #[must_use]
    pub fn format_of(&self, part: RecordPart) -> &ValueFormat {
        let of_keys = self.key_format.as_ref().filter(|_| part == RecordPart::Key);
        of_keys.unwrap_or(&self.format)
    }

    /// The key of a partition of this plan's cluster.
    #[must_use]
    pub fn key(&self, topic: &TopicName, partition: i32) -> PartitionKey {
        PartitionKey {
            cluster_id: self.source.cluster_id.clone(),
            topic: topic.clone(),
            partition,
        }
    }

    /// Returns true if there is anything to publish: an end moves, a partition is new, renamed or in another cluster, a
    /// gap was accepted or an hour becomes complete.
    #[must_use]
    pub fn is_worth_publishing(&self) -> bool {
        let keeps_key = |partition: &PlannedPartition| {
            let previous = partition.previous.as_ref();
            previous.is_some_and(|previous| previous.cluster_id == self.source.cluster_id)
                && !partition.is_renamed()
        };
        !self.tasks.is_empty()
            || !self.accepted_gaps.is_empty()
            || !self.complete_hours.is_empty()
            || self.current.iter().any(|current| current.is_awaited)
            || !self.partitions.iter().all(keeps_key)
    }

    /// Returns true if this plan accepts a gap in the partition, whatever its cluster.
    #[must_use]
    pub fn has_gap(&self, key: &PartitionKey) -> bool {
        let mut gaps = self.accepted_gaps.iter();
        gaps.any(|gap| gap.topic == key.topic && gap.partition == key.partition)
    }

    /// Number of offsets in all ranges.
    #[must_use]
    pub fn offsets(&self) -> u64 {
        self.partitions
            .iter()
            .map(|p| (p.end - p.start).unsigned_abs())
            .sum()
    }

    /// Returns true if the source still matches this plan: a plan made `now` would start at the same offsets,
    /// in the same logs, and reach at least as far (I6). A leader change counts as a mismatch, because the
    /// log may have been truncated.
    #[must_use]
    pub fn still_fits(&self, now: &Self) -> bool {
        let table_of = |plan: &Self| plan.table.as_ref().map(|table| table.uuid);
        self.accepted_gaps == now.accepted_gaps
            && table_of(self) == table_of(now)
            && self.skips == now.skips
            && self.partitions.iter().all(|planned| {
                now.partitions.iter().any(|found| {
                    (&found.topic, found.partition) == (&planned.topic, planned.partition)
                        && (found.topic_id, found.start) == (planned.topic_id, planned.start)
                        && found.leader_epoch == planned.leader_epoch
                        && found.end >= planned.end
                })
            })
    }

    /// Returns true if the stored rows have got other columns since this plan was made.
    pub(crate) fn precedes_rewrite(&self, newest: &Manifest) -> bool {
        newest.has_rewrite_after(self.base.map_or(RunNumber(0), |base| base.number))
    }

    /// Checks that this plan continues `newest`: all of its start positions are unchanged (I1, I4).
    ///
    /// # Errors
    /// Returns the first partition that has moved, with both offsets.
    pub fn continues(&self, newest: Option<&Manifest>) -> Result<(), Moved> {
        if newest.is_some_and(|run| run.kind().is_rewind() && Some(run.run_ref()) != self.base) {
            return Err(Moved::Rewound);
        }
        // A plan that moves nothing would fit its own published run, and be published twice.
        let moves = self.partitions.iter().any(|p| {
            p.previous
                .as_ref()
                .is_none_or(|before| before.end != p.start || p.start != p.end)
        });
        if !moves && newest.map(Manifest::run_ref) != self.base {
            return Err(Moved::Claims);
        }
        let renamed = self.partitions.iter().filter(|p| p.is_renamed());
        let vacated: BTreeSet<_> = renamed.filter_map(PlannedPartition::previous_key).collect();
        for planned in &self.partitions {
            let key = planned
                .previous_key()
                .unwrap_or_else(|| self.key(&planned.topic, planned.partition));
            let state = newest.and_then(|manifest| manifest.partition(&key));
            let stands = match (&planned.previous, state) {
                (None, None) => true,
                (Some(previous), Some(state)) => {
                    state.end == previous.end && state.topic_id == previous.topic_id
                }
                (None, Some(_)) => vacated.contains(&key),
                (Some(_), None) => false,
            };
            if !stands {
                return Err(Moved::Partition {
                    topic: planned.topic.clone(),
                    partition: planned.partition,
                    planned: planned.previous.as_ref().map(|p| p.end),
                    found: state.map(|s| s.end),
                });
            }
        }
        Ok(())
    }
}

/// A change to the dataset since a plan was made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Moved {
    /// A partition's position.
    #[error(
        "{topic}-{partition} was at {} when this run was planned and is now at {}",
        offset(*planned),
        offset(*found)
    )]
    Partition {
        /// Topic.
        topic: TopicName,
        /// Partition.
        partition: i32,
        /// Position when planned.
        planned: Option<i64>,
        /// Position in the newest manifest.
        found: Option<i64>,
    },
    /// The plan only claimed hours, and another run was published meanwhile.
    #[error("this run claims complete hours, and another run was published after it was planned")]
    Claims,
    /// The newest run is a rewind that the plan does not know.
    #[error("the dataset was rewound after this run was planned")]
    Rewound,
}

fn offset(at: Option<i64>) -> String {
    at.map_or_else(|| "no offset".to_owned(), |at| format!("offset {at}"))
}
