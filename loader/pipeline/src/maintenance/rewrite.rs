//! The part of `logferry fix` that gives the stored rows the job's columns, in place.
//!
//! ```text
//! survey ─► note ─► prepare a replacement for each file ─► hold loads back ─► the last files ─► publish one run ─► switch
//! ```
//! docs/internals/rewrite-protocol.md explains how each step survives kills, erasures and concurrent runs.

mod export;
mod file;
mod note;
mod obstacles;
mod runs;
mod survey;
mod table;

use futures::future::BoxFuture;
use loader_dataset::commit::admission::{require_owner, require_usable};
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::{Dataset, make_directories};
use loader_dataset::commit::latest::{latest_manifest, latest_number};
use loader_dataset::commit::run_log::{publish_as, rewrite_switch};
use loader_dataset::commit::staging::Staging;
use loader_dataset::commit::{self, markers};
use loader_dataset::exports::Export;
use loader_dataset::failpoint;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{ColumnRewrite, Manifest};
use loader_dataset::rewrites::RewriteNote;
pub use loader_rows::column_change::ColumnChange;
use loader_store::ops;
use serde::Serialize;

use self::export::ExportRewrite;
use self::runs::RunPreparation;
use self::survey::Survey;
pub(super) use self::survey::rest_of;
use super::locks::Lock;
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit, chain};
use crate::followers::{Access, DatasetHead};
use crate::now_ms;
use crate::run::load::lease_timeout;
use crate::untaken::Untaken;

/// The times that a rewrite goes on from its prepared files, because an erasure or another run has come between.
const MAX_STARTS: usize = 100;

/// The effect of a rewrite.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RewriteReport {
    /// True if an earlier rewrite was committed, and had not put all its files in place.
    pub was_interrupted: bool,
    /// The columns that change.
    pub columns: Vec<ColumnChange>,
    /// Describes each difference from the job that cannot be mended in the earlier rows.
    pub left_alone: Vec<String>,
    /// The files that are replaced.
    pub files: u64,
    /// Their rows.
    pub rows: u64,
    /// Their size, which is about the space that the replacements need.
    pub bytes: u64,
    /// The values of those columns that stay in the rest column. A dry run does not count them.
    pub leftovers: Untaken,
    /// The same for the dataset's export, if some of its files are replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<RewrittenFiles>,
    /// The run that records the new columns; `None` after a dry run, or if no column changes.
    pub published: Option<RunNumber>,
}

/// The files that a rewrite replaces.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RewrittenFiles {
    /// Their number.
    pub files: u64,
    /// Their rows.
    pub rows: u64,
    /// Their size.
    pub bytes: u64,
    /// The values of the changed columns that stay in the rest column. A dry run does not count them.
    pub leftovers: Untaken,
}

impl RewrittenFiles {
    fn add(&mut self, other: &Self) {
        self.files += other.files;
        self.rows += other.rows;
        self.bytes += other.bytes;
        self.leftovers.merge(&other.leftovers);
    }
}

impl RewriteReport {
    fn count(&mut self, totals: RewrittenFiles) {
        self.files = totals.files;
        self.rows = totals.rows;
        self.bytes = totals.bytes;
        self.leftovers = totals.leftovers;
    }
}

/// Returns what [`rewrite`] would do, and changes nothing.
pub fn plan(dataset: &OpenDataset) -> BoxFuture<'_, Result<RewriteReport, Error>> {
    Box::pin(async move {
        let mut report = RewriteReport::default();
        Dataset::require(&dataset.place).await?;
        report.was_interrupted = is_interrupted(dataset).await?;
        if report.was_interrupted {
            return Ok(report);
        }

        let Some(survey) = Box::pin(Survey::take(dataset)).await? else {
            return Ok(report);
        };
        report.count(match survey.newest.table {
            Some(_) if !survey.changes.is_empty() => {
                Box::pin(table::count(dataset, &survey)).await?
            }
            _ => RewrittenFiles {
                leftovers: Untaken::default(),
                ..survey.totals
            },
        });
        report.export = Some(survey.exported).filter(|exported| exported.files > 0);
        report.columns = survey.changes;
        report.left_alone = survey.left_alone;
        Ok(report)
    })
}

