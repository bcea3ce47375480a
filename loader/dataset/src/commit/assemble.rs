//! Assembles a run: moves the files of the winning attempts into `out-N`, writes the manifest outside it and
//! renames it in, then compares the directory with the manifest.
//!
//! No file is ever opened inside `out-N`: an open file follows a rename, so a paused writer could modify a
//! published run. Every step can be repeated after a crash, by this driver or by one that took over.

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::record::RecordFingerprint;
use bytes::Bytes;
use loader_rows::untaken::Untaken;
use loader_store::{EntryKind, StorePath};
use uuid::Uuid;

use super::staging::Staging;
use crate::DatasetLocation;
use crate::error::Error;
use crate::layout::{MANIFEST, RunNumber, SUCCESS};
use crate::manifest::{FileFormat, LoadedRange, Manifest, PartitionState};
use crate::plan::{Plan, PlannedPartition};
use crate::report::{AttemptReport, REPORT};
use crate::store_ops;
use crate::{envelope, failpoint};

/// The tasks selected for publishing.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct CompletedTasks {
    /// The reports of the selected tasks, by task number.
    pub reports: BTreeMap<u32, AttemptReport>,
    /// True if some tasks of the plan are missing.
    pub partial: bool,
}

impl CompletedTasks {
    /// Selects, per partition, the finished tasks that are contiguous with its start. A task with several
    /// partitions must be contiguous for all of them.
    #[must_use]
    pub fn choose(plan: &Plan, mut done: BTreeMap<u32, AttemptReport>) -> Self {
        let mut completed = Self {
            partial: done.len() < plan.tasks.len(),
            ..Self::default()
        };
        let mut ends: BTreeMap<_, i64> = plan
            .partitions
            .iter()
            .map(|p| ((&p.topic, p.partition), p.start))
            .collect();
        // Tasks are numbered in the order of their ranges, so one pass suffices.
        for task in &plan.tasks {
            let contiguous = task
                .ranges
                .iter()
                .all(|range| ends.get(&(&range.topic, range.partition)) == Some(&range.start));
            let Some(report) = done.remove(&task.task) else {
                continue;
            };
            if !contiguous {
                completed.partial = true;
                continue;
            }
            for range in &task.ranges {
                ends.insert((&range.topic, range.partition), range.end);
            }
            completed.reports.insert(task.task, report);
        }
        completed
    }

    /// Returns the last data record that each task read in a partition, in the order of their offsets.
    pub fn records_read(
        &self,
        planned: &PlannedPartition,
    ) -> impl DoubleEndedIterator<Item = RecordFingerprint> {
        let reports = self
            .reports
            .values()
            .filter(|report| report.has_read(&planned.topic));
        reports.filter_map(|report| report.last_records.get(&planned.partition).copied())
    }

    /// Returns the last marker of an aborted transaction that the tasks read in a partition.
    fn last_abort(&self, planned: &PlannedPartition) -> Option<RecordFingerprint> {
        let mut reports = self
            .reports
            .values()
            .filter(|report| report.has_read(&planned.topic))
            .rev();
        reports.find_map(|report| report.last_aborts.get(&planned.partition).copied())
    }

    /// Returns the first data record that the tasks read in each leader epoch of a partition.
    fn epoch_starts(&self, planned: &PlannedPartition) -> BTreeMap<i32, RecordFingerprint> {
        let mut starts = BTreeMap::new();
        for report in self
            .reports
            .values()
            .rev()
            .filter(|report| report.has_read(&planned.topic))
        {
            starts.extend(
                report
                    .epoch_starts
                    .get(&planned.partition)
                    .into_iter()
                    .flatten(),
            );
        }
        starts
    }

    /// Sums the untaken data of the tasks.
    #[must_use]
    pub fn untaken(&self) -> Untaken {
        let rows =
            |report: &AttemptReport| report.ranges.iter().map(|range| range.counts.rows).sum();
        Untaken::of_run(
            self.reports
                .values()
                .map(|report| (&report.untaken, rows(report))),
        )
    }
}

