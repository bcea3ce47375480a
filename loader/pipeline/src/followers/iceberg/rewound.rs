//! Takes the rows of rewound runs out of a table: whole files if the table still has them, or else rows by their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arrow_schema::SchemaRef;
use futures::TryStreamExt as _;
use loader_dataset::commit::rewind_cleanup::read_run;
use loader_dataset::data_file::{Coordinates, RowScope};
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PartitionState, PublishedFile, Rewound};
use loader_dataset::removals::Removals;
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::snapshot::SnapshotChange;
use roaring::RoaringTreemap;
use uuid::Uuid;

use super::checksums::run_of;
use super::follower::{Follower, TableState};
use super::position::Position;
use super::rewrite::Rewriter;
use super::rows::TableFile;
use crate::error::{Error, refused};

/// The rows that a rewind takes out of a table.
#[derive(Debug)]
pub(crate) struct RewoundRows {
    files: LiveFiles,
    /// The files of the runs that the table still has, by URI.
    whole: BTreeMap<String, Arc<LiveFile>>,
    /// The ranges of the runs whose other files were merged, rewritten or removed.
    moved: BTreeMap<String, Vec<(i32, Range<i64>)>>,
    /// The positions after the rewind, if it takes back a lost run, which may have loaded all offsets from there on.
    restored: Option<BTreeMap<String, BTreeMap<i32, i64>>>,
    /// The least and the greatest event time of those files, in milliseconds.
    times: Vec<(i64, i64)>,
    /// The columns with the offsets of those rows; `None` if some have none.
    coordinates: Option<SchemaRef>,
    target: RunNumber,
}

/// Returns the least and the greatest event time that a file may have.
fn times_of(file: &PublishedFile) -> (i64, i64) {
    let known = file.min_event_time_ms.zip(file.max_event_time_ms);
    known.unwrap_or((i64::MIN, i64::MAX))
}

