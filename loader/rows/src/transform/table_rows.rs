//! The additions that rows need for an Iceberg table.

use std::sync::Arc;

use arrow_array::{Array as _, ArrayRef, RecordBatch, TimestampMillisecondArray};
use arrow_schema::{ArrowError, Field, Schema};

use crate::columns::iceberg::EVENT_TIME;
use crate::columns::{TIMESTAMP, TableSchema};
use crate::conform::rows_beyond_micros;
use crate::partitioner::Assignment;

/// Appends the column of event times.
pub(super) fn with_event_time(
    rows: &RecordBatch,
    assignment: &Assignment,
) -> Result<RecordBatch, ArrowError> {
    let times = assignment.event_time_ms.iter();
    let times = match assignment.event_time_ms.contains(&None) {
        true => times.collect(),
        false => TimestampMillisecondArray::from_iter_values(times.map(|time| time.unwrap_or(0))),
    };
    let field = Arc::new(Field::new(EVENT_TIME, times.data_type().clone(), true));
    let fields: Vec<_> = rows
        .schema_ref()
        .fields()
        .iter()
        .cloned()
        .chain([field])
        .collect();
    let columns = rows
        .columns()
        .iter()
        .cloned()
        .chain([Arc::new(times) as ArrayRef]);
    RecordBatch::try_new(Arc::new(Schema::new(fields)), columns.collect())
}

/// Rejects the rows with a time that a table's microseconds cannot hold.
pub(super) fn reject_overflows(
    schema: &TableSchema,
    columns: &[ArrayRef],
    timestamps: &[i64],
    assignment: &mut Assignment,
) {
    let mut reject = |name: &str, rows: Vec<usize>| {
        if !rows.is_empty() {
            assignment.reject_all(rows, &|| {
                format!("column `{name}` has a time beyond the 292,000 years that a table can hold")
            });
        }
    };
    for (column, values) in schema.columns.iter().zip(columns) {
        reject(&column.name, rows_beyond_micros(values));
    }
    let beyond = timestamps
        .iter()
        .enumerate()
        .filter(|(_, ms)| schema.coordinates && ms.checked_mul(1_000).is_none());
    reject(TIMESTAMP, beyond.map(|(row, _)| row).collect());
}
