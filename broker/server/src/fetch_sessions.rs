//! Fetch sessions (KIP-227): the broker caches each client's partitions, so requests and responses carry only
//! changes.
//!
//! ```text
//!  epoch 0            ─► Opening     ─► all partitions returned, session created, epoch 1
//!  epoch 1, 2, 3 …    ─► Continuing  ─► partitions with records, an error or moved offsets returned
//!  epoch −1, or full  ─► Sessionless ─► all partitions returned, session (if one was named) closed
//! ```
//! A partition that returned records moves to the end of its session, so a busy partition cannot starve
//! others.
//!
//! Each request of a follower confirms the last position of every partition in its session, so the session belongs to
//! one incarnation of that follower. A follower may have had to discard an answer, so it gets one for each partition
//! that it names. Followers and consumers share the cache, and both send full requests while it has no room for them.
//!
//! Two requests of one session may be in flight on different connections; the epoch picks the winner. Each
//! cached partition takes about 300 bytes, up to [`MAX_PARTITIONS`] in total, plus up to 249 bytes per name
//! of a nonexistent topic. The cache lock and a session lock are never held together.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use broker_common::sync::Mutex;
use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        FetchRequest,
        fetch::{FetchPartition, FetchTopic, PartitionData, ReplicaState},
    },
};
use uuid::Uuid;

/// A session idle for this long can be evicted by any other, and one this old by a larger one. Kafka:
/// `min.incremental.fetch.session.eviction.ms`.
const EVICTION_AGE: Duration = Duration::from_secs(120);
/// Partitions in all sessions together; clients beyond it send full requests. About 80 MB.
const MAX_PARTITIONS: usize = 256 * 1024;

/// The epoch of a request that opens a session.
const INITIAL_EPOCH: i32 = 0;
/// A request without a session, or the last one of a session.
const FINAL_EPOCH: i32 = -1;

/// A request's reference to a topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum TopicRef {
    /// Up to version 12.
    Name(ByteString),
    /// From version 13.
    Id(Uuid),
}

#[derive(Debug, Clone)]
pub(crate) struct RequestedPartition {
    pub(crate) topic: TopicRef,
    /// The name that a topic id stood for when it was last looked up.
    pub(crate) known_as: Option<TopicName>,
    /// The fetch parameters.
    pub(crate) request: FetchPartition,
}

impl RequestedPartition {
    fn key(&self) -> PartitionKey {
        (self.topic.clone(), self.request.partition)
    }
}

/// A partition and its part of the response.
#[derive(Debug)]
pub(crate) struct AnsweredPartition {
    /// The partition, from the request or the session.
    pub(crate) asked: RequestedPartition,
    /// The fetch result.
    pub(crate) data: PartitionData,
}

/// The response to the client.
#[derive(Debug)]
pub(crate) struct SessionResponse {
    /// The top-level error.
    pub(crate) error: ErrorCode,
    /// 0 for none.
    pub(crate) session_id: i32,
    /// The partitions, in response order.
    pub(crate) partitions: Vec<AnsweredPartition>,
}

/// A request's role in its session, kept from [`FetchSessions::begin`] to [`FetchSessions::finish`].
#[derive(Debug)]
pub(crate) enum SessionContext {
    /// The request has no session.
    Sessionless,
    /// A session is created with the response.
    Opening {
        /// True if topics are identified by id.
        by_id: bool,
        /// The follower that fetches, or the default for a consumer.
        owner: ReplicaState,
    },
    /// Another request of a session.
    Continuing {
        /// Id of the session.
        id: i32,
        /// The epoch that the next request has.
        next_epoch: i32,
        session: Arc<Mutex<FetchSession>>,
    },
}

type PartitionKey = (TopicRef, i32);

/// One partition of a session.
#[derive(Debug)]
struct CachedPartition {
    asked: RequestedPartition,
    /// The value last sent to the client, or −1.
    high_watermark: i64,
    log_start_offset: i64,
}

impl CachedPartition {
    fn new(asked: RequestedPartition) -> Self {
        Self {
            asked,
            high_watermark: -1,
            log_start_offset: -1,
        }
    }

