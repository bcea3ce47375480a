//! Publishes the runs that take the numbers of lost ones.

use std::collections::BTreeMap;

use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::rewind_cleanup::RewoundRun;
use loader_dataset::commit::run_log::publish_as;
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::{REWOUND, RunNumber};
use loader_dataset::manifest::{Manifest, RunRef};
use loader_dataset::{DatasetLocation, envelope, failpoint};
use uuid::Uuid;

use super::MissingRuns;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::maintenance::rewind::history::RewindHistory;
use crate::now_ms;
use crate::run::load::lease_timeout;

/// The facts that the remaining runs record about other runs.
#[derive(Debug, Default)]
pub(super) struct RunReferences {
    pub(super) uuids: BTreeMap<RunNumber, Uuid>,
    /// The target of each rewind that a marker names.
    targets: BTreeMap<RunNumber, RunNumber>,
    oldest: Option<RunNumber>,
    /// The newest run that is neither rewound nor a placeholder.
    pub(super) newest_kept: Option<Manifest>,
}

impl RunReferences {
    pub(super) async fn read(
        place: &DatasetLocation,
        existing: &[RunNumber],
    ) -> Result<Self, Error> {
        let mut found = Self {
            oldest: existing.first().copied(),
            ..Self::default()
        };
        for number in existing {
            let run = read_manifest(place, *number).await?;
            let marker = place.layout.run(*number).join(REWOUND);
            let marker: Option<RewoundRun> = envelope::read(&*place.store, &marker).await?;
            let rewound_by = marker.map(|marker| marker.by);
            let taken_back = run
                .rewind
                .iter()
                .flat_map(|rewind| rewind.taken_back.iter().copied());
            let named = taken_back.chain(run.previous).chain(rewound_by);
            found.uuids.extend(named.map(|run| (run.number, run.uuid)));
            if let Some(by) = rewound_by {
                let previous = RunNumber(number.0.saturating_sub(1));
                let before = run.rewind.map_or(previous, |rewind| rewind.to);
                found.targets.entry(by.number).or_insert(before);
            } else if !run.kind().is_lost() {
                found.newest_kept = Some(run);
            }
        }
        Ok(found)
    }
}

/// Publishes the placeholders, oldest first, and then the rewind of the newest ones.
pub(super) async fn publish_all(
    dataset: &OpenDataset,
    missing: &MissingRuns,
    references: &RunReferences,
) -> Result<(), Error> {
    let place = &dataset.place;
    let last = missing
        .runs
        .last()
        .filter(|_| missing.continues_from.is_some());
    let rewind = last.map(|run| run.next());
    if let Some(number) = rewind {
        // Loads fail until the rewind exists.
        place
            .store
            .replace(&place.layout.last(), format!("{}\n", number.0).into())
            .await?;
    }
    for number in &missing.runs {
        let mut run = match references.targets.get(number) {
            Some(target) => rewind_to(dataset, *number, *target).await?,
            None => without_data(place, *number, references.oldest).await?,
        };
        run.uuid = references
            .uuids
            .get(number)
            .copied()
            .unwrap_or_else(Uuid::new_v4);
        run.given_up = true;
        publish(dataset, run).await?;
        failpoint!("prune.placeholder");
    }
    if let Some(number) = rewind {
        // A rewind to a placeholder goes back to the newest run that counts.
        let mut run = rewind_to(dataset, number, RunNumber(number.0 - 1)).await?;
        (run.uuid, run.planned_at_ms) = (Uuid::new_v4(), now_ms());
        publish(dataset, run).await?;
    }
    Ok(())
}

async fn publish(dataset: &OpenDataset, mut run: Manifest) -> Result<(), Error> {
    let (place, job, number) = (&dataset.place, dataset.session.job(), run.number);
    run.job.clone_from(&job.name);
    let staging = Staging::without_plan(place, lease_timeout(job)).await?;
    let published = publish_as(place, &staging, &CompletedTasks::default(), run).await;
    staging.discard().await;
    published?.map(drop).ok_or_else(|| Error::Fenced {
        what: format!("{} has appeared meanwhile", number.directory()),
    })
}

/// Returns a run with the time and the positions of the run before it. The first run has no positions.
async fn without_data(
    place: &DatasetLocation,
    number: RunNumber,
    oldest: Option<RunNumber>,
) -> Result<Manifest, Error> {
    let before = (number > RunNumber(1)).then(|| RunNumber(number.0 - 1));
    let other = read_manifest(place, before.or(oldest).unwrap_or(number)).await?;
    let uuid = Uuid::nil();
    let mut run = match before {
        Some(_) => other.successor(uuid),
        None => other.without_data(RunRef { number, uuid }),
    };
    run.planned_at_ms = other.planned_at_ms;
    Ok(run)
}

async fn rewind_to(
    dataset: &OpenDataset,
    number: RunNumber,
    target: RunNumber,
) -> Result<Manifest, Error> {
    let place = &dataset.place;
    let before = read_manifest(place, RunNumber(number.0 - 1)).await?;
    let mut run = RewindHistory::read(place, before.number, target)
        .await?
        .manifest(&before, dataset.session.job(), false);
    run.planned_at_ms = before.planned_at_ms;
    Ok(run)
}
