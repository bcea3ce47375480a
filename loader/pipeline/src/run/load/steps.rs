//! The steps of a load that has its staging directory: plan, run the tasks, check, publish.
//!
//! docs/internals/commit-protocol.md proves why a load may be killed or paused between any two of them.

use std::sync::Arc;

use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::staging::{ResumedRun, Staging};
use loader_dataset::commit::{self, markers, run_log};
use loader_dataset::manifest::Manifest;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::planning::PlannedRun;
use super::same_topics::{confirm_records, confirm_topics};
use super::{Driver, Load, Outcome, export_offsets};
use crate::columns::{SchemaChange, check_change_ignoring_case};
use crate::error::Error;
use crate::run::completeness;
use crate::run::engine::Engine;
use crate::run::event_time_check::check_first_run;
use crate::run::limits::{check_rejected, check_untaken};
use crate::run::planner::fingerprint;
use crate::run::task::TaskContext;
use crate::source::infer::{MissedRange, warnings_of_run};

/// The way in which the steps end without an error.
pub(super) enum Ending {
    Done(Outcome),
    /// Nothing was published, because these records have fields that should get columns first.
    MissedFields(Vec<MissedRange>),
}

impl Load {
    /// Performs the steps. Then it deletes the staging directory, unless the next load can use its work.
    pub(super) async fn run_in_staging(
        &self,
        driver: Driver,
        staging: Staging,
        deadline: Option<Instant>,
    ) -> Result<Ending, Error> {
        let engine = Engine {
            threads: self.job.engine.thread_count(),
            attempts: self.job.engine.attempts,
            deadline,
        };

        // Taking a dead run over changes the directory, so the renewal of its lease begins afterwards.
        let (mut staging, dead_run) = staging.resume(&fingerprint(&self.job)?).await?;
        let lease_lost = staging.keep_lease();

        let is_resumed = dead_run.is_some();
        let mut outcome = self
            .run_steps(&driver, &staging, dead_run, &engine, &lease_lost)
            .await;

        // A load that was taken over notices it as a missing path, at any step.
        if let Err(Error::Store(error)) = &outcome
            && staging.was_taken_over(error).await
        {
            outcome = Err(staging.gone().into());
        }

        let has_useful_work = match &outcome {
            // The tasks may be another user's, on which every later load would fail too.
            Err(Error::Store(loader_store::Error::PermissionDenied { .. })) if is_resumed => false,
            Err(error) if error.leaves_work() => true,
            Err(error) => error.spares_other_tasks() && staging.has_finished_task().await,
            Ok(ending) => matches!(ending, Ending::Done(Outcome::OutOfTime)),
        };
        if has_useful_work {
            staging.leave_for_next().await;
        } else {
            staging.discard().await;
        }
        outcome
    }

    async fn run_steps(
        &self,
        driver: &Driver,
        staging: &Staging,
        dead_run: Option<ResumedRun>,
        engine: &Engine,
        lease_lost: &CancellationToken,
    ) -> Result<Ending, Error> {
        let started = Instant::now();
        let is_resumed = dead_run.is_some();
        let planned = tokio::select! {
            planned = Box::pin(self.clean_up_and_plan(driver, staging, dead_run)) => planned?,
            () = self.stop.cancelled() => return Err(Error::Stopped),
            () = lease_lost.cancelled() => return Err(staging.gone().into()),
        };
        let plan = &planned.plan;
        if !plan.is_worth_publishing() {
            if plan.left_out.is_empty() && plan.current.iter().all(|current| !current.is_behind) {
                markers::write_last_checked(&driver.place, self.now_ms).await;
            }
            return Ok(Ending::Done(Outcome::Nothing(planned.plan.left_out)));
        }

        self.run_tasks(driver, staging, &planned, engine, lease_lost)
            .await?;

        // From here on a lost lease is not an error; it stops the tasks only to save work. Each later step
        // detects fencing itself, and after the rename the run is published even if the staging directory is
        // gone.
        let reports = run_log::finished(&driver.place, staging, plan).await?;
        let completed = CompletedTasks::choose(plan, reports);
        if completed.reports.is_empty() && !plan.tasks.is_empty() {
            // Either no task finished in time, or another driver has taken the directory over.
            if staging.exists().await? {
                return Ok(Ending::Done(Outcome::OutOfTime));
            }
            return Err(staging.gone().into());
        }

        // The tasks run again at most once. A resumed run keeps its own, because another scheduler may have run them.
        let latest_start = engine
            .deadline
            .map(|end| end.checked_sub(2 * started.elapsed()).unwrap_or(started));
        if driver.missed.is_empty()
            && !is_resumed
            && let Some(missed) =
                Box::pin(self.missed_ranges(driver, &planned, &completed, latest_start)).await
        {
            return Ok(Ending::MissedFields(missed));
        }

        let manifest =
            Box::pin(self.check_and_publish(driver, staging, planned, &completed)).await?;
        export_offsets(&driver.client, &self.job, &self.topics, &manifest).await;
        Ok(Ending::Done(Outcome::Published(Box::new(manifest))))
    }

