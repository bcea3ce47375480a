//! Rows buffered for their row group: in memory up to a limit, then on local disk.
//!
//! ```text
//! sorted batch ─► Arc<HeldBatch> ◄── slices of file A, B, C …    (freed with the last slice)
//!                      │ over the limit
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
use super::spill::{SpillFile, SpilledBatch};
use crate::encode::{EncodeError, bytes_of};
use crate::run::memory::TaskMemory;

/// Small slices are merged on disk up to this size.
const SMALL_BYTES: usize = 1 << 20;
/// A row group that does not fit into memory is sorted by leaf in blocks of this size.
const BLOCK_BYTES: usize = 4 << 20;

/// The buffered rows of an attempt.
pub(super) struct RowBuffer {
    bytes: Arc<AtomicUsize>,
    most_bytes: usize,
    spill: SpillFile,
}

/// A batch in memory; its bytes are counted until its last slice is gone.
pub(super) struct BufferedBatch {
    pub(super) rows: RecordBatch,
    /// Its size in memory.
    pub(super) bytes: usize,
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
}

impl RowBuffer {
    pub(super) fn new(memory: &TaskMemory) -> Self {
        Self {
            bytes: Arc::new(AtomicUsize::new(0)),
            most_bytes: memory.held_bytes,
            spill: SpillFile::new(memory.spill_dir.clone()),
        }
    }

    /// Registers a batch, so that files can hold slices of it.
    pub(super) fn hold(&self, rows: RecordBatch) -> Arc<BufferedBatch> {
        let bytes = rows.get_array_memory_size();
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Arc::new(BufferedBatch {
            rows,
            bytes,
            total: Arc::clone(&self.bytes),
        })
    }

    /// Returns true if `more` bytes would exceed the limit.
    pub(super) fn is_full(&self, more: usize) -> bool {
        self.bytes.load(Ordering::Relaxed).saturating_add(more) > self.most_bytes
    }

    /// Returns the bytes spilled to local disk.
    pub(super) const fn spilled_bytes(&self) -> u64 {
        self.spill.bytes()
    }

    /// Spills a file's rows. Small slices are merged; large ones are written as they are, to avoid a copy. Blocks.
    pub(super) fn spill(
        &mut self,
        waiting: &mut WaitingRows,
        schema: &SchemaRef,
    ) -> Result<(), EncodeError> {
        let on_disk = |piece: &RowSlice| matches!(piece, RowSlice::Disk(_));
        let first = waiting.pieces.partition_point(on_disk);
        let in_memory = waiting.pieces.split_off(first);
        let mut small = Vec::new();
        let mut small_bytes = 0;
        for slice in in_memory.into_iter().filter_map(RowSlice::slice) {
            let bytes = bytes_of(&slice, 0, slice.num_rows());
            if small_bytes + bytes > SMALL_BYTES {
                self.spill_together(&mut small, waiting, schema)?;
                small_bytes = 0;
            }
            small.push(slice);
            small_bytes += bytes;
        }
        self.spill_together(&mut small, waiting, schema)
    }

    fn spill_together(
        &mut self,
        slices: &mut Vec<RecordBatch>,
        waiting: &mut WaitingRows,
        schema: &SchemaRef,
    ) -> Result<(), EncodeError> {
        let segment = match slices.as_slice() {
            [] => return Ok(()),
            [only] => self.spill.append(only)?,
            several => {
                let joined = concat_batches(schema, several)?;
                self.spill.append(&joined)?
            }
        };
        slices.clear();
        waiting.pieces.push(RowSlice::Disk(segment));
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
            RowSlice::Disk(segment) => self.spill.read(segment, schema)?,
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
            Self::Disk(segment) => segment.bytes_in_memory(),
        }
    }

    fn slice(self) -> Option<RecordBatch> {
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
        self.pieces.push(RowSlice::Memory { batch, rows });
    }
}
