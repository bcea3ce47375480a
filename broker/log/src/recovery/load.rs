//! Loads one segment, from its indexes where they are trusted and from its batches otherwise.
//!
//! [`SegmentLoader::run`] only reads, so segments may be loaded in any order. [`SegmentLoader::settle`] then writes the
//! repairs.

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use broker_protocol::record::BatchHeader;
use tracing::warn;

use crate::disk::{DiskFile, write_all_vectored};
use crate::error::{Result, has_no_room};
use crate::index::{OffsetEntry, TimeEntry};
use crate::partition_log::WALK_WINDOW;
use crate::recovery::RecoveryReport;
use crate::recovery::damage::{COPY_WINDOW, LastBatchRollback, ScanFault, TailState};
use crate::scan::{BadBatch, CheckedWalk, HeaderWalk, StopReason, end_offset_of};
use crate::segment::{NewEntries, Segment, SegmentState, batch_at};

/// A segment file in the directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct FoundSegment {
    pub(super) base_offset: i64,
    pub(super) len: u64,
    pub(super) modified_ms: i64,
    /// `None` if it is missing.
    pub(super) offset_index_len: Option<u64>,
    /// `None` if it is missing.
    pub(super) time_index_len: Option<u64>,
}

impl FoundSegment {
    fn modified(&self) -> SystemTime {
        let since = Duration::from_millis(u64::try_from(self.modified_ms).unwrap_or(0));
        SystemTime::UNIX_EPOCH + since
    }
}

/// The trusted part of a segment.
#[derive(Debug, Clone, Copy)]
pub(super) enum TrustedPrefix {
    /// All of it: it has been synced, with its indexes.
    Whole,
    /// Batches that end at or below `recovery_point`, and index entries below `indexed`, which is not above it.
    Below { recovery_point: i64, indexed: i64 },
}

/// A segment being loaded.
#[derive(Debug)]
pub(super) struct SegmentLoader {
    pub(super) segment: Arc<Segment>,
    pub(super) found: FoundSegment,
    /// The next segment's base offset; `None` for the last segment.
    pub(super) next_base: Option<i64>,
    belief: TrustedPrefix,
    /// Offsets below have been synced.
    pub(super) synced_to: i64,
    index_interval: u64,
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) state: SegmentState,
    /// The point at which the log must be truncated.
    pub(super) bad: Option<BadBatch>,
    /// The state of the segment's tail.
    pub(super) end: TailState,
    /// The corrupt regions in trusted data.
    pub(super) damaged: Vec<BadBatch>,
    /// The last accepted batch, which is discarded if the next one shows it to be corrupt.
    pub(super) newest: Option<LastBatchRollback>,
    /// The correct index entries for the batches examined so far.
    pub(super) made: NewEntries,
    pub(super) offsets: IndexChecker<OffsetEntry>,
    pub(super) times: IndexChecker<TimeEntry>,
    /// The position from which data may not have been fsynced.
    unsynced_from: Option<u64>,
    bytes_scanned: u64,
    batches_scanned: u64,
    bytes_walked: u64,
    first_timestamp_ms: Option<i64>,
}

/// Entries of an index file, ticked off while walking over the batches they should point to.
#[derive(Debug)]
pub(super) struct IndexChecker<E> {
    entries: Vec<E>,
    pub(super) confirmed: usize,
    /// True if the file must be rebuilt.
    needs_rebuild: bool,
}

impl<E: Copy> IndexChecker<E> {
    fn none() -> Self {
        Self {
            entries: Vec::new(),
            confirmed: 0,
            needs_rebuild: false,
        }
    }

    /// The next entry not confirmed yet.
    fn next(&self) -> Option<E> {
        self.entries.get(self.confirmed).copied()
    }

    /// Returns true if all entries were confirmed. Missing entries are fine: the newest are buffered in
    /// memory and lost in a crash.
    fn hold(&self) -> bool {
        self.confirmed == self.entries.len()
    }
}

impl SegmentLoader {
    pub(super) fn new(
        segment: Arc<Segment>,
        found: FoundSegment,
        next_base: Option<i64>,
        belief: TrustedPrefix,
        recovery_point: i64,
        index_interval: u64,
    ) -> Result<Self> {
        let synced_to = match belief {
            TrustedPrefix::Below { .. } => recovery_point,
            // After a clean shutdown without a recovery point, the fsynced extent is unknown.
            TrustedPrefix::Whole => next_base.unwrap_or(if recovery_point > 0 {
                recovery_point
            } else {
                i64::MAX
            }),
        };
        Ok(Self {
            synced_to,
            end: TailState::WithABatch,
            newest: None,
            file: segment.file()?,
            segment,
            found,
            next_base,
            belief,
            index_interval,
            state: SegmentState::empty(found.base_offset),
            bad: None,
            damaged: Vec::new(),
            made: NewEntries::default(),
            offsets: IndexChecker::none(),
            times: IndexChecker::none(),
            unsynced_from: None,
            bytes_scanned: 0,
            batches_scanned: 0,
            bytes_walked: 0,
            first_timestamp_ms: None,
        })
    }

