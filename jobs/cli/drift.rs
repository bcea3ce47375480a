//! Describes changed data, with the edit of the job and the commands that repair its rows.

use loader_job::text::{counted, shell_quoted};
use loader_job::{DriftKind, DriftSum};
use loader_pipeline::job::JobConfig;

use super::columns::{on_one_line, quoted};

const MAX_SHOWN: usize = 20;

/// Returns the lines that follow an alert, or stand in its place for a job that has none.
pub(super) fn lines(
    job: &JobConfig,
    location: &str,
    sums: &[DriftSum],
    has_alert: bool,
) -> Vec<String> {
    let is_of_column =
        |sum: &&DriftSum| !matches!(sum.kind, DriftKind::Rejected | DriftKind::BadTimes);
    let shown: Vec<_> = sums
        .iter()
        .filter(|sum| !has_alert || is_of_column(sum))
        .collect();
    let mut lines: Vec<_> = shown
        .iter()
        .take(MAX_SHOWN)
        .map(|sum| describe(sum))
        .collect();
    if shown.len() > MAX_SHOWN {
        lines.push(format!(
            "and {} more, which `logferry status JOB --json` lists",
            shown.len() - MAX_SHOWN
        ));
    }

    let (times, columns): (Vec<_>, Vec<_>) = sums
        .iter()
        .filter(is_of_column)
        .partition(|sum| sum.kind == DriftKind::OffsetLost);
    if !columns.is_empty() {
        lines.extend(repair(job, location, &columns));
    }
    if !times.is_empty() {
        lines.push(repair_of_times(job, location, &times));
    }
    if !has_alert && !lines.is_empty() {
        lines
            .push("for an alert with the edit at later loads, add `[drift]` to the job".to_owned());
    }
    lines
}

/// Returns the number of the run before all these sums.
fn last_good_run(sums: &[&DriftSum]) -> u64 {
    let first = sums.iter().map(|sum| sum.first_run.0).min();
    first.unwrap_or(0).saturating_sub(1)
}

/// Only the topic has the spelling of a stored time, and only a new dataset can have another zone.
fn repair_of_times(job: &JobConfig, location: &str, sums: &[&DriftSum]) -> String {
    format!(
        "if the producer means another zone, these times are wrong. While the topic has their records, run \
         `logferry rewind JOB --to {}{}`, give the job that `grouping.zone` and a new `output.dataset`, run \
         `logferry convert JOB --reshape --from {}`, load again, and acknowledge the alert. The directories then follow that zone",
        last_good_run(sums),
        job.topic_flag(location),
        shell_quoted(&job.output.dataset)
    )
}

/// Returns the steps around the edits that these sums propose.
fn repair(job: &JobConfig, location: &str, sums: &[&DriftSum]) -> Vec<String> {
    let topic = job.topic_in(location);
    let selection = job.topic_flag(location);
    let mut steps = Vec::new();
    if !job.declares_columns() {
        let table = topic.map_or_else(
            || "[schema]".to_owned(),
            |topic| format!("[overrides.{}.schema]", quoted(topic)),
        );
        steps.push(format!(
            "first paste this dataset's columns from `logferry schema JOB` into the job, as {table}"
        ));
    }
    if job.privacy.is_some() && sums.iter().any(|sum| sum.kind == DriftKind::Emptied) {
        steps.push(format!(
            "if `[privacy]` hides the renamed field, its new name needs that rule too; then only `logferry rewind JOB --to {}{selection}` and a load apply it to these rows",
            last_good_run(sums)
        ));
    }

    // The field of a struct cannot get an alias, so its values go to a new column.
    if sums
        .iter()
        .any(|sum| sum.successor.is_some() && sum.field.contains('.'))
    {
        steps.push("readers must then use the new column instead of the struct's field".to_owned());
    }

    // The datasets of a job may share their columns, so the fix is for all of them.
    let columns = job.schema.iter().flat_map(|schema| &schema.columns);
    let is_edited = |sum: &&DriftSum| {
        columns
            .clone()
            .any(|column| Some(column) == sum.edit.as_ref())
    };
    steps.push(if !job.allows_rewrite() || sums.iter().any(|sum| decides_directories(job, sum)) {
        format!(
            "to repair all rows, edit the job, give it a new `output.dataset`, and run \
             `logferry convert JOB --reshape --from {}`; see `logferry docs when-the-data-changes`",
            shell_quoted(&job.output.dataset)
        )
    } else if sums.iter().all(is_edited) {
        "the job has these lines, so `logferry fix JOB --execute` repairs all stored rows".to_owned()
    } else {
        "make these changes in the job, then run `logferry fix JOB` for the plan, and add --execute to repair all stored rows".to_owned()
    });
    steps
}

/// Returns true if the rows are grouped by the field of a sum.
fn decides_directories(job: &JobConfig, sum: &DriftSum) -> bool {
    let name = sum.edit.as_ref().map(|column| &column.name);
    job.grouping
        .source_columns()
        .any(|column| *column == sum.field || Some(column) == name)
}

fn describe(sum: &DriftSum) -> String {
    let field = &sum.field;
    let (noun, fate) = match sum.kind {
        DriftKind::Rejected => ("record", "rejected".to_owned()),
        DriftKind::BadTimes => ("row", "without a usable event time".to_owned()),
        DriftKind::Emptied => (
            "row",
            format!("without `{field}`, which earlier runs filled"),
        ),
        DriftKind::OffsetLost => (
            "time",
            format!(
                "in `{field}` without the offset that earlier ones had, and read in `grouping.zone`"
            ),
        ),
        DriftKind::MisfitNumbers => (
            "number",
            format!(
                "of `{field}` that only the rest column holds exactly, because of the column's type"
            ),
        ),
        DriftKind::Misfits => (
            "value",
            format!("of `{field}` kept in the rest column, because of their type"),
        ),
        _ => (
            "value",
            format!("of `{field}` kept in the rest column, because no sample had the field"),
        ),
    };
    let edit = match (&sum.edit, sum.kind) {
        (Some(column), DriftKind::Emptied) => format!(
            "; if it was renamed, write {} in `schema.columns`",
            on_one_line(column)
        ),
        (Some(column), _) => format!("; write {} in `schema.columns`", on_one_line(column)),
        (None, DriftKind::Emptied) if let Some(new) = &sum.successor => {
            format!("; if the new field `{new}` means the same, add it to the column's `aliases`, with a type that holds both")
        }
        (None, DriftKind::Unsampled) => {
            "; give it a column in `schema.columns`"
                .to_owned()
        }
        (None, DriftKind::Emptied) => {
            "; ask the producer why, and if it was renamed, add its new path to the column's `aliases`".to_owned()
        }
        (None, DriftKind::Misfits | DriftKind::MisfitNumbers) => {
            "; give its column a type that holds them".to_owned()
        }
        (None, _) => String::new(),
    };
    format!(
        "since {}: {} {fate}{edit}",
        sum.first_run.directory(),
        counted(sum.count, noun)
    )
}