    /// Records the partition's result. Returns true if the response must include it.
    fn note(&mut self, data: &PartitionData) -> bool {
        let moved = (self.high_watermark, self.log_start_offset)
            != (data.high_watermark, data.log_start_offset);
        let failed = data.error_code != ErrorCode::None.code();
        // After an error the client's view is uncertain, so resend the partition once the error clears.
        self.high_watermark = if failed { -1 } else { data.high_watermark };
        self.log_start_offset = data.log_start_offset;
        let redirects = data.diverging_epoch.epoch >= 0 || data.preferred_read_replica >= 0;
        moved || failed || has_records(data) || redirects
    }
}

fn has_records(data: &PartitionData) -> bool {
    data.records
        .as_ref()
        .is_some_and(|records| !records.is_empty())
}

/// The partitions that one client fetches.
#[derive(Debug)]
pub(crate) struct FetchSession {
    by_id: bool,
    owner: ReplicaState,
    /// The epoch expected of the next request.
    epoch: i32,
    places: HashMap<PartitionKey, u64>,
    /// The partitions, in serving order.
    partitions: BTreeMap<u64, CachedPartition>,
    next_place: u64,
}

impl FetchSession {
    fn new(by_id: bool, owner: ReplicaState) -> Self {
        Self {
            by_id,
            owner,
            epoch: next_epoch(INITIAL_EPOCH),
            places: HashMap::new(),
            partitions: BTreeMap::new(),
            next_place: 0,
        }
    }

    fn get_mut(&mut self, key: &PartitionKey) -> Option<&mut CachedPartition> {
        self.partitions.get_mut(self.places.get(key)?)
    }

    fn push(&mut self, cached: CachedPartition) {
        self.remove(&cached.asked.key());
        self.places.insert(cached.asked.key(), self.next_place);
        self.partitions.insert(self.next_place, cached);
        self.next_place += 1;
    }

    fn remove(&mut self, key: &PartitionKey) -> Option<CachedPartition> {
        let place = self.places.remove(key)?;
        self.partitions.remove(&place)
    }

    /// Returns true if at most `room` partitions are new and their names can be cached.
    fn has_room_for(&self, asked: &[RequestedPartition], room: usize) -> bool {
        let mut new = asked
            .iter()
            .filter(|asked| !self.places.contains_key(&asked.key()));
        new.clone().count() <= room && new.all(|asked| is_storable(&asked.topic))
    }

    /// Adds a partition, or updates only its fetch parameters.
    fn ask(&mut self, asked: &RequestedPartition) {
        let is_follower = self.owner.replica_id >= 0;
        match self.get_mut(&asked.key()) {
            Some(cached) => {
                cached.asked.request = asked.request.clone();
                if is_follower {
                    cached.high_watermark = -1;
                }
            }
            None => self.push(CachedPartition::new(asked.clone())),
        }
    }

    /// Returns true if the response must include this partition. Moves it to the end if it has records.
    fn must_answer(&mut self, answered: &AnsweredPartition) -> bool {
        let key = answered.asked.key();
        let Some(cached) = self.get_mut(&key) else {
            return true;
        };
        cached.asked.known_as.clone_from(&answered.asked.known_as);
        let must = cached.note(&answered.data);
        if has_records(&answered.data)
            && let Some(cached) = self.remove(&key)
        {
            self.push(cached);
        }
        must
    }

    fn asked(&self) -> Vec<RequestedPartition> {
        let partitions = self.partitions.values();
        partitions.map(|cached| cached.asked.clone()).collect()
    }
}

fn next_epoch(epoch: i32) -> i32 {
    match epoch {
        i32::MAX => 1,
        epoch if epoch < 0 => FINAL_EPOCH,
        epoch => epoch + 1,
    }
}

/// Session data that the cache can read without the session's lock.
#[derive(Debug)]
struct SessionEntry {
    session: Arc<Mutex<FetchSession>>,
    partitions: usize,
    made: Instant,
    used: Instant,
}

#[derive(Debug, Default)]
struct SessionCache {
    entries: HashMap<i32, SessionEntry>,
    /// The total over all entries.
    partitions: usize,
}

