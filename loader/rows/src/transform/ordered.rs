//! Drains a transform without sorting, for readers that need the order of the log.

use std::sync::Arc;

use arrow_array::builder::BinaryBuilder;
use arrow_array::{ArrayRef, BooleanArray, RecordBatch};
use arrow_select::filter::filter_record_batch;

use super::{Piece, RecordTransform, RejectSample, TransformError, rejects};
use crate::partitioner::Assignment;

/// The result of [`RecordTransform::drain_in_order`].
#[derive(Debug)]
#[non_exhaustive]
pub struct OrderedRows {
    /// The rows, in input order.
    pub rows: RecordBatch,
    /// The bytes of each row's record value, if the settings ask for them.
    pub values: Option<ArrayRef>,
    /// The offset of each row.
    pub offsets: Vec<i64>,
    /// The event time of each row in milliseconds since 1970, if it has one.
    pub event_times_ms: Vec<Option<i64>>,
    /// The directories that a load would put the rows into.
    pub directories: Vec<Arc<str>>,
    /// The index in `directories` of each row.
    pub directory_of_row: Vec<u32>,
    /// The rejected records, in the schema of [`rejected_schema`](crate::rejected::rejected_schema).
    pub rejected: Option<RecordBatch>,
    /// The first few of them.
    pub samples: Vec<RejectSample>,
}

impl RecordTransform {
    /// Returns the rows that [`Self::drain`] would return, in the order of their records.
    ///
    /// # Errors
    /// See [`Self::drain`].
    pub fn drain_in_order(&mut self) -> Result<OrderedRows, TransformError> {
        let decoded = self.take_pending()?;
        let (rejected, samples) = rejects::collect(
            &decoded.pieces,
            decoded.rejects,
            self.reader.redactor.is_some(),
        )?;
        let assignment = decoded.assignment;
        let mut ordered = OrderedRows {
            rows: decoded.batch.project(&self.file_positions)?,
            values: (self.spec.keeps_values && self.reader.redactor.is_none())
                .then(|| values_of(&decoded.pieces, &decoded.offsets, &assignment)),
            offsets: decoded.offsets.into(),
            event_times_ms: assignment.event_time_ms,
            directories: assignment.directories,
            directory_of_row: assignment.group_of_row,
            rejected,
            samples,
        };
        if !assignment.rejects.is_empty() {
            let groups = ordered.directory_of_row.iter();
            let kept: Vec<bool> = groups.map(|group| *group != Assignment::REJECTED).collect();
            retain(&mut ordered.offsets, &kept);
            retain(&mut ordered.event_times_ms, &kept);
            retain(&mut ordered.directory_of_row, &kept);
            ordered.rows = filter_record_batch(&ordered.rows, &BooleanArray::from(kept))?;
        }
        Ok(ordered)
    }
}

fn values_of(pieces: &[Piece], offsets: &[i64], assignment: &Assignment) -> ArrayRef {
    let mut values = BinaryBuilder::new();
    for piece in pieces {
        let mut records = piece.records().flatten();
        for row in piece
            .rows
            .clone()
            .filter(|row| assignment.group_of_row.get(*row) != Some(&Assignment::REJECTED))
        {
            values.append_option(
                records
                    .find(|record| offsets.get(row) == Some(&record.offset))
                    .and_then(|record| record.value),
            );
        }
    }
    Arc::new(values.finish())
}

fn retain<T>(values: &mut Vec<T>, kept: &[bool]) {
    let mut kept = kept.iter();
    values.retain(|_| kept.next() == Some(&true));
}
