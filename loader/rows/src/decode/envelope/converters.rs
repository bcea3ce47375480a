//! Reverses Confluent's converters for JSON Schema and Protobuf: returns their schemas in the form that Connect's JSON
//! converter writes, and reads the values that they spell differently.

use std::borrow::Cow;
use std::collections::HashSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::logical::{AnyDecimal, Extension, Logical};
use broker_avro::schema::{Kind as AvroKind, Schema as AvroSchema, short_name};
use broker_schema::ParsedSchema;
use broker_schema::json_schema::Subschema;
use broker_schema::protobuf::{Cardinality, Field, Kind, MessageId, Schema, WellKnown};
use serde_json::{Value, json};

use super::debezium::{VARIABLE_DECIMAL, is_variable_decimal};
use crate::decode::RowSchema;
use crate::decode::json::{FieldLookup, elements, lookup, string_of};

pub(super) const CONNECT_TIME: &str = "org.apache.kafka.connect.data.Time";
const CONNECT_DATE: &str = "org.apache.kafka.connect.data.Date";
const CONNECT_TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// The limits on the nesting and on the types of one schema. References may repeat a type without end.
const MAX_DEPTH: usize = 24;
const MAX_TYPES: usize = 50_000;

/// Returns true if a converter has written the schema, and some of its types are decoded only inside an envelope.
#[must_use]
pub fn needs_envelope(schema: &ParsedSchema) -> bool {
    match schema {
        ParsedSchema::Avro(schema) => has_debezium_types(schema),
        ParsedSchema::Json(schema) => Translator::default().json_row(schema.root()).is_ok(),
        ParsedSchema::Protobuf(schema) => schema.message_ids().any(|id| {
            let message = schema.message(id);
            let is_marked = |field| {
                ["scale", "connect.type"]
                    .into_iter()
                    .any(|name| schema.field_parameter(id, field, name).is_some())
            };
            matches!(
                short_name(&message.name),
                VARIABLE_DECIMAL | "ConnectDefault1"
            ) || message.fields.iter().any(is_marked)
        }),
        _ => false,
    }
}

fn has_debezium_types(schema: &AvroSchema) -> bool {
    let (mut open, mut seen) = (vec![schema.root()], HashSet::new());
    while let Some(id) = open.pop() {
        match &schema.get(id).kind {
            _ if !seen.insert(id) => {}
            _ if is_variable_decimal(schema, id)
                || schema.extension(id) == Some(&Extension::ZonedTimestamp) =>
            {
                return true;
            }
            AvroKind::Union(branches) => open.extend(branches),
            AvroKind::Array(item) | AvroKind::Map(item) => open.push(*item),
            other => open.extend(other.fields().iter().map(|field| field.type_id)),
        }
    }
    false
}

/// Returns the schema that the converter was given, or the reason that no converter has written this one.
pub(super) fn connect_schema(source: &RowSchema) -> Result<Value, String> {
    match source {
        RowSchema::Json(schema) => Translator::default().json_row(schema.root()),
        RowSchema::Protobuf(schema, id) => Translator::default().message(schema, *id, 0),
        RowSchema::Avro(_) => Err("it is Avro".to_owned()),
    }
}

#[derive(Default)]
struct Translator {
    types: usize,
}

fn with_member(mut object: Value, key: &str, text: &str) -> Value {
    if let Some(members) = object.as_object_mut() {
        members.insert(key.to_owned(), text.into());
    }
    object
}

/// Returns the map whose entries are this struct.
fn map_of(entry: &Value) -> Value {
    json!({ "type": "map", "keys": entry.pointer("/fields/0"), "values": entry.pointer("/fields/1") })
}

impl Translator {
    fn count_type(&mut self, depth: usize) -> Result<(), String> {
        self.types += 1;
        match depth <= MAX_DEPTH && self.types <= MAX_TYPES {
            true => Ok(()),
            false => Err("its schema is recursive or too large".to_owned()),
        }
    }

    fn json_row(&mut self, root: Subschema<'_>) -> Result<Value, String> {
        let row = self.json_type(root, 0)?;
        match row.pointer("/fields/0") {
            Some(_) => Ok(row),
            None => Err("it has no fields".to_owned()),
        }
    }

    fn json_type(&mut self, schema: Subschema<'_>, depth: usize) -> Result<Value, String> {
        self.count_type(depth)?;
        let branches: Vec<_> = schema
            .alternatives()
            .filter(|branch| branch.text("type") != Some("null"))
            .collect();
        if let [only] = branches.as_slice() {
            return self.json_type(*only, depth + 1);
        }
        let mut inner = |keyword| {
            self.json_type(
                schema.child(keyword).ok_or("a collection has no type")?,
                depth + 1,
            )
        };
        let (name, types) = (schema.text("title"), schema.types().unwrap_or_default());
        Ok(match (schema.text("connect.type"), types.as_slice()) {
            (Some("map"), ["array"]) => map_of(&inner("items")?),
            (Some("map"), _) => {
                json!({ "type": "map", "keys": { "type": "string" }, "values": inner("additionalProperties")? })
            }
            (None, ["array"]) => json!({ "type": "array", "items": inner("items")? }),
            (None, ["object"]) => {
                let mut fields = Vec::new();
                for (key, property) in schema.properties() {
                    let index = property
                        .get("connect.index")
                        .and_then(Value::as_u64)
                        .ok_or("a property has no `connect.index`")?;
                    fields.push((
                        index,
                        with_member(self.json_type(property, depth + 1)?, "field", key),
                    ));
                }
                fields.sort_by_key(|(index, _)| *index);
                let fields: Value = fields.into_iter().map(|(_, field)| field).collect();
                json!({ "type": "struct", "name": name, "fields": fields })
            }
            (Some(word), _) | (None, &[word @ ("boolean" | "string")]) => {
                json!({ "type": word, "name": name, "parameters": schema.get("connect.parameters"), "default": schema.get("default") })
            }
            _ => return Err("a type has no `connect.type`".to_owned()),
        })
    }

