//! The unsent records of one partition, grouped into batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;
use bytes::Bytes;
use tokio::sync::{Notify, Semaphore, SemaphorePermit, watch};
use tokio::time::Instant;

use super::delivery::{DeliveryHandle, DeliverySender};
use super::record::{encoded_size, length};
use crate::error::{Error, Result};

/// The parts of a record that go on the wire.
#[derive(Debug, Clone)]
pub(crate) struct RecordData {
    pub(crate) timestamp_ms: i64,
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) headers: Vec<(String, Option<Bytes>)>,
    /// Its number for the audit; unused without one.
    pub(crate) sequence: i64,
}

impl RecordData {
    /// An upper bound of its size in a batch, without the headers of the audit.
    pub(super) fn size(&self) -> usize {
        encoded_size(
            length(self.key.as_ref()) + length(self.value.as_ref()),
            &self.headers,
        )
    }
}

/// Records that are sent together.
#[derive(Debug)]
pub(crate) struct ProducerBatch {
    pub(crate) records: Vec<RecordData>,
    pub(crate) replies: DeliverySender,
    pub(crate) size: usize,
    pub(crate) created: Instant,
}

/// The thresholds at which a batch leaves the queue.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchLimits {
    pub(crate) batch_bytes: usize,
    pub(crate) linger: Duration,
}

/// The readiness of the oldest batch for sending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Readiness {
    Empty,
    At(Instant),
    Ready,
}

#[derive(Debug, Default)]
struct QueueState {
    batches: VecDeque<ProducerBatch>,
    /// The total number of records enqueued.
    enqueued: u64,
    /// The total number of records dequeued.
    taken: u64,
    /// Records up to this count do not linger.
    urgent: u64,
    /// First failure since the last flush.
    failed: Option<Error>,
    /// The sender has stopped taking batches.
    closed: bool,
}

impl QueueState {
    /// Returns the batch for a record of `size` bytes, and true if the sender must be woken.
    fn batch_for(
        &mut self,
        size: usize,
        limits: BatchLimits,
        buffer: &Arc<Semaphore>,
    ) -> (&mut ProducerBatch, bool) {
        self.enqueued += 1;
        let open = self
            .batches
            .pop_back_if(|last| last.size.saturating_add(size) <= limits.batch_bytes);
        let mut batch = open.unwrap_or_else(|| ProducerBatch {
            // A busy partition's batches are alike.
            records: Vec::with_capacity(
                self.batches
                    .back()
                    .map_or(0, |full| full.records.len() * 9 / 8),
            ),
            replies: DeliverySender::new(buffer),
            size: 0,
            created: Instant::now(),
        });
        batch.size += size;
        let wakes = batch.records.is_empty() || batch.size >= limits.batch_bytes;
        (self.batches.push_back_mut(batch), wakes)
    }

    fn readiness(&self, limits: BatchLimits, now: Instant) -> Readiness {
        let Some(oldest) = self.batches.front() else {
            return Readiness::Empty;
        };
        let leaves = oldest.created + limits.linger;
        let full = self.batches.len() > 1 || oldest.size >= limits.batch_bytes;
        if full || self.urgent > self.taken || leaves <= now {
            Readiness::Ready
        } else {
            Readiness::At(leaves)
        }
    }

    fn take(&mut self, limits: BatchLimits, now: Instant) -> Option<ProducerBatch> {
        if self.readiness(limits, now) != Readiness::Ready {
            return None;
        }
        let batch = self.batches.pop_front()?;
        self.taken += batch.records.len() as u64;
        Some(batch)
    }
}

/// Shared between the producer, which puts records in, and the partition's sender.
#[derive(Debug)]
pub(crate) struct PartitionQueue {
    limits: BatchLimits,
    /// The free bytes of the producer's buffer.
    buffer: Arc<Semaphore>,
    state: Mutex<QueueState>,
    wake: Notify,
    completed: watch::Sender<u64>,
}

impl PartitionQueue {
    pub(crate) fn new(limits: BatchLimits, buffer: Arc<Semaphore>) -> Self {
        let (completed, _) = watch::channel(0);
        Self {
            limits,
            buffer,
            state: Mutex::default(),
            wake: Notify::new(),
            completed,
        }
    }

