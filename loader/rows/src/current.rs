//! Reduces the events of a change log to one row for each key. This module is internal to logferry.
//!
//! docs/internals/current-protocol.md has the rules.

mod changes;
mod contradictions;
mod doubts;
mod projection;
mod shards;
mod snapshots;
mod source;
mod tombstones;
mod truncate;
mod values;

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{
    Array, ArrayRef, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};

use crate::columns::iceberg::KAFKA_PARTITION;
use crate::columns::source_table::RecordTime;
use crate::columns::{KEY, OFFSET, OPERATION, TIMESTAMP, TableSchema, is_of_key};
use crate::conform::{Matching, conform, position_of};
use crate::decode::{SOURCE, SOURCE_TIME};

pub use self::changes::{Changes, EventOrigin, IncompleteRow, without_superseded};
pub use self::contradictions::{Contradictions, KeyHistories, Occurrences, StreamMarks};
pub use self::doubts::{DoubtCounter, RowDoubt};
pub use self::projection::Projection;
pub use self::shards::Shards;
pub use self::snapshots::Snapshots;
pub(crate) use self::source::EventSource;
pub use self::tombstones::Tombstones;
pub use self::truncate::Truncates;
pub use self::values::hash_rows;

/// The values of [`OPERATION`] that do not stand for a row.
pub(crate) const DELETE: &str = "d";
pub(crate) const TRUNCATE: &str = "t";

/// The [`OPERATION`] of a row that a snapshot has read.
const READ: &str = "r";
/// The field with which Debezium's `ExtractNewRecordState` marks a delete.
const DELETED_FIELD: &str = "__deleted";

/// The events that delete rows without naming their keys.
#[derive(Debug, Default)]
pub struct KeylessDeletes {
    /// Those of earlier steps too, since an event may reach its partition after a truncate that follows it.
    pub truncates: Truncates,
    pub tombstones: Tombstones,
    /// The snapshots whose stale rows the user has dropped.
    pub confirmed_snapshots: Snapshots,
}

impl KeylessDeletes {
    /// Returns true if one of them removes an event's row. A stored row has the default origin.
    pub fn remove(&self, events: &EventHeaders, row: usize, origin: EventOrigin) -> bool {
        self.truncates.remove(events, row)
            || self.tombstones.remove(events, row, origin)
            || self.confirmed_snapshots.is_stale_event(events, row, origin)
    }
}

/// The roles of a change log's columns.
#[derive(Debug)]
pub struct ChangeColumns {
    /// All columns of the table.
    pub all: SchemaRef,
    pub key: SchemaRef,
    /// The columns of [`EventHeaders`].
    pub headers: SchemaRef,
    /// The positions of the columns that a record's value fills, or has filled in earlier runs.
    values: Vec<usize>,
}

impl ChangeColumns {
    /// Finds the columns of a run, which the table may have renamed. An error names one that is missing.
    pub fn new(
        all: SchemaRef,
        (run, field_ids): (&TableSchema, &[i32]),
        key: &[String],
    ) -> Result<Self, String> {
        let written = run.table_arrow(field_ids);
        let position = |name: &str| position_of(all.fields(), written.field_with_name(name).ok()?);
        let find = |name: &str| {
            position(name)
                .map(|at| all.field(at).clone().with_nullable(true))
                .ok_or_else(|| name.to_owned())
        };
        let optional = |name| find(name).unwrap_or_else(|_| Field::new("", DataType::Null, true));
        let time = DataType::Timestamp(TimeUnit::Millisecond, None);
        let deleted = run
            .columns
            .iter()
            .find(|column| column.json_key() == DELETED_FIELD);
        let headers = vec![
            optional(OPERATION).with_data_type(DataType::Utf8),
            find(KAFKA_PARTITION)?.with_data_type(DataType::Int32),
            find(OFFSET)?,
            find(TIMESTAMP)?.with_data_type(time.clone()),
            optional(SOURCE_TIME).with_data_type(time),
            optional(SOURCE),
            optional(KEY),
            optional(deleted.map_or(DELETED_FIELD, |column| &column.name)),
        ];
        let values = run
            .columns
            .iter()
            .filter(|column| !is_of_key(column.json_key()))
            .map(|column| &column.name)
            .chain(&run.rest_column);
        let names = written.fields().iter().map(|field| field.name());
        let others = Vec::from_iter(
            names
                .filter(|name| values.clone().all(|own| own != *name))
                .filter_map(|name| position(name)),
        );
        Ok(Self {
            key: Arc::new(Schema::new(
                key.iter()
                    .map(|name| find(name))
                    .collect::<Result<Vec<_>, _>>()?,
            )),
            headers: Arc::new(Schema::new(headers)),
            values: (0..all.fields().len())
                .filter(|at| !others.contains(at))
                .collect(),
            all,
        })
    }

