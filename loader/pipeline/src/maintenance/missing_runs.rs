//! `logferry prune --missing`: gives up the runs that are lost, so that the other commands accept the dataset again.
//!
//! ```text
//! a placeholder for each missing number ─► after missing newest runs, a rewind ─► markers ─► Hive and Iceberg
//! ```
//! A placeholder is a run without data. docs/internals/commit-protocol.md explains how each step survives a kill.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use loader_dataset::commit::assemble::CompletedTasks;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{read_last, read_manifest, run_numbers};
use loader_dataset::commit::markers::read_followed;
use loader_dataset::commit::prune::{Catalog as _, PrunedRun, mark_pruned};
use loader_dataset::commit::publish::publish_as;
use loader_dataset::commit::rewind_cleanup::{self, RewoundRun};
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::{REWOUND, RunNumber};
use loader_dataset::manifest::{Manifest, RunRef};
use loader_dataset::{DatasetLocation, envelope, failpoint};
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;
use serde::Serialize;
use uuid::Uuid;

use super::rewind::history::RewindHistory;
use crate::error::{Error, refused};
use crate::followers::hive::RegisteredRuns;
use crate::followers::iceberg::checksums::run_of;
use crate::followers::iceberg::follower::{Access, Follower, TableChange, TableState};
use crate::run::load::lease_timeout;
use crate::run::session::Session;

/// The most runs that are given up at once. More point to a wrong number in a name, not to a loss.
const MAX_MISSING_RUNS: u64 = 1_000_000;

/// The runs that a dataset lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MissingRuns {
    /// Their numbers, ascending.
    pub runs: Vec<RunNumber>,
    /// The newest run that exists, if later ones are missing. The next load continues from it.
    pub continues_from: Option<RunNumber>,
}

/// Lists the missing runs, and with `execute` gives them up. It can be killed at any point and repeated.
///
/// # Errors
/// [`Error::Refused`] if no run is left; [`Error::Fenced`] if a run appears meanwhile; any error of the store or a catalog.
#[must_use]
pub fn give_up<'a>(
    session: &'a Session,
    place: &'a DatasetLocation,
    execute: bool,
) -> BoxFuture<'a, Result<MissingRuns, Error>> {
    Box::pin(async move {
        Dataset::require(place).await?;
        // Read these before listing, or a run published in between would appear to be missing.
        let last = read_followed(place)
            .await
            .max(read_last(place).await?.unwrap_or(RunNumber(0)));
        let existing = run_numbers(place).await?;
        let missing = MissingRuns::find(&existing, last)?;
        if execute && !missing.runs.is_empty() {
            let references = References::read(place, &existing).await?;
            Box::pin(references.fill(session, place, &missing)).await?;
        }
        if execute {
            Box::pin(finish(session, place)).await?;
        }
        Ok(missing)
    })
}

impl MissingRuns {
    fn find(existing: &[RunNumber], last: RunNumber) -> Result<Self, Error> {
        let newest = existing.last().copied();
        let last = newest.map_or(last, |newest| newest.max(last));
        if newest.is_none() && last > RunNumber(0) {
            return Err(refused("no run is left", "load into a new dataset"));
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
        let numbers = (1..=last.0).map(RunNumber);
        Ok(Self {
            runs: numbers
                .filter(|run| existing.binary_search(run).is_err())
                .collect(),
            continues_from: newest.filter(|newest| *newest < last),
        })
    }
}

/// The facts about missing runs that the other runs have.
#[derive(Debug, Default)]
struct References {
    uuids: BTreeMap<RunNumber, Uuid>,
    /// The target of each rewind that a marker names.
    targets: BTreeMap<RunNumber, RunNumber>,
    /// The oldest run that exists.
    oldest: Option<RunNumber>,
}

impl References {
    async fn read(place: &DatasetLocation, existing: &[RunNumber]) -> Result<Self, Error> {
        let mut found = Self {
            oldest: existing.first().copied(),
            ..Self::default()
        };
        for number in existing {
            let run = read_manifest(place, *number).await?;
            let marker = place.layout.run(*number).join(REWOUND);
            let marker: Option<RewoundRun> = envelope::read(&*place.store, &marker).await?;
            let rewound_by = marker.map(|marker| marker.by);
            if let Some(by) = rewound_by {
                let before = run
                    .rewind
                    .as_ref()
                    .map_or(RunNumber(number.0.saturating_sub(1)), |rewind| rewind.to);
                found.targets.entry(by.number).or_insert(before);
            }
            let taken_back = run.rewind.into_iter().flat_map(|rewind| rewind.taken_back);
            let named = taken_back.chain(run.previous).chain(rewound_by);
            found.uuids.extend(named.map(|run| (run.number, run.uuid)));
        }
        Ok(found)
    }

