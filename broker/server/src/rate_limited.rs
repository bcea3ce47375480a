//! Rate limiting for log lines that clients can trigger. Each call site logs once per ten seconds, with the
//! number of suppressed lines.

use std::time::{Duration, Instant};

use broker_common::sync::Mutex;

/// Minimum interval between lines from one call site.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);

/// The time of a call site's last line, and the number suppressed since.
#[derive(Debug, Default)]
pub(crate) struct RateLimiter(Mutex<(Option<Instant>, u64)>);

impl RateLimiter {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new((None, 0)))
    }

    /// Returns the suppressed count if a line is due; otherwise increments it.
    pub(crate) fn due(&self, now: Instant, interval: Duration) -> Option<u64> {
        let mut state = self.0.lock();
        let (last, others) = &mut *state;
        if last.is_some_and(|last| now.duration_since(last) < interval) {
            *others += 1;
            return None;
        }
        *last = Some(now);
        Some(std::mem::take(others))
    }
}

/// Like [`tracing::warn`], but at most once per ten seconds per call site.
macro_rules! warn_rate_limited {
    ($($line:tt)*) => {{
        static LIMITER: $crate::rate_limited::RateLimiter = $crate::rate_limited::RateLimiter::new();
        if let Some(others) = LIMITER.due(std::time::Instant::now(), $crate::rate_limited::INTERVAL) {
            let others = (others > 0).then_some(others);
            tracing::warn!(others, $($line)*);
        }
    }};
}
pub(crate) use warn_rate_limited;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_counts_the_suppressed_ones() {
        let (seldom, begin) = (RateLimiter::new(), Instant::now());
        assert_eq!(seldom.due(begin, INTERVAL), Some(0));
        assert_eq!(seldom.due(begin, INTERVAL), None);
        assert_eq!(seldom.due(begin + INTERVAL / 2, INTERVAL), None);
        assert_eq!(seldom.due(begin + INTERVAL, INTERVAL), Some(2));
        assert_eq!(seldom.due(begin + INTERVAL * 2, INTERVAL), Some(0));
    }
}
