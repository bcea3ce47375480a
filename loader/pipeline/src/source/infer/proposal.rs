//! Finds the settings with which a new job loads the sampled records.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use broker_avro::schema::short_name;
use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use futures::future::BoxFuture;
use loader_rows::decode::is_null_payload;
use loader_rows::partitioner::EventTimeSource;
use loader_rows::time_survey::{TimeCandidate, TimeSurvey};

use super::writers::{SampleDecoder, WriterSchemas};
use super::{InferenceInput, RowFormat};
use crate::columns::TableSchema;
use crate::decode::json::{FieldLookup, lookup};
use crate::decode::{Decoder, RecordPart, Refusal, ValueFormat};
use crate::error::Error;
use crate::job::JobConfig;
use crate::source::snapshot;
use crate::transform::TransformError;

/// The decoded bytes at which the trial discards its rows.
pub(super) const TRIAL_BYTES: usize = 4 << 20;

/// The columns for a new job, and the facts about the sampled records that decide its policies.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobProposal {
    /// The inferred columns.
    pub schema: TableSchema,
    /// The record or message types that the job must list; empty if there is only one.
    pub types: Vec<String>,
    /// The sampled records, including tombstones.
    pub records: u64,
    /// The offsets in all partitions.
    pub offsets: u64,
    /// The records without a value.
    pub tombstones: u64,
    /// The records that cannot become rows.
    pub bad_records: u64,
    /// The reason for the first of them.
    pub first_reason: Option<String>,
    /// The column in which the format has the time of each event, if it has one.
    pub time_column: Option<String>,
    /// The least and the greatest time in that column, or else record timestamp, in milliseconds since 1970, without outliers.
    pub timestamps_ms: Option<RangeInclusive<i64>>,
    /// Warnings about the schemas.
    pub warnings: Vec<String>,
    /// True if the records are batches, and need `records.batches`. This and the following need `drift.coerce`.
    pub has_batches: bool,
    /// True if a record has a header other than the id of its schema.
    pub has_headers: bool,
    /// The fields that could be the event time, the likeliest first.
    pub event_times: Vec<TimeOffer>,
}

/// A field that could be the event time.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimeOffer {
    /// Its entry in `grouping.event_time`.
    pub source: EventTimeSource,
    /// True if its values lie shortly before their records' timestamps.
    pub has_evidence: bool,
    /// True if they have no offset.
    pub is_local: bool,
    /// The least and the greatest of them, without outliers.
    pub times_ms: RangeInclusive<i64>,
}

impl TimeOffer {
    fn of(candidate: TimeCandidate) -> Option<Self> {
        Some(Self {
            source: candidate.source(),
            has_evidence: candidate.has_evidence(),
            is_local: candidate.is_local,
            times_ms: without_outliers(candidate.times_ms)?,
        })
    }
}

/// Infers the columns of `job` as if it declared none and took every record type, and tries them on the samples.
///
/// # Errors
/// A topic does not exist, the source or the registry cannot be read, or no record has the job's format.
pub fn propose<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Result<JobProposal, Error>> {
    Box::pin(async move {
        let source = snapshot::take(client, job, topics, None, None)
            .await?
            .without_missing()?;
        let mut job = job.clone();
        job.schema = None;
        let input = InferenceInput::of_new_dataset(client, &job, &source)?;
        let format = input.format_with(input.reader().await?);
        let writers = input.writers(&format, RecordPart::Value).await?;
        let types = match format {
            _ if job.records.has_reader_schema() || !job.records.types.is_empty() => Vec::new(),
            ValueFormat::Avro { .. } => writers.record_types(),
            ValueFormat::Protobuf(_) => input.message_types().await?,
            _ => Vec::new(),
        };
        let has_headers = job.leniency().coerces && input.has_headers().await?;
        job.records.batches |=
            job.leniency().coerces && format.is_json() && input.has_batches().await?;
        if types
            .iter()
            .map(|name| short_name(name))
            .collect::<BTreeSet<_>>()
            .len()
            > 1
        {
            job.records.types = types;
        }
        let input = InferenceInput::of_new_dataset(client, &job, &source)?;
        let found = input.describe().await?;
        let mut decoder = trial_decoder(&job, &found, &writers)?;
        let mut proposal = JobProposal {
            time_column: found.format.time_field().map(str::to_owned),
            schema: found.schema,
            types: job.records.types.clone(),
            warnings: found.warnings,
            has_headers,
            has_batches: job.records.batches,
            offsets: source
                .logs()
                .map(|(.., log)| log.end.abs_diff(log.earliest))
                .sum(),
            ..JobProposal::default()
        };
        let reads_null_payloads = job.records.has_envelope() || job.current.is_some();
        let mut times = Vec::new();
        let mut survey = TimeSurvey::new(&proposal.schema.columns);
        let mut pending_ms = Vec::new();
        let mut drain = |decoder: &mut Decoder, pending_ms: Vec<i64>| {
            if let Ok(arrays) = decoder.finish() {
                survey.add(&arrays, &pending_ms);
            }
        };
        input
            .sample(&mut |topic, record| {
                let decoder = decoder.of(topic);
                let value = record
                    .value
                    .filter(|value| !(reads_null_payloads && is_null_payload(value)));
                times.extend(proposal.add(&Record { value, ..*record }, decoder));
                pending_ms.resize(decoder.rows(), record.timestamp);
                if decoder.bytes() > TRIAL_BYTES {
                    drain(decoder, std::mem::take(&mut pending_ms));
                }
            })
            .await?;
        if let Some(topic) = topics.last() {
            drain(decoder.of(topic), pending_ms);
        }

        proposal.timestamps_ms = without_outliers(times);
        if job.leniency().coerces && job.current.is_none() && proposal.time_column.is_none() {
            proposal.event_times = survey
                .candidates()
                .into_iter()
                .filter_map(TimeOffer::of)
                .collect();
        }
        Ok(proposal)
    })
}