/// Returns true if a live file may have rows with event times in this range.
fn may_hold(live: &LiveFile, (from, to): (i64, i64)) -> bool {
    live.bounds_ms()
        .is_none_or(|(least, greatest)| from <= greatest && least <= to)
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
    pub(crate) async fn find(
        follower: &Follower,
        state: &TableState,
        manifest: &Manifest,
        rewind: &Rewound,
    ) -> Result<Self, Error> {
        let files = follower.list(state).await?;
        let by_path: BTreeMap<_, _> = files
            .data
            .values()
            .map(|file| (path_of(&file.uri), Arc::clone(file)))
            .collect();
        let mut rows = Self {
            files,
            whole: BTreeMap::new(),
            moved: BTreeMap::new(),
            restored: None,
            times: Vec::new(),
            coordinates: None,
            target: rewind.to,
        };
        let (mut has_coordinates, mut moved_rows) = (true, 0);
        let has_expired = |file: &PublishedFile| {
            let expired_before = state.position.expired_before_ms;
            expired_before.is_some_and(|before| times_of(file).1 < before)
        };
        for run in rewind
            .taken_back
            .iter()
            .filter(|run| run.number <= state.position.run)
        {
            let (run, known) = (read_run(&follower.place, *run).await?, rows.times.len());
            let directory = follower.place.layout.run(run.number);
            for file in run.files.iter().filter(|file| file.kind == FileKind::Data) {
                match by_path.get(&format!("{directory}/{}", file.path)) {
                    Some(live) => drop(rows.whole.insert(live.uri.clone(), Arc::clone(live))),
                    None => {
                        rows.times.push(times_of(file));
                        moved_rows += if has_expired(file) { 0 } else { file.rows };
                    }
                }
            }
            if run.given_up {
                rows.add_lost_run(follower, run.number, manifest);
            }
            if rows.times.len() > known {
                has_coordinates &= run.schema.coordinates;
                rows.coordinates =
                    has_coordinates.then(|| Coordinates::columns(&run, FileKind::Data));
                for range in &run.ranges {
                    rows.moved
                        .entry(range.topic.to_string())
                        .or_default()
                        .push((range.partition, range.start..range.end));
                }
            }
        }
        // After a deletion, the same number of rows need not be the same rows.
        if !has_coordinates && !state.position.has_foreign_deletes {
            let erased = rows.count_erased(follower, state, rewind).await?;
            rows.take_unshared(follower, moved_rows.saturating_sub(erased))
                .await?;
        }
        Ok(rows)
    }

    /// Adds the rows of a run whose files, times and ranges are unknown.
    fn add_lost_run(&mut self, follower: &Follower, run: RunNumber, rewind: &Manifest) {
        let own = self
            .files
            .data
            .iter()
            .filter(|(uri, _)| run_of(&follower.place, uri) == Some(run));
        self.whole
            .extend(own.map(|(_, live)| (live.uri.clone(), Arc::clone(live))));
        self.times.push((i64::MIN, i64::MAX));
        let restored = self.restored.insert(BTreeMap::new());
        for PartitionState { key, end, .. } in &rewind.partitions {
            let least = restored
                .entry(key.topic.to_string())
                .or_default()
                .entry(key.partition)
                .or_insert(*end);
            *least = (*least).min(*end);
        }
    }

    fn overlaps(&self, topic: &str, partition: i32, offsets: &Range<i64>) -> bool {
        let is_after_position = self.restored.as_ref().is_some_and(|restored| {
            let position = restored.get(topic).and_then(|ends| ends.get(&partition));
            position.is_none_or(|position| *position < offsets.end)
        });
        let mut ranges = self.moved.get(topic).into_iter().flatten();
        is_after_position
            || ranges.any(|(number, moved)| {
                *number == partition && moved.start < offsets.end && offsets.start < moved.end
            })
    }

    /// Returns the merged and rewritten files that may have some of the rows.
    fn candidates(&self, follower: &Follower) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.files.data.values().filter(move |live| {
            run_of(&follower.place, &live.uri).is_none()
                && self.times.iter().any(|times| may_hold(live, *times))
        })
    }

    /// Returns the candidates that are missing from the store.
    pub(crate) async fn lost_files(
        &self,
        follower: &Follower,
    ) -> Result<Vec<Arc<LiveFile>>, Error> {
        let mut lost = Vec::new();
        for live in self.candidates(follower) {
            let file = TableFile::of(&follower.io, &self.files, live).await?;
            lost.extend(file.is_missing().await?.then_some(file.live));
        }
        Ok(lost)
    }

    /// Returns the oldest run that stays and may have rows in one of these merged files, and that file's URI.
    pub(crate) async fn oldest_sharing(
        &self,
        follower: &Follower,
        files: &[Arc<LiveFile>],
    ) -> Result<Option<(RunNumber, String)>, Error> {
        if files.is_empty() {
            return Ok(None);
        }
        let live_paths: BTreeSet<_> = self.files.data.keys().map(|uri| path_of(uri)).collect();
        let (mut runs, mut oldest) = (Runs::of(&follower.place).await?, None);
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            let directory = follower.place.layout.run(run.number);
            let mut merged = run.files.iter().filter(|file| {
                file.kind == FileKind::Data
                    && !live_paths.contains(&format!("{directory}/{}", file.path))
            });
            if run.number <= self.target
                && state == RunState::Published
                && let Some(live) =
                    merged.find_map(|file| files.iter().find(|live| may_hold(live, times_of(file))))
            {
                oldest = Some((run.number, live.uri.clone()));
            }
        }
        Ok(oldest)
    }

    /// Counts the rows that were erased from the hours of the moved files, and would not have expired since.
    async fn count_erased(
        &self,
        follower: &Follower,
        state: &TableState,
        rewind: &Rewound,
    ) -> Result<u64, Error> {
        let since_ms = state.position.expired_before_ms.unwrap_or(i64::MIN);
        let is_moved = |scope: RowScope| {
            scope.hour_ms.is_none_or(|hour| hour >= since_ms)
                && self.times.iter().any(|times| scope.may_overlap(*times))
        };
        let mut erased = 0;
        Removals::read_visiting(&follower.place, &mut |rows| {
            if rewind.taken_back.iter().any(|run| run.number == rows.run)
                && rows.in_table.is_some_and(is_moved)
            {
                erased += rows.rows;
            }
        })
        .await?;
        Ok(erased)
    }

    /// Lets the merged files go whole if they have exactly the `moved_rows` and no others, which needs no coordinates.
    async fn take_unshared(&mut self, follower: &Follower, moved_rows: u64) -> Result<(), Error> {
        let merged: Vec<_> = self.candidates(follower).cloned().collect();
        if merged.iter().map(|live| live.rows).sum::<u64>() == moved_rows
            && self.oldest_sharing(follower, &merged).await?.is_none()
        {
            self.whole
                .extend(merged.into_iter().map(|live| (live.uri.clone(), live)));
            (self.moved, self.restored) = (BTreeMap::new(), None);
        }
        Ok(())
    }

    /// Returns the reason that the rows in other files cannot be found, if there is one.
    pub(crate) async fn obstacle(&self, follower: &Follower) -> Result<Option<String>, Error> {
        if self.moved.is_empty() && self.restored.is_none() {
            return Ok(None);
        }
        if self.coordinates.is_none() {
            return Ok(Some("they have no coordinate columns".to_owned()));
        }
        let shares_offsets = |run: &Manifest| {
            run.ranges.iter().any(|range| {
                self.overlaps(
                    range.topic.as_str(),
                    range.partition,
                    &(range.start..range.end),
                )
            })
        };
        let mut runs = Runs::of(&follower.place).await?;
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            if run.number <= self.target && state == RunState::Published && shares_offsets(&run) {
                return Ok(Some(format!(
                    "{} has rows with the same offsets, from another cluster or log",
                    run.number.directory()
                )));
            }
        }
        Ok(None)
    }

    /// Writes the files that the removal needs. With `accepts`, rows that cannot be found stay, and a lost file goes even
    /// if it may have had rows of the runs that stay, which `position` then records.
    pub(super) async fn removal(
        self,
        follower: &Follower,
        state: &TableState,
        accepts: bool,
        position: &mut Position,
    ) -> Result<SnapshotChange, Error> {
        let mut change = SnapshotChange::default();
        change.removed = self.whole.values().cloned().collect();
        let columns = match (self.obstacle(follower).await?, &self.coordinates) {
            (None, Some(columns)) => columns,
            (Some(obstacle), _) if !accepts => {
                return Err(refused(
                    format!(
                        "the table {} has merged rows of rewound runs, and they cannot be told from others: {obstacle}",
                        follower.name()
                    ),
                    "delete those rows from the table, then run `logferry load JOB --accept-table` once",
                ));
            }
            _ => return Ok(change),
        };
        let lost = self.lost_files(follower).await?;
        match self.oldest_sharing(follower, &lost).await? {
            Some((run, uri)) if !accepts => return Err(shared_loss(run, &uri)),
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
        for live in self.candidates(follower) {
            if lost.iter().any(|file| file.uri == live.uri) {
                tracing::warn!(uri = live.uri, "removing a lost file from the table");
                change.removed.push(Arc::clone(live));
                continue;
            }
            let file = TableFile::of(&follower.io, &self.files, live).await?;
            let positions = self.positions(&file, columns).await;
            if !positions.as_ref().is_ok_and(RoaringTreemap::is_empty) {
                rewriter.require_intact(&file).await?;
            }
            let positions = positions?;
            if !positions.is_empty() {
                rewriter
                    .copy_without(&self.files, &file, positions)
                    .await?
                    .add_to(&self.files, &mut change);
            }
        }
        Ok(change)
    }

    async fn positions(
        &self,
        file: &TableFile,
        columns: &SchemaRef,
    ) -> Result<RoaringTreemap, Error> {
        let (mut batches, mut positions, mut start) = (
            file.all_rows(columns.fields()).await?,
            RoaringTreemap::new(),
            0,
        );
        while let Some(rows) = batches.try_next().await? {
            let coordinates =
                Coordinates::of(&rows, columns).map_err(|error| file.stored.invalid(error))?;
            let is_rewound = |(topic, partition, offset): (&str, i32, i64)| {
                self.overlaps(topic, partition, &(offset..offset.saturating_add(1)))
            };
            positions.extend(
                (0..rows.num_rows())
                    .filter(|row| coordinates.get(*row).is_some_and(is_rewound))
                    .map(|row| start + row as u64),
            );
            start += rows.num_rows() as u64;
        }
        Ok(positions)
    }
}
