//! Parses the JSON of a schema.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};

use super::{
    Field, InvalidSchema, Kind, MAX_SCHEMA_BYTES, Name, Schema, SchemaText, Symbols, Type, TypeId,
};
use crate::MAX_DEPTH;
use crate::logical::{Extension, Logical};

/// The length limit of a name with its namespace, and of a symbol.
const MAX_NAME_BYTES: usize = 1_024;
/// The limit on all full names together. Each one repeats its namespace.
const MAX_ALL_NAMES_BYTES: usize = 16 << 20;

type Object = Map<String, Value>;

pub(super) fn parse(source: &SchemaText) -> Result<Schema, InvalidSchema> {
    let bytes = source.bytes();
    if bytes > MAX_SCHEMA_BYTES {
        return Err(InvalidSchema(format!(
            "the schema has {bytes} bytes, but the limit is 4 MiB"
        )));
    }
    let mut parser = Parser::default();
    for reference in &source.references {
        let parsed = parser.document(reference);
        parsed.map_err(|why| InvalidSchema(format!("in a referenced schema: {why}")))?;
    }
    let root = parser.document(&source.text).map_err(InvalidSchema)?;
    let schema = Schema {
        types: parser.types,
        root,
        extensions: parser.extensions,
    };
    if is_too_deep(&schema, root, 0, &mut HashSet::new()) {
        let problem = format!("the schema is nested more than {MAX_DEPTH} deep");
        return Err(InvalidSchema(problem));
    }
    Ok(schema)
}

/// Reads JSON as editors save it.
pub(super) fn json(text: &str) -> Result<Value, String> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    serde_json::from_str(text).map_err(|error| format!("the schema is not JSON: {error}"))
}

/// Names can nest types more deeply than the JSON parser lets text nest.
fn is_too_deep(schema: &Schema, id: TypeId, depth: usize, seen: &mut HashSet<TypeId>) -> bool {
    if depth > MAX_DEPTH || !seen.insert(id) {
        return depth > MAX_DEPTH;
    }
    let mut below = |inner: TypeId| is_too_deep(schema, inner, depth + 1, seen);
    match &schema.get(id).kind {
        Kind::Array(inner) | Kind::Map(inner) => below(*inner),
        Kind::Union(branches) => branches.iter().copied().any(below),
        Kind::Record(_, fields) => fields.iter().map(|field| field.type_id).any(below),
        _ => false,
    }
}

#[derive(Default)]
struct Parser {
    types: Vec<Type>,
    extensions: BTreeMap<usize, Extension>,
    /// The named types, each with the number of the document that defined it last.
    named: HashMap<String, (TypeId, usize)>,
    document: usize,
    name_bytes: usize,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, String> {
        self.document += 1;
        self.any(&json(text)?, "")
    }

    fn add(&mut self, kind: Kind, object: Option<&Object>) -> TypeId {
        let logical = object.and_then(|object| Logical::of(&kind, object));
        let extension = object
            .filter(|_| logical.is_none())
            .and_then(|object| Extension::of(&kind, object));
        self.extensions
            .extend(extension.map(|extension| (self.types.len(), extension)));
        self.types.push(Type { kind, logical });
        TypeId(self.types.len() - 1)
    }

    fn any(&mut self, value: &Value, space: &str) -> Result<TypeId, String> {
        match value {
            Value::String(word) => self.word(word, None, space),
            Value::Array(branches) => self.union(branches, space),
            Value::Object(object) => self.object(object, space),
            other => Err(format!("`{other}` is not a type")),
        }
    }

    fn word(&mut self, word: &str, object: Option<&Object>, space: &str) -> Result<TypeId, String> {
        if let Some(kind) = primitive(word) {
            return Ok(self.add(kind, object));
        }
        let found = self.named.get(&qualified(word, space));
        let found = found.or_else(|| self.named.get(word));
        found
            .map(|(id, _)| *id)
            .ok_or_else(|| format!("the type `{word}` is not defined"))
    }

    fn union(&mut self, values: &[Value], space: &str) -> Result<TypeId, String> {
        let mut branches = Vec::new();
        let mut labels = HashSet::new();
        for value in values {
            if value.is_array() {
                return Err("a union cannot contain a union".to_owned());
            }
            let id = self.any(value, space)?;
            let label = self.types.get(id.0).map_or("", |found| found.kind.label());
            if !labels.insert(label.to_owned()) {
                return Err(format!("a union contains `{label}` twice"));
            }
            branches.push(id);
        }
        Ok(self.add(Kind::Union(branches), None))
    }

    fn object(&mut self, object: &Object, space: &str) -> Result<TypeId, String> {
        let kind = match text(object, "type")? {
            "array" => Kind::Array(self.any(required(object, "items")?, space)?),
            "map" => Kind::Map(self.any(required(object, "values")?, space)?),
            "record" | "error" => return self.record(object, space),
            "enum" => Kind::Enum(self.define(object, space)?, symbols(object)?),
            "fixed" => {
                let size = required(object, "size")?.as_u64();
                let size = size.and_then(|size| usize::try_from(size).ok());
                let size = size.ok_or("`size` must be a whole number")?;
                Kind::Fixed(self.define(object, space)?, size)
            }
            word => return self.word(word, Some(object), space),
        };
        Ok(self.add(kind, Some(object)))
    }

