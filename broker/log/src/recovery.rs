//! Partition recovery: trusts fsynced data and validates only the rest.
//!
//! ```text
//!                        snapshot     recovery point
//! ──────────┬──────────┬─────┬─────────────┬─────────────────────✗·········  ┌─────────────┐
//!  last     │ last     │     │  headers    │  every CRC, growing   cut       │ set aside   │
//!  entries  │ entries  │     │             │  offsets                        └─────────────┘
//! ──────────┴──────────┴─────┴─────────────┴─────────────────────✗·········   later segments
//!  segments that were synced   the segment that was written, and later ones
//! ```
//! - **Segments at or below the recovery point**, and all segments after a clean shutdown: recovery checks
//!   each index's length and last entry, and the batches from that entry on (`load.rs`). An implausible index
//!   is rebuilt from the segment's headers. Corruption inside an index is caught by lookups, which verify
//!   each entry they use. A flipped bit in the middle of such a segment is detected only when it is read.
//! - **The segment with the recovery point**: recovery reads its headers from the newest producer snapshot,
//!   below which index entries are durable (`snapshots.rs`), or else from its start. It verifies every CRC
//!   from the recovery point on and truncates the log at the first invalid batch: a torn tail, zeros, a
//!   flipped bit, or a hole between segments.
//! - Segments after the truncation point are removed, or renamed to `….log.<uuid>.cut` if they begin with a
//!   valid batch.
//! - **Producers** and their transactions (`transactions.rs`) are rebuilt from the newest snapshot at or
//!   below the recovery point and the headers after it. Leader epochs come from their file, which is written
//!   before any batch of a new epoch. If either is missing, all headers are read.
//! - **Holes** are lost data: an fsynced segment ends before the next begins, the log ends before the
//!   recovery point, or it begins above the log start, which is made durable before anything is removed. They
//!   are reported in [`RecoveryReport::holes`], and reads skip to the next batch. The caller, which knows the
//!   topic's settings, decides whether compaction explains them.
//! - A bad header in fsynced data is corruption, not a torn write. Recovery skips and reports it
//!   (`damage.rs`), and reads there fail with [`Error::Corrupt`]. Nothing below the recovery point is removed
//!   or overwritten by appends.

mod damage;
mod headers;
mod load;
mod report;
mod transactions;

use damage::TailState;
pub(crate) use headers::walk_headers;
use load::{FoundSegment, SegmentLoader, TrustedPrefix};
pub use report::{Cut, RecoveryReport};

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

use broker_common::sync::RwLock;
use tracing::warn;
use uuid::Uuid;

use crate::checkpoint::{LEADER_EPOCHS, PARTITION_METADATA, read_topic_id};
use crate::checkpoints::Checkpoints;
use crate::compaction::finish_swaps;
use crate::config::LogConfig;
use crate::disk::FileInfo;
use crate::error::{Error, Result};
use crate::file_pool::{FilePool, remove_if_there};
use crate::leader_epochs::{LeaderEpochs, write_or_warn};
use crate::missing_timestamps::UncheckedOffsets;
use crate::partition_log::{PartitionLog, snapshot_due_bytes};
use crate::producer_state::ProducerStates;
use crate::reader::{LogView, SharedLog};
use crate::scan::{BadBatch, CheckedWalk, StopReason};
use crate::segment::{
    LOG_SUFFIX, OFFSET_INDEX_SUFFIX, Segment, SegmentState, TIME_INDEX_SUFFIX, base_offset_of,
    file_name,
};
use crate::snapshots::Snapshots;
use crate::topic_partition::TopicPartition;
use crate::transactions::{CompletedTxn, TXN_INDEX_SUFFIX};

/// The number of segments per partition that are scanned in parallel.
const PARALLEL_SEGMENTS: usize = 4;

/// A partition's location and checkpointed state.
#[derive(Debug)]
pub(crate) struct OpenPartition {
    pub(crate) id: TopicPartition,
    pub(crate) dir: PathBuf,
    pub(crate) pool: Arc<FilePool>,
    pub(crate) config: LogConfig,
    pub(crate) checkpoints: Arc<Checkpoints>,
    /// True after a clean shutdown, and for a new partition.
    pub(crate) clean: bool,
    pub(crate) recovery_point: i64,
    /// The checkpointed log start, if any.
    pub(crate) log_start: Option<i64>,
}

