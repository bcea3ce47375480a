//! One segment: `<base offset, 20 digits>.log`, its two indexes, and its aborted transactions.
//!
//! A segment is shared by the partition's owner, which appends to the last one, and its readers, which never
//! read past the size published in their view.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_common::sync::Mutex;
use broker_protocol::record::BatchHeader;
use tracing::warn;

use crate::disk::{Disk, DiskFile};
use crate::error::{Error, Result};
use crate::file_pool::{FilePool, PooledFile};
use crate::index::{Index, IndexEntry, OffsetEntry, TimeEntry};
use crate::missing_timestamps::{SegmentTimestamps, lacks_max_timestamp};
use crate::scan::{BadBatch, HeaderWalk, StopReason, end_offset_of, size_of};
use crate::topic_partition::TopicPartition;
use crate::transactions::{AbortedTransaction, TXN_INDEX_SUFFIX, TransactionIndex};

/// Largest segment the index format can address, in bytes.
pub(crate) const MAX_SEGMENT_BYTES: u64 = 0x7fff_ffff;
/// Suffixes of the files of a segment.
pub(crate) const LOG_SUFFIX: &str = ".log";
pub(crate) const OFFSET_INDEX_SUFFIX: &str = ".index";
pub(crate) const TIME_INDEX_SUFFIX: &str = ".timeindex";

/// Bytes read at once while looking for one batch.
const LOOKUP_WINDOW: usize = 8 << 10;

/// The name of a segment's file.
pub(crate) fn file_name(base_offset: i64, suffix: &str) -> String {
    format!("{base_offset:020}{suffix}")
}

/// The base offset in a file name with this suffix.
pub(crate) fn base_offset_of(name: &str, suffix: &str) -> Option<i64> {
    let digits = name.strip_suffix(suffix)?;
    let all_digits = digits.len() == 20 && digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| all_digits)
}

#[derive(Debug)]
pub(crate) struct Segment {
    id: Arc<TopicPartition>,
    base_offset: i64,
    log: PooledFile,
    offset_index: Index<OffsetEntry>,
    time_index: Index<TimeEntry>,
    transactions: TransactionIndex,
    /// A leaf lock, never held over I/O.
    state: Mutex<SegmentState>,
    /// Held while the survey reads the file; appends never take it.
    survey: Mutex<SegmentTimestamps>,
    removed: AtomicBool,
    /// True if the indexes may hold entries that have not been synced.
    indexes_unsynced: AtomicBool,
    /// Counts the changes of its records other than appends.
    rewrites: AtomicU64,
}

/// The owner's state for a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentState {
    /// Bytes of whole batches.
    pub(crate) size: u64,
    /// The offset after the last record.
    pub(crate) end_offset: i64,
    /// The largest timestamp and the last offset of the first batch that has it; none without timestamps.
    pub(crate) largest: Option<TimeEntry>,
    /// Bytes since the last index entry.
    since_index_entry: u64,
    /// The broker's time at the first append; after a restart, a guess.
    pub(crate) first_ms: Option<i64>,
}

/// Index entries made by batches that are being appended.
#[derive(Debug, Default)]
pub(crate) struct NewEntries {
    pub(crate) offsets: Vec<OffsetEntry>,
    pub(crate) times: Vec<TimeEntry>,
}

impl SegmentState {
    pub(crate) fn empty(base_offset: i64) -> Self {
        Self {
            size: 0,
            end_offset: base_offset,
            largest: None,
            since_index_entry: 0,
            first_ms: None,
        }
    }

    /// Returns a segment's state just before an indexed batch. `largest` is the largest timestamp up to and
    /// including that batch.
    pub(crate) fn before_entry(
        position: u64,
        base_offset: i64,
        largest: Option<TimeEntry>,
    ) -> Self {
        Self {
            size: position,
            end_offset: base_offset,
            largest,
            since_index_entry: 0,
            first_ms: None,
        }
    }

    /// Forces an index entry for the next batch, because lookups cannot walk to it.
    pub(crate) fn index_next(&mut self) {
        self.since_index_entry = u64::MAX;
    }

