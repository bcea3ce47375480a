//! Finds a path among the columns of a table, which others may have added or renamed.

use arrow_schema::{DataType, Field, Fields};

use super::places::{FieldPlace, after, find};
use crate::columns::{Column, ColumnType};
use crate::conform::position_of;

/// Returns the places of `path` in a table with these columns.
///
/// # Errors
/// The field has a type whose values cannot be named exactly.
pub fn places_in_table(path: &str, table: &Fields) -> Result<Vec<FieldPlace>, String> {
    let mut places = Vec::new();
    for column in table {
        if let Some(inner) = after(path, column.name()) {
            let outer = FieldPlace::of_column(column);
            find(&column_of(column).column_type, inner, outer, &mut places)
                .map_err(|found| format!("`{path}` has the type {found}"))?;
        }
    }
    Ok(places)
}

/// Follows `path` through the fields `from`, and returns it with the names that their ids have among `to`.
#[must_use]
pub fn renamed_path(path: &str, from: &Fields, to: &Fields) -> Option<String> {
    from.iter().find_map(|field| {
        let inner = after(path, field.name())?;
        let other = to.get(position_of(to, field)?)?;
        let inner = match struct_fields(field).zip(struct_fields(other)) {
            _ if inner.is_empty() => return Some(other.name().clone()),
            Some((from, to)) => renamed_path(inner, from, to)?,
            None => inner.to_owned(),
        };
        Some(format!("{}.{inner}", other.name()))
    })
}

/// Returns the fields of a struct, also within lists.
fn struct_fields(field: &Field) -> Option<&Fields> {
    match field.data_type() {
        DataType::Struct(fields) => Some(fields),
        DataType::List(element) => struct_fields(element),
        _ => None,
    }
}

fn column_of(field: &Field) -> Column {
    let column_type = match field.data_type() {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int32 => ColumnType::Int32,
        DataType::Int64 => ColumnType::Int64,
        DataType::Float32 => ColumnType::Float32,
        DataType::Float64 => ColumnType::Float64,
        &DataType::Decimal128(precision, scale) => ColumnType::Decimal {
            precision,
            scale: scale.unsigned_abs(),
        },
        DataType::Date32 => ColumnType::Date,
        DataType::Time64(_) => ColumnType::TimeUs,
        DataType::Timestamp(..) => ColumnType::TimestampUs,
        DataType::Utf8 => ColumnType::String,
        DataType::Struct(fields) => {
            ColumnType::Struct(fields.iter().map(|one| column_of(one)).collect())
        }
        DataType::List(element) => ColumnType::List(column_of(element).into()),
        DataType::Map(entries, _)
            if let DataType::Struct(pair) = entries.data_type()
                && let Some(value) = pair.last() =>
        {
            ColumnType::Map(column_of(value).into())
        }
        _ => ColumnType::Binary,
    };
    Column::new(field.name(), column_type)
}
