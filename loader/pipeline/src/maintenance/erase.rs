//! `logferry erase`: removes the rows and the rejected records that have one of some values in a field.
//!
//! ```text
//! exclude other erasures ─► table: rewrite its files, commit ─► runs: rewrite their files, record, rename over the old
//! ```
//! The offsets of the rows are recorded before any file changes. The values are never stored.

mod export;
mod field_places;
mod keys;
mod runs;
mod search;
mod table;

use std::collections::BTreeMap;
use std::path::PathBuf;

use arrow_schema::Fields;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_manifest;
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::Staging;
use loader_dataset::commit::{self, packer, staging};
use loader_dataset::layout::{RunNumber, StagingLayout};
use loader_dataset::manifest::{Manifest, Rewound};
use loader_dataset::rewrites::RewriteDirectory;
use loader_store::ops;
use serde::Serialize;

use self::search::Search;
use super::export::prepared;
use super::locks::{Lock, release};
use super::stray_rejects;
use crate::dataset::OpenDataset;
use crate::error::{Error, refused};
use crate::followers::Access;
use crate::followers::iceberg::current::CurrentRequest;
use crate::followers::iceberg::follower::TableFollower;
use crate::run::conversion::require_finished;
use crate::run::load::{LoadFailure, lease_timeout};
use crate::run::step_failure::StepFailure;

/// One erasure of a job's datasets.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Erasure {
    /// Columns, keys of records and paths; `_key` is the record's key.
    pub fields: Vec<String>,
    /// The values whose rows go.
    pub values: Vec<String>,
    /// The files with the secrets that `[privacy]` had before its present one.
    pub earlier_secrets: Vec<PathBuf>,
    /// Also removes the rows and rejected records that cannot be judged.
    pub erases_unjudged: bool,
    /// Confirms that the user has repeated all erasures that a rollback of the table may have undone.
    pub after_rollback: bool,
    /// Counts only.
    pub dry_run: bool,
}

impl std::fmt::Debug for Erasure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Erasure")
            .field("fields", &self.fields)
            .finish_non_exhaustive()
    }
}

/// The effect of an erasure.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ErasureReport {
    /// The rows with one of the values.
    pub rows: u64,
    /// The rejected records that go.
    pub rejected: u64,
    /// The files that held them.
    pub files: usize,
    /// The rows with one of the values in the dataset's export.
    pub exported_rows: u64,
    /// The exported files that held them.
    pub exported_files: usize,
    /// The rows and rejected records that stay because they cannot be judged.
    pub unjudged: u64,
    /// The first few of those, as `topic-partition@offset`, or else by their files.
    pub unjudged_samples: Vec<String>,
    /// The number of values that no row and no rejected record has.
    pub unmatched_values: usize,
    /// The loads and retries that are at work, or were killed and are not removed. Their files were not searched.
    pub unfinished_loads: usize,
    /// The URIs of the damaged or missing files, which were not searched.
    pub damaged_files: Vec<String>,
    /// The runs whose directories are missing.
    pub missing_runs: u64,
    /// The secrets with which runs have masked a field, and that were not given. Their hashes were not found.
    pub other_secrets: usize,
    /// The fields that no row has.
    pub unknown_fields: Vec<String>,
    /// True if `after_rollback` had no effect, because the search was incomplete or the table was rolled back again.
    #[serde(rename = "unconfirmed")]
    pub is_unconfirmed: bool,
    /// Set for a table, whose older snapshots keep the old files.
    pub table: Option<RetainedFiles>,
}

impl ErasureReport {
    /// Returns false if the search has missed a field, a secret, a file or a run.
    const fn has_searched_all(&self) -> bool {
        self.unknown_fields.is_empty()
            && self.other_secrets == 0
            && self.damaged_files.is_empty()
            && self.missing_runs == 0
    }
}

/// The time for which a table keeps files that its current snapshot lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RetainedFiles {
    /// The time from which maintenance deletes them; `None` if the table forbids that.
    pub until_ms: Option<i64>,
    /// The tags and other branches, which may keep them for longer.
    pub refs: Vec<String>,
}

impl Erasure {
    /// Returns an erasure of the rows that have one of these values in one of these fields.
    #[must_use]
    pub fn new(fields: &[impl ToString], values: &[impl ToString]) -> Self {
        Self {
            fields: fields.iter().map(ToString::to_string).collect(),
            values: values.iter().map(ToString::to_string).collect(),
            ..Self::default()
        }
    }

