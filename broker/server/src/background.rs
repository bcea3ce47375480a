//! Background tasks: housekeeping and compaction on every broker, and `membership` in a cluster.

use std::time::Duration;

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

pub(crate) mod compaction;
pub(crate) mod housekeeping;
pub(crate) mod membership;

/// Waits; false if the broker stops.
async fn pause_unless(stop: &CancellationToken, pause: Duration) -> bool {
    tokio::select! {
        () = stop.cancelled() => false,
        () = sleep(pause) => true,
    }
}
