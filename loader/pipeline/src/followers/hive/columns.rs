//! The columns of a dataset as a table shows them.
//!
//! A table of Avro files has the files' spelling of each name. Hive takes every Avro timestamp for milliseconds since
//! 1970 in UTC, so any other shows as its number.

use std::collections::HashSet;
use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use loader_hive::{Column, Storage, Table};

use super::ddl::{Dialect, type_name};
use crate::encode::avro::field_names;
use crate::encode::contains_type;

/// A column that a table has.
#[derive(Debug, Clone)]
pub(super) struct TableColumn {
    /// The column in the dataset.
    pub(super) stored: FieldRef,
    /// The column in the table.
    pub(super) shown: Field,
}

/// Returns the columns that an engine's table can have. `table` is the one that exists, if any.
pub(super) fn of(
    schema: &Schema,
    storage: Storage,
    dialect: Dialect,
    table: Option<&Table>,
) -> Vec<TableColumn> {
    let present = table.map(Table::columns).unwrap_or_default();
    let names = field_names(schema.fields());
    let show = |(stored, name): (&FieldRef, String)| {
        let mut shown = Field::clone(stored);
        if storage == Storage::Avro {
            shown = with_avro_names(&shown).with_name(name);
            // Hive reads local milliseconds correctly if it runs in UTC, so a table that has them keeps them.
            let keeps_local = present.contains(&to_metastore(&shown))
                && !contains_type(shown.data_type(), &is_finer_than_millis);
            if dialect != Dialect::Spark && !keeps_local {
                shown = map_leaves(&shown, &|leaf| match leaf {
                    DataType::Timestamp(TimeUnit::Millisecond, Some(_)) => leaf.clone(),
                    DataType::Timestamp(..) => DataType::Int64,
                    _ => leaf.clone(),
                });
            }
        }
        let stored = Arc::clone(stored);
        TableColumn { stored, shown }
    };
    let mut taken = HashSet::new();
    let columns = schema.fields().iter().zip(names).map(show);
    columns
        .filter(|column| is_expressible(&column.shown))
        .filter(|column| taken.insert(column.shown.name().to_lowercase()))
        .collect()
}

impl TableColumn {
    pub(super) fn to_metastore(&self) -> Column {
        to_metastore(&self.shown)
    }

    /// Returns the column with the job's own name and type, as release 0.7 registered it for any format.
    pub(super) fn as_declared(&self) -> Column {
        to_metastore(&self.stored)
    }

    /// Returns true if a table's column of this name is this one.
    pub(super) fn is_named(&self, name: &str) -> bool {
        [self.shown.name(), self.stored.name()]
            .iter()
            .any(|own| own.to_lowercase() == name)
    }

    /// Describes what a query must know about this column. Each text continues "the table".
    pub(super) fn differences(&self, storage: Storage) -> Vec<String> {
        let (name, shown, mut found) = (self.stored.name(), self.to_metastore(), Vec::new());
        if shown != self.as_declared() {
            found.push(format!(
                "shows the column `{name}` as `{} {}`: in Avro files, Hive reads only plain names and the \
                 timestamps of `timestamp_ms`, so other names are escaped and other timestamps are numbers",
                shown.name, shown.hive_type
            ));
        }
        let is_local =
            |leaf: &DataType| matches!(leaf, DataType::Timestamp(TimeUnit::Millisecond, None));
        if storage == Storage::Avro && contains_type(self.shown.data_type(), &is_local) {
            found.push(format!(
                "has local timestamps in the column `{name}`, which Hive shifts unless it runs in UTC or with \
                 `hive.avro.timestamp.skip.conversion=true`; a new table shows them as numbers"
            ));
        }
        found
    }
}

fn to_metastore(field: &Field) -> Column {
    Column {
        name: field.name().to_lowercase(),
        hive_type: type_name(field.data_type(), Dialect::Metastore),
    }
}

const fn is_finer_than_millis(leaf: &DataType) -> bool {
    matches!(
        leaf,
        DataType::Timestamp(TimeUnit::Microsecond | TimeUnit::Nanosecond, _)
    )
}

/// Returns true if a Metastore can describe the column. It joins names and types into strings without quotes, and
/// ignores case.
fn is_expressible(field: &Field) -> bool {
    let is_word =
        |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || c == '_');
    let has_bad_field = |data_type: &DataType| {
        let mut taken = HashSet::new();
        matches!(data_type, DataType::Struct(fields) if fields.iter().any(|field| {
            !is_word(field.name()) || !taken.insert(field.name().to_lowercase())
        }))
    };
    let is_separator = |c: char| c.is_control() || c.is_whitespace() || ",:;.".contains(c);
    !field.name().contains(is_separator) && !contains_type(field.data_type(), &has_bad_field)
}

/// Returns the field with the names that its structs have in an Avro file.
fn with_avro_names(field: &Field) -> Field {
    let data_type = match map_children(field.data_type(), &with_avro_names) {
        DataType::Struct(fields) => {
            let named = fields.iter().zip(field_names(&fields));
            DataType::Struct(
                named
                    .map(|(field, name)| Field::clone(field).with_name(name))
                    .collect(),
            )
        }
        other => other,
    };
    field.clone().with_data_type(data_type)
}

/// Returns the field with each primitive type in it replaced.
pub(super) fn map_leaves(field: &Field, replace: &dyn Fn(&DataType) -> DataType) -> Field {
    field.clone().with_data_type(match field.data_type() {
        nested if nested.is_nested() => map_children(nested, &|child| map_leaves(child, replace)),
        leaf => replace(leaf),
    })
}

fn map_children(data_type: &DataType, replace: &dyn Fn(&Field) -> Field) -> DataType {
    let child = |field: &FieldRef| Arc::new(replace(field));
    match data_type {
        DataType::List(element) => DataType::List(child(element)),
        DataType::Map(entries, sorted) => DataType::Map(child(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(child).collect::<Fields>()),
        leaf => leaf.clone(),
    }
}
