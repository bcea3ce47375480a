//! `logferry prune --before`: deletes the files of a plain dataset whose event times are all before a date.
//!
//! ```text
//! record the boundary ─► drop the Hive partitions ─► each directory to the trash, by one rename
//! ```

use futures::future::BoxFuture;
use jiff::civil::Date;
use loader_dataset::commit::dataset::make_directories;
use loader_dataset::commit::prune::refuse_table;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::removals::{PrunedDays, Removal, Removals};
use loader_dataset::{DatasetLocation, failpoint};
use serde::Serialize;

use crate::error::{Error, refused};
use crate::followers::hive::{self, HiveContext};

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
}

/// Prunes the days before `before`, in the grouping's zone. With `execute_at_ms` unset, it only counts. It can be killed at
/// any point and repeated.
///
/// # Errors
/// [`Error::Refused`] for a table, or a dataset without a time in its paths; any error of the store or the Metastore.
#[must_use]
pub fn prune_days<'a>(
    hive: Option<HiveContext<'a>>,
    place: &'a DatasetLocation,
    before: Date,
    execute_at_ms: Option<i64>,
) -> BoxFuture<'a, Result<PrunedFiles, Error>> {
    Box::pin(async move {
        let (mut report, mut runs) = (PrunedFiles::default(), Runs::of(place).await?);
        let Some((newest, _)) = runs.next_after(RunNumber(0)).await? else {
            return Ok(report);
        };
        refuse_table(place, &newest)?;
        if newest.grouping.keys.iter().all(|key| key.time.is_none()) {
            return Err(refused(
                "the dataset's files are not grouped by time, so they have no days",
                "prune whole runs with --older-than",
            ));
        }
        let midnight = newest
            .grouping
            .time_zone()
            .and_then(|zone| zone.to_ambiguous_timestamp(before.into()).compatible().ok());
        let midnight = midnight.ok_or_else(|| {
            refused(
                format!("{before} is not a day in {}", newest.grouping.zone),
                "name another date",
            )
        })?;
        let days = PrunedDays::new(newest.number, midnight.as_millisecond());
        let earlier = Removals::read(place).await?;
        let (mut removals, mut affected) = (earlier.clone(), Vec::new());
        removals.add_prune(days);
        let mut runs = Runs::of(place).await?;
        while !runs.are_all_pruned()
            && let Some((run, state)) = runs.next_after(RunNumber(0)).await?
        {
            let taken = run
                .files
                .iter()
                .filter(|file| state == RunState::Published && removals.is_file_pruned(&run, file));
            for file in taken {
                affected.extend((affected.last() != Some(&run.number)).then_some(run.number));
                if !earlier.is_file_pruned(&run, file) {
                    (report.files, report.rows, report.bytes) = (
                        report.files + 1,
                        report.rows + file.rows,
                        report.bytes + file.bytes,
                    );
                }
            }
        }
        let Some(at_ms) = execute_at_ms else {
            return Ok(report);
        };
        make_directories(place).await?;
        if report.files > 0 {
            let mut removal = Removal::default();
            (removal.at_ms, removal.pruned) = (at_ms, Some(days));
            removal.record(place).await?;
            failpoint!("prune.days_recorded");
        }
        if let Some(context) = hive {
            hive::register(context, place).await?;
        }
        for number in affected {
            let run = loader_dataset::commit::latest::read_manifest(place, number).await?;
            removals.delete_pruned(place, &run).await?;
        }
        Ok(report)
    })
}
