//! Parses the JSON of a schema.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Number, Value};

use super::{
    Field, InvalidSchema, Kind, MAX_SCHEMA_BYTES, Name, Schema, SchemaText, Symbols, Type, TypeId,
    parse_json,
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
    let in_reference = |why: String| InvalidSchema(format!("in a referenced schema: {why}"));
    let references = source.references.iter().map(|text| parse_json(text));
    let references: Vec<_> = references
        .collect::<Result<_, _>>()
        .map_err(|why| in_reference(why.0))?;
    let own = parse_json(&source.text)?;
    let mut parser = Parser::default();
    for reference in &references {
        parser.document(reference).map_err(in_reference)?;
    }
    let schema = Schema {
        root: parser.document(&own).map_err(InvalidSchema)?,
        ambiguous_name: first_differing(&parser.types, &parser.extensions, parser.repeated),
        types: parser.types,
        extensions: parser.extensions,
    };
    if is_too_deep(&schema, schema.root, 0, &mut HashSet::new()) {
        return Err(InvalidSchema::too_deep());
    }
    Ok(schema)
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
struct Parser<'a> {
    types: Vec<Type>,
    extensions: BTreeMap<usize, Extension>,
    /// The latest definition of each name.
    named: HashMap<String, Definition>,
    /// The names that the document has used before their definitions.
    forward: HashMap<String, ForwardReference<'a>>,
    document: usize,
    /// The fields that enclose the type being parsed.
    path: Vec<&'a str>,
    name_bytes: usize,
    /// The definitions of names that were used after two references had defined them.
    repeated: Vec<(TypeId, TypeId)>,
}

struct Definition {
    id: TypeId,
    document: usize,
    /// The definitions in earlier documents that are not in [`Parser::repeated`] yet.
    earlier: Vec<TypeId>,
}

struct ForwardReference<'a> {
    /// The place that the definition will fill.
    id: TypeId,
    word: &'a str,
    field: Option<&'a str>,
}

impl<'a> Parser<'a> {
    fn document(&mut self, value: &'a Value) -> Result<TypeId, String> {
        self.document += 1;
        let root = self.any(value, "").map_err(|why| {
            let fields = self.path.iter().map(|name| format!("field `{name}`: "));
            fields.chain([why]).collect::<String>()
        })?;
        let Some(first) = self.forward.values().min_by_key(|open| open.id.0) else {
            return Ok(root);
        };
        let place = first.field.map(|name| format!("field `{name}`: "));
        Err(format!(
            "{}the type `{}` is not defined",
            place.unwrap_or_default(),
            first.word
        ))
    }

    fn add(&mut self, kind: Kind, object: Option<&Object>) -> TypeId {
        let id = TypeId(self.types.len());
        self.types.push(Type::plain(Kind::Null));
        self.fill(id, kind, object)
    }

    fn fill(&mut self, id: TypeId, kind: Kind, object: Option<&Object>) -> TypeId {
        let logical = object.and_then(|object| Logical::of(&kind, object));
        let extension = object
            .filter(|_| logical.is_none())
            .and_then(|object| Extension::of(&kind, object));
        self.extensions
            .extend(extension.map(|extension| (id.0, extension)));
        if let Some(place) = self.types.get_mut(id.0) {
            *place = Type { kind, logical };
        }
        id
    }

    /// Adds the place of a named type. Until it is filled, it has only the name, which a union needs.
    fn reserve(&mut self, full: &str) -> TypeId {
        let name = Name {
            full: full.to_owned(),
            aliases: Vec::new(),
        };
        self.add(Kind::Record(name, Vec::new()), None)
    }

    fn any(&mut self, value: &'a Value, space: &str) -> Result<TypeId, String> {
        match value {
            Value::String(word) => self.word(word, None, space),
            Value::Array(branches) => self.union(branches, space),
            Value::Object(object) => self.object(object, space),
            other => Err(format!("`{other}` is not a type")),
        }
    }

    fn word(
        &mut self,
        word: &'a str,
        object: Option<&Object>,
        space: &str,
    ) -> Result<TypeId, String> {
        if let Some(kind) = primitive(word) {
            return Ok(self.add(kind, object));
        }
        let full = qualified(word, space);
        let name = if self.named.contains_key(&full) {
            &full
        } else {
            word
        };
        if let Some(found) = self.named.get_mut(name) {
            if found.document != self.document {
                let earlier = std::mem::take(&mut found.earlier);
                self.repeated
                    .extend(earlier.into_iter().map(|id| (id, found.id)));
            }
            return Ok(found.id);
        }
        if let Some(open) = self.forward.get(&full) {
            return Ok(open.id);
        }
        self.count_names(&full, 1)?;
        let (id, field) = (self.reserve(&full), self.path.last().copied());
        self.forward
            .insert(full, ForwardReference { id, word, field });
        Ok(id)
    }

