//! Loads a job's datasets side by side, then exports them or maintains their tables, writes the metrics and runs the hook.

pub(crate) mod continuous;
mod hooks;
pub(crate) mod metrics;
mod observation;
mod report;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use loader_dataset::commit::flags::changed_days;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::plan::Plan;
use loader_dataset::skip::Skip;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::job::JobConfig;
use loader_pipeline::maintenance::status::{Step, StepFailure};
use loader_pipeline::now_ms;
use loader_pipeline::run::load::{Load, store_patience};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::table_names::clashing_tables;
use loader_pipeline::run::targets::{self, Target};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::report::{LoadOutcome, LoadReport, LoadSummary};
use crate::failure::{Failure, Outcome, Worst};
use crate::health::verdict;
use crate::operation::{Operation, Report, Results};
use crate::selection::select_at_source;
use crate::{HealthProblem, Job, Maintenance, unmatched};

/// The options of `logferry load`.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct LoadOptions {
    /// Loads only the datasets of this topic or pattern.
    pub topic: Option<String>,
    /// Creates the datasets that do not exist yet.
    pub create: bool,
    /// Continues after offsets that are gone from the source, and records the gap.
    pub accept_gap: bool,
    /// Allows the job to add another cluster to its dataset.
    pub accept_cluster: bool,
    /// A file with the offsets at which topics continue that have replaced the loaded ones.
    pub continue_at: Option<PathBuf>,
    /// Accepts an Iceberg table that was rolled back or replaced.
    pub accept_table: bool,
    /// Offsets that are not read.
    pub skips: Vec<Skip>,
    /// Runs the tasks on YARN, which ships this very program. So only `logferry` itself can set it.
    #[doc(hidden)]
    pub on_yarn: bool,
    /// Cancelling it stops the load, and keeps the finished tasks for the next one.
    pub stop: CancellationToken,
}

impl LoadOptions {
    fn session(&self, config: &JobConfig) -> Result<Session, Error> {
        let session = Session::new(config, store_patience(&config.engine, &self.stop));
        match self.on_yarn {
            true => session.on_yarn(),
            false => Ok(session),
        }
    }

    /// Returns one load for each dataset. A pattern without a topic is a failure that holds up no other.
    async fn loads(
        &self,
        job: &Job,
        session: &Session,
        worst: &mut Worst,
    ) -> Result<Vec<Load>, Failure> {
        let search = async {
            let targets = targets::at_source(session).await?;
            let has_begun = !self.create && targets::has_begun(session).await?;
            let clashes = clashing_tables(session, &targets.found).await;
            Ok((targets, has_begun, clashes))
        };
        let found = self.stop.run_until_cancelled(search).await;
        let (mut targets, has_begun, clashes) = found.unwrap_or(Err(Error::Stopped))?;
        let wanted = job.wanted_topics(self.topic.as_deref());
        select_at_source(session.job(), &mut targets, &wanted)?;

        let is_loaded = |topic| targets.found.iter().any(|one| one.topics.contains(topic));
        if let Some(skip) = self.skips.iter().find(|skip| !is_loaded(&skip.topic)) {
            let problem = format!("cannot skip {skip}: the job does not load that topic");
            return Err(Failure::usage(problem).try_this("name one of `source.topics`"));
        }
        for pattern in &targets.unmatched {
            let mut failure = unmatched(pattern);
            if has_begun && session.job().backup.is_some() {
                failure = failure.and_then_try(
                    "if this cluster replaces a lost one, run `logferry restore` on this job first",
                );
            }
            worst.add(Err(failure));
        }

        let load = |target: &Target| {
            let mut load = Load::new(session.job(), target, now_ms());
            load.create = self.create || (has_begun && target.is_from_pattern(session.job()));
            load.accept_gap = self.accept_gap;
            load.accept_cluster = self.accept_cluster;
            load.continue_at.clone_from(&self.continue_at);
            load.accept_table = self.accept_table;
            load.clash = clashes.get(&target.location).cloned();
            load.stop = self.stop.clone();
            load.skips.clone_from(&self.skips);
            load.skips.retain(|skip| load.topics.contains(&skip.topic));
            load
        };
        Ok(targets.found.iter().map(load).collect())
    }
}

