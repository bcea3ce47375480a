//! Reads the JSON of a schema as Java Avro does: with comments, and nested more deeply than `serde_json` allows.

use serde_json::{Map, Value};

use super::InvalidSchema;
use crate::MAX_DEPTH;

/// A record takes three levels of JSON. The fourth leaves room for defaults and other attributes.
const MAX_JSON_DEPTH: usize = 4 * MAX_DEPTH;

/// Reads the JSON of a schema, which may have a byte-order mark and comments.
///
/// # Errors
/// The text is not JSON, or is nested too deeply.
pub fn parse_json(text: &str) -> Result<Value, InvalidSchema> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut cursor = JsonCursor { text, rest: text };
    let value = cursor.value(0)?;
    cursor.skip_blanks()?;
    match cursor.rest {
        "" => Ok(value),
        _ => Err(cursor.expected("the end of the text")),
    }
}

struct JsonCursor<'a> {
    text: &'a str,
    rest: &'a str,
}

impl JsonCursor<'_> {
    fn value(&mut self, depth: usize) -> Result<Value, InvalidSchema> {
        if depth > MAX_JSON_DEPTH {
            return Err(InvalidSchema(format!(
                "the schema exceeds the limit for nesting: types go {MAX_DEPTH} deep, and JSON {MAX_JSON_DEPTH}"
            )));
        }
        if self.take('[')? {
            let mut items = Vec::new();
            while self.has_more(']', items.is_empty())? {
                items.push(self.value(depth + 1)?);
            }
            return Ok(items.into());
        }
        if self.take('{')? {
            let mut members = Map::new();
            while self.has_more('}', members.is_empty())? {
                members.insert(self.key()?, self.value(depth + 1)?);
            }
            return Ok(members.into());
        }
        self.scalar().ok_or_else(|| self.expected("a value"))
    }

    /// Reads a key and its colon.
    fn key(&mut self) -> Result<String, InvalidSchema> {
        self.skip_blanks()?;
        let key = self.rest.starts_with('"').then(|| self.scalar());
        let Some(Some(Value::String(key))) = key else {
            return Err(self.expected("a key in quotes"));
        };
        if self.take(':')? {
            Ok(key)
        } else {
            Err(self.expected("`:`"))
        }
    }

    fn scalar(&mut self) -> Option<Value> {
        let length = if self.rest.starts_with('"') {
            let mut is_escaped = true;
            let is_last = |byte| {
                let is_last = byte == b'"' && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_last
            };
            self.rest.bytes().position(is_last)? + 1
        } else {
            let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
            self.rest.bytes().take_while(is_part).count()
        };
        let (token, rest) = self.rest.split_at_checked(length)?;
        let value = serde_json::from_str(token).ok()?;
        self.rest = rest;
        Some(value)
    }

    /// Reads the end of a list or an object, or else the comma before its next part.
    fn has_more(&mut self, end: char, is_first: bool) -> Result<bool, InvalidSchema> {
        if self.take(end)? {
            Ok(false)
        } else if is_first || self.take(',')? {
            Ok(true)
        } else {
            Err(self.expected(&format!("`,` or `{end}`")))
        }
    }

    fn take(&mut self, wanted: char) -> Result<bool, InvalidSchema> {
        self.skip_blanks()?;
        let after = self.rest.strip_prefix(wanted);
        self.rest = after.unwrap_or(self.rest);
        Ok(after.is_some())
    }

    fn skip_blanks(&mut self) -> Result<(), InvalidSchema> {
        loop {
            self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
            self.rest = if let Some(comment) = self.rest.strip_prefix("//") {
                comment.trim_start_matches(|c| c != '\r' && c != '\n')
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let closed = comment.split_once("*/");
                closed
                    .ok_or_else(|| self.expected("`*/` for the comment"))?
                    .1
            } else {
                return Ok(());
            };
        }
    }

    fn expected(&self, what: &str) -> InvalidSchema {
        let read = self.text.strip_suffix(self.rest).unwrap_or_default();
        let line = read.split('\n').count();
        let column = read.chars().rev().take_while(|c| *c != '\n').count() + 1;
        InvalidSchema(format!(
            "the schema is not JSON: expected {what} at line {line} column {column}"
        ))
    }
}
