//! What mirrors that are processes of their own need beside the door: what they name by numbers is looked up here, who may not
//! write is told why, and what comes over the wire is believed no more than a request to produce.
//!
//! ```text
//!  topic id, partition, mirror epoch ─► the newest mirror? ─► begun since the start? ─► batches, in runs ─► log
//! ```
//! A broker that was started again lets no mirror write before it has begun anew: only then does the mirror know where the
//! copy ends, which may be before what was acknowledged if the machine had crashed.

use std::sync::Arc;

use broker_protocol::{ErrorCode, TopicId, record};
use bytes::Bytes;
use uuid::Uuid;

use super::{
    FollowedTopic, MirrorError, MirrorTarget, MirroredAt, MirroredPartition, MirroredTopic, Source,
    check_copy, check_paused, check_source, offline, overrides, stand,
};
use crate::{partition::Partition, shared::Shared, topics::Topic};

/// Batches of one write: so many are taken apart at a time, however small they are.
const BATCHES_AT_ONCE: usize = 1024;

impl MirrorTarget {
    /// The door for one request of a mirror elsewhere.
    pub(crate) fn elsewhere(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            source: Arc::new(Source {
                name: "a standalone mirror".to_owned(),
                is_elsewhere: true,
            }),
        }
    }

    /// Begins to copy a topic as [`MirrorTarget::follow`] does. The mirror says which mirror epoch it holds already, -1 for
    /// none: while that is the newest, and the broker has not been started again, nobody is fenced.
    ///
    /// # Errors
    /// As there; [`MirrorError::Fenced`] if a later mirror has begun, [`MirrorError::NotBegun`] if the copy is another.
    pub(crate) async fn begin(
        &self,
        topic: MirroredTopic,
        mirror_epoch: i32,
    ) -> Result<FollowedTopic, MirrorError> {
        let holds = (mirror_epoch >= 0).then_some(mirror_epoch);
        self.follow_as(topic, holds).await
    }

    /// What [`MirrorTarget::begin`] would be refused with; where each partition that is here stands. Changes nothing.
    ///
    /// # Errors
    /// As there.
    pub(crate) fn check(&self, wanted: &MirroredTopic) -> Result<FollowedTopic, MirrorError> {
        let topics = &self.shared.topics;
        check_source(topics, wanted)?;
        self.shared.mirrors.check(&wanted.name, &self.source)?;
        let settings = wanted.settings.as_deref().unwrap_or_default();
        let (_, left_out) = overrides(&self.shared.config, settings);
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
                stand(&partition_of(partition, Partition::NO_MIRROR), false)
            });
            partitions = here.chain(grown).collect();
        } else {
            topics.check_create(&wanted.name, wanted.partitions)?;
            topics.check_id(wanted.topic_id.0)?;
        }
        Ok(FollowedTopic {
            partitions,
            left_out,
            mirror_epoch: Partition::NO_MIRROR,
        })
    }

    /// The partition that a mirror names, and where it stands.
    ///
    /// # Errors
    /// There is none, it is off line, the mirror is not the newest, or has to begin anew.
    pub(crate) fn find(
        &self,
        topic_id: Uuid,
        index: i32,
        mirror_epoch: i32,
    ) -> Result<MirroredAt, MirrorError> {
        let topic = self.shared.topics.by_id(topic_id);
        let topic = topic.ok_or(MirrorError::UnknownTopic {
            topic_id: TopicId(topic_id),
        })?;
        let partition = match topic.partition(index) {
            Ok(partition) => partition,
            Err(ErrorCode::KafkaStorageError) => return Err(offline(&topic, index)),
            Err(_) => {
                return Err(MirrorError::UnknownPartition {
                    topic: topic.name.clone(),
                    partition: index,
                });
            }
        };
        check_right(&topic, partition, mirror_epoch)?;
        stand(&partition_of(partition, mirror_epoch), false)
    }

    /// Appends the batches in `records` behind the log end that is `believed`; where the log ends then. What cannot be
    /// appended ends it: what lies before it may be in the log.
    ///
    /// Blocks the thread for writes to the page cache.
    ///
    /// # Errors
    /// As [`MirrorTarget::append`]; bytes that are no batches; a log that ends elsewhere.
    pub(crate) async fn append_bytes(
        &self,
        to: &MirroredPartition,
        believed: i64,
        records: Bytes,
    ) -> Result<i64, MirrorError> {
        let no_batches = |message: String| MirrorError::NoBatches {
            partition: to.partition.id().to_string(),
            message,
        };
        let mut log_end = believed;
        let mut batches = record::batches(records);
        loop {
            let run = batches.by_ref().take(BATCHES_AT_ONCE);
            let run: Result<Vec<_>, _> = run.collect();
            let run = run.map_err(|error| no_batches(error.to_string()))?;
            if run.is_empty() && batches.remaining() > 0 {
                return Err(no_batches("the last batch is truncated".to_owned()));
            }
            let is_last = batches.remaining() == 0;
            log_end = self.append_behind(to, Some(log_end), run).await?;
            if is_last {
                return Ok(log_end);
            }
        }
    }
}

fn partition_of(partition: &Arc<Partition>, mirror_epoch: i32) -> MirroredPartition {
    MirroredPartition {
        partition: Arc::clone(partition),
        mirror_epoch,
    }
}

/// Whether the mirror with this epoch may write: no newer one has begun, and it has begun since the partition was opened.
fn check_right(topic: &Topic, partition: &Partition, mirror_epoch: i32) -> Result<(), MirrorError> {
    let what = || partition.id().to_string();
    // A partition that no mirror may write has the epoch of none: that must not be a key to it.
    let newest = topic.mirror.as_ref().map(|mirror| mirror.mirror_epoch);
    match newest.filter(|newest| mirror_epoch >= 0 && mirror_epoch >= *newest) {
        None => Err(MirrorError::Fenced { what: what() }),
        Some(newest) if mirror_epoch > newest || partition.mirror_epoch() != newest => {
            Err(MirrorError::NotBegun { what: what() })
        }
        Some(_) => Ok(()),
    }
}