impl OpenPartition {
    /// Opens the log, recovering it if necessary.
    ///
    /// # Errors
    /// [`Error::Io`], [`Error::DiskFull`], [`Error::MalformedFile`] for the topic id. Bad segments and
    /// indexes are not errors.
    pub(crate) fn open(mut self) -> Result<(PartitionLog, RecoveryReport)> {
        let topic_id = read_topic_id(self.pool.disk(), &self.dir.join(PARTITION_METADATA))?;
        finish_swaps(self.pool.disk(), &self.dir)?;
        let before = self.recovery_point;
        let mut recovery = self.load()?;
        if self.clean && before > 0 && recovery.end_offset() > before {
            // The log extends past its checkpoint, so it was not part of the clean shutdown.
            let first = recovery.report;
            self.clean = false;
            recovery = self.load()?;
            recovery.report.carry_over(first);
        }
        recovery.fit_to_log_start()?;
        recovery.finish(topic_id)
    }

    fn load(&self) -> Result<Recovery<'_>> {
        let (mut recovery, found) = Recovery::begin(self)?;
        let believed = if self.clean {
            i64::MAX
        } else {
            self.recovery_point
        };
        let (indexed, _) = recovery.newest_snapshot(believed)?;
        recovery.load_segments(&found, indexed)?;
        Ok(recovery)
    }
}

/// The state of a recovery in progress.
#[derive(Debug)]
struct Recovery<'a> {
    params: &'a OpenPartition,
    id: Arc<TopicPartition>,
    segments: Vec<Arc<Segment>>,
    snapshots: Snapshots,
    report: RecoveryReport,
    /// True if corrupt bytes follow the last batch, so its segment cannot take appends.
    ends_damaged: bool,
}

impl<'a> Recovery<'a> {
    /// Lists the partition's segments in order. Removes the leftovers of a crash: orphaned indexes and files
    /// marked as deleted.
    fn begin(params: &'a OpenPartition) -> Result<(Self, Vec<FoundSegment>)> {
        let OpenPartition { id, dir, pool, .. } = params;
        let disk = pool.disk();
        let files = disk
            .list(dir)
            .map_err(|source| Error::io("list", dir, source))?;
        let len_of = |base_offset, suffix| {
            let name = file_name(base_offset, suffix);
            let at = files.binary_search_by(|file| file.name.cmp(&name)).ok()?;
            files.get(at).map(|file| file.len)
        };
        let segment_of = |file: &FileInfo| {
            let base_offset = base_offset_of(&file.name, LOG_SUFFIX).filter(|_| !file.is_dir)?;
            Some(FoundSegment {
                base_offset,
                len: file.len,
                modified_ms: file.modified_ms,
                offset_index_len: len_of(base_offset, OFFSET_INDEX_SUFFIX),
                time_index_len: len_of(base_offset, TIME_INDEX_SUFFIX),
            })
        };
        // Names have 20 digits, so they sort by offset.
        let found: Vec<FoundSegment> = files.iter().filter_map(segment_of).collect();
        for file in &files {
            let index_of = base_offset_of(&file.name, OFFSET_INDEX_SUFFIX)
                .or_else(|| base_offset_of(&file.name, TIME_INDEX_SUFFIX))
                .or_else(|| base_offset_of(&file.name, TXN_INDEX_SUFFIX));
            let is_orphan = index_of.is_some_and(|base| {
                let segment = found.binary_search_by_key(&base, |segment| segment.base_offset);
                segment.is_err()
            });
            if is_orphan || file.name.ends_with(".deleted") || file.name.ends_with(".tmp") {
                remove_if_there(disk, &dir.join(&file.name))?;
            }
        }
        let recovery = Self {
            params,
            id: Arc::new(id.clone()),
            segments: Vec::new(),
            snapshots: Snapshots::found(dir, &files),
            report: RecoveryReport::new(id.clone(), params.clean, params.recovery_point),
            ends_damaged: false,
        };
        Ok((recovery, found))
    }

