//! The admin pages of a mirror process, with the same paths and metric names as a broker's.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_client::{Client, Clock as _, SystemClock};
use broker_common::causes::in_full;
use broker_common::sync::Mutex;
use broker_server::{MirrorReport, Pages, mirror_metrics};
use mirror::State;
use tokio::time::Instant;

use super::ConfiguredMirror;

/// Pause between two checks that the target responds.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The progress of this process's mirrors.
#[derive(Debug)]
pub struct MirrorPages {
    per_partition: bool,
    is_ready: AtomicBool,
    /// The reason that the target does not respond, and the start of the outage.
    outage: Mutex<Option<(String, Instant)>>,
    mirrors: Mutex<Vec<Arc<ConfiguredMirror>>>,
}

impl MirrorPages {
    /// Creates empty pages. With `per_partition`, each partition has its own metrics.
    #[must_use]
    pub fn new(per_partition: bool) -> Self {
        Self {
            per_partition,
            is_ready: AtomicBool::new(false),
            outage: Mutex::default(),
            mirrors: Mutex::default(),
        }
    }

    /// Marks the target as reached.
    pub fn set_ready(&self) {
        self.is_ready.store(true, Ordering::Release);
    }

    pub(super) fn add(&self, mirror: &Arc<ConfiguredMirror>) {
        let mut mirrors = self.mirrors.lock();
        mirrors.push(Arc::clone(mirror));
    }

    /// Checks that the target responds, until it is dropped. A mirror with an idle source writes nothing, so
    /// its partitions would not notice an outage.
    pub(crate) async fn watch(&self, target: &Client) {
        let mut failing_since = None;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            match (target.ping().await, failing_since) {
                (Ok(()), _) => {
                    failing_since = None;
                    *self.outage.lock() = None;
                }
                // One failure may be no more than a closed connection.
                (Err(_), None) => failing_since = Some(Instant::now()),
                (Err(error), Some(since)) => {
                    let reason = format!("the target does not respond: {}", in_full(&error));
                    *self.outage.lock() = Some((reason, since));
                }
            }
        }
    }

    fn reports(&self) -> Vec<MirrorReport> {
        let now_ms = SystemClock.now_ms();
        let outage = self.outage.lock().clone();
        let mirrors = self.mirrors.lock();
        let mut reports: Vec<_> = mirrors
            .iter()
            .filter(|mirror| !mirror.is_standing_by())
            .map(|mirror| mirror.report(now_ms))
            .collect();
        if let Some((reason, since)) = outage {
            let healthy = [State::Beginning.word(), State::Following.word()];
            let last_error = Some((reason.clone(), since.elapsed()));
            let retrying = State::Retrying { reason }.word();
            let partitions = reports.iter_mut().flat_map(|report| &mut report.partitions);
            for partition in partitions.filter(|partition| healthy.contains(&partition.state)) {
                partition.state = retrying;
                partition.last_error.clone_from(&last_error);
            }
        }
        reports
    }
}

impl Pages for MirrorPages {
    fn reasons(&self) -> Vec<String> {
        if self.is_ready.load(Ordering::Acquire) {
            return self
                .outage
                .lock()
                .iter()
                .map(|(reason, _)| reason.clone())
                .collect();
        }
        vec!["the target has not been reached yet".to_owned()]
    }

    async fn metrics(&self) -> Option<String> {
        let text = mirror_metrics(&self.reports(), self.per_partition);
        std::future::ready(text).await
    }

    fn standbys(&self) -> Vec<String> {
        let mirrors = self.mirrors.lock();
        mirrors
            .iter()
            .filter(|mirror| mirror.is_standing_by())
            .map(|mirror| mirror.name.clone())
            .collect()
    }

    fn mirror_remarks(&self) -> Vec<String> {
        let mirrors = self.mirrors.lock();
        let remark = |mirror: &Arc<ConfiguredMirror>| {
            Some(format!(
                "{}: {}",
                mirror.name,
                mirror.differing_file.lock().as_ref()?
            ))
        };
        mirrors.iter().filter_map(remark).collect()
    }

    fn mirrors(&self) -> Option<Vec<MirrorReport>> {
        self.is_ready
            .load(Ordering::Acquire)
            .then(|| self.reports())
    }
}
