//! One compaction pass over a partition: builds the offset map, then rewrites the segments.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use broker_protocol::record::{
    BatchHeader, Error as RecordError, RecordBatch, Records, retain_records, without_records,
};
use tracing::warn;

use super::offset_map::OffsetMap;
use super::output::CleanedSegment;
use super::source::{Batches, SourceBatch};
use super::{CleanableSegment, CompactedSegment, CompactionLimits, CompactionReport};
use crate::config::LogConfig;
use crate::error::{Error, Result};
use crate::file_pool::FilePool;
use crate::scan::size_of;
use crate::segment::{LOG_SUFFIX, MAX_SEGMENT_BYTES, Segment};
use crate::topic_partition::TopicPartition;
use crate::transactions::{AbortedData, overlapping};

/// A compaction of one partition: see the module [`crate::compaction`] for its steps.
///
/// Dropping it at any point leaves the log as it is.
#[derive(Debug)]
pub struct Compaction {
    pub(super) id: Arc<TopicPartition>,
    pub(super) dir: PathBuf,
    pub(super) pool: Arc<FilePool>,
    pub(super) config: LogConfig,
    pub(super) limits: CompactionLimits,
    pub(super) now_ms: i64,
    /// The cleanable segments, starting with the log's first.
    pub(super) sources: Vec<CleanableSegment>,
    /// All segments of the log, because a transaction's marker may be in a later segment than its records.
    pub(super) segments: Vec<Arc<Segment>>,
    /// The index of the next source to rewrite.
    pub(super) next: usize,
    /// The first offset that has not been compacted.
    pub(super) first_dirty: i64,
    /// The offset after the last batch of each producer.
    pub(super) producer_ends: HashMap<i64, i64>,
    pub(super) truncations: u64,
    pub(super) map: OffsetMap,
    /// The offset after the last batch whose keys are in the map.
    pub(super) map_end: i64,
    pub(super) report: CompactionReport,
    /// `None` while every marker is kept.
    pub(super) markers: Option<MarkerState>,
}

/// The knowledge by which a pass removes transaction markers.
#[derive(Debug, Default)]
pub(super) struct MarkerState {
    /// The offset from which all markers are kept.
    end: i64,
    /// The producers that had a transactional batch since their last marker.
    with_records: HashSet<i64>,
    /// The offsets of the markers removed from the present segment.
    removed: HashSet<i64>,
}

/// The part of a batch that compaction retains.
enum RetainedPart {
    All,
    Some {
        keep: Vec<bool>,
        /// True if the retained records include tombstones.
        tombstones: bool,
    },
    None,
}

impl Compaction {
    /// Lets this pass remove the markers below `end` whose transactions have had no records for
    /// `delete.retention.ms`. Every replica must have the log up to `end`: one that holds a transaction's records and
    /// never gets its marker would misjudge them.
    pub fn remove_markers_below(&mut self, end: i64) {
        self.markers = Some(MarkerState {
            end,
            ..MarkerState::default()
        });
    }

    /// Reads the keys of the dirty range until the map is full, leaving the rest for the next pass. Blocks
    /// while it reads and decompresses that range. Calls `should_continue` before each segment and returns false if
    /// it does; there is then nothing to write.
    ///
    /// Memory: [`CompactionLimits::map_bytes`], plus one batch and its records within
    /// [`LogConfig::max_decompressed_bytes`]. If a single batch has more keys than fit, the map grows by 32
    /// bytes per record of that batch.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Io`].
    pub fn index(&mut self, should_continue: impl Fn() -> bool) -> Result<bool> {
        let end = self
            .sources
            .last()
            .map_or(self.first_dirty, |(_, state)| state.end_offset);
        let most = usize::try_from(end - self.first_dirty).unwrap_or(usize::MAX);
        let entries = OffsetMap::entries_in(self.limits.map_bytes).max(1);
        self.map = OffsetMap::new(most.min(entries));
        self.map_end = self.first_dirty;
        for (segment, state) in self.sources.clone() {
            if !should_continue() {
                return Ok(false);
            }
            if state.end_offset > self.first_dirty && !self.index_segment(&segment)? {
                return Ok(true);
            }
        }
        self.map_end = end;
        self.report.is_complete = true;
        Ok(true)
    }

