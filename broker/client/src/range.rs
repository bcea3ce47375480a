//! Reads an offset range of one partition, with prefetching.
//!
//! ```text
//!  background task: permit (bytes) ─► leader ─► fetch ─► check, classify ─► chunk ─► channel
//!  RangeFetch::next: ◄── batch by batch ── chunk ◄──────────────────────────────────────┘
//!                        the permit is released when the reader moves past the chunk
//! ```
//!
//! Nothing is skipped: the position advances only by the headers of complete, validated batches, and an error
//! leaves it unchanged. An empty response never ends a range; only the position does.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::backoff::{RetryDelays, WarnThrottle, worth_retrying};
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Error, ErrorKind, Result};
use crate::fetch::{FetchParams, FetchedBatch, PartitionResponse, ReadPosition};
use crate::fetch_size;
use crate::metadata::Leader;
use crate::offsets::IsolationLevel;
use crate::request_context::RequestContext;

/// Chunks (one per response) in the channel; the byte permits are the real bound.
const CHUNKS: usize = 64;

/// The number of bytes to validate before yielding to other tasks.
const YIELD_AFTER_BYTES: usize = 1 << 20;

/// Options for reading a range.
#[derive(Debug, Clone, Copy, Default)]
pub struct FetchOptions {
    /// The isolation level; `ReadCommitted` by default.
    pub isolation: IsolationLevel,
    /// The prefetch buffer size; defaults to the client's
    /// [`prefetch_bytes`](crate::ClientConfig::prefetch_bytes).
    pub prefetch_bytes: Option<usize>,
}

/// The batches of a range of one partition, in order. See [`Client::fetch_range`].
///
/// Dropping it stops the prefetching.
#[derive(Debug)]
pub struct RangeFetch {
    position: i64,
    end: i64,
    chunk: FetchedChunk,
    chunks: mpsc::Receiver<Result<FetchedChunk>>,
    failed: Option<Error>,
    stop: CancellationToken,
    /// The background task, for as long as shared fetches supply the batches.
    unstarted: Option<Box<(RangeFetcher, mpsc::Sender<Result<FetchedChunk>>)>>,
}

#[derive(Debug)]
struct FetchedChunk {
    batches: VecDeque<FetchedBatch>,
    /// Position after the chunk.
    position: i64,
    /// Released with the chunk.
    _held: Option<OwnedSemaphorePermit>,
}

impl Client {
    /// Reads the half-open `range` of a partition. A range that ends beyond the log waits for the log to
    /// grow, so `range.end == i64::MAX` follows the log forever. An empty range sends no requests.
    ///
    /// Prefetching starts immediately, in a background task with a dedicated connection. A client that is
    /// [reading ahead](Self::reading_ahead) starts it when shared fetches no longer supply the range.
    ///
    /// Memory: at most `prefetch_bytes` are buffered, including the current response until
    /// [`RangeFetch::next`] moves past it. A single larger batch is held in full, up to `max_batch_bytes`. A
    /// returned batch keeps its response in memory.
    pub fn fetch_range(
        &self,
        topic: TopicName,
        partition: i32,
        range: Range<i64>,
        options: FetchOptions,
    ) -> RangeFetch {
        let (sender, chunks) = mpsc::channel(CHUNKS);
        let mut fetch = RangeFetch {
            position: range.start,
            end: range.end,
            chunk: FetchedChunk {
                batches: VecDeque::new(),
                position: range.start,
                _held: None,
            },
            chunks,
            failed: None,
            stop: self.inner.tasks.child_token(),
            unstarted: (!range.is_empty()).then(|| {
                let place = self.read_position(topic, partition, range);
                Box::new((RangeFetcher::new(self, place, options), sender))
            }),
        };
        if self
            .read_ahead
            .as_ref()
            .is_none_or(|shared| shared.isolation != options.isolation)
        {
            fetch.start();
        }
        fetch
    }

    pub(crate) fn read_position(
        &self,
        topic: TopicName,
        partition: i32,
        offsets: Range<i64>,
    ) -> ReadPosition {
        ReadPosition {
            topic,
            partition,
            position: offsets.start,
            end: offsets.end,
            max_batch_bytes: self.inner.config.max_batch_bytes,
        }
    }
}

