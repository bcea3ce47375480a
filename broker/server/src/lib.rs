//! The broker: Kafka's protocol on a TCP port, logs on disk, alone or in a cluster.
//!
//! ```text
//!  TCP ─► wire ──────────────────► cluster ─────────► replica ─────────► broker-log
//!         listener, connection,    name → partition,  one lock per
//!         one handler per API      leader, store      partition
//!           └─► coordinator: groups and transactions ────────┘
//! ```
//!
//! The modules form layers, and each imports only those below it. From the top:
//! - [`Broker`] opens a data directory and serves it. `join` adds the directory to a cluster.
//! - `wire`: listeners, connections, and the handlers with their supported versions.
//! - `admin`: health, metrics and the audit page over HTTP.
//! - `background`: housekeeping, compaction, moves between disks, and a cluster member's tasks.
//! - `shared`: all parts of the open broker, for the layers above.
//! - `mirrored`: mirrored topics, and the interface that mirrors write through.
//! - `coordinator`: consumer groups, their offsets, and transactions.
//! - `cluster`: topics and their leaders; the store, which is a file or ZooKeeper; the controller; replication.
//! - `access`: ACLs and quotas. `security`: TLS, SASL and users.
//! - `replica`: the logs on this machine.
//! - `metrics`, [`BrokerConfig`], [`Error`], and small helpers.
//!
//! Lock order: a group or a transactional id, the topic change lock or the queue of moves, a partition's flush lock, its log, its role, its
//! waiter list, the topic index. Only the flush lock and the queue are held across an `.await`. With one replica, a partition is a
//! log, a leader epoch, and a high watermark at either the log end or the flushed offset.
//!
//! A single broker's leader epoch starts at 0 and rises at each startup, to the number of seconds since 2026 or at
//! least by one. Through `OffsetForLeaderEpoch`, a reader then detects records lost in a crash or missing from a
//! restored backup. A plain increment would reuse epochs after a restore. In a cluster, each election raises it.
//!
//! Other crates interpret records (the loader), define the on-disk format (`broker-log`), decide the rules of
//! replication (`broker-replication`) and read configuration files (`jobs`).

// A connection's future nests every handler, and proving it `Send` goes deeper than the default of 128.
#![recursion_limit = "256"]

mod access;
mod admin;
mod background;
mod broker;
mod change_log;
mod clock;
mod cluster;
mod config;
mod coordinator;
mod descriptors;
mod durable;
mod envelope;
mod error;
mod fetch_sessions;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod http_access;
mod join;
mod metrics;
mod mirrored;
mod pattern;
mod pool;
mod rate_limited;
mod released;
mod replica;
mod request_memory;
mod security;
mod shared;
mod steady_clock;
mod wire;

pub use admin::{
    AUDIT_FORMAT, AUDIT_VERSION, Admin, AdminHosts, AuditPage, MAX_AUDIT_BYTES, Pages,
    mirror_metrics,
};
pub use broker::Broker;
pub use broker_log::RecoveryReport;
pub use clock::{Clock, SystemClock};
pub use config::BrokerConfig;
pub use config::acls::AclConfig;
pub use config::host_and_port;
pub use config::{groups::GroupConfig, kerberos::KerberosConfig, transactions::TransactionConfig};
pub use error::Problem;
pub use error::{Error, FileFault, Kind as ErrorKind};
pub use mirrored::{
    FollowedTopic, GroupPosition, MirrorError, MirrorErrorKind, MirrorReport, MirrorStatus,
    MirrorTarget, MirroredAt, MirroredPartition, MirroredTopic,
};
#[expect(deprecated, reason = "the paths of earlier releases")]
pub use released::{Config, join_cluster};
pub use wire::listener::Listeners;
pub use {
    config::cluster::ClusterConfig,
    error::DataDirError,
    error::cluster::ClusterError,
    join::{Joined, add_to_cluster},
};
pub use {
    config::security::{
        ClientAuth, ListenerConfig, SaslConfig, SecurityProtocol, TlsConfig, TlsVersion,
    },
    http_access::HttpAccess,
    security::{
        reload::Reloader,
        user_line::{UserLineFault, user_line},
    },
};