impl Job {
    /// Publishes the new records as one run of each dataset, and brings the tables up to date.
    pub fn load(&self, options: LoadOptions) -> Operation<'_, Report<LoadReport>> {
        Operation::new(move |mut results| async move {
            let job = &self.config;
            let session = options.session(&self.config)?.waiting_for_source();
            let started = Instant::now();

            // A failure here does not return, because the metrics and the hook must report it.
            let loads = options.loads(self, &session, &mut results.worst).await;
            let loads = loads.map_err(|failure| results.worst.add(Err(failure)));
            let loads = loads.unwrap_or_default();
            let problem = results.worst.failure().and_then(verdict::of_failed_search);
            if !loads.is_empty() {
                let groups = Box::pin(session.read_groups_first());
                options.stop.run_until_cancelled(groups).await;
            }
            let mut summary = self.load_all(&session, &loads, &mut results).await;
            self.progress.end_steps();

            let mut worst = results.worst;
            let follow_up = Box::pin(self.follow_up(&session, &summary, &mut worst));
            options.stop.run_until_cancelled(follow_up).await;

            if job.metrics.is_some() {
                let observation =
                    Box::pin(observation::observe_all(&session, &loads, &mut summary));
                options.stop.run_until_cancelled(observation).await;
            }
            let is_whole = options.topic.is_none() && self.topics.is_empty();
            let whole = is_whole.then(|| metrics::JobResult {
                exit: worst.exit(),
                took: started.elapsed(),
                ended_ms: now_ms(),
            });
            Box::pin(self.report_result(&session, summary, whole, problem.as_ref(), &mut worst))
                .await;
            Ok(worst)
        })
    }

    /// Writes the metrics and runs the hook. `whole` is set after a load of all datasets, and `problem` concerns no single one.
    async fn report_result(
        &self,
        session: &Session,
        mut summary: LoadSummary,
        whole: Option<metrics::JobResult>,
        problem: Option<&HealthProblem>,
        worst: &mut Worst,
    ) {
        let job = &self.config;
        let written = metrics::write(job, &summary, whole, problem);
        let mut message = written.as_ref().err().map(Failure::line);
        worst.add_aside(written);
        if let Some(config) = &job.hooks {
            let called = hooks::run(config, &job.name, &summary, worst).await;
            message = message.or_else(|| called.as_ref().err().map(Failure::line));
            worst.add_aside(called);
        }

        // The failure is one problem of the job, so only one dataset gets its note.
        let all = summary.datasets.iter_mut();
        let first = all.min_by_key(|report| report.details.outcome == LoadOutcome::Failed);
        let Some((message, first)) = message.zip(first) else {
            return;
        };
        let note = StepFailure::new(Step::Reporting, Exit::Partial, &message);
        if let Some(status) = &mut first.details.status {
            Arc::make_mut(status).failed_steps.push(note.clone());
        }
        if let Ok(place) = session.locate(&first.dataset).await {
            note.record(&place).await;
        }
        // If the file itself has failed, that is already reported.
        drop(metrics::write(job, &summary, whole, problem));
    }

    /// Plans each dataset's next run. If it `stores` the plans for `load task`, each comes with its URI.
    #[doc(hidden)]
    pub fn plan(
        &self,
        options: LoadOptions,
        stores: bool,
    ) -> Operation<'_, Report<(Plan, String)>> {
        Operation::new(move |mut results| async move {
            let mut session = options.session(&self.config)?;
            if stores {
                session = session.waiting_for_source();
            }

            let loads = options.loads(self, &session, &mut results.worst).await?;
            for load in &loads {
                if load.stop.is_cancelled() {
                    results.worst.add(Err(Error::Stopped.into()));
                    break;
                }
                let planned = match stores {
                    true => load.plan_only(&session).await,
                    false => (load.dry_run(&session).await).map(|plan| Some((plan, String::new()))),
                };
                match planned {
                    Ok(Some(plan)) => {
                        results.report(self.report(&load.location, loads.len(), plan));
                    }
                    Ok(None) | Err(Error::NoRecords { .. }) => {}
                    Err(error) => results
                        .worst
                        .add(Err(with_dataset_name(load, error.into()))),
                }
            }
            Ok(results.worst)
        })
    }

    /// Loads the datasets side by side, and reports them in the job's order.
    async fn load_all(
        &self,
        session: &Session,
        loads: &[Load],
        results: &mut Results<'_, Report<LoadReport>>,
    ) -> LoadSummary {
        let permits = Arc::new(Semaphore::new(session.datasets_at_once()));
        let count = loads.len();
        let mut running = Vec::new();
        let mut summary = LoadSummary::default();
        for mut load in loads.iter().cloned() {
            load.progress = self.progress.of_load(&load.location, count);
            let location = load.location.clone();
            let mut task = JoinSet::new();
            task.spawn(load_in_turn(session.clone(), load, Arc::clone(&permits)));
            running.push((location, task));
        }

        for (location, mut task) in running {
            match task.join_next().await {
                Some(Ok((details, outcome))) => {
                    let report = self.report(&location, count, details);
                    summary.add(report.clone());
                    results.report(report);
                    results.worst.add(outcome);
                }
                Some(Err(panicked)) => results.worst.add(Err(Failure::new(Exit::Failed, panicked))),
                None => {}
            }
        }
        summary
    }

    /// Exports the complete hours of plain datasets, and maintains the tables that are due.
    async fn follow_up(&self, session: &Session, summary: &LoadSummary, worst: &mut Worst) {
        for loaded in &summary.datasets {
            if self.exports_after(&loaded.dataset, &loaded.details) {
                worst.add_aside(
                    self.export_after_load(session, &loaded.dataset, async {})
                        .await,
                );
            }
            if let Some((maintenance, dataset)) = self.due_maintenance(session, loaded).await {
                worst.add_aside(
                    self.maintain_after_load(maintenance, &dataset, &loaded.dataset)
                        .await,
                );
            }
        }
    }

    async fn due_maintenance(
        &self,
        session: &Session,
        loaded: &Report<LoadReport>,
    ) -> Option<(Maintenance, OpenDataset)> {
        loaded.details.tables.iceberg.as_ref()?;
        // The load has just opened the same store.
        let dataset = self.dataset(session, &loaded.dataset).await.ok()?;
        Some((
            Maintenance::due(&dataset, loaded.details.run).await?,
            dataset,
        ))
    }

    async fn maintain_after_load(
        &self,
        maintenance: Maintenance,
        dataset: &OpenDataset,
        location: &str,
    ) -> Result<(), Failure> {
        let report = maintenance.run(dataset).await;
        self.progress.end_steps();
        let report = report.map_err(|error| {
            Failure::from(error).concerning(format!("cannot maintain the table of {location}"))
        })?;
        self.progress.maintained(location, &report);
        Ok(())
    }
}

