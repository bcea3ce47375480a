//! Follows one source broker with a single fetch for all partitions it leads. The next fetch is in flight
//! while the previous batches are appended.
//!
//! ```text
//!   inbox ─► copies ─► ask the leader ──► take whole batches ─► deliver ─┐ while the leader is asked again
//!               ▲                                                        ▼
//!               └──────── failed: the position is the target's log end ◄─┘
//!   leaving (stopped, gone, recalled) ─► returned, once none of its batches is in flight
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::causes::in_full;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::{
    Client, ErrorKind, FetchLimits, FetchPosition, FetchedPartition, IsolationLevel, LeaderFetch,
};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::board::{Board, State};
use crate::budget::Budget;
use crate::config::Start;
use crate::copy::{Copy, Found, Id, Leave};
use crate::deliver::{Delivered, Delivery, deliver};
use crate::erased::AnyTarget;
use crate::error::Halt;
use crate::hand::Hand;
use crate::pace::Pace;

/// The time that a leader may delay an empty response.
const MAX_WAIT: Duration = Duration::from_millis(500);
/// Backoff before a retry.
pub(crate) const PAUSE: Duration = Duration::from_secs(1);
/// Maximum backoff, for failures that need an operator.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Largest batch that is copied, in bytes. The client's own bound must not be below it.
pub const LARGEST_BATCH: usize = 100 << 20;

/// The state that followers share with their mirror.
pub(crate) struct Common {
    pub(crate) client: Client,
    pub(crate) target: Box<dyn AnyTarget>,
    pub(crate) board: Arc<Board>,
    /// Notified when leaders or topics need a refresh.
    pub(crate) refresh: Notify,
    /// Copies that have left their followers.
    pub(crate) returned: Hand,
    /// True if copies follow the source's log start offset.
    pub(crate) follow_log_start: bool,
    /// The start position of new copies.
    pub(crate) start: Start,
    /// The read rate limit.
    pub(crate) budget: Budget,
}

/// The partitions that one broker leads.
pub(crate) struct Follower {
    common: Arc<Common>,
    node_id: i32,
    inbox: Arc<Hand>,
    copies: BTreeMap<Id, Copy>,
    /// The copy to list first in the next fetch, which gives it priority in the response.
    first: Option<Id>,
    pace: Pace,
    /// The last leader failure that was logged.
    failing: Option<String>,
    /// The current backoff.
    pause: Duration,
}

/// A fetch response, with each copy's position at the time of the request.
struct Answer {
    asked: HashMap<Id, i64>,
    fetched: Vec<FetchedPartition>,
}

/// The event that ended a wait for the leader.
enum Heard {
    Answer(broker_client::Result<Answer>),
    /// The inbox needs attention first.
    Rung,
    /// There is nothing to fetch.
    Nothing,
    Stop,
}

impl Follower {
    pub(crate) fn new(common: &Arc<Common>, node_id: i32, inbox: &Arc<Hand>) -> Self {
        Self {
            common: Arc::clone(common),
            node_id,
            inbox: Arc::clone(inbox),
            copies: BTreeMap::new(),
            first: None,
            pace: Pace::default(),
            failing: None,
            pause: PAUSE,
        }
    }

