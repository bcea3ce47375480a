//! Finds a table's columns in a data file, by the specification's rules of column projection.
//!
//! A field that the file does not have under its id comes from the file's partition, or else from the table's name
//! mapping. Files that were imported from a Hive table need both.

use std::collections::HashMap;
use std::iter::repeat_n;
use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, FixedSizeBinaryArray,
    Float32Array, Float64Array, Int32Array, Int64Array, RecordBatch, RecordBatchOptions,
    StringArray, Time64MicrosecondArray, TimestampMicrosecondArray, new_null_array,
};
use arrow_schema::{ArrowError, DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use parquet::arrow::{PARQUET_FIELD_ID_META_KEY, parquet_to_arrow_schema};
use parquet::basic::Type as PhysicalType;
use parquet::schema::types::{ColumnDescPtr, SchemaDescriptor};
use serde::Deserialize;

use crate::listing::LiveFile;
use crate::metadata::TableMetadata;
use crate::partition::{Datum, PartitionSpec};
use crate::schema::{HIDDEN_FIELD_ID, LEGACY_HIDDEN_FIELD_ID, field_id};

const NAME_MAPPING: &str = "schema.name-mapping.default";
/// The id of a stored field that stands for no field of the table.
const UNMAPPED: i32 = -1;

/// The parts of a table's metadata that decide how its files are read.
#[derive(Debug, Default)]
pub struct TableProjection {
    name_mapping: Option<serde_json::Result<Vec<MappedField>>>,
    /// For each partition spec, the columns that it partitions by identity, with their places in a partition.
    identity_columns: HashMap<i32, Vec<(usize, FieldRef)>>,
}

/// The columns of one file.
#[derive(Debug)]
#[non_exhaustive]
pub struct FileProjection {
    /// The stored columns, with the table's ids.
    pub stored: SchemaRef,
    /// The columns that come from the partition.
    constants: Vec<(FieldRef, Datum)>,
}

/// An entry of a name mapping.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct MappedField {
    field_id: Option<i32>,
    names: Vec<String>,
    #[serde(default)]
    fields: Vec<Self>,
}

impl TableProjection {
    pub(crate) fn of(table: &TableMetadata) -> crate::Result<Self> {
        let schema = table.schema()?.to_arrow();
        let column = |id| schema.fields().iter().find(|one| field_id(one) == Some(id));
        let of_spec = |spec: &PartitionSpec| {
            let columns = (spec.fields.iter().enumerate())
                .filter(|(_, field)| field.transform == "identity")
                .filter_map(|(at, field)| Some((at, Arc::clone(column(field.source_id)?))));
            (spec.spec_id, columns.collect())
        };
        Ok(Self {
            name_mapping: (table.properties.get(NAME_MAPPING))
                .map(|json| serde_json::from_str(json)),
            identity_columns: table.partition_specs.iter().map(of_spec).collect(),
        })
    }

    /// Identifies the columns of a file whose footer has the schema `parquet`.
    pub fn of_file(
        &self,
        file: &LiveFile,
        parquet: &SchemaDescriptor,
    ) -> Result<FileProjection, ArrowError> {
        let stored = parquet_to_arrow_schema(parquet, None)?.fields;
        let stored_ids: Vec<_> = stored.iter().filter_map(|one| field_id(one)).collect();
        let constants: Vec<_> = (self
            .identity_columns
            .get(&file.spec_id)
            .into_iter()
            .flatten())
        .filter(|(_, column)| field_id(column).is_none_or(|id| !stored_ids.contains(&id)))
        .filter_map(|(at, column)| Some((Arc::clone(column), file.partition.get(*at)?.clone())))
        .collect();
        let mapping = (self.name_mapping.as_ref().filter(|_| stored_ids.is_empty()))
            .map(Result::as_deref)
            .transpose()
            .map_err(|error| {
                ArrowError::SchemaError(format!(
                    "the table's property `{NAME_MAPPING}` is invalid: {error}"
                ))
            })?;
        let mut leaves = parquet.columns().iter();
        let columns = stored.iter().zip(1..).map(|(column, ordinal)| {
            let column = identified(column, mapping, &mut leaves);
            let id = match field_id(&column) {
                Some(LEGACY_HIDDEN_FIELD_ID) => HIDDEN_FIELD_ID,
                Some(id) => id,
                // Without ids and without a mapping, Iceberg's own reader numbers the columns.
                None if stored_ids.is_empty() => ordinal,
                None => UNMAPPED,
            };
            let is_constant = constants.iter().any(|(one, _)| field_id(one) == Some(id));
            with_id(column, if is_constant { UNMAPPED } else { id })
        });
        Ok(FileProjection {
            stored: Arc::new(Schema::new(columns.collect::<Fields>())),
            constants,
        })
    }
}

