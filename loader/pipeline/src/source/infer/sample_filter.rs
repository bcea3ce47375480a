//! Keeps the records that a job's filter leaves out from shaping its columns.

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Record;
use broker_common::sync::Mutex;

use super::InferenceInput;
use super::writers::SampleDecoder;
use crate::aliases::PathAliases;
use crate::decode::RecordPart;
use crate::error::{Error, refused};
use crate::filter::Filter;
use crate::transform::TransformError;

/// The filter that samples must pass, if there is one, and decoders for their values and their keys.
#[derive(Default)]
pub(super) struct SampleFilter(Mutex<Option<(Filter, SampleDecoder, Option<SampleDecoder>)>>);

impl SampleFilter {
    /// A record that cannot be judged is a sample, so that its reason is reported.
    pub(super) fn takes(&self, topic: &TopicName, record: &Record<'_>) -> bool {
        let mut filter = self.0.lock();
        filter.as_mut().is_none_or(|(filter, values, keys)| {
            let key = keys
                .as_mut()
                .zip(RecordPart::Key.of(record))
                .map(|(keys, key)| keys.of(topic).render(key));
            let takes_key = key
                .transpose()
                .and_then(|key| filter.takes_key(key.as_deref().unwrap_or("null")));
            takes_key.unwrap_or(true)
                && filter.takes_value(record, values.of(topic)).unwrap_or(true)
        })
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }
}

impl InferenceInput<'_> {
    /// Applies the job's filter to all further samples. If a first run would then have none, it returns false instead.
    pub(super) async fn filter_samples(&self, aliases: &PathAliases) -> Result<bool, Error> {
        let conditions = &self.job.records.filter;
        if conditions.is_empty() || self.is_idle() {
            return Ok(true);
        }
        let format = self.format_with(self.reader().await?);
        let filter = Filter::new(conditions, aliases, &format).map_err(TransformError::from)?;
        let values = self.renderer(&format, &self.writers(&format, RecordPart::Value).await?)?;
        let keys = match self.key_format() {
            Some(format) => {
                Some(self.renderer(&format, &self.writers(&format, RecordPart::Key).await?)?)
            }
            None => None,
        };
        *self.sample_filter.0.lock() = Some((filter, values, keys));
        let mut has_samples = self.pinned.is_some();
        if !has_samples {
            self.sample(&mut |_, record| has_samples |= record.value.is_some())
                .await?;
        }
        if !has_samples {
            self.sample_filter.clear();
        }
        Ok(has_samples)
    }

    /// Refuses a first run whose columns would be inferred from records that the filter leaves out.
    pub(super) fn refuse_columns_of_filtered(&self) -> Result<(), Error> {
        let has_fixed_columns = self.job.declares_columns()
            || self.job.records.has_reader_schema()
            || self.job.records.whole_format().is_some();
        match self.may_grow() && !has_fixed_columns {
            true => Err(refused(
                "the columns cannot be inferred: no sampled record meets `records.filter`",
                "compare its values with those that `logferry cat` prints; if they are right, declare the columns in `[schema]`, or let `source.start` begin at such a record",
            )),
            false => Ok(()),
        }
    }
}
