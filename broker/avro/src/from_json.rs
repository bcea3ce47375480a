//! Encodes JSON as a datum: the lines that people write, and the defaults in a schema.
//!
//! Numbers are read from their text, so a decimal never passes through a double.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use thiserror::Error;
use uuid::Uuid;

use crate::MAX_DEPTH;
use crate::binary::{put_bytes, put_count, put_items, put_long};
use crate::budget::{Budget, OverBudget};
use crate::logical::{AnyDecimal, DURATION_PARTS, Logical};
use crate::schema::{Field, Kind, Schema, Type, TypeId, short_name};

/// The values that one text may try beyond one for each of its bytes. Nested unions and defaults multiply them.
const FREE_TRIES: usize = 100_000;

/// The reason that JSON is not a value of a schema.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{} {problem}", if path.is_empty() { "the value".to_owned() } else { format!("`{path}`") })]
pub struct Misfit {
    path: String,
    problem: String,
}

impl Misfit {
    fn new(problem: impl Into<String>) -> Self {
        Self {
            path: String::new(),
            problem: problem.into(),
        }
    }

    fn not(wanted: &Type, json: &str) -> Self {
        let shown: String = json.chars().take(40).collect();
        let more = if shown.len() < json.len() { "…" } else { "" };
        Self::new(format!("is not a valid {wanted}: {shown}{more}"))
    }

    fn inside(mut self, key: &str) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        self.path = format!("{key}{dot}{}", self.path);
        self
    }
}

/// Appends the datum for one JSON value to `out`. The value has the form that [`to_json`](crate::to_json) prints.
/// A time may also be a number, a union need not name its branch, and a field with a default may be missing.
///
/// # Errors
/// Names the first value that does not fit.
pub fn encode(schema: &Schema, json: &str, out: &mut Vec<u8>) -> Result<(), Misfit> {
    let value: &RawValue =
        serde_json::from_str(json).map_err(|error| Misfit::new(format!("is not JSON: {error}")))?;
    Encoder::new(schema, json, None).value(schema.root(), value.get(), out)
}

/// Encodes a default, which knows no logical types and spells each byte as one character.
pub(crate) fn encode_default(
    schema: &Schema,
    id: TypeId,
    default: &Value,
    budget: &mut Budget,
) -> Result<Vec<u8>, Misfit> {
    let (json, mut out) = (default.to_string(), Vec::new());
    Encoder::new(schema, &json, Some(budget)).value(id, &json, &mut out)?;
    Ok(out)
}

struct Encoder<'a> {
    schema: &'a Schema,
    in_default: bool,
    depth: usize,
    tries: usize,
    /// Present for the defaults of a schema, which share it.
    budget: Option<&'a mut Budget>,
}

impl<'a> Encoder<'a> {
    const fn new(schema: &'a Schema, json: &str, budget: Option<&'a mut Budget>) -> Self {
        Self {
            schema,
            in_default: budget.is_some(),
            budget,
            depth: 0,
            tries: FREE_TRIES + 8 * json.len(),
        }
    }

    fn value(&mut self, id: TypeId, json: &str, out: &mut Vec<u8>) -> Result<(), Misfit> {
        if self.depth > MAX_DEPTH {
            return Err(Misfit::new(format!(
                "is nested too deeply: the limit is {MAX_DEPTH}"
            )));
        }
        if self.tries == 0 {
            return Err(Misfit::new(format!(
                "exceeds the limit of {FREE_TRIES} values and 8 for each byte, with defaults and tried union branches"
            )));
        }
        if let Some(budget) = &mut self.budget {
            charge(budget, &self.schema.get(id).kind, json)
                .map_err(|over| Misfit::new(over.to_string()))?;
        }
        (self.depth, self.tries) = (self.depth + 1, self.tries - 1);
        let encoded = self.of_type(id, json, out);
        self.depth -= 1;
        encoded
    }

    fn of_type(&mut self, id: TypeId, json: &str, out: &mut Vec<u8>) -> Result<(), Misfit> {
        let wanted = self.schema.get(id);
        let misfit = || Misfit::not(wanted, json);
        match &wanted.kind {
            Kind::Union(branches) => self.union(branches, json, out),
            Kind::Record(_, fields) => {
                self.record(fields, &members(json).ok_or_else(misfit)??, out)
            }
            Kind::Array(id) => {
                let items: Vec<&RawValue> = serde_json::from_str(json).map_err(|_| misfit())?;
                put_items(out, items.iter().enumerate(), |out, (at, item)| {
                    let encoded = self.value(*id, item.get(), out);
                    encoded.map_err(|misfit| misfit.inside(&at.to_string()))
                })
            }
            Kind::Map(id) => {
                let entries = members(json).ok_or_else(misfit)??;
                put_items(out, entries.iter(), |out, (key, value)| {
                    put_bytes(out, key.as_bytes());
                    let encoded = self.value(*id, value, out);
                    encoded.map_err(|misfit| misfit.inside(key))
                })
            }
            _ => self.scalar(id, json, out).ok_or_else(misfit),
        }
    }

