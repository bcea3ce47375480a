//! Sorts the rows of several files by event time, within a fixed amount of memory.
//!
//! The first pass reads every row and keeps its time. If the rows do not fit, each further pass takes as many of the next
//! ones as do.

use arrow_array::cast::AsArray as _;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_schema::SchemaRef;
use arrow_select::filter::filter_record_batch;
use arrow_select::interleave::interleave_record_batch;
use futures::TryStreamExt as _;
use loader_dataset::data_file::FileOutput;
use loader_rows::conform::field_id;

use crate::error::{Error, internal};
use crate::followers::iceberg::TableFile;
use crate::job::EngineConfig;

/// The size of the batches that go to the encoder.
const BATCH_BYTES: u64 = 2 << 20;

/// A row's place in the output: its time, then its number among the inputs.
type SortKey = (i64, u32);
/// A key with the memory that its row takes.
type WeighedKey = (i64, u32, u32);
/// A row's time, batch and index.
type RowPlace = (i64, usize, usize);

#[derive(Debug, Clone, Copy)]
pub(super) struct RowSorter {
    /// The memory for rows, and as much again for their keys.
    bytes: u64,
    event_time_id: i32,
}

impl RowSorter {
    pub(super) const fn new(engine: &EngineConfig, event_time_id: i32) -> Self {
        Self {
            bytes: engine.memory.0 / 4,
            event_time_id,
        }
    }

    /// The most rows whose keys fit.
    pub(super) fn max_rows(self) -> u64 {
        (self.bytes / size_of::<WeighedKey>() as u64).min(u32::MAX.into())
    }

    /// Returns the time of each row. Rows without one come last.
    fn times(self, rows: &RecordBatch) -> Vec<i64> {
        let mut columns = rows.schema_ref().fields().iter().zip(rows.columns());
        let column = columns.find(|(field, _)| field_id(field) == Some(self.event_time_id));
        match column.and_then(|(_, values)| values.as_primitive_opt::<TimestampMicrosecondType>()) {
            Some(times) => times.iter().map(|time| time.unwrap_or(i64::MAX)).collect(),
            None => vec![i64::MAX; rows.num_rows()],
        }
    }

    pub(super) async fn write(
        self,
        inputs: &[TableFile],
        schema: &SchemaRef,
        output: &mut FileOutput,
    ) -> Result<(), Error> {
        let (mut keys, mut held, mut total) = (Vec::<WeighedKey>::new(), Vec::new(), 0);
        keys.reserve_exact(
            inputs
                .iter()
                .map(|input| input.live.rows)
                .sum::<u64>()
                .try_into()
                .unwrap_or(0),
        );
        let mut numbers = 0..u32::MAX;
        for input in inputs {
            let mut batches = input.rows(schema).await?;
            while let Some(rows) = batches.try_next().await? {
                let each =
                    rows.get_array_memory_size() / rows.num_rows().max(1) + size_of::<RowPlace>();
                let weight = u32::try_from(each).unwrap_or(u32::MAX);
                keys.extend(
                    self.times(&rows)
                        .into_iter()
                        .zip(&mut numbers)
                        .map(|(time, number)| (time, number, weight)),
                );
                total += (each * rows.num_rows()) as u64;
                held.push(rows);
                if total > self.bytes {
                    held.clear();
                }
            }
        }
        if total <= self.bytes {
            return self.write_sorted(&held, output).await;
        }
        keys.sort_unstable();
        let mut starts = Vec::new();
        let mut filled = self.bytes;
        for (time, number, weight) in keys {
            if filled >= self.bytes {
                starts.push((time, number));
                filled = 0;
            }
            filled += u64::from(weight);
        }
        for (at, start) in starts.iter().enumerate() {
            let window = self
                .read_window(inputs, schema, (*start, starts.get(at + 1).copied()))
                .await?;
            self.write_sorted(&window, output).await?;
        }
        Ok(())
    }

    async fn read_window(
        self,
        inputs: &[TableFile],
        schema: &SchemaRef,
        (start, end): (SortKey, Option<SortKey>),
    ) -> Result<Vec<RecordBatch>, Error> {
        let (mut window, mut numbers) = (Vec::new(), 0..u32::MAX);
        for input in inputs {
            let mut batches = input.rows(schema).await?;
            while let Some(rows) = batches.try_next().await? {
                let keys = self.times(&rows).into_iter().zip(&mut numbers);
                let inside: BooleanArray = keys
                    .map(|key| Some(start <= key && end.is_none_or(|end| key < end)))
                    .collect();
                if inside.true_count() > 0 {
                    window.push(
                        filter_record_batch(&rows, &inside)
                            .map_err(|error| internal("cannot select rows", error))?,
                    );
                }
            }
        }
        Ok(window)
    }

    async fn write_sorted(
        self,
        batches: &[RecordBatch],
        output: &mut FileOutput,
    ) -> Result<(), Error> {
        let mut order: Vec<RowPlace> =
            Vec::with_capacity(batches.iter().map(RecordBatch::num_rows).sum());
        for (batch, rows) in batches.iter().enumerate() {
            order.extend(
                self.times(rows)
                    .into_iter()
                    .enumerate()
                    .map(|(row, time)| (time, batch, row)),
            );
        }
        order.sort_unstable();
        let bytes: usize = batches.iter().map(RecordBatch::get_array_memory_size).sum();
        let pieces = usize::try_from(bytes as u64 / BATCH_BYTES + 1).unwrap_or(1);
        let batches: Vec<_> = batches.iter().collect();
        for piece in order.chunks(order.len() / pieces + 1) {
            let places: Vec<_> = piece.iter().map(|(_, batch, row)| (*batch, *row)).collect();
            let rows = interleave_record_batch(&batches, &places)
                .map_err(|error| internal("cannot sort rows", error))?;
            output.write(&rows).await?;
        }
        Ok(())
    }
}
