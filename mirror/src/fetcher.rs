//! Fetches from one source broker, with one request for all partitions it leads. The next fetch is in flight
//! while the previous batches are appended.
//!
//! ```text
//!   inbox ─► copies ─► ask the leader ──► take whole batches ─► deliver ─┐ while the leader is asked again
//!               ▲                                                        ▼
//!               └──────── failed: the position is the target's log end ◄─┘
//!   leaving (stopped, gone, recalled) ─► returned, once none of its batches is in flight
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicId;
use broker_client::protocol::messages::{FetchRequest, FetchResponse};
use broker_client::{ErrorKind, FetchLimits, FetchedPartition, LeaderFetch};
use broker_common::causes::in_full;
use broker_follow::{Answer, Key, Lane, Sink, Slot, record_bytes};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::context::MirrorContext;
use crate::deliver::{Delivery, DeliveryResult, deliver};
use crate::error::PartitionError;
use crate::fetch_size::FetchPacing;
use crate::key_comparison::KeyComparison;
use crate::mailbox::Mailbox;
use crate::partition::{FetchedData, MirroredPartition, ReleaseReason};
use crate::recreation;
use crate::status::State;
use crate::tombstones::TombstoneWatch;

/// The time that a leader may delay an empty response.
const MAX_WAIT: Duration = Duration::from_millis(500);
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// The first and the longest pause of a copy whose delivery failed. Every retry delays the other partitions.
const BACKOFF: (Duration, Duration) = (RETRY_BACKOFF, Duration::from_secs(16));
/// Maximum backoff, for failures that need an operator.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Largest batch that is copied, in bytes. The client's own bound must not be below it.
pub const LARGEST_BATCH: usize = 100 << 20;

/// The partitions that one broker leads.
pub(crate) struct SourceFetcher {
    context: Arc<MirrorContext>,
    node_id: i32,
    inbox: Arc<Mailbox>,
    copies: Lane<MirroredPartition>,
    pace: FetchPacing,
    /// The last leader failure that was logged.
    failing: Option<String>,
    /// The current backoff.
    pause: Duration,
}

/// The event that ended a wait for the leader.
enum FetchEvent {
    Answer(broker_client::Result<FetchResponse>),
    /// The inbox needs attention first.
    Notified,
    /// There is nothing to fetch.
    Nothing,
    Stop,
}

impl SourceFetcher {
    pub(crate) fn new(context: &Arc<MirrorContext>, node_id: i32, inbox: &Arc<Mailbox>) -> Self {
        Self {
            context: Arc::clone(context),
            node_id,
            inbox: Arc::clone(inbox),
            copies: Lane::new(false),
            pace: FetchPacing::default(),
            failing: None,
            pause: RETRY_BACKOFF,
        }
    }