impl RangeFetch {
    /// Returns the next batch, or `None` once the position reaches the end of the range. Batches are whole:
    /// the first may begin before the range, and the last may end after it.
    ///
    /// Cancel safe. After an error, further calls return the same error; the batches returned so far are
    /// complete up to [`position`](Self::position).
    ///
    /// # Errors
    /// [`Error::OffsetOutOfRange`], [`Error::UnknownTopic`], [`Error::UnknownPartition`],
    /// [`Error::TopicReplaced`], [`Error::NoLeader`], [`Error::CorruptBatch`], [`Error::BatchTooLarge`].
    /// [`Error::Timeout`], with the offset, if fetching fails until the deadline or the broker returns no
    /// data for a range below the log end.
    pub async fn next(&mut self) -> Result<Option<FetchedBatch>> {
        loop {
            if let Some(batch) = self.next_buffered() {
                return Ok(Some(batch));
            }
            self.position = self.position.max(self.chunk.position);
            self.chunk = FetchedChunk {
                batches: VecDeque::new(),
                position: self.position,
                _held: None,
            };
            if self.position >= self.end {
                return Ok(None);
            }
            if let Some(error) = &self.failed {
                return Err(error.clone());
            }
            if let Some((fetcher, _)) = self.unstarted.as_deref_mut()
                && let Some(chunk) = fetcher.take_read_ahead().await
            {
                self.chunk = chunk;
                continue;
            }
            self.start();
            match self.chunks.recv().await {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(error)) => self.failed = Some(error),
                None => self.failed = Some(Error::Closed),
            }
        }
    }

    /// Returns the next batch if the current response has it, so that a caller needs no timer for it.
    #[doc(hidden)]
    #[inline]
    pub fn next_buffered(&mut self) -> Option<FetchedBatch> {
        let batch = self.chunk.batches.pop_front()?;
        self.position = batch.batch.header().next_offset();
        Some(batch)
    }

    fn start(&mut self) {
        if let Some(unstarted) = self.unstarted.take() {
            let (fetcher, sender) = *unstarted;
            fetcher
                .client
                .inner
                .tasks
                .clone()
                .spawn(fetcher.run(sender, self.stop.clone()));
        }
    }

    /// Returns the next offset to read: the end of the last batch, or the start of the range.
    pub fn position(&self) -> i64 {
        self.position
    }
}

impl Drop for RangeFetch {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// The background task of one range.
#[derive(Debug)]
struct RangeFetcher {
    client: Client,
    place: ReadPosition,
    isolation: IsolationLevel,
    budget: Arc<Semaphore>,
    /// The permits of the budget, which grows with the fetches up to `max_budget_bytes`.
    budget_bytes: usize,
    max_budget_bytes: usize,
    /// The increased fetch size after a batch did not fit.
    grown: Option<usize>,
    connection: Option<Connection>,
    topic_id: Option<TopicId>,
    delays: RetryDelays,
    /// The time at which fetches started failing, and the last error.
    failing: Option<(Instant, Error)>,
    warn_throttle: WarnThrottle,
    /// The time of the first empty response since the last progress, if the log covers the whole range.
    stalled_since: Option<Instant>,
}

impl RangeFetcher {
    fn new(client: &Client, place: ReadPosition, options: FetchOptions) -> Self {
        let prefetch_bytes = options
            .prefetch_bytes
            .unwrap_or(client.inner.config.prefetch_bytes);
        Self {
            client: client.clone(),
            place,
            isolation: options.isolation,
            budget: Arc::new(Semaphore::new(0)),
            budget_bytes: 0,
            max_budget_bytes: prefetch_bytes.clamp(1, u32::MAX as usize),
            grown: None,
            connection: None,
            topic_id: None,
            delays: client.policy().delays(),
            failing: None,
            warn_throttle: WarnThrottle::default(),
            stalled_since: None,
        }
    }

    async fn take_read_ahead(&mut self) -> Option<FetchedChunk> {
        let held = self.client.take_read_ahead(&self.place).await?;
        self.check_topic_id(held.topic_id).ok()?;
        self.place.position = held.offsets.end;
        Some(FetchedChunk {
            batches: held.batches.into(),
            position: held.offsets.end,
            _held: None,
        })
    }

    /// Returns the size of the next fetch, and raises the budget to two of them: one arrives while the other is read.
    fn fetch_bytes(&mut self) -> usize {
        let leader = self
            .client
            .cached_leader(&self.place.topic, self.place.partition);
        let useful = leader.map_or(fetch_size::MIN_BYTES, |leader| {
            self.client.inner.pool.fetch_bytes(&leader.address)
        });
        let budget = useful
            .saturating_mul(2)
            .clamp(self.budget_bytes, self.max_budget_bytes);
        self.budget.add_permits(budget - self.budget_bytes);
        self.budget_bytes = budget;
        let limit = self
            .client
            .inner
            .config
            .fetch_partition_max_bytes
            .min(budget / 2);
        self.grown.unwrap_or_else(|| useful.min(limit).max(1))
    }

