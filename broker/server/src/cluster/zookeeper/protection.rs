//! Gives the nodes that were created without a login the ACLs that they would have got with one.
//!
//! That locks out every broker without the login, so it waits until none is registered: in a rolling restart, the last
//! broker does it. The cluster's id changes last, so its ACL shows whether anything is left to do.

use broker_client::zookeeper::api::{self, Acl, AuthId, Permission};
use broker_replication::BrokerId;
use futures::future::try_join_all;
use tracing::{info, warn};

use super::{PIPELINE, ZkSession, nodes};

/// The top nodes of a cluster. Any others in the chroot, such as `/consumers`, belong to somebody else.
const TREES: [&str; 7] = [
    "/logferry",
    "/brokers",
    "/config",
    "/cluster",
    nodes::CONTROLLER,
    nodes::CONTROLLER_EPOCH,
    nodes::PRODUCER_IDS,
];

impl ZkSession {
    /// Protects the cluster's nodes if this session has a login, or logs why they stay open.
    pub(super) async fn protect_nodes(&self, own: BrokerId) -> Result<(), api::Error> {
        if self.ensemble.login.is_none() || !self.is_open(nodes::CLUSTER_ID).await? {
            return Ok(());
        }
        let registered = self.children(nodes::BROKERS).await?;
        for id in registered.iter().filter(|id| **id != own.to_string()) {
            if self.is_open(&format!("{}/{id}", nodes::BROKERS)).await? {
                warn!(
                    broker = id,
                    "the nodes in ZooKeeper stay open to everyone, because another broker runs without a login; restart \
                     it with cluster.zookeeper_user"
                );
                return Ok(());
            }
        }
        // The parent's ACL governs a node's deletion. The ensemble's root is not the cluster's, so it is left alone.
        if self.zk.path() != "/" {
            self.protect("/").await?;
        }
        let mut pending = TREES.map(str::to_owned).to_vec();
        while !pending.is_empty() {
            let some = pending.split_off(pending.len().saturating_sub(PIPELINE));
            let below =
                try_join_all(some.into_iter().map(|path| self.protect_and_list(path))).await?;
            pending.extend(
                below
                    .into_iter()
                    .flatten()
                    .filter(|path| path != nodes::CLUSTER_ID),
            );
        }
        self.protect(nodes::CLUSTER_ID).await?;
        info!(
            "only cluster.zookeeper_user may change the nodes in ZooKeeper now; replace any stored SCRAM password, whose keys were readable"
        );
        Ok(())
    }

    /// Returns true if everyone may do everything with a node. An operator's own ACLs are left alone.
    async fn is_open(&self, path: &str) -> Result<bool, api::Error> {
        match self.zk.get_acl(path).await {
            Ok((acls, _)) => Ok(acls.contains(&Acl::new(Permission::ALL, AuthId::anyone()))),
            Err(api::Error::NoNode | api::Error::NoAuth) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn protect(&self, path: &str) -> Result<(), api::Error> {
        if !self.is_open(path).await? {
            return Ok(());
        }
        let mut acls = vec![Acl::new(Permission::ALL, AuthId::authed())];
        if path != nodes::ACCESS {
            acls.push(Acl::new(Permission::READ, AuthId::anyone()));
        }
        match self.zk.set_acl(path, &acls, None).await {
            Ok(_) | Err(api::Error::NoNode) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Protects a node, and returns the paths of its children, to which no open one can be added any more.
    async fn protect_and_list(&self, path: String) -> Result<Vec<String>, api::Error> {
        self.protect(&path).await?;
        let children = self.children(&path).await?;
        Ok(children
            .iter()
            .map(|child| format!("{path}/{child}"))
            .collect())
    }
}
