//! Columns for lines of text.

use super::{InferenceInput, RowFormat};
use crate::columns::LineSampler;
use crate::decode::{LineFormat, RecordPart, ValueFormat};
use crate::error::{Error, refused};
use crate::transform::TransformError;

impl InferenceInput<'_> {
    pub(super) async fn lines(&self, lines: &LineFormat) -> Result<RowFormat, Error> {
        let (format, base) = (ValueFormat::Lines(lines.clone()), self.base());
        if !self.may_grow() {
            return Ok(RowFormat::exact(format, base));
        }
        let mut sampler = LineSampler::new(lines).map_err(TransformError::from)?;
        let mut count = 0_u64;
        let mut add = |json: &str| {
            sampler.add(json);
            count += 1;
        };
        let obstacle = self
            .sample_as_json(&format, RecordPart::Value, &mut add)
            .await?;
        let has_all_types = sampler.has_all_types();
        if self.needs_samples() && count == 0 && (obstacle.is_some() || !has_all_types) {
            return Err(refused(
                format!(
                    "the columns cannot be inferred from the first and newest records: {}",
                    obstacle.as_deref().unwrap_or("there are none")
                ),
                "inspect the records with `logferry cat` and correct the format's settings; if there are none yet, \
                         produce some, or declare the columns in `[schema]`",
            ));
        }
        let mut new = sampler.columns();
        new.retain(|column| {
            base.columns
                .iter()
                .all(|known| known.json_key() != column.name)
        });
        let mut found = RowFormat::exact(format, base.grown_by(new, self.job.path_keys()));
        if !has_all_types {
            found.guessed = self.guessed_columns(&found.schema);
        }
        Ok(found)
    }
}
