//! Builds the columns that say where a row comes from.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::builder::StringBuilder;
use arrow_array::{ArrayRef, Int32Array, Int64Array, TimestampMillisecondArray};
use arrow_buffer::ScalarBuffer;
use arrow_schema::ArrowError;

use super::Piece;

/// Topic, partition, offset and timestamp columns of runs of rows, each of one topic and partition; the key
/// follows.
///
/// # Errors
/// The topic names together exceed the 2 GiB of one array.
pub fn coordinates(
    runs: &[(&str, i32, usize)],
    offsets: ScalarBuffer<i64>,
    timestamps: Vec<i64>,
) -> Result<Vec<ArrayRef>, ArrowError> {
    let rows = offsets.len();
    let bytes = runs.iter().map(|(topic, _, rows)| topic.len() * rows).sum();
    if i32::try_from(bytes).is_err() {
        return Err(ArrowError::OffsetOverflowError(bytes));
    }
    let mut topics = StringBuilder::with_capacity(rows, bytes);
    let mut partitions: Vec<i32> = Vec::with_capacity(rows);
    for (topic, partition, rows) in runs {
        topics.append_value_n(topic, *rows);
        partitions.extend(std::iter::repeat_n(*partition, *rows));
    }
    Ok(vec![
        Arc::new(topics.finish()),
        Arc::new(Int32Array::from(partitions)),
        Arc::new(Int64Array::new(offsets, None)),
        Arc::new(record_timestamps(timestamps)),
    ])
}

/// Milliseconds since 1970; null for -1, which is none.
fn record_timestamps(timestamps: Vec<i64>) -> TimestampMillisecondArray {
    let timestamps = if timestamps.contains(&-1) {
        timestamps
            .into_iter()
            .map(|time| (time != -1).then_some(time))
            .collect()
    } else {
        TimestampMillisecondArray::from(timestamps)
    };
    timestamps.with_timezone("UTC")
}

/// Builds the column `_cluster`.
pub(super) fn clusters(pieces: &[Piece], by_topic: &BTreeMap<String, String>) -> ArrayRef {
    let mut column = StringBuilder::new();
    for piece in pieces {
        match by_topic.get(&*piece.topic) {
            Some(cluster) => column.append_value_n(cluster, piece.rows.len()),
            None => column.append_nulls(piece.rows.len()),
        }
    }
    Arc::new(column.finish())
}
