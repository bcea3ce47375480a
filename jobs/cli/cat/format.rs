//! The text forms of a record.

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use clap::ValueEnum;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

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

/// A record as one JSON object. A value that is JSON stays JSON, other text is a string, and other bytes are
/// `{"hex": "…"}`.
#[derive(Serialize)]
pub(super) struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: PrintedValue<'a>,
    headers: Vec<[Value; 2]>,
    value: PrintedValue<'a>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum PrintedValue<'a> {
    Text(Value),
    Json(Box<RawValue>),
    Decoded(&'a RawValue),
}

impl<'a> JsonRecord<'a> {
    /// The last argument has the key and the value as JSON, if they were decoded.
    pub(super) fn new(
        topic: &'a TopicName,
        partition: i32,
        record: &Record<'_>,
        [key, decoded]: [Option<&'a str>; 2],
    ) -> serde_json::Result<Self> {
        let headers = record.headers.iter();
        let value = match decoded {
            Some(decoded) => PrintedValue::Decoded(serde_json::from_str(decoded)?),
            None => match record.value.and_then(compact_json) {
                Some(json) => PrintedValue::Json(json),
                None => PrintedValue::Text(text(record.value)),
            },
        };
        Ok(Self {
            topic: topic.as_str(),
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: match key {
                Some(key) => PrintedValue::Decoded(serde_json::from_str(key)?),
                None => PrintedValue::Text(text(record.key)),
            },
            headers: headers
                .map(|(name, value)| [text(Some(name)), text(value)])
                .collect(),
            value,
        })
    }
}

/// Returns a JSON value without the whitespace between its tokens. Numbers and repeated keys stay as they are written.
fn compact_json(bytes: &[u8]) -> Option<Box<RawValue>> {
    let mut json = str::from_utf8(bytes).ok()?.to_owned();
    // This also refuses what many readers would: lone surrogates and very deep nesting.
    json.parse::<Value>().ok()?;
    let (mut is_in_string, mut is_escaped) = (false, false);
    json.retain(|c| {
        is_in_string ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        is_in_string || !c.is_ascii_whitespace()
    });
    RawValue::from_string(json).ok()
}

fn text(bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| (std::str::from_utf8(bytes), bytes)) {
        None => Value::Null,
        Some((Ok(text), _)) => text.into(),
        Some((Err(_), bytes)) => {
            let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            serde_json::json!({ "hex": hex })
        }
    }
}
