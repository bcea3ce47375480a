//! The event times of each window's records, for jobs whose directories go by another time than the windows.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Window;
use crate::marks::EventTime;
use crate::ranges::Ranges;
use crate::rules::Rules;
use crate::{floor, unsigned};

/// The hours of every time zone begin at a multiple of this.
const QUARTER_HOUR_MS: i64 = 900_000;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventTimes {
    source: EventTime,
    /// By the start of the window.
    windows: BTreeMap<i64, Dated>,
}

/// The records of a window whose event time is known.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Dated {
    records: u64,
    /// Their times, in whole quarters of an hour.
    times: Ranges,
}

impl EventTimes {
    /// Forgets the windows that are no longer kept, or all if the job groups by another time now.
    pub(crate) fn retain(&mut self, rules: &Rules) {
        self.windows = self.windows.split_off(&rules.since_ms);
        if self.source != rules.fields.event_time {
            self.source.clone_from(&rules.fields.event_time);
            self.clear();
        }
    }

    pub(super) fn clear(&mut self) {
        self.windows.clear();
    }

    pub(super) fn add(&mut self, window_start_ms: i64, event_ms: i64, rules: &Rules) {
        let dated = self.windows.entry(window_start_ms).or_default();
        dated.records += 1;
        if rules.window_of(event_ms).is_some() {
            let start = floor(event_ms, QUARTER_HOUR_MS);
            dated
                .times
                .add(unsigned(start)..unsigned(start + QUARTER_HOUR_MS));
        }
    }

    /// Extends the hour of a directory over the windows that hold records of it, or may hold some.
    pub(crate) fn widen(
        &self,
        hour: Range<i64>,
        windows: &BTreeMap<i64, Box<Window>>,
        rules: &Rules,
    ) -> Range<i64> {
        let Some(asked_ms) = rules.directory_asked_ms else {
            return hour;
        };
        // Without a limit, a stream that never pauses would keep every hour open.
        let undated_until_ms = match rules.max_delay_ms {
            Some(delay_ms) => hour.end.saturating_add(delay_ms),
            None => asked_ms.max(hour.end + rules.grace_ms),
        };
        let overlaps = |times: Range<u64>| {
            times.start < unsigned(hour.end) && unsigned(hour.start) < times.end
        };
        let mut widened = hour.clone();
        for (start, window) in windows {
            let dated = self.windows.get(start);
            let has_undated = window.known_records() > dated.map_or(0, |dated| dated.records);
            if (has_undated && (hour.end..undated_until_ms).contains(start))
                || dated.is_some_and(|dated| dated.times.iter().any(overlaps))
            {
                widened = widened.start.min(*start)..widened.end.max(start + rules.window_ms);
            }
        }
        widened
    }
}
