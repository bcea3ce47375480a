//! An injectable wall clock, so that tests control time.

use std::{
    fmt::Debug,
    sync::LazyLock,
    time::{Duration, Instant},
};

/// The origin of [`Clock::monotonic`].
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The broker's source of wall-clock time, for append times and the limit on future timestamps.
///
/// Nothing measures a duration with the wall clock; timeouts use the runtime's monotonic timer.
pub trait Clock: Debug + Send + Sync {
    /// Milliseconds since the epoch, UTC.
    fn now_ms(&self) -> i64;

    /// Time since some moment in the life of the process. Never goes back and never jumps; by default the
    /// machine's monotonic timer.
    fn monotonic(&self) -> Duration {
        START.elapsed()
    }
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now_ms(&self) -> i64 {
        jiff::Timestamp::now().as_millisecond()
    }
}
