//! Encodes manifests and manifest lists.

use apache_avro::types::Value;
use apache_avro::{Codec, DeflateSettings, Schema, Writer};
use bytes::Bytes;
use serde_json::{Value as Json, json};

use super::{DataFile, Entry, FieldSummary, ManifestFile, Status};
use crate::metadata::{Snapshot, TableMetadata};
use crate::partition::{Datum, PartitionSpec};
use crate::schema::Type;
use crate::{Error, Result};

/// The name, the id and the Avro type of a field.
type FieldType = (String, i32, Json);

fn required(name: &str, id: i32, avro_type: impl Into<Json>) -> FieldType {
    (name.to_owned(), id, avro_type.into())
}

fn optional(name: &str, id: i32, avro_type: impl Into<Json>) -> FieldType {
    required(name, id, vec!["null".into(), avro_type.into()])
}

fn record_type(name: &str, fields: impl IntoIterator<Item = FieldType>) -> Json {
    let field = |(name, id, avro_type): FieldType| match avro_type.is_array() {
        true => json!({"name": name, "field-id": id, "type": avro_type, "default": null}),
        false => json!({"name": name, "field-id": id, "type": avro_type}),
    };
    json!({"type": "record", "name": name, "fields": fields.into_iter().map(field).collect::<Json>()})
}

fn list_type(element_id: i32, items: &Json) -> Json {
    json!({"type": "array", "element-id": element_id, "items": items})
}

fn by_column_type(name: &str, id: i32, key_id: i32, value: &str) -> FieldType {
    let pair = [
        required("key", key_id, "int"),
        required("value", key_id + 1, value),
    ];
    let pair = record_type(&format!("k{key_id}_v{}", key_id + 1), pair);
    optional(
        name,
        id,
        json!({"type": "array", "logicalType": "map", "items": pair}),
    )
}

/// Returns a record whose fields get their names from the schema, in [`named`].
fn record(values: impl IntoIterator<Item = Value>) -> Value {
    Value::Record(
        values
            .into_iter()
            .map(|value| (String::new(), value))
            .collect(),
    )
}

fn named(value: &mut Value, schema: &Schema) {
    match (value, schema) {
        (Value::Record(values), Schema::Record(record)) => {
            for ((name, value), field) in values.iter_mut().zip(&record.fields) {
                name.clone_from(&field.name);
                named(value, &field.schema);
            }
        }
        (Value::Array(items), Schema::Array(array)) => {
            items.iter_mut().for_each(|item| named(item, &array.items));
        }
        (Value::Union(1, value), Schema::Union(union))
            if let Some(present) = union.variants().get(1) =>
        {
            named(value, present);
        }
        _ => {}
    }
}

fn nullable(value: Option<impl Into<Value>>) -> Value {
    match value {
        Some(value) => Value::Union(1, Box::new(value.into())),
        None => Value::Union(0, Box::new(Value::Null)),
    }
}

fn non_empty(items: impl Iterator<Item = Value>) -> Value {
    nullable(
        Some(items.collect::<Vec<_>>())
            .filter(|items| !items.is_empty())
            .map(Value::Array),
    )
}

fn by_column<V: Clone + Into<Value>>(pairs: &[(i32, V)]) -> Value {
    non_empty(
        pairs
            .iter()
            .map(|(id, value)| record([Value::Int(*id), value.clone().into()])),
    )
}

fn int(number: i64) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn encode(
    schema: &Json,
    header: &[(&str, String)],
    records: &mut dyn Iterator<Item = Value>,
) -> Result<Bytes> {
    let mut write = || {
        let schema = Schema::parse(schema.clone())?;
        let mut writer = Writer::with_codec(
            &schema,
            Vec::new(),
            Codec::Deflate(DeflateSettings::default()),
        )?;
        for (key, value) in header {
            writer.add_user_metadata((*key).to_owned(), value)?;
        }
        writer.add_user_metadata("format-version".to_owned(), "2")?;
        for mut value in &mut *records {
            named(&mut value, &schema);
            writer.unvalidated_append_value_ref(&value)?;
        }
        writer.into_inner()
    };
    write().map(Bytes::from).map_err(|error| {
        Error::unsupported(
            format!("cannot encode a manifest: {error}"),
            "this is a bug in logferry; please report it",
        )
    })
}

