//! Rejected records, stored with their coordinates and reason in a fixed schema: unchanged, or without their data.

use std::sync::{Arc, LazyLock};

use arrow_array::builder::{
    BinaryBuilder, Int32Builder, Int64Builder, StringBuilder, TimestampMillisecondBuilder,
};
use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{ArrowError, DataType, Field, Schema, SchemaRef, TimeUnit};
use broker_protocol::record::Record;

use crate::headers::{self, HeadersBuilder};

/// The start of the names of the audit's headers, which hold nothing of a record's data.
const AUDIT_PREFIX: &[u8] = b"logferry.";

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let timestamp = DataType::Timestamp(TimeUnit::Millisecond, Some(Arc::from("UTC")));
    Arc::new(Schema::new(vec![
        Field::new("topic", DataType::Utf8, false),
        Field::new("partition", DataType::Int32, false),
        Field::new("offset", DataType::Int64, false),
        Field::new("timestamp", timestamp, true),
        Field::new("key", DataType::Binary, true),
        Field::new("value", DataType::Binary, true),
        headers::field("headers"),
        Field::new("reason", DataType::Utf8, false),
    ]))
});

/// The schema of rejected records: `topic`, `partition`, `offset`, `timestamp` (null for -1),
/// `key`, `value`, `headers` (a list of name and value, order and duplicates kept; a name that is
/// not UTF-8, against the protocol, has replacement characters), `reason`.
#[must_use]
pub fn rejected_schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

/// Collects rejected records into one batch.
#[derive(Debug)]
pub(crate) struct RejectedBuilder {
    topic: StringBuilder,
    partition: Int32Builder,
    offset: Int64Builder,
    timestamp: TimestampMillisecondBuilder,
    key: BinaryBuilder,
    value: BinaryBuilder,
    headers: HeadersBuilder,
    reason: StringBuilder,
    withholds_data: bool,
}

impl RejectedBuilder {
    /// With `withholds_data`, a record has no key, only the audit's headers, and an empty value unless it is a tombstone.
    pub(crate) fn new(withholds_data: bool) -> Self {
        Self {
            withholds_data,
            topic: StringBuilder::new(),
            partition: Int32Builder::new(),
            offset: Int64Builder::new(),
            timestamp: TimestampMillisecondBuilder::new(),
            key: BinaryBuilder::new(),
            value: BinaryBuilder::new(),
            headers: HeadersBuilder::default(),
            reason: StringBuilder::new(),
        }
    }

    pub(crate) fn push(&mut self, topic: &str, partition: i32, record: &Record<'_>, reason: &str) {
        self.topic.append_value(topic);
        self.partition.append_value(partition);
        self.offset.append_value(record.offset);
        self.timestamp
            .append_option((record.timestamp != -1).then_some(record.timestamp));
        let is_whole = !self.withholds_data;
        self.key.append_option(record.key.filter(|_| is_whole));
        self.value
            .append_option(record.value.map(|value| if is_whole { value } else { &[] }));
        self.headers.push(
            record
                .headers
                .iter()
                .filter(|(name, _)| is_whole || name.starts_with(AUDIT_PREFIX)),
        );
        self.reason.append_value(reason);
    }

    pub(crate) fn finish(mut self) -> Result<RecordBatch, ArrowError> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(self.topic.finish()),
            Arc::new(self.partition.finish()),
            Arc::new(self.offset.finish()),
            Arc::new(self.timestamp.finish().with_timezone("UTC")),
            Arc::new(self.key.finish()),
            Arc::new(self.value.finish()),
            self.headers.finish()?,
            Arc::new(self.reason.finish()),
        ];
        RecordBatch::try_new(rejected_schema(), columns)
    }
}