impl SessionCache {
    fn remove(&mut self, id: i32) {
        if let Some(entry) = self.entries.remove(&id) {
            self.partitions -= entry.partitions;
        }
    }

    /// Evicts one session in favour of a new one with `partitions`. Returns false if none qualifies.
    fn evict(&mut self, partitions: usize, now: Instant) -> bool {
        let aged = |since: Instant| now.saturating_duration_since(since) > EVICTION_AGE;
        let entries = self.entries.iter();
        let oldest = entries.clone().min_by_key(|(_, entry)| entry.used);
        let stale = oldest.filter(|(_, entry)| aged(entry.used));
        let smallest = || {
            let settled = entries.filter(|(_, entry)| aged(entry.made));
            let smallest = settled.min_by_key(|(_, entry)| entry.partitions);
            smallest.filter(|(_, entry)| entry.partitions < partitions)
        };
        let victim = stale.or_else(smallest).map(|(id, _)| *id);
        if let Some(id) = victim {
            self.remove(id);
        }
        victim.is_some()
    }
}

/// All fetch sessions of the broker.
#[derive(Debug)]
pub(crate) struct FetchSessions {
    max_sessions: usize,
    max_partitions: usize,
    cache: Mutex<SessionCache>,
}

impl FetchSessions {
    /// Creates a cache for `max_sessions`; with 0, every client sends full requests.
    pub(crate) fn new(max_sessions: usize) -> Self {
        Self {
            max_sessions,
            max_partitions: MAX_PARTITIONS,
            cache: Mutex::default(),
        }
    }

