//! The job, the connections and the locks of a continuous load.

use std::sync::Arc;

use loader_pipeline::run::session::Session;
use tokio::sync::{Mutex, Semaphore};

use super::{LoadHealth, LoadListener};
use crate::failure::{Failure, Worst};
use crate::load::{LoadSummary, hooks};
use crate::{Job, Period};

/// The things that the turns of all datasets share.
#[derive(Debug, Clone)]
pub(super) struct TurnContext {
    pub(super) job: Arc<Job>,
    /// The number of times that the job has changed.
    pub(super) generation: u64,
    pub(super) session: Session,
    pub(super) every: Period,
    pub(super) listener: Arc<dyn LoadListener>,
    pub(super) health: Arc<LoadHealth>,
    /// One for each dataset that may be loaded at once.
    pub(super) permits: Arc<Semaphore>,
    pub(super) hook_lock: Arc<Mutex<()>>,
    /// A maintenance or an export may take all of `engine.memory`.
    pub(super) maintenance_lock: Arc<Mutex<()>>,
}

impl TurnContext {
    pub(super) async fn run_hook(&self, summary: &LoadSummary, worst: &Worst) {
        let job = &self.job.config;
        let Some(config) = &job.hooks else {
            return self.health.set_hook_failure(None);
        };
        let _lock = self.hook_lock.lock().await;
        let failure = hooks::run(config, &job.name, summary, worst).await.err();
        self.health
            .set_hook_failure(failure.as_ref().map(Failure::line));
        if let Some(failure) = failure {
            self.listener.failed(&failure);
        }
    }
}
