//! A log in one byte.

use broker_replication::{EpochEnd, Log, Position};

/// The most records of any search.
pub(crate) const RECORDS: usize = 4;

/// A set of records, which are numbered in the order of their creation. Every log keeps that order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Records(pub(crate) u8);

impl Records {
    pub(crate) fn len(self) -> u8 {
        self.0.count_ones() as u8
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = usize> {
        (0..RECORDS).filter(move |record| self.has(*record))
    }

    pub(crate) fn has(self, record: usize) -> bool {
        self.0 >> record & 1 == 1
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        other.without(self).0 == 0
    }

    pub(crate) fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub(crate) fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Returns the records below an offset.
    pub(crate) fn below(self, offset: u8) -> Self {
        let rest = (0..offset).fold(self.0, |rest, _| rest & rest.wrapping_sub(1));
        self.without(Self(rest))
    }
}

/// A log, and the leader epoch of each record.
pub(crate) struct Stamped(pub(crate) Records, pub(crate) [u8; RECORDS]);

impl Log for Stamped {
    fn start(&self) -> i64 {
        0
    }

    fn position(&self) -> Position {
        Position {
            last_epoch: self.0.iter().last().map(|record| self.1[record].into()),
            end: self.0.len().into(),
        }
    }

    fn end_of(&self, epoch: i32) -> Option<EpochEnd> {
        let ends = self.0.iter().zip(1..).map(|(record, end)| EpochEnd {
            epoch: self.1[record].into(),
            end,
        });
        ends.filter(|found| found.epoch <= epoch).last()
    }
}
