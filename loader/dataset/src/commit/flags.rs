//! Flags of fixed names for schedulers, by the clock of the grouping's zone: `ready/2026-11-30/13` for a complete hour, and
//! `ready/2026-11-30/_SUCCESS` for a complete day. They are empty, so they need no space.

use std::collections::BTreeSet;

use jiff::Timestamp;
use jiff::civil::Date;
use loader_store::{Error as StoreError, Store, StorePath, ops};

use super::latest::{exists, latest_manifest};
use crate::layout::SUCCESS;
use crate::manifest::Manifest;
use crate::{DatasetLocation, Error};

/// Returns the names of the day and of the hour at an instant. They sort by time, and all hours before [`SUCCESS`].
fn names_at(run: &Manifest, ms: i64) -> Option<(String, String)> {
    let time = Timestamp::from_millisecond(ms).ok()?;
    let clock = run.grouping.time_zone()?.to_datetime(time);
    Some((clock.date().to_string(), format!("{:02}", clock.hour())))
}

/// Writes the flags of the hours that a run claims, and of each day that ends with one of them and has its first hour.
pub(super) async fn write(location: &DatasetLocation, run: &Manifest) -> Result<(), Error> {
    let starts = run.complete_hours.iter().map(|hour| hour.hour_start_ms);
    let names: Vec<_> = starts
        .chain(run.complete_before_ms)
        .filter_map(|ms| names_at(run, ms))
        .collect();
    let store = &*location.store;
    let mut made = None;
    for [(day, hour), (next_day, _)] in names.array_windows() {
        let directory = location.layout.ready().join(day);
        if made.replace(day) != Some(day) {
            ops::make_all_directories(store, &directory).await?;
        }
        put(store, &directory.join(hour)).await?;
        if next_day != day
            && let Some(first) = first_hour(run, day)
            && exists(location, &directory.join(&first)).await?
        {
            put(store, &directory.join(SUCCESS)).await?;
        }
    }
    Ok(())
}

/// Returns the days to which a run has added rows after they got their [`SUCCESS`].
pub async fn changed_days(location: &DatasetLocation, run: &Manifest) -> Vec<String> {
    let open_ms = run
        .complete_hours
        .first()
        .map(|hour| hour.hour_start_ms)
        .or(run.complete_before_ms);
    let Some((open_day, _)) = open_ms.and_then(|ms| names_at(run, ms)) else {
        return Vec::new();
    };
    let mut spans = BTreeSet::new();
    for file in run.data_files() {
        let [first, last] =
            [file.min_event_time_ms, file.max_event_time_ms].map(|ms| Some(names_at(run, ms?)?.0));
        spans.extend(first.filter(|first| *first < open_day).zip(last));
    }

    let mut days = BTreeSet::new();
    for (first, last) in &spans {
        let all = std::iter::successors(first.parse::<Date>().ok(), |day| day.tomorrow().ok())
            .map(|day| day.to_string());
        days.extend(all.take_while(|day| day <= last && *day < open_day));
    }
    let mut changed = Vec::new();
    for day in days {
        // A day too many only repeats a daily job.
        if exists(location, &location.layout.ready().join(&day).join(SUCCESS))
            .await
            .unwrap_or(true)
        {
            changed.push(day);
        }
    }
    changed
}

fn first_hour(run: &Manifest, day: &str) -> Option<String> {
    Some(names_at(run, run.grouping.midnight_ms(day.parse().ok()?)?)?.1)
}

/// Creates an empty file, unless it exists.
pub(crate) async fn put(store: &dyn Store, flag: &StorePath) -> Result<(), StoreError> {
    match ops::with_retries(store, || store.put(flag, "".into())).await {
        Err(StoreError::AlreadyExists { .. } | StoreError::FileLease { .. }) => Ok(()),
        written => written,
    }
}

/// Deletes the flags that the newest run does not support, as after a rewind.
pub(super) async fn retract(location: &DatasetLocation) -> Result<(), Error> {
    let store = &*location.store;
    let days = ops::list_if_any(store, &location.layout.ready()).await?;
    if days.is_empty() {
        return Ok(());
    }
    let newest = latest_manifest(location).await?;
    let open = newest.and_then(|run| names_at(&run, run.complete_before_ms?));
    let (open_day, open_hour) = open.unwrap_or_default();
    for day in days.iter().filter(|day| day.name() >= &*open_day) {
        for flag in ops::list_if_any(store, &day.path).await?.iter().rev() {
            if (day.name(), flag.name()) >= (&open_day, &open_hour) {
                ops::delete(store, &flag.path).await?;
            }
        }
    }
    Ok(())
}
