//! A schema as the registry holds it, and the rule that says when two are the same.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::schema::{normalised, parse_json};
pub(super) use broker_schema::Language;
use md5::{Digest as _, Md5};
use serde::Deserialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::contract::Contract;
use crate::Reference;

/// The things that an id stands for.
#[derive(Debug, Clone)]
pub(super) struct SchemaContent {
    pub(super) language: Language,
    pub(super) schema: String,
    pub(super) references: Vec<Reference>,
    pub(super) contract: Contract,
    pub(super) guid: Uuid,
    /// The GUID without the contract. Earlier releases gave it out, so records may carry it.
    pub(super) plain_guid: Uuid,
    /// The text in a form that does not depend on its spelling.
    pub(super) normal: String,
}

/// The fields that a request and a stored record have in common.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SchemaFields {
    schema: String,
    schema_type: Option<Language>,
    references: Option<Vec<Reference>>,
}

impl SchemaContent {
    /// Reads a request or a stored record, ignoring unknown fields.
    pub(super) fn of(value: &Value) -> Result<Self, String> {
        let fields = SchemaFields::deserialize(value).map_err(|error| error.to_string())?;
        let language = fields.schema_type.unwrap_or_default();
        let normal = match language {
            Language::Avro => normalised(&fields.schema).ok(),
            Language::Json => serde_json::from_str(&fields.schema)
                .ok()
                .map(|mut json: Value| {
                    json.sort_all_objects();
                    json.to_string()
                }),
            _ => None,
        };
        let mut content = Self {
            language,
            normal: normal.unwrap_or_else(|| fields.schema.trim().to_owned()),
            schema: fields.schema,
            references: fields.references.unwrap_or_default(),
            contract: Contract::of(value)?,
            guid: Uuid::nil(),
            plain_guid: Uuid::nil(),
        };
        content.compute_guids();
        let text = |name| value.get(name).and_then(Value::as_str);
        // Confluent stores the digest if it has encrypted a part of the metadata.
        let digest = text("md5").and_then(|md5| Uuid::from_slice(&STANDARD.decode(md5).ok()?).ok());
        let stored = digest.or_else(|| text("guid")?.parse().ok());
        content.guid = stored.unwrap_or(content.guid);
        Ok(content)
    }

    /// Returns the content as it will be stored: normalised, or else without white space and comments.
    pub(super) fn for_storing(mut self, normalize: bool) -> Self {
        if normalize {
            self.schema.clone_from(&self.normal);
        } else if let Ok(json) = parse_json(&self.schema) {
            self.schema = json.to_string();
        }
        self.compute_guids();
        self
    }

    fn compute_guids(&mut self) {
        let mut digest = Md5::new_with_prefix(&self.schema);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        self.plain_guid = Uuid::from_bytes(digest.clone().finalize().into());
        self.contract.add_to_digest(&mut digest);
        self.guid = Uuid::from_bytes(digest.finalize().into());
    }

    /// Returns true if both are the same schema, whatever their contracts.
    pub(super) fn has_same_schema(&self, other: &Self) -> bool {
        (self.language, &self.normal, &self.references)
            == (other.language, &other.normal, &other.references)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.has_same_schema(other) && self.contract == other.contract
    }

    /// Appends its fields to an object, and leaves out the defaults as Confluent does.
    pub(super) fn added_to(&self, mut object: Map<String, Value>) -> Value {
        if self.language != Language::Avro {
            object.insert("schemaType".to_owned(), serde_json::json!(self.language));
        }
        if !self.references.is_empty() {
            object.insert("references".to_owned(), serde_json::json!(self.references));
        }
        self.contract.add_to(&mut object);
        object.insert("schema".to_owned(), self.schema.as_str().into());
        object.into()
    }
}
