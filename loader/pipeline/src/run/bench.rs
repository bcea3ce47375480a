//! Measures the cost of each stage of a load, and compares it with only decoding and encoding the same
//! records.
//!
//! ```text
//! sample: fetch into memory ─► pure limit: decode + encode, one thread, nothing else
//! load of the same ranges on one thread ─► CPU time by stage (Progress::spent) and of the whole process
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::{BinaryArray, RecordBatch};
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{Record, Records};
use broker_client::{BatchKind, Client, FetchOptions, FetchedBatch};
use broker_common::sync::Mutex;
use futures::future::BoxFuture;
use loader_dataset::plan::Plan;
use loader_store::Patience;
use rustix::time::ClockId;
use serde::Serialize;

use crate::decode::{Decoder, RecordPart, Refusal};
use crate::encode::parquet::ParquetEncoder;
use crate::error::{Error, config};
use crate::job::clients::{client_config, isolation};
use crate::run::load::{Load, Outcome};
use crate::run::memory::TaskMemory;
use crate::run::session::Session;
use crate::scan::DRAIN_ROWS;
use crate::scan::progress::{Progress, Stage, cpu_time};
use crate::scan::range::records_of;
use crate::source::schemas::SchemaResolver;
use crate::transform::{TransformError, coordinates};

/// CPU times of one round.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Round {
    /// Records loaded.
    pub records: u64,
    /// Bytes of the files.
    pub bytes: u64,
    /// CPU time of fetching alone.
    pub fetch: Duration,
    /// CPU time per stage.
    pub stages: BTreeMap<&'static str, Duration>,
    /// The whole load.
    pub load: Duration,
    /// Decoding in memory.
    pub pure_decode: Duration,
    /// Encoding in memory.
    pub pure_encode: Duration,
}

impl Round {
    /// Returns the ratio of the pure limit to the whole load; 1 means no overhead.
    #[must_use]
    pub fn share_of_limit(&self) -> f64 {
        let pure = self.pure_decode + self.pure_encode;
        pure.as_secs_f64() / self.load.as_secs_f64().max(f64::MIN_POSITIVE)
    }
}

/// Measures one round. `load` must have a single-threaded job and a location without a dataset.
///
/// Memory: all records of the plan.
///
/// # Errors
/// Same as [`Load::run`]. Also fails if the topics have no records.
pub fn round<'a>(load: &'a Load, patience: &'a Patience) -> BoxFuture<'a, Result<Round, Error>> {
    Box::pin(async move {
        // Each step connects by itself, so that the load's time includes its connections.
        let session = || Session::new(&load.job, patience.clone());
        let plan = load.dry_run(&session()).await?;
        let mut round = Round::default();
        let before = process_cpu();
        let sample = fetch(load, &plan).await?;
        round.fetch = process_cpu() - before;
        let (decode, encode) = pure_limit(load, &plan, &sample).await?;
        (round.pure_decode, round.pure_encode) = (decode, encode);
        drop(sample);

        let spent = Arc::new(StageTimes::default());
        let load = Load {
            progress: Arc::<StageTimes>::clone(&spent),
            ..load.clone()
        };
        let before = process_cpu();
        let outcome = load.run_without_tables(&session()).await?;
        round.load = process_cpu() - before;
        let Outcome::Published(manifest) = outcome else {
            let problem = "there is nothing to measure: the topics have no records";
            return Err(config(problem.to_owned()));
        };
        round.records = manifest.counts().rows;
        round.bytes = manifest.files.iter().map(|file| file.bytes).sum();
        round.stages = spent.take();
        Ok(round)
    })
}

fn process_cpu() -> Duration {
    cpu_time(ClockId::ProcessCPUTime)
}

/// The records of one partition range, as they were fetched.
struct FetchedRange {
    topic: TopicName,
    partition: i32,
    batches: Vec<Records>,
}

async fn fetch(load: &Load, plan: &Plan) -> Result<Vec<FetchedRange>, Error> {
    let client = Client::connect(client_config(&load.job)).await?;
    let memory = TaskMemory::for_tasks(&load.job.engine, 1, plan.parquet.row_group_bytes);
    let options = FetchOptions {
        isolation: isolation(plan.source.isolation),
        prefetch_bytes: Some(memory.prefetch_bytes),
    };
    let cap = usize::try_from(plan.source.max_batch_bytes).unwrap_or(usize::MAX);
    let mut samples = Vec::new();
    for range in plan.tasks.iter().flat_map(|task| &task.ranges) {
        let offsets = range.start..range.end;
        let mut fetch = client.fetch_range(range.topic.clone(), range.partition, offsets, options);
        let mut batches = Vec::new();
        while let Some(FetchedBatch { batch, kind }) = fetch.next().await? {
            if kind == BatchKind::Data {
                batches.push(records_of(range, &batch, cap)?);
            }
        }
        samples.push(FetchedRange {
            topic: range.topic.clone(),
            partition: range.partition,
            batches,
        });
    }
    Ok(samples)
}

