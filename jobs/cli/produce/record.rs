//! Turns one line into a record: its key, its timestamp and its encoding.

use broker_avro::from_json::tagged_bytes;
use broker_client::ProducerRecord;
use broker_client::protocol::ids::TopicName;
use bytes::Bytes;
use loader_pipeline::decode::json;
use loader_pipeline::job::RecordFormat;
use logferry_common::inexact::Inexact;
use memchr::memmem;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::input::{BadLine, json_object};
use super::replay::PrintedRecord;
use super::time::time_ms;
use super::{Encoder, InputFormat, Produce, misread_ids};

impl Produce {
    pub(super) fn record(&self, topic: &TopicName, line: Bytes) -> Result<ProducerRecord, BadLine> {
        let line = self.unmarked(line)?;
        if self.format == InputFormat::Records {
            return self.replayed_record(topic, &line);
        }
        let mut record = self.record_with_text_key(topic, line)?;
        self.serialize_key(&mut record)?;
        Ok(record)
    }

    /// Removes the [`Inexact`] mark from a line, and refuses the line if the schema would store other values than the selected ones.
    fn unmarked(&self, line: Bytes) -> Result<Bytes, BadLine> {
        let marked = Inexact::of_line(&line).filter(|_| self.format != InputFormat::Lines);
        let Some((inexact, unmarked)) = marked else {
            return Ok(line);
        };

        let fault = match &self.encoder {
            Some(encoder) if inexact.has_bytes_as_text && encoder.reads_base64 => {
                "bytes as text, which would be read as base64"
            }
            Some(encoder) if inexact.has_rounded_times && encoder.keeps_nanoseconds => {
                "times that have lost their nanoseconds"
            }
            _ => return Ok(unmarked.into()),
        };
        Err(BadLine::new(
            format!("was printed by `sql` with {fault}"),
            "add --lossless to `sql`; if it has that flag, see its warning",
        ))
    }

    /// Applies `--key-format` to a key that is text.
    fn serialize_key(&self, record: &mut ProducerRecord) -> Result<(), BadLine> {
        let Some((name, key)) = self.key_format.as_deref().zip(record.key.as_mut()) else {
            return Ok(());
        };
        let text = String::from_utf8_lossy(key);
        let bytes = RecordFormat::named(name).and_then(|format| format.scalar()?.encode(&text));
        let misfit = || {
            BadLine::new(
                format!("has the key \"{text:.40}\", which does not fit Java's type {name}"),
                "correct the line or --key-format",
            )
        };
        *key = bytes.ok_or_else(misfit)?.into();
        Ok(())
    }

    fn record_with_text_key(
        &self,
        topic: &TopicName,
        line: Bytes,
    ) -> Result<ProducerRecord, BadLine> {
        let separator = self.key_separator.as_ref();
        let (key, value) = match separator.and_then(|separator| separator.split(&line)) {
            Some((key, value)) => (Some(line.slice_ref(key)), line.slice_ref(value)),
            None => (None, line),
        };

        let mut record = ProducerRecord::new(topic.clone(), value);
        record.partition = self.partition;
        if let Some(time) = self.time {
            record = record.with_timestamp_ms(time.as_millisecond());
        }
        record.key = key;
        if self.format == InputFormat::Lines {
            return Ok(record);
        }

        let value = &*record.value.clone().unwrap_or_default();
        if let Some(encoder) = &self.encoder {
            let encoded = encode(encoder, value)?;
            misread_ids::check(encoder, value, &encoded)?;
            record.value = Some(encoded);
        }

        // Parsing into a tree is slow, so it serves only to read fields, or to explain a bad line.
        let needs_fields = self.key.is_some() || self.timestamp.is_some();
        let is_object = || value.trim_ascii().starts_with(b"{") && json::is_json(value);
        if needs_fields || (self.encoder.is_none() && !is_object()) {
            self.set_key_and_time(&mut record, &json_object(value)?)?;
        }
        Ok(record)
    }

    fn replayed_record(&self, topic: &TopicName, line: &[u8]) -> Result<ProducerRecord, BadLine> {
        let printed = PrintedRecord::parse(line)?;
        printed.check_encoding(self.encoder.is_some())?;
        let mut record = printed.record(topic)?;
        if !printed.has_key_as_bytes() {
            self.serialize_key(&mut record)?;
        }
        record.partition = if self.keep_partitions {
            Some(printed.partition()?)
        } else {
            self.partition
        };
        record.timestamp_ms = self
            .time
            .map(jiff::Timestamp::as_millisecond)
            .or(record.timestamp_ms);
        if let Some((encoder, value)) = self.encoder.as_ref().zip(record.value.as_ref()) {
            let encoded = encode(encoder, value)?;

            // `cat` prints all bytes in base64, whatever that happens to look like.
            if !printed.has_decoded_value() {
                misread_ids::check(encoder, value, &encoded)?;
            }
            record.value = Some(encoded);
        }
        Ok(record)
    }

    fn set_key_and_time(
        &self,
        record: &mut ProducerRecord,
        object: &Map<String, Value>,
    ) -> Result<(), BadLine> {
        let field = |name: &str| {
            let missing = || {
                BadLine::new(
                    format!("has no field `{name}`"),
                    "correct the line, or the field's name",
                )
            };
            field_at(object, name).ok_or_else(missing)
        };

        if let Some(name) = &self.key {
            record.key = match field(name)? {
                Value::Null => None,
                Value::String(text) => Some(text.clone().into()),
                other => {
                    let json = other.to_string();
                    Some(
                        tagged_bytes(&json)
                            .unwrap_or_else(|| json.into_bytes())
                            .into(),
                    )
                }
            };
        }
        if let Some(name) = &self.timestamp {
            record.timestamp_ms = Some(time_ms(
                name,
                field(name)?,
                self.timestamp_unit,
                self.timestamp_zone.as_ref(),
            )?);
        }
        Ok(())
    }
}

fn encode(encoder: &Encoder, line: &[u8]) -> Result<Bytes, BadLine> {
    let misfit = |why: String| {
        let mentions = |words: &[&str]| words.iter().any(|word| why.contains(word));
        let remedy = if mentions(&["_topic", "_rest"]) {
            "correct the line or the schema; in `sql`, select the schema's fields instead of `*`"
        } else if mentions(&["bytes", "fixed", "base64"])
            && memmem::find(line, b"{\"hex\"").is_some()
        {
            "add --lossless to `sql` and begin again, because bytes in the earlier lines may have been misread as base64"
        } else if mentions(&["bytes", "fixed", "base64"]) {
            "correct the line or the schema; bytes must be base64, so add --lossless to `sql` if the rows come from it"
        } else {
            "correct the line or the schema"
        };
        BadLine::new(format!("does not fit the schema: {why}"), remedy)
    };
    let text = str::from_utf8(line).map_err(|_| misfit("it is not UTF-8".to_owned()))?;

    let encoded = encoder.encode(text);
    if encoded.is_err() && serde_json::from_str::<IgnoredAny>(text).is_err() {
        // This has advice for arrays and pretty-printed JSON.
        json_object(line)?;
    }
    Ok(encoded.map_err(misfit)?.into())
}

/// Finds a field by its key, or else by its path.
fn field_at<'a>(object: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    object.get(path).or_else(|| {
        path.match_indices('.').find_map(|(at, _)| {
            field_at(
                object.get(path.get(..at)?)?.as_object()?,
                path.get(at + 1..)?,
            )
        })
    })
}
