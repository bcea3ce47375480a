//! Gives each row bytes that are equal exactly for the rows that describe the same event. This module is internal to logferry.

use arrow_array::builder::BinaryBuilder;
use arrow_array::cast::AsArray as _;
use arrow_array::types::{Decimal128Type, Float64Type, Int32Type, Int64Type};
use arrow_array::{
    Array as _, ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Int64Array, RecordBatch,
};
use arrow_buffer::NullBuffer;
use arrow_schema::{ArrowError, DataType, TimeUnit};

use crate::columns::{Column, ColumnType, TableSchema};
use crate::conform::{Matching, conform_array, retyped};

/// The places of an event's ids and of its time among some columns. Each is a path of names through structs.
#[derive(Debug, Clone)]
pub struct Identity {
    /// `None` stands for an id that these columns lack.
    ids: Vec<Option<Vec<String>>>,
    /// The sources of the event time, of which the first with a value counts.
    times: Vec<Option<Vec<String>>>,
}

/// Returns true if the column or field at a path has single values, which can identify an event; `None` if there is none.
#[must_use]
pub fn can_identify(schema: &TableSchema, path: &str) -> Option<bool> {
    Some(!schema.locate(path)?.1.to_arrow().is_nested())
}

impl Identity {
    /// Finds the columns, or the fields inside them, that have these paths in the `newest` schema.
    #[must_use]
    pub fn new(
        schema: &TableSchema,
        newest: &TableSchema,
        ids: &[String],
        times: &[&String],
    ) -> Self {
        let find = |path: &String| {
            let mut columns = &schema.columns;
            let mut names = Vec::new();
            for position in schema
                .locate(path)
                .or_else(|| schema.locate(&former_path(path, schema, newest)?))?
                .0
            {
                let column = columns.get(position)?;
                names.push(column.name.clone());
                if let ColumnType::Struct(fields) = &column.column_type {
                    columns = fields;
                }
            }
            Some(names)
        };
        Self {
            ids: ids.iter().map(find).collect(),
            times: times.iter().copied().map(find).collect(),
        }
    }

    /// Returns true if it reads the column with this name.
    #[must_use]
    pub fn reads(&self, column: &str) -> bool {
        let mut paths = self.ids.iter().chain(&self.times).flatten();
        paths.any(|path| path.first().is_some_and(|name| name == column))
    }

    /// Returns the bytes of each row, or null for a row that lacks an id or the time. They do not depend on the width of a number
    /// or the unit of a timestamp, which may differ between runs.
    ///
    /// # Errors
    /// An id has a type that cannot identify an event.
    pub fn of_rows(&self, rows: &RecordBatch) -> Result<BinaryArray, ArrowError> {
        let read = |paths: &[Option<Vec<String>>]| -> Result<Vec<_>, ArrowError> {
            let found = paths.iter().map(|path| values_at(rows, path.as_deref()?));
            found
                .map(|found| found.map(Values::new).transpose())
                .collect()
        };
        let ids = read(&self.ids)?;
        let times = read(&self.times)?;

        let mut identities = BinaryBuilder::with_capacity(rows.num_rows(), 32 * rows.num_rows());
        let mut bytes = Vec::new();
        for row in 0..rows.num_rows() {
            bytes.clear();
            let is_whole = ids
                .iter()
                .all(|id| id.as_ref().is_some_and(|id| id.write(row, &mut bytes)))
                && times
                    .iter()
                    .flatten()
                    .any(|time| time.write(row, &mut bytes));
            identities.append_option(is_whole.then_some(&bytes));
        }
        Ok(identities.finish())
    }
}

/// Returns the path that a column of the `newest` schema, or a field inside it, had while its column had another name.
fn former_path(path: &str, schema: &TableSchema, newest: &TableSchema) -> Option<String> {
    let column = newest.columns.get(*newest.locate(path)?.0.first()?)?;
    let reads_same = |old: &&Column| {
        old.fields()
            .any(|field| column.fields().any(|own| own == field))
    };
    let former = schema.columns.iter().find(reads_same)?;
    Some(format!(
        "{}{}",
        former.name,
        path.strip_prefix(&column.name)?
    ))
}

/// Returns the values at a path, and the rows in which they or a struct around them are null.
fn values_at<'a>(
    rows: &'a RecordBatch,
    path: &[String],
) -> Option<(&'a ArrayRef, Option<NullBuffer>)> {
    let (first, inner) = path.split_first()?;
    let mut values = rows.column_by_name(first)?;
    let mut nulls = values.nulls().cloned();
    for name in inner {
        values = values.as_struct_opt()?.column_by_name(name)?;
        nulls = NullBuffer::union(nulls.as_ref(), values.nulls());
    }
    Some((values, nulls))
}

struct Values {
    kind: ValueKind,
    nulls: Option<NullBuffer>,
}

enum ValueKind {
    /// With the factor that gives all timestamps one unit.
    Integers(Int64Array, i128),
    Decimals(Decimal128Array),
    Booleans(BooleanArray),
    Bytes(BinaryArray),
}

