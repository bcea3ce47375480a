//! A tokio client for the Kafka protocol: metadata, range fetches, offsets and producing.
//!
//! ```text
//!  Client ── metadata (cached leaders) ──┐
//!    │                                   ▼
//!    ├─ list_offsets, admin, group, manage ─► pool ─► connection (pipelined) ─► broker
//!    ├─ fetch_range ─► RangeFetch: a task that prefetches on a dedicated connection
//!    │                 ├─► Consumer: the partitions that a group assigns to this member
//!    │                 └─► Stream: a blocking iterator over the records of fixed partitions, or of a Consumer
//!    ├─ match_record ─► one batch, to see whether the log still holds a record that was read earlier
//!    ├─ fetch_from ─► LeaderFetch: many partitions of one broker at once, as a follower reads them
//!    ├─ mirror_append ─► a mirror's batches at their own offsets, many partitions at once, into a logferry broker
//!    ├─ producer ─► Producer: a task per partition that batches, sends and retries
//!    ├─ audited_producer ─► the same, with headers and counts for the audit
//!    ├─ transaction ─► a Producer whose records are committed or aborted together
//!    └─ transactional_writer ─► whole batches and a group's offset, atomically
//! ```
//!
//! The unit of data is the record batch: a range yields whole batches as bytes, validated and classified, and
//! never decodes their records. Every call has a timeout. Operations are retried according to the error code,
//! with backoff, until a deadline; the resulting error carries the last cause ([`Error::root`]).
//!
//! [`consumer`] shares topics through the broker's group coordinator, and [`zookeeper`] without one. [`Dialer`] has raw
//! requests between brokers.
//!
//! Connections use TLS ([`TlsConfig`]) and SASL ([`SaslConfig`]) if configured. Their failures have distinct
//! errors, and permanent ones are not retried.
//!
//! Not supported: the group protocol of KIP-848, fetch sessions, fetching from followers.
//!
//! The modules:
//! - `range`, `fetch`, `fetch_size`, `frame_buffers`, `read_ahead`, `aborted`, `stream`: reading ranges; a blocking
//!   iterator over records.
//! - `consumer`, `assignment`, `position`: a group member; its partitions; their bounds.
//! - `producer`, `audit`: batching, partitioning, retries, transactions; audit headers and counts.
//! - `metadata`, `pool`, `single_flight`, `connection`, `backoff`, `tls`, `sasl`: leaders, connections, retries,
//!   security.
//! - `manage`: groups, disks, ACLs, quotas, users and transactions for operators; the lists that ACLs may shorten.
//! - `description`, `retention`, `origin`: a topic's nature, as its settings show it.
//! - `peer`, `replicas`, `zookeeper`: requests between brokers; reassignments; sessions, and the paper's consumers.

mod aborted;
mod admin;
mod assignment;
pub mod audit;
mod backoff;
mod bootstrap;
#[doc(hidden)]
pub mod checkpoints;
mod client;
mod config;
mod connection;
pub mod consumer;
#[doc(hidden)]
pub mod description;
mod error;
mod fetch;
mod fetch_size;
mod fingerprint;
mod frame_buffers;
mod group;
mod handshake;
mod leader;
pub mod manage;
mod metadata;
mod mirror;
mod offsets;
mod old_brokers;
mod origin;
mod peer;
mod pool;
mod position;
mod producer;
mod quota;
mod range;
mod read_ahead;
mod remedy;
mod rename;
mod replicas;
mod request_context;
mod retention;
mod sasl;
mod secret;
pub mod selection;
mod single_flight;
mod stream;
mod tasks;
#[cfg(test)]
mod tests;
mod tls;
mod versions;
mod watched;
pub mod zookeeper;

pub use broker_protocol as protocol;

pub use aborted::{AbortedTransactions, BatchKind};
pub use admin::TopicSetting;
pub use broker_protocol::sasl::{Mechanism, Secret};
pub use client::Client;
pub use config::{Acks, ClientConfig, Clock, ProducerConfig, SystemClock};
pub use error::{BatchFault, Cause, Error, ErrorKind, Result};
pub use fetch::FetchedBatch;
pub use fingerprint::RecordMatch;
pub use group::CommittedOffset;
pub use leader::{FetchLimits, FetchPosition, FetchedPartition, LeaderFetch};
pub use metadata::{Broker, Cluster, PartitionMetadata, TopicMetadata};
pub use mirror::{
    MirrorAppend, MirrorBegun, MirrorMove, MirrorRefusal, MirrorRefusalKind, MirrorStanding,
    MirrorTopic,
};
pub use offsets::{EpochEnd, IsolationLevel, ListedOffset, OffsetSpec};
pub use origin::TopicOrigin;
pub use peer::{Dialer, Peer};
pub use producer::{
    Delivery, DeliveryHandle, Producer, ProducerRecord, Transaction, TransactionalWriter, Written,
};
pub use range::{FetchOptions, RangeFetch};
pub use read_ahead::ReadAheadOptions;
pub use rename::{InvalidRename, Rename};
pub use replicas::Replicas;
pub use retention::Retention;
pub use sasl::{SaslConfig, SaslMechanism};
pub use secret::SecretSource;
pub use stream::{Message, Stream};
#[doc(hidden)]
pub use tls::http_client_builder;
pub use tls::{TlsConfig, TlsFault};