    /// Reads the segment's state. Writes nothing.
    pub(super) fn run(&mut self) -> Result<()> {
        match self.belief {
            TrustedPrefix::Whole => self.believe()?,
            TrustedPrefix::Below {
                recovery_point,
                indexed,
            } => self.check(recovery_point, indexed)?,
        }
        if self.next_base.is_none() {
            self.first_timestamp_ms = self.segment.first_timestamp_ms(self.state.size)?;
        }
        Ok(())
    }

    /// Returns true if part of the segment is untrusted.
    pub(super) fn is_checked(&self) -> bool {
        matches!(self.belief, TrustedPrefix::Below { .. })
    }

    pub(super) fn is_damaged(&self) -> bool {
        !self.damaged.is_empty()
    }

    fn end_bound(&self) -> i64 {
        self.next_base.unwrap_or(i64::MAX)
    }

    /// Loads a trusted segment from its last index entries and the batches after them. Reads all headers if
    /// an index is implausible or one of those batches is corrupt.
    fn believe(&mut self) -> Result<()> {
        let (end, found) = (self.end_bound(), self.found);
        let (offset_index, time_index) = (self.segment.offset_index(), self.segment.time_index());
        let offsets = offset_index.adopt_unread(found.offset_index_len, end, found.len)?;
        let times = time_index.adopt_unread(found.time_index_len, end, found.len)?;
        let (entry, time) = (offset_index.last(), time_index.last());
        self.times.entries.extend(time);
        if let Some(entry) = entry {
            let time = time.filter(|time| time.offset <= entry.offset);
            self.state = SegmentState::before_entry(entry.position, found.base_offset, time);
            if let Some(time) = time {
                self.times.confirmed = usize::from(self.segment.is_true(time, found.len)?);
            }
        }
        let from_start = entry.is_none();
        let points = self.walk(i64::MAX, entry)?;
        // The data before the entry has not been read, and the log would end there if the later batches are
        // corrupt.
        let points = points && (from_start || (self.bad.is_none() && !self.is_damaged()));
        let entries = self.segment.offset_index().len();
        let offsets = offsets && points && self.made.offsets.len() as u64 <= entries;
        let times = times && points && self.times_hold(time);
        let sound = offsets && times;
        if !sound && !from_start {
            self.walk_all()?;
        }
        self.offsets.needs_rebuild = !offsets;
        self.times.needs_rebuild = !times;
        Ok(())
    }

    /// Returns true if the last time entry matches a batch, or is absent because no batch has a timestamp.
    fn times_hold(&self, last: Option<TimeEntry>) -> bool {
        match last {
            Some(_) => self.times.confirmed == self.times.entries.len(),
            None => self.state.largest.is_none(),
        }
    }

    /// Resets the state and walks all headers.
    fn walk_all(&mut self) -> Result<()> {
        self.state = SegmentState::empty(self.found.base_offset);
        self.made = NewEntries::default();
        self.damaged.clear();
        self.bad = None;
        self.end = TailState::WithABatch;
        self.newest = None;
        self.walk(i64::MAX, None)?;
        Ok(())
    }

    /// Walks the trusted headers from the last trusted index entry on, and validates the rest.
    fn check(&mut self, recovery_point: i64, indexed: i64) -> Result<()> {
        let (end, len) = (self.end_bound(), self.found.len);
        let (offset_index, time_index) = (self.segment.offset_index(), self.segment.time_index());
        let offsets = offset_index.load(end, len)?;
        let times = time_index.load(end, len)?;
        (self.offsets.needs_rebuild, self.times.needs_rebuild) =
            (offsets.is_none(), times.is_none());
        self.offsets.entries = offsets.unwrap_or_default();
        self.times.entries = times.unwrap_or_default();
        if !self.offsets.needs_rebuild && !self.times.needs_rebuild {
            self.begin_at_index(indexed)?;
        }
        self.walk(recovery_point, None)?;
        if self.bad.is_none() {
            self.scan()?;
        }
        Ok(())
    }