    async fn run(mut self, chunks: mpsc::Sender<Result<FetchedChunk>>, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.fetch_all(&chunks) => {}
        }
        if let Some(connection) = self.connection.take() {
            self.client.inner.pool.give_back(connection);
        }
    }

    async fn fetch_all(&mut self, chunks: &mpsc::Sender<Result<FetchedChunk>>) {
        while self.place.position < self.place.end {
            if let Err(error) = self.step(chunks).await {
                // The receiver is only gone if the range was dropped.
                let _dropped = chunks.send(Err(error)).await;
                return;
            }
        }
    }

    /// Performs one fetch and handles its result.
    async fn step(&mut self, chunks: &mpsc::Sender<Result<FetchedChunk>>) -> Result<()> {
        let asked = self.fetch_bytes();
        let bytes = asked.min(self.budget_bytes);
        let held = Arc::clone(&self.budget)
            .acquire_many_owned(permits(bytes))
            .await;
        let mut held = held.map_err(|_| Error::Closed)?;
        let started = Instant::now();
        let answered = match self.fetch(asked).await {
            Ok(answered) => answered,
            Err(error) => return self.after_error(error).await,
        };
        self.failing = None;
        self.warn_throttle.reset();
        let throttle = answered.throttle;
        let visible_end = answered.visible_end(self.isolation);
        let used = answered.size_in_bytes().min(bytes);
        drop(held.split(bytes - used));

        let before = self.place.position;
        let (chunk, outcome) = self.check(answered, asked, held).await;
        self.place.position = chunk.position;
        if chunk.position > before {
            self.grown = None;
            self.stalled_since = None;
            self.delays.reset();
            // The receiver is only gone if the range was dropped; then the task is stopped.
            let _dropped = chunks.send(Ok(chunk)).await;
            outcome?;
        } else {
            drop(chunk);
            self.grown = outcome?.or(self.grown);
            // A broker sends a throttled client no records, for as long as the quota takes.
            if !throttle.is_zero() {
                self.stalled_since = None;
            }
            self.without_progress(visible_end, started).await?;
        }
        if !throttle.is_zero() {
            let limit = self.client.inner.config.request_timeout;
            tokio::time::sleep(throttle.min(limit)).await;
        }
        Ok(())
    }

    async fn fetch(&mut self, asked: usize) -> Result<PartitionResponse> {
        let deadline = self.client.inner.config.retry_deadline;
        let Some((since, last)) = self.failing.clone() else {
            return self.fetch_once(asked).await;
        };
        tokio::time::timeout_at(since + deadline, self.fetch_once(asked))
            .await
            .unwrap_or_else(|_| Err(self.subject().timed_out(deadline, Some(last))))
    }

    async fn fetch_once(&mut self, asked: usize) -> Result<PartitionResponse> {
        let client = self.client.clone();
        let config = &client.inner.config;
        let leader = client
            .leader(&self.place.topic, self.place.partition)
            .await?;
        self.check_topic_id(leader.topic_id)?;
        let connection = self.connect(&leader).await?;
        let question = FetchParams {
            topic: &self.place.topic,
            partition: self.place.partition,
            position: self.place.position,
            isolation: self.isolation,
            max_wait: config.fetch_max_wait,
            max_bytes: config.fetch_max_bytes,
            partition_max_bytes: asked,
        };
        let limit = config.request_timeout + config.fetch_max_wait;
        let response = question.ask(&connection, &leader, limit).await;
        if connection.is_healthy() {
            self.connection = Some(connection);
        }
        if response.as_ref().is_err_and(Error::wants_refresh) {
            client
                .inner
                .metadata
                .forget(&self.place.topic, leader.generation);
        }
        response
    }

    /// Takes ownership of the connection, so that cancelling a fetch drops it.
    async fn connect(&mut self, leader: &Leader) -> Result<Connection> {
        if let Some(connection) = self.connection.take() {
            if connection.is_healthy() && *connection.address() == leader.address {
                return Ok(connection);
            }
            self.client.inner.pool.give_back(connection);
        }
        let leased = self.client.inner.pool.lease(&leader.address).await;
        if leased.is_err() {
            self.client
                .inner
                .metadata
                .forget(&self.place.topic, leader.generation);
        }
        leased
    }

    fn check_topic_id(&mut self, found: Option<TopicId>) -> Result<()> {
        let Some(found) = found else {
            return Ok(());
        };
        if *self.topic_id.get_or_insert(found) == found {
            Ok(())
        } else {
            Err(Error::TopicReplaced {
                topic: self.place.topic.clone(),
            })
        }
    }

