//! Turns the rows of a raw dataset back into records. This module is internal to logferry.
//!
//! The rows have the first columns of [`crate::rejected::rejected_schema`], but their value may be text.

use std::collections::BTreeSet;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{
    Array, BinaryArray, ListArray, RecordBatch, StringArray, TimestampMillisecondArray,
    new_null_array,
};
use arrow_buffer::ArrowNativeType;

use crate::columns::{
    Column, HEADERS, KEY, OFFSET, PARTITION, TIMESTAMP, TOPIC, TableSchema, VALUE,
};
use crate::conform::retyped;
use crate::decode::ValueFormat;
use crate::rejected::rejected_schema;

/// The number of columns up to the offset, and up to the headers.
pub const COORDINATE_COLUMNS: usize = 3;
pub const RECORD_COLUMNS: usize = 7;

/// Returns the partition, the offset and the row of each record of a topic that has had these names.
#[must_use]
pub fn each_record(rows: &RecordBatch, names: &BTreeSet<String>) -> Vec<(i32, i64, usize)> {
    let (topics, partitions, offsets) = (
        rows.column(0).as_string::<i32>(),
        rows.column(1).as_primitive::<Int32Type>(),
        rows.column(2).as_primitive::<Int64Type>(),
    );
    let own = (0..rows.num_rows())
        .filter(|row| offsets.is_valid(*row) && names.contains(topics.value(*row)));
    own.map(|row| (partitions.value(row), offsets.value(row), row))
        .collect()
}

/// The contents of a batch's records.
#[derive(Debug)]
pub struct RecordColumns {
    timestamps: TimestampMillisecondArray,
    keys: BinaryArray,
    values: BinaryArray,
    headers: ListArray,
    header_names: StringArray,
    header_values: BinaryArray,
}

impl RecordColumns {
    #[must_use]
    pub fn of(rows: &RecordBatch) -> Option<Self> {
        let (values, headers) = (rows.column(5), rows.column(6).as_list_opt()?);
        let pairs = headers.values().as_struct_opt()?;
        Some(Self {
            timestamps: rows
                .column(3)
                .as_primitive_opt::<TimestampMillisecondType>()?
                .clone(),
            keys: rows.column(4).as_binary_opt()?.clone(),
            values: values
                .as_binary_opt()
                .cloned()
                .or_else(|| Some(values.as_string_opt()?.clone().into()))?,
            headers: headers.clone(),
            header_names: pairs.column(0).as_string_opt()?.clone(),
            header_values: pairs.column(1).as_binary_opt()?.clone(),
        })
    }

    #[must_use]
    pub fn timestamp_ms(&self, row: usize) -> i64 {
        if self.timestamps.is_valid(row) {
            self.timestamps.value(row)
        } else {
            -1
        }
    }

    /// Appends a record for [`PackedRecord::read`]: numbers of eight bytes, and each field after its length.
    pub fn pack(&self, row: usize, offset: i64, out: &mut Vec<u8>) {
        let (first, count) = (
            self.headers
                .value_offsets()
                .get(row)
                .map_or(0, |at| at.as_usize()),
            self.headers.value_length(row),
        );
        for number in [offset, self.timestamp_ms(row), count.into()] {
            out.extend(number.to_le_bytes());
        }
        let mut put = |field: Option<&[u8]>| {
            out.extend(
                field
                    .map_or(u64::MAX, |bytes| bytes.len() as u64)
                    .to_le_bytes(),
            );
            out.extend_from_slice(field.unwrap_or_default());
        };
        put(nullable(&self.keys, row));
        put(nullable(&self.values, row));
        for at in first..first + count.as_usize() {
            put(Some(self.header_names.value(at).as_bytes()));
            put(nullable(&self.header_values, at));
        }
    }
}

fn nullable(values: &BinaryArray, row: usize) -> Option<&[u8]> {
    values.is_valid(row).then(|| values.value(row))
}

/// A record that waits for those before it.
#[derive(Debug)]
pub struct PackedRecord<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a str, Option<&'a [u8]>)>,
}

impl<'a> PackedRecord<'a> {
    /// Returns the first record, and the bytes after it.
    #[must_use]
    pub fn read(mut bytes: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let number =
            |from: &mut &[u8]| Some(i64::from_le_bytes(from.split_off(..8)?.try_into().ok()?));
        let (offset, timestamp_ms, count) = (
            number(&mut bytes)?,
            number(&mut bytes)?,
            number(&mut bytes)?,
        );
        let mut field = || {
            let length = number(&mut bytes)?.try_into().ok()?;
            bytes.split_off(..length)
        };
        let mut record = Self {
            offset,
            timestamp_ms,
            key: field(),
            value: field(),
            headers: Vec::new(),
        };
        for _ in 0..count {
            record
                .headers
                .push((str::from_utf8(field()?).ok()?, field()));
        }
        Some((record, bytes))
    }
}

/// Returns the column that has the whole value of each record, if these may be the columns of `raw` or `text`.
#[must_use]
pub fn value_column(schema: &TableSchema) -> Option<&Column> {
    let is_whole = [ValueFormat::Raw, ValueFormat::Text]
        .iter()
        .any(|format| format.check(schema).is_ok());
    schema
        .columns
        .iter()
        .find(|column| is_whole && column.json_key() == VALUE)
}

/// Returns the rows of a raw dataset in the form of rejected records. Returns `None` without coordinates.
#[must_use]
pub fn as_rejected(rows: &RecordBatch, value: &str) -> Option<RecordBatch> {
    rows.column_by_name(OFFSET)?;
    let standard = rejected_schema();
    let mut names = [TOPIC, PARTITION, OFFSET, TIMESTAMP, KEY, value, HEADERS].into_iter();
    let mut columns = Vec::new();
    for field in standard.fields() {
        let values = match names.next().and_then(|name| rows.column_by_name(name)) {
            Some(values) => retyped(values, field.data_type()).ok()?,
            None => new_null_array(field.data_type(), rows.num_rows()),
        };
        columns.push((field.name(), values));
    }
    RecordBatch::try_from_iter(columns).ok()
}
