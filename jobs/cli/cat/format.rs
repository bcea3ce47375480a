//! The text forms of a record.

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use clap::ValueEnum;
use loader_pipeline::decode::json::{is_json, string_of};
use serde_json::value::RawValue;

use crate::cli::record_json::{
    KEY_DECODED, LONG_INTEGERS, RAW_KEY, RAW_VALUE, VALUE_DECODED, VALUE_SPACED, compact,
    is_ambiguous, long_integers, push_compact, spaced,
};
use crate::text::is_visible;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum OutputFormat {
    Raw,
    Json,
}

/// Escapes everything that a terminal would obey or hide, except tabs. JSON stays valid JSON.
pub(super) fn for_terminal(line: &[u8], output: OutputFormat) -> String {
    let mut shown = String::with_capacity(line.len());
    for chunk in line.utf8_chunks() {
        for c in chunk.valid().chars() {
            if c == '\t' || is_visible(c) {
                shown.push(c);
            } else if output == OutputFormat::Json {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    shown.push_str(&format!("\\u{unit:04x}"));
                }
            } else {
                shown.extend(c.escape_default());
            }
        }
        shown.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown
}

/// The bytes that a line has beside its value, if it has no key and no headers.
const USUAL_HEAD_BYTES: usize = 160;

/// Returns a record as one JSON object. A value that is JSON stays JSON, other text is a string, and other bytes are
/// `{"hex": "…"}`. The array has the key and the value as JSON, if they were decoded.
pub(super) fn json_line(
    topic: &TopicName,
    partition: i32,
    record: &Record<'_>,
    [key, decoded]: [Option<&str>; 2],
    has_java_key: bool,
) -> serde_json::Result<Vec<u8>> {
    let mut line = Vec::with_capacity(USUAL_HEAD_BYTES + record.value.map_or(0, <[u8]>::len));
    // A topic's name needs no escapes.
    for text in ["{\"topic\":\"", topic.as_str(), "\",\"partition\":"] {
        line.extend_from_slice(text.as_bytes());
    }
    serde_json::to_writer(&mut line, &partition)?;
    for (name, number) in [
        (",\"offset\":", record.offset),
        (",\"timestamp\":", record.timestamp),
    ] {
        line.extend_from_slice(name.as_bytes());
        serde_json::to_writer(&mut line, &number)?;
    }
    let decoded_parts = [
        (KEY_DECODED, key.filter(|_| !has_java_key), record.key),
        (VALUE_DECODED, decoded, record.value),
    ];
    for (name, shown, stored) in decoded_parts {
        if shown
            .zip(stored)
            .is_some_and(|(shown, stored)| !shows_bytes(shown, stored))
        {
            line.extend_from_slice(format!(",\"{name}\":true").as_bytes());
        }
    }

    line.extend_from_slice(b",\"key\":");
    match key {
        Some(key) => push_decoded(key, &mut line)?,
        None => push_text(record.key, &mut line)?,
    }
    if has_java_key && key.is_some() {
        line.extend_from_slice(format!(",\"{RAW_KEY}\":").as_bytes());
        push_text(record.key, &mut line)?;
    }
    line.extend_from_slice(b",\"headers\":[");
    for (index, (name, value)) in record.headers.iter().enumerate() {
        line.extend_from_slice(if index == 0 { b"[" } else { b",[" });
        push_text(Some(name), &mut line)?;
        line.push(b',');
        push_text(value, &mut line)?;
        line.push(b']');
    }
    line.extend_from_slice(b"],\"value\":");
    let json = decoded
        .map(str::as_bytes)
        .or_else(|| record.value.filter(|value| is_json(value)));
    match (decoded, json) {
        (Some(decoded), _) => push_decoded(decoded, &mut line)?,
        (None, Some(json)) => push_json_value(json, &mut line)?,
        (None, None) => push_text(record.value, &mut line)?,
    }

    let long = json.map(long_integers).unwrap_or_default();
    if !long.is_empty() {
        line.extend_from_slice(format!(",\"{LONG_INTEGERS}\":").as_bytes());
        serde_json::to_writer(&mut line, &long)?;
    }
    line.push(b'}');
    Ok(line)
}

/// Returns true if decoding has merely read JSON as JSON, or text as a string.
fn shows_bytes(shown: &str, stored: &[u8]) -> bool {
    compact(shown.as_bytes()) == compact(stored)
        || string_of(shown).is_some_and(|text| text.as_bytes() == stored)
}

fn push_decoded(json: &str, line: &mut Vec<u8>) -> serde_json::Result<()> {
    serde_json::to_writer(line, serde_json::from_str::<&RawValue>(json)?)
}

/// Appends a value that is JSON, and the field that `produce` needs to restore its exact bytes.
fn push_json_value(json: &[u8], line: &mut Vec<u8>) -> serde_json::Result<()> {
    let start = line.len();
    push_compact(json, line);
    let compact = line.get(start..).unwrap_or_default();

    let is_plain = !is_ambiguous(compact);
    if is_plain && compact.len() == json.len() {
        return Ok(());
    }
    if is_plain && spaced(compact) == json {
        line.extend_from_slice(format!(",\"{VALUE_SPACED}\":true").as_bytes());
        return Ok(());
    }
    line.extend_from_slice(format!(",\"{RAW_VALUE}\":").as_bytes());
    push_text(Some(json), line)
}

fn push_text(bytes: Option<&[u8]>, line: &mut Vec<u8>) -> serde_json::Result<()> {
    match bytes
        .map(|bytes| str::from_utf8(bytes).map_err(|_| bytes))
        .transpose()
    {
        Ok(text) => serde_json::to_writer(line, &text),
        Err(bytes) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::to_writer(line, &serde_json::json!({ "hex": hex }))
        }
    }
}
