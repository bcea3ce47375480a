//! Proves from a producer instance's counts alone that none of them is lost.
//!
//! If timestamps are out of order, the sequence ranges of counts overlap. Once a group of overlapping counts has as many
//! records as it spans sequences, each of those sequences is in one of them. So the kept windows can be complete although
//! the audit has never read the older records between theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::WindowCount;
use crate::ranges::RangeSet;

/// Tracks which sequences of one producer instance are known to be in its counts.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct CountCoverage {
    /// The sequences that are known to be in a count.
    counted: RangeSet,
    /// The counts of incomplete groups, with their arrival times.
    pending: BTreeMap<CountSpan, i64>,
    /// True if two counts have the same sequence. Their sums then prove nothing.
    has_reuse: bool,
}

/// A count whose `records` lie in `start..end`, with one at each end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct CountSpan {
    start: u64,
    end: u64,
    records: u64,
}

impl CountCoverage {
    /// The sequences that were known to be in a count at the last [`Self::close_groups`].
    pub(crate) fn counted(&self) -> Option<&RangeSet> {
        (!self.has_reuse).then_some(&self.counted)
    }

    /// Adds a count. Unless `is_new`, it may be a duplicate of an earlier one.
    pub(super) fn add(&mut self, count: &WindowCount, is_new: bool) {
        let (sequences, records) = (&count.sequences, count.records);
        if records == 0 || self.has_reuse {
            return;
        }
        if self.counted.covers(sequences) {
            self.has_reuse = is_new;
        } else if count.foreign_sequences() == 0 {
            self.has_reuse = self.counted.count(sequences) > 0;
            self.counted.add(sequences.clone());
        } else {
            let Range { start, end } = *sequences;
            let known = self.pending.insert(
                CountSpan {
                    start,
                    end,
                    records,
                },
                count.arrived_ms,
            );
            self.has_reuse = known.is_some() && is_new;
        }
    }

    /// Forgets the pending counts that arrived before `since_ms`.
    pub(super) fn expire(&mut self, since_ms: i64) {
        self.pending.retain(|_, arrived_ms| *arrived_ms >= since_ms);
    }

    /// Replaces each complete group by its sequences.
    pub(super) fn close_groups(&mut self) {
        let (mut counts, mut ends) = (self.pending.keys().peekable(), BTreeSet::new());
        while let Some(first) = counts.peek() {
            let (mut group, mut records) = (first.start..first.end, 0_u64);
            while let Some(count) = counts.next_if(|count| count.start < group.end) {
                for sequence in [count.start, count.end - 1] {
                    self.has_reuse |= !ends.insert(sequence) || self.counted.contains(sequence);
                }
                group.end = group.end.max(count.end);
                records = records.saturating_add(count.records);
            }
            let uncounted = group.end - group.start - self.counted.count(&group);
            self.has_reuse |= records > uncounted;
            if records == uncounted {
                self.counted.add(group);
            }
        }
        self.pending
            .retain(|count, _| !self.has_reuse && !self.counted.contains(count.start));
    }

    pub(super) fn bytes(&self) -> usize {
        self.counted.bytes() + self.pending.len() * size_of::<(CountSpan, i64)>()
    }
}
