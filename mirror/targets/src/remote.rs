//! A logferry broker or cluster as a target, which a separate process writes through the append API.
//!
//! ```text
//!   fetcher ─► append ─┐                            ┌─ the new log end
//!   fetcher ─► append ─┼─► one request ─► response ─┼─ unexpected log end: continue there (a response was lost)
//!   fetcher ─► append ─┘    ▲  no response ──┘      └─ gone (restarted, deleted, records lost): inspect it again
//!                           └─ retry in smaller requests (`appends`)
//! ```
//! - Appends that wait at the same time go in one request: many quiet partitions cost little.
//! - Each append names the log end that it expects. Without that, an append whose response was lost would
//!   look like one that never arrived. The next response gives the real end, and the mirror sends only the
//!   rest.
//! - A restarted single broker may have lost unflushed records, so it accepts nothing until the mirror begins
//!   the topic again. The mirror then gets new partition handles and looks up each position.
//! - A repeated begin request names the mirror epoch that this mirror holds. If the target raised the epoch
//!   each time, two processes would fence each other for ever. A replaced mirror stays out until it is
//!   restarted.

mod appends;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordBatch;
use broker_client::protocol::topic_settings::MIRROR_ACCEPT_GAPS;
use broker_client::{
    Client, MirrorAppend, MirrorBegun, MirrorMove, MirrorRefusal, MirrorRefusalKind, MirrorTopic,
    TopicSetting,
};
use broker_common::causes::in_full;
use broker_common::sync::Mutex;
use mirror::{Followed, GroupOffsets, SourceEnd, SourceTopic, Standing, Target, TargetError};
use tracing::{info, warn};

use self::appends::{AppendQueue, fitting};
use crate::{Ends, groups};

/// The first and the longest pause between attempts to reach the target.
const BACKOFF_RANGE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));
/// The maximum size of a request without its partitions.
const OVERHEAD_BYTES: usize = 1 << 10;
/// The size of a partition's entry without its records.
const PARTITION_BYTES: usize = 64;

/// A logferry broker or cluster as a target.
#[derive(Debug, Clone)]
pub struct Remote {
    inner: Arc<RemoteState>,
}

#[derive(Debug)]
struct RemoteState {
    client: Client,
    cluster_id: String,
    /// The connection of its appends.
    lane: i32,
    ends: Ends,
    /// The topics that this mirror has begun.
    topics: Mutex<BTreeMap<TopicName, BegunTopic>>,
    /// The target's request size limit; 0 until the target reports it.
    max_request_bytes: AtomicUsize,
    /// The current limit of record bytes per request.
    request_bytes: AtomicUsize,
    appends: AppendQueue,
    /// Lookups have their own queue: a caller may be cancelled, and with it the requests that it sends for
    /// others.
    looks: AppendQueue,
    /// True once the current outage has been logged.
    is_failing: AtomicBool,
}

#[derive(Debug, Clone)]
struct BegunTopic {
    right: Arc<WriteGrant>,
    /// Another mirror has begun it since.
    is_fenced: bool,
}

/// The right to write one copy of a topic.
#[derive(Debug)]
struct WriteGrant {
    topic_id: TopicId,
    mirror_epoch: i32,
}

/// A partition of the target, and the right to write it.
#[derive(Debug, Clone)]
pub struct RemotePartition {
    right: Arc<WriteGrant>,
    partition: i32,
    /// The log end that the target last reported.
    log_end: Arc<AtomicI64>,
}

impl PartialEq for RemotePartition {
    /// Compares by identity, because a deleted and recreated copy can have the same numbers.
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.right, &other.right) && self.partition == other.partition
    }
}

impl Remote {
    /// Creates the target of the mirror with this `index` in its process.
    #[must_use]
    pub fn new(client: Client, cluster_id: String, index: usize, ends: Ends) -> Self {
        Self {
            inner: Arc::new(RemoteState {
                client,
                cluster_id,
                lane: i32::try_from(index).unwrap_or(i32::MAX),
                ends,
                topics: Mutex::default(),
                max_request_bytes: AtomicUsize::new(0),
                request_bytes: AtomicUsize::new(appends::MAX_BYTES),
                appends: AppendQueue::default(),
                looks: AppendQueue::default(),
                is_failing: AtomicBool::new(false),
            }),
        }
    }

    /// Bytes of records that one request may have.
    fn room(&self) -> usize {
        let limit = self.inner.max_request_bytes.load(Ordering::Relaxed);
        limit.saturating_sub(OVERHEAD_BYTES)
    }