    /// False if the map is full.
    fn index_segment(&mut self, segment: &Arc<Segment>) -> Result<bool> {
        let aborted = self.aborted_in(segment)?;
        let mut batches = Batches::new(segment, self.config.max_decompressed_bytes)?;
        while let Some(item) = batches.next()? {
            let next_offset = item.header().next_offset();
            if next_offset <= self.first_dirty {
                continue;
            }
            if let SourceBatch::Batch(batch) = item
                && !batch.header().is_control()
                && !aborted.holds(batch.header())
                && let Some(records) = self.decode(&batch)
            {
                if self.map.len() + records.len() > self.map.capacity() {
                    if self.map.len() > 0 {
                        return Ok(false);
                    }
                    self.map = OffsetMap::new(records.len());
                }
                let records = records.iter().filter_map(Result::ok);
                for record in records.filter(|record| record.offset >= self.first_dirty) {
                    if let Some(key) = record.key {
                        self.map.put(key, record.offset);
                    }
                }
            }
            self.map_end = next_offset;
        }
        Ok(true)
    }

    /// Returns the aborted transactions that have data in a segment.
    fn aborted_in(&self, segment: &Arc<Segment>) -> Result<AbortedData> {
        let (from, to) = (segment.base_offset(), segment.state().end_offset);
        let here = |other: &&Arc<Segment>| other.base_offset() < from;
        let before = self.segments.iter().take_while(here).count();
        let segments = self.segments.get(before..).unwrap_or_default();
        Ok(AbortedData::new(&overlapping(segments, from, to)?))
    }

    /// Decodes a batch's records. Returns `None` if it is malformed or exceeds the decompression limit.
    fn decode(&self, batch: &RecordBatch) -> Option<Records> {
        let records = batch.records(self.config.max_decompressed_bytes).ok()?;
        records
            .iter()
            .all(|record| record.is_ok())
            .then_some(records)
    }

    /// Rewrites the next segment, merging in the following ones while they fit. Skips segments that would not
    /// change, and returns `None` when all are done. Blocks while it reads and writes.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`], [`Error::Corrupt`]. The partial output is removed.
    pub fn next_segment(&mut self) -> Result<Option<CompactedSegment>> {
        while let Some((first, _)) = self.source(self.next) {
            let begin = self.next;
            let interval = self.config.index_interval_bytes;
            let mut output =
                CleanedSegment::create(&self.pool, &self.dir, first.base_offset(), interval)?;
            let mut kept_whole = true;
            loop {
                let Some((segment, state)) = self.source(self.next) else {
                    break;
                };
                kept_whole &= self.rewrite(&segment, &mut output)?;
                let removed = self
                    .markers
                    .as_mut()
                    .map(|markers| std::mem::take(&mut markers.removed));
                output.add_aborted(segment.transactions().all()?, &removed.unwrap_or_default());
                self.report.bytes_before += state.size;
                self.next += 1;
                if !self.fits(&output) {
                    break;
                }
            }
            let sources = self.sources.get(begin..self.next).unwrap_or_default();
            let before: u64 = sources.iter().map(|(_, state)| state.size).sum();
            let after = output.end()?;
            self.report.bytes_after += after;
            if after == 0 || (sources.len() == 1 && kept_whole && after == before) {
                continue;
            }
            let modified = self.modified_ms(sources)?;
            output.sync(
                sources.first().and_then(|(_, state)| state.first_ms),
                modified,
            )?;
            return Ok(Some(CompactedSegment {
                sources: sources
                    .iter()
                    .map(|(segment, _)| Arc::clone(segment))
                    .collect(),
                truncations: self.truncations,
                output,
            }));
        }
        Ok(None)
    }

    /// Returns the source at an index, if it begins below the end of the mapped range.
    fn source(&self, at: usize) -> Option<CleanableSegment> {
        let (segment, state) = self.sources.get(at)?;
        (segment.base_offset() < self.map_end).then(|| (Arc::clone(segment), *state))
    }

