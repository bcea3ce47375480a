//! The tables whose events share a topic. A renamed database looks like a shard that begins after another has ended.

use serde::{Deserialize, Serialize};

use super::{EventHeaders, READ};
use crate::columns::source_table::RecordTime;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shards(Vec<Shard>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Shard {
    pub(super) name: String,
    first: EventPlace,
    last: EventPlace,
    /// The newest event outside a snapshot.
    last_change: Option<RecordTime>,
    pub(super) last_truncate: Option<EventPlace>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventPlace {
    pub(super) time: RecordTime,
    pub(super) partition: i32,
    pub(super) run: u64,
}

impl Shard {
    fn follows(&self, earlier: &Self) -> bool {
        // A connector takes the first snapshots of its shards one after another.
        earlier.last < self.first
            && (earlier.last_change.is_some() || earlier.last.run < self.first.run)
    }
}

impl Shards {
    /// Takes an event, in any order. A tombstone has no source, and so no shard.
    pub fn add(&mut self, events: &EventHeaders, row: usize, run: u64) {
        if events.source_text("connector", row).is_none() {
            return;
        }
        let place = EventPlace {
            time: events.time(row),
            partition: events.partitions.value(row),
            run,
        };
        let last_change = (events.operation(row) != Some(READ)).then_some(place.time);
        let last_truncate = events.is_truncate(row).then_some(place);
        match self
            .0
            .iter_mut()
            .find(|shard| events.is_of_shard(row, &shard.name))
        {
            Some(shard) => {
                shard.first = shard.first.min(place);
                shard.last = shard.last.max(place);
                shard.last_change = shard.last_change.max(last_change);
                shard.last_truncate = shard.last_truncate.max(last_truncate);
            }
            None => self.0.push(Shard {
                name: events.shard(row),
                first: place,
                last: place,
                last_change,
                last_truncate,
            }),
        }
    }

    pub(super) fn last_change(&self, name: &str) -> Option<RecordTime> {
        self.0.iter().find(|shard| shard.name == name)?.last_change
    }

    /// Returns the shards, oldest first, if each has begun after the one before. They may then be names of one table.
    pub(super) fn succession(&self) -> Vec<&Shard> {
        let mut shards = Vec::from_iter(&self.0);
        shards.sort_by_key(|shard| shard.first);
        if !shards.is_sorted_by(|earlier, later| later.follows(earlier)) {
            shards.clear();
        }
        shards
    }

    /// Returns the earlier and the present name of a table that may have been renamed.
    pub fn possible_rename(&self) -> Option<[&str; 2]> {
        Some(self.succession().last_chunk()?.map(|shard| &*shard.name))
    }
}
