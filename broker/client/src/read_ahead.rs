//! Shares fetches among the small ranges that a caller reads one after the other.
//!
//! ```text
//! a read finds nothing held ─► the next ranges that fit the buffer ─► one fetch per leader ─► checked batches
//! ```
//! It only saves requests. It reports no error: a read that gets nothing here fetches by itself, and meets the cause.

mod estimate;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_protocol::{TopicId, TopicName};
use futures::future::{BoxFuture, join_all};
use tokio::sync::Mutex;
use tokio::time::Instant;

use self::estimate::SizeEstimate;
use crate::client::Client;
use crate::error::Result;
use crate::fetch::{self, FetchParams, FetchedBatch, PartitionResponse, ReadPosition};
use crate::metadata::Leader;
use crate::offsets::IsolationLevel;

/// The ranges that one round of fetches looks at.
const MAX_RANGES: usize = 2_000;
/// The time that a round may take, which delays the error of a read if its broker hangs.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Options of [`Client::reading_ahead`].
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct ReadAheadOptions {
    /// The isolation level of the reads.
    pub isolation: IsolationLevel,
    /// The memory for all ranges. Each response may exceed its part by one batch.
    pub buffer_bytes: usize,
    /// The bytes after which the caller stops reading a range; unlimited by default.
    pub range_bytes: usize,
}

impl ReadAheadOptions {
    /// Returns the options for reading whole ranges.
    #[must_use]
    pub const fn new(isolation: IsolationLevel, buffer_bytes: usize) -> Self {
        Self {
            isolation,
            buffer_bytes,
            range_bytes: usize::MAX,
        }
    }
}

#[derive(Debug)]
pub(crate) struct ReadAhead {
    pub(crate) isolation: IsolationLevel,
    /// The place of each partition in the queue.
    indexes: HashMap<(TopicName, i32), usize>,
    queue: Mutex<RangeQueue>,
}

/// The checked batches that cover some offsets of a partition.
#[derive(Debug)]
pub(crate) struct HeldBatches {
    pub(crate) offsets: Range<i64>,
    pub(crate) batches: Vec<FetchedBatch>,
    pub(crate) topic_id: Option<TopicId>,
}

#[derive(Debug)]
struct RangeQueue {
    options: ReadAheadOptions,
    ranges: Vec<QueuedRange>,
    /// The range that is being read. The earlier ones are closed.
    current: usize,
    /// From the last round that brought records.
    estimate: Option<SizeEstimate>,
    /// After a failed round, reads fetch by themselves for this long, with their own retries. It doubles with each failure.
    pause: Duration,
    paused_until: Instant,
    throttled_until: Instant,
}

#[derive(Debug)]
struct QueuedRange {
    place: ReadPosition,
    /// From an earlier response for this range.
    estimate: Option<SizeEstimate>,
    /// The least size to ask for, which grows while responses end before the range does.
    min_bytes: usize,
    state: RangeState,
}

#[derive(Debug)]
enum RangeState {
    Waiting,
    /// With the memory that the batches take.
    Held(HeldBatches, usize),
    /// Its reader fetches by itself.
    Closed,
}

/// The ranges that one leader is asked for, by their place in the queue.
#[derive(Default)]
struct SharedFetch {
    ranges: Vec<(usize, Leader)>,
    bytes: usize,
}

impl Client {
    /// Returns a clone whose reads of these ranges share fetches: one for each broker and as many ranges as fit the
    /// buffer. That applies to [`Self::fetch_range`] and to the comparison of records, whose results do not change.
    ///
    /// The ranges are of different partitions, in the order in which their reads begin. Nothing is sent before the
    /// first read. Use the clone for one pass only, because it may answer with what a log held some reads earlier.
    #[must_use]
    pub fn reading_ahead(
        &self,
        ranges: Vec<(TopicName, i32, Range<i64>)>,
        options: ReadAheadOptions,
    ) -> Self {
        let (mut indexes, mut queued) = (HashMap::new(), Vec::new());
        for (topic, partition, offsets) in ranges {
            if !offsets.is_empty()
                && *indexes
                    .entry((topic.clone(), partition))
                    .or_insert(queued.len())
                    == queued.len()
            {
                let place = self.read_position(topic, partition, offsets);
                queued.push(QueuedRange {
                    place,
                    estimate: None,
                    min_bytes: 0,
                    state: RangeState::Waiting,
                });
            }
        }
        let queue = Mutex::new(RangeQueue {
            options,
            ranges: queued,
            current: 0,
            estimate: None,
            pause: Duration::ZERO,
            paused_until: Instant::now(),
            throttled_until: Instant::now(),
        });
        Self {
            inner: Arc::clone(&self.inner),
            read_ahead: Some(Arc::new(ReadAhead {
                isolation: options.isolation,
                indexes,
                queue,
            })),
        }
    }

