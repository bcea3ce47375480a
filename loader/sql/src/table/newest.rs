//! The newest value of each key of a topic. A tombstone or a delete event removes its key.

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

/// The columns by which change events are recognised, and in which a delete has `d`.
const SOURCE: &str = "_source";
const OPERATION: &str = "_op";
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
            let mut values = NewestValues::default();
            values.catch_up(&table, &log, &columns, &memory).await?;
            table.reserve(&memory, values.row_bytes)?;
            let batches = values.batches;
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

/// The newest record of each key so far.
#[derive(Debug, Default)]
pub(crate) struct NewestValues {
    /// The offset up to which each partition has been read.
    ends: HashMap<i32, i64>,
    keys: HashMap<Box<[u8]>, Version>,
    /// The wanted columns, followed by those that tell versions apart.
    pub(crate) batches: Vec<RecordBatch>,
    rows: usize,
    key_bytes: usize,
    row_bytes: usize,
    /// The rows that were left out because they have no key.
    keyless: u64,
}

#[derive(Debug, Clone, Copy)]
struct Version {
    partition: i32,
    offset: i64,
    timestamp: Option<i64>,
    /// The batch and the row; `None` for a tombstone, a delete event or a bad record.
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
    /// Reads `columns` of the records up to the present ends of the logs, and reserves their memory.
    pub(crate) async fn catch_up(
        &mut self,
        table: &Table,
        log: &Arc<Log>,
        columns: &SchemaRef,
        memory: &MemoryReservation,
    ) -> Result<(), Error> {
        let operation = table.schema.fields().find(SOURCE).map(|_| OPERATION);
        let missing = [KEY, TIMESTAMP]
            .into_iter()
            .chain(operation)
            .filter(|name| columns.index_of(name).is_err());
        let mut fields = columns.fields().to_vec();
        fields.extend(
            missing.filter_map(|name| Some(Arc::clone(table.schema.fields().find(name)?.1))),
        );
        let (columns, mut ranges) = (Arc::new(Schema::new(fields)), log.present_ranges().await?);
        if ranges.iter().any(|range| {
            self.ends
                .get(&range.partition)
                .is_some_and(|end| !(range.start..=range.end).contains(end))
        }) {
            // The log was cut or replaced.
            *self = Self::default();
        }
        ranges.retain_mut(|range| {
            range.start = self
                .ends
                .insert(range.partition, range.end)
                .unwrap_or(range.start);
            range.start < range.end
        });
        if ranges.is_empty() {
            return Ok(());
        }
        table.omissions.observer.planned(
            ranges
                .iter()
                .map(|range| range.start.abs_diff(range.end))
                .sum(),
        );
        let log = log.reading_ahead(&ranges, BUFFER_BYTES);
        for range in ranges {
            let partition = range.partition;
            let mut reads = log.with_progress(
                range.start,
                log.read_with_deletions(range, &columns, BUFFER_BYTES),
            );
            while let Some(read) = reads.try_next().await? {
                self.add(partition, read, operation)?;
                table.reserve(memory, self.key_bytes + self.row_bytes)?;
            }
        }
        let detail = || "only a record with a key can be the newest of its key".to_owned();
        table.omissions.add(
            &table.name,
            "records without a key left out",
            std::mem::take(&mut self.keyless),
            detail,
        );
        self.compact()?;
        table.reserve(memory, self.key_bytes + self.row_bytes)
    }

    fn add(&mut self, partition: i32, read: LogRows, operation: Option<&str>) -> Result<(), Error> {
        let column = |batch: &RecordBatch, name| {
            let column = batch.column_by_name(name).cloned();
            column.ok_or_else(|| Error::internal(format!("the column `{name}` is missing")))
        };
        let (keys, times) = (column(&read.rows, KEY)?, column(&read.rows, TIMESTAMP)?);
        let operations =
            operation.and_then(|name| read.rows.column_by_name(name)?.as_string_opt::<i32>());
        let batch = self.batches.len();
        self.note(partition, [&keys, &times], &read.decoded.offsets, |row| {
            operations
                .is_none_or(|all| all.value(row as usize) != "d")
                .then_some((batch, row))
        });
        if let Some(rejected) = &read.decoded.rejected {
            let (keys, times) = (column(rejected, "key")?, column(rejected, "timestamp")?);
            let offsets = column(rejected, "offset")?;
            self.note(
                partition,
                [&keys, &times],
                offsets.as_primitive::<Int64Type>().values(),
                |_| None,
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
        place_of: impl Fn(u32) -> Option<(usize, u32)>,
    ) {
        let times = times.as_primitive::<TimestampMillisecondType>().iter();
        let records = (0..).zip(keys.as_binary::<i32>()).zip(times.zip(offsets));
        for ((row, key), (timestamp, &offset)) in records {
            let place = place_of(row);
            let version = Version {
                partition,
                offset,
                timestamp,
                place,
            };
            let Some(key) = key else {
                self.keyless += u64::from(place.is_some());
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
