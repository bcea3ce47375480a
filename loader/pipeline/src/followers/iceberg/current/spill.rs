//! Holds events in memory, or else on the local disk, in buckets by the hash of their keys.

use std::collections::VecDeque;

use arrow_array::RecordBatch;
use arrow_schema::ArrowError;
use arrow_select::interleave::interleave_record_batch;
use loader_rows::current::{ChangeColumns, hash_rows, without_superseded};

use crate::job::EngineConfig;
use crate::quantity::in_bytes;
use crate::spill::{SpillFile, SpillRange};

/// The memory that sorting and finding an event takes.
const EVENT_BYTES: usize = 200;
const MAX_BUCKETS: u64 = 8_192;

/// Batches, and the memory that a pass needs for them.
#[derive(Default)]
pub(super) struct HeldEvents {
    pub(super) batches: Vec<RecordBatch>,
    pub(super) bytes: usize,
}

impl HeldEvents {
    fn push(&mut self, bytes: usize, rows: RecordBatch) {
        self.bytes += bytes + rows.num_rows() * EVENT_BYTES;
        self.batches.push(rows);
    }
}

/// Its calls block.
pub(super) struct EventBuckets<'a> {
    columns: &'a ChangeColumns,
    pub(super) max_bytes: usize,
    /// The most events that may come.
    max_events: u64,
    held: HeldEvents,
    pub(super) file: SpillFile,
    /// Each bucket's batches in the file.
    buckets: VecDeque<Vec<SpillRange>>,
}

impl<'a> EventBuckets<'a> {
    pub(super) fn new(columns: &'a ChangeColumns, engine: &EngineConfig, max_events: u64) -> Self {
        Self {
            columns,
            max_bytes: in_bytes(engine.memory) / 4,
            max_events,
            held: HeldEvents::default(),
            file: SpillFile::new(engine.spill_dir.clone().unwrap_or_else(std::env::temp_dir)),
            buckets: VecDeque::new(),
        }
    }

    pub(super) fn push(&mut self, rows: RecordBatch) -> Result<(), ArrowError> {
        if rows.num_rows() > 0 {
            self.held.push(rows.get_array_memory_size(), rows);
        }
        if self.held.bytes > self.max_bytes {
            self.spill()?;
        }
        Ok(())
    }

    fn spill(&mut self) -> Result<(), ArrowError> {
        let batches = std::mem::take(&mut self.held).batches;
        if self.file.bytes() == 0 {
            // If the first events are typical, a bucket takes a quarter of the memory.
            let fitting: usize = batches.iter().map(RecordBatch::num_rows).sum();
            self.buckets = (0..(4 * self.max_events / fitting.max(1) as u64).clamp(1, MAX_BUCKETS))
                .map(|_| Vec::new())
                .collect();
        }

        let mut places = vec![Vec::new(); self.buckets.len()];
        for (batch, rows) in batches.iter().enumerate() {
            for (row, hash) in hash_rows(&self.columns.keys_of(rows)?)
                .into_iter()
                .enumerate()
            {
                let bucket = usize::try_from(hash % self.buckets.len() as u64).unwrap_or(0);
                places
                    .get_mut(bucket)
                    .into_iter()
                    .for_each(|places| places.push((batch, row)));
            }
        }
        for (bucket, places) in self
            .buckets
            .iter_mut()
            .zip(places)
            .filter(|(_, places)| !places.is_empty())
        {
            let rows = interleave_record_batch(&Vec::from_iter(&batches), &places)?;
            bucket.push(self.file.append_rows(&rows)?);
        }
        Ok(())
    }

    /// Takes all events of some keys; none once all are taken.
    pub(super) fn take(&mut self) -> Result<HeldEvents, ArrowError> {
        if self.file.bytes() > 0 && !self.held.batches.is_empty() {
            self.spill()?;
        }
        let (mut taken, mut limit) = (std::mem::take(&mut self.held), self.max_bytes);
        while taken.bytes < self.max_bytes * 2 / 3
            && let Some(bucket) = self.buckets.pop_front()
        {
            for range in bucket {
                taken.push(range.length, self.file.read_rows(range)?);
                if taken.bytes > limit {
                    let rows =
                        without_superseded(self.columns, &std::mem::take(&mut taken).batches)?;
                    taken.push(rows.get_array_memory_size(), rows);
                    limit = limit.max(2 * taken.bytes);
                }
            }
        }
        Ok(taken)
    }
}
