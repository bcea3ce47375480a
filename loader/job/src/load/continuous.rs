//! `logferry load --every`: the ordinary load in a loop. This module is internal to logferry.
//!
//! ```text
//! each interval: read the job ─► find its datasets ─► start the `turn` of each that is not busy ─► `health` and metrics
//! ```

mod backoff;
mod context;
mod health;
mod maintenance;
mod turn;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use loader_pipeline::maintenance::status::RunLimit;
use loader_pipeline::run::load::{Load, store_patience};
use loader_pipeline::run::session::Session;
use tokio::sync::{Mutex, Semaphore};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use self::context::TurnContext;
pub use self::health::LoadHealth;
use self::turn::DatasetTurns;
use super::{LoadOptions, LoadReport, LoadSummary};
use crate::failure::{Failure, Worst};
use crate::{Exit, Job, JobProgress, Period, Report};

/// The shortest interval for a plain dataset, whose files cannot be merged.
const MIN_PLAIN_INTERVAL: Period = Period::from_ms(300_000);
const MIN_INTERVAL: Period = Period::from_ms(10);
/// The time after which patterns are matched again, and an idle dataset is compared with its store.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Receives the results of the turns.
pub trait LoadListener: JobProgress {
    /// A turn has published a run, or has ended with another exit code than the last.
    fn loaded(&self, job: &Job, report: &Report<LoadReport>);
    /// Something has failed, and will be tried again.
    fn failed(&self, failure: &Failure);
}

/// A job whose datasets are loaded again and again.
#[derive(Debug)]
pub struct ContinuousLoad {
    file: PathBuf,
    options: LoadOptions,
    context: TurnContext,
    loads: Vec<Load>,
    /// The time from which `loads` is outdated.
    next_search: Instant,
    /// The datasets by their locations; `None` during a turn.
    datasets: BTreeMap<String, Option<DatasetTurns>>,
    turns: JoinSet<(String, DatasetTurns)>,
    /// The report of the failure that concerns no single dataset.
    job_failure: Option<String>,
}

impl ContinuousLoad {
    /// Reads the job. `max_age` overrides the job's limit.
    ///
    /// # Errors
    /// The job is invalid, or cannot be loaded at this interval.
    pub fn new(
        file: PathBuf,
        options: LoadOptions,
        every: Period,
        max_age: Option<Period>,
        listener: Arc<dyn LoadListener>,
    ) -> Result<Self, Failure> {
        if every < MIN_INTERVAL {
            return Err(Failure::usage(format!("--every is below {MIN_INTERVAL}"))
                .try_this("choose an interval such as 10s"));
        }
        let job = open_job(&file, every, &listener)?;
        let session = options.session(&job.config)?;
        let health = Arc::new(LoadHealth::new(&job.config, every, max_age));
        let context = TurnContext {
            job: Arc::new(job),
            permits: Arc::new(Semaphore::new(session.datasets_at_once())),
            session,
            generation: 0,
            every,
            listener,
            health,
            hook_lock: Arc::new(Mutex::new(())),
            maintenance_lock: Arc::new(Mutex::new(())),
        };
        Ok(Self {
            file,
            options,
            context,
            loads: Vec::new(),
            next_search: Instant::now(),
            datasets: BTreeMap::new(),
            turns: JoinSet::new(),
            job_failure: None,
        })
    }

    /// Returns the state that its server shows.
    #[must_use]
    pub fn health(&self) -> Arc<LoadHealth> {
        Arc::clone(&self.context.health)
    }