async fn load_in_turn(
    session: Session,
    mut load: Load,
    permits: Arc<Semaphore>,
) -> (LoadReport, Outcome) {
    let _permit = permits.acquire().await;
    // The wait may have been long, and the plan's time decides which event times are plausible.
    load.now_ms = now_ms();
    let (report, outcome) = load_dataset(&session, &load).await;

    // The observation for the metrics notes the backlog too, which saves asking the source twice.
    if outcome.is_ok() && observation::has_age_limit(&load) && session.job().metrics.is_none() {
        load.stop
            .run_until_cancelled(observation::note_backlog(&session, &load))
            .await;
    }
    (report, outcome)
}

async fn load_dataset(session: &Session, load: &Load) -> (LoadReport, Outcome) {
    let loaded = match load.stop.is_cancelled() {
        true => Err(Error::Stopped),
        false => load.run_without_tables(session).await,
    };

    let updated = load.update_tables(session, &loaded).await;
    let (mut report, mut outcome) = LoadReport::new(loaded, updated);
    if outcome.is_ok()
        && let Err(error) = finish_backup(session, load, report.rows > 0).await
    {
        report.fail(&error);
        outcome = Err(error.into());
    }

    if let Some(run) = &report.manifest
        && let Ok(place) = session.locate(&load.location).await
    {
        report.changed_days = changed_days(&place, run).await;
    }

    // Without a new run, the newest one says whether an alert is still open.
    if report.outcome == LoadOutcome::Nothing
        && (load.job.quarantine.is_some() || load.job.drift.is_some() || load.job.metrics.is_some())
        && let Ok(place) = session.locate(&load.location).await
        && let Ok(newest) = latest_if_any(&place).await
    {
        report.alert = newest.and_then(|run| run.alert);
        report.knows_alert = true;
    }
    (
        report,
        outcome.map_err(|failure| with_dataset_name(load, failure)),
    )
}

/// Records the parts of a backup that are not records.
async fn finish_backup(session: &Session, load: &Load, has_new_records: bool) -> Result<(), Error> {
    if load.job.backup.is_none() {
        return Ok(());
    }
    load.record_topic_states(session, has_new_records).await?;

    let dataset = OpenDataset::open(session, &load.location).await?;
    let noted = dataset.note_missed_deletes(load.now_ms);
    load.stop.run_until_cancelled(noted).await.unwrap_or(Ok(()))
}

/// Adds the dataset to the failure of its load, if the job has one per topic.
fn with_dataset_name(load: &Load, failure: Failure) -> Failure {
    match load.location == load.job.output.dataset || failure.exit() == Exit::Partial {
        true => failure,
        false => failure.concerning(format!("cannot load {}", load.location)),
    }
}
