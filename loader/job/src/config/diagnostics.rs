//! Finds all mistakes in a configuration, each with its file or variable and its key.

use figment2::error::Kind;
use figment2::value::{Dict, Value};
use serde::de::DeserializeOwned;

use super::layers::{Layers, Origin, nest, texts_at};
use super::variables::warn_of_strange;
use super::wording::{explain, hide_passwords};
use crate::failure::Failure;

/// The maximum number of mistakes to report.
const MOST: usize = 50;

/// A mistake that validation found in a well-formed value.
#[derive(Debug)]
pub struct ValidationError {
    /// The dotted key; empty if the mistake involves several keys.
    pub key: String,
    /// The mistake and its remedy.
    pub what: String,
}

/// Reads and checks the configuration of a `subject`, such as "broker". A value that cannot be read is
/// left out, so that the others are checked too.
///
/// # Errors
/// Lists all mistakes, one per line.
pub fn extract<T: DeserializeOwned>(
    subject: &str,
    layers: &Layers,
    validate: impl Fn(&T) -> Vec<ValidationError>,
) -> Result<T, Failure> {
    let mut values = layers.merged();
    let (example, manual) = help_for(subject);
    let named = [
        "sasl.password_env",
        "registry.password_env",
        "registry.token_env",
    ];
    warn_of_strange(example, &named.map(|key| texts_at(&values, key)).concat());
    lower_case_protocols(&mut values);
    let mut lines = hidden_mistakes::<T>(layers, &values);
    let mut left_out: Vec<String> = Vec::new();
    let read = loop {
        let error = match values.deserialize::<T>() {
            Ok(read) => break Some(read),
            Err(error) => error,
        };
        // A key that was left out is not reported again as missing.
        let is_reported =
            matches!(&error.kind, Kind::MissingField(name) if left_out.contains(&name.to_string()));
        if !is_reported {
            lines.push(line(
                layers.origin_of(&error.path),
                &error.path,
                &explain(&error),
            ));
        }
        // Removals that add no line are bounded too: each costs a pass over all values.
        if lines.len() > MOST
            || left_out.len() > 4 * MOST
            || !remove_within(&mut values, &error.path)
        {
            break None;
        }
        let mut keys = error.path.iter().rev();
        left_out.extend(keys.find(|part| part.parse::<usize>().is_err()).cloned());
    };
    for ValidationError { key, what } in read.iter().flat_map(validate) {
        // The default that replaces an unreadable key is not a second mistake.
        let is_word = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
        let mut words = key.split('.').chain(what.split(|letter| !is_word(letter)));
        if lines.len() > MOST || words.any(|word| left_out.iter().any(|key| key == word)) {
            continue;
        }
        let parts = key.split('.').filter(|part| !part.is_empty());
        let path: Vec<String> = parts.map(str::to_owned).collect();
        lines.push(line(origin_of_mistake(layers, &path, &what), &path, &what));
    }
    if lines.len() > MOST {
        lines.truncate(MOST);
        lines.push(format!("only the first {MOST} mistakes are shown"));
    }
    if !lines.is_empty() {
        hide_passwords(&mut lines, &layers.merged());
    }
    read.filter(|_| lines.is_empty()).ok_or_else(|| {
        Failure::invalid(
            format!("the configuration of the {subject} is not valid"),
            lines,
        )
        .try_this(format!("correct it; {manual}"))
    })
}

/// Returns the origin of a mistake. One without a `path` names its keys in its message, between backticks.
fn origin_of_mistake<'a>(layers: &'a Layers, path: &[String], what: &str) -> &'a Origin {
    let quoted = what.split('`').skip(1).step_by(2);
    let mut keys = quoted.filter(|key| path.is_empty() && key.contains('.'));
    let variable = keys.find_map(|key| layers.variable_of(key));
    variable.unwrap_or_else(|| layers.origin_of(path))
}

