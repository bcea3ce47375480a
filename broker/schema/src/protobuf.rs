//! Protobuf: schemas, and the bytes of a message.
//!
//! ```text
//! .proto text or descriptors ─► files: linked by prost-reflect ─► Schema
//! bytes ─► wire: the values of each field ─► to_json, or the columns of `loader-rows`
//! ```
//! No length is trusted: each one is checked against the bytes that are left.

mod column_spelling;
pub(crate) mod compatibility;
mod defaults;
pub mod files;
pub mod indexes;
mod schema;
pub mod to_json;
pub mod wire;

pub use schema::{
    Cardinality, DefaultValue, Enum, Field, Kind, Message, MessageId, Schema, WellKnown,
};

/// The maximum nesting of messages and of declarations. It is the default of Google's libraries.
pub const MAX_DEPTH: usize = 100;
