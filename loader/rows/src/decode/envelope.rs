//! Takes a row out of the envelopes of Kafka Connect and Debezium.
//!
//! ```text
//! JSON ─► connect: the payload, as an Avro datum if it has a schema ─┐
//! Avro ──────────────────────────────────────────────────────────────┴─► debezium: the changed row, its operation and source
//! ```
//! Connect's types thus have the same columns in JSON as in Avro.

mod connect;
mod debezium;

use serde::{Deserialize, Serialize};

use self::connect::ConnectReader;
use self::debezium::ChangeReader;
pub(super) use self::debezium::SOURCE_TIME;
pub use self::debezium::change_columns;
pub(crate) use self::debezium::is_change_field;
use super::content::Content;
use super::json::members;

/// The structure around a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Envelope {
    /// The record is the row.
    None,
    /// The object with `schema` and `payload` that Connect's JSON converter writes.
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
        match payload {
            _ if has("op") && has("source") && has_row("before") && has_row("after") => {
                Self::Debezium
            }
            Some(_) => Self::Connect,
            None => Self::None,
        }
    }
}

#[derive(Debug)]
pub(super) struct EnvelopeReader {
    connect: ConnectReader,
    changes: Option<ChangeReader>,
}

impl EnvelopeReader {
    pub(super) fn new(envelope: Envelope) -> Self {
        Self {
            connect: ConnectReader::default(),
            changes: (envelope == Envelope::Debezium).then(ChangeReader::default),
        }
    }

    pub(super) fn open<'a>(&'a mut self, content: Content<'a>) -> Result<Content<'a>, String> {
        let content = match content {
            Content::Json(json, _) => self.connect.open(json)?,
            other => other,
        };
        match &mut self.changes {
            Some(changes) => changes.open(content),
            None => Ok(content),
        }
    }
}