    /// Makes one attempt. Returns `None` on shutdown, after a grace period for the request in flight.
    async fn try_once<T>(
        &self,
        ask: impl Future<Output = broker_client::Result<T>>,
    ) -> Option<broker_client::Result<T>> {
        let answered = self.inner.ends.too_late.run_until_cancelled(ask).await?;
        let was_failing = self
            .inner
            .is_failing
            .swap(answered.is_err(), Ordering::Relaxed);
        match &answered {
            Ok(_) if was_failing => info!("the target is reachable again"),
            Err(error) if !was_failing => {
                let error = in_full(error);
                warn!(error, "the target does not respond, retrying");
            }
            Ok(_) | Err(_) => {}
        }
        Some(answered)
    }

    /// Waits before the next attempt, longer each time. Returns `None` on shutdown.
    async fn pause(&self, pause: &mut Duration) -> Option<()> {
        let stop = &self.inner.ends.stop;
        stop.run_until_cancelled(tokio::time::sleep(*pause)).await?;
        *pause = (*pause * 2).min(BACKOFF_RANGE.1);
        Some(())
    }

    /// Retries until the target responds, and also returns whether a response was lost. Returns `None` on
    /// shutdown.
    async fn answer<T, F: Future<Output = broker_client::Result<T>>>(
        &self,
        ask: impl Fn() -> F,
    ) -> Option<(T, bool)> {
        let (mut pause, mut was_lost) = (BACKOFF_RANGE.0, false);
        loop {
            if let Ok(answer) = self.try_once(ask()).await? {
                return Some((answer, was_lost));
            }
            was_lost = true;
            self.pause(&mut pause).await?;
        }
    }

    /// The batches that go in the next request.
    ///
    /// # Errors
    /// Fails if the first batch exceeds the request size limit.
    fn piece(&self, batches: &[RecordBatch]) -> Result<Vec<RecordBatch>, TargetError> {
        let fits = fitting(batches, self.request_bytes());
        let Some(first) = batches.first().filter(|_| fits == 0) else {
            return Ok(batches.iter().take(fits).cloned().collect());
        };
        if first.bytes().len() + PARTITION_BYTES <= self.room() {
            return Ok(vec![first.clone()]);
        }
        let message = format!(
            "the batch at offset {} has {} bytes, and the target reads requests of up to {} bytes: raise \
             max_request_bytes there",
            first.header().base_offset,
            first.bytes().len(),
            self.inner.max_request_bytes.load(Ordering::Relaxed),
        );
        Err(TargetError::Refused(message))
    }
}

/// The reason that an append has no result.
#[derive(Debug)]
enum AppendError {
    Refused(MirrorRefusal),
    Stopping,
}

impl Target for Remote {
    type Partition = RemotePartition;

    fn cluster_id(&self) -> String {
        self.inner.cluster_id.clone()
    }

    async fn follow(&self, topic: SourceTopic) -> Result<Followed<RemotePartition>, TargetError> {
        let (name, topic_id) = (topic.name.clone(), topic.topic_id);
        let wanted = topic.partitions;
        let begun = self.begin(topic).await?;
        let limit = &self.inner.max_request_bytes;
        limit.store(begun.max_request_bytes, Ordering::Relaxed);
        let right = self.right(name, topic_id, &begun);
        let partitions = (0..).zip(begun.partitions).map(|(partition, standing)| {
            let standing = standing.map_err(refused)?;
            Ok::<_, TargetError>(RemotePartition {
                right: Arc::clone(&right),
                partition,
                log_end: Arc::new(AtomicI64::new(standing.log_end_offset)),
            })
        });
        let mut partitions: Vec<_> = partitions.collect();
        // The error of the first partition that could not be created applies to all later ones.
        if let Some(Err(error)) = partitions.last().cloned() {
            partitions.resize_with(wanted.max(partitions.len()), || Err(error.clone()));
        }
        Ok(Followed {
            partitions,
            is_new: begun.is_new,
            left_out: begun.left_out,
        })
    }

    async fn look(&self, at: &RemotePartition) -> Result<Standing, TargetError> {
        let append = at.append(-1, Vec::new());
        let standing = self.send(&self.inner.looks, append).await?;
        at.log_end.store(standing.log_end_offset, Ordering::Release);
        Ok(standing)
    }

