//! Background tasks: housekeeping, compaction and `disks` on every broker, and `membership` in a cluster.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use crate::{replica::partition::Partition, shared::Shared};

pub(crate) mod compaction;
pub(crate) mod disks;
pub(crate) mod housekeeping;
pub(crate) mod membership;

/// Waits; false if the broker stops.
async fn pause_unless(stop: &CancellationToken, pause: Duration) -> bool {
    tokio::select! {
        () = stop.cancelled() => false,
        () = sleep(pause) => true,
    }
}

async fn flush(shared: &Shared, partition: Arc<Partition>) {
    let monotonic = shared.clock.monotonic();
    let end_offset = partition.reader().offsets().log_end;
    let flushed = partition.flush_to(&shared.pool, end_offset, monotonic);
    match flushed.await {
        Ok(()) => debug!(partition = %partition.id(), end_offset, "flushed"),
        Err(error) => {
            warn!(partition = %partition.id(), error = error.message(), "cannot flush the log");
        }
    }
}
