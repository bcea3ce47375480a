//! The log of one partition: segments in order, and the offsets of a partition.
//!
//! ```text
//!   deleted          committed                       not yet on all in-sync replicas
//! ───────────┬──────────────────────┬───────────────┬──────────────────────┬─────────► offset
//!            │                      │               │                      │
//!     log_start_offset <= last_stable_offset <= high_watermark <= log_end_offset
//!            │                                                             │
//!            └── advance_log_start moves it up      append moves it up, ───┘
//!                                                   truncate_to down
//!
//! files:  00000000000000000000.log   00000000000000001042.log   00000000000000002100.log  (active)
//!         [0, 1042)                  [1042, 2100)               [2100, log_end_offset)
//! recovery_point: everything below it has been synced
//! ```
//! All ranges are half open. A new segment's base offset is the log end at that moment, so segments are contiguous; a
//! hole between two is the trace of a crash and is dealt with in `recovery.rs`.
//!
//! Failure policy: the records are the source of truth, and everything else can be rebuilt from them. A
//! failed record write fails the append and is rolled back. A failed fsync takes the log offline, because the
//! on-disk state is then unknown; so does a change to the records that can be neither completed nor rolled
//! back. **Derived data never does**: if index entries, producer snapshots or leader epochs cannot be
//! written, the failure is logged, the data stays in memory, and the next flush retries. Opening a log does
//! the same, so it succeeds on a full disk. Only an append requires the leader epochs to be written.
//!
//! One owner holds the [`PartitionLog`] mutably while any number of [`PartitionReader`]s read. This module
//! must not wait, spawn threads or read the wall clock; times are passed as arguments.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_protocol::TopicId;
use tracing::{info, warn};

use crate::checkpoint::{PARTITION_METADATA, write_topic_id};
use crate::checkpoints::Checkpoints;
use crate::config::LogConfig;
use crate::error::{Error, Result};
use crate::file_pool::FilePool;
use crate::leader_epochs::{EpochEnd, LeaderEpochs, write_or_warn};
use crate::producer_state::{ActiveProducer, ProducerStates, SavedProducer};
use crate::reader::{Offsets, PartitionReader, SharedLog};
use crate::recovery::walk_headers;
use crate::segment::{MAX_SEGMENT_BYTES, Segment};
use crate::snapshots::{self, Snapshots};
use crate::topic_partition::TopicPartition;

/// Bytes read at once while walking over a whole segment's headers.
pub(crate) const WALK_WINDOW: usize = 32 << 10;

/// Returns the minimum bytes between producer snapshots (except at rolls), which recovery may have to reread:
/// a sixteenth of a segment, at most 16 MiB.
pub(crate) fn snapshot_due_bytes(config: &LogConfig) -> u64 {
    (config.segment_bytes / 16).min(16 << 20)
}

/// A partition's log, with a single owner. The module documentation has a diagram of its offsets.
///
/// Every method blocks on the file system. Dropping it loses nothing that was appended, but without
/// [`crate::LogDir::shutdown`] the next open has to recover.
#[derive(Debug)]
pub struct PartitionLog {
    pub(crate) id: Arc<TopicPartition>,
    pub(crate) dir: PathBuf,
    pub(crate) topic_id: Option<TopicId>,
    pub(crate) pool: Arc<FilePool>,
    pub(crate) config: LogConfig,
    pub(crate) checkpoints: Arc<Checkpoints>,
    pub(crate) shared: Arc<SharedLog>,
    /// Never empty; the last one is active.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) epochs: LeaderEpochs,
    pub(crate) producers: ProducerStates,
    pub(crate) snapshots: Snapshots,
    pub(crate) log_start: i64,
    pub(crate) high_watermark: i64,
    pub(crate) log_end: i64,
    pub(crate) recovery_point: i64,
    /// The offset below which the log has been compacted.
    pub(crate) cleaned_to: i64,
    /// Transactions whose markers lie at or above the high watermark: offset of the marker, first offset.
    pub(crate) ending: BTreeMap<i64, i64>,
    /// The offset below which every transaction is decided by an fsynced marker.
    pub(crate) decided_synced: i64,
    /// Counts directory entry changes. Changes up to `names_synced` survive a crash.
    pub(crate) names_changed: u64,
    pub(crate) names_synced: u64,
    /// Counts truncations, each of which invalidates a concurrent flush.
    pub(crate) truncations: u64,
}

