//! Erases rows from a table: every live file is searched, until none is left that has not been.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use loader_dataset::commit::staging::Staging;
use loader_iceberg::commit::Commit;
use loader_iceberg::listing::{LiveFile, LiveFiles, manifests};
use loader_iceberg::metadata::{MAIN, TableMetadata};
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::partitioner::reveals_values;

use super::RetainedFiles;
use super::search::screening::Screening;
use super::search::{Matches, Search, SearchedFiles};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit};
use crate::followers::iceberg::followed_erasures::SnapshotErasures;
use crate::followers::iceberg::follower::{TableChange, TableFollower, TableState};
use crate::followers::iceberg::position::Position;
use crate::followers::iceberg::rewrite::{Replacement, Rewriter};
use crate::followers::iceberg::{TableFile, run_column};
use crate::maintenance::erased_offsets::ErasedOffsets;
use crate::now_ms;

/// The listings in which others may have added files that still have to be searched.
const MAX_ROUNDS: usize = 100;

/// Returns the position at which the table had no file left to search. Without `staging` it only counts.
pub(super) async fn erase(
    dataset: &OpenDataset,
    follower: &TableFollower,
    search: &mut Search,
    staging: Option<&Staging>,
) -> Result<Position, Error> {
    let mut eraser = TableEraser {
        dataset,
        follower,
        search,
        staging,
        examined: BTreeSet::new(),
        counted: BTreeMap::new(),
        rows_without_offsets: 0,
    };
    for _ in 0..MAX_ROUNDS {
        if staging.is_some() {
            follower.catch_up().await?;
        }
        let (state, files) = follower.open_listed().await?;
        eraser.search.read_new_columns(&follower.place).await?;
        let left: Vec<_> = files
            .data
            .values()
            .filter(|file| !eraser.examined.contains(&file.uri))
            .cloned()
            .collect();
        if let Some(last) = follower.last_run(&state).await? {
            let searched = eraser.search.files_of_table(&last);
            let mut rewriter = Rewriter::new(
                follower,
                &state,
                staging.map(Staging::run).unwrap_or_default(),
            )?;
            rewriter.started_ms = eraser.search.started_ms;
            let done = eraser.round(&files, &left, &searched, &mut rewriter).await;
            rewriter.discard().await;
            done?;
        }
        // Files that this round has examined were all that the table had when it was listed.
        if staging.is_none() || left.iter().all(|file| eraser.examined.contains(&file.uri)) {
            if staging.is_some() {
                follower.apply(&mut DropDeletedEntries).await?;
            }
            let table = state.metadata();
            eraser.search.add_lost_rules(&state.position.masks);
            let with_offsets: u64 = eraser.counted.values().map(ErasedOffsets::rows).sum();
            eraser.search.report.rows += with_offsets + eraser.rows_without_offsets;
            eraser.search.report.table = Some(RetainedFiles::of(table));
            return Ok(state.position);
        }
    }
    Err(Error::Table {
        exit: Exit::Fenced,
        problem: format!(
            "other writers have changed the table {} during all {MAX_ROUNDS} searches",
            follower.name()
        ),
        remedy: "erase again while no compaction is running".to_owned(),
    })
}

impl RetainedFiles {
    fn of(table: &TableMetadata) -> Self {
        Self {
            until_ms: table
                .collects_garbage()
                .then(|| now_ms().saturating_add(table.max_snapshot_age_ms())),
            refs: table
                .refs
                .keys()
                .filter(|name| *name != MAIN)
                .cloned()
                .collect(),
        }
    }

    /// Adds a second table that has had the rows.
    pub(super) fn include(&mut self, table: &TableMetadata) {
        let other = Self::of(table);
        self.until_ms = self
            .until_ms
            .zip(other.until_ms)
            .map(|(own, other)| own.max(other));
        self.refs.extend(other.refs);
    }
}

/// Records that the user has repeated the erasures that a rollback may have undone. Returns false if the table's erasures
/// have changed since `searched`, and are still in doubt.
pub(super) async fn confirm_repeated(
    follower: &TableFollower,
    searched: SnapshotErasures,
) -> Result<bool, Error> {
    let state = follower
        .apply(&mut ConfirmRepeatedErasures { searched })
        .await?;
    Ok(state.position.erasures.current.in_doubt.is_none())
}

struct ConfirmRepeatedErasures {
    searched: SnapshotErasures,
}

impl TableChange for ConfirmRepeatedErasures {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let mut position = state.position.clone();
        let erasures = &mut position.erasures.current;
        if *erasures != self.searched || erasures.in_doubt.take().is_none() {
            return Ok(None);
        }
        (follower.snapshot(state, SnapshotChange::default(), position))
            .await
            .map(Some)
    }
}

