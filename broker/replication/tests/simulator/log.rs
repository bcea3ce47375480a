//! A replica's log in memory.

use broker_replication::{EpochEnd, Log, Position};

/// The number of producers of each partition.
pub(crate) const PRODUCERS: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) epoch: i32,
    pub(crate) producer: usize,
    /// Counts a producer's records from 1.
    pub(crate) sequence: u32,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Records {
    pub(crate) start: i64,
    pub(crate) records: Vec<Record>,
}

impl Records {
    pub(crate) fn empty_at(start: i64) -> Self {
        Self {
            start,
            records: Vec::new(),
        }
    }

    pub(crate) fn end(&self) -> i64 {
        self.start + self.records.len() as i64
    }

    pub(crate) fn get(&self, offset: i64) -> Option<Record> {
        self.records
            .get(usize::try_from(offset - self.start).ok()?)
            .copied()
    }

    /// Returns the records from an offset on, and at most `limit` of them.
    pub(crate) fn read(&self, offset: i64, limit: usize) -> Vec<Record> {
        let rest = &self.records[usize::try_from(offset - self.start).unwrap()..];
        rest[..limit.min(rest.len())].to_vec()
    }

    /// Removes the records from an offset on.
    pub(crate) fn truncate(&mut self, offset: i64) {
        self.start = self.start.min(offset);
        self.records.truncate((offset - self.start) as usize);
    }

    /// Returns the sequence and the offset of a producer's last record.
    pub(crate) fn last_of(&self, producer: usize) -> Option<(u32, i64)> {
        let at = self
            .records
            .iter()
            .rposition(|record| record.producer == producer)?;
        Some((self.records[at].sequence, self.start + at as i64))
    }
}

impl Log for Records {
    fn start(&self) -> i64 {
        self.start
    }

    fn position(&self) -> Position {
        Position {
            last_epoch: self.records.last().map(|record| record.epoch),
            end: self.end(),
        }
    }

    fn end_of(&self, epoch: i32) -> Option<EpochEnd> {
        let count = self.records.partition_point(|record| record.epoch <= epoch);
        let last = self.records[..count].last()?;
        Some(EpochEnd {
            epoch: last.epoch,
            end: self.start + count as i64,
        })
    }
}