impl PartitionLog {
    /// Returns the topic and partition.
    #[must_use]
    pub fn id(&self) -> &TopicPartition {
        &self.id
    }

    /// Its directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The id its topic had when it was created, if one was given.
    #[must_use]
    pub fn topic_id(&self) -> Option<TopicId> {
        self.topic_id
    }

    /// Durably sets the topic id, unless the partition already has one.
    ///
    /// # Errors
    /// [`Error::DiskFull`], [`Error::Io`].
    pub fn set_topic_id(&mut self, topic_id: TopicId) -> Result<()> {
        if self.topic_id.is_none() {
            write_topic_id(
                self.pool.disk(),
                &self.dir.join(PARTITION_METADATA),
                topic_id,
            )?;
            self.topic_id = Some(topic_id);
        }
        Ok(())
    }

    /// The settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the settings for future appends. The decompression limit does not change.
    pub fn set_config(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// First offset that may be read.
    #[must_use]
    pub fn log_start_offset(&self) -> i64 {
        self.log_start
    }

    /// The offset after the last record that all in-sync replicas have.
    #[must_use]
    pub fn high_watermark(&self) -> i64 {
        self.high_watermark
    }

    /// The offset after the last record.
    #[must_use]
    pub fn log_end_offset(&self) -> i64 {
        self.log_end
    }

    /// Returns the log start, last stable offset, high watermark and log end.
    #[must_use]
    pub fn offsets(&self) -> Offsets {
        Offsets {
            log_start: self.log_start,
            last_stable: self.last_stable_offset(),
            high_watermark: self.high_watermark,
            log_end: self.log_end,
        }
    }

    /// Sets the high watermark, clamped to `[log start, log end]`. Appends do not move it: a single replica sets it to
    /// the log end after each append. After opening it is the log end.
    pub fn set_high_watermark(&mut self, offset: i64) {
        self.high_watermark = offset.clamp(self.log_start, self.log_end);
        self.ending = self.ending.split_off(&self.high_watermark);
        self.shared.publish(|view| {
            view.high_watermark = self.high_watermark;
            view.last_stable = self.last_stable_offset();
        });
    }

    /// A handle for concurrent reads.
    #[must_use]
    pub fn reader(&self) -> PartitionReader {
        PartitionReader::new(&self.shared)
    }

    /// Returns the offset below which everything has been fsynced.
    #[must_use]
    pub fn recovery_point(&self) -> i64 {
        self.recovery_point
    }

    /// Bytes of all segments, without indexes.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        self.segments
            .iter()
            .map(|segment| segment.state().size)
            .sum()
    }

    /// Number of segments, at least 1.
    #[must_use]
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    /// Returns an upper bound on unflushed bytes: the size of all segments that end past the recovery point.
    #[must_use]
    pub fn unflushed_bytes(&self) -> u64 {
        let states = self.segments.iter().map(|segment| segment.state());
        let unflushed = states.filter(|state| state.end_offset > self.recovery_point);
        unflushed.map(|state| state.size).sum()
    }

    /// The newest leader epoch in the log.
    #[must_use]
    pub fn leader_epoch(&self) -> Option<i32> {
        self.epochs.latest()
    }

    /// Returns the end of the largest leader epoch at or below `leader_epoch`, by Kafka's rules.
    #[must_use]
    pub fn end_offset_for_leader_epoch(&self, leader_epoch: i32) -> EpochEnd {
        self.epochs.end_offset_for(leader_epoch, self.log_end)
    }

    /// Returns the tracked idempotent producers, unordered; about 32 bytes each.
    #[must_use]
    pub fn active_producers(&self) -> Vec<ActiveProducer> {
        self.producers.active()
    }

