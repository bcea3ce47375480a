//! `logferry history`

use std::time::Duration;

use clap::Args;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, OffsetCounts, bytes_in, rows_in};
use loader_pipeline::dataset::{LiveRun, OpenDataset};
use loader_pipeline::error::chain;
use serde::Serialize;

use super::dataset::DatasetArgs;
use super::out;
use crate::failure::{Outcome, Worst};
use crate::text::{counted, time};

/// The list is useful without the table, so it does not wait long for a catalog.
const TABLE_TIMEOUT: Duration = Duration::from_secs(10);

/// List the runs of a job's datasets, oldest first.
#[derive(Debug, Args)]
pub(super) struct History {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// List only this many of the newest runs.
    #[arg(long, value_name = "N")]
    last: Option<usize>,
    /// Print each run as a line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct RunRow<'a> {
    dataset: &'a str,
    run: RunNumber,
    state: RunState,
    job: String,
    planned_at_ms: i64,
    counts: OffsetCounts,
    /// The rows that readers see now, if that is known.
    live_rows: Option<u64>,
    /// The files that were pruned by date, or have expired.
    pruned_files: usize,
    files: usize,
    bytes: u64,
    partial: bool,
    left_out: usize,
    accepted_gaps: usize,
    /// The last run that a rewind kept.
    rewind_to: Option<RunNumber>,
    given_up: bool,
    /// For a retry: the number of files that it supersedes.
    retried_files: Option<usize>,
    /// The rejected records that a later retry has taken over.
    superseded: u64,
    /// True if the run has given the earlier ones other columns.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    rewrite: bool,
}

impl History {
    pub(super) async fn run(self) -> Outcome {
        let mut worst = Worst::default();
        for (target, dataset) in self.datasets.open()?.datasets(None).await? {
            worst.add(self.one(&target.location, &dataset).await);
        }
        worst.outcome()
    }

    async fn one(&self, location: &str, dataset: &OpenDataset) -> Outcome {
        let (mut snapshot, mut listed) = (dataset.snapshot().await?, Vec::new());
        let read = tokio::time::timeout(TABLE_TIMEOUT, snapshot.read_table()).await;
        let read = read.map_err(|_| "the table's catalog does not answer".to_owned());
        if let Err(cause) = read.and_then(|read| read.map_err(|error| chain(&error))) {
            super::warn(&format!("expired and erased rows are unknown: {cause}"));
        }

        let total = snapshot.runs.unread().len();
        let mut rows = 0;
        let mut bytes = 0;
        while self.last.is_none_or(|last| listed.len() < last)
            && let Some(run) = snapshot.next_after(RunNumber(0)).await?
        {
            let live_rows = snapshot.live_rows(&run).await?;
            if run.state == RunState::Published {
                rows += live_rows.unwrap_or_else(|| rows_in(&run.files, FileKind::Data));
                bytes += bytes_in(&run.files);
            }
            listed.push(RunRow::new(location, run, live_rows));
        }

        if !self.json {
            out::line(&format!("{location}: {}", counted(total, "run")))?;
        }
        for run in listed.iter().rev() {
            if self.json {
                out::json_line(run)
            } else {
                out::line(&run.line())
            }?;
        }

        if !self.json {
            let scope = match listed.len() < total {
                true => format!(" of the last {}", counted(listed.len(), "run")),
                false => String::new(),
            };
            out::line(&format!(
                "  total{scope}: {} in {bytes} bytes",
                counted(rows, "row")
            ))?;
        }
        Ok(None)
    }
}

impl<'a> RunRow<'a> {
    fn new(dataset: &'a str, run: LiveRun, live_rows: Option<u64>) -> Self {
        let manifest = run.manifest;
        Self {
            dataset,
            run: manifest.number,
            state: run.state,
            live_rows,
            pruned_files: run.pruned.len(),
            planned_at_ms: manifest.planned_at_ms,
            counts: manifest.counts(),
            rewrite: manifest.committed_rewrite().is_some(),
            files: manifest.files.len(),
            bytes: bytes_in(&manifest.files),
            partial: manifest.partial,
            left_out: manifest.left_out.len(),
            accepted_gaps: manifest.accepted_gaps.len(),
            rewind_to: manifest.rewind.map(|rewind| rewind.to),
            given_up: manifest.given_up,
            retried_files: manifest.retry.map(|files| files.len()),
            superseded: run.superseded.iter().map(|file| file.rows).sum(),
            job: manifest.job,
        }
    }

    fn line(&self) -> String {
        let content = match self.rewind_to {
            Some(to) => format!("a rewind to {}", to.directory()),
            None if self.rewrite => "a rewrite of the earlier runs' columns".to_owned(),
            None if self.retried_files == Some(0) => {
                "an update of the alert on bad records".to_owned()
            }
            None => format!(
                "{} in {} of {} bytes, {} rejected",
                counted(self.counts.rows, "row"),
                counted(self.files, "file"),
                self.bytes,
                self.counts.rejected
            ),
        };
        let left = self.live_rows.unwrap_or(self.counts.rows);
        let is_reduced = self.state == RunState::Published && left < self.counts.rows;
        let notes = [
            (self.retried_files > Some(0), "a retry".to_owned()),
            (
                self.superseded > 0,
                format!("{} retried since", self.superseded),
            ),
            (
                self.pruned_files > 0,
                format!("{} pruned", counted(self.pruned_files, "file")),
            ),
            (is_reduced, format!("readers see {}", counted(left, "row"))),
            (self.partial, "cut short by the time budget".to_owned()),
            (
                self.left_out > 0,
                format!("{} left out", counted(self.left_out, "partition")),
            ),
            (
                self.accepted_gaps > 0,
                counted(self.accepted_gaps, "accepted gap"),
            ),
            (
                self.counts.skipped > 0,
                counted(self.counts.skipped, "skipped offset"),
            ),
            (self.given_up, "lost and given up".to_owned()),
            (self.state == RunState::Pruned, "pruned".to_owned()),
            (self.state == RunState::Rewound, "rewound".to_owned()),
        ];
        let notes: String = notes
            .iter()
            .filter(|(applies, _)| *applies)
            .flat_map(|(_, note)| ["; ", note])
            .collect();
        let planned = time(Some(self.planned_at_ms / 1000 * 1000));
        format!(
            "  {}  {planned}  {}  {content}{notes}",
            self.run.directory(),
            self.job
        )
    }
}
