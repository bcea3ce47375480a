//! JSON Schema, as far as columns and compatibility need it. Records are not validated.

pub(crate) mod compatibility;

use std::collections::HashMap;

use broker_avro::schema::parse_json;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::SchemaBundle;

/// The longest chain of `$ref`s that is followed.
const MAX_REFERENCE_CHAIN: usize = 32;

/// A schema and the documents that it refers to.
#[derive(Debug)]
pub struct JsonSchema {
    root: Value,
    references: HashMap<String, Value>,
}

/// A subschema, after its `$ref` was followed.
#[derive(Debug, Clone, Copy)]
pub struct Subschema<'a> {
    schema: &'a JsonSchema,
    document: &'a Value,
    value: &'a Value,
}

impl JsonSchema {
    pub(crate) fn parse(bundle: &SchemaBundle) -> Result<Self, String> {
        let parse = |text: &str| parse_json(text).map_err(|invalid| invalid.to_string());
        let references = bundle
            .named_references()
            .map(|(name, text)| Ok((name.to_owned(), parse(text)?)));
        Ok(Self {
            root: parse(&bundle.text)?,
            references: references.collect::<Result<_, String>>()?,
        })
    }

    /// The outermost schema.
    #[must_use]
    pub fn root(&self) -> Subschema<'_> {
        Subschema {
            schema: self,
            document: &self.root,
            value: &self.root,
        }
        .at(&self.root)
    }

    /// Finds a referenced document by its name or its `$id`, which the reference may spell relatively.
    fn document(&self, name: &str) -> Option<&Value> {
        let file = |name: &str| name.rsplit('/').next().map(str::to_owned);
        let all = || self.references.iter();
        let has_id = |document: &&Value| document.get("$id").and_then(Value::as_str) == Some(name);
        let by_id = || {
            all()
                .map(|(_, document)| document)
                .chain([&self.root])
                .find(has_id)
        };
        let by_file = || {
            let mut found = all().filter(|(own, _)| file(own) == file(name));
            found
                .next()
                .filter(|_| found.next().is_none())
                .map(|(_, document)| document)
        };
        self.references.get(name).or_else(by_id).or_else(by_file)
    }
}

impl<'a> Subschema<'a> {
    /// Returns the subschema that `value` of this document is or refers to. A `$ref` that leads nowhere stays.
    fn at(self, value: &'a Value) -> Self {
        let mut found = Self { value, ..self };
        for _ in 0..MAX_REFERENCE_CHAIN {
            match found.target() {
                Some(target) => found = target,
                None => break,
            }
        }
        found
    }

    fn target(self) -> Option<Self> {
        let reference = self.text("$ref")?;
        let (name, pointer) = reference.split_once('#').unwrap_or((reference, ""));
        let document = if name.is_empty() {
            self.document
        } else {
            self.schema.document(name)?
        };
        let value = document.pointer(&percent_decode_str(pointer).decode_utf8_lossy())?;
        Some(Self {
            document,
            value,
            ..self
        })
    }

    /// A number that is equal only for the same subschema.
    #[must_use]
    pub fn identity(self) -> usize {
        std::ptr::from_ref(self.value).addr()
    }

    /// The value of a keyword.
    #[must_use]
    pub fn get(self, keyword: &str) -> Option<&'a Value> {
        self.value.get(keyword)
    }

    /// The value of a keyword that holds text.
    #[must_use]
    pub fn text(self, keyword: &str) -> Option<&'a str> {
        self.get(keyword)?.as_str()
    }

    /// The subschema of a keyword that holds one.
    #[must_use]
    pub fn child(self, keyword: &str) -> Option<Self> {
        let value = self.get(keyword).filter(|value| !value.is_array())?;
        Some(self.at(value))
    }

    /// The subschemas of a keyword that holds a list.
    pub fn children(self, keyword: &str) -> impl Iterator<Item = Self> + use<'a> {
        let list = self.get(keyword).and_then(Value::as_array);
        list.into_iter().flatten().map(move |value| self.at(value))
    }

    /// The subschemas of `oneOf` and `anyOf`.
    pub fn alternatives(self) -> impl Iterator<Item = Self> + use<'a> {
        self.children("oneOf").chain(self.children("anyOf"))
    }

    /// The names and the subschemas of `properties`.
    pub fn properties(self) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        self.members("properties")
    }

    /// The names and the subschemas of a keyword that holds an object.
    fn members(self, keyword: &str) -> impl Iterator<Item = (&'a str, Self)> + use<'a> {
        let members = self.get(keyword).and_then(Value::as_object);
        members
            .into_iter()
            .flatten()
            .map(move |(name, value)| (name.as_str(), self.at(value)))
    }

    /// The subschema for the item at a position of an array.
    fn item(self, index: usize) -> Option<Self> {
        let listed = ["prefixItems", "items"]
            .into_iter()
            .find_map(|keyword| self.get(keyword)?.get(index));
        listed
            .map(|value| self.at(value))
            .or_else(|| self.child("items"))
            .or_else(|| self.child("additionalItems"))
    }

    fn property(self, name: &str) -> Option<Self> {
        Some(self.at(self.get("properties")?.get(name)?))
    }

    /// The values that `enum` or `const` allows, if there is one.
    #[must_use]
    pub fn constants(self) -> Option<&'a [Value]> {
        let listed = self
            .get("enum")
            .and_then(Value::as_array)
            .map(Vec::as_slice);
        listed.or_else(|| self.get("const").map(std::slice::from_ref))
    }

    /// The types that `type` names, or else the constants' types; `None` if any is allowed.
    #[must_use]
    pub fn types(self) -> Option<Vec<&'a str>> {
        let mut types: Vec<_> = match self.get("type") {
            Some(Value::String(only)) => vec![only.as_str()],
            Some(Value::Array(several)) => several.iter().filter_map(Value::as_str).collect(),
            _ if *self.value == false => Vec::new(),
            _ => self.constants()?.iter().map(type_of).collect(),
        };
        types.sort_unstable();
        types.dedup();
        Some(types)
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() != 0.0) => {
            "number"
        }
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
