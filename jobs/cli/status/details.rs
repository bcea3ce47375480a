//! Prints the state of one dataset in full.

use loader_dataset::layout::RunNumber;
use loader_job::CurrentStatus;
use loader_pipeline::job::JobConfig;
use loader_pipeline::maintenance::status::{ExportStatus, Status, TableStatus};

use crate::cli::{columns, drift, out};
use crate::text::{counted, time};

/// From this many snapshots on, a table is loaded so often that its history may be short.
const MANY_SNAPSHOTS: usize = 200;

/// A dataset that no load visits, such as that of a deleted topic, is not judged. Its open problems are then among the details.
pub(super) fn print(
    job: &JobConfig,
    dataset: &str,
    status: &Status,
    is_judged: bool,
) -> std::io::Result<()> {
    print_newest_run(status)?;

    if !is_judged {
        out::lines(status.failure.iter().map(ToString::to_string))?;
        out::lines(status.alert.iter().map(ToString::to_string))?;
    }
    out::lines(drift::lines(
        job,
        dataset,
        &status.drift,
        status.alert.is_some(),
    ))?;

    print_history(status)?;

    out::lines(
        status
            .export
            .iter()
            .filter(|export| export.error.is_none())
            .map(export_line),
    )?;
    status.table.iter().try_for_each(print_table)?;
    if let Some(mut table) = status.current.clone() {
        // The verdict has already shown the findings.
        table.findings.retain(|_| !is_judged);
        print_current(&table)?;
    }
    print_partitions(status)
}

fn print_newest_run(status: &Status) -> std::io::Result<()> {
    let location = &status.location;
    let planned = time(status.planned_at_ms);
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
    columns::print_untaken(&status.untaken)
}

fn print_history(status: &Status) -> std::io::Result<()> {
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
    Ok(())
}

fn export_line(export: &ExportStatus) -> String {
    let state = match &export.next_directory {
        Some(next) => format!("has reached {next}"),
        None => "has no rows yet".to_owned(),
    };
    let lag = export
        .pending_since_ms
        .map(|ms| format!(", and has been behind since {}", time(Some(ms))));
    format!("export {} {state}{}", export.root, lag.unwrap_or_default())
}

pub(in crate::cli) fn print_current(table: &CurrentStatus) -> std::io::Result<()> {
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
    Ok(())
}

fn print_partitions(status: &Status) -> std::io::Result<()> {
    // A dataset that has moved keeps its positions in the old cluster.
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
            (Some(start), Some(end), Some(lag @ 0..)) => format!("log {start} to {end}, lag {lag}"),
            // A recreated topic may end before the loaded position.
            (Some(start), Some(end), _) => format!("log {start} to {end}"),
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
