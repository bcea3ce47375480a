//! `logferry export`: copies the complete hours of a plain dataset into one directory for each.
//!
//! ```text
//! lock ─► finish or undo an interrupted step ─► for each run that completes an hour:
//!         write files ─► record ─► rename them into place ─► Hive ─► _SUCCESS ─► done
//! ```
//! docs/internals/export-protocol.md explains how that survives kills, erasures, rewinds and prunes.

mod destination;
mod due_steps;
mod partitions;
pub(super) mod prepared;
mod repeats;
mod schedule;
mod source;
mod start;
mod status;
mod undo;
mod writer;

use futures::future::BoxFuture;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{is_still_newest, latest_manifest, read_last, read_manifest};
use loader_dataset::commit::staging::Staging;
use loader_dataset::exports::{Export, StepRecord};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_dataset::{DatasetLocation, commit};
use serde::Serialize;

use self::destination::Destination;
pub use self::destination::{ExportCheck, check};
use self::due_steps::DueSteps;
use self::partitions::Partitions;
use self::schedule::Step;
pub use self::status::ExportStatus;
pub(super) use self::undo::undo_after;
use self::writer::StepWriter;
use super::locks::{Lock, release};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit};
use crate::run::load::lease_timeout;
use crate::run::step_failure::{self, StepFailure};

/// The options of `logferry export`.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ExportOptions {
    /// Undoes the steps after this run instead, so that the next export writes them again.
    pub back_to: Option<RunNumber>,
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
        self.rows += step.files.iter().map(|file| file.version.rows).sum::<u64>();
        self.repeats += step.repeats;
    }

    /// Says what a rewind deletes, because its own report has no place for that.
    pub(super) fn warn_of_rewind(&self) {
        if !self.steps.is_empty() {
            tracing::warn!(
                files = self.files,
                markers = self.directories,
                "the rewind also deletes what {} has got after its target; the next loads export those rows again",
                self.root
            );
        }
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
    pub fn run(self, dataset: &OpenDataset) -> BoxFuture<'_, Result<ExportReport, Error>> {
        Box::pin(async move {
            let place = &dataset.place;
            Dataset::require(place).await?;
            let staging = match self.dry_run {
                true => None,
                false => Some(lock(dataset).await?),
            };

            let done = match self.back_to {
                _ if self.forget => undo::forget(place, staging.as_ref()).await,
                Some(run) => Box::pin(undo::go_back(place, run, staging.as_ref())).await,
                None => Box::pin(export_all(dataset, staging.as_ref())).await,
            };
            match staging {
                Some(staging) => release(staging, done).await,
                None => done,
            }
        })
    }
}

/// Returns true if a load must export. Most loads complete no hour, and need not take the lock.
pub fn is_due(dataset: &OpenDataset) -> BoxFuture<'_, Result<bool, Error>> {
    Box::pin(async move { noted(&dataset.place, lacks_steps(dataset).await).await })
}

/// Exports the hours that are due. It leaves them to the next load if another command has the lock.
pub fn after_load(dataset: &OpenDataset) -> BoxFuture<'_, Result<ExportReport, Error>> {
    Box::pin(async move {
        let place = &dataset.place;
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

/// Opens the dataset's export, or one that it has forgotten and that the job would take up again.
pub(super) async fn open(dataset: &OpenDataset) -> Result<Option<Export<'_>>, Error> {
    if let Some(export) = Export::open(&dataset.place).await? {
        return Ok(Some(export));
    }

    let named = async {
        match Destination::of(dataset).await? {
            Some(destination) => Ok(Export::at(&dataset.place, destination.root).await?),
            None => Ok::<_, Error>(None),
        }
    };
    match named.await {
        // A root that is refused has no rows of this dataset.
        Err(error) if error.exit() == Exit::Usage => Ok(None),
        opened => opened,
    }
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
            "restore it from a backup, or write it again with `logferry export JOB --back-to {}` and then `logferry export JOB`; to give its rows up, delete it",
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

async fn lacks_steps(dataset: &OpenDataset) -> Result<bool, Error> {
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
    if staging.is_none() || dataset.session.job().export.is_none() {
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
    Lock::Exporting.mark(&dataset.place, staging).await?;

    // After this, each rewound run has its marker, and each rewritten one its new files.
    commit::finish(&dataset.place, newest).await?;
    let mut export = Box::pin(destination.attach(dataset, staging)).await?;
    let mut report = ExportReport::of(export.uri());
    let mut partitions = Partitions::new(dataset, destination, newest);

    if let Some(interrupted) = export.recover(staging).await? {
        report.partitions += partitions.catch_up(&export).await?;
        export.finish_step(staging, &interrupted).await?;
        report.add(&interrupted);
    }

    let last = export.last_done().await?;
    let mut steps = DueSteps::after(
        &dataset.place,
        &destination.pattern,
        last.as_ref(),
        export.head.whole_from_ms,
        newest.number,
    )
    .await?;
    while let Some(step) = steps.next().await? {
        let writer = StepWriter::new(dataset, destination, &export, staging, &step);
        let (record, staged) = Box::pin(writer.write(step, newest)).await?;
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
    let (last, whole_from_ms) = match destination.existing(dataset).await? {
        Some(export) => (export.last_done().await?, export.head.whole_from_ms),
        None => (None, start::whole_from_ms(dataset, destination).await?),
    };

    let mut report = ExportReport::of(dataset.place.store.uri(&destination.root));
    let mut steps = DueSteps::after(
        &dataset.place,
        &destination.pattern,
        last.as_ref(),
        whole_from_ms,
        newest.number,
    )
    .await?;
    while let Some(step) = steps.next().await? {
        report.add_planned(&step);
    }
    Ok(report)
}
