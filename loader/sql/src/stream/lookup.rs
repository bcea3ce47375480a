//! A table that a followed statement holds whole: a job's rows, or the newest value of each key of a compacted topic.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch};
use datafusion::arrow::datatypes::{Int64Type, Schema, SchemaRef, TimestampMillisecondType};
use datafusion::execution::memory_pool::MemoryReservation;
use futures::TryStreamExt as _;
use loader_rows::columns::{KEY, TIMESTAMP};

use super::inputs::InputTable;
use super::panes::select;
use crate::catalog::{Catalog, with_reopening};
use crate::error::Error;
use crate::table::{Log, LogRows, Table, TableScan};

const BUFFER_BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Lookup {
    /// The table as the statement was planned for it.
    table: Table,
    columns: SchemaRef,
    input: Arc<InputTable>,
    /// The memory that its rows have reserved.
    reserved: Option<MemoryReservation>,
}

impl Lookup {
    pub(super) fn new(table: Table, columns: SchemaRef, input: Arc<InputTable>) -> Self {
        Self {
            table,
            columns,
            input,
            reserved: None,
        }
    }

    /// Replaces the rows by the table's present ones.
    pub(super) async fn refresh(
        &mut self,
        catalog: &Catalog,
        memory: &MemoryReservation,
    ) -> Result<(), Error> {
        self.input.set(Vec::new());
        self.reserved = None;
        let (rows, reserved) = with_reopening(|| async {
            let (table, memory) = (&self.table, memory.new_empty());
            let rows = match &table.log {
                // A new sample of the topic could give other columns.
                Some(log) if table.archive.is_none() => {
                    newest_values(table, log, &self.columns, &memory).await?
                }
                _ => all_rows(&catalog.open(&table.name).await?, &self.columns, &memory).await?,
            };
            Ok((rows, memory))
        })
        .await?;
        self.input.set(rows);
        self.reserved = Some(reserved);
        Ok(())
    }
}

fn reserve(memory: &MemoryReservation, bytes: usize, table: &Table) -> Result<(), Error> {
    memory.try_resize(bytes).map_err(|_| {
        Error::refused(
            format!("the lookup table {} does not fit into memory", table.name),
            "raise --memory, or use fewer of its columns",
        )
    })
}

async fn all_rows(
    table: &Table,
    columns: &SchemaRef,
    memory: &MemoryReservation,
) -> Result<Vec<RecordBatch>, Error> {
    let mut batches = TableScan::whole(table, Arc::clone(columns))
        .await?
        .batches(0);
    let mut rows = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        reserve(memory, memory.size() + batch.get_array_memory_size(), table)?;
        rows.push(batch);
    }
    Ok(rows)
}

async fn newest_values(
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
    for range in log.present_ranges().await? {
        let partition = range.partition;
        let mut reads = log.read_with_deletions(range, &columns, BUFFER_BYTES);
        while let Some(read) = reads.try_next().await? {
            values.add(partition, read)?;
            reserve(memory, values.key_bytes + values.row_bytes, table)?;
        }
    }
    values.compact()?;
    reserve(memory, values.row_bytes, table)?;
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
            // Brokers refuse records without a key in a compacted topic, and compaction drops older ones.
            let Some(key) = key else { continue };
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
            let kept = select(batch, of_batch.iter().map(|place| place.1))?;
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
