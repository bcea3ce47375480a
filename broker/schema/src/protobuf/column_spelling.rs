//! Translates the values that `logferry sql` spells differently from Protobuf's JSON mapping.
//!
//! It prints a duration as a number of seconds, an enum value without a name as digits in quotes, and bytes as `{"$base64": "…"}`.

use std::collections::BTreeMap;
use std::iter::repeat_n;

use broker_avro::from_json;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::value::RawValue;

use super::MAX_DEPTH;

/// Slices of the whole JSON text, each with its replacement.
type Edits<'a> = Vec<(&'a str, String)>;

/// Returns a message in Protobuf's mapping, or `None` if none of its values needs a translation.
pub(super) fn in_json_mapping(message: &MessageDescriptor, json: &str) -> Option<String> {
    let mut edits = Edits::new();
    edit_value(&Kind::Message(message.clone()), json, 0, &mut edits);
    if edits.is_empty() {
        return None;
    }

    // Everything else keeps its text, so that no number is rounded.
    edits.sort_by_key(|(part, _)| part.as_ptr());
    let mut edited = String::with_capacity(json.len());
    let mut copied = 0;
    for (part, replacement) in edits {
        let start = part.as_ptr().addr() - json.as_ptr().addr();
        edited.push_str(json.get(copied..start)?);
        edited.push_str(&replacement);
        // The padding keeps the columns in an error message true to the input.
        edited.extend(repeat_n(' ', part.len().saturating_sub(replacement.len())));
        copied = start + part.len();
    }
    Some(edited + json.get(copied..)?)
}

fn edit_value<'a>(kind: &Kind, json: &'a str, depth: usize, edits: &mut Edits<'a>) {
    if kind.as_enum().is_some() {
        let number = json.trim_matches('"').parse::<i32>().ok();
        edits.extend(number.map(|number| (json, number.to_string())));
    }

    let is_wrapper =
        |message: &MessageDescriptor| message.full_name() == "google.protobuf.BytesValue";
    if *kind == Kind::Bytes || kind.as_message().is_some_and(is_wrapper) {
        edits.extend(from_json::tagged_base64(json).map(|string| (json, string.to_owned())));
    }

    let Some(message) = kind.as_message().filter(|_| depth < MAX_DEPTH) else {
        return;
    };

    match message.full_name() {
        "google.protobuf.Duration" if let Ok(seconds) = json.parse::<f64>() => {
            // A script such as `jq` writes a small number with an exponent, which a duration cannot have.
            let text = match json.contains(['e', 'E']) {
                true => format!("\"{seconds}s\""),
                false => format!("\"{json}s\""),
            };
            edits.push((json, text));
        }
        // The members of these objects are data, whatever they are called.
        "google.protobuf.Struct" | "google.protobuf.Value" => {}
        _ => {
            for (name, value) in members(json) {
                let field = message.get_field_by_name(&name);
                if let Some(field) = field.or_else(|| message.get_field_by_json_name(&name)) {
                    edit_field(&field, value.get(), depth + 1, edits);
                }
            }
        }
    }
}

fn edit_field<'a>(field: &FieldDescriptor, json: &'a str, depth: usize, edits: &mut Edits<'a>) {
    let kind = field.kind();
    if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
        let kind = entry.map_entry_value_field().kind();
        for value in members(json).into_values() {
            edit_value(&kind, value.get(), depth, edits);
        }
    } else if field.is_list() {
        for element in serde_json::from_str::<Vec<&RawValue>>(json).unwrap_or_default() {
            edit_value(&kind, element.get(), depth, edits);
        }
    } else {
        edit_value(&kind, json, depth, edits);
    }
}

fn members(json: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(json).unwrap_or_default()
}
