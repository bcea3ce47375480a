//! Log compaction: keeps only the last record of each key, at its original offset.
//!
//! ```text
//!  compacted before        dirty: its keys go into the map          not yet
//! ┌─────────┬─────────┐┌─────────┬─────────┬─────────┐┌───────────┬─────────────┐
//! └─────────┴─────────┘└─────────┴─────────┴─────────┘└───────────┴─────────────┘
//! log start           cleaned_to                     min.compaction.lag   active
//!  └──── rewritten, small segments merged ──────────┘
//!
//!  owner  prepare_compaction ─────────────────────► swap_in ─► … ─► finish_compaction
//!  pool          └─► index ─► next_segment ─► …  ──────┘
//! ```
//! - Only flushed data is compacted, so that a crash cannot lose a record that superseded others. Compaction
//!   also stops at the last stable offset: a record of an open or aborted transaction never supersedes
//!   another.
//! - Records of aborted transactions are removed. A marker and its index entry go `delete.retention.ms` after a
//!   pass has found its transaction without batches, and only if the owner allows it
//!   ([`Compaction::remove_markers_below`]).
//! - The owner's lock is held only to inspect the log and rename files, not to read or write. A concurrent
//!   truncation or deletion invalidates the output.
//! - Memory is bounded by [`CompactionLimits`]; a log with more keys than fit is compacted in several passes.
//! - Offsets, order and batch boundaries are preserved. An emptied batch is kept if it holds a producer's
//!   last sequence, or if it is the last of its segment, which keeps segments contiguous.
//! - Tombstones are kept for `delete.retention.ms` after their first compaction (KIP-534 stores the time in
//!   the batch). The next compaction after that removes them.
//!
//! Differences from Apache Kafka: markers stay while a replica may lack them; a batch that exceeds the decompression
//! limit is kept unchanged instead of stopping compaction; the last batch of every segment is kept, not just of each
//! pass; and segments are grouped by their compacted size.

mod offset_map;
mod output;
mod pass;
mod source;
mod swap;

use std::sync::Arc;

use offset_map::OffsetMap;
use output::CleanedSegment;
pub use pass::Compaction;
pub(crate) use swap::{CLEANED, SWAP, finish_swaps};
use swap::{SUFFIXES, put_in_place, rename_all};
use tracing::info;

use crate::error::Result;
use crate::file_pool::remove_if_there;
use crate::partition_log::PartitionLog;
use crate::segment::{Segment, SegmentState, file_name};
use crate::transactions::TXN_INDEX_SUFFIX;

/// The limits of one compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionLimits {
    /// Memory for the offset map, at 32 bytes per key (`log.cleaner.dedupe.buffer.size`, 128 MiB).
    pub map_bytes: usize,
}

impl Default for CompactionLimits {
    fn default() -> Self {
        Self {
            map_bytes: 128 << 20,
        }
    }
}

/// The amount of a partition that awaits compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dirtiness {
    /// Bytes that can be compacted and have not been.
    pub dirty_bytes: u64,
    /// The dirty fraction of all cleanable bytes, in millionths.
    pub millionths: u32,
    /// True if compacting is worth while, or `max.compaction.lag.ms` demands it.
    pub is_due: bool,
}

/// The statistics of a compaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CompactionReport {
    /// The size of the examined segments before compaction.
    pub bytes_before: u64,
    /// Their size after compaction.
    pub bytes_after: u64,
    /// The number of records removed.
    pub records_removed: u64,
    /// The number of removed records that had no key.
    pub records_without_key: u64,
    /// The number of batches that could not be decoded.
    pub batches_kept_whole: u64,
    /// The offset of the first such batch.
    pub first_kept_whole: Option<i64>,
    /// False if the map was too small for all keys: another pass is due.
    pub is_complete: bool,
}

/// A closed, cleanable segment and its state.
type CleanableSegment = (Arc<Segment>, SegmentState);

/// A compacted segment, ready for [`PartitionLog::swap_in`]. Dropping it removes its files.
#[derive(Debug)]
pub struct CompactedSegment {
    sources: Vec<Arc<Segment>>,
    truncations: u64,
    output: CleanedSegment,
}

