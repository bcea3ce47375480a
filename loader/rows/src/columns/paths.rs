//! Paths: a nested field as a column of its own, or as the source of a directory or an event time.
//!
//! A decoder reads a path's field into structs that only it has. [`PathLayout`] then moves the field to its column.
//! It joins the aliases of a column in the same way.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, BooleanArray, StructArray};
use arrow_schema::ArrowError;
use arrow_select::zip::zip;

use super::{Column, ColumnType, TableSchema, struct_fields};

/// The field that stands for a record's decoded key.
pub const KEY_FIELD: &str = "@key";

/// Returns true for the field of the decoded key, and for the paths inside it.
#[must_use]
pub fn is_of_key(field: &str) -> bool {
    field.split('.').next() == Some(KEY_FIELD)
}

/// Returns the object in which a key's JSON has the field [`KEY_FIELD`].
#[must_use]
pub fn with_key(json: &str) -> String {
    format!("{{\"{KEY_FIELD}\":{json}}}")
}

/// The position of a column, followed by those of the fields inside it.
pub(crate) type Positions = Vec<usize>;

/// The columns that a decoder fills for a schema with paths or aliases, and the places of the schema's own among them.
#[derive(Debug)]
pub(crate) struct PathLayout {
    pub(crate) decoded: Vec<Column>,
    places: Vec<Place>,
}

#[derive(Debug)]
struct Place {
    /// The decoded fields by their names, of which the first that is not null counts.
    sources: Vec<(String, Positions)>,
    column_type: ColumnType,
}

/// The rows in which an alias loses to an earlier field with a different value.
#[derive(Debug)]
pub(crate) struct Shadowed<'a> {
    pub(crate) path: &'a str,
    /// The number of keys in the path.
    pub(crate) depth: usize,
    pub(crate) column_type: &'a ColumnType,
    pub(crate) values: ArrayRef,
    pub(crate) rows: Vec<usize>,
}

impl TableSchema {
    /// Finds a column by its name or its path, or a field inside a struct column by its path.
    pub(crate) fn locate(&self, name: &str) -> Option<(Positions, &ColumnType)> {
        let columns = || self.columns.iter().enumerate();
        let by_path =
            || columns().find(|(_, column)| self.is_path(column) && column.json_key() == name);
        if let Some((index, column)) = columns()
            .find(|(_, column)| column.name == name)
            .or_else(by_path)
        {
            return Some((vec![index], &column.column_type));
        }
        columns().find_map(|(index, column)| {
            let inside = |prefix: &str| name.strip_prefix(prefix)?.strip_prefix('.');
            let (mut positions, mut found) = (vec![index], &column.column_type);
            for segment in inside(&column.name)
                .or_else(|| inside(column.json_key()))?
                .split('.')
            {
                let ColumnType::Struct(fields) = found else {
                    return None;
                };
                let (position, field) = fields
                    .iter()
                    .enumerate()
                    .find(|(_, field)| field.name == segment)?;
                positions.push(position);
                found = &field.column_type;
            }
            Some((positions, found))
        })
    }

    /// Returns true if a column, or a field at any depth of one, has this path of names.
    #[must_use]
    pub fn has_field(&self, path: &str) -> bool {
        fn is_among(columns: &[Column], path: &str) -> bool {
            columns
                .iter()
                .any(|column| match path.strip_prefix(column.name.as_str()) {
                    Some("") => true,
                    inside => inside
                        .and_then(|rest| rest.strip_prefix('.'))
                        .is_some_and(|rest| is_inside(&column.column_type, rest)),
                })
        }
        fn is_inside(column_type: &ColumnType, path: &str) -> bool {
            match column_type {
                ColumnType::List(element) => is_inside(&element.column_type, path),
                ColumnType::Struct(fields) | ColumnType::Union(fields) => is_among(fields, path),
                _ => false,
            }
        }
        is_among(&self.columns, path)
    }

    /// Returns the list or the map that a dotted name would pass through.
    pub(crate) fn collection_on<'n>(&self, name: &'n str) -> Option<&'n str> {
        let mut prefixes = name.match_indices('.').filter_map(|(at, _)| name.get(..at));
        prefixes.find(|prefix| {
            matches!(
                self.locate(prefix),
                Some((_, ColumnType::List(_) | ColumnType::Map(_)))
            )
        })
    }

    fn is_path(&self, column: &Column) -> bool {
        column
            .field
            .as_ref()
            .is_some_and(|field| self.paths.contains(field))
    }
}

