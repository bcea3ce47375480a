//! The rows that a statement returns.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{DataType, Field, SchemaRef};
use futures::{Stream, StreamExt as _};

use crate::error::Error;
use crate::json;
use crate::observer::Omissions;
use crate::table::Batches;

/// A stream of Arrow batches. Dropping it stops the statement, and gives the observer its last warnings.
pub struct Answer {
    schema: SchemaRef,
    batches: Batches,
    omissions: Arc<Omissions>,
    /// The columns of the statement's tables in which fields have bytes.
    byte_columns: Vec<String>,
}

impl Answer {
    pub(crate) fn new(schema: SchemaRef, batches: Batches, omissions: &Arc<Omissions>) -> Self {
        Self {
            schema,
            batches,
            omissions: Arc::clone(omissions),
            byte_columns: Vec::new(),
        }
    }

    pub(crate) fn with_byte_columns(mut self, byte_columns: Vec<String>) -> Self {
        self.byte_columns = byte_columns;
        self
    }

    /// Returns a column with a field's bytes that [`json::for_each`] prints as text, and that could be taken for base64.
    #[doc(hidden)]
    #[must_use]
    pub fn base64_lookalike<'a>(&self, rows: &'a RecordBatch) -> Option<&'a str> {
        // A replay has the parts of a record under their names without the underscore.
        let may_be_field = |column: &Field| {
            let is_part = matches!(
                column.name().trim_start_matches('_'),
                "key" | "value" | "headers"
            ) && !matches!(column.data_type(), DataType::Struct(_));
            self.byte_columns.contains(column.name()) || !(is_part || self.byte_columns.is_empty())
        };
        let mut columns = rows.schema_ref().fields().iter().zip(rows.columns());
        let (field, _) = columns
            .find(|(field, values)| may_be_field(field) && json::has_base64_lookalike(values))?;
        Some(field.name())
    }

    /// Returns a column with times that have lost their nanoseconds.
    #[doc(hidden)]
    #[must_use]
    pub fn rounded_times<'a>(&self, rows: &'a RecordBatch) -> Option<&'a str> {
        self.omissions.rounded_times.lock().column_in(rows)
    }

    /// The columns of every batch.
    #[must_use]
    pub const fn schema(&self) -> &SchemaRef {
        &self.schema
    }
}

impl Stream for Answer {
    type Item = Result<RecordBatch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.batches.poll_next_unpin(context)
    }
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.omissions.report();
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer")
            .field("schema", &self.schema)
            .finish_non_exhaustive()
    }
}
