//! Decodes one JSON object per record value, strictly according to the target schema.
//!
//! The decoder rejects, each with its own reason: empty or blank values, anything but exactly one object,
//! invalid UTF-8, a lone surrogate in a column's text, nesting beyond 128, a duplicate among a schema's keys (or
//! among the top-level keys that the rest column keeps, compared as written), a null or missing required column, a
//! value of the wrong type, and a number that the column cannot hold exactly. Unknown keys are counted, and
//! dropped or kept. Their values are checked only for grammar.

mod parts;
mod syntax;

pub use self::parts::{FieldLookup, has_key, lookup};
pub(crate) use self::parts::{checked, lookup_unchecked, plain_member};
#[doc(hidden)]
pub use self::parts::{elements, members, string_of};
#[doc(hidden)]
pub use self::syntax::is_json;
use super::expansion::BEYOND_LIMIT;
use super::object::{ObjectBuilder, Scratch};
use super::rows::RowBuilder;
use super::{Fault, FaultKind, JsonCursor, MAX_DEPTH, Reject};

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::JsonDecoder;

/// See [`Decoder::decode_json`](super::Decoder::decode_json).
pub(super) fn decode(rows: &mut RowBuilder, value: &[u8]) -> Result<u64, Reject> {
    rows.append_sparse(value.len(), |columns, scratch| {
        let read = read_object(columns, scratch, value);
        read.map_err(|fault| describe(fault, value, &scratch.path))
    })
}

fn read_object(
    columns: &mut ObjectBuilder,
    scratch: &mut Scratch,
    value: &[u8],
) -> Result<(), Fault> {
    if value.is_empty() {
        return Err(FaultKind::Empty.at(0));
    }
    let mut cursor = JsonCursor::new(value)?;
    cursor.skip_space();
    match cursor.peek() {
        Some(b'{') => {}
        Some(_) => return Err(cursor.fault(FaultKind::NotAnObject)),
        None => return Err(cursor.fault(FaultKind::Blank)),
    }
    columns.decode(&mut cursor, scratch, 0)?;
    cursor.skip_space();
    if cursor.peek().is_some() {
        return Err(cursor.fault(FaultKind::Trailing));
    }
    Ok(())
}

/// Formats the reason. `path` holds the keys from the fault outwards.
pub(super) fn describe(fault: Fault, value: &[u8], path: &[String]) -> String {
    let at = fault.at;
    let column = path_text(path);
    match fault.kind {
        FaultKind::Empty => "the value is empty (0 bytes)".to_owned(),
        FaultKind::Blank => "the value is blank".to_owned(),
        FaultKind::NotAnObject => format!("not a JSON object but `{}`", excerpt(value, at)),
        FaultKind::Utf8 => format!("not UTF-8 at byte {at}"),
        FaultKind::Truncated => format!("the JSON ends early, at byte {}", value.len()),
        FaultKind::Trailing => {
            format!(
                "something follows the JSON object at byte {at}: `{}`",
                excerpt(value, at)
            )
        }
        FaultKind::Expected(wanted) => {
            format!(
                "malformed JSON at byte {at}: expected {wanted}, found `{}`",
                excerpt(value, at)
            )
        }
        FaultKind::TooDeep => format!(
            "nested more than {MAX_DEPTH} deep at byte {at}, which is the limit for a record"
        ),
        FaultKind::DuplicateKey if column.is_empty() => {
            format!("key `{}` appears twice", excerpt(value, at))
        }
        FaultKind::DuplicateKey => {
            format!(
                "column {column}holds the key `{}` twice",
                excerpt(value, at)
            )
        }
        FaultKind::Null => format!("column {column}is required but null"),
        FaultKind::Missing => format!("column {column}is required but its field is missing"),
        FaultKind::NotA(wanted) => {
            format!(
                "column {column}is not {wanted} but `{}`",
                excerpt(value, at)
            )
        }
        FaultKind::OutOfRange(wanted) => {
            format!(
                "column {column}is out of range for {wanted}: `{}`",
                excerpt(value, at)
            )
        }
        FaultKind::Inexact(wanted) => {
            format!(
                "column {column}has more digits than {wanted}: `{}`",
                excerpt(value, at)
            )
        }
        FaultKind::TooLarge => format!("column {column}would grow beyond what one array may hold"),
        FaultKind::RowTooLarge => format!("column {column}{BEYOND_LIMIT}"),
    }
}

/// Names a column, with a space after it.
pub(super) fn path_text(path: &[String]) -> String {
    let mut text = String::new();
    for key in path.iter().rev() {
        if !text.is_empty() && key != "[]" {
            text.push('.');
        }
        text.push_str(key);
    }
    if text.is_empty() {
        text
    } else {
        format!("`{text}` ")
    }
}

/// Returns the value at `at`, or the raw text if it is malformed, shortened for a message.
fn excerpt(value: &[u8], at: usize) -> String {
    const CHARS: usize = 40;
    let rest = value.get(at..).unwrap_or_default();
    let one_value = JsonCursor::new(rest).ok().and_then(|mut cursor| {
        cursor.skip_value(0).ok()?;
        Some(cursor.since(0).to_owned())
    });
    let shown = rest.get(..CHARS * 4).unwrap_or(rest);
    let text = one_value.unwrap_or_else(|| String::from_utf8_lossy(shown).into_owned());
    let mut short: String = text.chars().take(CHARS).collect();
    if text.chars().nth(CHARS).is_some() {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod random;
#[cfg(test)]
mod tests;
