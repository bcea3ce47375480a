//! Turns a line of `cat --output json` back into its record.

use std::collections::{BTreeMap, HashMap, HashSet};

use broker_client::ProducerRecord;
use broker_client::protocol::ids::TopicName;
use bytes::Bytes;
use loader_pipeline::job::RecordFormat;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::input::{BadLine, json_object};
use super::time::{Unit, time_ms};
use crate::cli::formats::JAVA_TYPES;
use crate::cli::record_json::{
    BASE64_TAG, KEY_DECODED, LONG_INTEGERS, RAW_KEY, RAW_VALUE, VALUE_DECODED, VALUE_SPACED,
    compact, from_bytes_object, numbers, spaced,
};

const FIELDS: [&str; 13] = [
    "topic",
    "partition",
    "offset",
    "timestamp",
    "key",
    RAW_KEY,
    "headers",
    "value",
    VALUE_SPACED,
    RAW_VALUE,
    KEY_DECODED,
    VALUE_DECODED,
    LONG_INTEGERS,
];
const USE_CAT: &str = "give lines as `logferry cat --output json` prints them; for plain JSON objects, use --format json";

/// The fields of one line, each as it is written.
pub(super) struct PrintedRecord<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> PrintedRecord<'a> {
    pub(super) fn parse(line: &'a [u8]) -> Result<Self, BadLine> {
        let fields: BTreeMap<String, &RawValue> =
            serde_json::from_slice(line).or_else(|error| {
                // This has advice for arrays and pretty-printed JSON.
                json_object(line)?;
                Err(BadLine::new(format!("is not a record: {error}"), USE_CAT))
            })?;

        // A field that no record has would be lost.
        if let Some(other) = fields.keys().find(|name| !FIELDS.contains(&name.as_str())) {
            let other: String = other.chars().take(100).collect();
            return Err(BadLine::new(
                format!("has the field {other:?}, which a record lacks"),
                USE_CAT,
            ));
        }
        if !fields.contains_key("value") {
            return Err(BadLine::new(
                "has no field `value`",
                "add it; a tombstone has \"value\": null",
            ));
        }
        Ok(Self(fields))
    }

    /// Returns a field, unless it is missing or null.
    fn field(&self, name: &str) -> Option<&'a str> {
        Some(self.0.get(name)?.get()).filter(|json| *json != "null")
    }

    pub(super) fn record(&self, topic: &TopicName) -> Result<ProducerRecord, BadLine> {
        let mut record = ProducerRecord::tombstone(topic.clone());
        record.key = self.key()?;
        record.value = self.value()?;
        record.headers = self.headers()?;
        record.timestamp_ms = self.timestamp_ms()?;
        Ok(record)
    }

    /// Refuses a record that would be sent in another encoding than it had, or be encoded twice.
    pub(super) fn check_encoding(&self, has_schema: bool) -> Result<(), BadLine> {
        if self.field(KEY_DECODED) == Some("true") {
            return Err(BadLine::new(
                "has a key that `cat` has decoded, and that cannot be encoded again",
                format!(
                    "leave --key-format out of `cat`; to send the key as JSON, delete the field `{KEY_DECODED}`"
                ),
            ));
        }
        if self.has_decoded_value() && !has_schema && self.field("value").is_some() {
            return Err(BadLine::new(
                "has a value that `cat` has decoded",
                format!(
                    "add --schema to encode it again, or run `cat` without decoding; to send it as JSON, delete the field `{VALUE_DECODED}`"
                ),
            ));
        }
        if has_schema && !self.has_decoded_value() && self.field("value").is_some_and(is_bytes) {
            return Err(BadLine::new(
                "has a value that is still encoded",
                "leave out --schema, which is only for decoded values",
            ));
        }
        Ok(())
    }

    /// Refuses a value in which a script has replaced a long integer with the nearest double.
    fn check_integers(&self, json: &str) -> Result<(), BadLine> {
        let Some(listed) = self.field(LONG_INTEGERS) else {
            return Ok(());
        };
        let originals: HashSet<String> = serde_json::from_str(listed).unwrap_or_default();
        let as_double = |number: &str| number.parse().ok().map(f64::to_bits);

        let present = HashSet::from_iter(numbers(json.as_bytes()));
        let new_numbers = present.difference(&originals);
        let by_double = HashMap::<_, _>::from_iter(new_numbers.map(|new| (as_double(new), new)));
        let mut vanished = originals.difference(&present);
        let rounded = vanished.find_map(|old| Some((old, by_double.get(&as_double(old))?)));
        let Some((old, new)) = rounded else {
            return Ok(());
        };
        Err(BadLine::new(
            format!("has {new} where the record had {old}, so a script has rounded it"),
            format!(
                "use jq 1.7 or later, or select the records with `sql`; if the change is intended, delete the field `{LONG_INTEGERS}`"
            ),
        ))
    }

    pub(super) fn has_decoded_value(&self) -> bool {
        self.field(VALUE_DECODED) == Some("true")
    }

    pub(super) fn has_key_as_bytes(&self) -> bool {
        self.field(RAW_KEY).is_some() || self.field("key").is_some_and(is_bytes)
    }

    fn key(&self) -> Result<Option<Bytes>, BadLine> {
        let key = self
            .field("key")
            .map(|json| bytes_of("key", json))
            .transpose()?;
        let Some(raw) = self.field(RAW_KEY) else {
            return Ok(key);
        };

        // A script may have edited the key, or rounded it without meaning to.
        let raw = bytes_of(RAW_KEY, raw)?;
        let shown: Value = self
            .field("key")
            .and_then(|json| json.parse().ok())
            .unwrap_or_default();
        let is_shown = |name: &&str| {
            let decoded =
                RecordFormat::named(name).and_then(|format| format.scalar()?.decode(&raw));
            decoded.is_some_and(|decoded| {
                decoded == shown || (decoded.is_f64() && decoded.as_f64() == shown.as_f64())
            })
        };
        if key.as_ref() == Some(&raw) || JAVA_TYPES.iter().any(is_shown) {
            return Ok(Some(raw));
        }
        Err(BadLine::new(
            format!("has a `key` that differs from its `{RAW_KEY}`"),
            "if the key was changed on purpose, delete `raw_key` and pass --key-format; if jq has rounded it, leave --key-format out of `cat`",
        ))
    }

    pub(super) fn partition(&self) -> Result<i32, BadLine> {
        let partition = self.field("partition").and_then(|json| json.parse().ok());
        partition.ok_or_else(|| {
            BadLine::new(
                "has no number in the field `partition`",
                "add it, or leave out --keep-partitions",
            )
        })
    }

    fn value(&self) -> Result<Option<Bytes>, BadLine> {
        let json = self.field("value");

        // A script that has edited the value has outdated its exact text.
        let raw = self
            .field(RAW_VALUE)
            .map(|raw| bytes_of(RAW_VALUE, raw))
            .transpose()?;
        if let Some(raw) = raw.filter(|raw| is_same_json(raw, json.unwrap_or("null").as_bytes())) {
            return Ok(Some(raw));
        }

        let Some(json) = json else {
            return Ok(None);
        };
        self.check_integers(json)?;
        let bytes = bytes_of("value", json)?;
        let is_spaced =
            self.field(VALUE_SPACED) == Some("true") && bytes == compact(json.as_bytes());
        Ok(Some(if is_spaced {
            spaced(&bytes).into()
        } else {
            bytes
        }))
    }

    fn headers(&self) -> Result<Vec<(String, Option<Bytes>)>, BadLine> {
        /// `cat` prints it as a pair, and SQL as an object.
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Header<'a> {
            name: String,
            #[serde(borrow)]
            value: Option<&'a RawValue>,
        }

        let pairs: Vec<Header<'_>> = serde_json::from_str(self.field("headers").unwrap_or("[]"))
            .map_err(|_| {
                BadLine::new(
                    "has `headers` that are not pairs of a name and a value",
                    r#"write them as [["name", "value"]], with text as each name"#,
                )
            })?;
        let header = |Header { name, value }: Header<'_>| {
            Ok((
                name,
                value
                    .map(|json| bytes_of("headers", json.get()))
                    .transpose()?,
            ))
        };
        pairs.into_iter().map(header).collect()
    }

    fn timestamp_ms(&self) -> Result<Option<i64>, BadLine> {
        // Records in Kafka's oldest format have -1, which means no time.
        let Some(json) = self.field("timestamp").filter(|json| *json != "-1") else {
            return Ok(None);
        };
        let time = json.parse().unwrap_or_else(|_| Value::from(json));
        time_ms("timestamp", &time, Some(Unit::Ms), None).map(Some)
    }
}

