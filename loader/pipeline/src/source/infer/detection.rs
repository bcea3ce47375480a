//! Finds the format and the columns of a topic that no job describes.

use std::collections::BTreeMap;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_rows::decode::is_document_event;

use super::{InferenceInput, RowFormat};
use crate::columns::{REST, TableSchema};
use crate::decode::{Appearance, Envelope, RecordPart, ValueFormat};
use crate::error::Error;
use crate::job::{JobConfig, RecordFormat, RecordFraming, RecordsConfig, SubjectStrategy};
use crate::source::snapshot::{self, SourceSnapshot};

/// Returns the job's `[records]` with the settings that it leaves open as the samples suggest them: the format unless
/// `format` is set, the framing of JSON, and the envelope. Returns `None` if there are no samples.
///
/// # Errors
/// A topic does not exist, or the source or the registry cannot be read.
pub fn detect<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
    format: Option<RecordFormat>,
) -> BoxFuture<'a, Result<Option<RecordsConfig>, Error>> {
    Box::pin(async move {
        let source = snapshot::take(client, job, topics, None, None).await?;
        detect_in(client, job, &source.without_missing()?, format).await
    })
}

async fn detect_in(
    client: &Client,
    job: &JobConfig,
    source: &SourceSnapshot,
    format: Option<RecordFormat>,
) -> Result<Option<RecordsConfig>, Error> {
    let mut job = job.clone();
    let input = InferenceInput::of_new_dataset(client, &job, source)?;
    let Some((found, is_framed)) = input.detect_format().await? else {
        return Ok(None);
    };
    let records = &mut job.records;
    records.format = format.unwrap_or(found);
    if job.source.registry.is_some() && records.format == RecordFormat::Json && !is_framed {
        records.framing.get_or_insert(RecordFraming::Bare);
    }
    if records.envelope.is_none()
        && records.format.language().is_some()
        && records.types.is_empty()
        && !records.has_reader_schema()
    {
        let input = InferenceInput::of_new_dataset(client, &job, source)?;
        job.records.envelope = input.detect_envelope().await?;
    }
    Ok(Some(job.records))
}

/// Describes the records in `format`, or else in the one that samples suggest. The job's own format is ignored.
pub(crate) async fn describe_unknown(
    client: &Client,
    job: &JobConfig,
    source: &SourceSnapshot,
    format: Option<RecordFormat>,
) -> Result<(RecordsConfig, RowFormat), Error> {
    let describe = async |records: RecordsConfig| {
        let job = JobConfig {
            records,
            ..job.clone()
        };
        let found = InferenceInput::of_new_dataset(client, &job, source)?
            .describe()
            .await?;
        Ok::<_, Error>((job.records, found))
    };
    let stated = |format, subject_strategy| RecordsConfig {
        format,
        subject_strategy,
        ..job.records.clone()
    };
    let has_registry = job.source.registry.is_some();
    // Most topics are JSON, and need only this one sample.
    if !has_registry {
        match Box::pin(describe(stated(format.unwrap_or_default(), None))).await {
            Ok((records, found))
                if records.envelope.is_none() && may_have_envelope(&found.schema) => {}
            Err(Error::Refused { .. }) => {}
            described => return described,
        }
    }
    if let Some(records) = detect_in(client, job, source, format).await? {
        return Box::pin(describe(records)).await;
    }
    let languages = format.map_or_else(
        || {
            vec![
                RecordFormat::Avro,
                RecordFormat::Protobuf,
                RecordFormat::Json,
            ]
        },
        |only| vec![only],
    );
    for language in languages
        .into_iter()
        .filter(|format| has_registry && format.language().is_some())
    {
        match Box::pin(describe(stated(language, Some(SubjectStrategy::Topic)))).await {
            Err(Error::Registry(error))
                if error.is_usage() && format.is_none_or(|format| format == RecordFormat::Json) => {
            }
            Err(Error::Refused { .. }) if format.is_none() => {}
            described => return described,
        }
    }
    let mut schema = InferenceInput::of_new_dataset(client, job, source)?.base();
    schema.rest_column = Some(REST.to_owned());
    let mut records = stated(format.unwrap_or_default(), None);
    records.framing = Some(RecordFraming::Bare);
    let format = records.value_format(None, None);
    Ok((records, RowFormat::exact(format, schema)))
}

