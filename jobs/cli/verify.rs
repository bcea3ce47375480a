//! `logferry verify`

use clap::Args;
use loader_dataset::manifest::{AcceptedGap, GapReason};
use loader_pipeline::maintenance::verify::{
    RunGap, TableReport, VerifiedExport, VerifyOptions, VerifyReport,
};

use super::dataset::DatasetArgs;
use super::{columns, out};
use crate::failure::Outcome;
use crate::text::counted;

/// Prove from the stored files that a dataset has no missing or duplicate records.
#[derive(Debug, Args)]
pub(super) struct Verify {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// Check only the newest run, and that it continues the previous one.
    #[arg(long)]
    newest: bool,
    /// Check only the names and lengths of data files, without reading them.
    #[arg(long)]
    without_data: bool,
    /// Print the report as JSON.
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(super) async fn run(self) -> Outcome {
        let job = self.datasets.open()?;
        let options = VerifyOptions {
            newest_only: self.newest,
            without_data: self.without_data,
            threads: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        };
        let text = |location: &str, report: &_| print(location, report, self.newest);
        out::reports(job.verify(options), (self.json, None), text).await
    }
}

fn print(location: &str, report: &VerifyReport, newest_only: bool) -> std::io::Result<()> {
    let counts = &report.counts;
    let runs = match newest_only {
        true => format!("the newest of {}", counted(report.runs, "run")),
        false => counted(report.runs, "run"),
    };
    out::line(&format!(
        "{location}: {runs}, {} pruned, {}, {}: {}, {} rejected, {} skipped{}, \
         {} aborted, {} control, {}; {}",
        report.pruned_runs,
        counted(report.files, "file"),
        counted(counts.total(), "offset"),
        counted(counts.rows, "row"),
        counts.rejected,
        counted(counts.tombstones_skipped, "tombstone"),
        columns::filtered(counts.filtered),
        counts.aborted,
        counts.control,
        counted(counts.holes, "hole"),
        counted(report.accepted_gaps, "accepted gap")
    ))?;
    if report.rewound_runs > 0 {
        out::line(&format!(
            "{} taken back, and not counted",
            counted(report.rewound_runs, "run")
        ))?;
    }
    // A table that could not be read has no counts.
    let has_counts = |table: &&TableReport| table.files > 0 || report.problems.is_empty();
    if let Some(table) = report.table.as_ref().filter(has_counts) {
        out::line(&table_line(table))?;
    }
    report
        .current
        .iter()
        .filter(|table| table.error.is_none())
        .try_for_each(super::status::print_current)?;
    out::lines(report.export.iter().map(export_line))?;
    out::lines(report.gaps.iter().map(gap_line))?;
    columns::print_untaken(&report.untaken)?;
    for problem in &report.problems {
        out::line(&format!("{}: {}", problem.path, problem.problem))?;
    }
    if report.problems.is_empty() {
        out::line(&healthy(report, newest_only))?;
    }
    Ok(())
}

fn gap_line(accepted: &RunGap) -> String {
    let AcceptedGap {
        topic,
        partition,
        reason,
        previous_end,
        start,
    } = &accepted.gap;
    let what = match reason {
        GapReason::Retention => format!("offsets {previous_end}..{start} are lost"),
        GapReason::Truncation => {
            format!("its log was truncated from offset {previous_end} to {start}")
        }
        GapReason::TopicRecreated => {
            format!(
                "the old log was loaded up to offset {previous_end}, and the new one from offset {start}"
            )
        }
    };
    format!(
        "{} accepted a gap in {topic}-{partition}: {what}",
        accepted.run.directory()
    )
}

fn export_line(export: &VerifiedExport) -> String {
    let deleted = (export.missing_files > 0)
        .then(|| format!("; {} deleted since", counted(export.missing_files, "file")));
    format!(
        "export {}: {} in {}{}",
        export.root,
        counted(export.rows, "row"),
        counted(export.files, "file"),
        deleted.unwrap_or_default()
    )
}

fn table_line(table: &TableReport) -> String {
    let rows = (table.rows > 0).then(|| format!(", {}", counted(table.rows, "row")));
    let foreign = (table.foreign_rows > 0)
        .then(|| format!(", of which no load has written {}", table.foreign_rows));
    format!(
        "table {}: {}{}{}",
        table.name,
        counted(table.files, "file"),
        rows.unwrap_or_default(),
        foreign.unwrap_or_default()
    )
}

/// Describes a healthy dataset, claiming no more than the check proved.
fn healthy(report: &VerifyReport, newest_only: bool) -> String {
    if report.runs == 0 {
        return "no run yet: there is nothing to prove".to_owned();
    }
    if report
        .current
        .iter()
        .any(|table| !table.findings.is_empty())
    {
        return "the change log is intact, but the current-state table may differ from its source"
            .to_owned();
    }
    let of = if newest_only {
        " of the newest run"
    } else {
        ""
    };
    let mut proved = if report.offsets_proved {
        format!("healthy: every offset of every range{of} is there once")
    } else {
        format!(
            "healthy as far as counts{of} go; offsets themselves were not proved (no coordinate columns, or \
             files were not read)"
        )
    };
    if report.pruned_runs > 0 {
        let runs = counted(report.pruned_runs, "pruned run");
        proved.push_str(&format!(
            "; of the {runs}, only the counts are left to prove"
        ));
    }
    let table = report.table.clone().unwrap_or_default();
    let exceptions = [
        (report.pruned_files as u64, "file", "pruned by date"),
        (report.given_up_runs as u64, "lost run", "given up"),
        (table.expired_rows, "row", "that expired"),
        (
            report.removed_before_conversion,
            "record",
            "erased or pruned before the conversion",
        ),
        (report.erased_rows + table.erased_rows, "record", "erased"),
        (
            table.deleted_rows,
            "row",
            "that another writer removed from the table, or that were given up (to load them again, rewind to an earlier run)",
        ),
        (
            table.pending_runs,
            "run",
            "that the next load applies to the table",
        ),
        (
            report.accepted_gaps as u64,
            "accepted gap",
            "(listed above)",
        ),
    ];
    for (count, noun, fate) in exceptions.into_iter().filter(|(count, ..)| *count > 0) {
        proved += &format!("; except for {} {fate}", counted(count, noun));
    }

    if report.reread_offsets > 0 {
        let offsets = counted(report.reread_offsets, "offset");
        proved +=
            &format!("; --accept-gap went back over {offsets}, whose records may be duplicated");
    }
    if report.counts.skipped > 0 {
        proved += &format!(
            "; except for {}",
            counted(report.counts.skipped, "skipped offset")
        );
    }
    proved
}