    /// Erases from one dataset. It can be killed at any point and repeated.
    #[doc(hidden)]
    pub fn run<'a>(
        &'a self,
        dataset: &'a OpenDataset,
    ) -> BoxFuture<'a, Result<ErasureReport, Error>> {
        Box::pin(async move {
            if self.values.is_empty() {
                return Err(refused(
                    "the list of values is empty",
                    "give at least one value",
                ));
            }
            if self.fields.is_empty() || self.values.iter().any(String::is_empty) {
                return Err(refused(
                    "there is no field, or a value is empty",
                    "name at least one field, and only values with text",
                ));
            }
            require_finished(&dataset.session, &dataset.place).await?;
            Dataset::require(&dataset.place).await?;
            if self.dry_run {
                return Box::pin(self.steps(dataset, None)).await;
            }
            let staging = Lock::Replacing
                .take(&dataset.place, lease_timeout(dataset.session.job()))
                .await?;
            let steps = async {
                let report = Box::pin(self.steps(dataset, Some(&staging))).await?;
                Box::pin(remove_outdated_replacements(dataset, &staging)).await?;
                Ok(report)
            };
            let erased = steps.await;
            release(staging, erased).await
        })
    }

    /// Without `staging` it only counts.
    async fn steps(
        &self,
        dataset: &OpenDataset,
        staging: Option<&Staging>,
    ) -> Result<ErasureReport, Error> {
        let place = &dataset.place;
        // The finished tasks of a load may have the values, and so may its error message.
        if let Some(staging) = staging {
            staging.exclude_loads().await?;
            staging.remove_dead_runs().await?;
            LoadFailure::withhold_message(place).await?;
            Box::pin(StepFailure::withhold_messages(place)).await?;
        }
        let unfinished_loads = count_unfinished_loads(place).await?;
        let Some(newest) = latest_manifest(place).await? else {
            let table = dataset.session.job().table();
            if place.is_in_bucket() || table.is_some_and(|table| table.data_in_location) {
                tracing::warn!(
                    "the files of a failed first load stay until a load has succeeded and `logferry maintain` has run"
                );
            }
            return Ok(ErasureReport {
                unfinished_loads,
                unmatched_values: self.values.len(),
                ..ErasureReport::default()
            });
        };
        match staging {
            Some(_) => commit::finish(place, &newest).await?,
            None => dataset.require_switched(&newest).await?,
        }

        let access = Access::Write.or_if(self.dry_run, Access::Read);
        let Some(follower) = &dataset.table(&newest, access).await? else {
            let mut search = Search::new(self, dataset, &newest, Fields::empty()).await?;
            search.report.unfinished_loads = unfinished_loads;
            Box::pin(erase_plain(dataset, &newest, &mut search, staging)).await?;
            return Ok(search.into_report(&self.values));
        };
        let columns = follower.open().await?.metadata().schema()?.to_arrow();
        let current = dataset.session.iceberg().current(follower)?;
        if current.is_none() {
            Box::pin(warn_of_abandoned_current(dataset, follower, &newest)).await;
        }
        let whole_keys = Self {
            fields: keys::fields_of_key(dataset.session.job(), &newest.schema, &self.fields)?,
            ..self.clone()
        };
        let mut search =
            Search::new(&whole_keys, dataset, &newest, columns.fields().clone()).await?;
        search.report.unfinished_loads = unfinished_loads;
        if let Some(staging) = staging {
            Box::pin(close_next_number(dataset, staging, &newest)).await?;
            Box::pin(prepare_sweep(place, &newest)).await?;
        }
        let position = Box::pin(table::erase(dataset, follower, &mut search, staging)).await?;
        // A count also searches the runs that the table lacks. Otherwise those are loads after the erasure.
        let in_table = staging.map_or(position.run, |_| RunNumber(u64::MAX));
        Box::pin(runs::erase(dataset, in_table, &mut search, staging)).await?;
        if let Some(current) = current.filter(|_| !self.dry_run) {
            current.catch_up(CurrentRequest::default()).await?;
            if let Some(retained) = &mut search.report.table {
                retained.include(current.table.open().await?.metadata());
            }
        }
        if let Some(bucket) = place.store.as_bucket() {
            if staging.is_some() {
                Box::pin(stray_rejects::delete(place, &BTreeMap::new())).await?;
            }
            let manifest = place.layout.manifest(newest.number);
            if bucket.is_versioned(&manifest).await? {
                tracing::warn!(
                    "the bucket has versioning, so it keeps the bytes of deleted files until a lifecycle rule removes their old versions"
                );
            }
        }
        let (mut report, erasures) = (search.into_report(&self.values), position.erasures.current);
        if !self.dry_run && self.after_rollback && erasures.in_doubt.is_some() {
            report.is_unconfirmed = !report.has_searched_all()
                || !Box::pin(table::confirm_repeated(follower, erasures)).await?;
        }
        Ok(report)
    }
}

