//! Standard spellings of a schema: one for its encoding alone, and one for everything it says.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::parse::{self, full_name, namespace, primitive, qualified};
use super::{InvalidSchema, Kind, Schema, TypeId};

impl Schema {
    /// Returns the specification's Parsing Canonical Form. Schemas with the same form have the same encoding.
    #[must_use]
    pub fn canonical_form(&self) -> String {
        self.canonical(self.root, &mut HashSet::new()).to_string()
    }

    /// Returns the CRC-64-AVRO of the canonical form, which identifies the schema in the single-object encoding.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        const EMPTY: u64 = 0xc15d_213a_a4d7_a795;
        let step = |sum: u64, _| (sum >> 1) ^ (EMPTY * (sum & 1));
        let add = |sum: u64, byte: u8| (0..8).fold(sum ^ u64::from(byte), step);
        self.canonical_form().bytes().fold(EMPTY, add)
    }

    fn canonical(&self, id: TypeId, seen: &mut HashSet<TypeId>) -> Value {
        let kind = &self.get(id).kind;
        if !seen.insert(id) {
            return kind.label().into();
        }
        let mut inner = |id: TypeId| self.canonical(id, seen);
        match kind {
            Kind::Array(items) => json!({ "type": "array", "items": inner(*items) }),
            Kind::Map(values) => json!({ "type": "map", "values": inner(*values) }),
            Kind::Union(branches) => branches.iter().copied().map(inner).collect(),
            Kind::Record(name, fields) => {
                let fields: Value = fields
                    .iter()
                    .map(|field| json!({ "name": field.name, "type": inner(field.type_id) }))
                    .collect();
                json!({ "name": name.full, "type": "record", "fields": fields })
            }
            Kind::Enum(name, symbols) => {
                json!({ "name": name.full, "type": "enum", "symbols": symbols.all })
            }
            Kind::Fixed(name, size) => json!({ "name": name.full, "type": "fixed", "size": size }),
            primitive => primitive.word().into(),
        }
    }
}

/// Rewrites a schema so that spelling no longer matters: white space, the order of keys, the place of namespaces,
/// and `{"type": "int"}` for `"int"`. Unlike the canonical form, it keeps defaults, docs and logical types.
///
/// # Errors
/// The text is not JSON.
pub fn normalised(text: &str) -> Result<String, InvalidSchema> {
    let value = parse::json(text).map_err(InvalidSchema)?;
    Ok(normal_type(value, "", &mut HashSet::new()).to_string())
}

/// `defined` holds the full names so far.
fn normal_type(value: Value, space: &str, defined: &mut HashSet<String>) -> Value {
    let mut object = match value {
        Value::String(name) if primitive(&name).is_none() => {
            let full = qualified(&name, space);
            let is_global = !defined.contains(&full) && defined.contains(&name);
            return if is_global { name } else { full }.into();
        }
        Value::Array(branches) => {
            let normal = |branch| normal_type(branch, space, defined);
            return branches.into_iter().map(normal).collect();
        }
        Value::Object(object) => object,
        other => return other,
    };
    if let (1, Some(only)) = (object.len(), object.get("type")) {
        return normal_type(only.clone(), space, defined);
    }
    let word = object.get("type").and_then(Value::as_str);
    let is_named = matches!(word, Some("record" | "error" | "enum" | "fixed"));
    let full = full_name(&object, space).ok().filter(|_| is_named);
    if let Some(full) = &full {
        object.insert("name".to_owned(), super::short_name(full).into());
        match namespace(full) {
            own if own == space => object.remove("namespace"),
            own => object.insert("namespace".to_owned(), own.into()),
        };
        defined.insert(full.clone());
    }
    let space = full.as_deref().map_or(space, namespace);
    for key in ["items", "values"] {
        if let Some(inner) = object.get_mut(key) {
            *inner = normal_type(inner.take(), space, defined);
        }
    }
    let fields = object.get_mut("fields").and_then(Value::as_array_mut);
    for field in fields
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        if let Some(inner) = field.get_mut("type") {
            *inner = normal_type(inner.take(), space, defined);
        }
        *field = in_order(std::mem::take(field), &["name", "type", "doc", "default"]);
    }
    in_order(object, &["type", "name", "namespace", "doc"]).into()
}

/// Puts the keys of `first` in that order, and all others after them by name.
fn in_order(object: Map<String, Value>, first: &[&str]) -> Map<String, Value> {
    let mut members: Vec<_> = object.into_iter().collect();
    members.sort_by_cached_key(|(key, _)| {
        let rank = first.iter().position(|known| known == key);
        (rank.unwrap_or(usize::MAX), key.clone())
    });
    members.into_iter().collect()
}
