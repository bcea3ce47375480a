//! `logferry files`

use std::ops::Range;

use clap::Args;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, PublishedFile};
use loader_pipeline::dataset::{OpenDataset, Snapshot};
use loader_pipeline::error::Exit;
use serde::Serialize;

use super::dataset::DatasetArgs;
use super::out::Out;
use super::rewind::run_number;
use crate::failure::{Failure, Outcome, Worst};

const PASS_OVER: &str = "to continue without its files, pass it as --since-run";

/// List the data files of published runs, oldest first, for a job that processes each run once.
#[derive(Debug, Args)]
pub(super) struct Files {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// List only the runs after this one. Exits with 66 if it was rewound, or if a later run was pruned.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    since_run: Option<RunNumber>,
    /// List only the files of this day in the grouping's zone, such as 2026-11-30 or `yesterday`. Exits with 66 if one was pruned.
    #[arg(long, conflicts_with_all = ["since_run", "rejected"])]
    day: Option<String>,
    /// List the files of rejected records instead, except those that a retry has superseded.
    #[arg(long)]
    rejected: bool,
    /// Print each file as a line of JSON, with its run.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct FileRow<'a> {
    dataset: &'a str,
    run: RunNumber,
    path: String,
    rows: u64,
    bytes: u64,
}

impl Files {
    pub(super) async fn run(self) -> Outcome {
        let job = self.datasets.open()?;
        let datasets = match self.since_run {
            Some(_) => vec![job.only_dataset(None).await?],
            None => job.datasets(None).await?,
        };
        let mut worst = Worst::default();
        for (target, dataset) in datasets {
            worst.add(self.one(&target.location, &dataset).await);
        }
        worst.outcome()
    }

    async fn one(&self, location: &str, dataset: &OpenDataset) -> Outcome {
        let kind = if self.rejected {
            FileKind::Rejected
        } else {
            FileKind::Data
        };
        let (place, mut snapshot, mut out) =
            (&dataset.place, dataset.snapshot().await?, Out::new());
        if snapshot.is_table && !self.rejected {
            return Err(Failure::usage(format!("the data files of {location} belong to an Iceberg table, which merges and deletes them"))
                    .try_this("read the table, or the snapshots that it has gained (see `logferry docs tables`); --rejected still lists the rejected records"));
        }
        if let Some(newest) = &snapshot.newest {
            dataset.require_switched(newest).await?;
        }

        let day = self.day(&snapshot)?;
        // The manifests are read a second time, so that memory holds only one of them.
        let runs = match &day {
            Some(day) => runs_of_day(location, &mut snapshot, day).await?,
            None => self.runs(location, &mut snapshot.runs).await?,
        };
        let is_listed = |file: &&PublishedFile| {
            file.kind == kind && day.as_ref().is_none_or(|day| is_of_day(file, day))
        };
        for run in runs.into_iter().rev() {
            let live = snapshot.run(run, RunState::Published).await?;
            if self.since_run.is_some() && live.pruned.iter().any(|file| file.kind == kind) {
                return Err(gone(location, run, "was pruned by date", PASS_OVER));
            }
            let files = snapshot.stored_files(&live).await?;
            for file in files.iter().filter(is_listed) {
                let file = FileRow {
                    dataset: location,
                    run,
                    path: place.store.uri(&place.file(&live.manifest, file)?),
                    rows: file.rows,
                    bytes: file.bytes,
                };
                let line = if self.json {
                    serde_json::to_string(&file)?
                } else {
                    file.path
                };
                if !out.write_line(line.as_bytes())? {
                    return Ok(None);
                }
            }
        }
        out.flush()?;
        Ok(None)
    }

    fn day(&self, snapshot: &Snapshot<'_>) -> Result<Option<Range<i64>>, Failure> {
        let Some(text) = &self.day else {
            return Ok(None);
        };
        let grouping = snapshot.newest.as_ref().map(|run| run.grouping.clone());
        match loader_audit::day_of(text, &grouping.unwrap_or_default()) {
            None => Err(Failure::usage(format!("`{text}` is not a day"))
                .try_this("write it as 2026-11-30, or `yesterday`")),
            day => Ok(day),
        }
    }

    /// Returns the runs to list, newest first.
    async fn runs(&self, location: &str, runs: &mut Runs<'_>) -> Result<Vec<RunNumber>, Failure> {
        let since = self.since_run.unwrap_or(RunNumber(0));
        let mut listed = Vec::new();
        if since > runs.unread().last().copied().unwrap_or(RunNumber(0)) {
            return Err(
                Failure::usage(format!("{location} has no {}", since.directory()))
                    .try_this("`logferry history` lists the runs"),
            );
        }
        while (self.since_run.is_some() || !runs.are_all_pruned())
            && let Some((manifest, state)) = runs.next_after(since).await?
        {
            match state {
                RunState::Published => listed.push(manifest.number),
                RunState::Pruned if !manifest.files.is_empty() => {
                    return Err(gone(location, manifest.number, "was pruned", PASS_OVER));
                }
                RunState::Pruned | RunState::Rewound => {}
            }
        }
        if runs.is_rewound(since) {
            let remedy = "undo the processing of the runs that `logferry history` lists as rewound, and continue after the rewind";
            return Err(gone(
                location,
                since,
                "was rewound, so later runs hold its records again",
                remedy,
            ));
        }
        Ok(listed)
    }
}

fn is_of_day(file: &PublishedFile, day: &Range<i64>) -> bool {
    let times = file.min_event_time_ms.zip(file.max_event_time_ms);
    file.kind == FileKind::Data && times.is_some_and(|(min, max)| min < day.end && day.start <= max)
}

/// Returns the runs with rows of a day, newest first, if their files have all of that day and nothing else.
async fn runs_of_day(
    location: &str,
    snapshot: &mut Snapshot<'_>,
    day: &Range<i64>,
) -> Result<Vec<RunNumber>, Failure> {
    if snapshot.runs.missing() > 0 {
        let problem = anyhow::anyhow!("{location} lacks runs, which may have rows of that day");
        return Err(Failure::new(Exit::OffsetsGone, problem).try_this("see `logferry verify`"));
    }
    let mut runs = Vec::new();
    while let Some(run) = snapshot.next_after(RunNumber(0)).await? {
        let (number, of_day) = (run.manifest.number, |file: &&_| is_of_day(file, day));
        let files = Vec::from_iter(run.manifest.files.iter().filter(of_day));
        if run.state == RunState::Rewound || files.is_empty() {
            continue;
        }
        if run.files.iter().filter(of_day).count() < files.len() {
            return Err(gone(
                location,
                number,
                "had rows of that day, which were pruned",
                "choose a later day",
            ));
        }
        if files.iter().any(|file| {
            file.min_event_time_ms < Some(day.start) || file.max_event_time_ms >= Some(day.end)
        }) {
            return Err(Failure::usage(format!("the files of {location} mix several days")).try_this("select the day in a query, or load into a dataset that `grouping.keys` divides by day"));
        }
        runs.push(number);
    }
    Ok(runs)
}

fn gone(location: &str, run: RunNumber, problem: &str, remedy: &str) -> Failure {
    Failure::new(
        Exit::OffsetsGone,
        anyhow::anyhow!("{location}/{} {problem}", run.directory()),
    )
    .try_this(remedy)
}