pub(crate) fn encode_manifest_list(
    snapshot: &Snapshot,
    manifests: &[ManifestFile],
) -> Result<Bytes> {
    let summary = [
        required("contains_null", 509, "boolean"),
        optional("contains_nan", 518, "boolean"),
        optional("lower_bound", 510, "bytes"),
        optional("upper_bound", 511, "bytes"),
    ];
    let fields = [
        required("manifest_path", 500, "string"),
        required("manifest_length", 501, "long"),
        required("partition_spec_id", 502, "int"),
        required("content", 517, "int"),
        required("sequence_number", 515, "long"),
        required("min_sequence_number", 516, "long"),
        required("added_snapshot_id", 503, "long"),
        required("added_files_count", 504, "int"),
        required("existing_files_count", 505, "int"),
        required("deleted_files_count", 506, "int"),
        required("added_rows_count", 512, "long"),
        required("existing_rows_count", 513, "long"),
        required("deleted_rows_count", 514, "long"),
        optional(
            "partitions",
            507,
            list_type(508, &record_type("r508", summary)),
        ),
        optional("key_metadata", 519, "bytes"),
    ];
    let summary = |field: &FieldSummary| {
        let flags = [field.contains_null.into(), nullable(field.contains_nan)];
        record(flags.into_iter().chain(field.bounds.clone().map(nullable)))
    };
    let mut records = manifests.iter().map(|manifest| {
        let mut values = vec![
            manifest.uri.as_str().into(),
            manifest.length.into(),
            manifest.spec_id.into(),
            Value::Int(manifest.has_deletes.into()),
            manifest.sequence_number.into(),
            manifest.min_sequence_number.into(),
            manifest.added_snapshot_id.into(),
        ];
        values.extend(manifest.files.map(int).map(Value::Int));
        values.extend(manifest.rows.map(Value::Long));
        let partitions = manifest.partitions.as_ref();
        values.push(nullable(
            partitions.map(|fields| Value::Array(fields.iter().map(summary).collect())),
        ));
        values.push(nullable(manifest.key_metadata.clone()));
        record(values)
    });
    let header = [
        ("snapshot-id", snapshot.snapshot_id.to_string()),
        (
            "parent-snapshot-id",
            json!(snapshot.parent_snapshot_id).to_string(),
        ),
        ("sequence-number", snapshot.sequence_number.to_string()),
    ];
    encode(&record_type("manifest_file", fields), &header, &mut records)
}

/// Encodes the manifests of one partition spec.
pub(crate) struct ManifestWriter {
    spec_id: i32,
    types: Vec<Type>,
    schema: Json,
    header: Vec<(&'static str, String)>,
}

impl ManifestWriter {
    pub(crate) fn new(table: &TableMetadata, spec_id: i32) -> Result<Self> {
        let spec = table.spec(spec_id)?;
        let types = table.partition_types(spec)?;
        Ok(Self {
            spec_id,
            schema: entry_type(spec, &types),
            types,
            header: vec![
                ("schema", json!(table.schema()?).to_string()),
                ("schema-id", table.current_schema_id.to_string()),
                ("partition-spec", json!(spec.fields).to_string()),
                ("partition-spec-id", spec_id.to_string()),
            ],
        })
    }

    /// Returns a manifest of a snapshot, and its description without a URI.
    pub(crate) fn encode(
        &self,
        snapshot: &Snapshot,
        entries: &[Entry],
    ) -> Result<(Bytes, ManifestFile)> {
        let mut records = entries.iter().map(|entry| {
            record([
                Value::Int(entry.status as i32),
                nullable(Some(entry.snapshot_id)),
                nullable(Some(entry.sequence_number)),
                nullable(entry.file_sequence_number),
                self.data_file(&entry.file),
            ])
        });
        let has_deletes = entries.iter().any(|entry| entry.file.content != 0);
        let mut header = self.header.clone();
        header.push((
            "content",
            if has_deletes { "deletes" } else { "data" }.to_owned(),
        ));
        let bytes = encode(&self.schema, &header, &mut records)?;
        let sums = |count: fn(&Entry) -> i64| {
            [Status::Added, Status::Existing, Status::Deleted].map(|status| {
                entries
                    .iter()
                    .filter(|entry| entry.status == status)
                    .map(count)
                    .sum()
            })
        };
        let live = entries
            .iter()
            .filter(|entry| entry.status != Status::Deleted);
        let summaries = self.types.iter().enumerate().map(|(at, value_type)| {
            summary(
                value_type,
                &entries
                    .iter()
                    .filter_map(|entry| entry.file.partition.get(at))
                    .collect::<Vec<_>>(),
            )
        });
        let manifest = ManifestFile {
            uri: String::new(),
            length: (bytes.len() as u64).cast_signed(),
            spec_id: self.spec_id,
            has_deletes,
            sequence_number: snapshot.sequence_number,
            min_sequence_number: live
                .map(|entry| entry.sequence_number)
                .fold(snapshot.sequence_number, i64::min),
            added_snapshot_id: snapshot.snapshot_id,
            files: sums(|_| 1),
            rows: sums(|entry| entry.file.rows.cast_signed()),
            partitions: summaries.collect(),
            key_metadata: None,
        };
        Ok((bytes, manifest))
    }

