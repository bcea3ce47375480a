//! The report of a task attempt, stored in the attempt's directory.

use std::collections::BTreeMap;

use broker_protocol::ids::TopicName;
use broker_protocol::record::{ContentHash, RecordFingerprint};
use loader_rows::field_counts::FieldCounts;
use loader_rows::untaken::{Kind, Untaken};
use serde::{Deserialize, Serialize};

use crate::envelope::{Document, Feature};
use crate::manifest::{LoadedRange, PublishedFile};
use crate::plan::{Task, TaskRange};

/// Name of the report inside an attempt's directory.
pub const REPORT: &str = "attempt.json";

/// Written last by an attempt, before its one rename to `done`. The same task gives the same report.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AttemptReport {
    /// Number of the task.
    pub task: u32,
    /// Its ranges with their offset counts.
    pub ranges: Vec<LoadedRange>,
    /// The files, by the name they have in the attempt's directory.
    pub files: BTreeMap<String, PublishedFile>,
    /// The first few rejected records, as text with coordinates and reason.
    pub rejected_samples: Vec<String>,
    /// The number of record fields without a column.
    pub unknown_fields: u64,
    /// Row counts per event time source, in the job's order, then rows without a time.
    pub event_time_from: Vec<u64>,
    /// The untaken data. Since version 2.
    #[serde(default, skip_serializing_if = "Untaken::is_empty")]
    pub untaken: Untaken,
    /// The evidence of drift, if the plan judges it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<FieldCounts>,
    /// The last data record of each range that has one, by partition. A task reads one topic. Since version 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_records: BTreeMap<i32, RecordFingerprint>,
    /// The same for the markers of aborted transactions. Since version 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_aborts: BTreeMap<i32, RecordFingerprint>,
    /// A hash of the key and value of each of the `last_records`.  Since 0.10.0; only the build of a plan reads its reports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub last_contents: BTreeMap<i32, ContentHash>,
    /// The first data record of each leader epoch in a range, by partition and epoch. Since version 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub epoch_starts: BTreeMap<i32, BTreeMap<i32, RecordFingerprint>>,
}

impl AttemptReport {
    /// Returns true if the task has read `topic`.
    #[must_use]
    pub fn has_read(&self, topic: &TopicName) -> bool {
        self.ranges
            .first()
            .is_some_and(|range| range.topic == *topic)
    }

    /// Returns true if it reports on exactly the ranges of `task`.
    #[must_use]
    pub fn is_of(&self, task: &Task) -> bool {
        let same = |read: &LoadedRange, planned: &TaskRange| {
            (&read.topic, read.partition, read.start, read.end)
                == (
                    &planned.topic,
                    planned.partition,
                    planned.start,
                    planned.end,
                )
        };
        self.task == task.task
            && self.ranges.len() == task.ranges.len()
            && self
                .ranges
                .iter()
                .zip(&task.ranges)
                .all(|(read, planned)| same(read, planned))
    }
}

impl Document for AttemptReport {
    const FORMAT: &'static str = "logferry-attempt";
    const VERSION: u32 = 4;

    fn features() -> Vec<Feature<Self>> {
        vec![
            ("drift", |report| {
                report.fields.is_some() || report.untaken.total(Kind::EmptyFields) > 0
            }),
            ("field-history", |report| {
                report.fields.as_ref().is_some_and(|fields| {
                    !fields.without_offset.is_empty() || !fields.sole_spellings.is_empty()
                })
            }),
            ("unopened-values", |report| {
                report.untaken.total(Kind::UnopenedValues) > 0
            }),
            ("contradicted-keys", |report| {
                report.untaken.total(Kind::ContradictedKeys) > 0
            }),
            ("unavailable-values", |report| {
                report.untaken.total(Kind::UnavailableValues) > 0
            }),
        ]
    }

    fn version(&self) -> u32 {
        let has_filtered = self.ranges.iter().any(|range| range.counts.filtered > 0);
        if has_filtered || self.untaken.total(Kind::RoundedTimes) > 0 {
            4
        } else if !self.last_records.is_empty() || !self.last_aborts.is_empty() {
            3
        } else if self.untaken.is_empty() {
            1
        } else {
            2
        }
    }
}
