//! Kafka's wire protocol and record batches: bytes to types and back.
//!
//! ```text
//!  socket ──► frame ──► RequestHeader / ResponseHeader ──► messages::FetchRequest, …
//!                                                             │ records: Bytes
//!                                                             ▼
//!                                       record::batches ──► RecordBatch ──► Records ──► Record
//! ```
//!
//! This crate uses no sockets, clocks or files. Every decoder is safe for hostile input: it never panics,
//! checks every length against the remaining bytes before allocating, and returns slices of its input.
//!
//! - [`ids`]: topic names and ids.
//! - [`primitives`]: integers, varints, strings as Kafka writes them.
//! - [`frame`]: length prefix, request and response headers.
//! - [`messages`]: one file per API, each a table of fields with their versions.
//! - [`record`]: record batches, version 2.
//! - [`sasl`]: PLAIN and SCRAM, for client and server.
//! - [`subscription`]: the subscriptions and assignments of consumer groups.
//! - [`error_code`]: Kafka's error codes and their retry classes.
//! - [`partitioning`]: the Java client's choice of a partition for a key.
//! - [`topic_settings`]: names of settings that only logferry has.
//! - [`copies`]: the terms that a mirror and its target share.

pub mod copies;
pub mod error_code;
pub mod frame;
pub mod ids;
pub mod messages;
pub mod partitioning;
pub mod primitives;
pub mod record;
pub mod sasl;
pub mod subscription;
#[doc(hidden)]
pub mod successor;
#[cfg(test)]
mod testing;
pub mod topic_settings;

pub use broker_common::{causes, saved_text};
pub use error_code::ErrorCode;
pub use ids::{InvalidTopicId, InvalidTopicName, TopicId, TopicName};
pub use partitioning::{murmur2, partition_for_key};
pub use primitives::{DecodeError, DecodeFault, EncodeError, EncodeFault};

/// The string type of messages: a UTF-8 checked slice of a [`bytes::Bytes`].
pub use bytestring::ByteString;

/// Parses durations and sizes in configuration.
pub mod quantity {
    pub use broker_common::quantity::{
        NotADuration, NotASize, deserialize_optional_size, deserialize_size, duration, size,
    };
}
