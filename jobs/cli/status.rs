//! `logferry status`

mod limits;

use std::path::PathBuf;

use clap::Args;
use indicatif::HumanBytes;
use loader_dataset::layout::RunNumber;
use loader_job::CurrentStatus;
use loader_pipeline::error::Exit;
use loader_pipeline::job::JobConfig;
use loader_pipeline::maintenance::status::{Status, TableStatus};

use self::limits::Limits;
use super::dataset::TopicFlag;
use super::{columns, out};
use crate::failure::Outcome;
use crate::text::{counted, time};

/// The status whose code, 2, means CRITICAL to a monitor.
pub(super) const CRITICAL: Exit = Exit::Usage;

/// From this many snapshots on, a table is loaded so often that its history may be short.
const MANY_SNAPSHOTS: usize = 200;

/// Show the state of a job's datasets: newest run, positions, lag, and loads in progress.
#[derive(Debug, Args)]
pub(super) struct StatusCommand {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// Print the result as JSON.
    #[arg(long, conflicts_with_all = ["max_lag", "max_age"])]
    json: bool,
    #[command(flatten)]
    limits: Limits,
}

impl StatusCommand {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open(&self.job);
        if self.limits.are_set() {
            return self.limits.judge(job).await;
        }
        let job = job?;
        out::reports(job.status(), (self.json, None), |location, status| {
            print(&job.config.of_dataset(location), location, status)
        })
        .await
    }
}

/// Describes the last load's failure, an unfinished conversion, the alert on bad records, and what a backup lacks.
fn open_problems(status: &Status) -> impl Iterator<Item = String> {
    let omissions = status.backup_omissions.iter();
    status
        .failure
        .iter()
        .map(ToString::to_string)
        .chain(status.unfinished_conversion.clone())
        .chain(status.alert.map(|alert| alert.to_string()))
        .chain(omissions.map(|omission| format!("the backup is incomplete: {omission}")))
}

fn print(job: &JobConfig, dataset: &str, status: &Status) -> std::io::Result<()> {
    let (location, planned) = (&status.location, time(status.planned_at_ms));
    out::line(
        &match (status.newest_run.map(RunNumber::directory), &status.rewind) {
            (None, _) => format!("{location}: no run yet"),
            (Some(newest), Some(rewind)) => format!(
                "{location}: newest {newest} planned {planned}, a rewind that took back {}",
                counted(rewind.taken_back.len(), "run")
            ),
            (Some(newest), None) => format!(
                "{location}: newest {newest} planned {planned}, {} in {}, {} rejected",
                counted(status.counts.rows, "row"),
                counted(status.files, "file"),
                status.counts.rejected
            ),
        },
    )?;
    if let Some(left) = status.live_rows.filter(|rows| *rows < status.counts.rows) {
        out::line(&format!("readers see {left} of these rows"))?;
    }
    columns::print_untaken(&status.untaken)?;
    out::lines(open_problems(status))?;
    out::lines(super::drift::lines(
        job,
        dataset,
        &status.drift,
        status.alert.is_some(),
    ))?;
    if status.last_load_ms > status.planned_at_ms {
        out::line(&format!(
            "the last successful load, at {}, found nothing to do",
            time(status.last_load_ms)
        ))?;
    }
    if status.pruned_runs > 0 {
        out::line(&format!(
            "{} of {} runs were pruned",
            status.pruned_runs, status.runs
        ))?;
    }
    if status.pruned_before_ms.is_some() {
        let before = time(status.pruned_before_ms);
        out::line(&format!("rows from before {before} were pruned"))?;
    }
    if let Some(hour) = &status.complete {
        out::line(&format!("complete up to and including {}", hour.directory))?;
    }
    if let Some(small) = status.small_files {
        out::line(&format!(
            "about {} files of {} on average make queries slow; `logferry convert` copies them into a table that merges them",
            small.files,
            HumanBytes(small.average_bytes)
        ))?;
    }
    if let Some(limit) = status.run_limit {
        out::line(&limit.to_string())?;
    }
    status.table.iter().try_for_each(print_table)?;
    status.current.iter().try_for_each(print_current)?;
    print_partitions(status)
}

pub(super) fn print_current(table: &CurrentStatus) -> std::io::Result<()> {
    out::line(&format!(
        "current-state table {}: {} as of {}",
        table.name,
        counted(table.rows, "row"),
        table.run.directory()
    ))?;
    out::lines(table.warnings().map(|warning| format!("  {warning}")))
}

fn print_table(table: &TableStatus) -> std::io::Result<()> {
    let name = &table.name;
    if let Some(error) = &table.error {
        return out::line(&format!("table {name} cannot be used: {error}"));
    }
    out::line(&format!(
        "table {name}: {} in {}, {}, maintained {}",
        counted(table.rows, "row"),
        counted(table.files, "file"),
        counted(table.snapshots, "snapshot"),
        time(table.maintained_ms)
    ))?;
    if table.snapshots >= MANY_SNAPSHOTS {
        out::line(&format!(
            "its snapshots go back to {}",
            time(table.oldest_snapshot_ms)
        ))?;
    }
    if table.pending_runs > 0 {
        out::line(&format!(
            "the table lacks {}, which the next load adds unless `logferry verify` finds a problem",
            counted(table.pending_runs, "run")
        ))?;
    }
    if table.needs_maintenance {
        out::line(
            "its small files make queries and loads slow; run `logferry maintain` daily, or set `iceberg.maintain_every`",
        )?;
    }
    Ok(())
}

fn print_partitions(status: &Status) -> std::io::Result<()> {
    let clusters = status
        .partitions
        .iter()
        .map(|partition| &partition.cluster_id);
    let has_several = clusters.clone().min() != clusters.max();
    for partition in &status.partitions {
        let cluster = if has_several {
            format!(" of cluster {}", partition.cluster_id)
        } else {
            String::new()
        };
        let log = match (partition.log_start, partition.log_end, partition.lag) {
            (Some(start), Some(end), Some(lag)) => format!("log {start} to {end}, lag {lag}"),
            _ => "log unknown".to_owned(),
        };
        let loaded = match partition.end {
            Some(end) => format!("loaded to {end}"),
            None => "not loaded yet".to_owned(),
        };
        out::line(&format!(
            "  {}-{}{cluster}: {loaded}, {log}",
            partition.topic, partition.partition
        ))?;
    }
    out::lines(status.stale_copies.iter().map(|copy| format!("  {copy}")))?;
    for left in &status.left_out {
        out::line(&format!(
            "  {}-{}: left out: {}",
            left.topic, left.partition, left.reason
        ))?;
    }
    for stuck in &status.unavailable {
        out::line(&format!(
            "  {}-{}: {}",
            stuck.topic, stuck.partition, stuck.reason
        ))?;
    }
    for staging in &status.staging {
        out::line(&format!(
            "  running or waiting to be taken over: {}, lease renewed {}",
            staging.run,
            time(staging.lease_renewed_ms)
        ))?;
    }
    if let Some(error) = &status.source_error {
        out::line(&format!("the lag is unknown: {error}"))?;
    }
    Ok(())
}
