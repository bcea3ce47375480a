//! The offsets of rewound runs, which identify the rows that another writer has rewritten.

use std::collections::BTreeMap;
use std::ops::Range;

use arrow_schema::SchemaRef;
use loader_dataset::DatasetLocation;
use loader_dataset::data_file::Coordinates;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PartitionState};

use crate::error::Error;

#[derive(Debug, Default)]
pub(super) struct RewoundOffsets {
    /// The ranges of the runs, by topic.
    ranges: BTreeMap<String, Vec<(i32, Range<i64>)>>,
    /// The positions after the rewind, if it takes back a lost run, which may have loaded all offsets from there on.
    positions_after: Option<BTreeMap<String, BTreeMap<i32, i64>>>,
    /// The columns with the offsets; `None` without runs.
    columns: Option<SchemaRef>,
    /// The reason that offsets do not identify the rows, if a run shows one.
    ambiguity: Option<&'static str>,
}

impl RewoundOffsets {
    pub(super) const fn columns(&self) -> Option<&SchemaRef> {
        self.columns.as_ref()
    }

    fn add_columns(&mut self, run: &Manifest) {
        self.columns = Some(Coordinates::columns(run, FileKind::Data));
        if !run.schema.coordinates {
            self.ambiguity = Some("the table has no coordinate columns");
        }
    }

    pub(super) fn add_run(&mut self, run: &Manifest) {
        self.add_columns(run);
        for range in &run.ranges {
            let of_topic = self.ranges.entry(range.topic.to_string()).or_default();
            of_topic.push((range.partition, range.start..range.end));
        }
    }

    /// Adds a run whose ranges are unknown.
    pub(super) fn add_lost_run(&mut self, rewind: &Manifest, may_repeat_offsets: bool) {
        self.add_columns(rewind);
        if may_repeat_offsets {
            self.ambiguity =
                Some("a lost run may have the offsets of older runs, from another cluster or log");
        }
        let positions = self.positions_after.insert(BTreeMap::new());
        for PartitionState { key, end, .. } in &rewind.partitions {
            let of_topic = positions.entry(key.topic.to_string()).or_default();
            let least = of_topic.entry(key.partition).or_insert(*end);
            *least = (*least).min(*end);
        }
    }

    pub(super) fn contains(&self, topic: &str, partition: i32, offset: i64) -> bool {
        self.overlaps(topic, partition, &(offset..offset.saturating_add(1)))
    }

    fn overlaps(&self, topic: &str, partition: i32, offsets: &Range<i64>) -> bool {
        let is_after_position = self.positions_after.as_ref().is_some_and(|positions| {
            let position = positions.get(topic).and_then(|ends| ends.get(&partition));
            position.is_none_or(|position| *position < offsets.end)
        });
        let mut ranges = self.ranges.get(topic).into_iter().flatten();
        is_after_position
            || ranges.any(|(number, range)| {
                *number == partition && range.start < offsets.end && offsets.start < range.end
            })
    }

    /// Checks that the offsets separate the rewound rows from the rows of the runs up to `target`. Returns the obstacle, if any.
    pub(super) async fn ambiguity(
        &self,
        place: &DatasetLocation,
        target: RunNumber,
    ) -> Result<Option<String>, Error> {
        if self.columns.is_none() || self.ambiguity.is_some() {
            return Ok(self.ambiguity.map(str::to_owned));
        }
        let shares_offsets = |run: &Manifest| {
            run.ranges.iter().any(|range| {
                self.overlaps(
                    range.topic.as_str(),
                    range.partition,
                    &(range.start..range.end),
                )
            })
        };
        let mut runs = Runs::remaining(place).await?;
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            if run.number <= target && state == RunState::Published && shares_offsets(&run) {
                return Ok(Some(format!(
                    "{} has rows with the same offsets, from another cluster or log",
                    run.number.directory()
                )));
            }
        }
        Ok(None)
    }
}
