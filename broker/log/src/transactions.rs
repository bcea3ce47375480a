//! Transaction state: open transactions, aborted transactions and the last stable offset.
//!
//! ```text
//!  producer 7   [data]──────────[data]──ABORT
//!  producer 8          [data]──────────────────[data]─►  open
//!  ─────────────────────┬─────────────────────────────► offset
//!                       └ last stable offset: all that lies below is committed or aborted
//!
//!  append, recovery ─► producer_state ─► Ended ─► .txnindex of the segment with the marker ─► readers, compaction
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

pub(crate) use index::{TXN_INDEX_SUFFIX, TransactionIndex, encode};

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

/// A transaction that ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ended {
    pub(crate) producer_id: i64,
    pub(crate) first_offset: i64,
    /// The marker's offset.
    pub(crate) last_offset: i64,
    pub(crate) last_stable_offset: i64,
    pub(crate) is_aborted: bool,
}

impl Ended {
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

    /// Producers with an open transaction.
    pub(crate) fn open_transactions(&self) -> Vec<ActiveProducer> {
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
        let mut open = self.open_transactions();
        open.sort_unstable_by_key(|producer| producer.transaction_start);
        let mut markers = Vec::with_capacity(open.len());
        for (producer, offset) in open.iter().zip(self.log_end..) {
            let marker = || -> Result<RecordBatch, RecordError> {
                let bytes = control_batch(
                    ControlType::Abort,
                    producer.producer_id,
                    producer.producer_epoch,
                    producer.coordinator_epoch.max(0),
                    now_ms,
                )?;
                let mut bytes = Vec::from(bytes);
                stamp(&mut bytes, offset, leader_epoch)?;
                RecordBatch::parse(bytes.into())
            };
            let made = marker().map_err(|source| {
                Error::io(
                    "create a transaction marker for",
                    &self.dir,
                    std::io::Error::other(source),
                )
            });
            markers.push(made?);
        }
        self.append_replicated(&markers, now_ms)?;
        Ok(open.len())
    }
}
