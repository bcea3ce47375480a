//! The Parquet types that Hive 3 reads: timestamps as `INT96`, and all decimals as byte arrays.
//!
//! The library cannot write Arrow values as `INT96`. Parquet stores `INT96` like a fixed array of twelve bytes,
//! so this module encodes a timestamp as such an array, and then relabels its column chunk.

use std::sync::Arc;

use arrow_array::builder::FixedSizeBinaryBuilder;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    ArrowTimestampType, TimestampMicrosecondType, TimestampMillisecondType,
    TimestampNanosecondType, TimestampSecondType,
};
use arrow_array::{Array as _, ArrayRef, ListArray, StructArray};
use arrow_schema::{ArrowError, DataType, Field, TimeUnit};
use parquet::basic::{ConvertedType, LogicalType, Type as PhysicalType};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::schema::types::{ColumnDescPtr, Type, TypePtr};

use super::leaves::map_value;
use crate::decode::builder::map_array;

const INT96_BYTES: i32 = 12;
/// The Julian day number of 1 January 1970.
const EPOCH_DAY: i64 = 2_440_588;
const DAY_SECONDS: i64 = 86_400;
const SECOND_NANOS: i64 = 1_000_000_000;

/// Returns a Parquet schema with Hive 3's types in place of the standard ones.
pub(super) fn file_type(standard: &TypePtr) -> Result<TypePtr, ParquetError> {
    let info = standard.get_basic_info();
    let primitive = |physical| {
        Type::primitive_type_builder(info.name(), physical).with_repetition(info.repetition())
    };
    Ok(Arc::new(match &**standard {
        Type::GroupType { fields, .. } => Type::GroupType {
            basic_info: info.clone(),
            fields: fields.iter().map(file_type).collect::<Result<_, _>>()?,
        },
        _ if matches!(info.logical_type_ref(), Some(LogicalType::Timestamp { .. })) => {
            primitive(PhysicalType::INT96).build()?
        }
        &Type::PrimitiveType {
            precision, scale, ..
        } if info.converted_type() == ConvertedType::DECIMAL => {
            // The fewest bytes that hold the digits and a sign, which is what the library writes.
            let bits = 10_u128.saturating_pow(u32::try_from(precision)?).ilog2() + 2;
            primitive(PhysicalType::FIXED_LEN_BYTE_ARRAY)
                .with_length(i32::try_from(bits.div_ceil(8))?)
                .with_logical_type(info.logical_type_ref().cloned())
                .with_precision(precision)
                .with_scale(scale)
                .build()?
        }
        Type::PrimitiveType { .. } => return Ok(Arc::clone(standard)),
    }))
}

/// Returns a leaf's field with twelve bytes in place of its timestamp.
pub(super) fn int96_field(field: &Field) -> Field {
    let inner = |field: &Arc<Field>| Arc::new(int96_field(field));
    field.clone().with_data_type(match field.data_type() {
        DataType::Timestamp(..) => DataType::FixedSizeBinary(INT96_BYTES),
        DataType::List(element) => DataType::List(inner(element)),
        DataType::Map(entries, sorted) => DataType::Map(inner(entries), *sorted),
        DataType::Struct(fields) => DataType::Struct(fields.iter().map(inner).collect()),
        other => other.clone(),
    })
}

/// Converts a leaf's values to `field`, which [`int96_field`] returned.
pub(super) fn int96_values(values: &ArrayRef, field: &Field) -> Result<ArrayRef, ArrowError> {
    let nulls = values.nulls().cloned();
    if let (Some(value), Some(map)) = (map_value(field), values.as_map_opt()) {
        let columns = vec![Arc::clone(map.keys()), int96_values(map.values(), value)?];
        return map_array(Field::clone(value), columns, map.offsets().clone(), nulls);
    }
    match (values.data_type(), field.data_type()) {
        (DataType::Timestamp(unit, _), _) => match unit {
            TimeUnit::Second => timestamps::<TimestampSecondType>(values, 1),
            TimeUnit::Millisecond => timestamps::<TimestampMillisecondType>(values, 1_000),
            TimeUnit::Microsecond => timestamps::<TimestampMicrosecondType>(values, 1_000_000),
            TimeUnit::Nanosecond => timestamps::<TimestampNanosecondType>(values, SECOND_NANOS),
        },
        (DataType::List(_), DataType::List(element)) => {
            let list = values.as_list::<i32>();
            let elements = int96_values(list.values(), element)?;
            let offsets = list.offsets().clone();
            let list = ListArray::try_new(Arc::clone(element), offsets, elements, nulls)?;
            Ok(Arc::new(list))
        }
        (DataType::Struct(_), DataType::Struct(fields)) => {
            let columns = values.as_struct().columns().iter().zip(fields);
            let columns = columns.map(|(column, field)| int96_values(column, field));
            let columns = columns.collect::<Result<_, _>>()?;
            Ok(Arc::new(StructArray::try_new(
                fields.clone(),
                columns,
                nulls,
            )?))
        }
        _ => Ok(Arc::clone(values)),
    }
}

/// Spells each timestamp as its nanoseconds since midnight, then its Julian day. Days beyond 32 bits, which are
/// millions of years away, become the first or the last day.
fn timestamps<T: ArrowTimestampType>(
    values: &ArrayRef,
    per_second: i64,
) -> Result<ArrayRef, ArrowError> {
    let per_day = per_second * DAY_SECONDS;
    let mut encoded = FixedSizeBinaryBuilder::with_capacity(values.len(), INT96_BYTES);
    for value in values.as_primitive::<T>() {
        let Some(value) = value else {
            encoded.append_null();
            continue;
        };
        let nanos = value.rem_euclid(per_day) * (SECOND_NANOS / per_second);
        let day = (value.div_euclid(per_day) + EPOCH_DAY).clamp(i32::MIN.into(), i32::MAX.into());
        let both = (i128::from(day) << 64 | i128::from(nanos)).to_le_bytes();
        encoded.append_value(both.split_at(12).0)?;
    }
    Ok(Arc::new(encoded.finish()))
}

/// Declares a chunk of byte arrays as the `INT96` column. It loses its statistics, because `INT96` has no order.
pub(super) fn relabel(
    chunk: &mut ColumnCloseResult,
    column: ColumnDescPtr,
) -> Result<(), ParquetError> {
    let bytes = &chunk.metadata;
    chunk.metadata = ColumnChunkMetaData::builder(column)
        .set_compression_codec(bytes.compression_codec())
        .set_encodings_mask(*bytes.encodings_mask())
        .set_total_compressed_size(bytes.compressed_size())
        .set_total_uncompressed_size(bytes.uncompressed_size())
        .set_num_values(bytes.num_values())
        .set_data_page_offset(bytes.data_page_offset())
        .set_dictionary_page_offset(bytes.dictionary_page_offset())
        .build()?;
    chunk.column_index = None;
    Ok(())
}
