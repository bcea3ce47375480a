//! A replicated partition's role, and the leader's operations. `broker-replication` makes the decisions.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use broker_common::sync::RwLock;
use broker_log::{PartitionLog, Visibility};
use broker_protocol::ErrorCode;
use broker_replication::{
    BrokerId, Brokers, Leadership, Life, Log as _, Position, State, Verdict, compare,
};
use prometheus::Histogram;
use tokio::{sync::Notify, time::Instant};
use tracing::{info, warn};

use super::{
    Interest, Partition, PartitionError, PartitionWatch, Role, Writer, following::LogView,
};
use crate::{clock::Clock, rate_limited::warn_rate_limited};

/// The state that all replicated partitions of a broker share.
#[derive(Debug)]
pub(crate) struct Replication {
    clock: Arc<dyn Clock>,
    max_lag: Duration,
    brokers: RwLock<Brokers>,
    /// The time at which each follower last fetched any partition (R12).
    last_fetches: RwLock<BTreeMap<BrokerId, Duration>>,
    /// Wakes the task that looks for a broken log, and ends the membership if it finds one.
    pub(crate) log_broke: Notify,
    /// True if any log may have changed since the last checkpoint began.
    needs_checkpoint: AtomicBool,
}

impl Replication {
    /// Creates it without live brokers. A follower may lag for `max_lag`.
    pub(crate) fn new(clock: Arc<dyn Clock>, max_lag: Duration) -> Self {
        Self {
            clock,
            max_lag,
            brokers: RwLock::default(),
            last_fetches: RwLock::default(),
            log_broke: Notify::new(),
            needs_checkpoint: AtomicBool::new(true),
        }
    }

    /// Replaces the registrations.
    pub(crate) fn set_brokers(&self, brokers: Brokers) {
        *self.brokers.write() = brokers;
    }

    /// Notes the time of a fetch, if it comes from a registered broker.
    pub(crate) fn note_fetch(&self, follower: Life) {
        if self.is_live(follower) {
            self.last_fetches
                .write()
                .insert(follower.broker, self.clock.monotonic());
        }
    }

    /// Asks for another checkpoint of the high watermarks.
    pub(crate) fn request_checkpoint(&self) {
        // Reading first spares the appends of all partitions a write to one cache line.
        if !self.needs_checkpoint.load(Ordering::SeqCst) {
            self.needs_checkpoint.store(true, Ordering::SeqCst);
        }
    }

    /// Returns true if a checkpoint was requested since the last call.
    pub(crate) fn take_checkpoint_request(&self) -> bool {
        self.needs_checkpoint.swap(false, Ordering::SeqCst)
    }

    fn is_live(&self, life: Life) -> bool {
        let brokers = self.brokers.read();
        let found = brokers.get(&life.broker);
        found.is_some_and(|found| found.epoch == life.epoch)
    }

    fn committed(&self, role: &Role, log_end: i64) -> Option<i64> {
        let leadership = role.leadership.as_ref()?;
        leadership.committed(log_end, self.clock.monotonic(), |life| self.is_live(life))
    }
}

/// A topic's settings for the leaders of its partitions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderSettings {
    pub(crate) min_isr: usize,
    /// The party that writes at the leader.
    pub(crate) writer: Writer,
    /// The first leader epoch in which producers may write a promoted copy.
    pub(crate) promoted_in: Option<i32>,
}

impl Partition {
    /// Takes over an open log in a cluster. Nobody writes it until it has a role.
    pub(crate) fn replicated(
        mut log: PartitionLog,
        (first_corrupt_offset, checkpointed): (Option<i64>, i64),
        replication: Arc<Replication>,
        flush_seconds: Histogram,
    ) -> Self {
        log.set_high_watermark(
            first_corrupt_offset.map_or(checkpointed, |end| end.min(checkpointed)),
        );
        let leader_epoch = log.leader_epoch().unwrap_or(0);
        let mut partition = Self::new(log, leader_epoch, flush_seconds);
        partition.replication = Some(replication);
        *partition.role.lock() = Role {
            writer: Writer::Nobody,
            leadership: None,
            first_corrupt_offset,
            is_suspended: false,
        };
        partition
    }