    /// Takes the branch that an object with one key names, or else the first branch that fits.
    fn union(&mut self, branches: &[TypeId], json: &str, out: &mut Vec<u8>) -> Result<(), Misfit> {
        let schema = self.schema;
        let kind = |id: TypeId| &schema.get(id).kind;
        let tagged = members(json).and_then(Result::ok);
        let tagged = tagged.filter(|members| members.len() == 1 && !self.in_default);
        let numbered = branches.iter().copied().enumerate();
        let named = tagged.iter().flatten().flat_map(|(label, inner)| {
            let is_named = move |(_, id): &(usize, TypeId)| kind(*id).label() == label;
            let found = numbered.clone().find(is_named);
            found.map(|(number, id)| (number, id, *inner))
        });
        let plain = numbered.clone().map(|(number, id)| (number, id, json));
        let mut tries: Vec<_> = named.chain(plain).collect();
        tries.retain(|(_, id, json)| !matches!(kind(*id), Kind::Null) || *json == "null");
        let values = branches
            .iter()
            .filter(|id| !matches!(kind(**id), Kind::Null));
        let is_optional = values.count() == 1;
        if is_optional {
            // `to_json` names no branch here, so an object with one key is most likely the value itself.
            tries.reverse();
        } else if !self.in_default {
            // A float takes any number, and rounds it.
            let rounds = |id| {
                (
                    matches!(kind(id), Kind::Float),
                    matches!(kind(id), Kind::Double),
                )
            };
            let plain = tries
                .iter()
                .position(|(.., text)| *text == json)
                .unwrap_or(tries.len());
            tries
                .split_at_mut(plain)
                .1
                .sort_by_key(|(_, id, _)| rounds(*id));
        }
        // A map among the branches would also take a row's members, as its entries.
        if !is_optional && !self.in_default {
            tries.splice(..0, self.branch_of_row(branches, json));
        }
        let start = out.len();
        let mut first = None;
        for (number, id, json) in tries {
            put_count(out, number);
            match self.value(id, json, out) {
                Ok(()) => return Ok(()),
                Err(misfit) => first = first.or(Some(misfit)),
            }
            out.truncate(start);
        }
        Err(first
            .filter(|_| is_optional)
            .unwrap_or_else(|| Misfit::new("fits no branch of its union")))
    }

    /// Reads a union as a table's row has it: with a member for each branch, of which all but one are null.
    fn branch_of_row<'j>(
        &self,
        branches: &[TypeId],
        json: &'j str,
    ) -> Option<(usize, TypeId, &'j str)> {
        let members = members(json)?.ok()?;

        // A member has the name of its branch, without the namespace if that is not needed.
        let branch_of = |label: &str| {
            let mut numbered = branches.iter().copied().enumerate();
            let kind = |id: &TypeId| &self.schema.get(*id).kind;
            let exact = numbered.clone().find(|(_, id)| kind(id).label() == label);
            exact.or_else(|| numbered.find(|(_, id)| short_name(kind(id).label()) == label))
        };
        let is_null = |id: &&TypeId| matches!(self.schema.get(**id).kind, Kind::Null);
        let values = branches.len() - branches.iter().filter(is_null).count();
        if members.len() != values || members.iter().any(|(label, _)| branch_of(label).is_none()) {
            return None;
        }

        let mut present = members.iter().filter(|(_, value)| *value != "null");
        let (label, value) = present.next().filter(|_| present.next().is_none())?;
        let (number, id) = branch_of(label)?;
        Some((number, id, value))
    }

    fn record(
        &mut self,
        fields: &[Field],
        members: &[(String, &str)],
        out: &mut Vec<u8>,
    ) -> Result<(), Misfit> {
        let mut unused: HashMap<_, _> = members.iter().map(|(key, json)| (key, *json)).collect();
        let found: Vec<_> = fields
            .iter()
            .map(|field| unused.remove(&field.name))
            .collect();
        let unknown = members.iter().find(|(key, _)| unused.contains_key(key));
        if let Some((key, _)) = unknown.filter(|_| !self.in_default) {
            return Err(Misfit::new("is not a field of the schema").inside(key));
        }
        for (field, json) in fields.iter().zip(found) {
            let encoded = match (json, &field.default) {
                (Some(json), _) => self.value(field.type_id, json, out),
                (None, Some(default)) => {
                    let before = std::mem::replace(&mut self.in_default, true);
                    let encoded = self.value(field.type_id, &default.to_string(), out);
                    self.in_default = before;
                    encoded
                }
                (None, None) => Err(Misfit::new("is missing, and has no default")),
            };
            encoded.map_err(|misfit| misfit.inside(&field.name))?;
        }
        Ok(())
    }

    fn scalar(&self, id: TypeId, json: &str, out: &mut Vec<u8>) -> Option<()> {
        let wanted = self.schema.get(id);
        let logical = wanted.logical.filter(|_| !self.in_default);
        let time = self.schema.time_of(id).filter(|_| !self.in_default);
        let decimal = self.schema.decimal_of(id).filter(|_| !self.in_default);
        let integer = || json.parse().ok().or_else(|| time?.parse_time(&text(json)?));
        if let Some(Logical::Time(unit)) = logical {
            integer().filter(|ticks| (0..unit.per_day()).contains(ticks))?;
        }
        match &wanted.kind {
            Kind::Null if json == "null" => {}
            Kind::Boolean => out.push(json.parse::<bool>().ok()?.into()),
            Kind::Int => put_long(out, i32::try_from(integer()?).ok()?.into()),
            Kind::Long => put_long(out, integer()?),
            Kind::Float => out.extend(float::<f32>(json)?.to_le_bytes()),
            Kind::Double => out.extend(float::<f64>(json)?.to_le_bytes()),
            Kind::String => put_bytes(out, text(json)?.as_bytes()),
            Kind::Enum(_, symbols) => {
                let symbol = text(json)?;
                put_count(out, symbols.all.iter().position(|known| *known == symbol)?);
            }
            Kind::Bytes => put_bytes(out, &self.bytes(json, logical, decimal)?),
            Kind::Fixed(_, size) => {
                let bytes = self.bytes(json, logical, decimal)?;
                let missing = size.checked_sub(bytes.len())?;
                if missing > 0 && (decimal.is_none() || missing > usize::from(u16::MAX)) {
                    return None;
                }
                let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
                out.resize(out.len() + missing, if is_negative { 0xff } else { 0 });
                out.extend(bytes);
            }
            _ => return None,
        }
        Some(())
    }

    fn bytes(
        &self,
        json: &str,
        logical: Option<Logical>,
        decimal: Option<AnyDecimal>,
    ) -> Option<Vec<u8>> {
        if let Some(decimal) = decimal {
            let quoted = text(json);
            let number = quoted.as_deref().unwrap_or(json);
            // Connect's own JSON has its decimals in base64.
            if logical.is_some() || number.parse::<f64>().is_ok() {
                return decimal.parse(number);
            }
        }
        match logical {
            Some(Logical::Uuid) => Some(Uuid::parse_str(&text(json)?).ok()?.into()),
            Some(Logical::Duration) => {
                let mut parts: HashMap<String, u32> = serde_json::from_str(json).ok()?;
                let bytes =
                    DURATION_PARTS.map(|name| parts.remove(name).unwrap_or(0).to_le_bytes());
                parts.is_empty().then(|| bytes.concat())
            }
            _ if self.in_default => text(json)?.chars().map(|c| c.try_into().ok()).collect(),
            _ => tagged_bytes(json).or_else(|| STANDARD.decode(text(json)?).ok()),
        }
    }
}

