//! A served partition: its log, guarded by the lock that serialises writes; a lock-free reader; and the
//! waiting fetches.
//!
//! ```text
//!  produce ─► with_log ─► PartitionLog::append ─► high watermark ─► wake ─┐
//!     └─ needs flush? ──► flush_to ─► one fsync for all that wait ──► wake ┤
//!                                                                        ▼
//!  fetch ───► reader ◄──────────────────────────────────────── PartitionWatch::changed
//! ```
//!
//! `mirroring`, `leading` and `following` hold the operations of each kind of [`Writer`], `transactions` the
//! verification guards and markers, and `watch` the waiting requests.
//!
//! The lock is never held across an `.await`. A panic while it is held poisons the partition: it takes no
//! more writes until the broker is restarted, which recovers the log.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering},
    },
    time::Duration,
};

use broker_common::{causes::in_full, sync::Mutex};
use broker_log::{
    Appended, EpochEnd, PartitionLog, PartitionReader, Rejected, TopicPartition, Visibility,
};
use broker_protocol::{ErrorCode, record::RecordBatch};
use broker_replication::{BrokerId, Leadership};
use prometheus::Histogram;
use tokio::sync::OwnedMutexGuard;

pub(crate) use self::{
    following::FetchPosition,
    leading::{LeaderSettings, Replication},
    mirroring::MirrorGrant,
    source_epochs::SourceEpochs,
    transactions::{ProducerEpoch, VerificationGuard},
    watch::{Interest, PartitionWatch},
};
use crate::{pool::BlockingPool, rate_limited::RateLimiter};

mod following;
mod leading;
mod mirroring;
mod source_ends;
mod source_epochs;
mod transactions;
mod watch;

/// The reason that a partition refused an operation.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartitionError {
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
    /// Another broker leads, or the leader epoch has changed.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// Too few replicas are in sync to commit records.
    #[error(
        "too few replicas are in sync for min.insync.replicas; `logferry cluster status` names the missing ones"
    )]
    TooFewReplicas,
    /// The followers did not confirm the records in time.
    #[error("the in-sync replicas did not confirm the records within the request's timeout")]
    Unconfirmed,
    /// The log does not end at the offset that the mirror expects.
    #[error(
        "the log ends at offset {log_end_offset}, not at {expected_end} as the mirror expects; the mirror must \
         continue from the log end"
    )]
    NotTheEnd {
        /// The expected log end offset.
        expected_end: i64,
        /// The actual log end offset.
        log_end_offset: i64,
    },
    /// A marker overtook a transactional batch.
    #[error("the transaction ended before its records arrived")]
    TransactionEnded,
    /// A mirror may set the first offset only on an empty partition.
    #[error("the partition already holds records")]
    NotEmpty,
    /// The log refused or failed.
    #[error(transparent)]
    Log(#[from] broker_log::Error),
}

impl PartitionError {
    /// The code for the client.
    pub(crate) fn error_code(&self) -> ErrorCode {
        match self {
            Self::Closed | Self::NotLeader => ErrorCode::NotLeaderOrFollower,
            Self::TooFewReplicas => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::Unconfirmed => ErrorCode::RequestTimedOut,
            Self::Poisoned => ErrorCode::KafkaStorageError,
            Self::Fenced => ErrorCode::FencedLeaderEpoch,
            Self::NotTheEnd { .. } => ErrorCode::OffsetOutOfRange,
            Self::NotEmpty => ErrorCode::InvalidRequest,
            Self::TransactionEnded => ErrorCode::InvalidTxnState,
            Self::Log(error) => error.error_code(),
        }
    }

    /// Returns the message for the client, including the cause if known.
    pub(crate) fn message(&self) -> String {
        in_full(self)
    }
}

/// The party that may write a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// Producers, in the partition's leader epoch.
    Producers,
    /// The leader on another broker, in the partition's leader epoch.
    Leader(BrokerId),
    /// The mirror with this mirror epoch.
    Mirror(i32),
    /// Nobody: a copy whose mirror has not begun or whose promotion is under way, or a replica without a leader.
    Nobody,
}

