//! Columns for JSON records.

use std::collections::BTreeSet;

use super::{Description, Survey};
use crate::columns::{Column, ColumnType, Sampler, TableSchema};
use crate::decode::ValueFormat;
use crate::error::Error;

impl Survey<'_> {
    pub(super) async fn json(&self) -> Result<Description, Error> {
        let base = self.base();
        if !self.may_grow() {
            return Ok(Description::exact(ValueFormat::Json, base));
        }
        let mut sampler = Sampler::beside(&base.columns);
        self.try_to_sample(&mut |value, _| {
            sampler.add(value);
        })
        .await?;
        if self.pinned.is_none() && sampler.used() == 0 {
            return Err(Error::Refused {
                problem: "the columns cannot be inferred: the first and newest records contain no JSON object".to_owned(),
                remedy: "inspect the records with `logferry cat`; if they are Avro or text, set `records.format`, or \
                         --format for `init`; if there are none yet, produce some, or declare the columns in `[schema]`".to_owned(),
            });
        }
        let schema = base.grown(&sampler, self.job.path_keys());
        let first = self.pinned.map_or(&schema, |pinned| &pinned.dataset.schema);
        Ok(Description {
            format: ValueFormat::Json,
            guessed: guessed(&schema, first),
            schema,
        })
    }
}

/// Returns the inferred columns that never make a record bad: columns added after `first`, and decimals,
/// whose scale may be too small for a later value.
fn guessed(schema: &TableSchema, first: &TableSchema) -> BTreeSet<String> {
    let first: BTreeSet<_> = first.columns.iter().map(|column| &column.name).collect();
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
        .filter(|column| !first.contains(&column.name) || has_decimal(column));
    guessed.map(|column| column.name.clone()).collect()
}
