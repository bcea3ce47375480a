//! Support for standalone mirrors: resolves ids, checks mirror epochs, and validates input as strictly as a
//! produce request.
//!
//! ```text
//!  topic id, partition, mirror epoch ─► the newest mirror? ─► begun since the start? ─► batches, in runs ─► log
//! ```
//! After a restart a single broker accepts no writes until the mirror begins again, even with the right epoch. A
//! machine crash may have lost acknowledged appends, and a mirror that simply continued would leave a gap.

use std::{sync::Arc, time::Duration};

use broker_protocol::copies::SourceEnd;
use broker_protocol::{ErrorCode, TopicId, copies::Standing, record};
use bytes::Bytes;
use tokio::time::Instant;
use uuid::Uuid;

use super::{
    Caller, FollowedTopic, MirrorError, MirrorIdentity, MirrorTarget, MirroredPartition,
    MirroredTopic, Mirrors, NO_MIRROR, check_copy, check_holds, check_paused, check_source,
    cluster::BeginRequest,
    leader::{LeaderRequest, wait_for_view},
    local_position, offline, overrides,
};
use crate::{
    cluster::topics::Topic,
    replica::partition::{MirrorGrant, Writer},
};

/// The time that a request may wait for ZooKeeper and the followers. A mirror waits twice as long for the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The first part of that time, in which a request waits for changes that another broker has stored.
const VIEW_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of batches parsed per write, however small they are.
const MAX_BATCHES_PER_WRITE: usize = 1024;

/// A topic that a standalone mirror has begun or validated.
#[derive(Debug)]
pub(crate) struct BegunCopy {
    pub(crate) mirror_epoch: i32,
    pub(crate) is_new: bool,
    pub(crate) left_out: Vec<String>,
    pub(crate) partitions: Vec<Result<Standing, MirrorError>>,
}

impl From<FollowedTopic> for BegunCopy {
    fn from(followed: FollowedTopic) -> Self {
        let partitions = followed.partitions;
        Self {
            mirror_epoch: followed.mirror_epoch,
            is_new: partitions.iter().flatten().any(|at| at.is_new),
            left_out: followed.left_out,
            partitions: partitions
                .into_iter()
                .map(|at| at.map(Standing::from))
                .collect(),
        }
    }
}

/// A partition that one request of a standalone mirror writes.
#[derive(Debug)]
pub(crate) struct WriteTarget<'a> {
    target: &'a MirrorTarget,
    to: MirroredPartition,
    deadline: Instant,
}

impl MirrorTarget {
    /// Creates the target for one request from a remote mirror.
    pub(crate) fn elsewhere(mirrors: &Arc<Mirrors>) -> Self {
        Self {
            mirrors: Arc::clone(mirrors),
            source: Arc::new(MirrorIdentity {
                name: "a standalone mirror".to_owned(),
                is_remote: true,
            }),
        }
    }

    /// Like [`MirrorTarget::follow`], but the mirror passes its current epoch, or -1. If that epoch is the
    /// newest and the broker has not restarted, no mirror is fenced. The caller becomes the copy's owner.
    ///
    /// # Errors
    /// Same as `follow`; also [`MirrorError::Fenced`] if a later mirror has begun, and
    /// [`MirrorError::NotBegun`] if the copy was recreated.
    pub(crate) async fn begin(
        &self,
        topic: MirroredTopic,
        mirror_epoch: i32,
        caller: &Caller<'_>,
        validate_only: bool,
    ) -> Result<BegunCopy, MirrorError> {
        let (mirrors, holds) = (&self.mirrors, (mirror_epoch >= 0).then_some(mirror_epoch));
        if let Some(member) = &mirrors.member {
            let (wanted, user) = (&topic, caller.principal.name());
            return BeginRequest {
                mirrors,
                member,
                wanted,
                holds,
                user,
                validate_only,
            }
            .run()
            .await;
        }
        if validate_only {
            return self.check(&topic).map(BegunCopy::from);
        }
        let topic_id = topic.topic_id.0;
        let followed = self.follow_as(topic, holds).await?;
        caller.take_ownership(mirrors, topic_id).await;
        Ok(followed.into())
    }

    /// Validates a [`MirrorTarget::begin`] without changing anything, and returns the existing partitions'
    /// state.
    ///
    /// # Errors
    /// Same as `begin`.
    fn check(&self, wanted: &MirroredTopic) -> Result<FollowedTopic, MirrorError> {
        let topics = &self.mirrors.topics;
        check_source(topics, wanted)?;
        self.mirrors.claims.check(&wanted.name, &self.source)?;
        let settings = wanted.settings.as_deref().unwrap_or_default();
        let (_, left_out) = overrides(&self.mirrors.topics.defaults(), settings);
        let mut partitions = Vec::new();
        if let Some(here) = topics.get(wanted.name.as_str()) {
            check_copy(&here, wanted)?;
            check_paused(&here)?;
            let mut grown = None;
            if here.partitions.len() < wanted.partitions {
                let checked = topics.check_grow(here.name.as_str(), wanted.partitions);
                grown = checked.err().map(|error| Err(error.into()));
            }
            let here = here.indexed().map(|(index, slot)| {
                let partition = slot.ok_or_else(|| offline(&here, index))?;
                local_position(&MirroredPartition::alone(partition, NO_MIRROR), false)
            });
            partitions = here.chain(grown).collect();
        } else {
            topics.check_create(&wanted.name, wanted.partitions)?;
            topics.check_id(wanted.topic_id.0)?;
        }
        Ok(FollowedTopic {
            partitions,
            left_out,
            mirror_epoch: NO_MIRROR,
        })
    }

