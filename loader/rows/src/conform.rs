//! Gives rows another version of their columns: other names, ids and units, wider types, more or fewer fields.
//!
//! This module is internal to logferry.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    Decimal128Type, Float32Type, Float64Type, Int8Type, Int16Type, Int32Type, Int64Type,
    TimestampMillisecondType, UInt8Type, UInt16Type, UInt32Type,
};
use arrow_array::{
    Array, ArrayRef, FixedSizeBinaryArray, Int64Array, ListArray, MapArray, RecordBatch,
    RecordBatchOptions, StringArray, StructArray, make_array, new_null_array,
};
use arrow_schema::{ArrowError, DataType, Field, Fields, SchemaRef, TimeUnit};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use uuid::Uuid;

/// The way in which a wanted field is found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Matching {
    /// By its place.
    Position,
    /// By [`position_of`].
    Identity,
}

/// Returns a field's id in a table.
#[must_use]
pub fn field_id(field: &Field) -> Option<i32> {
    field
        .metadata()
        .get(PARQUET_FIELD_ID_META_KEY)?
        .parse()
        .ok()
}

/// Finds a field by its id if both sides have ids, and else by its name in any case.
#[must_use]
pub fn position_of(fields: &Fields, wanted: &Field) -> Option<usize> {
    if let Some(id) = field_id(wanted).filter(|_| {
        fields
            .first()
            .is_some_and(|first| field_id(first).is_some())
    }) {
        return fields.iter().position(|field| field_id(field) == Some(id));
    }
    position_by_name(fields, wanted.name())
}

/// Finds a field by its exact name, and else by its name in any case.
#[must_use]
pub fn position_by_name(fields: &Fields, name: &str) -> Option<usize> {
    let exact = fields.iter().position(|field| field.name() == name);
    exact.or_else(|| {
        let name = name.to_lowercase();
        fields
            .iter()
            .position(|field| field.name().to_lowercase() == name)
    })
}

/// Returns `rows` with exactly the columns of `wanted`. A field that they lack is null.
///
/// # Errors
/// A value or a type does not fit.
pub fn conform(
    rows: &RecordBatch,
    wanted: &SchemaRef,
    matching: Matching,
) -> Result<RecordBatch, ArrowError> {
    let stored = (rows.schema_ref().fields(), rows.columns());
    let columns = children(stored, wanted.fields(), rows.num_rows(), matching)?;
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(wanted), columns, &options)
}

fn children(
    (fields, columns): (&Fields, &[ArrayRef]),
    wanted: &Fields,
    rows: usize,
    matching: Matching,
) -> Result<Vec<ArrayRef>, ArrowError> {
    let child = |(at, field): (usize, &Arc<Field>)| {
        let is_in_place =
            |own: &Arc<Field>| own.name() == field.name() && own.metadata() == field.metadata();
        let position =
            match matching == Matching::Position || fields.get(at).is_some_and(is_in_place) {
                true => Some(at),
                false => position_of(fields, field),
            };
        match position.and_then(|at| columns.get(at)) {
            Some(values) => conform_array(values, field.data_type(), matching),
            None => Ok(new_null_array(field.data_type(), rows)),
        }
    };
    wanted.iter().enumerate().map(child).collect()
}

pub(crate) fn conform_array(
    values: &ArrayRef,
    wanted: &DataType,
    matching: Matching,
) -> Result<ArrayRef, ArrowError> {
    let nulls = values.nulls().cloned();
    Ok(match (values.data_type(), wanted) {
        (stored, wanted) if stored == wanted => Arc::clone(values),
        (DataType::Struct(stored), DataType::Struct(fields)) => {
            let columns = children(
                (stored, values.as_struct().columns()),
                fields,
                values.len(),
                matching,
            )?;
            Arc::new(StructArray::try_new(fields.clone(), columns, nulls)?)
        }
        (DataType::List(_), DataType::List(element)) => {
            let list = values.as_list::<i32>();
            let elements = conform_array(list.values(), element.data_type(), matching)?;
            Arc::new(ListArray::try_new(
                Arc::clone(element),
                list.offsets().clone(),
                elements,
                nulls,
            )?)
        }
        (DataType::Map(..), DataType::Map(entry, is_sorted))
            if let DataType::Struct(pair) = entry.data_type() =>
        {
            let map = values.as_map();
            let sides = map.entries().columns().iter().zip(pair);
            let sides = sides.map(|(side, field)| conform_array(side, field.data_type(), matching));
            let entries =
                StructArray::try_new(pair.clone(), sides.collect::<Result<_, _>>()?, None)?;
            Arc::new(MapArray::try_new(
                Arc::clone(entry),
                map.offsets().clone(),
                entries,
                nulls,
                *is_sorted,
            )?)
        }
        (DataType::Utf8, DataType::FixedSizeBinary(16)) => {
            let ids: Result<Vec<_>, _> = values
                .as_string::<i32>()
                .iter()
                .map(|text| text.map(Uuid::try_parse).transpose())
                .collect();
            let ids = ids.map_err(|error| ArrowError::CastError(error.to_string()))?;
            Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(
                ids.into_iter(),
                16,
            )?)
        }
        (DataType::FixedSizeBinary(16), DataType::Utf8) => Arc::new(StringArray::from_iter(
            values
                .as_fixed_size_binary()
                .iter()
                .map(|bytes| Some(Uuid::from_slice(bytes?).ok()?.to_string())),
        )),
        _ => converted(values, wanted)?,
    })
}

