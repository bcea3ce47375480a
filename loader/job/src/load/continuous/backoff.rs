//! The pause after a failed turn or maintenance.

use std::time::Duration;

use tokio::time::Instant;

use crate::Period;

const MAX_PAUSE: Duration = Duration::from_secs(300);

/// A pause that doubles with each failure in a row.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    pause: Duration,
    failed_at: Option<Instant>,
}

impl Backoff {
    pub(super) fn record(&mut self, has_failed: bool, every: Period) {
        let last = if self.has_failed() {
            self.pause
        } else {
            every.as_duration()
        };
        self.pause = last.saturating_mul(2).min(MAX_PAUSE);
        self.failed_at = has_failed.then(Instant::now);
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failed_at.is_some()
    }

    pub(super) fn is_over(&self) -> bool {
        self.failed_at
            .is_none_or(|time| time.elapsed() >= self.pause)
    }
}
