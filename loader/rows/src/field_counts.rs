//! How many rows fill each column, and what kinds of values miss it. This module is internal to logferry.

use std::collections::BTreeMap;

use arrow_array::ArrayRef;
use arrow_array::cast::AsArray as _;
use serde::{Deserialize, Serialize};

use crate::columns::{Column, ColumnType};
use crate::decode::{NON_FINITE, is_number, number_in};

/// The number of misfits of each kind, by path.
pub type MisfitKinds = BTreeMap<String, BTreeMap<ValueKind, u64>>;

/// The evidence of drift in some rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FieldCounts {
    /// The rows, except those of tombstones.
    pub rows: u64,
    /// The number of values other than null in each of the [`fields`].
    pub values: BTreeMap<String, u64>,
    pub misfit_kinds: MisfitKinds,
    /// The times that lack an offset although their column holds instants, by path.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub without_offset: BTreeMap<String, u64>,
    /// For a field whose name another one spells differently, the rows that have only this spelling.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub sole_spellings: BTreeMap<String, u64>,
}

/// The kinds of values. A type for one kind holds those before it too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ValueKind {
    Integer,
    /// An integer beyond 64 bits.
    LongInteger,
    Fraction,
    /// Text, or a boolean.
    Text,
    Nested,
}

/// Returns the path and the type of each column, followed by those of the fields of its structs.
#[must_use]
pub fn fields(columns: &[Column]) -> Vec<(String, &ColumnType)> {
    let mut all = Vec::new();
    for column in columns {
        let key = column.json_key();
        all.push((key.to_owned(), &column.column_type));
        if let ColumnType::Struct(inner) = &column.column_type {
            all.extend(
                fields(inner)
                    .into_iter()
                    .map(|(path, found)| (format!("{key}.{path}"), found)),
            );
        }
    }
    all
}

/// Returns the type in which a column holds the field with this path, which may lead through lists and maps.
#[must_use]
pub fn type_at<'a>(column: &'a Column, path: &str) -> Option<&'a ColumnType> {
    column
        .fields()
        .find_map(|field| type_inside(&column.column_type, path.strip_prefix(field)?))
}

fn type_inside<'a>(column_type: &'a ColumnType, path: &str) -> Option<&'a ColumnType> {
    match column_type {
        _ if path.is_empty() => Some(column_type),
        ColumnType::List(item) | ColumnType::Map(item) => {
            type_inside(&item.column_type, path.strip_prefix("[]")?)
        }
        ColumnType::Struct(fields) | ColumnType::Union(fields) => fields.iter().find_map(|field| {
            let inner = path.strip_prefix('.')?.strip_prefix(field.name.as_str())?;
            type_inside(&field.column_type, inner)
        }),
        _ => None,
    }
}

/// Returns true for the types of numbers.
#[must_use]
pub const fn is_numeric(column_type: &ColumnType) -> bool {
    use ColumnType as C;
    matches!(
        column_type,
        C::Int32 | C::Int64 | C::Float32 | C::Float64 | C::Decimal { .. }
    )
}

/// Returns the arrays of the [`fields`].
pub(crate) fn field_arrays<'a>(columns: &[Column], arrays: &'a [ArrayRef]) -> Vec<&'a ArrayRef> {
    let mut all = Vec::new();
    for (column, array) in columns.iter().zip(arrays) {
        all.push(array);
        if let ColumnType::Struct(inner) = &column.column_type {
            all.extend(field_arrays(inner, array.as_struct().columns()));
        }
    }
    all
}

/// Returns the top-level field into which a path leads.
#[must_use]
pub fn root(path: &str) -> &str {
    path.split(['.', '[']).next().unwrap_or(path)
}

/// Returns true if a path is `outer` or leads into it.
#[must_use]
pub fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer)
        .is_some_and(|inner| inner.is_empty() || inner.starts_with(['.', '[']))
}