    /// Takes the topics out of a request and returns the partitions to read, in serving order.
    ///
    /// # Errors
    /// One of Kafka's three codes for a request that does not match its session. The client opens a new
    /// session.
    pub(crate) fn begin(
        &self,
        request: &mut FetchRequest,
        by_id: bool,
        now: Instant,
    ) -> Result<(SessionContext, Vec<RequestedPartition>), ErrorCode> {
        let asked = asked(std::mem::take(&mut request.topics), by_id);
        let (id, epoch) = (request.session_id, request.session_epoch);
        if epoch == INITIAL_EPOCH || epoch == FINAL_EPOCH {
            if id != 0 {
                self.cache.lock().remove(id);
            }
            let turn = match epoch {
                INITIAL_EPOCH => SessionContext::Opening {
                    by_id,
                    owner: request.replica_state.clone(),
                },
                _ => SessionContext::Sessionless,
            };
            return Ok((turn, asked));
        }
        let (shared, room) = {
            let mut cache = self.cache.lock();
            let room = self.max_partitions.saturating_sub(cache.partitions);
            let entry = cache.entries.get_mut(&id);
            let entry = entry.ok_or(ErrorCode::FetchSessionIdNotFound)?;
            entry.used = now;
            (Arc::clone(&entry.session), room)
        };
        let mut session = shared.lock();
        if session.owner != request.replica_state {
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        if session.epoch != epoch {
            return Err(ErrorCode::InvalidFetchSessionEpoch);
        }
        if session.by_id != by_id {
            return Err(ErrorCode::FetchSessionTopicIdError);
        }
        if !session.has_room_for(&asked, room) {
            drop(session);
            self.cache.lock().remove(id);
            return Err(ErrorCode::FetchSessionIdNotFound);
        }
        for asked in &asked {
            session.ask(asked);
        }
        for topic in std::mem::take(&mut request.forgotten_topics_data) {
            let forgotten = topic_ref(topic.topic, topic.topic_id, by_id);
            for partition in topic.partitions {
                session.remove(&(forgotten.clone(), partition));
            }
        }
        session.epoch = next_epoch(epoch);
        let (next_epoch, asked_of_session) = (session.epoch, session.asked());
        drop(session);
        self.resized(id, &shared, asked_of_session.len());
        if asked_of_session.is_empty() {
            return Ok((SessionContext::Sessionless, asked));
        }
        let turn = SessionContext::Continuing {
            id,
            next_epoch,
            session: shared,
        };
        Ok((turn, asked_of_session))
    }

    /// Records a session's partition count, and closes the session if it is empty.
    fn resized(&self, id: i32, session: &Arc<Mutex<FetchSession>>, partitions: usize) {
        let mut cache = self.cache.lock();
        let Some(entry) = cache.entries.get_mut(&id) else {
            return;
        };
        if !Arc::ptr_eq(&entry.session, session) {
            return;
        }
        let before = std::mem::replace(&mut entry.partitions, partitions);
        cache.partitions = cache.partitions - before + partitions;
        if partitions == 0 {
            cache.remove(id);
        }
    }

    /// Caches the results and omits unchanged partitions from the response.
    pub(crate) fn finish(
        &self,
        turn: SessionContext,
        answered: Vec<AnsweredPartition>,
        now: Instant,
    ) -> SessionResponse {
        let (id, next_epoch, session) = match turn {
            SessionContext::Continuing {
                id,
                next_epoch,
                session,
            } => (id, next_epoch, session),
            SessionContext::Sessionless => return whole(0, answered),
            SessionContext::Opening { by_id, owner } => {
                let id = self.open(FetchSession::new(by_id, owner), &answered, now);
                return whole(id, answered);
            }
        };
        let mut session = session.lock();
        if session.epoch != next_epoch {
            // A later request of the session overtook this one.
            return SessionResponse {
                error: ErrorCode::InvalidFetchSessionEpoch,
                session_id: id,
                partitions: Vec::new(),
            };
        }
        let mut partitions = answered;
        partitions.retain(|answered| session.must_answer(answered));
        whole(id, partitions)
    }

    /// Fills a new session from a response. Returns its id, or 0 if the cache is full.
    fn open(&self, mut session: FetchSession, answered: &[AnsweredPartition], now: Instant) -> i32 {
        let storable = answered
            .iter()
            .all(|answered| is_storable(&answered.asked.topic));
        if answered.is_empty() || !storable || self.max_sessions == 0 {
            return 0;
        }
        for AnsweredPartition { asked, data } in answered {
            let mut cached = CachedPartition::new(asked.clone());
            cached.note(data);
            session.push(cached);
        }
        let partitions = session.partitions.len();
        let mut cache = self.cache.lock();
        while cache.entries.len() >= self.max_sessions
            || cache.partitions + partitions > self.max_partitions
        {
            if !cache.evict(partitions, now) {
                return 0;
            }
        }
        let id = unused_id(&cache);
        cache.partitions += partitions;
        let entry = SessionEntry {
            session: Arc::new(Mutex::new(session)),
            partitions,
            made: now,
            used: now,
        };
        cache.entries.insert(id, entry);
        id
    }
}

fn whole(session_id: i32, partitions: Vec<AnsweredPartition>) -> SessionResponse {
    SessionResponse {
        error: ErrorCode::None,
        session_id,
        partitions,
    }
}

/// Returns an unused, unguessable, positive session id.
fn unused_id(cache: &SessionCache) -> i32 {
    loop {
        let [a, b, c, d, ..] = Uuid::new_v4().into_bytes();
        let id = i32::from_be_bytes([a & 0x7f, b, c, d]);
        if id != 0 && !cache.entries.contains_key(&id) {
            return id;
        }
    }
}

fn topic_ref(name: ByteString, id: Uuid, by_id: bool) -> TopicRef {
    if by_id {
        TopicRef::Id(id)
    } else {
        TopicRef::Name(name)
    }
}

/// Returns the partitions of a request. Names are copied, because a slice would keep the whole request alive.
fn asked(topics: Vec<FetchTopic>, by_id: bool) -> Vec<RequestedPartition> {
    let mut asked = Vec::new();
    for topic in topics {
        let name = ByteString::from(topic.topic.to_string());
        let named = topic_ref(name, topic.topic_id, by_id);
        asked.extend(
            topic
                .partitions
                .into_iter()
                .map(|request| RequestedPartition {
                    topic: named.clone(),
                    known_as: None,
                    request,
                }),
        );
    }
    asked
}

/// Returns true if the name is short enough to cache; longer names are invalid anyway.
fn is_storable(topic: &TopicRef) -> bool {
    match topic {
        TopicRef::Id(_) => true,
        TopicRef::Name(name) => name.len() <= TopicName::MAX_LEN,
    }
}

#[cfg(test)]
mod tests;