impl PartitionLog {
    /// Returns the amount that awaits compaction; `None` if there is none or the topic is not compacted.
    /// `now_ms` must come from a clock that does not jump ahead.
    ///
    /// # Errors
    /// [`Error::Io`] from reading a file's modification time.
    pub fn dirtiness(&self, now_ms: i64) -> Result<Option<Dirtiness>> {
        if !self.config.compacted || self.is_offline() {
            return Ok(None);
        }
        let (first_dirty, cleanable) = self.cleanable(now_ms)?;
        let (mut clean_bytes, mut dirty_bytes, mut oldest_ms) = (0u64, 0u64, i64::MAX);
        for (segment, state) in &cleanable {
            if state.end_offset <= first_dirty {
                clean_bytes += state.size;
            } else {
                dirty_bytes += state.size;
                oldest_ms = oldest_ms.min(self.oldest_ms(segment, state.size, now_ms)?);
            }
        }
        if dirty_bytes == 0 {
            return Ok(None);
        }
        let part = dirty_bytes.saturating_mul(1_000_000) / (clean_bytes + dirty_bytes).max(1);
        let millionths = u32::try_from(part).unwrap_or(1_000_000);
        let config = &self.config.compaction;
        let overdue = now_ms.saturating_sub(oldest_ms) > config.max_lag_ms;
        Ok(Some(Dirtiness {
            dirty_bytes,
            millionths,
            is_due: overdue || millionths >= config.min_dirty_millionths,
        }))
    }

    /// The time from which `max.compaction.lag.ms` counts for a segment: the time of its first batch.
    fn oldest_ms(&self, segment: &Arc<Segment>, size: u64, now_ms: i64) -> Result<i64> {
        let newest_ms = self.newest_ms(segment, now_ms)?;
        if self.config.compaction.max_lag_ms == i64::MAX {
            return Ok(newest_ms);
        }
        let first_ms = segment.first_timestamp_ms(size)?;
        Ok(first_ms
            .filter(|first| (0..newest_ms).contains(first))
            .unwrap_or(newest_ms))
    }

    /// Returns true if a closed segment waits for a flush before it can be compacted.
    #[must_use]
    pub fn has_unflushed_closed_segment(&self) -> bool {
        self.segments
            .last()
            .is_some_and(|active| self.recovery_point < active.base_offset())
    }

    /// Returns the first dirty offset and the cleanable segments: flushed, committed and old enough.
    fn cleanable(&self, now_ms: i64) -> Result<(i64, Vec<CleanableSegment>)> {
        let min_lag_ms = self.config.compaction.min_lag_ms;
        let active = self.segments.len().saturating_sub(1);
        // A record that supersedes an older one must survive a crash, and so must the marker that commits it.
        let synced = self.recovery_point.min(self.decided_synced);
        let end = self.last_stable_offset().min(synced);
        let mut cleanable = Vec::new();
        for segment in self.segments.iter().take(active) {
            let state = segment.state();
            let young = min_lag_ms > 0 && self.age_ms(segment, now_ms, min_lag_ms)? < min_lag_ms;
            if young || state.end_offset > end {
                break;
            }
            cleanable.push((Arc::clone(segment), state));
        }
        Ok((self.cleaned_to.max(self.log_start), cleanable))
    }

    /// Begins a compaction; `None` if there is nothing to compact. At most one may run per partition.
    ///
    /// # Errors
    /// [`Error::Offline`], [`Error::Io`].
    pub fn prepare_compaction(
        &self,
        now_ms: i64,
        limits: CompactionLimits,
    ) -> Result<Option<Compaction>> {
        self.check_online()?;
        let (first_dirty, sources) = self.cleanable(now_ms)?;
        let end = sources.last().map_or(0, |(_, state)| state.end_offset);
        if end <= first_dirty {
            return Ok(None);
        }
        Ok(Some(Compaction {
            id: Arc::clone(&self.id),
            dir: self.dir.clone(),
            pool: Arc::clone(&self.pool),
            config: self.config.clone(),
            limits,
            now_ms,
            sources,
            segments: self.segments.clone(),
            next: 0,
            first_dirty,
            producer_ends: self.producers.last_ends(),
            truncations: self.truncations,
            map: OffsetMap::new(0),
            map_end: first_dirty,
            report: CompactionReport::default(),
            markers: None,
        }))
    }

