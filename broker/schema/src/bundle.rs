//! A schema in any language, as text and parsed.

use std::fmt;
use std::sync::Arc;

use broker_avro::budget::Budget;
use broker_avro::schema::SchemaText;
use serde::{Deserialize, Serialize};

use crate::json_schema::{self, JsonSchema};
use crate::protobuf;

/// The language of a schema, spelled as in Confluent's `schemaType`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
#[non_exhaustive]
pub enum Language {
    /// Avro.
    #[default]
    Avro,
    /// JSON Schema.
    Json,
    /// Protobuf: the text of a `.proto` file, or its descriptor in base64.
    Protobuf,
}

/// A schema with everything that it refers to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SchemaBundle {
    /// The language of all texts.
    #[serde(default, skip_serializing_if = "Language::is_avro")]
    pub language: Language,
    /// The schema itself.
    pub text: String,
    /// The schemas that it refers to, each after its own references.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    references: Vec<String>,
    /// The names by which it refers to them. Avro needs none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    names: Vec<String>,
}

/// A parsed schema. Clones are cheap.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum ParsedSchema {
    /// Avro.
    Avro(Arc<broker_avro::schema::Schema>),
    /// JSON Schema.
    Json(Arc<JsonSchema>),
    /// Protobuf.
    Protobuf(Arc<protobuf::Schema>),
}

impl Language {
    /// Returns true for the default.
    #[must_use]
    pub const fn is_avro(&self) -> bool {
        matches!(self, Self::Avro)
    }

    /// The name of the format of the records that such a schema describes, as in a job file.
    #[must_use]
    pub const fn format(self) -> &'static str {
        match self {
            Self::Avro => "avro",
            Self::Json => "json",
            Self::Protobuf => "protobuf",
        }
    }
}

impl fmt::Display for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Avro => "Avro",
            Self::Json => "JSON Schema",
            Self::Protobuf => "Protobuf",
        })
    }
}

impl SchemaBundle {
    /// Returns a schema whose `references` are names with their texts, each after its own references.
    #[must_use]
    pub fn new(language: Language, text: String, references: Vec<(String, String)>) -> Self {
        let (mut names, references): (Vec<_>, _) = references.into_iter().unzip();
        if language.is_avro() {
            names.clear();
        }
        Self {
            language,
            text,
            references,
            names,
        }
    }

    /// The names and the texts of the references; none for Avro.
    pub fn named_references(&self) -> impl Iterator<Item = (&str, &str)> {
        let names = self.names.iter().map(String::as_str);
        names.zip(self.references.iter().map(String::as_str))
    }

    /// Returns the text of an Avro schema.
    ///
    /// # Errors
    /// Names the other language.
    pub fn into_avro(self) -> Result<SchemaText, String> {
        let Self {
            language,
            text,
            references,
            ..
        } = self;
        match language {
            Language::Avro => Ok(SchemaText { text, references }),
            other => Err(format!("it is {other}, not Avro")),
        }
    }

    /// Parses the schema.
    ///
    /// # Errors
    /// Names the first mistake.
    pub fn parse(&self) -> Result<ParsedSchema, String> {
        Ok(match self.language {
            Language::Avro => {
                let parsed = self.clone().into_avro()?.parse();
                ParsedSchema::Avro(Arc::new(parsed.map_err(|invalid| invalid.to_string())?))
            }
            Language::Json => ParsedSchema::Json(Arc::new(JsonSchema::parse(self)?)),
            Language::Protobuf => ParsedSchema::Protobuf(Arc::new(protobuf::Schema::parse(self)?)),
        })
    }
}

impl From<SchemaText> for SchemaBundle {
    fn from(SchemaText { text, references }: SchemaText) -> Self {
        Self {
            text,
            references,
            ..Self::default()
        }
    }
}

impl ParsedSchema {
    /// Its language.
    #[must_use]
    pub const fn language(&self) -> Language {
        match self {
            Self::Avro(_) => Language::Avro,
            Self::Json(_) => Language::Json,
            Self::Protobuf(_) => Language::Protobuf,
        }
    }

    /// Returns true if both give every record the same values.
    #[must_use]
    pub fn decodes_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Avro(one), Self::Avro(other)) => one.decodes_like(other),
            (Self::Json(_), Self::Json(_)) => true,
            (Self::Protobuf(one), Self::Protobuf(other)) => one.decodes_like(other),
            _ => false,
        }
    }

    /// Checks that a program with this schema can read the records of `writer`.
    ///
    /// # Errors
    /// Names the first obstacle, or the limit of the budget.
    pub fn can_read(&self, writer: &Self, budget: &mut Budget) -> Result<(), String> {
        match (self, writer) {
            (Self::Avro(reader), Self::Avro(writer)) => {
                broker_avro::compatibility::check_within(reader, writer, budget)
            }
            (Self::Json(reader), Self::Json(writer)) => {
                json_schema::compatibility::check(reader, writer, budget)
            }
            (Self::Protobuf(reader), Self::Protobuf(writer)) => {
                protobuf::compatibility::check(reader, writer, budget)
            }
            _ => Err(format!(
                "{} cannot read {}",
                self.language(),
                writer.language()
            )),
        }
    }
}