fn may_have_envelope(schema: &TableSchema) -> bool {
    schema.has_field("payload") || (schema.has_field("op") && schema.has_field("source"))
}

/// Returns the key with the greatest count.
fn most_frequent<T>(counts: BTreeMap<T, u64>) -> Option<T> {
    counts
        .into_iter()
        .max_by_key(|(_, count)| *count)
        .map(|(key, _)| key)
}

impl InferenceInput<'_> {
    /// Returns the most specific format that the sampled values have, and whether they name a schema.
    async fn detect_format(&self) -> Result<Option<(RecordFormat, bool)>, Error> {
        let registry = self.job.source.registry.as_ref();
        let framing = registry.map(|registry| registry.wire_format());
        let mut counts = BTreeMap::<Appearance, u64>::new();
        self.sample(&mut |_, record| {
            if let Some(value) = RecordPart::Value.of(record) {
                let appearance = match Appearance::of(value.bytes) {
                    _ if framing.is_some_and(|framing| value.schema_id(framing).is_ok()) => {
                        Appearance::Framed
                    }
                    Appearance::Framed => Appearance::Binary,
                    other => other,
                };
                *counts.entry(appearance).or_default() += 1;
            }
        })
        .await?;
        let count = |appearance| counts.get(&appearance).copied().unwrap_or(0);
        if let Some(framing) =
            framing.filter(|_| count(Appearance::Framed) > count(Appearance::Json))
        {
            let writers = self
                .writers(
                    &ValueFormat::Avro {
                        framing,
                        reader: None,
                    },
                    RecordPart::Value,
                )
                .await?;
            let newest = writers
                .found
                .iter()
                .rev()
                .find_map(|(_, found)| found.as_ref().ok());
            let format = newest.and_then(|schema| RecordFormat::named(schema.language().format()));
            return Ok(Some((format.unwrap_or(RecordFormat::Avro), true)));
        }
        let format = match (
            count(Appearance::Json),
            count(Appearance::Binary),
            most_frequent(counts.clone()),
        ) {
            (_, _, Some(Appearance::Log(ready))) => RecordFormat::named(ready.name()),
            (1.., ..) => Some(RecordFormat::Json),
            (_, 1.., _) => Some(RecordFormat::Raw),
            (.., found) => found.map(|_| RecordFormat::Text),
        };
        Ok(format.map(|format| (format, false)))
    }

    /// Returns the envelope that most sampled values have.
    async fn detect_envelope(&self) -> Result<Option<Envelope>, Error> {
        let (format, mut counts) = (self.format_with(None), BTreeMap::new());
        let mut count = |json: &str| {
            // Without `[current]`, these events are loaded whole unless the job names their envelope.
            let is_document = self.job.current.is_some() && is_document_event(json);
            *counts
                .entry(if is_document {
                    Envelope::Debezium
                } else {
                    Envelope::of_json(json)
                })
                .or_default() += 1;
        };
        self.sample_as_json(&format, RecordPart::Value, &mut count)
            .await?;
        let is_possible = |envelope: &Envelope| {
            *envelope == Envelope::Debezium || (*envelope == Envelope::Connect && format.is_json())
        };
        let found = most_frequent(counts).filter(is_possible);
        if found.is_some() || !self.needs_connect_envelope(&format).await? {
            return Ok(found);
        }
        // Another producer may use the converter's types beside values that Connect cannot have.
        let enveloped = format.inside(Envelope::Connect);
        let obstacle = self
            .sample_as_json(&enveloped, RecordPart::Value, &mut |_| {})
            .await?;
        Ok(obstacle.is_none().then_some(Envelope::Connect))
    }
}