/// Builds the manifest of the selected tasks on top of `base`.
#[must_use]
pub fn compose(
    plan: &Plan,
    completed: &CompletedTasks,
    run: Uuid,
    base: Option<&Manifest>,
) -> Manifest {
    let ranges = merge_ranges(completed);
    let mut files: Vec<_> = completed
        .reports
        .values()
        .flat_map(|report| report.files.values().cloned())
        .collect();
    files.sort_by(|a, b| a.path.cmp(&b.path));
    let claims = claims(plan, completed, base);
    Manifest {
        number: base.map_or(RunNumber(1), |manifest| manifest.number.next()),
        uuid: run,
        previous: base.map(Manifest::run_ref),
        job: plan.job.clone(),
        build: plan.build.clone(),
        planned_at_ms: plan.planned_at_ms,
        schema: plan.schema.clone(),
        grouping: plan.grouping.clone(),
        partitions: positions(plan, completed, &ranges, base),
        ranges,
        cluster_id: plan.source.cluster_id.clone(),
        files,
        accepted_gaps: plan.accepted_gaps.clone(),
        left_out: plan.left_out.clone(),
        unknown_fields: completed
            .reports
            .values()
            .map(|report| report.unknown_fields)
            .sum(),
        event_time_from: event_time_from(completed),
        partial: completed.partial,
        complete_hours: claims.0,
        complete_before_ms: claims.1,
        untaken: completed.untaken(),
        rewind: None,
        file_format: plan
            .avro_files
            .map_or(FileFormat::Parquet, |_| FileFormat::Avro),
        compatibility: plan.parquet.compatibility,
        table: plan.table.clone(),
        converted: None,
        given_up: false,
    }
}

/// Returns the positions of `base`, advanced by the loaded ranges.
fn positions(
    plan: &Plan,
    completed: &CompletedTasks,
    ranges: &[LoadedRange],
    base: Option<&Manifest>,
) -> Vec<PartitionState> {
    let mut partitions: BTreeMap<_, PartitionState> = base
        .map_or(&[][..], |manifest| &manifest.partitions)
        .iter()
        .map(|state| {
            (
                state.key.clone(),
                PartitionState {
                    start: state.end,
                    epoch_starts: Vec::new(),
                    ..state.clone()
                },
            )
        })
        .collect();
    // After a move or a rename, a position continues under a new key, and another topic may take its old one.
    let previous: Vec<_> = plan
        .partitions
        .iter()
        .map(|planned| partitions.remove(&planned.previous_key()?))
        .collect();
    for (planned, before) in plan.partitions.iter().zip(previous) {
        let key = plan.key(&planned.topic, planned.partition);
        let loaded = ranges
            .iter()
            .find(|r| r.topic == planned.topic && r.partition == planned.partition);
        let mut state = moved_state(planned, loaded, before.as_ref(), key.clone());
        let continued = before.as_ref().filter(|_| !plan.has_gap(&key));
        let read = completed.records_read(planned).next_back();
        state.last_record = read.or_else(|| continued?.last_record);
        let abort = completed
            .last_abort(planned)
            .or_else(|| continued?.last_abort);
        state.last_abort = abort.filter(|abort| {
            state
                .last_record
                .is_some_and(|last| last.offset < abort.offset)
        });
        let mut starts = completed.epoch_starts(planned);
        // A position that ends with a marker may be in an epoch of which no record was read yet.
        let ends_with_record = |before: &&PartitionState| {
            before
                .last_record
                .is_some_and(|last| last.offset + 1 == before.end)
        };
        if let Some(before) = continued
            .filter(|before| before.key == key)
            .filter(ends_with_record)
        {
            starts.remove(&before.leader_epoch);
        }
        state.epoch_starts = starts.into_values().collect();
        partitions.insert(key, state);
    }
    partitions.into_values().collect()
}

fn event_time_from(completed: &CompletedTasks) -> Vec<u64> {
    let mut sums = Vec::new();
    for report in completed.reports.values() {
        sums.resize(sums.len().max(report.event_time_from.len()), 0);
        for (sum, rows) in sums.iter_mut().zip(&report.event_time_from) {
            *sum += rows;
        }
    }
    sums
}

/// Returns the claims that `base` has not already made. A partial run makes none.
fn claims(
    plan: &Plan,
    completed: &CompletedTasks,
    base: Option<&Manifest>,
) -> (Vec<crate::manifest::CompleteHour>, Option<i64>) {
    let before = base.and_then(|manifest| manifest.complete_before_ms);
    if completed.partial {
        return (Vec::new(), before);
    }
    let hours = plan.complete_hours.iter();
    let new = hours.filter(|hour| before.is_none_or(|before| hour.hour_start_ms >= before));
    (new.cloned().collect(), before.max(plan.complete_before_ms))
}

fn moved_state(
    planned: &PlannedPartition,
    loaded: Option<&LoadedRange>,
    before: Option<&PartitionState>,
    key: crate::manifest::PartitionKey,
) -> PartitionState {
    // Record the epoch of the last batch read, not the partition's current epoch. Only then can
    // `OffsetForLeaderEpoch` detect a truncation below the end.
    let epoch_of_data = loaded
        .map(|range| range.leader_epoch)
        .filter(|epoch| *epoch >= 0);
    let epoch = match (epoch_of_data, before) {
        // The epoch of the last batch read may end inside skipped offsets, which would look like a truncation.
        _ if loaded.is_some_and(|range| range.counts.skipped > 0) => planned.leader_epoch,
        (Some(epoch), _) => epoch,
        // Nothing was read, so the previous epoch still holds unless there is a gap or it is another cluster's.
        (None, Some(before))
            if (before.end, before.topic_id) == (planned.start, planned.topic_id)
                && before.key == key =>
        {
            before.leader_epoch
        }
        (None, Some(_)) => -1,
        (None, None) => planned.leader_epoch,
    };
    PartitionState {
        key,
        topic_id: planned.topic_id,
        start: planned.start,
        end: loaded.map_or(planned.start, |range| range.end),
        leader_epoch: epoch,
        last_record: None,
        last_abort: None,
        epoch_starts: Vec::new(),
    }
}

