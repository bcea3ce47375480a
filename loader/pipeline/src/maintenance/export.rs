//! `logferry export`: copies the complete hours of a plain dataset into one directory for each.
//!
//! ```text
//! lock ─► finish or undo an interrupted step ─► for each run that completes an hour:
//!         write files ─► record ─► rename them into place ─► Hive ─► _SUCCESS ─► done
//! ```
//! docs/internals/export-protocol.md explains how that survives kills, erasures, rewinds and prunes.

mod destination;
mod partitions;
pub(super) mod prepared;
mod repeats;
mod schedule;
mod status;
mod writer;

use futures::future::BoxFuture;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{is_still_newest, latest_manifest, read_last, read_manifest};
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::commit::staging::Staging;
use loader_dataset::exports::{Export, ExportSettings, StepRecord};
use loader_dataset::history::Runs;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::{DatasetLocation, commit};
use loader_store::ops;
use serde::Serialize;

use self::destination::Destination;
pub use self::destination::check;
use self::partitions::Partitions;
use self::schedule::{Schedule, Step};
pub use self::status::ExportStatus;
use self::writer::StepWriter;
use super::locks::{Lock, release};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit, refused};
use crate::run::load::lease_timeout;
use crate::run::step_failure::{self, StepFailure};

/// The options of `logferry export`.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ExportOptions {
    /// Undoes the steps after this run instead, so that the next export writes them again.
    pub back_to: Option<u64>,
    /// Removes the export's settings from the dataset instead, and leaves its files alone.
    pub forget: bool,
    /// Counts, and changes nothing.
    pub dry_run: bool,
}

/// The effect of an export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ExportReport {
    /// The directory above those of the hours; empty if the dataset has no export.
    pub root: String,
    /// The runs whose steps were made or undone.
    pub steps: Vec<RunNumber>,
    /// The directories that have got or lost `_SUCCESS`.
    pub directories: usize,
    /// The files of those steps. A dry run counts the files that it would read.
    pub files: usize,
    /// Their rows.
    pub rows: u64,
    /// The rows that `unique_by` has left out.
    pub repeats: u64,
    /// The partitions that the Hive table has got.
    pub partitions: usize,
}

impl ExportReport {
    fn of(root: String) -> Self {
        Self {
            root,
            ..Self::default()
        }
    }

    fn add(&mut self, step: &StepRecord) {
        self.steps.push(step.run.number);
        self.directories += step.marked.len();
        self.files += step.files.len();
        self.rows += step.rows;
        self.repeats += step.repeats;
    }

    fn add_planned(&mut self, step: &Step) {
        self.steps.push(step.run.number);
        self.directories += step.complete.len();
        for input in step
            .inputs
            .values()
            .flatten()
            .filter(|input| !input.is_pruned)
        {
            self.files += 1;
            self.rows += input.file.rows;
        }
    }
}

impl ExportOptions {
    /// Works on one dataset. It can be killed at any point and repeated.
    #[doc(hidden)]
    #[must_use]
    pub fn run(self, dataset: &OpenDataset) -> BoxFuture<'_, Result<ExportReport, Error>> {
        Box::pin(async move {
            let place = &dataset.place;
            Dataset::require(place).await?;
            let staging = match self.dry_run {
                true => None,
                false => Some(lock(dataset).await?),
            };

            let done = match self.back_to {
                _ if self.forget => forget(place, staging.as_ref()).await,
                Some(run) => Box::pin(go_back(place, RunNumber(run), staging.as_ref())).await,
                None => Box::pin(export_all(dataset, staging.as_ref())).await,
            };
            match staging {
                Some(staging) => release(staging, done).await,
                None => done,
            }
        })
    }
}

/// Exports the hours that are due after a load. It leaves them to the next load if another command has the lock.
#[must_use]
pub fn after_load(dataset: &OpenDataset) -> BoxFuture<'_, Result<ExportReport, Error>> {
    Box::pin(async move {
        let place = &dataset.place;
        let due = Box::pin(is_due(dataset)).await;
        if !noted(place, due).await? {
            return Ok(ExportReport::default());
        }

        let locked = Lock::Replacing
            .try_take(place, lease_timeout(dataset.session.job()))
            .await;
        let Some(staging) = noted(place, locked).await? else {
            return Ok(ExportReport::default());
        };
        let exported = Box::pin(export_all(dataset, Some(&staging))).await;
        release(staging, exported).await
    })
}