    /// Publishes the placeholders, oldest first, and then the rewind of the newest ones.
    async fn fill(
        &self,
        session: &Session,
        place: &DatasetLocation,
        missing: &MissingRuns,
    ) -> Result<(), Error> {
        let rewind = missing
            .continues_from
            .zip(missing.runs.last().map(|run| run.next()));
        if let Some((_, number)) = rewind {
            // Loads fail until the rewind exists.
            let last = format!("{}\n", number.0);
            place
                .store
                .replace(&place.layout.last(), last.into())
                .await?;
        }
        for number in &missing.runs {
            let mut run = match self.targets.get(number) {
                Some(target) => rewind_to(place, *number, *target).await?,
                None => self.without_data(place, *number).await?,
            };
            run.uuid = self.uuids.get(number).copied().unwrap_or_else(Uuid::new_v4);
            run.placeholder = true;
            publish(session, place, run).await?;
            failpoint!("prune.placeholder");
        }
        if let Some((newest, number)) = rewind {
            // A lost rewind may have taken the newest run back.
            let lost = self
                .targets
                .range(newest.next()..)
                .map(|(_, target)| *target);
            let mut run = rewind_to(place, number, lost.fold(newest, RunNumber::min)).await?;
            run.uuid = Uuid::new_v4();
            publish(session, place, run).await?;
        }
        Ok(())
    }

    /// Returns a run that stays at the positions of the run before it. The first run has none.
    async fn without_data(
        &self,
        place: &DatasetLocation,
        number: RunNumber,
    ) -> Result<Manifest, Error> {
        let before = (number > RunNumber(1)).then(|| RunNumber(number.0 - 1));
        let other = read_manifest(place, before.or(self.oldest).unwrap_or(number)).await?;
        let mut run = other.without_data(RunRef {
            number,
            uuid: Uuid::nil(),
        });
        run.planned_at_ms = other.planned_at_ms;
        if before.is_some() {
            (run.previous, run.complete_before_ms) =
                (Some(other.run_ref()), other.complete_before_ms);
            run.partitions = other.partitions;
            for state in &mut run.partitions {
                state.start = state.end;
            }
        }
        Ok(run)
    }
}

async fn rewind_to(
    place: &DatasetLocation,
    number: RunNumber,
    target: RunNumber,
) -> Result<Manifest, Error> {
    let before = read_manifest(place, RunNumber(number.0 - 1)).await?;
    let mut run = RewindHistory::read(place, before.number, target)
        .await?
        .manifest(&before, false);
    run.planned_at_ms = before.planned_at_ms;
    Ok(run)
}

async fn publish(
    session: &Session,
    place: &DatasetLocation,
    mut run: Manifest,
) -> Result<(), Error> {
    let (job, number) = (session.job(), run.number);
    run.job.clone_from(&job.name);
    let staging = Staging::without_plan(place, lease_timeout(job)).await?;
    let published = publish_as(place, &staging, &CompletedTasks::default(), run).await;
    staging.discard().await;
    published?.map(drop).ok_or_else(|| Error::Fenced {
        what: format!("{} has appeared meanwhile", number.directory()),
    })
}

/// Gives all placeholders the markers that their runs had, and takes their files out of the tables.
async fn finish(session: &Session, place: &DatasetLocation) -> Result<(), Error> {
    let (mut placeholders, mut newest, mut rewinds) = (BTreeSet::new(), None, Vec::new());
    let mut is_pruned = false;
    for number in run_numbers(place).await?.into_iter().rev() {
        let run = read_manifest(place, number).await?;
        // The pruned runs must stay the oldest ones.
        is_pruned = is_pruned || PrunedRun::read(place, &run).await?.is_some();
        if run.placeholder {
            placeholders.insert(number);
            if is_pruned {
                mark_pruned(place, &run).await?;
            }
        }
        rewinds.extend(run.rewind.as_ref().map(|rewind| rewind.to..number));
        newest.get_or_insert(run);
    }
    let Some(newest) = newest.filter(|_| !placeholders.is_empty()) else {
        return Ok(());
    };
    if let Some(mut table) = RegisteredRuns::of_existing(session.hive(), place, &newest).await? {
        for run in &placeholders {
            table.hide(*run).await?;
        }
    }
    for span in rewinds {
        if placeholders.range(span.clone()).next().is_some() {
            rewind_cleanup::finish(place, &read_manifest(place, span.end).await?).await?;
        }
    }
    if let Some(follower) = session
        .iceberg()
        .follower(place, Some(&newest), Access::Write)
        .await?
    {
        follower.catch_up().await?;
        follower.apply(&mut LostFileRemoval(placeholders)).await?;
    }
    Ok(())
}

/// Removes the files in the directories of these runs from a table.
struct LostFileRemoval(BTreeSet<RunNumber>);

impl TableChange for LostFileRemoval {
    async fn decide(
        &mut self,
        follower: &Follower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let is_lost =
            |uri: &str| run_of(&follower.place, uri).is_some_and(|run| self.0.contains(&run));
        let (files, mut change) = (follower.list(state).await?, SnapshotChange::default());
        change
            .removed
            .extend(files.data.into_values().filter(|live| is_lost(&live.uri)));
        if change.removed.is_empty() {
            return Ok(None);
        }
        follower
            .snapshot(state, change, state.position.clone())
            .await
            .map(Some)
    }
}
