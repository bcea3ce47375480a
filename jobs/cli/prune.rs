//! `logferry prune`

use std::time::Duration;

use clap::{ArgGroup, Args};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::prune::{Keep, PruneOptions, PruneReport, prune};
use loader_pipeline::followers::hive;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::session::Session;
use serde::Serialize;

use super::dataset::DatasetArgs;
use super::load;
use super::out::{self, ReportFormat};
use crate::failure::{Outcome, Worst};
use crate::text::counted;

/// Delete the data of old runs; their manifests stay, and loads continue as before.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("keep").required(true).args(["keep_runs", "older_than"]))]
pub(super) struct Prune {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// Keep this many of the newest runs (at least 1).
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    keep_runs: Option<u64>,
    /// Keep runs younger than this, such as 30d or 36h; the newest run is always kept.
    #[arg(long, value_name = "PERIOD")]
    older_than: Option<Period>,
    /// List the runs that would be pruned, and delete nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct PruneOutput<'a> {
    dataset: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    report: &'a PruneReport,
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

fn print(location: &str, report: &PruneReport, dry_run: bool) -> std::io::Result<()> {
    let done = if dry_run { "would be pruned" } else { "pruned" };
    let which = match report.runs[..] {
        [] => "no run".to_owned(),
        [one] => one.directory(),
        [first, .., last] => format!(
            "{} runs, {} to {}",
            report.runs.len(),
            first.directory(),
            last.directory()
        ),
    };
    out::line(&format!(
        "{location}: {which} {done}, {} of {} bytes; {} kept, {} pruned before",
        counted(report.files, "file"),
        report.bytes,
        counted(report.kept, "run"),
        report.pruned_before
    ))
}
