//! A served partition: its log, guarded by the lock that serialises writes; a lock-free reader; and the
//! waiting fetches.
//!
//! ```text
//!  produce ─► with_log ─► PartitionLog::append ─► high watermark ─► wake ─┐
//!     └─ needs flush? ──► flush_to ─► one fsync for all that wait ──► wake ┤
//!                                                                        ▼
//!  fetch ───► reader ◄──────────────────────────────────────── Watch::changed
//! ```
//!
//! The lock is never held across an `.await`. A panic while it is held poisons the partition: it takes no
//! more writes until the broker is restarted, which recovers the log.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use broker_log::{
    Appended, EpochEnd, PartitionLog, PartitionReader, Rejected, TopicPartition, Visibility,
};
use broker_protocol::causes::in_full;
use broker_protocol::{ErrorCode, record::RecordBatch};
use prometheus::Histogram;
use tokio::sync::{Notify, OwnedMutexGuard};

use crate::pool::Pool;

/// The reason that a partition refused an operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unavailable {
    /// Deleted, or the broker is going down.
    #[error("the partition has been closed")]
    Closed,
    /// A panic left the log in an unknown state.
    #[error(
        "the partition refuses writes after an internal error; restart the broker to recover it"
    )]
    Poisoned,
    /// The writer does not own the partition: a mirror was fenced, or a producer wrote to a copy.
    #[error(
        "this writer no longer owns the partition: another mirror took over, or its role changed"
    )]
    Fenced,
    /// The log does not end at the offset that the mirror expects.
    #[error(
        "the log ends at offset {log_end_offset}, not at {believed} as the mirror expects; the mirror must \
         continue from the log end"
    )]
    NotTheEnd {
        /// The expected log end offset.
        believed: i64,
        /// The actual log end offset.
        log_end_offset: i64,
    },
    /// A mirror may set the first offset only on an empty partition.
    #[error("the partition already holds records")]
    NotEmpty,
    /// The log refused or failed.
    #[error(transparent)]
    Log(#[from] broker_log::Error),
}

impl Unavailable {
    /// The code for the client.
    pub(crate) fn error_code(&self) -> ErrorCode {
        match self {
            Self::Closed => ErrorCode::NotLeaderOrFollower,
            Self::Poisoned => ErrorCode::KafkaStorageError,
            Self::Fenced => ErrorCode::FencedLeaderEpoch,
            Self::NotTheEnd { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotEmpty => ErrorCode::InvalidRequest,
            Self::Log(error) => error.error_code(),
        }
    }

    /// Returns the message for the client, including the cause if known.
    pub(crate) fn message(&self) -> String {
        in_full(self)
    }
}

/// A partition that this broker leads.
#[derive(Debug)]
pub(crate) struct Partition {
    id: TopicPartition,
    leader_epoch: AtomicI32,
    /// The mirror that may write it. Changed under the log's lock.
    mirror_epoch: AtomicI32,
    log: Mutex<Option<PartitionLog>>,
    reader: PartitionReader,
    closed: AtomicBool,
    /// Bytes that consumers may see.
    appended_bytes: AtomicU64,
    /// Appended bytes that stay hidden until a flush. Changed under the log's lock.
    hidden_bytes: AtomicU64,
    /// The log's recovery point. Changed under the log's lock.
    flushed: AtomicI64,
    /// Monotonic append time of the oldest unflushed record, in milliseconds plus one; 0 if there is none.
    /// Changed under the log's lock.
    unflushed_since: AtomicU64,
    /// Held during a flush; taken before the log's lock.
    flush_turn: Arc<tokio::sync::Mutex<()>>,
    /// Held while an operation keeps the log's lock during disk I/O.
    long_work: tokio::sync::Mutex<()>,
    /// The time of the last warning about old timestamps.
    warned: Mutex<Option<Duration>>,
    waiting: Mutex<Vec<Arc<Notify>>>,
    flush_seconds: Histogram,
}

/// Minimum interval between warnings about one partition's timestamps.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The moment of an append.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Now {
    /// By the wall clock, in milliseconds.
    pub(crate) wall_ms: i64,
    /// By the monotonic timer.
    pub(crate) monotonic: Duration,
}

/// An append that succeeded.
#[derive(Debug)]
pub(crate) struct Placed {
    /// The assigned offsets.
    pub(crate) appended: Appended,
    /// `flush.messages` records wait for a flush.
    flush_is_due: bool,
    /// True if the records stay hidden until a flush.
    hidden: bool,
}

