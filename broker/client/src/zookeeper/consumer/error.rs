//! The failures of a consumer, and their remedies.

use crate::zookeeper::{TlsError, api};

pub(super) type Result<T> = std::result::Result<T, Error>;

/// A failure of a [`Consumer`](super::Consumer). Paths include the chroot.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The group's name cannot be the name of a node.
    #[error("{group:?} is not a valid group name")]
    InvalidGroup {
        /// The name.
        group: String,
    },
    /// No session could be opened.
    #[error("cannot open a session with ZooKeeper at {address}")]
    NoSession {
        /// The servers and the chroot.
        address: String,
        /// The cause.
        source: api::Error,
    },
    /// The TLS settings fit no server.
    #[error(transparent)]
    Tls(TlsError),
    /// The chroot is missing.
    #[error("the chroot {path} does not exist in ZooKeeper")]
    NoChroot {
        /// The chroot.
        path: String,
    },
    /// ZooKeeper refused a request or did not answer it.
    #[error("a request for {path} failed in ZooKeeper")]
    Request {
        /// The node.
        path: String,
        /// The cause.
        source: api::Error,
    },
    /// A node holds something that does not belong there.
    #[error("the ZooKeeper node {path} {problem}")]
    Junk {
        /// The node.
        path: String,
        /// The difference from a valid node.
        problem: String,
    },
    /// Another session keeps a node that this consumer needs.
    #[error("the ZooKeeper node {path} is still held by {holder}")]
    Taken {
        /// The node.
        path: String,
        /// A description of the holder.
        holder: String,
    },
    /// The consumer lost a partition before it could commit.
    #[error("cannot commit an offset: this consumer no longer holds {path}")]
    Fenced {
        /// The partition's node in the registry of owners.
        path: String,
    },
    /// The stored offset is outside the log.
    #[error("cannot continue at the offset in {path}")]
    OutOfRange {
        /// The partition's node in the registry of offsets.
        path: String,
        /// The offset and the bounds of the log.
        source: Box<crate::Error>,
    },
    /// The stored offsets belong to a deleted topic, or to another cluster's.
    #[error(
        "the offsets in {path} belong to the topic with id {stored}, but the brokers have id {found}"
    )]
    OtherTopic {
        /// The topic's node in the registry of offsets.
        path: String,
        /// The id of the topic that the group began with.
        stored: String,
        /// The id of the brokers' topic.
        found: String,
    },
    /// The client of the brokers failed, or a setting is invalid.
    #[error(transparent)]
    Client(Box<crate::Error>),
}

impl From<crate::Error> for Error {
    fn from(error: crate::Error) -> Self {
        Self::Client(Box::new(error))
    }
}

impl Error {
    /// Returns one sentence of advice for the operator.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::InvalidGroup { .. } => {
                "choose a name of 1 to 249 letters, digits, `.`, `_` and `-`, other than `.` and `..`"
            }
            Self::NoSession { source, .. } | Self::Request { source, .. } => remedy(source),
            Self::Tls(error) => error.remedy(),
            Self::NoChroot { .. } => "correct the address, or create the node with zkCli.sh",
            Self::Junk { .. } => {
                "correct or delete the node with zkCli.sh, or choose another group"
            }
            Self::Taken { .. } => {
                "stop that consumer or unblock its output; check that the whole group uses the range strategy and the same cluster"
            }
            Self::Fenced { .. } => {
                "expect the next owner to repeat the records since the last commit; raise the session timeout if this recurs"
            }
            Self::OutOfRange { .. } => {
                "retention, deletion or truncation removed the offset; accept the gap, or set the node to an offset within the log"
            }
            Self::OtherTopic { .. } => {
                "check the brokers' address; to start over, remove the node with `deleteall` in zkCli.sh; to keep the offsets, set its data to \"\""
            }
            Self::Client(error) => error.remedy(),
        }
    }

    /// Returns true if a later attempt may succeed without an operator.
    pub(super) fn may_pass(&self) -> bool {
        let (Self::NoSession { source, .. } | Self::Request { source, .. }) = self else {
            return matches!(self, Self::Taken { .. } | Self::Fenced { .. });
        };
        // The library reports a silent server as `Custom`. The last three mean that another write came first.
        matches!(
            source,
            api::Error::ConnectionLoss
                | api::Error::Custom(_)
                | api::Error::Timeout
                | api::Error::Throttled
                | api::Error::SessionExpired
                | api::Error::SessionMoved
                | api::Error::ClientClosed
                | api::Error::NoNode
                | api::Error::NodeExists
                | api::Error::BadVersion
        )
    }
}

fn remedy(source: &api::Error) -> &'static str {
    if matches!(source, api::Error::BadArguments(_) | api::Error::NoHosts) {
        "write the address as host:port,host:port/chroot; the chroot is optional"
    } else if matches!(source, api::Error::AuthFailed | api::Error::NoAuth) {
        "check the login, and the ACLs of the group's nodes with `getAcl` in zkCli.sh"
    } else if matches!(
        source,
        api::Error::NotEmpty | api::Error::NoChildrenForEphemerals
    ) {
        "remove the node with `deleteall` in zkCli.sh, or choose another group"
    } else {
        "check the address, that a majority of the ZooKeeper servers is running, and their logs"
    }
}
