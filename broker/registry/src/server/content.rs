//! A schema as the registry holds it, and the rule that says when two are the same.

use broker_avro::schema::normalised;
use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::Reference;

/// The language of a schema.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Language {
    #[default]
    Avro,
    Json,
    Protobuf,
}

/// The things that an id stands for.
#[derive(Debug, Clone)]
pub(super) struct Content {
    pub(super) language: Language,
    pub(super) schema: String,
    pub(super) references: Vec<Reference>,
    pub(super) guid: Uuid,
    /// The text in a form that does not depend on its spelling.
    pub(super) normal: String,
}

/// The fields that a request and a stored record have in common.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Fields {
    schema: String,
    schema_type: Option<Language>,
    references: Option<Vec<Reference>>,
}

impl Content {
    /// Reads a request or a stored record, ignoring unknown fields.
    pub(super) fn of(value: &Value) -> Result<Self, String> {
        let fields = Fields::deserialize(value).map_err(|error| error.to_string())?;
        let language = fields.schema_type.unwrap_or_default();
        let normal = match language {
            Language::Avro => normalised(&fields.schema).ok(),
            Language::Json => serde_json::from_str(&fields.schema)
                .ok()
                .map(|mut json: Value| {
                    json.sort_all_objects();
                    json.to_string()
                }),
            Language::Protobuf => None,
        };
        let mut content = Self {
            language,
            normal: normal.unwrap_or_else(|| fields.schema.trim().to_owned()),
            schema: fields.schema,
            references: fields.references.unwrap_or_default(),
            guid: Uuid::nil(),
        };
        let stored = value
            .get("guid")
            .and_then(|guid| guid.as_str()?.parse().ok());
        content.guid = stored.unwrap_or_else(|| content.digest());
        Ok(content)
    }

    /// Returns the content as it will be stored: normalised, or else without the white space of JSON.
    pub(super) fn for_storing(mut self, normalize: bool) -> Self {
        if normalize {
            self.schema.clone_from(&self.normal);
        } else if let Ok(json) = serde_json::from_str::<Value>(&self.schema) {
            self.schema = json.to_string();
        }
        self.guid = self.digest();
        self
    }

    fn digest(&self) -> Uuid {
        let mut digest = Md5::new_with_prefix(&self.schema);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        Uuid::from_bytes(digest.finalize().into())
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        (self.language, &self.normal, &self.references)
            == (other.language, &other.normal, &other.references)
    }

    /// Appends its fields to an object, and leaves out the defaults as Confluent does.
    pub(super) fn added_to(&self, mut object: Map<String, Value>) -> Value {
        if self.language != Language::Avro {
            object.insert("schemaType".to_owned(), serde_json::json!(self.language));
        }
        if !self.references.is_empty() {
            object.insert("references".to_owned(), serde_json::json!(self.references));
        }
        object.insert("schema".to_owned(), self.schema.as_str().into());
        object.into()
    }
}
