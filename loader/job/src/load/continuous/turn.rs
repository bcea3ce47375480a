//! The turns of one dataset: its load, its hook, its observation, and its pause after a failure.

use std::time::Duration;

use loader_pipeline::maintenance::status::{Step, StepFailure};
use loader_pipeline::now_ms;
use loader_pipeline::run::load::{Load, LogEnds};
use loader_pipeline::run::session::Session;
use tokio::time::Instant;

use super::RECHECK_INTERVAL;
use super::backoff::Backoff;
use super::context::TurnContext;
use super::maintenance::TableMaintenance;
use crate::Exit;
use crate::failure::{Failure, Outcome, Worst};
use crate::load::{LoadOutcome, LoadReport, LoadSummary, load_dataset};

const MAX_IDLE_OBSERVATION_INTERVAL: Duration = Duration::from_secs(300);

/// The state that a dataset keeps between its turns.
#[derive(Debug, Default)]
pub(super) struct DatasetTurns {
    generation: u64,
    last: Option<LoadReport>,
    /// The ends of the logs before the last turn, if that has succeeded.
    ends: Option<LogEnds>,
    /// The time of the last turn, if that had nothing to do.
    idle_since: Option<Instant>,
    /// The time of the last observation, unless a turn has changed the verdict since then.
    observed: Option<Instant>,
    /// The failure of the hook or the metrics file that this process has noted in the dataset.
    noted_failure: Option<String>,
    backoff: Backoff,
    maintenance: TableMaintenance,
}

impl DatasetTurns {
    pub(super) fn is_due(&self, context: &TurnContext) -> bool {
        self.backoff.is_over() || self.generation != context.generation
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.backoff.has_failed()
    }

    pub(super) async fn take_turn(&mut self, context: &TurnContext, load: &mut Load) {
        Box::pin(self.load_and_maintain(context, load)).await;
        let observation = Box::pin(self.observe_if_due(context, load));
        load.stop.run_until_cancelled(observation).await;

        if context.health.reporting_failure_for(&load.location) != self.noted_failure {
            self.note_reporting(context, load).await;
        }
    }

    /// Writes or removes the note from which `status` learns that the hook or the metrics file has failed.
    async fn note_reporting(&mut self, context: &TurnContext, load: &Load) {
        let failure = context.health.reporting_failure_for(&load.location);
        let note = async {
            let place = context.session.locate(&load.location).await.ok()?;
            match &failure {
                Some(message) => {
                    let note = StepFailure::new(Step::Reporting, Exit::Partial, message);
                    note.record(&place).await;
                }
                None => StepFailure::clear(&place, Step::Reporting).await,
            }
            Some(())
        };

        let noted = load.stop.run_until_cancelled(Box::pin(note)).await;
        if noted.flatten().is_some() {
            self.noted_failure = failure;
        }
    }

    /// Reads the dataset's whole state. That costs many requests, so it happens only as often as the limit on the age needs.
    async fn observe_if_due(&mut self, context: &TurnContext, load: &Load) {
        let health = &context.health;
        let location = &load.location;
        let Some(last) = self.last.as_ref().filter(|last| last.allows_observation()) else {
            return;
        };
        let max_age = health.max_age(&load.job).as_duration();
        let interval = match self.idle_since.is_some() && health.is_settled(location) {
            true => max_age.min(MAX_IDLE_OBSERVATION_INTERVAL),
            false => (max_age / 3).min(RECHECK_INTERVAL),
        };
        let is_due = self.observed.is_none_or(|time| time.elapsed() >= interval);
        if !health.take_outdated(location) && !is_due {
            return;
        }

        let _permit = context.permits.acquire().await;
        if let Some(observation) = last.observe(&context.session, load, true).await {
            health.add_observation(location, observation);
        }
        self.observed = Some(Instant::now());
    }

    async fn load_and_maintain(&mut self, context: &TurnContext, load: &mut Load) {
        if std::mem::replace(&mut self.generation, context.generation) != context.generation {
            self.ends = None;
            self.maintenance.end_pause();
        }
        let started = Instant::now();
        let Some((mut details, outcome)) = self.load_unless_idle(context, load).await else {
            return;
        };
        if load.stop.is_cancelled() && details.outcome != LoadOutcome::Published {
            return;
        }
        let exported = Box::pin(export(context, load, &mut details)).await;

        // A load that has lost against another one is no reason to pause.
        let failure = outcome
            .as_ref()
            .err()
            .filter(|failure| failure.exit() != Exit::Fenced);
        self.backoff.record(failure.is_some(), context.every);
        let has_other_exit = self.last.as_ref().map_or(0, |last| last.exit) != details.exit;
        let is_news = details.run.is_some() || has_other_exit;
        self.observed = self.observed.filter(|_| !has_other_exit);
        let mut report =
            context
                .job
                .report(&load.location, context.health.dataset_count(), details);
        if is_news || self.last.is_none() {
            context.listener.loaded(&context.job, &report);
        }
        for failure in failure.into_iter().chain(exported.as_ref().err()) {
            context.listener.failed(failure);
        }

        report.details.manifest = None;
        self.last = Some(report.details.clone());
        let mut worst = Worst::default();
        worst.add(outcome);
        worst.add_aside(exported);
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
            .run_until_cancelled(Box::pin(
                self.maintenance.after_turn(context, report, is_behind),
            ))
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

        // Renew the note, because `status` ignores one that is older than the last successful load.
        if self.noted_failure.is_some() {
            self.note_reporting(context, load).await;
        }

        let (report, outcome) =
            if is_unchanged && let Some(idle) = self.confirm_idle(session, load).await {
                (idle, Ok(None))
            } else {
                Box::pin(load_dataset(session, load)).await
            };
        self.ends = ends.filter(|_| outcome.is_ok());
        self.idle_since = (report.outcome == LoadOutcome::Nothing).then(Instant::now);
        Some((report, outcome))
    }

    /// Returns a report if there is nothing to load, and the table is known to have the newest run.
    async fn confirm_idle(&self, session: &Session, load: &Load) -> Option<LoadReport> {
        let last = self.last.as_ref().filter(|last| last.exit == 0)?;
        let followed_run = last.tables.iceberg.as_ref()?.run;
        // After an error, the whole load follows and reports it.
        let newest = load.confirm_idle(session).await.ok()??;
        (followed_run == newest.number).then(|| LoadReport {
            outcome: LoadOutcome::Nothing,
            alert: newest.alert,
            knows_alert: true,
            tables: last.tables.clone(),
            ended_ms: now_ms(),
            ..LoadReport::default()
        })
    }
}

/// Ends a turn with the export of its dataset, if that has one. The turns of plain datasets are minutes apart.
async fn export(
    context: &TurnContext,
    load: &Load,
    loaded: &mut LoadReport,
) -> Result<(), Failure> {
    if !context.job.exports_after(&load.location, loaded) {
        return Ok(());
    }

    let turn = context.maintenance_lock.lock();
    let export = context
        .job
        .export_after_load(&context.session, &load.location, turn);
    let exported = load
        .stop
        .run_until_cancelled(export)
        .await
        .unwrap_or(Ok(()));
    if exported.is_err() && loaded.exit == 0 {
        loaded.exit = Exit::Partial.code();
    }
    exported
}