    /// Returns the batches from a position on, if a shared fetch can bring some. Cancel safe.
    pub(crate) fn take_read_ahead<'a>(
        &'a self,
        place: &'a ReadPosition,
    ) -> BoxFuture<'a, Option<HeldBatches>> {
        Box::pin(async move {
            let shared = self.read_ahead.as_ref()?;
            let index = *shared
                .indexes
                .get(&(place.topic.clone(), place.partition))?;
            let mut queue = shared.queue.lock().await;
            let range = queue.advance_to(index)?;
            if let Some(held) = range.batches_for(place) {
                return Some(held);
            }
            if matches!(range.state, RangeState::Closed)
                || !(range.place.position..range.place.end).contains(&place.position)
            {
                return None;
            }
            (range.place.position, range.state) = (place.position, RangeState::Waiting);
            queue.fill(self).await;
            queue.ranges.get(index)?.batches_for(place)
        })
    }
}

impl QueuedRange {
    fn batches_for(&self, place: &ReadPosition) -> Option<HeldBatches> {
        let RangeState::Held(held, _) = &self.state else {
            return None;
        };
        let wanted = held.batches.iter().filter(|fetched| {
            let header = fetched.batch.header();
            header.next_offset() > place.position && header.base_offset < place.end
        });
        held.offsets.contains(&place.position).then(|| HeldBatches {
            offsets: place.position..held.offsets.end.min(place.end),
            batches: wanted.cloned().collect(),
            topic_id: held.topic_id,
        })
    }

    /// Keeps the valid batches of a response, and returns their sizes.
    fn receive(
        &mut self,
        response: PartitionResponse,
        leader: &Leader,
        is_current: bool,
        options: ReadAheadOptions,
    ) -> Option<SizeEstimate> {
        let (start, bytes) = (self.place.position, response.size_in_bytes());
        let mut answered = response
            .copied()
            .batches(self.place.clone(), options.isolation);
        let batches: Vec<_> = answered.by_ref().map_while(Result::ok).collect();
        let (offsets, estimate) = (start..answered.position(), SizeEstimate::of(&batches));
        let is_enough = offsets.end >= self.place.end || bytes >= options.range_bytes;
        // The mere starts of many ranges would fill the buffer, and each would still need a fetch of its own.
        if !offsets.is_empty() && (is_enough || is_current) {
            // Messages in a legacy format grow when they are converted.
            let bytes = bytes.max(estimate.map_or(0, |found| found.bytes));
            self.state = RangeState::Held(
                HeldBatches {
                    offsets,
                    batches,
                    topic_id: leader.topic_id,
                },
                bytes,
            );
        } else if !offsets.is_empty() && self.estimate.is_some() {
            // The first batches do not show the size of the next one.
            self.min_bytes = self.min_bytes.max(bytes).saturating_mul(4);
        }
        self.estimate = estimate.or(self.estimate);
        estimate
    }
}

impl RangeQueue {
    fn advance_to(&mut self, index: usize) -> Option<&mut QueuedRange> {
        for passed in self.ranges.get_mut(self.current..index)? {
            passed.state = RangeState::Closed;
        }
        self.current = index;
        self.ranges.get_mut(index)
    }

