//! Decides which events came before a truncate of their database table.

use std::collections::BTreeMap;

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::Int64Type;
use serde::{Deserialize, Serialize};

use super::EventHeaders;

/// The fields of Debezium's `source` that give a position in a database's log, the most significant first.
const POSITION_FIELDS: [&str; 6] = ["lsn", "file", "pos", "scn", "commit_lsn", "change_lsn"];
/// The time by which a record's timestamp may follow that of a truncate that was sent after it.
const MAX_SKEW_MS: i64 = 60_000;

/// The last truncate in each partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncates(BTreeMap<i32, Truncate>);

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
        let partition = events.partitions.value(row);
        if self.0.get(&partition) < Some(&new) {
            self.0.insert(partition, new);
        }
    }

    /// Returns true if one of them removes an event's row.
    pub(super) fn remove(&self, events: &EventHeaders, row: usize) -> bool {
        // Positions and offsets start again when a database is moved or a topic recreated.
        let mut later = self.0.iter().filter(|(_, truncate)| {
            events.timestamp_ms(row) <= truncate.timestamp_ms.saturating_add(MAX_SKEW_MS)
        });
        later.any(|(partition, truncate)| {
            let is_beside = *partition == events.partitions.value(row);
            if is_beside && events.offsets.value(row) < truncate.offset {
                return true;
            }
            match events.position(row).zip(truncate.position.as_ref()) {
                // The rows of a snapshot have the position of the first change after it.
                Some((own, end)) => {
                    own < *end || (own == *end && !is_beside && events.operation(row) == Some("r"))
                }
                None => !is_beside && events.source_time_ms(row) < truncate.source_time_ms,
            }
        })
    }
}

impl EventHeaders {
    fn source_time_ms(&self, row: usize) -> i64 {
        if self.source_times.is_valid(row) {
            self.source_times.value(row)
        } else {
            self.timestamp_ms(row)
        }
    }

    /// Returns a text that sorts as the database's log does. An incremental snapshot has none.
    fn position(&self, row: usize) -> Option<String> {
        let source = self
            .sources
            .as_struct_opt()
            .filter(|source| source.is_valid(row))?;
        let mut position = String::new();
        for values in POSITION_FIELDS
            .iter()
            .filter_map(|name| source.column_by_name(name))
        {
            let part = match values.as_primitive_opt::<Int64Type>() {
                Some(numbers) => numbers.value(row).to_string(),
                None => values.as_string_opt::<i32>()?.value(row).to_owned(),
            };
            if values.is_null(row) || part.is_empty() {
                break;
            }
            position += &format!("{part:0>20} ");
        }
        Some(position).filter(|position| !position.is_empty())
    }
}
