//! The schema registry, from both sides.
//!
//! ```text
//! client: schema id and subject ─► a directory of files, or HTTP ─► schema with its references
//! server: HTTP ─► api (no I/O) ─► records ─► the topic `_schemas` ─► catalog
//! ```

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most matches pick a few JSON types or schema ids"
)]

pub mod client;
mod released;
pub mod server;
mod subject;

use serde::{Deserialize, Serialize};

/// The media type of Confluent's REST interface.
const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// The size limit of an HTTP body. JSON inside a JSON string can double in size.
const MAX_BODY_BYTES: usize = 3 * broker_avro::schema::MAX_SCHEMA_BYTES;

/// The limit on the schemas that one schema refers to, directly or not.
const MAX_REFERENCES: usize = 1_000;

/// A use of another subject's schema.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

fn defined_twice(name: &str) -> String {
    format!(
        "two of its references define `{name}` differently; give them the same `name`, so that the first one counts"
    )
}
