//! The pauses that a broker announces to a client above its quota. The broker reads nothing from the connection
//! meanwhile, so the client's timeouts start again at the end of a pause.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_common::sync::Mutex;
use tokio::time::Instant;
use tracing::warn;

/// The pauses of one connection.
#[derive(Debug)]
pub(crate) struct ThrottleState {
    last_end: Mutex<Option<Instant>>,
    /// Shared by a client's connections, so that it warns once.
    has_warned: Arc<AtomicBool>,
}

impl ThrottleState {
    pub(crate) const fn new(has_warned: Arc<AtomicBool>) -> Self {
        Self {
            last_end: Mutex::new(None),
            has_warned,
        }
    }

    /// Notes the throttle time of a response.
    pub(crate) fn note(&self, address: &str, throttle_time_ms: i32) {
        let Ok(pause_ms @ 1..) = u64::try_from(throttle_time_ms) else {
            return;
        };
        *self.last_end.lock() = Some(Instant::now() + Duration::from_millis(pause_ms));
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                address,
                pause_ms, "the broker slows this client down: it exceeds its quota"
            );
        }
    }

    /// Returns the end of the last pause.
    pub(crate) fn last_end(&self) -> Option<Instant> {
        *self.last_end.lock()
    }

    /// Returns the deadline of a call that began at `begun` and may take `limit`.
    pub(crate) fn deadline(&self, begun: Instant, limit: Duration) -> Instant {
        self.last_end().map_or(begun, |end| end.max(begun)) + limit
    }

    /// Waits for `work`. Returns `None` after its [deadline](Self::deadline). As cancel safe as `work`.
    pub(crate) async fn timeout<T>(
        &self,
        begun: Instant,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let mut work = std::pin::pin!(work);
        loop {
            let deadline = self.deadline(begun, limit);
            match tokio::time::timeout_at(deadline, &mut work).await {
                Ok(done) => return Some(done),
                Err(_) if self.deadline(begun, limit) > deadline => {}
                Err(_) => return None,
            }
        }
    }
}