    async fn clean_up_and_plan(
        &self,
        driver: &Driver,
        staging: &Staging,
        dead_run: Option<ResumedRun>,
    ) -> Result<PlannedRun, Error> {
        staging.clean_up(&self.job.name).await?;

        let planned = match dead_run {
            Some(dead) => Box::pin(self.store_resumed_plan(driver, staging, dead)).await?,
            None => {
                // Files that are written in place suit one run number, so of two jobs at once, one would work in vain.
                if self.job.table().is_some() {
                    Box::pin(staging.wait_for_other_jobs(&self.job.name)).await?;
                }
                Box::pin(self.store_new_plan(driver, staging)).await?
            }
        };

        // A kill right after the newest run's rename may have left these undone.
        if let Some(newest) = &planned.newest {
            markers::mark_published(&driver.place, newest).await;
            commit::finish(&driver.place, newest).await?;
        }
        Ok(planned)
    }

    /// Runs the tasks that no earlier load has finished.
    async fn run_tasks(
        &self,
        driver: &Driver,
        staging: &Staging,
        planned: &PlannedRun,
        engine: &Engine,
        lease_lost: &CancellationToken,
    ) -> Result<(), Error> {
        let PlannedRun { plan, newest } = planned;
        let session = &driver.session;

        let finished = run_log::finished(&driver.place, staging, plan).await?;
        self.progress.planned(plan, finished.len());
        for range in finished.values().flat_map(|report| &report.ranges) {
            self.progress.advanced(range.counts.total(), 0);
        }
        let mut waiting = plan.tasks.clone();
        waiting.retain(|task| !finished.contains_key(&task.task));

        let context = TaskContext {
            place: driver.place.clone(),
            staging: staging.paths().clone(),
            plan: Arc::new(plan.clone()),
            client: driver.client.clone(),
            registry: self.job.source.registry.clone(),
            memory: session.memory(waiting.len()),
            idle_threads: Some(session.slots()),
            accepts_expiry: self.accepts_expiry(driver, newest.as_ref()),
            progress: Arc::clone(&self.progress),
        };
        // A container knows only what is in the staging directory.
        if context.accepts_expiry && session.is_on_yarn {
            staging.accept_expiry().await?;
        }
        session
            .run_tasks(engine, &context, waiting, &self.stop, lease_lost)
            .await
    }

    async fn check_and_publish(
        &self,
        driver: &Driver,
        staging: &Staging,
        planned: PlannedRun,
        completed: &CompletedTasks,
    ) -> Result<Manifest, Error> {
        let PlannedRun { mut plan, newest } = planned;
        check_rejected(completed, &plan)?;
        check_untaken(completed, &plan)?;
        if !newest.as_ref().is_some_and(Manifest::pins) {
            check_first_run(&plan.grouping, completed)?;
        }
        self.progress.assembling();

        // These follow the last fetch, so they notice a topic that was recreated during any task.
        confirm_topics(&driver.client, &plan).await?;
        confirm_records(&driver.client, &plan, completed, newest.as_ref()).await?;

        Box::pin(self.check_deletes(driver, &mut plan, completed)).await?;
        let has_no_complete_time = newest
            .as_ref()
            .is_none_or(|run| run.complete_before_ms.is_none());
        if has_no_complete_time && !completed.partial {
            completeness::extend_first_claim(&mut plan, completed, &driver.place).await?;
        }

        let pinning = newest.as_ref().filter(|run| run.pins());
        let changes =
            pinning.and_then(|run| check_change_ignoring_case(&run.schema, &plan.schema).ok());

        let pack_runs = self
            .job
            .table()
            .and_then(|table| table.pack_runs?.try_into().ok());
        // This is the commit, so every check must come before it.
        let manifest =
            run_log::publish(&driver.place, staging, &plan, completed, newest, pack_runs).await?;
        self.report_published(&manifest, &changes.unwrap_or_default());
        Ok(manifest)
    }

    fn report_published(&self, manifest: &Manifest, changes: &[SchemaChange]) {
        self.progress.published(manifest);
        for change in changes {
            self.progress.column_changed(change);
        }
        for warning in warnings_of_run(&self.job, &manifest.schema, &manifest.untaken) {
            tracing::warn!(dataset = self.location, "{warning}");
        }
    }
}
