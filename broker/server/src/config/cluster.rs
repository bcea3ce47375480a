//! The settings of a broker in a cluster, `[broker.cluster]`.

use std::{path::PathBuf, time::Duration};

use broker_client::{ClientConfig, SaslConfig, SecretSource, TlsConfig, zookeeper::Ensemble};
use broker_common::quantity::{exact_size, text_duration};
use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use super::security::{ListenerConfig, SecurityProtocol};
use crate::{
    config::{BrokerConfig, host_and_port, is_reachable},
    error::{Problem, cluster::ClusterError},
};

/// The start of the client id with which a broker calls another.
pub(crate) const BROKER_CLIENT_ID: &str = "logferry-broker-";

/// Configuration of a broker in a cluster, `[broker.cluster]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterConfig {
    /// The ZooKeeper servers and the cluster's chroot: `zk1:2181,zk2:2181/logferry`. Required. Kafka:
    /// `zookeeper.connect`.
    pub zookeeper: String,
    /// Time without contact after which ZooKeeper declares this broker dead. Default 6 s. Kafka:
    /// `zookeeper.session.timeout.ms`.
    #[serde(with = "text_duration")]
    pub session_timeout: Duration,
    /// User for SASL DIGEST-MD5 at ZooKeeper. Only this user may then change the cluster's nodes. Default: none.
    pub zookeeper_user: Option<String>,
    /// File with that user's password. Default: none.
    pub zookeeper_password_file: Option<PathBuf>,
    /// TLS to ZooKeeper. Default: plaintext. Kafka: `zookeeper.ssl.client.enable`.
    pub zookeeper_tls: Option<TlsConfig>,
    /// The rack of this broker. Default: none. Kafka: `broker.rack`.
    pub rack: Option<String>,
    /// Replicas of a new topic that names no number, and of `__consumer_offsets`. Default 3. Kafka:
    /// `default.replication.factor`.
    pub replication_factor: usize,
    /// Partition count of a new `__consumer_offsets`. Default 50. Kafka: `offsets.topic.num.partitions`.
    pub offsets_partitions: usize,
    /// Time after which a follower that lacks records leaves the in-sync set. Default 30 s. Kafka:
    /// `replica.lag.time.max.ms`.
    #[serde(with = "text_duration")]
    pub max_replica_lag: Duration,
    /// Bytes per second that this broker copies from each leader for a reassignment; 0 sets no limit. Default 0.
    /// Kafka: `follower.replication.throttled.rate`.
    #[serde(with = "exact_size")]
    pub catch_up_rate: ByteSize,
    /// Name of the listener at which brokers reach each other. Default: that of `listen`. Kafka:
    /// `inter.broker.listener.name`.
    pub listener: Option<String>,
    /// The client's TLS settings for that listener. Default: none.
    pub tls: Option<TlsConfig>,
    /// The client's SASL settings for that listener. Default: none.
    pub sasl: Option<SaslConfig>,
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            zookeeper: String::new(),
            session_timeout: Duration::from_secs(6),
            zookeeper_user: None,
            zookeeper_password_file: None,
            zookeeper_tls: None,
            rack: None,
            replication_factor: 3,
            offsets_partitions: 50,
            max_replica_lag: Duration::from_secs(30),
            catch_up_rate: ByteSize::b(0),
            listener: None,
            tls: None,
            sasl: None,
        }
    }
}

impl ClusterConfig {
    fn anonymous(&self) -> Ensemble {
        Ensemble {
            address: self.zookeeper.clone(),
            session_timeout: self.session_timeout,
            login: None,
            tls: self.zookeeper_tls.clone(),
        }
    }

    /// Reads the password and returns the terms of a session.
    pub(crate) async fn ensemble(&self) -> Result<Ensemble, ClusterError> {
        let key = "zookeeper_password_file";
        let password = SecretSource {
            keys: [key; 3],
            value: None,
            file: self.zookeeper_password_file.as_deref(),
            variable: None,
        };
        let login = self.zookeeper_user.clone().zip(password.read().await?);
        Ok(Ensemble {
            login,
            ..self.anonymous()
        })
    }

