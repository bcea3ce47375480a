//! The rows that a statement returns.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use futures::{Stream, StreamExt as _};

use crate::error::Error;
use crate::json;
use crate::observer::Omissions;
use crate::table::{Batches, is_part_of_record};

/// A stream of Arrow batches. Dropping it stops the statement, and gives the observer its last warnings.
pub struct Answer {
    schema: SchemaRef,
    batches: Batches,
    omissions: Arc<Omissions>,
    /// True if a table of the statement has fields of bytes.
    has_byte_fields: bool,
}

impl Answer {
    pub(crate) fn new(schema: SchemaRef, batches: Batches, omissions: &Arc<Omissions>) -> Self {
        Self {
            schema,
            batches,
            omissions: Arc::clone(omissions),
            has_byte_fields: false,
        }
    }

    pub(crate) const fn with_byte_fields(mut self, has_byte_fields: bool) -> Self {
        self.has_byte_fields = has_byte_fields;
        self
    }

    /// Returns a column with a field's bytes that [`json::for_each`] prints as text, and that could be taken for base64.
    #[doc(hidden)]
    #[must_use]
    pub fn base64_lookalike<'a>(&self, rows: &'a RecordBatch) -> Option<&'a str> {
        let mut columns = rows.schema_ref().fields().iter().zip(rows.columns());
        let (field, _) = columns.find(|(field, values)| {
            self.has_byte_fields
                && !is_part_of_record(field.name())
                && json::has_base64_lookalike(values)
        })?;
        Some(field.name())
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
