//! Mirrored topics: the interface through which a mirror writes copies at their source offsets.
//!
//! ```text
//!  follow ─► claim the topic ─► create with the source's id, grow, configure ─► mirror epoch + 1 (once)
//!                                                                                └─► log end offsets
//!  append ─► is this still the newest mirror? ─► log, at the batch's own offsets ─► high watermark ─► fetches wake
//!  promote ─► fence the mirror ─► abort open transactions ─► admit producers (`promotion`)
//! ```
//! The log end is the mirror's position, so data and progress cannot disagree. Only one mirror can write a
//! topic: each new mirror durably raises the mirror epoch, and every append carries its mirror's epoch.
//! Within one process, a second mirror is refused instead ([`TopicClaims`]). An unrelated topic with the same name
//! is never written. Standalone mirrors use the same interface through `remote`.
//!
//! A cluster takes only standalone mirrors: `cluster` begins, promotes and demotes its copies, and `leader` writes
//! them.

use std::sync::Arc;

use broker_client::TopicSetting;
use broker_log::ReadLimits;
use broker_protocol::copies::SourceEnd;
use broker_protocol::{
    TopicId, TopicName,
    copies::Standing,
    record::{RecordBatch, batches},
};
use uuid::Uuid;

use self::settings::{overrides, with_own};
use self::{claims::MirrorIdentity, error::failed};
use crate::{
    cluster::{
        file_store::MirrorOf,
        node::Node,
        topic_config::Overrides,
        topics::{Topic, Topics},
    },
    coordinator::GroupCoordinator,
    error::change::ChangeError,
    pool::JobFailed,
    replica::partition::{MirrorGrant, Partition, Writer},
};
pub use broker_protocol::copies::SourceTopic as MirroredTopic;

mod claims;
mod cluster;
mod error;
mod groups;
mod leader;
mod log_start;
mod permissions;
mod promotion;
mod remote;
mod settings;

pub(crate) use self::claims::TopicClaims;
pub use self::claims::{MirrorReport, MirrorStatus};
pub use self::error::{MirrorError, MirrorErrorKind};
pub use self::groups::GroupPosition;
pub(crate) use self::permissions::{Caller, CopyOwners, MirrorAction};
pub(crate) use self::promotion::{demote, finish_promotions, promote};
pub(crate) use self::remote::{BegunCopy, WriteTarget};

/// The state that all mirrors into this broker share. It dereferences to its [`Node`].
#[derive(Debug)]
pub(crate) struct Mirrors {
    pub(crate) node: Arc<Node>,
    pub(crate) groups: Arc<GroupCoordinator>,
    /// The topics that each mirror owns.
    pub(crate) claims: TopicClaims,
    /// The clients that may act as mirrors.
    pub(crate) rights: CopyOwners,
}

impl std::ops::Deref for Mirrors {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// Maximum length of a cluster id, in bytes.
const MAX_CLUSTER_ID: usize = 255;

/// A topic that a mirror writes.
#[derive(Debug)]
pub struct FollowedTopic {
    /// The partitions by index, with an error for each that cannot be written.
    pub partitions: Vec<Result<MirroredAt, MirrorError>>,
    /// One message per setting that was not applied.
    pub left_out: Vec<String>,
    /// The epoch under which the mirror writes.
    pub(crate) mirror_epoch: i32,
}

/// A handle for writing a partition under a mirror epoch.
#[derive(Debug, Clone)]
pub struct MirroredPartition {
    partition: Arc<Partition>,
    right: MirrorGrant,
}

impl MirroredPartition {
    /// Returns the handle for a single broker's partition.
    fn alone(partition: &Arc<Partition>, mirror_epoch: i32) -> Self {
        Self {
            partition: Arc::clone(partition),
            right: MirrorGrant {
                mirror_epoch,
                leader_epoch: None,
            },
        }
    }
}

impl PartialEq for MirroredPartition {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.partition, &other.partition) && self.right == other.right
    }
}

