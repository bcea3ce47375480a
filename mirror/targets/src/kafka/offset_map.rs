//! An approximate map from source offsets to the offsets of a copy in a Kafka cluster.
//!
//! ```text
//!  source     0 ········· 500 ·········· 900 ····· 980 ··· 1000     a pair at the end of each transaction, of which
//!  copy       0 ········· 512 ·········· 930 ····· 1012 ·· 1033     the newer ones are kept more closely
//! ```
//! A record that follows a pair at the source also follows it in the copy. So a consumer at source offset 950
//! misses nothing if it continues at 930, and it rereads about as many records as it lagged.
//!
//! A restore knows its groups' offsets beforehand, and the map keeps the last pair before each of them.
//!
//! The map is committed in the same transaction as the position. A pair that is too early only causes
//! rereading, whereas one that is too late would lose records.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The most offsets to translate exactly. With them, a map still fits into Kafka's 4 KiB of offset metadata.
pub(super) const MAX_EXACT_OFFSETS: usize = 100;

/// Pairs of offsets, source and copy, in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct OffsetMap(Vec<(i64, i64)>);

impl OffsetMap {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Records that exactly the records before `source_offset` lie before `copy_offset`. Drops the pairs
    /// beyond the end of a copy that was truncated. The `exact` source offsets keep their translation.
    pub(super) fn add(&mut self, source_offset: i64, copy_offset: i64, exact: &BTreeSet<i64>) {
        let lies_before =
            |(source, copy): &(i64, i64)| *source < source_offset && *copy <= copy_offset;
        self.0.retain(lies_before);
        self.0.push((source_offset, copy_offset));
        self.thin_out(exact);
    }

    /// Drops each pair whose neighbours are no further apart than the newer one is from the end. A group is
    /// then set back by about its lag at most, and the number of pairs stays below twice the logarithm of the
    /// offsets, plus one for each `exact` offset.
    fn thin_out(&mut self, exact: &BTreeSet<i64>) {
        let Some(&(end, _)) = self.0.last() else {
            return;
        };
        let mut kept: Vec<(i64, i64)> = Vec::with_capacity(self.0.len());
        let mut older = self.0.iter().rev().copied().peekable();
        while let Some(pair) = older.next() {
            let is_between = match (kept.last(), older.peek()) {
                (Some((newer, _)), Some((next, _))) => {
                    newer - next <= end - newer && exact.range(pair.0..*newer).next().is_none()
                }
                _ => false,
            };
            if !is_between {
                kept.push(pair);
            }
        }
        kept.reverse();
        self.0 = kept;
    }

    /// Returns the offset in the copy for a consumer at `source_offset`; before the first pair, the start of
    /// the copy.
    pub(super) fn translate(&self, source_offset: i64) -> i64 {
        let later = self
            .0
            .partition_point(|(source, _)| *source <= source_offset);
        let pair = later.checked_sub(1).and_then(|index| self.0.get(index));
        pair.map_or(0, |(_, copy)| *copy)
    }
}

/// Writes `source:copy`, then each pair's distance from its successor, in hexadecimal: a few hundred bytes.
impl fmt::Display for OffsetMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut later = (0, 0);
        for (index, &(source, copy)) in self.0.iter().rev().enumerate() {
            if index == 0 {
                write!(f, "{source:x}:{copy:x}")?;
            } else {
                write!(f, ",{:x}:{:x}", later.0 - source, later.1 - copy)?;
            }
            later = (source, copy);
        }
        if self.0.is_empty() {
            f.write_str("-")?;
        }
        Ok(())
    }
}

impl FromStr for OffsetMap {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        if text == "-" {
            return Ok(Self::default());
        }
        let mut pairs: Vec<(i64, i64)> = Vec::new();
        for pair in text.split(',') {
            let (source, copy) = pair.split_once(':').ok_or(())?;
            let number = |text| {
                i64::from_str_radix(text, 16)
                    .ok()
                    .filter(|number| *number >= 0)
            };
            let (source, copy) = (number(source).ok_or(())?, number(copy).ok_or(())?);
            pairs.push(match pairs.last() {
                None => (source, copy),
                Some(later) => (
                    later.0.checked_sub(source).ok_or(())?,
                    later.1.checked_sub(copy).ok_or(())?,
                ),
            });
        }
        pairs.reverse();
        let ascends = pairs.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1);
        let begins = pairs
            .first()
            .is_some_and(|first| first.0 >= 0 && first.1 >= 0);
        (ascends && begins).then_some(Self(pairs)).ok_or(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_rewound_by_at_most_their_lag_and_never_advanced() {
        let mut map = OffsetMap::default();
        assert_eq!(map.translate(5), 0);
        // Each transaction has 1 to 50 records, and a marker in the copy.
        let (mut source, mut copy, mut all) = (0, 0, Vec::new());
        for number in 0..20_000 {
            map.add(source, copy, &BTreeSet::new());
            all.push((source, copy));
            let records = number * 7 % 50 + 1;
            (source, copy) = (source + records, copy + records + 1);
        }
        assert!(map.0.len() <= 42, "{} pairs", map.0.len());
        assert!(map.to_string().len() < 1_000, "{map}");
        assert_eq!(map.to_string().parse(), Ok(map.clone()));
        let end = all.last().unwrap().0;
        for (source, exact) in all {
            let found = map.translate(source);
            let source_lag = end - source;
            assert!(found <= exact, "{source}: {found} and not {exact}");
            // Markers make the copy longer, by up to twice.
            assert!(
                exact - found <= 4 * source_lag + 100,
                "{source}: {found} is {exact}, {source_lag} behind"
            );
        }
        assert_eq!(
            map.translate(i64::MAX),
            map.translate(end),
            "no offset maps past the end"
        );
    }

    #[test]
    fn exact_offsets_keep_their_pairs_in_a_note_that_kafka_takes() {
        const STEP: i64 = 1 << 30;
        let exact = BTreeSet::from_iter((1..).take(MAX_EXACT_OFFSETS).map(|n| 7 * n * STEP + 1));
        let mut map = OffsetMap::default();
        for number in 0..5_000 {
            map.add(number * STEP, 2 * number * STEP, &exact);
        }
        for offset in exact {
            assert_eq!(map.translate(offset), 2 * (offset - 1));
        }
        assert!(map.to_string().len() < 3_500, "{map}");
    }

    #[test]
    fn a_copy_that_has_lost_its_end_continues_with_what_is_left() {
        let mut map = OffsetMap::default();
        for offset in [100, 200, 300] {
            map.add(offset, offset, &BTreeSet::new());
        }
        map.add(310, 150, &BTreeSet::new());
        assert_eq!(map, OffsetMap(vec![(100, 100), (310, 150)]));
        assert_eq!(map.to_string().parse(), Ok(map));
    }

    #[test]
    fn an_invalid_map_is_refused() {
        for text in [
            "", "1", "1:", "-1:5", "1:1,2:0", "5:5,1:-1", "g:1", "5:5,0:0",
        ] {
            assert_eq!(text.parse::<OffsetMap>(), Err(()), "{text}");
        }
        let empty = OffsetMap::default();
        assert_eq!(empty.to_string().parse(), Ok(empty));
    }
}
