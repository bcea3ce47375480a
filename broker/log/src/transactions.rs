//! Transaction state: open transactions, aborted transactions and the last stable offset.
//!
//! ```text
//!  producer 7   [data]──────────[data]──ABORT
//!  producer 8          [data]──────────────────[data]─►  open
//!  ─────────────────────┬─────────────────────────────► offset
//!                       └ last stable offset: all that lies below is committed or aborted
//!
//!  append, recovery ─► producer_state ─► CompletedTxn ─► .txnindex of the marker's segment ─► readers, compaction
//! ```
//! A transaction opens with its producer's first transactional batch and ends with a control batch. Batches
//! of different producers interleave in arrival order. Consumers filter out aborted records using the list of
//! aborted transactions that overlap their fetch. Producer snapshots record open transactions
//! (`producer_state`), so recovery need not read the whole log.
//!
//! A marker takes effect only once it is below the high watermark; until then its transaction counts as open.
//! A transaction that began below the log start holds the last stable offset at the log start.

mod index;

use std::collections::HashMap;
use std::sync::Arc;

use broker_protocol::record::{
    BatchHeader, ControlRecord, ControlType, Error as RecordError, RecordBatch, control_batch,
    stamp,
};

use bytes::Bytes;
pub(crate) use index::{TXN_INDEX_SUFFIX, TransactionIndex, encode};

use crate::append::Appended;
use crate::disk::{DiskFile, read_exact_at};
use crate::error::{Error, Result};
use crate::partition_log::PartitionLog;
use crate::producer_state::ActiveProducer;
use crate::scan::size_of;
use crate::segment::Segment;

/// A transaction that was aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer id.
    pub producer_id: i64,
    /// Its first offset.
    pub first_offset: i64,
    /// Offset of the marker that ended it.
    pub last_offset: i64,
    /// The last stable offset when it ended: no transaction that ended later began below this.
    pub last_stable_offset: i64,
}

/// A coordinator's order to end a producer's transaction in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    /// The producer id.
    pub producer_id: i64,
    /// The epoch from which the producer may write after the marker.
    pub producer_epoch: i16,
    /// True to commit, false to abort.
    pub commits: bool,
    /// The coordinator's epoch.
    pub coordinator_epoch: i32,
    /// True if the transaction's records have a lower epoch than the marker (KIP-890). An open transaction with the
    /// marker's epoch is then the next one, which a repeated marker must not end.
    pub raises_epoch: bool,
}

impl Marker {
    /// Returns the marker that aborts a producer's open transaction without its coordinator.
    #[must_use]
    pub fn aborting(producer: &ActiveProducer) -> Self {
        Self {
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            commits: false,
            coordinator_epoch: producer.coordinator_epoch.max(0),
            raises_epoch: false,
        }
    }

    fn encode(&self, now_ms: i64) -> Result<Bytes, RecordError> {
        let kind = if self.commits {
            ControlType::Commit
        } else {
            ControlType::Abort
        };
        control_batch(
            kind,
            self.producer_id,
            self.producer_epoch,
            self.coordinator_epoch,
            now_ms,
        )
    }
}

/// A transaction that ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CompletedTxn {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
    /// The marker's offset.
    pub(crate) last_offset: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) is_aborted: bool,
}

impl CompletedTxn {
    /// Returns the index entry, if the transaction was aborted.
    pub(crate) fn aborted(self) -> Option<AbortedTransaction> {
        self.is_aborted.then_some(AbortedTransaction {
            producer_id: self.producer_id,
            first_offset: self.first_offset,
            last_offset: self.last_offset,
            last_stable_offset: self.last_stable_offset,
        })
    }
}

/// The size limit for reading a control batch.
const MAX_MARKER_BYTES: u64 = 64 << 10;

/// Reads the control record of the batch at a position. Returns `None` for a corrupt or emptied batch, which
/// ends no transaction.
pub(crate) fn control_at(
    file: &dyn DiskFile,
    position: u64,
    header: &BatchHeader,
) -> std::io::Result<Option<ControlRecord>> {
    if !header.is_control() || size_of(header) > MAX_MARKER_BYTES {
        return Ok(None);
    }
    let mut bytes = vec![0; header.size_in_bytes()];
    read_exact_at(file, &mut bytes, position)?;
    let sound = |batch: RecordBatch| batch.check_crc().ok().map(|()| batch);
    let batch = RecordBatch::parse(bytes.into()).ok().and_then(sound);
    Ok(batch.and_then(|batch| batch.control_record().ok().flatten()))
}

/// Collects the aborted transactions that overlap `[from, to)` and have markers in these segments, in marker
/// order. The first segment must hold `from`.
pub(crate) fn overlapping(
    segments: &[Arc<Segment>],
    from: i64,
    to: i64,
) -> Result<Vec<AbortedTransaction>> {
    let mut found = Vec::new();
    for segment in segments {
        if segment.transactions().overlapping(from, to, &mut found)? {
            break;
        }
    }
    Ok(found)
}

/// Aborted transactions by producer, used to test whether a batch holds aborted records. A marker never does.
#[derive(Debug, Default)]
pub(crate) struct AbortedData {
    by_producer: HashMap<i64, Vec<(i64, i64)>>,
}

