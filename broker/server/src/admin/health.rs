//! The broker's readiness, and the reasons when it is not ready.

use std::{
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use broker_common::sync::Mutex;
use tokio::time::timeout;
use tracing::warn;

use super::{AuditPage, Pages, observe::observe};
use crate::{mirrored::MirrorReport, shared::Shared};

/// Timeout for reading disk statistics; after it, the previous values are reported.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// The broker's health, tracked from before it opens until after it closes.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Set while the logs are open.
    broker: Mutex<Option<Weak<Shared>>>,
    stopping: AtomicBool,
    /// Held while sampling the logs and the disk.
    observing: Arc<tokio::sync::Mutex<()>>,
    /// Held while gathering the audit page.
    drawing: Arc<tokio::sync::Mutex<()>>,
}

impl Health {
    /// The logs are open.
    pub(crate) fn opened(&self, broker: &Arc<Shared>) {
        *self.broker.lock() = Some(Arc::downgrade(broker));
    }

    /// The broker has stopped accepting connections.
    pub(crate) fn draining(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// The logs are about to be closed.
    pub(crate) fn closing(&self) {
        self.draining();
        *self.broker.lock() = None;
    }

    fn broker(&self) -> Option<Arc<Shared>> {
        self.broker.lock().as_ref()?.upgrade()
    }
}

impl Pages for Health {
    fn reasons(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        let stopping = self.stopping.load(Ordering::Acquire);
        if stopping {
            reasons.push("the broker is stopping".to_owned());
        }
        let Some(broker) = self.broker() else {
            if !stopping {
                reasons.push("the logs are being opened".to_owned());
            }
            return reasons;
        };
        if broker
            .member
            .as_ref()
            .is_some_and(|member| !member.has_live_session())
        {
            reasons.push("the broker has no session with ZooKeeper".to_owned());
        } else if !broker.groups.is_loaded() {
            reasons.push("the consumer groups are being loaded".to_owned());
        } else if !broker.transactions.is_loaded() {
            reasons.push("the transactions are being loaded".to_owned());
        }
        let (online, offline) = broker.topics.count_partitions();
        if online == 0 && offline > 0 {
            let data_dir = broker.config.data_dir.display();
            reasons.push(format!(
                "every partition in {data_dir} is offline ({offline})"
            ));
        }
        reasons
    }

    fn sync_reasons(&self) -> Vec<String> {
        let mut reasons = self.reasons();
        match self
            .broker()
            .and_then(|broker| Some(broker.member.as_ref()?.lagging_replicas()))
        {
            None | Some(Some(0)) => {}
            Some(Some(count)) => {
                reasons.push(format!("replicas of this broker are catching up ({count})"));
            }
            Some(None) => reasons.push("the broker has not entered its cluster yet".to_owned()),
        }
        reasons
    }

    fn mirrors(&self) -> Option<Vec<MirrorReport>> {
        let broker = self.broker()?;
        Some(broker.mirrors.claims.reports(broker.clock.now_ms()))
    }

    /// Returns fresh metrics, or the previous sample if the disk times out. Cancel safe.
    async fn metrics(&self) -> Option<String> {
        let broker = self.broker()?;
        let look = |broker: &Shared| {
            observe(broker);
            broker.metrics.text()
        };
        let text = alone(&self.observing, &broker, look).await;
        let text = text.unwrap_or_else(|| broker.metrics.text());
        text.inspect_err(|error| warn!(%error, "cannot encode metrics"))
            .ok()
    }

    async fn audit(&self) -> Option<String> {
        let draw = |broker: &Shared| AuditPage::of_broker(broker).html();
        alone(&self.drawing, &self.broker()?, draw).await
    }
}

/// Runs a job that may block on the disk, unless that times out. A hung job keeps the lock, so other requests wait here
/// instead of filling the pool.
async fn alone<T: Send + 'static>(
    lock: &Arc<tokio::sync::Mutex<()>>,
    broker: &Arc<Shared>,
    job: fn(&Shared) -> T,
) -> Option<T> {
    let running = async {
        let (held, this) = (Arc::clone(lock).lock_owned().await, Arc::clone(broker));
        let run = move || {
            let _held = held;
            job(&this)
        };
        broker.pool.run(run).await
    };
    timeout(DISK_TIMEOUT, running).await.ok()?.ok()
}
