//! Turns the rows of one dataset's files into those of another, as if they were loaded again.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_schema::{Schema, SchemaRef};

use super::column_stats::{ColumnStats, DecodedRows};
use super::groups::{self, RowOrigin};
use super::{Chunk, TransformError, TransformSettings, table_rows};
use crate::columns::iceberg::EVENT_TIME;
use crate::columns::{OFFSET, PARTITION, TIMESTAMP, TOPIC, TableSchema};
use crate::conform::{Matching, conform};
use crate::partitioner::{OwnerPartitioner, Partitioner};
use crate::untaken::Untaken;

/// Groups stored rows. It is internal to logferry.
#[derive(Debug)]
pub struct Regrouping {
    schema: TableSchema,
    decoded: SchemaRef,
    stored: SchemaRef,
    partitioner: Partitioner,
    owner: OwnerPartitioner,
    is_for_table: bool,
    stats: ColumnStats,
    /// Row counts per source of event times, then rows without a time.
    pub event_time_from: Vec<u64>,
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the rows or the grouping do not fit the columns"
)]
impl Regrouping {
    /// Takes the columns and the directories of the new dataset.
    pub fn new(settings: &TransformSettings) -> Result<Self, TransformError> {
        let TransformSettings {
            schema,
            grouping,
            owner,
            ..
        } = settings;
        let field_ids = settings.field_ids.as_deref();
        Ok(Self {
            schema: schema.clone(),
            decoded: Arc::new(Schema::new(schema.decoded_fields())),
            stored: field_ids
                .map_or_else(|| schema.to_arrow(), |ids| owner.file_schema(schema, ids)),
            partitioner: Partitioner::new(grouping, schema, 0, field_ids.is_some())?,
            owner: OwnerPartitioner::new(owner, schema, field_ids.unwrap_or_default())
                .map_err(arrow_schema::ArrowError::SchemaError)?,
            is_for_table: field_ids.is_some(),
            stats: ColumnStats::default(),
            event_time_from: vec![0; grouping.event_time.len() + 1],
        })
    }

    /// Returns the empty columns and the unusable times of all rows so far.
    #[must_use]
    pub fn untaken(&self) -> Untaken {
        self.stats.account(&self.schema.columns)
    }

    /// The schema of the resulting rows.
    #[must_use]
    pub const fn schema(&self) -> &SchemaRef {
        &self.stored
    }

    /// Groups rows of a file. Without coordinates, `timestamp_ms` stands for the timestamps of their records.
    /// Event times of any age are used, unless their load has passed over those outside `window_ms`.
    pub fn regroup(
        &mut self,
        rows: &RecordBatch,
        timestamp_ms: i64,
        window_ms: Option<(i64, i64)>,
    ) -> Result<Chunk, TransformError> {
        self.partitioner.keep_bad_times_outside(window_ms);
        // Rows from a table have their event time even without coordinates.
        let event_times = rows
            .column_by_name(EVENT_TIME)
            .filter(|_| rows.num_columns() > self.decoded.fields().len());
        let rows = conform(rows, &self.decoded, Matching::Identity)?;
        let coordinate = |name| {
            rows.column_by_name(name)
                .filter(|_| self.schema.coordinates)
        };
        let timestamps: Vec<_> = match coordinate(TIMESTAMP).or(event_times) {
            Some(times) => times
                .as_primitive::<TimestampMillisecondType>()
                .iter()
                .map(|ms| ms.unwrap_or(-1))
                .collect(),
            None => vec![timestamp_ms; rows.num_rows()],
        };
        let offsets =
            coordinate(OFFSET).map(|offsets| offsets.as_primitive::<Int64Type>().values().to_vec());
        let offsets = offsets.unwrap_or_else(|| vec![0; rows.num_rows()]);
        let origin_of = |row| {
            let topic = coordinate(TOPIC).map_or("", |topics| topics.as_string::<i32>().value(row));
            (
                topic,
                coordinate(PARTITION)
                    .map_or(0, |numbers| numbers.as_primitive::<Int32Type>().value(row)),
            )
        };
        let origins = origins(&offsets, origin_of);

        let mut assignment = self.partitioner.assign(rows.columns(), &timestamps);
        if self.is_for_table {
            table_rows::reject_overflows(
                &self.schema,
                rows.columns(),
                &timestamps,
                &mut assignment,
            );
        }
        self.owner.reassign(rows.columns(), &mut assignment);
        if let Some((row, reason)) = assignment.rejects.pop() {
            let ((topic, partition), offset) =
                (origin_of(row), offsets.get(row).copied().unwrap_or(0));
            return Err(TransformError::BadRecord {
                topic: topic.into(),
                partition,
                offset,
                reason,
            });
        }
        for source in &assignment.source_of_row {
            if let Some(count) = self.event_time_from.get_mut(usize::from(*source)) {
                *count += 1;
            }
        }
        self.stats.note_filled(&self.schema.columns, &rows, 0);
        if self.partitioner.by_time {
            self.stats.note_times(&DecodedRows {
                partitioner: &self.partitioner,
                columns: rows.columns(),
                assignment: &assignment,
                pieces: &origins,
                offsets: &offsets,
            });
        }

        let mut in_file = rows.project(&self.schema.file_positions())?;
        if self.is_for_table {
            in_file = table_rows::with_event_time(&in_file, &assignment)?;
        }
        let (sorted, groups) = groups::sort(in_file, &assignment, &origins, &offsets)?;
        Ok(Chunk {
            rows: conform(&sorted, &self.stored, Matching::Position)?,
            groups,
            rejected: None,
            samples: Vec::new(),
            counts: std::collections::BTreeMap::new(),
        })
    }
}

/// Splits rows wherever their partition changes or their offsets fall, as they may in a merged file.
fn origins<'a>(offsets: &[i64], partition_of: impl Fn(usize) -> (&'a str, i32)) -> Vec<RowOrigin> {
    let mut origins: Vec<RowOrigin> = Vec::new();
    for row in 0..offsets.len() {
        let (topic, partition) = partition_of(row);
        match origins.last_mut() {
            Some(last)
                if (topic, partition) == (&*last.topic, last.partition)
                    && offsets.get(row - 1) <= offsets.get(row) =>
            {
                last.rows.end += 1;
            }
            _ => origins.push(RowOrigin {
                topic: topic.into(),
                partition,
                rows: row..row + 1,
            }),
        }
    }
    origins
}
