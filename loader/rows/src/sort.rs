//! Sorts rows in memory by the fields of a table's sort order. This module is internal to logferry.
//!
//! Each row gets a key of bytes that compare like the row. It ends with the row's number, so that no two keys are equal.

mod gather;

use std::sync::Arc;

use arrow_array::builder::BinaryBuilder;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef, BinaryArray, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, SortOptions};

use self::gather::gather;
use crate::conform::field_id;
use crate::encode::bytes_of;
use crate::partitioner::transforms::{Scalar, Transform};

/// One value by which rows are sorted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SortColumn {
    /// The position of the column, then of the field in each struct.
    path: Vec<usize>,
    transform: Transform,
    options: SortOptions,
}

impl SortColumn {
    /// Sorts by the values of the column at this position, in ascending order.
    #[must_use]
    pub fn at(position: usize) -> Self {
        Self {
            path: vec![position],
            transform: Transform::Identity,
            options: SortOptions::default(),
        }
    }

    /// Returns `None` if `columns` lack the field with this id, or the transform does not apply to it.
    #[must_use]
    pub fn new(columns: &Fields, id: i32, transform: &str, options: SortOptions) -> Option<Self> {
        columns.iter().enumerate().find_map(|(position, field)| {
            let mut found = match field.data_type() {
                DataType::Struct(inner) => Self::new(inner, id, transform, options)?,
                _ if field_id(field) != Some(id) => return None,
                source => Self {
                    path: Vec::new(),
                    transform: match transform {
                        "identity" if source.is_floating() => Transform::Identity,
                        _ => Transform::parse(transform, source)?,
                    },
                    options,
                },
            };
            found.path.insert(0, position);
            Some(found)
        })
    }

    /// Returns the structs around its values, and those.
    fn arrays<'a>(&self, rows: &'a RecordBatch) -> Option<(Vec<&'a ArrayRef>, &'a ArrayRef)> {
        let (first, inner) = self.path.split_first()?;
        let mut values = rows.columns().get(*first)?;
        let mut parents = Vec::new();
        for position in inner {
            parents.push(values);
            values = values.as_struct_opt()?.columns().get(*position)?;
        }
        Some((parents, values))
    }

    fn write(&self, value: Scalar<'_>, key: &mut Vec<u8>) {
        let value = self.transform.apply(value).unwrap_or(value);
        key.push(u8::from(
            matches!(value, Scalar::Null) != self.options.nulls_first,
        ));
        let start = key.len();
        match value {
            Scalar::Null => {}
            Scalar::Int(number) | Scalar::Days(number) => {
                key.extend((number ^ i32::MIN).to_be_bytes());
            }
            Scalar::Long(number) | Scalar::Micros(number) => {
                key.extend((number ^ i64::MIN).to_be_bytes());
            }
            Scalar::Unscaled(number) => key.extend((number ^ i128::MIN).to_be_bytes()),
            Scalar::Text(text) => write_terminated(text.as_bytes(), key),
            Scalar::Bytes(bytes) => write_terminated(bytes, key),
            Scalar::Uuid(id) => key.extend(id.as_bytes()),
        }
        if self.options.descending {
            key.iter_mut().skip(start).for_each(|byte| *byte = !*byte);
        }
    }
}

/// Ends the bytes with 0, which sorts before any continuation. The bytes 0 and 1 are therefore escaped.
fn write_terminated(bytes: &[u8], key: &mut Vec<u8>) {
    for byte in bytes {
        match byte {
            0 | 1 => key.extend([1, byte + 1]),
            _ => key.push(*byte),
        }
    }
    key.push(0);
}

fn value_at(values: &dyn Array, row: usize) -> Scalar<'_> {
    let in_total_order = |float: f64| {
        let bits = float.to_bits().cast_signed();
        Scalar::Long(if bits < 0 { bits ^ i64::MAX } else { bits })
    };
    match values.data_type() {
        DataType::Float32 if values.is_valid(row) => {
            in_total_order(values.as_primitive::<Float32Type>().value(row).into())
        }
        DataType::Float64 if values.is_valid(row) => {
            in_total_order(values.as_primitive::<Float64Type>().value(row))
        }
        DataType::FixedSizeBinary(_) if values.is_valid(row) => {
            Scalar::Bytes(values.as_fixed_size_binary().value(row))
        }
        _ => Scalar::at(values, row, false),
    }
}

/// Rows with their keys as the last column.
#[derive(Debug, Clone)]
pub struct KeyedRows {
    batch: RecordBatch,
    keys: BinaryArray,
}

impl TryFrom<RecordBatch> for KeyedRows {
    type Error = ArrowError;

    fn try_from(batch: RecordBatch) -> Result<Self, ArrowError> {
        let keys = batch
            .columns()
            .last()
            .and_then(|keys| keys.as_binary_opt())
            .ok_or_else(missing_column)?
            .clone();
        Ok(Self { batch, keys })
    }
}

fn missing_column() -> ArrowError {
    ArrowError::SchemaError("the rows lack a column of their sort order".to_owned())
}

