//! A jump-resistant wall clock for irreversible operations: retention and compaction.
//!
//! ```text
//!            wall clock jumps ahead          and back
//!  wall  ────────────┐                   ┌────────────
//!                    └───────────────────┘              (downwards is later)
//!  here  ─────────────────────────────────────────────  follows the monotonic clock
//! ```
//! The wall clock is trusted while it tracks the monotonic clock. A forward jump is accepted only after a
//! [day](DOUBT) of steady running; a backward jump is accepted immediately, since that deletes less. So a
//! clock error shorter than a day never deletes records early, and a clock that was corrected after startup
//! takes effect a day later.
//!
//! At startup there is no monotonic reference. If the data directory was last written more than an
//! [hour](GAP) ago, either the broker was down that long or the clock jumped. Time then continues from the
//! last write, and the gap is also accepted a day later. Consumers that were down as well get that day to
//! catch up.

use std::time::Duration;

use broker_common::{quantity::millis, sync::Mutex};
use tracing::{info, warn};

use crate::clock::Clock;

/// The time for which the wall clock must run steadily after a jump before it is trusted.
const DOUBT: Duration = Duration::from_secs(24 * 3600);
/// Longest time without a write to the data directory that is taken for an ordinary restart.
const GAP: Duration = Duration::from_secs(3600);
/// A jump that is worth a line in the log.
const NOTABLE_MS: i64 = 60_000;

/// See the module.
#[derive(Debug)]
pub(crate) struct SteadyClock(Mutex<ClockState>);

#[derive(Debug, Clone, Copy)]
struct ClockState {
    /// The trusted difference between wall clock and monotonic clock, in milliseconds.
    offset_ms: i64,
    /// The monotonic time of the last reading.
    seen: Duration,
    /// A difference that is not trusted yet, and the time it was first seen.
    doubted: Option<(i64, Duration)>,
}

impl SteadyClock {
    /// Starts from the wall clock, or from when the data directory was written last if that is long ago.
    pub(crate) fn new(clock: &dyn Clock, last_written_ms: Option<i64>) -> Self {
        let (now_ms, seen) = (clock.now_ms(), clock.monotonic());
        let state = ClockState {
            offset_ms: now_ms.saturating_sub(millis(seen)),
            seen,
            doubted: None,
        };
        let gap_ms = last_written_ms.map_or(0, |last| now_ms.saturating_sub(last));
        if gap_ms <= millis(GAP) {
            return Self(Mutex::new(state));
        }
        warn!(
            gap_ms,
            "the data directory was last written long ago; unless the broker was down that long, the clock is \
             wrong. Retention and compaction ignore the gap for one day"
        );
        Self(Mutex::new(ClockState {
            offset_ms: state.offset_ms.saturating_sub(gap_ms),
            doubted: Some((state.offset_ms, seen)),
            ..state
        }))
    }

    /// Milliseconds since the epoch.
    pub(crate) fn now_ms(&self, clock: &dyn Clock) -> i64 {
        let mut state = self.0.lock();
        state.look(clock.now_ms(), clock.monotonic())
    }
}

impl ClockState {
    fn look(&mut self, wall_ms: i64, monotonic: Duration) -> i64 {
        let offset_ms = wall_ms.saturating_sub(millis(monotonic));
        // A clock that is being slewed runs a little faster or slower.
        let slack_ms = millis(monotonic.saturating_sub(self.seen)) / 64 + 1;
        self.seen = monotonic;
        let is_near = |other: i64| offset_ms.saturating_sub(other).saturating_abs() <= slack_ms;
        if is_near(self.offset_ms) {
            self.offset_ms = offset_ms;
            self.doubted = None;
        } else {
            let since = match self.doubted {
                Some((doubted_ms, since)) if is_near(doubted_ms) => since,
                _ => {
                    self.note_jump(offset_ms);
                    monotonic
                }
            };
            self.doubted = Some((offset_ms, since));
            if monotonic.saturating_sub(since) >= DOUBT {
                info!("the wall clock is trusted again");
                self.offset_ms = offset_ms;
                self.doubted = None;
            }
        }
        millis(monotonic).saturating_add(self.offset_ms.min(offset_ms))
    }

