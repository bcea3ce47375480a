//! Tracks the topics that each in-process mirror owns, and collects the mirrors' status.

use std::{
    collections::BTreeMap,
    sync::{Arc, MutexGuard, Weak},
    time::Duration,
};

use broker_common::sync::Mutex;
use broker_protocol::TopicName;
use uuid::Uuid;

use super::MirrorError;

/// An in-process mirror, or one request from a remote mirror.
#[derive(Debug)]
pub(super) struct MirrorIdentity {
    /// The display name.
    pub(super) name: String,
    /// True for a remote mirror. Remote mirrors exclude each other by epoch rather than by claim.
    pub(super) is_remote: bool,
}

/// A mirror as operators see it.
#[derive(Debug, Clone)]
pub struct MirrorReport {
    /// The display name.
    pub name: String,
    /// The reason that the source is unavailable.
    pub source_error: Option<String>,
    /// Names and patterns that match no source topic.
    pub unmet: Vec<String>,
    /// Bytes copied since the mirror started, including deleted topics.
    pub copied_bytes: u64,
    /// Time since its consumer groups were last in sync; `None` if it syncs none.
    pub group_sync_age: Option<Duration>,
    /// The mirrored partitions.
    pub partitions: Vec<MirrorStatus>,
}

/// A partition as its mirror sees it, for operators.
#[derive(Debug, Clone)]
pub struct MirrorStatus {
    /// Its topic.
    pub topic: TopicName,
    /// Its number.
    pub partition: i32,
    /// The name of the partition's state.
    pub state: &'static str,
    /// The copy's log end offset, if known.
    pub log_end_offset: Option<i64>,
    /// The lag in offsets, if known.
    pub lag_records: Option<i64>,
    /// The estimated lag in bytes, if known.
    pub lag_bytes: Option<u64>,
    /// The time lag, if known.
    pub lag: Option<Duration>,
    /// Time since the source last responded for this partition.
    pub silent: Option<Duration>,
    /// Bytes copied since the mirror began.
    pub copied_bytes: u64,
    /// The last error and its age.
    pub last_error: Option<(String, Duration)>,
}

/// Returns a mirror's status, given the wall-clock time in milliseconds.
pub(super) type StatusCallback = Box<dyn Fn(i64) -> MirrorReport + Send + Sync>;

/// The topics and status callbacks of in-process mirrors. A mirror releases its topics when it ends.
#[derive(Default)]
pub(crate) struct TopicClaims {
    topics: Mutex<BTreeMap<TopicName, TopicClaim>>,
    watched: Mutex<Vec<(Weak<MirrorIdentity>, StatusCallback)>>,
}

impl std::fmt::Debug for TopicClaims {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Claims")
            .field("topics", &self.topics)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct TopicClaim {
    source: Weak<MirrorIdentity>,
    /// Topic id and mirror epoch, once it has begun.
    begun: Option<(Uuid, i32)>,
}

impl TopicClaim {
    fn is_of(&self, source: &Arc<MirrorIdentity>) -> bool {
        self.source.ptr_eq(&Arc::downgrade(source))
    }
}

fn check_holder(
    claim: Option<&TopicClaim>,
    topic: &TopicName,
    source: &Arc<MirrorIdentity>,
) -> Result<(), MirrorError> {
    let holder = claim.and_then(|claim| claim.source.upgrade());
    let holder = holder.filter(|holder| !Arc::ptr_eq(holder, source));
    match holder.filter(|holder| !(holder.is_remote && source.is_remote)) {
        None => Ok(()),
        Some(holder) => Err(MirrorError::Claimed {
            topic: topic.clone(),
            by: holder.name.clone(),
            wanted_by: source.name.clone(),
        }),
    }
}

impl TopicClaims {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicName, TopicClaim>> {
        self.topics.lock()
    }

    /// Claims a topic for a mirror. Returns the topic id and epoch if the mirror has already begun it.
    pub(super) fn claim(
        &self,
        topic: &TopicName,
        source: &Arc<MirrorIdentity>,
    ) -> Result<Option<(Uuid, i32)>, MirrorError> {
        let mut claims = self.lock();
        check_holder(claims.get(topic), topic, source)?;
        let fresh = TopicClaim {
            source: Arc::downgrade(source),
            begun: None,
        };
        let claim = claims.entry(topic.clone()).or_insert(fresh);
        if !claim.is_of(source) {
            // The previous owner has ended, or both mirrors are remote.
            (claim.source, claim.begun) = (Arc::downgrade(source), None);
        }
        Ok(claim.begun)
    }

    /// Checks that a mirror may claim a topic.
    pub(super) fn check(
        &self,
        topic: &TopicName,
        source: &Arc<MirrorIdentity>,
    ) -> Result<(), MirrorError> {
        check_holder(self.lock().get(topic), topic, source)
    }

    pub(super) fn begun(
        &self,
        topic: &TopicName,
        source: &Arc<MirrorIdentity>,
        begun: (Uuid, i32),
    ) {
        let mut claims = self.lock();
        let claim = claims.get_mut(topic);
        if let Some(claim) = claim.filter(|claim| claim.is_of(source)) {
            claim.begun = Some(begun);
        }
    }

    pub(super) fn leave(&self, topic: &TopicName, source: &Arc<MirrorIdentity>) {
        let mut claims = self.lock();
        if claims.get(topic).is_some_and(|claim| claim.is_of(source)) {
            claims.remove(topic);
        }
    }

    /// Registers a status callback for the lifetime of the mirror.
    pub(super) fn watch(&self, source: &Arc<MirrorIdentity>, watcher: StatusCallback) {
        self.watched.lock().push((Arc::downgrade(source), watcher));
    }

    /// Returns the status of all mirrors.
    pub(crate) fn reports(&self, now_ms: i64) -> Vec<MirrorReport> {
        let mut watched = self.watched.lock();
        watched.retain(|(source, _)| source.strong_count() > 0);
        watched.iter().map(|(_, watch)| watch(now_ms)).collect()
    }
}
