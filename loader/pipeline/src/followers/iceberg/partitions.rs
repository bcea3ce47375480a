//! Translates between the directories of a run and the partitions of a table.

use arrow_schema::DataType;
use futures::TryStreamExt;
use jiff::tz::TimeZone;
use loader_dataset::Error as DatasetError;
use loader_dataset::data_file::ParquetFile;
use loader_dataset::manifest::PublishedFile;
use loader_iceberg::partition::{Datum, PartitionField, PartitionSpec};
use loader_iceberg::schema::Type;
use loader_rows::conform::field_id;
use loader_rows::partitioner::OwnerRules;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::columns::TableSchema;
use crate::columns::iceberg::EVENT_TIME;
use crate::job::TimeGrain;
use crate::partitioner::{DEFAULT_PARTITION, GroupKey, Grouping};

/// The partition fields of a grouping: its time keys together, then each column.
#[derive(Debug)]
pub(super) struct PartitionLayout {
    pub(super) fields: Vec<PartitionField>,
    /// Each key of the grouping, with its field and the type of its column.
    keys: Vec<(GroupKey, PartitionField, DataType)>,
    grain: Option<TimeGrain>,
}

impl PartitionLayout {
    /// Takes a grouping that was checked against the columns.
    pub(super) fn new(grouping: &Grouping, schema: &TableSchema, field_ids: &[i32]) -> Self {
        let (stored, grain) = (schema.table_arrow(field_ids), TimeGrain::of(grouping));
        let of_key = |key: &GroupKey| {
            let (name, transform, source) = match &key.column {
                Some(column) => (
                    key.name.clone(),
                    "identity",
                    schema.key_field(column, &stored)?,
                ),
                None => {
                    let transform = grain?.transform();
                    (
                        format!("{EVENT_TIME}_{transform}"),
                        transform,
                        stored.field_with_name(EVENT_TIME).ok()?.clone(),
                    )
                }
            };
            Some((
                key.clone(),
                PartitionField::new(&name, transform, field_id(&source)?),
                source.data_type().clone(),
            ))
        };
        let mut keys: Vec<_> = grouping.keys.iter().filter_map(of_key).collect();
        keys.sort_by_key(|(key, ..)| key.column.is_some());
        let mut fields: Vec<PartitionField> = Vec::new();
        for (_, field, _) in &keys {
            if !fields.iter().any(|known| known.is_like(field)) {
                fields.push(field.clone());
            }
        }
        Self {
            fields,
            keys,
            grain,
        }
    }

    /// Returns the partition of a run's file, or `None` if its path lacks a key.
    pub(super) fn values(&self, file: &PublishedFile) -> Option<Vec<Datum>> {
        let value = |field: &PartitionField| {
            let (key, _, data_type) = self.keys.iter().find(|(_, own, _)| own.is_like(field))?;
            if key.column.is_none() {
                return file.min_event_time_ms.map_or(Some(Datum::Null), |ms| {
                    self.grain?.number(ms).map(Datum::Integer)
                });
            }
            let text = file
                .path
                .split('/')
                .find_map(|segment| segment.strip_prefix(&key.name)?.strip_prefix('='))?;
            Some(match (text, data_type) {
                (DEFAULT_PARTITION, _) => Datum::Null,
                (_, DataType::Utf8) => Datum::Bytes(percent_decode_str(text).collect()),
                (_, DataType::Boolean) => Datum::Integer((text == "true").into()),
                _ => Datum::Integer(text.parse().ok().or_else(|| days_of(text))?),
            })
        };
        self.fields.iter().map(value).collect()
    }

    /// Returns the directory in which a load would put the rows of a partition; `None` if its spec does not tell.
    pub(super) fn directory(&self, spec: &PartitionSpec, partition: &[Datum]) -> Option<String> {
        let segment = |(key, field, data_type): &(GroupKey, PartitionField, DataType)| {
            let value = partition.get(
                spec.fields
                    .iter()
                    .position(|stored| stored.is_like(field))?,
            )?;
            let formatted = |grain: TimeGrain, number, format: &str| {
                Some(
                    grain
                        .start(number)?
                        .to_zoned_datetime(TimeZone::UTC)
                        .strftime(format)
                        .to_string(),
                )
            };
            let text = match (value, &key.time, data_type) {
                (Datum::Integer(number), Some(format), _) => {
                    formatted(self.grain?, *number, format)?.into_bytes()
                }
                (Datum::Integer(days), None, DataType::Date32) => {
                    formatted(TimeGrain::Day, *days, "%Y-%m-%d")?.into_bytes()
                }
                (Datum::Integer(number), None, DataType::Boolean) => {
                    (*number != 0).to_string().into_bytes()
                }
                (Datum::Integer(number), None, _) => number.to_string().into_bytes(),
                (Datum::Bytes(bytes), ..) => bytes.clone(),
                _ => return Some(format!("{}={DEFAULT_PARTITION}/", key.name)),
            };
            Some(format!(
                "{}={}/",
                key.name,
                percent_encode(&text, NON_ALPHANUMERIC)
            ))
        };
        self.keys.iter().map(segment).collect()
    }
}

/// Returns the owner's partition fields, if a run has followed them.
pub(super) fn owner_fields(rules: &OwnerRules) -> Option<Vec<PartitionField>> {
    let rules = rules.partitioning.as_ref()?.iter();
    Some(
        rules
            .map(|rule| PartitionField::new(&rule.name, &rule.transform, rule.source_id))
            .collect(),
    )
}

/// Returns the partition of a file that follows its owner's spec, whose values have these types.
pub(super) async fn owner_values(
    rules: &OwnerRules,
    (file, opened): (&PublishedFile, ParquetFile),
    types: &[Type],
) -> Result<Option<Vec<Datum>>, DatasetError> {
    if !rules.reveals_values() {
        return Ok(values_in(file.path.split('/').skip(1), types));
    }
    let mut batches = opened.rows(
        None,
        Some(&|stored| rules.source_columns(stored)),
        Some(vec![0]),
    )?;
    let directory = batches
        .try_next()
        .await?
        .and_then(|rows| rules.directory_of(&rows));
    Ok(directory.and_then(|directory| values_in(directory.split('/'), types)))
}

fn values_in<'a>(
    mut segments: impl Iterator<Item = &'a str>,
    types: &[Type],
) -> Option<Vec<Datum>> {
    let value = |value_type: &Type| {
        Some(match (segments.next()?.split_once('=')?.1, value_type) {
            (DEFAULT_PARTITION, _) => Datum::Null,
            (text, Type::String) => Datum::Bytes(percent_decode_str(text).collect()),
            (hex, Type::Binary | Type::Uuid | Type::Decimal(..)) => Datum::Bytes(
                (0..hex.len())
                    .step_by(2)
                    .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
                    .collect::<Option<_>>()?,
            ),
            (text, _) => Datum::Integer(text.parse().ok().or_else(|| days_of(text))?),
        })
    };
    types.iter().map(value).collect()
}

fn days_of(date: &str) -> Option<i64> {
    let since = date
        .parse::<jiff::civil::Date>()
        .ok()?
        .duration_since(jiff::civil::date(1970, 1, 1));
    Some(since.as_hours() / 24)
}
