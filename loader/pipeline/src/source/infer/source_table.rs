//! Columns that follow the definition of a database's table.

use loader_rows::columns::TableSchema;
use loader_rows::columns::source_table::{ChangeKind, ColumnChange};
use loader_rows::decode::{RecordPart, Refusal};
use loader_rows::privacy::selects;
use loader_rows::source_survey::SourceSurvey;

use super::reader_schema::{no_columns, no_samples};
use super::{InferenceInput, RowFormat};
use crate::error::{Error, refused};

impl InferenceInput<'_> {
    /// Returns true if the job asks for that, or the dataset has begun with it.
    pub(super) fn follows_source_table(&self) -> Result<bool, Error> {
        let has_begun = self
            .pinned
            .is_some_and(|pinned| pinned.schema.source_table.is_some());
        match &self.job.current {
            Some(_) if has_begun && !self.job.can_follow_schema() => Err(refused(
                "this dataset takes its columns from its change events, because of `current.follow_schema`",
                "keep `records.envelope` and declare no columns, or load into a new dataset",
            )),
            current => Ok(self.job.can_follow_schema()
                && (has_begun || current.iter().any(|current| current.follow_schema))),
        }
    }

    pub(super) async fn by_source_table(&self) -> Result<RowFormat, Error> {
        let format = self.format_with(None);
        let mut values =
            self.renderer(&format, &self.writers(&format, RecordPart::Value).await?)?;
        let mut keys = match self.key_format() {
            Some(format) => {
                Some(self.renderer(&format, &self.writers(&format, RecordPart::Key).await?)?)
            }
            None => None,
        };

        let mut survey = SourceSurvey::after(
            self.pinned
                .and_then(|pinned| pinned.schema.source_table.as_deref()),
        );
        let mut obstacle = None;
        // A load that missed a new definition would leave the table with its old columns, so a failure stops it.
        self.sample(&mut |topic, record| {
            if let Err(Refusal::Bad(reject)) = survey.add(
                record,
                values.of(topic),
                keys.as_mut().map(|keys| keys.of(topic)),
            ) {
                obstacle.get_or_insert(reject.reason);
            }
        })
        .await?;
        if self.needs_samples() && survey.is_empty() {
            return Err(match obstacle {
                Some(reason) if self.job.source.has_patterns() => refused(
                    format!("no sampled record can be loaded; the first: {reason}"),
                    "if the topic is not that of a table, list it in `source.exclude`; otherwise give it its format in `[overrides]`",
                ),
                obstacle => no_samples(obstacle),
            });
        }

        let mut schema = self.base();
        if let Some(pinned) = self.pinned.map(|pinned| pinned.schema) {
            schema.source_table.clone_from(&pinned.source_table);
            schema.privacy.clone_from(&pinned.privacy);
            schema.adopt_units(&pinned.units);
        }
        let hashes_keys = self.job.privacy.is_some() && !self.keeps_key();
        survey
            .apply(
                &mut schema,
                &Vec::from_iter(self.job.path_keys()),
                hashes_keys,
            )
            .map_err(no_columns)?;
        Ok(RowFormat::guessed(format, schema))
    }

    /// Refuses a new column without a rule of `[privacy]`, if it has appeared when a private one was dropped.
    pub(super) fn refuse_renamed_private_field(&self, schema: &TableSchema) -> Result<(), Error> {
        let (Some(table), Some(rules), Some(config)) =
            (&schema.source_table, &schema.privacy, &self.job.privacy)
        else {
            return Ok(());
        };
        let is_stored = |field: &str| {
            self.pinned
                .iter()
                .flat_map(|pinned| &pinned.schema.columns)
                .any(|column| column.json_key() == field)
        };
        for ColumnChange { field, kind, .. } in &table.changes {
            if let ChangeKind::MayBeRenamed(former) = kind
                && rules.covers(former)
                && !rules.covers(field)
                && !selects(&config.public, field)
                && !is_stored(field)
            {
                return Err(refused(
                    format!(
                        "`{former}`, which `[privacy]` hides, may have been renamed to `{field}`"
                    ),
                    format!(
                        "give `{field}` the same rule; if it holds nothing private, list it in `privacy.public`"
                    ),
                ));
            }
        }
        Ok(())
    }
}
