//! The offsets of rewound runs, which identify the rows that another writer has rewritten.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use arrow_schema::SchemaRef;
use loader_dataset::DatasetLocation;
use loader_dataset::data_file::Coordinates;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, LoadedRange, Manifest, PartitionState};
use roaring::RoaringTreemap;

use super::runs::RewoundRuns;
use crate::error::Error;

/// The partitions that a message names.
const MAX_NAMED: usize = 16;

#[derive(Debug, Default)]
pub(super) struct RewoundOffsets {
    /// The ranges of the runs, by topic.
    ranges: BTreeMap<String, Vec<(i32, Range<i64>)>>,
    /// The offsets that retries among them have recovered, by topic and partition.
    recovered: BTreeMap<String, BTreeMap<i32, RecoveredOffsets>>,
    /// The positions after the rewind, if it takes back a lost run, which may have loaded all offsets from there on.
    positions_after: Option<BTreeMap<String, BTreeMap<i32, i64>>>,
    /// The columns with the offsets; `None` without runs.
    columns: Option<SchemaRef>,
    /// The reason that offsets do not identify the rows, if a run shows one.
    ambiguity: Option<&'static str>,
}

#[derive(Debug, Default)]
struct RecoveredOffsets {
    offsets: RoaringTreemap,
    /// Their number by the run that had rejected them, which has no rows for them.
    origins: BTreeMap<RunNumber, u64>,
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
        for file in run.superseded() {
            self.add_columns(run);
            for range in &file.ranges {
                let of_topic = self
                    .recovered
                    .entry(range.span.topic.to_string())
                    .or_default();
                let known = of_topic.entry(range.span.partition).or_default();
                known.offsets |= &range.recovered.bits;
                *known.origins.entry(file.origin.run.number).or_default() +=
                    range.recovered.bits.len();
            }
        }
        for range in run.ranges.iter().filter(|range| range.start < range.end) {
            self.add_columns(run);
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
        let mut positions = self.positions_after.take().unwrap_or_default();
        for &PartitionState { ref key, end, .. } in &rewind.partitions {
            let of_topic = positions.entry(key.topic.to_string()).or_default();
            let least = of_topic.entry(key.partition).or_insert(end);
            *least = end.min(*least);
        }
        self.positions_after = Some(positions);
    }

    pub(super) fn contains(&self, topic: &str, partition: i32, offset: i64) -> bool {
        self.overlaps(topic, partition, &(offset..offset.saturating_add(1)))
            || self
                .recovered_in(topic, partition)
                .is_some_and(|known| known.offsets.contains(offset.cast_unsigned()))
    }

    fn recovered_in(&self, topic: &str, partition: i32) -> Option<&RecoveredOffsets> {
        self.recovered.get(topic)?.get(&partition)
    }

    /// Returns true if a run may have a row for one of the recovered offsets.
    fn shares_recovered(&self, run: &Manifest) -> bool {
        let known = |range: &LoadedRange| self.recovered_in(range.topic.as_str(), range.partition);
        let has_others = |range: &LoadedRange| {
            known(range).is_some_and(|known| {
                let inside = known
                    .offsets
                    .range_cardinality(range.start.cast_unsigned()..range.end.cast_unsigned());
                inside > known.origins.get(&run.number).copied().unwrap_or(0)
            })
        };
        let mut retried = run.superseded().iter().flat_map(|file| &file.ranges);
        run.ranges.iter().any(has_others)
            || retried.any(|range| {
                known(&range.span)
                    .is_some_and(|known| !known.offsets.is_disjoint(&range.recovered.bits))
            })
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

    /// Returns the reason that a row with one of these offsets may belong to a run that stays, if there is one.
    pub(super) async fn ambiguity(
        &self,
        place: &DatasetLocation,
        rewound: &RewoundRuns,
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
            if rewound.contains(run.number) || state != RunState::Published {
                continue;
            }
            let name = run.number.directory();
            if run.kind().is_lost() && rewound.has_run_before(run.number) {
                return Ok(Some(format!(
                    "the lost {name} may have loaded the same offsets again"
                )));
            }
            if shares_offsets(&run) || self.shares_recovered(&run) {
                return Ok(Some(format!(
                    "{name} has rows with the same offsets, loaded again or from another cluster or log"
                )));
            }
        }
        Ok(None)
    }
}

impl fmt::Display for RewoundOffsets {
    /// Names the first offset of each partition. The runs have loaded consecutive ranges from there.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut firsts = BTreeMap::new();
        for (topic, ends) in self.positions_after.iter().flatten() {
            firsts.extend(ends.iter().map(|(number, end)| ((topic, *number), *end)));
        }
        for (topic, ranges) in &self.ranges {
            for (partition, range) in ranges {
                let first = firsts.entry((topic, *partition)).or_insert(range.start);
                *first = range.start.min(*first);
            }
        }
        let named: Vec<_> = (firsts.iter().take(MAX_NAMED))
            .map(|((topic, partition), first)| format!("{topic}-{partition}@{first}"))
            .collect();
        if !self.recovered.is_empty() {
            f.write_str("the offsets in the `_rejected` files that the retry superseded")?;
            if firsts.is_empty() {
                return Ok(());
            }
            f.write_str(", and ")?;
        }
        match firsts.len() {
            0 => write!(f, "any offset"),
            1..=MAX_NAMED => write!(f, "the offsets from {}", named.join(", ")),
            all => write!(
                f,
                "the offsets from {} and in {} more partitions",
                named.join(", "),
                all - MAX_NAMED
            ),
        }
    }
}