/// The state of a mirrored partition.
#[derive(Debug, Clone)]
pub struct MirroredAt {
    /// The partition.
    pub partition: MirroredPartition,
    /// First offset that may be read.
    pub log_start_offset: i64,
    /// The offset after the last record, where the mirror continues.
    pub log_end_offset: i64,
    /// The newest leader epoch of a record; `None` if it never held one.
    pub leader_epoch: Option<i32>,
    /// True if the topic was just created.
    pub is_new: bool,
}

impl From<MirroredAt> for Standing {
    fn from(at: MirroredAt) -> Self {
        Self {
            log_start_offset: at.log_start_offset,
            log_end_offset: at.log_end_offset,
            leader_epoch: at.leader_epoch,
        }
    }
}

/// The broker as a mirror's target. Clones act for the same mirror.
#[derive(Debug, Clone)]
pub struct MirrorTarget {
    mirrors: Arc<Mirrors>,
    source: Arc<MirrorIdentity>,
}

impl MirrorTarget {
    pub(crate) fn new(mirrors: &Arc<Mirrors>, name: String) -> Self {
        Self {
            mirrors: Arc::clone(mirrors),
            source: Arc::new(MirrorIdentity {
                name,
                is_remote: false,
            }),
        }
    }

    /// Registers a status callback. It receives the wall-clock time on each status request and must not
    /// block.
    pub fn watch(&self, watch: impl Fn(i64) -> MirrorReport + Send + Sync + 'static) {
        self.mirrors.claims.watch(&self.source, Box::new(watch));
    }