impl InferenceInput<'_> {
    async fn has_headers(&self) -> Result<bool, Error> {
        let names_schema =
            |name: &[u8]| name.ends_with(b"_schema_id") || name.starts_with(b"apicurio.");
        let mut has_headers = false;
        self.sample(&mut |_, record| {
            has_headers |= record
                .headers
                .into_iter()
                .any(|(name, _)| !names_schema(name));
        })
        .await?;
        Ok(has_headers)
    }

    /// Returns true if more than one in twenty values is a batch. Fewer are taken for a producer's mistake.
    async fn has_batches(&self) -> Result<bool, Error> {
        let mut values = 0_u64;
        let mut batches = 0;
        self.sample(&mut |_, record| {
            if let Some(value) = record.value {
                values += 1;
                batches += u64::from(self.job.leniency().is_batch(value));
            }
        })
        .await?;
        Ok(20 * batches > values)
    }
}

/// Returns the span of the times, without the tenth or less at either end that a gap of more than a year sets apart. Times in 1970
/// come from clocks that were never set, so they count only if there are no later ones.
fn without_outliers(mut times: Vec<i64>) -> Option<RangeInclusive<i64>> {
    const YEAR_MS: i64 = 366 * 86_400_000;
    times.sort_unstable();
    if times.last() > Some(&YEAR_MS) {
        times.retain(|time| !(0..=YEAR_MS).contains(time));
    }
    let tenth = times.len() / 10;
    let (low, high) = (times.get(tenth)?, times.iter().nth_back(tenth)?);
    let clusters = || times.chunk_by(|one, next| next.saturating_sub(*one) <= YEAR_MS);
    let least = clusters()
        .find(|cluster| cluster.last() >= Some(low))?
        .first()?;
    let greatest = clusters()
        .find(|cluster| cluster.last() >= Some(high))?
        .last()?;
    Some(*least..=*greatest)
}

pub(super) fn trial_decoder(
    job: &JobConfig,
    found: &RowFormat,
    writers: &WriterSchemas,
) -> Result<SampleDecoder, Error> {
    let mut decoder = Decoder::for_format(&found.format, &found.schema)
        .map_err(TransformError::from)?
        .with_leniency(job.leniency());
    decoder.mark_guessed(&found.schema, &found.guessed);
    Ok(SampleDecoder::new(decoder, writers))
}

impl JobProposal {
    fn event_time(&self, record: &Record<'_>, decoder: &mut Decoder) -> Option<i64> {
        let (column, value) = (self.time_column.as_ref()?, RecordPart::Value.of(record)?);
        let json = decoder.render(value).ok()?;
        let FieldLookup::Found(time) = lookup(&json, column) else {
            return None;
        };
        let text = time.trim_matches('"');
        let instant = text.parse().or_else(|_| format!("{text}Z").parse());
        instant
            .map(jiff::Timestamp::as_millisecond)
            .ok()
            .or_else(|| text.parse().ok())
    }

    /// Counts a record, and returns its time.
    fn add(&mut self, record: &Record<'_>, decoder: &mut Decoder) -> Option<i64> {
        self.records += 1;
        let time = self.event_time(record, decoder).unwrap_or(record.timestamp);
        match RecordPart::Value
            .of(record)
            .map(|value| decoder.decode_payload(value))
        {
            None => self.tombstones += 1,
            Some(Err(Refusal::Bad(reject))) => {
                self.bad_records += 1;
                self.first_reason.get_or_insert(reject.reason);
            }
            Some(Ok(_) | Err(Refusal::Needs(_))) => {}
        }

        // Producers write -1 and 0 for an unknown time.
        (!matches!(time, -1 | 0) && time >= jiff::Timestamp::MIN.as_millisecond()).then_some(time)
    }
}