    /// Returns the time at which a request that arrives now stops waiting.
    pub(crate) fn deadline() -> Instant {
        Instant::now() + REQUEST_TIMEOUT
    }

    /// Looks up the copy that a mirror writes under `mirror_epoch`.
    ///
    /// # Errors
    /// The topic is unknown.
    pub(crate) async fn topic(
        &self,
        topic_id: Uuid,
        mirror_epoch: i32,
        deadline: Instant,
    ) -> Result<Arc<Topic>, MirrorError> {
        let find = || self.mirrors.topics.by_id(topic_id);
        let newest = find().and_then(|topic| Some(topic.mirror.as_ref()?.mirror_epoch));
        if let Some(member) = self
            .mirrors
            .member
            .as_ref()
            .filter(|_| newest < Some(mirror_epoch))
        {
            wait_for_view(
                member,
                topic_id,
                mirror_epoch,
                deadline - REQUEST_TIMEOUT + VIEW_TIMEOUT,
            )
            .await;
        }
        find().ok_or(MirrorError::UnknownTopic {
            topic_id: TopicId(topic_id),
        })
    }

    /// Looks up a partition for a mirror.
    ///
    /// # Errors
    /// The partition is unknown, offline or led by another broker, or the mirror is fenced or must begin again.
    pub(crate) fn find(
        &self,
        topic: &Topic,
        index: i32,
        mirror_epoch: i32,
        deadline: Instant,
    ) -> Result<WriteTarget<'_>, MirrorError> {
        let partition = match topic.led(index) {
            Ok(partition) => partition,
            Err(ErrorCode::KafkaStorageError) => return Err(offline(topic, index)),
            Err(ErrorCode::NotLeaderOrFollower) => {
                return Err(MirrorError::NotLeader {
                    partition: format!("{}-{index}", topic.name),
                });
            }
            Err(_) => {
                return Err(MirrorError::UnknownPartition {
                    topic: topic.name.clone(),
                    partition: index,
                });
            }
        };
        let what = || partition.id().to_string();
        let mirror = topic
            .mirror
            .as_ref()
            .ok_or_else(|| MirrorError::Fenced { what: what() })?;
        check_holds(partition.id(), Some(mirror_epoch), mirror.mirror_epoch)?;
        if partition.writer() != Writer::Mirror(mirror_epoch) {
            return Err(MirrorError::NotBegun { what: what() });
        }
        let leader_epoch = partition.is_replicated().then(|| partition.leader_epoch());
        let to = MirroredPartition {
            partition: Arc::clone(partition),
            right: MirrorGrant {
                mirror_epoch,
                leader_epoch,
            },
        };
        Ok(WriteTarget {
            target: self,
            to,
            deadline,
        })
    }
}

impl WriteTarget<'_> {
    fn leader(&self) -> Option<LeaderRequest<'_>> {
        Some(LeaderRequest {
            target: self.target,
            member: self.target.mirrors.member.as_ref()?,
            to: &self.to,
            leader_epoch: self.to.right.leader_epoch?,
            deadline: self.deadline,
        })
    }

    /// Returns the copy's position. In a cluster it waits until the position is committed.
    ///
    /// # Errors
    /// The partition is gone or offline, or its replicas do not confirm the records in time.
    pub(crate) async fn position(&self) -> Result<Standing, MirrorError> {
        match self.leader() {
            Some(leader) => leader.position().await,
            None => local_position(&self.to, false).map(Standing::from),
        }
    }

    pub(crate) fn note_source_end(&self, end: SourceEnd) {
        self.to.partition.note_source_end(end);
    }

    /// Starts the copy at `offset` if it `begins` there, and otherwise deletes the records before it.
    ///
    /// # Errors
    /// See [`MirrorTarget::begin_at`].
    pub(crate) async fn move_start(&self, offset: i64, begins: bool) -> Result<(), MirrorError> {
        match self.leader() {
            _ if offset < 0 => Err(MirrorError::Invalid(format!(
                "{offset} is not a valid offset"
            ))),
            _ if !begins => self.target.advance_log_start(&self.to, offset).await,
            Some(leader) => leader.begin_at(offset).await,
            None => self.target.begin_at(&self.to, offset).await,
        }
    }

    /// Appends the batches in `records` if the log ends at `believed`, and returns the new log end. That
    /// check distinguishes an append whose response was lost from one that never arrived. Stops at the first
    /// bad batch; earlier batches may have been appended.
    ///
    /// Blocks the thread for writes to the page cache.
    ///
    /// # Errors
    /// See [`MirrorTarget::append`]. Also fails on malformed batches or an unexpected log end.
    pub(crate) async fn append(
        &self,
        expected_end: i64,
        records: Bytes,
    ) -> Result<i64, MirrorError> {
        let no_batches = |message: String| MirrorError::NoBatches {
            partition: self.to.partition.id().to_string(),
            message,
        };
        let mut log_end = expected_end;
        let mut batches = record::batches(records);
        loop {
            let run = batches.by_ref().take(MAX_BATCHES_PER_WRITE);
            let run: Result<Vec<_>, _> = run.collect();
            let run = run.map_err(|error| no_batches(error.to_string()))?;
            if run.is_empty() && batches.remaining() > 0 {
                return Err(no_batches("the last batch is truncated".to_owned()));
            }
            let is_last = batches.remaining() == 0;
            log_end = match self.leader() {
                Some(leader) => leader.append(log_end, run).await?,
                None => {
                    self.target
                        .append_after(&self.to, Some(log_end), run)
                        .await?
                }
            };
            if is_last {
                return Ok(log_end);
            }
        }
    }
}