impl FieldCounts {
    pub fn add(&mut self, other: &Self) {
        self.rows += other.rows;
        for (own, counts) in [
            (&mut self.values, &other.values),
            (&mut self.without_offset, &other.without_offset),
            (&mut self.sole_spellings, &other.sole_spellings),
        ] {
            for (path, count) in counts {
                *own.entry(path.clone()).or_default() += count;
            }
        }
        for (path, kinds) in &other.misfit_kinds {
            let own = self.misfit_kinds.entry(path.clone()).or_default();
            for (kind, count) in kinds {
                *own.entry(*kind).or_default() += count;
            }
        }
    }

    /// Returns a column with types that also hold its misfits.
    #[must_use]
    pub fn widened(&self, column: &Column) -> Column {
        let mut kinds = BTreeMap::new();
        for path in self.misfit_kinds.keys() {
            for field in column.fields().filter(|field| is_within(path, field)) {
                let kind: &mut Option<_> = kinds
                    .entry(path.get(field.len()..).unwrap_or_default())
                    .or_default();
                *kind = self.misfit_kind(path).max(*kind);
            }
        }
        let mut wider = column.clone();
        for (inner, kind) in kinds {
            if let Some(kind) = kind {
                kind.widen(&mut wider.column_type, inner);
            }
        }
        wider
    }

    /// Returns the number of a path's misfits that are numbers.
    #[must_use]
    pub fn misfit_numbers(&self, path: &str) -> u64 {
        let kinds = self.misfit_kinds.get(path).into_iter().flatten();
        kinds
            .filter(|(kind, _)| **kind <= ValueKind::Fraction)
            .map(|(_, count)| count)
            .sum()
    }

    /// Returns the widest kind that makes up at least a tenth of a path's misfits, so that a stray one does not decide.
    #[must_use]
    pub fn misfit_kind(&self, path: &str) -> Option<ValueKind> {
        let kinds = self.misfit_kinds.get(path)?;
        let total: u64 = kinds.values().sum();
        kinds
            .iter()
            .rfind(|(_, count)| **count * 10 >= total)
            .map(|(kind, _)| *kind)
    }
}

impl ValueKind {
    pub(crate) fn of(json: &str) -> Self {
        let text = json.trim_matches('"');
        if json.starts_with(['{', '[']) {
            Self::Nested
        } else if !is_number(json) && number_in(text).is_none() && !NON_FINITE.contains(&text) {
            Self::Text
        } else if text.parse::<i64>().is_ok() {
            Self::Integer
        } else if text.parse::<i128>().is_ok() {
            Self::LongInteger
        } else {
            Self::Fraction
        }
    }

    /// Changes the type at `path` inside a column to one that also holds values of this kind. An empty path is the column.
    fn widen(self, column_type: &mut ColumnType, path: &str) {
        use ColumnType as C;
        *column_type = match (&mut *column_type, self) {
            (C::List(item) | C::Map(item), _) if let Some(inner) = path.strip_prefix("[]") => {
                return self.widen(&mut item.column_type, inner);
            }
            (C::Struct(fields) | C::Union(fields), _)
                if let Some(inner) = path.strip_prefix('.') =>
            {
                for field in fields
                    .iter_mut()
                    .filter(|field| is_within(inner, &field.name))
                {
                    self.widen(
                        &mut field.column_type,
                        inner.get(field.name.len()..).unwrap_or_default(),
                    );
                }
                return;
            }
            (C::List(_) | C::Map(_) | C::Struct(_) | C::Union(_) | C::Json | C::String, _)
            | (_, Self::Nested) => C::Json,
            (C::Int32, Self::Integer) => C::Int64,
            (C::Int32 | C::Int64, Self::LongInteger) => C::Decimal {
                precision: 38,
                scale: 0,
            },
            (C::Int32 | C::Int64 | C::Float32, Self::Fraction) => C::Float64,
            (C::Decimal { scale: ..18, .. }, Self::Integer | Self::Fraction) => C::Decimal {
                precision: 38,
                scale: 18,
            },
            _ => C::String,
        };
    }
}