impl AbortedData {
    pub(crate) fn new(aborted: &[AbortedTransaction]) -> Self {
        let mut by_producer: HashMap<i64, Vec<(i64, i64)>> = HashMap::new();
        for transaction in aborted {
            let of_producer = by_producer.entry(transaction.producer_id).or_default();
            of_producer.push((transaction.first_offset, transaction.last_offset));
        }
        Self { by_producer }
    }

    pub(crate) fn holds(&self, header: &BatchHeader) -> bool {
        let is_data = header.is_transactional() && !header.is_control();
        let its = self.by_producer.get(&header.producer_id);
        let Some(transactions) = its.filter(|_| is_data) else {
            return false;
        };
        // A producer's transactions do not overlap.
        let at = transactions.partition_point(|(_, last)| *last < header.base_offset);
        let first = transactions.get(at).map(|(first, _)| *first);
        first.is_some_and(|first| first <= header.base_offset)
    }
}

impl PartitionLog {
    /// Returns the offset below which every transaction is committed or aborted. It is as durable as the high
    /// watermark.
    #[must_use]
    pub fn last_stable_offset(&self) -> i64 {
        // Both markers above the high watermark and open transactions hold it back.
        let ending = self.ending.values().copied().min();
        let first = ending.into_iter().chain(self.producers.first_open()).min();
        first.map_or(self.high_watermark, |first| {
            first.max(self.log_start).min(self.high_watermark)
        })
    }

    /// Returns true if a transaction is open, even if its records are no longer in the log.
    #[must_use]
    pub fn has_open_transaction(&self) -> bool {
        self.producers.first_open().is_some()
    }

    /// Returns the offset below which all transactions are decided, ignoring the high watermark.
    pub(crate) fn decided_end(&self) -> i64 {
        self.producers.first_open().unwrap_or(self.log_end)
    }

    /// Returns the epoch of a producer's open transaction, if it has one.
    #[must_use]
    pub fn open_transaction_epoch(&self, producer_id: i64) -> Option<i16> {
        self.producers.open_epoch(producer_id)
    }

    /// Returns the producers with an open transaction.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<ActiveProducer> {
        let mut open = self.producers.active();
        open.retain(|producer| producer.transaction_start.is_some());
        open
    }

    /// Aborts the open transactions by appending a marker for each, and returns their number. Used for a log
    /// that no longer has a coordinator.
    ///
    /// # Errors
    /// The same as [`PartitionLog::append_replicated`].
    pub fn abort_open_transactions(&mut self, leader_epoch: i32, now_ms: i64) -> Result<usize> {
        self.abort_transactions_where(|_| true, leader_epoch, now_ms)
    }

    /// Like [`PartitionLog::abort_open_transactions`], for the producers that `is_doomed` accepts.
    ///
    /// # Errors
    /// The same as [`PartitionLog::append_replicated`].
    pub fn abort_transactions_where(
        &mut self,
        is_doomed: impl Fn(&ActiveProducer) -> bool,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<usize> {
        let mut open = self.open_transactions();
        open.retain(is_doomed);
        open.sort_unstable_by_key(|producer| producer.transaction_start);
        let mut markers = Vec::with_capacity(open.len());
        for (producer, offset) in open.iter().zip(self.log_end..) {
            let marker = Marker::aborting(producer);
            markers.push(self.placed_at(marker.encode(now_ms), offset, leader_epoch)?);
        }
        self.append_replicated(&markers, now_ms)?;
        Ok(open.len())
    }

    /// Appends a marker as the partition's leader. A marker without an open transaction ends nothing, but its epochs
    /// still fence.
    ///
    /// # Errors
    /// [`Error::Rejected`] for an outdated producer epoch or coordinator epoch; otherwise the same as
    /// [`PartitionLog::append`].
    pub fn append_marker(
        &mut self,
        marker: &Marker,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended> {
        self.producers
            .judge_marker(marker)
            .map_err(|source| self.rejected(source))?;
        self.append_built(marker.encode(now_ms), leader_epoch, now_ms)
    }

    /// Appends a transactional batch without a sequence, such as a coordinator builds for a producer's offsets.
    ///
    /// # Errors
    /// [`Error::Rejected`] for its size or its producer's epoch; otherwise the same as [`PartitionLog::append`].
    pub fn append_unsequenced(
        &mut self,
        batch: &RecordBatch,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended> {
        let judged = self
            .judge_size(batch)
            .and_then(|()| self.producers.judge_epoch(batch.header()));
        judged.map_err(|source| self.rejected(source))?;
        self.append_built(Ok(batch.bytes().clone()), leader_epoch, now_ms)
    }

    fn append_built(
        &mut self,
        built: Result<Bytes, RecordError>,
        leader_epoch: i32,
        now_ms: i64,
    ) -> Result<Appended> {
        let batch = self.placed_at(built, self.log_end, leader_epoch)?;
        let appended = self.append_replicated(&[batch], now_ms)?;
        appended.ok_or_else(|| self.offline())
    }

    /// Gives a batch that the broker has built its offset and leader epoch.
    fn placed_at(
        &self,
        built: Result<Bytes, RecordError>,
        offset: i64,
        leader_epoch: i32,
    ) -> Result<RecordBatch> {
        let placed = built.and_then(|bytes| {
            let mut bytes = Vec::from(bytes);
            stamp(&mut bytes, offset, leader_epoch)?;
            RecordBatch::parse(bytes.into())
        });
        placed.map_err(|source| {
            Error::io(
                "create a transaction's batch for",
                &self.dir,
                std::io::Error::other(source),
            )
        })
    }
}
