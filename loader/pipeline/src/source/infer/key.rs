//! The column for the decoded key.

use super::{InferenceInput, RowFormat};
use crate::columns::{Column, ColumnType, KEY_FIELD, Sampler, is_of_key, with_key};
use crate::decode::{RecordPart, ValueFormat};
use crate::error::{Error, config};

/// The name of the inferred column for the decoded key.
const KEY_COLUMN: &str = "key";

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
            let mut sampler = Sampler::default();
            let mut add = |json: &str| {
                sampler.add(with_key(json).as_bytes());
            };
            self.sample_as_json(&format, RecordPart::Key, &mut add)
                .await?;
            let mut column = Column::new(
                KEY_COLUMN,
                sampler
                    .columns()
                    .pop()
                    .map_or(ColumnType::Json, |found| found.column_type),
            );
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

    pub(super) fn key_format(&self) -> Option<ValueFormat> {
        self.job
            .records
            .decoded_key_format(self.job.source.registry.as_ref())
    }
}
