//! The format of a topic's record values, as a plan pins it.

use broker_avro::framing::WireFormat;
use broker_avro::schema::{InvalidSchema, Schema, SchemaText};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ReportedType;
use crate::columns::{Column, ColumnType, TableSchema, VALUE};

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
}

impl ValueFormat {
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
            Self::Json | Self::Avro { .. } => None,
        }
    }

    /// Parses the reader schema, if there is one.
    ///
    /// # Errors
    /// The schema or one of its defaults is invalid.
    pub fn reader(&self) -> Result<Option<Schema>, UnusableFormat> {
        let Self::Avro {
            reader: Some(text), ..
        } = self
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
        match schema.columns.as_slice() {
            [column] if column.json_key() == VALUE && column.column_type == only.column_type => {
                Ok(())
            }
            _ => Err(UnusableFormat::Columns((&only.column_type).into())),
        }
    }
}
