//! Compares the columns of stored rows with those that a job wants now. This module is internal to logferry.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde::Serialize;

use crate::columns::{Column, ColumnType, PathLayout, TableSchema};
use crate::field_counts::{is_numeric, is_within, root, type_at};
use crate::untaken::{Kind, OTHERS, Untaken};

/// A column that stored rows would fill differently if they were loaded now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ColumnChange {
    /// Its name.
    pub column: String,
    /// Its stored type, if that changes.
    pub from: Option<String>,
    /// Its new type.
    pub to: String,
    /// The fields whose values it takes from the rest column or from another column.
    pub takes: BTreeSet<String>,
    /// The columns that had those fields, and that are removed.
    pub replaces: BTreeSet<String>,
}

impl ColumnChange {
    /// Adds the change that other rows need in the same column.
    #[doc(hidden)]
    pub fn merge(&mut self, other: Self) {
        self.from = self.from.take().or(other.from);
        self.takes.extend(other.takes);
        self.replaces.extend(other.replaces);
    }
}

/// Returns the column whose name differs from this one's at most in case.
#[must_use]
pub fn namesake<'a>(schema: &'a TableSchema, column: &Column) -> Option<&'a Column> {
    let name = column.name.to_lowercase();
    let mut columns = schema.columns.iter();
    columns.find(|other| other.name == column.name || other.name.to_lowercase() == name)
}

/// Lists the changes that rows with the columns `old` need. `leftovers` says what their rest column holds.
#[must_use]
pub fn changes(old: &TableSchema, leftovers: &Untaken, target: &TableSchema) -> Vec<ColumnChange> {
    let change = |column: &Column| {
        let stored = namesake(old, column);
        let from = stored
            .map(|stored| &stored.column_type)
            .filter(|stored| changes_type(stored, &column.column_type));

        // A field that the same type has already read has no value left that would fit now.
        let others = || old.columns.iter().filter(|other| Some(*other) != stored);
        let is_taken = |field: &&str| {
            let was_read = stored.filter(|stored| stored.fields().any(|own| own == *field));
            let gives = |other| gives_values(other, (column, field), was_read, (old, target));
            was_read.is_none_or(|stored| stored.column_type != column.column_type)
                && (has_leftovers(leftovers, column, field) || others().any(gives))
        };
        let takes = BTreeSet::from_iter(column.fields().filter(is_taken).map(str::to_owned));

        let is_source = |other: &Column| {
            let overlaps = |own| {
                takes
                    .iter()
                    .any(|field| is_within(own, field) || is_within(field, own))
            };
            other.fields().any(overlaps)
        };
        let replaced = others().filter(|other| is_source(other) && is_absorbed(other, old, target));
        let replaces = replaced.map(|other| other.name.clone()).collect();

        (from.is_some() || !takes.is_empty()).then(|| ColumnChange {
            column: column.name.clone(),
            from: from.map(ToString::to_string),
            to: column.column_type.to_string(),
            takes,
            replaces,
        })
    };
    let differing = target
        .columns
        .iter()
        .filter(|column| !old.columns.contains(column));
    differing.filter_map(change).collect()
}

/// Returns true if the `other` stored column has values for a `field` of a `column`, which `was_read` has not held.
fn gives_values(
    other: &Column,
    (column, field): (&Column, &str),
    was_read: Option<&Column>,
    (old, target): (&TableSchema, &TableSchema),
) -> bool {
    let is_absorbed = || is_absorbed(other, old, target);
    let is_new = |path| was_read.is_none_or(|stored| type_at(stored, path).is_none());

    // The rows do not say which alias has given a value, so a column that stays has only its own field.
    other.fields().any(|own| {
        let is_outer = is_within(field, own) && (type_at(other, field).is_some() || is_absorbed());
        let is_inner = is_within(own, field) && (type_at(column, own).is_some() || is_absorbed());
        (own == other.json_key() || is_absorbed())
            && ((is_outer && is_new(field)) || (is_inner && is_new(own)))
    })
}

