//! Follows one leader's partitions into sinks. Mirrors and a cluster's followers both use it.
//!
//! ```text
//!  Sink::wanted ─► Lane::request ─► the caller's connection ─► Lane::receive ─► Lane::next_answer ─► the sink
//! ```
//! The crate does no I/O, so the caller decides whether a fetch overlaps with its writes. Only a [`Sink`] knows its
//! position, and the [`Lane`] asks for it before each request. A fetch session (`session`) therefore never stands for a
//! position that the sink has left.

mod session;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use broker_protocol::{
    ErrorCode,
    messages::{
        FetchRequest, FetchResponse,
        fetch::{EpochEndOffset, FetchPartition, FetchTopic, ForgottenTopic, PartitionData},
    },
};
use tokio::time::Instant;
use uuid::Uuid;

use crate::session::Session;

/// The number of partitions whose request always fits into 64 KiB. A logferry broker reads such a request without its
/// request memory, which the producers that wait for a follower may hold.
pub const SMALL_LANE: usize = 800;

/// A topic id and a partition index.
pub type Key = (Uuid, i32);

/// The destination of one partition's batches.
pub trait Sink {
    /// Returns the leader's partition.
    fn key(&self) -> Key;

    /// Returns the position, leader epoch and size of the next fetch, or `None` if the sink takes nothing now.
    fn wanted(&self) -> Option<FetchPartition>;
}

/// The leader's answer for one partition.
#[derive(Debug, PartialEq)]
pub enum Answer {
    /// The batches from the position on, perhaps none, and the leader's offsets.
    Batches(Box<PartitionData>),
    /// The sink has records that the leader lacks. The value is the end of their last common epoch.
    Diverged(EpochEndOffset),
    /// The position is outside the leader's log. The value is that log's start, or -1.
    OutOfRange(i64),
    /// Any other error.
    Failed(ErrorCode),
}

impl From<PartitionData> for Answer {
    fn from(data: PartitionData) -> Self {
        match ErrorCode::from_i16(data.error_code).into_result() {
            Err(ErrorCode::OffsetOutOfRange) => Self::OutOfRange(data.log_start_offset),
            Err(code) => Self::Failed(code),
            Ok(()) if data.diverging_epoch.epoch >= 0 => Self::Diverged(data.diverging_epoch),
            Ok(()) => Self::Batches(Box::new(data)),
        }
    }
}

/// Returns the size of all batches in a response, for a rate limit.
#[must_use]
pub fn record_bytes(response: &FetchResponse) -> usize {
    let partitions = response
        .responses
        .iter()
        .flat_map(|topic| &topic.partitions);
    partitions
        .filter_map(|data| Some(data.records.as_ref()?.len()))
        .sum()
}

/// One partition of a lane.
#[derive(Debug)]
pub struct Slot<S> {
    /// The partition's sink.
    pub sink: S,
    /// The terms of the last fetch; `None` if that left the partition out.
    sent: Option<FetchPartition>,
    /// The number of the last request at which the position had moved, and that position.
    moved: (u64, i64),
    resume_at: Option<Instant>,
    failures: u32,
}

impl<S> Slot<S> {
    /// Leaves the partition out of the fetches for this long.
    pub fn pause(&mut self, length: Duration) {
        self.resume_at = Some(Instant::now() + length);
    }

    /// Pauses for `first`, doubled for each earlier failure in a row up to `longest`. Returns the length.
    pub fn back_off(&mut self, (first, longest): (Duration, Duration)) -> Duration {
        let length = longest.min(first.saturating_mul(2_u32.saturating_pow(self.failures)));
        self.failures = self.failures.saturating_add(1);
        self.pause(length);
        length
    }

    /// Ends a row of failures.
    pub fn succeeded(&mut self) {
        self.failures = 0;
    }
}

/// The partitions that one connection fetches from their leader.
#[derive(Debug)]
pub struct Lane<S> {
    slots: BTreeMap<Key, Slot<S>>,
    session: Session,
    /// The number of requests so far.
    requests: u64,
    /// The rest of the last response.
    answers: std::vec::IntoIter<(Key, PartitionData)>,
}

impl<S: Sink> Lane<S> {
    /// Creates an empty lane. With `session`, requests name only the partitions that changed, if the leader agrees.
    #[must_use]
    pub fn new(session: bool) -> Self {
        Self {
            slots: BTreeMap::new(),
            session: Session::new(session),
            requests: 0,
            answers: Vec::new().into_iter(),
        }
    }