    fn note_jump(&self, offset_ms: i64) {
        let jump_ms = offset_ms.saturating_sub(self.offset_ms);
        if jump_ms.saturating_abs() >= NOTABLE_MS {
            warn!(
                jump_ms,
                "the wall clock jumped. Retention and compaction use the monotonic clock and accept a forward \
                 jump after one day; to accept it now, restart the broker within an hour"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const YEAR_MS: i64 = 365 * 24 * 3_600_000;
    const START_MS: i64 = 1_700_000_000_000;

    fn state() -> ClockState {
        ClockState {
            offset_ms: START_MS,
            seen: Duration::ZERO,
            doubted: None,
        }
    }

    #[test]
    fn a_year_ahead_and_back_moves_nothing_but_the_timer() {
        let mut state = state();
        let right = |hours: u32| START_MS + millis(hours * HOUR);
        assert_eq!(state.look(right(1), HOUR), right(1));
        assert_eq!(state.look(right(2) + YEAR_MS, 2 * HOUR), right(2));
        assert_eq!(state.look(right(20) + YEAR_MS, 20 * HOUR), right(20));
        assert_eq!(state.look(right(21), 21 * HOUR), right(21));
        assert_eq!(state.doubted, None);
    }

    #[test]
    fn a_jump_ahead_that_lasts_a_day_is_trusted() {
        let mut state = state();
        let jumped = |hours: u32| START_MS + YEAR_MS + millis(hours * HOUR);
        assert_eq!(state.look(jumped(1), HOUR), START_MS + millis(HOUR));
        assert_eq!(
            state.look(jumped(24), 24 * HOUR),
            START_MS + 24 * millis(HOUR)
        );
        assert_eq!(state.look(jumped(25), 25 * HOUR), jumped(25));
    }

    #[test]
    fn a_second_jump_restarts_the_day() {
        let mut state = state();
        state.look(START_MS + YEAR_MS, HOUR);
        state.look(START_MS + 2 * YEAR_MS, 20 * HOUR);
        let late = state.look(START_MS + 2 * YEAR_MS + millis(10 * HOUR), 30 * HOUR);
        assert_eq!(late, START_MS + millis(30 * HOUR));
    }

    #[test]
    fn a_jump_back_is_followed_and_the_way_forward_again_too() {
        let mut state = state();
        let right = |hours: u32| START_MS + millis(hours * HOUR);
        assert_eq!(state.look(right(1) - YEAR_MS, HOUR), right(1) - YEAR_MS);
        assert_eq!(state.look(right(2), 2 * HOUR), right(2));
    }

    #[test]
    fn a_slewed_clock_is_trusted() {
        let mut state = state();
        for hours in 1..100 {
            let slewed = START_MS + millis(hours * HOUR) + i64::from(hours) * 1000;
            assert_eq!(state.look(slewed, hours * HOUR), slewed);
        }
    }

    #[derive(Debug)]
    struct Fixed;

    impl Clock for Fixed {
        fn now_ms(&self) -> i64 {
            START_MS
        }
        fn monotonic(&self) -> Duration {
            HOUR
        }
    }

    #[test]
    fn a_start_long_after_the_last_write_continues_from_there() {
        let long_ago = START_MS - YEAR_MS;
        assert_eq!(
            SteadyClock::new(&Fixed, Some(long_ago)).now_ms(&Fixed),
            long_ago
        );
        for last in [None, Some(START_MS - 60_000), Some(START_MS + YEAR_MS)] {
            assert_eq!(SteadyClock::new(&Fixed, last).now_ms(&Fixed), START_MS);
        }
    }
}
