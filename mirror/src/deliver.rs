//! Delivers fetched batches to the target.

use broker_client::protocol::record::RecordBatch;
use broker_follow::Key;
use futures::future::join_all;

use crate::dyn_target::TargetPartition;
use crate::error::PartitionError;
use crate::target::{Standing, TargetError};

/// Batches for a copy.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) id: Key,
    pub(crate) to: TargetPartition,
    /// The copy's end offset before this delivery.
    pub(crate) from: i64,
    /// True if the copy is empty. If `from` is inside the first batch, the copy starts with the whole batch
    /// and its log start is advanced to `from` afterwards.
    pub(crate) begins: bool,
    /// True if the copy skips lost records and continues at the first batch.
    pub(crate) skips: bool,
    pub(crate) batches: Vec<RecordBatch>,
}

#[derive(Debug)]
pub(crate) struct DeliveryResult {
    pub(crate) id: Key,
    pub(crate) from: i64,
    /// Bytes appended.
    pub(crate) bytes: u64,
    /// The number of offsets appended.
    pub(crate) offsets: u64,
    /// The newest timestamp of the last batch appended.
    pub(crate) timestamp_ms: Option<i64>,
    /// First offset of the copy, if it has just begun.
    pub(crate) log_start: Option<i64>,
    /// The copy's new end offset, or the failure.
    pub(crate) outcome: Result<i64, DeliveryError>,
}

/// A delivery that failed completely or in part.
#[derive(Debug)]
pub(crate) struct DeliveryError {
    pub(crate) halt: PartitionError,
    /// The copy's state according to the target, if available. It determines the next position, whatever was
    /// sent, because a failed append may keep the batches before a large offset jump.
    pub(crate) now: Option<Standing>,
}

/// Delivers to all copies concurrently, so that a remote target can combine the requests.
pub(crate) async fn deliver(keeps_offsets: bool, deliveries: Vec<Delivery>) -> Vec<DeliveryResult> {
    let delivered = deliveries
        .into_iter()
        .map(|delivery| one(keeps_offsets, delivery));
    join_all(delivered).await
}

async fn one(keeps_offsets: bool, delivery: Delivery) -> DeliveryResult {
    let Delivery {
        id,
        to,
        from,
        begins,
        skips,
        batches,
    } = delivery;
    let mut delivered = DeliveryResult {
        id,
        from,
        bytes: 0,
        offsets: 0,
        timestamp_ms: None,
        log_start: None,
        outcome: Ok(from),
    };
    let base = batches
        .first()
        .map_or(from, |batch| batch.header().base_offset);
    let inside = keeps_offsets && begins && base < from;
    let mut appended = Ok(from);
    if inside || skips {
        appended = to.begin_at(base).await.map(|()| base);
    }
    if appended.is_ok() {
        appended = to.append(batches.clone()).await;
    }
    let outcome = match appended {
        Ok(log_end) => {
            delivered.count(&batches);
            Ok(log_end)
        }
        Err(TargetError::Refused(_)) => singly(&to, &batches, &mut delivered).await,
        Err(error) => Err(PartitionError::Target(error)),
    };
    if inside && delivered.bytes > 0 {
        let moved = to.advance_log_start(from).await;
        delivered.log_start = Some(if moved.is_ok() { from } else { base });
    }
    delivered.outcome = match outcome {
        Ok(log_end) => Ok(log_end),
        Err(halt) => Err(DeliveryError {
            halt,
            now: to.look().await.ok(),
        }),
    };
    delivered
}

/// Retries a refused delivery batch by batch, to append the good batches and identify the bad one.
async fn singly(
    to: &TargetPartition,
    batches: &[RecordBatch],
    delivered: &mut DeliveryResult,
) -> Result<i64, PartitionError> {
    let mut log_end = to.look().await?.log_end_offset;
    for batch in batches {
        if batch.header().next_offset() <= log_end {
            continue;
        }
        let appended = to.append(vec![batch.clone()]).await;
        log_end = appended.map_err(|error| PartitionError::Refused {
            offset: batch.header().base_offset,
            error,
        })?;
        delivered.count(std::slice::from_ref(batch));
    }
    Ok(log_end)
}

impl DeliveryResult {
    fn count(&mut self, batches: &[RecordBatch]) {
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        self.bytes += bytes as u64;
        for header in batches.iter().map(RecordBatch::header) {
            self.offsets += header.next_offset().abs_diff(header.base_offset);
        }
        if let Some(last) = batches.last() {
            self.timestamp_ms = Some(last.header().max_timestamp);
        }
    }
}
