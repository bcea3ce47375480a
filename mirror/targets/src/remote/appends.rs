//! Combines the appends of many fetchers into requests of adaptive size.
//!
//! A request without a response is retried in smaller parts, down to a single batch, and each success raises
//! the size again. The sender waits for an unreachable target. If the target is reachable but a single batch
//! times out, the sender retries it a few times with longer timeouts, then continues with the other appends.

use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_client::protocol::record::RecordBatch;
use broker_client::{Error, MirrorAppend, MirrorRefusal, MirrorStanding};
use broker_common::sync::Mutex;
use tokio::sync::oneshot;

use super::{AppendError, BACKOFF_RANGE, PARTITION_BYTES, Remote};
use crate::PATIENCE;

/// The lower bound of a request's initial size; a larger batch goes alone.
const MIN_BYTES: usize = 64 << 10;
/// The upper bound of a request's initial size.
pub(super) const MAX_BYTES: usize = 16 << 20;
/// The extra timeout per byte of a request, which assumes 512 KiB per second.
const TIMEOUT_PER_BYTE: Duration = Duration::from_nanos(1_907);
/// The number of attempts for a single batch when the target is reachable but does not respond.
const TRIES: u32 = 3;

/// The appends that wait for the next request.
pub(super) type AppendQueue = Mutex<Vec<QueuedAppend>>;

type AppendResult = oneshot::Sender<Result<MirrorStanding, MirrorRefusal>>;

#[derive(Debug)]
pub(super) struct QueuedAppend {
    append: MirrorAppend,
    outcome: AppendResult,
}

impl Remote {
    /// Sends one append, together with those that wait in the same queue at the same time.
    pub(super) async fn send(
        &self,
        queue: &AppendQueue,
        append: MirrorAppend,
    ) -> Result<MirrorStanding, AppendError> {
        let (outcome, settled) = oneshot::channel();
        queue.lock().push(QueuedAppend { append, outcome });
        // Let other fetchers enqueue their appends. The first task to wake sends them all.
        tokio::task::yield_now().await;
        let waiting = std::mem::take(&mut *queue.lock());
        // Callers that get no outcome take that as a shutdown.
        let _stopping = self.send_all(waiting).await;
        match settled.await {
            Ok(Ok(standing)) => Ok(standing),
            Ok(Err(refusal)) => Err(AppendError::Refused(refusal)),
            Err(_) => Err(AppendError::Stopping),
        }
    }

    /// Sends all waiting appends. Returns `None` on shutdown.
    async fn send_all(&self, mut waiting: Vec<QueuedAppend>) -> Option<()> {
        let (mut pause, mut tries) = (BACKOFF_RANGE.0, 0);
        let mut limit = self.request_bytes();
        while !waiting.is_empty() {
            let (appends, mut outcomes) = next_request(&mut waiting, limit);
            let bytes: usize = appends.iter().map(size).sum();
            let patience = TIMEOUT_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
            let patience = (PATIENCE + patience) * (tries + 1);
            let sent = self
                .inner
                .client
                .mirror_append(self.inner.lane, &appends, patience);
            let error = match self.try_once(sent).await? {
                Ok(answers) => {
                    for (outcome, answer) in outcomes.into_iter().zip(answers) {
                        // The caller may have been cancelled.
                        let _dropped = outcome.send(answer);
                    }
                    limit = self.resize(limit.saturating_mul(2));
                    (pause, tries) = (BACKOFF_RANGE.0, 0);
                    continue;
                }
                Err(error) => error,
            };
            // Down to one append of one batch.
            limit = bytes / 2;
            self.resize(limit);
            let is_least = matches!(&*appends, [only] if only.batches.len() <= 1);
            let is_there = !matches!(error.root(), Error::Unreachable { .. });
            tries = if is_least && is_there { tries + 1 } else { 0 };
            if tries == TRIES {
                tries = 0;
                give_up(outcomes.pop(), &error);
            }
            let again = appends.into_iter().zip(outcomes);
            let again = again.map(|(append, outcome)| QueuedAppend { append, outcome });
            waiting.splice(0..0, again);
            self.pause(&mut pause).await?;
        }
        Some(())
    }

    /// Bytes of records that the next request may have.
    pub(super) fn request_bytes(&self) -> usize {
        let bytes = self.inner.request_bytes.load(Ordering::Relaxed);
        bytes.min(self.room())
    }

    /// Sets the initial size of later requests, within its bounds.
    fn resize(&self, bytes: usize) -> usize {
        let bytes = bytes.clamp(MIN_BYTES, MAX_BYTES);
        self.inner.request_bytes.store(bytes, Ordering::Relaxed);
        self.request_bytes()
    }
}

/// Bytes of an append in a request.
fn size(append: &MirrorAppend) -> usize {
    append.size_in_bytes() + PARTITION_BYTES
}

/// Takes as many appends as fit into a request, at least one. An oversized first append is cut short, and its
/// sender continues from the new log end.
fn next_request(
    waiting: &mut Vec<QueuedAppend>,
    limit: usize,
) -> (Vec<MirrorAppend>, Vec<AppendResult>) {
    if let Some(first) = waiting.first_mut() {
        let batches = &mut first.append.batches;
        batches.truncate(fitting(batches, limit).max(1));
    }
    let mut left = limit;
    let fits = waiting.iter().take_while(|waiting| {
        let enough = left.checked_sub(size(&waiting.append));
        left = enough.unwrap_or(0);
        enough.is_some()
    });
    let fits = fits.count().max(1);
    let request = waiting.drain(..fits);
    request
        .map(|waiting| (waiting.append, waiting.outcome))
        .unzip()
}

/// Counts the batches that fit into `left` bytes.
pub(super) fn fitting(batches: &[RecordBatch], mut left: usize) -> usize {
    let fits = batches.iter().take_while(|batch| {
        let enough = left.checked_sub(batch.bytes().len() + PARTITION_BYTES);
        left = enough.unwrap_or(0);
        enough.is_some()
    });
    fits.count()
}

/// Fails an append. Its sender learns the cause when it begins the topic again.
fn give_up(outcome: Option<AppendResult>, error: &Error) {
    if let Some(outcome) = outcome {
        // The caller may have been cancelled.
        let _dropped = outcome.send(Err(MirrorRefusal::unanswered(error)));
    }
}