impl Placed {
    /// Returns true if the response must wait for [`Partition::flush_to`].
    pub(crate) fn owes_flush(&self, acks_all: bool) -> bool {
        self.flush_is_due || (self.hidden && acks_all)
    }
}

impl Partition {
    /// The mirror epoch of a partition that no mirror may write.
    pub(crate) const NO_MIRROR: i32 = -1;
    /// The mirror epoch until a mirror begins: neither producers nor mirrors may write.
    pub(crate) const NO_WRITER: i32 = i32::MAX;

    /// Takes over an open log. `flush_seconds` counts its flushes.
    pub(crate) fn new(log: PartitionLog, leader_epoch: i32, flush_seconds: Histogram) -> Self {
        Self {
            id: log.id().clone(),
            leader_epoch: AtomicI32::new(leader_epoch),
            mirror_epoch: AtomicI32::new(Self::NO_MIRROR),
            reader: log.reader(),
            flushed: AtomicI64::new(log.recovery_point()),
            log: Mutex::new(Some(log)),
            closed: AtomicBool::new(false),
            appended_bytes: AtomicU64::new(0),
            hidden_bytes: AtomicU64::new(0),
            unflushed_since: AtomicU64::new(0),
            flush_turn: Arc::default(),
            long_work: tokio::sync::Mutex::default(),
            warned: Mutex::new(None),
            waiting: Mutex::new(Vec::new()),
            flush_seconds,
        }
    }

    /// Topic and partition.
    pub(crate) fn id(&self) -> &TopicPartition {
        &self.id
    }

    /// Returns the leader epoch. In a mirrored partition it follows the source's.
    pub(crate) fn leader_epoch(&self) -> i32 {
        self.leader_epoch.load(Ordering::Acquire)
    }

    /// Returns the reader, which runs concurrently with appends.
    pub(crate) fn reader(&self) -> &PartitionReader {
        &self.reader
    }

    /// Compares a client's leader epoch with the partition's.
    ///
    /// # Errors
    /// Kafka's codes for a stale or unknown epoch. −1 always passes.
    pub(crate) fn check_leader_epoch(&self, epoch: i32) -> Result<(), ErrorCode> {
        match (epoch, self.leader_epoch()) {
            (-1, _) => Ok(()),
            (epoch, current) if epoch < current => Err(ErrorCode::FencedLeaderEpoch),
            (epoch, current) if epoch > current => Err(ErrorCode::UnknownLeaderEpoch),
            _ => Ok(()),
        }
    }

    /// Returns the end of `leader_epoch` by Kafka's rules, or −1 and −1 for a future epoch.
    ///
    /// The log knows epochs with records only. This broker leads under an epoch that may have none yet, and that
    /// began where the log ended.
    pub(crate) fn end_of_leader_epoch(&self, leader_epoch: i32) -> EpochEnd {
        let end_offset = self.reader.offsets().log_end;
        let current = self.leader_epoch();
        match self.reader.leader_epoch() {
            _ if leader_epoch > current => EpochEnd {
                leader_epoch: -1,
                end_offset: -1,
            },
            _ if leader_epoch == current => EpochEnd {
                leader_epoch,
                end_offset,
            },
            Some(latest) if leader_epoch > latest => EpochEnd {
                leader_epoch: latest,
                end_offset,
            },
            _ => self.reader.end_offset_for_leader_epoch(leader_epoch),
        }
    }