/// Returns true if a stored column must go, because `target` reads its field too, or reads a part of it in another way. Its
/// values then move to the target's columns and to the rest column.
fn is_absorbed(column: &Column, old: &TableSchema, target: &TableSchema) -> bool {
    if namesake(target, column).is_some() {
        return false;
    }

    let mut beside = part_with_roots(target, &roots([column]));
    let is_own = |field: &str| column.fields().any(|own| own == field);
    if beside.columns.iter().flat_map(Column::fields).any(is_own) {
        return true;
    }

    beside.columns.push(column.clone());
    beside.paths.extend(old.paths.iter().cloned());
    PathLayout::of(&beside).is_err()
}

/// Returns true if a load of a topic with a schema would not convert some value as it converts that value's JSON. There, bytes
/// are no text, a number in a time has the column's unit, and a union is no object.
#[must_use]
pub fn needs_schema(old: &ColumnType, new: &ColumnType) -> bool {
    use ColumnType::{Binary, Json, List, Map, Struct, Union};
    match (old, new) {
        (List(old), List(new)) | (Map(old), Map(new)) => {
            needs_schema(&old.column_type, &new.column_type)
        }
        (Struct(old), Struct(new)) | (Union(old), Union(new)) => old.iter().any(|old| {
            let mut same = new.iter().filter(|new| new.name == old.name);
            same.any(|new| needs_schema(&old.column_type, &new.column_type))
        }),
        (Binary, Binary) | (_, Json) => false,
        (Binary | Union(_), _) | (_, Binary | Union(_)) => true,
        _ => (is_numeric(old) && is_time(new)) || (is_time(old) && is_numeric(new)),
    }
}

/// Returns true for the types of dates, times and timestamps.
#[must_use]
pub fn is_time(column_type: &ColumnType) -> bool {
    column_type.to_arrow().is_temporal()
}

/// Returns true if a type, or one inside it, is among the `wanted` ones.
#[must_use]
pub fn has_type(outer: &ColumnType, wanted: &[ColumnType]) -> bool {
    use ColumnType::{List, Map, Struct, Union};
    match outer {
        List(inner) | Map(inner) => has_type(&inner.column_type, wanted),
        Struct(fields) | Union(fields) => fields
            .iter()
            .any(|field| has_type(&field.column_type, wanted)),
        other => wanted.contains(other),
    }
}

/// Lists the aliases that a stored column has read and its namesake in `target` does not, each after the column's name.
pub fn removed_aliases<'a>(
    old: &'a TableSchema,
    target: &'a TableSchema,
) -> impl Iterator<Item = (&'a String, &'a String)> {
    old.columns.iter().flat_map(move |stored| {
        let is_removed = move |alias: &&String| {
            namesake(target, stored)
                .is_some_and(|column| column.fields().all(|field| field != *alias))
        };
        stored
            .aliases
            .iter()
            .filter(is_removed)
            .map(|alias| (&stored.name, alias))
    })
}

/// Returns true if a stored value would get another type. A struct may gain and lose fields without that.
fn changes_type(old: &ColumnType, new: &ColumnType) -> bool {
    use ColumnType::{List, Struct, Union};
    match (old, new) {
        // Hive finds the fields below a map or a list of lists by position, so all files must agree on them.
        (List(old), List(new)) if !matches!(old.column_type, List(_)) => {
            changes_type(&old.column_type, &new.column_type)
        }
        (Struct(old), Struct(new)) | (Union(old), Union(new)) => old.iter().any(|old| {
            let mut same = new.iter().filter(|new| new.name == old.name);
            same.any(|new| changes_type(&old.column_type, &new.column_type))
        }),
        _ => old != new,
    }
}

fn has_leftovers(leftovers: &Untaken, column: &Column, field: &str) -> bool {
    // Only these types can hold a value such as `""`.
    let takes_blanks = matches!(column.column_type, ColumnType::String | ColumnType::Json);
    leftovers
        .kinds()
        .filter(|kind| is_leftover(*kind) && (takes_blanks || *kind != Kind::EmptyFields))
        .flat_map(|kind| leftovers.names(kind))
        .any(|(path, _)| path == OTHERS || is_within(path, field) || is_within(field, path))
}

/// Returns true for the kinds of values that the rest column holds.
#[must_use]
pub const fn is_leftover(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::RestFields
            | Kind::EmptyFields
            | Kind::MisfitValues
            | Kind::RoundedIntegers
            | Kind::RoundedTimes
    )
}

/// Removes the counts that no longer hold once these top-level fields are decoded again.
pub fn strike_roots(untaken: &mut Untaken, roots: &BTreeSet<&str>) {
    untaken.retain(|kind, path| {
        !((is_leftover(kind) || kind == Kind::EmptyColumns) && roots.contains(root(path)))
    });
}

