//! Turns the schema and the payload that one of Connect's converters writes into an Avro schema and a datum.

use std::collections::HashMap;
use std::sync::Arc;

use broker_avro::schema::{Schema, SchemaText, short_name};
use broker_schema::json_schema::JsonSchema;
use serde_json::{Value, json};

use super::connect_payload::{encode, encode_in_order};
use super::converters::{CONNECT_TIME, connect_schema};
use super::debezium::VARIABLE_DECIMAL;
use crate::decode::JsonCursor;
use crate::decode::content::{AvroDatum, Content, ProtobufMessage, RowSchema};
use crate::decode::json::{checked, members};

/// The text of all schemas that a reader keeps.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The number of a registry's schemas that a reader keeps.
const MAX_TRANSLATIONS: usize = 64;

/// The default that marks a field as required, since every field of a translated schema may be null.
pub(crate) const REQUIRED_DEFAULT: &str = "\0required";

const UNKNOWN_SCHEMA: &str = "the record's schema is unknown";

/// A registry's schema, and the same in Avro or the reason that it is not Connect's.
type Translation = (RowSchema, Result<Arc<Schema>, String>);

#[derive(Debug, Default)]
pub(super) struct ConnectReader {
    /// By their text in the records.
    schemas: HashMap<Box<str>, Result<Arc<Schema>, String>>,
    kept_bytes: usize,
    /// The last record's schema, and that record up to its payload.
    last: Option<(Arc<Schema>, Vec<u8>)>,
    translations: Vec<Translation>,
    datum: Vec<u8>,
}

/// Returns the schema and the payload if the JSON is the converter's object.
pub(super) fn split(json: &[u8]) -> Option<(&str, &str)> {
    if matches!(json, [b'{', b'"', first, ..] if !b"sp\\".contains(first)) {
        return None;
    }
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
        if self.encode_like_last(json).is_none() {
            return self.open_any(json);
        }
        let (schema, _) = self.last.as_ref().ok_or(UNKNOWN_SCHEMA)?;
        Ok(Content::Avro(AvroDatum {
            id: None,
            schema,
            bytes: &self.datum,
        }))
    }

    /// Encodes the payload of a record that begins like the last one, so that its schema is only compared.
    fn encode_like_last(&mut self, json: &[u8]) -> Option<()> {
        let (schema, start) = self.last.as_ref()?;
        let payload = json.strip_prefix(start.as_slice())?.strip_suffix(b"}")?;
        encode_whole(schema, payload, &mut self.datum)
    }

    fn open_any<'a>(&'a mut self, json: &'a [u8]) -> Result<Content<'a>, String> {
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
        let found = self.schemas.get(text).ok_or(UNKNOWN_SCHEMA)?;
        let schema = found
            .as_ref()
            .map_err(|why| format!("the record's `schema` is not Connect's: {why}"))?;
        if text.as_ptr() < payload.as_ptr() {
            let start = json.get(..payload.as_ptr().addr() - json.as_ptr().addr());
            self.last = start.map(|start| (Arc::clone(schema), start.to_vec()));
        }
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

/// Replaces `datum` if the bytes are exactly one payload with its fields in order.
fn encode_whole(schema: &Schema, payload: &[u8], datum: &mut Vec<u8>) -> Option<()> {
    let mut cursor = JsonCursor::new(payload).ok()?;
    datum.clear();
    encode_in_order(schema, schema.root(), &mut cursor, 1, datum)
        .filter(|()| cursor.peek().is_none())
}

fn as_datum<'a>(
    schema: &'a Arc<Schema>,
    payload: &str,
    datum: &'a mut Vec<u8>,
) -> Result<Content<'a>, String> {
    if encode_whole(schema, payload.as_bytes(), datum).is_none() {
        datum.clear();
        encode(schema, schema.root(), payload, datum)
            .map_err(|why| format!("the `payload` does not fit its `schema`: {why}"))?;
    }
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
                let default = match is_required {
                    true => Some(Value::from(REQUIRED_DEFAULT)),
                    false => field.get("default").cloned(),
                };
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
