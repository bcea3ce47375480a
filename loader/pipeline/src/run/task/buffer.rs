//! Rows buffered for their row group: in memory up to a limit, then on local disk.
//!
//! ```text
//! sorted batch ─► Arc<BufferedBatch> ◄── slices of file A, B, C …    (freed with the last slice)
//!                      │ over the limit: the oldest batches
//!                      ▼
//!                 spill file: one batch per file, in the order of its rows
//! ```
//! Spilling does not affect the output: a file's slices are read back in the order in which they were added.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow_array::RecordBatch;
use arrow_schema::SchemaRef;
use arrow_select::concat::concat_batches;

use super::row_group::RowGroup;
use crate::encode::{EncodeError, bytes_of};
use crate::run::memory::TaskMemory;
use crate::spill::{BatchSpill, SpilledBatch};

/// Small slices are merged on disk up to this size.
const SMALL_BYTES: usize = 1 << 20;
/// A row group that does not fit into memory is sorted by leaf in blocks of this size.
const BLOCK_BYTES: usize = 4 << 20;

/// The buffered rows of an attempt.
pub(super) struct RowBuffer {
    bytes: Arc<AtomicUsize>,
    max_bytes: usize,
    /// The part of the limit that the encoders have taken for the pages of unfinished row groups.
    page_bytes: usize,
    /// The bytes of all batches so far, including those that are gone.
    added_bytes: usize,
    spill: BatchSpill,
}

/// A batch in memory; its bytes are counted until its last slice is gone.
pub(super) struct BufferedBatch {
    pub(super) rows: RecordBatch,
    /// Its size in memory.
    pub(super) bytes: usize,
    /// The bytes of all earlier batches.
    start: usize,
    total: Arc<AtomicUsize>,
}

/// Consecutive rows of one file.
enum RowSlice {
    Memory {
        batch: Arc<BufferedBatch>,
        rows: Range<usize>,
    },
    Disk(SpilledBatch),
}

/// The buffered rows of one file, in order: first on disk, then in memory.
#[derive(Default)]
pub(super) struct WaitingRows {
    pieces: Vec<RowSlice>,
    rows: usize,
}

impl RowBuffer {
    pub(super) fn new(memory: &TaskMemory) -> Self {
        Self {
            bytes: Arc::new(AtomicUsize::new(0)),
            max_bytes: memory.held_bytes,
            page_bytes: 0,
            added_bytes: 0,
            spill: BatchSpill::new(memory.spill_dir.clone()),
        }
    }

    /// Registers a batch, so that files can hold slices of it.
    pub(super) fn hold(&mut self, rows: RecordBatch) -> Arc<BufferedBatch> {
        let bytes = rows.get_array_memory_size();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let start = self.added_bytes;
        self.added_bytes += bytes;
        Arc::new(BufferedBatch {
            rows,
            bytes,
            start,
            total: Arc::clone(&self.bytes),
        })
    }

    /// Returns the bytes of the newest batches that may stay in memory, if `more` bytes would exceed the limit.
    ///
    /// The first spill frees a quarter of the limit, so that a small excess costs little. Each later one frees as much as
    /// all before it, so that a large task does not cut its files into many small batches.
    pub(super) fn bytes_to_keep(&self, more: usize) -> Option<usize> {
        let spilled = usize::try_from(self.spill.bytes()).unwrap_or(usize::MAX);
        let max_bytes = self.max_bytes.saturating_sub(self.page_bytes);
        let to_free = spilled.max(max_bytes / 4).saturating_add(more);
        let is_full = self.bytes.load(Ordering::Relaxed).saturating_add(more) > max_bytes;
        is_full.then(|| max_bytes.saturating_sub(to_free))
    }

    /// Returns the bytes that further pages may take. Spilling does not free them, so encoding stops after the
    /// column with which they exceed half of the limit.
    pub(super) const fn room_for_pages(&self) -> usize {
        (self.max_bytes / 2).saturating_sub(self.page_bytes)
    }

    /// Notes that the pages of one file have grown or shrunk from `before` to `after` bytes.
    pub(super) const fn resize_pages(&mut self, before: usize, after: usize) {
        self.page_bytes = self.page_bytes + after - before;
    }

