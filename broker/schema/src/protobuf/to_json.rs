//! Prints messages as JSON, with the names of the `.proto` file.
//!
//! Unlike Protobuf's own mapping, it prints defaults, 64-bit integers as numbers, and a field that the schema lacks under
//! `#NUMBER`, as a list of numbers or of bytes in base64.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::to_json::quote;
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use super::wire::{Malformed, Occurrences, Reader, Value};
use super::{Cardinality, Field, Message, MessageId, Schema, WellKnown};

/// The text to which any record may grow. A larger record may grow to [`TEXT_PER_BYTE`] times its size.
const FREE_TEXT_BYTES: usize = 16 << 20;
const TEXT_PER_BYTE: usize = 16;
const NANOS: i128 = 1_000_000_000;

type Printed = Result<(), Malformed>;

/// Returns a whole message as JSON.
///
/// # Errors
/// The bytes are not such a message.
pub fn message(schema: &Schema, id: MessageId, bytes: &[u8]) -> Result<String, Malformed> {
    let (mut buffer, mut out) = (Vec::new(), String::new());
    let (mut from, parts) = Reader::new(schema, bytes, &mut buffer)?;
    value(&mut from, Value::Message(id, parts), &mut out)?;
    Ok(out)
}

/// Appends all values of a field; null if it has none.
///
/// # Errors
/// The bytes are malformed. `out` then ends with a part of the value.
pub fn field<'a>(
    from: &mut Reader<'a>,
    field: &'a Field,
    occurrences: Occurrences,
    out: &mut String,
) -> Printed {
    match field.cardinality {
        Cardinality::Repeated => {
            out.push('[');
            from.elements(field, occurrences, |from, element| {
                separate(out);
                value(from, element, out)
            })?;
            out.push(']');
        }
        Cardinality::Map => {
            out.push('{');
            from.entries(field, occurrences, |from, key, entry| {
                member(key, out);
                value(from, entry, out)
            })?;
            out.push('}');
        }
        _ => match from.single(field, occurrences)? {
            Some(single) => value(from, single, out)?,
            None => out.push_str("null"),
        },
    }
    Ok(())
}

/// Appends the values of a field that the schema lacks.
///
/// # Errors
/// The text exceeds its limit.
pub fn unknown_field(from: &mut Reader<'_>, occurrences: Occurrences, out: &mut String) -> Printed {
    out.push('[');
    for occurrence in occurrences {
        separate(out);
        value(from, from.unknown_value(occurrence), out)?;
    }
    out.push(']');
    Ok(())
}

/// Appends one value.
///
/// # Errors
/// See [`field`].
pub fn value<'a>(from: &mut Reader<'a>, value: Value<'a>, out: &mut String) -> Printed {
    if out.len() > FREE_TEXT_BYTES.max(from.size() * TEXT_PER_BYTE) {
        return Err(Malformed::TooLarge);
    }
    match value {
        Value::Bool(flag) => put(flag, out),
        Value::Signed(number) => put(number, out),
        Value::Unsigned(number) => put(number, out),
        Value::Float(number) => float(number, number.into(), out),
        Value::Double(number) => float(number, number, out),
        Value::String(text) => quote(text, out),
        Value::Bytes(bytes) => put(format_args!("\"{}\"", STANDARD.encode(bytes)), out),
        Value::Enum(symbols, number) => match symbols.symbol(number) {
            Some(symbol) => quote(symbol, out),
            None => put(number, out),
        },
        Value::Message(id, parts) => {
            let (message, start) = (from.schema().message(id), out.len());
            if !well_known(from, message, parts.clone(), out)? {
                out.truncate(start);
                object(from, message, parts, out)?;
            }
        }
    }
    Ok(())
}

fn object<'a>(
    from: &mut Reader<'a>,
    message: &'a Message,
    parts: Occurrences,
    out: &mut String,
) -> Printed {
    let mut open = from.open(message, parts)?;
    out.push('{');
    for (position, declared) in message.fields.iter().enumerate() {
        let occurrences = from.field(&mut open, position);
        if !occurrences.is_empty() || declared.cardinality != Cardinality::Optional {
            member(&declared.name, out);
            field(from, declared, occurrences, out)?;
        }
    }
    while let Some((number, occurrences)) = from.unknown_field(&mut open) {
        member(&format!("#{number}"), out);
        unknown_field(from, occurrences, out)?;
    }
    out.push('}');
    from.close(&open);
    Ok(())
}

/// Appends a well-known type in its own form. Returns false if it is none, or if that form would lose something.
fn well_known<'a>(
    from: &mut Reader<'a>,
    message: &'a Message,
    parts: Occurrences,
    out: &mut String,
) -> Result<bool, Malformed> {
    let text = match message.meaning {
        None => None,
        Some(WellKnown::Timestamp) => from.nanoseconds(message, parts)?.and_then(timestamp),
        Some(WellKnown::Duration) => from
            .nanoseconds(message, parts)?
            .map(|nanos| seconds(nanos) + "s"),
        Some(meaning) => return only_field(from, message, meaning, parts, out),
    };
    Ok(text.inspect(|text| quote(text, out)).is_some())
}

fn only_field<'a>(
    from: &mut Reader<'a>,
    message: &'a Message,
    meaning: WellKnown,
    parts: Occurrences,
    out: &mut String,
) -> Result<bool, Malformed> {
    let (mut open, mut chosen) = (from.open(message, parts)?, None);
    for (position, declared) in message.fields.iter().enumerate() {
        let occurrences = from.field(&mut open, position);
        // The first member of a `Value` is its null.
        if meaning == WellKnown::Wrapper || (position > 0 && !occurrences.is_empty()) {
            chosen = Some((declared, occurrences));
        }
    }
    match chosen {
        _ if open.has_more() => {}
        Some((declared, occurrences)) => field(from, declared, occurrences, out)?,
        None => out.push_str("null"),
    }
    from.close(&open);
    Ok(!open.has_more())
}

/// Returns nanoseconds since 1970 in RFC 3339, if the year is from 1 to 9999.
#[must_use]
pub fn timestamp(nanos: i128) -> Option<String> {
    let since = SignedDuration::new(
        (nanos / NANOS).try_into().ok()?,
        (nanos % NANOS).try_into().ok()?,
    );
    let time = DateTime::from(date(1970, 1, 1)).checked_add(since).ok()?;
    (time.year() > 0).then(|| format!("{time}Z"))
}

/// Returns nanoseconds as a decimal number of seconds.
#[must_use]
pub fn seconds(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let text = format!("{sign}{}.{:09}", nanos.abs() / NANOS, nanos.abs() % NANOS);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

fn float(number: impl std::fmt::Debug, wide: f64, out: &mut String) {
    match wide {
        f64::INFINITY => out.push_str("\"Infinity\""),
        f64::NEG_INFINITY => out.push_str("\"-Infinity\""),
        _ if wide.is_nan() => out.push_str("\"NaN\""),
        _ => put(format_args!("{number:?}"), out),
    }
}

fn put(text: impl std::fmt::Display, out: &mut String) {
    let _infallible = write!(out, "{text}");
}

/// Appends a comma, unless the list or object has just begun.
fn separate(out: &mut String) {
    if !out.ends_with(['[', '{']) {
        out.push(',');
    }
}

fn member(key: &str, out: &mut String) {
    separate(out);
    quote(key, out);
    out.push(':');
}
