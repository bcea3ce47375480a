//! The embedded single-node broker: Kafka's protocol on a TCP port, logs on disk.
//!
//! ```text
//!  TCP ─► listener ─► connection ─► handlers ─► topics ─► partition ─► broker-log
//!           limits      in order,     one file    name →     one lock per
//!                       in batches    per API     partition  partition
//! ```
//!
//! - [`Config`]: the settings. [`Broker`]: opens a data directory and serves it.
//! - `admission`: connection eviction at `max_connections`.
//! - `security`: TLS handshakes, SASL and client identity.
//! - `handlers`: one file per API, and the table of supported versions.
//! - `topics`, `metadata_store`: topic metadata, durable before it is visible; the trait for other stores.
//! - `fetch_sessions`: the cache for incremental fetches.
//! - `group`: consumer groups and their offsets.
//! - `partition`: one partition's log, its readers and the fetches that wait on it.
//! - `shared`: the open broker's parts, as connections and housekeeping see them.
//! - `mirrored`: mirrored topics, and the interface that mirrors write through.
//! - `housekeeping`: background rolling, retention, flushes and checkpoints.
//! - `compaction`: compaction scheduling.
//! - `admin`, `metrics`: health, metrics and the audit page over HTTP.
//! - `seldom`: rate limiting for log lines that clients can trigger.
//! - `descriptors`: the file descriptor budget.
//!
//! Lock order: a group, the topic change lock, a partition's flush lock, its log, its waiter list, the topic
//! index. Only the flush lock is held across an `.await`. With one replica, a partition is a log, a leader
//! epoch, and a high watermark at either the log end or the flushed offset.
//!
//! A leader epoch starts at 0 and rises at each startup, to the number of seconds since 2026 or at least by
//! one. Through `OffsetForLeaderEpoch`, a reader then detects records lost in a crash or missing from a
//! restored backup. A plain increment would reuse epochs after a restore.
//!
//! Other crates interpret records (the loader), define the on-disk format (`broker-log`) and read
//! configuration files (`jobs`).

mod admin;
mod broker;
mod clock;
mod cluster;
mod config;
mod coordinator;
mod descriptors;
mod durable;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
mod metrics;
mod mirrored;
mod pool;
mod quantity;
mod replica;
mod seldom;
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
pub use cluster::{
    config::ClusterConfig,
    error::ClusterError,
    join::{Joined, join_cluster},
};
pub use config::{Config, Problem, host_and_port};
pub use coordinator::Config as GroupConfig;
pub use error::{Error, Kind as ErrorKind};
pub use mirrored::{
    FollowedTopic, GroupPosition, MirrorError, MirrorErrorKind, MirrorReport, MirrorStatus,
    MirrorTarget, MirroredAt, MirroredPartition, MirroredTopic,
};
pub use wire::listener::Listeners;
pub use wire::security::{
    FileFault,
    config::{ClientAuth, ListenerConfig, SaslConfig, SecurityProtocol, TlsConfig, TlsVersion},
    reload::Reloader,
    user_line::{UserLineFault, user_line},
};
