//! Merges the small files of each partition, and small manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::ParquetFile;
use loader_dataset::layout::RunNumber;
use loader_dataset::removals::is_before;
use loader_iceberg::commit::Commit;
use loader_iceberg::io::path_of;
use loader_iceberg::listing::{LiveFile, LiveFiles, manifests};
use loader_iceberg::snapshot::{MANIFEST_FILES, SnapshotChange};
use roaring::RoaringTreemap;

use super::sort::RowSorter;
use super::{Maintenance, MaintenanceReport};
use crate::dataset::StepProgress;
use crate::error::{Error, Exit};
use crate::followers::iceberg::follower::{TableChange, TableFollower, TableState};
use crate::followers::iceberg::rewrite::{Replacement, Rewriter};
use crate::followers::iceberg::{TableFile, run_column};
use crate::now_ms;

/// The files that become one file. A single one is upgraded.
type FileGroup = Vec<Arc<LiveFile>>;

/// The limits of a merged file.
#[derive(Debug, Clone, Copy)]
struct FileSize {
    bytes: u64,
    rows: u64,
}

/// Enters the numbers of files in the report.
pub(super) async fn merge_files(
    follower: &TableFollower,
    maintenance: Maintenance,
    expired_before_ms: Option<i64>,
    progress: &dyn StepProgress,
    report: &mut MaintenanceReport,
) -> Result<(), Error> {
    let (state, files) = follower.open_listed().await?;
    let sorter = RowSorter::new(&follower.engine, follower.event_time_id);
    let limits = FileSize {
        bytes: follower.config.file_bytes.0,
        rows: sorter.max_rows(),
    };
    let min_age = maintenance.min_age.unwrap_or(follower.config.min_age);
    let last_run =
        last_mergeable_run(follower, &state, now_ms().saturating_sub(min_age.as_ms())).await?;
    let rewritten = path_of(&follower.data_directory(&state));
    let is_rewritten = |file: &LiveFile| path_of(&file.uri).starts_with(&rewritten);
    let mut partitions: BTreeMap<_, FileGroup> = BTreeMap::new();
    for file in files.data.values() {
        let run = follower.run_of(&file.uri);
        report.young_files += usize::from(run > Some(last_run));
        let may_merge = run.map_or_else(|| is_rewritten(file), |run| run <= last_run);
        let has_expired = is_before(file.bounds_ms().unzip().1, expired_before_ms);
        if may_merge && !has_expired && files.position_deletes_for(file).is_ok() {
            partitions
                .entry((file.spec_id, &file.partition))
                .or_default()
                .push(Arc::clone(file));
        }
    }
    let mut groups: Vec<_> = partitions
        .into_values()
        .flat_map(|files| groups(files, limits))
        .collect();
    if maintenance.upgrades_files {
        let merged: BTreeSet<_> = groups
            .iter()
            .flatten()
            .map(|file| file.uri.clone())
            .collect();
        for file in files.data.values() {
            if is_rewritten(file) && !merged.contains(&file.uri) {
                let stored = TableFile::of(follower, &files, file).await?.stored;
                if run_column::has_legacy_id(ParquetFile::open(stored).await?.footer()) {
                    groups.push(vec![Arc::clone(file)]);
                }
            }
        }
    }
    if maintenance.dry_run {
        count_groups(report, groups.iter().map(Vec::len));
        return Ok(());
    }
    // This also removes the staging directories of dead commands, whose files the sweep may then delete.
    let staging = follower.begin_staging().await?;
    progress.begin(
        "merging",
        groups.iter().flatten().map(|file| file.bytes).sum(),
    );
    let mut merger = Merger {
        follower,
        files: &files,
        sorter,
        rewriter: Rewriter::new(follower, &state, staging.run())?,
    };
    let merged = merger.merge_all(&groups, &staging, progress, report).await;
    merger.rewriter.discard().await;
    staging.discard().await;
    merged
}

fn count_groups(report: &mut MaintenanceReport, sizes: impl Iterator<Item = usize>) {
    for files in sizes {
        if files == 1 {
            report.upgraded_files += 1;
        } else {
            report.merged_files += files;
            report.written_files += 1;
        }
    }
}

/// Returns the last run that was planned by this time.
async fn last_mergeable_run(
    follower: &TableFollower,
    state: &TableState,
    planned_by_ms: i64,
) -> Result<RunNumber, Error> {
    // Steps back from the newest run double until one is old enough, and then halve the rest.
    let (mut old, mut young, mut step) = (0, state.position.run.0 + 1, 1_u64);
    while young - old > 1 {
        let number = match old {
            0 => young.saturating_sub(step).max(1),
            _ => u64::midpoint(old, young),
        };
        if read_manifest(&follower.place, RunNumber(number))
            .await?
            .planned_at_ms
            <= planned_by_ms
        {
            old = number;
        } else {
            (young, step) = (number, step.saturating_mul(2));
        }
    }
    Ok(RunNumber(old))
}