/// Returns the CPU time to decode all samples, and to encode them into one file each.
async fn pure_limit(
    load: &Load,
    plan: &Plan,
    samples: &[FetchedRange],
) -> Result<(Duration, Duration), Error> {
    let (mut decode, mut encode) = (Duration::ZERO, Duration::ZERO);
    let mut decoder = decoder_for(load, plan, samples).await?;
    for sample in samples {
        let begin = cpu_time(ClockId::ThreadCPUTime);
        let rows = decode_all(plan, &mut decoder, sample)?;
        let decoded = cpu_time(ClockId::ThreadCPUTime);
        encode_all(plan, &rows)?;
        decode += decoded - begin;
        encode += cpu_time(ClockId::ThreadCPUTime) - decoded;
    }
    Ok((decode, encode))
}

/// Returns a decoder that has learnt the schema of every record.
async fn decoder_for(load: &Load, plan: &Plan, samples: &[FetchedRange]) -> Result<Decoder, Error> {
    let mut decoder =
        Decoder::for_format(&plan.format, &plan.schema).map_err(TransformError::from)?;
    let schemas = SchemaResolver::new(&plan.source, load.job.source.registry.as_ref(), None, None);
    for sample in samples.iter().filter(|_| plan.format.framing().is_some()) {
        for records in &sample.batches {
            for record in records {
                let Ok(Record {
                    value: Some(value),
                    headers,
                    ..
                }) = record
                else {
                    continue;
                };
                if let Err(Refusal::Needs(id)) = decoder.decode(value, headers) {
                    decoder.learn_schema(
                        id,
                        schemas
                            .writer(&plan.format, &sample.topic, RecordPart::Value, id)
                            .await?,
                    );
                }
            }
            decoder.finish().map_err(as_bug)?;
        }
    }
    Ok(decoder)
}

fn decode_all(
    plan: &Plan,
    decoder: &mut Decoder,
    sample: &FetchedRange,
) -> Result<Vec<RecordBatch>, Error> {
    let mut spec = plan.transform_settings();
    (spec.schema.headers, spec.schema.cluster, spec.schema.key) = (false, false, true);
    spec.schema.operation = false;
    spec.schema.file_order.clear();
    let (mut offsets, mut timestamps) = (Vec::new(), Vec::new());
    let mut batches = Vec::new();
    let mut end = |decoder: &mut Decoder, offsets: &mut Vec<i64>, timestamps: &mut Vec<i64>| {
        let mut columns = decoder.finish()?;
        if spec.schema.coordinates {
            let run = (sample.topic.as_str(), sample.partition, offsets.len());
            let rows = offsets.len();
            columns.extend(coordinates(
                &[run],
                std::mem::take(offsets).into(),
                std::mem::take(timestamps),
            )?);
            columns.push(Arc::new(BinaryArray::new_null(rows)));
        }
        batches.push(RecordBatch::try_new(spec.schema.to_arrow(), columns)?);
        Ok::<(), arrow_schema::ArrowError>(())
    };
    for records in &sample.batches {
        for record in records.into_iter().flatten() {
            if record
                .value
                .is_some_and(|value| decoder.decode(value, record.headers).is_ok())
            {
                offsets.push(record.offset);
                timestamps.push(record.timestamp);
            }
        }
        if offsets.len() >= DRAIN_ROWS {
            end(decoder, &mut offsets, &mut timestamps).map_err(as_bug)?;
        }
    }
    if !offsets.is_empty() {
        end(decoder, &mut offsets, &mut timestamps).map_err(as_bug)?;
    }
    Ok(batches)
}

fn encode_all(plan: &Plan, rows: &[RecordBatch]) -> Result<u64, Error> {
    let Some(first) = rows.first() else {
        return Ok(0);
    };
    let mut encoder = ParquetEncoder::in_memory(first.schema(), &plan.parquet)?;
    let mut cut = plan.parquet.row_group_cut();
    let mut group = Vec::new();
    let mut bytes = 0;
    for batch in rows {
        for piece in cut.split(batch, 0..batch.num_rows()) {
            if piece.starts_group {
                bytes += encoder.write_batches(&group)?.len();
                group.clear();
            }
            group.push(batch.slice(piece.rows.start, piece.rows.len()));
        }
    }
    if !group.is_empty() {
        bytes += encoder.write_batches(&group)?.len();
    }
    bytes += encoder.finish()?.0.len();
    Ok(u64::try_from(bytes).unwrap_or(u64::MAX))
}

fn as_bug(source: arrow_schema::ArrowError) -> Error {
    Error::Internal {
        what: "the decoded columns are inconsistent".to_owned(),
        source: Some(Box::new(source)),
    }
}

/// Sums the CPU time per stage.
#[derive(Debug, Default)]
struct StageTimes {
    stages: Mutex<BTreeMap<&'static str, Duration>>,
}

impl StageTimes {
    fn take(&self) -> BTreeMap<&'static str, Duration> {
        std::mem::take(&mut self.stages.lock())
    }
}

impl Progress for StageTimes {
    fn spent(&self, stage: Stage, cpu: Duration) {
        let name = match stage {
            Stage::Unpack => "unpack",
            Stage::Decode => "decode",
            Stage::Group => "group",
            Stage::Encode => "encode",
        };
        let mut stages = self.stages.lock();
        *stages.entry(name).or_default() += cpu;
    }
}
