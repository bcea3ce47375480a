//! The check of a rewind for rows that were erased since their run.

use loader_dataset::DatasetLocation;
use loader_dataset::manifest::Manifest;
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
                        || run.given_up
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
