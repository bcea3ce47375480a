//! `convert --reshape`: gives the rows of a span the job's columns, and its manifest the new counts and alert.

use arrow_array::RecordBatch;
use loader_dataset::commit::dataset::is_same_grouping;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{
    Drift, DriftKind, FileKind, JudgedRun, LoadedRange, Manifest, RetriedRange, rows_in,
};
use loader_dataset::plan::Plan;
use loader_rows::columns::{Column, TableSchema, VALUE};
use loader_rows::field_counts::{FieldCounts, is_within};
use loader_rows::partitioner::EventTimeSource;
use loader_rows::raw_records::{as_rejected, value_column};
use loader_rows::reshape::{Reshaping, reads_alike};

use crate::error::{Error, Exit, refused};
use crate::job::JobConfig;
use crate::maintenance::stored_records::{StoredBatch, batches_of};
use crate::transform::{RecordTransform, TransformError};
use crate::untaken::{Kind, Untaken};

const MAKE_ROOM: &str = "give the job a `schema.rest_column` and make that column nullable, or choose another type; then delete the \
    new dataset, and convert again";
const LOAD_AGAIN: &str =
    "send their values to a topic with `logferry sql` and `logferry produce`, and load that";

/// Returns true if a run's rows are records that no decoder has taken apart. A manifest does not name its format, but `raw`
/// and `text` have one column, and by default headers.
pub(super) fn has_whole_records(job: &JobConfig, run: &Manifest) -> bool {
    let schema = &run.schema;

    value_column(schema).is_some()
        && schema.privacy.is_none()
        && schema.rest_column.is_none()
        && (schema.headers || !job.declares(VALUE))
}

pub(super) fn records_of(
    rows: &RecordBatch,
    kind: FileKind,
    run: &Manifest,
) -> Result<Vec<StoredBatch>, Error> {
    let batches = match kind {
        FileKind::Rejected => batches_of(rows),
        FileKind::Data => {
            value_column(&run.schema).and_then(|value| batches_of(&as_rejected(rows, &value.name)?))
        }
    };
    let run = run.number.directory();
    let problem = || format!("the records up to {run} have no coordinates");
    batches.ok_or_else(|| refused(problem(), LOAD_AGAIN))
}

/// The reshaping of one span.
pub(super) struct SpanReshaping {
    columns: Reshaping,
    reshaped_rows: u64,
    has_whole_records: bool,
    /// True if rejected records are decoded again. `[privacy]` would drop the bytes of any that fail again, so it leaves them
    /// alone, unless they belong to a raw dataset that is being masked.
    decodes_rejected: bool,
    /// The outcomes of whole records, each with its task and its earlier kind.
    outcomes: Vec<(u32, FileKind, RetriedRange)>,
    /// Their accounts, each with its rows.
    accounts: Vec<(Untaken, u64)>,
    fields: FieldCounts,
}

impl SpanReshaping {
    /// `run` stands for the whole span, whose rows have the columns `old`.
    pub(super) fn new(job: &JobConfig, run: &Manifest, old: &TableSchema, plan: &Plan) -> Self {
        Self {
            columns: Reshaping::new(old, &run.untaken, &plan.transform_settings()),
            reshaped_rows: 0,
            has_whole_records: has_whole_records(job, run),
            decodes_rejected: run.counts().rejected > 0
                && (job.privacy.is_none() || has_whole_records(job, run))
                && old.privacy.is_none(),
            outcomes: Vec::new(),
            accounts: Vec::new(),
            fields: FieldCounts::default(),
        }
    }

    /// Returns true if files of this kind pass through the whole decoder.
    pub(super) const fn decodes(&self, kind: FileKind) -> bool {
        match kind {
            FileKind::Data => self.has_whole_records,
            FileKind::Rejected => self.decodes_rejected,
        }
    }

    pub(super) fn reshape(&mut self, rows: &RecordBatch) -> Result<RecordBatch, Error> {
        self.reshaped_rows += rows.num_rows() as u64;
        self.columns.reshape(rows).map_err(|error| match error {
            TransformError::BadRecord {
                topic,
                partition,
                offset,
                reason,
            } => Error::Table {
                exit: Exit::Data,
                problem: format!("cannot reshape {topic}-{partition}@{offset}: {reason}"),
                remedy: MAKE_ROOM.to_owned(),
            },
            other => other.into(),
        })
    }

    pub(super) fn note_decoded(
        &mut self,
        task: u32,
        kind: FileKind,
        outcomes: Vec<RetriedRange>,
        transform: &RecordTransform,
    ) {
        self.accounts.push((
            transform.untaken(),
            outcomes.iter().map(|range| range.span.counts.rows).sum(),
        ));
        self.fields.add(&transform.field_counts());
        self.outcomes
            .extend(outcomes.into_iter().map(|range| (task, kind, range)));
    }

