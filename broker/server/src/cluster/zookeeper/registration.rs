//! The cluster's id, and a broker's registration.

use std::time::Duration;

use broker_client::zookeeper::api;
use broker_protocol::TopicId;
use broker_replication::{BrokerId, Registration};
use tokio::time::{Instant, sleep};
use tracing::info;
use uuid::Uuid;

use super::{
    BrokerNode, ZkSession, is_conflict,
    nodes::{self, ClusterNode, encode},
    view::LiveBroker,
};
use crate::{error::cluster::ClusterError, rate_limited::warn_rate_limited};

/// The interval between checks of a registration that may belong to a dead broker.
const RETRY: Duration = Duration::from_millis(100);

impl ZkSession {
    /// Returns the id of the cluster in the chroot, or `None` if there is none.
    ///
    /// # Errors
    /// The chroot is Apache Kafka's, a newer build's, or that of another cluster than `own`.
    pub(crate) async fn cluster_id(
        &self,
        own: Option<&str>,
    ) -> Result<Option<String>, ClusterError> {
        let address = self.ensemble.address.clone();
        // A new session may have reached a server that is behind.
        self.root.sync("/").await?;
        let has_topics = !self.children(nodes::TOPICS).await?.is_empty();
        let Some((node, _)) = self.read::<ClusterNode>(nodes::CLUSTER_ID).await? else {
            return if has_topics {
                Err(ClusterError::Kafka { address })
            } else {
                Ok(None)
            };
        };
        match (node.logferry, own) {
            (None, _) => Err(ClusterError::Kafka { address }),
            (Some(format), _) if format != nodes::FORMAT => Err(ClusterError::Node {
                path: nodes::CLUSTER_ID.to_owned(),
                reason: format!(
                    "it has format {format}, and this build reads format {}",
                    nodes::FORMAT
                ),
            }),
            (_, Some(own)) if own != node.id => Err(ClusterError::OtherCluster {
                address,
                own: own.to_owned(),
                found: node.id,
            }),
            (Some(_), _) => Ok(Some(node.id)),
        }
    }

    /// Creates the chroot and a cluster in it, unless there is one, and returns its id. The id is `own` if given.
    pub(crate) async fn create_cluster(&self, own: Option<&str>) -> Result<String, ClusterError> {
        loop {
            if let Some(id) = self.cluster_id(own).await? {
                return Ok(id);
            }
            let options = self.persistent();
            if self.zk.path() != "/" {
                self.root.mkdir(self.zk.path(), &options).await?;
            }
            let parents = [
                nodes::BROKERS,
                nodes::TOPICS,
                nodes::CONFIGS,
                nodes::TOPIC_IDS,
                nodes::LIVES,
                "/cluster",
            ];
            for parent in parents {
                self.zk.mkdir(parent, &options).await?;
            }
            let node = ClusterNode {
                version: "1".to_owned(),
                id: own.map_or_else(|| TopicId(Uuid::new_v4()).to_string(), str::to_owned),
                logferry: Some(nodes::FORMAT),
            };
            let created = self.multi(|multi| {
                multi.add_create(nodes::CLUSTER_ID, &encode(&node), &options)?;
                multi.add_create(nodes::CONTROLLER_EPOCH, b"0", &options)
            });
            match created.await {
                Ok(()) => info!(
                    cluster_id = node.id,
                    zookeeper = self.ensemble.address,
                    "creating a new cluster"
                ),
                Err(api::Error::NodeExists) if self.cluster_id(own).await?.is_some() => {}
                Err(api::Error::NodeExists) => {
                    return Err(ClusterError::Kafka {
                        address: self.ensemble.address.clone(),
                    });
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Returns true if a broker has ever registered in the cluster.
    pub(crate) async fn has_had_brokers(&self) -> Result<bool, api::Error> {
        Ok(!self.children(nodes::LIVES).await?.is_empty())
    }

    /// Returns the newest broker epoch that a broker with this id has recorded.
    pub(crate) async fn last_broker_epoch(
        &self,
        id: BrokerId,
    ) -> Result<Option<i64>, ClusterError> {
        let read = self.read(&format!("{}/{id}", nodes::LIVES)).await?;
        Ok(read.map(|(epoch, _)| epoch))
    }

    /// Records a broker's epoch, by which a directory from an earlier incarnation is recognised.
    pub(crate) async fn store_broker_epoch(
        &self,
        id: BrokerId,
        epoch: i64,
    ) -> Result<(), api::Error> {
        let (path, data) = (format!("{}/{id}", nodes::LIVES), encode(&epoch));
        match self.zk.set_data(&path, &data, None).await {
            Err(api::Error::NoNode) => self
                .zk
                .create(&path, &data, &self.persistent())
                .await
                .map(drop),
            set => set.map(drop),
        }
    }

    /// Registers a broker. Replaces a node of the same data directory at once (R9), and waits for any other to expire.
    ///
    /// # Errors
    /// Another broker keeps the id for more than two session timeouts.
    pub(crate) async fn register(
        &self,
        id: BrokerId,
        node: &BrokerNode,
    ) -> Result<Registration, ClusterError> {
        // This may take seconds, for which a registered broker would leave its partitions unserved.
        Box::pin(self.protect_nodes(id)).await?;
        let path = nodes::broker(id);
        let deadline = Instant::now() + self.timeout() * 2 + Duration::from_secs(1);
        loop {
            let found = self.read::<BrokerNode>(&path).await?;
            let found = found.map(|(found, stat)| (LiveBroker::new(found, &stat), stat.version));
            let replaced = match found {
                None => None,
                Some((found, _)) if found.session == self.id() => return Ok(found.registration),
                Some((found, version)) if succeeds(node, &found) => Some(version),
                Some(_) if Instant::now() < deadline => {
                    warn_rate_limited!(node_id = id, "waiting for an earlier session to expire");
                    sleep(RETRY).await;
                    continue;
                }
                Some((found, _)) => {
                    let at = found.node.first_endpoint().map(|at| format!(" at {at}"));
                    return Err(ClusterError::IdTaken {
                        node_id: id,
                        at: at.unwrap_or_default(),
                    });
                }
            };
            let created = self.multi(|multi| {
                if replaced.is_some() {
                    multi.add_delete(&path, replaced)?;
                }
                multi.add_create(&path, &encode(node), &self.ephemeral())
            });
            match created.await {
                Err(error) if !is_conflict(&error) => return Err(error.into()),
                Err(_) => sleep(RETRY).await,
                Ok(()) => {}
            }
        }
    }

    /// Rewrites this session's registration.
    pub(crate) async fn announce(&self, id: BrokerId, node: &BrokerNode) -> Result<(), api::Error> {
        let set = self.zk.set_data(&nodes::broker(id), &encode(node), None);
        set.await.map(drop)
    }

    /// Deletes the registration and the controller's node if this session owns them.
    pub(crate) async fn resign(&self, id: BrokerId) -> Result<(), api::Error> {
        for path in [nodes::CONTROLLER, &nodes::broker(id)] {
            let stat = self.zk.check_stat(path).await?;
            if let Some(stat) = stat.filter(|stat| stat.ephemeral_owner == self.id()) {
                self.zk.delete(path, Some(stat.version)).await?;
            }
        }
        Ok(())
    }
}

/// Returns true if a registration comes from an earlier process in the same directory, whose lock this process now
/// holds, or from an earlier session of this process.
fn succeeds(own: &BrokerNode, found: &LiveBroker) -> bool {
    own.logferry.directory == found.node.logferry.directory
        && own
            .logferry
            .epoch
            .is_none_or(|epoch| epoch == found.registration.epoch)
}
