//! Deterministic Avro container files: the same rows give the same bytes.
//!
//! A block ends with the row that fills it, and at the end of a row group.

use std::collections::HashSet;
use std::io::Write;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    Date32Type, Decimal128Type, Float32Type, Float64Type, Int32Type, Int64Type,
    Time32MillisecondType, Time64MicrosecondType, TimestampMicrosecondType,
    TimestampMillisecondType, TimestampNanosecondType,
};
use arrow_array::{Array, ArrowPrimitiveType, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use broker_avro::binary::{put_bytes, put_items, put_long};
pub use broker_avro::container::Codec;
use broker_avro::container::{self, Marker};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::EncodeError;
use super::leaves::map_value;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::AvroOptions;

/// The size of a block before compression.
const BLOCK_BYTES: usize = 256 << 10;

/// Without these keys, Hive 4 takes dates and timestamps before 1582 for Julian ones, and Spark 3 refuses them.
const CALENDAR_KEYS: [[&str; 2]; 3] = [
    super::SPARK_CALENDAR,
    ["writer.proleptic", "true"],
    ["writer.zone.conversion.legacy", "false"],
];

/// Options of Avro files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct AvroSettings {
    /// Default `deflate`.
    pub compression: Codec,
}

/// Writes one container file.
#[derive(Debug)]
pub struct AvroEncoder {
    /// Empty once it is written.
    header: Vec<u8>,
    codec: Codec,
    marker: Marker,
    block: Vec<u8>,
    rows_in_block: usize,
    rows: u64,
}

impl AvroEncoder {
    /// Creates an encoder for rows with this schema. Readers that split a file search for `marker`, so it must be
    /// a value that producers cannot predict.
    #[must_use]
    pub fn with_settings(schema: &Schema, options: AvroSettings, marker: Marker) -> Self {
        let text = record_type(schema.fields(), &mut 0).to_string();
        Self {
            header: container::header_with_metadata(
                &text,
                options.compression,
                &marker,
                &CALENDAR_KEYS,
            ),
            codec: options.compression,
            marker,
            block: Vec::new(),
            rows_in_block: 0,
            rows: 0,
        }
    }

    /// Encodes rows, and writes the blocks that they fill.
    ///
    /// # Errors
    /// `output` failed, or a column has a type that no schema produces.
    pub fn write(&mut self, rows: &RecordBatch, output: &mut dyn Write) -> Result<(), EncodeError> {
        for row in 0..rows.num_rows() {
            for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
                put_field(field, column, row, &mut self.block)?;
            }
            self.rows_in_block += 1;
            if self.block.len() >= BLOCK_BYTES {
                self.flush(output)?;
            }
        }
        self.rows += rows.num_rows() as u64;
        Ok(())
    }

    /// Writes everything that is pending, which completes a row group or the file.
    ///
    /// # Errors
    /// `output` failed.
    pub fn flush(&mut self, output: &mut dyn Write) -> Result<(), EncodeError> {
        let mut flush = || {
            output.write_all(&std::mem::take(&mut self.header))?;
            let datums = std::mem::take(&mut self.block);
            match std::mem::take(&mut self.rows_in_block) {
                0 => Ok(()),
                count => {
                    output.write_all(&container::block(&datums, count, self.codec, &self.marker)?)
                }
            }
        };
        Ok(flush().map_err(ArrowError::from)?)
    }

    /// The rows so far.
    #[must_use]
    pub const fn rows(&self) -> u64 {
        self.rows
    }
}

/// Returns the names of fields in an Avro file. A character that Avro forbids becomes `_x` and its code point, and a
/// name that an earlier field has by then gets underscores.
#[must_use]
pub fn field_names(fields: &Fields) -> Vec<String> {
    let spell = |(at, c): (usize, char)| match c {
        '0'..='9' if at == 0 => format!("_{c}"),
        '0'..='9' | 'a'..='z' | 'A'..='Z' | '_' => c.to_string(),
        _ => format!("_x{:X}", u32::from(c)),
    };
    let mut taken = HashSet::new();
    let unique = |field: &FieldRef| {
        let mut name: String = field.name().char_indices().map(spell).collect();
        while !taken.insert(name.clone()) {
            name.push('_');
        }
        name
    };
    fields.iter().map(unique).collect()
}

/// `records` counts the record types so far, which need distinct names.
fn record_type(fields: &Fields, records: &mut usize) -> Value {
    let name = if *records == 0 {
        "row".to_owned()
    } else {
        format!("struct_{records}")
    };
    *records += 1;
    let describe = |(field, name): (&FieldRef, String)| {
        let of_field = field_type(field, records);
        if field.is_nullable() {
            json!({ "name": name, "type": of_field, "default": null })
        } else {
            json!({ "name": name, "type": of_field })
        }
    };
    let fields: Value = fields
        .iter()
        .zip(field_names(fields))
        .map(describe)
        .collect();
    json!({ "type": "record", "name": name, "fields": fields })
}