    /// Queues a record, which keeps its `permit` of the buffer until it is settled. Fails once the queue is
    /// [closed](Self::close).
    pub(crate) fn push(
        &self,
        record: RecordData,
        size: usize,
        permit: SemaphorePermit<'_>,
    ) -> Result<DeliveryHandle> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Error::Closed);
        }
        let (batch, wakes) = state.batch_for(size, self.limits, &self.buffer);
        let handle = batch.replies.add(record.timestamp_ms, permit.num_permits());
        batch.records.push(record);
        drop(state);
        permit.forget();
        if wakes {
            self.wake.notify_one();
        }
        Ok(handle)
    }

    /// Fails all waits for unacknowledged records and rejects further records.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let enqueued = state.enqueued;
        if *self.completed.borrow() < enqueued {
            state.failed.get_or_insert(Error::Closed);
        }
        // Dropping the batches notifies their delivery handles.
        let unsent = std::mem::take(&mut state.batches);
        drop(state);
        drop(unsent);
        self.completed.send_replace(enqueued);
    }

    /// Makes all queued batches ready. Returns the total number of records enqueued.
    pub(crate) fn hurry(&self) -> u64 {
        let mut state = self.state.lock();
        state.urgent = state.enqueued;
        let enqueued = state.enqueued;
        drop(state);
        self.wake.notify_one();
        enqueued
    }

    /// Waits until [`take`](Self::take) has a batch. Supports one waiter; cancel safe.
    pub(crate) async fn ready(&self) {
        loop {
            let readiness = self.state.lock().readiness(self.limits, Instant::now());
            match readiness {
                Readiness::Ready => return,
                Readiness::Empty => self.wake.notified().await,
                Readiness::At(time) => {
                    // Check again after either a wakeup or the timeout.
                    let _elapsed = tokio::time::timeout_at(time, self.wake.notified()).await;
                }
            }
        }
    }

    pub(crate) fn take(&self) -> Option<ProducerBatch> {
        self.state.lock().take(self.limits, Instant::now())
    }

    /// Counts records as completed, successfully or not.
    pub(crate) fn complete(&self, records: usize, error: Option<&Error>) {
        if let Some(error) = error {
            self.state
                .lock()
                .failed
                .get_or_insert_with(|| error.clone());
        }
        self.completed
            .send_modify(|completed| *completed += records as u64);
    }

    /// Waits until `records` have been completed since the beginning. Fails with the first error
    /// since the last flush. Cancel safe.
    pub(crate) async fn flushed(&self, records: u64) -> Result<()> {
        let mut completed = self.completed.subscribe();
        let waited = completed.wait_for(|completed| *completed >= records).await;
        waited.map_err(|_| Error::Closed)?;
        match self.state.lock().failed.take() {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: BatchLimits = BatchLimits {
        batch_bytes: 100,
        linger: Duration::from_millis(5),
    };

    fn record() -> RecordData {
        RecordData {
            timestamp_ms: 0,
            key: None,
            value: None,
            headers: Vec::new(),
            sequence: 0,
        }
    }

    fn push(state: &mut QueueState, size: usize, now: Instant) -> bool {
        let (batch, wakes) = state.batch_for(size, LIMITS, &Arc::new(Semaphore::new(0)));
        batch.records.push(record());
        batch.created = now;
        wakes
    }

    fn taken(state: &mut QueueState, now: Instant) -> Option<usize> {
        state.take(LIMITS, now).map(|batch| batch.records.len())
    }

    #[test]
    fn batch_leaves_when_full_or_when_it_has_lingered() {
        let (mut state, now) = (QueueState::default(), Instant::now());
        assert!(push(&mut state, 40, now));
        assert!(!push(&mut state, 40, now));
        assert_eq!(
            state.readiness(LIMITS, now),
            Readiness::At(now + LIMITS.linger)
        );
        assert_eq!(taken(&mut state, now), None);
        assert!(
            push(&mut state, 40, now),
            "the third does not fit and opens the next batch"
        );
        assert_eq!(taken(&mut state, now), Some(2));
        assert_eq!(taken(&mut state, now), None);
        assert_eq!(taken(&mut state, now + LIMITS.linger), Some(1));
        assert_eq!(state.readiness(LIMITS, now), Readiness::Empty);
    }

    #[test]
    fn record_larger_than_a_batch_is_a_batch() {
        let (mut state, now) = (QueueState::default(), Instant::now());
        push(&mut state, 10, now);
        push(&mut state, 1000, now);
        push(&mut state, 10, now);
        let sizes = [
            taken(&mut state, now),
            taken(&mut state, now),
            taken(&mut state, now),
        ];
        assert_eq!(sizes, [Some(1), Some(1), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn hurried_records_do_not_linger_but_later_ones_do() {
        let limits = BatchLimits {
            batch_bytes: 100,
            linger: Duration::from_secs(3600),
        };
        let buffer = Arc::new(Semaphore::new(2));
        let queue = PartitionQueue::new(limits, Arc::clone(&buffer));
        let push = || {
            drop(
                queue
                    .push(record(), 10, buffer.try_acquire().unwrap())
                    .unwrap(),
            );
        };
        push();
        assert!(queue.take().is_none());
        assert_eq!(queue.hurry(), 1);
        queue.ready().await;
        assert!(queue.take().is_some());
        push();
        assert!(queue.take().is_none());
    }

    #[tokio::test]
    async fn flush_waits_for_its_records_and_reports_the_first_failure_once() {
        let queue = PartitionQueue::new(LIMITS, Arc::new(Semaphore::new(0)));
        let flushed = queue.flushed(2);
        tokio::pin!(flushed);
        assert!(futures::poll!(&mut flushed).is_pending());
        queue.complete(1, Some(&Error::Closed));
        assert!(futures::poll!(&mut flushed).is_pending());
        queue.complete(1, None);
        assert!(matches!(flushed.await, Err(Error::Closed)));
        queue.flushed(2).await.unwrap();
    }
}
