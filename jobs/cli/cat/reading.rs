//! The ranges that `cat` reads.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Record, RecordBatch, Records};
use broker_client::{
    BatchKind, Client, Error, FetchOptions, IsolationLevel, RangeFetch, ReadAheadOptions,
};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};

/// The size limit of a decompressed batch.
const MAX_DECOMPRESSED: usize = 256 << 20;

/// The number of ranges to read at a time, where there is a choice. Each takes a connection and a buffer.
pub(super) const MAX_OPEN: usize = 64;

const READ_AHEAD_BYTES: usize = 16 << 20;

const PARTITION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The offsets of a partition that are to be read.
#[derive(Clone)]
pub(super) struct PartitionRange {
    pub(super) topic: TopicName,
    pub(super) partition: i32,
    pub(super) range: Range<i64>,
}

/// Returns a client with which the small ones among these ranges share fetches, if their reads begin in this order.
pub(super) fn reading_ahead(
    client: &Client,
    parts: impl Iterator<Item = PartitionRange>,
) -> Client {
    let ranges = parts.map(|part| (part.topic, part.partition, part.range));
    client.reading_ahead(
        ranges.collect(),
        ReadAheadOptions::new(IsolationLevel::ReadCommitted, READ_AHEAD_BYTES),
    )
}

/// Yields the endless range of each partition that `topics` have or get beyond the `known` ones.
pub(super) fn added_partitions<'a>(
    client: &'a Client,
    topics: &'a [TopicName],
    known: &[PartitionRange],
) -> impl Stream<Item = Result<PartitionRange, Error>> + use<'a> {
    let known: BTreeSet<_> = known
        .iter()
        .map(|part| (part.topic.clone(), part.partition))
        .collect();
    let rounds = stream::try_unfold(known, async move |mut known| {
        if topics.is_empty() {
            return Ok::<_, Error>(None);
        }
        tokio::time::sleep(PARTITION_CHECK_INTERVAL).await;
        let mut added = Vec::new();
        for topic in client.topics(Some(topics)).await? {
            let mut new: Vec<i32> = topic
                .partitions
                .iter()
                .map(|found| found.partition)
                .collect();
            new.retain(|partition| known.insert((topic.name.clone(), *partition)));
            if new.is_empty() {
                continue;
            }
            for (partition, log) in client
                .log_ranges(&topic.name, &new, IsolationLevel::ReadCommitted)
                .await?
            {
                let (topic, range) = (topic.name.clone(), log?.start..i64::MAX);
                added.push(Ok(PartitionRange {
                    topic,
                    partition,
                    range,
                }));
            }
        }
        Ok(Some((stream::iter(added), known)))
    });
    rounds.try_flatten().fuse()
}

impl PartitionRange {
    pub(super) fn with_range(&self, range: Range<i64>) -> Self {
        Self {
            range,
            ..self.clone()
        }
    }

    /// Starts fetching, with the client's buffer size unless one is given.
    pub(super) fn open(self, client: &Client, prefetch_bytes: Option<usize>) -> OpenRange {
        let options = FetchOptions {
            isolation: IsolationLevel::ReadCommitted,
            prefetch_bytes,
        };
        let fetch = client.fetch_range(
            self.topic.clone(),
            self.partition,
            self.range.clone(),
            options,
        );
        OpenRange { part: self, fetch }
    }

    pub(super) fn decompress(&self, batch: &RecordBatch) -> Result<Records, Error> {
        batch
            .records(MAX_DECOMPRESSED)
            .map_err(|source| self.damaged(batch, source))
    }

    /// Returns those of a batch's records that lie in the range.
    pub(super) fn within<'a>(
        &'a self,
        batch: &'a RecordBatch,
        records: &'a Records,
    ) -> impl Iterator<Item = Result<Record<'a>, Error>> {
        records
            .iter()
            .filter(|record| !matches!(record, Ok(record) if !self.range.contains(&record.offset)))
            .map(|record| record.map_err(|source| self.damaged(batch, source)))
    }

    fn damaged(&self, batch: &RecordBatch, source: record::Error) -> Error {
        Error::CorruptBatch {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: batch.header().base_offset,
            source: source.into(),
        }
    }
}

/// A range that is being fetched.
pub(super) struct OpenRange {
    pub(super) part: PartitionRange,
    fetch: RangeFetch,
}

impl OpenRange {
    /// Returns the next batch of committed records.
    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>, Error> {
        while let Some(fetched) = self.fetch.next().await? {
            if fetched.kind == BatchKind::Data {
                return Ok(Some(fetched.batch));
            }
        }
        Ok(None)
    }
}
