//! Decodes manifests and manifest lists.

use apache_avro::types::Value;
use apache_avro::{Reader, Schema};

use super::{DataFile, Entry, FieldSummary, ManifestFile, Metrics, Status};
use crate::partition::{Datum, PartitionSpec};
use crate::{Error, Result};

/// The ids of a record's fields, in their order, each with the layout of the record inside it.
#[derive(Default)]
struct Layout(Vec<(i64, Self)>);

impl Layout {
    fn of(schema: &Schema) -> Self {
        match schema {
            Schema::Record(record) => {
                let fields = record.fields.iter().map(|field| {
                    let id = field
                        .custom_attributes
                        .get("field-id")
                        .and_then(serde_json::Value::as_i64);
                    (id.unwrap_or(-1), Self::of(&field.schema))
                });
                Self(fields.collect())
            }
            Schema::Array(array) => Self::of(&array.items),
            Schema::Union(union) => {
                let present = union
                    .variants()
                    .iter()
                    .find(|variant| !matches!(variant, Schema::Null));
                present.map(Self::of).unwrap_or_default()
            }
            _ => Self::default(),
        }
    }
}

/// A record from which fields are taken by id. A missing field is null.
struct Record<'a> {
    layout: &'a Layout,
    values: Vec<(String, Value)>,
}

static NO_FIELDS: Layout = Layout(Vec::new());

impl<'a> Record<'a> {
    fn new(value: Value, layout: &'a Layout) -> Self {
        let values = match value {
            Value::Record(values) => values,
            _ => Vec::new(),
        };
        Self { layout, values }
    }

    fn take_with_layout(&mut self, id: i64) -> (Value, &'a Layout) {
        let mut fields = self.layout.0.iter().zip(&mut self.values);
        match fields.find(|((own, _), _)| *own == id) {
            Some(((_, inner), (_, value))) => match std::mem::replace(value, Value::Null) {
                Value::Union(_, value) => (*value, inner),
                value => (value, inner),
            },
            None => (Value::Null, &NO_FIELDS),
        }
    }

    fn datum(&mut self, id: i64) -> Datum {
        datum(self.take_with_layout(id).0)
    }

    fn number<N: TryFrom<i64>>(&mut self, id: i64) -> Option<N> {
        number(self.datum(id))
    }

    fn bytes(&mut self, id: i64) -> Option<Vec<u8>> {
        bytes(self.datum(id))
    }

    fn text(&mut self, id: i64) -> Option<String> {
        String::from_utf8(self.bytes(id)?).ok()
    }

    fn record(&mut self, id: i64) -> Self {
        let (value, layout) = self.take_with_layout(id);
        Self::new(value, layout)
    }

    fn records(&mut self, id: i64) -> Option<impl Iterator<Item = Self> + use<'a>> {
        let (Value::Array(items), layout) = self.take_with_layout(id) else {
            return None;
        };
        Some(items.into_iter().map(|item| Self::new(item, layout)))
    }

    /// Takes a map by column id, whose values have the field id after that of its keys.
    fn by_column<V>(
        &mut self,
        id: i64,
        key: i64,
        convert: fn(Datum) -> Option<V>,
    ) -> Vec<(i32, V)> {
        let pair = |mut pair: Self| pair.number(key).zip(convert(pair.datum(key + 1)));
        self.records(id)
            .into_iter()
            .flatten()
            .filter_map(pair)
            .collect()
    }
}

fn datum(value: Value) -> Datum {
    match value {
        Value::Boolean(flag) => Datum::Integer(flag.into()),
        Value::Int(number) | Value::Date(number) => Datum::Integer(number.into()),
        Value::Long(number)
        | Value::TimeMicros(number)
        | Value::TimestampMicros(number)
        | Value::LocalTimestampMicros(number) => Datum::Integer(number),
        Value::Float(number) => Datum::Integer(f64::from(number).to_bits().cast_signed()),
        Value::Double(number) => Datum::Integer(number.to_bits().cast_signed()),
        Value::String(text) => Datum::Bytes(text.into()),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => Datum::Bytes(bytes),
        Value::Uuid(uuid) => Datum::Bytes(uuid.into_bytes().into()),
        Value::Decimal(decimal) => Vec::try_from(decimal).map_or(Datum::Null, Datum::Bytes),
        _ => Datum::Null,
    }
}

#[expect(clippy::needless_pass_by_value, reason = "callers own the value")]
fn number<N: TryFrom<i64>>(datum: Datum) -> Option<N> {
    match datum {
        Datum::Integer(number) => number.try_into().ok(),
        _ => None,
    }
}

