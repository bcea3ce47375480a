//! Turns the schema and the payload that one of Connect's converters writes into an Avro schema and a datum.

use std::collections::HashMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::binary::{put_bytes, put_items, put_long};
use broker_avro::schema::{Field, Kind, Schema, SchemaText, TypeId, short_name};
use broker_schema::json_schema::JsonSchema;
use serde_json::{Value, json};

use super::converters::{
    CONNECT_TIME, connect_schema, map_entries, protobuf_decimal, protobuf_time,
};
use super::debezium::VARIABLE_DECIMAL;
use crate::decode::content::{AvroDatum, Content, ProtobufMessage, RowSchema};
use crate::decode::json::{checked, elements, members, string_of};

/// The text of all schemas that a reader keeps.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The number of a registry's schemas that a reader keeps.
const MAX_TRANSLATIONS: usize = 64;

/// A registry's schema, and the same in Avro or the reason that it is not Connect's.
type Translation = (RowSchema, Result<Arc<Schema>, String>);

#[derive(Debug, Default)]
pub(super) struct ConnectReader {
    /// By their text in the records.
    schemas: HashMap<Box<str>, Result<Arc<Schema>, String>>,
    kept_bytes: usize,
    translations: Vec<Translation>,
    datum: Vec<u8>,
}

/// Returns the schema and the payload if the JSON is the converter's object.
pub(super) fn split(json: &[u8]) -> Option<(&str, &str)> {
    let (schema, payload) = match &members(json)?[..] {
        [(one, schema), (other, payload)] | [(other, payload), (one, schema)]
            if one == "schema" && other == "payload" =>
        {
            (*schema, *payload)
        }
        _ => return None,
    };
    (schema == "null" || schema.starts_with('{')).then_some((schema, payload))
}

/// Returns true for the JSON of a null value that has a schema. Debezium's `ExtractNewRecordState` writes one for a delete.
#[must_use]
pub fn is_null_payload(json: &[u8]) -> bool {
    let end = ["}", "null", ":", "\"payload\""]
        .iter()
        .try_fold(json, |left, token| {
            left.trim_ascii_end().strip_suffix(token.as_bytes())
        });
    json == b"null" || (end.is_some() && split(json).is_some())
}

impl ConnectReader {
    /// JSON without the converter's object stays as it is, because `schemas.enable` may change within a topic.
    pub(super) fn open<'a>(&'a mut self, json: &'a [u8]) -> Result<Content<'a>, String> {
        let (text, payload) = match split(json) {
            None => return Ok(Content::Json(json, None)),
            Some(("null", payload)) => return Ok(Content::Json(payload.as_bytes(), None)),
            Some(parts) => parts,
        };
        if !self.schemas.contains_key(text) {
            if self.kept_bytes > MAX_KEPT_BYTES {
                self.schemas.clear();
                self.kept_bytes = 0;
            }
            self.kept_bytes += text.len();
            let connect = serde_json::from_str(text).map_err(|error| error.to_string());
            self.schemas.insert(
                text.into(),
                connect.and_then(|connect| avro_schema(&connect)),
            );
        }
        let found = self
            .schemas
            .get(text)
            .ok_or("the record's schema is unknown")?;
        let schema = found
            .as_ref()
            .map_err(|why| format!("the record's `schema` is not Connect's: {why}"))?;
        as_datum(schema, payload, &mut self.datum)
    }

    /// JSON whose schema is not a converter's is read as if it had none.
    pub(super) fn open_json_schema<'a>(
        &'a mut self,
        json: &'a [u8],
        schema: &Arc<JsonSchema>,
    ) -> Result<Content<'a>, String> {
        let source = RowSchema::Json(Arc::clone(schema));
        match (translated(&mut self.translations, source), checked(json)) {
            (Ok(schema), Ok(payload)) => as_datum(schema, payload, &mut self.datum),
            _ => Ok(Content::Json(
                split(json).map_or(json, |(_, payload)| payload.as_bytes()),
                None,
            )),
        }
    }

    pub(super) fn open_protobuf(
        &mut self,
        found: ProtobufMessage<'_>,
    ) -> Result<Content<'_>, String> {
        let source = RowSchema::Protobuf(Arc::clone(found.schema), found.message);
        let schema = translated(&mut self.translations, source).map_err(|why| {
            format!("the message is not Connect's: {why}; the envelope \"none\" loads it whole")
        })?;
        as_datum(
            schema,
            &Content::Protobuf(found).to_json()?,
            &mut self.datum,
        )
    }
}

