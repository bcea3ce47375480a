//! Finds the format and the columns of a reshaped dataset.

use broker_client::protocol::TopicName;
use broker_client::protocol::record::Records;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_dataset::plan::Plan;
use loader_rows::columns::{TableSchema, check_change_ignoring_case};
use loader_rows::reshape::changed_unit;

use super::old_rows::OldRows;
use super::reshape::{has_whole_records, records_of};
use super::span::Span;
use super::{Conversion, OldDataset, START_OVER};
use crate::error::{Error, refused};
use crate::now_ms;
use crate::run::job_checks::check_schema;
use crate::run::planner::settings;
use crate::source::infer::{InferenceInput, PinnedSchema, SampleSource};
use crate::source::schemas::SchemaResolver;

/// The parts of a raw dataset's history that are sampled, and the bytes from each.
const SAMPLED_PARTS: usize = 16;
const SAMPLE_BYTES: usize = 1 << 20;

impl Conversion<'_> {
    /// Returns the job's plan for the runs that are `left`. `newest` is the new dataset's run.
    pub(super) async fn plan_reshaping(
        self,
        old: &OldDataset<'_>,
        left: &[(RunNumber, RunState)],
        newest: Option<&Manifest>,
    ) -> Result<Plan, Error> {
        let job = self.to.session.job();
        let source = old.source(&old.newest.cluster_id, &old.newest);
        let mut plan = settings(job, &source, now_ms())?;
        // Under `[privacy]` a rejected record would lose its bytes, so the job decides.
        if job.privacy.is_none() {
            plan.policy = job.rejecting_policy();
        }

        let (samples, pins) = match has_whole_records(job, &old.newest) {
            true => (self.samples(old, left).await?, newest),
            false => (Vec::new(), Some(&old.newest)),
        };
        let pinned = pins.map(|run| PinnedSchema {
            dataset: &old.dataset,
            schema: &run.schema,
            partitions: &[],
        });
        let schemas = SchemaResolver::new(
            &plan.source,
            job.source.registry.as_ref(),
            Some(&self.from.place),
            None,
        );
        let found = InferenceInput::new(
            SampleSource::Stored(&samples),
            job,
            &source,
            schemas,
            pinned,
        )
        .describe()
        .await?;
        if pins.is_none() {
            for warning in found.warnings {
                tracing::warn!("{warning}");
            }
        }
        plan.format = found.format;
        plan.schema = found.schema;
        plan.guessed_columns = found.guessed;
        check_schema(job, &plan.schema)?;

        if let Some(path) = changed_unit(&old.newest.schema, &plan.schema) {
            return Err(refused(
                format!("the numbers in `{path}` have a unit that the new column would not keep"),
                "keep its type and `schema.units`",
            ));
        }
        let is_edited = |run: &Manifest| {
            let mut declared = plan
                .schema
                .columns
                .iter()
                .filter(|column| job.declares(&column.name));
            declared.any(|column| !run.schema.columns.contains(column))
                || check_change_ignoring_case(&run.schema, &plan.schema).is_err()
                || run.file_format != job.output.format
        };
        if newest.is_some_and(is_edited) {
            return Err(refused(
                "the job's columns or format have changed since the conversion began",
                START_OVER,
            ));
        }
        Ok(plan)
    }

    async fn samples(
        self,
        old: &OldDataset<'_>,
        left: &[(RunNumber, RunState)],
    ) -> Result<Vec<(TopicName, Records)>, Error> {
        let mut samples = Vec::new();
        for part in left.chunks(left.len().div_ceil(SAMPLED_PARTS).max(1)) {
            let span = Span::read(
                &old.snapshot,
                &mut Vec::from(part).into_iter().peekable(),
                false,
            )
            .await?;
            let Some(span) =
                span.filter(|span| has_whole_records(self.to.session.job(), span.last()))
            else {
                continue;
            };
            let mut batches = OldRows::new(self, old, &span, 0, FileKind::Data);
            let mut bytes = 0;
            while bytes < SAMPLE_BYTES
                && let Some(read) = batches.next().await?
            {
                for batch in records_of(&read.rows, FileKind::Data, span.last())? {
                    if bytes < SAMPLE_BYTES {
                        bytes += batch.records.size_in_bytes() + size_of::<Records>();
                        samples.push((batch.topic, batch.records));
                    }
                }
            }
        }
        Ok(samples)
    }
}

/// Takes from a new schema what decoded rows cannot gain: missing coordinates and headers, and other masks.
pub(super) fn limit_to_stored(new: &mut TableSchema, old: &TableSchema) {
    new.coordinates &= old.coordinates;
    new.headers &= old.headers;
    new.privacy.clone_from(&old.privacy);
    if new.filter.is_empty() {
        new.filter.clone_from(&old.filter);
    }
}