    /// Adds the batch that begins at `self.size`, as Kafka's `LogSegment.append` does.
    pub(crate) fn add(&mut self, header: &BatchHeader, index_interval: u64, new: &mut NewEntries) {
        let last_offset = end_offset_of(header) - 1;
        let timestamp_ms = header.max_timestamp;
        let larger = self
            .largest
            .is_none_or(|largest| largest.timestamp_ms < timestamp_ms);
        if timestamp_ms >= 0 && larger {
            self.largest = Some(TimeEntry {
                timestamp_ms,
                offset: last_offset,
            });
        }
        if self.since_index_entry > index_interval {
            new.offsets.push(OffsetEntry {
                offset: last_offset,
                position: self.size,
            });
            let last_time = new.times.last().copied();
            new.times.extend(
                self.largest
                    .filter(|time| last_time.is_none_or(|last| time.follows(last))),
            );
            self.since_index_entry = 0;
        }
        let size = size_of(header);
        self.size += size;
        self.since_index_entry = self.since_index_entry.saturating_add(size);
        self.end_offset = last_offset + 1;
    }
}

/// A batch found by a lookup.
#[derive(Debug, Clone)]
pub(crate) struct LocatedBatch {
    pub(crate) position: u64,
    pub(crate) header: BatchHeader,
}

impl Segment {
    /// Creates the handle without touching any file.
    pub(crate) fn new(
        id: &Arc<TopicPartition>,
        pool: &Arc<FilePool>,
        dir: &Path,
        base_offset: i64,
    ) -> Self {
        let file = |suffix| pool.file(dir.join(file_name(base_offset, suffix)));
        Self {
            id: Arc::clone(id),
            base_offset,
            log: file(LOG_SUFFIX),
            offset_index: Index::new(base_offset, file(OFFSET_INDEX_SUFFIX)),
            time_index: Index::new(base_offset, file(TIME_INDEX_SUFFIX)),
            transactions: TransactionIndex::new(base_offset, file(TXN_INDEX_SUFFIX)),
            state: Mutex::new(SegmentState::empty(base_offset)),
            survey: Mutex::default(),
            removed: AtomicBool::new(false),
            indexes_unsynced: AtomicBool::new(false),
            rewrites: AtomicU64::new(0),
        }
    }

    /// Creates the empty files. Their names are durable once the directory has been fsynced.
    pub(crate) fn create(&self) -> Result<()> {
        let log = self.log.create()?;
        log.truncate(0)
            .map_err(|source| self.io("truncate", source))?;
        self.replace_indexes(Some(&[]), Some(&[]));
        self.transactions.remove()
    }

    /// Replaces each index for which entries are given. A failure is logged, and the entries stay pending.
    pub(crate) fn replace_indexes(
        &self,
        offsets: Option<&[OffsetEntry]>,
        times: Option<&[TimeEntry]>,
    ) {
        if let Some(offsets) = offsets {
            self.warn_of_index(self.offset_index.replace(offsets));
        }
        if let Some(times) = times {
            self.warn_of_index(self.time_index.replace(times));
        }
    }

    /// Truncates the indexes to the first `size` bytes of log, up to `end_offset`. A failure is logged and
    /// only slows lookups.
    pub(crate) fn truncate_indexes(&self, size: u64, end_offset: i64) {
        self.indexes_unsynced.store(true, Ordering::Release);
        let offsets = self
            .offset_index
            .truncate_while(|entry| entry.position < size);
        self.warn_of_index(offsets);
        let times = self
            .time_index
            .truncate_while(|entry| entry.offset < end_offset);
        self.warn_of_index(times);
    }

    pub(crate) fn base_offset(&self) -> i64 {
        self.base_offset
    }

    pub(crate) fn path(&self) -> &Path {
        self.log.path()
    }

    pub(crate) fn offset_index(&self) -> &Index<OffsetEntry> {
        &self.offset_index
    }

    pub(crate) fn time_index(&self) -> &Index<TimeEntry> {
        &self.time_index
    }

    pub(crate) fn transactions(&self) -> &TransactionIndex {
        &self.transactions
    }