/// Returns the JSON string in `{"$base64": "…"}`, as which `logferry sql --lossless` prints bytes.
///
/// The usual `{"hex": "…"}` of `sql` must not be accepted for a field. It stands beside bytes that are printed as text,
/// and those would be misread as base64.
#[doc(hidden)]
#[must_use]
pub fn tagged_base64(json: &str) -> Option<&str> {
    let rest = json.strip_prefix('{')?.trim_start();
    let rest = rest.strip_prefix("\"$base64\"")?.trim_start();
    let string = rest.strip_prefix(':')?.strip_suffix('}')?.trim();

    let digits = string.strip_prefix('"')?.strip_suffix('"')?;
    (!digits.contains('"')).then_some(string)
}

/// Returns the bytes in `{"$base64": "…"}`.
#[doc(hidden)]
#[must_use]
pub fn tagged_bytes(json: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text(tagged_base64(json)?)?).ok()
}

/// Charges one value, its text, and the parts of its type that encoding looks through.
fn charge(budget: &mut Budget, kind: &Kind, json: &str) -> Result<(), OverBudget> {
    let parts = match kind {
        Kind::Union(branches) => branches.len(),
        Kind::Enum(_, symbols) => symbols.all.len() / 16,
        _ => kind.fields().len(),
    };
    budget.spend(1 + parts)?;
    budget.spend_bytes(json.len())
}

fn text(json: &str) -> Option<String> {
    json.starts_with('"')
        .then(|| serde_json::from_str(json).ok())?
}

fn float<F: FromStr + Into<f64> + Copy>(json: &str) -> Option<F> {
    match json {
        r#""NaN""# | r#""Infinity""# | r#""-Infinity""# => json.trim_matches('"').parse().ok(),
        _ => json
            .parse()
            .ok()
            .filter(|value: &F| (*value).into().is_finite()),
    }
}

/// Returns the members of an object in their order, and `None` for any other value.
fn members(json: &str) -> Option<Result<Vec<(String, &str)>, Misfit>> {
    let Members(members) = json
        .starts_with('{')
        .then(|| serde_json::from_str(json).ok())??;
    let mut seen = std::collections::HashSet::new();
    Some(match members.iter().find(|(key, _)| !seen.insert(key)) {
        Some((key, _)) => Err(Misfit::new("appears twice").inside(key)),
        None => Ok(members),
    })
}

struct Members<'a>(Vec<(String, &'a str)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some((key, value)) = object.next_entry::<String, &RawValue>()? {
            self.0.push((key, value.get()));
        }
        Ok(self)
    }
}