    /// Identity of this broker's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> String {
        self.mirrors.topics.cluster_id()
    }

    /// Starts copying a topic: creates it or adds partitions, applies the settings, and fences all earlier
    /// mirrors. Returns the partitions in order, once the change is durable.
    ///
    /// A repeated call by the same mirror applies only the differences, and returns equal handles for
    /// unchanged partitions. It does not raise the epoch, which would fence the mirror's own fetchers.
    ///
    /// Cancel safe: a started change runs to completion.
    ///
    /// # Errors
    /// [`MirrorError::NotThisCopy`], [`MirrorError::MorePartitions`], [`MirrorError::Claimed`],
    /// [`MirrorError::Change`]. Per-partition errors are in the result.
    pub async fn follow(&self, topic: MirroredTopic) -> Result<FollowedTopic, MirrorError> {
        if self.mirrors.member.is_some() {
            let what = "a member of a cluster cannot run a mirror; run `logferry mirror` beside the cluster";
            return Err(MirrorError::Invalid(what.to_owned()));
        }
        self.follow_as(topic, None).await
    }

    /// Like [`Self::follow`]; a remote mirror passes the epoch that it `holds`, if any.
    async fn follow_as(
        &self,
        topic: MirroredTopic,
        holds: Option<i32>,
    ) -> Result<FollowedTopic, MirrorError> {
        let (mirrors, source) = (Arc::clone(&self.mirrors), Arc::clone(&self.source));
        self.run(move || {
            let begun = mirrors.claims.claim(&topic.name, &source)?;
            let holds = match holds {
                Some(mirror_epoch) => Some((topic.topic_id.0, mirror_epoch)),
                None => begun,
            };
            let following = FollowRequest {
                mirrors: &mirrors,
                source: &source,
                wanted: &topic,
                holds,
            };
            let followed = following.run();
            if followed.is_err() || source.is_remote {
                mirrors.claims.leave(&topic.name, &source);
            }
            followed
        })
        .await
    }

    /// Returns a partition's current state.
    ///
    /// # Errors
    /// [`MirrorError::Gone`], [`MirrorError::Offline`]; [`MirrorError::Fenced`] if it is not this mirror's any more.
    pub fn look(&self, at: &MirroredPartition) -> Result<MirroredAt, MirrorError> {
        let position = local_position(at, false)?;
        if at.partition.writer() != Writer::Mirror(at.right.mirror_epoch) {
            let what = at.partition.id().to_string();
            return Err(MirrorError::Fenced { what });
        }
        Ok(position)
    }

    /// Returns true if the copy may skip records that the source deleted before they were copied.
    #[must_use]
    pub fn accepts_gaps(&self, topic: &TopicName) -> bool {
        let topic = self.mirrors.topics.get(topic.as_str());
        topic.is_some_and(|topic| topic.config.accepts_gaps)
    }

    /// Returns the name and the partition count of each topic.
    #[must_use]
    pub fn topics(&self) -> Vec<(TopicName, usize)> {
        let topics = self.mirrors.topics.all().into_iter();
        topics
            .map(|topic| (topic.name.clone(), topic.partitions.len()))
            .collect()
    }

    /// Returns a topic's settings as a client would get them; `None` if there is no such topic.
    #[must_use]
    pub fn topic_settings(&self, topic: &TopicName) -> Option<Vec<TopicSetting>> {
        let topic = self.mirrors.topics.get(topic.as_str())?;
        Some(settings::describe(&topic, &self.mirrors.topics.defaults()))
    }

    /// Notes the ends of a copy's source, by partition.
    pub fn note_source_ends(&self, topic: &TopicName, ends: &[(i32, SourceEnd)]) {
        for &(index, end) in ends {
            if let Ok(partition) = self.mirrors.topics.partition(topic.as_str(), index) {
                partition.note_source_end(end);
            }
        }
    }

    /// Returns the checksum of a copy's batch with this offset; `None` if it cannot be read.
    ///
    /// # Errors
    /// [`MirrorError::Internal`].
    pub async fn checksum_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<u32>, MirrorError> {
        let batch = self.batch_at(topic, partition, offset).await?;
        Ok(batch.map(|batch| batch.header().crc))
    }

    /// Returns the id of the topic with this name, if there is one.
    #[must_use]
    pub fn topic_id(&self, topic: &TopicName) -> Option<TopicId> {
        Some(TopicId(
            self.mirrors.topics.get(topic.as_str())?.public_id(),
        ))
    }

    /// Returns a copy's batch with this offset; `None` if it cannot be read.
    ///
    /// # Errors
    /// [`MirrorError::Internal`].
    pub async fn batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>, MirrorError> {
        let partition = self
            .mirrors
            .topics
            .partition(topic.as_str(), partition)
            .ok();
        let read = move || {
            let limits = ReadLimits {
                max_bytes: 0,
                min_one_batch: true,
                up_to_offset: i64::MAX,
            };
            let bytes = partition?
                .reader()
                .slice(offset, limits)
                .ok()?
                .read()
                .ok()?;
            batches(bytes).next()?.ok()
        };
        self.run(move || Ok(read())).await
    }

    /// Returns about a megabyte of a copy's batches, from this offset or the log's start on; none at its end.
    ///
    /// # Errors
    /// The partition is gone, or its log cannot be read.
    #[doc(hidden)]
    pub async fn batches_from(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Vec<RecordBatch>, MirrorError> {
        let name = format!("{topic}-{partition}");
        let Ok(partition) = self.mirrors.topics.partition(topic.as_str(), partition) else {
            return Err(MirrorError::Gone { partition: name });
        };

        let read = move || {
            let reader = partition.reader();
            let limits = ReadLimits {
                max_bytes: 1 << 20,
                min_one_batch: true,
                up_to_offset: i64::MAX,
            };
            let bytes = reader.read(offset.max(reader.offsets().log_start), limits);
            let bytes = bytes.map_err(|error| failed(&partition, &error.into()))?;
            let parsed = batches(bytes).collect::<Result<_, _>>();
            parsed.map_err(|error| MirrorError::NoBatches {
                partition: name,
                message: error.to_string(),
            })
        };
        self.run(read).await
    }

    /// Appends whole batches at their own offsets and returns the new log end. Atomic, except across a large
    /// offset jump: see [`Self::look`].
    ///
    /// Blocks for a page cache write; work that waits for the disk runs on the pool.
    ///
    /// # Errors
    /// [`MirrorError::Fenced`], [`MirrorError::Gone`], [`MirrorError::Full`], [`MirrorError::Log`].
    pub async fn append(
        &self,
        to: &MirroredPartition,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, MirrorError> {
        self.append_after(to, None, batches).await
    }

    /// Like [`Self::append`], but only if the log ends at `believed`.
    async fn append_after(
        &self,
        to: &MirroredPartition,
        expected_end: Option<i64>,
        batches: Vec<RecordBatch>,
    ) -> Result<i64, MirrorError> {
        let log_end = to.partition.reader().offsets().log_end;
        let last = batches.last().map(|batch| batch.header().last_offset());
        let leaps = last.is_some_and(|last| last.saturating_sub(log_end) > i64::from(i32::MAX));
        if !leaps {
            to.partition.settled().await;
            return append(&self.mirrors, to, expected_end, &batches);
        }
        // The log is flushed before a large offset jump.
        let (mirrors, to) = (Arc::clone(&self.mirrors), to.clone());
        self.run(move || append(&mirrors, &to, expected_end, &batches))
            .await
    }

    /// Runs blocking work on the pool.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, MirrorError> + Send + 'static,
    ) -> Result<T, MirrorError> {
        run(&self.mirrors, work).await
    }
}

