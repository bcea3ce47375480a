//! The events of Debezium's connector for `MongoDB`, which hold a document as text in Extended JSON.

use broker_avro::to_json::quote;
use jiff::Timestamp;

use crate::decode::json::{FieldLookup, elements, lookup, members, string_of};
use crate::decode::leniency::Leniency;
use crate::decode::lines::is_number;

/// The value of `source.connector`.
const CONNECTOR: &str = "\"mongodb\"";

/// Returns true for the JSON of a whole event, which may be inside the converter's object.
#[must_use]
pub fn is_document_event(json: &str) -> bool {
    ["source.connector", "payload.source.connector"]
        .iter()
        .any(|path| lookup(json, path) == FieldLookup::Found(CONNECTOR))
}

/// Returns true for the row that such an event becomes.
pub(crate) fn is_document(row: &str) -> bool {
    lookup(row, "_source.connector") == FieldLookup::Found(CONNECTOR)
}

/// Returns true for the JSON of a date in such a row.
pub(crate) fn is_document_date(json: &str) -> bool {
    json.trim_matches('"')
        .parse()
        .is_ok_and(|time| date_json(time) == json)
}

fn date_json(time: Timestamp) -> String {
    format!("\"{time:.3}\"")
}

/// Returns the document in a JSON string, with its ids, numbers and dates as plain values.
pub(super) fn document(text: &str) -> Option<String> {
    let text = string_of(text)?;
    let extended = Leniency {
        coerces: true,
        has_batches: false,
    }
    .normalized(text.as_bytes());
    let mut plain = String::with_capacity(extended.len());
    write_plain(str::from_utf8(&extended).ok()?, &mut plain);
    Some(plain)
}

fn write_plain(json: &str, out: &mut String) {
    if !json.contains("\"$") {
        return out.push_str(json);
    }
    if let Some(fields) = members(json.as_bytes()) {
        if let [(wrapper, value)] = &fields[..]
            && let Some(plain) = unwrapped(wrapper, value)
        {
            return out.push_str(&plain);
        }
        for (position, (key, value)) in fields.iter().enumerate() {
            out.push(if position == 0 { '{' } else { ',' });
            quote(key, out);
            out.push(':');
            write_plain(value, out);
        }
        out.push('}');
    } else if let Some(items) = elements(json) {
        for (position, item) in items.iter().enumerate() {
            out.push(if position == 0 { '[' } else { ',' });
            write_plain(item, out);
        }
        out.push(']');
    } else {
        out.push_str(json);
    }
}

fn unwrapped(wrapper: &str, value: &str) -> Option<String> {
    let text = value.trim_matches('"');
    match wrapper {
        "$numberInt" | "$numberLong" | "$numberDouble" if is_number(text) => Some(text.to_owned()),
        "$oid" | "$numberDecimal" | "$numberDouble" => Some(value.to_owned()),
        "$date" => {
            let millis = match lookup(value, "$numberLong") {
                FieldLookup::Found(digits) => digits.trim_matches('"'),
                _ => text,
            };
            millis
                .parse()
                .map_or_else(|_| text.parse(), Timestamp::from_millisecond)
                .ok()
                .map(date_json)
        }
        _ => None,
    }
}
