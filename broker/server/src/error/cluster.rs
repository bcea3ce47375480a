//! The reasons that a broker cannot be a member of a cluster.

use std::path::PathBuf;

use broker_client::zookeeper::{ConnectError, TlsError, api};

use crate::error::Kind;

/// A failure to enter or stay in a cluster. Each message includes the remedy.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// ZooKeeper could not be reached, or a request to it failed.
    #[error(
        "a request to ZooKeeper failed; check that cluster.zookeeper is right and that the ensemble has a quorum"
    )]
    Unreachable(#[source] api::Error),
    /// ZooKeeper refused the credentials or the operation.
    #[error(
        "ZooKeeper denies access; set cluster.zookeeper_user and cluster.zookeeper_password_file as on the cluster's \
         other brokers"
    )]
    Denied(#[source] api::Error),
    /// The TLS settings fit no ZooKeeper server.
    #[error("cannot connect to ZooKeeper; {}", .0.remedy())]
    Tls(#[source] TlsError),
    /// The address or the chroot is malformed.
    #[error("cluster.zookeeper is malformed; write host:port,host:port/chroot")]
    Address(#[source] api::Error),
    /// The ensemble lacks persistent watches.
    #[error(
        "ZooKeeper is older than 3.6 and has no persistent watches; upgrade the ensemble, or run a newer one"
    )]
    TooOld,
    /// A password or certificate cannot be read.
    #[error("cannot use the credentials under [broker.cluster]")]
    Credentials(#[source] Box<broker_client::Error>),
    /// The chroot belongs to other software.
    #[error(
        "{address} holds the data of Apache Kafka; give logferry a chroot of its own in cluster.zookeeper"
    )]
    Kafka {
        /// The configured address.
        address: String,
    },
    /// The chroot belongs to another cluster.
    #[error(
        "the data directory belongs to cluster {own}, but {address} holds cluster {found}; correct cluster.zookeeper, \
         or start with an empty directory"
    )]
    OtherCluster {
        /// The configured address.
        address: String,
        /// The cluster id in the data directory.
        own: String,
        /// The cluster id in ZooKeeper.
        found: String,
    },
    /// The chroot is missing or empty, although the data directory has been in a cluster.
    #[error(
        "the data directory belongs to cluster {own}, but {address} holds no cluster; correct the chroot in \
         cluster.zookeeper, or see `logferry docs cluster` if ZooKeeper has lost its data"
    )]
    NoCluster {
        /// The configured address.
        address: String,
        /// The cluster id in the data directory.
        own: String,
    },
    /// ZooKeeper is behind the data directory.
    #[error(
        "ZooKeeper's data is older than this broker's last start; see `logferry docs cluster` for a restored ensemble"
    )]
    OlderStore,
    /// Another process has this broker's id.
    #[error("another broker runs with node_id {node_id}{at}; give each broker its own node_id")]
    IdTaken {
        /// The id.
        node_id: i32,
        /// The other broker's place, as the end of the phrase.
        at: String,
    },
    /// A node cannot be decoded.
    #[error(
        "the ZooKeeper node {path} is not usable: {reason}; restore it, or upgrade this broker"
    )]
    Node {
        /// The node, inside the chroot.
        path: String,
        /// The problem with its content.
        reason: String,
    },
    /// The data directory is a single broker's.
    #[error(
        "{} belongs to a single broker; take its topics into the cluster with `logferry cluster join`, or start with \
         an empty directory", path.display()
    )]
    NotJoined {
        /// The data directory.
        path: PathBuf,
    },
    /// The data directory is a member's, but the configuration has no cluster.
    #[error("{} belongs to a broker of a cluster; set [broker.cluster] zookeeper", path.display())]
    NotAlone {
        /// The data directory.
        path: PathBuf,
    },
    /// The directory cannot join.
    #[error("cannot join: {reason}")]
    CannotJoin {
        /// The cause and the remedy.
        reason: String,
    },
    /// A log has gone offline.
    #[error(
        "the log of {partition} is offline after a disk failure, so the broker has left its partitions to the other \
         replicas; check the disk, then restart the broker"
    )]
    Offline {
        /// The partition.
        partition: String,
    },
}

impl From<api::Error> for ClusterError {
    fn from(error: api::Error) -> Self {
        if matches!(
            error,
            api::Error::AuthFailed | api::Error::NoAuth | api::Error::InvalidAcl
        ) {
            Self::Denied(error)
        } else if matches!(error, api::Error::BadArguments(_)) {
            Self::Address(error)
        } else if error == api::Error::Unimplemented {
            Self::TooOld
        } else {
            Self::Unreachable(error)
        }
    }
}

impl From<ConnectError> for ClusterError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Session(error) => error.into(),
            ConnectError::Tls(error) => Self::Tls(error),
        }
    }
}

impl From<broker_client::Error> for ClusterError {
    fn from(error: broker_client::Error) -> Self {
        Self::Credentials(Box::new(error))
    }
}

impl ClusterError {
    pub(crate) fn kind(&self) -> Kind {
        if matches!(self, Self::Unreachable(_)) {
            Kind::Retriable
        } else if matches!(
            self,
            Self::Offline { .. } | Self::OlderStore | Self::Node { .. }
        ) {
            Kind::Fatal
        } else {
            Kind::Caller
        }
    }
}
