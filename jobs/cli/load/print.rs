//! Plans and published runs as text.

use loader_dataset::manifest::AcceptedGap;
use loader_dataset::plan::Plan;
use loader_job::{Job, LoadOutcome, LoadReport, Report};
use loader_pipeline::columns::TableSchema;
use loader_pipeline::job::JobConfig;

use crate::cli::{columns, drift, out, warn};
use crate::stderr;
use crate::text::counted;

fn gap_line(gap: &AcceptedGap) -> String {
    format!(
        "{}-{}: accepted gap, continues at offset {} after {}",
        gap.topic, gap.partition, gap.start, gap.previous_end
    )
}

pub(super) fn print_plan(job: &JobConfig, location: &str, plan: &Plan) -> std::io::Result<()> {
    out::line(&format!("dataset {location}"))?;
    if !plan.is_worth_publishing() {
        out::line("nothing to do")?;
    }
    for partition in plan
        .partitions
        .iter()
        .filter(|p| p.start < p.end || p.previous.is_none())
    {
        out::line(&format!(
            "  {}-{}: offsets {} to {} ({})",
            partition.topic,
            partition.partition,
            partition.start,
            partition.end,
            partition.end - partition.start
        ))?;
    }
    for gap in &plan.accepted_gaps {
        out::line(&format!("  {}", gap_line(gap)))?;
    }
    for skip in &plan.skips {
        out::line(&format!("  skipped: {skip}"))?;
    }
    for left in &plan.left_out {
        out::line(&format!(
            "  {}-{}: left out: {}",
            left.topic, left.partition, left.reason
        ))?;
    }
    for task in &plan.tasks {
        let ranges: Vec<String> = task
            .ranges
            .iter()
            .map(|r| format!("{}-{} [{}, {})", r.topic, r.partition, r.start, r.end))
            .collect();
        out::line(&format!("  task {}: {}", task.task, ranges.join(", ")))?;
    }
    print_inferred(job, &plan.schema)
}

fn print_inferred(job: &JobConfig, schema: &TableSchema) -> std::io::Result<()> {
    if !job.declares_columns() && schema.source_table.is_none() && job.backup.is_none() {
        out::line(
            "# The job declares no columns. To keep exactly these, paste them into its file:",
        )?;
        out::verbatim(&columns::as_toml(schema))?;
    }
    Ok(())
}

fn print_loaded(job: &JobConfig, location: &str, report: &LoadReport) -> std::io::Result<()> {
    if let Some(manifest) = &report.manifest {
        let counts = manifest.counts();
        out::line(&format!(
            "{location}/{}: {} in {}, {} rejected, {} skipped{}",
            manifest.number.directory(),
            counted(counts.rows, "row"),
            counted(manifest.files.len(), "file"),
            counts.rejected,
            counted(counts.tombstones_skipped, "tombstone"),
            columns::filtered(counts.filtered)
        ))?;
        columns::print_untaken(&manifest.untaken)?;
        if !report.changed_days.is_empty() {
            out::line(&format!(
                "late rows have changed days that were complete; repeat their daily jobs: {}",
                report.changed_days.join(", ")
            ))?;
        }
        for gap in &manifest.accepted_gaps {
            out::line(&gap_line(gap))?;
        }
        if manifest.partial {
            out::line("the time budget ended first; the rest follows with the next run")?;
        }
        // The topics of a pattern cannot all paste their columns into one job file.
        if manifest.previous.is_none() && !job.source.has_patterns() {
            print_inferred(job, &manifest.schema)?;
        }
    } else if report.outcome == LoadOutcome::Nothing {
        out::line(&format!("{location}: nothing to do"))?;
    } else if report.outcome == LoadOutcome::OutOfTime {
        out::line(&format!(
            "{location}: the time budget ended before a task was done"
        ))?;
    }
    out::lines((report.left_out.iter()).map(|left| {
        format!(
            "left out {}-{}: {}",
            left.topic, left.partition, left.reason
        )
    }))?;
    if let Some(hive) = (report.tables.hive.as_ref()).filter(|hive| hive.added + hive.dropped > 0) {
        let table = &hive.table;
        let added = counted(hive.added, "partition");
        out::line(&format!("{table}: {added} added, {} dropped", hive.dropped))?;
    }
    let tables = report.tables.iceberg.iter().chain(&report.tables.current);
    out::lines(tables.map(|one| format!("table {} has {}", one.table, one.run.directory())))?;
    let findings = report
        .tables
        .current
        .iter()
        .flat_map(|table| &table.findings);
    out::lines(findings.map(|finding| format!("  {finding}")))
}

pub(super) fn print_report(
    job: &Job,
    report: &Report<LoadReport>,
    json: bool,
) -> std::io::Result<()> {
    let Report {
        dataset, details, ..
    } = report;
    let printed = if json {
        out::json_of(report, report)
    } else {
        print_loaded(&job.config.of_dataset(dataset), dataset, details)
    };

    // The alert goes to standard error, even if standard output is closed.
    if let Some(alert) = details.alert
        && let Some(run) = &details.manifest
        && run.raises_alert()
    {
        warn(&format!("{dataset}: {alert}"));
        if let Some(drift) = &run.drift {
            stderr::lines(drift::lines(
                &job.config.of_dataset(dataset),
                dataset,
                &drift.raised(),
                true,
            ));
        }
    }
    printed
}