fn is_bytes(json: &str) -> bool {
    from_bytes_object(&compact(json.as_bytes())).is_some()
}

/// Returns true if two texts are the same JSON, although a script may have spelled its strings differently.
fn is_same_json(first: &[u8], second: &[u8]) -> bool {
    let parsed = |json| serde_json::from_slice::<Value>(json).ok();
    compact(first) == compact(second)
        || parsed(first).is_some_and(|first| Some(first) == parsed(second))
}

/// Returns the bytes that some JSON other than null stands for.
fn bytes_of(field: &str, json: &str) -> Result<Bytes, BadLine> {
    if json.starts_with('"') {
        let text: String = serde_json::from_str(json).map_err(|_| {
            BadLine::new(
                format!("has text in `{field}` that is not Unicode"),
                r#"write its bytes as {"hex": "…"}"#,
            )
        })?;
        return Ok(text.into());
    }
    let json = compact(json.as_bytes());
    match from_bytes_object(&json) {
        Some(bytes) => Ok(bytes.into()),
        None if json.starts_with(BASE64_TAG) => Err(BadLine::new(
            format!("has more than base64 in the `$base64` object of `{field}`"),
            "a script cannot edit the fields of such bytes; select the fields in `sql`, or use `cat --output json`",
        )),
        None => Ok(json.into()),
    }
}
