//! A set of offsets or sequences as a few long ranges.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The end of an unbounded range.
pub(crate) const END: u64 = u64::MAX;

/// Sorted ranges that neither touch nor are empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RangeSet(Vec<Range<u64>>);

impl RangeSet {
    pub(crate) fn of(range: Range<u64>) -> Self {
        let mut ranges = Self::default();
        ranges.add(range);
        ranges
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().cloned()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The size of the ranges in memory.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Returns the parts of a range that are in the set.
    fn parts_of(&self, range: &Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let from = self.0.partition_point(|known| known.end <= range.start);
        self.0
            .iter()
            .skip(from)
            .map(|known| known.start.max(range.start)..known.end.min(range.end))
            .take_while(|part| !part.is_empty())
    }

    /// Returns the parts of a range that are not in the set.
    pub(crate) fn gaps_in(&self, range: &Range<u64>) -> Self {
        let mut gaps = Self::of(range.clone());
        self.parts_of(range).for_each(|part| gaps.remove(part));
        gaps
    }

    /// Counts the numbers of a range that are in the set.
    pub(crate) fn count(&self, range: &Range<u64>) -> u64 {
        self.parts_of(range).map(|part| part.end - part.start).sum()
    }

    pub(crate) fn covers(&self, range: &Range<u64>) -> bool {
        range.is_empty() || self.parts_of(range).next().as_ref() == Some(range)
    }

    pub(crate) fn contains(&self, number: u64) -> bool {
        self.covers(&(number..number + 1))
    }

    pub(crate) fn add(&mut self, mut range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let from = self.0.partition_point(|known| known.end < range.start);
        let to = self.0.partition_point(|known| known.start <= range.end);
        for known in self.0.drain(from..to) {
            range = range.start.min(known.start)..range.end.max(known.end);
        }
        self.0.insert(from, range);
    }

    pub(crate) fn remove(&mut self, range: Range<u64>) {
        if range.is_empty() {
            return;
        }
        let from = self.0.partition_point(|known| known.end <= range.start);
        let to = self.0.partition_point(|known| known.start < range.end);
        let touched: Vec<_> = self.0.drain(from..to).collect();
        if let Some((first, last)) = touched.first().zip(touched.last()) {
            self.add(first.start..range.start);
            self.add(range.end..last.end);
        }
    }

    pub(crate) fn with(mut self, other: &Self) -> Self {
        other.iter().for_each(|range| self.add(range));
        self
    }

    pub(crate) fn without(mut self, other: &Self) -> Self {
        other.iter().for_each(|range| self.remove(range));
        self
    }

    pub(crate) fn within(mut self, range: Range<u64>) -> Self {
        self.remove(0..range.start);
        self.remove(range.end..END);
        self
    }
}

/// Returns the shortest range that contains both.
pub(crate) fn around(one: Range<u64>, other: Range<u64>) -> Range<u64> {
    one.start.min(other.start)..one.end.max(other.end)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_behave_like_a_set(steps in prop::collection::vec((any::<bool>(), 0..40_u64, 0..40_u64), 0..20)) {
            let (mut ranges, mut set) = (RangeSet::default(), BTreeSet::new());
            for (adds, start, end) in steps {
                let (present, absent): (Vec<u64>, Vec<u64>) = (start..end).partition(|n| set.contains(n));
                prop_assert_eq!(ranges.count(&(start..end)), present.len() as u64);
                prop_assert_eq!(ranges.covers(&(start..end)), absent.is_empty());
                prop_assert!(ranges.gaps_in(&(start..end)).iter().flatten().eq(absent));
                if adds {
                    ranges.add(start..end);
                    set.extend(start..end);
                } else {
                    ranges.remove(start..end);
                    set.retain(|number| !(start..end).contains(number));
                }
                prop_assert!(ranges.iter().flatten().eq(set.iter().copied()));
                prop_assert!(ranges.0.windows(2).all(|pair| pair[0].end < pair[1].start));
            }
        }
    }
}
