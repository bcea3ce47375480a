//! The settings and the time of one pass, and the windows that its report covers.

use std::ops::Range;

use crate::headers::MarkSources;
use crate::{DAY_MS, HOUR_MS, ceil, floor};

/// The hours that a report covers by default.
const HOURS: i64 = 48;

/// The settings and the time of one pass.
#[derive(Debug, Clone)]
pub(crate) struct AuditSettings {
    pub(crate) window_ms: i64,
    pub(crate) grace_ms: i64,
    pub(crate) silence_ms: i64,
    pub(crate) allow_unmarked: bool,
    /// The start of the oldest window that is kept.
    pub(crate) since_ms: i64,
    /// The start of the pass. Every observation comes after it.
    pub(crate) now_ms: i64,
    pub(crate) fields: MarkSources,
    /// The time of the first request, if the audit is about one hour's directory.
    pub(crate) directory_asked_ms: Option<i64>,
    pub(crate) max_delay_ms: Option<i64>,
}

impl AuditSettings {
    /// Returns the default settings for a pass at `now_ms`.
    #[cfg(test)]
    pub(crate) fn for_test(since_ms: i64, now_ms: i64) -> Self {
        Self {
            window_ms: 600_000,
            grace_ms: 300_000,
            silence_ms: HOUR_MS,
            allow_unmarked: false,
            since_ms,
            now_ms,
            fields: MarkSources::default(),
            directory_asked_ms: None,
            max_delay_ms: None,
        }
    }

    /// The end of the newest window that is kept.
    pub(crate) const fn until_ms(&self) -> i64 {
        floor(self.now_ms + DAY_MS, HOUR_MS)
    }

    /// The time from which a first audit reads records. Those just before the oldest window may have sequences among
    /// that window's.
    pub(crate) const fn read_from_ms(&self) -> i64 {
        self.since_ms - self.window_ms
    }

    /// Returns the start of a time's window, if it is kept.
    pub(crate) fn window_of(&self, ms: i64) -> Option<i64> {
        let is_kept = (self.since_ms..self.until_ms()).contains(&ms);
        is_kept.then(|| floor(ms, self.window_ms))
    }

    /// Returns true if a pass at `earlier_ms` may have dropped data that belongs in the windows: its clock was ahead,
    /// or it was more than a day back and found times that it could not place.
    pub(crate) fn distrusts(&self, earlier_ms: i64, has_undated: impl FnOnce() -> bool) -> bool {
        earlier_ms > self.now_ms + HOUR_MS || (earlier_ms < self.now_ms - DAY_MS && has_undated())
    }

    /// Returns the times by which a record's window may precede and follow its event time, if there is a limit.
    pub(crate) fn event_time_tolerance(&self) -> (i64, Option<i64>) {
        let delay_ms = if self.fields.event_time.is_counted {
            Some(0)
        } else {
            self.max_delay_ms
        };
        (self.grace_ms.min(delay_ms.unwrap_or(i64::MAX)), delay_ms)
    }

    /// Returns the time by which a window's records are expected.
    pub(crate) const fn deadline(&self, window_start_ms: i64) -> i64 {
        window_start_ms + self.window_ms + self.grace_ms
    }

    /// Returns the end of the newest window whose deadline has passed at `ms`.
    pub(crate) const fn due_before(&self, ms: i64) -> i64 {
        floor(ms.saturating_sub(self.grace_ms), self.window_ms)
    }
}

/// The windows that a report covers. Times are rounded outwards to whole windows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Question {
    /// The start. Default: 48 hours before the end.
    pub from_ms: Option<i64>,
    /// The exclusive end. Default: the last window that has records or is past its deadline.
    pub to_ms: Option<i64>,
    /// List each window, besides each hour.
    pub windows: bool,
}

impl Question {
    /// Returns the windows to report. `last_ms` is the end of the last window with records.
    pub(crate) fn range(&self, settings: &AuditSettings, last_ms: i64) -> Range<i64> {
        let newest = self.to_ms.unwrap_or(settings.now_ms);
        let usual = floor(newest.saturating_sub(HOURS * HOUR_MS), HOUR_MS);
        let usual = if newest > settings.since_ms {
            usual.max(settings.since_ms)
        } else {
            usual
        };
        let from = floor(self.from_ms.unwrap_or(usual), settings.window_ms);
        let to = self
            .to_ms
            .unwrap_or_else(|| last_ms.max(settings.due_before(settings.now_ms)));
        from..ceil(to, settings.window_ms).max(from + settings.window_ms)
    }
}

/// Returns the start of the oldest hour that an audit keeps.
pub(crate) const fn oldest_kept_ms(now_ms: i64, keep_ms: i64) -> i64 {
    floor(now_ms - keep_ms, HOUR_MS)
}