    /// The offset after the last batch; 0 without segments.
    fn end_offset(&self) -> i64 {
        let last = self.segments.last();
        last.map_or(0, |segment| segment.state().end_offset)
    }

    fn io(&self, operation: &'static str, source: std::io::Error) -> Error {
        Error::io(operation, &self.params.dir, source)
    }

    /// Returns the newest snapshot at or below `at_most`, or an empty one at offset 0. Reports bad snapshots.
    fn newest_snapshot(&mut self, at_most: i64) -> Result<(i64, ProducerStates)> {
        let disk = self.params.pool.disk();
        let bad = &mut self.report.bad_snapshots;
        let newest = self
            .snapshots
            .newest(disk, at_most, |path, reason| bad.push((path, reason)))?;
        Ok(newest.unwrap_or_default())
    }

    /// Loads the segments, validating untrusted ones in parallel, and truncates the log at the first invalid
    /// batch.
    fn load_segments(&mut self, found: &[FoundSegment], indexed: i64) -> Result<()> {
        let bases: Vec<i64> = found.iter().map(|segment| segment.base_offset).collect();
        let mut at = 0;
        while let Some(rest) = found.get(at..).filter(|rest| !rest.is_empty()) {
            let width = if self.is_believed(bases.get(at + 1)) {
                1
            } else {
                PARALLEL_SEGMENTS
            };
            let mut loadings = Vec::new();
            for (segment, at) in rest.iter().take(width).zip(at..) {
                loadings.push(self.begin_loading(*segment, bases.get(at + 1), indexed)?);
            }
            run_all(&mut loadings)?;
            for loading in loadings {
                let segment = loading.found;
                at += 1;
                if let Some(bad) = self.settle(loading)? {
                    return self.cut(bad, segment, found.get(at..).unwrap_or_default());
                }
            }
        }
        Ok(())
    }

    /// Returns true if the segment that ends at `next_base` (`None` for the last) was fsynced with its
    /// indexes.
    fn is_believed(&self, next_base: Option<&i64>) -> bool {
        // The last segment may get appends, so its end must be certain.
        self.params.clean || next_base.is_some_and(|next| *next <= self.params.recovery_point)
    }

    fn begin_loading(
        &self,
        found: FoundSegment,
        next_base: Option<&i64>,
        indexed: i64,
    ) -> Result<SegmentLoader> {
        let OpenPartition { pool, dir, .. } = self.params;
        let belief = if self.is_believed(next_base) {
            TrustedPrefix::Whole
        } else {
            TrustedPrefix::Below {
                recovery_point: self.params.recovery_point,
                indexed,
            }
        };
        let segment = Arc::new(Segment::new(&self.id, pool, dir, found.base_offset));
        let interval = self.params.config.index_interval_bytes;
        let recovery_point = self.params.recovery_point;
        let next_base = next_base.copied();
        SegmentLoader::new(segment, found, next_base, belief, recovery_point, interval)
    }

    /// Adds a loaded segment to the log. Returns the truncation point, if any.
    fn settle(&mut self, mut loading: SegmentLoader) -> Result<Option<BadBatch>> {
        if let Some(next) = loading.next_base.filter(|_| loading.bad.is_none()) {
            // A hole that begins below the recovery point is data loss, not a torn write.
            let torn = loading.is_checked() && loading.state.end_offset >= loading.synced_to;
            if torn && loading.end == TailState::WithABatch {
                loading.bad = hole_before(next, &loading.state);
            } else {
                // The tail may be corrupt or compacted, so the next segment's base offset defines the end.
                let end = std::mem::replace(&mut loading.state.end_offset, next);
                if end < next && !loading.is_damaged() {
                    self.report.holes.push(end..next);
                }
            }
        }
        loading.set_aside(&self.params.dir, &mut self.report);
        self.ends_damaged = loading.end == TailState::Damaged;
        let bad = loading.bad.clone();
        self.segments.push(loading.settle(&mut self.report)?);
        Ok(bad)
    }