    /// Copies a file's rows in memory if they keep much larger batches alive, whose other rows are soon encoded too.
    pub(super) fn compact(
        &mut self,
        waiting: &mut WaitingRows,
        schema: &SchemaRef,
    ) -> Result<(), EncodeError> {
        let Some(mut slices) = waiting.in_memory() else {
            return Ok(());
        };
        if waiting
            .pieces
            .iter()
            .map(RowSlice::rows_kept_alive)
            .sum::<usize>()
            > waiting.rows * 3 / 2
        {
            // `concat_batches` copies only if there are two.
            slices.push(RecordBatch::new_empty(SchemaRef::clone(schema)));
            let copy = self.hold(concat_batches(schema, &slices)?);
            *waiting = WaitingRows::default();
            waiting.push(&copy, 0..copy.rows.num_rows());
        }
        Ok(())
    }

    /// Returns the bytes spilled to local disk.
    pub(super) fn spilled_bytes(&self) -> u64 {
        self.spill.bytes()
    }

    /// Spills a file's rows, except for those in the newest `kept_bytes` of all batches. Small slices are merged; large
    /// ones are written as they are, to avoid a copy. Blocks.
    pub(super) fn spill(
        &mut self,
        waiting: &mut WaitingRows,
        schema: &SchemaRef,
        kept_bytes: usize,
    ) -> Result<(), EncodeError> {
        let kept_from = self.added_bytes.saturating_sub(kept_bytes);
        let is_old = |piece: &RowSlice| !matches!(piece, RowSlice::Memory { batch, .. } if batch.start >= kept_from);
        let kept = waiting
            .pieces
            .split_off(waiting.pieces.partition_point(is_old));
        let on_disk = |piece: &RowSlice| matches!(piece, RowSlice::Disk(_));
        let first = waiting.pieces.partition_point(on_disk);
        let in_memory = waiting.pieces.split_off(first);
        let mut small = Vec::new();
        let mut small_bytes = 0;
        for slice in in_memory.into_iter().filter_map(|piece| piece.slice()) {
            let bytes = bytes_of(&slice, 0, slice.num_rows());
            if small_bytes + bytes > SMALL_BYTES {
                self.spill_together(&mut small, waiting, schema)?;
                small_bytes = 0;
            }
            small.push(slice);
            small_bytes += bytes;
        }
        self.spill_together(&mut small, waiting, schema)?;
        waiting.pieces.extend(kept);
        Ok(())
    }

    fn spill_together(
        &mut self,
        slices: &mut Vec<RecordBatch>,
        waiting: &mut WaitingRows,
        schema: &SchemaRef,
    ) -> Result<(), EncodeError> {
        let spilled = match slices.as_slice() {
            [] => return Ok(()),
            [only] => self.spill.append(only)?,
            several => {
                let joined = concat_batches(schema, several)?;
                self.spill.append(&joined)?
            }
        };
        slices.clear();
        waiting.pieces.push(RowSlice::Disk(spilled));
        Ok(())
    }

    /// Takes a file's rows, in order, within the memory of one encoder. Blocks if they are on disk.
    pub(super) fn take(
        &mut self,
        waiting: WaitingRows,
        schema: &SchemaRef,
        memory: &TaskMemory,
    ) -> Result<RowGroup, EncodeError> {
        let mut group = RowGroup::new(memory.spill_dir.clone());
        let mut unread: usize = waiting.pieces.iter().map(RowSlice::bytes_to_read).sum();
        for piece in waiting.pieces {
            let read = group.read_bytes();
            if unread > 0 && read >= BLOCK_BYTES && read + unread > memory.max_read_back() {
                group.spill_by_leaf()?;
            }
            let bytes = piece.bytes_to_read();
            group.push(self.read(piece, schema)?, bytes);
            unread -= bytes;
        }
        Ok(group)
    }

    /// Takes a file's rows in order, one slice at a time. Blocks if they are on disk.
    pub(super) fn batches(
        &mut self,
        waiting: WaitingRows,
        schema: &SchemaRef,
    ) -> impl Iterator<Item = Result<RecordBatch, EncodeError>> {
        waiting
            .pieces
            .into_iter()
            .map(move |piece| self.read(piece, schema))
    }

    fn read(&mut self, piece: RowSlice, schema: &SchemaRef) -> Result<RecordBatch, EncodeError> {
        Ok(match piece {
            RowSlice::Memory { batch, rows } => batch.rows.slice(rows.start, rows.len()),
            RowSlice::Disk(spilled) => self.spill.read(spilled, schema)?,
        })
    }
}