    fn message(&mut self, schema: &Schema, id: MessageId, depth: usize) -> Result<Value, String> {
        let (message, mut fields) = (schema.message(id), Vec::new());
        for field in &message.fields {
            let item = self.item(schema, id, field, depth + 1)?;
            let is_entry = field
                .kind
                .message()
                .map(|id| schema.message(id))
                .is_some_and(|entry| {
                    entry.name.ends_with("Entry")
                        && entry
                            .fields
                            .iter()
                            .map(|part| &part.name)
                            .eq(["key", "value"])
                });
            let whole = match field.cardinality {
                Cardinality::Map | Cardinality::Repeated if is_entry => map_of(&item),
                Cardinality::Repeated => json!({ "type": "array", "items": item }),
                _ => item,
            };
            fields.push(with_member(whole, "field", &field.name));
        }
        Ok(json!({ "type": "struct", "name": message.name, "fields": fields }))
    }

    /// Returns the type of one value of a field of the message `parent`.
    fn item(
        &mut self,
        schema: &Schema,
        parent: MessageId,
        field: &Field,
        depth: usize,
    ) -> Result<Value, String> {
        self.count_type(depth)?;
        let foreign = || {
            format!(
                "field `{}` has the type {}",
                field.name,
                schema.type_name(field.kind)
            )
        };
        let parameter = |name| schema.field_parameter(parent, field, name);
        let (word, name) = match field.kind {
            Kind::Bool => ("boolean", ""),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => ("int32", ""),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => {
                ("int64", "")
            }
            Kind::Float => ("float32", ""),
            Kind::Double => ("float64", ""),
            Kind::String | Kind::Enum(_) => ("string", ""),
            Kind::Bytes => ("bytes", ""),
            Kind::Uint64 | Kind::Fixed64 | Kind::Group(_) => return Err(foreign()),
            Kind::Message(id) => {
                let message = schema.message(id);
                match (
                    message.meaning,
                    message.name.as_str(),
                    message.fields.as_slice(),
                ) {
                    (Some(WellKnown::Timestamp), ..) => ("int64", CONNECT_TIMESTAMP),
                    (Some(WellKnown::Wrapper), _, [only]) if only.is_single() => {
                        return self.item(schema, id, only, depth + 1);
                    }
                    (Some(_), ..) => return Err(foreign()),
                    (_, "google.type.Date", _) => ("int32", CONNECT_DATE),
                    (_, "google.type.TimeOfDay", _) => ("int32", CONNECT_TIME),
                    (_, "confluent.type.Decimal", _) => {
                        return Ok(match parameter("scale") {
                            Some(scale) => decimal_type(&scale, parameter("precision").as_deref()),
                            None => with_member(
                                self.message(schema, id, depth)?,
                                "name",
                                VARIABLE_DECIMAL,
                            ),
                        });
                    }
                    _ => return self.message(schema, id, depth),
                }
            }
        };
        Ok(json!({ "type": word, "name": name }))
    }
}

fn decimal_type(scale: &str, precision: Option<&str>) -> Value {
    let mut parameters = json!({ "scale": scale });
    if let Some(precision) = precision {
        parameters = with_member(parameters, "connect.decimal.precision", precision);
    }
    json!({ "type": "bytes", "name": CONNECT_DECIMAL, "parameters": parameters })
}

fn member<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    match lookup(json, key) {
        FieldLookup::Found(value) => Some(value),
        _ => None,
    }
}

/// Reads the JSON of Google's `Date`, `TimeOfDay` or `Timestamp`.
pub(super) fn protobuf_time(time: Logical, json: &str) -> Option<i64> {
    let part = |key| member(json, key)?.parse::<u32>().ok();
    let text = match time {
        Logical::Date => format!(
            "{:04}-{:02}-{:02}",
            part("year")?,
            part("month")?,
            part("day")?
        ),
        Logical::Time(_) => format!(
            "{:02}:{:02}:{:02}.{:09}",
            part("hours")?,
            part("minutes")?,
            part("seconds")?,
            part("nanos")?
        ),
        _ => string_of(json)?.into_owned(),
    };
    time.parse_time(&text)
}

/// Returns the digits in the JSON of Confluent's `Decimal`.
pub(super) fn protobuf_decimal(json: &str) -> Option<String> {
    let unscaled = STANDARD.decode(&*string_of(member(json, "value")?)?).ok()?;
    AnyDecimal::with_scale(member(json, "scale")?.parse().ok()?)?.text(&unscaled)
}

/// Reads a map that is written as a list of objects with `key` and `value`.
pub(super) fn map_entries(json: &str) -> Option<Vec<(Cow<'_, str>, &str)>> {
    let entry = |entry| {
        Some((
            string_of(member(entry, "key")?)?,
            member(entry, "value").unwrap_or("null"),
        ))
    };
    elements(json)?.into_iter().map(entry).collect()
}
