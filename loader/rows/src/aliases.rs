//! The other names of the fields that a filter or `[privacy]` names, so that a renamed field stays selected.
//!
//! Avro states a field's earlier names. In Protobuf, the names of one number in different versions belong together.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use broker_avro::schema::{Kind, Schema};
use broker_schema::ParsedSchema;
use serde::{Deserialize, Serialize};

/// The limit on the spellings of one path.
const MAX_SPELLINGS: usize = 256;

/// For each segment of a path, its other names. A Protobuf field's identity, such as `shop.User#2`, is one of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FieldAliases(BTreeMap<String, BTreeSet<String>>);

/// Returns true if two names differ at most in case.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || (!one.is_ascii() && one.to_lowercase() == other.to_lowercase())
}

impl FieldAliases {
    /// Finds the other names for the segments of `paths` in `schemas`, beside those that `earlier` has for them.
    #[must_use]
    pub fn find<'a>(
        paths: impl IntoIterator<Item = &'a str>,
        earlier: Option<&Self>,
        schemas: &[ParsedSchema],
    ) -> Self {
        let fields: BTreeSet<_> = schemas.iter().flat_map(names_by_field).collect();
        let mut found = BTreeMap::new();
        for segment in paths.into_iter().flat_map(|path| path.split('.')) {
            let known = earlier.and_then(|earlier| earlier.0.get(segment));
            let mut names = known.cloned().unwrap_or_default();
            // The first round finds a Protobuf field's identity, and the second its names in the other versions.
            for _ in 0..2 {
                for field in &fields {
                    let is_known = |name: &String| {
                        is_same_name(name, segment) || (is_identity(name) && names.contains(name))
                    };
                    if field.iter().any(is_known) {
                        names.extend(field.iter().filter(|name| *name != segment).cloned());
                    }
                }
            }
            found.insert(segment.to_owned(), names);
        }
        let has_any = found.values().any(|names| !names.is_empty());
        Self(if has_any { found } else { BTreeMap::new() })
    }

    /// Returns true if no field has another name.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the path, followed by its other spellings.
    #[must_use]
    pub fn spellings(&self, path: &str) -> Vec<String> {
        let mut spelled = vec![Vec::new()];
        for segment in path.split('.') {
            let others = self
                .0
                .get(segment)
                .into_iter()
                .flatten()
                .filter(|name| !is_identity(name));
            let names = [segment].into_iter().chain(others.map(String::as_str));
            let longer = names.flat_map(|name| {
                spelled
                    .iter()
                    .map(move |start| [start.as_slice(), &[name]].concat())
            });
            spelled = longer.take(MAX_SPELLINGS).collect();
        }
        spelled.iter().map(|segments| segments.join(".")).collect()
    }

    /// Returns a segment, and a name for its field that `schema` has and these aliases lack.
    pub(crate) fn unknown_name(&self, schema: &ParsedSchema) -> Option<(&str, String)> {
        names_by_field(schema).into_iter().find_map(|field| {
            let [identity, name] = <[String; 2]>::try_from(field)
                .ok()
                .filter(|[first, _]| is_identity(first))?;
            let (segment, names) = self.0.iter().find(|(_, names)| names.contains(&identity))?;
            (!names.contains(&name) && !self.0.contains_key(&name))
                .then_some((segment.as_str(), name))
        })
    }
}

fn is_identity(name: &str) -> bool {
    name.contains('#')
}

/// Returns the names of each field that has several.
fn names_by_field(schema: &ParsedSchema) -> Vec<Vec<String>> {
    match schema {
        ParsedSchema::Avro(schema) => avro_names(schema),
        ParsedSchema::Protobuf(schema) => schema
            .messages()
            .flat_map(|message| {
                let fields = message.fields.iter();
                fields.map(|field| {
                    vec![
                        format!("{}#{}", message.name, field.number),
                        field.name.clone(),
                    ]
                })
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn avro_names(schema: &Schema) -> Vec<Vec<String>> {
    let (mut open, mut seen, mut found) = (vec![schema.root()], HashSet::new(), Vec::new());
    while let Some(id) = open.pop() {
        match &schema.get(id).kind {
            _ if !seen.insert(id) => {}
            Kind::Union(branches) => open.extend(branches),
            Kind::Array(item) | Kind::Map(item) => open.push(*item),
            other => {
                open.extend(other.fields().iter().map(|field| field.type_id));
                let renamed = other
                    .fields()
                    .iter()
                    .filter(|field| !field.aliases.is_empty());
                found.extend(
                    renamed
                        .map(|field| [std::slice::from_ref(&field.name), &field.aliases].concat()),
                );
            }
        }
    }
    found
}
