//! Avro as Kafka's users write it: schemas, their compatibility, and the bytes of a record.
//!
//! ```text
//! schema text ─► schema ─► compatibility: can this reader read that writer?
//! record value ─► framing: schema id and datum ─► binary ─► to_json
//! JSON line ─► from_json ─► datum                 datums ─► container: a file
//! ```
//! The crate does no I/O of its own and trusts no length: each one is checked against the bytes that are left.
//! The decoder that fills columns is in `loader-rows`.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most rules concern a few of Avro's fourteen types"
)]

pub mod binary;
pub mod budget;
pub mod compatibility;
pub mod container;
pub mod framing;
pub mod from_json;
pub mod logical;
mod released;
pub mod schema;
#[cfg(test)]
mod tests;
pub mod to_json;

/// The maximum nesting of a schema and of a value.
pub const MAX_DEPTH: usize = 128;