    /// Becomes leader or follower as the stored partition state says. `me` is this broker's current incarnation.
    ///
    /// # Errors
    /// The partition is closed or poisoned, or the log fails. The call can be repeated.
    pub(crate) fn take_role(
        &self,
        me: Life,
        state: &State,
        version: i32,
        terms: LeaderSettings,
    ) -> Result<(), PartitionError> {
        let Some(replication) = &self.replication else {
            return Ok(());
        };
        self.with_log(|log| {
            let known = self.leader_epoch();
            if state.leader_epoch < known {
                self.warn_of_old(state);
                return Ok(());
            }
            let writer = match state.leader {
                _ if state.is_led_by(me) && terms.promoted_in > Some(state.leader_epoch) => {
                    Writer::Nobody
                }
                _ if state.is_led_by(me) => terms.writer,
                Some(leader) if leader != me.broker => Writer::Leader(leader),
                Some(_) | None => Writer::Nobody,
            };
            let mut role = self.role.lock();
            // A leader keeps all that it has; a follower copies the damaged part again.
            let follows = matches!(writer, Writer::Leader(_));
            if let Some(end) = role
                .first_corrupt_offset
                .take_if(|_| follows || state.is_led_by(me))
                && follows
            {
                info!(partition = %self.id, offset = end, "copying a damaged log again");
                self.truncate(log, end)?;
            }
            let before = std::mem::replace(&mut role.writer, writer);
            let min_isr = terms.min_isr;
            match &mut role.leadership {
                leadership if !state.is_led_by(me) => *leadership = None,
                Some(leadership) if state.leader_epoch == known => {
                    leadership.update(state, version, min_isr);
                }
                leadership => {
                    let (lag, now) = (replication.max_lag, replication.clock.monotonic());
                    let end = log.log_end_offset();
                    let begun = Leadership::begin(state.clone(), version, min_isr, lag, end, now);
                    if !begun.has_quorum() && log.high_watermark() < end {
                        self.warn_of_uncommitted(log);
                    }
                    *leadership = Some(Box::new(begun));
                }
            }
            self.leader_epoch
                .store(state.leader_epoch, Ordering::Release);
            drop(role);
            if let Some(promoted_in) = terms
                .promoted_in
                .filter(|_| writer == Writer::Producers && before != writer)
            {
                let shed = self.shed_source(log, promoted_in, replication.clock.now_ms());
                shed.inspect_err(|_| self.role.lock().writer = Writer::Nobody)?;
            }
            self.advance(log);
            Ok(())
        })?;
        self.wake_all();
        Ok(())
    }

    fn warn_of_old(&self, state: &State) {
        warn_rate_limited!(
            partition = %self.id, stored = state.leader_epoch, known = self.leader_epoch(),
            "ignoring a state with an old leader epoch; ZooKeeper's data may be older than this log"
        );
    }

    /// Moves the high watermark as far as the replicas allow, under the log's lock. Returns true if it moved.
    pub(super) fn advance(&self, log: &mut PartitionLog) -> bool {
        let Some(replication) = &self.replication else {
            return log.advance_high_watermark();
        };
        let own_end = match log.config().visibility {
            Visibility::Committed => log.log_end_offset(),
            Visibility::Flushed => log.recovery_point(),
        };
        // The role stays locked, so that no follower is proposed as in sync against an outdated high watermark.
        let role = self.role.lock();
        let committed = replication.committed(&role, own_end);
        let committed = committed.filter(|end| *end > log.high_watermark());
        committed.map(|end| log.set_high_watermark(end)).is_some()
    }

    /// Returns true if [`Self::commit`] may move the high watermark. Does not lock the log.
    fn can_commit(&self) -> bool {
        self.replication.as_ref().is_some_and(|replication| {
            let offsets = self.reader.offsets();
            offsets.high_watermark < offsets.log_end
                && replication.committed(&self.role.lock(), offsets.log_end)
                    > Some(offsets.high_watermark)
        })
    }

    /// Moves the high watermark if the followers allow it, and wakes the requests that wait for it. Cancel safe.
    pub(crate) async fn commit(&self) {
        if !self.can_commit() {
            return;
        }
        self.settled().await;
        match self.with_log(|log| Ok(self.advance(log))) {
            Ok(true) => self.wake(),
            Ok(false) | Err(PartitionError::Closed) => {}
            Err(error) => {
                warn!(partition = %self.id, error = error.message(), "cannot move the high watermark");
            }
        }
    }

    /// Compares a follower's log with this one, and records its progress if they agree (R8).
    ///
    /// # Errors
    /// This broker does not lead in `leader_epoch`, or the follower is no replica.
    pub(crate) fn follower_fetches(
        &self,
        follower: Life,
        leader_epoch: i32,
        position: Position,
    ) -> Result<Verdict, ErrorCode> {
        let mut role = self.role.lock();
        let leadership = role.leadership.as_mut().filter(|leadership| {
            let stored = leadership.stored();
            stored.leader_epoch == leader_epoch && stored.replicas.contains(&follower.broker)
        });
        let (Some(leadership), Some(replication)) = (leadership, &self.replication) else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        let log = LogView(&self.reader);
        let verdict = compare(&log, position);
        if verdict == Verdict::Continue {
            let now = replication.clock.monotonic();
            leadership.fetched(follower, position.end, log.position().end, now);
        }
        Ok(verdict)
    }