    /// Runs `change` under the log's lock, blocking until it is available.
    pub(crate) fn with_log<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, broker_log::Error>,
    ) -> Result<T, Unavailable> {
        let mut guard = self.log.lock().map_err(|_| Unavailable::Poisoned)?;
        let log = guard.as_mut().ok_or(Unavailable::Closed)?;
        let changed = change(log);
        if log.is_offline() {
            // Notify the waiting fetches.
            self.wake();
        }
        Ok(changed?)
    }

    /// Like [`Self::with_log`], for a change on the pool that waits for the disk. Appenders await
    /// [`Self::settled`] first, so they do not block a runtime thread meanwhile.
    pub(crate) fn with_log_for_long<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, broker_log::Error>,
    ) -> Result<T, Unavailable> {
        let _long = self.long_work.blocking_lock();
        self.with_log(change)
    }

    /// Waits until no disk-bound change is in progress. Cancel safe.
    pub(crate) async fn settled(&self) {
        if self.long_work.try_lock().is_err() {
            drop(self.long_work.lock().await);
        }
    }

    /// Appends batches in one write, validating each separately. With one replica they are committed
    /// immediately, and visible unless the topic uses flushed visibility.
    ///
    /// Blocks on the page cache only.
    ///
    /// # Errors
    /// An outer error means that no batch was appended; an inner error applies to one batch.
    pub(crate) fn append(
        &self,
        batches: &[RecordBatch],
        now: Now,
    ) -> Result<Vec<Result<Placed, Unavailable>>, Unavailable> {
        let (placed, moved) = self.with_log(|log| {
            // The topic may have been demoted since the request was validated.
            if self.mirror_epoch() != Self::NO_MIRROR {
                return Ok(Err(Unavailable::Fenced));
            }
            let outcomes = log.append(batches, self.leader_epoch(), now.wall_ms)?;
            let hides = log.config().visibility == Visibility::Flushed;
            let (recovery_point, owes) = (log.recovery_point(), log.owes_flush());
            let moved = log.advance_high_watermark();
            let mut bytes = 0;
            let mut placed = Vec::with_capacity(batches.len());
            for (batch, outcome) in batches.iter().zip(outcomes) {
                placed.push(match outcome {
                    Ok(appended) => {
                        if !appended.duplicate {
                            bytes += batch.bytes().len() as u64;
                        }
                        let unflushed = appended.end_offset > recovery_point;
                        Ok(Placed {
                            appended,
                            flush_is_due: unflushed && owes,
                            hidden: unflushed && hides,
                        })
                    }
                    Err(rejected) => Err(self.rejected(rejected)),
                });
            }
            self.note_bytes(bytes, hides, now.monotonic);
            Ok(Ok((placed, moved)))
        })??;
        if moved {
            self.wake();
        }
        Ok(placed)
    }

    /// [`Partition::append`] of one batch.
    pub(crate) fn append_one(&self, batch: RecordBatch, now: Now) -> Result<Placed, Unavailable> {
        let outcome = self.append(&[batch], now)?.pop();
        outcome.unwrap_or(Err(Unavailable::Poisoned))
    }

    /// Lets the mirror with this epoch write, and no other.
    ///
    /// # Errors
    /// The partition is closed or poisoned.
    pub(crate) fn let_mirror(&self, mirror_epoch: i32) -> Result<(), Unavailable> {
        self.with_log(|_| {
            self.mirror_epoch.store(mirror_epoch, Ordering::Release);
            Ok(())
        })
    }

    /// The mirror that may write; [`Self::NO_MIRROR`] where none may, or none has begun since the partition was opened.
    pub(crate) fn mirror_epoch(&self) -> i32 {
        self.mirror_epoch.load(Ordering::Acquire)
    }

    /// [`Self::with_log`] for the mirror that may write.
    fn as_mirror<T>(
        &self,
        mirror_epoch: i32,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, Unavailable>,
    ) -> Result<T, Unavailable> {
        self.with_log(|log| {
            if self.mirror_epoch.load(Ordering::Acquire) != mirror_epoch {
                return Ok(Err(Unavailable::Fenced));
            }
            Ok(change(log))
        })?
    }

    /// Appends a mirror's batches at their own offsets, adopts the source's leader epoch, and returns the new
    /// log end. A mirror whose position may be stale passes the expected log end as `believed`.
    ///
    /// Blocks on the page cache only.
    ///
    /// # Errors
    /// The mirror is fenced, a batch cannot follow the log end, or the log fails. Nothing is appended.
    pub(crate) fn append_replicated(
        &self,
        batches: &[RecordBatch],
        mirror_epoch: i32,
        believed: Option<i64>,
        now: Now,
    ) -> Result<i64, Unavailable> {
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let (log_end, moved) = self.as_mirror(mirror_epoch, |log| {
            let log_end_offset = log.log_end_offset();
            if let Some(believed) = believed.filter(|believed| *believed != log_end_offset) {
                return Err(Unavailable::NotTheEnd {
                    believed,
                    log_end_offset,
                });
            }
            log.append_replicated(batches, now.wall_ms)?;
            let hides = log.config().visibility == Visibility::Flushed;
            let moved = log.advance_high_watermark();
            self.note_bytes(bytes as u64, hides, now.monotonic);
            if let Some(epoch) = log.leader_epoch() {
                self.leader_epoch.fetch_max(epoch, Ordering::AcqRel);
            }
            Ok((log.log_end_offset(), moved))
        })?;
        if moved {
            self.wake();
        }
        Ok(log_end)
    }

    /// Advances a mirrored partition's log start, at most to its log end.
    ///
    /// # Errors
    /// See [`Self::append_replicated`].
    pub(crate) fn advance_mirrored_start(
        &self,
        offset: i64,
        mirror_epoch: i32,
    ) -> Result<(), Unavailable> {
        self.as_mirror(mirror_epoch, |log| {
            let offset = offset.min(log.high_watermark());
            Ok(log.advance_log_start(offset).map(drop)?)
        })
    }

    /// Promotes the partition under this leader epoch: fences the mirror, aborts the source's open
    /// transactions, which would otherwise never end, and clears producer state.
    ///
    /// # Errors
    /// The log fails, or the partition is closed or poisoned.
    pub(crate) fn release(&self, leader_epoch: i32, now: Now) -> Result<(), Unavailable> {
        let moved = self.with_log(|log| {
            self.mirror_epoch.store(Self::NO_MIRROR, Ordering::Release);
            self.leader_epoch.fetch_max(leader_epoch, Ordering::AcqRel);
            log.abort_open_transactions(self.leader_epoch(), now.wall_ms)?;
            log.forget_producers()?;
            Ok(log.advance_high_watermark())
        })?;
        if moved {
            self.wake();
        }
        Ok(())
    }

    /// Returns true if a transaction is open.
    ///
    /// # Errors
    /// The partition is closed or poisoned.
    pub(crate) fn has_open_transaction(&self) -> Result<bool, Unavailable> {
        self.with_log(|log| Ok(log.has_open_transaction()))
    }

    /// Lets a mirror's empty partition begin at an offset.
    ///
    /// # Errors
    /// It is not empty; otherwise as [`Self::append_replicated`].
    pub(crate) fn begin_at(&self, offset: i64, mirror_epoch: i32) -> Result<(), Unavailable> {
        self.as_mirror(mirror_epoch, |log| {
            if log.log_end_offset() == offset {
                return Ok(());
            }
            if log.size_in_bytes() > 0 {
                return Err(Unavailable::NotEmpty);
            }
            Ok(log.truncate_fully_and_start_at(offset)?)
        })
    }

    /// Skips a mirrored partition ahead to `offset`, past records that it will never receive. Open
    /// transactions are aborted: their markers may be in the gap, and `read_committed` consumers would wait
    /// forever.
    ///
    /// # Errors
    /// See [`Self::append_replicated`].
    pub(crate) fn skip_to(
        &self,
        offset: i64,
        mirror_epoch: i32,
        now: Now,
    ) -> Result<(), Unavailable> {
        let moved = self.as_mirror(mirror_epoch, |log| {
            log.skip_to(offset, now.wall_ms)?;
            Ok(log.advance_high_watermark())
        })?;
        if moved {
            self.wake();
        }
        Ok(())
    }

    fn rejected(&self, source: Rejected) -> Unavailable {
        Unavailable::Log(broker_log::Error::Rejected {
            topic: self.id.topic.clone(),
            partition: self.id.partition,
            source,
        })
    }

    /// Counts appended bytes, under the log's lock.
    fn note_bytes(&self, bytes: u64, hidden: bool, since: Duration) {
        if bytes == 0 {
            return;
        }
        self.note_unflushed(since);
        let counter = if hidden {
            &self.hidden_bytes
        } else {
            &self.appended_bytes
        };
        counter.fetch_add(bytes, Ordering::Release);
    }

    /// Flushes the log at least up to `offset`. Concurrent callers share the next flush.
    ///
    /// Cancel safe: a started flush runs to completion.
    ///
    /// # Errors
    /// The log refuses writes, or the fsync failed, after which it refuses them.
    pub(crate) async fn flush_to(
        self: &Arc<Self>,
        pool: &Pool,
        offset: i64,
        monotonic: Duration,
    ) -> Result<(), Unavailable> {
        let is_flushed = || self.flushed.load(Ordering::Acquire) >= offset;
        if is_flushed() {
            return Ok(());
        }
        let turn = Arc::clone(&self.flush_turn).lock_owned().await;
        if is_flushed() {
            return Ok(());
        }
        let this = Arc::clone(self);
        let flushed = pool.run(move || this.flush(turn, monotonic)).await;
        flushed.unwrap_or(Err(Unavailable::Poisoned))
    }

    /// Flushes the whole log; for the pool's threads.
    ///
    /// # Errors
    /// See [`Self::flush_to`].
    pub(crate) fn flush_blocking(&self, monotonic: Duration) -> Result<(), Unavailable> {
        self.flush(
            Arc::clone(&self.flush_turn).blocking_lock_owned(),
            monotonic,
        )
    }

    /// Prepares under the lock, fsyncs without it, then records the result under the lock and reveals the
    /// flushed records. `monotonic` is a time before the flush.
    fn flush(&self, turn: OwnedMutexGuard<()>, monotonic: Duration) -> Result<(), Unavailable> {
        let (flush, hidden) = self.with_log(|log| {
            let flush = log.begin_flush()?;
            Ok((flush, self.hidden_bytes.swap(0, Ordering::AcqRel)))
        })?;
        let timer = self.flush_seconds.start_timer();
        let flushed = flush.run().inspect_err(|_| self.wake())?;
        timer.observe_duration();
        let moved = self.with_log(|log| {
            let recovery_point = log.finish_flush(&flushed);
            self.flushed.store(recovery_point, Ordering::Release);
            self.unflushed_since.store(0, Ordering::Release);
            if log.unflushed_records() > 0 {
                self.note_unflushed(monotonic);
            }
            let moved = log.advance_high_watermark();
            self.appended_bytes.fetch_add(hidden, Ordering::Release);
            Ok(moved)
        })?;
        drop(turn);
        if moved {
            self.wake();
        }
        Ok(())
    }

    /// Records that there is unflushed data at least as old as `since`.
    fn note_unflushed(&self, since: Duration) {
        let since = u64::try_from(since.as_millis()).unwrap_or(u64::MAX - 1) + 1;
        // The log's lock prevents concurrent changes.
        if self.unflushed_since.load(Ordering::Acquire) == 0 {
            self.unflushed_since.store(since, Ordering::Release);
        }
    }

    /// Returns true if a timestamp warning is due, and restarts the interval if so.
    pub(crate) fn may_warn(&self, monotonic: Duration) -> bool {
        let mut warned = self.warned.lock().unwrap_or_else(PoisonError::into_inner);
        let early = warned.is_some_and(|last| monotonic.saturating_sub(last) < WARNING_INTERVAL);
        if !early {
            *warned = Some(monotonic);
        }
        !early
    }

    /// Returns the age of the oldest unflushed record.
    pub(crate) fn unflushed_for(&self, monotonic: Duration) -> Option<Duration> {
        let since = self
            .unflushed_since
            .load(Ordering::Acquire)
            .checked_sub(1)?;
        Some(monotonic.saturating_sub(Duration::from_millis(since)))
    }

    /// Bytes that became visible since the broker started; only differences mean anything.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.appended_bytes.load(Ordering::Acquire)
    }

    /// Returns true if the log has been taken out: the topic is deleted.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// Returns true if a disk failure has taken the log offline until the next restart.
    pub(crate) fn is_offline(&self) -> bool {
        self.reader.is_offline()
    }

    /// Takes the log out for deletion or shutdown; later calls find the partition closed. Wakes the waiters.
    pub(crate) fn close(&self) -> Option<PartitionLog> {
        self.closed.store(true, Ordering::Release);
        // A poisoned log is not handed out: dropped as it is, it is recovered at the next start.
        let log = self.log.lock().ok().and_then(|mut guard| guard.take());
        self.wake();
        log
    }

    /// Wakes every waiting fetch.
    fn wake(&self) {
        let waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        for fetch in waiting.iter() {
            fetch.notify_one();
        }
    }
}

