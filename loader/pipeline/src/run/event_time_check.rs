//! Keeps a first run from fixing an event time that fits none of its records.

use loader_dataset::commit::compose::CompletedTasks;
use loader_rows::partitioner::{EventTimeSource, Grouping};
use loader_rows::untaken::{Kind, Untaken};

use crate::error::{Error, Exit};

/// Returns the column that is the first source of event times, if directories depend on it.
fn time_column(grouping: &Grouping) -> Option<&str> {
    match grouping.event_time.first()? {
        EventTimeSource::Column { column, .. } => grouping
            .keys
            .iter()
            .any(|key| key.time.is_some())
            .then_some(column),
        EventTimeSource::RecordTimestamp => None,
    }
}

/// Counts the rows whose value in that column was no use.
pub(crate) fn unusable_times(grouping: &Grouping, untaken: &Untaken) -> u64 {
    let all = [Kind::BadTimes, Kind::UnreadableTimes, Kind::MisfitValues]
        .into_iter()
        .flat_map(|kind| untaken.names(kind));
    all.filter(|(name, _)| Some(name.as_str()) == time_column(grouping))
        .map(|(_, tally)| tally.count)
        .sum()
}

/// Returns true if a record was rejected for a time in another unit. One that is merely old needs only a retry.
pub(crate) fn has_wrong_unit(reason: &str) -> bool {
    reason.contains("(column ")
        && [
            "the event time 1970-01",
            "ms since 1970",
            "beyond all years",
        ]
        .iter()
        .any(|sign| reason.contains(sign))
}

pub(crate) const fn fits_no_record(rows: u64, unusable: u64, rejects_unit: bool) -> bool {
    unusable >= rows && (unusable > 0 || rejects_unit)
}

pub(crate) fn refusal(grouping: &Grouping) -> Error {
    let column = time_column(grouping).unwrap_or_default();
    Error::Table {
        exit: Exit::Data,
        problem: format!(
            "no record has a usable event time in `{column}`, and the first run would fix that grouping"
        ),
        remedy: format!(
            "for numbers, name their unit in `grouping.event_time`, as in {{ column = {column:?}, unit = \"s\" }}; for old events, raise \
             `grouping.max_past`; for text in another spelling, add `[drift]` and declare the column as \"timestamp_us\"; nothing was published"
        ),
    }
}

pub(crate) fn check_first_run(
    grouping: &Grouping,
    completed: &CompletedTasks,
) -> Result<(), Error> {
    let reports = || completed.reports.values();
    let rows = reports()
        .flat_map(|report| &report.ranges)
        .map(|range| range.counts.rows)
        .sum();
    let rejects_unit = reports()
        .flat_map(|report| &report.rejected_samples)
        .any(|sample| has_wrong_unit(sample));
    let fits_some = reports().any(|report| report.event_time_from.first() > Some(&0));

    if !fits_some
        && fits_no_record(
            rows,
            unusable_times(grouping, &completed.untaken()),
            rejects_unit,
        )
    {
        return Err(refusal(grouping));
    }
    Ok(())
}
