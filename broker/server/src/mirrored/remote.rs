//! Support for standalone mirrors: resolves ids, checks mirror epochs, and validates input as strictly as a
//! produce request.
//!
//! ```text
//!  topic id, partition, mirror epoch ─► the newest mirror? ─► begun since the start? ─► batches, in runs ─► log
//! ```
//! After a restart the broker accepts no writes until the mirror begins again, even with the right epoch. A
//! machine crash may have lost acknowledged appends, and a mirror that simply continued would leave a gap.

use std::sync::Arc;

use broker_protocol::{ErrorCode, TopicId, record};
use bytes::Bytes;
use uuid::Uuid;

use super::NO_MIRROR;
use super::{
    FollowedTopic, MirrorError, MirrorTarget, MirroredAt, MirroredPartition, MirroredTopic, Source,
    check_copy, check_paused, check_source, offline, overrides, stand,
};
use crate::replica::partition::Writer;
use crate::{cluster::topics::Topic, replica::partition::Partition, shared::Shared};

/// Maximum number of batches parsed per write, however small they are.
const BATCHES_AT_ONCE: usize = 1024;

impl MirrorTarget {
    /// Creates the target for one request from a remote mirror.
    pub(crate) fn elsewhere(shared: &Arc<Shared>) -> Self {
        Self {
            shared: Arc::clone(shared),
            source: Arc::new(Source {
                name: "a standalone mirror".to_owned(),
                is_elsewhere: true,
            }),
        }
    }

    /// Like [`MirrorTarget::follow`], but the mirror passes its current epoch, or -1. If that epoch is the
    /// newest and the broker has not restarted, no mirror is fenced.
    ///
    /// # Errors
    /// Same as `follow`; also [`MirrorError::Fenced`] if a later mirror has begun, and
    /// [`MirrorError::NotBegun`] if the copy was recreated.
    pub(crate) async fn begin(
        &self,
        topic: MirroredTopic,
        mirror_epoch: i32,
    ) -> Result<FollowedTopic, MirrorError> {
        let holds = (mirror_epoch >= 0).then_some(mirror_epoch);
        self.follow_as(topic, holds).await
    }

    /// Validates a [`MirrorTarget::begin`] without changing anything, and returns the existing partitions'
    /// state.
    ///
    /// # Errors
    /// Same as `begin`.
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
                stand(&partition_of(partition, NO_MIRROR), false)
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

    /// Looks up a partition for a mirror and returns its state.
    ///
    /// # Errors
    /// The partition is unknown or offline, or the mirror is fenced or must begin again.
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

    /// Appends the batches in `records` if the log ends at `believed`, and returns the new log end. That
    /// check distinguishes an append whose response was lost from one that never arrived. Stops at the first
    /// bad batch; earlier batches may have been appended.
    ///
    /// Blocks the thread for writes to the page cache.
    ///
    /// # Errors
    /// See [`MirrorTarget::append`]. Also fails on malformed batches or an unexpected log end.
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
            log_end = self.append_after(to, Some(log_end), run).await?;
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

/// Checks that this mirror epoch is the newest, and has begun since the partition was opened.
fn check_right(topic: &Topic, partition: &Partition, mirror_epoch: i32) -> Result<(), MirrorError> {
    let what = || partition.id().to_string();
    let newest = topic.mirror.as_ref().map(|mirror| mirror.mirror_epoch);
    match newest.filter(|newest| mirror_epoch >= *newest) {
        None => Err(MirrorError::Fenced { what: what() }),
        Some(newest) if mirror_epoch > newest || partition.writer() != Writer::Mirror(newest) => {
            Err(MirrorError::NotBegun { what: what() })
        }
        Some(_) => Ok(()),
    }
}