/// Returns true if a change gives other values to the column or the struct's field at this path.
#[must_use]
pub fn alters(change: &ColumnChange, old: &TableSchema, target: &TableSchema, path: &str) -> bool {
    let Some((positions, new_type)) = target.locate(path) else {
        return false;
    };
    let outer = positions.first().and_then(|at| target.columns.get(*at));
    outer.is_some_and(|column| {
        let has_same_fields =
            namesake(old, column).is_some_and(|stored| stored.fields().eq(column.fields()));
        let has_same_type = old
            .locate(path)
            .is_some_and(|(_, stored)| stored == new_type);
        column.name == change.column && !(has_same_fields && has_same_type)
    })
}

/// Returns `old` with the columns and the rest column of `target`. An old column stays unless one of those has its name, or
/// absorbs it. The files get the order of `order`.
#[must_use]
pub fn overlaid(old: &TableSchema, target: &TableSchema, order: &TableSchema) -> TableSchema {
    let staying = old
        .columns
        .iter()
        .filter(|column| !is_absorbed(column, old, target));
    let in_place = staying.map(|column| namesake(target, column).unwrap_or(column));
    let added = target
        .columns
        .iter()
        .filter(|column| namesake(old, column).is_none());

    let mut new = old.clone();
    new.columns = in_place.chain(added).cloned().collect();
    new.rest_column.clone_from(&target.rest_column);
    new.paths.extend(target.paths.iter().cloned());
    new.units.extend(target.units.clone());
    drop_unused(&mut new);

    // The fields of structs keep the target's order, which their ids in a table follow.
    new.file_order = new.clone().ordered_after(order).file_order;
    new
}

fn drop_unused(schema: &mut TableSchema) {
    let read = BTreeSet::from_iter(schema.columns.iter().flat_map(Column::fields));
    schema.paths.retain(|path| read.contains(path.as_str()));
    schema.drop_stray_units();
}

/// Returns the top-level fields that these columns read.
pub fn roots<'a>(columns: impl IntoIterator<Item = &'a Column>) -> BTreeSet<&'a str> {
    columns
        .into_iter()
        .flat_map(Column::fields)
        .map(root)
        .collect()
}

/// Returns the part of a schema that has the rest column, and the columns that read one of these top-level fields.
#[must_use]
pub fn part_with_roots(schema: &TableSchema, roots: &BTreeSet<&str>) -> TableSchema {
    let mut part = TableSchema::new(schema.columns.clone());
    part.columns
        .retain(|column| column.fields().any(|field| roots.contains(root(field))));
    part.coordinates = false;
    part.rest_column.clone_from(&schema.rest_column);
    part.paths.clone_from(&schema.paths);
    part.units.clone_from(&schema.units);
    drop_unused(&mut part);
    part
}

/// Gives the columns for which `is_held` is true the types that they have in `stored`. Returns their names.
pub fn hold_types(
    schema: &mut TableSchema,
    stored: &TableSchema,
    is_held: impl Fn(&Column) -> bool,
) -> BTreeSet<String> {
    let mut held = BTreeSet::new();
    for column in &mut schema.columns {
        if let Some(old) = namesake(stored, column)
            && old.column_type != column.column_type
            && is_held(column)
        {
            column.column_type = old.column_type.clone();
            held.insert(column.name.clone());
        }
    }

    schema.drop_stray_units();
    held
}

/// Gives a column the field that it has in the `newest` schema, if a job has changed that and nothing reads the earlier one.
#[must_use]
pub fn with_newest_fields(mut schema: TableSchema, newest: &TableSchema) -> TableSchema {
    let reads = |schema: &TableSchema, key: &str| {
        let mut fields = schema.columns.iter().flat_map(Column::fields);
        fields.any(|field| field == key)
    };

    let earlier = schema.clone();
    for column in &mut schema.columns {
        if !column.fields().any(|field| reads(newest, field))
            && let Some(later) = namesake(newest, column)
            && !reads(&earlier, later.json_key())
        {
            column.field = Some(later.json_key().to_owned()).filter(|key| *key != column.name);
            schema
                .paths
                .extend(newest.paths.get(later.json_key()).cloned());
        }
    }
    schema
}
