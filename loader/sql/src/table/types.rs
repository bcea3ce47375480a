//! The types of columns as statements see them, and their widening by values that do not fit.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef};
use loader_rows::columns::{Column, ColumnType, TableSchema};
use loader_rows::decode::json::{elements, members};

use crate::json::JSON;
use crate::statement::Selection;

/// An object with more fields, or at a greater depth, is JSON text.
const MAX_FIELDS: usize = 1_000;
const MAX_DEPTH: usize = 16;

/// Returns the columns of a run, with JSON text marked as such, and with instants in `zone`.
pub(super) fn of_run(schema: &TableSchema, zone: &str) -> SchemaRef {
    Arc::new(Schema::new(marked_fields(
        schema.to_arrow().fields(),
        &schema.columns,
        zone,
    )))
}

fn marked_fields(fields: &Fields, columns: &[Column], zone: &str) -> Fields {
    let column = |field: &Field| columns.iter().find(|column| column.name == *field.name());
    fields
        .iter()
        .map(|field| marked(field, column(field), zone))
        .collect()
}

pub(super) fn marked(field: &Field, column: Option<&Column>, zone: &str) -> Field {
    field.clone().with_data_type(
        match (field.data_type(), column.map(|column| &column.column_type)) {
            (_, Some(ColumnType::Json)) => JSON,
            (DataType::Timestamp(unit, Some(_)), _) => {
                DataType::Timestamp(*unit, Some(zone.into()))
            }
            (DataType::List(element), Some(ColumnType::List(own))) => {
                DataType::List(Arc::new(marked(element, Some(own), zone)))
            }
            (DataType::Struct(fields), Some(ColumnType::Struct(own))) => {
                DataType::Struct(marked_fields(fields, own, zone))
            }
            (other, _) => other.clone(),
        },
    )
}

/// Returns the type that also holds the selected parts of a JSON value; `None` if that is `known` itself. A type that inference
/// never gives, such as a time, stays.
pub(super) fn widened(
    known: &DataType,
    json: &str,
    selection: Selection<'_>,
    depth: usize,
) -> Option<DataType> {
    use DataType as T;
    let own = match (json.bytes().next()?, known) {
        (b'n', _) | (_, &JSON) => return None,
        (b'{' | b'[', T::Null) if depth > MAX_DEPTH => JSON,
        (b'{', T::Struct(fields)) => return widened_struct(fields, json, selection, depth),
        (b'[', T::List(element)) => {
            let mut wider = None;
            for item in elements(json)? {
                wider = widened(
                    wider.as_ref().unwrap_or_else(|| element.data_type()),
                    item,
                    selection,
                    depth + 1,
                )
                .or(wider);
            }
            return wider.map(list_of);
        }
        (b'{', _) => T::Struct(Fields::empty()),
        (b'[', _) => list_of(T::Null),
        (b'"', _) => T::Utf8,
        (b't' | b'f', _) => T::Boolean,
        (_, T::Int32) if json.parse::<i32>().is_ok() => return None,
        _ if json.parse::<i64>().is_ok() => T::Int64,
        _ if json.contains(['.', 'e', 'E']) && json.parse().is_ok_and(f64::is_finite) => T::Float64,
        _ => JSON,
    };
    match (known, own) {
        (T::Null, own) => widened(&own, json, selection, depth).or(Some(own)),
        (known, own) if *known == own => None,
        (T::Float64, T::Int64) => None,
        (T::Int32 | T::Int64, own @ (T::Int64 | T::Float64)) => Some(own),
        (
            T::Boolean | T::Int32 | T::Int64 | T::Float64 | T::Utf8 | T::List(_) | T::Struct(_),
            _,
        ) => Some(JSON),
        _ => None,
    }
}

fn widened_struct(
    fields: &Fields,
    json: &str,
    selection: Selection<'_>,
    depth: usize,
) -> Option<DataType> {
    let mut wider: Option<Fields> = None;
    for (key, value) in members(json.as_bytes())? {
        let Some(inner) = selection.below(&key) else {
            continue;
        };
        let fields = wider.as_ref().unwrap_or(fields);
        let changed = match fields.find(&key) {
            Some((_, field)) => widened(field.data_type(), value, inner, depth + 1),
            None if fields.len() >= MAX_FIELDS => return Some(JSON),
            None => widened(&DataType::Null, value, inner, depth + 1)
                .or_else(|| selection.names(&key).then_some(DataType::Null)),
        };
        if let Some(changed) = changed {
            wider = Some(with_field(fields, &key, changed));
        }
    }
    wider.map(DataType::Struct)
}

/// Replaces the field with this name, or appends one.
pub(super) fn with_field(fields: &Fields, name: &str, data_type: DataType) -> Fields {
    let (mut all, field) = (fields.to_vec(), Arc::new(Field::new(name, data_type, true)));
    match all.iter_mut().find(|known| known.name() == name) {
        Some(known) => *known = field,
        None => all.push(field),
    }
    all.into()
}

fn list_of(element: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("element", element, true)))
}

/// Makes JSON text of the parts whose values have shown no type.
pub(super) fn settled(learnt: &DataType) -> DataType {
    match learnt {
        DataType::List(element) => list_of(settled(element.data_type())),
        DataType::Struct(fields) if !fields.is_empty() => DataType::Struct(
            fields
                .iter()
                .map(|field| Field::new(field.name(), settled(field.data_type()), true))
                .collect(),
        ),
        DataType::Null | DataType::Struct(_) => JSON,
        other => other.clone(),
    }
}