async fn run<T: Send + 'static>(
    mirrors: &Mirrors,
    work: impl FnOnce() -> Result<T, MirrorError> + Send + 'static,
) -> Result<T, MirrorError> {
    let done = mirrors.pool.run(work).await;
    done.unwrap_or_else(|JobFailed| Err(MirrorError::Internal))
}

fn append(
    mirrors: &Mirrors,
    to: &MirroredPartition,
    expected_end: Option<i64>,
    batches: &[RecordBatch],
) -> Result<i64, MirrorError> {
    let now = mirrors.now();
    let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
    mirrors
        .take_space(to.partition.id(), bytes, now.monotonic)
        .map_err(|full| MirrorError::Full(full.to_string()))?;
    let appended = to
        .partition
        .append_replicated(batches, to.right, expected_end, now);
    let log_end = appended.map_err(|error| failed(&to.partition, &error))?;
    mirrors.metrics.mirrors.copied_bytes.inc_by(bytes as u64);
    mirrors.note_write(to.partition.id(), bytes, || "a mirror".to_owned());
    Ok(log_end)
}

/// A mirror's request to start or resume copying a topic.
struct FollowRequest<'a> {
    mirrors: &'a Mirrors,
    source: &'a Arc<MirrorIdentity>,
    wanted: &'a MirroredTopic,
    /// Topic id and mirror epoch that this mirror holds. The epoch alone would not reveal a recreated copy.
    holds: Option<(Uuid, i32)>,
}

