//! Maintains a current-state table: rewrites its small files and those with deletes, and expires its snapshots.

use std::sync::Arc;

use futures::TryStreamExt;
use loader_iceberg::listing::{LiveFile, LiveFiles};

use super::sort::write_sorted;
use super::{Extent, Maintenance, MaintenanceReport, expiry, sweep};
use crate::error::{Error, Exit};
use crate::followers::iceberg::TableFile;
use crate::followers::iceberg::current::{CurrentRequest, CurrentTable, REBUILD};
use crate::followers::iceberg::file_layout::TableOrder;
use crate::followers::iceberg::follower::TableFollower;
use crate::followers::iceberg::rewrite::{Replacement, Rewriter};

/// The number of small files from which frequent loads merge them. A load may replace one delete file for each.
const MANY_SMALL_FILES: usize = 16;

pub(super) async fn maintain(
    current: &CurrentTable<'_>,
    maintenance: Maintenance,
) -> Result<MaintenanceReport, Error> {
    let follower = &current.table;
    let mut report = MaintenanceReport {
        table: Some(follower.name()),
        ..MaintenanceReport::default()
    };
    if maintenance.is_small_merge() {
        Box::pin(merge_files(follower, maintenance, &mut report)).await?;
        return Ok(report);
    }
    if maintenance.drops_stale_rows {
        report.stale_rows = current.stale_rows().await?;
        if report.stale_rows == 0 {
            tracing::warn!(
                "no finished snapshot shows stale rows in {}",
                follower.name()
            );
        }
    }
    if !maintenance.dry_run {
        let request = CurrentRequest {
            rebuilds: maintenance.rebuilds_current,
            drops_stale_rows: maintenance.drops_stale_rows,
            accepts: maintenance.accepts_current,
        };
        current.catch_up(request).await?;
    } else if follower.open_if_any().await?.is_none() {
        return Ok(report);
    }
    Box::pin(merge_files(follower, maintenance, &mut report)).await?;
    let mut snapshots = expiry::ExpireSnapshots::new(maintenance);
    follower.apply(&mut snapshots).await?;
    report.expired_snapshots = snapshots.expired;
    if !maintenance.dry_run {
        report.deleted_files = Box::pin(sweep::sweep(follower, maintenance, None)).await?;
    }
    Ok(report)
}

async fn merge_files(
    follower: &TableFollower,
    maintenance: Maintenance,
    report: &mut MaintenanceReport,
) -> Result<(), Error> {
    let (state, files) = follower.open_listed().await?;
    let groups = groups(&files, follower.config.file_bytes.0, maintenance.extent);
    (report.merged_files, report.written_files) = (groups.iter().map(Vec::len).sum(), groups.len());
    if !maintenance.dry_run && !groups.is_empty() {
        let order = TableOrder::of(state.metadata())?;
        let staging = follower.begin_staging().await?;
        let mut rewriter = Rewriter::new(follower, &state, staging.run())?;
        let merged = async {
            (report.merged_files, report.written_files) = (0, 0);
            // Each load changes the deletes of most files, so one commit for all would seldom succeed.
            for group in &groups {
                let (_, files) = follower.open_listed().await?;
                let replacement = merge(follower, &files, group, &order, &mut rewriter).await?;
                for committed in rewriter.commit(&staging, vec![replacement]).await? {
                    report.merged_files += committed.input_files();
                    report.written_files += 1;
                }
            }
            Ok(())
        };
        let merged = Box::pin(merged).await;
        rewriter.discard().await;
        staging.discard().await;
        merged.map_err(|error| match error {
            Error::Table {
                exit: exit @ Exit::Data,
                problem,
                ..
            } => Error::Table {
                exit,
                problem,
                remedy: REBUILD.to_owned(),
            },
            other => other,
        })?;
    }
    Ok(())
}

/// Returns the files that become one file each.
fn groups(files: &LiveFiles, max_bytes: u64, extent: Extent) -> Vec<Vec<Arc<LiveFile>>> {
    let has_deletes = |file: &Arc<LiveFile>| files.deletes_for(file).next().is_some();
    let mut chosen = Vec::from_iter(files.data.values().filter(|file| file.partition.is_empty()));
    if extent == Extent::Full {
        chosen.retain(|file| has_deletes(file) || file.bytes < max_bytes / 2);
    } else {
        chosen.retain(|file| file.bytes < max_bytes / MANY_SMALL_FILES as u64);
        if chosen.len() < MANY_SMALL_FILES {
            return Vec::new();
        }
    }
    let mut groups = Vec::<Vec<_>>::new();
    let mut bytes = 0;
    for file in chosen {
        bytes += file.bytes;
        match groups.last_mut() {
            Some(group) if bytes <= max_bytes => group.push(Arc::clone(file)),
            _ => {
                groups.push(vec![Arc::clone(file)]);
                bytes = file.bytes;
            }
        }
    }
    groups.retain(|group| group.len() > 1 || group.iter().any(has_deletes));
    groups
}

async fn merge(
    follower: &TableFollower,
    files: &LiveFiles,
    group: &[Arc<LiveFile>],
    order: &TableOrder,
    rewriter: &mut Rewriter<'_>,
) -> Result<Replacement, Error> {
    let mut inputs = Vec::new();
    let mut count = 0;
    for live in group {
        let file = TableFile::of(follower, files, live).await?;
        rewriter.require_intact(&file).await?;
        count += live.rows.saturating_sub(file.deleted().await?.len());
        inputs.push(file);
    }
    let mut output = rewriter.create_for(&inputs, order.id).await?;
    if order.id.is_some() {
        output = write_sorted(rewriter, &follower.engine, &order.columns, &inputs, output).await?;
    } else {
        for file in &inputs {
            let mut batches = file.rows(&rewriter.schema).await?;
            while let Some(rows) = batches.try_next().await? {
                output.write(&rows).await?;
            }
        }
    }
    let written = match group.first() {
        Some(first) => Some(rewriter.close(output, first, count, order.id).await?),
        None => None,
    };
    Ok(Replacement::new(files, &inputs, written))
}
