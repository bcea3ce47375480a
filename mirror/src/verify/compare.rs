//! Compares one partition by reading source and copy in lockstep.
//!
//! ```text
//!  source: [0,10) crc a │ [10,14) crc b     │ …   same offsets, same checksum: the same records, nothing is decompressed
//!  copy:   [0,10) crc a │ [10,12) │ [12,14) │ …
//!                         └ other batches: record by record, until both sides are between two batches again
//! ```
//! Memory: one batch of each side, decompressed, beside what the two readers have fetched.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::ops::Range;

use broker_client::protocol::record::{self, Record, RecordBatch};
use broker_client::{BatchKind, RangeFetch};
use broker_common::causes::in_full;

use super::report::{Compared, Side, What};
use crate::read_log::LARGEST_DECOMPRESSED;

/// The sides that may lack records because they compact the topic, or because an application purges it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MayLack {
    pub(super) source: bool,
    pub(super) copy: bool,
}

/// Reads both sides to the end. A read error counts as a difference and ends the comparison.
pub(super) async fn compare(source: LogCursor, copy: LogCursor, may_lack: MayLack) -> Compared {
    let mut walk = LogComparison {
        source,
        copy,
        may_lack,
        found: Compared::default(),
    };
    while walk.step().await {}
    walk.found.bytes = walk.copy.bytes;
    walk.found
}

/// One side's position in its log.
pub(super) struct LogCursor {
    side: Side,
    range: Range<i64>,
    fetch: RangeFetch,
    /// The next batch, not yet decoded.
    batch: Option<RecordBatch>,
    /// The remaining records of a decoded batch.
    records: VecDeque<OwnRecord>,
    bytes: u64,
    /// The offset up to which a restore has filled the copy. There it has only committed records, outside any transaction.
    restored_end: i64,
}

/// A read error and its position.
struct ReadFailure {
    side: Side,
    at: i64,
    reason: String,
}

/// The fields of a record that are compared.
#[derive(Debug, PartialEq, Eq)]
struct OwnRecord {
    offset: i64,
    timestamp: i64,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    transactional: bool,
    control: bool,
}

impl LogCursor {
    pub(super) fn new(side: Side, range: Range<i64>, fetch: RangeFetch, restored_end: i64) -> Self {
        Self {
            side,
            range,
            fetch,
            batch: None,
            records: VecDeque::new(),
            bytes: 0,
            restored_end,
        }
    }

    /// Loads the next batch if the current one is finished.
    async fn fill(&mut self) -> Result<(), ReadFailure> {
        if !self.is_between_batches() {
            return Ok(());
        }
        let next = loop {
            match self.fetch.next().await {
                Ok(Some(fetched))
                    if fetched.kind != BatchKind::Data
                        && fetched.batch.header().base_offset < self.restored_end => {}
                next => break next,
            }
        };
        let next = next.map_err(|error| self.broken(self.fetch.position(), in_full(&error)))?;
        self.batch = next.map(|fetched| fetched.batch);
        self.bytes += self
            .batch
            .as_ref()
            .map_or(0, |batch| batch.bytes().len() as u64);
        Ok(())
    }

    /// Returns true if nothing is buffered. After [`LogCursor::fill`], this means the end of the range.
    fn is_between_batches(&self) -> bool {
        self.batch.is_none() && self.records.is_empty()
    }

    /// Decodes the pending batch, if any, and returns the number of batches decoded.
    fn open(&mut self) -> Result<u64, ReadFailure> {
        let Some(batch) = self.batch.take() else {
            return Ok(0);
        };
        let opened = self.take_records(&batch);
        let at = batch.header().base_offset.max(self.range.start);
        opened.map_err(|error| self.broken(at, error.to_string()))?;
        Ok(1)
    }

    fn take_records(&mut self, batch: &RecordBatch) -> record::Result<()> {
        let header = batch.header();
        let (transactional, control) = (header.is_transactional(), header.is_control());
        for record in &batch.records(LARGEST_DECOMPRESSED)? {
            let record = record?;
            if self.range.contains(&record.offset) {
                let transactional = transactional && record.offset >= self.restored_end;
                let own = OwnRecord::new(&record, transactional, control);
                self.records.push_back(own);
            }
        }
        Ok(())
    }

