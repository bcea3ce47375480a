//! The settings of a store, and the hdfs-native clients that are made from them.

use std::time::Duration;

use hdfs_native::{Client, ClientBuilder, WriteOptions};

use super::access::Authentication;
use super::conf::{Cluster, HadoopConf, KEY_PROVIDER, NameNodeGroup, UMASK};
use super::errors::Failure;
use crate::{Result, StoreConfig};

/// A multiple of the default least block, and of the cells of Hadoop's erasure coding policies.
const BLOCK_STEP: u64 = 2 << 20;
const MAX_SMALL_BLOCK: u64 = 32 << 20;

/// The settings of a store.
#[derive(Debug)]
pub(super) struct ClientSettings {
    conf: HadoopConf,
    pub(super) cluster: Cluster,
    pub(super) access: Authentication,
    user: Option<String>,
    pub(super) timeout: Duration,
    umask: u32,
    replication: Option<u32>,
    block_size: Option<u64>,
}

impl ClientSettings {
    pub(super) fn load(
        location: &str,
        authority: Option<&str>,
        config: &StoreConfig,
    ) -> Result<Self> {
        let conf = HadoopConf::load(config)?;
        let cluster = conf.cluster(location, authority)?;
        Ok(Self {
            access: Authentication::choose(&conf, &cluster, &config.login)?,
            cluster,
            user: config.hadoop_user.clone(),
            timeout: config.operation_timeout,
            umask: conf.umask()?,
            replication: conf.replication()?,
            block_size: conf.block_size()?,
            conf,
        })
    }

    pub(super) fn max_directory_items(&self) -> u64 {
        let stated = self
            .conf
            .site()
            .and_then(|site| site.get("dfs.namenode.fs-limits.max-directory-items"));
        stated.and_then(|text| text.parse().ok()).unwrap_or(1 << 20)
    }

    /// Returns false if the cluster lets every user do everything, as far as this machine's settings show.
    pub(super) fn checks_permissions(&self) -> bool {
        let stated = self
            .conf
            .site()
            .and_then(|site| site.get("dfs.permissions.enabled"));
        stated.is_none_or(|text| !text.eq_ignore_ascii_case("false"))
    }

    /// Creates a client. This may wait for the KDC, but does not connect to a NameNode.
    pub(super) fn client(&self, route: NameNodeGroup) -> Result<Client, Failure> {
        let mut properties = self.conf.for_client(&self.cluster, route);
        properties.insert(UMASK.to_owned(), format!("{:03o}", self.umask & 0o777));

        // The key server's client takes the process's provider, also if only the NameNode names a key server.
        broker_credentials::install_crypto_provider();
        if properties.contains_key(KEY_PROVIDER) {
            match self.builder()?.with_config(&properties).build() {
                Ok(client) => return Ok(client),
                // Datasets outside encryption zones still work.
                Err(error) => tracing::warn!(%error, "ignoring {KEY_PROVIDER}"),
            }
            properties.remove(KEY_PROVIDER);
        }
        self.builder()?
            .with_config(properties)
            .build()
            .map_err(Failure::Hdfs)
    }

    fn builder(&self) -> Result<ClientBuilder, Failure> {
        // hdfs-native finds a single NameNode's token only under the address that it connects to.
        let token = self
            .access
            .token()
            .filter(|_| self.cluster.nameservice.is_none());
        let mut builder = ClientBuilder::new()
            .with_url(format!(
                "hdfs://{}",
                token.unwrap_or(&self.cluster.authority)
            ))
            // No file can exist below this path, so hdfs-native reads none.
            .with_config_dir("/dev/null");
        if let Some(user) = &self.user {
            builder = builder.with_user(user);
        }
        let identity = self.access.identity()?;
        if let Some(principal) = identity.principal {
            builder = builder.with_kerberos_principal(principal);
        }
        if let Some((keytab, cache)) = identity.keytab.zip(identity.cache) {
            builder = builder
                .with_kerberos_keytab(keytab)
                .with_kerberos_cache(cache);
        }
        Ok(builder)
    }

    /// While a file is open, a whole block counts against the quota. So a small file of known length gets a small block.
    pub(super) fn write_options(&self, len: Option<usize>) -> WriteOptions {
        let mut options = WriteOptions::default().create_parent(false);
        options.replication = self.replication;
        let fitting = len.map(|len| (len.max(1) as u64).next_multiple_of(BLOCK_STEP));
        let small = fitting.filter(|bytes| *bytes <= MAX_SMALL_BLOCK);
        options.block_size = small.into_iter().chain(self.block_size).min();
        options
    }
}