/// Finishes interrupted work, brings the tables up to date, and rewrites the files whose columns differ from the job's. It can
/// be killed at any point and repeated.
pub fn rewrite(dataset: &OpenDataset) -> BoxFuture<'_, Result<RewriteReport, Error>> {
    Box::pin(async move {
        let place = &dataset.place;
        Dataset::require(place).await?;
        make_directories(place).await?;
        require_usable(place).await?;

        let mut rewrite = Rewrite {
            dataset,
            report: RewriteReport::default(),
            runs: RunPreparation::default(),
            former_leftovers: Untaken::default(),
        };
        rewrite.report.was_interrupted = is_interrupted(dataset).await?;

        let mut starts = 1..MAX_STARTS;
        loop {
            match Box::pin(rewrite.attempt()).await {
                Err(Error::Outdated { what }) if starts.next().is_some() => {
                    tracing::info!(what, "going on from the prepared files");
                }
                Err(error) => return Err(with_way_on(error)),
                Ok(()) => return Ok(rewrite.report),
            }
        }
    })
}

/// Returns true if the newest run commits a rewrite that still has its directory.
async fn is_interrupted(dataset: &OpenDataset) -> Result<bool, Error> {
    let place = &dataset.place;
    let Some(newest) = latest_manifest(place).await? else {
        return Ok(false);
    };
    if rewrite_switch::pending(place, &newest).await?.is_some() {
        return Ok(true);
    }

    let note = RewriteNote::read(place).await?;
    Ok(note.is_some_and(|note| {
        newest
            .rewrites
            .iter()
            .any(|done| done.id == note.rewrite.id)
    }))
}

/// Adds to the advice of a store's error that the work so far is not lost.
fn with_way_on(error: Error) -> Error {
    let Error::Store(_) = error else { return error };
    let first_step = error
        .remedy()
        .unwrap_or_else(|| "remove the cause".to_owned());
    Error::Table {
        exit: error.exit(),
        problem: chain(&error),
        remedy: format!(
            "{first_step}; then run `logferry fix JOB --execute` again, which keeps the files that it has prepared. To give up and free \
             their space, undo the edit of the job, and run that command"
        ),
    }
}

struct Rewrite<'a> {
    dataset: &'a OpenDataset,
    report: RewriteReport,
    runs: RunPreparation,
    /// The values that the rest column had before.
    former_leftovers: Untaken,
}

