//! The metadata and the rules of a schema, which Confluent calls its data contract. Clients apply them; the registry
//! stores and serves them, and they count towards the id and the GUID.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest as _, Md5};
use serde::Deserialize;
use serde_json::{Map, Value};

/// The property that repeats the number of the version.
const VERSION_PROPERTY: &str = "confluent:version";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Contract {
    metadata: Option<VerbatimJson<Metadata>>,
    rules: Option<VerbatimJson<RuleSet>>,
}

/// JSON as it was sent, with the parts of it that are compared.
#[derive(Debug, Clone, Eq)]
struct VerbatimJson<T: Eq> {
    json: Value,
    known: T,
}

impl<T: Eq> PartialEq for VerbatimJson<T> {
    fn eq(&self, other: &Self) -> bool {
        self.known == other.known
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Metadata {
    tags: BTreeMap<String, BTreeSet<String>>,
    properties: BTreeMap<String, String>,
    sensitive: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct RuleSet {
    migration_rules: Vec<Rule>,
    domain_rules: Vec<Rule>,
    encoding_rules: Vec<Rule>,
    enable_at: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Rule {
    name: String,
    doc: String,
    #[serde(default = "default_kind")]
    kind: String,
    #[serde(default = "default_mode")]
    mode: String,
    #[serde(rename = "type")]
    executor: String,
    tags: BTreeSet<String>,
    params: BTreeMap<String, String>,
    expr: String,
    on_success: String,
    on_failure: String,
    disabled: bool,
}

fn default_kind() -> String {
    "TRANSFORM".to_owned()
}

fn default_mode() -> String {
    "WRITEREAD".to_owned()
}

impl Contract {
    /// Reads the contract of a request or a stored record.
    pub(super) fn of(value: &Value) -> Result<Self, String> {
        Ok(Self {
            metadata: written(value, "metadata")?,
            rules: written(value, "ruleSet")?,
        })
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.metadata.is_none() && self.rules.is_none()
    }

    /// Takes the parts that it lacks from the subject's latest version.
    pub(super) fn inherit(&mut self, latest: &Self) {
        self.metadata = self.metadata.take().or_else(|| latest.metadata.clone());
        self.rules = self.rules.take().or_else(|| latest.rules.clone());
    }

    /// Updates the number of the version, if the metadata repeats it.
    pub(super) fn renumber(&mut self, number: i32) {
        if let Some(VerbatimJson { json, known }) = &mut self.metadata
            && let Some(stated) = json.pointer_mut(&format!("/properties/{VERSION_PROPERTY}"))
        {
            *stated = number.to_string().into();
            known
                .properties
                .insert(VERSION_PROPERTY.to_owned(), number.to_string());
        }
    }

    /// Returns true if both are equal, apart from the number of the version.
    pub(super) fn eq_ignoring_version(&self, other: &Self) -> bool {
        let unnumbered = |contract: &Self| {
            let mut metadata = contract
                .metadata
                .as_ref()
                .map(|written| written.known.clone())
                .unwrap_or_default();
            metadata.properties.remove(VERSION_PROPERTY);
            metadata
        };
        self.rules == other.rules && unnumbered(self) == unnumbered(other)
    }

    pub(super) fn add_to(&self, object: &mut Map<String, Value>) {
        object.extend(
            self.metadata
                .iter()
                .map(|part| ("metadata".to_owned(), part.json.clone())),
        );
        object.extend(
            self.rules
                .iter()
                .map(|part| ("ruleSet".to_owned(), part.json.clone())),
        );
    }

    /// Feeds the digest in Confluent's order, so that both registries give a schema the same GUID.
    pub(super) fn add_to_digest(&self, digest: &mut Md5) {
        if let Some(VerbatimJson { known, .. }) = &self.metadata {
            digest.update([1]);
            let tags = known
                .tags
                .iter()
                .flat_map(|(path, tags)| [path].into_iter().chain(tags));
            let texts = tags
                .chain(flattened(&known.properties))
                .chain(&known.sensitive);
            texts.for_each(|text| digest.update(text));
        }
        if let Some(VerbatimJson { known, .. }) = &self.rules {
            digest.update([1]);
            for rule in known
                .migration_rules
                .iter()
                .chain(&known.domain_rules)
                .chain(&known.encoding_rules)
            {
                let head = [
                    &rule.name,
                    &rule.doc,
                    &rule.kind,
                    &rule.mode,
                    &rule.executor,
                ];
                let texts = head
                    .into_iter()
                    .chain(&rule.tags)
                    .chain(flattened(&rule.params));
                texts
                    .chain([&rule.expr, &rule.on_success, &rule.on_failure])
                    .for_each(|text| digest.update(text));
                if rule.disabled {
                    digest.update([1]);
                }
            }
            digest.update(&known.enable_at);
        }
    }
}

fn flattened(map: &BTreeMap<String, String>) -> impl Iterator<Item = &String> {
    map.iter().flat_map(|(key, value)| [key, value])
}

fn written<T: Eq + for<'a> Deserialize<'a>>(
    value: &Value,
    key: &str,
) -> Result<Option<VerbatimJson<T>>, String> {
    let Some(json) = value.get(key).filter(|json| !json.is_null()) else {
        return Ok(None);
    };
    let known = T::deserialize(as_java_reads(json)).map_err(|error| format!("`{key}`: {error}"))?;
    let json = json.clone();
    Ok(Some(VerbatimJson { json, known }))
}

/// Drops nulls, and turns numbers and booleans into text, except for the one boolean field.
fn as_java_reads(json: &Value) -> Value {
    match json {
        Value::Object(members) => {
            let member = |(key, value): (&String, &Value)| match (key.as_str(), value) {
                (_, Value::Null) => None,
                ("disabled", Value::Bool(_)) => Some((key.clone(), value.clone())),
                _ => Some((key.clone(), as_java_reads(value))),
            };
            Value::Object(members.iter().filter_map(member).collect())
        }
        Value::Array(items) => items.iter().map(as_java_reads).collect(),
        Value::Number(_) | Value::Bool(_) => json.to_string().into(),
        other => other.clone(),
    }
}
