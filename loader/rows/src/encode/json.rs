//! Writes rows as JSON objects, in the forms that loads and Avro's encoder read. This module is internal to logferry.

use std::fmt::Write;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal128Type, Decimal256Type, Float16Type, Float32Type, Float64Type,
    Time32MillisecondType, Time64MicrosecondType, Time64NanosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use arrow_array::{Array, RecordBatch, downcast_integer_array};
use arrow_schema::{DataType, Field, TimeUnit};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use broker_avro::to_json::quote;

use crate::partitioner::UUID_MARK;

/// Returns a line for each row.
///
/// # Errors
/// A column has a type or a time that has no JSON.
pub fn lines(rows: &RecordBatch) -> Result<String, String> {
    let mut out = String::new();
    for row in 0..rows.num_rows() {
        let columns = rows.schema_ref().fields().iter().zip(rows.columns());
        let mut failed = String::new();
        let written = enclosed("{}", columns, &mut out, |(field, values), out| {
            member(field, values, row, out).or_else(|| {
                failed = format!(
                    "a value of `{}`, of the type {}, has no JSON",
                    field.name(),
                    field.data_type()
                );
                None
            })
        });
        written.ok_or(failed)?;
        out.push('\n');
    }
    Ok(out)
}

pub(crate) fn enclosed<T>(
    brackets: &str,
    items: impl Iterator<Item = T>,
    out: &mut String,
    mut write: impl FnMut(T, &mut String) -> Option<()>,
) -> Option<()> {
    out.push_str(brackets.get(..1)?);
    for (at, item) in items.enumerate() {
        if at > 0 {
            out.push(',');
        }
        write(item, out)?;
    }
    out.write_str(brackets.get(1..)?).ok()
}

fn member(field: &Field, values: &dyn Array, row: usize, out: &mut String) -> Option<()> {
    quote(field.name(), out);
    out.push(':');
    value(field, values, row, out)
}

pub(crate) fn value(field: &Field, values: &dyn Array, row: usize, out: &mut String) -> Option<()> {
    let is_uuid = || field.extension_type_name() == Some(UUID_MARK.1);
    match values.data_type() {
        kind if kind.is_null() || values.is_null(row) => out.push_str("null"),
        DataType::Utf8 => quote(values.as_string::<i32>().value(row), out),
        kind if kind.is_integer() => {
            downcast_integer_array!(values => write!(out, "{}", values.value(row)).ok()?, _ => return None);
        }
        DataType::Boolean => write!(out, "{}", values.as_boolean().value(row)).ok()?,
        DataType::Float16 => float(
            &format!("{:?}", values.as_primitive::<Float16Type>().value(row)),
            out,
        ),
        DataType::Float32 => float(
            &format!("{:?}", values.as_primitive::<Float32Type>().value(row)),
            out,
        ),
        DataType::Float64 => float(
            &format!("{:?}", values.as_primitive::<Float64Type>().value(row)),
            out,
        ),
        DataType::Decimal128(..) => {
            out.push_str(&values.as_primitive::<Decimal128Type>().value_as_string(row));
        }
        DataType::Decimal256(..) => {
            out.push_str(&values.as_primitive::<Decimal256Type>().value_as_string(row));
        }
        DataType::Binary => quote(&STANDARD.encode(values.as_binary::<i32>().value(row)), out),
        DataType::FixedSizeBinary(16) if is_uuid() => quote(
            &uuid::Uuid::from_slice(values.as_fixed_size_binary().value(row))
                .ok()?
                .to_string(),
            out,
        ),
        DataType::FixedSizeBinary(_) => quote(
            &STANDARD.encode(values.as_fixed_size_binary().value(row)),
            out,
        ),
        DataType::Struct(fields) => enclosed(
            "{}",
            fields.iter().zip(values.as_struct().columns()),
            out,
            |(field, values), out| member(field, values, row, out),
        )?,
        DataType::List(element) => {
            let items = values.as_list::<i32>().value(row);
            enclosed("[]", 0..items.len(), out, |item, out| {
                value(element, &items, item, out)
            })?;
        }
        DataType::Map(..) => {
            let (entries, (of_key, of_value)) =
                (values.as_map().value(row), values.as_map().entries_fields());
            enclosed("{}", 0..entries.len(), out, |entry, out| {
                let mut key = String::new();
                value(of_key, entries.column(0), entry, &mut key)?;
                if key.starts_with('"') {
                    out.push_str(&key);
                } else {
                    quote(&key, out);
                }
                out.push(':');
                value(of_value, entries.column(1), entry, out)
            })?;
        }
        _ => quote(&time(values, row)?, out),
    }
    Some(())
}

/// JSON has no number for three values, so they get the names that Java gives them.
fn float(text: &str, out: &mut String) {
    out.push_str(match text {
        "NaN" => "\"NaN\"",
        "inf" => "\"Infinity\"",
        "-inf" => "\"-Infinity\"",
        number => number,
    });
}

/// Returns ISO 8601 text.
fn time(values: &dyn Array, row: usize) -> Option<String> {
    Some(match values.data_type() {
        DataType::Date32 => values
            .as_primitive::<Date32Type>()
            .value_as_date(row)?
            .to_string(),
        DataType::Time32(_) => values
            .as_primitive_opt::<Time32MillisecondType>()?
            .value_as_time(row)?
            .to_string(),
        DataType::Time64(TimeUnit::Microsecond) => values
            .as_primitive::<Time64MicrosecondType>()
            .value_as_time(row)?
            .to_string(),
        DataType::Time64(_) => values
            .as_primitive_opt::<Time64NanosecondType>()?
            .value_as_time(row)?
            .to_string(),
        DataType::Timestamp(unit, zone) => {
            let time = match unit {
                TimeUnit::Millisecond => values
                    .as_primitive::<TimestampMillisecondType>()
                    .value_as_datetime(row),
                TimeUnit::Microsecond => values
                    .as_primitive::<TimestampMicrosecondType>()
                    .value_as_datetime(row),
                _ => values
                    .as_primitive_opt::<TimestampNanosecondType>()?
                    .value_as_datetime(row),
            }?;
            format!(
                "{}T{}{}",
                time.date(),
                time.time(),
                if zone.is_some() { "Z" } else { "" }
            )
        }
        _ => return None,
    })
}