async fn lock(dataset: &OpenDataset) -> Result<Staging, Error> {
    require_usable(&dataset.place).await?;
    Lock::Replacing
        .take(&dataset.place, lease_timeout(dataset.session.job()))
        .await
}

/// Returns the error for an exported file that does not have the checksum of its record.
pub(super) fn altered(uri: &str, step: RunNumber) -> Error {
    Error::Table {
        exit: Exit::Data,
        problem: format!("{uri} does not have the checksum of its step's record"),
        remedy: format!(
            "restore it from a backup, or write it again with `logferry export JOB --back-to {}` and another export; to give its rows up, delete it",
            step.0 - 1
        ),
    }
}

/// Leaves the note from which `status` learns why the export is behind.
async fn noted<T>(place: &DatasetLocation, outcome: Result<T, Error>) -> Result<T, Error> {
    if let Err(error) = &outcome {
        StepFailure::record_error(place, step_failure::Step::Export, error).await;
    }
    outcome
}

/// Finds the newest run without listing the dataset, whose directory grows with every load.
async fn newest_run(place: &DatasetLocation) -> Result<Option<Manifest>, Error> {
    match read_last(place).await? {
        Some(last) if is_still_newest(place, Some(last)).await? => {
            Ok(Some(read_manifest(place, last).await?))
        }
        _ => Ok(latest_manifest(place).await?),
    }
}

/// Most loads complete no hour, and need not take the lock.
async fn is_due(dataset: &OpenDataset) -> Result<bool, Error> {
    let Some(destination) = Destination::of(dataset).await? else {
        return Ok(false);
    };
    if Dataset::read(&dataset.place).await?.is_none() {
        return Ok(false);
    }
    let Some(newest) = newest_run(&dataset.place).await? else {
        return Ok(false);
    };
    let Some(export) = destination
        .existing(dataset)
        .await?
        .filter(|_| destination.is_stored())
    else {
        return Ok(true);
    };

    let last = export.last_done().await?;
    if let Some(last) = &last {
        export.require_run_of(last).await?;
    }
    Ok(!export.head.is_done
        || schedule::boundary_of(&newest, &destination.pattern)
            > last.map(|last| last.position.boundary))
}

/// Without `staging` it only counts.
async fn export_all(
    dataset: &OpenDataset,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let place = &dataset.place;
    let exported = async {
        let destination = Destination::require(dataset).await?;
        let Some(newest) = newest_run(place).await? else {
            return Ok(ExportReport::of(place.store.uri(&destination.root)));
        };
        destination.require_fit(&newest)?;

        match staging {
            Some(staging) => Box::pin(make_steps(dataset, &destination, &newest, staging)).await,
            None => Box::pin(count_steps(dataset, &destination, &newest)).await,
        }
    };

    let exported = exported.await;
    if staging.is_none() {
        return exported;
    }
    let report = noted(place, exported).await?;
    StepFailure::clear(place, step_failure::Step::Export).await;
    Ok(report)
}

async fn make_steps(
    dataset: &OpenDataset,
    destination: &Destination,
    newest: &Manifest,
    staging: &Staging,
) -> Result<ExportReport, Error> {
    // After this, each rewound run has its marker, and each rewritten one its new files.
    commit::finish(&dataset.place, newest).await?;
    let mut export = Box::pin(destination.attach(dataset, staging)).await?;
    let mut report = ExportReport::of(export.uri());
    let mut partitions = Partitions::new(dataset, destination, newest);

    let mut last = export.step_back(&mut export.head.last.clone()).await?;
    if let Some(last) = &last {
        export.require_run_of(last).await?;
    }
    if !export.head.is_done {
        if let Some(interrupted) = export.recover(staging).await? {
            report.partitions += partitions.catch_up(&export).await?;
            export.finish_step(staging, &interrupted).await?;
            report.add(&interrupted);
        }
        last = export.last_done().await?;
    }

    let mut steps = DueSteps::after(dataset, destination, last.as_ref(), newest.number).await?;
    while let Some(step) = steps.next().await? {
        let writer = StepWriter::new(dataset, destination, &export, staging, &step);
        let (record, staged) = Box::pin(writer.write(step, newest.number)).await?;
        export.begin_step(staging, &record, &staged).await?;

        // A job that `_SUCCESS` starts must find its partition.
        report.partitions += partitions.catch_up(&export).await?;
        export.finish_step(staging, &record).await?;
        report.add(&record);
    }

    // The table may be new, or a fix may have changed the columns.
    if report.steps.is_empty() {
        report.partitions += partitions.catch_up(&export).await?;
    }
    Ok(report)
}