    /// Adds a partition, or replaces its sink.
    pub fn insert(&mut self, sink: S) {
        self.session.restart();
        let slot = Slot {
            sink,
            sent: None,
            moved: (0, -1),
            resume_at: None,
            failures: 0,
        };
        self.slots.insert(slot.sink.key(), slot);
    }

    /// Removes and returns the sinks for which `leaves` is true.
    pub fn remove(&mut self, mut leaves: impl FnMut(&S) -> bool) -> Vec<S> {
        let left = self.slots.extract_if(.., |_, slot| leaves(&slot.sink));
        let left: Vec<S> = left.map(|(_, slot)| slot.sink).collect();
        if !left.is_empty() {
            self.session.restart();
        }
        left
    }

    /// Returns true if the lane has no partition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns one partition.
    pub fn slot(&mut self, key: Key) -> Option<&mut Slot<S>> {
        self.slots.get_mut(&key)
    }

    /// Returns all partitions.
    pub fn slots(&mut self) -> impl Iterator<Item = &mut Slot<S>> {
        self.slots.values_mut()
    }

    /// Returns the time at which the first pause ends.
    #[must_use]
    pub fn resumes_at(&self) -> Option<Instant> {
        self.slots.values().filter_map(|slot| slot.resume_at).min()
    }

    /// Adds the partitions that are due at `now`, and the session, to a request. Returns `None` if none is due. The
    /// caller may drop the request or its response, but takes every answer of a response that it passes on.
    pub fn request(&mut self, mut request: FetchRequest, now: Instant) -> Option<FetchRequest> {
        let is_full = self.session.begin(&mut request);
        self.requests += 1;
        let (mut named, mut any) = (Vec::new(), false);
        for (&(topic_id, partition), slot) in &mut self.slots {
            let resumes = slot.resume_at.take_if(|end| *end <= now).is_some();
            let wanted = slot.sink.wanted().filter(|_| slot.resume_at.is_none());
            match &wanted {
                // A pause may have cost the sink an answer, which the leader repeats for a named partition.
                Some(terms) if is_full || resumes || wanted != slot.sent => {
                    if slot.moved.1 != terms.fetch_offset {
                        slot.moved = (self.requests, terms.fetch_offset);
                    }
                    named.push((slot.moved.0, topic_id, terms.clone()));
                }
                None if !is_full && slot.sent.is_some() => {
                    request.forgotten_topics_data.push(ForgottenTopic {
                        topic_id,
                        partitions: vec![partition],
                        ..ForgottenTopic::default()
                    });
                }
                Some(_) | None => {}
            }
            any |= wanted.is_some();
            slot.sent = wanted;
        }
        // The first partitions may fill the response, and only the very first may exceed its size limit. So the one that
        // has stood still for longest comes first. Within a session, the leader keeps this order.
        named.sort_by_key(|(moved, ..)| *moved);
        let topics = named.chunk_by(|one, next| one.1 == next.1);
        request.topics.extend(topics.filter_map(|named| {
            Some(FetchTopic {
                topic_id: named.first()?.1,
                partitions: named.iter().map(|(.., terms)| terms.clone()).collect(),
                ..FetchTopic::default()
            })
        }));
        any.then_some(request)
    }

    /// Takes the response to the last request. Returns the error code if the leader refused the request. The end of a
    /// session is no refusal: the next request names all partitions again.
    pub fn receive(&mut self, response: FetchResponse) -> Option<ErrorCode> {
        let refusal = self.session.end(&response);
        let topics = response.responses.into_iter();
        let answers = topics.flat_map(|topic| {
            let partitions = topic.partitions.into_iter();
            partitions.map(move |data| ((topic.topic_id, data.partition_index), data))
        });
        self.answers = answers.collect::<Vec<_>>().into_iter();
        refusal
    }

    /// Returns the next partition of the response. Skips those that have moved, paused or left since the request.
    pub fn next_answer(&mut self) -> Option<(&mut Slot<S>, Answer)> {
        let offset = |terms: &FetchPartition| terms.fetch_offset;
        let (key, data) = self.answers.find(|(key, _)| {
            self.slots.get(key).is_some_and(|slot| {
                let asked = slot.sent.as_ref().map(offset);
                let stays = asked == slot.sink.wanted().as_ref().map(offset);
                asked.is_some() && stays && slot.resume_at.is_none()
            })
        })?;
        Some((self.slots.get_mut(&key)?, data.into()))
    }
}