/// The writer, and this broker's state as the leader of a replicated partition.
#[derive(Debug)]
struct Role {
    writer: Writer,
    leadership: Option<Box<Leadership>>,
    /// The offset from which the log is damaged, until this replica follows or leads.
    first_corrupt_offset: Option<i64>,
    /// True while this leader serves no client, because it has probably been replaced (R12).
    is_suspended: bool,
}

/// A partition with a log on this broker.
#[derive(Debug)]
pub(crate) struct Partition {
    id: TopicPartition,
    leader_epoch: AtomicI32,
    /// Locked after the log. The writer and the leader epoch change only under the log's lock.
    role: Mutex<Role>,
    /// `None` outside a cluster.
    replication: Option<Arc<Replication>>,
    /// A panic poisons this lock, because it may leave the log half changed.
    log: std::sync::Mutex<Option<PartitionLog>>,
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
    /// A replicated copy's source epochs, once this leader has read them. Held for the length of a mirror's request.
    pub(crate) source_epochs: tokio::sync::Mutex<Option<SourceEpochs>>,
    source_ends: Mutex<source_ends::SourceEnds>,
    /// Limits the warnings about old timestamps.
    warned: RateLimiter,
    waiting: watch::Waiters,
    transactions: transactions::VerificationState,
    flush_seconds: Histogram,
}

/// Minimum interval between warnings about one partition's timestamps.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendTime {
    /// By the wall clock, in milliseconds.
    pub(crate) wall_ms: i64,
    /// By the monotonic timer.
    pub(crate) monotonic: Duration,
}

/// The conditions that must still hold when an append has the log's lock.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Precondition<'a> {
    /// The leader epoch on which the data depends.
    pub(crate) leader_epoch: Option<i32>,
    /// The verification guards of the transactional batches.
    pub(crate) guards: &'a [&'a VerificationGuard],
}

/// An append that succeeded.
#[derive(Debug)]
pub(crate) struct AppendInfo {
    /// The assigned offsets.
    pub(crate) appended: Appended,
    /// The leader epoch of the append.
    pub(crate) leader_epoch: i32,
    /// `flush.messages` records wait for a flush.
    flush_is_due: bool,
    /// True if the records stay hidden until a flush.
    hidden: bool,
}

impl AppendInfo {
    fn new(log: &PartitionLog, appended: Appended, leader_epoch: i32) -> Self {
        let unflushed = appended.end_offset > log.recovery_point();
        Self {
            appended,
            leader_epoch,
            flush_is_due: unflushed && log.owes_flush(),
            hidden: unflushed && log.config().visibility == Visibility::Flushed,
        }
    }

    /// Returns true if the response must wait for [`Partition::flush_to`].
    pub(crate) fn owes_flush(&self, acks_all: bool) -> bool {
        self.flush_is_due || (self.hidden && acks_all)
    }
}

impl Partition {
    /// Takes over an open log. `flush_seconds` counts its flushes.
    pub(crate) fn new(log: PartitionLog, leader_epoch: i32, flush_seconds: Histogram) -> Self {
        Self {
            id: log.id().clone(),
            leader_epoch: AtomicI32::new(leader_epoch),
            role: Mutex::new(Role {
                writer: Writer::Producers,
                leadership: None,
                first_corrupt_offset: None,
                is_suspended: false,
            }),
            replication: None,
            reader: log.reader(),
            flushed: AtomicI64::new(log.recovery_point()),
            log: std::sync::Mutex::new(Some(log)),
            closed: AtomicBool::new(false),
            appended_bytes: AtomicU64::new(0),
            hidden_bytes: AtomicU64::new(0),
            unflushed_since: AtomicU64::new(0),
            flush_turn: Arc::default(),
            long_work: tokio::sync::Mutex::default(),
            source_epochs: tokio::sync::Mutex::default(),
            source_ends: Mutex::default(),
            warned: RateLimiter::new(),
            waiting: watch::Waiters::default(),
            transactions: transactions::VerificationState::default(),
            flush_seconds,
        }
    }

    /// Returns the party that may write.
    pub(crate) fn writer(&self) -> Writer {
        self.role.lock().writer
    }

    /// Returns true in a cluster.
    pub(crate) fn is_replicated(&self) -> bool {
        self.replication.is_some()
    }