impl FollowRequest<'_> {
    fn run(&self) -> Result<FollowedTopic, MirrorError> {
        let (wanted, topics) = (self.wanted, &self.mirrors.topics);
        check_source(topics, wanted)?;
        let settings = wanted.settings.as_deref();
        let (overrides, mut left_out) = overrides(
            &self.mirrors.topics.defaults(),
            settings.unwrap_or_default(),
        );
        let is_new = topics.get(wanted.name.as_str()).is_none();
        if is_new {
            topics.create_as(
                &wanted.name,
                wanted.topic_id.0,
                wanted.partitions,
                with_own(overrides.clone(), &Overrides::default(), &[]),
                Some(MirrorOf {
                    cluster_id: wanted.cluster_id.clone(),
                    mirror_epoch: topics.newest_mirror_epoch(),
                }),
            )?;
        }
        let here = self.here()?;
        let mirror_epoch = check_copy(&here, wanted)?.mirror_epoch;
        if !is_new {
            self.check_holds(mirror_epoch)?;
            check_paused(&here)?;
        }
        let is_begun = !is_new && self.is_begun(&here, mirror_epoch);
        let mut grown = Ok(());
        if here.partitions.len() < wanted.partitions {
            grown = topics.grow(here.name.as_str(), wanted.partitions);
        }
        if settings.is_some()
            && let Err(error) = topics.configure(&here.name, false, |now| {
                let mut merged = with_own(overrides, now, &[]);
                settings::InheritedRetention::new(
                    settings.unwrap_or_default(),
                    &self.mirrors.topics.defaults(),
                )
                .keep_restored(&mut merged, now);
                settings::warn_of_replaced_retention(&here.name, now, &merged);
                Ok(merged)
            })
        {
            left_out.push(error.to_string());
        }
        let mut followed = if is_begun {
            self.go_on(mirror_epoch)?
        } else {
            self.raise(is_new)?
        };
        if let Err(error) = grown {
            // Existing partitions continue. A remote mirror can request any count, so it gets an error only
            // for the first missing partition.
            let reported_count = if self.source.is_remote {
                (followed.partitions.len() + 1).min(wanted.partitions)
            } else {
                wanted.partitions
            };
            let refused = MirrorError::from(error);
            followed
                .partitions
                .resize_with(reported_count, || Err(refused.clone()));
        }
        followed.left_out = left_out;
        Ok(followed)
    }

    fn here(&self) -> Result<Arc<Topic>, MirrorError> {
        let here = self.mirrors.topics.get(self.wanted.name.as_str());
        here.ok_or_else(|| ChangeError::Unknown.into())
    }

    fn check_holds(&self, newest: i32) -> Result<(), MirrorError> {
        let holds = self.holds.filter(|_| self.source.is_remote);
        check_holds(&self.wanted.name, holds.map(|(_, holds)| holds), newest)
    }

    /// Returns true if this mirror is the newest and has begun since the broker started. A remote mirror may
    /// not have noticed a restart.
    fn is_begun(&self, here: &Topic, newest: i32) -> bool {
        let since_start = || {
            let mut online = here.online();
            online.any(|partition| partition.writer() == Writer::Mirror(newest))
        };
        let is_newest = self.holds == Some((here.topic_id, newest));
        is_newest && (!self.source.is_remote || since_start())
    }

    /// Continues under the current epoch, including any new partitions.
    fn go_on(&self, mirror_epoch: i32) -> Result<FollowedTopic, MirrorError> {
        let topics = &self.mirrors.topics;
        topics.inspect_locked(&self.wanted.name, |topic| {
            let newest = check_copy(topic, self.wanted)?.mirror_epoch;
            self.check_holds(newest)?;
            if newest != mirror_epoch {
                let what = topic.name.to_string();
                return Err(MirrorError::NotBegun { what });
            }
            Ok(begin_all(topic, false))
        })
    }

    /// Fences every mirror before this one.
    fn raise(&self, is_new: bool) -> Result<FollowedTopic, MirrorError> {
        let raise = |topic: &mut Topic| {
            let mut newest = check_copy(topic, self.wanted)?.mirror_epoch;
            if !is_new {
                self.check_holds(newest)?;
            }
            if newest == MirrorOf::NOT_BEGUN {
                // Start above any epoch that was issued before the topic became a copy.
                newest = self.mirrors.topics.newest_mirror_epoch();
            }
            topic.mirror = Some(MirrorOf {
                cluster_id: self.wanted.cluster_id.clone(),
                mirror_epoch: newest.saturating_add(1),
            });
            Ok(())
        };
        let begin = |topic: &Topic| {
            let followed = begin_all(topic, is_new);
            let begun = (topic.topic_id, followed.mirror_epoch);
            self.mirrors.claims.begun(&topic.name, self.source, begun);
            Ok(followed)
        };
        self.mirrors
            .topics
            .change_mirror(&self.wanted.name, raise, begin)
    }
}

/// Checks that a remote mirror's epoch is still current for this copy. Raising the epoch for a stale mirror instead
/// would make two processes fence each other forever.
fn check_holds(what: &impl ToString, holds: Option<i32>, newest: i32) -> Result<(), MirrorError> {
    match holds {
        Some(holds) if holds < newest => Err(MirrorError::Fenced {
            what: what.to_string(),
        }),
        Some(holds) if holds > newest => Err(MirrorError::NotBegun {
            what: what.to_string(),
        }),
        Some(_) | None => Ok(()),
    }
}

/// The mirror epoch on the wire for a topic that no mirror writes.
const NO_MIRROR: i32 = -1;

/// Lets the newest mirror write every partition, and no other.
fn begin_all(topic: &Topic, is_new: bool) -> FollowedTopic {
    let mirror_epoch = topic
        .mirror
        .as_ref()
        .map_or(NO_MIRROR, |mirror| mirror.mirror_epoch);
    let begun = topic.indexed().map(|(index, slot)| {
        let partition = slot.ok_or_else(|| offline(topic, index))?;
        let begun = partition.admit(Writer::Mirror(mirror_epoch));
        begun.map_err(|error| failed(partition, &error))?;
        local_position(&MirroredPartition::alone(partition, mirror_epoch), is_new)
    });
    FollowedTopic {
        partitions: begun.collect(),
        left_out: Vec::new(),
        mirror_epoch,
    }
}

