//! Merges the small files of each partition, and small manifests.

use std::collections::BTreeSet;

use arrow_schema::SortOptions;
use futures::future::join_all;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::FileOutput;
use loader_dataset::rewrites::RewriteNote;
use loader_iceberg::commit::Commit;
use loader_iceberg::listing::{LiveFiles, manifests};
use loader_iceberg::snapshot::{MANIFEST_FILES, SnapshotChange};
use loader_rows::sort::SortColumn;

use super::selection::{FileGroup, FileSelection};
use super::sort::write_sorted;
use super::{Maintenance, MaintenanceReport};
use crate::dataset::StepProgress;
use crate::error::{Error, Exit};
use crate::followers::iceberg::TableFile;
use crate::followers::iceberg::file_layout::{SetSortOrder, TableOrder};
use crate::followers::iceberg::follower::{TableChange, TableFollower, TableState};
use crate::followers::iceberg::rewrite::{Replacement, Rewriter};

/// The least memory for each of several merges at once.
const MIN_MERGE_BYTES: u64 = 128 << 20;

/// Enters the numbers of files in the report.
pub(super) async fn merge_files(
    follower: &TableFollower,
    maintenance: Maintenance,
    mut reorder: SetSortOrder,
    expired_before_ms: Option<i64>,
    progress: &dyn StepProgress,
    report: &mut MaintenanceReport,
) -> Result<(), Error> {
    if !follower.is_current() && RewriteNote::read(&follower.place).await?.is_some() {
        tracing::warn!(
            "no files are merged until `logferry fix JOB --execute` has finished its rewrite"
        );
        return Ok(());
    }

    if follower.config.sort_by.is_some() && !maintenance.dry_run {
        follower.apply(&mut reorder).await?;
    }
    let (state, files) = follower.open_listed().await?;
    let mut order = match reorder.decide(follower, &state).await? {
        Some(commit) if maintenance.dry_run => TableOrder::of(&commit.preview(state.metadata()))?,
        _ => TableOrder::of(state.metadata())?,
    };
    let selection = FileSelection {
        follower,
        state: &state,
        files: &files,
        maintenance,
        sort_order_id: order.id,
    };
    let groups = selection.groups(expired_before_ms, report).await?;
    if maintenance.dry_run {
        count_groups(report, maintenance, groups.iter().map(Vec::len));
        return Ok(());
    }

    // This also removes the staging directories of dead commands, whose files the sweep may then delete.
    let staging = follower.begin_staging().await?;
    progress.begin(
        "merging",
        groups.iter().flatten().map(|file| file.bytes).sum(),
    );
    let rewriter = Rewriter::new(follower, &state, staging.run())?;
    let by_time = SortOptions::default().nulls_last();
    order.columns.extend(SortColumn::new(
        rewriter.schema.fields(),
        follower.event_time_id,
        "identity",
        by_time,
    ));
    let mut merger = Merger {
        follower,
        files: &files,
        maintenance,
        order,
        rewriter,
    };
    let merged = merger.merge_all(&groups, &staging, progress, report).await;
    merger.rewriter.discard().await;
    staging.discard().await;
    merged
}

fn count_groups(
    report: &mut MaintenanceReport,
    maintenance: Maintenance,
    sizes: impl Iterator<Item = usize>,
) {
    for files in sizes {
        if files == 1 && maintenance.upgrades_files {
            report.upgraded_files += 1;
        } else {
            report.merged_files += files;
            report.written_files += 1;
        }
    }
}

struct Merger<'a> {
    follower: &'a TableFollower,
    files: &'a LiveFiles,
    maintenance: Maintenance,
    /// The table's order, followed by the event time.
    order: TableOrder,
    rewriter: Rewriter<'a>,
}

/// A merge that has begun.
struct OpenMerge {
    inputs: Vec<TableFile>,
    rows: u64,
    /// `None` if all rows are deleted.
    output: Option<FileOutput>,
}

impl Merger<'_> {
    async fn merge_all(
        &mut self,
        groups: &[FileGroup],
        staging: &Staging,
        progress: &dyn StepProgress,
        report: &mut MaintenanceReport,
    ) -> Result<(), Error> {
        let engine = &self.follower.engine;
        let fitting = usize::try_from(engine.memory.0 / MIN_MERGE_BYTES).unwrap_or(usize::MAX);
        let mut steps = groups.chunks(fitting.clamp(1, engine.thread_count()));
        let mut pending = Vec::new();
        let mut damage = None;
        while let Some(step) = steps.next() {
            for (group, merged) in step.iter().zip(self.merge_at_once(step).await) {
                match merged {
                    Ok(replacement) => pending.push(replacement),
                    // Another writer has replaced the files, and they have expired since.
                    Err(_) if self.follower.has_dropped(group).await => {}
                    Err(error) if error.exit() == Exit::Data => damage = damage.or(Some(error)),
                    Err(error) => return Err(error),
                }
                progress.advance(group.iter().map(|file| file.bytes).sum());
            }
            if steps.len() == 0 || Replacement::is_full_batch(&pending) {
                let committed = self
                    .rewriter
                    .commit(staging, std::mem::take(&mut pending))
                    .await?;
                count_groups(
                    report,
                    self.maintenance,
                    committed.iter().map(Replacement::input_files),
                );
            }
        }
        damage.map_or(Ok(()), Err)
    }

    async fn merge_at_once(&mut self, groups: &[FileGroup]) -> Vec<Result<Replacement, Error>> {
        self.rewriter.memory = self.follower.engine.memory.0 / groups.len() as u64;
        let mut begun = Vec::new();
        for group in groups {
            begun.push(self.begin(group).await);
        }
        let written = join_all(begun.into_iter().map(|merge| self.write(merge))).await;
        let mut ended = Vec::new();
        for merge in written {
            ended.push(match merge {
                Ok(merge) => self.end(merge).await,
                Err(error) => Err(error),
            });
        }
        ended
    }

    async fn begin(&mut self, group: &FileGroup) -> Result<OpenMerge, Error> {
        let mut inputs = Vec::new();
        let mut rows = 0;
        for file in group {
            let input = TableFile::of(self.follower, self.files, file).await?;
            self.rewriter.require_intact(&input).await?;
            rows += file.rows.saturating_sub(input.deleted().await?.len());
            inputs.push(input);
        }
        let output = match rows {
            0 => None,
            _ => Some(self.rewriter.create_for(&inputs, self.order.id).await?),
        };
        Ok(OpenMerge {
            inputs,
            rows,
            output,
        })
    }

    async fn write(&self, begun: Result<OpenMerge, Error>) -> Result<OpenMerge, Error> {
        let mut merge = begun?;
        if let Some(output) = merge.output.take() {
            merge.output = Some(
                write_sorted(
                    &self.rewriter,
                    &self.follower.engine,
                    &self.order.columns,
                    &merge.inputs,
                    output,
                )
                .await?,
            );
        }
        Ok(merge)
    }

    async fn end(&mut self, merge: OpenMerge) -> Result<Replacement, Error> {
        let written = match merge.output.zip(merge.inputs.first()) {
            Some((output, first)) => Some(
                self.rewriter
                    .close(output, &first.live, merge.rows, self.order.id)
                    .await?,
            ),
            None => None,
        };
        Ok(Replacement::new(self.files, &merge.inputs, written))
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
