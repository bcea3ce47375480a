//! Records to rows to file bytes: columns, decoding, grouping, encoding.
//!
//! ```text
//! record batch ─► transform: decode ─► partitioner ─► rows by directory ─► encode ─► bytes of a file
//!                              └───────────┴────────► rejected
//! ```
//! [`schema`] describes the columns, infers them from records and says how they may change.
//! [`untaken`] counts everything in the records that did not reach a column.
//!
//! The crate is synchronous and does no I/O: it knows no store, no broker and no clock, so the same
//! records and settings always give the same bytes.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "Arrow has dozens of types, and the columns use few of them"
)]

pub mod decode;
pub mod encode;
mod headers;
pub mod partitioner;
pub mod quantity;
pub mod rejected;
pub mod schema;
pub mod transform;
pub mod untaken;
