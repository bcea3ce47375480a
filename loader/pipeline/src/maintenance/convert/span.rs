//! Consecutive runs of the old dataset that become one run.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Peekable;

use loader_dataset::DatasetLocation;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{
    BUILD, FileFormat, FileKind, LoadedRange, Manifest, RunKind, rows_in,
};
use uuid::Uuid;

use crate::dataset::Snapshot;
use crate::encode::parquet::Compatibility;
use crate::error::{Error, refused};
use crate::untaken::Untaken;

/// The sizes at which a span ends.
const MAX_BYTES: u64 = 1 << 30;
const MAX_DIRECTORIES: usize = 1_000;
const MAX_RUNS: usize = 1_000;

const DAY_MS: i64 = 86_400_000;

/// Runs with the same cluster and columns, each of which continues the one before it without a gap.
#[derive(Debug)]
pub(super) struct Span {
    /// Oldest first, with their files as they are now.
    pub(super) runs: Vec<Manifest>,
    last: Manifest,
}

impl Span {
    /// Takes the next span from the runs that are left. With `ends_daily` it holds one day's runs at most, because a plain
    /// dataset is pruned by the age of its runs.
    pub(super) async fn read(
        old: &Snapshot<'_>,
        left: &mut Peekable<std::vec::IntoIter<(RunNumber, RunState)>>,
        ends_daily: bool,
    ) -> Result<Option<Self>, Error> {
        let (mut runs, mut directories, mut bytes) = (Vec::<Manifest>::new(), BTreeSet::new(), 0);
        while let Some(&(number, state)) = left.peek().filter(|_| {
            bytes < MAX_BYTES && directories.len() < MAX_DIRECTORIES && runs.len() < MAX_RUNS
        }) {
            let live = old.run(number, state).await?;
            let (files, mut run) = (old.stored_files(&live).await?, live.manifest);
            run.follow_rewrites(old.rewrites(), rows_in(&files, FileKind::Data) > 0);
            if ends_daily {
                run.planned_at_ms = time_of_age(old.place(), &run).await?;
            }
            let day = |run: &Manifest| run.planned_at_ms.div_euclid(DAY_MS);
            let ends = |last| !continues(&run, last) || (ends_daily && day(&run) != day(last));
            if runs.last().is_some_and(ends) {
                break;
            }
            run.files = files;
            for file in &run.files {
                let last = old.removals.versions(number, &file.path).last();
                if last.is_some_and(|last| last.checksum != file.checksum) {
                    return Err(refused(
                        format!(
                            "an erasure has not finished with {} of the old dataset",
                            number.directory()
                        ),
                        "run `logferry erase` on the old dataset again",
                    ));
                }
                bytes += file.bytes;
                directories.insert(
                    file.path
                        .rsplit_once('/')
                        .map(|(directory, _)| directory.to_owned()),
                );
            }
            runs.push(run);
            left.next();
        }
        Ok(runs.last().cloned().map(|last| Self { runs, last }))
    }

    pub(super) const fn last(&self) -> &Manifest {
        &self.last
    }

    /// Returns the manifest of one run after `previous` that has loaded all of the span. It lists no files yet.
    pub(super) fn manifest(&self, previous: Option<&Manifest>, uuid: Uuid) -> Manifest {
        let mut manifest = self.last.clone();
        (manifest.number, manifest.uuid) =
            (previous.map_or(RunNumber(1), |run| run.number.next()), uuid);
        (manifest.previous, manifest.rewind, manifest.build) =
            (previous.map(Manifest::run_ref), None, BUILD.to_owned());
        (manifest.file_format, manifest.compatibility) =
            (FileFormat::Parquet, Compatibility::Standard);
        manifest.rewrites.clear();
        manifest.rewritten = false;
        manifest.packing = previous.and_then(|run| run.packing);
        let own = manifest.run_ref();
        for file in manifest.retry.iter_mut().flatten() {
            file.origin.run = own;
        }
        if let Some(alert) = &mut manifest.alert {
            let first = previous
                .and_then(|run| run.alert)
                .map_or(manifest.number, |open| open.first_run);
            (alert.first_run, alert.last_run) = (first, manifest.number);
        }
        if let Some(drift) = &mut manifest.drift {
            drift.renumber(
                manifest
                    .alert
                    .map_or(manifest.number, |alert| alert.first_run),
                manifest.number,
            );
        }
        manifest.accepted_gaps = self
            .runs
            .iter()
            .flat_map(|run| run.accepted_gaps.clone())
            .collect();
        manifest.complete_hours = self
            .runs
            .iter()
            .flat_map(|run| run.complete_hours.clone())
            .collect();
        manifest.unknown_fields = self.runs.iter().map(|run| run.unknown_fields).sum();
        manifest.untaken = Untaken::of_run(
            self.runs
                .iter()
                .map(|run| (&run.untaken, run.counts().rows)),
        );
        let mut starts = BTreeMap::new();
        for state in self.runs.iter().flat_map(|run| &run.partitions) {
            let (_, epochs) = starts
                .entry(&state.key)
                .or_insert_with(|| (state.start, Vec::new()));
            epochs.extend(&state.epoch_starts);
        }
        for state in &mut manifest.partitions {
            (state.start, state.epoch_starts) = starts.remove(&state.key).unwrap_or_default();
        }
        let mut ranges: BTreeMap<_, LoadedRange> = BTreeMap::new();
        for range in self.runs.iter().flat_map(|run| &run.ranges) {
            let whole = ranges
                .entry((&range.topic, range.partition))
                .or_insert_with(|| {
                    LoadedRange::new(range.topic.clone(), range.partition, range.start..range.end)
                });
            (whole.end, whole.leader_epoch) = (range.end, range.leader_epoch);
            whole.counts.add(&range.counts);
        }
        manifest.ranges = ranges.into_values().collect();
        manifest
    }
}

/// Returns the earlier of a run's plan time and its manifest's time, so that the copy is not younger than the run.
async fn time_of_age(place: &DatasetLocation, run: &Manifest) -> Result<i64, Error> {
    let stored = place.store.stat(&place.layout.manifest(run.number)).await?;
    Ok(stored.map_or(run.planned_at_ms, |file| {
        file.modified_ms.min(run.planned_at_ms)
    }))
}

fn continues(run: &Manifest, before: &Manifest) -> bool {
    let states: BTreeMap<_, _> = run
        .partitions
        .iter()
        .map(|state| (&state.key, (state.topic_id, state.start)))
        .collect();
    run.cluster_id == before.cluster_id
        && run.accepted_gaps.is_empty()
        && [run, before]
            .iter()
            .all(|run| run.kind().is_load() || run.kind() == RunKind::Rewind)
        && run.schema == before.schema
        && run.table.as_ref().map(|pin| &pin.field_ids)
            == before.table.as_ref().map(|pin| &pin.field_ids)
        && before
            .partitions
            .iter()
            .all(|old| states.get(&old.key) == Some(&(old.topic_id, old.end)))
}
