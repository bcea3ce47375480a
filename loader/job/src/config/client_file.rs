//! A client's file, in TOML or as Kafka's properties, and the key `client_config` that names one.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use broker_common::sync::Mutex;
use broker_credentials::{ClientTables, Properties};
use figment2::value::{Dict, Value};

use super::file;
use crate::failure::Failure;

/// A command may read its file several times.
static WARNED: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

const KEY: &str = "client_config";

const PARTS: [&str; 5] = ["brokers", "tls", "sasl", "registry", "zookeeper_tls"];

/// The tables that take the key, each with the parts of the file that it uses.
const USERS: [(&str, &[&str]); 6] = [
    ("source", &["brokers", "tls", "sasl", "registry"]),
    ("audit.upstream", &["brokers", "tls", "sasl"]),
    ("mirror", &["brokers", "tls", "sasl"]),
    ("target", &["brokers", "tls", "sasl"]),
    ("registry", &["brokers", "tls", "sasl"]),
    ("broker.cluster", &["tls", "sasl"]),
];

/// Returns the tables of a file of properties, and `None` for any other file.
pub(super) fn of_properties(path: &Path) -> Result<Option<Value>, Failure> {
    let name = path.display();
    let tables =
        Properties::detect(path).and_then(|file| file.as_ref().map(ClientTables::of).transpose());
    let Some(tables) = tables.map_err(|why| {
        Failure::usage(format!("cannot use {name}: {why}"))
            .try_this("see `logferry docs connect-to-your-cluster`")
    })?
    else {
        return Ok(None);
    };
    if !tables.ignored.is_empty() && WARNED.lock().insert(path.to_owned()) {
        tracing::warn!(
            "{name}: these keys have no effect: {}",
            tables.ignored.join(", ")
        );
    }
    Value::serialize(tables.values)
        .map(Some)
        .map_err(Failure::usage)
}

/// Replaces each `client_config` by those parts of its file that its table lacks. A path in a later layer, such as a
/// variable, takes the place of the earlier ones.
pub(super) fn expand(layers: &mut [&mut Value]) -> Result<(), Failure> {
    for (path, parts) in USERS {
        let mut tables = Vec::from_iter(
            layers
                .iter_mut()
                .filter_map(|values| table_at(values, path)),
        );
        let last = tables
            .iter_mut()
            .filter_map(|table| table.remove(KEY))
            .fold(None, |_, later| Some(later));
        if let Some((first, file)) = tables.first_mut().zip(last) {
            first.insert(KEY.to_owned(), file);
        }
        for values in &mut *layers {
            expand_at(values, &Vec::from_iter(path.split('.')), parts)?;
        }
    }
    Ok(())
}

fn table_at<'a>(values: &'a mut Value, path: &str) -> Option<&'a mut Dict> {
    let as_table = |value: &'a mut Value| {
        if let Value::Dict(_, table) = value {
            Some(table)
        } else {
            None
        }
    };
    path.split('.').try_fold(as_table(values)?, |table, key| {
        as_table(table.get_mut(key)?)
    })
}

fn expand_at(value: &mut Value, path: &[&str], parts: &[&str]) -> Result<(), Failure> {
    match (value, path) {
        (Value::Array(_, tables), _) => tables
            .iter_mut()
            .try_for_each(|table| expand_at(table, path, parts)),
        (Value::Dict(_, table), [first, rest @ ..]) => table
            .get_mut(*first)
            .map_or(Ok(()), |inner| expand_at(inner, rest, parts)),
        (Value::Dict(_, table), []) => expand_in(table, parts),
        _ => Ok(()),
    }
}

fn expand_in(table: &mut Dict, parts: &[&str]) -> Result<(), Failure> {
    let Some(path) = table.remove(KEY) else {
        return Ok(());
    };
    let path = Path::new(
        path.as_str()
            .ok_or_else(|| Failure::usage(format!("`{KEY}` must be the path of a file")))?,
    );
    let found = match of_properties(path)?.and_then(Value::into_dict) {
        Some(tables) => tables,
        None => file::read(path)?,
    };
    if let Some(other) = found.keys().find(|key| !PARTS.contains(&key.as_str())) {
        return Err(
            Failure::usage(format!("{} has the unknown key `{other}`", path.display()))
                .try_this(format!("use {}", PARTS.join(", "))),
        );
    }
    for (part, value) in found
        .into_iter()
        .filter(|(part, _)| parts.contains(&&**part))
    {
        match table.get_mut(&part) {
            // A registry changes the meaning of the records, so the job asks for it with a table.
            None if part == "registry" => {}
            Some(Value::Dict(_, own)) if part == "registry" && !own.contains_key("url") => {
                *own = value
                    .into_dict()
                    .into_iter()
                    .flatten()
                    .chain(std::mem::take(own))
                    .collect();
            }
            Some(_) => {}
            None => drop(table.insert(part, value)),
        }
    }
    Ok(())
}
