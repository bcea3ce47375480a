//! The counts and records of one topic in one window.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{MIN_SKEW_MS, ProducerInstance, ProducerKey};
use crate::number_set::NumberSet;
use crate::ranges::{RangeSet, around};

/// A list that often has one item. An audit of many topics decodes millions of them.
type SmallList<T> = SmallVec<T, 1>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Window {
    /// Sorted by producer instance.
    pub(crate) shares: SmallList<ProducerWindow>,
    /// Sorted by partition.
    pub(crate) parts: SmallList<PartitionWindow>,
    /// The records that were read in this window, and whose own time is in no window.
    pub(crate) outside: u64,
    /// The unmarked records that it had before its logs were rewritten. No count would reveal their loss.
    pub(crate) unmarked_before: u64,
    /// The number of `OffsetToSequence` maps in `shares`.
    trails: usize,
}

/// The window's offsets in one partition.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct PartitionWindow {
    pub(crate) partition: i32,
    /// The first occurrence of each record.
    pub(crate) firsts: NumberSet,
    /// The duplicates.
    pub(crate) doubles: NumberSet,
    /// The records among `firsts` without a producer instance and a sequence.
    pub(crate) unmarked: NumberSet,
}

/// One producer instance's counts and records in the window.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProducerWindow {
    pub(crate) server: ProducerKey,
    /// Sorted by sequences.
    pub(crate) counts: SmallList<WindowCount>,
    /// Sorted by partition.
    trails: SmallList<OffsetToSequence>,
    /// The duplicated sequences. `copies` is the number of duplicates.
    pub(crate) doubled: NumberSet,
    pub(crate) copies: u64,
    /// The lead of the producer's clock over the broker's when the producer's last count arrived.
    pub(crate) skew_ms: i64,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct WindowCount {
    /// May also hold sequences of other windows.
    pub(crate) sequences: Range<u64>,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) arrived_ms: i64,
}

/// Maps offsets to sequences for one producer instance and partition, even after the records are deleted.
#[derive(Debug, Default, Serialize, Deserialize)]
struct OffsetToSequence {
    partition: i32,
    records: u64,
    offsets: NumberSet,
    sequences: NumberSet,
    /// The sequence after the highest one.
    end: u64,
    /// False if the nth offset holds the nth sequence.
    is_unordered: bool,
}

/// The partition number of a coarsened `OffsetToSequence`, which covers all partitions and has no offsets.
const ALL_PARTITIONS: i32 = -1;

/// Returns the item with a key in a sorted list, after adding it if necessary.
#[expect(clippy::indexing_slicing, reason = "the search found the index")]
fn entry<'a, T, K: Ord>(
    list: &'a mut SmallList<T>,
    key: &K,
    of: fn(&T) -> K,
    new: impl FnOnce() -> T,
) -> &'a mut T {
    let index = list.binary_search_by_key(key, of).unwrap_or_else(|index| {
        list.insert(index, new());
        index
    });
    &mut list[index]
}

impl Window {
    pub(super) fn share(&mut self, server: ProducerKey) -> &mut ProducerWindow {
        entry(
            &mut self.shares,
            &server,
            |share| share.server,
            || ProducerWindow {
                server,
                ..ProducerWindow::default()
            },
        )
    }

    fn part(&mut self, partition: i32) -> &mut PartitionWindow {
        entry(
            &mut self.parts,
            &partition,
            |part| part.partition,
            || PartitionWindow {
                partition,
                ..PartitionWindow::default()
            },
        )
    }

    pub(super) fn add_first(
        &mut self,
        (partition, offset): (i32, u64),
        server: ProducerKey,
        sequence: u64,
    ) {
        self.part(partition).firsts.insert(offset);
        let trails = &mut self.share(server).trails;
        let trail = entry(
            trails,
            &partition,
            |trail| trail.partition,
            || OffsetToSequence {
                partition,
                ..OffsetToSequence::default()
            },
        );
        trail.add(offset, sequence);
        self.trails += usize::from(trail.records == 1);
    }

    pub(super) fn add_duplicate(
        &mut self,
        (partition, offset): (i32, u64),
        server: ProducerKey,
        sequence: u64,
    ) {
        self.part(partition).doubles.insert(offset);
        let share = self.share(server);
        share.doubled.insert(sequence);
        share.copies += 1;
    }

    pub(super) fn add_unmarked(&mut self, partition: i32, offset: u64) {
        let part = self.part(partition);
        part.firsts.insert(offset);
        part.unmarked.insert(offset);
    }

    pub(crate) fn unmarked(&self) -> u64 {
        self.parts.iter().map(|part| part.unmarked.len()).sum()
    }

