//! Takes the rows of rewound runs out of a table: whole files if the table still has them, or else rows by their runs, or by
//! their offsets if another writer has rewritten them.

mod obstacle;
mod offsets;
mod runs;

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::ArrowError;
use futures::TryStreamExt as _;
use loader_dataset::commit::rewind_cleanup::read_run;
use loader_dataset::data_file::Coordinates;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, PublishedFile, Rewound};
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::snapshot::SnapshotChange;
use roaring::RoaringTreemap;
use uuid::Uuid;

use self::obstacle::Obstacle;
use self::offsets::RewoundOffsets;
use self::runs::RewoundRuns;
use super::follower::{TableFollower, TableState};
use super::position::Position;
use super::rewrite::Rewriter;
use super::rows::TableFile;
use super::run_column;
use crate::error::{Error, refused};
use crate::followers::Access;

/// The least and the greatest event time of some rows, in milliseconds.
type TimeRange = (i64, i64);

/// The rows that a rewind takes out of a table.
#[derive(Debug, Default)]
pub(crate) struct RewoundRows {
    files: LiveFiles,
    /// The paths of the table's files, each with true if delete files may hide some of its rows.
    paths: BTreeMap<String, bool>,
    runs: RewoundRuns,
    /// The event times of each of their files whose rows may be elsewhere.
    times: Vec<TimeRange>,
    all_times: Option<TimeRange>,
    /// The oldest run whose event times another writer may have changed.
    oldest_updated: Option<RunNumber>,
    /// The sequence number after which any file may have rows of that run.
    updated_after: Option<i64>,
    /// The rows that have left their files: the table no longer has the file, or a delete file hides the row.
    moved_rows: u64,
    /// The offsets of the runs whose rows another writer may have rewritten.
    offsets: RewoundOffsets,
    /// The target of the earliest rewind, if the rows have left the table before and a rollback may have brought them back.
    undone_target: Option<RunNumber>,
    /// The files that may have some of them, and are missing from the store.
    lost: Vec<Arc<LiveFile>>,
    obstacle: Option<Obstacle>,
}

/// The positions of the rows in a file that concern a rewind.
#[derive(Debug, Default)]
struct FoundRows {
    rewound: RoaringTreemap,
    /// The rows that have neither a run nor coordinates.
    without_origin: RoaringTreemap,
}

fn union(one: TimeRange, other: TimeRange) -> TimeRange {
    (one.0.min(other.0), one.1.max(other.1))
}

/// Returns the least and the greatest event time that a file may have.
fn times_of(file: &PublishedFile) -> TimeRange {
    let known = file.min_event_time_ms.zip(file.max_event_time_ms);
    known.unwrap_or((i64::MIN, i64::MAX))
}

/// Returns true if a live file may have rows with event times in this range.
fn may_hold(live: &LiveFile, (from, to): TimeRange) -> bool {
    live.bounds_ms()
        .is_none_or(|(least, greatest)| from <= greatest && least <= to)
}