fn translated(known: &mut Vec<Translation>, source: RowSchema) -> Result<&Arc<Schema>, &str> {
    let position = known.iter().position(|(own, _)| own.is_same(&source));
    let position = position.unwrap_or_else(|| {
        if known.len() >= MAX_TRANSLATIONS {
            known.clear();
        }
        let avro = connect_schema(&source).and_then(|connect| avro_schema(&connect));
        known.push((source, avro));
        known.len() - 1
    });
    let (_, avro) = known.get(position).ok_or("its schema is unknown")?;
    avro.as_ref().map_err(String::as_str)
}

fn as_datum<'a>(
    schema: &'a Arc<Schema>,
    payload: &str,
    datum: &'a mut Vec<u8>,
) -> Result<Content<'a>, String> {
    datum.clear();
    encode(schema, schema.root(), payload, datum)
        .map_err(|why| format!("the `payload` does not fit its `schema`: {why}"))?;
    Ok(Content::Avro(AvroDatum {
        id: None,
        schema,
        bytes: datum,
    }))
}

fn avro_schema(connect: &Value) -> Result<Arc<Schema>, String> {
    let avro = avro_type(connect, &mut 0)?;
    SchemaText::new(avro.to_string())
        .parse()
        .map(Arc::new)
        .map_err(|invalid| invalid.to_string())
}

/// Every type inside another may be null. `records` counts the structs, which need distinct names in Avro.
fn avro_type(connect: &Value, records: &mut usize) -> Result<Value, String> {
    let name = connect
        .get("name")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let nullable = |inner: Option<&Value>, records: &mut usize| {
        Ok::<_, String>(json!([
            "null",
            avro_type(inner.unwrap_or(&Value::Null), records)?
        ]))
    };
    let record = |fields: Vec<Value>, records: &mut usize| {
        *records += 1;
        let label = if short_name(name) == VARIABLE_DECIMAL {
            VARIABLE_DECIMAL
        } else {
            "Row"
        };
        json!({ "type": "record", "name": format!("n{records}.{label}"), "fields": fields })
    };
    let word = match connect.get("type").and_then(Value::as_str) {
        // The Avro converter states this logical type, which keeps the time within the day.
        Some("int32") if name == CONNECT_TIME => {
            return Ok(json!({ "type": "int", "logicalType": "time-millis" }));
        }
        Some("int8" | "int16" | "int32") => "int",
        Some("int64") => "long",
        Some("float" | "float32") => "float",
        Some("double" | "float64") => "double",
        Some(same @ ("boolean" | "string" | "bytes")) => same,
        Some("array") => {
            return Ok(
                json!({ "type": "array", "items": nullable(connect.get("items"), records)? }),
            );
        }
        Some("map") => {
            let values = nullable(connect.get("values"), records)?;
            if connect
                .pointer("/keys/type")
                .is_some_and(|found| found == "string")
            {
                return Ok(json!({ "type": "map", "values": values }));
            }
            let keys = nullable(connect.get("keys"), records)?;
            let pair = vec![
                json!({ "name": "key", "type": keys }),
                json!({ "name": "value", "type": values }),
            ];
            return Ok(json!({ "type": "array", "items": record(pair, records) }));
        }
        Some("struct") => {
            let declared = connect
                .get("fields")
                .and_then(Value::as_array)
                .ok_or("a struct has no `fields`")?;
            let field = |field: &Value| {
                // No reader uses this default. It only tells that a row from before the field has a value too.
                let is_required = field.get("optional") == Some(&Value::Bool(false));
                let default = field
                    .get("default")
                    .cloned()
                    .or_else(|| is_required.then_some(Value::Bool(true)));
                Ok(
                    json!({ "name": field.get("field"), "type": nullable(Some(field), records)?, "default": default }),
                )
            };
            let fields = declared.iter().map(field).collect::<Result<_, String>>()?;
            return Ok(record(fields, records));
        }
        _ => return Err("a `type` is missing or unknown".to_owned()),
    };
    Ok(
        json!({ "type": word, "connect.name": name, "connect.parameters": connect.get("parameters") }),
    )
}

/// Appends the datum of a valid JSON value.
fn encode(schema: &Schema, id: TypeId, json: &str, out: &mut Vec<u8>) -> Result<(), String> {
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
