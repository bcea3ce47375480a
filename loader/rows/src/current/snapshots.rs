//! The snapshots among Debezium's events. An incremental one marks neither its start nor its end, and is none of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::shards::{EventPlace, Shards};
use super::{EventHeaders, EventOrigin, READ};
use crate::columns::source_table::RecordTime;

/// The number of snapshots at which older ones are forgotten before all events are read.
const MAX_SNAPSHOTS: usize = 10_000;

/// Rows without a position, such as documents, belong to one snapshot unless this pause lies between them, or a
/// change that an earlier update has seen.
const MAX_PAUSE_MS: i64 = 15 * 60_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshots(Vec<Snapshot>);

/// The rows of one table that were read at one position of the database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Snapshot {
    shard: String,
    position: Option<String>,
    /// Its earliest record, and that one's partition.
    start: (RecordTime, i32),
    end: RecordTime,
    first_run: u64,
    last_run: u64,
    markers: BTreeSet<Marker>,
    /// A change that has followed it, so that the connector is no longer taking it.
    later_change: Option<RecordTime>,
}

/// The values of `source.snapshot`. The last row of a table may also be its first, and the connector's first also its last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Marker {
    FirstOfAll,
    First,
    Inner,
    Last,
    /// The row of a connector that does not mark the ends of each table.
    Unmarked,
}

impl Marker {
    fn of(events: &EventHeaders, row: usize) -> Option<Self> {
        Some(match events.source_text("snapshot", row)? {
            "incremental" | "false" => return None,
            "last" | "last_in_data_collection" => Self::Last,
            _ if events.source_text("connector", row) == Some("mongodb") => Self::Unmarked,
            "first" => Self::FirstOfAll,
            "first_in_data_collection" => Self::First,
            _ => Self::Inner,
        })
    }
}

impl Snapshot {
    /// Returns the snapshot that a table would have had right after its truncate.
    fn of_truncate(shard: &str, truncate: EventPlace) -> Self {
        Self {
            shard: shard.to_owned(),
            position: None,
            start: (truncate.time, truncate.partition),
            end: truncate.time,
            first_run: truncate.run,
            last_run: truncate.run,
            markers: [Marker::Last].into(),
            later_change: None,
        }
    }

    fn has_start(&self) -> bool {
        self.markers
            .first()
            .is_some_and(|first| *first <= Marker::First)
    }

    /// Returns true if it has just begun, or else is of a table with one row.
    fn has_only_first_row(&self) -> bool {
        self.markers.last() == Some(&Marker::FirstOfAll)
    }

    fn has_end(&self) -> bool {
        self.markers.contains(&Marker::Last)
            || (self.later_change.is_some() && (self.has_only_first_row() || !self.has_start()))
    }

    /// Returns true unless it is known to lack its end.
    fn may_be_whole(&self) -> bool {
        self.has_end() || !self.has_start()
    }

    /// Adds other rows if they are of this snapshot, and returns true then.
    fn absorb(&mut self, other: &Self) -> bool {
        let is_over_before = |earlier: &Self, later: &Self| {
            let (start, _) = later.start;
            earlier.later_change.is_some_and(|change| change < start)
                || (earlier.position.is_none()
                    && start.timestamp_ms.saturating_sub(earlier.end.timestamp_ms) > MAX_PAUSE_MS)
        };
        if self.shard != other.shard
            || self.position != other.position
            || is_over_before(self, other)
            || is_over_before(other, self)
        {
            return false;
        }
        self.start = self.start.min(other.start);
        self.end = self.end.max(other.end);
        self.first_run = self.first_run.min(other.first_run);
        self.last_run = self.last_run.max(other.last_run);
        self.markers.extend(&other.markers);
        true
    }

    fn outdates(&self, events: &EventHeaders, row: usize) -> bool {
        let (start, partition) = self.start;
        let time = events.time(row);
        let is_comparable =
            time.timestamp_ms < start.timestamp_ms || partition == events.partitions.value(row);
        time < start && is_comparable && events.is_of_shard(row, &self.shard)
    }
}

impl Snapshots {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes an event, in any order.
    pub fn add(&mut self, events: &EventHeaders, row: usize, run: u64, shards: &Shards) {
        let time = events.time(row);
        if events.operation(row) != Some(READ) {
            return;
        }
        let Some(marker) = Marker::of(events, row) else {
            return;
        };
        let single = Snapshot {
            markers: [marker].into(),
            shard: events.shard(row),
            position: events.position(row),
            start: (time, events.partitions.value(row)),
            end: time,
            first_run: run,
            last_run: run,
            later_change: None,
        };
        if !self.0.iter_mut().rev().any(|known| known.absorb(&single)) {
            if self.0.len() >= MAX_SNAPSHOTS {
                self.finish(shards);
            }
            self.0.push(single);
        }
    }