    /// Adds aborted transactions whose markers are in this segment. Returns true if this created the index
    /// file.
    pub(crate) fn add_aborted(&self, aborted: &[AbortedTransaction]) -> Result<bool> {
        if !aborted.is_empty() {
            self.indexes_unsynced.store(true, Ordering::Release);
        }
        self.transactions.append(aborted)
    }

    /// Forgets aborted transactions whose markers lie at or after `end_offset`.
    pub(crate) fn truncate_aborted(&self, end_offset: i64) -> Result<()> {
        self.indexes_unsynced.store(true, Ordering::Release);
        self.transactions.keep_below(end_offset)
    }

    pub(crate) fn state(&self) -> SegmentState {
        *self.state.lock()
    }

    pub(crate) fn set_state(&self, state: SegmentState) {
        *self.state.lock() = state;
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        self.log.disk()
    }

    pub(crate) fn file(&self) -> Result<Arc<dyn DiskFile>> {
        self.log.open()
    }

    pub(crate) fn io(&self, operation: &'static str, source: std::io::Error) -> Error {
        Error::io(operation, self.log.path(), source)
    }

    pub(crate) fn corrupt(&self, offset: i64, bad: BadBatch) -> Error {
        Error::Corrupt {
            topic: self.id.topic.clone(),
            partition: self.id.partition,
            offset,
            path: self.log.path().to_owned(),
            position: bad.position,
            reason: bad.reason,
        }
    }

    pub(crate) fn stopped(&self, offset: i64, stop: StopReason) -> Error {
        match stop {
            StopReason::Io(source) => self.io("read", source),
            StopReason::Bad(bad) => self.corrupt(offset, bad),
        }
    }

    /// Adds entries to the indexes. A failure is logged, and the entries stay pending.
    pub(crate) fn add_entries(&self, new: &NewEntries) {
        let offsets = || {
            if new.offsets.is_empty() {
                Ok(())
            } else {
                self.offset_index.append(&new.offsets)
            }
        };
        let times = || {
            if new.times.is_empty() {
                Ok(())
            } else {
                self.time_index.append(&new.times)
            }
        };
        let lens = || (self.offset_index.len(), self.time_index.len());
        let before = lens();
        let result = offsets().and_then(|()| times());
        if lens() != before {
            self.indexes_unsynced.store(true, Ordering::Release);
        }
        self.warn_of_index(result);
    }

    fn warn_of_index(&self, result: Result<()>) {
        if let Err(error) = result {
            warn!(
                topic = %self.id.topic, partition = self.id.partition,
                error = &error as &dyn std::error::Error,
                "cannot write an index, retrying at the next flush"
            );
        }
    }

    /// Records the largest timestamp in the time index; called when the segment gets no more appends.
    pub(crate) fn seal(&self) {
        let times = self.state().largest.into_iter().collect();
        self.add_entries(&NewEntries {
            offsets: Vec::new(),
            times,
        });
        let written = self.offset_index.write_waiting();
        self.warn_of_index(written.and_then(|()| self.time_index.write_waiting()));
    }

    /// Fsyncs the log file, and the indexes if `with_indexes` is set. An index that cannot be written is not
    /// an error; it stays unsynced.
    pub(crate) fn sync(&self, with_indexes: bool) -> Result<()> {
        let result = self.sync_files(with_indexes);
        // Removed while it was being synced: there is nothing left to lose.
        if self.removed.load(Ordering::Acquire) {
            Ok(())
        } else {
            result
        }
    }

    fn sync_files(&self, with_indexes: bool) -> Result<()> {
        self.file()?
            .sync()
            .map_err(|source| self.io("sync", source))?;
        if with_indexes {
            self.indexes_unsynced.store(false, Ordering::Release);
            self.transactions.sync()?;
            let written = self.offset_index.written();
            match written.and_then(|offsets| Ok((offsets, self.time_index.written()?))) {
                Ok((offsets, times)) => {
                    self.offset_index.sync(&*offsets)?;
                    self.time_index.sync(&*times)?;
                }
                Err(error) => {
                    self.indexes_unsynced.store(true, Ordering::Release);
                    self.warn_of_index(Err(error));
                }
            }
        }
        Ok(())
    }

