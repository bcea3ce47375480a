//! Inferred columns: samples from the first and the newest records of every partition.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::{BatchKind, Client, FetchOptions};
use futures::future::BoxFuture;

use crate::config::JobConfig;
use crate::error::{Error, Exit, chain};
use crate::plan::Plan;
use crate::quantity::in_bytes;
use crate::schema::{Sampler, TableSchema};
use crate::snapshot::{self, SourceSnapshot, isolation};
use crate::task::decompressed_cap;

/// Records sampled at each end, shared among the partitions.
const RECORDS: usize = 10_000;
/// Records sampled at each end of a partition, however many partitions there are.
const LEAST_RECORDS: usize = 100;
/// Bytes sampled at each end, shared among the partitions; each gets one batch at least.
const BYTES: usize = 32 << 20;
/// The last offsets of a partition, which are sampled even if the ones before them were large.
const TIP: i64 = 3;

/// An offset range of a partition to sample.
type Stretch<'a> = (&'a TopicName, i32, Range<i64>);

/// Infers the columns that the first run of `job` would have.
///
/// # Errors
/// A topic does not exist, the source cannot be read, or no record is a JSON object.
pub fn columns<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Result<TableSchema, Error>> {
    Box::pin(async move {
        let source = snapshot::take(client, job, topics, None, None).await?;
        first_columns(client, job, &source.without_missing()?).await
    })
}

/// Infers columns when no run has pinned any.
pub(crate) async fn first_columns(
    client: &Client,
    job: &JobConfig,
    source: &SourceSnapshot,
) -> Result<TableSchema, Error> {
    let stretches = source.logs().map(|(topic, partition, log)| {
        // A job that starts at the end of a log can only learn from older records.
        let start = log
            .start_at
            .filter(|start| (log.earliest..log.end).contains(start));
        (
            &topic.topic,
            partition,
            start.unwrap_or(log.earliest)..log.end,
        )
    });
    let mut sampler = Sampler::default();
    sample(client, job, stretches.collect(), &mut sampler).await?;
    if sampler.used() == 0 {
        return Err(Error::Refused {
            problem: "the columns cannot be inferred: the first and newest records contain no JSON object".to_owned(),
            remedy: "inspect the records with `logferry cat`; if there are none yet, produce some, or declare \
                 the columns in `[schema]`".to_owned(),
        });
    }
    Ok(TableSchema::default().grown(&sampler, job.path_keys()))
}

/// Adds columns for the new fields in the ranges of a plan. A failure only delays them: the rest column keeps
/// these fields until a later run finds them.
pub(crate) async fn grown_columns(client: &Client, job: &JobConfig, plan: &Plan) -> TableSchema {
    let stretches = plan
        .partitions
        .iter()
        .map(|p| (&p.topic, p.partition, p.start..p.end));
    let mut sampler = Sampler::beside(&plan.schema.columns);
    if let Err(error) = sample(client, job, stretches.collect(), &mut sampler).await {
        tracing::warn!(error = %chain(&error), "cannot sample for new fields; the rest column keeps them");
    }
    plan.schema.grown(&sampler, job.path_keys())
}

async fn sample(
    client: &Client,
    job: &JobConfig,
    mut stretches: Vec<Stretch<'_>>,
    sampler: &mut Sampler,
) -> Result<(), Error> {
    stretches.retain(|(.., offsets)| !offsets.is_empty());
    let shares = stretches.len().max(1);
    let reader = SampleReader {
        client,
        job,
        records: (RECORDS / shares).max(LEAST_RECORDS),
        bytes: BYTES / shares,
    };
    let newest = i64::try_from(reader.records).unwrap_or(TIP);
    for (topic, partition, Range { start, end }) in stretches {
        let mut position = start;
        for from in [start, end - newest, end - TIP] {
            match reader
                .read((topic, partition, position.max(from)..end), sampler)
                .await
            {
                Ok(reached) => position = reached,
                // The task that reads the corrupt data reports it, unless the operator skips it.
                Err(error) if error.exit() == Exit::Data => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Reads a bounded sample.
struct SampleReader<'a> {
    client: &'a Client,
    job: &'a JobConfig,
    records: usize,
    bytes: usize,
}

impl SampleReader<'_> {
    /// Feeds the first batches of a stretch to `sampler`, and returns the offset after them.
    async fn read(
        &self,
        (topic, partition, offsets): Stretch<'_>,
        sampler: &mut Sampler,
    ) -> Result<i64, Error> {
        let source = &self.job.source;
        let options = FetchOptions {
            isolation: isolation(source.isolation),
            prefetch_bytes: Some(512 << 10),
        };
        let cap = decompressed_cap(in_bytes(source.max_batch_bytes));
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
                for value in wanted.filter_map(|record| record.value) {
                    sampler.add(value);
                    count += 1;
                }
            }
        }
        Ok(fetch.position())
    }
}