impl PathLayout {
    /// Returns `None` for a schema without paths and aliases, or the reason that its columns contradict each other.
    pub(crate) fn of(schema: &TableSchema) -> Result<Option<Self>, String> {
        if !schema.has_column_aliases()
            && !schema.columns.iter().any(|column| schema.is_path(column))
        {
            return Ok(None);
        }
        if let Some(column) = schema
            .columns
            .iter()
            .find(|column| !column.nullable && !column.aliases.is_empty())
        {
            return Err(format!(
                "column `{}` has aliases, so it must be nullable",
                column.name
            ));
        }
        let spellings = |column: &Column| {
            let mut all: Vec<Vec<String>> = Vec::new();
            for field in column.fields() {
                let is_path =
                    field.contains('.') && (field != column.json_key() || schema.is_path(column));
                // A key that is spelled like the whole path comes first.
                all.extend((!is_path || column.nullable).then(|| vec![field.to_owned()]));
                all.extend(is_path.then(|| field.split('.').map(str::to_owned).collect()));
            }
            all
        };
        let mut decoded = Vec::new();
        let mut place = |column: &Column, segments: Vec<String>| {
            let path = segments.join(".");
            match insert(&mut decoded, &segments, column) {
                Ok(positions) => Ok((path, positions)),
                Err(why) => Err(format!(
                    "column `{}` reads the path `{path}`, but {why}",
                    column.name
                )),
            }
        };
        let mut ordered = Vec::new();
        for (index, column) in schema.columns.iter().enumerate() {
            ordered.extend(
                spellings(column)
                    .into_iter()
                    .enumerate()
                    .map(|(rank, segments)| ((index, rank), column, segments)),
            );
        }
        // A struct's own fields must precede those that only longer paths add to it.
        ordered.sort_by_key(|(.., segments)| segments.len());
        let mut sources = BTreeMap::new();
        for (at, column, segments) in ordered {
            sources.insert(at, place(column, segments)?);
        }
        let places = schema
            .columns
            .iter()
            .enumerate()
            .map(|(index, column)| Place {
                sources: sources
                    .range((index, 0)..(index + 1, 0))
                    .map(|(_, source)| source.clone())
                    .collect(),
                column_type: column.column_type.clone(),
            });
        Ok(Some(Self {
            decoded,
            places: places.collect(),
        }))
    }

    /// Returns the positions of the decoded columns that feed the schema's column at `index`.
    pub(crate) fn outermost(&self, index: usize) -> Vec<usize> {
        let sources = self
            .places
            .get(index)
            .into_iter()
            .flat_map(|place| &place.sources);
        sources
            .filter_map(|(_, positions)| positions.first().copied())
            .collect()
    }

    /// Turns the decoded columns into the schema's. Arrays after them stay. A value that loses to a different one is added to
    /// `shadowed`.
    pub(crate) fn project<'a>(
        &'a self,
        arrays: &[ArrayRef],
        shadowed: &mut Vec<Shadowed<'a>>,
    ) -> Result<Vec<ArrayRef>, ArrowError> {
        let lacking = || ArrowError::SchemaError("a path has no array".to_owned());
        let column = |place: &'a Place| {
            let mut joined: Option<ArrayRef> = None;
            for (name, positions) in &place.sources {
                let next = nested_array(arrays, positions).ok_or_else(lacking)?;
                let next = with_type(Arc::clone(next), &place.column_type)?;
                joined = Some(
                    match joined.filter(|first| first.null_count() < first.len()) {
                        None => next,
                        Some(first) if next.null_count() == next.len() || *first == *next => first,
                        Some(first) => {
                            let differs = |row: &usize| {
                                first.is_valid(*row)
                                    && next.is_valid(*row)
                                    && *first.slice(*row, 1) != *next.slice(*row, 1)
                            };
                            let rows = Vec::from_iter((0..first.len()).filter(differs));
                            if !rows.is_empty() {
                                shadowed.push(Shadowed {
                                    path: name,
                                    depth: positions.len(),
                                    column_type: &place.column_type,
                                    values: Arc::clone(&next),
                                    rows,
                                });
                            }

                            let has_first: BooleanArray =
                                (0..first.len()).map(|row| first.is_valid(row)).collect();
                            zip(&has_first, &first, &next)?
                        }
                    },
                );
            }
            joined.ok_or_else(lacking)
        };
        let trailing = arrays.iter().skip(self.decoded.len()).cloned().map(Ok);
        self.places.iter().map(column).chain(trailing).collect()
    }
}

/// Adds the structs on a path and the column at its end, as far as they are missing.
fn insert(
    mut level: &mut Vec<Column>,
    segments: &[String],
    column: &Column,
) -> Result<Positions, String> {
    let mut positions = Vec::new();
    for (depth, segment) in segments.iter().enumerate() {
        let is_last = depth + 1 == segments.len();
        let position = level
            .iter()
            .position(|found| found.name == *segment)
            .unwrap_or(level.len());
        if position == level.len() {
            let column_type = if is_last {
                column.column_type.clone()
            } else {
                ColumnType::Struct(Vec::new())
            };
            level.push(Column::new(segment, column_type));
        }
        positions.push(position);
        let Some(found) = level.get_mut(position) else {
            break;
        };
        found.nullable &= column.nullable;
        match &mut found.column_type {
            same if is_last && *same == column.column_type => break,
            other if is_last => return Err(format!("another column reads that field as {other}")),
            ColumnType::Struct(fields) => level = fields,
            other => {
                return Err(format!(
                    "`{segment}` is read as {other}, and a path leads only through structs"
                ));
            }
        }
    }
    Ok(positions)
}

/// Returns a field inside structs. It is null wherever one of them is, as the builders make it.
pub(crate) fn nested_array<'a>(
    arrays: &'a [ArrayRef],
    positions: &[usize],
) -> Option<&'a ArrayRef> {
    let (mut level, mut found) = (arrays, None);
    for position in positions {
        found = level.get(*position);
        level = found
            .and_then(|array| array.as_struct_opt())
            .map_or(&[], StructArray::columns);
    }
    found
}

/// Removes the fields that only paths have added to structs, and restores the nullability that they have changed.
fn with_type(array: ArrayRef, column_type: &ColumnType) -> Result<ArrayRef, ArrowError> {
    let (ColumnType::Struct(fields), Some(whole)) = (column_type, array.as_struct_opt()) else {
        return Ok(array);
    };
    let own = whole
        .columns()
        .iter()
        .zip(fields)
        .map(|(inner, field)| with_type(Arc::clone(inner), &field.column_type));
    Ok(Arc::new(StructArray::try_new(
        struct_fields(fields),
        own.collect::<Result<_, _>>()?,
        whole.nulls().cloned(),
    )?))
}
