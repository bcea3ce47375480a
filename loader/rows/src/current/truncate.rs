//! Decides which events came before a truncate of their database table.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{EventHeaders, READ};

/// The time by which a record's timestamp may follow that of a truncate that was sent after it.
const MAX_SKEW_MS: i64 = 60_000;

/// The last truncate of each shard in each partition, by `PARTITION SHARD`. One without a shard applies to all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncates(BTreeMap<String, Truncate>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Truncate {
    timestamp_ms: i64,
    offset: i64,
    source_time_ms: i64,
    position: Option<String>,
}

impl Truncates {
    pub fn add(&mut self, events: &EventHeaders, row: usize) {
        let new = Truncate {
            timestamp_ms: events.timestamp_ms(row),
            offset: events.offsets.value(row),
            source_time_ms: events.source_time_ms(row),
            position: events.position(row),
        };
        let place = format!("{} {}", events.partitions.value(row), events.shard(row));
        if self.0.get(&place) < Some(&new) {
            self.0.insert(place, new);
        }
    }

    /// Returns true if one of them removes an event's row.
    pub(super) fn remove(&self, events: &EventHeaders, row: usize) -> bool {
        // Positions and offsets start again when a database is moved or a topic recreated.
        let mut later = self.0.iter().filter(|(_, truncate)| {
            events.timestamp_ms(row) <= truncate.timestamp_ms.saturating_add(MAX_SKEW_MS)
        });
        later.any(|(place, truncate)| {
            let (partition, shard) = place.split_once(' ').unwrap_or((place, ""));
            if !shard.is_empty() && !events.is_of_shard(row, shard) {
                return false;
            }
            let is_beside = partition.parse() == Ok(events.partitions.value(row));
            if is_beside && events.offsets.value(row) < truncate.offset {
                return true;
            }
            match events.position(row).zip(truncate.position.as_ref()) {
                // The rows of a snapshot have the position of the first change after it.
                Some((own, end)) => {
                    own < *end || (own == *end && !is_beside && events.operation(row) == Some(READ))
                }
                None => !is_beside && events.source_time_ms(row) < truncate.source_time_ms,
            }
        })
    }
}