    /// Returns the listener at which brokers reach each other.
    pub(crate) fn peer_listener(&self, config: &BrokerConfig) -> Option<ListenerConfig> {
        let is_named = |listener: &ListenerConfig| {
            self.listener
                .as_ref()
                .is_none_or(|name| *name == listener.name)
        };
        config.all_listeners().into_iter().find(is_named)
    }

    /// Returns the settings of connections to other brokers.
    pub(crate) fn client(&self, config: &BrokerConfig) -> ClientConfig {
        ClientConfig {
            client_id: format!("{BROKER_CLIENT_ID}{}", config.node_id),
            tls: self.tls.clone(),
            sasl: self.sasl.clone(),
            connect_timeout: self.session_timeout,
            max_batch_bytes: usize::try_from(config.max_request_bytes.as_u64())
                .unwrap_or(usize::MAX),
            ..ClientConfig::new(&config.listen)
        }
    }

    /// Returns all validation errors.
    pub(crate) fn problems(&self, config: &BrokerConfig) -> Vec<Problem> {
        let (servers, _) = self.anonymous().servers_and_chroot();
        let second = Duration::from_secs(1);
        let listener = self.peer_listener(config);
        let uses = |protocols: [SecurityProtocol; 2], is_set: bool| {
            listener
                .as_ref()
                .is_none_or(|listener| protocols.contains(&listener.protocol) == is_set)
        };
        let checks = [
            (
                servers
                    .split(',')
                    .all(|server| host_and_port(server).is_some()),
                "cluster.zookeeper",
                "must be host:port,host:port/chroot, such as zk1:2181,zk2:2181/logferry",
            ),
            (
                (second / 2..=second * 3600).contains(&self.session_timeout),
                "cluster.session_timeout",
                "is outside 500ms..=1h",
            ),
            (
                (second..=second * 3600).contains(&self.max_replica_lag),
                "cluster.max_replica_lag",
                "is outside 1s..=1h",
            ),
            (
                self.zookeeper_user.is_some() == self.zookeeper_password_file.is_some(),
                "cluster.zookeeper_user",
                "and cluster.zookeeper_password_file must be set together",
            ),
            (
                (1..=100).contains(&self.replication_factor),
                "cluster.replication_factor",
                "is outside 1..=100",
            ),
            (
                (1..=1000).contains(&self.offsets_partitions),
                "cluster.offsets_partitions",
                "is outside 1..=1000",
            ),
            (
                self.rack.as_deref() != Some(""),
                "cluster.rack",
                "is empty; omit it for no rack",
            ),
            (
                listener.is_some(),
                "cluster.listener",
                "names no listener of this broker",
            ),
            (
                uses(
                    [SecurityProtocol::Ssl, SecurityProtocol::SaslSsl],
                    self.tls.is_some(),
                ),
                "cluster.tls",
                "must be set if the listener between brokers uses TLS, and only then",
            ),
            (
                uses(
                    [SecurityProtocol::SaslPlaintext, SecurityProtocol::SaslSsl],
                    self.sasl.is_some(),
                ),
                "cluster.sasl",
                "must be set if the listener between brokers uses SASL, and only then",
            ),
            (
                config.all_listeners().iter().all(can_advertise),
                "advertised",
                "is required in a cluster for each listener on 0.0.0.0 or ::, because other brokers hand out the address",
            ),
        ];
        Problem::of_checks(checks)
    }
}

/// Returns true if a listener has an address that others can use once it is bound.
fn can_advertise(listener: &ListenerConfig) -> bool {
    let host = listener.listen.rsplit_once(':').map(|(host, _)| host);
    listener.advertised.is_some() || host.is_none_or(|host| is_reachable(&format!("{host}:1")))
}