    /// Returns the valid batches of a response, along with any error or larger fetch size that its end
    /// implies.
    async fn check(
        &self,
        answered: PartitionResponse,
        asked: usize,
        held: OwnedSemaphorePermit,
    ) -> (FetchedChunk, Result<Option<usize>>) {
        let mut batches = VecDeque::new();
        let mut answered = answered.batches(self.place.clone(), self.isolation);
        let mut outcome = Ok(None);
        let mut checked_bytes = 0;
        for batch in &mut answered {
            match batch {
                Ok(batch) => {
                    checked_bytes += batch.batch.bytes().len();
                    batches.push_back(batch);
                }
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
            if checked_bytes >= YIELD_AFTER_BYTES {
                checked_bytes = 0;
                tokio::task::yield_now().await;
            }
        }
        if outcome.is_ok() {
            outcome = answered.grow(asked);
        }
        let chunk = FetchedChunk {
            batches,
            position: answered.position(),
            _held: Some(held),
        };
        (chunk, outcome)
    }

    /// Waits if the broker did not, and times out if the range exists but no data arrives.
    async fn without_progress(&mut self, visible_end: i64, started: Instant) -> Result<()> {
        let deadline = self.client.inner.config.retry_deadline;
        if self.place.end <= visible_end {
            let since = *self.stalled_since.get_or_insert(started);
            if since.elapsed() >= deadline {
                return Err(self.subject().timed_out(deadline, None));
            }
        } else {
            self.stalled_since = None;
        }
        let waited = started.elapsed();
        let pause = match self.grown {
            Some(_) => Duration::ZERO,
            None => self
                .delays
                .next()
                .min(self.client.inner.config.fetch_max_wait),
        };
        tokio::time::sleep(pause.saturating_sub(waited)).await;
        Ok(())
    }

    /// Backs off before a retry, or returns the error if there will be no retry.
    async fn after_error(&mut self, error: Error) -> Result<()> {
        let policy = self.client.policy();
        let since = self
            .failing
            .as_ref()
            .map_or_else(Instant::now, |(since, _)| *since);
        if let Error::ResponseTooLarge { size, .. } = error {
            return Err(self.place.too_large(self.place.position, size));
        }
        let error = if is_out_of_range(&error) {
            self.out_of_range(error).await?
        } else {
            error
        };
        let (topic, partition) = (&self.place.topic, self.place.partition);
        if !worth_retrying(&policy, &error, since.elapsed()) && !is_out_of_range(&error) {
            return Err(match error.kind() {
                ErrorKind::Retriable => self.subject().timed_out(policy.deadline, Some(error)),
                ErrorKind::Fatal | ErrorKind::Caller => error,
            });
        }
        if since.elapsed() >= policy.deadline {
            return Err(self.subject().timed_out(policy.deadline, Some(error)));
        }
        let delay = self.delays.next();
        let offset = self.place.position;
        debug!(%topic, partition, offset, %error, ?delay, "fetch failed, retrying");
        if self.warn_throttle.is_due() {
            let error = in_full(&error);
            warn!(%topic, partition, offset, error, "still failing, retrying");
        }
        self.failing = Some((since, error));
        tokio::time::sleep(delay).await;
        Ok(())
    }

    /// Looks up the log's current bounds. Returns the original error if the offset is within them: a new
    /// leader may not have known its high watermark yet.
    async fn out_of_range(&self, error: Error) -> Result<Error> {
        let place = &self.place;
        let only = [place.partition];
        let isolation = IsolationLevel::ReadUncommitted;
        let logs = self.client.log_ranges(&place.topic, &only, isolation);
        let Some(log) = logs.await?.remove(&place.partition).transpose()? else {
            return Ok(error);
        };
        if (log.start..=log.end).contains(&place.position) {
            debug!(topic = %place.topic, partition = place.partition, "offset is back in range");
            return Ok(error);
        }
        Err(Error::OffsetOutOfRange {
            topic: place.topic.clone(),
            partition: place.partition,
            offset: place.position,
            log_start_offset: log.start,
            log_end_offset: log.end,
        })
    }

    fn subject(&self) -> RequestContext<'_> {
        RequestContext::new("Fetch")
            .topic(&self.place.topic)
            .partition(self.place.partition)
            .offset(self.place.position)
    }
}

fn is_out_of_range(error: &Error) -> bool {
    error.code() == Some(ErrorCode::OffsetOutOfRange)
}

fn permits(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
