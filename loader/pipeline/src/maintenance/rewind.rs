//! `logferry rewind`: undoes runs, so that the next load reads their offsets again.
//!
//! ```text
//! history (manifests back to the target) ─► sources still hold it all? ─► publish a run without data ─► remove
//! ```
//! docs/internals/commit-protocol.md explains how each step survives kills and concurrent runs.

pub(crate) mod history;
mod removed_rows;
mod source;

use futures::future::BoxFuture;
use loader_dataset::commit;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::{Dataset, make_directories};
use loader_dataset::commit::latest::{latest_manifest, latest_number};
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::Staging;
use loader_dataset::exports::{Export, ExportSettings};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PartitionKey};
use loader_dataset::{DatasetLocation, failpoint};
use serde::Serialize;

use self::history::RewindHistory;
pub(super) use self::removed_rows::refuse_erased;
pub(super) use self::source::{RewindSource, prove_reloadable};
use super::export::undo_after;
use super::locks::{Lock, release};
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::followers::{Access, DatasetHead};
use crate::job::JobConfig;
use crate::quantity::Period;
use crate::run::load::{export_offsets, lease_timeout};
use crate::run::session::Session;

/// One rewind of one dataset.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Rewind {
    /// The dataset's job.
    pub job: JobConfig,
    /// Jobs that reach the other clusters from which the runs were loaded.
    pub other_jobs: Vec<JobConfig>,
    /// The last run to keep; 0 rewinds all runs.
    pub to: RunNumber,
    /// Forget the partitions that appear only in the rewound runs.
    pub forget: bool,
    /// Rewind runs with erased rows too, which the next load then stores again.
    pub allow_erased: bool,
    /// Rewind even if the dataset's table has rows of these runs that cannot be found. The user deletes those.
    pub accept_table: bool,
    /// Check everything and change nothing.
    pub dry_run: bool,
    /// The time, milliseconds since the epoch.
    pub now_ms: i64,
}

/// The effect of a rewind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RewindReport {
    /// The run that records the rewind; `None` after a dry run, or if there was nothing to rewind.
    pub published: Option<RunNumber>,
    /// The rewound runs, oldest first.
    pub taken_back: Vec<RunNumber>,
    /// Their rows.
    pub rows: u64,
    /// The partitions that move.
    pub partitions: Vec<Move>,
}

/// The position change of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Move {
    /// The partition.
    #[serde(flatten)]
    pub key: PartitionKey,
    /// Its position before.
    pub from: i64,
    /// The offset at which the next load starts; none if the partition is forgotten.
    pub to: Option<i64>,
}

impl Rewind {
    /// Returns a rewind to run `to` of a dataset that only this job loads.
    #[must_use]
    pub const fn new(job: JobConfig, to: RunNumber, now_ms: i64) -> Self {
        Self {
            job,
            other_jobs: Vec::new(),
            to,
            forget: false,
            allow_erased: false,
            accept_table: false,
            dry_run: false,
            now_ms,
        }
    }

