//! Rows that a followed statement holds in memory, or in an unnamed file.

use std::sync::Arc;

use datafusion::arrow::array::{BooleanArray, RecordBatch};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::error::ArrowError;
use loader_pipeline::spill::{SpillFile, SpillRange};

/// Clones are cheap. A file is freed with the last of its rows.
#[derive(Debug, Clone)]
pub(super) enum HeldRows {
    InMemory(RecordBatch),
    Spilled(Arc<SpillFile>, SpillRange),
    Filtered(Box<Self>, BooleanArray),
}

impl HeldRows {
    /// Moves the rows to the end of a file, and returns the memory that this frees. It blocks.
    pub(super) fn spill(&mut self, file: Arc<SpillFile>) -> Result<usize, ArrowError> {
        let Self::InMemory(rows) = self else {
            return Ok(0);
        };
        let freed = rows.get_array_memory_size();
        let range = file.append_rows(rows)?;
        *self = Self::Spilled(file, range);
        Ok(freed)
    }

    pub(super) fn read(&self) -> Result<RecordBatch, ArrowError> {
        match self {
            Self::InMemory(rows) => Ok(rows.clone()),
            Self::Filtered(all, kept) => filter_record_batch(&all.read()?, kept),
            Self::Spilled(file, range) => file.read_rows(*range),
        }
    }

    pub(super) fn is_spilled(&self) -> bool {
        match self {
            Self::InMemory(_) => false,
            Self::Spilled(..) => true,
            Self::Filtered(all, _) => all.is_spilled(),
        }
    }
}
