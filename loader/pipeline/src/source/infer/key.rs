//! The column for the decoded key.

use broker_client::Client;
use broker_client::protocol::TopicName;
use broker_client::protocol::record::Record;
use futures::future::BoxFuture;
use loader_rows::decode::is_null_payload;
use loader_rows::decode::json::is_json;

use super::{InferenceInput, RowFormat};
use crate::columns::{Column, ColumnType, KEY_FIELD, Sampler, is_of_key, with_key};
use crate::decode::{RecordPart, ValueFormat};
use crate::error::{Error, config};
use crate::job::{JobConfig, RecordFormat};
use crate::source::snapshot;

/// The name of the inferred column for the decoded key.
const KEY_COLUMN: &str = "key";

/// The keys in the samples.
#[derive(Debug)]
#[doc(hidden)]
#[non_exhaustive]
pub struct SampledKeys {
    pub has_keys: bool,
    /// The job's format of keys, or else the one that all sampled keys have; `None` if they are just bytes.
    pub format: Option<RecordFormat>,
}

/// Returns [`SampledKeys::format`].
///
/// # Errors
/// The topics cannot be sampled.
#[doc(hidden)]
pub fn detect_key_format<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Result<Option<RecordFormat>, Error>> {
    Box::pin(async move { Ok(sample_keys(client, job, topics).await?.format) })
}

/// Samples the keys of topics.
///
/// # Errors
/// The topics cannot be sampled.
#[doc(hidden)]
pub fn sample_keys<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Result<SampledKeys, Error>> {
    Box::pin(async move {
        let source = snapshot::take(client, job, topics, None, None)
            .await?
            .without_missing()?;
        let format_of = |key: &[u8]| match key {
            [0, _, _, _, _, _, ..] if job.source.registry.is_some() => Some(job.records.format),
            [b'{', ..] if is_json(key) => Some(RecordFormat::Json),
            _ => str::from_utf8(key)
                .ok()
                .filter(|text| !text.contains('\0'))
                .map(|_| RecordFormat::Text),
        };
        let mut formats = Vec::new();
        let mut note = |_: &TopicName, record: &Record<'_>| {
            formats.extend(
                record
                    .key
                    .filter(|key| !is_null_payload(key))
                    .map(format_of)
                    .filter(|format| !formats.contains(format)),
            );
        };
        InferenceInput::of_new_dataset(client, job, &source)?
            .sample(&mut note)
            .await?;

        let has_keys = !formats.is_empty();
        let format = job
            .records
            .key_format
            .or_else(|| formats.pop()?.filter(|_| formats.is_empty()));
        Ok(SampledKeys { has_keys, format })
    })
}

impl InferenceInput<'_> {
    /// Adds the column for the decoded key, unless the job declares its columns.
    pub(super) async fn add_key_column(&self, found: &mut RowFormat) -> Result<(), Error> {
        let is_keyed = |column: &&Column| is_of_key(column.json_key());
        let Some(format) = self.key_format() else {
            return match self
                .job
                .schema
                .iter()
                .flat_map(|table| &table.columns)
                .find(is_keyed)
            {
                Some(column) => Err(config(format!(
                    "column `{}` reads the key, which needs `records.key_format`",
                    column.name
                ))),
                None => Ok(()),
            };
        };
        let pinned = self
            .pinned
            .and_then(|pinned| pinned.schema.columns.iter().find(is_keyed));
        if !self.job.declares_columns() && found.schema.columns.iter().find(is_keyed).is_none() {
            let mut column = Column::new(KEY_COLUMN, self.key_type(&format).await?);
            column.field = Some(KEY_FIELD.to_owned());
            found.schema = found.schema.grown_by(
                vec![pinned.cloned().unwrap_or(column)],
                self.job.path_keys(),
            );
        }
        if !self.job.declares_columns() {
            found.guessed.extend(
                found
                    .schema
                    .columns
                    .iter()
                    .find(is_keyed)
                    .map(|column| column.name.clone()),
            );
        } else if found.schema.columns.iter().find(is_keyed).is_none()
            && !self.filter_fields().any(is_of_key)
        {
            return Err(config(format!(
                "`records.key_format` needs a column such as {{ name = \"key\", field = \"{KEY_FIELD}\", type = \"json\" }}"
            )));
        }
        Ok(())
    }

    async fn key_type(&self, format: &ValueFormat) -> Result<ColumnType, Error> {
        if let ValueFormat::Scalar(scalar) = format {
            return Ok(scalar.column_type());
        }
        let mut sampler = Sampler::default();
        let mut add = |json: &str| {
            sampler.add(with_key(json).as_bytes());
        };
        self.sample_as_json(format, RecordPart::Key, &mut add)
            .await?;
        Ok(sampler
            .columns()
            .pop()
            .map_or(ColumnType::Json, |found| found.column_type))
    }

    pub(super) fn key_format(&self) -> Option<ValueFormat> {
        self.job
            .records
            .decoded_key_format(self.job.source.registry.as_ref())
    }
}
