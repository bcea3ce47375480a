//! The transaction coordinator.
//!
//! ```text
//!  InitProducerId, AddPartitionsToTxn, EndTxn ─► requests ─► state ─► record ─► __transaction_state
//!  Produce, TxnOffsetCommit ─► verification ─────────┘ │ decision stored and replicated
//!                                                      └─► markers ─► each partition's leader ─► Complete
//! ```
//! - This module: the ids, their locks and their writes. `state`: one id, without I/O.
//! - `requests`: runs a transition and waits for its record. `markers`: completes a decided transaction.
//! - `verification`: a partition's leader asks the coordinator before it opens a transaction.
//! - `maintenance`: loading, timeouts, expiry, and transactions that hang.
//!
//! A transition takes effect in memory when its record is appended. No response and no marker depends on it before the
//! replicas have that record. If they never get it, the leadership has ended, and the state is loaded again.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use broker_common::sync::{Mutex, RwLock};
use broker_log::Visibility;
use broker_protocol::{ByteString, ErrorCode};
use bytes::Bytes;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    maintenance::{abort_overdue, expire, follow_leaderships, load, reset_all, warn_of_hanging},
    markers::write_marker,
    requests::{add, end, init, verify},
    state::{Partitions, Transaction, TxnPhase},
    verification::{TxnIdentity, VerificationError, verify_partitions},
};
use super::{
    GroupCoordinator, own,
    state_topic::{
        AppendError, AppendOptions, PendingAck, StateTopic, StateTopicSpec, state_topic_settings,
    },
};
use crate::{
    cluster::{node::Node, topic_config::TRANSACTION_STATE},
    pool::budget,
    rate_limited::warn_rate_limited,
};

mod maintenance;
mod markers;
mod record;
mod requests;
mod state;
#[cfg(test)]
mod tests;
mod verification;

/// The memory of an idle transactional id in bytes, excluding its name.
const ID_BYTES: usize = 400;

/// The transactional ids that this broker coordinates.
#[derive(Debug)]
pub(crate) struct Transactions {
    node: Arc<Node>,
    /// Applies the markers in `__consumer_offsets`.
    groups: Arc<GroupCoordinator>,
    topic: Arc<StateTopic>,
    /// Locked before a cell.
    cells: RwLock<HashMap<ByteString, Arc<TxnCell>>>,
    loaded: AtomicBool,
    /// A single broker's partitions that could not be read completely.
    unread: Mutex<BTreeSet<i32>>,
    /// The remaining budget of `transactions.max_ids_bytes`.
    room: Arc<Semaphore>,
    stop: CancellationToken,
}

/// A transactional id and its lock.
#[derive(Debug)]
struct TxnCell {
    id: ByteString,
    inner: Mutex<TxnSlot>,
    /// Notifies its waiters when a transaction is complete.
    completed: Notify,
    /// Its share of the budget; `None` if it was loaded beyond that.
    _room: Option<OwnedSemaphorePermit>,
}

#[derive(Debug, Default)]
struct TxnSlot {
    /// `None` until the first record is written.
    transaction: Option<Transaction>,
    /// The flush and replication that the last record still awaits.
    pending_ack: Option<PendingAck>,
    /// The monotonic time at which the ongoing transaction is aborted.
    deadline: Option<Duration>,
    /// True while a task writes the markers.
    is_completing: bool,
    /// True once the id has expired here or moved to another broker.
    is_gone: bool,
}

impl TxnCell {
    fn new(id: ByteString, inner: TxnSlot, room: Option<OwnedSemaphorePermit>) -> Arc<Self> {
        Arc::new(Self {
            id,
            inner: Mutex::new(inner),
            completed: Notify::new(),
            _room: room,
        })
    }

    fn lock(&self) -> MutexGuard<'_, TxnSlot> {
        // A panic leaves the state valid: it changes by one assignment, after its record is written.
        self.inner.lock()
    }

    /// Appends the id's next state, or a tombstone, and adopts it.
    fn write(
        &self,
        txns: &Transactions,
        inner: &mut TxnSlot,
        next: Option<Transaction>,
    ) -> Result<(), ErrorCode> {
        if inner.is_gone {
            return Err(ErrorCode::NotCoordinator);
        }
        // If a topic flushes its records, the coordinator flushes too, so both survive a power cut.
        let is_flushed = |name: &ByteString| {
            txns.node.topics.get(name).is_some_and(|topic| {
                topic.config.log.visibility == Visibility::Flushed
                    || topic.config.log.flush_messages == 1
            })
        };
        let flushed = next
            .iter()
            .flat_map(|next| next.partitions.keys())
            .any(is_flushed);
        let topic = &txns.topic;
        let (key, value) = (record::key(&self.id), next.as_ref().map(record::value));
        let ongoing = next.as_ref().filter(|next| next.phase == TxnPhase::Ongoing);
        let size = key.len() + value.as_ref().map_or(0, Bytes::len) + record::MAX_TAG_BYTES;
        if ongoing.is_some() && size > topic.max_record_bytes() {
            warn_rate_limited!(
                transactional_id = ?self.id,
                "partitions refused: the transaction would not fit in a record of {TRANSACTION_STATE}; raise that \
                 topic's max.message.bytes"
            );
            return Err(ErrorCode::PolicyViolation);
        }
        let records = std::iter::once((key, value.as_deref()));
        let appended = topic.append(
            topic.partition_for(&self.id),
            records,
            AppendOptions {
                guard: None,
                flushed,
            },
        );
        inner.pending_ack = appended.map_err(|error| match error {
            AppendError::TooLarge => ErrorCode::UnknownServerError,
            AppendError::Refused(code) => code,
        })?;
        inner.deadline = ongoing.map(|next| {
            inner
                .deadline
                .unwrap_or_else(|| txns.node.clock.monotonic() + duration(next.timeout_ms.into()))
        });
        inner.transaction = next;
        Ok(())
    }

    /// Waits until the id's records are flushed and replicated as far as they must be. Cancel safe.
    async fn settle(&self, txns: &Transactions) -> Result<(), ErrorCode> {
        let Some(pending_ack) = self.lock().pending_ack.clone() else {
            return Ok(());
        };
        pending_ack
            .settle(&txns.node.pool, &*txns.node.clock)
            .await?;
        self.lock()
            .pending_ack
            .take_if(|later| later.is(&pending_ack));
        Ok(())
    }
}