impl Rewrite<'_> {
    /// Fails with [`Error::Outdated`] if another attempt can go on.
    async fn attempt(&mut self) -> Result<(), Error> {
        let place = &self.dataset.place;
        let lease_timeout = lease_timeout(self.dataset.session.job());

        let staging = Lock::Rewriting.take(place, lease_timeout).await?;
        let prepared = Box::pin(self.prepare(&staging)).await;
        let Some(note) = end_attempt(staging, prepared).await? else {
            return Ok(());
        };
        failpoint!("fix.prepared");

        let staging = Lock::Replacing.take(place, lease_timeout).await?;
        let committed = Box::pin(self.commit(&staging, note)).await;
        let run = end_attempt(staging, committed).await?;
        self.report.published = Some(run.number);
        Ok(())
    }

    /// Completes the newest run, and gives the tables all runs. Returns that run.
    async fn settle(&self) -> Result<Option<Manifest>, Error> {
        let place = &self.dataset.place;
        let newest = latest_manifest(place).await?;
        if let Some(newest) = &newest {
            markers::mark_published(place, newest).await;
            commit::finish(place, newest).await?;
        }

        let at = DatasetHead::new(place, newest.as_ref(), Access::Write);
        self.dataset.session.catch_up(at).await?;
        Ok(newest)
    }

    /// Does the long part, while loads go on. Returns `None` if no column changes.
    async fn prepare(&mut self, staging: &Staging) -> Result<Option<RewriteNote>, Error> {
        let dataset = self.dataset;
        self.settle().await?;

        let survey = Box::pin(Survey::take(dataset)).await?;
        self.report.columns = survey
            .iter()
            .flat_map(|found| found.changes.clone())
            .collect();
        self.report.left_alone = survey
            .iter()
            .flat_map(|found| found.left_alone.clone())
            .collect();
        let Some(survey) = survey.filter(|survey| !survey.changes.is_empty()) else {
            note::remove_others(&dataset.place, staging, None).await?;
            if let Some(export) = Export::open(&dataset.place).await? {
                export.remove(staging, &export.rewritten()).await?;
            }
            return Ok(None);
        };

        require_owner(&dataset.place, staging.paths()).await?;
        let note = Box::pin(note::resume_or_begin(dataset, &survey, staging)).await?;
        self.former_leftovers.clone_from(&survey.totals.leftovers);
        failpoint!("fix.begun");

        // The second pass takes the runs that were loaded during the first, so that loads wait for little.
        for _ in 0..2 {
            self.prepare_files(staging, &note, &survey.newest).await?;
            if let Some(export) =
                ExportRewrite::open(dataset, &survey.newest, &note, staging).await?
            {
                dataset
                    .progress
                    .begin("rewriting the export", survey.exported.bytes);
                export.prepare().await?;
            }
        }
        Ok(Some(note))
    }

    async fn prepare_files(
        &mut self,
        staging: &Staging,
        note: &RewriteNote,
        newest: &Manifest,
    ) -> Result<RewrittenFiles, Error> {
        match newest.table {
            Some(_) => Box::pin(table::prepare(self.dataset, newest, note, staging)).await,
            None => Box::pin(self.runs.prepare(self.dataset, note, staging)).await,
        }
    }

    /// Prepares the last files while loads and erasures wait, publishes the run, and switches.
    async fn commit(&mut self, staging: &Staging, note: RewriteNote) -> Result<Manifest, Error> {
        let dataset = self.dataset;
        let place = &dataset.place;
        if !Lock::Rewriting.try_in(place, staging).await? {
            return Err(Lock::Rewriting.taken());
        }
        staging.exclude_loads().await?;

        // Another fix may have been at work while this one had no lock.
        let newest = self.settle().await?.filter(|run| note::fits(&note, run));
        let is_same = RewriteNote::read(place)
            .await?
            .is_some_and(|stored| stored == note);
        let Some(newest) = newest.filter(|_| is_same) else {
            return Err(outdated("the dataset's columns have changed"));
        };

        let totals = self.prepare_files(staging, &note, &newest).await?;
        if newest.table.is_none() {
            self.runs.record_versions(dataset, staging).await?;
        }
        let export = ExportRewrite::open(dataset, &newest, &note, staging).await?;
        if let Some(export) = &export {
            self.report.export =
                Some(export.prepare().await?).filter(|exported| exported.files > 0);
        }
        let run = self.run_after(&newest, staging, note.rewrite.clone(), &totals);
        self.report.count(totals);
        failpoint!("fix.checked");

        // This acknowledged write proves that the newest manifest is durable.
        ops::make_fresh_directory(&*place.store, staging.paths().directory(), "settle-").await?;
        let published = match latest_number(place).await? == Some(newest.number) {
            true => publish_as(place, staging, &CompletedTasks::default(), run).await?,
            false => None,
        };
        let run = published.ok_or_else(|| outdated("another run was published first"))?;

        Box::pin(self.switch(&run, export)).await.map(|()| run)
    }

    /// Returns the manifest that commits the rewrite.
    fn run_after(
        &self,
        newest: &Manifest,
        staging: &Staging,
        mut rewrite: ColumnRewrite,
        totals: &RewrittenFiles,
    ) -> Manifest {
        let job = self.dataset.session.job();
        let mut run = newest.empty_successor(staging.run());
        run.job.clone_from(&job.name);
        run.planned_at_ms = now_ms();

        rewrite.run = run.number;
        rewrite.leftovers.clone_from(&totals.leftovers);
        run.take_columns(&rewrite);
        if let Some(mut drift) = run.drift.take() {
            let limits = job.drift_rules().limits;
            drift.follow(&rewrite, &limits);
            drift.add_displaced(&rewrite, totals.rows, &self.former_leftovers, &limits);
            run.set_drift(drift);
        }

        run.rewrites.push(rewrite);
        run
    }

    async fn switch(&self, run: &Manifest, export: Option<ExportRewrite<'_>>) -> Result<(), Error> {
        let place = &self.dataset.place;
        self.dataset.progress.begin("switching to the new files", 0);
        let switched = async {
            commit::finish(place, run).await?;
            let at = DatasetHead::new(place, Some(run), Access::Write);
            self.dataset.session.catch_up(at).await?;

            // An export may have years of files, for which loads need not wait.
            match export {
                Some(export) => export.switch().await,
                None => Ok(()),
            }
        };

        switched.await.map_err(|error| {
            error.after_commit(
                &format!(
                    "{} has recorded the new columns, but readers do not have all of them yet",
                    run.number.directory()
                ),
                "`logferry fix JOB --execute` finishes the switch",
            )
        })
    }
}

fn outdated(what: &str) -> Error {
    Error::Outdated {
        what: what.to_owned(),
    }
}

/// Discards a staging directory. A step that has failed because the directory was taken away can be repeated.
async fn end_attempt<T>(staging: Staging, outcome: Result<T, Error>) -> Result<T, Error> {
    let is_fenced = match &outcome {
        Err(error) if error.exit() != Exit::Partial => matches!(staging.exists().await, Ok(false)),
        _ => false,
    };

    staging.discard().await;
    match is_fenced {
        true => Err(outdated("an erasure or another fix has taken over")),
        false => outcome,
    }
}
