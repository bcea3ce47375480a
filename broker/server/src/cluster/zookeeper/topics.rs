//! The writes that change topics, and the producer ids. Any broker may make them.

use std::ops::Range;

use broker_client::zookeeper::api;
use broker_protocol::TopicName;
use broker_replication::BrokerId;
use uuid::Uuid;

use super::{
    TopicView, ZkSession, is_conflict,
    nodes::{self, ConfigNode, ProducerIdsNode, TopicNode, TopicOrigin, encode},
};
use crate::{cluster::topic_config::Overrides, error::cluster::ClusterError};

/// A topic to create.
#[derive(Debug)]
pub(crate) struct NewTopic {
    pub(crate) name: TopicName,
    pub(crate) topic_id: Uuid,
    /// The replicas by partition.
    pub(crate) replicas: Vec<Vec<BrokerId>>,
    pub(crate) overrides: Overrides,
    pub(crate) origin: TopicOrigin,
}

impl NewTopic {
    /// Returns true if a topic's node with these replicas stays below ZooKeeper's limit of 1 MB, above which the
    /// server closes the connection.
    pub(crate) fn fits(replicas: &[Vec<BrokerId>]) -> bool {
        encode(&TopicNode::new(
            Uuid::nil(),
            replicas,
            &TopicOrigin::default(),
        ))
        .len()
            <= 900_000
    }
}

fn config_node(overrides: &Overrides) -> Vec<u8> {
    encode(&ConfigNode::new(overrides))
}

impl ZkSession {
    /// Returns true if a partition exists now, whatever this broker's view shows.
    pub(crate) async fn has_partition(
        &self,
        topic: &str,
        index: i32,
    ) -> Result<bool, ClusterError> {
        self.root.sync("/").await?;
        let node = self.read::<TopicNode>(&nodes::topic(topic)).await?;
        let live = node.filter(|(node, _)| !node.logferry.deleted);
        Ok(live.is_some_and(|(node, _)| {
            usize::try_from(index).is_ok_and(|index| index < node.into_replicas().len())
        }))
    }

    /// Creates a topic's nodes, except for the states, which the controller adds.
    pub(crate) async fn create_topic(&self, topic: &NewTopic) -> Result<(), api::Error> {
        let (name, options) = (topic.name.as_str(), self.persistent());
        let node = encode(&TopicNode::new(
            topic.topic_id,
            &topic.replicas,
            &topic.origin,
        ));
        self.multi(|multi| {
            multi.add_create(&nodes::topic_id(topic.topic_id), name.as_bytes(), &options)?;
            multi.add_create(
                &nodes::config(name),
                &config_node(&topic.overrides),
                &options,
            )?;
            multi.add_create(&nodes::topic(name), &node, &options)?;
            multi.add_create(&nodes::partitions(name), &[], &options)
        })
        .await
    }

    /// Replaces the replicas in the node of `old` with a longer list.
    pub(crate) async fn grow_topic(
        &self,
        name: &str,
        old: &TopicView,
        replicas: &[Vec<BrokerId>],
    ) -> Result<(), api::Error> {
        let node = encode(&TopicNode::new(old.topic_id, replicas, &old.origin));
        self.multi(|multi| {
            multi.add_check_version(&nodes::topic_id(old.topic_id), nodes::LIVE)?;
            multi.add_set_data(&nodes::topic(name), &node, Some(old.version))
        })
        .await
    }

    /// Replaces the settings of `old`.
    pub(crate) async fn configure_topic(
        &self,
        name: &str,
        old: &TopicView,
        overrides: &Overrides,
    ) -> Result<(), api::Error> {
        self.multi(|multi| {
            multi.add_check_version(&nodes::topic_id(old.topic_id), nodes::LIVE)?;
            multi.add_set_data(
                &nodes::config(name),
                &config_node(overrides),
                Some(old.config_version),
            )
        })
        .await
    }

    /// Marks a topic as deleted, which fences all writes to its states.
    pub(crate) async fn delete_topic(&self, name: &str, old: &TopicView) -> Result<(), api::Error> {
        let mut node = TopicNode::new(old.topic_id, &[], &TopicOrigin::default());
        node.logferry.deleted = true;
        let node = encode(&node);
        self.multi(|multi| {
            multi.add_set_data(
                &nodes::topic_id(old.topic_id),
                name.as_bytes(),
                Some(nodes::LIVE),
            )?;
            multi.add_set_data(&nodes::topic(name), &node, None)
        })
        .await
    }

    /// Returns true if the topic with this id was deleted, and `None` if the cluster never had it.
    pub(crate) async fn was_deleted(&self, topic_id: Uuid) -> Result<Option<bool>, api::Error> {
        let stat = self.zk.check_stat(&nodes::topic_id(topic_id)).await?;
        Ok(stat.map(|stat| stat.version != nodes::LIVE))
    }

    /// Reserves `count` producer ids, all at or above `least`.
    pub(crate) async fn reserve_producer_ids(
        &self,
        broker: BrokerId,
        least: i64,
        count: u32,
    ) -> Result<Range<i64>, ClusterError> {
        let path = nodes::PRODUCER_IDS;
        loop {
            let last = self.read::<ProducerIdsNode>(path).await?;
            let taken = last
                .as_ref()
                .map_or(Ok(-1), |(node, _)| node.block_end.parse::<i64>());
            let taken = taken.map_err(|error| ClusterError::Node {
                path: path.to_owned(),
                reason: format!("block_end: {error}"),
            })?;
            let start = taken.saturating_add(1).max(least);
            let block = start..start.saturating_add(i64::from(count));
            let node = encode(&ProducerIdsNode {
                version: 1,
                broker,
                block_start: start.to_string(),
                block_end: (block.end - 1).to_string(),
            });
            let stored = self.multi(|multi| match &last {
                Some((_, stat)) => multi.add_set_data(path, &node, Some(stat.version)),
                None => multi.add_create(path, &node, &self.persistent()),
            });
            match stored.await {
                Ok(()) => return Ok(block),
                Err(api::Error::NoNode) => return Err(api::Error::NoNode.into()),
                Err(error) if is_conflict(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}
