//! The records that a transform keeps until its drain.

use std::ops::Range;
use std::sync::Arc;

use broker_protocol::record::{self, Record, Records};

use super::groups::RowOrigin;

/// Consecutive batches of one partition, and their rows. The drain's work for each piece is shared among small batches.
#[derive(Debug)]
pub(super) struct Piece {
    pub(super) topic: Arc<str>,
    pub(super) partition: i32,
    pub(super) batches: Vec<Records>,
    pub(super) rows: Range<usize>,
    /// The least offset that may continue it; `None` if a batch has records that were not taken.
    pub(super) next_offset: Option<i64>,
}

impl Piece {
    pub(super) fn new(topic: &Arc<str>, partition: i32, first_row: usize) -> Self {
        Self {
            topic: Arc::clone(topic),
            partition,
            batches: Vec::new(),
            rows: first_row..first_row,
            next_offset: None,
        }
    }

    pub(super) fn is_continued_by(&self, topic: &Arc<str>, partition: i32, offset: i64) -> bool {
        Arc::ptr_eq(&self.topic, topic)
            && self.partition == partition
            && self.next_offset.is_some_and(|next| next <= offset)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Result<Record<'_>, record::Error>> {
        self.batches.iter().flatten()
    }

    pub(super) fn origin(&self) -> RowOrigin {
        RowOrigin {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
            rows: self.rows.clone(),
        }
    }

    pub(super) fn run(&self) -> (&str, i32, usize) {
        (&self.topic, self.partition, self.rows.len())
    }
}
