//! Reads Debezium's `source` of an event: its time, its position and its table.

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use arrow_array::{Array as _, ArrayRef};

use super::EventHeaders;
use super::contradictions::LogPlace;
use crate::columns::source_table::SourcePosition;
use crate::decode::SOURCE;
use crate::decode::json::{FieldLookup, lookup, string_of};

/// The fields that give a position in a database's log, the most significant first.
const POSITION_FIELDS: [&str; 6] = ["lsn", "file", "pos", "scn", "commit_lsn", "change_lsn"];

/// The fields in which `PostgreSQL`'s connector writes a position and its transaction.
const LOG_PLACE_FIELDS: [&str; 2] = ["lsn", "txId"];

/// The fields that tell the tables apart whose events a transform routes to one topic.
const SHARD_FIELDS: [&str; 5] = ["name", "db", "schema", "table", "collection"];

/// Returns a text that sorts as the database's log does. An incremental snapshot has none.
fn sortable(parts: impl Iterator<Item = Option<String>>) -> Option<String> {
    let mut position = String::new();
    for part in parts.map_while(|part| part.filter(|part| !part.is_empty())) {
        position += &format!("{part:0>20} ");
    }
    Some(position).filter(|position| !position.is_empty())
}

/// The table and the position at which an event has happened.
#[derive(Debug, Default)]
pub(crate) struct EventSource {
    pub(crate) shard: String,
    pub(crate) position: Option<SourcePosition>,
}

impl EventSource {
    /// Reads the JSON of an event's row.
    pub(crate) fn of(row: &str) -> Self {
        let FieldLookup::Found(source) = lookup(row, SOURCE) else {
            return Self::default();
        };
        let parts = SHARD_FIELDS
            .iter()
            .filter_map(|name| match lookup(source, name) {
                FieldLookup::Found(part) => string_of(part),
                _ => None,
            });
        Self {
            shard: Vec::from_iter(parts).join("."),
            position: position_in(source),
        }
    }
}

fn position_in(source: &str) -> Option<SourcePosition> {
    let FieldLookup::Found(time) = lookup(source, "ts_ms") else {
        return None;
    };
    let text = sortable(
        POSITION_FIELDS
            .iter()
            .filter_map(|name| match lookup(source, name) {
                FieldLookup::Found(part) => {
                    Some((part != "null").then(|| part.trim_matches('"').to_owned()))
                }
                _ => None,
            }),
    )?;
    Some(SourcePosition {
        text,
        time_ms: time.parse().ok()?,
    })
}

impl EventHeaders {
    pub(super) fn source_time_ms(&self, row: usize) -> i64 {
        if self.source_times.is_valid(row) {
            self.source_times.value(row)
        } else {
            self.timestamp_ms(row)
        }
    }

    fn source_field(&self, name: &str, row: usize) -> Option<&ArrayRef> {
        self.sources
            .as_struct_opt()
            .filter(|source| source.is_valid(row))?
            .column_by_name(name)
    }

    pub(super) fn source_text(&self, name: &str, row: usize) -> Option<&str> {
        let texts = self.source_field(name, row)?.as_string_opt::<i32>()?;
        texts.is_valid(row).then(|| texts.value(row))
    }

    pub(super) fn position(&self, row: usize) -> Option<String> {
        let part = |values: &ArrayRef| match values.as_primitive_opt::<Int64Type>() {
            _ if values.is_null(row) => None,
            Some(numbers) => Some(numbers.value(row).to_string()),
            None => Some(values.as_string_opt::<i32>()?.value(row).to_owned()),
        };
        sortable(
            POSITION_FIELDS
                .iter()
                .filter_map(|name| self.source_field(name, row))
                .map(part),
        )
    }

    /// Returns true if the events have the fields of [`Self::log_place`], as only those of `PostgreSQL` do.
    pub(super) fn has_log_places(&self) -> bool {
        let source = self.sources.as_struct_opt();
        source.is_some_and(|source| {
            LOG_PLACE_FIELDS
                .iter()
                .all(|name| source.column_by_name(name).is_some())
        })
    }

    pub(super) fn log_place(&self, row: usize) -> Option<LogPlace> {
        let [lsn, transaction] = LOG_PLACE_FIELDS.map(|name| {
            let numbers = self
                .source_field(name, row)?
                .as_primitive_opt::<Int64Type>()?;
            numbers.is_valid(row).then(|| numbers.value(row))
        });
        Some(LogPlace {
            lsn: lsn?,
            transaction: transaction?,
        })
    }

    pub(super) fn is_of_shard(&self, row: usize, shard: &str) -> bool {
        let mut parts = SHARD_FIELDS
            .iter()
            .filter_map(|name| self.source_text(name, row));
        let after_first = shard.strip_prefix(parts.next().unwrap_or_default());
        after_first.and_then(|left| {
            parts.try_fold(left, |left, part| {
                left.strip_prefix('.')?.strip_prefix(part)
            })
        }) == Some("")
    }

    /// Returns the full name of the event's table, as far as it has one.
    pub(super) fn shard(&self, row: usize) -> String {
        Vec::from_iter(
            SHARD_FIELDS
                .iter()
                .filter_map(|name| self.source_text(name, row)),
        )
        .join(".")
    }
}
