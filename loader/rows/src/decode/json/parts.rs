//! Takes JSON text apart without decoding it into columns.

use std::borrow::Cow;

use super::describe;
use crate::decode::scanning::{find_quoted, leading_digits, plain_end};
use crate::decode::{Fault, FaultKind, JsonCursor};

/// The result of [`lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FieldLookup<'a> {
    /// The field's value, as JSON.
    Found(&'a str),
    /// There is no such field.
    Missing,
    /// The path leads through the list with this key.
    InList(String),
    /// The path leads through a value that has no fields.
    InScalar,
}

/// Returns the text of exactly one JSON value, or the reason that the bytes are none.
pub(crate) fn checked(bytes: &[u8]) -> Result<&str, String> {
    let read = JsonCursor::new(bytes).and_then(|mut cursor| {
        cursor.skip_space();
        let text = cursor.value_text(0)?;
        cursor.skip_space();
        cursor
            .peek()
            .map_or(Ok(text), |_| Err(cursor.fault(FaultKind::Trailing)))
    });
    read.map_err(|fault| describe(fault, bytes, &[]))
}

/// Returns the keys and the values of exactly one valid object.
#[must_use]
pub fn members(bytes: &[u8]) -> Option<Vec<(Cow<'_, str>, &str)>> {
    let (mut cursor, mut members) = (JsonCursor::new(bytes.trim_ascii()).ok()?, Vec::new());
    cursor.peek().filter(|first| *first == b'{')?;
    let read = cursor.each_member(0, |key, quoted, cursor| {
        let plain = quoted
            .get(1..quoted.len() - 1)
            .filter(|plain| *plain == key);
        members.push((
            plain.map_or_else(|| key.to_owned().into(), Cow::Borrowed),
            cursor.value_text(1)?,
        ));
        Ok(())
    });
    (read.is_ok() && cursor.peek().is_none()).then_some(members)
}

/// Returns the elements of an array.
#[must_use]
pub fn elements(json: &str) -> Option<Vec<&str>> {
    let (mut cursor, mut elements) = (
        JsonCursor::of_text(json.starts_with('[').then_some(json)?),
        Vec::new(),
    );
    cursor
        .each_element(0, |cursor| {
            cursor.value_text(1).map(|element| elements.push(element))
        })
        .ok()?;
    Some(elements)
}

/// Returns the text of a string.
#[must_use]
pub fn string_of(json: &str) -> Option<Cow<'_, str>> {
    let (mut cursor, mut unescaped) = (
        JsonCursor::of_text(json.starts_with('"').then_some(json)?),
        String::new(),
    );
    Some(
        cursor
            .string(&mut unescaped)
            .ok()?
            .map_or_else(|| unescaped.into(), Cow::Borrowed),
    )
}

/// Returns true if an object has this key.
#[must_use]
pub fn has_key(json: &str, wanted: &str) -> bool {
    members(json.as_bytes()).is_some_and(|members| members.iter().any(|(key, _)| key == wanted))
}

/// Finds a field of an object by its key, or else by its path.
#[must_use]
pub fn lookup<'a>(json: &'a str, path: &str) -> FieldLookup<'a> {
    let valid = checked(json.trim_ascii().as_bytes()).ok();
    valid
        .and_then(|json| lookup_unchecked(json, path).ok())
        .unwrap_or(FieldLookup::Missing)
}

/// Like [`lookup`], but reads only as far as the field, so that it may overlook a fault.
pub(crate) fn lookup_unchecked<'a>(json: &'a str, path: &str) -> Result<FieldLookup<'a>, Fault> {
    if let Some(value) = member(json, path)? {
        return Ok(FieldLookup::Found(value));
    }
    for (at, _) in path.match_indices('.') {
        let (first, rest) = path.split_at(at);
        return Ok(match member(json, first)? {
            None => continue,
            Some("null" | "[]") => FieldLookup::Missing,
            Some(inner) if inner.starts_with('{') => lookup_unchecked(inner, rest.split_at(1).1)?,
            Some(inner) if inner.starts_with('[') => FieldLookup::InList(first.to_owned()),
            Some(_) => FieldLookup::InScalar,
        });
    }
    Ok(FieldLookup::Missing)
}

