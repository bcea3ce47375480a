//! Gives rows of different runs the same columns.
//!
//! Names are compared without case, as a load compares them when columns change.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, ListArray, MapArray, RecordBatch, RecordBatchOptions,
    StructArray, new_null_array,
};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, Fields, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use loader_rows::conform::position_by_name;

use super::keys::DirectoryKeys;

/// Returns every column of `schemas`, which are newest first, in its newest type; then the keys.
pub(super) fn union(schemas: impl Iterator<Item = SchemaRef>, keys: &DirectoryKeys) -> SchemaRef {
    let (mut fields, mut names) = (Vec::new(), HashSet::new());
    for schema in schemas {
        let new = schema.fields().iter();
        let new = new.filter(|field| names.insert(field.name().to_lowercase()));
        fields.extend(new.map(|field| Field::clone(field).with_nullable(true)));
    }
    fields.extend(keys.fields.iter().cloned());
    Arc::new(Schema::new(fields))
}

/// Returns `rows` with exactly the columns of `wanted`. `key` supplies the directory keys; other missing columns are
/// null.
pub(super) fn conform(
    rows: &RecordBatch,
    wanted: &SchemaRef,
    keys: &DirectoryKeys,
    key: impl Fn(&Field) -> Result<ArrayRef, ArrowError>,
) -> Result<RecordBatch, ArrowError> {
    let (stored, count) = (rows.schema_ref().fields(), rows.num_rows());
    let column = |field: &Arc<Field>| match keys.contains(field.name()) {
        true => key(field),
        false => child(stored, rows.columns(), field, count),
    };
    let columns = wanted
        .fields()
        .iter()
        .map(column)
        .collect::<Result<_, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(count));
    RecordBatch::try_new_with_options(Arc::clone(wanted), columns, &options)
}

fn child(
    fields: &Fields,
    columns: &[ArrayRef],
    wanted: &Field,
    rows: usize,
) -> Result<ArrayRef, ArrowError> {
    match position_by_name(fields, wanted.name()).and_then(|at| columns.get(at)) {
        Some(values) => widen(values, wanted.data_type()),
        None => Ok(new_null_array(wanted.data_type(), rows)),
    }
}

/// Converts values to a later type of their column. Arrow's own cast matches the fields of changed structs by position.
fn widen(values: &ArrayRef, wanted: &DataType) -> Result<ArrayRef, ArrowError> {
    let nulls = values.nulls().cloned();
    Ok(match (values.data_type(), wanted) {
        (stored, wanted) if stored == wanted => Arc::clone(values),
        (DataType::Struct(stored), DataType::Struct(fields)) => {
            let columns = values.as_struct().columns();
            let columns = fields
                .iter()
                .map(|field| child(stored, columns, field, values.len()));
            let columns = columns.collect::<Result<_, _>>()?;
            Arc::new(StructArray::try_new(fields.clone(), columns, nulls)?)
        }
        (DataType::List(_), DataType::List(element)) => {
            let list = values.as_list::<i32>();
            let elements = widen(list.values(), element.data_type())?;
            Arc::new(ListArray::try_new(
                Arc::clone(element),
                list.offsets().clone(),
                elements,
                nulls,
            )?)
        }
        (DataType::Map(..), DataType::Map(entry, is_sorted)) => {
            let map = values.as_map();
            let entries: ArrayRef = Arc::new(map.entries().clone());
            let entries = widen(&entries, entry.data_type())?.as_struct().clone();
            Arc::new(MapArray::try_new(
                Arc::clone(entry),
                map.offsets().clone(),
                entries,
                nulls,
                *is_sorted,
            )?)
        }
        _ => {
            let exact = CastOptions {
                safe: false,
                ..CastOptions::default()
            };
            cast_with_options(values, wanted, &exact)?
        }
    })
}
