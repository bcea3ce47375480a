//! Finds the format and the columns of a topic that no job describes.

use broker_client::Client;

use super::{InferenceInput, RowFormat};
use crate::columns::{REST, TableSchema};
use crate::decode::{Decoder, ValueFormat};
use crate::error::Error;
use crate::job::{JobConfig, RecordFormat, SubjectStrategy};
use crate::source::snapshot::SourceSnapshot;

/// Describes the records in `format`, or else in the one that samples suggest. The job's own format is ignored.
pub(crate) async fn describe_unknown(
    client: &Client,
    job: &JobConfig,
    source: &SourceSnapshot,
    format: Option<RecordFormat>,
) -> Result<RowFormat, Error> {
    let describe = async |format, subject_strategy| {
        let mut job = job.clone();
        (job.records.format, job.records.subject_strategy) = (format, subject_strategy);
        let input = InferenceInput::of_new_dataset(client, &job, source)?;
        input.describe().await
    };
    let has_registry = job.source.registry.is_some();
    // Most topics are JSON, and need only this one sample.
    if let Some(likely) = format.or_else(|| (!has_registry).then_some(RecordFormat::Json)) {
        match describe(likely, None).await {
            Err(Error::Refused { .. }) => {}
            described => return described,
        }
    }
    let input = InferenceInput::of_new_dataset(client, job, source)?;
    if let Some(detected) = input.detect_format().await? {
        return describe(format.unwrap_or(detected), None).await;
    }
    if has_registry && format.is_none_or(|format| format == RecordFormat::Avro) {
        match describe(RecordFormat::Avro, Some(SubjectStrategy::Topic)).await {
            Err(Error::Registry(error)) if error.is_usage() && format.is_none() => {}
            Err(Error::Refused { .. }) if format.is_none() => {}
            described => return described,
        }
    }
    let mut schema: TableSchema = input.base();
    schema.rest_column = Some(REST.to_owned());
    Ok(RowFormat::exact(ValueFormat::Json, schema))
}

impl InferenceInput<'_> {
    /// Returns the most specific format that a sampled value has, or `None` without values.
    async fn detect_format(&self) -> Result<Option<RecordFormat>, Error> {
        let framing = self.job.source.registry.as_ref().map(|_| self.framing());
        let mut json = Decoder::for_json(&TableSchema::default());
        let (mut avro, mut objects, mut text, mut bytes) = (0_u64, 0_u64, 0_u64, 0_u64);
        self.sample(&mut |_, record| match record.value {
            None => {}
            Some(value) if json.decode_json(value).is_ok() => objects += 1,
            Some(value) if framing.is_some_and(|f| f.split(value, record.headers).is_ok()) => {
                avro += 1;
            }
            Some(value) if str::from_utf8(value).is_ok_and(|line| !line.contains('\0')) => {
                text += 1;
            }
            Some(_) => bytes += 1,
        })
        .await?;
        let formats = [
            (avro > objects, RecordFormat::Avro),
            (objects > 0, RecordFormat::Json),
            (bytes > 0, RecordFormat::Raw),
            (text > 0, RecordFormat::Text),
        ];
        let found = formats.into_iter().find(|(is_found, _)| *is_found);
        Ok(found.map(|(_, format)| format))
    }
}
