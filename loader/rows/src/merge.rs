//! Joins the values of columns with the rest column into the JSON of their record. This module is internal to logferry.

use std::collections::HashMap;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef};
use arrow_schema::{DataType, Field};
use broker_avro::to_json::quote;

use crate::columns::ColumnType;
use crate::conform::retyped;
use crate::decode::json::{elements, members};
use crate::encode::json::{enclosed, value};

/// Returns one value with the members and the elements of both. Where they differ the rest wins, because it is exact.
#[must_use]
pub fn merged_json(stored: Option<&str>, rest: Option<&str>) -> Option<String> {
    let mut merged = String::new();
    merge(
        stored.unwrap_or("null"),
        rest.unwrap_or("null"),
        &mut merged,
    );
    (merged != "null").then_some(merged)
}

/// Appends the [`merged_json`].
pub(crate) fn merge(stored: &str, rest: &str, out: &mut String) {
    if rest == "null" {
        out.push_str(stored);
    } else if let Some(others) = members(rest.as_bytes())
        && let Some(own) = members(stored.as_bytes())
    {
        let mut own_by_key: HashMap<_, _, foldhash::fast::RandomState> = own
            .iter()
            .map(|(key, json)| (key, (*json, "null")))
            .collect();
        let mut added = Vec::new();
        for (key, json) in &others {
            match own_by_key.get_mut(key) {
                Some((_, rest)) => *rest = json,
                None => added.push((key, ("null", *json))),
            }
        }
        let all = own
            .iter()
            .filter_map(|(key, _)| own_by_key.remove_entry(key))
            .chain(added);
        enclosed("{}", all, out, |(key, (stored, rest)), out| {
            quote(key, out);
            out.push(':');
            merge(stored, rest, out);
            Some(())
        });
    } else if let Some(others) = elements(rest)
        && let Some(own) = elements(stored)
    {
        enclosed(
            "[]",
            own.into_iter().enumerate(),
            out,
            |(index, stored), out| {
                merge(stored, others.get(index).unwrap_or(&"null"), out);
                Some(())
            },
        );
    } else {
        out.push_str(rest);
    }
}

/// Returns a member of an object.
#[must_use]
pub fn member(key: &str, json: &str) -> String {
    format!("{}:{json}", serde_json::Value::from(key))
}

/// Appends a stored value as its record had it: JSON verbatim, and structs without their null fields.
pub(crate) fn write_stored(
    column_type: &ColumnType,
    field: &Field,
    values: &ArrayRef,
    row: usize,
    out: &mut String,
) -> Option<()> {
    let items = |offsets: &[i32]| {
        Some(
            usize::try_from(*offsets.get(row)?).ok()?
                ..usize::try_from(*offsets.get(row + 1)?).ok()?,
        )
    };
    match (column_type, field.data_type()) {
        _ if values.is_null(row) => out.push_str("null"),
        (ColumnType::Json, _) => out.push_str(values.as_string_opt::<i32>()?.value(row)),
        (ColumnType::Struct(columns) | ColumnType::Union(columns), DataType::Struct(fields)) => {
            let inner = columns
                .iter()
                .zip(fields)
                .zip(values.as_struct_opt()?.columns());
            enclosed(
                "{}",
                inner.filter(|(_, values)| values.is_valid(row)),
                out,
                |((column, field), values), out| {
                    quote(&column.name, out);
                    out.push(':');
                    write_stored(&column.column_type, field, values, row, out)
                },
            )?;
        }
        (ColumnType::List(element), DataType::List(field)) => {
            let list = values.as_list_opt::<i32>()?;
            enclosed("[]", items(list.value_offsets())?, out, |item, out| {
                write_stored(&element.column_type, field, list.values(), item, out)
            })?;
        }
        (ColumnType::Map(entry), _) => {
            let map = values.as_map_opt()?;
            enclosed("{}", items(map.value_offsets())?, out, |item, out| {
                quote(map.keys().as_string_opt::<i32>()?.value(item), out);
                out.push(':');
                write_stored(
                    &entry.column_type,
                    map.entries_fields().1,
                    map.values(),
                    item,
                    out,
                )
            })?;
        }
        // A time beyond the calendar came as a number.
        (_, data_type) => value(field, values, row, out).or_else(|| {
            let number = if data_type.primitive_width() == Some(4) {
                DataType::Int32
            } else {
                DataType::Int64
            };
            value(field, &retyped(values, &number).ok()?, row, out)
        })?,
    }
    Some(())
}
