//! The rows that a statement returns.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use futures::{Stream, StreamExt as _};

use crate::error::Error;
use crate::observer::Omissions;
use crate::table::Batches;

/// A stream of Arrow batches. Dropping it stops the statement, and gives the observer its last warnings.
pub struct Answer {
    schema: SchemaRef,
    batches: Batches,
    omissions: Arc<Omissions>,
}

impl Answer {
    pub(crate) fn new(schema: SchemaRef, batches: Batches, omissions: &Arc<Omissions>) -> Self {
        Self {
            schema,
            batches,
            omissions: Arc::clone(omissions),
        }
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
