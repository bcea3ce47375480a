//! `logferry rewind`

use std::path::PathBuf;

use clap::Args;
use loader_dataset::layout::RunNumber;
use loader_job::{Job, RewindOptions};
use loader_pipeline::maintenance::rewind::RewindReport;

use super::change::DryRunFlag;
use super::{dataset, out};
use crate::failure::Outcome;
use crate::text::counted;

/// Undo the newest runs: their data is deleted, and the next load reads their offsets again.
///
/// Refuses unless the source still holds every record of these runs. Files that were exported from these runs are
/// deleted too.
#[derive(Debug, Args)]
pub(super) struct RewindCommand {
    /// Job file.
    job: PathBuf,
    /// The last run that stays, such as 41 or run=000041; 0 takes all runs back.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    to: RunNumber,
    /// Topic of the dataset, if the job has one dataset per topic.
    #[arg(long)]
    topic: Option<String>,
    /// Job file for another cluster from which these runs were loaded; may be repeated.
    #[arg(long, value_name = "JOB")]
    also: Vec<PathBuf>,
    /// Forget topics and clusters that only these runs loaded, instead of keeping their first offsets.
    #[arg(long)]
    forget: bool,
    /// Also rewind runs from which rows were erased; the next load stores those rows again.
    #[arg(long)]
    allow_erased: bool,
    /// Confirm that you have deleted the rows of these runs that another engine has rewritten in the Iceberg table.
    #[arg(long)]
    accept_table: bool,
    #[command(flatten)]
    change: DryRunFlag,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run_number(text: &str) -> Result<RunNumber, &'static str> {
    let digits = text.strip_prefix("run=").unwrap_or(text);
    digits
        .parse()
        .map(RunNumber)
        .map_err(|_| "name a run by its number, such as 41 or run=000041")
}

impl RewindCommand {
    pub(super) async fn run(self) -> Outcome {
        let (job, mut options) = (Job::open(&self.job)?, RewindOptions::default());
        (options.topic, options.other_jobs) = (self.topic, dataset::other_jobs(&self.also)?);
        (options.forget, options.dry_run) = (self.forget, self.change.dry_run);
        (options.allow_erased, options.accept_table) = (self.allow_erased, self.accept_table);
        let form = (self.json, Some(options.dry_run));
        let text = |location: &str, report: &_| print(location, report, self.allow_erased);
        out::reports(job.rewind(self.to.0, options), form, text).await
    }
}

fn print(location: &str, report: &RewindReport, allows_erased: bool) -> std::io::Result<()> {
    let Some(first) = report.taken_back.first() else {
        return out::line(&format!("{location}: nothing to take back"));
    };
    let done = match report.published {
        Some(run) => format!("{location}/{}: took back", run.directory()),
        None => format!("{location}: would take back"),
    };
    let runs = counted(report.taken_back.len(), "run");
    let rows = counted(report.rows, "row");
    out::line(&format!(
        "{done} {runs} with {rows}, from {} on",
        first.directory()
    ))?;
    for moved in &report.partitions {
        out::line(&match moved.to {
            Some(to) => format!("  {}: from offset {} back to {to}", moved.key, moved.from),
            None => format!(
                "  {} of cluster {}: forgotten",
                moved.key, moved.key.cluster_id
            ),
        })?;
    }
    if report.published.is_some() && report.partitions.is_empty() {
        out::line("no position has moved; any retried records count as rejected again")?;
    } else if report.published.is_some() {
        out::line("load again soon: only the source holds these records now")?;
        if allows_erased {
            out::line(
                "if rows were erased from these runs, that load stores them again; run `logferry erase` again after it",
            )?;
        }
    }
    Ok(())
}
