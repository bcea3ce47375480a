//! Sweeps the runs that a table has passed. No commit adds their files again, so they need no fence.
//!
//! A sweep stores how many files it has left in each run. The next one opens only the new runs, and those in which the
//! snapshots now reach another number.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use loader_dataset::commit::latest::{RunListing, latest_manifest, read_manifest};
use loader_dataset::commit::markers::{CoveredRuns, read_cache, write_cache};
use loader_dataset::commit::packer::free_names;
use loader_dataset::envelope::Document;
use loader_dataset::layout::{REJECTED, RunNumber, TABLE};
use loader_dataset::manifest::{RunRef, TablePin};
use loader_dataset::removals::{PrunedDays, Removals};
use loader_dataset::{DatasetLocation, failpoint};
use loader_iceberg::io::path_of;
use loader_store::ops::{delete_files, list_if_any};
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::maintenance::stray_rejects;
use crate::now_ms;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SweptRuns {
    covered: CoveredRuns,
    /// The number of reachable files in each run that has any. In a bucket: the number of files of rejected records.
    files: BTreeMap<u64, u64>,
    /// The runs that have rejected records.
    with_rejected: BTreeSet<RunNumber>,
}

impl Document for SweptRuns {
    const FORMAT: &'static str = "logferry-swept";
    const VERSION: u32 = 1;
}

/// Returns the number of files that it has deleted. `reachable` has URIs by their paths, and is newer than `state`.
pub(super) async fn sweep(
    follower: &TableFollower,
    state: &TableState,
    reachable: &HashMap<String, String>,
    expired_before_ms: Option<i64>,
) -> Result<usize, Error> {
    let (place, number) = (&follower.place, state.position.run);
    let Some(uuid) = state.position.run_uuid else {
        return Ok(0);
    };
    let last = read_cache(place, &place.layout.swept(), |last: &SweptRuns| {
        last.covered
    })
    .await;
    let mut counts = BTreeMap::new();
    let mut with_rejected = last
        .as_ref()
        .map(|last| last.with_rejected.clone())
        .unwrap_or_default();
    for run in reachable.values().filter_map(|uri| follower.run_of(uri)) {
        *counts.entry(run.0).or_default() += 1;
    }
    if let Some(packing) = follower.packing {
        let has_files =
            |run: RunNumber| counts.contains_key(&run.0) || with_rejected.contains(&run);
        Box::pin(free_names(place, packing, &has_files)).await?;
    }
    let mut deleted = 0;
    if place.is_in_bucket() {
        counts = stray_rejects::delete(
            place,
            &last
                .as_ref()
                .map(|last| last.files.clone())
                .unwrap_or_default(),
        )
        .await?;
        with_rejected = counts.keys().copied().map(RunNumber).collect();
    }
    let mut directories = Vec::new();
    if !place.is_in_bucket() {
        directories = RunListing::of_names(place).await?.numbers;
        directories.retain(|run| *run <= number);
    }
    for run in directories {
        let files = counts.get(&run.0);
        if last
            .as_ref()
            .is_some_and(|last| run <= last.covered.last.number && last.files.get(&run.0) == files)
        {
            continue;
        }
        let entries = list_if_any(&*place.store, &place.layout.run(run)).await?;
        let has = |name| entries.iter().any(|entry| entry.name() == name);
        with_rejected.extend(has(REJECTED).then_some(run));
        if has(TABLE) {
            deleted += delete_unreachable(follower, run, reachable, files.is_some()).await?;
        }
    }
    if let Some(before_ms) = expired_before_ms {
        expire_rejected(place, &mut with_rejected, before_ms).await?;
    }
    let swept = SweptRuns {
        covered: CoveredRuns::list(place, RunRef { number, uuid }, follower.packing).await?,
        files: counts,
        with_rejected,
    };
    write_cache(place, &place.layout.swept(), &swept).await;
    Ok(deleted)
}

/// Deletes the unreachable files that any load has written into the table's location for a run up to `through`.
pub(super) async fn sweep_location(
    follower: &TableFollower,
    through: RunNumber,
    reachable: &HashMap<String, String>,
) -> Result<usize, Error> {
    let (place, Some(directory)) = (
        &follower.place,
        follower.pinned.as_ref().and_then(TablePin::data_path),
    ) else {
        return Ok(0);
    };
    let (runs, mut unreachable, mut emptied) = (
        stray_rejects::files_by_run(place, &directory).await?,
        Vec::new(),
        Vec::new(),
    );
    for (run, files) in runs.range(..=through) {
        let before = unreachable.len();
        unreachable.extend(
            files
                .iter()
                .filter(|file| !reachable.contains_key(file.as_str()))
                .cloned(),
        );
        emptied.extend(
            (unreachable.len() - before == files.len() && !place.is_in_bucket())
                .then(|| directory.join(&run.directory())),
        );
    }
    delete_files(&*place.store, &unreachable).await?;
    failpoint!("sweep.deleted");
    delete_files(&*place.store, &emptied).await?;
    Ok(unreachable.len())
}

/// Also deletes the run's directory of data files, unless a snapshot reaches anything in it.
async fn delete_unreachable(
    follower: &TableFollower,
    number: RunNumber,
    reachable: &HashMap<String, String>,
    mut is_in_use: bool,
) -> Result<usize, Error> {
    let (place, mut deleted) = (&follower.place, 0);
    let (run, directory) = (
        read_manifest(place, number).await?,
        place.layout.run(number),
    );
    for path in run
        .data_files()
        .filter_map(|file| directory.try_join(&file.path).ok())
    {
        let uri = place.store.uri(&path);
        if reachable.contains_key(&path_of(&uri)) {
            is_in_use = true;
        } else {
            deleted += usize::from(follower.io.delete(&uri).await?);
            failpoint!("sweep.deleted");
        }
    }
    if !is_in_use {
        follower
            .io
            .delete(&place.store.uri(&directory.join(TABLE)))
            .await?;
    }
    Ok(deleted)
}

/// Deletes the rejected records of the runs that were planned before the rows' boundary, and forgets those runs.
async fn expire_rejected(
    place: &DatasetLocation,
    runs: &mut BTreeSet<RunNumber>,
    before_ms: i64,
) -> Result<(), Error> {
    let (mut old, newest) = (Vec::new(), latest_manifest(place).await?);
    while let Some(&number) = runs.first() {
        if place.is_in_bucket()
            || place
                .store
                .stat(&place.layout.run(number).join(REJECTED))
                .await?
                .is_some()
        {
            let run = read_manifest(place, number).await?;
            if run.planned_at_ms >= before_ms {
                break;
            }
            newest
                .iter()
                .for_each(|newest| newest.warn_of_deleting(&run));
            old.push(number);
        }
        runs.remove(&number);
    }
    let Some(last) = old.last() else {
        return Ok(());
    };
    PrunedDays::new(*last, before_ms)
        .record(place, now_ms())
        .await?;
    let removals = Removals::read(place).await?;
    for number in old {
        removals.delete_pruned(place, number).await?;
    }
    Ok(())
}
