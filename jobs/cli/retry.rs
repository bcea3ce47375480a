//! `logferry retry`

use std::path::PathBuf;

use clap::Args;
use loader_job::{RetryOptions, RetryReport, UntriedRecords};

use super::change::DryRunFlag;
use super::dataset::TopicFlag;
use super::{columns, out};
use crate::failure::Outcome;
use crate::text::counted;

/// Decode the rejected records again with the current job file, and publish those that now fit its columns.
///
/// It needs no broker. Exits with 76 while an alert on bad records stays open.
#[derive(Debug, Args)]
pub(super) struct Retry {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// Only close the alert on bad records. The records are kept for a later retry.
    #[arg(long)]
    acknowledge: bool,
    #[command(flatten)]
    change: DryRunFlag,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Retry {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open_with_bar(&self.job, self.json)?;
        let mut options = RetryOptions::default();
        options.acknowledge = self.acknowledge;
        options.dry_run = self.change.dry_run;
        let text = if self.acknowledge {
            print_acknowledged
        } else {
            print_retried
        };
        out::reports(
            job.retry(options),
            (self.json, Some(self.change.dry_run)),
            text,
        )
        .await
    }
}

/// Returns the start of a line, with a verb such as `["add", "added"]`.
fn subject(location: &str, report: &RetryReport, [verb, past]: [&str; 2]) -> String {
    match report.published {
        Some(run) => format!("{location}/{}: {past}", run.directory()),
        None => format!("{location}: would {verb}"),
    }
}

fn print_acknowledged(location: &str, report: &RetryReport) -> std::io::Result<()> {
    out::line(&match report.acknowledged {
        Some(alert) => format!(
            "{} {}",
            subject(location, report, ["acknowledge", "acknowledged"]),
            match alert.missed_values {
                0 => counted(alert.records(), "bad record"),
                _ => format!(
                    "the change in the data since {}",
                    alert.first_run.directory()
                ),
            }
        ),
        None => format!("{location}: nothing to acknowledge"),
    })
}

pub(super) fn print_retried(location: &str, report: &RetryReport) -> std::io::Result<()> {
    let counts = report.counts;
    let tombstones = match counts.tombstones_skipped {
        0 => String::new(),
        count => format!(", {} skipped", counted(count, "tombstone")),
    };
    out::line(&match counts.total() {
        0 => {
            format!("{location}: nothing to retry; rewind a run to decode its published rows again")
        }
        all if all == counts.rejected => {
            format!("{location}: no record could be recovered, {all} still rejected")
        }
        _ => format!(
            "{} {}{}{tombstones}, {} still rejected",
            subject(location, report, ["recover", "recovered"]),
            counted(counts.rows, "row"),
            columns::filtered(counts.filtered),
            counts.rejected
        ),
    })?;
    for group in &report.reasons {
        out::line(&format!(
            "  {}, such as {}: {}",
            counted(group.records, "record"),
            group.example,
            group.reason
        ))?;
        out::lines(
            group
                .remedy
                .iter()
                .map(|remedy| format!("    try: {remedy}")),
        )?;
    }
    out::lines(report.not_tried.iter().map(
        |UntriedRecords {
             records, reason, ..
         }| {
            format!(
                "{} left alone: {reason}",
                counted(*records, "rejected record")
            )
        },
    ))?;
    match (report.directories.first(), report.directories.last()) {
        (Some(first), Some(last)) if first != last => out::line(&format!(
            "the rows belong to {} directories, from {first} to {last}",
            report.directories.len()
        ))?,
        (Some(only), _) if !only.is_empty() => out::line(&format!("the rows belong to {only}"))?,
        _ => {}
    }
    columns::print_untaken(&report.untaken)?;
    out::lines(report.alert.map(|alert| alert.to_string()))
}