impl Drop for BufferedBatch {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl RowSlice {
    const fn bytes_to_read(&self) -> usize {
        match self {
            Self::Memory { .. } => 0,
            Self::Disk(spilled) => spilled.bytes_in_memory(),
        }
    }

    fn rows_kept_alive(&self) -> usize {
        match self {
            Self::Memory { batch, .. } => batch.rows.num_rows(),
            Self::Disk(_) => 0,
        }
    }

    fn slice(&self) -> Option<RecordBatch> {
        match self {
            Self::Memory { batch, rows } => Some(batch.rows.slice(rows.start, rows.len())),
            Self::Disk(_) => None,
        }
    }
}

impl WaitingRows {
    pub(super) const fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    pub(super) fn push(&mut self, batch: &Arc<BufferedBatch>, rows: Range<usize>) {
        let batch = Arc::clone(batch);
        self.rows += rows.len();
        self.pieces.push(RowSlice::Memory { batch, rows });
    }

    /// Returns the number of rows, or 0 if some are on disk.
    pub(super) fn rows_in_memory(&self) -> usize {
        match self.pieces.first() {
            Some(RowSlice::Memory { .. }) => self.rows,
            _ => 0,
        }
    }

    /// Returns the rows, unless some are on disk.
    pub(super) fn in_memory(&self) -> Option<Vec<RecordBatch>> {
        self.pieces.iter().map(RowSlice::slice).collect()
    }

    /// Forgets the first rows, which are in memory.
    pub(super) fn advance(&mut self, mut count: usize) {
        self.rows -= count;
        self.pieces.retain_mut(|piece| {
            let RowSlice::Memory { rows, .. } = piece else {
                return true;
            };
            let passed = count.min(rows.len());
            (rows.start, count) = (rows.start + passed, count - passed);
            rows.start < rows.end
        });
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::Int64Array;
    use bytesize::ByteSize;

    use super::*;
    use crate::job::EngineConfig;

    #[test]
    fn a_small_excess_spills_only_the_oldest_rows_and_keeps_their_order() {
        let mut memory = TaskMemory::for_tasks(&EngineConfig::default(), 1, ByteSize::mib(1));
        memory.held_bytes = 800_000;
        let (mut buffer, mut waiting) = (RowBuffer::new(&memory), WaitingRows::default());
        let batch = |n: i64| {
            RecordBatch::try_from_iter([("n", Arc::new(Int64Array::from(vec![n; 10_000])) as _)])
                .unwrap()
        };
        let (batches, schema): (Vec<_>, _) = ((0..10).map(batch).collect(), batch(0).schema());
        for rows in &batches {
            assert_eq!(buffer.bytes_to_keep(0), None);
            waiting.push(&buffer.hold(rows.clone()), 0..rows.num_rows());
        }
        let kept_bytes = buffer.bytes_to_keep(0).unwrap();
        buffer.spill(&mut waiting, &schema, kept_bytes).unwrap();
        assert_eq!(
            (
                buffer.spilled_bytes() / 80_000,
                buffer.bytes_to_keep(200_000)
            ),
            (3, None)
        );
        let read: Vec<_> = buffer
            .batches(waiting, &schema)
            .map(Result::unwrap)
            .collect();
        assert_eq!(
            concat_batches(&schema, &read).unwrap(),
            concat_batches(&schema, &batches).unwrap()
        );
    }

    #[test]
    fn the_rows_after_the_last_page_keep_no_large_batch_alive() {
        let memory = TaskMemory::for_tasks(&EngineConfig::default(), 1, ByteSize::mib(1));
        let (mut buffer, mut waiting) = (RowBuffer::new(&memory), WaitingRows::default());
        let numbers = Arc::new(Int64Array::from_iter_values(0..10_000));
        let rows = RecordBatch::try_from_iter([("n", numbers as _)]).unwrap();
        waiting.push(&buffer.hold(rows.clone()), 0..10_000);
        waiting.advance(9_000);
        buffer.compact(&mut waiting, &rows.schema()).unwrap();
        assert_eq!(waiting.in_memory(), Some(vec![rows.slice(9_000, 1_000)]));
        assert!(buffer.bytes.load(Ordering::Relaxed) < 9_000);
    }
}