    /// Forgets idempotent producers that have been idle for [`LogConfig::producer_id_expiration_ms`].
    pub fn expire_producers(&mut self, now_ms: i64) {
        self.producers
            .expire(now_ms.saturating_sub(self.config.producer_id_expiration_ms));
    }

    pub(crate) fn active(&self) -> Result<&Arc<Segment>> {
        self.segments.last().ok_or_else(|| self.offline())
    }

    pub(crate) fn offline(&self) -> Error {
        Error::Offline {
            topic: self.id.topic.clone(),
            partition: self.id.partition,
        }
    }

    pub(crate) fn go_offline(&self, error: &Error) {
        warn!(
            topic = %self.id.topic, partition = self.id.partition,
            error = error as &dyn std::error::Error,
            "rejecting writes until the log is reopened"
        );
        self.shared.offline.store(true, Ordering::Release);
    }

    pub(crate) fn check_online(&self) -> Result<()> {
        if self.shared.offline.load(Ordering::Acquire) {
            Err(self.offline())
        } else {
            Ok(())
        }
    }

    /// Returns true if a failure has taken the log offline: [`Error::Offline`] for every further write.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.shared.offline.load(Ordering::Acquire)
    }

    /// Publishes the current segments and offsets to readers.
    pub(crate) fn publish(&self) {
        let segments = Arc::new(self.segments.clone());
        let epochs = Arc::new(self.epochs.clone());
        let active_size = self
            .segments
            .last()
            .map_or(0, |segment| segment.state().size);
        self.shared.publish(|view| {
            view.segments = segments;
            view.epochs = epochs;
            view.active_size = active_size;
            view.log_start = self.log_start;
            view.high_watermark = self.high_watermark;
            view.last_stable = self.last_stable_offset();
            view.log_end = self.log_end;
        });
    }

    /// Records recovery point and log start for the checkpoints.
    pub(crate) fn note_points(&self) {
        let suspect = self.shared.suspect.first().unwrap_or(i64::MAX);
        self.checkpoints
            .note_stated(&self.id, suspect.min(self.recovery_point));
        // Recovery trusts the indexes of segments that end at or below the recovery point. The indexes of a
        // segment that was closed during a flush need another flush.
        let unsynced = self
            .sealed()
            .iter()
            .find(|segment| segment.indexes_unsynced());
        let recovery_point = unsynced.map_or(self.recovery_point, |segment| {
            self.recovery_point.min(segment.state().end_offset - 1)
        });
        self.checkpoints
            .note(&self.id, recovery_point, Some(self.log_start));
    }

    /// All segments but the active one.
    fn sealed(&self) -> &[Arc<Segment>] {
        self.segments.split_last().map_or(&[], |(_, sealed)| sealed)
    }

    /// Rolls the active segment if its first batch is older than [`LogConfig::segment_ms`], so that retention
    /// can delete it even if the partition is idle (KAFKA-15047). Returns true if it rolled.
    ///
    /// # Errors
    /// [`Error::Offline`], [`Error::DiskFull`], [`Error::Io`]; the log is unchanged.
    pub fn roll_if_due(&mut self, now_ms: i64) -> Result<bool> {
        self.check_online()?;
        let state = self.active()?.state();
        let due = state.size > 0 && self.is_aged(state.first_ms, now_ms);
        if due {
            self.roll(&[])?;
            self.publish();
        }
        Ok(due)
    }

    pub(crate) fn is_aged(&self, first_ms: Option<i64>, now_ms: i64) -> bool {
        // If the clock went back, the age is negative and the segment is not due.
        first_ms.is_some_and(|first| now_ms.saturating_sub(first) > self.config.segment_ms)
    }

    /// Largest segment by configuration and format, in bytes.
    pub(crate) fn max_segment_bytes(&self) -> u64 {
        self.config.segment_bytes.min(MAX_SEGMENT_BYTES)
    }

    /// Creates an empty active segment at the log end, without publishing it. An error leaves the log
    /// unchanged. `unwritten` holds the producer states from before each recorded but unwritten batch, oldest
    /// first.
    pub(crate) fn roll(&mut self, unwritten: &[SavedProducer]) -> Result<()> {
        self.active()?.seal();
        if self.recovery_point >= self.log_end {
            // No later flush will cover this segment.
            self.active()?
                .sync(true)
                .inspect_err(|error| self.go_offline(error))?;
        }
        let segment = Arc::new(Segment::new(&self.id, &self.pool, &self.dir, self.log_end));
        self.names_changed += 1;
        if let Err(error) = segment.create() {
            // A leftover empty segment would look like a hole once the current one has grown past it.
            if let Err(remove_error) = segment.remove() {
                self.go_offline(&remove_error);
            }
            return Err(error);
        }
        self.segments.push(segment);
        let mut producers = self.producers.clone();
        for saved in unwritten.iter().rev() {
            producers.restore(saved.clone());
        }
        self.snapshots
            .take(self.pool.disk(), self.log_end, &producers);
        Ok(())
    }

    /// Durably moves the log end forward to `offset` and creates an empty active segment there, replacing the
    /// active segment if it is empty. The log must be fully flushed.
    pub(crate) fn begin_segment_at(&mut self, offset: i64) -> Result<()> {
        let before = (self.log_end, self.recovery_point);
        let empty = self.segments.pop_if(|active| active.state().size == 0);
        // Set these before the roll, which writes the indexes of a fully flushed segment. Without those
        // indexes, recovery would not accept the gap.
        (self.log_end, self.recovery_point) = (offset, offset);
        if let Err(error) = self.roll(&[]) {
            (self.log_end, self.recovery_point) = before;
            self.segments.extend(empty);
            return Err(error);
        }
        if let Some(empty) = empty {
            empty.remove().inspect_err(|error| self.go_offline(error))?;
        }
        self.sync_names()
            .inspect_err(|error| self.go_offline(error))?;
        self.note_points();
        self.publish();
        self.checkpoints.write_recovery_points()
    }

    /// Makes all appended data durable by running [`PartitionLog::prepare_flush`] on this thread.
    ///
    /// # Errors
    /// The same as [`Flush::run`].
    pub fn flush(&mut self) -> Result<i64> {
        let flushed = self.prepare_flush().run()?;
        Ok(self.finish_flush(&flushed))
    }

    /// Returns the pending fsync work, to be run on another thread while appends continue. Also writes a
    /// producer snapshot if one is due.
    pub fn prepare_flush(&mut self) -> Flush {
        self.write_epochs();
        let due = self.snapshots.bytes_since() > snapshot_due_bytes(&self.config);
        if self.log_end > self.recovery_point && due {
            self.names_changed += 1;
            self.snapshots
                .take(self.pool.disk(), self.log_end, &self.producers);
        }
        let unsynced = self.snapshots.unsynced();
        let active = self.segments.len().saturating_sub(1);
        let mut segments = Vec::new();
        for (at, segment) in self.segments.iter().enumerate() {
            let sealed = at < active;
            // A snapshot implies that the index entries below it are durable.
            let indexes = sealed || unsynced.is_some();
            if segment.state().end_offset > self.recovery_point
                || (indexes && segment.indexes_unsynced())
            {
                segments.push((Arc::clone(segment), indexes));
            }
        }
        Flush {
            segments,
            snapshot: unsynced.map(|offset| self.snapshots.path(offset)),
            dir: (self.names_changed > self.names_synced).then(|| self.dir.clone()),
            pool: Arc::clone(&self.pool),
            shared: Arc::clone(&self.shared),
            flushed: Flushed {
                end_offset: self.log_end,
                decided_end: self.decided_end(),
                truncations: self.truncations,
                names: self.names_changed,
                snapshot: unsynced,
            },
        }
    }

    /// Records a successful flush and returns the new recovery point.
    pub fn finish_flush(&mut self, flushed: &Flushed) -> i64 {
        self.names_synced = self.names_synced.max(flushed.names);
        if flushed.truncations == self.truncations {
            self.recovery_point = self.recovery_point.max(flushed.end_offset);
            self.decided_synced = self.decided_synced.max(flushed.decided_end);
            if let Some(snapshot) = flushed.snapshot {
                self.snapshots.synced(snapshot);
            }
            self.note_points();
            let on_disk = self.checkpoints.written_recovery_point(&self.id);
            let pruned = self
                .snapshots
                .prune(self.pool.disk(), &self.segments, on_disk);
            if let Err(error) = pruned {
                warn!(
                    topic = %self.id.topic, partition = self.id.partition,
                    error = &error as &dyn std::error::Error, "cannot remove an old producer snapshot"
                );
            }
        }
        self.recovery_point
    }

    /// Durably truncates the log after the last batch that ends at or before `offset`. Does nothing if the
    /// log is shorter.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] below the log start; [`Error::Offline`]; other errors take the log
    /// offline.
    pub fn truncate_to(&mut self, offset: i64) -> Result<()> {
        self.check_online()?;
        if offset >= self.log_end {
            return Ok(());
        }
        if offset < self.log_start {
            return Err(self
                .shared
                .out_of_range(offset, self.log_start, self.log_end));
        }
        self.cut_tail(offset)
            .inspect_err(|error| self.go_offline(error))
    }

    fn cut_tail(&mut self, offset: i64) -> Result<()> {
        let keep = self
            .segments
            .partition_point(|segment| segment.base_offset() <= offset)
            .max(1);
        let Some(active) = self.segments.get(keep - 1).map(Arc::clone) else {
            return Err(self.offline());
        };
        let found = active.find(offset, active.state().size)?;
        let size = found.map_or_else(|| active.state().size, |found| found.position);
        let log_end = active.end_of_last_batch(size)?;
        if log_end < self.log_start {
            // The log start is inside the removed batch, so nothing remains.
            return self.restart_at(self.log_start);
        }
        self.lower_recovery_point(log_end)?;
        let removed = self.segments.split_off(keep);
        self.log_end = log_end;
        self.high_watermark = self.high_watermark.min(self.log_end);
        self.epochs.truncate_to(self.log_end);
        // Publish first, so that no reader expects a file to be longer than it is.
        self.shared.publish(|view| {
            view.segments = Arc::new(self.segments.clone());
            view.active_size = size;
            view.log_end = self.log_end;
            view.high_watermark = self.high_watermark;
            view.last_stable = view.last_stable.min(self.high_watermark);
        });
        // The newest first: a crash in between leaves no hole.
        for segment in removed.iter().rev() {
            segment.remove()?;
        }
        self.snapshots
            .remove_after(self.pool.disk(), self.log_end)?;
        self.sync_names()?;
        active.truncate(size, self.log_end)?;
        self.write_epochs();
        self.rebuild_producers()?;
        self.ending.retain(|marker, _| *marker < log_end);
        self.decided_synced = self.decided_synced.min(self.decided_end());
        self.publish();
        info!(
            topic = %self.id.topic, partition = self.id.partition, offset,
            log_end_offset = self.log_end, "truncated the log"
        );
        Ok(())
    }

    /// Ensures that the on-disk recovery point is at most `offset`, since later writes there are unsynced.
    fn lower_recovery_point(&mut self, offset: i64) -> Result<()> {
        self.truncations += 1;
        if self.cleaned_to > offset {
            // Records written there later have not been compacted.
            self.cleaned_to = offset;
            self.checkpoints.write_cleaned(&self.id, offset)?;
        }
        if self.recovery_point > offset {
            self.recovery_point = offset;
            self.note_points();
            self.checkpoints.write_recovery_points()?;
        }
        Ok(())
    }

    pub(crate) fn sync_names(&mut self) -> Result<()> {
        let disk = self.pool.disk();
        disk.sync_dir(&self.dir)
            .map_err(|source| Error::io("sync", &self.dir, source))?;
        self.names_synced = self.names_changed;
        Ok(())
    }

    /// Rebuilds the producer state from the newest snapshot and the headers after it.
    fn rebuild_producers(&mut self) -> Result<()> {
        let disk = self.pool.disk();
        // The caller has set the log end, so bad snapshots need not be reported.
        let newest = self.snapshots.newest(disk, self.log_end, |_, _| ())?;
        let (from, producers) = newest.unwrap_or_default();
        self.producers = producers;
        let producers = &mut self.producers;
        for segment in &self.segments {
            walk_headers(segment, from, |header, control| {
                // Aborted transactions are already in the transaction index.
                producers.record(header, control, header.max_timestamp);
            })?;
        }
        Ok(())
    }

    /// Deletes all data and restarts the log at `offset`, for a follower or mirror whose end is no longer in
    /// the source's log. Durably sets the log start, high watermark and log end to `offset`.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] if negative; [`Error::Offline`]; other errors take the log offline.
    pub fn truncate_fully_and_start_at(&mut self, offset: i64) -> Result<()> {
        self.check_online()?;
        if offset < 0 {
            return Err(self
                .shared
                .out_of_range(offset, self.log_start, self.log_end));
        }
        self.restart_at(offset)
            .inspect_err(|error| self.go_offline(error))
    }

    fn restart_at(&mut self, offset: i64) -> Result<()> {
        self.lower_recovery_point(offset.min(self.log_start))?;
        // Recovery removes any segments that a crash leaves below the new log start. If the start moves down,
        // recovery would report a hole below the old segments, so no start is checkpointed for now.
        let announced = Some(offset).filter(|offset| *offset >= self.log_start);
        self.checkpoints
            .note(&self.id, self.recovery_point, announced);
        self.checkpoints.write_log_starts()?;
        let removed = std::mem::take(&mut self.segments);
        for segment in removed.iter().rev() {
            segment.remove()?;
        }
        self.snapshots.remove_below(self.pool.disk(), i64::MAX)?;
        self.epochs.clear();
        self.write_epochs();
        self.producers.clear();
        self.ending.clear();
        let segment = Arc::new(Segment::new(&self.id, &self.pool, &self.dir, offset));
        segment.create()?;
        self.segments.push(segment);
        self.sync_names()?;
        self.log_start = offset;
        self.high_watermark = offset;
        self.log_end = offset;
        self.recovery_point = offset;
        self.decided_synced = offset;
        self.publish();
        self.note_points();
        self.checkpoints.write_log_starts()
    }

    /// Durably makes the records below `offset` unreadable and removes the segments that lie entirely below
    /// it. Returns the log start, which never decreases.
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`] above the high watermark; [`Error::Offline`]; [`Error::DiskFull`] or
    /// [`Error::Io`] from the checkpoint (nothing has changed) or from removing files (the log start has
    /// moved, and the next startup removes the files).
    pub fn advance_log_start(&mut self, offset: i64) -> Result<i64> {
        self.check_online()?;
        if offset > self.high_watermark {
            return Err(self
                .shared
                .out_of_range(offset, self.log_start, self.high_watermark));
        }
        if offset <= self.log_start {
            return Ok(self.log_start);
        }
        let before = std::mem::replace(&mut self.log_start, offset);
        self.note_points();
        if let Err(error) = self.checkpoints.write_log_starts() {
            self.log_start = before;
            self.note_points();
            return Err(error);
        }
        self.epochs.advance_start(offset);
        if offset == self.log_end && self.active()?.state().size > 0 {
            // Roll, so that the last segment's space is freed too.
            self.roll(&[]).unwrap_or_else(|error| {
                warn!(
                    topic = %self.id.topic, partition = self.id.partition,
                    error = &error as &dyn std::error::Error,
                    "cannot roll a new segment; the last one remains until the next restart"
                );
            });
        }
        let active = self.segments.len().saturating_sub(1);
        let below = |segment: &Arc<Segment>| segment.state().end_offset <= offset;
        let count = self
            .segments
            .iter()
            .take(active)
            .take_while(|segment| below(segment))
            .count();
        let removed: Vec<_> = self.segments.drain(..count).collect();
        self.publish();
        for segment in &removed {
            segment.remove()?;
        }
        if let Some(first) = self.segments.first() {
            self.snapshots
                .remove_below(self.pool.disk(), first.base_offset())?;
        }
        self.write_epochs();
        self.names_changed += 1;
        self.sync_names()?;
        Ok(self.log_start)
    }

    /// Durably forgets all idempotent producers, so that their ids can be reused.
    ///
    /// # Errors
    /// The same as [`Flush::run`]; [`Error::DiskFull`], [`Error::Io`] from the checkpoint.
    pub fn forget_producers(&mut self) -> Result<()> {
        self.check_online()?;
        self.flush()?;
        self.producers.clear();
        let disk = self.pool.disk();
        // The flush may have written a snapshot that still contains the producers.
        self.snapshots.remove_after(disk, self.log_end - 1)?;
        self.snapshots.take(disk, self.log_end, &self.producers);
        self.snapshots.sync(disk)?;
        self.sync_names()?;
        self.note_points();
        // Recovery starts from the snapshot at the recovery point.
        self.checkpoints.write_recovery_points()
    }

    /// Flushes everything, indexes and producers included, for a clean shutdown.
    pub(crate) fn close(&mut self) -> Result<()> {
        self.check_online()?;
        self.active()?.seal();
        self.flush()?;
        self.active()?.sync(true)?;
        let disk = self.pool.disk();
        self.snapshots.take(disk, self.log_end, &self.producers);
        self.snapshots.sync(disk)?;
        self.sync_names()?;
        self.write_epochs();
        Ok(())
    }

    fn write_epochs(&mut self) {
        write_or_warn(&mut self.epochs, self.pool.disk(), &self.id);
    }
}

/// The work of a flush, detached from the log so that a pool can run it while appends continue.
#[derive(Debug)]
#[must_use = "a flush does nothing unless it is run"]
pub struct Flush {
    /// The segments to fsync; true if their indexes must be fsynced too.
    segments: Vec<(Arc<Segment>, bool)>,
    snapshot: Option<PathBuf>,
    dir: Option<PathBuf>,
    pool: Arc<FilePool>,
    shared: Arc<SharedLog>,
    flushed: Flushed,
}

/// Proof of a flush, for [`PartitionLog::finish_flush`].
#[derive(Debug)]
pub struct Flushed {
    end_offset: i64,
    decided_end: i64,
    truncations: u64,
    names: u64,
    snapshot: Option<i64>,
}

impl Flush {
    /// Returns true if there is nothing to sync.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty() && self.snapshot.is_none() && self.dir.is_none()
    }

    /// The log end when it was prepared: the recovery point after it.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.flushed.end_offset
    }

    /// Fsyncs the files.
    ///
    /// # Errors
    /// [`Error::Io`] and [`Error::DiskFull`] take the log offline, because the on-disk state is unknown after
    /// a failed fsync. [`Error::TooManyFiles`] does not; the next flush repeats the work.
    pub fn run(self) -> Result<Flushed> {
        self.sync().inspect_err(|error| {
            if matches!(error, Error::TooManyFiles { .. }) {
                return;
            }
            warn!(
                topic = %self.shared.id.topic, partition = self.shared.id.partition,
                error = error as &dyn std::error::Error,
                "fsync failed, rejecting writes until the log is reopened"
            );
            self.shared.offline.store(true, Ordering::Release);
        })?;
        Ok(self.flushed)
    }

    fn sync(&self) -> Result<()> {
        for (segment, indexes) in &self.segments {
            segment.sync(*indexes)?;
        }
        if let Some(path) = &self.snapshot {
            snapshots::sync(self.pool.disk(), path)?;
        }
        if let Some(dir) = &self.dir {
            self.pool
                .disk()
                .sync_dir(dir)
                .map_err(|source| Error::io("sync", dir, source))?;
        }
        Ok(())
    }
}