/// The runs come first, so that no later step of the export can copy the rows again.
async fn erase_plain(
    dataset: &OpenDataset,
    newest: &Manifest,
    search: &mut Search,
    staging: Option<&Staging>,
) -> Result<(), Error> {
    // An export that cannot be opened must not keep the rows in the runs.
    let opened = async {
        let Some(export) = super::export::open(dataset).await? else {
            return Ok(None);
        };
        let bytes = export::read_columns(&export, &newest.grouping, search).await?;
        Ok::<_, Error>(Some((export, bytes)))
    };
    let opened = Box::pin(opened).await;
    Box::pin(runs::erase(dataset, RunNumber(0), search, staging)).await?;
    if let (Err(_), Some(staging)) = (&opened, staging) {
        Box::pin(remove_outdated_replacements(dataset, staging)).await?;
    }

    let Some((export, bytes)) = opened? else {
        return Ok(());
    };
    dataset.progress.begin("searching the export", bytes);
    export::erase(dataset, &export, &newest.grouping, search, staging).await
}

/// Publishes an empty run if loads have written files in place for the next number. Only that lets the sweep take them.
async fn close_next_number(
    dataset: &OpenDataset,
    staging: &Staging,
    newest: &Manifest,
) -> Result<(), Error> {
    let place = &dataset.place;
    let mut run = if newest.pins() {
        newest.empty_successor(staging.run())
    } else {
        // After a rewind to the start, only another one leaves the columns unpinned.
        let mut rewind = newest.successor(staging.run());
        rewind.rewind = Some(Rewound {
            to: RunNumber(0),
            taken_back: vec![newest.run_ref()],
        });
        rewind
    };
    run.planned_at_ms = crate::now_ms();

    let places = place.run_files(run.number, newest.table.as_ref());
    for directory in places.data.iter().chain(&places.rejected) {
        if !ops::list_below(&*place.store, directory).await?.is_empty() {
            commit::finish(place, newest).await?;
            publish_as(place, staging, &CompletedTasks::default(), run).await?;
            break;
        }
    }
    Ok(())
}

/// Deletes strays, and makes the next sweep open every run, also one to which a backup has returned deleted files.
async fn prepare_sweep(place: &DatasetLocation, newest: &Manifest) -> Result<(), Error> {
    ops::delete(&*place.store, &place.layout.swept()).await?;
    if let Some(packing) = newest.packing {
        packer::free_names(place, packing, &|_| false).await?;
    }
    Ok(())
}

async fn count_unfinished_loads(place: &DatasetLocation) -> Result<usize, Error> {
    let mut loads = 0;
    for other in staging::list_all(place).await? {
        let plan = StagingLayout::at(other.path).plan();
        loads += usize::from(place.store.stat(&plan).await?.is_some());
    }
    Ok(loads)
}

/// Deletes the replacements that a rewrite has made from files as they were before the erasure. It first fences the rewrite,
/// which may be copying such a file, and which then begins again from what is left.
async fn remove_outdated_replacements(
    dataset: &OpenDataset,
    staging: &Staging,
) -> Result<(), Error> {
    let place = &dataset.place;
    Lock::Rewriting.revoke(place, staging).await?;
    for directory in RewriteDirectory::all(place).await? {
        directory.remove_outdated(staging).await?;
    }
    match super::export::open(dataset).await? {
        Some(export) => prepared::remove_outdated(place, &export, staging).await,
        None => Ok(()),
    }
}

async fn warn_of_abandoned_current(dataset: &OpenDataset, log: &TableFollower, newest: &Manifest) {
    if newest.current.is_some() || dataset.session.iceberg().has_abandoned_current(log).await {
        tracing::warn!(
            "the current-state table keeps its rows, because the job lacks `[current]`; put that back, or delete the table with its files"
        );
    }
}
