//! The items of release 0.7.0 that have successors. The product itself uses none of them.

#![deprecated(
    since = "0.8.0",
    note = "see \"Rust interface\" in docs/compatibility.md for the successor"
)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "the successors document these items"
)]

use std::{path::PathBuf, sync::Arc, time::Duration};

use broker_log::disk::Disk;
use broker_protocol::{released_struct, successor::Released as _};
use bytesize::ByteSize;

use crate::{
    AclConfig, Broker, BrokerConfig, Clock, ClusterConfig, Error, GroupConfig, Joined,
    ListenerConfig, Listeners, Problem, SaslConfig, SecurityProtocol, TlsConfig, TransactionConfig,
    add_to_cluster,
};

released_struct! {
    #[derive(Debug, Clone, PartialEq)]
    Config => BrokerConfig: [Default, Serialize, Deserialize] {
        same {
            listen: String, advertised: Option<String>, protocol: SecurityProtocol, listeners: Vec<ListenerConfig>,
            tls: Option<TlsConfig>, sasl: Option<SaslConfig>, authentication_timeout: Duration,
            reload_interval: Duration, admin_listen: Option<String>, admin_hosts: Vec<String>,
            admin_audits: Vec<PathBuf>, mirror_listeners: Vec<String>, mirror_users: Vec<String>,
            metrics_per_partition: bool, data_dir: PathBuf, node_id: i32, num_partitions: i32, auto_create_topics: bool,
            max_partitions: u32, segment_bytes: ByteSize, segment_age: Duration, retention_age: Duration,
            retention_bytes: ByteSize, retention_check_interval: Duration, flush_interval: Duration,
            compaction_interval: Duration, compaction_memory: ByteSize, max_request_bytes: ByteSize,
            max_message_bytes: ByteSize, max_connections: usize, max_connections_per_address: Option<usize>,
            idle_timeout: Duration, request_read_timeout: Duration, fetch_max_bytes: ByteSize,
            request_bytes_in_flight: ByteSize, fetch_bytes_in_flight: ByteSize, max_fetch_sessions: usize,
            min_free_bytes: ByteSize, flush_on_shutdown: bool, drain_timeout: Duration, groups: GroupConfig,
            transactions: TransactionConfig, acls: AclConfig, cluster: Option<ClusterConfig>,
        }
        blank |_| Default::default();
    }
}

impl Config {
    pub fn validate(&self) -> Result<(), Vec<Problem>> {
        self.successor().validate()
    }

    pub fn all_listeners(&self) -> Vec<ListenerConfig> {
        self.successor().all_listeners()
    }
}

impl Broker {
    pub fn open(config: Config) -> Result<Self, Error> {
        Self::new(config.into())
    }

    pub fn open_with(
        config: Config,
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
    ) -> Result<Self, Error> {
        Self::with_parts(config.into(), clock, disk)
    }
}

impl Listeners {
    pub async fn bind(config: &Config) -> Result<Self, Error> {
        Self::open(&config.successor()).await
    }
}

pub async fn join_cluster(config: &Config, rebuild: bool) -> Result<Joined, Error> {
    Box::pin(add_to_cluster(&config.successor(), rebuild)).await
}
