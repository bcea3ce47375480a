//! The newest value of each key of a topic. A tombstone removes its key.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch};
use datafusion::arrow::datatypes::{Int64Type, Schema, SchemaRef, TimestampMillisecondType};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use loader_rows::columns::{KEY, TIMESTAMP};

use super::{Log, LogRows, Table};
use crate::error::Error;
use crate::rows::take_rows;

const BUFFER_BYTES: usize = 4 << 20;

/// A scan of `newest(TOPIC)`.
#[derive(Debug, Clone)]
pub(super) struct NewestScan {
    pub(super) table: Table,
    pub(super) log: Arc<Log>,
    pub(super) columns: SchemaRef,
}

impl PartitionStream for NewestScan {
    fn schema(&self) -> &SchemaRef {
        &self.columns
    }

    fn execute(&self, task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let Self {
            table,
            log,
            columns,
        } = self.clone();
        let read = async move {
            let memory = MemoryConsumer::new("newest values").register(task.memory_pool());
            let batches = newest_values(&table, &log, &columns, &memory).await?;
            let wanted: Vec<usize> = (0..columns.fields().len()).collect();
            Ok::<_, DataFusionError>(stream::iter(batches).map(move |rows| {
                memory.shrink(rows.get_array_memory_size().min(memory.size()));
                Ok::<_, DataFusionError>(rows.project(&wanted)?)
            }))
        };
        let batches = stream::once(read).try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(
            Arc::clone(&self.columns),
            batches,
        ))
    }
}

/// Reads `columns` of the newest record of each key in the present logs, and reserves their memory. The
/// batches end with `_key` and `_timestamp` if `columns` lacks them.
pub(crate) async fn newest_values(
    table: &Table,
    log: &Arc<Log>,
    columns: &SchemaRef,
    memory: &MemoryReservation,
) -> Result<Vec<RecordBatch>, Error> {
    let mut fields = columns.fields().to_vec();
    let missing = [KEY, TIMESTAMP]
        .into_iter()
        .filter(|name| columns.index_of(name).is_err());
    fields.extend(missing.filter_map(|name| Some(Arc::clone(table.schema.fields().find(name)?.1))));
    let columns = Arc::new(Schema::new(fields));
    let mut values = NewestValues::default();
    let (ranges, observer) = (log.present_ranges().await?, &table.omissions.observer);
    observer.planned(
        ranges
            .iter()
            .map(|range| range.start.abs_diff(range.end))
            .sum(),
    );
    for range in ranges {
        let (partition, start) = (range.partition, range.start);
        let mut reads = log.with_progress(
            start,
            log.read_with_deletions(range, &columns, BUFFER_BYTES),
        );
        while let Some(read) = reads.try_next().await? {
            values.add(partition, read)?;
            table.reserve(memory, values.key_bytes + values.row_bytes)?;
        }
    }
    let kind = "records without a key left out";
    let detail = || "only a record with a key can be the newest of its key".to_owned();
    table
        .omissions
        .add(&table.name, kind, values.keyless, detail);
    values.compact()?;
    table.reserve(memory, values.row_bytes)?;
    Ok(values.batches)
}

/// The newest record of each key so far.
#[derive(Default)]
struct NewestValues {
    keys: HashMap<Box<[u8]>, Version>,
    batches: Vec<RecordBatch>,
    rows: usize,
    key_bytes: usize,
    row_bytes: usize,
    /// The rows that were left out because they have no key.
    keyless: u64,
}

#[derive(Clone, Copy)]
struct Version {
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    /// The batch and the row; `None` for a tombstone or a bad record.
    place: Option<(usize, u32)>,
}

impl Version {
    /// A key is in two partitions after their number has changed, and only times compare those.
    fn replaces(&self, other: &Self) -> bool {
        match self.partition == other.partition {
            true => self.offset > other.offset,
            false => self.timestamp >= other.timestamp,
        }
    }
}

impl NewestValues {
    fn add(&mut self, partition: i32, read: LogRows) -> Result<(), Error> {
        let column = |batch: &RecordBatch, name| {
            let column = batch.column_by_name(name).cloned();
            column.ok_or_else(|| Error::internal(format!("the column `{name}` is missing")))
        };
        let (keys, times) = (column(&read.rows, KEY)?, column(&read.rows, TIMESTAMP)?);
        self.note(
            partition,
            [&keys, &times],
            &read.decoded.offsets,
            Some(self.batches.len()),
        );
        if let Some(rejected) = &read.decoded.rejected {
            let (keys, times) = (column(rejected, "key")?, column(rejected, "timestamp")?);
            let offsets = column(rejected, "offset")?;
            self.note(
                partition,
                [&keys, &times],
                offsets.as_primitive::<Int64Type>().values(),
                None,
            );
        }
        self.rows += read.rows.num_rows();
        self.row_bytes += read.rows.get_array_memory_size();
        self.batches.push(read.rows);
        if self.rows > 2 * self.keys.len() {
            self.compact()?;
        }
        Ok(())
    }

    fn note(
        &mut self,
        partition: i32,
        [keys, times]: [&ArrayRef; 2],
        offsets: &[i64],
        batch: Option<usize>,
    ) {
        let times = times.as_primitive::<TimestampMillisecondType>().iter();
        let records = (0..).zip(keys.as_binary::<i32>()).zip(times.zip(offsets));
        for ((row, key), (timestamp, &offset)) in records {
            let place = batch.map(|batch| (batch, row));
            let version = Version {
                partition,
                offset,
                timestamp,
                place,
            };
            let Some(key) = key else {
                self.keyless += u64::from(batch.is_some());
                continue;
            };
            match self.keys.get_mut(key) {
                Some(known) if version.replaces(known) => *known = version,
                Some(_) => {}
                None => {
                    self.key_bytes += key.len() + 2 * size_of::<(Box<[u8]>, Version)>();
                    self.keys.insert(key.into(), version);
                }
            }
        }
    }

    /// Drops the rows that newer records have replaced.
    fn compact(&mut self) -> Result<(), Error> {
        let mut places: Vec<_> = self
            .keys
            .values_mut()
            .filter_map(|version| version.place.as_mut())
            .collect();
        places.sort_unstable();
        let old = std::mem::take(&mut self.batches);
        for of_batch in places.chunk_by_mut(|one, next| one.0 == next.0) {
            let Some(batch) = of_batch.first().and_then(|place| old.get(place.0)) else {
                continue;
            };
            let kept = take_rows(batch, of_batch.iter().map(|place| place.1))?;
            for (row, place) in (0..).zip(of_batch) {
                **place = (self.batches.len(), row);
            }
            self.batches.push(kept);
        }
        self.rows = places.len();
        self.row_bytes = self
            .batches
            .iter()
            .map(RecordBatch::get_array_memory_size)
            .sum();
        Ok(())
    }
}
