//! The event times of each window's records, for jobs whose directories and windows use different times.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Window;
use crate::headers::EventTime;
use crate::ranges::RangeSet;
use crate::settings::AuditSettings;
use crate::{floor, unsigned};

/// The hours of every time zone begin at a multiple of this.
const QUARTER_HOUR_MS: i64 = 900_000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventTimes {
    source: EventTime,
    /// By the start of the window.
    windows: BTreeMap<i64, DatedRecords>,
}

/// The records of a window whose event time is known.
#[derive(Debug, Default, Serialize, Deserialize)]
struct DatedRecords {
    records: u64,
    /// Their times, in whole quarters of an hour.
    times: RangeSet,
    /// True if a record was read whose event time is unknown.
    has_others: bool,
}

impl EventTimes {
    /// Forgets the windows that are no longer kept, or all if the job groups by another time now.
    pub(crate) fn retain(&mut self, settings: &AuditSettings) {
        self.windows = self.windows.split_off(&settings.since_ms);
        if self.source != settings.fields.event_time {
            self.source.clone_from(&settings.fields.event_time);
            self.clear();
        }
    }

    pub(super) fn clear(&mut self) {
        self.windows.clear();
    }

    pub(super) fn add(
        &mut self,
        window_start_ms: i64,
        event_ms: Option<i64>,
        settings: &AuditSettings,
    ) {
        let dated = self.windows.entry(window_start_ms).or_default();
        let Some(event_ms) = event_ms else {
            dated.has_others = true;
            return;
        };
        dated.records += 1;
        if settings.window_of(event_ms).is_some() {
            let start = floor(event_ms, QUARTER_HOUR_MS);
            dated
                .times
                .add(unsigned(start)..unsigned(start + QUARTER_HOUR_MS));
        }
    }

    /// Returns the windows that hold records of an hour's directory. Within `reach`, so may any record whose event time
    /// is unknown.
    pub(crate) fn windows_of<'a>(
        &'a self,
        (hour, reach): (&'a Range<i64>, &'a Range<i64>),
        windows: &'a BTreeMap<i64, Box<Window>>,
    ) -> impl Iterator<Item = i64> {
        let overlaps = |times: Range<u64>| {
            times.start < unsigned(hour.end) && unsigned(hour.start) < times.end
        };
        windows.iter().filter_map(move |(start, window)| {
            let dated = self.windows.get(start);
            let has_undated = match self.source.is_counted {
                true => dated.is_some_and(|dated| dated.has_others),
                false => window.known_records() > dated.map_or(0, |dated| dated.records),
            };
            let has_dated = dated.is_some_and(|dated| dated.times.iter().any(overlaps));
            (has_dated || (has_undated && reach.contains(start))).then_some(*start)
        })
    }
}
