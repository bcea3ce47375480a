//! The keys in the path of a dataset's file, as typed columns.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::arrow::error::ArrowError;
use loader_rows::columns::TableSchema;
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
