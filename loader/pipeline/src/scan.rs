//! The scan: offset ranges of partitions to Arrow batches. It needs no plan, staging directory or store.
//!
//! ```text
//! ScanSource ─► RangeReader: batches, counted by their headers ─► RecordTransform ─► ScanSink
//! ```
//! The transform's columns are the projection: no other field is decoded.

use std::ops::Range;
use std::time::Duration;

use broker_avro::framing::SchemaId;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Records;
use broker_client::{Client, FetchOptions, RangeFetch, ReadAheadOptions};
use loader_dataset::plan::{Isolation, Plan, TaskRange};
use loader_dataset::skip::Skip;
use tokio::sync::Mutex;

use self::progress::{Stage, StageClock};
use self::range::{RangeCounts, RangeReader};
use crate::decode::{FoundSchema, RecordPart};
use crate::error::Error;
use crate::job::clients::isolation;
use crate::transform::{RecordTransform, TransformError};

pub mod progress;
pub(crate) mod range;

/// The number of decoded rows that triggers a sort, unless the byte limit comes first. Sized to stay in the
/// CPU caches.
pub(crate) const DRAIN_ROWS: usize = 16 * 1024;

/// Reading the CPU clock costs as much as decoding a record, so the unpacking of a smaller batch counts as decoding.
const MIN_TIMED_BYTES: usize = 8 << 10;

/// A cluster, and the settings with which its ranges are read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ScanSource<'a> {
    pub(crate) client: &'a Client,
    pub(crate) isolation: Isolation,
    pub(crate) max_batch_bytes: usize,
    pub(crate) prefetch_bytes: usize,
    /// The wait for a batch after which the scan checks whether the log has become shorter.
    pub(crate) retry_deadline: Duration,
    /// The offsets to leave out.
    pub(crate) skips: &'a [Skip],
    /// True if offsets that retention has deleted are skipped too.
    pub(crate) accepts_expiry: bool,
}

impl<'a> ScanSource<'a> {
    /// Returns the source of a plan's ranges.
    pub(crate) fn of_plan(client: &'a Client, plan: &'a Plan, prefetch_bytes: usize) -> Self {
        let planned = &plan.source;
        Self {
            client,
            isolation: planned.isolation,
            max_batch_bytes: usize::try_from(planned.max_batch_bytes).unwrap_or(usize::MAX),
            prefetch_bytes,
            retry_deadline: Duration::from_millis(planned.retry_deadline_ms.unsigned_abs()),
            skips: &plan.skips,
            accepts_expiry: false,
        }
    }

    /// Returns a client with which these ranges share fetches, if they are read in this order.
    pub(crate) fn reading_ahead(&self, ranges: &[TaskRange]) -> Client {
        if ranges.len() < 2 {
            return self.client.clone();
        }
        let ranges = ranges
            .iter()
            .map(|range| (range.topic.clone(), range.partition, range.start..range.end));
        self.client.reading_ahead(
            ranges.collect(),
            ReadAheadOptions::new(isolation(self.isolation), self.prefetch_bytes),
        )
    }

    pub(crate) fn fetch(
        &self,
        topic: &TopicName,
        partition: i32,
        offsets: Range<i64>,
    ) -> RangeFetch {
        let options = FetchOptions {
            isolation: isolation(self.isolation),
            prefetch_bytes: Some(self.prefetch_bytes),
        };
        self.client
            .fetch_range(topic.clone(), partition, offsets, options)
    }
}

/// Receives the rows of a scan.
pub(crate) trait ScanSink {
    type Rows;

    /// Takes the pending rows in the form that the sink needs.
    fn drain(transform: &mut RecordTransform) -> Result<Self::Rows, TransformError>;
    /// Frees memory before a batch of `bytes` is decoded that exceeds the scan's own share.
    async fn make_room(&mut self, bytes: usize) -> Result<(), Error>;
    async fn write(&mut self, rows: Self::Rows) -> Result<(), Error>;
    /// Waits for a write that goes on in the background.
    async fn flush(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

/// Decodes ranges into a sink, within a share of the memory. CPU work happens on the caller's thread.
pub(crate) struct Scan<'a, S> {
    pub(crate) transform: RecordTransform,
    pub(crate) sink: S,
    /// The bytes of decoded rows at which they go to the sink.
    pub(crate) pending_bytes: usize,
    /// Locked while a larger batch or row is in memory. Concurrent scans share it.
    pub(crate) oversize: &'a Mutex<()>,
    pub(crate) clock: StageClock<'a>,
}

impl<S: ScanSink> Scan<'_, S> {
    /// Decodes a range and returns its counts. Its last rows reach the sink with the next range or [`Self::drain`].
    pub(crate) async fn read<F: Future<Output = Result<FoundSchema, Error>>>(
        &mut self,
        source: ScanSource<'_>,
        range: &TaskRange,
        writer_schema: impl Fn(RecordPart, SchemaId) -> F + Sync,
    ) -> Result<RangeCounts, Error> {
        let mut reader = RangeReader::new(source, range);
        while let Some((records, wanted)) = reader.next(self.clock.progress).await? {
            if records.size_in_bytes() >= MIN_TIMED_BYTES {
                self.clock.lap(Stage::Unpack);
            }
            self.push(
                (range.topic.as_str(), range.partition),
                records,
                wanted,
                &writer_schema,
            )
            .await?;
        }
        let mut counts = reader.finish()?;
        counts.loaded.counts.filtered = self.transform.take_filtered();
        Ok(counts)
    }

    /// Decodes the records of one batch whose offsets are `wanted`.
    pub(crate) async fn push<F: Future<Output = Result<FoundSchema, Error>>>(
        &mut self,
        (topic, partition): (&str, i32),
        records: Records,
        mut wanted: Range<i64>,
        writer_schema: impl Fn(RecordPart, SchemaId) -> F,
    ) -> Result<(), Error> {
        let (size, mut oversize) = (records.size_in_bytes(), None);
        if size > self.pending_bytes {
            oversize = Some(self.oversize.lock().await);
            self.sink.make_room(size).await?;
            self.transform.reserve_for_row(usize::MAX);
        } else {
            self.transform.reserve_for_row(self.pending_bytes);
        }
        while let Some(left) = self
            .transform
            .push(topic, partition, &records, wanted.clone())?
        {
            match self.transform.needed_schema() {
                Some(id) => {
                    let schema = writer_schema(self.transform.needed_schema_part(), id).await?;
                    self.transform.learn_schema(id, schema);
                }
                None => self.drain().await?,
            }
            if oversize.is_some() {
                self.sink.flush().await?;
            }
            if self.transform.needs_memory() {
                oversize = Some(self.oversize.lock().await);
                self.transform.reserve_for_row(usize::MAX);
            }
            wanted.start = left;
        }
        // A large batch is not kept while its rows are written.
        drop(records);
        if size >= MIN_TIMED_BYTES {
            self.clock.lap(Stage::Decode);
        }
        if oversize.is_some()
            || self.transform.rows_pending() >= DRAIN_ROWS
            || self.transform.bytes_pending() >= self.pending_bytes
        {
            self.drain().await?;
        }
        if oversize.is_some() {
            self.sink.flush().await?;
        }
        Ok(())
    }

    /// Passes the decoded rows to the sink.
    pub(crate) async fn drain(&mut self) -> Result<(), Error> {
        self.clock.lap(Stage::Decode);
        let rows = S::drain(&mut self.transform)?;
        self.clock.lap(Stage::Group);
        self.sink.write(rows).await?;
        self.clock.lap(Stage::Encode);
        Ok(())
    }
}