    /// Pins the current files for this segment's readers, because their names may be reused.
    pub(crate) fn pin(&self) -> Result<()> {
        self.log.pin()?;
        self.offset_index.pin()?;
        self.time_index.pin()?;
        self.transactions.pin()
    }

    /// Records that another segment has taken over this segment's file names.
    pub(crate) fn retire(&self) {
        self.removed.store(true, Ordering::Release);
    }

    pub(crate) fn rewrites(&self) -> u64 {
        self.rewrites.load(Ordering::Acquire)
    }

    /// Records that written bytes are about to change, so that no copy of them stays valid.
    pub(crate) fn note_rewrite(&self) {
        self.rewrites.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns true if a crash could lose index entries.
    pub(crate) fn indexes_unsynced(&self) -> bool {
        self.indexes_unsynced.load(Ordering::Acquire)
    }

    /// Removes the files: the log first, since indexes without a log are removed at the next start.
    pub(crate) fn remove(&self) -> Result<()> {
        self.removed.store(true, Ordering::Release);
        self.log.remove()?;
        self.offset_index.remove()?;
        self.time_index.remove()?;
        self.transactions.remove()
    }

    /// Finds the first batch within `size` bytes that ends after `offset`. Uses the index to skip earlier
    /// corruption, but never to a batch past `offset`.
    pub(crate) fn find(&self, offset: i64, size: u64) -> Result<Option<LocatedBatch>> {
        let entry = self
            .offset_index
            .last_where(|entry| entry.offset <= offset)?;
        let file = self.file()?;
        let mut walk = self.walk_from_entry(&*file, entry, size);
        loop {
            match walk.next() {
                Ok(None) => return Ok(None),
                Ok(Some((position, header))) if end_offset_of(&header) > offset => {
                    if header.base_offset > offset {
                        self.check_gap(offset, position, &header, size)?;
                    }
                    return Ok(Some(LocatedBatch { position, header }));
                }
                Ok(Some(_)) => {}
                Err(StopReason::Io(source)) => return Err(self.io("read", source)),
                Err(StopReason::Bad(bad)) => {
                    let resynced = self.resync(bad.position, size)?;
                    let Some((position, _)) =
                        resynced.filter(|(_, next)| next.base_offset <= offset)
                    else {
                        return Err(self.corrupt(offset, bad));
                    };
                    walk = HeaderWalk::new(&*file, position, size, LOOKUP_WINDOW);
                }
            }
        }
    }

    /// Rejects a batch past `offset` if its offsets conflict with the next indexed batch.
    fn check_gap(&self, offset: i64, position: u64, header: &BatchHeader, size: u64) -> Result<()> {
        match self.resync(position, size)? {
            Some((_, next)) if next.base_offset < end_offset_of(header) => {
                let reason = format!(
                    "offset {} follows {}",
                    next.base_offset,
                    header.last_offset()
                );
                Err(self.corrupt(offset, BadBatch { position, reason }))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// A walk from the batch an index entry points to, or from the start if there is no entry or it is wrong.
    fn walk_from_entry<'a>(
        &self,
        file: &'a dyn DiskFile,
        entry: Option<OffsetEntry>,
        size: u64,
    ) -> HeaderWalk<'a> {
        if let Some(entry) = entry.filter(|entry| entry.position < size) {
            if batch_at(file, entry, size).is_some() {
                return HeaderWalk::new(file, entry.position, size, LOOKUP_WINDOW);
            }
            warn!(
                topic = %self.id.topic, partition = self.id.partition, position = entry.position,
                "index entry does not point to a batch, searching from the start of the segment"
            );
        }
        HeaderWalk::new(file, 0, size, LOOKUP_WINDOW)
    }

    /// Returns the end position and end offset of the run of batches from `first` that stays within byte
    /// `limit` and `up_to_offset`. Always includes `first`.
    pub(crate) fn end_of_batches(
        &self,
        first: &LocatedBatch,
        limit: u64,
        size: u64,
        up_to_offset: i64,
    ) -> Result<(u64, i64)> {
        let mut end = (
            first.position + size_of(&first.header),
            end_offset_of(&first.header),
        );
        if end.0 >= limit.min(size) || end.1 >= up_to_offset {
            return Ok(end);
        }
        let fits = |entry: OffsetEntry| entry.position <= limit && entry.offset < up_to_offset;
        let entry = self
            .offset_index
            .last_where(fits)?
            .filter(|entry| entry.position > end.0);
        let file = self.file()?;
        let start = match entry {
            Some(entry) if batch_at(&*file, entry, size).is_some() => entry.position,
            Some(_) | None => end.0,
        };
        if start > end.0 {
            // The indexed batch may itself exceed the limits, so first find the end just before it. Batches
            // are contiguous, so that end follows from the batch itself.
            end = self.end_before(&*file, start, size, end)?;
        }
        let mut walk = HeaderWalk::new(&*file, end.0, size, LOOKUP_WINDOW);
        loop {
            let header = match walk.next() {
                Ok(Some((_, header))) => header,
                // The next read will report the corruption.
                Ok(None) | Err(StopReason::Bad(_)) => break,
                Err(StopReason::Io(source)) => return Err(self.io("read", source)),
            };
            if walk.position() > limit || end_offset_of(&header) > up_to_offset {
                break;
            }
            end = (walk.position(), end_offset_of(&header));
        }
        Ok(end)
    }

    /// Returns the end of the data before the batch at `position`. Offsets in a gap belong to neither batch,
    /// so this batch's base offset serves as the end offset.
    fn end_before(
        &self,
        file: &dyn DiskFile,
        position: u64,
        size: u64,
        fallback: (u64, i64),
    ) -> Result<(u64, i64)> {
        let mut walk = HeaderWalk::new(file, position, size, BatchHeader::LEN);
        let next = walk.next().map_err(|stop| self.stopped(fallback.1, stop))?;
        Ok(next.map_or(fallback, |(position, header)| {
            (position, header.base_offset)
        }))
    }

    /// Offset after the last batch in the first `size` bytes, which must end with a batch.
    pub(crate) fn end_of_last_batch(&self, size: u64) -> Result<i64> {
        let entry = self
            .offset_index
            .last_where(|entry| entry.position < size)?;
        let file = self.file()?;
        let mut walk = self.walk_from_entry(&*file, entry, size);
        let mut end_offset = self.base_offset;
        while let Some((_, header)) = walk.next().map_err(|stop| self.stopped(end_offset, stop))? {
            end_offset = end_offset_of(&header);
        }
        Ok(end_offset)
    }

    /// The survey of at least the first `size` bytes.
    pub(crate) fn survey(&self, size: u64, max_decompressed: usize) -> Result<SegmentTimestamps> {
        let mut survey = self.survey.lock();
        survey.extend(self, size, max_decompressed)?;
        Ok(survey.clone())
    }

    /// The first batch from position `from` on whose largest timestamp is at or after `timestamp_ms`, or,
    /// `with_unstated`, is missing.
    pub(crate) fn find_timestamp(
        &self,
        timestamp_ms: i64,
        from: Option<u64>,
        with_unstated: bool,
        size: u64,
    ) -> Result<Option<LocatedBatch>> {
        let file = self.file()?;
        let mut walk = match from {
            Some(position) => HeaderWalk::new(&*file, position, size, LOOKUP_WINDOW),
            None => {
                let time = self
                    .time_index
                    .last_where(|entry| entry.timestamp_ms <= timestamp_ms)?;
                let time = match time {
                    Some(time) if self.is_true(time, size)? => Some(time),
                    Some(_) | None => None,
                };
                let entry = match time {
                    Some(time) => self
                        .offset_index
                        .last_where(|entry| entry.offset <= time.offset)?,
                    None => None,
                };
                self.walk_from_entry(&*file, entry, size)
            }
        };
        while let Some((position, header)) = walk
            .next()
            .map_err(|stop| self.stopped(self.base_offset, stop))?
        {
            if header.max_timestamp >= timestamp_ms
                || (with_unstated && lacks_max_timestamp(&header))
            {
                return Ok(Some(LocatedBatch { position, header }));
            }
        }
        Ok(None)
    }

    /// Returns true if the batch that ends with the entry's offset has the entry's timestamp.
    pub(crate) fn is_true(&self, time: TimeEntry, size: u64) -> Result<bool> {
        let found = match self.find(time.offset, size) {
            Err(Error::Corrupt { .. }) => None,
            found => found?,
        };
        let is_true = found.is_some_and(|LocatedBatch { header, .. }| {
            end_offset_of(&header) - 1 == time.offset && header.max_timestamp == time.timestamp_ms
        });
        if !is_true {
            warn!(
                topic = %self.id.topic, partition = self.id.partition, offset = time.offset,
                timestamp_ms = time.timestamp_ms, "time index entry matches no batch"
            );
        }
        Ok(is_true)
    }

    /// The largest timestamp of the first batch, if there is a first batch.
    pub(crate) fn first_timestamp_ms(&self, size: u64) -> Result<Option<i64>> {
        let file = self.file()?;
        match HeaderWalk::new(&*file, 0, size, BatchHeader::LEN).next() {
            Ok(first) => Ok(first.map(|(_, header)| header.max_timestamp)),
            Err(StopReason::Bad(_)) => Ok(None),
            Err(StopReason::Io(source)) => Err(self.io("read", source)),
        }
    }

    /// Returns the first indexed batch after `position`, within `size` bytes.
    pub(crate) fn resync(&self, position: u64, size: u64) -> Result<Option<(u64, BatchHeader)>> {
        let index = &self.offset_index;
        let file = self.file()?;
        let mut at = index.count_where(|entry| entry.position <= position)?;
        while let Some(entry) = index.get(at)? {
            if entry.position > position
                && let Some(header) = batch_at(&*file, entry, size)
            {
                return Ok(Some((entry.position, header)));
            }
            at += 1;
        }
        Ok(None)
    }

    /// Durably truncates the log file to `size` bytes, where a batch ends at `end_offset`, along with its
    /// indexes.
    pub(crate) fn truncate(&self, size: u64, end_offset: i64) -> Result<()> {
        let file = self.file()?;
        self.note_rewrite();
        file.truncate(size)
            .map_err(|source| self.io("truncate", source))?;
        file.sync().map_err(|source| self.io("sync", source))?;
        *self.survey.lock() = SegmentTimestamps::default();
        self.truncate_indexes(size, end_offset);
        self.truncate_aborted(end_offset)?;
        let from = match self.time_index.last() {
            Some(time) => self
                .offset_index
                .last_where(|entry| entry.offset <= time.offset)?,
            None => None,
        };
        let mut largest = self.time_index.last();
        let mut walk = self.walk_from_entry(&*file, from, size);
        while let Some((_, header)) = walk.next().map_err(|stop| self.stopped(end_offset, stop))? {
            let time = TimeEntry {
                timestamp_ms: header.max_timestamp,
                offset: end_offset_of(&header) - 1,
            };
            if time.timestamp_ms >= 0
                && largest.is_none_or(|largest| largest.timestamp_ms < time.timestamp_ms)
            {
                largest = Some(time);
            }
        }
        let indexed = self.offset_index.last().map_or(0, |entry| entry.position);
        let since_index_entry = size.saturating_sub(indexed);
        let first_ms = match self.state().first_ms.filter(|_| size > 0) {
            Some(first_ms) => Some(first_ms),
            None => self.first_timestamp_ms(size)?,
        };
        self.set_state(SegmentState {
            size,
            end_offset,
            largest,
            since_index_entry,
            first_ms,
        });
        Ok(())
    }
}

/// The batch at the entry's position, if it has the entry's last offset.
pub(crate) fn batch_at(file: &dyn DiskFile, entry: OffsetEntry, size: u64) -> Option<BatchHeader> {
    let mut walk = HeaderWalk::new(file, entry.position, size, BatchHeader::LEN);
    match walk.next() {
        Ok(Some((_, header))) if end_offset_of(&header) - 1 == entry.offset => Some(header),
        Ok(_) | Err(_) => None,
    }
}
