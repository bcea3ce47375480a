//! The checks of a rewind for rows and rejected records that were removed since their run.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::run_removal::is_removed;
use loader_dataset::manifest::{Manifest, RunKind, SupersededFile};
use loader_dataset::removals::{ErasedRows, Removals};

use super::history::RewindHistory;
use crate::error::{Error, refused};

/// Refuses to rewind a run that has lost rows to an erasure, because the next load would store them again.
pub(crate) async fn refuse_erased(
    place: &DatasetLocation,
    history: &RewindHistory,
) -> Result<(), Error> {
    let holds = |run: &Manifest, rows: &ErasedRows| {
        let mut ranges = run.ranges.iter().filter(|range| {
            range.topic.as_str() == rows.topic && range.partition == rows.partition
        });
        let has_offsets = ranges.any(|range| {
            rows.offsets
                .iter()
                .any(|offset| (range.start..range.end).contains(offset))
        });
        match rows.in_table.as_ref().map(|scope| scope.run) {
            None => run.number == rows.run,
            Some(Some(own)) => run.number == own,
            Some(None) => {
                run.number <= rows.run
                    && (has_offsets
                        || run.kind().is_lost()
                        || (rows.offsets.is_empty() && !run.schema.coordinates))
            }
        }
    };
    let runs = &history.taken_back;
    let mut found = runs.iter().find(|run| {
        run.converted
            .as_ref()
            .is_some_and(|origin| origin.erasures > 0)
    });
    Removals::read_since(place, i64::MIN, &mut |_, rows| {
        found = found.or_else(|| runs.iter().find(|run| holds(run, &rows)));
    })
    .await?;
    found.map_or(Ok(()), |run| {
        Err(refused(
            format!(
                "rows were erased from {}, and the next load would store them again",
                run.number.directory()
            ),
            "add --allow-erased, and run `logferry erase` again after that load",
        ))
    })
}

/// Refuses to rewind a retry unless the files that would count again are intact.
pub(super) async fn require_superseded(
    place: &DatasetLocation,
    history: &RewindHistory,
) -> Result<(), Error> {
    let Some(target) = &history.target else {
        return Ok(());
    };
    if history.taken_back.iter().all(|run| !run.kind().is_retry()) {
        return Ok(());
    }
    let removals = Removals::read(place).await?;
    for retry in &history.taken_back {
        for file in retry.superseded() {
            // A conversion does not copy superseded files.
            if retry.kind() == RunKind::ConvertedRetry
                || (file.run.number <= target.number && !is_intact(place, &removals, file).await?)
            {
                return Err(Error::NotReloadable {
                    problem: format!(
                        "{} retried the records of {}/{}, which is damaged, pruned, or was not converted; only a rewind of its run too reads them again",
                        retry.number.directory(),
                        file.run.number.directory(),
                        file.path
                    ),
                });
            }
        }
    }
    Ok(())
}

async fn is_intact(
    place: &DatasetLocation,
    removals: &Removals,
    file: &SupersededFile,
) -> Result<bool, Error> {
    let run = read_manifest(place, file.run.number).await?;
    let Some(published) = run.files.iter().find(|one| one.path == file.path) else {
        return Ok(false);
    };
    Ok(!removals.is_file_pruned(&run, published)
        && !is_removed(place, run.number).await?
        && removals.intact(place, &run, published).await?.is_some())
}
