//! Copies rows out of a batch.

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, UInt32Array};
use datafusion::arrow::compute::take_arrays;
use datafusion::arrow::error::ArrowError;

/// Copies some rows, also of a batch without columns.
pub(crate) fn take_rows(
    batch: &RecordBatch,
    rows: impl Iterator<Item = u32>,
) -> Result<RecordBatch, ArrowError> {
    let rows = UInt32Array::from_iter_values(rows);
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    RecordBatch::try_new_with_options(
        batch.schema(),
        take_arrays(batch.columns(), &rows, None)?,
        &options,
    )
}
