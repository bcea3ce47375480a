//! Estimates the size of a range from batches that were fetched. A fetch cannot name an end, only a size.

use std::ops::Range;

use crate::fetch::FetchedBatch;

/// Sums over at least one batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct SizeEstimate {
    pub(super) bytes: usize,
    offsets: usize,
    batches: usize,
    largest_batch: usize,
}

impl SizeEstimate {
    /// Too low a guess costs one round trip; too high a one would keep small ranges from sharing any.
    pub(super) const GUESS: Self = Self {
        bytes: 1 << 10,
        offsets: 16,
        batches: 1,
        largest_batch: 4 << 10,
    };

    pub(super) fn of(batches: &[FetchedBatch]) -> Option<Self> {
        let each = batches.iter().map(|FetchedBatch { batch, .. }| Self {
            bytes: batch.bytes().len(),
            offsets: count(batch.header().base_offset..batch.header().next_offset()),
            batches: 1,
            largest_batch: batch.bytes().len(),
        });
        each.reduce(Self::merge)
    }

    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            bytes: self.bytes + other.bytes,
            offsets: self.offsets + other.offsets,
            batches: self.batches + other.batches,
            largest_batch: self.largest_batch.max(other.largest_batch),
        }
    }

    /// Returns the bytes that the first `max_bytes` of a range probably take, and a size that is likely to cover them.
    pub(super) fn for_range(self, offsets: Range<i64>, max_bytes: usize) -> (usize, usize) {
        let offsets = count(offsets);
        let bytes = (offsets.saturating_mul(self.bytes) / self.offsets).min(max_bytes);
        // A batch may reach beyond either end.
        let covering = bytes.saturating_add(self.largest_batch * offsets.min(2));
        (
            bytes.max(self.bytes / self.batches),
            covering.saturating_add(covering / 4),
        )
    }
}

fn count(offsets: Range<i64>) -> usize {
    usize::try_from(offsets.end.abs_diff(offsets.start))
        .unwrap_or(usize::MAX)
        .max(1)
}