    /// Returns true if the next source goes into the same output.
    fn fits(&self, output: &CleanedSegment) -> bool {
        let Some((_, next)) = self.source(self.next) else {
            return false;
        };
        let most = self.config.segment_bytes.min(MAX_SEGMENT_BYTES);
        output.size() + next.size <= most
            && next.end_offset - output.base_offset() <= i64::from(i32::MAX)
    }

    fn modified_ms(&self, sources: &[CleanableSegment]) -> Result<Option<i64>> {
        let Some((last, _)) = sources.last() else {
            return Ok(None);
        };
        let info = self.pool.disk().info(last.path());
        let info = info.map_err(|source| last.io("stat", source))?;
        Ok(info.map(|info| info.modified_ms))
    }

    /// Writes the retained data of a segment. Returns true if every batch is unchanged.
    fn rewrite(&mut self, segment: &Arc<Segment>, output: &mut CleanedSegment) -> Result<bool> {
        let aborted = self.aborted_in(segment)?;
        let mut batches = Batches::new(segment, self.config.max_decompressed_bytes)?;
        let mut as_it_was = true;
        while let Some(item) = batches.next()? {
            let header = item.header();
            if let Some(markers) = &mut self.markers
                && header.is_transactional()
                && !header.is_control()
            {
                markers.with_records.insert(header.producer_id);
            }
            match item {
                SourceBatch::Large { header, .. } if aborted.holds(&header) => {
                    as_it_was &= self.drop_aborted(&header, output)?;
                }
                SourceBatch::Large { header, position } => {
                    self.keep_whole(header.base_offset);
                    output.copy(&header, batches.file(), position)?;
                }
                SourceBatch::Batch(batch) if aborted.holds(batch.header()) => {
                    as_it_was &= self.drop_aborted(batch.header(), output)?;
                }
                SourceBatch::Batch(batch) if batch.header().is_control() => {
                    as_it_was &= self.rewrite_marker(&batch, output)?;
                }
                SourceBatch::Batch(batch) => {
                    as_it_was &= self.rewrite_batch(&batch, output, batches.bytes_left())?;
                }
            }
        }
        Ok(as_it_was)
    }

    /// Treats a marker whose transaction has no batch left like a tombstone. Returns true if it is unchanged.
    fn rewrite_marker(&mut self, batch: &RecordBatch, output: &mut CleanedSegment) -> Result<bool> {
        let (header, records) = (batch.header(), self.decode(batch));
        let horizon = header.delete_horizon_ms();
        if let (Some(markers), Some(records)) = (&mut self.markers, records)
            && (records.is_empty() || !markers.with_records.remove(&header.producer_id))
            && header.base_offset < markers.end
        {
            if records.is_empty() || horizon.is_some_and(|horizon| horizon <= self.now_ms) {
                markers.removed.insert(header.base_offset);
                // A segment's last batch stays, emptied, and some clients fail on an empty control batch.
                output.leave_out(&header.without_producer());
                return Ok(records.is_empty());
            }
            if horizon.is_none() {
                let horizon = self
                    .now_ms
                    .saturating_add(self.config.compaction.delete_retention_ms);
                let stamped =
                    retain_records(header, &records, &vec![true; records.len()], Some(horizon));
                let stamped = stamped.and_then(RecordBatch::parse);
                let stamped = stamped.map_err(|error| malformed(output.path(LOG_SUFFIX), error))?;
                output.append(stamped.header(), stamped.bytes())?;
                return Ok(false);
            }
        }
        output.append(header, batch.bytes())?;
        Ok(true)
    }

    fn keep_whole(&mut self, base_offset: i64) {
        self.report.batches_kept_whole += 1;
        self.report.first_kept_whole.get_or_insert(base_offset);
    }