fn field_type(field: &Field, records: &mut usize) -> Value {
    let plain = match (field.data_type(), map_value(field)) {
        (_, Some(value)) => json!({ "type": "map", "values": field_type(value, records) }),
        (DataType::List(element), _) => {
            json!({ "type": "array", "items": field_type(element, records) })
        }
        (DataType::Struct(fields), _) => record_type(fields, records),
        (primitive, _) => primitive_type(primitive),
    };
    if field.is_nullable() {
        json!(["null", plain])
    } else {
        plain
    }
}

/// Returns the Avro schema of a type that contains no other.
#[must_use]
pub fn primitive_type(data_type: &DataType) -> Value {
    let logical = |base: &str, name: &str| json!({ "type": base, "logicalType": name });
    match data_type {
        DataType::Boolean => "boolean".into(),
        DataType::Int32 => "int".into(),
        DataType::Int64 => "long".into(),
        DataType::Float32 => "float".into(),
        DataType::Float64 => "double".into(),
        DataType::Utf8 => "string".into(),
        DataType::Date32 => logical("int", "date"),
        DataType::Time32(_) => logical("int", "time-millis"),
        DataType::Time64(_) => logical("long", "time-micros"),
        DataType::Timestamp(unit, zone) => {
            let local = if zone.is_some() { "" } else { "local-" };
            let unit = match unit {
                TimeUnit::Nanosecond => "nanos",
                TimeUnit::Microsecond => "micros",
                _ => "millis",
            };
            logical("long", &format!("{local}timestamp-{unit}"))
        }
        DataType::Decimal128(precision, scale) => {
            json!({ "type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale })
        }
        _ => "bytes".into(),
    }
}

fn put_field(
    field: &Field,
    array: &dyn Array,
    row: usize,
    out: &mut Vec<u8>,
) -> Result<(), ArrowError> {
    fn at<T: ArrowPrimitiveType>(array: &dyn Array, row: usize) -> T::Native {
        array.as_primitive::<T>().value(row)
    }
    if field.is_nullable() {
        put_long(out, array.is_valid(row).into());
        if array.is_null(row) {
            return Ok(());
        }
    }
    match array.data_type() {
        DataType::Boolean => out.push(array.as_boolean().value(row).into()),
        DataType::Int32 => put_long(out, at::<Int32Type>(array, row).into()),
        DataType::Int64 => put_long(out, at::<Int64Type>(array, row)),
        DataType::Float32 => out.extend(at::<Float32Type>(array, row).to_le_bytes()),
        DataType::Float64 => out.extend(at::<Float64Type>(array, row).to_le_bytes()),
        DataType::Utf8 => put_bytes(out, array.as_string::<i32>().value(row).as_bytes()),
        DataType::Binary => put_bytes(out, array.as_binary::<i32>().value(row)),
        DataType::Date32 => put_long(out, at::<Date32Type>(array, row).into()),
        DataType::Time32(_) => put_long(out, at::<Time32MillisecondType>(array, row).into()),
        DataType::Time64(_) => put_long(out, at::<Time64MicrosecondType>(array, row)),
        DataType::Timestamp(TimeUnit::Millisecond, _) => {
            put_long(out, at::<TimestampMillisecondType>(array, row));
        }
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            put_long(out, at::<TimestampMicrosecondType>(array, row));
        }
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            put_long(out, at::<TimestampNanosecondType>(array, row));
        }
        DataType::Decimal128(..) => {
            let value = at::<Decimal128Type>(array, row);
            let sign_bytes = ((value ^ (value >> 127)).leading_zeros() - 1) / 8;
            put_bytes(out, value.to_be_bytes().split_at(sign_bytes as usize).1);
        }
        _ => put_nested(field, array, row, out)?,
    }
    Ok(())
}

fn put_nested(
    field: &Field,
    array: &dyn Array,
    row: usize,
    out: &mut Vec<u8>,
) -> Result<(), ArrowError> {
    let items = |offsets: &[i32]| {
        let at = |row: usize| offsets.get(row).and_then(|at| usize::try_from(*at).ok());
        at(row).unwrap_or(0)..at(row + 1).unwrap_or(0)
    };
    match (array.data_type(), map_value(field)) {
        (DataType::Struct(fields), _) => {
            let mut columns = fields.iter().zip(array.as_struct().columns());
            columns.try_for_each(|(field, column)| put_field(field, column, row, out))
        }
        (DataType::List(element), _) => {
            let list = array.as_list::<i32>();
            put_items(out, items(list.value_offsets()), |out, item| {
                put_field(element, list.values(), item, out)
            })
        }
        (_, Some(value)) => {
            let map = array.as_map();
            put_items(out, items(map.value_offsets()), |out, entry| {
                put_bytes(out, map.keys().as_string::<i32>().value(entry).as_bytes());
                put_field(value, map.values(), entry, out)
            })
        }
        (other, _) => Err(ArrowError::SchemaError(format!(
            "Avro files cannot hold {other}"
        ))),
    }
}