    /// Truncates the log in the most recently loaded segment.
    fn cut(&mut self, bad: BadBatch, found: FoundSegment, later: &[FoundSegment]) -> Result<()> {
        let Some(segment) = self.segments.last() else {
            return Ok(());
        };
        let state = segment.state();
        let later_bytes: u64 = later.iter().map(|segment| segment.len).sum();
        let cut = Cut {
            at_offset: state.end_offset,
            bytes: found.len.saturating_sub(state.size) + later_bytes,
            path: segment.path().to_owned(),
            position: bad.position,
            reason: bad.reason,
        };
        warn!(
            topic = %self.id.topic, partition = self.id.partition,
            offset = cut.at_offset, bytes = cut.bytes, path = %cut.path.display(),
            position = cut.position, reason = %cut.reason, "truncated a log during recovery"
        );
        self.report.cut = Some(cut);
        for segment in later.iter().rev() {
            self.put_away(*segment)?;
        }
        Ok(())
    }

    /// Removes a segment after the truncation point, or renames it if it begins with a valid batch.
    fn put_away(&mut self, found: FoundSegment) -> Result<()> {
        let OpenPartition { pool, dir, .. } = self.params;
        let segment = Segment::new(&self.id, pool, dir, found.base_offset);
        let file = segment.file()?;
        let sound = CheckedWalk::new(&*file, 0, found.len).next();
        drop(file);
        match sound {
            Err(StopReason::Io(source)) => return Err(segment.io("read", source)),
            Ok(Some(_)) => {
                let unique = Uuid::new_v4();
                let name = format!("{}.{unique}.cut", file_name(found.base_offset, LOG_SUFFIX));
                let aside = dir.join(name);
                pool.disk()
                    .rename(segment.path(), &aside)
                    .map_err(|source| segment.io("rename", source))?;
                self.report.set_aside.push(aside);
            }
            Ok(None) | Err(StopReason::Bad(_)) => self.report.removed_segments += 1,
        }
        segment.remove()
    }

    /// Removes the segments below the log start, and starts a new log if none remain.
    fn fit_to_log_start(&mut self) -> Result<()> {
        let log_start = self.params.log_start.unwrap_or(0);
        let ends_before = self
            .segments
            .last()
            .is_some_and(|last| last.state().end_offset < log_start);
        let below = self
            .segments
            .iter()
            .enumerate()
            .take_while(|(at, segment)| {
                ends_before
                    || (at + 1 < self.segments.len() && segment.state().end_offset <= log_start)
            });
        let count = below.count();
        for segment in self.segments.drain(..count) {
            segment.remove()?;
            self.report.removed_segments += 1;
        }
        if self.segments.is_empty() {
            let OpenPartition { pool, dir, .. } = self.params;
            // The producers' last batches are lost, so accept any sequence from them.
            self.snapshots.remove_below(pool.disk(), i64::MAX)?;
            // Never assign an offset twice.
            let base = log_start.max(self.params.recovery_point);
            let segment = Segment::new(&self.id, pool, dir, base);
            segment.create()?;
            self.segments.push(Arc::new(segment));
        }
        Ok(())
    }