/// Returns the text of a member that a search can find in an object, if it is a string without escapes or an integer.
/// It checks nothing else, so the object may be malformed.
#[inline]
pub(crate) fn plain_member<'a>(json: &'a [u8], key: &str) -> Option<&'a [u8]> {
    let members = json.strip_prefix(b"{").filter(|_| is_searchable(key))?;
    let (before, member) = members.split_at_checked(find_quoted(members, key.as_bytes())?)?;
    if memchr::memchr3(b'\\', b'{', b'[', before).is_some() {
        return None;
    }

    let value = member
        .get(key.len() + 2..)?
        .strip_prefix(b":")?
        .trim_ascii_start();
    if let Some(text) = value.strip_prefix(b"\"") {
        let (text, after) = text.split_at_checked(plain_end(text, 0))?;
        return after.starts_with(b"\"").then_some(text);
    }
    let (digits, after) = value.split_at_checked(leading_digits(value).1)?;
    (!digits.is_empty() && matches!(after, [b',' | b'}', ..])).then_some(digits)
}

/// Between the strings of valid JSON, no letter follows a quote. A search for such a key therefore finds only whole strings.
fn is_searchable(key: &str) -> bool {
    key.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
}

/// Returns the first value of a key in an object.
fn member<'a>(json: &'a str, key: &str) -> Result<Option<&'a str>, Fault> {
    let mut cursor = JsonCursor::of_text(json);
    cursor.expect(b'{', "an object")?;
    if is_searchable(key) {
        let found = find_quoted(json.as_bytes(), key.as_bytes());
        let before = json
            .as_bytes()
            .get(1..found.unwrap_or(json.len()))
            .unwrap_or_default();
        match found {
            None if memchr::memchr(b'\\', before).is_none() => return Ok(None),
            Some(at)
                if memchr::memchr3(b'\\', b'{', b'[', before).is_none()
                    && json.as_bytes().get(at + key.len() + 2) == Some(&b':') =>
            {
                cursor.seek(at);
            }
            _ => {}
        }
    }
    cursor.skip_space();
    let mut unescaped = String::new();
    let mut has_more = !cursor.accept(b'}');
    while has_more {
        let is_wanted = cursor.lossy_string(&mut unescaped)?.unwrap_or(&unescaped) == key;
        cursor.skip_space();
        cursor.expect(b':', "`:`")?;
        cursor.skip_space();
        let value = cursor.value_text(1)?;
        if is_wanted {
            return Ok(Some(value));
        }
        has_more = cursor.more(b'}', "`,` or `}`")?;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const KEYS: &[&str] = &["id", "uid", r"\u0069d", r#"\"id"#, ",", "a rather long key"];
    const VALUES: &[&str] = &[
        "1",
        "2",
        r#""id""#,
        r#"{"id":3}"#,
        r#"["id",{"id":4}]"#,
        r#"":""#,
    ];

    proptest! {
        #[test]
        fn a_search_finds_the_same_member_as_a_walk(
            pairs in prop::collection::vec((select(KEYS), " ?", select(VALUES)), 0..8),
        ) {
            let texts = pairs.iter().map(|(key, space, value)| format!("\"{key}\"{space}:{value}"));
            let json = format!("{{{}}}", Vec::from_iter(texts).join(","));
            for wanted in ["id", ",", "a rather long key"] {
                let walked = members(json.as_bytes()).unwrap().into_iter().find(|(key, _)| key == wanted);
                if let Some(plain) = plain_member(json.as_bytes(), wanted) {
                    prop_assert_eq!(Some(plain), walked.as_ref().map(|(_, value)| value.trim_matches('"').as_bytes()));
                }
                prop_assert_eq!(member(&json, wanted), Ok(walked.map(|(_, value)| value)), "{}", &json);
            }
        }
    }
}