fn bytes(datum: Datum) -> Option<Vec<u8>> {
    match datum {
        Datum::Bytes(bytes) => Some(bytes),
        _ => None,
    }
}

/// Passes each record of a file to `visit`, which returns `None` for one that lacks a required field.
fn each_record(
    uri: &str,
    file: &[u8],
    visit: &mut dyn FnMut(Record<'_>) -> Option<()>,
) -> Result<()> {
    let invalid = |error| Error::damaged(uri, format!("cannot be read as Avro: {error}"));
    let reader = Reader::new(file).map_err(invalid)?;
    let layout = Layout::of(reader.writer_schema());
    for value in reader {
        visit(Record::new(value.map_err(invalid)?, &layout))
            .ok_or_else(|| Error::damaged(uri, "has a record without a required field"))?;
    }
    Ok(())
}

pub(crate) fn manifest_list(uri: &str, file: &[u8]) -> Result<Vec<ManifestFile>> {
    let mut manifests = Vec::new();
    each_record(uri, file, &mut |mut record| {
        let summary = |mut field: Record<'_>| FieldSummary {
            contains_null: field.number(509) != Some(0),
            contains_nan: field.number(518).map(|flag: i64| flag != 0),
            bounds: [510, 511].map(|id| field.bytes(id)),
        };
        manifests.push(ManifestFile {
            uri: record.text(500)?,
            length: record.number(501)?,
            spec_id: record.number(502)?,
            has_deletes: record.number(517) == Some(1),
            sequence_number: record.number(515).unwrap_or(0),
            min_sequence_number: record.number(516).unwrap_or(0),
            added_snapshot_id: record.number(503)?,
            files: [
                record.number(504)?,
                record.number(505)?,
                record.number(506)?,
            ],
            rows: [
                record.number(512)?,
                record.number(513)?,
                record.number(514)?,
            ],
            partitions: record
                .records(507)
                .map(|fields| fields.map(summary).collect()),
            key_metadata: record.bytes(519),
        });
        Some(())
    })?;
    Ok(manifests)
}

/// Passes each file of a manifest that belongs to the table to `visit`.
pub(crate) fn entries(
    manifest: &ManifestFile,
    spec: &PartitionSpec,
    file: &[u8],
    visit: &mut dyn FnMut(Entry),
) -> Result<()> {
    let mut live = 0;
    each_record(&manifest.uri, file, &mut |mut record| {
        let status = match record.number(0)? {
            0 => Status::Existing,
            1 => Status::Added,
            _ => return Some(()),
        };
        let inherited = (status == Status::Added).then_some(manifest.sequence_number);
        live += 1;
        visit(Entry {
            status,
            snapshot_id: record.number(1).unwrap_or(manifest.added_snapshot_id),
            sequence_number: record.number(3).unwrap_or(manifest.sequence_number),
            file_sequence_number: record.number(4).or(inherited),
            file: data_file(record.record(2), spec)?,
        });
        Some(())
    })?;
    // A file that was cut between two blocks is still valid Avro.
    match live == manifest.live_files() {
        true => Ok(()),
        false => Err(Error::damaged(
            &manifest.uri,
            format!("lists {live} files instead of {}", manifest.live_files()),
        )),
    }
}

fn data_file(mut file: Record<'_>, spec: &PartitionSpec) -> Option<DataFile> {
    let mut partition = file.record(102);
    let split_offsets = match file.take_with_layout(132).0 {
        Value::Array(offsets) => offsets.into_iter().map(datum).filter_map(number).collect(),
        _ => Vec::new(),
    };
    Some(DataFile {
        content: file.number(134).unwrap_or(0),
        uri: file.text(100)?,
        format: file.text(101)?,
        partition: spec
            .fields
            .iter()
            .map(|field| partition.datum(field.field_id.into()))
            .collect(),
        rows: file.number(103)?,
        bytes: file.number(104)?,
        metrics: Metrics {
            column_sizes: file.by_column(108, 117, number),
            value_counts: file.by_column(109, 119, number),
            null_value_counts: file.by_column(110, 121, number),
            nan_value_counts: file.by_column(137, 138, number),
            lower_bounds: file.by_column(125, 126, bytes),
            upper_bounds: file.by_column(128, 129, bytes),
            key_metadata: file.bytes(131),
            split_offsets,
            sort_order_id: file.number(140),
        },
    })
}
