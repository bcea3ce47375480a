//! Holds events in memory, or else on the local disk, in buckets by the hash of their keys.

use std::collections::VecDeque;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use arrow_array::RecordBatch;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use arrow_select::interleave::interleave_record_batch;
use loader_rows::current::{ChangeColumns, hash_rows, without_superseded};

use crate::job::EngineConfig;
use crate::quantity::in_bytes;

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
    pub(super) directory: PathBuf,
    file: Option<File>,
    file_bytes: u64,
    /// The start and the length of each bucket's batches in the file.
    buckets: VecDeque<Vec<(u64, usize)>>,
}

impl<'a> EventBuckets<'a> {
    pub(super) fn new(columns: &'a ChangeColumns, engine: &EngineConfig, max_events: u64) -> Self {
        Self {
            columns,
            max_bytes: in_bytes(engine.memory) / 4,
            max_events,
            held: HeldEvents::default(),
            directory: engine.spill_dir.clone().unwrap_or_else(std::env::temp_dir),
            file: None,
            file_bytes: 0,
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
        let file = match &mut self.file {
            Some(file) => file,
            none => {
                // If the first events are typical, a bucket takes a quarter of the memory.
                let fitting: usize = batches.iter().map(RecordBatch::num_rows).sum();
                self.buckets = (0..(4 * self.max_events / fitting.max(1) as u64)
                    .clamp(1, MAX_BUCKETS))
                    .map(|_| Vec::new())
                    .collect();
                none.insert(tempfile::tempfile_in(&self.directory)?)
            }
        };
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
            let mut writer = StreamWriter::try_new(Vec::new(), rows.schema_ref())?;
            writer.write(&rows)?;
            let bytes = writer.into_inner()?;
            file.write_all_at(&bytes, self.file_bytes)?;
            bucket.push((self.file_bytes, bytes.len()));
            self.file_bytes += bytes.len() as u64;
        }
        Ok(())
    }

    /// Takes all events of some keys; none once all are taken.
    pub(super) fn take(&mut self) -> Result<HeldEvents, ArrowError> {
        if self.file.is_some() && !self.held.batches.is_empty() {
            self.spill()?;
        }
        let (mut taken, mut limit) = (std::mem::take(&mut self.held), self.max_bytes);
        while taken.bytes < self.max_bytes * 2 / 3
            && let Some((file, bucket)) = self.file.as_ref().zip(self.buckets.pop_front())
        {
            for (start, length) in bucket {
                let mut bytes = vec![0; length];
                file.read_exact_at(&mut bytes, start)?;
                for rows in StreamReader::try_new(bytes.as_slice(), None)? {
                    taken.push(length, rows?);
                }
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
