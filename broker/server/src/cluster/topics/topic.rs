//! One topic as handlers see it: its settings, and its partitions on this broker.

use std::sync::Arc;

use broker_protocol::topic_settings::RESTORE_SOURCE_PREFIX;
use broker_protocol::{ErrorCode, TopicName};
use uuid::Uuid;

use super::is_internal;
use crate::{
    cluster::{
        file_store::{MirrorOf, TopicRecord},
        topic_config::{MIRROR, Overrides, TopicConfig},
        zookeeper::{StoredState, TopicView},
    },
    replica::partition::Partition,
};

/// A topic; replaced as a whole when it changes.
#[derive(Debug, Clone)]
pub(crate) struct Topic {
    pub(crate) name: TopicName,
    /// The id of its logs and nodes. Clients see [`Self::public_id`].
    pub(crate) topic_id: Uuid,
    /// Settings that differ from the broker's.
    pub(crate) overrides: Overrides,
    /// Settings ready for use.
    pub(crate) config: TopicConfig,
    /// Partitions by index; `None` if the log could not be opened, or lies on other brokers. A log can also fail
    /// later: see [`Self::indexed`] for the usable ones.
    pub(crate) partitions: Vec<Option<Arc<Partition>>>,
    /// The partitions in which this broker has the leader's role in a cluster. Only the reconciler changes roles, and it
    /// publishes the topic afterwards.
    pub(super) leader_replicas: Vec<Arc<Partition>>,
    /// A single broker's leader epochs by index, including offline partitions.
    pub(crate) leader_epochs: Vec<i32>,
    /// The source, if the topic is a copy.
    pub(crate) mirror: Option<MirrorOf>,
    /// The topic in the cluster; `None` on a single broker.
    pub(crate) view: Option<Arc<TopicView>>,
    /// This broker.
    pub(super) node_id: i32,
}

impl Topic {
    /// Returns the id that clients see. It differs from [`Self::topic_id`] only for a copy that was recreated in a
    /// cluster.
    pub(crate) fn public_id(&self) -> Uuid {
        let public_id = self.view.as_ref().and_then(|view| view.origin.public_id);
        public_id.unwrap_or(self.topic_id)
    }

    /// The partition of an index from the wire.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_OR_PARTITION` outside the topic, `KAFKA_STORAGE_ERROR` if its log could not be opened
    /// or has gone offline, `NOT_LEADER_OR_FOLLOWER` if this broker is no replica.
    pub(crate) fn partition(&self, index: i32) -> Result<&Arc<Partition>, ErrorCode> {
        let slot = usize::try_from(index)
            .ok()
            .and_then(|index| self.partitions.get(index));
        let slot = slot.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if !self.belongs_here(index) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        slot.as_ref()
            .filter(|partition| !partition.is_offline())
            .ok_or(ErrorCode::KafkaStorageError)
    }

    /// Like [`Self::partition`], for a request that only the leader serves.
    ///
    /// # Errors
    /// In a cluster, `NOT_LEADER_OR_FOLLOWER` unless this broker leads the partition.
    pub(crate) fn led(&self, index: i32) -> Result<&Arc<Partition>, ErrorCode> {
        match self.partition(index) {
            Ok(partition) if !partition.leads() => Err(ErrorCode::NotLeaderOrFollower),
            Err(ErrorCode::KafkaStorageError) if self.view.is_some() => {
                Err(ErrorCode::NotLeaderOrFollower)
            }
            found => found,
        }
    }

    /// Returns the indexes of all partitions, wherever they lie.
    pub(crate) fn indexes(&self) -> std::ops::Range<i32> {
        0..i32::try_from(self.partitions.len()).unwrap_or(i32::MAX)
    }

    /// Returns a partition's state in a cluster.
    pub(crate) fn stored(&self, index: i32) -> Option<&Arc<StoredState>> {
        self.view.as_ref()?.stored(index)
    }

    fn belongs_here(&self, index: i32) -> bool {
        let is_replica = |stored: &Arc<StoredState>| stored.state.replicas.contains(&self.node_id);
        self.view.is_none() || self.stored(index).is_some_and(is_replica)
    }

    /// This broker's partitions with their indexes as the wire has them; `None` is one that is offline.
    pub(crate) fn indexed(&self) -> impl Iterator<Item = (i32, Option<&Arc<Partition>>)> {
        let online =
            |slot: &'_ Option<Arc<Partition>>| slot.as_ref().is_some_and(|p| !p.is_offline());
        let slots = self.partitions.iter();
        let slots = (0..).zip(slots.map(move |slot| slot.as_ref().filter(|_| online(slot))));
        slots.filter(|(index, _)| self.belongs_here(*index))
    }

    /// Partitions that can be used.
    pub(crate) fn online(&self) -> impl Iterator<Item = &Arc<Partition>> {
        let open = self.partitions.iter().flatten();
        open.filter(|partition| !partition.is_offline())
    }

    /// The part of [`Self::online`] that this broker leads in a cluster, even if it is suspended. Periodic tasks use it,
    /// because a visit to an idle partition misses the CPU's cache.
    pub(crate) fn online_leaders(&self) -> impl Iterator<Item = &Arc<Partition>> {
        let leaders = self.leader_replicas.iter();
        leaders.filter(|partition| !partition.is_offline())
    }

    /// See [`is_internal`].
    pub(crate) fn is_internal(&self) -> bool {
        is_internal(self.name.as_str())
    }

    /// Checks that clients may modify the topic's data.
    ///
    /// # Errors
    /// The `POLICY_VIOLATION` message, if the topic is a mirror.
    pub(crate) fn check_own(&self) -> Result<(), String> {
        match &self.mirror {
            None => Ok(()),
            Some(source) if source.cluster_id.starts_with(RESTORE_SOURCE_PREFIX) => Err(format!(
                "topic {} is being restored; wait for `logferry restore`, or repeat it",
                self.name
            )),
            Some(MirrorOf { cluster_id, .. }) => Err(format!(
                "topic {} is a mirror of a topic in cluster {cluster_id}; \
                 write to its source, or promote it with `logferry mirror promote`, which deletes its setting {MIRROR}",
                self.name
            )),
        }
    }

    pub(super) fn record(&self) -> TopicRecord {
        TopicRecord {
            topic_id: self.topic_id,
            leader_epochs: self.leader_epochs.clone(),
            configs: self.overrides.clone(),
            mirror: self.mirror.clone(),
        }
    }
}
