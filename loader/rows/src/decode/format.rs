//! The format of a topic's record values, as a plan pins it.

use std::sync::Arc;

use broker_avro::framing::WireFormat;
use broker_avro::schema::{InvalidSchema, Schema, SchemaText};
use broker_schema::protobuf::{self, MessageId};
use broker_schema::{Language, ParsedSchema, SchemaBundle};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::envelope::SOURCE_TIME;
use super::{Envelope, LineFormat, LineSyntax, LogFormat, ScalarFormat};
use crate::ReportedType;
use crate::columns::{Column, ColumnType, TableSchema, VALUE, is_of_key};

/// The encoding of record values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum ValueFormat {
    /// One JSON object.
    #[default]
    Json,
    /// One Avro datum.
    Avro {
        /// The way in which a record names its writer schema.
        framing: WireFormat,
        /// The schema whose aliases, defaults and enum symbols apply. Without one, fields go to columns by name.
        reader: Option<SchemaText>,
    },
    /// UTF-8 text.
    Text,
    /// Any bytes.
    Raw,
    /// One JSON object after the id of its JSON Schema.
    #[non_exhaustive]
    FramedJson {
        /// The way in which a record names its schema.
        framing: WireFormat,
    },
    /// One Protobuf message.
    Protobuf(ProtobufFormat),
    /// One line of text with fields.
    Lines(LineFormat),
    /// A row inside an envelope.
    #[non_exhaustive]
    Enveloped {
        /// The envelope.
        envelope: Envelope,
        /// The format of the whole record: JSON, Avro or Protobuf.
        inner: Box<Self>,
    },
    /// One number or UUID. Only keys have this format.
    Scalar(ScalarFormat),
}

/// The way in which Protobuf records name their type.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ProtobufFormat {
    /// True for Confluent's framing. Without it, every record is the `message` of the `reader`.
    pub is_framed: bool,
    /// The schema that reads the messages that it declares, instead of their writers'.
    pub reader: Option<SchemaBundle>,
    /// The name of the message. Default: the reader's only one that is no part of another.
    pub message: Option<String>,
}

impl ProtobufFormat {
    /// Parses the reader schema, if there is one.
    ///
    /// # Errors
    /// The schema is invalid.
    pub fn parsed_reader(&self) -> Result<Option<Arc<protobuf::Schema>>, UnusableFormat> {
        let invalid =
            |why| UnusableFormat::Setting(format!("the Protobuf schema is invalid: {why}"));
        match self
            .reader
            .as_ref()
            .map(SchemaBundle::parse)
            .transpose()
            .map_err(invalid)?
        {
            None => Ok(None),
            Some(ParsedSchema::Protobuf(schema)) => Ok(Some(schema)),
            Some(other) => Err(invalid(format!("it is {}", other.language()))),
        }
    }

    /// Returns the message of the records in the reader schema.
    ///
    /// # Errors
    /// The schema has no such message, or several.
    pub fn message_of(&self, reader: &protobuf::Schema) -> Result<MessageId, UnusableFormat> {
        let unclear = |why| {
            UnusableFormat::Setting(format!("{why}; name one with `records.types` or --type"))
        };
        reader.chosen(self.message.as_deref()).map_err(unclear)
    }
}

/// The reason that a format cannot fill a schema's columns.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum UnusableFormat {
    /// Text and raw values have no fields.
    #[error(
        "this `records.format` fills only the column {{ name = \"value\", type = \"{0}\" }}; to replace a dataset's columns, declare it in `[schema]`"
    )]
    Columns(ReportedType),
    /// The reader schema is invalid.
    #[error("the reader schema is invalid: {0}")]
    Reader(InvalidSchema),
    /// Another setting of the format is invalid.
    #[error("{0}")]
    Setting(String),
}

impl ValueFormat {
    /// Returns true if a Protobuf schema of the job's own gives the fields their names.
    pub(crate) const fn has_reader(&self) -> bool {
        matches!(self, Self::Protobuf(protobuf) if protobuf.reader.is_some())
    }

    pub(crate) const fn has_envelope(&self) -> bool {
        matches!(self, Self::Enveloped { .. })
    }

