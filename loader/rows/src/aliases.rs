//! The other spellings of the paths that a filter or `[privacy]` names, so that they select their fields in every version.
//!
//! Avro states a field's earlier names, and JSON and columns name the branch of a union. In Protobuf, the names of one
//! number in different versions belong together.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use broker_avro::schema::{Kind, Schema, TypeId, short_name};
use broker_schema::ParsedSchema;
use broker_schema::protobuf::{self, Cardinality, MessageId};
use serde::{Deserialize, Serialize};

use crate::columns::avro::is_among;
use crate::columns::protobuf::item_kind;
use crate::columns::{KEY_FIELD, is_of_key};

/// The start of a path that applies at any depth.
pub(crate) const ANY_DEPTH: &str = "*.";

/// The limit on the spellings of one path.
const MAX_SPELLINGS: usize = 1_000;

/// For each path, its other spellings. One by Protobuf's field numbers, such as `shop/User#2`, links the versions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PathAliases(BTreeMap<String, BTreeSet<String>>);

/// The schemas in which paths are looked up.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct AliasSources {
    /// The schemas of values.
    pub values: Vec<ParsedSchema>,
    /// The schemas of keys.
    pub keys: Vec<ParsedSchema>,
    /// The Protobuf messages that become rows. Empty means any.
    pub types: Vec<String>,
}

/// Returns true if two names differ at most in case.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || (!one.is_ascii() && one.to_lowercase() == other.to_lowercase())
}

impl PathAliases {
    /// Finds the spellings of `paths`, beside those that `earlier` has for them.
    #[must_use]
    pub fn find<'a>(
        paths: impl IntoIterator<Item = &'a str>,
        earlier: Option<&Self>,
        sources: &AliasSources,
    ) -> Self {
        let mut found = BTreeMap::new();
        for path in paths {
            let mut known = earlier
                .and_then(|earlier| earlier.0.get(path))
                .cloned()
                .unwrap_or_default();
            let mut open: Vec<_> = known.iter().cloned().chain([path.to_owned()]).collect();
            while let Some(next) = open.pop().filter(|_| known.len() < MAX_SPELLINGS) {
                open.extend(
                    sources
                        .spell(&next)
                        .into_iter()
                        .filter(|new| new != path && known.insert(new.clone())),
                );
            }
            found.extend((!known.is_empty()).then(|| (path.to_owned(), known)));
        }
        Self(found)
    }

    /// Returns true if no path has another spelling.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the path, followed by its other spellings by names.
    #[must_use]
    pub fn spellings(&self, path: &str) -> Vec<String> {
        let others = self
            .0
            .get(path)
            .into_iter()
            .flatten()
            .filter(|other| !other.contains('#'));
        [path.to_owned()]
            .into_iter()
            .chain(others.cloned())
            .collect()
    }
}

impl AliasSources {
    fn spell(&self, whole: &str) -> Vec<String> {
        let key_prefix = format!("{KEY_FIELD}.");
        let prefix = [ANY_DEPTH, &key_prefix]
            .into_iter()
            .find(|prefix| whole.starts_with(prefix))
            .unwrap_or_default();
        let (path, is_anywhere) = (
            whole.get(prefix.len()..).unwrap_or_default(),
            prefix == ANY_DEPTH,
        );
        let keys = self.keys.iter().filter(|_| is_anywhere || is_of_key(whole));
        let mut found = Vec::new();
        for schema in self.values.iter().filter(|_| !is_of_key(whole)).chain(keys) {
            match schema {
                ParsedSchema::Avro(schema) => {
                    let roots = if is_anywhere {
                        records(schema)
                    } else {
                        schema.value_branches(schema.root())
                    };
                    let mut steps = MAX_SPELLINGS * 100;
                    found.extend(
                        roots
                            .into_iter()
                            .flat_map(|id| in_avro(schema, id, path, &mut steps)),
                    );
                }
                ParsedSchema::Protobuf(schema) => {
                    let is_root = |id: &MessageId| {
                        !prefix.is_empty() || is_among(&self.types, &schema.message(*id).name)
                    };
                    found.extend(
                        schema
                            .message_ids()
                            .filter(is_root)
                            .filter_map(|id| in_protobuf(schema, id, path))
                            .flatten(),
                    );
                }
                _ => {}
            }
        }
        found.iter().map(|path| format!("{prefix}{path}")).collect()
    }
}

