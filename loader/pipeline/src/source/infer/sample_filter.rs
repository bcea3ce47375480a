//! Keeps the records that a job's filter leaves out from shaping its columns.

use broker_client::protocol::record::Record;
use broker_common::sync::Mutex;

use super::InferenceInput;
use crate::aliases::FieldAliases;
use crate::decode::{Decoder, RecordPart};
use crate::error::Error;
use crate::filter::Filter;
use crate::transform::TransformError;

/// The filter that samples must pass, if there is one, and a decoder for their values.
#[derive(Default)]
pub(crate) struct SampleFilter(Mutex<Option<(Filter, Decoder)>>);

impl SampleFilter {
    /// A record that cannot be judged is a sample, so that its reason is reported.
    pub(super) fn takes(&self, record: &Record<'_>) -> bool {
        let mut filter = self.0.lock();
        filter
            .as_mut()
            .is_none_or(|(filter, values)| filter.takes_value(record, values).unwrap_or(true))
    }

    pub(super) fn clear(&self) {
        *self.0.lock() = None;
    }
}

impl InferenceInput<'_> {
    /// Applies the job's filter to all further samples, unless a first run would then have none.
    pub(super) async fn filter_samples(&self, aliases: &FieldAliases) -> Result<(), Error> {
        let conditions = &self.job.records.filter;
        if conditions.is_empty() || self.is_idle() {
            return Ok(());
        }
        let format = self.format_with(self.reader().await?);
        let filter = Filter::new(conditions, aliases, &format).map_err(TransformError::from)?;
        let values = self.renderer(&format, &self.writers(&format, RecordPart::Value).await?)?;
        *self.sample_filter.0.lock() = Some((filter, values));
        if self.pinned.is_none() {
            let mut has_any = false;
            self.sample(&mut |_, record| has_any |= record.value.is_some())
                .await?;
            if !has_any {
                self.sample_filter.clear();
            }
        }
        Ok(())
    }
}
