//! The node with the cluster's ACLs, quotas and users. With a login at ZooKeeper, only the brokers may read it.

use broker_client::zookeeper::api::{self, CreateMode};

use super::{ZkSession, nodes::ACCESS};
use crate::{access::AccessDocument, error::cluster::ClusterError};

impl ZkSession {
    /// Replaces the document at `version`, or creates it.
    pub(crate) async fn store_access(
        &self,
        document: &AccessDocument,
        version: Option<i32>,
    ) -> Result<(), api::Error> {
        let (data, options) = (
            document.encode(),
            self.ensemble.private_options(CreateMode::Persistent),
        );
        self.multi(|multi| match version {
            Some(_) => multi.add_set_data(ACCESS, &data, version),
            None => multi.add_create(ACCESS, &data, &options),
        })
        .await
    }

    /// Stores a data directory's document, unless an earlier directory has stored its own.
    pub(crate) async fn enter_access(&self, document: &AccessDocument) -> Result<(), ClusterError> {
        match self.store_access(document, None).await {
            Ok(()) | Err(api::Error::NodeExists) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
