//! Decides which offsets of a mirror's copy are lost.
//!
//! A copy aborts the transactions that are open at a gap, with markers at the gap's first offsets. The source may have
//! committed them, so their records are lost like those in the gap.

use std::collections::BTreeMap;
use std::ops::Range;

use loader_dataset::plan::Isolation;

/// Takes the holes and batches of one partition, in order.
#[derive(Debug)]
pub(super) struct LossSearch {
    /// The gaps that the copy has recorded.
    recorded: Vec<Range<i64>>,
    /// False if a hole outside those gaps may have another cause, such as compaction.
    every_hole_counts: bool,
    isolation: Isolation,
    /// The offsets of each producer's open transaction.
    open: BTreeMap<i64, Vec<Range<i64>>>,
    lost: Vec<Range<i64>>,
}

impl LossSearch {
    pub(super) const fn new(
        recorded: Vec<Range<i64>>,
        every_hole_counts: bool,
        isolation: Isolation,
    ) -> Self {
        Self {
            recorded,
            every_hole_counts,
            isolation,
            open: BTreeMap::new(),
            lost: Vec::new(),
        }
    }

    pub(super) fn add_hole(&mut self, hole: Range<i64>) {
        if self.every_hole_counts {
            append(&mut self.lost, hole);
            return;
        }
        for gap in &self.recorded {
            append(
                &mut self.lost,
                gap.start.max(hole.start)..gap.end.min(hole.end),
            );
        }
    }

    pub(super) fn add_transactional(&mut self, producer_id: i64, offsets: Range<i64>) {
        // Any other job loads these records whatever their outcome.
        if self.isolation == Isolation::ReadCommitted {
            append(self.open.entry(producer_id).or_default(), offsets);
        }
    }

    pub(super) fn add_marker(&mut self, producer_id: i64, marker: Range<i64>, is_abort: bool) {
        let records = self.open.remove(&producer_id).unwrap_or_default();
        if is_abort && self.recorded.iter().any(|gap| gap.contains(&marker.start)) {
            self.lost.extend(records);
            self.lost.push(marker);
        }
    }

    /// Returns the lost offsets, in order.
    pub(super) fn finish(mut self) -> Vec<Range<i64>> {
        self.lost.sort_by_key(|offsets| offsets.start);
        let mut joined = Vec::new();
        for offsets in self.lost {
            append(&mut joined, offsets);
        }
        joined
    }
}

/// Adds a range that is not empty, and joins it with an adjacent last one.
fn append(ranges: &mut Vec<Range<i64>>, next: Range<i64>) {
    match ranges.last_mut() {
        _ if next.is_empty() => {}
        Some(last) if last.end == next.start => last.end = next.end,
        _ => ranges.push(next),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost(every_hole_counts: bool, isolation: Isolation) -> Vec<Range<i64>> {
        let mut search = LossSearch::new(vec![10..20, 30..40], every_hole_counts, isolation);
        search.add_transactional(1, 0..2);
        search.add_marker(1, 2..3, true);
        search.add_transactional(1, 3..5);
        search.add_hole(6..7);
        search.add_transactional(1, 8..10);
        search.add_marker(1, 10..11, true);
        search.add_hole(11..20);
        search.finish()
    }

    #[test]
    fn only_the_transaction_that_a_gap_has_aborted_is_lost() {
        assert_eq!(lost(false, Isolation::ReadCommitted), [3..5, 8..20]);
        assert_eq!(lost(true, Isolation::ReadCommitted), [3..5, 6..7, 8..20]);
        assert_eq!(lost(true, Isolation::ReadUncommitted), [6..7, 10..20]);
    }
}