    /// Returns true if this broker serves the partition to clients. A single broker always does.
    pub(crate) fn leads(&self) -> bool {
        !self.is_replicated() || {
            let role = self.role.lock();
            role.leadership.is_some() && !role.is_suspended
        }
    }

    /// Topic and partition.
    pub(crate) fn id(&self) -> &TopicPartition {
        &self.id
    }

    /// Returns the leader epoch. In a single broker's copy it follows the source's.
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

    /// Checks the epoch of a reader's position. In a cluster, a newer one means that this broker is behind, not that
    /// the reader's records are gone.
    ///
    /// # Errors
    /// `UNKNOWN_LEADER_EPOCH`, after which the reader retries.
    pub(crate) fn check_knows(&self, leader_epoch: i32) -> Result<(), ErrorCode> {
        if self.is_replicated() && leader_epoch > self.leader_epoch() {
            return Err(ErrorCode::UnknownLeaderEpoch);
        }
        Ok(())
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
            // A replica that began on an emptied log has no epochs, although it agrees with all earlier leaders.
            None if self.is_replicated() && leader_epoch >= 0 => EpochEnd {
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
    ) -> Result<T, PartitionError> {
        struct SignalOnPanic<'a>(&'a Partition);

        impl Drop for SignalOnPanic<'_> {
            fn drop(&mut self) {
                if std::thread::panicking() {
                    self.0.signal_failure();
                }
            }
        }