/// The same bytes as another type.
pub(crate) fn retyped(values: &dyn Array, wanted: &DataType) -> Result<ArrayRef, ArrowError> {
    Ok(make_array(
        values
            .to_data()
            .into_builder()
            .data_type(wanted.clone())
            .build()?,
    ))
}

const fn per_second(unit: TimeUnit) -> i64 {
    match unit {
        TimeUnit::Second => 1,
        TimeUnit::Millisecond => 1_000,
        TimeUnit::Microsecond => 1_000_000,
        TimeUnit::Nanosecond => 1_000_000_000,
    }
}

#[expect(
    clippy::cast_possible_truncation,
    reason = "a column that was widened has held only floats"
)]
fn converted(values: &ArrayRef, wanted: &DataType) -> Result<ArrayRef, ArrowError> {
    use DataType::{
        Binary, Decimal128, Float32, Float64, Int8, Int16, Int32, Int64, Null, Time32, Time64,
        Timestamp, UInt8, UInt16, UInt32, Utf8,
    };
    let misfit = || {
        ArrowError::CastError(format!(
            "a value of type {} does not fit into {wanted}",
            values.data_type()
        ))
    };
    let longs = || -> Result<Int64Array, ArrowError> {
        Ok(match values.data_type() {
            Int32 | Time32(_) => retyped(values, &Int32)?
                .as_primitive::<Int32Type>()
                .unary(i64::from),
            Int8 => values.as_primitive::<Int8Type>().unary(i64::from),
            Int16 => values.as_primitive::<Int16Type>().unary(i64::from),
            UInt8 => values.as_primitive::<UInt8Type>().unary(i64::from),
            UInt16 => values.as_primitive::<UInt16Type>().unary(i64::from),
            UInt32 => values.as_primitive::<UInt32Type>().unary(i64::from),
            _ => retyped(values, &Int64)?.as_primitive().clone(),
        })
    };
    let integers: Int64Array = match (values.data_type(), wanted) {
        (Float32, Float64) => {
            return Ok(Arc::new(
                values
                    .as_primitive::<Float32Type>()
                    .unary::<_, Float64Type>(f64::from),
            ));
        }
        (Float64, Float32) => {
            return Ok(Arc::new(
                values
                    .as_primitive::<Float64Type>()
                    .unary::<_, Float32Type>(|wide| wide as f32),
            ));
        }
        (Int32, Float64) => {
            return Ok(Arc::new(
                values
                    .as_primitive::<Int32Type>()
                    .unary::<_, Float64Type>(f64::from),
            ));
        }
        (Decimal128(_, scale), Decimal128(_, same)) if scale == same => {
            return retyped(values, wanted);
        }
        (Int32 | Int64, Decimal128(_, scale)) => {
            let one = 10_i128.saturating_pow(scale.unsigned_abs().into());
            let scaled = longs()?.try_unary::<_, Decimal128Type, _>(|whole| {
                i128::from(whole).checked_mul(one).ok_or_else(misfit)
            })?;
            return retyped(&scaled, wanted);
        }
        // Impala and older versions of Hive do not mark text as such.
        (Binary, Utf8) => return retyped(values, wanted),
        (Null, _) => return Ok(new_null_array(wanted, values.len())),
        (stored, Int32 | Int64) if stored.is_integer() => longs()?,
        (Timestamp(from, _), Timestamp(to, _))
        | (Time32(from) | Time64(from), Time32(to) | Time64(to)) => {
            match (
                per_second(*to) / per_second(*from),
                per_second(*from) / per_second(*to),
            ) {
                (0, divisor) => longs()?.unary(|ticks| ticks.div_euclid(divisor)),
                (factor, _) => longs()?.try_unary::<_, Int64Type, _>(|ticks| {
                    ticks.checked_mul(factor).ok_or_else(misfit)
                })?,
            }
        }
        _ => return Err(misfit()),
    };
    match wanted {
        Int32 | Time32(_) => retyped(
            &integers.try_unary::<_, Int32Type, _>(|wide| wide.try_into().map_err(|_| misfit()))?,
            wanted,
        ),
        _ => retyped(&integers, wanted),
    }
}

/// Returns the rows with a time in milliseconds, at any depth, that overflows in microseconds.
pub(crate) fn rows_beyond_micros(values: &ArrayRef) -> Vec<usize> {
    let owners = |offsets: &[i32], inner: &ArrayRef| {
        let owner = |item| {
            offsets
                .partition_point(|start| start.unsigned_abs() as usize <= item)
                .checked_sub(1)
        };
        rows_beyond_micros(inner)
            .into_iter()
            .filter_map(owner)
            .collect()
    };
    match values.data_type() {
        DataType::Timestamp(TimeUnit::Millisecond, _) => {
            let times = values
                .as_primitive::<TimestampMillisecondType>()
                .values()
                .iter()
                .enumerate();
            let beyond =
                times.filter(|(row, ms)| ms.checked_mul(1_000).is_none() && values.is_valid(*row));
            beyond.map(|(row, _)| row).collect()
        }
        DataType::Struct(_) => values
            .as_struct()
            .columns()
            .iter()
            .flat_map(rows_beyond_micros)
            .collect(),
        DataType::List(_) => owners(
            values.as_list::<i32>().value_offsets(),
            values.as_list::<i32>().values(),
        ),
        DataType::Map(..) => owners(values.as_map().value_offsets(), values.as_map().values()),
        _ => Vec::new(),
    }
}
