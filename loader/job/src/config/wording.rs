//! A deserializer's errors in the user's words, without Rust's types and without secrets.

use figment2::error::{Actual, Kind};
use figment2::value::Value;

const TABLE: &str = "a table";
const LIST: &str = "a list in [brackets]";
/// Longest text that a message repeats.
const MAX_SHOWN: usize = 80;

/// Explains an error, without its place.
pub(super) fn explain(error: &figment2::Error) -> String {
    let in_sasl = error.path.iter().any(|part| part == "sasl");
    let key = error.path.last().map_or("", String::as_str);
    match &error.kind {
        Kind::UnknownField(name, known) => unknown_key(name, known, error.path.len() <= 1),
        Kind::UnknownVariant(name, known) if in_sasl || may_hold_secret(name) => {
            format!("must be one of {}", known.join(", "))
        }
        Kind::UnknownVariant(name, known) => format!("`{name}` is not one of {}", known.join(", ")),
        Kind::MissingField(name) => format!("`{name}` is missing"),
        Kind::InvalidType(Actual::Map, expected) if wanted(expected) == LIST && !in_sasl => {
            format!("is one table, and there may be several: write [[{key}]]")
        }
        Kind::InvalidType(found, expected) | Kind::InvalidValue(found, expected) => {
            mismatch(found, wanted(expected), in_sasl)
        }
        Kind::InvalidLength(_, expected) if wanted(expected) == TABLE => {
            mismatch(&Actual::Seq, TABLE, in_sasl)
        }
        Kind::Message(text) if text.contains("untagged enum") => {
            "has none of the forms that this key takes".to_owned()
        }
        other => other.to_string(),
    }
}

fn mismatch(found: &Actual, wanted: &str, in_sasl: bool) -> String {
    // A table or a list with a syntax error arrives as text, with every password in it.
    let wants_many = [TABLE, LIST].contains(&wanted);
    let found = match found {
        Actual::Str(text) if wants_many && text.trim_start().starts_with(['{', '[']) => {
            return format!(
                "cannot be read as {wanted}: check its braces, brackets, commas and double quotes"
            );
        }
        _ if in_sasl => return format!("must be {wanted}"),
        Actual::Str(text) if wants_many || may_hold_secret(text) => "text".to_owned(),
        Actual::Str(text) if text.parse::<i64>().is_ok() && wanted.contains("number") => {
            return format!("the value is the text \"{text}\"; write the number without quotes");
        }
        Actual::Str(text) => format!("the text \"{text}\""),
        Actual::Char(letter) => format!("the text \"{letter}\""),
        Actual::Bool(value) => value.to_string(),
        Actual::Unsigned(number) => number.to_string(),
        Actual::Signed(number) => number.to_string(),
        Actual::Float(number) => format!("{number:?}"),
        Actual::Seq => "a list".to_owned(),
        Actual::Map => TABLE.to_owned(),
        _ => return format!("must be {wanted}"),
    };
    format!("the value is {found}, but it must be {wanted}")
}

/// Returns true if a text may be more than one plain value: part of a table, or an address with credentials.
fn may_hold_secret(text: &str) -> bool {
    text.len() > MAX_SHOWN || text.contains(['=', '{', '@'])
}

/// Removes from `lines` each text of `values` that has swallowed a `password = …`, by a missing comma or
/// quote. The parsers of single keys repeat their input, and know nothing of secrets.
pub(super) fn hide_passwords(lines: &mut [String], values: &Value) {
    match values {
        Value::String(_, text) if text.contains("password") && text.contains('=') => {
            for line in lines {
                *line = line.replace(text, "***");
            }
        }
        Value::Dict(_, table) => table
            .values()
            .for_each(|value| hide_passwords(lines, value)),
        Value::Array(_, list) => list.iter().for_each(|value| hide_passwords(lines, value)),
        _ => {}
    }
}

/// Translates serde's name of a type.
fn wanted(expected: &str) -> &str {
    match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "usize" => "a whole number, 0 or more",
        "i8" => "a whole number up to 127",
        "i16" => "a whole number up to 32767",
        "i32" => "a whole number up to 2147483647",
        "i64" | "isize" => "a whole number",
        "f32" | "f64" => "a number",
        "a boolean" => "true or false, without quotes",
        "a string" => "text in quotes",
        "path string" => "a path in quotes",
        "a sequence" => LIST,
        "a map" => TABLE,
        _ if expected.starts_with("struct ") => TABLE,
        _ if expected.starts_with("a nonzero ") => "a whole number, 1 or more",
        _ if expected.starts_with("enum ") || expected.starts_with("variant ") => {
            "the name of a choice, in quotes"
        }
        _ => expected,
    }
}

/// Explains an unknown key. If it is `outside` all tables, `known` lists the tables, the largest first.
fn unknown_key(name: &str, known: &[&str], outside: bool) -> String {
    let distance = |candidate: &&&str| strsim::osa_distance(&name.to_ascii_lowercase(), candidate);
    let near = known
        .iter()
        .min_by_key(distance)
        .filter(|nearest| distance(nearest) <= name.len().div_ceil(3).max(2));
    match (near, known) {
        (_, ["target", ..]) if outside && name == "broker" => {
            "is for a broker's file; its mirrors run in `logferry broker --config`, and `logferry mirror status` reports on them"
                .to_owned()
        }
        (_, ["broker", ..]) if outside && name == "target" => {
            "is for `logferry mirror FILE`; mirrors in a broker's file write into that broker"
                .to_owned()
        }
        (Some(near), _) => format!("unknown key; did you mean `{near}`?"),
        (None, ["name", tables @ ..]) if outside => {
            format!("unknown key here; does it belong under one of [{}]?", tables.join("], ["))
        }
        (None, [table, ..]) if outside => {
            format!("unknown key here; does it belong under `[{table}]`?")
        }
        (None, few) if few.len() <= 8 => format!("unknown key; the valid keys are {}", few.join(", ")),
        (None, _) => "unknown key".to_owned(),
    }
}
