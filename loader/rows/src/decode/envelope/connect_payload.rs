//! Turns the JSON of a converter's payload into an Avro datum.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::binary::{put_bytes, put_items, put_long};
use broker_avro::schema::{Field, Kind, Schema, TypeId};

use super::converters::{map_entries, protobuf_decimal, protobuf_time};
use crate::decode::JsonCursor;
use crate::decode::json::{elements, members, string_of};

/// Appends the datum of the next value in one pass. Returns `None` unless each struct has all its fields in the order of
/// the schema, as the converters write them. [`encode`] takes any order, and explains a fault.
pub(super) fn encode_in_order(
    schema: &Schema,
    id: TypeId,
    cursor: &mut JsonCursor<'_>,
    depth: usize,
    out: &mut Vec<u8>,
) -> Option<()> {
    let Kind::Record(_, fields) = &schema.get(id).kind else {
        return encode(schema, id, cursor.value_text(depth).ok()?, out).ok();
    };
    let mut separator = b'{';
    for field in fields {
        let is_next = cursor.accept_separator(separator)
            && cursor.plain_string()? == field.name.as_bytes()
            && cursor.accept_separator(b':');
        if !is_next {
            return None;
        }
        separator = b',';
        // Every field is a union of null and one type.
        let is_null = cursor.accept_all(b"null");
        put_long(out, (!is_null).into());
        let inner = *schema.branches(&field.type_id).last()?;
        match &schema.get(inner).kind {
            _ if is_null => {}
            Kind::String if let Some(text) = cursor.plain_string() => put_bytes(out, text),
            Kind::Long if let Some(number) = cursor.plain_integer() => put_long(out, number),
            Kind::Int if let Some(number) = cursor.plain_integer() => {
                put_long(out, i32::try_from(number).ok()?.into());
            }
            _ => encode_in_order(schema, inner, cursor, depth + 1, out)?,
        }
    }
    (!fields.is_empty() && cursor.accept(b'}')).then_some(())
}

/// Appends the datum of a valid JSON value.
pub(super) fn encode(
    schema: &Schema,
    id: TypeId,
    json: &str,
    out: &mut Vec<u8>,
) -> Result<(), String> {
    let found = schema.get(id);
    let misfit = || format!("a value does not have the type {found}");
    // Infinities and NaN are strings.
    let float = || json.trim_matches('"');
    match &found.kind {
        Kind::Union(branches) => {
            let inner = branches.last().filter(|_| json != "null");
            put_long(out, inner.is_some().into());
            return inner.map_or(Ok(()), |inner| encode(schema, *inner, json, out));
        }
        Kind::Boolean => out.push(json.parse::<bool>().map_err(|_| misfit())?.into()),
        Kind::Int | Kind::Long if json.starts_with(['{', '"']) => {
            let ticks = schema
                .time_of(id)
                .and_then(|time| protobuf_time(time, json));
            put_long(out, ticks.ok_or_else(misfit)?);
        }
        Kind::Int => put_long(out, json.parse::<i32>().map_err(|_| misfit())?.into()),
        Kind::Long => put_long(out, json.parse().map_err(|_| misfit())?),
        Kind::Float => out.extend(float().parse::<f32>().map_err(|_| misfit())?.to_le_bytes()),
        Kind::Double => out.extend(float().parse::<f64>().map_err(|_| misfit())?.to_le_bytes()),
        Kind::String => put_bytes(out, string_of(json).ok_or_else(misfit)?.as_bytes()),
        Kind::Bytes => {
            let bytes = match string_of(json) {
                Some(text) => STANDARD.decode(&*text).ok(),
                None => schema.decimal_of(id).and_then(|decimal| {
                    decimal.parse(protobuf_decimal(json).as_deref().unwrap_or(json))
                }),
            };
            put_bytes(out, &bytes.ok_or_else(misfit)?);
        }
        Kind::Array(items) => put_items(
            out,
            elements(json).ok_or_else(misfit)?.into_iter(),
            |out, item| encode(schema, *items, item, out),
        )?,
        Kind::Map(values) => put_items(
            out,
            members(json.as_bytes())
                .or_else(|| map_entries(json))
                .ok_or_else(misfit)?
                .into_iter(),
            |out, (key, value)| {
                put_bytes(out, key.as_bytes());
                encode(schema, *values, value, out)
            },
        )?,
        Kind::Record(_, fields) => {
            for (field, value) in fields.iter().zip(field_values(fields, json)?) {
                encode(schema, field.type_id, value, out)
                    .map_err(|why| format!("`{}`: {why}", field.name))?;
            }
        }
        _ => return Err(misfit()),
    }
    Ok(())
}

/// Returns the value of each field of a struct, or of a map's entry, which is an array.
fn field_values<'j>(fields: &[Field], json: &'j str) -> Result<Vec<&'j str>, String> {
    if let Some(pair) = elements(json).filter(|pair| pair.len() == fields.len()) {
        return Ok(pair);
    }
    let members = members(json.as_bytes()).ok_or("a value is not a struct")?;
    let count = members.len();
    let mut by_name: HashMap<_, _> = members.into_iter().collect();
    let is_distinct = by_name.len() == count;
    let values = fields
        .iter()
        .map(|field| by_name.remove(field.name.as_str()).unwrap_or("null"))
        .collect();
    match is_distinct && by_name.is_empty() {
        true => Ok(values),
        false => Err("a struct has a field twice, or one that the schema lacks".to_owned()),
    }
}