        // Declared before the guard, so that the lock is already poisoned when this is dropped.
        let _signal = SignalOnPanic(self);
        let mut guard = self.log.lock().map_err(|_| PartitionError::Poisoned)?;
        let log = guard.as_mut().ok_or(PartitionError::Closed)?;
        let changed = change(log);
        if let Some(replication) = &self.replication {
            replication.request_checkpoint();
        }
        if log.is_offline() {
            self.signal_failure();
        }
        Ok(changed?)
    }

    /// Wakes the waiting requests after a failure, and also the cluster member if the log is broken.
    fn signal_failure(&self) {
        self.wake_all();
        if let Some(replication) = self.replication.as_ref().filter(|_| self.is_broken()) {
            replication.log_broke.notify_one();
        }
    }

    /// Like [`Self::with_log`], for a change on the pool that waits for the disk. Appenders await
    /// [`Self::settled`] first, so they do not block a runtime thread meanwhile.
    pub(crate) fn with_log_for_long<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, broker_log::Error>,
    ) -> Result<T, PartitionError> {
        let _long = self.long_work.blocking_lock();
        self.with_log(change)
    }

    /// Like [`Self::with_log_for_long`], for a change of the files that no flush may overlap.
    pub(crate) fn with_log_between_flushes<T>(
        &self,
        change: impl FnOnce(&mut PartitionLog) -> Result<T, broker_log::Error>,
    ) -> Result<T, PartitionError> {
        let _turn = self.flush_turn.blocking_lock();
        self.with_log_for_long(change)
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
        precondition: Precondition<'_>,
        now: AppendTime,
    ) -> Result<Vec<Result<AppendInfo, PartitionError>>, PartitionError> {
        self.as_producer(precondition, |log, leader_epoch| {
            let outcomes = log.append(batches, leader_epoch, now.wall_ms)?;
            let new = batches
                .iter()
                .zip(&outcomes)
                .filter(|(_, outcome)| outcome.as_ref().is_ok_and(|appended| !appended.duplicate));
            self.note_appended(
                log,
                new.map(|(batch, _)| batch.bytes().len() as u64).sum(),
                now,
            );
            let placed = outcomes.into_iter().map(|outcome| match outcome {
                Ok(appended) => Ok(AppendInfo::new(log, appended, leader_epoch)),
                Err(rejected) => Err(self.rejected(rejected)),
            });
            Ok(placed.collect())
        })
    }

    /// [`Partition::append`] of one batch.
    pub(crate) fn append_one(
        &self,
        batch: RecordBatch,
        precondition: Precondition<'_>,
        now: AppendTime,
    ) -> Result<AppendInfo, PartitionError> {
        let outcome = self.append(&[batch], precondition, now)?.pop();
        outcome.unwrap_or(Err(PartitionError::Poisoned))
    }

    /// Runs an append in the present leader epoch, moves the high watermark and wakes the waiting requests.
    fn as_producer<T>(
        &self,
        precondition: Precondition<'_>,
        append: impl FnOnce(&mut PartitionLog, i32) -> Result<T, broker_log::Error>,
    ) -> Result<T, PartitionError> {
        let (appended, moved) = self.with_log(|log| {
            if let Err(error) = self.check(precondition) {
                return Ok(Err(error));
            }
            let before = log.high_watermark();
            let appended = append(log, self.leader_epoch())?;
            Ok(Ok((appended, log.high_watermark() > before)))
        })??;
        if self.is_replicated() {
            self.wake_followers();
        }
        if moved {
            self.wake();
        }
        Ok(appended)
    }

    /// Checks under the log's lock that nothing has changed since a request was validated.
    fn check(
        &self,
        Precondition {
            leader_epoch,
            guards,
        }: Precondition<'_>,
    ) -> Result<(), PartitionError> {
        let mut epochs = guards
            .iter()
            .map(|guard| guard.leader_epoch)
            .chain(leader_epoch);
        if self.writer() != Writer::Producers || epochs.any(|epoch| epoch != self.leader_epoch()) {
            return Err(if self.is_replicated() {
                PartitionError::NotLeader
            } else {
                PartitionError::Fenced
            });
        }
        if guards.iter().any(|guard| guard.is_revoked()) {
            return Err(PartitionError::TransactionEnded);
        }
        Ok(())
    }

    /// Moves the high watermark after an append, and then counts its bytes for the waiting fetches.
    fn note_appended(&self, log: &mut PartitionLog, bytes: u64, now: AppendTime) {
        self.advance(log);
        self.note_bytes(
            bytes,
            log.config().visibility == Visibility::Flushed,
            now.monotonic,
        );
    }

    fn rejected(&self, source: Rejected) -> PartitionError {
        PartitionError::Log(broker_log::Error::Rejected {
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
        pool: &BlockingPool,
        offset: i64,
        monotonic: Duration,
    ) -> Result<(), PartitionError> {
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
        flushed.unwrap_or(Err(PartitionError::Poisoned))
    }

    /// Flushes the whole log; for the pool's threads.
    ///
    /// # Errors
    /// See [`Self::flush_to`].
    pub(crate) fn flush_blocking(&self, monotonic: Duration) -> Result<(), PartitionError> {
        self.flush(
            Arc::clone(&self.flush_turn).blocking_lock_owned(),
            monotonic,
        )
    }

    /// Prepares under the lock, fsyncs without it, then records the result under the lock and reveals the
    /// flushed records. `monotonic` is a time before the flush.
    fn flush(&self, turn: OwnedMutexGuard<()>, monotonic: Duration) -> Result<(), PartitionError> {
        let (flush, hidden) = self.with_log(|log| {
            let flush = log.begin_flush()?;
            Ok((flush, self.hidden_bytes.swap(0, Ordering::AcqRel)))
        })?;
        let timer = self.flush_seconds.start_timer();
        let flushed = flush.run().inspect_err(|_| self.signal_failure())?;
        timer.observe_duration();
        let moved = self.with_log(|log| {
            let recovery_point = log.finish_flush(&flushed);
            self.flushed.store(recovery_point, Ordering::Release);
            self.unflushed_since.store(0, Ordering::Release);
            if log.unflushed_records() > 0 {
                self.note_unflushed(monotonic);
            }
            let moved = self.advance(log);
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
    pub(crate) fn may_warn(&self) -> bool {
        let now = std::time::Instant::now();
        self.warned.due(now, WARNING_INTERVAL).is_some()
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

    /// Returns true if the log takes no more writes, after a disk failure or a panic.
    pub(crate) fn is_broken(&self) -> bool {
        self.is_offline() || self.log.is_poisoned()
    }

    /// Takes the log out for deletion or shutdown; later calls find the partition closed. Wakes the waiters.
    pub(crate) fn close(&self) -> Option<PartitionLog> {
        self.closed.store(true, Ordering::Release);
        // A poisoned log is not handed out: dropped as it is, it is recovered at the next start.
        let log = self.log.lock().ok().and_then(|mut guard| guard.take());
        self.wake_all();
        log
    }
}
