//! Walks a datum by its own schema, to skip it or to print it as JSON.
//!
//! The JSON is the plain kind that [`from_json`](crate::from_json) and the loader read: bytes in base64, times in
//! ISO 8601, decimals as strings. Only a union with several branches besides null names its branch.

use std::fmt::{Debug, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use uuid::Uuid;

use crate::MAX_DEPTH;
use crate::binary::{Malformed, Reader};
use crate::logical::{DURATION_PARTS, Logical, duration_parts};
use crate::schema::{Kind, Schema, TypeId};

/// The text that a datum may expand to, beyond [`TEXT_PER_BYTE`]. Field names are repeated for every item.
const FREE_TEXT_BYTES: usize = 8 << 20;
const TEXT_PER_BYTE: usize = 32;

/// Checks one value and moves past it.
///
/// # Errors
/// The bytes are not a value of the type.
pub fn skip(schema: &Schema, id: TypeId, from: &mut Reader<'_>) -> Result<(), Malformed> {
    skip_at(schema, id, from, 0)
}

fn enter(from: &mut Reader<'_>, depth: usize) -> Result<usize, Malformed> {
    from.spend(1)?;
    if depth > MAX_DEPTH {
        return Err(Malformed::TooDeep);
    }
    Ok(depth + 1)
}

fn skip_at(
    schema: &Schema,
    id: TypeId,
    from: &mut Reader<'_>,
    depth: usize,
) -> Result<(), Malformed> {
    let depth = enter(from, depth)?;
    match &schema.get(id).kind {
        Kind::Null => Ok(()),
        Kind::Boolean => from.boolean().map(drop),
        Kind::Int => from.int().map(drop),
        Kind::Long => from.long().map(drop),
        Kind::Float => from.float().map(drop),
        Kind::Double => from.double().map(drop),
        Kind::Bytes => from.bytes().map(drop),
        Kind::String => from.string_bytes().map(drop),
        Kind::Fixed(_, size) => from.fixed(*size).map(drop),
        Kind::Enum(_, symbols) => from.choice(&symbols.all).map(drop),
        Kind::Union(branches) => skip_at(schema, *from.choice(branches)?, from, depth),
        Kind::Array(items) => from.items(|from| skip_at(schema, *items, from, depth)),
        Kind::Map(values) => from.items(|from| {
            from.string()?;
            skip_at(schema, *values, from, depth)
        }),
        Kind::Record(_, fields) => fields
            .iter()
            .try_for_each(|field| skip_at(schema, field.type_id, from, depth)),
    }
}

/// Appends one value to `out` as JSON.
///
/// # Errors
/// The bytes are not a value of the type. `out` then ends with a part of the value.
pub fn print(
    schema: &Schema,
    id: TypeId,
    from: &mut Reader<'_>,
    out: &mut String,
) -> Result<(), Malformed> {
    let room = from.datum.len().saturating_mul(TEXT_PER_BYTE);
    let limit = room.saturating_add(FREE_TEXT_BYTES);
    Printer { schema, out, limit }.value(id, from, 0)
}

/// Returns a whole datum as JSON.
///
/// # Errors
/// The bytes are not exactly one value of the schema.
pub fn datum(schema: &Schema, datum: &[u8]) -> Result<String, Malformed> {
    let (mut from, mut text) = (Reader::new(datum), String::new());
    print(schema, schema.root(), &mut from, &mut text)?;
    from.end()?;
    Ok(text)
}

/// Appends text as a JSON string.
pub fn quote(text: &str, out: &mut String) {
    let is_plain = |byte: u8| byte >= b' ' && byte != b'"' && byte != b'\\';
    if text.bytes().all(is_plain) {
        out.extend(["\"", text, "\""]);
    } else {
        out.push_str(&serde_json::Value::from(text).to_string());
    }
}

struct Printer<'a> {
    schema: &'a Schema,
    out: &'a mut String,
    limit: usize,
}

