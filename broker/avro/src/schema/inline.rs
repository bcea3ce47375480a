//! Joins a schema and its references into one text, as Java prints the schema of a generated class.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::canonical::normal_type;
use super::parse::{namespace, primitive, qualified};
use super::{InvalidSchema, SchemaText, parse_json, short_name};
use crate::MAX_DEPTH;

impl SchemaText {
    /// Returns the schema in the form of [`normalised`](super::normalised), with each named type defined at its
    /// first use.
    ///
    /// # Errors
    /// A text is not JSON, or the result is nested too deeply.
    pub fn inlined(&self) -> Result<String, InvalidSchema> {
        let references = self.references.iter().map(|text| parse_json(text));
        let references: Vec<_> = references.collect::<Result<_, _>>()?;
        let root = parse_json(&self.text)?;
        let mut inliner = Inliner::default();
        for document in references.iter().chain([&root]) {
            inliner.collect(document, "");
        }
        Ok(normal_type(inliner.expand(&root, "", 0)?, "").to_string())
    }
}

#[derive(Default)]
struct Inliner<'a> {
    definitions: HashMap<String, &'a Map<String, Value>>,
    written: HashSet<String>,
}

impl<'a> Inliner<'a> {
    fn collect(&mut self, value: &'a Value, space: &str) {
        for branch in value.as_array().into_iter().flatten() {
            self.collect(branch, space);
        }
        let Some(object) = value.as_object() else {
            return;
        };
        let name = defined_name(object, space);
        let fields = object.get("fields").and_then(Value::as_array);
        let of_fields = fields.into_iter().flatten().map(|field| field.get("type"));
        for inner in of_fields
            .chain([object.get("items"), object.get("values")])
            .flatten()
        {
            self.collect(inner, name.as_deref().map_or(space, namespace));
        }
        self.definitions.extend(name.map(|name| (name, object)));
    }

    fn expand(&mut self, value: &Value, space: &str, depth: usize) -> Result<Value, InvalidSchema> {
        if depth > MAX_DEPTH {
            return Err(InvalidSchema::too_deep());
        }
        if let Some(branches) = value.as_array() {
            let expand = |branch| self.expand(branch, space, depth + 1);
            return branches.iter().map(expand).collect();
        }
        let object = value.as_object();
        let word = value.get("type").unwrap_or(value).as_str();
        let used = word
            .filter(|word| primitive(word).is_none())
            .and_then(|word| {
                let mut spellings = [qualified(word, space), word.to_owned()].into_iter();
                spellings.find(|name| self.definitions.contains_key(name))
            });
        let name = match (object, word) {
            (Some(object), Some("array" | "map")) => {
                return Ok(self.copy(object, space, depth)?.into());
            }
            (Some(object), _) => defined_name(object, space).or(used),
            (None, _) => used,
        };
        let Some((name, definition)) =
            name.and_then(|name| self.definitions.get(&name).map(|found| (name, *found)))
        else {
            return Ok(value.clone());
        };
        if !self.written.insert(name.clone()) {
            return Ok(name.into());
        }
        let mut copy = self.copy(definition, namespace(&name), depth)?;
        copy.insert("name".to_owned(), short_name(&name).into());
        copy.insert("namespace".to_owned(), namespace(&name).into());
        Ok(copy.into())
    }

    /// Copies a type, and expands the types inside it.
    fn copy(
        &mut self,
        object: &Map<String, Value>,
        space: &str,
        depth: usize,
    ) -> Result<Map<String, Value>, InvalidSchema> {
        let mut expand = |inner: &Value| self.expand(inner, space, depth + 1);
        match object.get("type").and_then(Value::as_str) {
            Some("array") => copy_with(object, "items", expand),
            Some("map") => copy_with(object, "values", expand),
            _ => copy_with(object, "fields", |fields| {
                let mut copy = |field: &Value| match field.as_object() {
                    Some(field) => copy_with(field, "type", &mut expand).map(Value::Object),
                    None => Ok(field.clone()),
                };
                match fields.as_array() {
                    Some(fields) => fields.iter().map(&mut copy).collect(),
                    None => Ok(fields.clone()),
                }
            }),
        }
    }
}

/// Copies an object, and converts the value of one key. That value is not cloned, or memory would grow with depth times size.
fn copy_with(
    object: &Map<String, Value>,
    key: &str,
    mut convert: impl FnMut(&Value) -> Result<Value, InvalidSchema>,
) -> Result<Map<String, Value>, InvalidSchema> {
    let entry = |(name, value): (&String, &Value)| {
        let copy = if name == key {
            convert(value)?
        } else {
            value.clone()
        };
        Ok((name.clone(), copy))
    };
    object.iter().map(entry).collect()
}

/// Returns the full name of a record, an enum or a fixed.
fn defined_name(object: &Map<String, Value>, space: &str) -> Option<String> {
    let text = |key| object.get(key).and_then(Value::as_str);
    matches!(text("type")?, "record" | "error" | "enum" | "fixed").then_some(())?;
    Some(qualified(text("name")?, text("namespace").unwrap_or(space)))
}