    fn union(&mut self, values: &'a [Value], space: &str) -> Result<TypeId, String> {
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

    fn object(&mut self, object: &'a Object, space: &str) -> Result<TypeId, String> {
        let kind = match text(object, "type")? {
            "array" => Kind::Array(self.any(required(object, "items")?, space)?),
            "map" => Kind::Map(self.any(required(object, "values")?, space)?),
            "record" | "error" => return self.record(object, space),
            "enum" => {
                let (id, name) = self.define(object, space)?;
                return Ok(self.fill(id, Kind::Enum(name, symbols(object)?), Some(object)));
            }
            "fixed" => {
                let size = required(object, "size")?.as_u64();
                let size = size.and_then(|size| usize::try_from(size).ok());
                let size = size.ok_or("`size` must be a whole number")?;
                let (id, name) = self.define(object, space)?;
                return Ok(self.fill(id, Kind::Fixed(name, size), Some(object)));
            }
            word => return self.word(word, Some(object), space),
        };
        Ok(self.add(kind, Some(object)))
    }

    fn count_names(&mut self, full: &str, count: usize) -> Result<(), String> {
        self.name_bytes += check_length(full)?.len() * count;
        if self.name_bytes > MAX_ALL_NAMES_BYTES {
            return Err(
                "the names and aliases have more than 16 MiB with their namespaces".to_owned(),
            );
        }
        Ok(())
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

    /// Returns the place and the name of a named type. A schema may repeat a type of its references.
    fn define(&mut self, object: &Object, space: &str) -> Result<(TypeId, Name), String> {
        let own_space = object.get("namespace").and_then(Value::as_str);
        let full = qualified(text(object, "name")?, own_space.unwrap_or(space));
        let aliases = texts(object, "aliases")?;
        self.count_names(&full, 1 + aliases.len())?;
        let earlier = self.named.remove(&full);
        if earlier
            .as_ref()
            .is_some_and(|earlier| earlier.document == self.document)
            || primitive(&full).is_some()
        {
            return Err(format!("the type `{full}` is defined twice"));
        }
        let awaited = self.forward.remove(&full);
        let id = awaited.map_or_else(|| self.reserve(&full), |awaited| awaited.id);
        let earlier = earlier.map(|mut last| {
            last.earlier.push(last.id);
            last.earlier
        });
        let definition = Definition {
            id,
            document: self.document,
            earlier: earlier.unwrap_or_default(),
        };
        self.named.insert(full.clone(), definition);
        let qualify = |alias: &String| qualified(alias, namespace(&full));
        let aliases = aliases.iter().map(qualify).collect();
        Ok((id, Name { full, aliases }))
    }

    fn record(&mut self, object: &'a Object, space: &str) -> Result<TypeId, String> {
        let (id, name) = self.define(object, space)?;
        let values = required(object, "fields")?.as_array();
        let mut fields = Vec::new();
        let mut names = HashSet::new();
        for value in values.ok_or("`fields` must be a list")? {
            let field = value.as_object().ok_or("a field must be an object")?;
            let own = text(field, "name")?;
            if !names.insert(own) {
                return Err(format!("record `{}` has `{own}` twice", name.full));
            }
            self.path.push(own);
            let type_id = self.any(required(field, "type")?, namespace(&name.full))?;
            self.path.pop();
            self.note_misplaced_logical_type(field, type_id);
            fields.push(Field {
                name: own.to_owned(),
                aliases: texts(field, "aliases")?,
                type_id,
                default: field
                    .get("default")
                    .map(|default| self.default_for(type_id, default)),
            });
        }
        Ok(self.fill(id, Kind::Record(name, fields), None))
    }

    /// Java also takes the default of a float or a double in quotes.
    fn default_for(&self, id: TypeId, default: &Value) -> Value {
        let kind = self.types.get(id.0).map(|found| &found.kind);
        let quoted = default
            .as_str()
            .filter(|_| matches!(kind, Some(Kind::Float | Kind::Double)));
        let number = quoted.and_then(|text| Number::from_f64(text.trim().parse().ok()?));
        number.map_or_else(|| default.clone(), Value::Number)
    }
}

/// Returns the first of the repeated names whose two definitions decode differently.
fn first_differing(
    types: &[Type],
    extensions: &BTreeMap<usize, Extension>,
    repeated: Vec<(TypeId, TypeId)>,
) -> Option<String> {
    let meaning = |id: TypeId| {
        extensions
            .get(&id.0)
            .filter(|found| !matches!(found, Extension::Ignored(_)))
    };
    let mut seen = HashSet::new();
    for pair in repeated {
        let mut open = vec![pair];
        while let Some((one, other)) = open.pop() {
            if one == other || !seen.insert((one, other)) {
                continue;
            }
            let means_the_same = meaning(one) == meaning(other);
            let (one, other) = (types.get(one.0)?, types.get(other.0)?);
            let is_alike = match (&one.kind, &other.kind) {
                (Kind::Array(one), Kind::Array(other)) | (Kind::Map(one), Kind::Map(other)) => {
                    open.push((*one, *other));
                    true
                }
                (Kind::Union(one), Kind::Union(other)) => {
                    open.extend(one.iter().copied().zip(other.iter().copied()));
                    one.len() == other.len()
                }
                (Kind::Record(_, one), Kind::Record(_, other)) => {
                    open.extend(
                        one.iter()
                            .zip(other)
                            .map(|(one, other)| (one.type_id, other.type_id)),
                    );
                    one.iter()
                        .map(|field| &field.name)
                        .eq(other.iter().map(|field| &field.name))
                }
                (Kind::Enum(_, one), Kind::Enum(_, other)) => one.all == other.all,
                (Kind::Fixed(_, one), Kind::Fixed(_, other)) => one == other,
                (one, other) => one.word() == other.word(),
            };
            // Equal definitions need only a few pairs per type, so more mean that they differ.
            let is_endless = seen.len() > 4 * types.len();
            if !is_alike
                || !means_the_same
                || is_endless
                || (one.kind.label(), one.logical) != (other.kind.label(), other.logical)
            {
                return Some(types.get(pair.0.0)?.kind.label().to_owned());
            }
        }
    }
    None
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

pub(super) fn qualified(name: &str, space: &str) -> String {
    if name.contains('.') || space.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{space}.{name}")
    }
}

pub(super) fn namespace(full: &str) -> &str {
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