    fn rewrite_batch(
        &mut self,
        batch: &RecordBatch,
        output: &mut CleanedSegment,
        bytes_left: u64,
    ) -> Result<bool> {
        let header = batch.header();
        let Some(records) = self.decode(batch) else {
            self.keep_whole(header.base_offset);
            output.append(header, batch.bytes())?;
            return Ok(true);
        };
        let path = output.path(LOG_SUFFIX);
        let malformed = |error| malformed(path.clone(), error);
        let (keep, tombstones) = match self.check_sequence(batch, &records) {
            RetainedPart::All => {
                output.append(header, batch.bytes())?;
                return Ok(true);
            }
            RetainedPart::Some { keep, tombstones } => (keep, tombstones),
            RetainedPart::None => return self.leave_out(header, output),
        };
        let horizon = self
            .now_ms
            .saturating_add(self.config.compaction.delete_retention_ms);
        let bytes = retain_records(header, &records, &keep, tombstones.then_some(horizon))
            .map_err(malformed)?;
        // Recompression may enlarge a batch, and the rest of the segment must still fit after it.
        let end = output.size() + bytes.len() as u64 + bytes_left;
        if bytes.len() as u64 > size_of(header) && end > MAX_SEGMENT_BYTES {
            output.append(header, batch.bytes())?;
            return Ok(true);
        }
        let left = RecordBatch::parse(bytes).map_err(malformed)?;
        output.append(left.header(), left.bytes())?;
        Ok(false)
    }

    /// Drops the records of an aborted transaction.
    fn drop_aborted(&mut self, header: &BatchHeader, output: &mut CleanedSegment) -> Result<bool> {
        self.report.records_removed += u64::try_from(header.records_count).unwrap_or(0);
        self.leave_out(header, output)
    }

    /// Drops a batch, except that a producer's last batch is kept empty. Returns true if it was already
    /// empty.
    fn leave_out(&self, header: &BatchHeader, output: &mut CleanedSegment) -> Result<bool> {
        let is_last = self.producer_ends.get(&header.producer_id) == Some(&header.next_offset());
        if is_last && header.has_producer_id() {
            let path = output.path(LOG_SUFFIX);
            let bytes = without_records(header).map_err(|error| malformed(path.clone(), error))?;
            let emptied = RecordBatch::parse(bytes).map_err(|error| malformed(path, error))?;
            output.append(emptied.header(), emptied.bytes())?;
        } else {
            output.leave_out(header);
        }
        Ok(header.records_count == 0)
    }

    /// Selects the records to retain, by Kafka's rules (`Cleaner.shouldRetainRecord`).
    fn check_sequence(&mut self, batch: &RecordBatch, records: &Records) -> RetainedPart {
        let horizon = batch.header().delete_horizon_ms();
        // An undecodable batch may hold an older record of the key, so the tombstone must stay.
        let keeps_tombstones = self.report.batches_kept_whole > 0
            || horizon.is_none_or(|horizon| self.now_ms < horizon);
        let mut keep = Vec::with_capacity(records.len());
        let (mut kept, mut tombstones) = (0, false);
        for record in records.iter().filter_map(Result::ok) {
            let stays = if record.offset >= self.map_end {
                true
            } else if let Some(key) = record.key {
                self.map.get(key).is_none_or(|last| record.offset >= last)
                    && (record.value.is_some() || keeps_tombstones)
            } else {
                self.report.records_without_key += 1;
                false
            };
            keep.push(stays);
            kept += usize::from(stays);
            tombstones |= stays && record.value.is_none();
        }
        self.report.records_removed += (keep.len() - kept) as u64;
        if kept == 0 {
            RetainedPart::None
        } else if kept == keep.len() && (!tombstones || horizon.is_some()) {
            RetainedPart::All
        } else {
            RetainedPart::Some { keep, tombstones }
        }
    }

    /// Returns the statistics so far.
    #[must_use]
    pub fn report(&self) -> &CompactionReport {
        &self.report
    }

    pub(super) fn warn_of_batches_kept_whole(&self) {
        if let Some(offset) = self.report.first_kept_whole {
            warn!(
                topic = %self.id.topic, partition = self.id.partition, offset,
                batches = self.report.batches_kept_whole,
                "compaction left batches unchanged because it cannot decode them (too large or malformed)"
            );
        }
    }
}

fn malformed(path: PathBuf, error: RecordError) -> Error {
    Error::Io {
        operation: "compact into",
        path,
        source: std::io::Error::other(error),
    }
}
