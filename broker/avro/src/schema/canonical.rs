//! Standard spellings of a schema: one for its encoding alone, and one for everything it says.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::parse::primitive;
use super::{InvalidSchema, Kind, Schema, TypeId, parse_json};
use crate::logical::{AnyDecimal, Logical};

/// The types that a walk through a schema has met.
#[derive(Default)]
struct VisitedTypes {
    seen: HashSet<TypeId>,
    logical_types: Vec<(Option<Logical>, Option<Logical>, Option<AnyDecimal>)>,
}

impl Schema {
    /// Returns the specification's Parsing Canonical Form. Schemas with the same form have the same encoding.
    #[must_use]
    pub fn canonical_form(&self) -> String {
        self.canonical(self.root, &mut VisitedTypes::default())
            .to_string()
    }

    /// Returns true if both schemas give the same bytes the same values: their canonical forms and their logical
    /// types are equal.
    #[must_use]
    pub fn decodes_like(&self, other: &Self) -> bool {
        let (mut own, mut others) = (VisitedTypes::default(), VisitedTypes::default());
        self.canonical(self.root, &mut own) == other.canonical(other.root, &mut others)
            && own.logical_types == others.logical_types
    }

    /// Returns the CRC-64-AVRO of the canonical form, which identifies the schema in the single-object encoding.
    #[must_use]
    pub fn fingerprint(&self) -> u64 {
        const EMPTY: u64 = 0xc15d_213a_a4d7_a795;
        let step = |sum: u64, _| (sum >> 1) ^ (EMPTY * (sum & 1));
        let add = |sum: u64, byte: u8| (0..8).fold(sum ^ u64::from(byte), step);
        self.canonical_form().bytes().fold(EMPTY, add)
    }

    fn canonical(&self, id: TypeId, walk: &mut VisitedTypes) -> Value {
        let kind = &self.get(id).kind;
        if !walk.seen.insert(id) {
            return kind.label().into();
        }
        walk.logical_types
            .push((self.get(id).logical, self.time_of(id), self.decimal_of(id)));
        let mut inner = |id: TypeId| self.canonical(id, walk);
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
/// `{"type": "int"}` for `"int"`, and attributes that only repeat their default. Unlike the canonical form, it keeps
/// defaults, docs and logical types.
///
/// # Errors
/// The text is not JSON.
pub fn normalised(text: &str) -> Result<String, InvalidSchema> {
    Ok(normal_type(parse_json(text)?, "").to_string())
}

pub(super) fn normal_type(value: Value, space: &str) -> Value {
    let mut object = match value {
        Value::String(name) => {
            return match name.rsplit_once('.') {
                Some((own, short)) if own == space && primitive(short).is_none() => short.into(),
                _ => name.into(),
            };
        }
        Value::Array(branches) => {
            return branches
                .into_iter()
                .map(|branch| normal_type(branch, space))
                .collect();
        }
        Value::Object(object) => object,
        other => return other,
    };
    if let (1, Some(only)) = (object.len(), object.get("type")) {
        return normal_type(only.clone(), space);
    }
    let word = object.get("type").and_then(Value::as_str);
    let is_named = matches!(word, Some("record" | "error" | "enum" | "fixed"));
    let own_space = if is_named {
        split_name(&mut object)
    } else {
        None
    };
    if let Some(own) = own_space.as_deref().filter(|own| *own != space) {
        object.insert("namespace".to_owned(), own.into());
    }
    let space = own_space.as_deref().unwrap_or(space);
    if is_named {
        normal_attributes(&mut object, space);
    }
    for key in ["items", "values"] {
        if let Some(inner) = object.get_mut(key) {
            *inner = normal_type(inner.take(), space);
        }
    }
    let fields = object.get_mut("fields").and_then(Value::as_array_mut);
    for field in fields
        .into_iter()
        .flatten()
        .filter_map(Value::as_object_mut)
    {
        if let Some(inner) = field.get_mut("type") {
            *inner = normal_type(inner.take(), space);
        }
        normal_attributes(field, "");
        if let Some(Value::String(order)) = field.get_mut("order") {
            order.make_ascii_lowercase();
        }
        field.retain(|key, value| key != "order" || value != "ascending");
        *field = in_order(std::mem::take(field), &["name", "type", "doc", "default"]);
    }
    in_order(object, &["type", "name", "namespace", "doc"]).into()
}

/// Spells the aliases of a type or a field as a set of names relative to `space`, and drops an empty one and a `doc` of null.
fn normal_attributes(object: &mut Map<String, Value>, space: &str) {
    if let Some(Value::Array(aliases)) = object.get_mut("aliases") {
        for alias in aliases.iter_mut() {
            let short = alias.as_str().and_then(|alias| alias.rsplit_once('.'));
            if let Some((_, short)) = short.filter(|(own, _)| *own == space) {
                *alias = short.into();
            }
        }
        aliases.sort_by(|one, other| one.as_str().cmp(&other.as_str()));
        aliases.dedup();
    }
    object.retain(|key, value| match key.as_str() {
        "aliases" => value.as_array().is_none_or(|aliases| !aliases.is_empty()),
        "doc" => !value.is_null(),
        _ => true,
    });
}

/// Takes the namespace out of a definition, from its name or from its own key.
fn split_name(object: &mut Map<String, Value>) -> Option<String> {
    let stated = object.remove("namespace");
    let name = object.get_mut("name")?;
    let Some((space, short)) = name.as_str()?.rsplit_once('.') else {
        return stated?.as_str().map(str::to_owned);
    };
    let space = space.to_owned();
    *name = short.into();
    Some(space)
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
