//! `logferry prune --missing`: gives up the runs that are lost, so that the other commands accept the dataset again.
//!
//! ```text
//! checks ─► a placeholder for each missing number ─► after missing newest runs, a rewind ─► markers ─► Hive and Iceberg
//! ```
//! A placeholder is a run without data. docs/internals/commit-protocol.md explains how each step survives a kill.

mod placeholders;

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use loader_dataset::commit;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{read_last, read_manifest, run_numbers};
use loader_dataset::commit::markers::unmark_runs;
use loader_dataset::commit::prune::{PrunedRun, mark_pruned};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_store::ops;
use serde::Serialize;

use self::placeholders::RunReferences;
use super::rewind::history::RewindHistory;
use super::rewind::{RewindSource, prove_reloadable, refuse_erased};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit, refused};
use crate::followers::iceberg::lost_runs::LostFileRemoval;
use crate::followers::iceberg::position::Position;
use crate::followers::{Access, DatasetHead};
use crate::job::JobConfig;
use crate::run::session::Session;

/// The most runs that are given up at once. More point to a wrong number in a name, not to a loss.
const MAX_MISSING_RUNS: u64 = 100_000;

/// The acceptance that a dataset has lost runs.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RunLoss {
    /// Jobs that reach the other clusters from which a table was loaded.
    pub other_jobs: Vec<JobConfig>,
    /// Lets the next load store rows again that were erased from the newest runs.
    pub allow_erased: bool,
    /// Lets a table drop its rows of the newest runs even if the source lacks them.
    pub accept_gap: bool,
    /// Accepts a table's rollback, a lost file, and rows of the newest runs that cannot be found, which the user deletes.
    pub accept_table: bool,
    /// Checks and lists only.
    pub dry_run: bool,
}

/// The runs that a dataset lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MissingRuns {
    /// Their numbers, ascending.
    pub runs: Vec<RunNumber>,
    /// Set if the newest run is among them: the run from which the next load continues, or 0.
    pub continues_from: Option<RunNumber>,
}

impl RunLoss {
    /// Gives up the missing runs. It can be killed at any point and repeated.
    ///
    /// # Errors
    /// [`Error::Refused`] if no run is left, or erased rows would return; [`Error::Table`] if a table would lose rows;
    /// [`Error::Fenced`] if a run appears meanwhile.
    #[doc(hidden)]
    pub fn accept<'a>(
        &'a self,
        dataset: &'a OpenDataset,
    ) -> BoxFuture<'a, Result<MissingRuns, Error>> {
        Box::pin(async move {
            let place = &dataset.place;
            Dataset::require(place).await?;
            // Read these before listing again, or a run published in between would appear to be missing.
            let table = self.table_position(dataset).await?;
            let last = read_last(place)
                .await?
                .max(table.as_ref().map(|position| position.run));
            let existing = run_numbers(place).await?;
            let references = RunReferences::read(place, &existing).await?;
            let last = last.max(references.uuids.keys().last().copied());
            let mut missing = MissingRuns {
                runs: missing_numbers(&existing, last)?,
                continues_from: None,
            };
            if let Some((last, newest)) = missing.runs.last().zip(existing.last())
                && last > newest
            {
                let kept = references.newest_kept.clone();
                let newest = read_manifest(place, *newest).await?;
                missing.continues_from = Some(kept.as_ref().map_or(RunNumber(0), |run| run.number));
                let history = RewindHistory::of_lost_runs(kept, &newest, *last);
                Box::pin(self.check_reload(dataset, &history, &newest, table.as_ref())).await?;
            }
            if !self.dry_run {
                Box::pin(placeholders::publish_all(dataset, &missing, &references)).await?;
                Box::pin(finish(dataset, self.access_or(Access::Write))).await?;
            }
            Ok(missing)
        })
    }

    const fn access_or(&self, usual: Access) -> Access {
        usual.or_if(self.accept_table, Access::Accept)
    }

    /// Returns the position of the dataset's table, if it has one.
    async fn table_position(&self, dataset: &OpenDataset) -> Result<Option<Position>, Error> {
        let Some(number) = run_numbers(&dataset.place).await?.pop() else {
            return Ok(None);
        };
        let newest = read_manifest(&dataset.place, number).await?;
        match dataset.table(&newest, self.access_or(Access::Read)).await? {
            Some(follower) => Ok(Some(follower.open().await?.position)),
            None => Ok(None),
        }
    }

    /// Makes the checks of a rewind for the newest runs.
    async fn check_reload(
        &self,
        OpenDataset { session, place, .. }: &OpenDataset,
        history: &RewindHistory,
        newest: &Manifest,
        table: Option<&Position>,
    ) -> Result<(), Error> {
        if !self.allow_erased {
            refuse_erased(place, history).await?;
        }
        let rewind = history.manifest(newest, session.job(), false);
        if let Some(table) = table.filter(|_| !self.accept_gap) {
            self.check_sources(session, history, &rewind, table).await?;
        }
        let at = DatasetHead::new(place, Some(newest), self.access_or(Access::Read));
        for follower in session.followers(at) {
            follower.check_rewind(at, &rewind).await?;
        }
        Ok(())
    }

    /// Checks that the rows which a table drops can be loaded again.
    async fn check_sources(
        &self,
        session: &Session,
        history: &RewindHistory,
        rewind: &Manifest,
        table: &Position,
    ) -> Result<(), Error> {
        let kept = history.target.as_ref().map(|run| run.number);
        if let Some(run) = table.partition_added_in.filter(|run| Some(*run) > kept) {
            return Err(unproven_reload(&format!(
                "{} began a topic, a partition or a cluster that no remaining run names, so its source cannot be checked",
                run.directory()
            )));
        }
        let own = RewindSource::connect(session.job()).await?;
        match prove_reloadable(&own, &self.other_jobs, history, rewind, &rewind.partitions).await {
            Err(Error::Refused { problem, remedy }) => Err(refused(
                problem,
                format!("{remedy}; if that cluster is gone, add --accept-gap"),
            )),
            Err(Error::NotReloadable { problem }) => Err(unproven_reload(&problem)),
            proved => proved,
        }
    }
}

