//! The whole record as JSON, for searches. It is made from the columns, so masks apply, and archive and tail agree.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, LargeStringArray, RecordBatch};
use datafusion::arrow::error::ArrowError;
use loader_rows::columns::{HEADERS, KEY, KEY_FIELD, TableSchema};
use loader_rows::decode::json::{elements, members, string_of};
use loader_rows::merge::{member, merged_json};

use crate::json;

/// A table has this column if the statement names it.
pub(crate) const WHOLE_RECORD: &str = "_record";
const MAX_DEPTH: usize = 32;

/// The places of a table's columns in its records.
#[derive(Debug, Clone)]
pub(super) struct RecordLayout {
    /// The keys that lead to each column's field. A rest column has none.
    paths: BTreeMap<String, Vec<String>>,
}

impl RecordLayout {
    /// `runs` are newest first.
    pub(super) fn of(runs: &[&TableSchema]) -> Self {
        let mut paths = BTreeMap::new();
        for run in runs.iter().rev() {
            for column in &run.columns {
                let field = column.json_key();
                let keys = if run.paths.contains(field) {
                    field.split('.').map(str::to_owned).collect()
                } else {
                    vec![field.to_owned()]
                };
                paths.insert(column.name.clone(), keys);
            }
            paths.extend(run.rest_column.clone().map(|rest| (rest, Vec::new())));
        }
        Self { paths }
    }

    pub(super) fn needs(&self, column: &str) -> bool {
        self.paths.contains_key(column) || [KEY, HEADERS].contains(&column)
    }

    pub(super) fn render(&self, rows: &RecordBatch) -> Result<ArrayRef, ArrowError> {
        let json_of = |name: &str| {
            rows.column_by_name(name).map_or_else(
                || Ok(vec![None; rows.num_rows()]),
                |values| json::as_in_records(values),
            )
        };
        let mut values = vec![Members::default(); rows.num_rows()];
        for (name, keys) in &self.paths {
            let Some((first, inner)) = keys.split_first() else {
                continue;
            };
            for (value, json) in values.iter_mut().zip(json_of(name)?) {
                if let Some(json) = json {
                    value.add(
                        first,
                        inner
                            .iter()
                            .rfold(json, |json, key| format!("{{{}}}", member(key, &json))),
                    );
                }
            }
        }
        let rests = self
            .paths
            .iter()
            .filter(|(_, keys)| keys.is_empty())
            .filter_map(|(name, _)| rows.column_by_name(name)?.as_string_opt::<i32>());
        for rests in rests {
            for (value, rest) in values.iter_mut().zip(rests) {
                value.add_all(rest.unwrap_or_default());
            }
        }
        let records = values
            .into_iter()
            .zip(json_of(KEY)?)
            .zip(json_of(HEADERS)?)
            .map(|((mut value, key), headers)| {
                let key = value
                    .0
                    .remove(KEY_FIELD)
                    .map(|decoded| canonical(&decoded, 0))
                    .or(key);
                format!(
                    r#"{{"key":{},"headers":{},"value":{}}}"#,
                    key.as_deref().unwrap_or("null"),
                    headers.as_deref().unwrap_or("[]"),
                    value.canonical(0)
                )
            });
        Ok(Arc::new(LargeStringArray::from_iter_values(records)))
    }
}

/// The JSON of an object's members that are not null, by their keys.
#[derive(Debug, Clone, Default)]
struct Members(BTreeMap<String, String>);

impl Members {
    fn add(&mut self, key: &str, json: String) {
        let merged = match self.0.get(key) {
            Some(known) => merged_json(Some(known), Some(&json)),
            None => (json != "null").then_some(json),
        };
        self.0.extend(merged.map(|json| (key.to_owned(), json)));
    }

    fn add_all(&mut self, object: &str) {
        for (key, json) in members(object.as_bytes()).unwrap_or_default() {
            self.add(&key, json.to_owned());
        }
    }

    fn canonical(&self, depth: usize) -> String {
        format!(
            "{{{}}}",
            Vec::from_iter(
                self.0
                    .iter()
                    .map(|(key, json)| member(key, &canonical(json, depth + 1)))
            )
            .join(",")
        )
    }
}

/// Sorts the keys and removes needless escapes, so that the text does not depend on which fields had columns.
fn canonical(json: &str, depth: usize) -> String {
    match json.bytes().next().filter(|_| depth < MAX_DEPTH) {
        Some(b'{') => {
            let mut object = Members::default();
            object.add_all(json);
            object.canonical(depth)
        }
        Some(b'[') if let Some(all) = elements(json) => format!(
            "[{}]",
            Vec::from_iter(all.iter().map(|json| canonical(json, depth + 1))).join(",")
        ),
        Some(b'"')
            if json.contains('\\')
                && let Some(text) = string_of(json) =>
        {
            serde_json::Value::from(text).to_string()
        }
        _ => json.to_owned(),
    }
}
