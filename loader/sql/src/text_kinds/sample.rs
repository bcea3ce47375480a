//! Finds the kind of a field's text in the first rows of a table.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, SchemaRef};
use futures::TryStreamExt as _;
use loader_rows::decode::json::{elements, members, string_of};
use loader_rows::decode::{IsoTime, is_number};

use super::Origin;
use crate::error::Error;
use crate::json;
use crate::table::{Table, TableScan};

/// The values of each field that a sample takes, and the rows in which it looks for them.
const VALUES: usize = 200;
const MAX_ROWS: usize = 50_000;
const MAX_DEPTH: usize = 16;

/// Each kind of time holds those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TextKind {
    Unknown,
    Other,
    Number,
    Date,
    LocalTime,
    Instant,
}

impl TextKind {
    pub(crate) fn of(text: &str) -> Self {
        match IsoTime::parse(text) {
            Some(time) if time.has_zone => Self::Instant,
            Some(time) if time.has_clock => Self::LocalTime,
            Some(_) => Self::Date,
            None if is_number(text) => Self::Number,
            None => Self::Other,
        }
    }

    pub(crate) fn is_time(self) -> bool {
        self >= Self::Date
    }

    fn of_most(values: &[Self]) -> Self {
        let is_most = |test: fn(Self) -> bool| {
            2 * values.iter().filter(|kind| test(**kind)).count() > values.len()
        };
        match values.iter().max() {
            Some(widest) if is_most(Self::is_time) => *widest,
            Some(widest) if widest.is_time() => Self::Unknown,
            _ if is_most(|kind| kind == Self::Number) => Self::Number,
            _ => Self::Other,
        }
    }
}

/// Returns the kind of each of these fields, at any depth. `containers` are columns whose JSON may have some.
pub(super) async fn kinds_in(
    table: &Table,
    fields: &BTreeSet<String>,
    containers: &BTreeSet<String>,
) -> Vec<(String, Origin)> {
    let mut sample = Sample {
        fields,
        values: BTreeMap::new(),
        with_numbers: BTreeSet::new(),
    };
    let columns = table.columns_where(|column| {
        containers.contains(column.name()) || sample.wanted_in(column, column.name()) > 0
    });
    // A statement that needs the same rows reports their failure itself.
    if !columns.fields().is_empty()
        && let Err(error) = sample.read(table, &columns).await
    {
        tracing::debug!(%error, "cannot sample text");
    }
    sample.origins()
}

struct Sample<'a> {
    fields: &'a BTreeSet<String>,
    /// The kinds of the values at each path.
    values: BTreeMap<Vec<String>, Vec<TextKind>>,
    /// The paths that have a number without quotes.
    with_numbers: BTreeSet<Vec<String>>,
}

impl Sample<'_> {
    fn origins(&self) -> Vec<(String, Origin)> {
        let kinds = self.values.iter().filter_map(|(path, values)| {
            Some((
                path.last()?.clone(),
                Origin::Kind(TextKind::of_most(values)),
            ))
        });

        // The planner knows a field only by its last name, so all fields with that name must have numbers.
        let has_only_numbers = |name: &&String| {
            let mut paths = self.values.keys().filter(|path| path.last() == Some(name));
            paths.all(|path| self.with_numbers.contains(path))
        };
        let numbers = self
            .with_numbers
            .iter()
            .filter_map(|path| path.last())
            .filter(has_only_numbers);
        kinds
            .chain(numbers.map(|name| (name.clone(), Origin::JsonNumbers)))
            .collect()
    }

    /// Counts the wanted fields of text in a column, or in a part of one.
    fn wanted_in(&self, field: &Field, name: &str) -> usize {
        match field.data_type() {
            DataType::Struct(inner) => inner
                .iter()
                .map(|inner| self.wanted_in(inner, inner.name()))
                .sum(),
            DataType::List(element) => self.wanted_in(element, name),
            other => (other.is_string() && self.fields.contains(name)).into(),
        }
    }

    fn has_enough(&self, column: &Field) -> bool {
        let mut found = self
            .values
            .iter()
            .filter(|(path, _)| path.first() == Some(column.name()));
        found.clone().count() >= self.wanted_in(column, column.name())
            && found.any(|(_, values)| values.len() >= VALUES)
    }

    async fn read(&mut self, table: &Table, columns: &SchemaRef) -> Result<(), Error> {
        let mut batches = TableScan::sample(table, Arc::clone(columns))
            .await?
            .batches(0);
        let (columns, mut count) = (columns.fields(), 0);
        while count < MAX_ROWS
            && !columns.iter().all(|column| self.has_enough(column))
            && let Some(rows) = batches.try_next().await?
        {
            count += rows.num_rows();
            for (column, values) in columns.iter().zip(rows.columns()) {
                if !self.has_enough(column) {
                    for json in json::as_in_records(values)?.iter().flatten() {
                        self.add(&mut vec![column.name().clone()], json, 0);
                    }
                }
            }
        }
        Ok(())
    }

    fn add(&mut self, path: &mut Vec<String>, json: &str, depth: usize) {
        let text = string_of(json).unwrap_or_else(|| json.into());
        if depth > MAX_DEPTH || text.is_empty() || json == "null" {
            return;
        }
        if let Some(members) = members(text.as_bytes()) {
            for (key, value) in members {
                path.push(key.into_owned());
                self.add(path, value, depth + 1);
                path.pop();
            }
        } else if let Some(elements) = elements(json) {
            for element in elements {
                self.add(path, element, depth + 1);
            }
        } else if path.last().is_some_and(|name| self.fields.contains(name)) {
            if is_number(json) {
                self.with_numbers.insert(path.clone());
            }
            self.values
                .entry(path.clone())
                .or_default()
                .push(TextKind::of(&text));
        }
    }
}
