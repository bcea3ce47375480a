//! The turns of one dataset: its load, its hook, its maintenance, and its pause after a failure.

use std::sync::Arc;
use std::time::Duration;

use loader_pipeline::now_ms;
use loader_pipeline::run::load::{Load, LogEnds};
use loader_pipeline::run::session::Session;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{LoadHealth, LoadListener, RECHECK_INTERVAL};
use crate::failure::{Failure, Outcome, Worst};
use crate::load::{LoadOutcome, LoadReport, LoadSummary, hooks, load_dataset};
use crate::{Exit, Job, Period, Report};

const MAX_PAUSE: Duration = Duration::from_secs(300);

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
    /// A maintenance may take all of `engine.memory`.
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

/// A pause that doubles with each failure in a row.
#[derive(Debug, Default)]
struct Backoff {
    pause: Duration,
    failed_at: Option<Instant>,
}

impl Backoff {
    fn record(&mut self, has_failed: bool, every: Period) {
        let last = if self.has_failed() {
            self.pause
        } else {
            every.as_duration()
        };
        self.pause = last.saturating_mul(2).min(MAX_PAUSE);
        self.failed_at = has_failed.then(Instant::now);
    }

    const fn has_failed(&self) -> bool {
        self.failed_at.is_some()
    }

    fn is_over(&self) -> bool {
        self.failed_at
            .is_none_or(|time| time.elapsed() >= self.pause)
    }
}

/// The state that a dataset keeps between its turns.
#[derive(Debug, Default)]
pub(super) struct DatasetTurns {
    generation: u64,
    last: Option<LoadReport>,
    /// The ends of the logs before the last turn, if that has succeeded.
    ends: Option<LogEnds>,
    /// The time of the last turn, if that had nothing to do.
    idle_since: Option<Instant>,
    drift_read: Option<Instant>,
    backoff: Backoff,
    /// At most one task, which returns true if it has failed.
    maintenance: JoinSet<bool>,
    maintenance_backoff: Backoff,
}

impl DatasetTurns {
    pub(super) fn is_due(&self, context: &TurnContext) -> bool {
        self.backoff.is_over() || self.generation != context.generation
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.backoff.has_failed()
    }

    pub(super) async fn take_turn(&mut self, context: &TurnContext, load: &mut Load) {
        if std::mem::replace(&mut self.generation, context.generation) != context.generation {
            self.ends = None;
        }
        let started = Instant::now();
        let Some((details, outcome)) = self.load_unless_idle(context, load).await else {
            return;
        };
        if load.stop.is_cancelled() && details.outcome != LoadOutcome::Published {
            return;
        }

        // A load that has lost against another one is no reason to pause.
        let failure = outcome
            .as_ref()
            .err()
            .filter(|failure| failure.exit() != Exit::Fenced);
        self.backoff.record(failure.is_some(), context.every);
        let is_news =
            details.run.is_some() || self.last.as_ref().map_or(0, |last| last.exit) != details.exit;
        let mut report =
            context
                .job
                .report(&load.location, context.health.dataset_count(), details);
        if is_news || self.last.is_none() {
            context.listener.loaded(&context.job, &report);
        }
        if let Some(failure) = failure {
            context.listener.failed(failure);
        }

        report.details.manifest = None;
        self.last = Some(report.details.clone());
        let mut worst = Worst::default();
        worst.add(outcome);
        context
            .health
            .add_turn(report.clone(), worst.exit(), started.elapsed());
        if is_news {
            context
                .run_hook(
                    &LoadSummary {
                        datasets: vec![report.clone()],
                    },
                    &worst,
                )
                .await;
        }

        let is_behind = started.elapsed() >= context.every.as_duration();
        load.stop
            .run_until_cancelled(Box::pin(self.maintain(context, report, is_behind)))
            .await;
    }

    /// Returns `None` if the store need not be asked.
    async fn load_unless_idle(
        &mut self,
        context: &TurnContext,
        load: &mut Load,
    ) -> Option<(LoadReport, Outcome)> {
        let session = &context.session;
        let ends = load
            .stop
            .run_until_cancelled(load.log_ends(session))
            .await?;
        let is_unchanged = ends.is_some() && ends == self.ends;
        if is_unchanged
            && self
                .idle_since
                .is_some_and(|since| since.elapsed() < RECHECK_INTERVAL)
        {
            return None;
        }
        let _permit = context.permits.acquire().await;
        load.now_ms = now_ms();
        let (mut report, outcome) =
            if is_unchanged && let Some(idle) = self.confirm_idle(session, load).await {
                (idle, Ok(None))
            } else {
                Box::pin(load_dataset(session, load, self.is_drift_due())).await
            };
        report.stale_copies = ends.as_ref().map(|ends| ends.stale_copies);
        self.ends = ends.filter(|_| outcome.is_ok());
        self.idle_since = (report.outcome == LoadOutcome::Nothing).then(Instant::now);
        Some((report, outcome))
    }

    /// The metric of drift may cost many manifests, so it is computed once a minute.
    fn is_drift_due(&mut self) -> bool {
        let is_due = self
            .drift_read
            .is_none_or(|time| time.elapsed() >= RECHECK_INTERVAL);
        if is_due {
            self.drift_read = Some(Instant::now());
        }
        is_due
    }

    /// Returns a report if there is nothing to load, and the table is known to have the newest run.
    async fn confirm_idle(&self, session: &Session, load: &Load) -> Option<LoadReport> {
        let last = self.last.as_ref().filter(|last| last.exit == 0)?;
        // After an error, the whole load follows and reports it.
        let newest = load.confirm_idle(session).await.ok()??;
        let is_followed = last.tables.iceberg.as_ref()?.run == newest.number;
        is_followed.then(|| LoadReport {
            outcome: LoadOutcome::Nothing,
            alert: newest.alert,
            knows_alert: true,
            tables: last.tables.clone(),
            ended_ms: now_ms(),
            ..LoadReport::default()
        })
    }

    /// Maintains the table beside the next turns, because a merge costs more than the load of its rows.
    async fn maintain(
        &mut self,
        context: &TurnContext,
        report: Report<LoadReport>,
        is_behind: bool,
    ) {
        // Its commits would lose against turns without a gap, and the merge of a current-state table against any turn.
        let must_wait = is_behind
            || report.details.tables.current.is_some()
            || self.maintenance_backoff.has_failed();
        if self.maintenance.is_empty() && self.maintenance_backoff.is_over() {
            self.begin_due_maintenance(context, report).await;
        }
        let ended = match must_wait {
            true => self.maintenance.join_next().await,
            false => self.maintenance.try_join_next(),
        };
        if let Some(has_failed) = ended {
            self.maintenance_backoff
                .record(has_failed.unwrap_or(true), context.every);
        }
    }

    async fn begin_due_maintenance(&mut self, context: &TurnContext, report: Report<LoadReport>) {
        let Some((maintenance, dataset)) =
            context.job.due_maintenance(&context.session, &report).await
        else {
            return;
        };
        // While another table is maintained, this one stays due and its turns go on.
        let Ok(lock) = Arc::clone(&context.maintenance_lock).try_lock_owned() else {
            return;
        };
        let shared = context.clone();
        self.maintenance.spawn(async move {
            let _lock = lock;
            let failure = shared
                .job
                .maintain_after_load(maintenance, &dataset, &report.dataset)
                .await
                .err();
            if let Some(failure) = &failure {
                shared.listener.failed(failure);
            }
            shared
                .health
                .set_maintenance_failure(&report.dataset, failure.as_ref().map(Failure::exit));
            failure.is_some()
        });
    }
}