impl Printer<'_> {
    fn value(&mut self, id: TypeId, from: &mut Reader<'_>, depth: usize) -> Result<(), Malformed> {
        let depth = enter(from, depth)?;
        if self.out.len() > self.limit {
            return Err(Malformed::TooMany);
        }
        match &self.schema.get(id).kind {
            Kind::Null => self.out.push_str("null"),
            Kind::Boolean => self.plain(from.boolean()?),
            Kind::Int => self.integer(from.int()?.into(), id),
            Kind::Long => self.integer(from.long()?, id),
            Kind::Float => self.float(from.float()?),
            Kind::Double => self.float(from.double()?),
            Kind::Bytes => self.bytes(from.bytes()?, id)?,
            Kind::Fixed(_, size) => self.bytes(from.fixed(*size)?, id)?,
            Kind::String => quote(from.string()?, self.out),
            Kind::Enum(_, symbols) => quote(from.choice(&symbols.all)?.as_str(), self.out),
            Kind::Union(branches) => self.union(branches, from, depth)?,
            Kind::Array(items) => {
                self.out.push('[');
                from.items(|from| self.element(*items, from, depth))?;
                self.close(']');
            }
            Kind::Map(values) => {
                self.out.push('{');
                from.items(|from| self.member(from.string()?, *values, from, depth))?;
                self.close('}');
            }
            Kind::Record(_, fields) => {
                self.out.push('{');
                for field in fields {
                    self.member(&field.name, field.type_id, from, depth)?;
                }
                self.close('}');
            }
        }
        Ok(())
    }

    fn union(
        &mut self,
        branches: &[TypeId],
        from: &mut Reader<'_>,
        depth: usize,
    ) -> Result<(), Malformed> {
        let schema = self.schema;
        let has_value = |id: &&TypeId| !matches!(schema.get(**id).kind, Kind::Null);
        let chosen = from.choice(branches)?;
        if !has_value(&chosen) || branches.iter().filter(has_value).nth(1).is_none() {
            return self.value(*chosen, from, depth);
        }
        self.out.push('{');
        self.member(schema.get(*chosen).kind.label(), *chosen, from, depth)?;
        self.close('}');
        Ok(())
    }

    fn member(
        &mut self,
        key: &str,
        id: TypeId,
        from: &mut Reader<'_>,
        depth: usize,
    ) -> Result<(), Malformed> {
        quote(key, self.out);
        self.out.push(':');
        self.element(id, from, depth)
    }

    fn element(
        &mut self,
        id: TypeId,
        from: &mut Reader<'_>,
        depth: usize,
    ) -> Result<(), Malformed> {
        self.value(id, from, depth)?;
        self.out.push(',');
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        if self.out.ends_with(',') {
            self.out.pop();
        }
        self.out.push(bracket);
    }

    fn plain(&mut self, value: impl Debug) {
        let _infallible = write!(self.out, "{value:?}");
    }

    fn integer(&mut self, value: i64, id: TypeId) {
        match self
            .schema
            .time_of(id)
            .and_then(|time| time.time_text(value))
        {
            Some(text) => quote(&text, self.out),
            None => self.plain(value),
        }
    }

    fn float(&mut self, value: impl Into<f64> + Debug + Copy) {
        match value.into() {
            wide if wide.is_finite() => self.plain(value),
            f64::INFINITY => quote("Infinity", self.out),
            f64::NEG_INFINITY => quote("-Infinity", self.out),
            _ => quote("NaN", self.out),
        }
    }

    fn bytes(&mut self, bytes: &[u8], id: TypeId) -> Result<(), Malformed> {
        if let Some(decimal) = self.schema.decimal_of(id) {
            quote(&decimal.text(bytes).ok_or(Malformed::Decimal)?, self.out);
            return Ok(());
        }
        let text = match (self.schema.get(id).logical, Uuid::from_slice(bytes)) {
            (Some(Logical::Uuid), Ok(uuid)) => uuid.to_string(),
            (Some(Logical::Duration), _) => {
                self.out.push('{');
                for (name, part) in DURATION_PARTS.iter().zip(duration_parts(bytes)) {
                    self.out.push_str(&format!("\"{name}\":{part},"));
                }
                self.close('}');
                return Ok(());
            }
            _ => STANDARD.encode(bytes),
        };
        quote(&text, self.out);
        Ok(())
    }
}
