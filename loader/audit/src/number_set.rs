//! A set of offsets or sequences that grows one number at a time. It is nearly always a single run.

use std::ops::Range;

use roaring::RoaringTreemap;
use serde::{Deserialize, Serialize};

use crate::ranges::RangeSet;

/// Numbers below `u64::MAX`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum NumberSet {
    Run(Range<u64>),
    Bits(Box<RoaringTreemap>),
}

impl Default for NumberSet {
    fn default() -> Self {
        Self::Run(0..0)
    }
}

impl NumberSet {
    /// Adds a number. Returns false if it was present.
    #[inline]
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        match self {
            Self::Run(run) if run.start == run.end => *run = number..number + 1,
            Self::Run(run) if run.end == number => run.end += 1,
            Self::Run(run) if run.contains(&number) => return false,
            Self::Run(_) => {
                let mut bits = std::mem::take(self).into_bits();
                bits.insert(number);
                *self = Self::Bits(bits);
            }
            Self::Bits(bits) => return bits.insert(number),
        }
        true
    }

    fn into_bits(self) -> Box<RoaringTreemap> {
        match self {
            Self::Bits(bits) => bits,
            Self::Run(run) => {
                let mut bits = Box::<RoaringTreemap>::default();
                bits.insert_range(run);
                bits
            }
        }
    }

    pub(crate) fn extend(&mut self, other: Self) {
        *self = match (std::mem::take(self), other) {
            (own, other) if own.len() == 0 => other,
            (Self::Run(own), Self::Run(next)) if own.end == next.start => {
                Self::Run(own.start..next.end)
            }
            (own, other) => Self::Bits(Box::new(*own.into_bits() | *other.into_bits())),
        };
    }

    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Run(run) => run.end.saturating_sub(run.start),
            Self::Bits(bits) => bits.len(),
        }
    }

    /// The range from the lowest number to the highest.
    pub(crate) fn hull(&self) -> Range<u64> {
        match self {
            Self::Run(run) => run.clone(),
            Self::Bits(bits) => bits.min().unwrap_or(0)..bits.max().map_or(0, |max| max + 1),
        }
    }

    /// Counts the numbers in a range.
    pub(crate) fn count(&self, range: Range<u64>) -> u64 {
        match self {
            Self::Run(run) => run
                .end
                .min(range.end)
                .saturating_sub(run.start.max(range.start)),
            Self::Bits(_) if range.is_empty() => 0,
            Self::Bits(bits) => bits.range_cardinality(range),
        }
    }

    pub(crate) fn count_in(&self, ranges: &RangeSet) -> u64 {
        ranges.iter().map(|range| self.count(range)).sum()
    }

    /// Counts the numbers that both sets have.
    pub(crate) fn count_common(&self, other: &Self) -> u64 {
        match (self, other) {
            (Self::Run(run), any) | (any, Self::Run(run)) => any.count(run.clone()),
            (Self::Bits(own), Self::Bits(other)) => own.intersection_len(other),
        }
    }

    /// Returns the numbers at these positions in ascending order.
    pub(crate) fn at(&self, positions: Range<u64>) -> Self {
        match self {
            Self::Run(run) => Self::Run(run.start + positions.start..run.start + positions.end),
            Self::Bits(bits) => {
                let mut part = bits.clone();
                if let Some(end) = bits.select(positions.end) {
                    part.remove_range(end..);
                }
                part.remove_range(..bits.select(positions.start).unwrap_or(u64::MAX));
                Self::Bits(part)
            }
        }
    }

    /// Returns the first `most` runs of a range that are in the set, or else those that are not.
    pub(crate) fn runs(&self, range: Range<u64>, present: bool, most: usize) -> Vec<Range<u64>> {
        let (mut runs, mut parts) = (Vec::<Range<u64>>::new(), vec![range]);
        while let Some(part) = parts.pop() {
            let size = part.end.saturating_sub(part.start);
            let inside = self.count(part.clone());
            let wanted = if present { inside } else { size - inside };
            let is_full = runs.len() == most;
            match runs.last_mut() {
                _ if wanted == 0 => {}
                _ if wanted < size => {
                    let middle = part.start + size / 2;
                    parts.extend([middle..part.end, part.start..middle]);
                }
                Some(last) if last.end == part.start => last.end = part.end,
                _ if is_full => break,
                _ => runs.push(part),
            }
        }
        runs
    }

    /// Compresses the set, and returns its approximate size in bytes.
    pub(crate) fn compact(&mut self) -> usize {
        let (hull, len) = (self.hull(), self.len());
        match self {
            Self::Bits(bits) if hull.end - hull.start > len => {
                bits.optimize();
                // Memory takes more than a file: about 60 bytes for each container, and 200 for each map of them.
                let maps = bits
                    .bitmaps()
                    .map(|(_, map)| 200 + 60 * map.statistics().n_containers as usize);
                bits.serialized_size() + maps.sum::<usize>()
            }
            Self::Bits(_) | Self::Run(_) => {
                *self = Self::Run(hull);
                0
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn listed(numbers: &NumberSet) -> Vec<u64> {
        let runs = numbers.runs(numbers.hull(), true, usize::MAX);
        runs.into_iter().flatten().collect()
    }

    proptest! {
        #[test]
        fn numbers_behave_like_a_set(
            base in prop::sample::select(vec![0, 65_530, u64::from(u32::MAX) - 5, 1 << 62]),
            run in 0..8_u64,
            more in prop::collection::vec(0..16_u64, 0..12),
            (from, to) in (0..17_u64, 0..17_u64),
        ) {
            let (mut numbers, mut set) = (NumberSet::default(), BTreeSet::new());
            for number in (0..run).chain(more) {
                prop_assert_eq!(numbers.insert(base + number), set.insert(base + number));
            }
            numbers.compact();
            let all: Vec<u64> = set.iter().copied().collect();
            prop_assert_eq!(listed(&numbers), all.clone());
            let range = base + from..base + to;
            let (present, absent): (Vec<u64>, Vec<u64>) = range.clone().partition(|n| set.contains(n));
            prop_assert_eq!(numbers.count(range.clone()), present.len() as u64);
            let gaps = numbers.runs(range.clone(), false, usize::MAX);
            prop_assert!(gaps.iter().cloned().flatten().eq(absent));
            prop_assert_eq!(numbers.runs(range, false, 1), gaps.into_iter().take(1).collect::<Vec<_>>());
            if let Some(part) = all.get(usize::try_from(from).unwrap()..usize::try_from(to).unwrap()) {
                prop_assert_eq!(listed(&numbers.at(from..to)), part);
            }
        }
    }
}