    /// Rebuilds the producer state and leader epochs from the newest snapshot, the epoch file and the headers
    /// after the snapshot. Without a valid epoch file, it reads all headers.
    fn producers_and_epochs(&mut self, log_end: i64) -> Result<(ProducerStates, LeaderEpochs)> {
        let OpenPartition { pool, dir, .. } = self.params;
        let believed = if self.params.clean {
            log_end
        } else {
            log_end.min(self.params.recovery_point)
        };
        let (snapshot, mut producers) = self.newest_snapshot(believed)?;
        self.drop_later_snapshots(believed)?;
        self.adopt_aborted(snapshot)?;
        let path = dir.join(LEADER_EPOCHS);
        let (mut epochs, from) = match self.load_epochs(&path)? {
            Some(loaded) => (loaded, snapshot),
            None => (LeaderEpochs::empty_and_dirty(path.clone()), 0),
        };
        let mut walked_epochs = LeaderEpochs::empty(path);
        let base = self.segments.first().map_or(0, |first| first.base_offset());
        if snapshot < base && self.segments.len() > 1 {
            warn!(
                topic = %self.id.topic, partition = self.id.partition,
                "no producer snapshot, reading the headers of the whole log"
            );
        }
        for segment in &self.segments {
            if segment.base_offset() > snapshot.max(base) {
                self.snapshots
                    .take(pool.disk(), segment.base_offset(), &producers);
            }
            let mut aborted = Vec::new();
            // Use the file's modification time: a record's timestamp may be much older than its append.
            let info = pool.disk().info(segment.path());
            let info = info.map_err(|source| segment.io("stat", source))?;
            let written_ms = info.map(|file| file.modified_ms);
            let walked = walk_headers(segment, from, |header, control| {
                if header.base_offset >= snapshot {
                    let seen_ms = written_ms.unwrap_or(header.max_timestamp);
                    let ended = producers.record(header, control, seen_ms);
                    aborted.extend(ended.and_then(CompletedTxn::aborted));
                }
                // A corrupt batch may have any base offset.
                if header.base_offset < log_end {
                    walked_epochs.assign(header.partition_leader_epoch, header.base_offset);
                }
            })?;
            if !aborted.is_empty() {
                segment.add_aborted(&aborted)?;
                segment.transactions().sync()?;
            }
            self.report.bytes_walked += walked.bytes;
            self.snapshots.appended(walked.bytes);
            for damaged in walked.damaged {
                if !self.report.damaged.contains(&damaged) {
                    self.report.damaged.push(damaged);
                }
            }
        }
        epochs.truncate_to(log_end);
        epochs.assign_all(&walked_epochs);
        Ok((producers, epochs))
    }

    /// Removes the snapshots after `believed`. After a clean shutdown there should be none.
    fn drop_later_snapshots(&mut self, believed: i64) -> Result<()> {
        if self.params.clean {
            for path in self.snapshots.paths_after(believed) {
                let reason = format!("the log ends at {believed}");
                warn!(path = %path.display(), reason, "ignoring a producer snapshot");
                self.report.bad_snapshots.push((path, reason));
            }
        }
        self.snapshots
            .remove_after(self.params.pool.disk(), believed)
    }

    /// Loads the leader epoch file. Returns `None` if it is missing or invalid.
    fn load_epochs(&self, path: &Path) -> Result<Option<LeaderEpochs>> {
        let disk = self.params.pool.disk();
        let there = disk
            .info(path)
            .map_err(|source| Error::io("stat", path, source))?;
        let loaded = match LeaderEpochs::load(disk, path.to_owned()) {
            Ok(loaded) => loaded,
            Err(Error::MalformedFile { .. }) => None,
            Err(error) => return Err(error),
        };
        if loaded.is_none() {
            warn!(
                topic = %self.id.topic, partition = self.id.partition, path = %path.display(),
                "malformed leader epochs, rebuilding them from the batches"
            );
        }
        let is_empty = self
            .segments
            .iter()
            .all(|segment| segment.state().size == 0);
        Ok(loaded.filter(|_| there.is_some() || is_empty))
    }

    /// Starts a new segment if the log ends before the recovery point or its last segment cannot take
    /// appends, so that no offset is assigned twice.
    fn end_at_recovery_point(&mut self) -> Result<()> {
        let OpenPartition { pool, dir, .. } = self.params;
        let (end, known) = (self.end_offset(), self.params.recovery_point);
        if end >= known && !self.ends_damaged {
            return Ok(());
        }
        if end < known {
            self.report.lose(end..known);
        }
        let empty = self
            .segments
            .pop_if(|last| last.state().size == 0 && !self.ends_damaged);
        if let Some(empty) = empty {
            empty.remove()?;
        }
        let last = self.segments.last();
        let after_last = last.map_or(0, |last| last.base_offset() + 1);
        let base = known.max(end).max(after_last);
        if let Some(last) = last {
            last.seal();
            let mut state = last.state();
            state.end_offset = base;
            last.set_state(state);
            last.sync(true)?;
        }
        let segment = Segment::new(&self.id, pool, dir, base);
        segment.create()?;
        self.segments.push(Arc::new(segment));
        Ok(())
    }

