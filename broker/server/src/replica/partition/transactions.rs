//! A partition's side of transactions: it admits their batches and takes their markers.
//!
//! A transactional batch that lands after its transaction's marker opens a transaction that nobody ends. So a writer
//! takes a [`VerificationGuard`], asks the coordinator, and then appends. A marker in between revokes it (KIP-890).

use std::{
    collections::HashMap,
    sync::{
        Arc, MutexGuard, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use broker_common::sync::Mutex;
use broker_log::{ActiveProducer, Marker, PartitionLog};
use broker_protocol::record::RecordBatch;

use super::{AppendInfo, AppendTime, Partition, PartitionError, Precondition};

/// The size of a marker in the log.
const MARKER_BYTES: u64 = 78;

/// The number of producers whose deferred sequences a partition remembers.
const MAX_DEFERRED: usize = 1024;

/// A producer id and an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProducerEpoch {
    pub(crate) id: i64,
    pub(crate) epoch: i16,
}

/// A producer's permission to append transactional batches until its next marker.
#[derive(Debug)]
pub(crate) struct VerificationGuard {
    pub(crate) producer: ProducerEpoch,
    /// True if the log has the transaction open, so the coordinator need not verify it.
    pub(crate) is_open: bool,
    /// The partition's leader epoch. Under another leader, a marker could have come without revoking the guard.
    pub(super) leader_epoch: i32,
    revoked: Arc<AtomicBool>,
}

impl VerificationGuard {
    /// Returns true if a marker of the producer has been appended since the guard was issued.
    pub(crate) fn is_revoked(&self) -> bool {
        self.revoked.load(Ordering::Acquire)
    }
}

/// A partition's state for verifying transactions. Locked after the log.
#[derive(Debug, Default)]
pub(super) struct VerificationState(Mutex<VerificationEntries>);

#[derive(Debug, Default)]
struct VerificationEntries {
    /// The revocation flag that all guards of a producer id share.
    guards: HashMap<i64, Weak<AtomicBool>>,
    /// The lowest sequence that each producer must send again, because its coordinator could not be asked.
    deferred: HashMap<i64, (i16, i32)>,
    /// The first offset of the oldest open transaction, and the monotonic time since which it has been the oldest.
    oldest: Option<(i64, Duration)>,
}

impl VerificationState {
    fn lock(&self) -> MutexGuard<'_, VerificationEntries> {
        self.0.lock()
    }

    fn flag_of(&self, producer_id: i64) -> Arc<AtomicBool> {
        let guards = &mut self.lock().guards;
        if let Some(flag) = guards.get(&producer_id).and_then(Weak::upgrade) {
            return flag;
        }
        // A refused producer never gets the marker that would remove its entry.
        if guards.len() == guards.capacity() {
            guards.retain(|_, flag| flag.strong_count() > 0);
        }
        let flag = Arc::default();
        guards.insert(producer_id, Arc::downgrade(&flag));
        flag
    }

    fn revoke(&self, producer_id: i64) {
        let mut noted = self.lock();
        noted.deferred.remove(&producer_id);
        let flag = noted.guards.remove(&producer_id);
        drop(noted);
        if let Some(flag) = flag.as_ref().and_then(Weak::upgrade) {
            flag.store(true, Ordering::Release);
        }
    }
}

impl Partition {
    /// Issues a verification guard. Cancel safe.
    ///
    /// # Errors
    /// The partition is closed or poisoned.
    pub(crate) async fn verification_guard(
        &self,
        producer: ProducerEpoch,
    ) -> Result<VerificationGuard, PartitionError> {
        self.settled().await;
        self.with_log(|log| {
            Ok(VerificationGuard {
                producer,
                is_open: log.open_transaction_epoch(producer.id) == Some(producer.epoch),
                leader_epoch: self.leader_epoch(),
                revoked: self.transactions.flag_of(producer.id),
            })
        })
    }

    /// Notes that a producer was told to send a transactional batch again.
    pub(crate) fn defer(&self, producer: ProducerEpoch, sequence: i32) {
        let lowest = self
            .deferred(producer)
            .map_or(sequence, |known| known.min(sequence));
        let deferred = &mut self.transactions.lock().deferred;
        if deferred.len() >= MAX_DEFERRED {
            deferred.clear();
        }
        deferred.insert(producer.id, (producer.epoch, lowest));
    }

    /// Returns the lowest sequence that [`Self::defer`] has noted since the producer's last marker.
    pub(crate) fn deferred(&self, producer: ProducerEpoch) -> Option<i32> {
        let known = self.transactions.lock().deferred.get(&producer.id).copied();
        known
            .filter(|(epoch, _)| *epoch == producer.epoch)
            .map(|(_, sequence)| sequence)
    }

    /// Appends a marker and revokes its producer's verification guards. Blocks on the page cache only.
    ///
    /// # Errors
    /// The marker is outdated, producers may not write here, or the log fails.
    pub(crate) fn append_marker(
        &self,
        marker: &Marker,
        precondition: Precondition<'_>,
        now: AppendTime,
    ) -> Result<AppendInfo, PartitionError> {
        self.as_producer(precondition, |log, leader_epoch| {
            let appended = log.append_marker(marker, leader_epoch, now.wall_ms)?;
            self.transactions.revoke(marker.producer_id);
            self.note_appended(log, MARKER_BYTES, now);
            Ok(AppendInfo::new(log, appended, leader_epoch))
        })
    }

    /// Appends a transactional batch that a coordinator has built, and that therefore has no sequence.
    ///
    /// # Errors
    /// See [`Self::append`].
    pub(crate) fn append_unsequenced(
        &self,
        batch: &RecordBatch,
        precondition: Precondition<'_>,
        now: AppendTime,
    ) -> Result<AppendInfo, PartitionError> {
        self.as_producer(precondition, |log, leader_epoch| {
            let appended = log.append_unsequenced(batch, leader_epoch, now.wall_ms)?;
            self.note_appended(log, batch.bytes().len() as u64, now);
            Ok(AppendInfo::new(log, appended, leader_epoch))
        })
    }

    /// Returns the producers that have an open transaction.
    ///
    /// # Errors
    /// The partition is closed or poisoned.
    pub(crate) fn open_transactions(&self) -> Result<Vec<ActiveProducer>, PartitionError> {
        self.with_log(|log| Ok(open_in(log)))
    }

    /// Returns the oldest open transaction's producer, and the time since a call first found it the oldest.
    pub(crate) fn oldest_transaction(
        &self,
        monotonic: Duration,
    ) -> Option<(ActiveProducer, Duration)> {
        let open = self.open_transactions().unwrap_or_default();
        let producer = open
            .into_iter()
            .min_by_key(|producer| producer.transaction_start);
        let start = producer.and_then(|producer| producer.transaction_start);
        let oldest = &mut self.transactions.lock().oldest;
        if oldest.map(|(known, _)| known) != start {
            *oldest = start.map(|start| (start, monotonic));
        }
        producer.zip(oldest.map(|(_, since)| monotonic.saturating_sub(since)))
    }
}

fn open_in(log: &PartitionLog) -> Vec<ActiveProducer> {
    if log.has_open_transaction() {
        log.open_transactions()
    } else {
        Vec::new()
    }
}
