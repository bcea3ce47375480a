//! The columns that identify the record of a row.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type, TimestampMillisecondType};
use arrow_array::{
    Array as _, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMillisecondArray,
};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use loader_rows::columns::iceberg::{EVENT_TIME, KAFKA_PARTITION};
use loader_rows::columns::{CLUSTER, OFFSET, PARTITION, TOPIC};
use loader_rows::conform::{Matching, conform};
use serde::{Deserialize, Serialize};

use crate::layout::RunNumber;
use crate::manifest::{FileKind, Manifest};

const HOUR_MS: i64 = 3_600_000;

/// The values that tell rows of a table with equal offsets apart.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RowScope {
    /// The column `_cluster`.
    pub cluster: Option<String>,
    /// The hour of the event time, in milliseconds since the epoch.
    pub hour_ms: Option<i64>,
    /// The run that has loaded it, unless another writer has rewritten it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<RunNumber>,
}

/// The coordinates of a batch. A column that the rows lack is null.
#[derive(Debug)]
pub struct Coordinates {
    topics: StringArray,
    partitions: Int32Array,
    offsets: Int64Array,
    clusters: StringArray,
    event_times: TimestampMillisecondArray,
}

impl Coordinates {
    /// Returns the names of the partition and of the event time, if any, in a run's data files.
    #[must_use]
    pub const fn names_in(run: &Manifest) -> [&'static str; 2] {
        match run.table {
            Some(_) => [KAFKA_PARTITION, EVENT_TIME],
            None => [PARTITION, ""],
        }
    }

    /// Returns the columns to read from a run's files of one kind.
    #[must_use]
    pub fn columns(run: &Manifest, kind: FileKind) -> SchemaRef {
        let [partition, event_time] = Self::names_in(run);
        let [topic, partition, offset] = match kind {
            FileKind::Rejected => ["topic", "partition", "offset"],
            FileKind::Data if !run.schema.coordinates => [""; 3],
            FileKind::Data => [TOPIC, partition, OFFSET],
        };
        let stored = run.file_schema(kind);
        let field = |(name, data_type)| {
            let ids = stored
                .field_with_name(name)
                .map(|field| field.metadata().clone());
            Field::new(name, data_type, true).with_metadata(ids.unwrap_or_default())
        };
        let fields = [
            (topic, DataType::Utf8),
            (partition, DataType::Int32),
            (offset, DataType::Int64),
            (
                if run.schema.cluster { CLUSTER } else { "" },
                DataType::Utf8,
            ),
            (event_time, DataType::Timestamp(TimeUnit::Millisecond, None)),
        ];
        Arc::new(Schema::new(Vec::from(fields.map(field))))
    }

    /// Takes the [`Self::columns`] out of a batch.
    pub fn of(rows: &RecordBatch, columns: &SchemaRef) -> Result<Self, ArrowError> {
        let rows = conform(rows, columns, Matching::Identity)?;
        Ok(Self {
            topics: rows.column(0).as_string().clone(),
            partitions: rows.column(1).as_primitive::<Int32Type>().clone(),
            offsets: rows.column(2).as_primitive::<Int64Type>().clone(),
            clusters: rows.column(3).as_string().clone(),
            event_times: rows
                .column(4)
                .as_primitive::<TimestampMillisecondType>()
                .clone(),
        })
    }

    /// The topic, the partition and the offset of a row.
    #[must_use]
    pub fn get(&self, row: usize) -> Option<(&str, i32, i64)> {
        let is_valid = self.topics.is_valid(row)
            && self.partitions.is_valid(row)
            && self.offsets.is_valid(row);
        is_valid.then(|| {
            (
                self.topics.value(row),
                self.partitions.value(row),
                self.offsets.value(row),
            )
        })
    }

    /// The event time of a table's row.
    #[must_use]
    pub fn event_time_ms(&self, row: usize) -> Option<i64> {
        self.event_times
            .is_valid(row)
            .then(|| self.event_times.value(row))
    }

    /// The cluster and the hour of a table's row, with its run.
    #[must_use]
    pub fn scope(&self, row: usize, run: Option<RunNumber>) -> RowScope {
        RowScope {
            run,
            cluster: self
                .clusters
                .is_valid(row)
                .then(|| self.clusters.value(row).to_owned()),
            hour_ms: self
                .event_time_ms(row)
                .map(|ms| ms - ms.rem_euclid(HOUR_MS)),
        }
    }
}