/// An example of the subject's variables, and the place of its keys in the manual.
fn help_for(subject: &str) -> (&'static str, &'static str) {
    match subject {
        "broker" => (
            "LOGFERRY__BROKER__DATA_DIR",
            "`logferry docs broker` describes every key, and `logferry docs mirror` the keys of mirrors",
        ),
        "mirror" => (
            "LOGFERRY__TARGET__BROKERS",
            "`logferry docs mirror` describes every key",
        ),
        "client" => (
            "LOGFERRY__CLIENT__SASL__USERNAME",
            "`logferry docs configuration` describes every key",
        ),
        _ => (
            "LOGFERRY__JOB__OUTPUT__DATASET",
            "`logferry docs job-file` describes every key",
        ),
    }
}

/// Finds malformed tables that merging hid. A flag that sets one key of such a table replaces all of it, and
/// a broker would start without the security settings in it.
fn hidden_mistakes<T: DeserializeOwned>(layers: &Layers, merged: &Value) -> Vec<String> {
    let replaced = layers.replaced_by_tables(merged).into_iter();
    let mistakes = replaced.filter_map(|(origin, path, value)| {
        // Serde would fill a table from a list by position, so it cannot judge a list.
        if value.as_array().is_some() {
            return Some(line(
                origin,
                &path,
                "the value is a list, but another setting treats it as a table",
            ));
        }
        let error = nest(&path.join("."), value.clone())
            .deserialize::<T>()
            .err()?;
        (error.path == path).then(|| line(origin, &path, &explain(&error)))
    });
    mistakes.collect()
}

/// One mistake with its place.
fn line(origin: &Origin, path: &[String], what: &str) -> String {
    let key = spelt(path);
    let keyed = if key.is_empty() {
        what.to_owned()
    } else {
        format!("{key}: {what}")
    };
    match origin {
        Origin::Defaults => keyed,
        Origin::File(file) => format!("{}: {keyed}", file.display()),
        Origin::Variable { name, depth } if *depth == path.len() => format!("{name}: {what}"),
        Origin::Variable { name, .. } => format!("{name}: {keyed}"),
        Origin::Flag(flag) => format!("{flag}: {what}"),
    }
}

/// `broker.listeners[0].protocol`
fn spelt(path: &[String]) -> String {
    let mut key = String::new();
    for part in path {
        if part.bytes().all(|byte| byte.is_ascii_digit()) {
            key.push_str(&format!("[{part}]"));
            continue;
        }
        if !key.is_empty() {
            key.push('.');
        }
        key.push_str(part);
    }
    key
}

/// Kafka writes the names of protocols in capitals.
fn lower_case_protocols(values: &mut Value) {
    let Value::Dict(_, values) = values else {
        return;
    };
    let lower = |table: &mut Dict| {
        if let Some(Value::String(_, protocol)) = table.get_mut("protocol") {
            *protocol = protocol.to_ascii_lowercase();
        }
    };
    let Some(Value::Dict(_, broker)) = values.get_mut("broker") else {
        return;
    };
    lower(broker);
    if let Some(Value::Array(_, listeners)) = broker.get_mut("listeners") {
        for listener in listeners {
            if let Value::Dict(_, listener) = listener {
                lower(listener);
            }
        }
    }
}

/// Takes a value out; false if there is none.
fn remove(values: &mut Dict, path: &[String]) -> bool {
    match path {
        [] => false,
        [last] => values.remove(last).is_some(),
        [first, rest @ ..] => values
            .get_mut(first)
            .is_some_and(|value| remove_within(value, rest)),
    }
}

fn remove_within(value: &mut Value, path: &[String]) -> bool {
    match (value, path) {
        (Value::Dict(_, table), path) => remove(table, path),
        (Value::Array(_, list), [index, rest @ ..]) => {
            let at = index.parse::<usize>().ok().filter(|at| *at < list.len());
            match at {
                Some(at) if rest.is_empty() => {
                    list.remove(at);
                    true
                }
                Some(at) => list
                    .get_mut(at)
                    .is_some_and(|value| remove_within(value, rest)),
                None => false,
            }
        }
        _ => false,
    }
}
