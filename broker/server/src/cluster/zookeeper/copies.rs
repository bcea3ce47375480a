//! The writes for topics that are copies of another cluster's.

use broker_client::zookeeper::api;
use broker_log::TopicPartition;
use serde::{Serialize, de::DeserializeOwned};
use uuid::Uuid;

use super::{
    StoredState, TopicOrigin, TopicView, ZkSession,
    nodes::{self, TopicNode, encode},
};
use crate::error::cluster::ClusterError;

/// The distance between issued leader epochs. It covers the elections that the issuing broker does not know of.
const EPOCH_MARGIN: i32 = 1000;

impl ZkSession {
    /// Issues a mirror epoch above all earlier ones of the cluster.
    pub(crate) async fn next_mirror_epoch(&self) -> Result<i32, api::Error> {
        match self
            .zk
            .create(nodes::MIRROR_EPOCH, &[], &self.persistent())
            .await
        {
            Ok(_) | Err(api::Error::NodeExists) => {}
            Err(error) => return Err(error),
        }
        Ok(self
            .zk
            .set_data(nodes::MIRROR_EPOCH, &[], None)
            .await?
            .version)
    }

    /// Issues a leader epoch that lies [`EPOCH_MARGIN`] above `highest` and above all that were issued before.
    pub(crate) async fn issue_leader_epoch(&self, highest: i32) -> Result<i32, api::Error> {
        let last = match self.zk.get_data(nodes::FIRST_EPOCH).await {
            Err(api::Error::NoNode) => None,
            read => Some(read?),
        };
        let issued = last
            .as_ref()
            .and_then(|(data, _)| serde_json::from_slice(data).ok());
        let epoch = highest
            .max(issued.unwrap_or(0))
            .saturating_add(EPOCH_MARGIN);
        self.multi(|multi| match &last {
            Some((_, stat)) => {
                multi.add_set_data(nodes::FIRST_EPOCH, &encode(&epoch), Some(stat.version))
            }
            None => multi.add_create(nodes::FIRST_EPOCH, &encode(&epoch), &self.persistent()),
        })
        .await?;
        Ok(epoch)
    }

    /// Replaces the origin of `old`.
    pub(crate) async fn set_origin(
        &self,
        name: &str,
        old: &TopicView,
        origin: &TopicOrigin,
    ) -> Result<(), api::Error> {
        let node = encode(&TopicNode::new(old.topic_id, &old.assigned, origin));
        self.multi(|multi| {
            multi.add_check_version(&nodes::topic_id(old.topic_id), nodes::LIVE)?;
            multi.add_set_data(&nodes::topic(name), &node, Some(old.version))
        })
        .await
    }

    /// Reads a partition's source epochs and their node's version.
    pub(crate) async fn source_epochs<T: DeserializeOwned>(
        &self,
        topic_id: Uuid,
        partition: i32,
    ) -> Result<Option<(T, i32)>, ClusterError> {
        let read = self
            .read(&nodes::source_epochs(topic_id, partition))
            .await?;
        Ok(read.map(|(epochs, stat)| (epochs, stat.version)))
    }

    /// Replaces the source epochs at `version`, or creates them. The write fails unless the topic and the state are
    /// current, so it precedes any promotion and election.
    pub(crate) async fn store_source_epochs(
        &self,
        id: &TopicPartition,
        (topic, stored): (&TopicView, &StoredState),
        epochs: &(impl Serialize + Sync),
        version: Option<i32>,
    ) -> Result<(), api::Error> {
        let path = nodes::source_epochs(topic.topic_id, id.partition);
        self.multi(|multi| {
            multi.add_check_version(&nodes::topic_id(topic.topic_id), nodes::LIVE)?;
            multi.add_check_version(&nodes::topic(id.topic.as_str()), topic.version)?;
            multi.add_check_version(&nodes::state(id), stored.version)?;
            match version {
                Some(_) => multi.add_set_data(&path, &encode(epochs), version),
                None => multi.add_create(&path, &encode(epochs), &self.persistent()),
            }
        })
        .await
    }
}