    /// Returns the state that this leader wants stored, and the version that it replaces.
    pub(crate) fn proposal(&self, full_disks: &[BrokerId]) -> Option<(State, i32)> {
        let replication = self.replication.as_ref()?;
        let mut role = self.role.lock();
        let leadership = role.leadership.as_mut()?;
        let (offsets, now) = (self.reader.offsets(), replication.clock.monotonic());
        leadership.set_full_disks(full_disks);
        let is_live = |life| replication.is_live(life);
        let proposal = leadership.propose(offsets.high_watermark, offsets.log_end, now, is_live);
        proposal.map(|(state, version)| (state.clone(), version))
    }

    fn warn_of_uncommitted(&self, log: &PartitionLog) {
        warn_rate_limited!(
            partition = %self.id, readable_below = log.high_watermark(), log_end = log.log_end_offset(),
            "too few replicas are in sync to tell whether the last records are committed; until more return, \
             consumers get neither those records nor the latest offset"
        );
    }

    /// Inspects the leader's state. Returns `None` unless this broker leads the partition in a cluster.
    fn as_leader<T>(&self, look: impl FnOnce(&Leadership) -> T) -> Option<T> {
        self.role.lock().leadership.as_deref().map(look)
    }

    /// Returns true if [`Self::take_role`] has made this broker the leader.
    pub(crate) fn has_leader_role(&self) -> bool {
        self.role.lock().leadership.is_some()
    }

    /// Returns the time since a follower last fetched, if this broker leads and a follower could succeed it.
    pub(crate) fn followers_silent_for(
        &self,
        now: Duration,
        longest_wait: Duration,
    ) -> Option<Duration> {
        let fetches = &self.replication.as_ref()?.last_fetches;
        let last_fetch = |broker| fetches.read().get(&broker).copied();
        self.as_leader(|leadership| leadership.followers_silent_for(now, longest_wait, last_fetch))?
    }

    /// Stops or resumes serving clients as the leader (R12). Returns true if a leader has just stopped.
    pub(crate) fn set_suspended(&self, suspends: bool) -> bool {
        let mut role = self.role.lock();
        let suspends = suspends && role.leadership.is_some();
        let has_stopped = !std::mem::replace(&mut role.is_suspended, suspends) && suspends;
        drop(role);
        if has_stopped {
            self.wake_all();
        }
        has_stopped
    }

    /// Returns the log ends of the followers that lack records, if this broker leads.
    pub(crate) fn lagging_ends(&self) -> Vec<i64> {
        let ends = self.as_leader(|leadership| {
            let log_end = self.reader.offsets().log_end;
            let ends = leadership
                .stored()
                .replicas
                .iter()
                .filter_map(|id| leadership.end_of(*id));
            ends.filter(|end| *end < log_end).collect()
        });
        ends.unwrap_or_default()
    }

    /// Returns the number of in-sync replicas; 1 outside a cluster.
    pub(crate) fn in_sync(&self) -> usize {
        let size = self.as_leader(|leadership| leadership.stored().isr.len());
        size.unwrap_or(1)
    }

    /// Returns false if this broker leads with too few in-sync replicas to commit records.
    pub(crate) fn has_quorum(&self) -> bool {
        self.as_leader(Leadership::has_quorum).unwrap_or(true)
    }

    /// Returns false while an earlier leader may have shown a higher high watermark than this one's (R6).
    pub(crate) fn knows_high_watermark(&self) -> bool {
        let start = self.as_leader(Leadership::epoch_start);
        start.is_none_or(|start| self.reader.offsets().high_watermark >= start)
    }

    /// Returns an in-sync follower that `is_near` accepts and that has the records up to `offset` (KIP-392).
    pub(crate) fn near_follower(
        &self,
        offset: i64,
        is_near: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        self.as_leader(|leadership| {
            let mut members = leadership.stored().isr.iter().map(|life| life.broker);
            members.find(|id| is_near(*id) && leadership.end_of(*id) >= Some(offset))
        })?
    }

    /// Waits until the records below `end_offset`, appended in `leader_epoch`, are committed. Cancel safe.
    ///
    /// # Errors
    /// The leadership ended, the in-sync set became too small, or `deadline` passed. The records may still be
    /// committed later.
    pub(crate) async fn confirmed(
        self: &Arc<Self>,
        end_offset: i64,
        leader_epoch: i32,
        deadline: Instant,
    ) -> Result<(), PartitionError> {
        let watch = PartitionWatch::new(vec![Arc::clone(self)], Interest::Commits);
        loop {
            // Read the high watermark first: after a change of leader it may cover other records.
            let is_committed = self.reader.offsets().high_watermark >= end_offset;
            let epoch = self.as_leader(|leadership| leadership.stored().leader_epoch);
            if epoch != Some(leader_epoch) || self.is_closed() || self.is_offline() {
                return Err(PartitionError::NotLeader);
            }
            if is_committed {
                return Ok(());
            }
            if !self.leads() {
                return Err(PartitionError::NotLeader);
            }
            if !self.has_quorum() {
                return Err(PartitionError::TooFewReplicas);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if !watch.changed(left).await {
                return Err(PartitionError::Unconfirmed);
            }
        }
    }
}