    fn finish(
        mut self,
        topic_id: Option<broker_protocol::TopicId>,
    ) -> Result<(PartitionLog, RecoveryReport)> {
        let base = self
            .segments
            .first()
            .map_or(0, |segment| segment.base_offset());
        let (producers, epochs) = self.producers_and_epochs(self.end_offset())?;
        self.end_at_recovery_point()?;
        if let Some(known) = self.params.log_start.filter(|known| *known < base) {
            // Segments are removed only after the new log start is durable, so this range was lost.
            self.report.lose(known..base);
        }
        let base = self
            .segments
            .first()
            .map_or(base, |first| first.base_offset());
        let active = self.segments.last().map(|segment| segment.state());
        let log_end = self.end_offset();
        let known_start = self.params.log_start.unwrap_or(base);
        let log_start = known_start.clamp(base, log_end);
        let mut epochs = epochs;
        epochs.advance_start(log_start);
        write_or_warn(&mut epochs, self.params.pool.disk(), &self.id);
        let disk = self.params.pool.disk();
        self.snapshots.remove_below(disk, base)?;
        if self.snapshots.bytes_since() > snapshot_due_bytes(&self.params.config) {
            // Take a snapshot, so that the next recovery reads less.
            self.snapshots.take(disk, log_end, &producers);
        }
        self.snapshots.sync(disk)?;
        disk.sync_dir(&self.params.dir)
            .map_err(|source| self.io("sync", source))?;
        self.report.log_start_offset = log_start;
        self.report.log_end_offset = log_end;
        let decided_end = producers.first_open().unwrap_or(log_end);
        let view = LogView {
            segments: Arc::new(self.segments.clone()),
            active_size: active.map_or(0, |state| state.size),
            log_start,
            high_watermark: log_end,
            last_stable: decided_end.max(log_start),
            log_end,
            epochs: Arc::new(epochs.clone()),
            deleted: false,
        };
        let shared = SharedLog {
            id: Arc::clone(&self.id),
            view: RwLock::new(view),
            offline: AtomicBool::new(false),
            max_decompressed_bytes: self.params.config.max_decompressed_bytes,
            suspect: UncheckedOffsets::new(self.params.checkpoints.stated_to(&self.id)..log_end),
        };
        let log = PartitionLog {
            cleaned_to: self.params.checkpoints.cleaned_to(&self.id, log_end),
            id: self.id,
            dir: self.params.dir.clone(),
            topic_id,
            pool: Arc::clone(&self.params.pool),
            config: self.params.config.clone(),
            checkpoints: Arc::clone(&self.params.checkpoints),
            shared: Arc::new(shared),
            segments: self.segments,
            epochs,
            producers,
            snapshots: self.snapshots,
            log_start,
            high_watermark: log_end,
            log_end,
            ending: BTreeMap::new(),
            decided_synced: decided_end,
            // Recovery has fsynced everything that it scanned.
            recovery_point: log_end,
            names_changed: 0,
            names_synced: 0,
            truncations: 0,
        };
        log.note_points();
        Ok((log, self.report))
    }
}

/// Loads the segments, one thread each.
fn run_all(loadings: &mut [SegmentLoader]) -> Result<()> {
    if let [loading] = loadings {
        return loading.run();
    }
    thread::scope(|scope| {
        let threads: Vec<_> = loadings
            .iter_mut()
            .map(|loading| scope.spawn(|| loading.run()))
            .collect();
        for thread in threads {
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        Ok(())
    })
}

/// A hole (or an overlap) between the end of a segment and the next one.
fn hole_before(next_base: i64, state: &SegmentState) -> Option<BadBatch> {
    (state.end_offset != next_base).then(|| BadBatch {
        position: state.size,
        reason: format!(
            "the segment ends at {}, the next one begins at {next_base}",
            state.end_offset
        ),
    })
}