fn unproven_reload(cause: &str) -> Error {
    Error::Table {
        exit: Exit::OffsetsGone,
        problem: format!(
            "the table would drop its rows of the newest runs, which may not be loaded again: {cause}"
        ),
        remedy: "copy those rows from the table if you need them, then add --accept-gap".to_owned(),
    }
}

/// Returns the numbers up to `last`, or up to the newest run, that do not exist.
fn missing_numbers(
    existing: &[RunNumber],
    last: Option<RunNumber>,
) -> Result<Vec<RunNumber>, Error> {
    let last = last.max(existing.last().copied()).unwrap_or(RunNumber(0));
    if existing.is_empty() && last > RunNumber(0) {
        return Err(refused(
            format!("all runs up to {} are missing", last.directory()),
            "restore them, or load into a new dataset; Iceberg's readers still find the merged rows of a table",
        ));
    }
    if last.0.saturating_sub(existing.len() as u64) > MAX_MISSING_RUNS {
        return Err(refused(
            format!(
                "more than {MAX_MISSING_RUNS} runs before {} are missing",
                last.directory()
            ),
            "check that such a run was published, and correct the name or the file that has this number",
        ));
    }
    Ok((1..=last.0)
        .map(RunNumber)
        .filter(|run| existing.binary_search(run).is_err())
        .collect())
}

/// Gives all placeholders the markers that their runs had, and takes their files out of the tables.
async fn finish(dataset: &OpenDataset, access: Access) -> Result<(), Error> {
    let place = &dataset.place;
    let (mut placeholders, mut newest, mut rewinds) = (BTreeSet::new(), None, Vec::new());
    let mut is_pruned = false;
    for number in run_numbers(place).await?.into_iter().rev() {
        let run = read_manifest(place, number).await?;
        // The pruned runs must stay the oldest ones.
        is_pruned = is_pruned || PrunedRun::read(place, &run).await?.is_some();
        if run.kind().is_lost() {
            placeholders.insert(number);
            if is_pruned {
                mark_pruned(place, &run).await?;
            }
        }
        rewinds.extend(run.rewind.as_ref().map(|rewind| rewind.to..=number));
        newest.get_or_insert(run);
    }
    let Some(newest) = newest.filter(|_| !placeholders.is_empty()) else {
        return Ok(());
    };
    let at = DatasetHead::new(place, Some(&newest), access);
    let lost = Vec::from_iter(placeholders.clone());
    for follower in dataset.session.followers(at) {
        follower.before_removal(at, &lost).await?;
    }
    unmark_runs(place, &placeholders).await?;
    // With packs, the summary would not notice that placeholders have replaced its runs.
    ops::delete(&*place.store, &place.layout.summary()).await?;
    for span in rewinds {
        if placeholders.range(span.clone()).next().is_some() {
            commit::finish(place, &read_manifest(place, *span.end()).await?).await?;
        }
    }
    if let Some(follower) = dataset.table(&newest, access).await? {
        follower.catch_up().await?;
        follower.apply(&mut LostFileRemoval(placeholders)).await?;
    }
    Ok(())
}
