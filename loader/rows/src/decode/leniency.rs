//! Records that are not exactly one JSON object, rewritten as one.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::JsonCursor;
use super::json::{checked, elements, string_of};
use crate::columns::VALUE;

/// The floats for which JSON has no number, as Python and Java write them.
pub(crate) const NON_FINITE: [&str; 3] = ["NaN", "Infinity", "-Infinity"];

/// The input that a decoder takes beyond the strict rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Leniency {
    /// Values are converted to their columns' types where that is exact. JSON may be encoded twice, and may have `NaN`.
    pub coerces: bool,
    /// A JSON record is an array or a sequence of objects, which becomes a list in the field `value`.
    pub has_batches: bool,
}

impl Leniency {
    /// Returns true for the default.
    #[must_use]
    pub const fn is_strict(&self) -> bool {
        !self.coerces && !self.has_batches
    }

    /// Returns the object that a JSON record stands for, or else the record as it is.
    #[must_use]
    #[doc(hidden)]
    pub fn normalized(self, record: &[u8]) -> Cow<'_, [u8]> {
        let mut json = Cow::Borrowed(record);
        if self.coerces {
            if let Some(inner) = decoded_once(&json) {
                json = inner.into();
            }
            if let Some(quoted) = with_quoted_floats(&json) {
                json = quoted.into();
            }
        }
        if self.has_batches
            && let Some(events) = events(&json)
        {
            json = format!("{{\"{VALUE}\":[{}]}}", events.join(","))
                .into_bytes()
                .into();
        }
        json
    }

    /// Returns true for an array of objects, and for several objects in a row.
    #[must_use]
    #[doc(hidden)]
    pub fn is_batch(self, record: &[u8]) -> bool {
        let json = self.normalized(record);
        let least = if json.trim_ascii_start().starts_with(b"[") {
            1
        } else {
            2
        };
        events(&json).is_some_and(|events| events.len() >= least)
    }
}

/// Returns the object or the array in a JSON string.
fn decoded_once(record: &[u8]) -> Option<Vec<u8>> {
    if !record.trim_ascii_start().starts_with(b"\"") {
        return None;
    }
    let inner = string_of(checked(record).ok()?)?;
    inner
        .trim_start()
        .starts_with(['{', '['])
        .then(|| inner.into_owned().into_bytes())
}

/// Puts each bare word of [`NON_FINITE`] in quotes.
fn with_quoted_floats(json: &[u8]) -> Option<Vec<u8>> {
    memchr::memmem::find(json, b"NaN").or_else(|| memchr::memmem::find(json, b"Infinity"))?;

    let mut cursor = JsonCursor::new(json).ok()?;
    let mut quoted = Vec::with_capacity(json.len());
    while let Some(byte) = cursor.peek() {
        if byte == b'"' {
            quoted.extend(cursor.value_text(0).ok()?.bytes());
        } else if let Some(word) = NON_FINITE
            .iter()
            .find(|word| cursor.accept_all(word.as_bytes()))
        {
            quoted.extend(format!("\"{word}\"").bytes());
        } else {
            quoted.push(byte);
            cursor.accept(byte);
        }
    }
    Some(quoted)
}

/// Returns the objects of a batch; `None` if it has anything else.
fn events(json: &[u8]) -> Option<Vec<&str>> {
    let mut cursor = JsonCursor::new(json.trim_ascii()).ok()?;
    let mut values = vec![cursor.value_text(0).ok()?];
    while cursor.peek().is_some() {
        cursor.skip_space();
        values.push(cursor.value_text(0).ok()?);
    }
    if let [only] = values[..]
        && let Some(inner) = elements(only)
    {
        values = inner;
    }
    values
        .iter()
        .all(|value| value.starts_with('{'))
        .then_some(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_becomes_one_object_or_stays_as_it_is() {
        for (has_batches, record, object) in [
            (false, r#""{\"a\":NaN}""#, r#"{"a":"NaN"}"#),
            (
                false,
                r#"{"a":"\" NaN","b":[-Infinity]}"#,
                r#"{"a":"\" NaN","b":["-Infinity"]}"#,
            ),
            (false, r#""{}" x"#, r#""{}" x"#),
            (false, "[{}]", "[{}]"),
            (true, " [{}, {}] ", r#"{"value":[{},{}]}"#),
            (true, "{}\r\n{}\n", r#"{"value":[{},{}]}"#),
            (true, "{}", r#"{"value":[{}]}"#),
            (true, "[]", r#"{"value":[]}"#),
            (true, "{}\n{", "{}\n{"),
            (true, "[1]", "[1]"),
            (true, "", ""),
        ] {
            let found = Leniency {
                coerces: true,
                has_batches,
            }
            .normalized(record.as_bytes());
            assert_eq!(String::from_utf8_lossy(&found), object);
        }
    }
}