    /// Appends batches and returns the new log end. Skips batches that arrived by an append whose response
    /// was lost.
    async fn append(
        &self,
        to: &RemotePartition,
        mut batches: Vec<RecordBatch>,
    ) -> Result<i64, TargetError> {
        loop {
            let log_end = to.log_end.load(Ordering::Acquire);
            batches.retain(|batch| batch.header().next_offset() > log_end);
            if batches.is_empty() {
                return Ok(log_end);
            }
            let append = to.append(log_end, self.piece(&batches)?);
            let (ends, refusal) = match self.send(&self.inner.appends, append).await {
                Ok(standing) => (standing.log_end_offset, None),
                Err(AppendError::Refused(refusal)) => match refusal.standing {
                    Some(standing) => (standing.log_end_offset, Some(refusal)),
                    None => return Err(write_error(refusal)),
                },
                Err(stopping @ AppendError::Stopping) => return Err(stopping.into()),
            };
            if ends < log_end {
                return Err(lost(ends, log_end));
            }
            to.log_end.store(ends, Ordering::Release);
            match refusal {
                // An append before this one had arrived after all.
                Some(refusal) if refusal.code == ErrorCode::OffsetOutOfRange && ends > log_end => {}
                Some(refusal) => return Err(write_error(refusal)),
                None if ends == log_end => return Err(lost(ends, log_end)),
                None => {}
            }
        }
    }

    async fn begin_at(&self, to: &RemotePartition, offset: i64) -> Result<(), TargetError> {
        self.move_start(to, offset, true).await?;
        // A cluster before 0.10.0 leaves the log end where it is until the batch after a gap arrives.
        self.look(to).await.map(drop)
    }

    async fn accepts_gaps(&self, topic: &TopicName) -> Result<bool, TargetError> {
        let set = self.inner.client.topic_config(topic, MIRROR_ACCEPT_GAPS);
        let set = set.await.map_err(|error| unavailable(&error))?;
        Ok(set.as_deref() == Some("true"))
    }

    async fn has_own_epochs(&self, topic: &TopicName) -> Result<bool, TargetError> {
        mirror::has_own_epochs(&self.inner.client, topic)
            .await
            .map_err(|error| unavailable(&error))
    }

    async fn settings_of_copy(
        &self,
        topic: &TopicName,
    ) -> Result<Option<Vec<TopicSetting>>, TargetError> {
        if self.id_of_copy(topic).await?.is_none() {
            return Ok(None);
        }
        let settings = self.inner.client.topic_settings(topic).await;
        settings.map(Some).map_err(|error| unavailable(&error))
    }

    async fn possible_copies(&self) -> Result<Vec<(TopicName, usize)>, TargetError> {
        let topics = self.inner.client.topics(None).await;
        let topics = topics.map_err(|error| unavailable(&error))?.into_iter();
        Ok(topics
            .map(|topic| (topic.name, topic.partitions.len()))
            .collect())
    }

    async fn id_of_copy(&self, topic: &TopicName) -> Result<Option<TopicId>, TargetError> {
        let found = self
            .inner
            .client
            .topics(Some(std::slice::from_ref(topic)))
            .await;
        Ok(found
            .map_err(|error| unavailable(&error))?
            .pop()
            .and_then(|found| found.topic_id))
    }

    async fn batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>, TargetError> {
        mirror::batch_at(&self.inner.client, topic, partition, offset)
            .await
            .map_err(|error| unavailable(&error))
    }

    fn read_copy(&self, topic: &TopicName, partition: i32) -> mirror::CopyBatches {
        mirror::read_log(self.inner.client.clone(), topic.clone(), partition)
    }

    async fn note_source_ends(
        &self,
        topic: &TopicName,
        ends: &[(i32, SourceEnd)],
    ) -> Result<(), TargetError> {
        let Some(BegunTopic { right, .. }) = self.inner.topics.lock().get(topic).cloned() else {
            return Ok(());
        };
        let noted = self
            .inner
            .client
            .mirror_source_ends(right.topic_id, right.mirror_epoch, ends)
            .await;
        noted.map_err(|error| unavailable(&error))?.map_err(refused)
    }

    fn is_fenced(&self) -> bool {
        self.inner
            .topics
            .lock()
            .values()
            .any(|topic| topic.is_fenced)
    }

    async fn advance_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<bool, TargetError> {
        self.move_group(group, offsets, &[]).await
    }

    async fn move_group(
        &self,
        group: &str,
        offsets: &GroupOffsets,
        own_metadata: &[String],
    ) -> Result<bool, TargetError> {
        groups::place(&self.inner.client, group, offsets, own_metadata).await
    }

    async fn advance_log_start(
        &self,
        to: &RemotePartition,
        offset: i64,
    ) -> Result<(), TargetError> {
        self.move_start(to, offset, false).await
    }
}

impl RemotePartition {
    fn append(&self, log_end_offset: i64, batches: Vec<RecordBatch>) -> MirrorAppend {
        MirrorAppend {
            topic_id: self.right.topic_id,
            mirror_epoch: self.right.mirror_epoch,
            partition: self.partition,
            log_end_offset,
            batches,
        }
    }
}

impl Remote {
    fn known(&self, topic: &SourceTopic) -> Option<BegunTopic> {
        let topics = self.inner.topics.lock();
        let known = topics.get(&topic.name).cloned();
        known.filter(|known| known.right.topic_id == topic.topic_id)
    }

