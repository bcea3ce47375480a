//! Warnings about the columns and values that a run does not store as its job may suggest.

use broker_client::Client;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::plan::Plan;

use super::privacy::warning_of_stored;
use super::proposal::{TRIAL_BYTES, trial_decoder};
use super::sample::sample;
use super::writers::{SampledIds, WriterSchemas};
use super::{InferenceInput, RowFormat};
use crate::columns::{SchemaChange, TableSchema, check_change_ignoring_case};
use crate::decode::RecordPart;
use crate::error::{Error, chain};
use crate::job::JobConfig;
use crate::source::schemas::SchemaResolver;
use crate::untaken::{Kind, Untaken};

impl InferenceInput<'_> {
    /// Returns a warning for each omitted key whose default may surprise the job's author.
    pub(super) fn warnings_of_defaults(
        &self,
        pinned: &TableSchema,
        planned: &TableSchema,
    ) -> Vec<String> {
        let (job, records) = (self.job, &self.job.records);
        let is_inherited = job.schema.is_none() && self.may_grow();
        let rules = [
            (
                planned.columns.is_empty() && !job.declares_columns() && !self.may_grow(),
                "the dataset has no column for any field of the records, and this run keeps it so. To add some, list \
                 them in `schema.columns`; to load all records again with inferred columns, run `logferry rewind JOB --to 0`; \
                 to go on without this warning, set `schema.columns = []`",
            ),
            (
                !pinned.key && planned.stores_key() && records.key.is_none(),
                "the newest run left `_key` out, but this run stores it, because the job does not set `records.key = false`",
            ),
            (
                is_inherited && planned.headers && !records.has_headers(),
                "the run stores `_headers` because the newest run does; set `records.headers` to true or false",
            ),
            (
                is_inherited && !planned.coordinates,
                "the run has no coordinate columns because the newest run has none; set `schema.coordinates` to true or false",
            ),
        ];
        let applying = rules.into_iter().filter(|(applies, _)| *applies);
        applying.map(|(_, warning)| warning.to_owned()).collect()
    }
}

/// Names the columns that a run drops, before it publishes anything.
pub(super) fn dropped_columns(pinned: &TableSchema, planned: &TableSchema) -> Option<String> {
    let dropped = check_change_ignoring_case(pinned, planned)
        .ok()?
        .into_iter();
    let dropped: Vec<_> = dropped
        .filter_map(|change| match change {
            SchemaChange::Dropped { column } => Some(format!("`{column}`")),
            SchemaChange::Added { .. } | SchemaChange::Widened { .. } => None,
        })
        .collect();
    (!dropped.is_empty()).then(|| {
        format!(
            "the run drops the columns {}; earlier runs keep them",
            dropped.join(", ")
        )
    })
}

/// Returns the warnings for a run with these columns and these counts of values that were not loaded.
pub(crate) fn warnings_of_run(
    job: &JobConfig,
    schema: &TableSchema,
    untaken: &Untaken,
) -> Vec<String> {
    let mut warnings = Vec::new();
    // Under `[drift]`, the alert says this once there are enough of them.
    if untaken.total(Kind::MisfitValues) > 0 && !job.alerts_on_drift() {
        warnings.push("values that do not fit have left their columns null. `[drift]` converts those that it can, and raises an alert for the others; \
             `logferry docs when-the-data-changes` shows the repair. To treat such records as bad, set `records.misfits = \"bad\"`".to_owned());
    }
    if let Some(config) = &job.privacy {
        let paths = untaken.names(Kind::UnopenedValues).map(|(path, _)| path);
        let finding =
            "`[privacy]` cannot open values that may hold a private field, and they are stored";
        warnings.extend(warning_of_stored(config, finding, paths));
    }
    if untaken.total(Kind::UnavailableValues) > 0 {
        warnings.push(format!(
            "{}. The database left out large values that an update did not change; an earlier event of each row has \
             them. For whole rows from PostgreSQL, run `alter table TABLE replica identity full`",
            untaken.line(Kind::UnavailableValues)
        ));
    }
    warnings.extend(dropped_field_warnings(schema, untaken));
    warnings
}

/// Returns a warning for each column that may repeat the fields that a run has dropped.
#[must_use]
pub fn dropped_field_warnings(schema: &TableSchema, untaken: &Untaken) -> Vec<String> {
    match untaken.total(Kind::DroppedFields) {
        0 => Vec::new(),
        _ => key_and_header_warnings(schema),
    }
}

/// Returns the [`dropped_field_warnings`] that a run of `plan` would give, judging by samples of its records. If it has
/// none, the newest run decides. A failure to find that out is a warning too.
pub fn dropped_field_warnings_of_plan<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    place: &'a DatasetLocation,
    plan: &'a Plan,
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let warnings = key_and_header_warnings(&plan.schema);
        if warnings.is_empty()
            || plan.schema.rest_column.is_some()
            || job.records.whole_format().is_some()
        {
            return Vec::new();
        }
        match drops_fields(client, job, place, plan).await {
            Ok(true) => warnings,
            Ok(false) => Vec::new(),
            Err(error) => vec![format!(
                "cannot find out whether the run drops fields: {}",
                chain(&error)
            )],
        }
    })
}

async fn drops_fields(
    client: &Client,
    job: &JobConfig,
    place: &DatasetLocation,
    plan: &Plan,
) -> Result<bool, Error> {
    if plan.offsets() == 0 {
        let newest = latest_if_any(place).await?;
        return Ok(newest.is_some_and(|run| run.untaken.total(Kind::DroppedFields) > 0));
    }
    let ranges = plan
        .partitions
        .iter()
        .map(|p| (&p.topic, p.partition, p.start..p.end));
    let ranges: Vec<_> = ranges.collect();
    let mut writers = WriterSchemas::default();
    if let Some(framing) = plan.format.framing() {
        let mut ids = SampledIds::new(framing, RecordPart::Value);
        sample(client, job, ranges.clone(), &mut |topic, record| {
            ids.add(topic, record);
        })
        .await?;
        let schemas = SchemaResolver::new(
            &plan.source,
            job.source.registry.as_ref(),
            Some(place),
            None,
        );
        writers = ids.look_up(&schemas, &plan.format).await?;
    }
    let planned = RowFormat::exact(plan.format.clone(), plan.schema.clone());
    let mut decoder = trial_decoder(job, &planned, &writers)?;
    let mut drops = false;
    sample(client, job, ranges, &mut |topic, record| {
        let decoder = decoder.of(topic);
        if let Some(value) = record.value.filter(|_| !drops) {
            drops = matches!(decoder.decode(value, record.headers), Ok(1..))
                && decoder.has_leftover_values();
        }
        if decoder.bytes() > TRIAL_BYTES {
            drop(decoder.finish());
        }
    })
    .await?;
    Ok(drops)
}

fn key_and_header_warnings(schema: &TableSchema) -> Vec<String> {
    let copies = [
        (
            schema.stores_key() && schema.privacy.as_ref().is_none_or(|rules| rules.keeps_key),
            "key",
            "_key",
            "records.key",
        ),
        (schema.headers, "headers", "_headers", "records.headers"),
    ];
    let warning = |(_, part, column, setting)| {
        format!(
            "the run drops fields, but stores each record's {part} in `{column}`, which may contain a dropped \
             field; to leave that column out, set `{setting} = false`"
        )
    };
    copies
        .into_iter()
        .filter(|(is_stored, ..)| *is_stored)
        .map(warning)
        .collect()
}