    /// Copies the partitions from the inbox until `stop`, then completes in-flight appends.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.exchange(&[]);
            let connected = tokio::select! {
                () = stop.cancelled() => break,
                () = self.inbox.notified() => continue,
                connected = self.context.client.fetch_from(self.node_id), if !self.copies.is_empty() => connected,
            };
            match connected {
                Ok(leader) => self.follow(&leader, &stop).await,
                Err(error) => self.leader_failed(&error),
            }
            if self.failing.is_some() {
                self.pause(&stop).await;
            }
        }
    }

    /// Backs off before retrying the leader, while still accepting and returning copies.
    async fn pause(&mut self, stop: &CancellationToken) {
        let end = Instant::now() + self.pause;
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep_until(end) => return,
                () = self.inbox.notified() => self.exchange(&[]),
            }
        }
    }

    /// Accepts new copies, and returns leaving ones that have no delivery `in_flight`.
    fn exchange(&mut self, in_flight: &[Delivery]) {
        for copy in self.inbox.take() {
            self.copies.insert(copy);
        }
        let busy: BTreeSet<Key> = in_flight.iter().map(|delivery| delivery.id).collect();
        let leaving = |copy: &MirroredPartition| copy.is_leaving() && !busy.contains(&copy.key());
        for copy in self.copies.remove(leaving) {
            self.context.returned.give(copy);
        }
    }

    /// Copies over one connection, until it fails, nothing is left to copy, or `stop`.
    async fn follow(&mut self, leader: &LeaderFetch, stop: &CancellationToken) {
        let mut deliveries = Vec::new();
        loop {
            self.exchange(&deliveries);
            // A long wait for the rate limit must not delay recording completed appends.
            let asks = deliveries.is_empty() || self.context.rate_limit.is_paid();
            self.pace.useful_bytes = leader.useful_bytes();
            let mut request = asks.then(|| self.request(deliveries.len())).flatten();
            let is_by_name = request
                .as_mut()
                .is_some_and(|request| self.name_topics(leader, request));
            let context = &self.context;
            let ask = ask(context, (leader, is_by_name), request, &self.inbox, stop);
            let deliveries_now = std::mem::take(&mut deliveries);
            let deliver = async {
                let begin = Instant::now();
                let delivered = deliver(context.target.keeps_offsets(), deliveries_now).await;
                (delivered, begin.elapsed())
            };
            let asked_at = Instant::now();
            let (heard, (delivered, took)) = tokio::join!(ask, deliver);
            let any = !delivered.is_empty();
            let bytes: u64 = delivered.iter().map(|delivered| delivered.bytes).sum();
            if any {
                self.pace.note(bytes, took);
            }
            for delivered in delivered {
                self.delivered(delivered);
            }
            match heard {
                FetchEvent::Answer(Ok(response)) => {
                    self.leader_answers();
                    if is_by_name {
                        recreation::check(&self.context, &mut self.copies, &response).await;
                    }
                    // The client has turned a refusal into an error.
                    self.copies.receive(response);
                    while let Some((slot, answer)) = self.copies.next_answer() {
                        deliveries.extend(take(&self.context, slot, answer, asked_at).await);
                    }
                }
                FetchEvent::Answer(Err(error)) => return self.leader_failed(&error),
                // The in-flight deliveries are complete.
                FetchEvent::Stop => return,
                FetchEvent::Nothing if self.copies.is_empty() => return,
                FetchEvent::Nothing if !any => self.next_event(stop).await,
                FetchEvent::Nothing | FetchEvent::Notified => {}
            }
        }
    }

    /// Waits while all copies are backing off.
    async fn next_event(&self, stop: &CancellationToken) {
        let end = self
            .copies
            .resumes_at()
            .unwrap_or_else(|| Instant::now() + RETRY_BACKOFF);
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep_until(end) => {}
            () = self.inbox.notified() => {}
        }
    }

    /// `busy` is the number of partitions that had records in the last response.
    fn request(&mut self, busy: usize) -> Option<FetchRequest> {
        let limits = FetchLimits {
            max_bytes: self
                .context
                .rate_limit
                .answer_bytes(self.pace.answer_bytes()),
            min_bytes: 1,
            max_wait: MAX_WAIT,
            isolation: self.context.isolation(),
        };
        let share = i32::try_from(self.pace.partition_bytes(busy)).unwrap_or(i32::MAX);
        let mut request = self.copies.request(limits.into(), Instant::now())?;
        for asked in request
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            asked.partition_max_bytes = asked.partition_max_bytes.max(share);
        }
        Some(request)
    }

    /// Adds the topics' names to a request and returns true, unless the leader knows them all by id.
    fn name_topics(&mut self, leader: &LeaderFetch, request: &mut FetchRequest) -> bool {
        if leader.takes_topic_ids()
            && !request
                .topics
                .iter()
                .any(|topic| TopicId(topic.topic_id).is_derived())
        {
            return false;
        }
        for topic in &mut request.topics {
            let key = topic
                .partitions
                .first()
                .map(|first| (topic.topic_id, first.partition));
            if let Some(slot) = key.and_then(|key| self.copies.slot(key)) {
                topic.topic = slot.sink.topic.to_byte_string();
            }
        }
        true
    }

    /// Records the result of a delivery.
    fn delivered(&mut self, delivered: DeliveryResult) {
        let Some(slot) = self.copies.slot(delivered.id) else {
            return;
        };
        let copy = &mut slot.sink;
        let DeliveryResult {
            from,
            bytes,
            offsets,
            timestamp_ms,
            log_start,
            outcome,
            ..
        } = delivered;
        copy.place.note(|status| {
            status.copied_bytes += bytes;
            status.copied_offsets += offsets;
            status.copied_timestamp_ms = timestamp_ms.or(status.copied_timestamp_ms);
        });
        copy.log_start = log_start.unwrap_or(copy.log_start);
        let failed = match outcome {
            Ok(log_end) => {
                copy.place.note(|status| status.log_end_offset = log_end);
                copy.place.set_state(State::Following);
                return slot.succeeded();
            }
            Err(failed) => failed,
        };
        // The lost batches may have held new tombstones.
        copy.tombstones = TombstoneWatch::default();
        let is_known = failed.now.is_some();
        if let Some(now) = failed.now {
            // An empty copy keeps its intended start offset.
            copy.position = match now.leader_epoch {
                Some(_) => now.log_end_offset,
                None => now.log_end_offset.max(from),
            };
            copy.written_epoch = now.leader_epoch;
            let end = copy.position;
            copy.place.note(|status| status.log_end_offset = end);
        }
        copy.halt(&failed.halt);
        if failed.halt.is_gone() {
            copy.leaves = Some(ReleaseReason::Gone);
        } else if !is_known {
            // Never append from an unknown position: a gap would be mistaken for compaction at the source.
            copy.leaves = Some(ReleaseReason::Lost);
        }
        slot.back_off(BACKOFF);
    }

    /// Handles a failed connection to the leader.
    fn leader_failed(&mut self, error: &broker_client::Error) {
        let (node_id, reason) = (self.node_id, in_full(error));
        if self.failing.as_ref() != Some(&reason) {
            if error.kind() == ErrorKind::Retriable {
                info!(node_id, reason, "the source does not respond, retrying");
            } else {
                warn!(
                    node_id,
                    reason,
                    remedy = error.remedy(),
                    "the source refuses to serve its partitions"
                );
            }
        }
        self.pause = if error.kind() == ErrorKind::Retriable {
            RETRY_BACKOFF
        } else {
            (self.pause * 2).min(MAX_BACKOFF)
        };
        let copies = self.copies.slots().map(|slot| &slot.sink);
        for copy in copies.filter(|copy| !copy.is_leaving()) {
            let reason = reason.clone();
            copy.place.set_state_quietly(State::Retrying { reason });
        }
        self.failing = Some(reason);
        self.context.refresh.notify_one();
    }

    fn leader_answers(&mut self) {
        self.pause = RETRY_BACKOFF;
        if self.failing.take().is_some() {
            info!(node_id = self.node_id, "the source is responding again");
        }
    }
}

