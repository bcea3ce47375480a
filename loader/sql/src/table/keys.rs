//! The keys in the path of a dataset's file, as typed columns.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, StringArray, new_empty_array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimestampMicrosecondType};
use datafusion::arrow::error::ArrowError;
use loader_dataset::manifest::Manifest;
use loader_rows::columns::TableSchema;
use loader_rows::conform::field_id;
use loader_rows::partitioner::{DEFAULT_PARTITION, GroupKey, Grouping};
use percent_encoding::percent_decode_str;

/// The key that holds the number of a row's run. It is null in the tail.
pub(super) const RUN: &str = "run";

/// The grouping keys of a dataset, then [`RUN`] unless it belongs to an Iceberg table, which merges its runs.
#[derive(Debug, Clone, Default)]
pub(crate) struct DirectoryKeys {
    pub(super) fields: Vec<Field>,
    /// The names of the keys that come from the event time or the run.
    pub(super) derived: Vec<String>,
}

impl DirectoryKeys {
    pub(super) fn new(grouping: &Grouping, schema: &TableSchema, has_runs: bool) -> Self {
        let keys = grouping.keys.iter();
        let keys = keys.map(|key| Field::new(&key.name, key_type(key, schema), true));
        let times = grouping.keys.iter().filter(|key| key.time.is_some());
        Self {
            derived: times
                .map(|key| key.name.clone())
                .chain(has_runs.then(|| RUN.to_owned()))
                .collect(),
            fields: keys
                .chain(has_runs.then(|| Field::new(RUN, DataType::Int64, true)))
                .collect(),
        }
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.fields.iter().any(|key| key.name() == name)
    }
}

/// Returns the value of `key` in each path, such as `run=000001/dt=2026-11-30/hour=13`.
pub(super) fn values<'a>(
    key: &Field,
    paths: impl Iterator<Item = &'a str>,
) -> Result<ArrayRef, ArrowError> {
    let value = |path: &'a str| {
        let mut segments = path.split('/');
        let value =
            segments.find_map(|segment| segment.strip_prefix(key.name())?.strip_prefix('='))?;
        (value != DEFAULT_PARTITION).then(|| percent_decode_str(value).decode_utf8_lossy())
    };
    let texts: ArrayRef = Arc::new(paths.map(value).collect::<StringArray>());
    cast(&texts, key.data_type())
}

/// The column of a table from which a key is computed.
#[derive(Debug)]
pub(super) struct KeySource {
    /// It has the key's name, and the id of the stored column.
    pub(super) column: FieldRef,
    /// The id of the field that has the values, which may lie inside the column.
    id: Option<i32>,
    time_format: Option<String>,
}

impl KeySource {
    pub(super) fn all_of(run: &Manifest) -> Vec<Self> {
        let stored = run
            .schema
            .table_arrow(run.table.as_ref().map_or(&[], |pin| &pin.field_ids));
        let source = |key: &GroupKey| {
            let id = match &key.column {
                Some(path) => field_id(&run.schema.key_field(path, &stored)?),
                None => field_id(stored.fields().last()?),
            };
            let column = stored.fields().iter().find(|column| {
                values_with_id(column, &new_empty_array(column.data_type()), id).is_some()
            })?;
            Some(Self {
                column: Field::clone(column)
                    .with_name(&key.name)
                    .with_nullable(true)
                    .into(),
                id,
                time_format: key.time.clone(),
            })
        };
        run.grouping.keys.iter().filter_map(source).collect()
    }

    /// Returns the key of each row.
    pub(super) fn values(&self, rows: &RecordBatch, key: &Field) -> Result<ArrayRef, ArrowError> {
        let column = rows.column(rows.schema_ref().index_of(key.name())?);
        let values = values_with_id(&self.column, column, self.id).unwrap_or(column);
        let Some((format, times)) = self
            .time_format
            .as_ref()
            .zip(values.as_primitive_opt::<TimestampMicrosecondType>())
        else {
            return cast(values, key.data_type());
        };
        let text = |time: Option<i64>| {
            Some(
                jiff::Timestamp::from_microsecond(time?)
                    .ok()?
                    .strftime(format)
                    .to_string(),
            )
        };
        cast(
            &times.iter().map(text).collect::<StringArray>(),
            key.data_type(),
        )
    }
}

fn values_with_id<'a>(
    field: &Field,
    values: &'a ArrayRef,
    id: Option<i32>,
) -> Option<&'a ArrayRef> {
    if field_id(field) == id {
        return Some(values);
    }
    let outer = values.as_struct_opt()?;
    outer
        .fields()
        .iter()
        .zip(outer.columns())
        .find_map(|(field, values)| values_with_id(field, values, id))
}

/// Types a key so that comparisons mean what they say: `hour = 5` finds `hour=05`.
fn key_type(key: &GroupKey, schema: &TableSchema) -> DataType {
    let mut columns = schema.columns.iter();
    let column = columns.find(|column| Some(&column.name) == key.column.as_ref());
    match (column, key.time.as_deref()) {
        (Some(column), _) => column.column_type.to_arrow(),
        (None, Some("%Y-%m-%d")) => DataType::Date32,
        (None, Some("%Y" | "%m" | "%d" | "%j" | "%H" | "%M")) => DataType::Int64,
        (None, _) => DataType::Utf8,
    }
}
