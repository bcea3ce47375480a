//! Commits a consumer's offsets, unless a topic was replaced since the consumer was opened.

use std::collections::BTreeMap;

use broker_protocol::ids::{TopicId, TopicName};

use super::config::ConsumerConfig;
use super::membership::{MemberInGeneration, ends_generation};
use crate::assignment::TopicPartition;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::group::CommittedOffset;
use crate::position::look_up;

/// An offset for each of several partitions.
pub(super) type Offsets = Vec<(TopicPartition, i64)>;

/// The default starts of a group, and the access to its stored offsets.
pub(super) struct GroupOffsets {
    pub(super) client: Client,
    pub(super) config: ConsumerConfig,
    /// The offset of [`ConsumerConfig::start`] in each partition when the consumer was opened.
    pub(super) starts: BTreeMap<TopicPartition, i64>,
    /// The ids that the topics had then.
    topic_ids: BTreeMap<TopicName, Option<TopicId>>,
}

impl GroupOffsets {
    pub(super) async fn open(client: &Client, config: ConsumerConfig) -> Result<Self> {
        config.validate()?;
        let (mut starts, mut topic_ids) = (BTreeMap::new(), BTreeMap::new());
        for topic in &config.topics {
            let metadata = client.current_topic(topic).await?;
            let partitions: Vec<_> = metadata.partitions.iter().map(|p| p.partition).collect();
            for (partition, start) in look_up(client, topic, &partitions, config.start).await? {
                starts.insert((topic.clone(), partition), start);
            }
            topic_ids.insert(topic.clone(), metadata.topic_id);
        }
        Ok(Self {
            client: client.clone(),
            config,
            starts,
            topic_ids,
        })
    }

    /// Stores offsets. Fails with [`Error::PartitionsLost`] if the coordinator has ended the member's generation.
    pub(super) async fn commit(
        &self,
        member: &MemberInGeneration,
        offsets: &Offsets,
    ) -> Result<()> {
        if offsets.is_empty() {
            return Ok(());
        }
        let mut topics: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            topics
                .entry(topic)
                .or_default()
                .insert(*partition, CommittedOffset::at(*offset));
        }
        for topic in topics.keys().copied() {
            // Batches of a deleted topic may still be buffered, and their offsets mean nothing in its successor.
            let current = self.client.current_topic(topic).await?.topic_id;
            if self.topic_ids.get(topic).is_some_and(|id| *id != current) {
                let topic = topic.clone();
                return Err(Error::TopicReplaced { topic });
            }
        }
        let topics: Vec<_> = topics.iter().map(|(topic, of)| (*topic, of)).collect();
        let (group, member) = (
            &self.config.group,
            Some((&member.member_id, member.generation)),
        );
        match self.client.commit_as(group, member, &topics).await {
            Err(Error::Kafka { code, .. }) if ends_generation(code) => {
                let group = group.clone();
                Err(Error::PartitionsLost { group, code })
            }
            stored => stored,
        }
    }
}
