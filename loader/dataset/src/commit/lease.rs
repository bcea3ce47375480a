//! The lease of a staging directory: a file that its owner rewrites periodically. It only detects dead runs;
//! correctness does not depend on it.

use std::sync::Arc;
use std::time::Duration;

use loader_store::{Entry, Store, StorePath};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::DatasetLocation;

/// The minimum timeout of one renewal.
const SHORTEST_BEAT: Duration = Duration::from_secs(5);

/// The contents of a lease file. The file's modification time gives the lease's age.
#[derive(Debug, Serialize, Deserialize)]
struct LeaseText {
    pid: u32,
    /// The age beyond which the owner counts as dead.
    timeout_ms: u64,
}

/// The text of a lease.
pub(super) fn text(timeout: Duration) -> bytes::Bytes {
    let text = LeaseText {
        pid: std::process::id(),
        timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
    };
    // Serializing numbers cannot fail, and an empty lease only means that the timeout is unknown.
    serde_json::to_vec(&text).unwrap_or_default().into()
}

/// Returns the timeout stored in a lease, or `unknown` if it is unreadable, for example during a renewal.
pub(super) async fn timeout_of(store: &dyn Store, lease: &Entry, unknown: Duration) -> Duration {
    let read = store.read(&lease.path).await.ok();
    read.and_then(|text| serde_json::from_slice::<LeaseText>(&text).ok())
        .map_or(unknown, |text| Duration::from_millis(text.timeout_ms))
}

/// A lease that had expired when it was checked.
#[derive(Debug)]
pub(super) struct ExpiredLease {
    path: StorePath,
    modified_ms: i64,
    timeout: Duration,
}

impl ExpiredLease {
    pub(super) fn new(lease: Entry, timeout: Duration) -> Self {
        Self {
            path: lease.path,
            modified_ms: lease.modified_ms,
            timeout,
        }
    }

    pub(super) const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the time that a live owner needs to renew once the store recovers: the rest of a failing
    /// heartbeat, plus the next one.
    pub(super) fn next_beat(&self) -> Duration {
        self.timeout / 2
    }

    /// Returns true if the lease has still not been renewed. A missing lease was released.
    pub(super) async fn is_still_expired(&self, store: &dyn Store) -> loader_store::Result<bool> {
        let now = store.stat(&self.path).await?;
        Ok(now.is_none_or(|lease| lease.modified_ms == self.modified_ms))
    }
}

/// The heartbeat: rewrites the lease until it is ended or dropped.
#[derive(Debug)]
pub(super) struct Lease {
    /// Cancelled when the directory turns out to be gone.
    pub(super) lost: CancellationToken,
    ending: CancellationToken,
    heartbeat: AbortOnDropHandle<()>,
}

impl Lease {
    pub(super) fn keep(location: &DatasetLocation, path: StorePath, timeout: Duration) -> Self {
        let lost = CancellationToken::new();
        let ending = CancellationToken::new();
        let store = Arc::clone(&location.store);
        #[expect(clippy::disallowed_methods, reason = "the handle aborts it on drop")]
        let heartbeat = tokio::spawn(heartbeat(
            store,
            path,
            timeout,
            lost.clone(),
            ending.clone(),
        ));
        Self {
            lost,
            ending,
            heartbeat: AbortOnDropHandle::new(heartbeat),
        }
    }

    /// Stops the heartbeat between two renewals. A cancelled renewal would leave an open file on HDFS, and
    /// could recreate the lease after its owner has deleted it.
    pub(super) async fn end(self) {
        self.ending.cancel();
        if tokio::time::timeout(SHORTEST_BEAT, self.heartbeat)
            .await
            .is_err()
        {
            tracing::debug!("timed out waiting for the last lease renewal");
        }
    }
}

async fn heartbeat(
    store: Arc<dyn Store>,
    path: StorePath,
    timeout: Duration,
    lost: CancellationToken,
    ending: CancellationToken,
) {
    let every = timeout / 4;
    let mut ticks = tokio::time::interval(every.max(Duration::from_millis(10)));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    ticks.tick().await;
    let mut troubled = false;
    while ending.run_until_cancelled(ticks.tick()).await.is_some() {
        // A hung call must not block later renewals.
        let beat = store.replace(&path, text(timeout));
        match tokio::time::timeout(every.max(SHORTEST_BEAT), beat).await {
            Ok(Ok(())) => {
                if std::mem::take(&mut troubled) {
                    tracing::info!("lease renewal recovered");
                }
            }
            Ok(Err(loader_store::Error::ParentMissing { .. })) => {
                lost.cancel();
                return;
            }
            // Log once per outage, not once per renewal.
            _ if std::mem::replace(&mut troubled, true) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot renew the lease, retrying"),
            Err(_) => tracing::warn!("lease renewal timed out, retrying"),
        }
    }
}