impl Values {
    fn new((values, nulls): (&ArrayRef, Option<NullBuffer>)) -> Result<Self, ArrowError> {
        let widened = |wanted| conform_array(values, &wanted, Matching::Position);
        let longs = |values: &ArrayRef| {
            Ok::<_, ArrowError>(
                retyped(values, &DataType::Int64)?
                    .as_primitive::<Int64Type>()
                    .clone(),
            )
        };

        let kind = match values.data_type() {
            DataType::Timestamp(TimeUnit::Millisecond, _) => {
                ValueKind::Integers(longs(values)?, 1_000_000)
            }
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                ValueKind::Integers(longs(values)?, 1_000)
            }
            DataType::Int64 | DataType::Time64(_) | DataType::Timestamp(..) => {
                ValueKind::Integers(longs(values)?, 1)
            }
            DataType::Int32 | DataType::Date32 | DataType::Time32(_) => {
                let narrow = retyped(values, &DataType::Int32)?;
                ValueKind::Integers(narrow.as_primitive::<Int32Type>().unary(i64::from), 1)
            }
            DataType::Float32 | DataType::Float64 => {
                let doubles = widened(DataType::Float64)?;
                let bits = doubles
                    .as_primitive::<Float64Type>()
                    .unary(|double| double.to_bits().cast_signed());
                ValueKind::Integers(bits, 1)
            }
            DataType::Decimal128(..) => {
                ValueKind::Decimals(values.as_primitive::<Decimal128Type>().clone())
            }
            DataType::Boolean => ValueKind::Booleans(values.as_boolean().clone()),
            DataType::Binary => ValueKind::Bytes(values.as_binary().clone()),
            _ => ValueKind::Bytes(widened(DataType::Utf8)?.as_string::<i32>().clone().into()),
        };
        Ok(Self { kind, nulls })
    }

    /// Appends the value of a row after its length. Returns false if it is null.
    fn write(&self, row: usize, bytes: &mut Vec<u8>) -> bool {
        if self.nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
            return false;
        }

        match &self.kind {
            ValueKind::Integers(values, factor) => {
                write_number(i128::from(values.value(row)) * factor, bytes);
            }
            ValueKind::Decimals(values) => write_number(values.value(row), bytes),
            ValueKind::Booleans(values) => write_number(values.value(row).into(), bytes),
            ValueKind::Bytes(values) => {
                let value = values.value(row);
                write_number(value.len() as i128, bytes);
                bytes.extend_from_slice(value);
            }
        }
        true
    }
}

/// Leaves out the leading zeros, so that a sort can tell most rows apart by their first bytes.
fn write_number(number: i128, bytes: &mut Vec<u8>) {
    let all = number.to_be_bytes();
    let zeros = number.leading_zeros() / 8;
    bytes.push(u8::try_from(zeros).unwrap_or_default());
    bytes.extend(all.iter().skip(zeros as usize));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode::Decoder;

    /// Returns the identities of records, by the ids `a` and `b.c` and the time `t`.
    fn identities(types: [&str; 3], records: &[&str]) -> Vec<Option<Vec<u8>>> {
        let columns = ["a", "b", "t"].into_iter().zip(types);
        let mut schema = TableSchema::new(
            columns
                .map(|(name, text)| Column::new(name, text.parse().unwrap()))
                .collect(),
        );
        schema.coordinates = false;

        let mut decoder = Decoder::for_json(&schema);
        for record in records {
            decoder.decode_json(record.as_bytes()).unwrap();
        }
        let rows = RecordBatch::try_new(schema.to_arrow(), decoder.finish().unwrap()).unwrap();

        let identity = Identity::new(
            &schema,
            &schema,
            &["a".into(), "b.c".into()],
            &[&"t".into()],
        );
        let found = identity.of_rows(&rows).unwrap();
        found
            .iter()
            .map(|bytes| bytes.map(<[u8]>::to_vec))
            .collect()
    }

    #[test]
    fn rows_differ_unless_all_ids_and_the_time_are_equal() {
        let found = identities(
            ["string", "struct<c: string>", "int64"],
            &[
                r#"{"a":"x","b":{"c":"yz"},"t":1}"#,
                r#"{"a":"x","b":{"c":"yz"},"t":1}"#,
                r#"{"a":"xy","b":{"c":"z"},"t":1}"#,
                r#"{"a":"x","b":{"c":"yz"},"t":256}"#,
                r#"{"a":"x","t":1}"#,
                r#"{"a":"x","b":{"c":"yz"}}"#,
            ],
        );
        assert_eq!(found.iter().filter(|other| **other == found[0]).count(), 2);
        assert_eq!(found[4..], [None, None]);
    }

    #[test]
    fn a_wider_type_keeps_the_identity() {
        let records = [r#"{"a":-7,"b":{"c":"x"},"t":"2026-11-30T13:00:00.5Z"}"#];
        let narrow = identities(["int32", "struct<c: string>", "timestamp_ms"], &records);
        assert!(narrow[0].is_some());
        assert_eq!(
            narrow,
            identities(["int64", "struct<c: string>", "timestamp_us"], &records)
        );
    }
}