    pub(super) fn forget_records(&mut self) {
        self.unmarked_before = self.unmarked_before.max(self.unmarked());
        self.shares.retain(|share| !share.counts.is_empty());
        for share in &mut self.shares {
            (share.trails, share.doubled, share.copies) =
                (SmallList::new(), NumberSet::default(), 0);
        }
        (self.parts, self.outside, self.trails) = (SmallList::new(), 0, 0);
    }

    /// Returns true if anything was produced in the window.
    pub(crate) fn has_records(&self) -> bool {
        let mut counts = self.shares.iter().flat_map(|share| &share.counts);
        !self.parts.is_empty() || self.outside > 0 || counts.any(|count| count.records > 0)
    }

    /// The number of its records that were read or counted, without duplicates.
    pub(super) fn known_records(&self) -> u64 {
        let of_share = |share: &ProducerWindow| {
            let counted = share.counts.iter().map(|count| count.records);
            counted.fold(0, u64::saturating_add).max(share.records())
        };
        self.shares
            .iter()
            .map(of_share)
            .fold(self.unmarked(), u64::saturating_add)
    }

    pub(crate) fn entries(&self) -> usize {
        self.shares.len() + self.parts.len() + self.trails
    }

    /// Compresses everything but the `OffsetToSequence` maps, and returns its size beyond the entries.
    pub(super) fn compact(&mut self) -> usize {
        let parts = self.parts.iter_mut();
        let parts =
            parts.flat_map(|part| [&mut part.firsts, &mut part.doubles, &mut part.unmarked]);
        let shares = self.shares.iter_mut();
        let shares = shares.map(|share| share.doubled.compact() + size_of_val(&*share.counts));
        parts.map(NumberSet::compact).chain(shares).sum()
    }

    /// Compresses the `OffsetToSequence` maps, and returns their size.
    pub(super) fn compact_trails(&mut self) -> usize {
        let trails = self.shares.iter_mut().flat_map(|share| &mut share.trails);
        trails
            .map(|trail| {
                size_of::<OffsetToSequence>() + trail.offsets.compact() + trail.sequences.compact()
            })
            .sum()
    }

    /// Merges each producer instance's `OffsetToSequence` maps into one that keeps only the range of sequences.
    pub(crate) fn coarsen(&mut self) {
        for share in &mut self.shares {
            if let Some(start) = share.start() {
                let coarse = OffsetToSequence::coarse(start..share.end(), share.records());
                share.trails = SmallList::from([coarse]);
            }
        }
        self.trails = self.shares.len();
    }
}

impl Window {
    /// Adds windows up. Returns `None` unless their counts equal their records, and no sequence among them is unseen.
    pub(super) fn sum_of<'a>(
        windows: impl Iterator<Item = &'a Self>,
        servers: &BTreeMap<ProducerKey, ProducerInstance>,
    ) -> Option<Self> {
        let mut sum = Self::default();
        for window in windows {
            let is_balanced = window.shares.iter().all(ProducerWindow::is_balanced);
            if !is_balanced || window.outside > 0 || window.unmarked_before > window.unmarked() {
                return None;
            }
            for part in &window.parts {
                let own = sum.part(part.partition);
                own.firsts.extend(part.firsts.clone());
                own.doubles.extend(part.doubles.clone());
                own.unmarked.extend(part.unmarked.clone());
            }
            for share in &window.shares {
                let counts = &mut sum.share(share.server).counts;
                share.counts.iter().for_each(|count| count.add_to(counts));
            }
        }
        for share in &mut sum.shares {
            let WindowCount {
                sequences, records, ..
            } = share.counts.first()?;
            let span = sequences.end - sequences.start;
            if *records > span || servers.get(&share.server)?.seen.count(sequences.clone()) < span {
                return None;
            }
            let trail =
                (*records > 0).then(|| OffsetToSequence::coarse(sequences.clone(), *records));
            share.trails.extend(trail);
        }
        sum.trails = sum.shares.len();
        sum.compact();
        Some(sum)
    }
}

impl WindowCount {
    /// The number of sequences in its span that belong to other windows.
    pub(crate) const fn foreign_sequences(&self) -> u64 {
        (self.sequences.end - self.sequences.start).saturating_sub(self.records)
    }

    /// Adds it to the only count of a sum.
    fn add_to(&self, sum: &mut SmallList<Self>) {
        let Some(sum) = sum.first_mut() else {
            return sum.push(self.clone());
        };
        sum.sequences = around(sum.sequences.clone(), self.sequences.clone());
        sum.records = sum.records.saturating_add(self.records);
        sum.bytes = sum.bytes.saturating_add(self.bytes);
        sum.arrived_ms = sum.arrived_ms.max(self.arrived_ms);
    }
}

