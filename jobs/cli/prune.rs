//! `logferry prune`

use std::time::Duration;

use clap::{ArgGroup, Args};
use jiff::civil::Date;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::prune::{Keep, PruneOptions, PruneReport, prune};
use loader_dataset::layout::RunNumber;
use loader_pipeline::followers::hive;
use loader_pipeline::maintenance::missing_runs::{MissingRuns, RunLoss};
use loader_pipeline::maintenance::prune_days::{PrunedFiles, prune_days};
use loader_pipeline::quantity::Period;
use loader_pipeline::run::session::Session;
use serde::Serialize;

use super::dataset::DatasetArgs;
use super::load;
use super::out::{self, ReportFormat};
use crate::failure::{Outcome, Worst};
use crate::text::counted;

/// Delete the data of old runs, or of old days; the manifests stay, and loads continue as before.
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
    /// With --missing: accept what `load --accept-table` and `rewind --accept-table` accept of an Iceberg table.
    #[arg(long, conflicts_with_all = ["keep_runs", "older_than", "before"])]
    accept_table: bool,
    /// With --missing: a job file for another cluster from which the table was loaded; may be repeated.
    #[arg(long, value_name = "JOB", conflicts_with_all = ["keep_runs", "older_than", "before"])]
    also: Vec<std::path::PathBuf>,
    /// Confirm --before or --missing, which otherwise only show what they would do.
    #[arg(long, conflicts_with_all = ["keep_runs", "older_than", "dry_run"])]
    execute: bool,
    /// List the runs that would be pruned, and delete nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct PruneOutput<'a, R> {
    dataset: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    report: &'a R,
}

impl Prune {
    pub(super) async fn run(self) -> Outcome {
        let mut worst = Worst::default();
        let opened = self.datasets.open().await?;
        let form = opened.form(self.json);
        for (location, place) in &opened.places {
            worst.add(
                self.one(opened.session.as_ref(), location, place, form)
                    .await,
            );
        }
        worst.outcome()
    }

    async fn one(
        &self,
        session: Option<&Session>,
        location: &str,
        place: &DatasetLocation,
        form: ReportFormat,
    ) -> Outcome {
        if let Some(session) = session.filter(|_| self.missing) {
            let other_jobs = self
                .also
                .iter()
                .map(|file| crate::config::read_job_file(file));
            let other_jobs = other_jobs.collect::<Result<Vec<_>, _>>()?;
            let mut loss = RunLoss::new(session, load::now_ms());
            loss.other_jobs = &other_jobs;
            (loss.allow_erased, loss.execute) = (self.allow_erased, self.execute);
            (loss.accept_gap, loss.accept_table) = (self.accept_gap, self.accept_table);
            let report = &loss.accept(place).await?;
            let given_up = PruneOutput {
                dataset: location,
                dry_run: !self.execute,
                report,
            };
            form.print(&given_up, || print_missing(location, report, self.execute))?;
            return Ok(None);
        }
        if let Some(before) = self.before {
            let execute_at_ms = self.execute.then(load::now_ms);
            let report =
                &prune_days(session.map(Session::hive), place, before, execute_at_ms).await?;
            let pruned = PruneOutput {
                dataset: location,
                dry_run: !self.execute,
                report,
            };
            form.print(&pruned, || {
                print_days(location, before, report, self.execute)
            })?;
            return Ok(None);
        }
        let runs = usize::try_from(self.keep_runs.unwrap_or(1)).unwrap_or(usize::MAX);
        let age = self
            .older_than
            .map(|period| u64::try_from(period.as_ms()).unwrap_or(0));
        let options = PruneOptions {
            keep: age.map_or(Keep::Runs(runs), |ms| {
                Keep::Younger(Duration::from_millis(ms))
            }),
            dry_run: self.dry_run,
            now_ms: load::now_ms(),
        };
        let report = match session {
            Some(session) => hive::prune(session.hive(), place, options).await?,
            None => prune(place, options).await?,
        };
        let pruned = PruneOutput {
            dataset: location,
            dry_run: self.dry_run,
            report: &report,
        };
        form.print(&pruned, || print(location, &report, self.dry_run))?;
        Ok(None)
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
    match execute || report.files == 0 {
        true => Ok(()),
        false => out::line("nothing has changed; add --execute to do it"),
    }
}
