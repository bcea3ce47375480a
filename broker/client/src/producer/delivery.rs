//! Passes the outcome of a batch to the handles of its records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use broker_common::sync::Mutex;
use tokio::sync::Semaphore;

use crate::error::{Error, Result};

/// The position of an appended record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivery {
    /// Its partition.
    pub partition: i32,
    /// Its offset; -1 if the broker only knows that the record is in the log already.
    pub offset: i64,
    /// Its timestamp in the log, milliseconds since the epoch.
    pub timestamp_ms: i64,
}

/// The position of an appended batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AppendInfo {
    /// -1 if the broker has it but no longer knows where.
    pub(crate) base_offset: i64,
    /// -1 if the records keep their own timestamps.
    pub(crate) log_append_time_ms: i64,
}

impl AppendInfo {
    /// A batch that is in the log at an unknown offset.
    pub(crate) const SOMEWHERE: Self = Self {
        base_offset: -1,
        log_append_time_ms: -1,
    };
}

/// The partition and the position of an appended batch.
type BatchOutcome = Result<(i32, AppendInfo)>;

/// The outcomes of the records that were queued as one batch, by their indices in it.
#[derive(Debug, Default)]
struct BatchOutcomes {
    /// One entry for each part into which the batch was split.
    settled: Vec<(Range<usize>, BatchOutcome)>,
    waiting: BTreeMap<usize, Waker>,
}

/// Settles consecutive records of a batch, and then frees their share of the producer's buffer. If it is dropped first,
/// they fail with [`Error::Closed`].
#[derive(Debug)]
pub(crate) struct DeliverySender {
    outcomes: Arc<Mutex<BatchOutcomes>>,
    records: Range<usize>,
    buffer: Arc<Semaphore>,
    permits: usize,
    outcome: Option<BatchOutcome>,
}

impl DeliverySender {
    pub(crate) fn new(buffer: &Arc<Semaphore>) -> Self {
        Self {
            outcomes: Arc::default(),
            records: 0..0,
            buffer: Arc::clone(buffer),
            permits: 0,
            outcome: None,
        }
    }

    /// Adds a record, and takes over its `permits` of the buffer.
    pub(crate) fn add(&mut self, timestamp_ms: i64, permits: usize) -> DeliveryHandle {
        let index = self.records.end;
        self.records.end += 1;
        self.permits += permits;
        DeliveryHandle {
            outcomes: Arc::clone(&self.outcomes),
            index,
            timestamp_ms,
        }
    }

    /// Keeps the first `count` records and half of the permits, and returns the rest.
    pub(crate) fn split_off(&mut self, count: usize) -> Self {
        let (middle, permits) = (self.records.start + count, self.permits / 2);
        self.permits -= permits;
        Self {
            outcomes: Arc::clone(&self.outcomes),
            records: middle..std::mem::replace(&mut self.records.end, middle),
            buffer: Arc::clone(&self.buffer),
            permits,
            outcome: None,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn settle(mut self, partition: i32, outcome: Result<AppendInfo>) {
        self.outcome = Some(outcome.map(|appended| (partition, appended)));
    }
}

impl Drop for DeliverySender {
    fn drop(&mut self) {
        self.buffer.add_permits(self.permits);
        let outcome = self.outcome.take().unwrap_or(Err(Error::Closed));
        let mut outcomes = self.outcomes.lock();
        outcomes.settled.push((self.records.clone(), outcome));
        let woken: Vec<_> = outcomes
            .waiting
            .extract_if(self.records.clone(), |_, _| true)
            .collect();
        drop(outcomes);
        woken.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

/// A future for a record's acknowledgement. Dropping it does not cancel the send.
#[derive(Debug)]
pub struct DeliveryHandle {
    outcomes: Arc<Mutex<BatchOutcomes>>,
    index: usize,
    timestamp_ms: i64,
}

impl Future for DeliveryHandle {
    type Output = Result<Delivery>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let mut outcomes = self.outcomes.lock();
        let own = outcomes
            .settled
            .iter()
            .find(|(records, _)| records.contains(&self.index));
        let Some((records, outcome)) = own else {
            outcomes.waiting.insert(self.index, cx.waker().clone());
            return Poll::Pending;
        };
        let earlier = i64::try_from(self.index - records.start).unwrap_or(0);
        Poll::Ready(outcome.clone().map(|(partition, appended)| Delivery {
            partition,
            offset: match appended.base_offset {
                ..0 => -1,
                base => base + earlier,
            },
            timestamp_ms: match appended.log_append_time_ms {
                -1 => self.timestamp_ms,
                time => time,
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    #[expect(
        clippy::disallowed_methods,
        reason = "only a task of its own shows a missing wakeup"
    )]
    async fn the_parts_of_a_split_batch_wake_and_settle_only_their_own_records() {
        let buffer = Arc::new(Semaphore::new(0));
        let mut front = DeliverySender::new(&buffer);
        let [first, second, third] = [10, 11, 12].map(|time| tokio::spawn(front.add(time, 5)));
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let back = front.split_off(1);
        drop(front);
        assert!(matches!(first.await.unwrap(), Err(Error::Closed)));
        assert_eq!(
            (second.is_finished(), buffer.available_permits()),
            (false, 8)
        );
        back.settle(
            3,
            Ok(AppendInfo {
                base_offset: 70,
                log_append_time_ms: -1,
            }),
        );
        for (handle, offset, timestamp_ms) in [(second, 70, 11), (third, 71, 12)] {
            assert_eq!(
                handle.await.unwrap().unwrap(),
                Delivery {
                    partition: 3,
                    offset,
                    timestamp_ms
                }
            );
        }
        assert_eq!(buffer.available_permits(), 15);
    }
}