    /// Copies the partitions from the inbox until `stop`, then completes in-flight appends.
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            self.exchange(&[]);
            let connected = tokio::select! {
                () = stop.cancelled() => break,
                () = self.inbox.rung() => continue,
                connected = self.common.client.fetch_from(self.node_id), if !self.copies.is_empty() => connected,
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
                () = self.inbox.rung() => self.exchange(&[]),
            }
        }
    }

    /// Accepts new copies, and returns leaving ones that have no delivery `in_flight`.
    fn exchange(&mut self, in_flight: &[Delivery]) {
        for copy in self.inbox.take() {
            self.copies.insert(copy.id(), copy);
        }
        let busy: BTreeSet<&Id> = in_flight.iter().map(|delivery| &delivery.id).collect();
        let leaving = |id: &Id, copy: &mut Copy| copy.is_leaving() && !busy.contains(id);
        for (_, copy) in self.copies.extract_if(.., leaving) {
            self.common.returned.give(copy);
        }
    }

    /// Copies over one connection, until it fails, nothing is left to copy, or `stop`.
    async fn follow(&mut self, leader: &LeaderFetch, stop: &CancellationToken) {
        let mut deliveries = Vec::new();
        loop {
            self.exchange(&deliveries);
            // A long wait for the budget must not delay recording completed appends.
            let questions = if deliveries.is_empty() || self.common.budget.is_paid() {
                self.questions()
            } else {
                Vec::new()
            };
            let common = &self.common;
            let max_bytes = common.budget.answer_bytes(self.pace.answer_bytes());
            let ask = ask(common, leader, questions, max_bytes, &self.inbox, stop);
            let deliveries_now = std::mem::take(&mut deliveries);
            let deliver = async {
                let begin = Instant::now();
                let delivered = deliver(common.target.keeps_offsets(), deliveries_now).await;
                (delivered, begin.elapsed())
            };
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
                Heard::Answer(Ok(answer)) => {
                    self.leader_answers();
                    for fetched in answer.fetched {
                        deliveries.extend(self.take(&answer.asked, &fetched).await);
                    }
                    if let Some(served) = deliveries.first() {
                        self.first = self.next_after(&served.id);
                    }
                }
                Heard::Answer(Err(error)) => return self.leader_failed(&error),
                // The in-flight deliveries are complete.
                Heard::Stop => return,
                Heard::Nothing if self.copies.is_empty() => return,
                Heard::Nothing if !any => self.wait_for_something(stop).await,
                Heard::Nothing | Heard::Rung => {}
            }
        }
    }

    /// Waits while all copies are backing off.
    async fn wait_for_something(&self, stop: &CancellationToken) {
        let waits = self.copies.values().filter_map(|copy| copy.resume_at);
        let end = waits.min().unwrap_or_else(|| Instant::now() + PAUSE);
        tokio::select! {
            () = stop.cancelled() => {}
            () = tokio::time::sleep_until(end) => {}
            () = self.inbox.rung() => {}
        }
    }

    /// Returns the next copy in rotation; `None` means the first. The first partition of a fetch may fill the
    /// response, leaving nothing for partitions with a large next batch.
    fn next_after(&self, id: &Id) -> Option<Id> {
        let later_ids = (Bound::Excluded(id.clone()), Bound::Unbounded);
        self.copies
            .range(later_ids)
            .map(|(id, _)| id.clone())
            .next()
    }

    fn questions(&self) -> Vec<FetchPosition> {
        let from = |first: &Id| self.copies.range(first..);
        let begin = self.first.as_ref().map(from).into_iter().flatten();
        let from_first = begin.chain(&self.copies).take(self.copies.len());
        let going = from_first.filter(|(_, copy)| copy.is_going());
        going.map(|(_, copy)| copy.question()).collect()
    }

    /// Returns the delivery for a partition's response, if any.
    async fn take(
        &mut self,
        asked: &HashMap<Id, i64>,
        fetched: &FetchedPartition,
    ) -> Option<Delivery> {
        let id = (fetched.topic.clone(), fetched.partition);
        let copy = self.copies.get_mut(&id)?;
        // A refused delivery has reset the position meanwhile.
        if asked.get(&id) != Some(&copy.position) || !copy.is_going() {
            return None;
        }
        match fetched.error {
            None => copy
                .place
                .note(|status| status.answered_at = Some(Instant::now())),
            Some(ErrorCode::OffsetOutOfRange) => {
                copy.leaves = Some(Leave::Lost);
                return None;
            }
            Some(code) => {
                copy.halt(&Halt::Unclear(format!("the source returned {code}")), PAUSE);
                self.common.refresh.notify_one();
                return None;
            }
        }
        let (from, begins) = (copy.position, copy.written_epoch.is_none());
        let found = copy.take(fetched, LARGEST_BATCH);
        copy.resume_at = None;
        copy.place
            .note(|status| status.source_end_offset = fetched.readable_end);
        let batches = match found {
            Found::Batches(batches) => batches,
            Found::Nothing | Found::MoreRoom => {
                if matches!(found, Found::Nothing) {
                    copy.place.turn(State::Following);
                }
                self.follow_log_start(&id, fetched.log_start_offset).await;
                return None;
            }
            Found::Wrong(halt) => {
                copy.halt(&halt, PAUSE);
                return None;
            }
        };
        let (to, skips) = (Arc::clone(&copy.to), std::mem::take(&mut copy.skips));
        if !begins {
            self.follow_log_start(&id, fetched.log_start_offset).await;
        }
        Some(Delivery {
            id,
            to,
            from,
            begins,
            skips,
            batches,
        })
    }

    /// Advances the copy's log start to the source's, if configured.
    async fn follow_log_start(&mut self, id: &Id, start: i64) {
        let Some(copy) = self.copies.get_mut(id) else {
            return;
        };
        if !self.common.follow_log_start || start <= copy.log_start {
            return;
        }
        match copy.to.advance_log_start(start).await {
            Ok(()) => copy.log_start = start,
            Err(error) if error.is_retriable() => {
                debug!(topic = %copy.topic, partition = copy.partition, %error, "cannot advance the log start offset");
            }
            Err(error) => copy.halt(&Halt::Target(error), PAUSE),
        }
    }

    /// Records the result of a delivery.
    fn delivered(&mut self, delivered: Delivered) {
        let Some(copy) = self.copies.get_mut(&delivered.id) else {
            return;
        };
        let Delivered {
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
                copy.failures = 0;
                copy.place.note(|status| status.log_end_offset = log_end);
                copy.place.turn(State::Following);
                return;
            }
            Err(failed) => failed,
        };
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
        // Every retry delays the other partitions, so back off.
        let pause = PAUSE * (1 << copy.failures.min(4));
        copy.failures += 1;
        copy.halt(&failed.halt, pause);
        if failed.halt.is_gone() {
            copy.leaves = Some(Leave::Gone);
        } else if !is_known {
            // Never append from an unknown position: a gap would be mistaken for compaction at the source.
            copy.leaves = Some(Leave::Lost);
        }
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
            PAUSE
        } else {
            (self.pause * 2).min(LONGEST_PAUSE)
        };
        for copy in self.copies.values().filter(|copy| !copy.is_leaving()) {
            let reason = reason.clone();
            copy.place.turn_quietly(State::Retrying { reason });
        }
        self.failing = Some(reason);
        self.common.refresh.notify_one();
    }

    fn leader_answers(&mut self) {
        self.pause = PAUSE;
        if self.failing.take().is_some() {
            info!(node_id = self.node_id, "the source is responding again");
        }
    }
}