    /// Begins a topic, or continues it under this mirror's epoch.
    async fn begin(&self, topic: SourceTopic) -> Result<MirrorBegun, TargetError> {
        let known = self.known(&topic);
        let mut wanted = MirrorTopic {
            name: topic.name,
            topic_id: topic.topic_id,
            source_cluster_id: topic.cluster_id,
            partitions: i32::try_from(topic.partitions).unwrap_or(i32::MAX),
            settings: topic.settings,
            mirror_epoch: known.as_ref().map(|known| known.right.mirror_epoch),
        };
        let client = &self.inner.client;
        loop {
            let begun = self.answer(|| client.mirror_begin(&wanted, false)).await;
            let (begun, was_lost) = begun.ok_or(AppendError::Stopping)?;
            let refusal = match begun {
                Ok(begun) => return Ok(begun),
                Err(refusal) => refusal,
            };
            let is_fenced = known.as_ref().is_some_and(|known| known.is_fenced);
            let must_begin_again = match refusal.code {
                // The copy was replaced since this mirror began it.
                ErrorCode::UnknownLeaderEpoch => true,
                // This mirror may have fenced itself, by a request whose response was lost.
                ErrorCode::FencedLeaderEpoch => was_lost && !is_fenced,
                _ => false,
            };
            if must_begin_again && wanted.mirror_epoch.take().is_some() {
                self.inner.topics.lock().remove(&wanted.name);
            } else {
                self.note_refused(&wanted.name, &refusal);
                return Err(refused(refusal));
            }
        }
    }

    /// Updates this mirror's right to write after a refusal.
    fn note_refused(&self, topic: &TopicName, refusal: &MirrorRefusal) {
        let mut topics = self.inner.topics.lock();
        if refusal.kind == MirrorRefusalKind::Promoted {
            // If the topic becomes a copy again, it is a different one.
            topics.remove(topic);
        } else if refusal.code == ErrorCode::FencedLeaderEpoch
            && let Some(known) = topics.get_mut(topic)
        {
            known.is_fenced = true;
        }
    }

    /// Returns the right to write a begun topic, and reuses the previous one if it is unchanged.
    fn right(&self, name: TopicName, topic_id: TopicId, begun: &MirrorBegun) -> Arc<WriteGrant> {
        let mut topics = self.inner.topics.lock();
        let known = topics.get(&name).map(|known| &known.right);
        let is_same = |right: &&Arc<WriteGrant>| {
            let is_this = (right.topic_id, right.mirror_epoch) == (topic_id, begun.mirror_epoch);
            is_this && !begun.is_new
        };
        if let Some(right) = known.filter(is_same) {
            return Arc::clone(right);
        }
        let right = Arc::new(WriteGrant {
            topic_id,
            mirror_epoch: begun.mirror_epoch,
        });
        let known = BegunTopic {
            right: Arc::clone(&right),
            is_fenced: false,
        };
        topics.insert(name, known);
        right
    }

    async fn move_start(
        &self,
        to: &RemotePartition,
        offset: i64,
        begins: bool,
    ) -> Result<(), TargetError> {
        let to = MirrorMove {
            topic_id: to.right.topic_id,
            mirror_epoch: to.right.mirror_epoch,
            partition: to.partition,
            offset,
            begins,
        };
        let client = &self.inner.client;
        let moved = self.answer(|| client.mirror_move_start(&to)).await;
        let (moved, _) = moved.ok_or(AppendError::Stopping)?;
        moved.map_err(write_error)
    }
}

impl From<AppendError> for TargetError {
    fn from(unsent: AppendError) -> Self {
        match unsent {
            AppendError::Refused(refusal) => write_error(refusal),
            AppendError::Stopping => Self::Unavailable("the mirror is stopping".to_owned()),
        }
    }
}

fn unavailable(error: &broker_client::Error) -> TargetError {
    TargetError::Unavailable(in_full(error))
}

/// Classifies a refusal.
fn refused(refusal: MirrorRefusal) -> TargetError {
    TargetError::of(refusal.kind, refusal.message)
}

/// Classifies a refused write like [`refused`], but this mirror or another may have begun the topic since.
/// Following the topic again reveals which.
fn write_error(refusal: MirrorRefusal) -> TargetError {
    if refusal.code == ErrorCode::FencedLeaderEpoch {
        return TargetError::Gone(refusal.message);
    }
    refused(refusal)
}

fn lost(ends: i64, log_end: i64) -> TargetError {
    TargetError::Gone(format!(
        "the copy ends at offset {ends}, not after its previous end {log_end}: the target has lost records that it \
         had acknowledged"
    ))
}

#[cfg(test)]
mod tests;
