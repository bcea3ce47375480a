//! `logferry files`

use clap::Args;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, PublishedFile};
use loader_dataset::removals::Removals;
use loader_pipeline::error::Exit;
use serde::Serialize;

use super::dataset::{DatasetArgs, OpenedDatasets};
use super::out::Out;
use super::rewind::run_number;
use crate::failure::{Failure, Outcome, Worst};

/// List the data files of published runs, oldest first, for a job that processes each run once.
#[derive(Debug, Args)]
pub(super) struct Files {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// List only the runs after this one. Exits with 66 if it was rewound, or if a later run was pruned.
    #[arg(long, value_name = "RUN", value_parser = run_number)]
    since_run: Option<RunNumber>,
    /// Topic of the dataset, if the job has one dataset per topic.
    #[arg(long, conflicts_with = "dataset")]
    topic: Option<String>,
    /// List the files of rejected records instead.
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
        let OpenedDatasets {
            session,
            mut places,
        } = self.datasets.open().await?;
        if let Some((topic, session)) = self.topic.as_ref().zip(session) {
            places.retain(|(location, _)| {
                super::dataset::is_of_topic(session.job(), location, topic)
            });
            if places.is_empty() {
                return Err(Failure::usage("the job has no dataset of that topic alone")
                    .try_this("check --topic; leave it out if the topics share a dataset"));
            }
        }
        if places.len() > 1 && self.since_run.is_some() {
            return Err(Failure::usage(
                "the job has several datasets, and each numbers its own runs",
            )
            .try_this("choose one with --topic"));
        }
        let mut worst = Worst::default();
        for (location, place) in places {
            worst.add(self.one(&location, &place).await);
        }
        worst.outcome()
    }

    async fn one(&self, location: &str, place: &DatasetLocation) -> Outcome {
        let kind = if self.rejected {
            FileKind::Rejected
        } else {
            FileKind::Data
        };
        let mut out = Out::new();
        // The manifests are read a second time, so that memory holds only one of them.
        let (runs, removals) = (
            self.runs(location, place).await?,
            Removals::read(place).await?,
        );
        for run in runs.into_iter().rev() {
            let directory = place.store.uri(&place.layout.run(run));
            let manifest = read_manifest(place, run).await?;
            if manifest.table.is_some() && !self.rejected {
                return Err(Failure::usage(format!("the data files of {location} belong to an Iceberg table, which merges and deletes them"))
                    .try_this("read the table, or the snapshots that it has gained (see `logferry docs tables`); --rejected still lists the rejected records"));
            }
            if self.since_run.is_some()
                && manifest
                    .files
                    .iter()
                    .any(|file| file.kind == kind && removals.is_file_pruned(&manifest, file))
            {
                return Err(gone(
                    location,
                    run,
                    "was pruned by date",
                    "to continue without its files, pass it as --since-run",
                ));
            }
            for PublishedFile {
                path, rows, bytes, ..
            } in removals
                .files(place, &manifest)
                .await?
                .into_iter()
                .filter(|file| file.kind == kind)
            {
                let file = FileRow {
                    dataset: location,
                    run,
                    path: format!("{directory}/{path}"),
                    rows,
                    bytes,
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

    /// Returns the runs to list, newest first.
    async fn runs(
        &self,
        location: &str,
        place: &DatasetLocation,
    ) -> Result<Vec<RunNumber>, Failure> {
        let since = self.since_run.unwrap_or(RunNumber(0));
        let (mut runs, mut listed) = (Runs::of(place).await?, Vec::new());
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
                    return Err(gone(
                        location,
                        manifest.number,
                        "was pruned",
                        "to continue without its files, pass it as --since-run",
                    ));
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

fn gone(location: &str, run: RunNumber, problem: &str, remedy: &str) -> Failure {
    Failure::new(
        Exit::OffsetsGone,
        anyhow::anyhow!("{location}/{} {problem}", run.directory()),
    )
    .try_this(remedy)
}