/// Fetches as soon as the budget allows.
async fn fetch(
    common: &Common,
    leader: &LeaderFetch,
    positions: &[FetchPosition],
    limits: FetchLimits,
) -> broker_client::Result<Vec<FetchedPartition>> {
    common.budget.paid().await;
    let fetched = leader.fetch(positions, limits).await?;
    let bytes = fetched.iter().map(|partition| partition.records.len());
    common.budget.spend(bytes.sum());
    Ok(fetched)
}

/// Fetches from the leader. An inbox notification cancels the fetch and discards its response.
async fn ask(
    common: &Common,
    leader: &LeaderFetch,
    positions: Vec<FetchPosition>,
    max_bytes: usize,
    inbox: &Hand,
    stop: &CancellationToken,
) -> Heard {
    if positions.is_empty() {
        return Heard::Nothing;
    }
    let limits = FetchLimits {
        max_bytes,
        min_bytes: 1,
        max_wait: MAX_WAIT,
        isolation: if common.target.keeps_offsets() {
            IsolationLevel::ReadUncommitted
        } else {
            IsolationLevel::ReadCommitted
        },
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => Heard::Stop,
        fetched = fetch(common, leader, &positions, limits) => {
            let asked = positions.into_iter();
            let asked = asked.map(|position| ((position.topic, position.partition), position.offset));
            Heard::Answer(fetched.map(|fetched| Answer { asked: asked.collect(), fetched }))
        }
        () = inbox.rung() => Heard::Rung,
    }
}