fn split(path: &str) -> (&str, &str) {
    path.split_once('.').unwrap_or((path, ""))
}

fn join(first: &str, rest: &str) -> String {
    if rest.is_empty() {
        first.to_owned()
    } else {
        format!("{first}.{rest}")
    }
}

/// Returns the path inside a message by names and by numbers, if the message has its first field.
fn in_protobuf(schema: &protobuf::Schema, id: MessageId, path: &str) -> Option<[String; 2]> {
    let (message, (first, rest)) = (schema.message(id), split(path));
    let numbered =
        |field: &protobuf::Field| format!("{}#{}", message.name.replace('.', "/"), field.number);
    let is_wanted = |field: &&protobuf::Field| {
        is_same_name(&field.name, first) || (first.contains('#') && numbered(field) == first)
    };
    let field = message.fields.iter().find(is_wanted)?;
    let (key, rest) = if field.cardinality == Cardinality::Map {
        split(rest)
    } else {
        ("", rest)
    };
    let inner = item_kind(schema, field)
        .message()
        .filter(|_| !rest.is_empty());
    let [by_names, by_numbers] = inner
        .and_then(|id| in_protobuf(schema, id, rest))
        .unwrap_or_else(|| [rest; 2].map(str::to_owned));
    Some([
        join(&join(&field.name, key), &by_names),
        join(&join(&numbered(field), key), &by_numbers),
    ])
}

/// Returns the spellings of a path inside a type; none if the type lacks it.
fn in_avro(schema: &Schema, id: TypeId, path: &str, steps: &mut usize) -> Vec<String> {
    let mut found = Vec::from_iter(path.is_empty().then(String::new));
    let mut add = |names: &[&str], id, rest| {
        *steps = steps.saturating_sub(1);
        for inner in if *steps > 0 {
            in_avro(schema, id, rest, steps)
        } else {
            Vec::new()
        } {
            found.extend(names.iter().map(|name| {
                if name.is_empty() {
                    inner.clone()
                } else {
                    join(name, &inner)
                }
            }));
        }
        found.truncate(MAX_SPELLINGS);
    };
    let (first, rest) = split(path);
    match (&schema.get(id).kind, schema.value_branches(id).as_slice()) {
        (Kind::Union(_), [only]) => add(&[""], *only, path),
        (Kind::Union(_), branches) => {
            for branch in branches {
                let label = schema.get(*branch).kind.label();
                let (labels, dotted) = ([label, short_name(label)], format!("{path}."));
                let after = labels
                    .iter()
                    .find_map(|label| dotted.strip_prefix(label)?.strip_prefix('.'));
                let start = after.map_or(0, |after| dotted.len() - after.len());
                add(&labels, *branch, path.get(start..).unwrap_or_default());
            }
        }
        _ if path.is_empty() => {}
        (Kind::Array(item), _) => add(&[""], *item, path),
        (Kind::Map(value), _) => add(&[first], *value, rest),
        (other, _) => {
            for field in other.fields() {
                let names: Vec<_> = [&field.name]
                    .into_iter()
                    .chain(&field.aliases)
                    .map(String::as_str)
                    .collect();
                if names.iter().any(|name| is_same_name(name, first)) {
                    add(&names, field.type_id, rest);
                }
            }
        }
    }
    found
}

/// Returns all record types of a schema.
fn records(schema: &Schema) -> Vec<TypeId> {
    let (mut open, mut seen, mut found) = (vec![schema.root()], HashSet::new(), Vec::new());
    while let Some(id) = open.pop() {
        match &schema.get(id).kind {
            _ if !seen.insert(id) => {}
            Kind::Union(branches) => open.extend(branches),
            Kind::Array(item) | Kind::Map(item) => open.push(*item),
            Kind::Record(_, fields) => {
                open.extend(fields.iter().map(|field| field.type_id));
                found.push(id);
            }
            _ => {}
        }
    }
    found
}
