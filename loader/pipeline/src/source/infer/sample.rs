//! Samples the first and the newest records of every partition.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_client::{BatchKind, Client, FetchOptions, ReadAheadOptions};

use crate::error::{Error, Exit};
use crate::job::JobConfig;
use crate::job::clients::isolation;
use crate::quantity::in_bytes;
use crate::scan::range::decompressed_cap;

/// Records sampled at each end, shared among the partitions.
const RECORDS: usize = 10_000;
/// Records sampled at each end of a partition, however many partitions there are.
const MIN_RECORDS: usize = 100;
/// Bytes sampled at each end, shared among the partitions; each gets one batch at least.
const BYTES: usize = 32 << 20;
/// The last offsets of a partition, which are sampled even if the ones before them were large.
const TIP: i64 = 3;
/// The buffer for each of the three parts: first, newest and last records.
const READ_AHEAD_BYTES: usize = 8 << 20;

/// An offset range of a partition to sample.
pub(super) type SampleRange<'a> = (&'a TopicName, i32, Range<i64>);

/// Offsets that begin with a record whose new field no sample had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MissedRange {
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    pub(crate) offsets: Range<i64>,
}

/// Receives each sampled record with its topic, including tombstones.
pub(super) type SampleVisitor<'a> = dyn FnMut(&TopicName, &Record<'_>) + Send + 'a;

pub(super) async fn sample(
    client: &Client,
    job: &JobConfig,
    mut ranges: Vec<SampleRange<'_>>,
    sampler: &mut SampleVisitor<'_>,
) -> Result<(), Error> {
    ranges.retain(|(.., offsets)| !offsets.is_empty());
    let shares = ranges.len().max(1);
    let (records, bytes) = ((RECORDS / shares).max(MIN_RECORDS), BYTES / shares);
    let newest = i64::try_from(records).unwrap_or(TIP);
    let mut options = ReadAheadOptions::new(isolation(job.source.isolation), READ_AHEAD_BYTES);
    options.range_bytes = bytes;
    // Each part begins this many offsets before the end of a range, or at its start.
    let parts = [i64::MAX, newest, TIP].map(|from_end| {
        let expected = ranges.iter().map(|(topic, partition, offsets)| {
            let start = offsets.start.max(offsets.end - from_end);
            // Every other offset may be the marker of a transaction.
            (
                TopicName::clone(topic),
                *partition,
                start..offsets.end.min(start + 2 * newest),
            )
        });
        (
            from_end,
            SampleReader {
                client: client.reading_ahead(expected.collect(), options),
                job,
                records,
                bytes,
            },
        )
    });
    for (topic, partition, Range { start, end }) in ranges {
        let mut position = start;
        for (from_end, reader) in &parts {
            match reader
                .read(
                    (topic, partition, position.max(end - from_end)..end),
                    sampler,
                )
                .await
            {
                Ok(reached) => position = reached,
                // The task that reads the corrupt data or the expired offsets reports them, or skips them.
                Err(error) if matches!(error.exit(), Exit::Data | Exit::OffsetsGone) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Reads a bounded sample.
struct SampleReader<'a> {
    client: Client,
    job: &'a JobConfig,
    records: usize,
    bytes: usize,
}

impl SampleReader<'_> {
    /// Feeds the first batches of a range to `sampler`, and returns the offset after them.
    async fn read(
        &self,
        (topic, partition, offsets): SampleRange<'_>,
        sampler: &mut SampleVisitor<'_>,
    ) -> Result<i64, Error> {
        let cap = decompressed_cap(in_bytes(self.job.source.max_batch_bytes));
        let options = FetchOptions {
            isolation: isolation(self.job.source.isolation),
            prefetch_bytes: Some(self.bytes.min(READ_AHEAD_BYTES)),
        };
        let mut fetch = self
            .client
            .fetch_range(topic.clone(), partition, offsets.clone(), options);
        let (mut count, mut bytes) = (0, 0);
        while count < self.records
            && bytes <= self.bytes
            && let Some(fetched) = fetch.next().await?
        {
            if fetched.kind == BatchKind::Data
                && let Ok(records) = fetched.batch.records(cap)
            {
                bytes += records.size_in_bytes();
                let wanted = records
                    .iter()
                    .map_while(Result::ok)
                    .filter(|record| offsets.contains(&record.offset));
                for record in wanted {
                    sampler(topic, &record);
                    count += usize::from(record.value.is_some());
                }
            }
        }
        Ok(fetch.position())
    }
}