async fn count_steps(
    dataset: &OpenDataset,
    destination: &Destination,
    newest: &Manifest,
) -> Result<ExportReport, Error> {
    let mut last = None;
    if let Some(export) = destination.existing(dataset).await?
        && let Some(step) = export.last_done().await?
    {
        export.require_run_of(&step).await?;
        last = Some(step);
    }

    let mut report = ExportReport::of(dataset.place.store.uri(&destination.root));
    let mut steps = DueSteps::after(dataset, destination, last.as_ref(), newest.number).await?;
    while let Some(step) = steps.next().await? {
        report.add_planned(&step);
    }
    Ok(report)
}

/// Reads the manifests from the oldest one with rows to export, and yields the steps that they call for.
struct DueSteps<'a> {
    place: &'a DatasetLocation,
    schedule: Schedule<'a>,
    next: RunNumber,
    newest: RunNumber,
    /// The last run that was pruned before the first step.
    pruned_through: RunNumber,
}

impl<'a> DueSteps<'a> {
    async fn after(
        dataset: &'a OpenDataset,
        destination: &'a Destination,
        last: Option<&StepRecord>,
        newest: RunNumber,
    ) -> Result<Self, Error> {
        let mut pruned_through = RunNumber(0);
        if last.is_none() {
            let runs = Runs::of(&dataset.place).await?;
            pruned_through = runs
                .unread()
                .iter()
                .take(runs.pruned())
                .next_back()
                .copied()
                .unwrap_or_default();
        }

        Ok(Self {
            place: &dataset.place,
            schedule: Schedule::after(
                &destination.pattern,
                last.map(|last| (last.run.number, last.position)),
            ),
            next: last.map_or(RunNumber(1), |last| last.position.open_from),
            newest,
            pruned_through,
        })
    }

    async fn next(&mut self) -> Result<Option<Step>, Error> {
        while self.next <= self.newest {
            let number = self.next;
            self.next = number.next();
            if is_rewound(self.place, number).await? {
                continue;
            }

            let run = read_manifest(self.place, number).await?;
            if let Some(step) = self.schedule.add(run, number <= self.pruned_through)? {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }
}

/// Undoes the steps after a run, newest first. Without `staging` it only checks and counts.
pub(super) async fn undo_after(
    export: &mut Export<'_>,
    run: RunNumber,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let mut report = ExportReport::of(export.uri());
    for number in export.steps_after(run).await? {
        report.add(&match staging {
            Some(staging) => export.undo_step(staging, number).await?,
            None => export.step(number).await?,
        });
    }
    report.steps.reverse();
    Ok(report)
}

async fn go_back(
    place: &DatasetLocation,
    run: RunNumber,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let mut export = Export::open(place).await?.ok_or_else(|| {
        refused(
            format!("{} has no export to take back", place.uri()),
            "run `logferry export JOB` first",
        )
    })?;
    undo_after(&mut export, run, staging).await
}

/// It opens nothing below the root, which may be gone, or may belong to the original of this copy.
async fn forget(place: &DatasetLocation, staging: Option<&Staging>) -> Result<ExportReport, Error> {
    let Some(settings) = ExportSettings::read(place).await? else {
        return Ok(ExportReport::default());
    };
    if staging.is_some() {
        ops::delete(&*place.store, &place.layout.export()).await?;
        StepFailure::clear(place, step_failure::Step::Export).await;
    }
    Ok(ExportReport::of(
        place.store.uri(&settings.root_path(place)?),
    ))
}
