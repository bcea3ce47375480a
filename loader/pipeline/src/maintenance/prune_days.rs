//! `logferry prune --before`: deletes the files of a plain dataset whose event times are all before a date.
//!
//! ```text
//! record the boundary ─► drop the Hive partitions ─► each directory to the trash, by one rename
//! ```

use futures::future::BoxFuture;
use jiff::civil::Date;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::dataset::make_directories;
use loader_dataset::commit::prune::refuse_table;
use loader_dataset::exports::PruneGuard;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, bytes_in, rows_in};
use loader_dataset::removals::{PrunedDays, is_before};
use loader_dataset::{commit, failpoint};
use serde::Serialize;

use crate::dataset::OpenDataset;
use crate::error::{Error, refused};
use crate::followers::{Access, DatasetHead};
use crate::now_ms;

/// The effect of a prune by date.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PrunedFiles {
    /// The number of files.
    pub files: usize,
    /// Their rows, as they were loaded.
    pub rows: u64,
    /// Their size, as they were loaded.
    pub bytes: u64,
    /// The root of the dataset's export, which keeps its copy of those rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<String>,
}

/// Prunes the days before `before`, in the grouping's zone. It can be killed at any point and repeated.
///
/// # Errors
/// [`Error::Refused`] for a table, or a dataset without a time in its paths; any error of the store or the Metastore.
pub fn prune_days(
    dataset: &OpenDataset,
    before: Date,
    dry_run: bool,
) -> BoxFuture<'_, Result<PrunedFiles, Error>> {
    Box::pin(async move {
        let (place, mut report) = (&dataset.place, PrunedFiles::default());
        let mut snapshot = dataset.snapshot().await?;
        let Some(newest) = snapshot.newest.clone() else {
            return Ok(report);
        };
        let may_prune = dataset.may_prune().await?;
        refuse_table(place, &newest)?;
        if !may_prune {
            return Ok(report);
        }
        if newest.grouping.keys.iter().all(|key| key.time.is_none()) {
            return Err(refused(
                "the dataset's files are not grouped by time, so they have no days",
                "prune whole runs with --older-than",
            ));
        }
        let midnight_ms = newest.grouping.midnight_ms(before).ok_or_else(|| {
            refused(
                format!("{before} is not a day in {}", newest.grouping.zone),
                "name another date",
            )
        })?;

        // Only the runs whose rows are all exported may lose any.
        let mut guard = Box::pin(PruneGuard::of(place)).await?;
        let exported = guard.first_needed().map(|needed| RunNumber(needed.0 - 1));
        let days = PrunedDays::new(
            exported.map_or(newest.number, |last| last.min(newest.number)),
            midnight_ms,
        );
        report.export = guard.export_uri();
        let mut keeps_old_rows = false;

        let (earlier, mut affected) = (snapshot.removals.clone(), Vec::new());
        snapshot.removals.add_prune(days);
        while !snapshot.runs.are_all_pruned()
            && let Some(mut run) = snapshot.next_after(RunNumber(0)).await?
        {
            keeps_old_rows |= run.files.iter().any(|file| {
                file.kind == FileKind::Data && is_before(file.max_event_time_ms, Some(midnight_ms))
            });
            affected.extend(run.pruned.first().map(|_| run.manifest.number));
            run.pruned
                .retain(|file| !earlier.is_file_pruned(&run.manifest, file));
            report.files += run.pruned.len();
            report.rows += rows_in(&run.pruned, FileKind::Data);
            report.bytes += bytes_in(&run.pruned);
        }

        if keeps_old_rows {
            guard.warn_of_kept();
        }
        if dry_run {
            return Ok(report);
        }

        make_directories(place).await?;
        require_usable(place).await?;
        commit::finish(place, &newest).await?;
        if let Some(last) = affected.first().filter(|_| report.files > 0) {
            Box::pin(guard.secure(*last)).await?;
            days.record(place, now_ms()).await?;
            failpoint!("prune.days_recorded");
        }
        let at = DatasetHead::new(place, Some(&newest), Access::Write);
        dataset.session.catch_up(at).await?;
        for number in affected {
            snapshot.removals.delete_pruned(place, number).await?;
        }
        Ok(report)
    })
}
