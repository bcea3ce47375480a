//! Takes the rows of rewound runs out of a table: whole files if the table still has them, or else rows by their runs, or by
//! their offsets if another writer has rewritten them.

mod offsets;

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, Fields, SchemaRef};
use futures::TryStreamExt as _;
use loader_dataset::commit::rewind_cleanup::read_run;
use loader_dataset::data_file::Coordinates;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PublishedFile, Rewound};
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::snapshot::SnapshotChange;
use roaring::RoaringTreemap;
use uuid::Uuid;

use self::offsets::RewoundOffsets;
use super::follower::{Access, Follower, TableState};
use super::position::Position;
use super::rewrite::Rewriter;
use super::rows::TableFile;
use super::run_column;
use crate::error::{Error, refused};

/// The rows that a rewind takes out of a table.
#[derive(Debug)]
pub(crate) struct RewoundRows {
    files: LiveFiles,
    /// The files of the runs that the table still has.
    whole: Vec<Arc<LiveFile>>,
    /// The least and the greatest event time of each of their files whose rows may be elsewhere, in milliseconds.
    times: Vec<(i64, i64)>,
    /// The rows of their files that the table no longer has.
    moved_rows: u64,
    /// The offsets of the runs whose rows another writer may have rewritten.
    offsets: RewoundOffsets,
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

/// Returns the data files of a run that are not among `live_paths`: they were merged, rewritten or removed.
fn moved_files<'a>(
    follower: &Follower,
    run: &'a Manifest,
    live_paths: &'a BTreeSet<String>,
) -> impl Iterator<Item = &'a PublishedFile> + use<'a> {
    let directory = follower.place.layout.run(run.number);
    run.files.iter().filter(move |file| {
        file.kind == FileKind::Data && !live_paths.contains(&format!("{directory}/{}", file.path))
    })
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
    /// Finds the files and the offsets of the runs that a rewind takes back. A run whose uuid is nil is lost, and has
    /// no placeholder yet.
    pub(crate) async fn find(
        follower: &Follower,
        state: &TableState,
        manifest: &Manifest,
        rewind: &Rewound,
    ) -> Result<Self, Error> {
        let (files, position) = (follower.list(state).await?, &state.position);
        // A writer that updates a row without rewriting its file deletes it there, and adds it to a file of its own.
        let unchanged =
            (files.data.values()).filter(|live| files.deletes_for(live).next().is_none());
        let unchanged_paths: BTreeSet<_> = unchanged.map(|live| path_of(&live.uri)).collect();
        let live_paths: BTreeSet<_> = files.data.keys().map(|uri| path_of(uri)).collect();
        let (mut times, mut moved_rows, mut offsets) = (Vec::new(), 0, RewoundOffsets::default());
        for run in rewind
            .taken_back
            .iter()
            .filter(|run| run.number <= position.run)
        {
            let stored = match run.uuid.is_nil() {
                true => None,
                false => Some(read_run(&follower.place, *run).await?),
            };
            let may_lack_run_column = run.number <= position.rewritten_through;
            let Some(stored) = stored.filter(|stored| !stored.given_up) else {
                times.push((i64::MIN, i64::MAX));
                if may_lack_run_column {
                    offsets
                        .add_lost_run(manifest, position.offsets_repeated_in >= Some(run.number));
                }
                continue;
            };
            let known = times.len();
            times.extend(moved_files(follower, &stored, &unchanged_paths).map(times_of));
            let moved = moved_files(follower, &stored, &live_paths);
            moved_rows += moved.map(|file| file.rows).sum::<u64>();
            if may_lack_run_column && times.len() > known {
                offsets.add_run(&stored);
            }
        }
        let is_rewound = |live: &&Arc<LiveFile>| follower.run_of(&live.uri) > Some(rewind.to);
        Ok(Self {
            whole: files.data.values().filter(is_rewound).cloned().collect(),
            files,
            times,
            moved_rows,
            offsets,
            target: rewind.to,
        })
    }

    /// Returns the merged and rewritten files that may have some of the rows.
    fn candidates(&self, follower: &Follower) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.files.data.values().filter(move |live| {
            follower.run_of(&live.uri).is_none()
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
            let file = TableFile::of(follower, &self.files, live).await?;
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
        let (mut runs, mut oldest) = (Runs::remaining(&follower.place).await?, None);
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            let mut merged = moved_files(follower, &run, &live_paths);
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

    /// Returns the reason that some of the rows cannot be found, if there is one. It skips the `lost` files.
    pub(crate) async fn obstacle(
        &self,
        follower: &Follower,
        lost: &[Arc<LiveFile>],
    ) -> Result<Option<String>, Error> {
        let Some(cause) = self.offsets.ambiguity(&follower.place, self.target).await? else {
            return Ok(None);
        };
        let columns = run_column::append_to(&Fields::empty());
        for live in self.candidates(follower) {
            if lost.iter().any(|file| file.uri == live.uri) {
                continue;
            }
            let file = TableFile::of(follower, &self.files, live).await?;
            let mut batches = file.rows(&columns).await?;
            while let Some(rows) = batches.try_next().await? {
                if run_column::runs_of(&rows).contains(&None) {
                    return Ok(Some(format!(
                        "{} has rows without their runs, as another writer leaves them, and {cause}",
                        live.uri
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Writes the files that the removal needs. If the follower's access allows it, rows that cannot be found stay, and a
    /// lost file goes even if it may have had rows of the runs that stay, which `position` then records.
    pub(super) async fn removal(
        mut self,
        follower: &Follower,
        state: &TableState,
        position: &mut Position,
    ) -> Result<SnapshotChange, Error> {
        let mut change = SnapshotChange::default();
        change.removed.clone_from(&self.whole);
        let lost = self.lost_files(follower).await?;
        if let Some(obstacle) = self.obstacle(follower, &lost).await? {
            if !matches!(follower.access, Access::AcceptUntraceable | Access::Accept) {
                return Err(refused(
                    format!(
                        "the table {} may have rows of rewound runs that cannot be told from others: {obstacle}",
                        follower.name()
                    ),
                    "roll the table back to logferry's last snapshot; or delete those rows, then run `logferry load JOB --accept-table` once",
                ));
            }
            tracing::warn!(
                "loading the rewound runs again doubles their rows that you have not deleted: {obstacle}"
            );
            self.offsets = RewoundOffsets::default();
        }
        match self.oldest_sharing(follower, &lost).await? {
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
            if lost.iter().any(|file| file.uri == live.uri) {
                tracing::warn!(uri = live.uri, "removing a lost file from the table");
                change.removed.push(Arc::clone(live));
                continue;
            }
            let file = TableFile::of(follower, &self.files, live).await?;
            let positions = self.positions(&file).await;
            if !positions.as_ref().is_ok_and(RoaringTreemap::is_empty) {
                rewriter.require_intact(&file).await?;
            }
            let positions = positions?;
            unfound = unfound.saturating_sub(positions.len());
            if !positions.is_empty() {
                rewriter
                    .copy_without(&self.files, &file, positions)
                    .await?
                    .add_to(&self.files, &mut change);
            }
        }
        if unfound > 0 && lost.is_empty() && self.offsets.columns().is_some() {
            tracing::warn!(
                "{unfound} of the rewound rows were not found in the table; that is harmless if they were deleted, erased, expired or lost in a rollback, but if another writer has changed their `_event_time` or their coordinates, delete them before the next load"
            );
        }
        Ok(change)
    }

    async fn positions(&self, file: &TableFile) -> Result<RoaringTreemap, Error> {
        let coordinates = self.offsets.columns();
        let columns = run_column::append_to(
            &coordinates
                .map(|all| all.fields().clone())
                .unwrap_or_default(),
        );
        let mut batches = file.rows_without(&columns, RoaringTreemap::new()).await?;
        let (mut positions, mut start) = (RoaringTreemap::new(), 0);
        while let Some(rows) = batches.try_next().await? {
            let found = self
                .rows_in(&rows, coordinates)
                .map_err(|error| file.stored.invalid(error))?;
            positions.extend(found.into_iter().map(|row| start + row as u64));
            start += rows.num_rows() as u64;
        }
        Ok(positions)
    }

    fn rows_in(
        &self,
        rows: &RecordBatch,
        columns: Option<&SchemaRef>,
    ) -> Result<Vec<usize>, ArrowError> {
        let coordinates = columns
            .map(|columns| Coordinates::of(rows, columns))
            .transpose()?;
        let is_rewound = |(row, run): &(usize, Option<RunNumber>)| match run {
            Some(run) => *run > self.target,
            None => (coordinates.as_ref())
                .and_then(|all| all.get(*row))
                .is_some_and(|(topic, partition, offset)| {
                    self.offsets.contains(topic, partition, offset)
                }),
        };
        let runs = run_column::runs_of(rows).into_iter().enumerate();
        Ok(runs.filter(is_rewound).map(|(row, _)| row).collect())
    }
}
