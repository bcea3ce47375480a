//! Finds the time from which an export's directories have all events of their hours, if the job does not start at the earliest offset.

use std::collections::BTreeMap;

use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_store::ops;

use super::destination::Destination;
use super::schedule::start_of;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::job::StartAt;

/// Returns milliseconds since the epoch, or `None` if the dataset's own claims decide. Call it before the root is claimed.
pub(super) async fn whole_from_ms(
    dataset: &OpenDataset,
    destination: &Destination,
) -> Result<Option<i64>, Error> {
    let place = &dataset.place;
    let first_run = || read_manifest(place, RunNumber(1));
    let first = match &dataset.session.job().source.start {
        StartAt::Earliest => return Ok(None),
        StartAt::Time(time) => return Ok(Some(time.as_millisecond())),
        StartAt::Latest => return Ok(Some(first_run().await?.planned_at_ms)),
        StartAt::Group(_) | StartAt::Connect(_) | StartAt::Offsets(_) => first_run().await?,
    };

    // If the earlier loader has written into the same root, the hour of the changeover is whole too.
    let changeovers = first_times(&first);
    let entries = ops::list_if_any(&*place.store, &destination.root).await?;
    if entries
        .iter()
        .all(|entry| entry.name().starts_with(['.', '_']))
    {
        return Ok(Some(changeovers.max().unwrap_or(first.planned_at_ms) + 1));
    }

    let ms = changeovers.min().unwrap_or(first.planned_at_ms);
    let into_period =
        |zone| Some(start_of(ms, &zone, 1)? - start_of(ms, &zone, destination.pattern.span_ms())?);
    Ok(first
        .grouping
        .time_zone()
        .and_then(into_period)
        .map(|passed| ms - passed))
}

/// Lists the earliest event time in each partition's first file.
fn first_times(run: &Manifest) -> impl Iterator<Item = i64> {
    let mut firsts = BTreeMap::new();
    for file in run.data_files() {
        for (range, ms) in file
            .ranges
            .iter()
            .zip(file.min_event_time_ms.into_iter().cycle())
        {
            let first = firsts
                .entry((&range.topic, range.partition))
                .or_insert((range.start, ms));
            *first = (range.start, ms).min(*first);
        }
    }
    firsts.into_values().map(|(_, ms)| ms)
}