    /// Keeps the newest snapshot of each shard, and the newest that may be whole.
    pub fn finish(&mut self, shards: &Shards) {
        self.0.sort_by(|one, other| {
            (&other.shard, other.last_run, other.end).cmp(&(&one.shard, one.last_run, one.end))
        });
        self.0.dedup_by(|older, newer| newer.absorb(older));
        self.0.dedup_by(|older, newer| {
            older.shard == newer.shard && (newer.may_be_whole() || !older.may_be_whole())
        });
        for snapshot in &mut self.0 {
            let last_change = shards.last_change(&snapshot.shard);
            snapshot.later_change = snapshot
                .later_change
                .or_else(|| last_change.filter(|change| *change > snapshot.end));
        }
    }

    pub fn has_rows_after(&self, run: u64) -> bool {
        self.0.iter().any(|snapshot| snapshot.last_run > run)
    }

    /// Counts the snapshots with rows after a run that are being taken, or were interrupted.
    pub fn unfinished_after(&self, run: u64) -> usize {
        let is_unfinished = |shard: &&[Snapshot]| match shard {
            [newest, ..] if newest.last_run <= run || newest.may_be_whole() => false,
            [only] => !only.has_only_first_row(),
            // If the connector has given it up, the table is as good as it was before.
            several => several
                .first()
                .is_some_and(|newest| newest.later_change.is_none()),
        };
        self.by_shard().filter(is_unfinished).count()
    }

    fn by_shard(&self) -> impl Iterator<Item = &[Snapshot]> {
        self.0.chunk_by(|one, next| one.shard == next.shard)
    }

    pub fn has_finished(&self) -> bool {
        self.0.iter().any(Snapshot::has_end)
    }

    /// Lets the snapshots and truncates of a table count for the names that it may have had before.
    #[must_use]
    pub fn across_renames(&self, shards: &Shards) -> Self {
        let (mut all, mut newest) = (self.clone(), None::<Snapshot>);
        for shard in shards.succession().into_iter().rev() {
            if let Some(newest) = &newest {
                all.replace(Self(vec![Snapshot {
                    shard: shard.name.clone(),
                    ..newest.clone()
                }]));
            } else {
                let whole = self
                    .0
                    .iter()
                    .filter(|own| own.shard == shard.name && own.may_be_whole())
                    .cloned();
                newest = whole
                    .chain(
                        shard
                            .last_truncate
                            .map(|truncate| Snapshot::of_truncate(&shard.name, truncate)),
                    )
                    .max_by_key(|snapshot| snapshot.start);
            }
        }
        all
    }

    /// Returns those with rows after a run that may be whole.
    #[must_use]
    pub fn whole_after(&self, run: u64) -> Self {
        Self(
            self.0
                .iter()
                .filter(|snapshot| snapshot.last_run > run && snapshot.may_be_whole())
                .cloned()
                .collect(),
        )
    }

    /// Returns true if each shard has a whole snapshot from after a run has lost events. If the loss precedes all events
    /// of that run, the snapshot may begin there.
    pub fn is_newer_than_loss(&self, run: u64, precedes_events: bool) -> bool {
        let replaces = |snapshot: &Snapshot| {
            snapshot.has_end()
                && (snapshot.first_run > run
                    || (snapshot.first_run == run && precedes_events && snapshot.has_start()))
        };
        !self.is_empty() && self.by_shard().all(|shard| shard.iter().any(replaces))
    }

    /// Returns true if a row is older than a snapshot of its table, which would have replaced it if it still existed.
    pub(super) fn is_stale(&self, rows: &EventHeaders, row: usize) -> bool {
        self.0.iter().any(|snapshot| snapshot.outdates(rows, row))
    }

    /// Like [`Self::is_stale`] for an event. One of a later run stays, whatever its clock has said.
    pub(super) fn is_stale_event(
        &self,
        events: &EventHeaders,
        row: usize,
        origin: EventOrigin,
    ) -> bool {
        self.0.iter().any(|snapshot| {
            (1..=snapshot.last_run).contains(&origin.run) && snapshot.outdates(events, row)
        })
    }

    /// Adds newer snapshots, each in place of its shard's.
    pub fn replace(&mut self, newer: Self) {
        self.0
            .retain(|older| newer.0.iter().all(|snapshot| snapshot.shard != older.shard));
        self.0.extend(newer.0);
    }

    /// Keeps those whose last run passes a test.
    pub fn retain_runs(&mut self, keeps: impl Fn(u64) -> bool) {
        self.0.retain(|snapshot| keeps(snapshot.last_run));
    }
}