    fn data_file(&self, file: &DataFile) -> Value {
        let metrics = &file.metrics;
        let partition = file.partition.iter().zip(&self.types);
        record([
            Value::Int(int(file.content)),
            file.uri.as_str().into(),
            file.format.as_str().into(),
            record(
                partition.map(|(datum, value_type)| nullable(partition_value(datum, value_type))),
            ),
            file.rows.cast_signed().into(),
            file.bytes.cast_signed().into(),
            by_column(&metrics.column_sizes),
            by_column(&metrics.value_counts),
            by_column(&metrics.null_value_counts),
            by_column(&metrics.nan_value_counts),
            by_column(&metrics.lower_bounds),
            by_column(&metrics.upper_bounds),
            nullable(metrics.key_metadata.clone()),
            non_empty(metrics.split_offsets.iter().copied().map(Value::Long)),
            nullable(None::<Value>),
            nullable(
                metrics
                    .sort_order_id
                    .or_else(|| (file.content == 0).then_some(0)),
            ),
        ])
    }
}

fn entry_type(spec: &PartitionSpec, types: &[Type]) -> Json {
    let partition = spec.fields.iter().zip(types).map(|(field, value_type)| {
        let by_id = format!("p{}", field.field_id);
        let is_avro_name = field.name.starts_with(|c: char| !c.is_ascii_digit())
            && field
                .name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '_');
        optional(
            if is_avro_name { &field.name } else { &by_id },
            field.field_id,
            partition_type(&by_id, value_type),
        )
    });
    let data_file = [
        required("content", 134, "int"),
        required("file_path", 100, "string"),
        required("file_format", 101, "string"),
        required("partition", 102, record_type("r102", partition)),
        required("record_count", 103, "long"),
        required("file_size_in_bytes", 104, "long"),
        by_column_type("column_sizes", 108, 117, "long"),
        by_column_type("value_counts", 109, 119, "long"),
        by_column_type("null_value_counts", 110, 121, "long"),
        by_column_type("nan_value_counts", 137, 138, "long"),
        by_column_type("lower_bounds", 125, 126, "bytes"),
        by_column_type("upper_bounds", 128, 129, "bytes"),
        optional("key_metadata", 131, "bytes"),
        optional("split_offsets", 132, list_type(133, &"long".into())),
        optional("equality_ids", 135, list_type(136, &"int".into())),
        optional("sort_order_id", 140, "int"),
    ];
    let entry = [
        required("status", 0, "int"),
        optional("snapshot_id", 1, "long"),
        optional("sequence_number", 3, "long"),
        optional("file_sequence_number", 4, "long"),
        required("data_file", 2, record_type("r2", data_file)),
    ];
    record_type("manifest_entry", entry)
}

fn partition_type(name: &str, value_type: &Type) -> Json {
    match value_type {
        Type::Date => json!({"type": "int", "logicalType": "date"}),
        Type::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Type::Timestamp | Type::Timestamptz => {
            json!({"type": "long", "logicalType": "timestamp-micros"})
        }
        Type::Binary => "bytes".into(),
        Type::Fixed(size) => json!({"type": "fixed", "name": name, "size": size}),
        Type::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Type::Decimal(digits, scale) => {
            let size = (u128::BITS + 1 - 10_u128.saturating_pow((*digits).into()).leading_zeros())
                .div_ceil(8);
            json!({"type": "fixed", "name": name, "size": size, "logicalType": "decimal", "precision": digits, "scale": scale})
        }
        same_in_avro => same_in_avro.to_string().into(),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the value was a float")]
fn partition_value(datum: &Datum, value_type: &Type) -> Option<Value> {
    Some(match (datum, value_type) {
        (Datum::Null, _) => return None,
        (Datum::Integer(flag), Type::Boolean) => Value::Boolean(*flag != 0),
        (Datum::Integer(number), Type::Int | Type::Date) => Value::Int(int(*number)),
        (Datum::Integer(bits), Type::Float) => {
            Value::Float(f64::from_bits(bits.cast_unsigned()) as f32)
        }
        (Datum::Integer(bits), Type::Double) => Value::Double(f64::from_bits(bits.cast_unsigned())),
        (Datum::Integer(number), _) => Value::Long(*number),
        (Datum::Bytes(bytes), Type::Decimal(..)) => {
            apache_avro::Decimal::new(bytes).map_or(Value::Null, Value::Decimal)
        }
        (Datum::Bytes(bytes), Type::Uuid | Type::Fixed(_)) => {
            Value::Fixed(bytes.len(), bytes.clone())
        }
        (Datum::Bytes(bytes), Type::String) => {
            Value::String(String::from_utf8_lossy(bytes).into_owned())
        }
        (Datum::Bytes(bytes), _) => Value::Bytes(bytes.clone()),
    })
}

/// Returns `None` for a type whose order is not that of [`Datum`]. Readers then open the manifest for every query.
fn summary(value_type: &Type, values: &[&Datum]) -> Option<FieldSummary> {
    let width = match value_type {
        Type::Float | Type::Double | Type::Decimal(..) | Type::Uuid => return None,
        Type::Boolean => 1,
        Type::Int | Type::Date => 4,
        _ => 8,
    };
    let serialized = |datum: Option<&&Datum>| match datum? {
        Datum::Null => None,
        Datum::Integer(number) => Some(number.to_le_bytes().into_iter().take(width).collect()),
        Datum::Bytes(bytes) => Some(bytes.clone()),
    };
    let present = values.iter().filter(|value| ***value != Datum::Null);
    Some(FieldSummary {
        contains_null: values.contains(&&Datum::Null),
        contains_nan: Some(false),
        bounds: [present.clone().min(), present.max()].map(serialized),
    })
}
