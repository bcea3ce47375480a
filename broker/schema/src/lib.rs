//! The three schema languages of a registry. Avro has a crate of its own; Protobuf and JSON Schema are here.
//!
//! ```text
//! SchemaBundle: a text and the texts that it refers to ─► ParsedSchema ─► can this reader read that writer?
//! ```
//! This crate is internal, and does no I/O. Only the items that other crates re-export are a stable interface.
//!
//! The modules:
//! - `bundle`, `protobuf`, `json_schema`: a schema in any language; Protobuf's bytes; the rules between two schemas.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most rules concern a few of the many types"
)]

mod bundle;
#[cfg_attr(doc, doc(hidden))]
pub mod json_schema;
#[cfg_attr(doc, doc(hidden))]
pub mod protobuf;

pub use bundle::{Language, ParsedSchema, SchemaBundle};