    /// Gives the object's name to the type that is added next. A schema may repeat a type of its references.
    fn define(&mut self, object: &Object, space: &str) -> Result<Name, String> {
        let own_space = object.get("namespace").and_then(Value::as_str);
        let full = qualified(text(object, "name")?, own_space.unwrap_or(space));
        let aliases = texts(object, "aliases")?;
        self.name_bytes += check_length(&full)?.len() * (1 + aliases.len());
        if self.name_bytes > MAX_ALL_NAMES_BYTES {
            return Err(
                "the names and aliases have more than 16 MiB with their namespaces".to_owned(),
            );
        }
        let next = (TypeId(self.types.len()), self.document);
        let earlier = self.named.insert(full.clone(), next);
        if earlier.is_some_and(|(_, by)| by == self.document) || primitive(&full).is_some() {
            return Err(format!("the type `{full}` is defined twice"));
        }
        let qualify = |alias: &String| qualified(alias, namespace(&full));
        Ok(Name {
            aliases: aliases.iter().map(qualify).collect(),
            full,
        })
    }

    /// Notes a field's own `logicalType`, unless its type has one too or other fields may share that type.
    fn note_misplaced_logical_type(&mut self, field: &Object, id: TypeId) {
        let Some(note) = Extension::of_field(field) else {
            return;
        };
        let is_plain = |id: &TypeId| {
            self.types
                .get(id.0)
                .is_some_and(|found| found.logical.is_none() && found.kind.name().is_none())
        };
        let is_ignored = match self.types.get(id.0).map(|found| &found.kind) {
            Some(Kind::Union(branches)) => branches.iter().all(is_plain),
            _ => is_plain(&id),
        };
        if is_ignored {
            self.extensions.entry(id.0).or_insert(note);
        }
    }

    fn record(&mut self, object: &Object, space: &str) -> Result<TypeId, String> {
        let name = self.define(object, space)?;
        // The fields may refer to the record, so it gets its number first.
        let id = self.add(Kind::Record(name.clone(), Vec::new()), None);
        let values = required(object, "fields")?.as_array();
        let mut fields = Vec::new();
        let mut names = HashSet::new();
        for value in values.ok_or("`fields` must be a list")? {
            let field = value.as_object().ok_or("a field must be an object")?;
            let own = text(field, "name")?;
            if !names.insert(own) {
                return Err(format!("record `{}` has `{own}` twice", name.full));
            }
            let type_id = required(field, "type")
                .and_then(|value| self.any(value, namespace(&name.full)))
                .map_err(|why| format!("field `{own}`: {why}"))?;
            self.note_misplaced_logical_type(field, type_id);
            fields.push(Field {
                name: own.to_owned(),
                aliases: texts(field, "aliases")?,
                type_id,
                default: field.get("default").cloned(),
            });
        }
        if let Some(record) = self.types.get_mut(id.0) {
            record.kind = Kind::Record(name, fields);
        }
        Ok(id)
    }
}

fn symbols(object: &Object) -> Result<Symbols, String> {
    required(object, "symbols")?;
    let all = texts(object, "symbols")?;
    let mut seen = HashSet::new();
    if let Some(twice) = all.iter().find(|symbol| !seen.insert(*symbol)) {
        return Err(format!("an enum has the symbol `{twice}` twice"));
    }
    let default = object.get("default").and_then(Value::as_str);
    let default = default.map(str::to_owned);
    match default {
        Some(default) if !all.contains(&default) => Err(format!(
            "the default `{default}` is not a symbol of its enum"
        )),
        default => Ok(Symbols { all, default }),
    }
}

pub(super) fn primitive(word: &str) -> Option<Kind> {
    Some(match word {
        "null" => Kind::Null,
        "boolean" => Kind::Boolean,
        "int" => Kind::Int,
        "long" => Kind::Long,
        "float" => Kind::Float,
        "double" => Kind::Double,
        "bytes" => Kind::Bytes,
        "string" => Kind::String,
        _ => return None,
    })
}

fn qualified(name: &str, space: &str) -> String {
    if name.contains('.') || space.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{space}.{name}")
    }
}

fn namespace(full: &str) -> &str {
    full.rsplit_once('.').map_or("", |(space, _)| space)
}

fn required<'a>(object: &'a Object, key: &str) -> Result<&'a Value, String> {
    object.get(key).ok_or_else(|| format!("`{key}` is missing"))
}

fn text<'a>(object: &'a Object, key: &str) -> Result<&'a str, String> {
    let text = required(object, key)?.as_str();
    text.filter(|text| !text.is_empty())
        .ok_or_else(|| format!("`{key}` must be a name in quotes"))
        .and_then(check_length)
}

fn check_length(name: &str) -> Result<&str, String> {
    match name.len() {
        ..=MAX_NAME_BYTES => Ok(name),
        bytes => Err(format!(
            "a name has {bytes} bytes, but the limit is {MAX_NAME_BYTES}"
        )),
    }
}

fn texts(object: &Object, key: &str) -> Result<Vec<String>, String> {
    let Some(value) = object.get(key) else {
        return Ok(Vec::new());
    };
    let wrong = || format!("`{key}` must be a list of names");
    let owned = |item: &Value| Ok(check_length(item.as_str().ok_or_else(wrong)?)?.to_owned());
    value
        .as_array()
        .ok_or_else(wrong)?
        .iter()
        .map(owned)
        .collect()
}