    /// Corrects the counts of the new run. `regrouped` has the empty columns and the times of the reshaped rows.
    pub(super) fn recount(&mut self, run: &mut Manifest, mut regrouped: Untaken) {
        for (task, kind, outcome) in &self.outcomes {
            book(run, *task, *kind, outcome);
        }

        regrouped.merge(&self.columns.untaken());
        self.accounts.push((regrouped, self.reshaped_rows));
        run.untaken = Untaken::of_run(self.accounts.iter().map(|(account, rows)| (account, *rows)));
        let leftovers = [Kind::RestFields, Kind::EmptyFields, Kind::MisfitValues]
            .map(|kind| run.untaken.total(kind));
        run.unknown_fields = run.unknown_fields.max(leftovers.iter().sum());
        self.fields
            .misfit_kinds
            .extend(self.columns.misfit_kinds().clone());
    }

    /// Sets the new run's alert. It recounts the sums that the job's edit affects, and copies the others from the `old` run.
    pub(super) fn judge(
        &self,
        run: &mut Manifest,
        previous: Option<&Manifest>,
        old: &Manifest,
        job: &JobConfig,
    ) {
        let mut drift = Drift::after(Some(old));
        let rejected_since = drift
            .sums
            .iter()
            .find(|sum| sum.kind == DriftKind::Rejected)
            .map(|sum| sum.first_run);
        let through = run.converted.as_ref().map(|origin| origin.through.number);
        let judges_rejected =
            self.has_whole_records || rejected_since.is_some_and(|first| Some(first) <= through);
        let is_changed = |kind, path: &str| match kind {
            DriftKind::Rejected => true,
            DriftKind::BadTimes => {
                run.grouping != old.grouping || run.schema.columns != old.schema.columns
            }
            _ => {
                self.has_whole_records
                    || run
                        .schema
                        .columns
                        .iter()
                        .any(|column| reads(column, path) && is_new(column, old))
            }
        };
        drift
            .sums
            .retain(|sum| sum.is_raised() && !is_changed(sum.kind, &sum.field));
        drift.renumber(RunNumber(1), run.number);

        let mut recounted = drift.recounting(Drift::after(previous).sums);
        recounted
            .sums
            .retain(|sum| is_changed(sum.kind, &sum.field));
        let judged = JudgedRun {
            run,
            fields: &self.fields,
            rules: job.drift_rules(),
        };
        let mut counts = judged.counts();
        // The counts of a run include the rejected records that a retry has taken over.
        counts.insert(
            (DriftKind::Rejected, String::new()),
            rows_in(&run.files, FileKind::Rejected),
        );
        counts.retain(|(kind, path), _| {
            is_changed(*kind, path) && (judges_rejected || *kind != DriftKind::Rejected)
        });
        recounted.add_counts(judged, &counts);
        drift.sums.append(&mut recounted.sums);
        run.set_drift(drift);
    }
}

/// Returns true if rows may get other event times or directories than they had in the `old` run.
pub(super) fn regroups(old: &Manifest, plan: &Plan) -> bool {
    let is_time = |column: &&Column| {
        plan.grouping.event_time.iter().any(|source| match source {
            EventTimeSource::Column { column: path, .. } => {
                is_within(path, &column.name) || reads(column, path)
            }
            EventTimeSource::RecordTimestamp => false,
        })
    };
    !is_same_grouping(&old.grouping, &plan.grouping)
        || plan
            .schema
            .columns
            .iter()
            .filter(is_time)
            .any(|column| is_new(column, old))
}

fn is_new(column: &Column, old: &Manifest) -> bool {
    !old.schema
        .columns
        .iter()
        .any(|known| reads_alike(known, column))
}

fn reads(column: &Column, path: &str) -> bool {
    column
        .fields()
        .any(|field| is_within(path, field) || is_within(field, path))
}

/// Subtracts decoded records from the run's count of their earlier `kind`, and adds their `outcome` instead.
fn book(run: &mut Manifest, task: u32, kind: FileKind, outcome: &RetriedRange) {
    let is_own = |range: &LoadedRange| {
        range.topic == outcome.span.topic && range.partition == outcome.span.partition
    };
    let retried = run
        .retry
        .iter_mut()
        .flatten()
        .nth(task as usize)
        .and_then(|file| file.ranges.iter_mut().find(|range| is_own(&range.span)));
    let range = match retried {
        Some(RetriedRange {
            span,
            recovered,
            rejected,
            ..
        }) => {
            recovered.bits = (&recovered.bits - &outcome.rejected.bits) | &outcome.recovered.bits;
            rejected.bits = (&rejected.bits - &outcome.recovered.bits) | &outcome.rejected.bits;
            Some(span)
        }
        None => run.ranges.iter_mut().find(|range| is_own(range)),
    };
    if let Some(LoadedRange { counts, .. }) = range {
        let earlier = if kind == FileKind::Data {
            &mut counts.rows
        } else {
            &mut counts.rejected
        };
        *earlier = earlier.saturating_sub(outcome.span.counts.total());
        counts.add(&outcome.span.counts);
    }
}