    /// Returns the keys of some rows, in the table's present types.
    pub fn keys_of(&self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        conform(rows, &self.key, Matching::Identity)
    }

    pub fn headers_of(&self, rows: &RecordBatch) -> Result<EventHeaders, ArrowError> {
        let rows = conform(rows, &self.headers, Matching::Identity)?;
        Ok(EventHeaders {
            operations: rows.column(0).as_string().clone(),
            partitions: rows.column(1).as_primitive::<Int32Type>().clone(),
            offsets: rows.column(2).as_primitive::<Int64Type>().clone(),
            timestamps: rows
                .column(3)
                .as_primitive::<TimestampMillisecondType>()
                .clone(),
            source_times: rows
                .column(4)
                .as_primitive::<TimestampMillisecondType>()
                .clone(),
            sources: Arc::clone(rows.column(5)),
            record_keys: Arc::clone(rows.column(6)),
            deleted: Arc::clone(rows.column(7)),
        })
    }

    pub fn is_delete(&self, rows: &RecordBatch, headers: &EventHeaders, row: usize) -> bool {
        headers.operation(row) == Some(DELETE)
            || headers.is_marked_deleted(row)
            || self.is_unmarked_tombstone(rows, headers, row)
    }

    /// A tombstone that was loaded before the job had `[current]` shows only by its nulls.
    pub fn is_unmarked_tombstone(
        &self,
        rows: &RecordBatch,
        headers: &EventHeaders,
        row: usize,
    ) -> bool {
        headers.operation(row).is_none()
            && self.values.iter().all(|at| rows.column(*at).is_null(row))
    }
}

/// Returns true unless all of these columns are null in a row.
pub fn has_key(columns: &[ArrayRef], row: usize) -> bool {
    columns.iter().any(|values| values.is_valid(row))
}

/// The kinds and the places of a batch's events.
#[derive(Debug)]
pub struct EventHeaders {
    operations: StringArray,
    partitions: Int32Array,
    offsets: Int64Array,
    timestamps: TimestampMillisecondArray,
    source_times: TimestampMillisecondArray,
    sources: ArrayRef,
    record_keys: ArrayRef,
    deleted: ArrayRef,
}

impl EventHeaders {
    fn operation(&self, row: usize) -> Option<&str> {
        self.operations
            .is_valid(row)
            .then(|| self.operations.value(row))
    }

    fn is_marked_deleted(&self, row: usize) -> bool {
        let (texts, flags) = (
            self.deleted.as_string_opt::<i32>(),
            self.deleted.as_boolean_opt(),
        );
        self.deleted.is_valid(row)
            && (texts.is_some_and(|texts| texts.value(row) == "true")
                || flags.is_some_and(|flags| flags.value(row)))
    }

    pub fn is_truncate(&self, row: usize) -> bool {
        self.operation(row) == Some(TRUNCATE)
    }

    /// Returns true if Debezium's event needs an earlier one, although it is the first of its partition.
    pub fn lacks_insert(&self, row: usize) -> bool {
        self.offsets.value(row) == 0
            && self.source_text("connector", row).is_some()
            && matches!(self.operation(row), Some("u" | DELETE))
    }

    /// The partition and the offset; `None` for a row that another writer has added.
    pub fn coordinates(&self, row: usize) -> Option<(i32, i64)> {
        self.offsets
            .is_valid(row)
            .then(|| (self.partitions.value(row), self.offsets.value(row)))
    }

    fn time(&self, row: usize) -> RecordTime {
        RecordTime {
            timestamp_ms: self.timestamp_ms(row),
            offset: self.offsets.value(row),
        }
    }

    fn timestamp_ms(&self, row: usize) -> i64 {
        if self.timestamps.is_valid(row) {
            self.timestamps.value(row)
        } else {
            -1
        }
    }
}
