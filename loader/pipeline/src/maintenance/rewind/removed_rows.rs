//! The checks of a rewind that concern rows which were erased or merged since their run.

use loader_dataset::DatasetLocation;
use loader_dataset::manifest::Manifest;
use loader_dataset::removals::{ErasedRows, Removals};

use super::history::RewindHistory;
use crate::error::{Error, refused};
use crate::followers::iceberg::IcebergContext;
use crate::followers::iceberg::follower::Access;
use crate::followers::iceberg::rewound::RewoundRows;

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
    Removals::read_visiting(place, &mut |_, rows| {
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

/// Refuses a rewind whose rows the dataset's table could not find again, unless `access` accepts that. Call it after
/// the checks of the source, because its advice is to delete rows.
pub(crate) async fn refuse_untraceable(
    context: &IcebergContext,
    place: &DatasetLocation,
    newest: &Manifest,
    manifest: &Manifest,
    access: Access,
) -> Result<(), Error> {
    if access == Access::Accept {
        return Ok(());
    }
    let (Some(follower), Some(rewind)) = (
        context.follower(place, Some(newest), access).await?,
        &manifest.rewind,
    ) else {
        return Ok(());
    };
    let rows = RewoundRows::find(&follower, &follower.open().await?, manifest, rewind).await?;
    if let Some((run, uri)) = rows.oldest_sharing_a_lost_file(&follower).await? {
        tracing::warn!(
            "this rewind stops the table, because its missing file {uri} may also have had rows of {}",
            run.directory()
        );
    }
    if access != Access::Read {
        return Ok(());
    }
    rows.obstacle().map_or(Ok(()), |obstacle| {
        Err(refused(
            format!("the table may have rows of these runs that cannot be told from others: {obstacle}"),
            "if that writer has made the table's newest snapshots, roll the table back to logferry's last one; or delete the rows of these runs with that writer, then add --accept-table; nothing was changed",
        ))
    })
}