impl KeyedRows {
    /// Gives keys to rows whose numbers begin at `first_number`.
    pub fn new(
        rows: &RecordBatch,
        order: &[SortColumn],
        first_number: u64,
    ) -> Result<Self, ArrowError> {
        let arrays: Option<Vec<_>> = order.iter().map(|column| column.arrays(rows)).collect();
        let arrays = arrays.ok_or_else(missing_column)?;
        let mut keys =
            BinaryBuilder::with_capacity(rows.num_rows(), rows.num_rows() * (9 * order.len() + 5));
        let mut key = Vec::new();
        for (row, number) in (0..rows.num_rows()).zip(first_number..) {
            key.clear();
            for (column, (parents, values)) in order.iter().zip(&arrays) {
                let is_present = parents.iter().all(|parent| parent.is_valid(row));
                column.write(
                    if is_present {
                        value_at(&***values, row)
                    } else {
                        Scalar::Null
                    },
                    &mut key,
                );
            }
            let [_, _, _, low @ ..] = number.to_be_bytes();
            key.extend(low);
            keys.append_value(&key);
        }
        let mut fields = rows.schema_ref().fields().to_vec();
        fields.push(Arc::new(Field::new("sort key", DataType::Binary, false)));
        let mut columns = rows.columns().to_vec();
        columns.push(Arc::new(keys.finish()));
        RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?.try_into()
    }

    #[must_use]
    pub const fn batch(&self) -> &RecordBatch {
        &self.batch
    }

    /// The bytes of its values.
    #[must_use]
    pub fn bytes(&self) -> usize {
        bytes_of(&self.batch, 0, self.batch.num_rows())
    }

    #[must_use]
    pub fn without_keys(mut self) -> RecordBatch {
        self.batch.remove_column(self.batch.num_columns() - 1);
        self.batch
    }

    #[must_use]
    pub fn first_key(&self) -> Option<&[u8]> {
        self.keys.iter().next()?
    }

    /// Removes and returns the rows before a key. They must be sorted.
    #[must_use]
    pub fn take_before(&mut self, bound: &[u8]) -> Self {
        let mut unknown = 0..self.keys.len();
        while !unknown.is_empty() {
            let middle = unknown.start.midpoint(unknown.end);
            match self.keys.value(middle) < bound {
                true => unknown.start = middle + 1,
                false => unknown.end = middle,
            }
        }
        let slice = |start, count| Self {
            batch: self.batch.slice(start, count),
            keys: self.keys.slice(start, count),
        };
        let before = slice(0, unknown.start);
        *self = slice(unknown.start, self.keys.len() - unknown.start);
        before
    }
}

/// Returns all rows in order, in batches of about `batch_bytes`. It is fastest if each part is sorted already.
pub fn sorted(
    parts: &[KeyedRows],
    batch_bytes: usize,
) -> impl Iterator<Item = Result<KeyedRows, ArrowError>> {
    let mut order = Vec::with_capacity(parts.iter().map(|part| part.keys.len()).sum());
    for (part, number) in parts.iter().zip(0..) {
        order.extend(
            part.keys
                .iter()
                .flatten()
                .zip(0..)
                .map(|(key, row)| RowPlace {
                    key_start: key_start(key),
                    part: number,
                    row,
                }),
        );
    }

    order.sort_by(|one, other| {
        one.prefix()
            .cmp(&other.prefix())
            .then_with(|| compare_keys(parts, one, other))
    });

    let sources = Vec::from_iter(parts.iter().map(KeyedRows::batch));
    let bytes: usize = parts.iter().map(KeyedRows::bytes).sum();
    let usual_rows = order.len().div_ceil(bytes.div_ceil(batch_bytes).max(1));
    let mut rows = usual_rows;
    let mut done = 0;
    std::iter::from_fn(move || {
        loop {
            let next = order
                .get(done..)
                .filter(|left| !left.is_empty())?
                .iter()
                .take(rows);
            let places =
                Vec::from_iter(next.map(|place| (place.part as usize, place.row as usize)));
            let batch = gather(&sources, &places).and_then(KeyedRows::try_from);
            // The order may bring the largest rows together.
            if places.len() > 1
                && batch
                    .as_ref()
                    .is_ok_and(|batch| batch.bytes() > 2 * batch_bytes)
            {
                rows = places.len() / 2;
                continue;
            }
            done += places.len();
            rows = usual_rows.min(rows + rows.div_ceil(4));
            return Some(batch);
        }
    })
}

struct RowPlace {
    /// Most comparisons need no more of the key.
    key_start: (u64, u64),
    part: u32,
    row: u32,
}

impl RowPlace {
    #[inline(always)]
    fn prefix(&self) -> u128 {
        u128::from(self.key_start.0) << 64 | u128::from(self.key_start.1)
    }
}

#[inline(never)]
fn compare_keys(parts: &[KeyedRows], one: &RowPlace, other: &RowPlace) -> std::cmp::Ordering {
    let key = |place: &RowPlace| {
        Some(
            parts
                .get(place.part as usize)?
                .keys
                .value(place.row as usize),
        )
    };
    key(one).cmp(&key(other))
}

fn key_start(key: &[u8]) -> (u64, u64) {
    let mut words = [[0; 8]; 2];
    match key.first_chunk::<16>() {
        Some(start) => words.as_flattened_mut().copy_from_slice(start),
        None => words
            .as_flattened_mut()
            .split_at_mut(key.len())
            .0
            .copy_from_slice(key),
    }
    words.map(u64::from_be_bytes).into()
}

#[cfg(test)]
mod tests {
    use arrow_array::StringArray;

    use super::*;

    #[test]
    fn large_rows_that_lie_together_do_not_make_a_large_batch() {
        let texts = StringArray::from_iter_values(
            (0..1_000).map(|row| "x".repeat(if row < 50 { 1_000 } else { 1 })),
        );
        let rows = RecordBatch::try_from_iter([("text", Arc::new(texts) as ArrayRef)]).unwrap();
        let parts = [KeyedRows::new(&rows, &[], 0).unwrap()];
        let sizes = Vec::from_iter(sorted(&parts, 4_000).map(|batch| batch.unwrap().bytes()));
        assert!(sizes.iter().all(|size| *size <= 8_000), "{sizes:?}");
        assert_eq!(sizes.iter().sum::<usize>(), parts[0].bytes());
    }
}