    /// Rewinds the runs, and takes them out of the dataset's table. It can be killed at any point and repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] if the target is missing or rewound; [`Error::NotReloadable`] if the source lacks
    /// records of these runs; [`Error::Fenced`] if another run was published meanwhile. If only the table lags, the
    /// status is [`Partial`](crate::error::Exit::Partial).
    pub fn run<'a>(
        &'a self,
        place: &'a DatasetLocation,
    ) -> BoxFuture<'a, Result<RewindReport, Error>> {
        Box::pin(async move {
            let session = Session::new(&self.job, place.store.patience());
            let (report, lag) = self
                .run_on(&OpenDataset::new(&session, place.clone()))
                .await?;
            lag.map_or(Ok(report), Err)
        })
    }

    /// Like [`Self::run`], but returns the error of a table that lags beside the report.
    #[doc(hidden)]
    pub fn run_on<'a>(
        &'a self,
        dataset: &'a OpenDataset,
    ) -> BoxFuture<'a, Result<(RewindReport, Option<Error>), Error>> {
        Box::pin(async move {
            let place = &dataset.place;
            Dataset::require(place).await?;
            if self.dry_run {
                return Box::pin(self.steps(dataset, None)).await;
            }
            make_directories(place).await?;
            let lease_timeout = lease_timeout(&self.job);
            let staging =
                if self.job.export.is_some() || ExportSettings::read(place).await?.is_some() {
                    Lock::Replacing.take(place, lease_timeout).await?
                } else {
                    let mut staging = Staging::create(place, &self.job.name, lease_timeout).await?;
                    drop(staging.keep_lease());
                    staging
                };
            let done = Box::pin(self.steps(dataset, Some(&staging))).await;
            release(staging, done).await
        })
    }

    /// Without `staging` it only checks.
    async fn steps(
        &self,
        dataset: &OpenDataset,
        staging: Option<&Staging>,
    ) -> Result<(RewindReport, Option<Error>), Error> {
        let OpenDataset { session, place, .. } = dataset;
        if let Some(staging) = staging {
            staging.exclude_loads().await?;
        }
        let newest = latest_manifest(place).await?;
        let at = |usual: Access| {
            let access = usual.or_if(self.accept_table, Access::AcceptUntraceable);
            DatasetHead::new(place, newest.as_ref(), access)
        };
        let report = Box::pin(self.undo(session, at(Access::Read), staging)).await;
        let at = at(Access::Write);
        let mut lag = None;
        // Even with nothing to undo, an earlier rewind may have left a table behind.
        for follower in session.followers(at).iter().filter(|_| !self.dry_run) {
            if let Err(error) = follower.after_rewind(at, report.as_ref().err()).await {
                lag = Some(error.after_commit(
                    &format!("the {} table still has the rewound rows", follower.kind()),
                    "the next load tries again to remove the rewound rows",
                ));
            }
        }
        Ok((report?, lag))
    }

    async fn undo(
        &self,
        session: &Session,
        at: DatasetHead<'_>,
        staging: Option<&Staging>,
    ) -> Result<RewindReport, Error> {
        let DatasetHead { place, newest, .. } = at;
        let last = newest.map_or(RunNumber(0), |run| run.number);
        let history = RewindHistory::read(place, last, self.to).await?;
        let Some(newest) = newest else {
            return Ok(RewindReport::default());
        };
        if !self.dry_run {
            commit::finish(place, newest).await?;
        }
        let mut manifest = history.manifest(newest, &self.job, self.forget);
        (manifest.job, manifest.planned_at_ms) = (self.job.name.clone(), self.now_ms);
        let mut report = report(&history, newest, &manifest);
        if report.partitions.is_empty()
            && history.taken_back.iter().all(|run| run.kind().is_rewind())
        {
            return Ok(RewindReport::default());
        }

        // Nothing may go that cannot be loaded again.
        if !self.allow_erased {
            refuse_erased(place, &history).await?;
        }
        removed_rows::require_superseded(place, &history).await?;
        let mut export = Export::open(place).await?;
        let kept = manifest.rewind.as_ref().map_or(self.to, |rewind| rewind.to);
        let undone = match &mut export {
            Some(export) => Some(Box::pin(undo_after(place, export, kept, None)).await?),
            None => None,
        };

        let own = RewindSource::connect(&self.job).await?;
        let others = &self.other_jobs;
        prove_reloadable(&own, others, &history, newest, &manifest.partitions).await?;
        for follower in session.followers(at) {
            follower.check_rewind(at, &manifest).await?;
        }
        self.warn_of_old_rows(&history);
        if let Some(undone) = undone {
            undone.warn_of_rewind();
        }
        let Some(staging) = staging else {
            return Ok(report);
        };
        failpoint!("rewind.checked");

        // If the rewind fails after this, the next export writes the same files again.
        if let Some(export) = &mut export {
            Box::pin(undo_after(place, export, kept, Some(staging))).await?;
        }
        for follower in session.followers(at) {
            follower.before_removal(at, &report.taken_back).await?;
        }
        manifest.cluster_id.clone_from(&own.cluster_id);
        let manifest = publish(place, staging, manifest).await?;
        commit::finish(place, &manifest).await?;
        let topics = own.topics(&manifest.partitions);
        export_offsets(&own.client, &self.job, &topics, &manifest).await;
        report.published = Some(manifest.number);
        Ok(report)
    }

    fn warn_of_old_rows(&self, history: &RewindHistory) {
        let age_ms = history
            .earliest_ms
            .map_or(0, |ms| self.now_ms.saturating_sub(ms));
        if age_ms > self.job.grouping.max_past.as_ms() {
            tracing::warn!(
                "these runs have rows that are too old to load by now; before the next load, raise `grouping.max_past` to {}d or more",
                age_ms / Period::days(1).as_ms() + 2
            );
        }
    }
}

async fn publish(
    place: &DatasetLocation,
    staging: &Staging,
    mut manifest: Manifest,
) -> Result<Manifest, Error> {
    manifest.uuid = staging.run();
    let published = async {
        if latest_number(place).await? != manifest.previous.map(|run| run.number) {
            return Ok(None);
        }
        publish_as(place, staging, &CompletedTasks::default(), manifest).await
    };
    let published = match published.await {
        Err(loader_dataset::Error::Store(error)) if staging.was_taken_over(&error).await => {
            Err(staging.gone())
        }
        outcome => outcome,
    };
    published?.ok_or_else(|| Error::Fenced {
        what: "it was published first, and nothing was rewound".to_owned(),
    })
}

fn report(history: &RewindHistory, before: &Manifest, after: &Manifest) -> RewindReport {
    let moves = before.partitions.iter().map(|state| Move {
        key: state.key.clone(),
        from: state.end,
        to: after.partition(&state.key).map(|state| state.end),
    });
    RewindReport {
        published: None,
        taken_back: history.taken_back.iter().map(|run| run.number).collect(),
        rows: history.taken_back.iter().map(|run| run.counts().rows).sum(),
        partitions: moves.filter(|moved| moved.to != Some(moved.from)).collect(),
    }
}