/// Returns the delivery for a partition's answer, if any.
async fn take(
    context: &Arc<MirrorContext>,
    slot: &mut Slot<MirroredPartition>,
    answer: Answer,
    asked_at: Instant,
) -> Option<Delivery> {
    let copy = &mut slot.sink;
    let fetched = match answer {
        Answer::Batches(data) => {
            FetchedPartition::new(copy.topic.clone(), *data, context.isolation())
        }
        Answer::OutOfRange(_) | Answer::Diverged(_) => {
            copy.leaves = Some(ReleaseReason::Lost);
            return None;
        }
        Answer::Failed(code) => {
            halt(
                slot,
                &PartitionError::Unclear(format!("the source returned {code}")),
            );
            context.refresh.notify_one();
            return None;
        }
    };
    let (from, begins) = (copy.position, copy.written_epoch.is_none());
    copy.answered_at = Instant::now();
    let found = copy.take(&fetched, LARGEST_BATCH);
    if begins || copy.position >= fetched.readable_end {
        // The answer may have waited for days, behind a delivery to a target that was down.
        copy.tombstones.note_complete(asked_at);
    }
    copy.place.note(|status| {
        status.answered_at = Some(copy.answered_at);
        status.source_end_offset = fetched.readable_end;
    });
    let delivery = match found {
        FetchedData::Batches(batches) => Some(Delivery {
            id: copy.key(),
            to: Arc::clone(&copy.to),
            from,
            begins,
            skips: std::mem::take(&mut copy.skips),
            batches,
        }),
        FetchedData::Nothing => {
            copy.place.set_state(State::Following);
            None
        }
        FetchedData::MoreRoom => None,
        FetchedData::Holes => {
            let comparison = KeyComparison::new(context, copy);
            copy.tombstones.compare(comparison.run());
            None
        }
        FetchedData::Wrong(wrong) => {
            halt(slot, &wrong);
            return None;
        }
    };
    if !(begins && delivery.is_some()) {
        follow_log_start(context, slot, fetched.log_start_offset).await;
    }
    delivery
}

/// Advances the copy's log start to the source's, unless it has its own retention.
async fn follow_log_start(context: &MirrorContext, slot: &mut Slot<MirroredPartition>, start: i64) {
    let copy = &mut slot.sink;
    if start <= copy.log_start {
        return;
    }
    let retained = context.board.retained_following(&copy.topic);
    if !retained.unwrap_or(context.follow_log_start) {
        return;
    }
    match copy.to.advance_log_start(start).await {
        Ok(()) => copy.log_start = start,
        Err(error) if error.is_retriable() => {
            debug!(topic = %copy.topic, partition = copy.partition, %error, "cannot advance the log start offset");
        }
        Err(error) => halt(slot, &PartitionError::Target(error)),
    }
}

pub(crate) fn halt(slot: &mut Slot<MirroredPartition>, halt: &PartitionError) {
    slot.sink.halt(halt);
    slot.pause(RETRY_BACKOFF);
}

/// Fetches as soon as the rate limit allows. An inbox notification cancels the fetch and discards its response.
async fn ask(
    context: &MirrorContext,
    (leader, is_by_name): (&LeaderFetch, bool),
    request: Option<FetchRequest>,
    inbox: &Mailbox,
    stop: &CancellationToken,
) -> FetchEvent {
    let Some(request) = request else {
        return FetchEvent::Nothing;
    };
    let fetch = async {
        context.rate_limit.paid().await;
        let response = match is_by_name {
            true => leader.send_by_name(request).await?,
            false => leader.send(request).await?,
        };
        context.rate_limit.spend(record_bytes(&response));
        Ok(response)
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => FetchEvent::Stop,
        fetched = fetch => FetchEvent::Answer(fetched),
        () = inbox.notified() => FetchEvent::Notified,
    }
}
