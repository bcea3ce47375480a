//! `logferry maintain`

use std::path::PathBuf;

use clap::Args;
use loader_pipeline::maintenance::maintain::{Maintenance, MaintenanceReport};
use loader_pipeline::quantity::Period;

use super::change::DryRunFlag;
use super::dataset::TopicFlag;
use super::out;
use crate::failure::Outcome;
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
    /// Also rewrite the files that lack the table's sort order or a bloom filter, and older merged files that
    /// ClickHouse cannot read.
    #[arg(long)]
    upgrade_files: bool,
    /// Compute the table of `[current]` again from the change log.
    #[arg(long)]
    rebuild_current: bool,
    /// Remove the rows of the current-state table that are missing from Debezium's newest snapshot of the database.
    /// That snapshot must have covered all rows.
    #[arg(long)]
    drop_stale_rows: bool,
    /// Accept the current-state table as it is, so that the problems found so far are no longer reported.
    #[arg(long)]
    accept_current: bool,
    #[command(flatten)]
    topics: TopicFlag,
    #[command(flatten)]
    change: DryRunFlag,
    /// Print the result as JSON, and no progress.
    #[arg(long)]
    json: bool,
}

impl Maintain {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let (mut maintenance, dry_run) = (Maintenance::default(), self.change.dry_run);
        (maintenance.dry_run, maintenance.snapshot_age) = (dry_run, self.snapshot_age);
        maintenance.upgrades_files = self.upgrade_files;
        maintenance.rebuilds_current = self.rebuild_current;
        maintenance.drops_stale_rows = self.drop_stale_rows;
        maintenance.accepts_current = self.accept_current;
        let text = |location: &str, report: &MaintenanceReport| {
            let print = |report: &MaintenanceReport, is_current: bool| {
                let requests = [
                    (self.rebuild_current, "would rebuild", "rebuilt"),
                    (self.accept_current, "would accept", "accepted"),
                ];
                let requested = requests
                    .into_iter()
                    .filter(|(is_asked, ..)| is_current && *is_asked);
                let requested = requested
                    .map(|(_, planned, past)| if dry_run { planned } else { past }.to_owned());
                let mut done = Vec::from_iter(requested.chain(steps(report, dry_run))).join(", ");
                if done.is_empty() {
                    done += "nothing to do";
                }
                if report.young_files > 0 {
                    let files = counted(report.young_files, "file");
                    done += &format!("; skipped {files} younger than `iceberg.min_age`");
                }
                if let Some(reason) = &report.unexpired_because {
                    done += &format!("; `iceberg.keep` does not apply, because {reason}");
                }
                let name = report.table.as_deref().unwrap_or(location);
                out::line(&format!("{name}: {done}"))
            };
            print(report, false)?;
            report
                .current
                .iter()
                .try_for_each(|current| print(current, true))
        };
        out::reports(job.maintain(maintenance), (self.json, Some(dry_run)), text).await
    }
}

/// Describes the steps that have changed something, if any has.
pub(super) fn steps(report: &MaintenanceReport, dry_run: bool) -> Option<String> {
    let mut done = Vec::new();
    let mut add = |verb: &str, count: u64, noun, rest: &str| match (count, dry_run) {
        (0, _) => {}
        (_, true) => done.push(format!("would {verb} {}{rest}", counted(count, noun))),
        (_, false) => done.push(format!("{verb}d {}{rest}", counted(count, noun))),
    };
    let into = format!(" into {}", report.written_files);
    add("remove", report.stale_rows, "stale row", "");
    add("expire", report.expired_rows, "row", "");
    add("merge", report.merged_files as u64, "file", &into);
    add("upgrade", report.upgraded_files as u64, "file", "");
    add("merge", report.merged_manifests as u64, "manifest", "");
    add("expire", report.expired_snapshots as u64, "snapshot", "");
    add("delete", report.deleted_files as u64, "unused file", "");
    if report.packed_runs > 0 {
        done.push(format!("packed {}", counted(report.packed_runs, "run")));
    }
    (!done.is_empty()).then(|| done.join(", "))
}