fn duration(milliseconds: i64) -> Duration {
    Duration::from_millis(u64::try_from(milliseconds).unwrap_or(0))
}

impl Transactions {
    pub(crate) fn new(node: Arc<Node>, groups: Arc<GroupCoordinator>) -> Self {
        let config = &node.config;
        let like_offsets = config.offsets_partitions();
        let definition = StateTopicSpec {
            name: TRANSACTION_STATE,
            partitions: config.transactions.state_partitions.unwrap_or(like_offsets),
            settings: state_topic_settings(),
        };
        Self {
            topic: Arc::new(StateTopic::new(definition, Arc::clone(&node))),
            cells: RwLock::default(),
            loaded: AtomicBool::new(false),
            unread: Mutex::default(),
            room: budget(config.transactions.max_ids_bytes.as_u64()),
            stop: CancellationToken::new(),
            node,
            groups,
        }
    }

    /// Creates the state topic if it is missing.
    ///
    /// # Errors
    /// The topic cannot be created; clients retry.
    pub(crate) async fn make_topic(&self) -> Result<(), ErrorCode> {
        self.topic.make().await
    }

    /// Returns the partition of `__transaction_state` whose leader coordinates an id.
    pub(crate) fn partition_for(&self, id: &str) -> i32 {
        self.topic.partition_for(id)
    }

    /// Ends the waits and the writing of markers, for shutdown. The next coordinator continues.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Returns true once a single broker has loaded its ids, or a member has begun to.
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }

    /// Returns true if some ids are not served because their state is unreadable.
    pub(crate) fn are_damaged(&self) -> bool {
        !self.unread.lock().is_empty()
    }

    fn check_ready(&self) -> Result<(), ErrorCode> {
        if self.stop.is_cancelled() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        self.is_loaded()
            .then_some(())
            .ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Checks that this broker serves an id.
    ///
    /// # Errors
    /// Another broker does, its state is loading or unreadable, or the broker is stopping.
    pub(crate) fn check_served(&self, id: &str) -> Result<(), ErrorCode> {
        self.check_ready()?;
        match self.topic.member() {
            Some(member) => self.topic.check_held(member, id),
            None if self.unread.lock().contains(&self.partition_for(id)) => {
                Err(ErrorCode::CoordinatorNotAvailable)
            }
            None => Ok(()),
        }
    }

    /// Collects a value for each id from its state.
    fn collect<T>(&self, pick: impl Fn(&Arc<TxnCell>, &TxnSlot) -> Option<T>) -> Vec<T> {
        let cells = self.cells.read();
        cells
            .values()
            .filter_map(|cell| pick(cell, &cell.lock()))
            .collect()
    }

    fn find(&self, id: &str) -> Result<Option<Arc<TxnCell>>, ErrorCode> {
        // Under the lock, the check cannot fall between the end of a leadership and the removal of its ids.
        let cells = self.cells.read();
        self.check_served(id)?;
        Ok(cells.get(id).cloned())
    }

    fn find_or_make(&self, id: &ByteString) -> Result<Arc<TxnCell>, ErrorCode> {
        let mut cells = self.cells.write();
        self.check_served(id)?;
        if let Some(cell) = cells.get(id) {
            return Ok(Arc::clone(cell));
        }
        let Some(room) = self.room_for(id) else {
            warn_rate_limited!(
                "transactional id refused: transactions.max_ids_bytes is reached; raise it, or lower \
                 transactions.id_retention"
            );
            return Err(ErrorCode::PolicyViolation);
        };
        let cell = TxnCell::new(own(id), TxnSlot::default(), Some(room));
        cells.insert(cell.id.clone(), Arc::clone(&cell));
        Ok(cell)
    }

    fn room_for(&self, id: &str) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.room)
            .try_acquire_many_owned(u32::try_from(id.len() + ID_BYTES).ok()?)
            .ok()
    }

    /// Returns the state of an id, if it has one.
    ///
    /// # Errors
    /// See [`Self::check_served`].
    pub(crate) fn describe(&self, id: &str) -> Result<Option<Transaction>, ErrorCode> {
        Ok(self
            .find(id)?
            .and_then(|cell| cell.lock().transaction.clone()))
    }

    /// Collects a value for each id.
    ///
    /// # Errors
    /// Some ids are still loading, or the broker is stopping.
    pub(crate) fn list<T>(
        &self,
        pick: impl Fn(&ByteString, &Transaction) -> Option<T>,
    ) -> Result<Vec<T>, ErrorCode> {
        self.check_ready()?;
        if !self.topic.unloaded().is_empty() {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        Ok(self.collect(|cell, inner| pick(&cell.id, inner.transaction.as_ref()?)))
    }

    /// Returns the numbers of ids and of open transactions.
    pub(crate) fn count(&self) -> (usize, usize) {
        let open = self.collect(|_, inner| Some(inner.transaction.as_ref()?.phase.is_open()));
        (open.len(), open.iter().filter(|is_open| **is_open).count())
    }
}