impl FileProjection {
    /// Puts the columns from the partition before those that were read.
    pub fn complete(&self, rows: RecordBatch) -> Result<RecordBatch, ArrowError> {
        if self.constants.is_empty() {
            return Ok(rows);
        }
        let (stored, mut columns, count) = rows.into_parts();
        let mut fields = stored.fields().to_vec();
        for (field, value) in &self.constants {
            let values = repeated(value, field.data_type(), count).ok_or_else(|| {
                ArrowError::CastError(format!("its partition has no valid `{}`", field.name()))
            })?;
            fields.insert(0, Arc::clone(field));
            columns.insert(0, values);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
    }
}

/// The entries for the fields of one struct, list or map; `None` if the file is read without a name mapping.
type Mapping<'a> = Option<&'a [MappedField]>;
/// The primitive columns that a walk through the schema has not passed yet.
type Leaves<'a> = std::slice::Iter<'a, ColumnDescPtr>;

/// Returns the id that a mapping has for `name`, and the mapping of the fields inside it.
fn look_up<'a>(mapping: Mapping<'a>, name: &str) -> (Option<i32>, Mapping<'a>) {
    let found = mapping.map(|all| {
        let find = |is_same: fn(&str, &str) -> bool| {
            all.iter()
                .find(|one| one.names.iter().any(|own| is_same(own, name)))
        };
        // Hive has its names in lower case, whatever its files have. A rewrite must not drop such a column.
        let entry = find(str::eq).or_else(|| find(str::eq_ignore_ascii_case));
        entry.map_or((UNMAPPED, &[][..]), |one| {
            (one.field_id.unwrap_or(UNMAPPED), &one.fields)
        })
    });
    found.unzip()
}

fn with_id(field: Field, id: i32) -> Field {
    field.with_metadata([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())].into())
}

fn identified(field: &Field, mapping: Mapping<'_>, leaves: &mut Leaves<'_>) -> Field {
    let (id, inner) = look_up(mapping, field.name());
    let field = with_inner_ids(field, inner, leaves);
    match id {
        Some(id) => with_id(field, id),
        None => field,
    }
}

/// Elements, keys and values get no ids themselves, because they are found by their places.
fn with_inner_ids(field: &Field, mapping: Mapping<'_>, leaves: &mut Leaves<'_>) -> Field {
    let mut part = |part: &Field, name| with_inner_ids(part, look_up(mapping, name).1, leaves);
    let data_type = match field.data_type() {
        DataType::List(element) => DataType::List(part(element, "element").into()),
        DataType::Map(entries, is_sorted) if let DataType::Struct(pair) = entries.data_type() => {
            let pair = (pair.iter().zip(["key", "value"])).map(|(side, name)| part(side, name));
            let entries = Field::clone(entries).with_data_type(DataType::Struct(pair.collect()));
            DataType::Map(entries.into(), *is_sorted)
        }
        DataType::Struct(fields) => {
            let fields = fields.iter().map(|one| identified(one, mapping, leaves));
            DataType::Struct(fields.collect())
        }
        primitive => match leaves.next().map(|leaf| leaf.physical_type()) {
            // Hive's timestamps would be read as nanoseconds, which overflow after the year 2262.
            Some(PhysicalType::INT96) => DataType::Timestamp(TimeUnit::Microsecond, None),
            _ => primitive.clone(),
        },
    };
    field.clone().with_data_type(data_type)
}

/// Returns a column of `rows` equal values, unless the value does not have the type.
#[expect(
    clippy::cast_possible_truncation,
    reason = "the value was a float before it was widened"
)]
fn repeated(value: &Datum, data_type: &DataType, rows: usize) -> Option<ArrayRef> {
    use Datum::{Bytes, Integer};
    let float = |bits: i64| f64::from_bits(bits.cast_unsigned());
    Some(match (value, data_type) {
        (Datum::Null, _) => new_null_array(data_type, rows),
        (&Integer(flag), DataType::Boolean) => Arc::new(BooleanArray::from(vec![flag != 0; rows])),
        (&Integer(number), DataType::Int32) => {
            Arc::new(Int32Array::from_value(number.try_into().ok()?, rows))
        }
        (&Integer(number), DataType::Int64) => Arc::new(Int64Array::from_value(number, rows)),
        (&Integer(bits), DataType::Float32) => {
            Arc::new(Float32Array::from_value(float(bits) as f32, rows))
        }
        (&Integer(bits), DataType::Float64) => {
            Arc::new(Float64Array::from_value(float(bits), rows))
        }
        (&Integer(day), DataType::Date32) => {
            Arc::new(Date32Array::from_value(day.try_into().ok()?, rows))
        }
        (&Integer(time), DataType::Time64(_)) => {
            Arc::new(Time64MicrosecondArray::from_value(time, rows))
        }
        (&Integer(time), DataType::Timestamp(_, zone)) => Arc::new(
            TimestampMicrosecondArray::from_value(time, rows).with_timezone_opt(zone.clone()),
        ),
        (Bytes(text), DataType::Utf8) => {
            Arc::new(StringArray::new_repeated(str::from_utf8(text).ok()?, rows))
        }
        (Bytes(bytes), DataType::Binary) => Arc::new(BinaryArray::new_repeated(bytes, rows)),
        (Bytes(bytes), DataType::FixedSizeBinary(_)) => {
            Arc::new(FixedSizeBinaryArray::try_from_iter(repeat_n(bytes, rows)).ok()?)
        }
        (Bytes(bytes), DataType::Decimal128(..)) => {
            let unscaled = crate::decimal::unscaled(bytes)?;
            Arc::new(Decimal128Array::from_value(unscaled, rows).with_data_type(data_type.clone()))
        }
        _ => return None,
    })
}