/// Returns the data files of a run, each with its path in the store.
fn data_files<'a>(
    follower: &TableFollower,
    run: &'a Manifest,
) -> impl Iterator<Item = (&'a PublishedFile, String)> + use<'a> {
    let places = follower.place.run_files(run.number, run.table.as_ref());
    let files = run.data_files();
    files.filter_map(move |file| Some((file, places.locate(&file.path).ok()?.into())))
}

fn shared_loss(run: RunNumber, uri: &str) -> Error {
    refused(
        format!(
            "the table's file {uri} is missing, and may also have had rows of {}, which stays",
            run.directory()
        ),
        format!(
            "restore the file; or run `logferry rewind JOB --to {}` to load those rows again; or give them up with `logferry load JOB --accept-table`",
            run.0.saturating_sub(1)
        ),
    )
}

impl RewoundRows {
    /// Begins with the runs after `target`, of which it knows no file yet.
    async fn new(
        follower: &TableFollower,
        state: &TableState,
        target: RunNumber,
    ) -> Result<Self, Error> {
        let files = follower.list(state).await?;
        let paths = (files.data.values())
            .map(|live| (path_of(&live.uri), files.deletes_for(live).next().is_some()))
            .collect();
        Ok(Self {
            files,
            paths,
            runs: RewoundRuns::after(target),
            ..Self::default()
        })
    }

    /// Finds the files and the offsets of the runs that a rewind takes back. A run whose uuid is nil is lost, and has
    /// no placeholder yet.
    pub(crate) async fn find(
        follower: &TableFollower,
        state: &TableState,
        manifest: &Manifest,
        rewind: &Rewound,
    ) -> Result<Self, Error> {
        let mut rows = Self::new(follower, state, rewind.to).await?;
        for run in &rewind.taken_back {
            if run.number <= state.position.run {
                let stored = match run.uuid.is_nil() {
                    true => None,
                    false => Some(read_run(&follower.place, *run).await?),
                };
                rows.add_run(follower, state, (run.number, stored), manifest);
            }
        }
        rows.inspect_files(follower, state).await
    }

    /// Finds the rows of the rewinds that are in doubt.
    pub(super) async fn find_returned(
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Self, Error> {
        let position = &state.position;
        let target = state.run_of_snapshot().unwrap_or(position.run);
        let mut rows = Self::new(follower, state, target).await?;
        let in_doubt = || position.rewinds.iter().filter(|one| one.is_in_doubt());
        rows.undone_target = in_doubt().map(|rewind| rewind.to).min();
        let Some(last) = follower.last_run(state).await? else {
            return Ok(rows);
        };
        for rewind in in_doubt() {
            let manifest = follower.read_run_if_any(rewind.run).await?;
            for number in (rewind.to.0 + 1..rewind.run.0).map(RunNumber) {
                if rows.runs.insert(number) {
                    let run = (number, follower.read_run_if_any(number).await?);
                    rows.add_run(follower, state, run, manifest.as_ref().unwrap_or(&last));
                }
            }
        }
        rows.inspect_files(follower, state).await
    }

    /// Adds a run that `rewind` takes back, with its manifest unless that is lost.
    fn add_run(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
        (number, stored): (RunNumber, Option<Manifest>),
        rewind: &Manifest,
    ) {
        let (position, known) = (&state.position, self.times.len());
        let stored = stored.filter(|stored| !stored.kind().is_lost());
        if let Some(stored) = &stored {
            for (file, path) in data_files(follower, stored) {
                let times = times_of(file);
                self.all_times = Some(self.all_times.map_or(times, |all| union(all, times)));
                match self.paths.get(&path) {
                    Some(false) => continue,
                    // A writer that updates a row without rewriting its file deletes it there, and adds it to a file of its own.
                    Some(true) => {}
                    None => self.moved_rows += file.rows,
                }
                self.times.push(times);
            }
        } else {
            self.times.push((i64::MIN, i64::MAX));
            self.all_times = self.times.last().copied();
        }
        if number > position.rewritten_through || self.times.len() == known {
            return;
        }
        let may_repeat_offsets = position.offsets_repeated_in >= Some(number);
        match &stored {
            Some(stored) => self.offsets.add_run(stored),
            None => self.offsets.add_lost_run(rewind, may_repeat_offsets),
        }
        if position.has_foreign_deletes && self.offsets.columns().is_some() {
            self.oldest_updated = Some(
                self.oldest_updated
                    .map_or(number, |other| other.min(number)),
            );
        }
    }

    /// Returns the files that the rewound runs have written themselves.
    fn files_of_runs(&self, follower: &TableFollower) -> impl Iterator<Item = &Arc<LiveFile>> {
        (self.files.data.values())
            .filter(|live| (follower.run_of(&live.uri)).is_some_and(|run| self.runs.contains(run)))
    }

    /// Returns the merged and rewritten files that may have some of the rows.
    fn candidates(&self, follower: &TableFollower) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.files.data.values().filter(move |live| {
            follower.run_of(&live.uri).is_none()
                && ((self.updated_after).is_some_and(|after| live.sequence_number > after)
                    || self.times.iter().any(|times| may_hold(live, *times)))
        })
    }

    /// Sets `updated_after`, `lost` and `obstacle`, and completes `moved_rows`. Call it after all runs are added.
    async fn inspect_files(
        mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Self, Error> {
        self.updated_after =
            (self.oldest_updated).map(|run| state.sequence_number_through(RunNumber(run.0 - 1)));
        let mut lost = Vec::new();
        for live in self.candidates(follower) {
            let file = TableFile::of(follower, &self.files, live).await?;
            lost.extend(file.is_missing().await?.then_some(file.live));
        }
        self.lost = lost;
        self.moved_rows += self.count_hidden_rows(follower).await;
        self.obstacle = self.find_obstacle(follower).await?;
        Ok(self)
    }

    /// Counts the rows that delete files hide in the runs' own files. One that cannot be read may hide all.
    async fn count_hidden_rows(&self, follower: &TableFollower) -> u64 {
        let mut hidden = 0;
        for live in self.files_of_runs(follower) {
            hidden += match TableFile::of(follower, &self.files, live).await {
                Ok(file) => file.deleted().await.map_or(live.rows, |rows| rows.len()),
                Err(_) => live.rows,
            };
        }
        hidden
    }

    /// Returns the reason that some of the rows cannot be found, if there is one.
    pub(crate) fn obstacle(&self) -> Option<&str> {
        Some(&self.obstacle.as_ref()?.description)
    }

    fn is_lost(&self, file: &LiveFile) -> bool {
        self.lost.iter().any(|lost| lost.uri == file.uri)
    }

    /// Returns the oldest run that stays and may have rows in a lost file, and that file's URI.
    pub(crate) async fn oldest_sharing_a_lost_file(
        &self,
        follower: &TableFollower,
    ) -> Result<Option<(RunNumber, String)>, Error> {
        let files = &self.lost;
        if files.is_empty() {
            return Ok(None);
        }
        let (mut runs, mut oldest) = (Runs::remaining(&follower.place).await?, None);
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            let mut merged =
                data_files(follower, &run).filter(|(_, path)| !self.paths.contains_key(path));
            if !self.runs.contains(run.number)
                && state == RunState::Published
                && let Some(live) = merged
                    .find_map(|(file, _)| files.iter().find(|live| may_hold(live, times_of(file))))
            {
                oldest = Some((run.number, live.uri.clone()));
            }
        }
        Ok(oldest)
    }

    /// Writes the files that the removal needs. With `accepts`, rows that cannot be found stay. If the follower's access
    /// allows it, a lost file goes even if it may have had rows of the runs that stay, which `position` then records.
    pub(super) async fn removal(
        mut self,
        follower: &TableFollower,
        state: &TableState,
        position: &mut Position,
        accepts: bool,
    ) -> Result<SnapshotChange, Error> {
        let mut change = SnapshotChange::default();
        change.removed.extend(self.files_of_runs(follower).cloned());
        if let Some(obstacle) = &self.obstacle {
            if !accepts {
                return Err(self.untraceable(follower, obstacle));
            }
            tracing::warn!(
                "the rewound rows that you have not deleted stay, and are doubled if a later load stores their offsets; they have {}",
                self.offsets
            );
            if obstacle.are_offsets_ambiguous {
                self.offsets = RewoundOffsets::default();
            }
        }
        match self.oldest_sharing_a_lost_file(follower).await? {
            Some((run, uri)) if follower.access != Access::Accept => {
                return Err(shared_loss(run, &uri));
            }
            Some((run, uri)) => {
                tracing::warn!(
                    "giving up the rows of {} and later runs that were in the missing file {uri}; `logferry verify` counts them",
                    run.directory()
                );
                position.has_foreign_deletes = true;
            }
            None => {}
        }
        // The commit needs the state that was read before these files were written, so a sweep of them makes it fail.
        let mut rewriter = Rewriter::new(follower, state, Uuid::new_v4())?;
        let mut unfound = self.moved_rows;
        for live in self.candidates(follower) {
            if self.is_lost(live) {
                tracing::warn!(uri = live.uri, "removing a lost file from the table");
                change.removed.push(Arc::clone(live));
                continue;
            }
            let file = TableFile::of(follower, &self.files, live).await?;
            let positions = self.search(&file).await.map(|found| found.rewound);
            if !positions.as_ref().is_ok_and(RoaringTreemap::is_empty) {
                rewriter.require_intact(&file).await?;
            }
            let positions = positions?;
            unfound = unfound.saturating_sub(positions.difference_len(&file.deleted().await?));
            if !positions.is_empty() {
                rewriter
                    .copy_without(&self.files, &file, positions)
                    .await?
                    .add_to(&self.files, &mut change);
            }
        }
        if unfound > 0
            && self.undone_target.is_none()
            && self.lost.is_empty()
            && self.offsets.columns().is_some()
        {
            tracing::warn!(
                "{unfound} of the rewound rows were not found in the table; that is harmless if they were deleted, erased, expired or lost in a rollback, but if another writer has changed their coordinates, delete them before the next load"
            );
        }
        Ok(change)
    }

    /// Reads all rows of a file, also those that delete files hide.
    async fn search(&self, file: &TableFile) -> Result<FoundRows, Error> {
        let coordinates = self.offsets.columns();
        let columns = run_column::append_to(
            &coordinates
                .map(|all| all.fields().clone())
                .unwrap_or_default(),
        );
        let mut batches = file.rows_without(&columns, RoaringTreemap::new()).await?;
        let (mut found, mut start) = (FoundRows::default(), 0);
        while let Some(rows) = batches.try_next().await? {
            self.search_rows(&rows, start, &mut found)
                .map_err(|error| file.stored.invalid(error))?;
            start += rows.num_rows() as u64;
        }
        Ok(found)
    }

    fn search_rows(
        &self,
        rows: &RecordBatch,
        start: u64,
        found: &mut FoundRows,
    ) -> Result<(), ArrowError> {
        let coordinates = (self.offsets.columns())
            .map(|columns| Coordinates::of(rows, columns))
            .transpose()?;
        for (row, run) in run_column::runs_of(rows).into_iter().enumerate() {
            let by_offset = || {
                let (topic, partition, offset) = coordinates.as_ref()?.get(row)?;
                Some(self.offsets.contains(topic, partition, offset))
            };
            let positions = match run.map(|run| self.runs.contains(run)).or_else(by_offset) {
                Some(true) => &mut found.rewound,
                Some(false) => continue,
                None => &mut found.without_origin,
            };
            positions.insert(start + row as u64);
        }
        Ok(())
    }
}