    /// Durably replaces the source segments with a compacted one. Returns false and does nothing if the log
    /// was truncated or its head deleted in the meantime; the caller must then abandon the compaction.
    ///
    /// # Errors
    /// [`Error::Offline`]; [`Error::DiskFull`] or [`Error::Io`] leave the log unchanged or, once the swap is
    /// committed, take it offline. Reopening the log then completes the swap.
    pub fn swap_in(&mut self, mut compacted: CompactedSegment) -> Result<bool> {
        self.check_online()?;
        let Some(at) = self.place_of(&compacted) else {
            return Ok(false);
        };
        for segment in &compacted.sources {
            // Readers of the old segments keep using the old files, even after their names are reused.
            segment.pin()?;
        }
        self.decide(&mut compacted.output)?;
        self.replace(at, &compacted)
            .inspect_err(|error| self.go_offline(error))?;
        Ok(true)
    }

    /// Index of the first source, if all are still there.
    fn place_of(&self, compacted: &CompactedSegment) -> Option<usize> {
        let first = compacted.sources.first()?;
        let at = self
            .segments
            .iter()
            .position(|segment| Arc::ptr_eq(segment, first))?;
        let here = self.segments.get(at..at + compacted.sources.len())?;
        let same = here
            .iter()
            .zip(&compacted.sources)
            .all(|(a, b)| Arc::ptr_eq(a, b));
        let is_inactive = at + compacted.sources.len() < self.segments.len();
        (same && is_inactive && compacted.truncations == self.truncations).then_some(at)
    }

    /// Commits the swap by durably renaming the output files.
    fn decide(&mut self, output: &mut CleanedSegment) -> Result<()> {
        let disk = self.pool.disk();
        let base_offset = output.base_offset();
        let swap = |suffix: &str| self.dir.join(file_name(base_offset, suffix) + SWAP);
        let renamed = rename_all(disk, &self.dir, base_offset, (CLEANED, SWAP));
        let Err(error) = renamed else {
            output.keep();
            return Ok(());
        };
        // Revert the log file first, because its name commits the swap.
        let taken_back = SUFFIXES
            .iter()
            .rev()
            .try_for_each(|suffix| remove_if_there(disk, &swap(suffix)));
        if let Err(remove_error) = taken_back {
            self.go_offline(&remove_error);
        }
        Err(error)
    }

    fn replace(&mut self, at: usize, compacted: &CompactedSegment) -> Result<()> {
        for (index, segment) in compacted.sources.iter().enumerate() {
            if index == 0 {
                segment.retire();
            } else {
                segment.remove()?;
            }
        }
        self.names_changed += 1;
        self.sync_names()?;
        let base_offset = compacted.output.base_offset();
        put_in_place(self.pool.disk(), &self.dir, base_offset)?;
        if compacted.output.aborted() == 0 {
            let emptied = self.dir.join(file_name(base_offset, TXN_INDEX_SUFFIX));
            remove_if_there(self.pool.disk(), &emptied)?;
        }
        let segment = Segment::new(&self.id, &self.pool, &self.dir, base_offset);
        let (state, offsets, times) = compacted.output.state();
        segment.set_state(state);
        segment.offset_index().adopt(offsets);
        segment.time_index().adopt(times);
        segment
            .transactions()
            .adopt_unread(compacted.output.aborted());
        let end = at + compacted.sources.len();
        self.segments.splice(at..end, [Arc::new(segment)]);
        self.publish();
        Ok(())
    }

    /// Durably records a compaction whose segments have all been swapped in.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`] from the checkpoint: the next start compacts again.
    pub fn finish_compaction(&mut self, compaction: &Compaction) -> Result<CompactionReport> {
        let report = compaction.report;
        if compaction.truncations == self.truncations {
            self.cleaned_to = self.cleaned_to.max(compaction.map_end);
            self.checkpoints.write_cleaned(&self.id, self.cleaned_to)?;
        }
        info!(
            topic = %self.id.topic, partition = self.id.partition, cleaned_to = self.cleaned_to,
            bytes_before = report.bytes_before, bytes_after = report.bytes_after,
            records_removed = report.records_removed, is_complete = report.is_complete, "compacted"
        );
        compaction.warn_of_batches_kept_whole();
        Ok(report)
    }

    /// Returns the offset below which the log has been compacted.
    #[must_use]
    pub fn cleaned_to(&self) -> i64 {
        self.cleaned_to
    }
}