    fn broken(&self, at: i64, reason: String) -> ReadFailure {
        let side = self.side;
        ReadFailure { side, at, reason }
    }
}

impl OwnRecord {
    fn new(record: &Record<'_>, transactional: bool, control: bool) -> Self {
        let headers = record.headers.iter();
        Self {
            offset: record.offset,
            timestamp: record.timestamp,
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: headers
                .map(|(key, value)| (key.to_vec(), value.map(<[u8]>::to_vec)))
                .collect(),
            transactional,
            control,
        }
    }
}

struct LogComparison {
    source: LogCursor,
    copy: LogCursor,
    may_lack: MayLack,
    found: Compared,
}

impl LogComparison {
    /// Compares the next batch or records. Returns false at the end.
    async fn step(&mut self) -> bool {
        let filled = match self.source.fill().await {
            Ok(()) => self.copy.fill().await,
            Err(broken) => Err(broken),
        };
        if let Err(ReadFailure { side, at, reason }) = filled {
            return self.unreadable(side, at, reason);
        }
        if self.source.is_between_batches() && self.copy.is_between_batches() {
            return false;
        }
        if self.same_batch() {
            return true;
        }
        let opened = self.source.open();
        let opened = opened.and_then(|source| Ok(source + self.copy.open()?));
        match opened {
            Ok(batches) => self.found.decompressed += batches,
            Err(ReadFailure { side, at, reason }) => return self.unreadable(side, at, reason),
        }
        self.next_records();
        true
    }

    /// Takes a batch that both sides have.
    fn same_batch(&mut self) -> bool {
        let (Some(source), Some(copy)) = (&self.source.batch, &self.copy.batch) else {
            return false;
        };
        let (here, there) = (copy.header(), source.header());
        // A batch that is partly outside the range is counted record by record.
        let is_whole = there.base_offset >= self.source.range.start;
        let same = is_whole
            && here.base_offset == there.base_offset
            && here.crc == there.crc
            && here.batch_length == there.batch_length;
        if same {
            self.found.batches += 1;
            self.found.records += u64::try_from(there.records_count).unwrap_or(0);
            (self.source.batch, self.copy.batch) = (None, None);
        }
        same
    }

    /// Compares buffered records until one side runs out.
    fn next_records(&mut self) {
        loop {
            let (source, copy) = (self.source.records.front(), self.copy.records.front());
            let order = match (source, copy) {
                (Some(source), Some(copy)) => source.offset.cmp(&copy.offset),
                // The other side's next batch may begin after these records.
                (Some(source), None) if source.offset < self.bound(Side::Copy) => Ordering::Less,
                (None, Some(copy)) if copy.offset < self.bound(Side::Source) => Ordering::Greater,
                _ => return,
            };
            match order {
                Ordering::Less => self.only(Side::Source),
                Ordering::Greater => self.only(Side::Copy),
                Ordering::Equal => self.both(),
            }
        }
    }

    /// Returns the lowest offset that a side without buffered records may still have.
    fn bound(&self, side: Side) -> i64 {
        let reader = match side {
            Side::Source => &self.source,
            Side::Copy => &self.copy,
        };
        reader.fetch.position()
    }

    fn both(&mut self) {
        let (source, copy) = (
            self.source.records.pop_front(),
            self.copy.records.pop_front(),
        );
        let (Some(source), Some(copy)) = (source, copy) else {
            return;
        };
        if source == copy {
            self.found.records += 1;
        } else {
            self.found
                .add(source.offset..source.offset + 1, What::Altered);
        }
    }

    /// A record that the other side does not have.
    fn only(&mut self, side: Side) {
        let (reader, allowed, what) = match side {
            Side::Source => (&mut self.source, self.may_lack.copy, What::Missing),
            Side::Copy => (&mut self.copy, self.may_lack.source, What::Extra),
        };
        let Some(record) = reader.records.pop_front() else {
            return;
        };
        if allowed {
            self.found.compacted += 1;
        } else {
            self.found.add(record.offset..record.offset + 1, what);
        }
    }

    fn unreadable(&mut self, side: Side, at: i64, reason: String) -> bool {
        let end = self.source.range.end;
        self.found.add(at..end, What::Unreadable { side, reason });
        false
    }
}
