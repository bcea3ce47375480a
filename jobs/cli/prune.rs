//! `logferry prune`

use clap::{ArgGroup, Args};
use jiff::civil::Date;
use loader_dataset::layout::RunNumber;
use loader_job::{Keep, MissingRuns, PruneReport, PrunedFiles, RunLoss};
use loader_pipeline::quantity::Period;

use super::dataset::{DatasetArgs, other_jobs};
use super::out;
use crate::failure::Outcome;
use crate::text::counted;

/// Delete the data of old runs or old days. The manifests stay, so loads continue as before.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keep").required(true).args(["keep_runs", "older_than", "before", "missing"]))]
pub(super) struct Prune {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// Keep this many of the newest runs (at least 1).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keep_runs: Option<u64>,
    /// Keep runs younger than this, such as 30d or 36h; the newest run is always kept.
    #[arg(long, value_name = "PERIOD")]
    older_than: Option<Period>,
    /// Delete the files whose event times are all before this day, such as 2026-01-01, in the grouping's zone.
    #[arg(long, value_name = "DATE", value_parser = day)]
    before: Option<Date>,
    /// Give up the runs whose directories are lost, so that the other commands accept the dataset again.
    #[arg(long, conflicts_with = "dataset")]
    missing: bool,
    /// With --missing: let the next load store rows again that were erased from the newest runs.
    #[arg(long, conflicts_with_all = ["keep_runs", "older_than", "before"])]
    allow_erased: bool,
    /// With --missing: let a table drop its rows of the newest runs even if the source lacks them.
    #[arg(long, conflicts_with_all = ["keep_runs", "older_than", "before"])]
    accept_gap: bool,
    /// With --missing: continue although the Iceberg table was changed by others, as the same flag of `load` and
    /// `rewind` does.
    #[arg(long, conflicts_with_all = ["keep_runs", "older_than", "before"])]
    accept_table: bool,
    /// With --missing: a job file for another cluster from which the table was loaded; may be repeated.
    #[arg(long, value_name = "JOB", conflicts_with_all = ["keep_runs", "older_than", "before"])]
    also: Vec<std::path::PathBuf>,
    /// Make the change, which is the default with --keep-runs and --older-than.
    #[arg(long, conflicts_with = "dry_run")]
    execute: bool,
    /// Show what would be done, which is the default with --before and --missing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Prune {
    pub(super) async fn run(self) -> Outcome {
        let job = self.datasets.open()?;
        let dry_run = self.dry_run || (!self.execute && (self.missing || self.before.is_some()));
        let form = (self.json, Some(dry_run));
        if self.missing {
            let mut loss = RunLoss::default();
            loss.other_jobs = other_jobs(&self.also)?;
            (loss.allow_erased, loss.dry_run) = (self.allow_erased, dry_run);
            (loss.accept_gap, loss.accept_table) = (self.accept_gap, self.accept_table);
            let text = |location: &str, report: &_| print_missing(location, report, !dry_run);
            return out::reports(job.prune_missing(loss), form, text).await;
        }
        if let Some(before) = self.before {
            let text = |location: &str, report: &_| print_days(location, before, report, !dry_run);
            return out::reports(job.prune_days(before, dry_run), form, text).await;
        }
        let keep = match self.older_than {
            Some(age) => Keep::Younger(age.as_duration()),
            None => Keep::Runs(usize::try_from(self.keep_runs.unwrap_or(1)).unwrap_or(usize::MAX)),
        };
        let text = |location: &str, report: &_| print(location, report, dry_run);
        out::reports(job.prune_runs(keep, dry_run), form, text).await
    }
}

/// Names some runs by their number, the first and the last.
fn span(runs: &[RunNumber]) -> String {
    match runs {
        [] => "no run".to_owned(),
        [one] => one.directory(),
        [first, .., last] => format!(
            "{} runs, {} to {}",
            runs.len(),
            first.directory(),
            last.directory()
        ),
    }
}

fn print_missing(location: &str, report: &MissingRuns, execute: bool) -> std::io::Result<()> {
    let Some(first) = report.runs.first() else {
        return out::line(&format!("{location}: no run is missing"));
    };
    let done = if execute { "gave up" } else { "would give up" };
    let stretches = report.runs.chunk_by(|run, next| run.next() == *next);
    out::line(&format!(
        "{location}: {done} {}",
        stretches.map(span).collect::<Vec<_>>().join("; ")
    ))?;
    if report.continues_from.is_none_or(|kept| *first < kept) {
        out::line(&format!(
            "  to load the records of {} again, run `logferry rewind JOB --to {}` afterwards",
            first.directory(),
            first.0.saturating_sub(1)
        ))?;
    }
    if let Some(kept) = report.continues_from {
        out::line(&format!(
            "  the next load reads the records after {} again",
            kept.directory()
        ))?;
    }
    match execute {
        true => Ok(()),
        false => out::line("nothing has changed; add --execute to do it"),
    }
}

fn print(location: &str, report: &PruneReport, dry_run: bool) -> std::io::Result<()> {
    let done = if dry_run { "would be pruned" } else { "pruned" };
    let which = span(&report.runs);
    out::line(&format!(
        "{location}: {which} {done}, {} of {} bytes; {} kept, {} pruned before",
        counted(report.files, "file"),
        report.bytes,
        counted(report.kept, "run"),
        report.pruned_before
    ))
}

fn day(text: &str) -> Result<Date, &'static str> {
    Date::strptime("%Y-%m-%d", text)
        .ok()
        .filter(|_| text.len() == "2026-01-01".len())
        .ok_or("name a day such as 2026-01-01")
}

fn print_days(
    location: &str,
    before: Date,
    report: &PrunedFiles,
    execute: bool,
) -> std::io::Result<()> {
    let (files, rows) = (counted(report.files, "file"), counted(report.rows, "row"));
    let done = if execute { "pruned" } else { "would prune" };
    out::line(&format!(
        "{location}: {done} {files} of {} bytes, with {rows} from before {before}",
        report.bytes
    ))?;
    if let Some(export) = report.export.as_ref().filter(|_| report.files > 0) {
        out::line(&format!(
            "  the export {export} keeps those rows until you delete their directories there"
        ))?;
    }
    match execute || report.files == 0 {
        true => Ok(()),
        false => out::line("nothing has changed; add --execute to do it"),
    }
}
