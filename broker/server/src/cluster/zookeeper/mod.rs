//! A cluster's store in ZooKeeper.
//!
//! - `nodes`: the paths and the JSON. `view`: a copy of all nodes, kept current by watches.
//! - `registration`: the cluster id and this broker's registration. `protection`: the ACLs of older nodes.
//! - `topics`, `states`, `copies`, `access`: the writes, each a compare-and-set.

use broker_client::zookeeper::{
    Ensemble,
    api::{self, CreateMode, CreateOptions, MultiWriter, Stat},
};
use serde::de::DeserializeOwned;

pub(crate) use self::{
    nodes::{BrokerFaults, BrokerNode, Endpoint, RegistrationExtras, TopicOrigin},
    states::ControllerEpoch,
    topics::NewTopic,
    view::{ClusterView, StoredState, TopicView, Watches},
};
use crate::error::cluster::ClusterError;

mod access;
mod copies;
mod nodes;
mod protection;
mod registration;
mod states;
mod topics;
mod view;

/// The number of requests in flight at once.
pub(crate) const PIPELINE: usize = 500;

/// A session inside the cluster's chroot.
#[derive(Debug)]
pub(crate) struct ZkSession {
    zk: api::Client,
    /// The same session outside the chroot.
    root: api::Client,
    ensemble: Ensemble,
}

impl ZkSession {
    /// Opens a session. The chroot need not exist.
    pub(crate) async fn open(ensemble: &Ensemble) -> Result<Self, ClusterError> {
        let zk = ensemble.connect().await?;
        let root = zk.clone().chroot("/").unwrap_or_else(|same| same);
        let ensemble = ensemble.clone();
        Ok(Self { zk, root, ensemble })
    }

    /// Returns the session id, which owns this session's ephemeral nodes.
    pub(crate) fn id(&self) -> i64 {
        self.zk.session_id().0
    }

    /// Returns the session timeout that the ensemble granted.
    pub(crate) fn timeout(&self) -> std::time::Duration {
        self.zk.session_timeout()
    }

    /// Returns true once the session has expired or failed for good.
    pub(crate) fn is_over(&self) -> bool {
        self.zk.state().is_terminated()
    }

    /// Makes a request that needs the quorum, which shows that the session was alive when it began. A server that is
    /// cut off from the others would still answer a read.
    pub(crate) async fn ping(&self) -> Result<(), api::Error> {
        self.multi(|multi| multi.add_check_version(nodes::CLUSTER_ID, -1))
            .await
    }

    fn persistent(&self) -> CreateOptions<'static> {
        self.ensemble.options(CreateMode::Persistent)
    }

    fn ephemeral(&self) -> CreateOptions<'static> {
        self.ensemble.options(CreateMode::Ephemeral)
    }

    /// Reads and decodes a node. Returns `None` if it does not exist.
    async fn read<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<(T, Stat)>, ClusterError> {
        let (data, stat) = match self.zk.get_data(path).await {
            Err(api::Error::NoNode) => return Ok(None),
            read => read?,
        };
        let value = serde_json::from_slice(&data).map_err(|error| ClusterError::Node {
            path: path.to_owned(),
            reason: error.to_string(),
        })?;
        Ok(Some((value, stat)))
    }

    /// Lists a node's children; a missing node has none.
    async fn children(&self, path: &str) -> Result<Vec<String>, api::Error> {
        match self.zk.list_children(path).await {
            Err(api::Error::NoNode) => Ok(Vec::new()),
            listed => listed,
        }
    }

    /// Commits the operations that `build` adds, all or none.
    async fn multi(
        &self,
        build: impl FnOnce(&mut MultiWriter<'_>) -> Result<(), api::Error>,
    ) -> Result<(), api::Error> {
        let mut multi = self.zk.new_multi_writer();
        build(&mut multi)?;
        multi.commit().await.map(drop).map_err(api::Error::from)
    }
}

/// Returns true if a write failed because another one came first.
pub(crate) fn is_conflict(error: &api::Error) -> bool {
    matches!(
        error,
        api::Error::BadVersion | api::Error::NodeExists | api::Error::NoNode
    )
}
