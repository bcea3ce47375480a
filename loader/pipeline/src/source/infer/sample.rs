//! Samples the first and the newest records of every partition.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_client::{BatchKind, Client};

use crate::error::{Error, Exit};
use crate::job::JobConfig;
use crate::quantity::in_bytes;
use crate::scan::ScanSource;
use crate::scan::range::decompressed_cap;

/// Records sampled at each end, shared among the partitions.
const RECORDS: usize = 10_000;
/// Records sampled at each end of a partition, however many partitions there are.
const MIN_RECORDS: usize = 100;
/// Bytes sampled at each end, shared among the partitions; each gets one batch at least.
const BYTES: usize = 32 << 20;
/// The last offsets of a partition, which are sampled even if the ones before them were large.
const TIP: i64 = 3;

/// An offset range of a partition to sample.
pub(super) type SampleRange<'a> = (&'a TopicName, i32, Range<i64>);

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
    let reader = SampleReader {
        source: ScanSource {
            accepts_expiry: false,
            client,
            isolation: job.source.isolation,
            max_batch_bytes: in_bytes(job.source.max_batch_bytes),
            prefetch_bytes: 512 << 10,
            retry_deadline: job.source.retry_deadline.as_duration(),
            skips: &[],
        },
        records: (RECORDS / shares).max(MIN_RECORDS),
        bytes: BYTES / shares,
    };
    let newest = i64::try_from(reader.records).unwrap_or(TIP);
    for (topic, partition, Range { start, end }) in ranges {
        let mut position = start;
        for from in [start, end - newest, end - TIP] {
            match reader
                .read((topic, partition, position.max(from)..end), sampler)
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
    source: ScanSource<'a>,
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
        let cap = decompressed_cap(self.source.max_batch_bytes);
        let mut fetch = self.source.fetch(topic, partition, offsets.clone());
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