/// Returns the ranges of the selected tasks, with adjacent ranges merged.
fn merge_ranges(completed: &CompletedTasks) -> Vec<LoadedRange> {
    let mut all: Vec<_> = completed
        .reports
        .values()
        .flat_map(|report| report.ranges.iter().cloned())
        .collect();
    all.sort_by(|a, b| (&a.topic, a.partition, a.start).cmp(&(&b.topic, b.partition, b.start)));
    let mut merged: Vec<LoadedRange> = Vec::new();
    for range in all {
        match merged.last_mut() {
            Some(last)
                if last.topic == range.topic
                    && last.partition == range.partition
                    && last.end == range.start =>
            {
                last.end = range.end;
                last.counts.add(&range.counts);
                if range.leader_epoch >= 0 {
                    last.leader_epoch = range.leader_epoch;
                }
            }
            _ => merged.push(range),
        }
    }
    merged
}

/// Reads the reports of all finished tasks.
///
/// # Errors
/// Fails if a `done` directory has no valid report, because an attempt writes its report before its rename.
pub async fn finished(
    location: &DatasetLocation,
    staging: &Staging,
    plan: &Plan,
) -> Result<BTreeMap<u32, AttemptReport>, Error> {
    let mut done = BTreeMap::new();
    for task in &plan.tasks {
        let path = staging.paths().done(task.task).join(REPORT);
        let Some(report) = envelope::read::<AttemptReport>(&*location.store, &path).await? else {
            continue;
        };
        if !report.is_of(task) {
            let problem = "the attempt's ranges differ from the plan".to_owned();
            return Err(Error::Inconsistent { path, problem });
        }
        done.insert(task.task, report);
    }
    Ok(done)
}

/// Moves everything into `out-N` for `manifest`'s number and writes the manifest.
///
/// # Errors
/// [`Error::Fenced`] if the staging directory was taken over; [`Error::Inconsistent`] if a file is neither in
/// its attempt's directory nor at its target with the right length.
pub async fn assemble(
    location: &DatasetLocation,
    staging: &Staging,
    completed: &CompletedTasks,
    manifest: &Manifest,
) -> Result<(), Error> {
    let assembly = RunAssembler {
        location,
        staging,
        out: staging.paths().out(manifest.number),
    };
    assembly.take_out_directory().await?;
    failpoint!("assemble.out_made");
    assembly.move_files(completed).await?;
    failpoint!("assemble.moved");
    assembly.write_documents(manifest).await?;
    assembly.compare(manifest).await?;
    failpoint!("assemble.compared");
    Ok(())
}

struct RunAssembler<'a> {
    location: &'a DatasetLocation,
    staging: &'a Staging,
    out: StorePath,
}