impl ProducerWindow {
    /// Returns true if its counts follow each other and equal its records, and there is nothing to remark on.
    fn is_balanced(&self) -> bool {
        let (mut counted, mut end) = (0_u64, 0);
        for count in self.counts.iter().filter(|count| count.records > 0) {
            if count.sequences.start < end {
                return false;
            }
            (counted, end) = (counted.saturating_add(count.records), count.sequences.end);
        }
        counted == self.records()
            && self.end() <= end
            && self.copies == 0
            && self.skew_ms.saturating_abs() <= MIN_SKEW_MS
    }

    /// Adds a count. Returns false if it is known.
    pub(super) fn add_count(&mut self, new: WindowCount) -> bool {
        let key = |count: &WindowCount| {
            (
                count.sequences.start,
                count.sequences.end,
                count.records,
                count.bytes,
            )
        };
        let before = self.counts.len();
        entry(&mut self.counts, &key(&new), key, || new);
        self.counts.len() > before
    }

    /// The number of its records in the logs, without duplicates.
    pub(crate) fn records(&self) -> u64 {
        self.trails.iter().map(|trail| trail.records).sum()
    }

    /// The lowest sequence in the logs.
    pub(crate) fn start(&self) -> Option<u64> {
        self.trails
            .iter()
            .map(|trail| trail.sequences.hull().start)
            .min()
    }

    /// The sequence after the highest one in the logs.
    pub(crate) fn end(&self) -> u64 {
        self.trails.iter().map(|trail| trail.end).max().unwrap_or(0)
    }

    /// Returns the sequence range of each count. If there is no count, it returns one range that covers the records.
    pub(crate) fn sequence_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let counted = self.counts.iter().map(|count| count.sequences.clone());
        let uncounted = self.start().filter(|_| self.counts.is_empty());
        counted.chain(uncounted.map(|first| first..self.end()))
    }

    /// The range from its lowest sequence, counted or not, to the end of its counts.
    pub(crate) fn span_through_counts(&self) -> Range<u64> {
        let span = self.sequence_ranges().reduce(around).unwrap_or_default();
        self.start()
            .map_or(span.start, |start| start.min(span.start))..span.end
    }

    /// Returns its highest sequence in the logs, if that lies beyond its counts.
    pub(crate) fn last_uncounted(&self) -> Option<u64> {
        let last = self.end().checked_sub(1)?;
        let mut counts = self.counts.iter().filter(|count| count.records > 0);
        counts
            .all(|count| count.sequences.end <= last)
            .then_some(last)
    }

    /// Returns the sequences at some offsets of each partition. The second result is false if the set is only a
    /// range around them.
    pub(crate) fn sequences_at<'a>(
        &self,
        offsets: impl Fn(i32) -> Option<&'a RangeSet>,
    ) -> (NumberSet, bool) {
        let (mut parts, mut is_exact) = (Vec::new(), true);
        for trail in &self.trails {
            if trail.partition == ALL_PARTITIONS {
                is_exact = false;
                parts.push(trail.sequences.clone());
            }
            let Some(offsets) = offsets(trail.partition) else {
                continue;
            };
            let hits = trail.offsets.count_in(offsets);
            if hits > 0 && !trail.is_unordered {
                let rank = |offset| trail.offsets.count(0..offset);
                let positions = offsets
                    .iter()
                    .map(|range| rank(range.start)..rank(range.end));
                let positions = positions.filter(|positions| !positions.is_empty());
                parts.extend(positions.map(|positions| trail.sequences.at(positions)));
            } else if hits > 0 {
                is_exact &= hits == trail.records;
                parts.push(trail.sequences.clone());
            }
        }
        if !is_exact {
            let hull = parts.iter().map(NumberSet::hull).reduce(around);
            return (NumberSet::Run(hull.unwrap_or_default()), false);
        }
        let mut all = NumberSet::default();
        parts.into_iter().for_each(|part| all.extend(part));
        (all, true)
    }
}

impl OffsetToSequence {
    fn coarse(sequences: Range<u64>, records: u64) -> Self {
        Self {
            partition: ALL_PARTITIONS,
            records,
            end: sequences.end,
            sequences: NumberSet::Run(sequences),
            ..Self::default()
        }
    }

    fn add(&mut self, offset: u64, sequence: u64) {
        self.is_unordered |= sequence < self.end;
        self.offsets.insert(offset);
        self.sequences.insert(sequence);
        self.end = self.end.max(sequence + 1);
        self.records += 1;
    }
}