    /// Loads until the options' `stop` is cancelled. It fails only if a turn panics.
    pub fn run(mut self) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(async move {
            let stop = self.options.stop.clone();
            let mut ticks = tokio::time::interval(self.context.every.as_duration());
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            loop {
                tokio::select! {
                    biased;
                    () = stop.cancelled() => break,
                    Some(ended) = self.turns.join_next() => {
                        self.end_turn(ended)?;
                        if !self.turns.is_empty() {
                            continue;
                        }
                    }
                    () = self.context.health.activated() => ticks.reset_immediately(),
                    _ = ticks.tick() => self.begin_turns().await,
                }
                self.context.health.write_metrics(&self.context.job.config);
            }
            while let Some(ended) = self.turns.join_next().await {
                self.end_turn(ended)?;
            }
            Ok(())
        })
    }

    async fn begin_turns(&mut self) {
        if let Err(failure) = self.reopen_job() {
            let mut worst = Worst::default();
            worst.add(Err(
                failure.concerning("loading pauses until the job is valid again")
            ));
            self.next_search = Instant::now();
            return self.report_job(&worst).await;
        }
        if !self.context.health.is_active() {
            return self.report_job(&Worst::default()).await;
        }
        if Instant::now() >= self.next_search {
            self.find_datasets().await;
        }
        for load in &self.loads {
            let waiting = self
                .datasets
                .entry(load.location.clone())
                .or_insert_with(|| Some(DatasetTurns::default()));
            if let Some(mut dataset) = waiting.take_if(|dataset| dataset.is_due(&self.context)) {
                let context = self.context.clone();
                let mut load = load.clone();
                self.turns.spawn(async move {
                    Box::pin(dataset.take_turn(&context, &mut load)).await;
                    (load.location, dataset)
                });
            }
        }
    }

    fn end_turn(
        &mut self,
        ended: Result<(String, DatasetTurns), JoinError>,
    ) -> Result<(), Failure> {
        let (location, dataset) = ended.map_err(|panicked| Failure::new(Exit::Failed, panicked))?;
        if dataset.has_failed() {
            self.reconnect();
        }
        self.datasets.insert(location, Some(dataset));
        Ok(())
    }

    /// A session remembers a failed connection, an exhausted patience and its secrets.
    fn reconnect(&mut self) {
        let patience = store_patience(&self.context.job.config.engine, &self.options.stop);
        self.context.session = self.context.session.reconnected(patience);
    }

    fn reopen_job(&mut self) -> Result<(), Failure> {
        let context = &mut self.context;
        let job = open_job(&self.file, context.every, &context.listener)?;
        if job.config != context.job.config {
            context.session = self.options.session(&job.config)?;
            context.permits = Arc::new(Semaphore::new(context.session.datasets_at_once()));
            context.health.set_job(&job.config);
            context.job = Arc::new(job);
            context.generation += 1;
            self.loads.clear();
            self.next_search = Instant::now();
        }
        Ok(())
    }

    async fn find_datasets(&mut self) {
        let mut worst = Worst::default();
        let (job, session) = (&self.context.job, &self.context.session);
        match self.options.loads(job, session, &mut worst).await {
            Ok(mut loads) => {
                let count = loads.len();
                for load in &mut loads {
                    load.progress = self.context.listener.of_load(&load.location, count);
                }
                if self.loads.is_empty()
                    && let Some(first) = loads.first()
                {
                    warn_of_directory_limit(
                        &self.context.job,
                        &self.context.session,
                        first,
                        self.context.every,
                    )
                    .await;
                }
                self.context
                    .health
                    .set_datasets(loads.iter().map(|load| load.location.clone()).collect());
                self.loads = loads;
                self.next_search = Instant::now() + RECHECK_INTERVAL;
            }
            Err(failure) if failure.exit() == Exit::Stopped => return,
            Err(failure) => {
                worst.add(Err(failure));
                self.reconnect();
            }
        }
        self.report_job(&worst).await;
    }

    /// Reports a failure of the whole job once, and its end.
    async fn report_job(&mut self, worst: &Worst) {
        let report = worst.failure().map(Failure::report);
        if report != self.job_failure {
            self.job_failure = report;
            if let Some(failure) = worst.failure() {
                self.context.listener.failed(failure);
            }
            if self.context.health.set_job_failure(worst.failure()) != worst.exit()
                && worst.exit().is_some()
            {
                self.context.run_hook(&LoadSummary::default(), worst).await;
            }
        }
    }
}

fn open_job(file: &Path, every: Period, listener: &Arc<dyn LoadListener>) -> Result<Job, Failure> {
    let mut job = Job::open(file)?;
    if job.config.table().is_none() && every < MIN_PLAIN_INTERVAL {
        return Err(Failure::usage(format!("a plain dataset cannot merge the small files of loads every {every}"))
            .try_this("use --every 5m or more, or load into a table with `[iceberg]`; `logferry convert` copies a dataset into one"));
    }
    job.config.use_continuous_defaults();
    job.progress = Arc::clone(listener) as _;
    Ok(job)
}

async fn warn_of_directory_limit(job: &Job, session: &Session, load: &Load, every: Period) {
    if let Ok(dataset) = job.dataset(session, &load.location).await
        && let Some(warning) = RunLimit::forecast(&dataset, every).await
    {
        tracing::warn!("{warning}");
    }
}