    /// Fetches the current range and the next ones, unless the current one is large.
    async fn fill(&mut self, client: &Client) {
        if Instant::now() < self.paused_until {
            return;
        }
        if Instant::now() < self.throttled_until {
            tokio::time::sleep_until(self.throttled_until).await;
        }
        let started = Instant::now();
        let fetches = self.next_fetches(client).unwrap_or_default();
        let config = &client.inner.config;
        let limit = TIMEOUT
            .min(config.request_timeout)
            .min(config.retry_deadline / 4);
        let sent = fetches
            .iter()
            .map(|(address, fetch)| tokio::time::timeout(limit, self.send(client, address, fetch)));
        let (responses, mut estimates) = (join_all(sent).await, Vec::new());
        self.pause = match responses.iter().all(|sent| matches!(sent, Ok(Ok(_)))) {
            true => Duration::ZERO,
            false => self.pause.max(started.elapsed()) * 2,
        };
        self.paused_until = Instant::now() + self.pause;
        for (fetch, responses) in fetches.values().zip(responses) {
            let Ok(Ok(responses)) = responses else {
                continue;
            };
            for ((index, leader), response) in fetch.ranges.iter().zip(responses) {
                let Some(range) = self.ranges.get_mut(*index) else {
                    continue;
                };
                match response {
                    Ok(response) => {
                        self.throttled_until = self
                            .throttled_until
                            .max(Instant::now() + response.throttle.min(limit));
                        estimates.extend(range.receive(
                            response,
                            leader,
                            *index == self.current,
                            self.options,
                        ));
                    }
                    // The first reader that meets this error looks up all new leaders.
                    Err(error) if error.wants_refresh() => {}
                    Err(_) => range.state = RangeState::Closed,
                }
            }
        }
        self.estimate = estimates
            .into_iter()
            .reduce(SizeEstimate::merge)
            .or(self.estimate);
    }

    /// Divides the free part of the buffer among the leaders of the next ranges.
    fn next_fetches(&self, client: &Client) -> Option<BTreeMap<Arc<str>, SharedFetch>> {
        let leader_of =
            |range: &QueuedRange| client.cached_leader(&range.place.topic, range.place.partition);
        let first = leader_of(self.ranges.get(self.current)?)?.address;
        let next = self
            .ranges
            .iter()
            .enumerate()
            .skip(self.current)
            .take(MAX_RANGES);
        let held = next.clone().map(|(_, range)| match range.state {
            RangeState::Held(_, bytes) => bytes,
            RangeState::Waiting | RangeState::Closed => 0,
        });
        // The other half is for the responses, from which the batches are copied.
        let buffer = (self.options.buffer_bytes / 2).min(client.inner.config.fetch_max_bytes);
        let free = buffer
            .saturating_sub(held.sum())
            .min(client.inner.pool.fetch_bytes(&first));
        let (mut fetches, mut total) = (BTreeMap::<_, SharedFetch>::new(), 0);
        for (index, range) in next.filter(|(_, range)| matches!(range.state, RangeState::Waiting)) {
            // Each leader sends one batch of any size, so the others are asked once sizes are known.
            let leader = leader_of(range)
                .filter(|leader| self.estimate.is_some() || leader.address == first);
            let (Some(leader), (bytes, _)) = (leader, self.sizes(range)) else {
                continue;
            };
            if bytes > free - total {
                break;
            }
            total += bytes;
            let fetch = fetches.entry(Arc::clone(&leader.address)).or_default();
            fetch.bytes += bytes;
            fetch.ranges.push((index, leader));
        }
        for fetch in fetches.values_mut() {
            fetch.bytes = fetch.bytes.saturating_mul(free) / total.max(1);
        }
        Some(fetches)
    }

    /// Returns the bytes that a range probably has, and those to ask for.
    fn sizes(&self, range: &QueuedRange) -> (usize, usize) {
        let estimate = range
            .estimate
            .or(self.estimate)
            .unwrap_or(SizeEstimate::GUESS);
        let (likely, asked) = estimate.for_range(
            range.place.position..range.place.end,
            self.options.range_bytes,
        );
        (likely.max(range.min_bytes / 2), asked.max(range.min_bytes))
    }

    async fn send(
        &self,
        client: &Client,
        address: &Arc<str>,
        fetch: &SharedFetch,
    ) -> Result<Vec<Result<PartitionResponse>>> {
        let asked = fetch.ranges.iter().filter_map(|(index, leader)| {
            let range = self.ranges.get(*index)?;
            let params = FetchParams {
                topic: &range.place.topic,
                partition: range.place.partition,
                position: range.place.position,
                isolation: self.options.isolation,
                max_wait: Duration::ZERO,
                max_bytes: fetch.bytes,
                partition_max_bytes: self.sizes(range).1.min(fetch.bytes),
            };
            Some((params, leader))
        });
        let (asked, pool) = (Vec::from_iter(asked), &client.inner.pool);
        let connection = pool.lease(address).await?;
        let responses =
            fetch::ask_all(&connection, &asked, client.inner.config.request_timeout).await;
        pool.give_back(connection);
        responses
    }
}