    /// Starts at the last index entry below `indexed`, if it is correct.
    fn begin_at_index(&mut self, indexed: i64) -> Result<()> {
        let len = self.found.len;
        let believed = self.offsets.entries.iter();
        let confirmed = believed.take_while(|entry| entry.offset < indexed).count();
        let Some(entry) = confirmed
            .checked_sub(1)
            .and_then(|last| self.offsets.entries.get(last))
        else {
            return Ok(());
        };
        let Some(header) = batch_at(&*self.file, *entry, len) else {
            return Ok(());
        };
        let times = self.times.entries.iter();
        let times = times.take_while(|time| time.offset <= entry.offset).count();
        let largest = times
            .checked_sub(1)
            .and_then(|last| self.times.entries.get(last))
            .copied();
        // The lookup below must use only trusted entries.
        self.segment
            .offset_index()
            .adopt(self.offsets.entries.get(..confirmed).unwrap_or_default());
        if let Some(time) = largest
            && !self.segment.is_true(time, len)?
        {
            return Ok(());
        }
        self.state = SegmentState::before_entry(entry.position, header.base_offset, largest);
        self.offsets.confirmed = confirmed;
        self.times.confirmed = times;
        let kept = self.offsets.entries.iter().take(confirmed);
        self.made.offsets.extend(kept);
        self.made
            .times
            .extend(self.times.entries.iter().take(times));
        Ok(())
    }

    /// Accepts the batches that end at or below `below`, reading only headers. Returns false and accepts
    /// nothing if the first batch does not match the index entry `first`.
    fn walk(&mut self, below: i64, mut first: Option<OffsetEntry>) -> Result<bool> {
        let file = Arc::clone(&self.file);
        let (begin, len) = (self.state.size, self.found.len);
        let window = if begin == 0 { WALK_WINDOW } else { TAIL_WINDOW };
        let mut walk = HeaderWalk::new(&*file, begin, len, window);
        loop {
            let trouble = match walk.next().and_then(|next| self.within_reach(next)) {
                Ok(None) => break,
                Err(StopReason::Bad(_)) if first.is_some() => return Ok(false),
                Ok(Some((position, header))) => {
                    if first.is_some_and(|first| first.offset + 1 != end_offset_of(&header)) {
                        return Ok(false);
                    }
                    first = None;
                    if end_offset_of(&header) > below {
                        break;
                    }
                    match self.goes_back(position, &header) {
                        None => {
                            self.take(&header);
                            continue;
                        }
                        Some(trouble) => trouble,
                    }
                }
                Err(StopReason::Io(source)) => return Err(self.segment.io("read", source)),
                Err(StopReason::Bad(bad)) => ScanFault::NoBatch(bad),
            };
            if !self.step_over(trouble)? {
                break;
            }
            walk = HeaderWalk::new(&*file, self.state.size, len, window);
        }
        self.bytes_walked += self.state.size.saturating_sub(begin);
        Ok(true)
    }

    /// Rejects a batch that ends further from the segment's base offset than an append allows. The checksum
    /// does not cover the offset, and a log that ended there could take no more appends.
    fn within_reach(
        &self,
        next: Option<(u64, BatchHeader)>,
    ) -> Result<Option<(u64, BatchHeader)>, StopReason> {
        if let Some((position, header)) = &next {
            let (first, last) = (self.found.base_offset, header.last_offset());
            if last.saturating_sub(first) > i64::from(i32::MAX) {
                let position = *position;
                let reason = format!(
                    "the batch ends at offset {last}, too far from the segment's base offset {first}"
                );
                return Err(StopReason::Bad(BadBatch { position, reason }));
            }
        }
        Ok(next)
    }

    /// Validates the rest of the segment up to the first invalid batch, skipping corruption in fsynced data.
    fn scan(&mut self) -> Result<()> {
        let file = Arc::clone(&self.file);
        let (start, len) = (self.state.size, self.found.len);
        self.unsynced_from = Some(start);
        let mut walk = CheckedWalk::new(&*file, start, len);
        loop {
            let trouble = match walk.next().and_then(|next| self.within_reach(next)) {
                Ok(None) => break,
                Ok(Some((position, header))) => match self.goes_back(position, &header) {
                    None => {
                        self.take(&header);
                        self.batches_scanned += 1;
                        continue;
                    }
                    Some(trouble) => trouble,
                },
                Err(StopReason::Io(source)) => return Err(self.segment.io("read", source)),
                Err(StopReason::Bad(bad)) => ScanFault::NoBatch(bad),
            };
            if !self.step_over(trouble)? {
                break;
            }
            walk = CheckedWalk::new(&*file, self.state.size, len);
        }
        let looked_at = self.bad.as_ref().map_or(len, |bad| bad.position);
        self.bytes_scanned += looked_at.saturating_sub(start);
        Ok(())
    }

