//! The sources of a configuration's values, kept apart so that a mistake can be traced to its source.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use figment2::providers::Env;
use figment2::value::{Dict, Value};
use serde::Serialize;

use super::{client_file, file, variable_syntax, variables};
use crate::failure::Failure;

const OVERRIDES: &str = "overrides";

/// A source of values.
#[derive(Clone)]
pub(super) enum Origin {
    Defaults,
    File(PathBuf),
    /// `depth` counts the keys in the variable's name.
    Variable {
        name: String,
        depth: usize,
    },
    Flag(&'static str),
}

/// Tables with their sources; a later one overrides an earlier one.
#[derive(Default)]
#[expect(missing_debug_implementations, reason = "it may hold passwords")]
pub struct Layers(Vec<(Origin, Value)>);

/// One entry of `[overrides]`.
#[derive(Debug, serde::Deserialize)]
pub(super) struct OverrideEntry {
    /// The topics that share it. Without them, its name is its topic or pattern.
    pub(super) topics: Option<Vec<String>>,
    #[serde(flatten)]
    tables: BTreeMap<String, Dict>,
}

impl OverrideEntry {
    /// Returns each key that it sets, as `table.key`.
    pub(super) fn keys(&self) -> impl Iterator<Item = String> {
        let tables = self.tables.iter();
        tables.flat_map(|(name, table)| table.keys().map(move |key| format!("{name}.{key}")))
    }
}

impl Layers {
    pub fn add_defaults(&mut self, defaults: &impl Serialize) -> Result<(), Failure> {
        let values = Value::serialize(defaults).map_err(Failure::usage)?;
        self.0.push((Origin::Defaults, values));
        Ok(())
    }

    pub fn add_file(&mut self, path: Option<&Path>) -> Result<(), Failure> {
        let Some(path) = path else { return Ok(()) };
        let values = Value::from(file::read(path)?);
        let has = |key| !texts_at(&values, key).is_empty();
        if has("sasl.password") || has("registry.password") {
            file::warn_if_open(path);
        }
        self.0.push((Origin::File(path.to_owned()), values));
        Ok(())
    }

    /// Like [`Self::add_file`], but the file may also have Kafka's properties.
    pub fn add_client_file(&mut self, path: &Path) -> Result<(), Failure> {
        let Some(values) = client_file::of_properties(path)? else {
            return self.add_file(Some(path));
        };
        self.0.push((Origin::File(path.to_owned()), values));
        Ok(())
    }

    /// Applies the keys `client_config` of the layers so far.
    pub fn expand_client_files(&mut self) -> Result<(), Failure> {
        client_file::expand(&mut Vec::from_iter(
            self.0.iter_mut().map(|(_, values)| values),
        ))
    }

    /// Adds the variables with this prefix whose dotted keys are `wanted`. A single key overrides a whole table.
    pub fn add_variables(&mut self, prefix: &str, wanted: impl Fn(&str) -> bool) {
        let mut found: Vec<_> = Env::prefixed(prefix).split("__").iter().collect();
        found.retain(|(key, _)| wanted(key.as_str()));
        found.sort();
        for (key, text) in found {
            let key = key.as_str();
            let meant = format!("{prefix}{}", key.replace('.', "__"));
            let spelt = variables::names().find(|name| name.eq_ignore_ascii_case(&meant));
            let origin = Origin::Variable {
                name: spelt.unwrap_or(meant),
                depth: key.split('.').count(),
            };
            self.0
                .push((origin, nest(key, variable_syntax::value_of(&text))));
        }
    }

    pub fn add_flag(
        &mut self,
        flag: &'static str,
        key: &str,
        value: Option<impl Serialize>,
    ) -> Result<(), Failure> {
        if let Some(value) = value {
            let value = Value::serialize(value)
                .map_err(|error| Failure::usage(format!("{flag}: {error}")))?;
            self.0.push((Origin::Flag(flag), nest(key, value)));
        }
        Ok(())
    }

    /// Returns the entries of `[overrides]` by their names.
    pub(super) fn overrides(&self) -> Result<BTreeMap<String, OverrideEntry>, Failure> {
        let Some(all) = self.merged().find(OVERRIDES) else {
            return Ok(BTreeMap::new());
        };
        let all: BTreeMap<String, OverrideEntry> = all.deserialize().map_err(|_| {
            Failure::usage("`overrides` must have a table of tables for each topic or pattern")
                .try_this("write it as [overrides.\"logs-*\".records], followed by the keys")
        })?;
        Ok(all)
    }