/// Adds a snapshot if the current one lists removed files whose partitions show the values of columns.
struct DropDeletedEntries;

impl TableChange for DropDeletedEntries {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let table = state.metadata();
        for manifest in manifests(&follower.io, table.main()).await? {
            if manifest.live_files() == 0
                && table
                    .spec(manifest.spec_id)?
                    .fields
                    .iter()
                    .any(|field| reveals_values(&field.transform))
            {
                return follower.empty_snapshot(state).await.map(Some);
            }
        }
        Ok(None)
    }
}

struct TableEraser<'a> {
    dataset: &'a OpenDataset,
    follower: &'a TableFollower,
    search: &'a mut Search,
    staging: Option<&'a Staging>,
    /// The URIs of the files that have none of the values, or are damaged.
    examined: BTreeSet<String>,
    /// The offsets that were found, by topic and partition.
    counted: BTreeMap<(String, i32), ErasedOffsets>,
    rows_without_offsets: u64,
}

impl TableEraser<'_> {
    async fn round(
        &mut self,
        files: &LiveFiles,
        left: &[Arc<LiveFile>],
        searched: &SearchedFiles,
        rewriter: &mut Rewriter<'_>,
    ) -> Result<(), Error> {
        self.dataset.progress.begin(
            "searching the table",
            left.iter().map(|file| file.bytes).sum(),
        );
        let mut pending = Vec::new();
        for (done, file) in (1..).zip(left) {
            match self.rewrite(files, file, searched, rewriter).await {
                Ok(None) => drop(self.examined.insert(file.uri.clone())),
                Ok(Some((matches, replacement))) => {
                    self.count(&matches);
                    pending.extend(replacement);
                }
                Err(error) => match self.follower.has_dropped(std::slice::from_ref(file)).await {
                    // Another writer has replaced the file, and it has expired since.
                    true if self.staging.is_some() => {}
                    false if error.exit() == Exit::Data => {
                        tracing::warn!("{error}");
                        self.search.report.damaged_files.push(file.uri.clone());
                        self.examined.insert(file.uri.clone());
                    }
                    _ => return Err(error),
                },
            }
            self.dataset.progress.advance(file.bytes);
            let is_due =
                !pending.is_empty() && (done == left.len() || Replacement::is_full_batch(&pending));
            if let Some(staging) = self.staging.filter(|_| is_due) {
                let committed = rewriter
                    .commit(staging, std::mem::take(&mut pending))
                    .await?;
                self.examined.extend(
                    committed
                        .into_iter()
                        .filter_map(|replacement| Some(replacement.output?.1.uri)),
                );
            }
        }
        Ok(())
    }

    fn count(&mut self, matches: &Matches) {
        self.search.report.files += 1;
        for entry in matches.erased() {
            self.rows_without_offsets += entry.rows - entry.offsets.len() as u64;
            let found = entry.offsets.into_iter().map(i64::cast_unsigned);
            let counted = self
                .counted
                .entry((entry.topic, entry.partition))
                .or_default();
            counted.add(entry.in_table.unwrap_or_default(), found.collect());
        }
    }

    /// Returns `None` if the file has none of the values. Rows that a delete file hides count too, for their bytes.
    async fn rewrite(
        &mut self,
        files: &LiveFiles,
        file: &Arc<LiveFile>,
        searched: &SearchedFiles,
        rewriter: &mut Rewriter<'_>,
    ) -> Result<Option<(Matches, Option<Replacement>)>, Error> {
        let file = TableFile::of(self.follower, files, file).await?;
        let columns = searched.columns();
        let screening = self
            .search
            .screen(searched, file.live.bytes, file.open_if_complete(&columns))
            .await;
        if screening != Screening::Skip {
            // Damage can hide a value.
            rewriter.require_intact(&file).await?;
        }
        if screening != Screening::Search {
            return Ok(None);
        }
        let batches = file
            .all_rows(run_column::append_to(&columns).fields())
            .await?;
        let matches = self
            .search
            .find(searched, &file.stored, file.run, batches)
            .await?;
        if matches.positions.is_empty() {
            return Ok(None);
        }
        if self.staging.is_none() {
            return Ok(Some((matches, None)));
        }
        let positions = matches.positions.clone();
        let mut replacement = rewriter.copy_without(files, &file, positions).await?;
        replacement.erased = matches.erased().collect();
        Ok(Some((matches, Some(replacement))))
    }
}