    /// Returns true for Connect's Protobuf converter. A dropped column passes its number on to the next one.
    #[must_use]
    #[doc(hidden)]
    pub fn numbers_fields_by_position(&self) -> bool {
        self.has_envelope() && self.language() == Language::Protobuf
    }

    pub(crate) const fn log(&self) -> Option<LogFormat> {
        match self {
            Self::Lines(LineFormat {
                syntax: LineSyntax::Log(log),
                ..
            }) => Some(*log),
            _ => None,
        }
    }

    /// Returns true if the records are Debezium's change events.
    pub(crate) const fn has_changes(&self) -> bool {
        matches!(
            self,
            Self::Enveloped {
                envelope: Envelope::Debezium,
                ..
            }
        )
    }

    /// Returns the field in which this format has the time of each event, if there is one.
    #[must_use]
    pub fn time_field(&self) -> Option<&'static str> {
        match self.log() {
            Some(_) => Some("time"),
            None => self.has_changes().then_some(SOURCE_TIME),
        }
    }

    /// Returns true for the default.
    #[must_use]
    pub const fn is_json(&self) -> bool {
        matches!(self, Self::Json)
    }

    /// Returns the column of a format whose values have no fields.
    #[must_use]
    pub fn only_column(&self) -> Option<Column> {
        match self {
            Self::Text => Some(Column::new(VALUE, ColumnType::String)),
            Self::Raw => Some(Column::new(VALUE, ColumnType::Binary)),
            _ => None,
        }
    }

    /// Returns JSON in a registry's framing.
    #[must_use]
    pub const fn framed_json(framing: WireFormat) -> Self {
        Self::FramedJson { framing }
    }

    /// Returns this format inside an envelope.
    #[must_use]
    pub fn inside(self, envelope: Envelope) -> Self {
        match envelope {
            Envelope::None => self,
            _ => Self::Enveloped {
                envelope,
                inner: Box::new(self),
            },
        }
    }

    /// Returns the format of the whole record.
    #[must_use]
    pub fn without_envelope(&self) -> &Self {
        match self {
            Self::Enveloped { inner, .. } => inner,
            plain => plain,
        }
    }

    /// Returns the language of the schemas that the records name.
    #[must_use]
    pub fn language(&self) -> Language {
        match self.without_envelope() {
            Self::Json | Self::FramedJson { .. } => Language::Json,
            Self::Protobuf(_) => Language::Protobuf,
            _ => Language::Avro,
        }
    }

    /// Returns the way in which a record names the schema that a decoder must learn, if it needs one.
    #[must_use]
    pub fn framing(&self) -> Option<WireFormat> {
        match self.without_envelope() {
            Self::Avro { framing, .. } | Self::FramedJson { framing } => Some(*framing),
            Self::Protobuf(protobuf) => protobuf.is_framed.then_some(WireFormat::Confluent),
            _ => None,
        }
    }

    /// Parses the Avro reader schema, if there is one.
    ///
    /// # Errors
    /// The schema or one of its defaults is invalid.
    pub fn reader(&self) -> Result<Option<Schema>, UnusableFormat> {
        let Self::Avro {
            reader: Some(text), ..
        } = self.without_envelope()
        else {
            return Ok(None);
        };
        let parsed = text
            .parse()
            .and_then(|schema| schema.validate_as_reader().map(|()| schema));
        parsed.map(Some).map_err(UnusableFormat::Reader)
    }

    /// Checks that the format can fill the schema's columns.
    ///
    /// # Errors
    /// Returns the conflict.
    pub fn check(&self, schema: &TableSchema) -> Result<(), UnusableFormat> {
        let Some(only) = self.only_column() else {
            return Ok(());
        };
        let of_value: Vec<_> = schema
            .columns
            .iter()
            .filter(|column| !is_of_key(column.json_key()))
            .collect();
        match of_value.as_slice() {
            [column] if column.json_key() == VALUE && column.column_type == only.column_type => {
                Ok(())
            }
            _ => Err(UnusableFormat::Columns((&only.column_type).into())),
        }
    }
}
