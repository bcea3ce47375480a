//! Builds the batches of one partition, at their first offsets and leader epochs.

use std::collections::BTreeSet;

use broker_client::protocol::record::{self, BatchBuilder, Compression, RecordBatch, stamp};
use loader_rows::raw_records::PackedRecord;

use super::ArchivedTopic;
use crate::error::{Error, internal, refused};

const BATCH_BYTES: usize = 256 << 10;

struct OpenBatch {
    builder: BatchBuilder,
    base_offset: i64,
    /// The first offset that it cannot take.
    limit: i64,
    leader_epoch: i32,
}

pub(super) struct PartitionBatches<'a> {
    topic: &'a ArchivedTopic,
    partition: i32,
    compression: Compression,
    /// A batch ends before each of these, so that a target with other offsets can place the groups exactly.
    group_offsets: BTreeSet<i64>,
    /// The offset after the last record, at first the target's position.
    next_offset: i64,
    open: Option<OpenBatch>,
    finished: Vec<RecordBatch>,
}

fn failed(error: record::Error) -> Error {
    internal("cannot build a record batch", error)
}

impl<'a> PartitionBatches<'a> {
    pub(super) const fn new(
        topic: &'a ArchivedTopic,
        partition: i32,
        next_offset: i64,
        compression: Compression,
        group_offsets: BTreeSet<i64>,
    ) -> Self {
        Self {
            topic,
            partition,
            compression,
            group_offsets,
            next_offset,
            open: None,
            finished: Vec::new(),
        }
    }

    /// Returns the bytes that the record takes.
    pub(super) fn push(&mut self, record: &PackedRecord<'_>) -> Result<usize, Error> {
        if record.offset < self.next_offset {
            return Err(refused(
                format!(
                    "the dataset has offset {} of {}-{} twice",
                    record.offset, self.topic.name, self.partition
                ),
                "`logferry verify JOB` names the files",
            ));
        }
        let is_deleted = self.topic.is_deleted(self.partition, record.offset);
        let value = record.value.filter(|_| !is_deleted);
        let bytes = value.map_or(0, <[u8]>::len);
        if self.open.as_ref().is_some_and(|open| {
            record.offset >= open.limit || open.builder.size_estimate() + bytes > BATCH_BYTES
        }) {
            self.close()?;
        }
        if self.open.is_none() {
            self.begin(record.offset, self.compression);
        }
        let Some(OpenBatch {
            builder,
            base_offset,
            ..
        }) = &mut self.open
        else {
            return Ok(0);
        };
        let before = builder.size_estimate();
        builder.skip_to(i32::try_from(record.offset - *base_offset).unwrap_or(i32::MAX));
        builder
            .push(record.timestamp_ms, record.key, value, &record.headers)
            .map_err(failed)?;
        self.next_offset = record.offset + 1;
        Ok(builder.size_estimate() - before)
    }

    /// Ends the log at `end` with a batch without records, if its last offsets have none. A longer last batch would
    /// contradict a load that has seen a transaction's marker there.
    pub(super) fn end_at(&mut self, end: i64) -> Result<(), Error> {
        if self.next_offset < end {
            self.close()?;
            self.begin(end - 1, Compression::None);
            self.next_offset = end;
        }
        Ok(())
    }

    pub(super) fn take(&mut self) -> Result<Vec<RecordBatch>, Error> {
        self.close()?;
        Ok(std::mem::take(&mut self.finished))
    }

    fn begin(&mut self, base_offset: i64, compression: Compression) {
        let (end, _, leader_epoch) = self
            .topic
            .range_at(self.partition, base_offset)
            .unwrap_or_default();
        let next_group = self
            .group_offsets
            .range(base_offset.saturating_add(1)..)
            .next();
        let end = next_group.map_or(end, |offset| end.min(*offset));
        self.open = Some(OpenBatch {
            builder: BatchBuilder::new(compression),
            base_offset,
            limit: end.min(base_offset.saturating_add(i32::MAX.into())),
            leader_epoch,
        });
    }

    fn close(&mut self) -> Result<(), Error> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        let mut bytes = Vec::from(open.builder.build().map_err(failed)?);
        stamp(&mut bytes, open.base_offset, open.leader_epoch).map_err(failed)?;
        self.finished
            .push(RecordBatch::parse(bytes.into()).map_err(failed)?);
        Ok(())
    }
}