    /// Accepts the batch at the current end of the segment.
    fn take(&mut self, header: &BatchHeader) {
        let entry = OffsetEntry {
            offset: end_offset_of(header) - 1,
            position: self.state.size,
        };
        self.newest = Some(LastBatchRollback {
            before: self.state,
            made: (self.made.offsets.len(), self.made.times.len()),
            confirmed: (self.offsets.confirmed, self.times.confirmed),
            after_gap: header.base_offset > self.state.end_offset,
        });
        self.state.add(header, self.index_interval, &mut self.made);
        if self.offsets.next() == Some(entry) {
            self.offsets.confirmed += 1;
        }
        let largest = self.state.largest;
        if self.times.next().is_some_and(|time| Some(time) == largest) {
            self.times.confirmed += 1;
        }
    }

    /// Finalizes the segment's length, indexes and state, and updates the report.
    pub(super) fn settle(mut self, report: &mut RecoveryReport) -> Result<Arc<Segment>> {
        let segment = self.segment;
        let cut = self.bad.is_some() && self.state.size < self.found.len;
        if cut {
            self.file
                .truncate(self.state.size)
                .map_err(|source| segment.io("truncate", source))?;
        }
        let checked = matches!(self.belief, TrustedPrefix::Below { .. });
        if checked {
            self.offsets.needs_rebuild |= !self.offsets.hold();
            self.times.needs_rebuild |= !self.times.hold();
            segment.offset_index().adopt(&self.offsets.entries);
            segment.time_index().adopt(&self.times.entries);
        }
        let rebuilt =
            usize::from(self.offsets.needs_rebuild) + usize::from(self.times.needs_rebuild);
        segment.replace_indexes(
            self.offsets.needs_rebuild.then_some(&self.made.offsets),
            self.times.needs_rebuild.then_some(&self.made.times),
        );
        if self.offsets.needs_rebuild {
            self.made.offsets.clear();
        }
        if self.times.needs_rebuild {
            self.made.times.clear();
        }
        // Add the trailing entries that a crash or a failed write left out.
        segment.add_entries(&self.made);
        self.state.first_ms = first_ms(self.first_timestamp_ms, self.found.modified_ms)
            .filter(|_| self.state.size > 0);
        segment.set_state(self.state);
        if self.next_base.is_some() && self.bad.is_none() {
            segment.seal();
        }
        if let Some(from) = self.unsynced_from {
            write_again(&*self.file, from, self.state.size)
                .map_err(|source| segment.io("write", source))?;
            // Restore the modification time, which dates records without timestamps. At worst they are kept
            // longer.
            drop(self.file.file().set_modified(self.found.modified()));
        }
        if checked || cut || rebuilt > 0 || segment.indexes_unsynced() {
            segment.sync(true)?;
        }
        report.rebuilt_indexes += rebuilt;
        report.bytes_scanned += self.bytes_scanned;
        report.batches_scanned += self.batches_scanned;
        report.bytes_walked += self.bytes_walked;
        for bad in self.damaged {
            let path = segment.path().to_owned();
            warn!(
                path = %path.display(), position = bad.position, reason = %bad.reason,
                "corrupt region in a log"
            );
            report.damaged.push((path, bad.position, bad.reason));
        }
        Ok(segment)
    }
}

/// Rewrites part of a file in place. After a failed fsync, the kernel may mark the pages clean, so the next
/// fsync succeeds without writing them and the page cache holds the only copy. A full copy-on-write file
/// system has no space for the rewrite; the fsync alone must then suffice.
fn write_again(file: &dyn DiskFile, from: u64, to: u64) -> io::Result<()> {
    let mut buffer = vec![0; COPY_WINDOW];
    let mut at = from;
    while at < to {
        let left = usize::try_from(to - at).unwrap_or(usize::MAX);
        let window = buffer.get_mut(..left.min(COPY_WINDOW)).unwrap_or_default();
        let read = file.pread(window, at)?;
        let bytes = window.get(..read).unwrap_or_default();
        if bytes.is_empty() {
            break;
        }
        match write_all_vectored(file, &mut [IoSlice::new(bytes)], at) {
            Err(error) if has_no_room(&error) => break,
            written => written?,
        }
        at += read as u64;
    }
    Ok(())
}

/// Bytes read at once from the last index entry on.
const TAIL_WINDOW: usize = 8 << 10;

/// Estimates the append time of the first batch, which is not stored. Uses its timestamp, unless that is
/// later than the file's modification time. The modification time alone would reset the segment's age on
/// every restart.
fn first_ms(timestamp_ms: Option<i64>, modified_ms: i64) -> Option<i64> {
    timestamp_ms.map(|timestamp_ms| {
        if (1..=modified_ms).contains(&timestamp_ms) {
            timestamp_ms
        } else {
            modified_ms
        }
    })
}
