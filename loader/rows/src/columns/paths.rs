//! Paths: a nested field as a column of its own, or as the source of a directory or an event time.
//!
//! A decoder reads a path's field into structs that only it has. [`PathLayout`] then moves the field to its column.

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

/// The columns that a decoder fills for a schema with paths, and the places of the schema's own among them.
#[derive(Debug)]
pub(crate) struct PathLayout {
    pub(crate) decoded: Vec<Column>,
    places: Vec<Place>,
}

#[derive(Debug)]
struct Place {
    positions: Positions,
    /// The column for a key that is spelled like the whole path.
    literal: Option<usize>,
    column_type: ColumnType,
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
    /// Returns `None` for a schema without paths, or the reason that its columns contradict each other.
    pub(crate) fn of(schema: &TableSchema) -> Result<Option<Self>, String> {
        if !schema.columns.iter().any(|column| schema.is_path(column)) {
            return Ok(None);
        }
        let segments = |column: &'_ Column| match schema.is_path(column) {
            true => column.json_key().split('.').map(str::to_owned).collect(),
            false => vec![column.json_key().to_owned()],
        };
        // A struct's own fields must precede those that only longer paths add to it.
        let mut ordered: Vec<_> = schema
            .columns
            .iter()
            .map(|column| (segments(column), column))
            .enumerate()
            .collect();
        ordered.sort_by_key(|(_, (segments, _))| segments.len());
        let (mut decoded, mut places) = (Vec::new(), Vec::new());
        for (index, (segments, column)) in ordered {
            let conflict = |why| {
                format!(
                    "column `{}` reads the path `{}`, but {why}",
                    column.name,
                    column.json_key()
                )
            };
            let positions = insert(&mut decoded, &segments, column).map_err(conflict)?;
            let has_literal = segments.len() > 1 && column.nullable;
            let literal =
                has_literal.then(|| insert(&mut decoded, &[column.json_key().to_owned()], column));
            let literal = literal
                .transpose()
                .map_err(conflict)?
                .and_then(|positions| positions.first().copied());
            places.push((
                index,
                Place {
                    positions,
                    literal,
                    column_type: column.column_type.clone(),
                },
            ));
        }
        places.sort_by_key(|(index, _)| *index);
        Ok(Some(Self {
            decoded,
            places: places.into_iter().map(|(_, place)| place).collect(),
        }))
    }

    /// Returns the position of the decoded column that holds the schema's column at `index`, if that is all of it.
    pub(crate) fn whole_column(&self, index: usize) -> Option<usize> {
        match self.places.get(index)?.positions[..] {
            [position] => Some(position),
            _ => None,
        }
    }

    /// Turns the decoded columns into the schema's. Arrays after them stay.
    pub(crate) fn project(&self, arrays: &[ArrayRef]) -> Result<Vec<ArrayRef>, ArrowError> {
        let column = |place: &Place| {
            let nested = nested_array(arrays, &place.positions)
                .ok_or_else(|| ArrowError::SchemaError("a path has no array".to_owned()))?;
            let nested = with_type(Arc::clone(nested), &place.column_type)?;
            match place.literal.and_then(|position| arrays.get(position)) {
                Some(literal) if literal.null_count() < literal.len() => {
                    let has_literal: BooleanArray = (0..literal.len())
                        .map(|row| literal.is_valid(row))
                        .collect();
                    zip(&has_literal, literal, &nested)
                }
                _ => Ok(nested),
            }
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