/// One fetch's registration with the partitions it waits for; dropping it ends the registration.
#[derive(Debug)]
pub(crate) struct Watch {
    wake: Arc<Notify>,
    partitions: Vec<Arc<Partition>>,
}

impl Watch {
    /// Registers with all of `partitions`. An append after this returns wakes [`Self::changed`], also when that
    /// is not being awaited yet.
    pub(crate) fn new(partitions: Vec<Arc<Partition>>) -> Self {
        let wake = Arc::new(Notify::new());
        for partition in &partitions {
            let mut waiting = partition
                .waiting
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            waiting.push(Arc::clone(&wake));
        }
        Self { wake, partitions }
    }

    /// Bytes appended to all of them since the broker started.
    pub(crate) fn appended_bytes(&self) -> u64 {
        self.partitions
            .iter()
            .map(|partition| partition.appended_bytes())
            .sum()
    }

    /// Waits up to `limit` for a partition to change, and returns true if one did. Cancel safe.
    pub(crate) async fn changed(&self, limit: Duration) -> bool {
        tokio::time::timeout(limit, self.wake.notified())
            .await
            .is_ok()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        for partition in &self.partitions {
            let mut waiting = partition
                .waiting
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            waiting.retain(|fetch| !Arc::ptr_eq(fetch, &self.wake));
        }
    }
}
