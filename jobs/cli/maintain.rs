//! `logferry maintain`

use std::path::PathBuf;

use clap::Args;
use loader_dataset::DatasetLocation;
use loader_pipeline::maintenance::maintain::{Maintenance, MaintenanceReport};
use loader_pipeline::quantity::Period;
use serde::Serialize;

use super::dataset::open_job;
use super::out::{self, ReportFormat};
use super::{dataset, load};
use crate::failure::{Outcome, Worst};
use crate::progress::StepBar;
use crate::text::counted;

/// Merge the small files of a job's Iceberg tables, and expire their old rows and snapshots.
///
/// It is safe beside loads, readers and other writers, and can be killed at any time.
#[derive(Debug, Args)]
pub(super) struct Maintain {
    /// Job file.
    job: PathBuf,
    /// Expire the snapshots that are older than this, instead of following the table's property; 0s keeps only the
    /// current one, and fails queries that still read another.
    #[arg(long, value_name = "PERIOD")]
    snapshot_age: Option<Period>,
    /// Also rewrite the files that version 0.8.0 has merged or rewritten, which ClickHouse cannot read.
    #[arg(long)]
    upgrade_files: bool,
    /// Show what would be done, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct MaintainOutput<'a> {
    dataset: &'a str,
    dry_run: bool,
    #[serde(flatten)]
    report: &'a MaintenanceReport,
}

impl Maintain {
    pub(super) async fn run(self) -> Outcome {
        let (session, places) = open_job(&self.job).await?;
        let (form, mut worst) = (
            ReportFormat::of_job(self.json, session.job(), places.len()),
            Worst::default(),
        );
        for (location, place) in &places {
            let bar = StepBar::new(self.json);
            let mut maintenance = Maintenance::new(&session, &bar, load::now_ms());
            (maintenance.dry_run, maintenance.snapshot_age) = (self.dry_run, self.snapshot_age);
            maintenance.upgrades_files = self.upgrade_files;
            let done = one(maintenance, (location, place), &bar, form).await;
            worst.add(
                done.map_err(|failure| {
                    dataset::naming(failure, "maintain", location, places.len())
                }),
            );
        }
        worst.outcome()
    }
}

async fn one(
    maintenance: Maintenance<'_>,
    (dataset, place): (&str, &DatasetLocation),
    bar: &StepBar,
    form: ReportFormat,
) -> Outcome {
    let report = maintenance.run(place).await;
    bar.clear();
    let (report, dry_run) = (&report?, maintenance.dry_run);
    form.print(
        &MaintainOutput {
            dataset,
            dry_run,
            report,
        },
        || {
            let steps = steps(report, dry_run).unwrap_or_else(|| "nothing to do".to_owned());
            let young = match report.young_files {
                0 => String::new(),
                files => format!(
                    "; skipped {} younger than `iceberg.min_age`",
                    counted(files, "file")
                ),
            };
            out::line(&format!(
                "{}: {steps}{young}",
                report.table.as_deref().unwrap_or(dataset)
            ))
        },
    )?;
    Ok(None)
}

/// Describes the steps that have changed something, if any has.
pub(super) fn steps(report: &MaintenanceReport, dry_run: bool) -> Option<String> {
    let steps = [
        (
            report.expired_rows > 0,
            ["expire", "expired"],
            counted(report.expired_rows, "row"),
        ),
        (
            report.merged_files > 0,
            ["merge", "merged"],
            format!(
                "{} into {}",
                counted(report.merged_files, "file"),
                report.written_files
            ),
        ),
        (
            report.upgraded_files > 0,
            ["upgrade", "upgraded"],
            counted(report.upgraded_files, "file"),
        ),
        (
            report.merged_manifests > 0,
            ["merge", "merged"],
            counted(report.merged_manifests, "manifest"),
        ),
        (
            report.expired_snapshots > 0,
            ["expire", "expired"],
            counted(report.expired_snapshots, "snapshot"),
        ),
        (
            report.deleted_files > 0,
            ["delete", "deleted"],
            counted(report.deleted_files, "unused file"),
        ),
    ];
    let phrase = |(_, [verb, past], object): (bool, [&str; 2], String)| {
        if dry_run {
            format!("would {verb} {object}")
        } else {
            format!("{past} {object}")
        }
    };
    let done: Vec<_> = steps
        .into_iter()
        .filter(|(is_done, ..)| *is_done)
        .map(phrase)
        .collect();
    (!done.is_empty()).then(|| done.join(", "))
}