fn offline(topic: &Topic, index: i32) -> MirrorError {
    MirrorError::Offline {
        partition: format!("{}-{index}", topic.name),
    }
}

/// Fails if the copy is paused.
fn check_paused(here: &Topic) -> Result<(), MirrorError> {
    if here.config.mirror_paused {
        let topic = here.name.clone();
        return Err(MirrorError::Paused { topic });
    }
    Ok(())
}

/// Checks that the source topic can be mirrored.
fn check_source(topics: &Topics, wanted: &MirroredTopic) -> Result<(), MirrorError> {
    let refuse = |what: String| Err(MirrorError::Invalid(what));
    let name = &wanted.name;
    if wanted.topic_id.0.is_nil() {
        return refuse(format!("topic {name} has no id at its source"));
    }
    if wanted.partitions == 0 {
        return refuse(format!("topic {name} has no partitions at its source"));
    }
    check_origin(topics, name, &wanted.cluster_id)
}

/// Checks that a topic with this name can be mirrored from that cluster.
fn check_origin(topics: &Topics, name: &TopicName, cluster_id: &str) -> Result<(), MirrorError> {
    let refuse = |what: String| Err(MirrorError::Invalid(what));
    if name.as_str().starts_with("__") {
        return refuse(format!("{name} is an internal topic and is not copied"));
    }
    if cluster_id.is_empty() || cluster_id.len() > MAX_CLUSTER_ID {
        let length = cluster_id.len();
        return refuse(format!(
            "a cluster id must have 1 to {MAX_CLUSTER_ID} bytes, not {length}"
        ));
    }
    if *cluster_id == topics.cluster_id() {
        return refuse(format!(
            "source and target are the same cluster, {cluster_id}"
        ));
    }
    Ok(())
}

/// Returns the topic's source if it matches `wanted`.
fn check_copy<'a>(here: &'a Topic, wanted: &MirroredTopic) -> Result<&'a MirrorOf, MirrorError> {
    let not_this = |is: String| MirrorError::NotThisCopy {
        topic: here.name.clone(),
        is,
    };
    let Some(mirror) = &here.mirror else {
        if here.public_id() == wanted.topic_id.0 {
            let topic = here.name.clone();
            if here
                .view
                .as_ref()
                .is_some_and(|view| view.origin.is_unknown)
            {
                return Err(MirrorError::UnknownRole { topic });
            }
            return Err(MirrorError::Promoted { topic });
        }
        return Err(not_this("not a mirror".to_owned()));
    };
    if mirror.cluster_id != wanted.cluster_id {
        return Err(not_this(format!(
            "a mirror of cluster {}",
            mirror.cluster_id
        )));
    }
    if here.public_id() != wanted.topic_id.0 {
        return Err(not_this(format!(
            "a copy of an earlier topic with that name (id {}), which was recreated at the source",
            TopicId(here.public_id())
        )));
    }
    if here.partitions.len() > wanted.partitions {
        return Err(MirrorError::MorePartitions {
            topic: here.name.clone(),
            here: here.partitions.len(),
            there: wanted.partitions,
        });
    }
    Ok(mirror)
}

fn local_position(at: &MirroredPartition, is_new: bool) -> Result<MirroredAt, MirrorError> {
    let partition = &at.partition;
    let named = || partition.id().to_string();
    if partition.is_closed() {
        return Err(MirrorError::Gone { partition: named() });
    }
    if partition.is_offline() {
        return Err(MirrorError::Offline { partition: named() });
    }
    let offsets = partition.reader().offsets();
    Ok(MirroredAt {
        log_start_offset: offsets.log_start,
        log_end_offset: offsets.log_end,
        leader_epoch: partition.reader().leader_epoch(),
        partition: at.clone(),
        is_new,
    })
}

#[cfg(test)]
mod tests;
