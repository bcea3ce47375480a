//! The lease of a staging directory: a file that its owner rewrites periodically. It only detects dead runs;
//! correctness does not depend on it.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use loader_store::{Entry, Store, StorePath};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::DatasetLocation;

/// The minimum timeout of one renewal.
const SHORTEST_BEAT: Duration = Duration::from_secs(5);

/// The same for all processes that see each other in `/proc`: one boot, one namespace of process ids, and one user.
static PROCESS_SCOPE: LazyLock<Option<String>> = LazyLock::new(|| {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let namespace = fs::metadata("/proc/self/ns/pid").ok()?.ino();
    let user = fs::metadata("/proc/self").ok()?.uid();
    let has_own_ids = fs::read_link("/proc/self").ok()?.to_str()?.parse() == Ok(std::process::id());
    has_own_ids.then(|| format!("{} {namespace} {user}", boot.trim()))
});

/// The contents of a lease file. The file's modification time gives the lease's age.
#[derive(Debug, Serialize, Deserialize)]
struct LeaseText {
    pid: u32,
    /// The owner's [`PROCESS_SCOPE`].
    #[serde(default)]
    scope: Option<String>,
    /// The age beyond which the owner counts as dead.
    timeout_ms: u64,
}

/// The text of a lease.
pub(super) fn text(timeout: Duration) -> bytes::Bytes {
    let text = LeaseText {
        pid: std::process::id(),
        scope: PROCESS_SCOPE.clone(),
        timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
    };
    // Serializing numbers cannot fail, and an empty lease only means that the timeout is unknown.
    serde_json::to_vec(&text).unwrap_or_default().into()
}

/// Returns the timeout stored in a lease, or `unknown` if it is unreadable, for example during a renewal. Returns `None` if
/// its owner is known to have ended.
pub(super) async fn timeout_of(
    store: &dyn Store,
    lease: &Entry,
    unknown: Duration,
) -> Option<Duration> {
    let read = store.read(&lease.path).await.unwrap_or_default();
    let Ok(text) = serde_json::from_slice::<LeaseText>(&read) else {
        return Some(unknown);
    };
    let is_local = text.scope.is_some() && text.scope == *PROCESS_SCOPE;
    let has_ended = is_local && matches!(fs::exists(format!("/proc/{}", text.pid)), Ok(false));
    (!has_ended).then(|| Duration::from_millis(text.timeout_ms))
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