impl RunAssembler<'_> {
    /// Creates `out-N`, or renames an `out-…` that was started for another run number.
    async fn take_out_directory(&self) -> Result<(), Error> {
        let store = &self.location.store;
        for entry in store.list(self.staging.paths().directory()).await? {
            let begun = crate::layout::StagingLayout::out_number(entry.path.name());
            if begun.is_some() && entry.path != self.out {
                store_ops::rename_idempotent(&**store, &entry.path, &self.out).await?;
                return Ok(());
            }
        }
        self.mkdir(&self.out).await
    }

    /// Creates one directory unless it exists.
    async fn mkdir(&self, path: &StorePath) -> Result<(), Error> {
        store_ops::make_directory(&*self.location.store, path)
            .await
            .map_err(|e| self.staging.fenced_if_gone(e))
    }

    async fn move_files(&self, completed: &CompletedTasks) -> Result<(), Error> {
        let mut made = BTreeSet::new();
        for (task, report) in &completed.reports {
            let done = self.staging.paths().done(*task);
            for (name, file) in &report.files {
                self.make_directories(&file.path, &mut made).await?;
                self.move_file(&done.join(name), &self.out.join(&file.path), file.bytes)
                    .await?;
                failpoint!("assemble.file_moved");
            }
        }
        Ok(())
    }

    /// Creates the directories between `out-N` and a file, one by one.
    async fn make_directories(&self, file: &str, made: &mut BTreeSet<String>) -> Result<(), Error> {
        for (at, _) in file.match_indices('/') {
            let directory = file.get(..at).unwrap_or_default();
            if made.insert(directory.to_owned()) {
                self.mkdir(&self.out.join(directory)).await?;
            }
        }
        Ok(())
    }

    /// Moves a file. A missing source is accepted only if the target already exists with the right length.
    async fn move_file(&self, from: &StorePath, to: &StorePath, length: u64) -> Result<(), Error> {
        let store = &self.location.store;
        let refused = match store_ops::rename_idempotent(&**store, from, to).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        match refused {
            loader_store::Error::NotFound { .. }
            | loader_store::Error::AlreadyExists { .. }
            | loader_store::Error::ParentMissing { .. } => {}
            ref error if error.kind() == loader_store::ErrorKind::Ambiguous => {}
            other => return Err(other.into()),
        }
        match store.stat(to).await? {
            Some(entry) if entry.kind == EntryKind::File && entry.len == length => Ok(()),
            Some(entry) => Err(Error::Inconsistent {
                path: to.clone(),
                problem: format!("has {} bytes, the attempt wrote {length}", entry.len),
            }),
            None if !self.staging.exists().await? => Err(self.staging.gone()),
            None => Err(refused.into()),
        }
    }

    /// Writes the manifest and `_SUCCESS` next to `out-N`, closes them, and renames them into it.
    async fn write_documents(&self, manifest: &Manifest) -> Result<(), Error> {
        self.write_temp(MANIFEST, envelope::encode(manifest)?)
            .await?;
        failpoint!("assemble.manifest_in");
        self.write_temp(SUCCESS, Bytes::new()).await
    }

    async fn write_temp(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let store = &self.location.store;
        let staging = self.staging.paths().directory();
        let target = self.out.join(name);
        let temp_path = store_ops::write_temp(&**store, staging, name, &bytes)
            .await
            .map_err(|e| self.staging.fenced_if_gone(e))?;
        failpoint!("assemble.document_beside");
        match store_ops::rename_idempotent(&**store, &temp_path, &target).await {
            Err(loader_store::Error::AlreadyExists { .. }) => {
                // Left by an assembly for another base or by a dead driver, so move it away first.
                let old = staging.join(&format!("old-{}{name}", Uuid::new_v4()));
                store_ops::rename_idempotent(&**store, &target, &old).await?;
                failpoint!("assemble.document_out");
                store_ops::rename_idempotent(&**store, &temp_path, &target).await?;
            }
            renamed => renamed.map_err(|e| self.staging.fenced_if_gone(e))?,
        }
        Ok(())
    }

    /// Checks that the names and lengths in `out-N` match the manifest exactly.
    async fn compare(&self, manifest: &Manifest) -> Result<(), Error> {
        let found = list_files(self.location, &self.out).await?.files;
        let mut expected: BTreeMap<String, Option<u64>> = manifest
            .files
            .iter()
            .map(|file| (file.path.clone(), Some(file.bytes)))
            .collect();
        expected.insert(MANIFEST.to_owned(), None);
        expected.insert(SUCCESS.to_owned(), Some(0));
        for (path, length) in &found {
            let wrong = match expected.remove(path) {
                Some(Some(expected)) if expected != *length => {
                    format!("has {length} bytes, the manifest says {expected}")
                }
                Some(_) => continue,
                None => "is not in the manifest".to_owned(),
            };
            return Err(Error::Inconsistent {
                path: self.out.join(path),
                problem: wrong,
            });
        }
        match expected.keys().next() {
            Some(missing) => Err(Error::Inconsistent {
                path: self.out.join(missing),
                problem: "is in the manifest but missing".to_owned(),
            }),
            None => Ok(()),
        }
    }
}

/// The recursive contents of a directory, by relative path.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tree {
    /// Files with their lengths.
    pub files: BTreeMap<String, u64>,
    /// Directories, including empty ones.
    pub directories: BTreeSet<String>,
}

/// Lists `directory` recursively.
///
/// # Errors
/// Any store error.
pub async fn list_files(location: &DatasetLocation, directory: &StorePath) -> Result<Tree, Error> {
    let mut tree = Tree::default();
    let mut open = vec![(directory.clone(), String::new())];
    while let Some((at, prefix)) = open.pop() {
        for entry in location.store.list(&at).await? {
            let path = format!("{prefix}{}", entry.path.name());
            match entry.kind {
                EntryKind::Directory => {
                    open.push((entry.path.clone(), format!("{path}/")));
                    tree.directories.insert(path);
                }
                EntryKind::File => {
                    tree.files.insert(path, entry.len);
                }
            }
        }
    }
    Ok(tree)
}
