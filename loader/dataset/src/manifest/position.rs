//! The position of a dataset in one partition, with the evidence that identifies its log.

use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::record::{ContentHash, RecordFingerprint};
use serde::{Deserialize, Serialize};

/// Names a partition of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartitionKey {
    /// The cluster id reported by the brokers.
    pub cluster_id: String,
    /// Topic.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
    /// Partition.
    pub partition: i32,
}

impl std::fmt::Display for PartitionKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Position of one partition after a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct PartitionState {
    /// The partition.
    #[serde(flatten)]
    pub key: PartitionKey,
    /// Topic id, if the source supports them.
    #[serde(with = "crate::serde_text::option")]
    pub topic_id: Option<TopicId>,
    /// First offset of this run; equals `end` if the run did not touch the partition.
    pub start: i64,
    /// The exclusive end, from which the next run continues.
    pub end: i64,
    /// Leader epoch of the last batch before `end`; −1 when unknown.
    pub leader_epoch: i32,
    /// The last data record that was read before `end`, which identifies the log. Builds before 0.8.0 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_record: Option<RecordFingerprint>,
    /// A hash of that record's key and value, by which it is found in a new cluster. Builds before 0.10.0 ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_content: Option<ContentHash>,
    /// The last marker after that record that aborted a transaction. Another cluster may have committed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_abort: Option<RecordFingerprint>,
    /// The first data record of each leader epoch that began in this run's range. Only there can the loaded records
    /// branch off from a log whose epochs do not show it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub epoch_starts: Vec<RecordFingerprint>,
    /// Set if the topic is a copy. Earlier builds ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<OriginalTopic>,
}

/// The topic that the producers of a copy write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct OriginalTopic {
    /// Its cluster.
    pub cluster_id: String,
    /// Its name there.
    #[serde(with = "crate::serde_text")]
    pub topic: TopicName,
}

impl OriginalTopic {
    /// Names one.
    #[must_use]
    pub const fn new(cluster_id: String, topic: TopicName) -> Self {
        Self { cluster_id, topic }
    }
}

impl PartitionState {
    /// Returns the same position in a run that does not touch the partition.
    pub(crate) fn unmoved(&self) -> Self {
        Self {
            start: self.end,
            epoch_starts: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns a position at `offset` about whose log nothing else is known.
    #[must_use]
    pub const fn new(key: PartitionKey, offset: i64) -> Self {
        Self {
            key,
            topic_id: None,
            start: offset,
            end: offset,
            leader_epoch: -1,
            last_record: None,
            last_content: None,
            last_abort: None,
            epoch_starts: Vec::new(),
            copy_of: None,
        }
    }

    /// Returns true if ids show that the position is not in the topic with the id `topic_id`.
    #[must_use]
    pub fn is_of_other_topic(&self, topic_id: Option<TopicId>) -> bool {
        self.topic_id
            .zip(topic_id)
            .is_some_and(|(own, other)| own != other && own.is_derived() == other.is_derived())
    }

    /// Returns the ids that the position's topic has in any cluster and under any name.
    pub fn topic_ids(&self) -> impl Iterator<Item = TopicId> + use<> {
        TopicId::aliases(&self.key.cluster_id, &self.key.topic, self.topic_id)
    }

    /// Returns true if ids show that both positions are in one partition.
    pub(super) fn is_same_partition(&self, other: &Self) -> bool {
        let names = |one: &Self, other: &Self| {
            other.topic_id.is_some_and(|id| {
                one.topic_id == Some(id)
                    || (id.is_derived()
                        && TopicId::derived(&one.key.cluster_id, &one.key.topic) == id)
            })
        };
        self.key.partition == other.key.partition && (names(self, other) || names(other, self))
    }
}
