//! Reads rejected records back as the record batches that a transform takes.

use super::rejected_files::RejectedFile;
use crate::error::Error;
use crate::rejected::rejected_schema;
use arrow_array::RecordBatch;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{
    BatchBuilder, Compression, RecordBatch as KafkaBatch, Records, stamp,
};
use loader_dataset::data_file::FileRows;
use loader_dataset::history::{Rejected, each_rejected};

/// A rejected record, as a batch of its own with its original offset.
pub(super) struct StoredRecord {
    pub(super) topic: TopicName,
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) batch: Records,
}

impl RejectedFile {
    pub(super) async fn batches(&self) -> Result<FileRows, Error> {
        Ok(self.contents.read(&rejected_schema(), None).await?)
    }

    /// Restores the records of one of its [`Self::batches`].
    pub(super) fn records(&self, batch: &RecordBatch) -> Result<Vec<StoredRecord>, Error> {
        let mut records = Vec::new();
        let read = each_rejected(batch, &mut |record| records.push(restore(record)));
        let records = read.and_then(|()| records.into_iter().collect());
        Ok(records.ok_or_else(|| {
            self.contents
                .stored()
                .invalid("it does not hold rejected records")
        })?)
    }
}

fn restore(record: &Rejected<'_>) -> Option<StoredRecord> {
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| Some((str::from_utf8(name).ok()?, *value)));
    let mut builder = BatchBuilder::new(Compression::None);
    builder
        .push(
            record.timestamp_ms,
            record.key,
            record.value,
            &headers.collect::<Option<Vec<_>>>()?,
        )
        .ok()?;
    let mut bytes = Vec::from(builder.build().ok()?);
    stamp(&mut bytes, record.offset, -1).ok()?;
    Some(StoredRecord {
        topic: record.topic.parse().ok()?,
        partition: record.partition,
        offset: record.offset,
        batch: KafkaBatch::parse(bytes.into())
            .ok()?
            .records(usize::MAX)
            .ok()?,
    })
}
