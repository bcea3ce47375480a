//! Turns the rows of a plain dataset's files into those of a table, as if they were loaded again.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_schema::{Schema, SchemaRef};

use super::groups::{self, RowOrigin};
use super::{Chunk, TransformError, table_rows};
use crate::columns::iceberg::EVENT_TIME;
use crate::columns::{OFFSET, PARTITION, TIMESTAMP, TOPIC, TableSchema};
use crate::conform::{Matching, conform};
use crate::partitioner::{Grouping, OwnerPartitioner, OwnerRules, Partitioner};

/// Groups stored rows. It is internal to logferry.
#[derive(Debug)]
pub struct Regrouping {
    schema: TableSchema,
    decoded: SchemaRef,
    stored: SchemaRef,
    partitioner: Partitioner,
    owner: OwnerPartitioner,
    /// Row counts per source of event times, then rows without a time.
    pub event_time_from: Vec<u64>,
}

#[expect(
    clippy::missing_errors_doc,
    reason = "the rows or the grouping do not fit the columns"
)]
impl Regrouping {
    /// Takes the columns and the directories of a table.
    pub fn new(
        schema: &TableSchema,
        grouping: &Grouping,
        field_ids: &[i32],
    ) -> Result<Self, TransformError> {
        Ok(Self {
            schema: schema.clone(),
            decoded: Arc::new(Schema::new(schema.decoded_fields())),
            stored: schema.table_arrow(field_ids),
            partitioner: Partitioner::new(grouping, schema, 0, true)?,
            event_time_from: vec![0; grouping.event_time.len() + 1],
            owner: OwnerPartitioner::default(),
        })
    }

    /// Follows the rules of the table's owner.
    pub fn with_owner(
        mut self,
        rules: &OwnerRules,
        field_ids: &[i32],
    ) -> Result<Self, TransformError> {
        self.owner = OwnerPartitioner::new(rules, &self.schema, field_ids)
            .map_err(arrow_schema::ArrowError::SchemaError)?;
        self.stored = rules.file_schema(&self.schema, field_ids);
        Ok(self)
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
        let mut origins: Vec<RowOrigin> = Vec::new();
        for row in 0..rows.num_rows() {
            match (origin_of(row), origins.last_mut()) {
                (origin, Some(last)) if origin == (&*last.topic, last.partition) => {
                    last.rows.end += 1;
                }
                ((topic, partition), _) => origins.push(RowOrigin {
                    topic: topic.into(),
                    partition,
                    rows: row..row + 1,
                }),
            }
        }
        let mut assignment = self.partitioner.assign(rows.columns(), &timestamps);
        table_rows::reject_overflows(&self.schema, rows.columns(), &timestamps, &mut assignment);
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
        let in_file_order = rows.project(&self.schema.file_positions())?;
        let timed = table_rows::with_event_time(&in_file_order, &assignment)?;
        let (sorted, groups) = groups::sort(timed, &assignment, &origins, &offsets)?;
        Ok(Chunk {
            rows: conform(&sorted, &self.stored, Matching::Position)?,
            groups,
            rejected: None,
            samples: Vec::new(),
            counts: std::collections::BTreeMap::new(),
        })
    }
}
