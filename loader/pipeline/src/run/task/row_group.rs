//! A row group as input to the encoder.
//!
//! Spilled rows keep all their columns together, but the encoder reads one leaf at a time. Rows that do not
//! fit into memory are therefore rewritten leaf by leaf.

use std::path::PathBuf;
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{Schema, SchemaRef};
use arrow_select::concat::concat;

use crate::encode::{EncodeError, Leaf, LeafSource};
use crate::spill::{BatchSpill, SpilledBatch};

/// The rows of one row group: first the blocks on disk, then the batches in memory.
pub(super) struct RowGroup {
    file: BatchSpill,
    /// One spilled batch per leaf for each block.
    blocks: Vec<Vec<SpilledBatch>>,
    batches: Vec<RecordBatch>,
    /// Memory of the batches that were read back from disk.
    read_bytes: usize,
    rows: usize,
}

impl RowGroup {
    pub(super) fn new(spill_dir: PathBuf) -> Self {
        Self {
            file: BatchSpill::new(spill_dir),
            blocks: Vec::new(),
            batches: Vec::new(),
            read_bytes: 0,
            rows: 0,
        }
    }

    /// Memory that the row group takes beyond the rows that were in memory already.
    pub(super) const fn read_bytes(&self) -> usize {
        self.read_bytes
    }

    /// Adds rows for which `read_bytes` of memory were allocated.
    pub(super) fn push(&mut self, batch: RecordBatch, read_bytes: usize) {
        self.rows += batch.num_rows();
        self.read_bytes += read_bytes;
        self.batches.push(batch);
    }

    /// Moves the batches to disk as one block. Blocks.
    pub(super) fn spill_by_leaf(&mut self) -> Result<(), EncodeError> {
        let batches = std::mem::take(&mut self.batches);
        let Some(first) = batches.first() else {
            return Ok(());
        };
        let mut block = Vec::new();
        for leaf in Leaf::all(first.schema_ref()) {
            let pieces: Vec<_> = batches
                .iter()
                .map(|batch| leaf.of(batch))
                .collect::<Result<_, _>>()?;
            let values = concat(&pieces.iter().map(|piece| &**piece).collect::<Vec<_>>())?;
            block.push(
                self.file
                    .append(&RecordBatch::try_new(schema_of(&leaf), vec![values])?)?,
            );
        }
        self.blocks.push(block);
        self.read_bytes = 0;
        Ok(())
    }
}

impl LeafSource for RowGroup {
    fn rows(&self) -> usize {
        self.rows
    }

    fn piece(&mut self, number: usize, leaf: &Leaf) -> Result<Option<ArrayRef>, EncodeError> {
        let Some(block) = self.blocks.get(number) else {
            return self
                .batches
                .as_slice()
                .piece(number - self.blocks.len(), leaf);
        };
        let spilled = block.get(leaf.number).ok_or_else(|| {
            arrow_schema::ArrowError::SchemaError(format!("the rows have no leaf {}", leaf.number))
        })?;
        let batch = self.file.read(*spilled, &schema_of(leaf))?;
        Ok(batch.columns().first().cloned())
    }
}

fn schema_of(leaf: &Leaf) -> SchemaRef {
    Arc::new(Schema::new([Arc::clone(&leaf.field)]))
}
