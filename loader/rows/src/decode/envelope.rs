//! Takes a row out of the envelopes of Kafka Connect and Debezium.
//!
//! ```text
//! JSON, Protobuf ─► connect: the payload, as an Avro datum if it has a schema ─┐
//! Avro ────────────────────────────────────────────────────────────────────────┴─► debezium: the changed row
//! ```
//! Connect's types thus have the same columns through every converter.

mod change_json;
mod connect;
mod connect_payload;
mod converters;
mod debezium;
mod key_check;
mod mongodb;
mod placeholders;

use serde::{Deserialize, Serialize};

pub(super) use self::change_json::ChangeColumns;
use self::connect::ConnectReader;
pub(crate) use self::connect::REQUIRED_DEFAULT;
pub use self::connect::is_null_payload;
pub use self::converters::needs_envelope;
use self::debezium::ChangeReader;
pub(super) use self::debezium::read_variable_decimal;
pub(crate) use self::debezium::{SOURCE, SOURCE_TIME, is_change_field, is_variable_decimal};
pub use self::debezium::{change_columns, source_example};
pub(super) use self::key_check::KeyCheck;
pub use self::mongodb::is_document_event;
pub(crate) use self::mongodb::{is_document, is_document_date};
pub(crate) use self::placeholders::{count_placeholders, is_placeholder, restore_placeholders};
use super::content::Content;
use super::json::{FieldLookup, lookup, members};

/// The structure around a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Envelope {
    /// The record is the row.
    None,
    /// A row from one of Connect's converters. The one for JSON writes an object with `schema` and `payload`.
    Connect,
    /// Debezium's change event, which may be inside that object.
    Debezium,
}

impl Envelope {
    /// Returns the envelope that a record has, judging by its JSON.
    #[must_use]
    pub fn of_json(json: &str) -> Self {
        let payload = connect::split(json.as_bytes()).map(|(_, payload)| payload);
        let fields = members(payload.unwrap_or(json).as_bytes()).unwrap_or_default();
        let has = |wanted: &str| fields.iter().any(|(key, _)| key == wanted);
        // The events of MongoDB hold their documents as text.
        let has_row = |wanted: &str| {
            fields
                .iter()
                .any(|(key, value)| key == wanted && !value.starts_with('"'))
        };
        // Protobuf leaves out a row that is null.
        let names_connector = matches!(
            lookup(payload.unwrap_or(json), "source.connector"),
            FieldLookup::Found(_)
        );
        let has_rows =
            [("before", "after"), ("after", "before")]
                .into_iter()
                .any(|(row, other)| {
                    has_row(row) && (has_row(other) || (names_connector && !has(other)))
                });
        match payload {
            _ if has("op") && has("source") && has_rows => Self::Debezium,
            Some(_) => Self::Connect,
            None => Self::None,
        }
    }
}

#[derive(Debug)]
pub(super) struct EnvelopeReader {
    connect: ConnectReader,
    changes: Option<ChangeReader>,
    pub(super) reads_json_schemas: bool,
}

impl EnvelopeReader {
    pub(super) fn new(envelope: Envelope) -> Self {
        Self {
            connect: ConnectReader::default(),
            reads_json_schemas: true,
            changes: (envelope == Envelope::Debezium).then(ChangeReader::default),
        }
    }

    /// Returns `None` unless the records are change events.
    pub(super) fn key_check(&mut self) -> Option<&mut KeyCheck> {
        Some(&mut self.changes.as_mut()?.key_check)
    }

    pub(super) fn open<'a>(&'a mut self, content: Content<'a>) -> Result<Content<'a>, String> {
        let content = match content {
            Content::Json(json, Some(schema)) if self.reads_json_schemas => {
                self.connect.open_json_schema(json, schema)?
            }
            Content::Json(json, _) => self.connect.open(json)?,
            Content::Protobuf(message) => self.connect.open_protobuf(message)?,
            other => other,
        };
        match &mut self.changes {
            Some(changes) => changes.open(content),
            None => Ok(content),
        }
    }
}