    /// Returns the layers without `[overrides]`, each followed by its tables there for these entries.
    pub(super) fn with_overrides(&self, entries: &[&str]) -> Self {
        let mut layers = Vec::new();
        for (origin, values) in &self.0 {
            let mut common = values.as_dict().cloned().unwrap_or_default();
            let all = common.remove(OVERRIDES);
            layers.push((origin.clone(), common.into()));

            let own = entries.iter().filter_map(|name| child(all.as_ref()?, name));
            for mut tables in own.filter_map(|entry| entry.as_dict().cloned()) {
                tables.remove("topics");
                layers.push((origin.clone(), tables.into()));
            }
        }
        Self(layers)
    }

    /// All layers as one table.
    pub(super) fn merged(&self) -> Value {
        let mut merged = Value::from(Dict::new());
        for (_, values) in &self.0 {
            merge(&mut merged, values);
        }
        merged
    }

    /// Returns the plain values that a later layer's table replaced in `merged`, with their paths.
    pub(super) fn replaced_by_tables(&self, merged: &Value) -> Vec<(&Origin, Vec<String>, &Value)> {
        let mut replaced = Vec::new();
        for (origin, values) in &self.0 {
            let mut open = vec![(Vec::new(), values, merged)];
            while let Some((path, own, merged)) = open.pop() {
                let Some(own) = own.as_dict() else {
                    replaced.push((origin, path, own));
                    continue;
                };
                for (key, own) in own {
                    if let Some(table @ Value::Dict(..)) = child(merged, key) {
                        open.push(([&path, std::slice::from_ref(key)].concat(), own, table));
                    }
                }
            }
        }
        replaced
    }

    /// Returns the variable that gives a dotted key its value, if one does.
    pub(super) fn variable_of(&self, key: &str) -> Option<&Origin> {
        let (origin, _) = self
            .0
            .iter()
            .rfind(|(_, values)| values.find_ref(key).is_some())?;
        matches!(origin, Origin::Variable { .. }).then_some(origin)
    }

    /// The last source that set most of `path`. The file stands for the configuration as a whole.
    pub(super) fn origin_of(&self, path: &[String]) -> &Origin {
        let candidates = self.0.iter().filter_map(|(origin, values)| {
            // A list is replaced as a whole, so the keys inside it do not count.
            let inside = path.iter().scan(values, |value, key| {
                *value = child(value, key)?;
                Some(*value)
            });
            let (depth, reached) = (1..).zip(inside).last().unwrap_or((0, values));
            let fits = match origin {
                Origin::File(_) => true,
                Origin::Flag(_) => reached.as_dict().is_none(),
                Origin::Defaults | Origin::Variable { .. } => depth > 0,
            };
            fits.then_some((depth, origin))
        });
        candidates
            .max_by_key(|(depth, _)| *depth)
            .map_or(&Origin::Defaults, |(_, origin)| origin)
    }
}

/// Puts a value under a dotted key. Every part names a table, also one that is a number, such as a user's name.
pub(super) fn nest(key: &str, value: Value) -> Value {
    let parts = Vec::from_iter(key.split('.').take_while(|part| !part.is_empty()));
    parts.into_iter().rfold(value, |inner, part| {
        Dict::from([(part.to_owned(), inner)]).into()
    })
}

fn child<'a>(table: &'a Value, key: &str) -> Option<&'a Value> {
    table.as_dict()?.get(key)
}

fn merge(earlier: &mut Value, later: &Value) {
    let (Value::Dict(_, table), Value::Dict(_, overrides)) = (&mut *earlier, later) else {
        *earlier = later.clone();
        return;
    };
    for (key, value) in overrides {
        let entry = table
            .entry(key.clone())
            .and_modify(|known| merge(known, value));
        entry.or_insert_with(|| value.clone());
    }
}

/// The texts under a dotted `key`, in tables at any depth.
pub(super) fn texts_at<'a>(values: &'a Value, key: &str) -> Vec<&'a str> {
    let (mut found, mut open) = (Vec::new(), vec![values]);
    while let Some(value) = open.pop() {
        found.extend(
            key.split('.')
                .try_fold(value, child)
                .and_then(Value::as_str),
        );
        match value {
            Value::Dict(_, table) => open.extend(table.values()),
            Value::Array(_, list) => open.extend(list),
            _ => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_number_in_a_key_names_a_table() {
        let nested = nest("users.1001", "secret".into());
        assert_eq!(json!(nested), json!({"users": {"1001": "secret"}}));
    }
}