/// Divides the small files of one partition into those that become one file.
fn groups(mut files: FileGroup, limits: FileSize) -> Vec<FileGroup> {
    files.retain(|file| file.bytes < limits.bytes / 4 * 3 && file.rows < limits.rows / 4 * 3);
    files.sort_by_key(|file| file.bytes);
    let total: u64 = files.iter().map(|file| file.bytes).sum();
    // A few late rows are not worth rewriting a large file.
    files.pop_if(|largest| largest.bytes > (4 * (total - largest.bytes)).max(limits.bytes / 16));
    files.sort_by_key(|file| file.bounds);
    let mut groups: Vec<FileGroup> = Vec::new();
    let (mut bytes, mut rows) = (0, 0);
    for file in files {
        let fits = bytes < limits.bytes / 4 * 3 && rows + file.rows <= limits.rows;
        if let Some(group) = groups.last_mut().filter(|_| fits) {
            (bytes, rows) = (bytes + file.bytes, rows + file.rows);
            group.push(file);
        } else {
            (bytes, rows) = (file.bytes, file.rows);
            groups.push(vec![file]);
        }
    }
    groups.retain(|group| group.len() > 1);
    groups
}

struct Merger<'a> {
    follower: &'a TableFollower,
    files: &'a LiveFiles,
    sorter: RowSorter,
    rewriter: Rewriter<'a>,
}

impl Merger<'_> {
    async fn merge_all(
        &mut self,
        groups: &[FileGroup],
        staging: &Staging,
        progress: &dyn StepProgress,
        report: &mut MaintenanceReport,
    ) -> Result<(), Error> {
        let (mut pending, mut damage) = (Vec::new(), None);
        for (done, group) in (1..).zip(groups) {
            match self.merge(group).await {
                Ok(replacement) => pending.extend(replacement),
                // Another writer has replaced the files, and they have expired since.
                Err(_) if self.follower.has_dropped(group).await => {}
                Err(error) if error.exit() == Exit::Data => damage = damage.or(Some(error)),
                Err(error) => return Err(error),
            }
            progress.advance(group.iter().map(|file| file.bytes).sum());
            if done == groups.len() || Replacement::is_full_batch(&pending) {
                let committed = self
                    .rewriter
                    .commit(staging, std::mem::take(&mut pending))
                    .await?;
                count_groups(report, committed.iter().map(Replacement::input_files));
            }
        }
        damage.map_or(Ok(()), Err)
    }

    async fn merge(&mut self, group: &FileGroup) -> Result<Option<Replacement>, Error> {
        let Some(first) = group.first() else {
            return Ok(None);
        };
        let (mut inputs, mut rows) = (Vec::new(), 0);
        for file in group {
            let input = TableFile::of(self.follower, self.files, file).await?;
            self.rewriter.require_intact(&input).await?;
            rows += file.rows.saturating_sub(input.deleted().await?.len());
            inputs.push(input);
        }
        if rows == 0 {
            return Ok(Some(Replacement::new(self.files, &inputs, None)));
        }
        if let [only] = &*inputs {
            let copy = self
                .rewriter
                .copy_without(self.files, only, RoaringTreemap::new());
            return copy.await.map(Some);
        }
        let mut output = self.rewriter.create().await?;
        self.sorter
            .write(&inputs, &self.rewriter.schema, &mut output)
            .await?;
        let written = self.rewriter.close(output, first, rows).await?;
        Ok(Some(Replacement::new(self.files, &inputs, Some(written))))
    }
}

/// Rewrites the manifests that are not full, if that leaves fewer.
#[derive(Debug)]
pub(super) struct MergeManifests {
    dry_run: bool,
    /// The small manifests at the start. Later ones wait, or busy loads would keep this going.
    first_seen: Option<BTreeSet<String>>,
    /// The manifests in the last attempt.
    pub(super) merged: usize,
}

impl MergeManifests {
    pub(super) const fn new(dry_run: bool) -> Self {
        Self {
            dry_run,
            first_seen: None,
            merged: 0,
        }
    }
}

impl TableChange for MergeManifests {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let full = MANIFEST_FILES as u64;
        let mut small = manifests(&follower.io, state.metadata().main()).await?;
        small
            .retain(|manifest| !manifest.has_deletes && (1..full).contains(&manifest.live_files()));
        let first_seen = self
            .first_seen
            .get_or_insert_with(|| small.iter().map(|manifest| manifest.uri.clone()).collect());
        small.retain(|manifest| first_seen.contains(&manifest.uri));
        small.sort_by_key(|manifest| manifest.spec_id);
        let mut change = SnapshotChange::default();
        for of_spec in small.chunk_by(|one, next| one.spec_id == next.spec_id) {
            let files: u64 = of_spec.iter().map(|manifest| manifest.live_files()).sum();
            if files.div_ceil(full) < of_spec.len() as u64 {
                change
                    .rewritten
                    .extend(of_spec.iter().map(|manifest| manifest.uri.clone()));
            }
        }
        if change.rewritten.is_empty() {
            return Ok(None);
        }
        (self.merged, change.keeps_rows) = (change.rewritten.len(), true);
        match self.dry_run {
            true => Ok(None),
            false => follower
                .snapshot(state, change, state.position.clone())
                .await
                .map(Some),
        }
    }
}
