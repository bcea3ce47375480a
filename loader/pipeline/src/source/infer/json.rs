//! Columns for JSON records.

use std::collections::BTreeSet;

use super::writers::WriterSchemas;
use super::{InferenceInput, RowFormat};
use crate::columns::{Column, ColumnType, Sampler, TableSchema};
use crate::decode::{RecordPart, Refusal, ValueFormat};
use crate::error::{Error, refused};
use crate::transform::BadRecordPolicy;

impl InferenceInput<'_> {
    pub(super) async fn json(&self) -> Result<RowFormat, Error> {
        let base = self.base();
        if !self.may_grow() {
            return Ok(RowFormat::exact(ValueFormat::Json, base));
        }
        let leniency = self.job.leniency();
        let mut sampler = Sampler::beside(&base.columns).guessing(leniency.coerces);
        let mut obstacle = None;
        let mut decoder = self.renderer(&ValueFormat::Json, &WriterSchemas::default())?;
        self.try_to_sample(&mut |topic, record| {
            if let Some(value) = RecordPart::Value.of(record)
                && (leniency.has_batches || !sampler.add(value.bytes))
                && !sampler.add(&leniency.normalized(value.bytes))
                && obstacle.is_none()
                && let Err(Refusal::Bad(reject)) = decoder.of(topic).decode_payload(value)
            {
                obstacle = Some(reject);
            }
        })
        .await?;
        if self.needs_samples() && sampler.used() == 0 {
            let first =
                obstacle.map(|reject| format!(" that can be loaded; the first: {}", reject.reason));
            return Err(refused(
                format!(
                    "the columns cannot be inferred: the first and newest records contain no JSON object{}",
                    first.unwrap_or_default()
                ),
                "inspect the records with `logferry cat`. If there are none yet, produce some, or declare the columns in `[schema]`. If they have another \
                 format, give `init` --format or --registry, or set `records.format` in the job (for one of many topics, in `[overrides.TOPIC.records]`)",
            ));
        }
        let schema = base.grown(&sampler, self.job.path_keys());
        Ok(RowFormat {
            format: ValueFormat::Json,
            guessed: self.guessed_columns(&schema),
            schema,
            warnings: Vec::new(),
        })
    }

    /// Returns the columns, inferred from values, that never make a record bad.
    pub(super) fn guessed_columns(&self, schema: &TableSchema) -> BTreeSet<String> {
        // A job that sets bad records aside goes on anyway, and keeps the first columns free of other types.
        let strict = match self.job.records.bad_records {
            BadRecordPolicy::Reject => {
                let first = self.pinned.map_or(schema, |pinned| &pinned.dataset.schema);
                first.columns.as_slice()
            }
            BadRecordPolicy::Fail => &[],
        };
        guessed(schema, strict)
    }
}

/// Returns the inferred columns that never make a record bad: those that are not `strict`, and decimals,
/// whose scale may be too small for a later value.
fn guessed(schema: &TableSchema, strict: &[Column]) -> BTreeSet<String> {
    let strict: BTreeSet<_> = strict.iter().map(|column| &column.name).collect();
    let has_decimal = |column: &Column| {
        column
            .column_type
            .leaves()
            .iter()
            .any(|leaf| matches!(leaf, ColumnType::Decimal { .. }))
    };
    let guessed = schema
        .columns
        .iter()
        .filter(|column| !strict.contains(&column.name) || has_decimal(column));
    guessed.map(|column| column.name.clone()).collect()
}
