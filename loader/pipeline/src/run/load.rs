//! `logferry load`: one run of one dataset, from snapshot to publish.
//!
//! ```text
//! dataset.json ─► staging ─► (take over a dead run | plan, write, read again) ─► tasks ─► assemble ─► publish
//! ```

mod change_log;
mod failure;
mod new_cluster;
mod planning;
mod single_task;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, RecordMatch};
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::commit::run_log::{finished, publish};
use loader_dataset::commit::staging::{ResumedRun, Staging};
use loader_dataset::commit::{markers, rewind_cleanup};
use loader_dataset::manifest::{LeftOut, Manifest};
use loader_dataset::plan::{Plan, PlannedPartition};
use loader_dataset::skip::Skip;
use loader_store::Patience;
use tokio_util::sync::CancellationToken;

pub use self::failure::LoadFailure;
pub use self::single_task::SingleTask;
use crate::columns::check_change_ignoring_case;
use crate::error::{Error, config, refused};
use crate::followers::{Access, DatasetHead, TableUpdates};
use crate::job::{EngineConfig, JobConfig, StartAt};
use crate::run::completeness;
use crate::run::engine::Engine;
use crate::run::limits::{check_rejected, check_untaken};
use crate::run::planner::fingerprint;
use crate::run::session::{Session, threads};
use crate::run::targets::Target;
use crate::run::task::TaskContext;
use crate::scan::progress::{Progress, Quiet};

/// The times that a load begins again because its files were for a number that another run has taken.
const MAX_NEW_STARTS: usize = 5;

/// One load of one dataset.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Load {
    /// The job.
    pub job: JobConfig,
    /// Topics of this dataset.
    pub topics: Vec<TopicName>,
    /// The dataset's location, with `{topic}` substituted.
    pub location: String,
    /// Create the dataset if it does not exist.
    pub create: bool,
    /// Accept gaps and record them (I6).
    pub accept_gap: bool,
    /// Allows the job to add another cluster to its dataset.
    pub accept_cluster: bool,
    /// A file with the offsets at which topics continue that have replaced the loaded ones.
    pub continue_at: Option<PathBuf>,
    /// Accepts an Iceberg table that was rolled back or replaced.
    pub accept_table: bool,
    /// Offsets that are not read.
    pub skips: Vec<Skip>,
    /// The receiver of progress reports.
    pub progress: Arc<dyn Progress>,
    /// Cancelled by SIGTERM.
    pub stop: CancellationToken,
    /// Plan time, milliseconds since the epoch.
    pub now_ms: i64,
}

/// The outcome of a load that did not fail.
#[derive(Debug)]
#[non_exhaustive]
pub enum Outcome {
    /// A run was published.
    Published(Box<Manifest>),
    /// There was nothing to do; partitions left out are listed.
    Nothing(Vec<LeftOut>),
    /// The time budget ended before anything could be published.
    OutOfTime,
}

impl Outcome {
    /// Returns the exit status, or `None` for 0.
    #[must_use]
    pub fn exit(&self) -> Option<crate::error::Exit> {
        let partial = match self {
            Self::Published(manifest) => {
                manifest.partial || manifest.raises_alert() || !manifest.left_out.is_empty()
            }
            Self::Nothing(left_out) => !left_out.is_empty(),
            Self::OutOfTime => true,
        };
        partial.then_some(crate::error::Exit::Partial)
    }
}

impl Load {
    /// Returns a silent load of an existing dataset, without overrides.
    #[must_use]
    pub fn new(job: &JobConfig, target: &Target, now_ms: i64) -> Self {
        Self {
            job: job.of_dataset(&target.location).into_owned(),
            topics: target.topics.clone(),
            location: target.location.clone(),
            create: false,
            accept_gap: false,
            accept_cluster: false,
            continue_at: None,
            accept_table: false,
            skips: Vec::new(),
            progress: Arc::new(Quiet),
            stop: CancellationToken::new(),
            now_ms,
        }
    }

    /// Opens the dataset's store, with retries for transient errors.
    async fn open(&self, session: &Session) -> Result<DatasetLocation, Error> {
        let spill = &self.job.engine.spill_dir;
        if let Some(missing) = spill.as_ref().filter(|directory| !directory.is_dir()) {
            let missing = missing.display();
            return Err(config(format!(
                "`engine.spill_dir` is not a directory: {missing}"
            )));
        }
        session.locate(&self.location).await
    }

    /// Performs one run on the connections and threads of a session of the same job, and adds it to the job's Iceberg
    /// table. A Hive table is left to [`register`](crate::followers::hive::register).
    ///
    /// Cancel safety: dropping the future at any point publishes either nothing or one whole run. The next
    /// run takes over or removes the staging directory.
    ///
    /// # Errors
    /// See [`Error::exit`]; nothing was published then, unless the error says otherwise. If only the table lags, the
    /// status is [`Partial`](crate::error::Exit::Partial).
    pub fn run<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let loaded = self.publish(session).await;
            if self.job.table().is_some() {
                self.update_tables(session, &loaded).await?;
            }
            loaded
        })
    }

    /// Brings the job's tables up to date after [`Self::publish`]. They can catch up while the source is down.
    #[doc(hidden)]
    pub fn update_tables<'a>(
        &'a self,
        session: &'a Session,
        loaded: &'a Result<Outcome, Error>,
    ) -> BoxFuture<'a, Result<TableUpdates, Error>> {
        Box::pin(async move {
            if let Err(
                Error::Stopped
                | Error::Store(_)
                | Error::NoDataset { .. }
                | Error::PublishUnknown { .. },
            ) = loaded
            {
                return Ok(TableUpdates::default());
            }
            let place = session.locate(&self.location).await?;
            let at = DatasetHead::new(&place, None, Access::Write);
            let Some(kind) = session.followers(at).first().map(|one| one.kind()) else {
                return Ok(TableUpdates::default());
            };
            let update = async {
                let newest = match loaded {
                    Ok(Outcome::Published(run)) => Some((**run).clone()),
                    _ => latest_if_any(&place).await?,
                };
                let newest = newest.as_ref();
                session.catch_up(DatasetHead { newest, ..at }).await
            };
            let updated = self.stop.run_until_cancelled(update).await;
            match updated
                .unwrap_or_else(|| Err(refused("a signal stopped the update", "load again")))
            {
                Err(error) if loaded.is_ok() => Err(error.after_commit(
                    &format!("the {kind} table of {} is not up to date", self.location),
                    "the published runs are safe, and the next load registers them",
                )),
                updated => Ok(updated.unwrap_or_default()),
            }
        })
    }

    /// Performs one run, and leaves the tables behind.
    #[doc(hidden)]
    pub fn publish<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let place = self
                .open(session)
                .await
                .map_err(|error| self.or_stopped(error))?;
            let run = async {
                let mut retries = 0..MAX_NEW_STARTS;
                loop {
                    let (driver, staging) = self.begin(session, place.clone()).await?;
                    match Box::pin(self.drive(driver, staging)).await {
                        Err(error @ Error::Outdated { .. }) if retries.next().is_some() => {
                            tracing::warn!("{error}; loading again");
                        }
                        outcome => return outcome,
                    }
                }
            };
            match run.await {
                Err(Error::NoRecords { .. }) => Ok(Outcome::Nothing(Vec::new())),
                Err(error) => {
                    LoadFailure::record(&place, self.now_ms, &error).await;
                    Err(self.or_stopped(error))
                }
                outcome => outcome,
            }
        })
    }

    /// Connects, creates the dataset if necessary, and creates this run's staging directory.
    async fn begin(
        &self,
        session: &Session,
        place: DatasetLocation,
    ) -> Result<(Driver, Staging), Error> {
        let client = session.client().await?;
        let dataset = self.dataset(session, &place, &client).await?;
        let staging = Staging::create(&place, &self.job.name, lease_timeout(&self.job)).await?;
        let driver = Driver {
            place,
            client,
            dataset,
            session: session.clone(),
        };
        Ok((driver, staging))
    }

    /// Returns true if tasks pass over the offsets that retention deletes while the load runs.
    fn accepts_expiry(&self, newest: Option<&Manifest>) -> bool {
        self.accept_gap || (newest.is_none() && self.job.source.start == StartAt::Earliest)
    }

    /// Reports a transient store error as a stop if the stop ended its retries.
    fn or_stopped(&self, error: Error) -> Error {
        match error {
            Error::Store(trouble) if self.stop.is_cancelled() && trouble.may_pass() => {
                tracing::warn!(error = %trouble, "stopped while the store was failing");
                Error::Stopped
            }
            error => error,
        }
    }

    /// Returns the plan that [`Load::run`] would make now; nothing is written.
    ///
    /// # Errors
    /// Same as [`Load::run`], up to planning.
    pub fn dry_run<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move {
            let place = self.open(session).await?;
            let newest = latest_if_any(&place).await?;
            self.plan_after(session, place, newest.as_ref()).await
        })
    }

    /// Plans the run after `newest`, and writes nothing.
    pub(crate) async fn plan_after(
        &self,
        session: &Session,
        place: DatasetLocation,
        newest: Option<&Manifest>,
    ) -> Result<Plan, Error> {
        let client = session.client().await?;
        let dataset = match Dataset::read(&place).await? {
            Some(dataset) => dataset,
            None => self.new_dataset(session, &client).await?,
        };
        let driver = Driver {
            place,
            client,
            dataset,
            session: session.clone(),
        };
        self.plan(&driver, None, newest).await
    }

    /// Creates and stores a plan for `load task`, and leaves it for the next `load` to assemble.
    ///
    /// # Errors
    /// Same as [`Load::run`], up to planning.
    pub fn plan_only<'a>(
        &'a self,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<Option<(Plan, String)>, Error>> {
        Box::pin(async move {
            let (driver, mut staging) = match self.begin(session, self.open(session).await?).await {
                Err(Error::NoRecords { .. }) => return Ok(None),
                begun => begun?,
            };
            drop(staging.keep_lease());
            match self.stored_plan(&driver, &staging).await {
                Ok((plan, newest)) if plan.is_worth_publishing() => {
                    if self.accepts_expiry(newest.as_ref()) {
                        staging.accept_expiry().await?;
                    }
                    let uri = driver.place.store.uri(&staging.paths().plan());
                    staging.leave_for_next().await;
                    Ok(Some((plan, uri)))
                }
                Ok(_) => {
                    staging.discard().await;
                    Ok(None)
                }
                Err(error) => {
                    staging.discard().await;
                    Err(error)
                }
            }
        })
    }

    async fn drive(&self, driver: Driver, staging: Staging) -> Result<Outcome, Error> {
        let started = tokio::time::Instant::now();
        let fingerprint = fingerprint(&self.job)?;
        let (mut staging, taken) = staging.resume(&fingerprint).await?;
        let lost = staging.keep_lease();
        let planned = tokio::select! {
            planned = self.planned(&driver, &staging, taken) => planned,
            () = self.stop.cancelled() => Err(Error::Stopped),
            () = lost.cancelled() => Err(staging.gone().into()),
        };
        let outcome = match planned {
            Ok((plan, _)) if !plan.is_worth_publishing() => {
                if plan.current.iter().all(|current| !current.is_behind) {
                    markers::write_last_checked(&driver.place, self.now_ms).await;
                }
                Ok(Outcome::Nothing(plan.left_out))
            }
            Ok((plan, newest)) => {
                let budget = self
                    .job
                    .limits
                    .time_budget
                    .map(|budget| budget.as_duration());
                let engine = Engine {
                    threads: threads(&self.job),
                    attempts: self.job.engine.attempts,
                    deadline: budget.map(|budget| started + budget),
                };
                let planned = PlannedRun {
                    plan: Arc::new(plan),
                    newest,
                };
                self.finish(&driver, &staging, planned, &engine, &lost)
                    .await
            }
            Err(error) => Err(error),
        };
        let outcome = match outcome {
            Err(Error::Store(error)) if staging.was_taken_over(&error).await => {
                Err(staging.gone().into())
            }
            outcome => outcome,
        };
        match &outcome {
            Err(error) if error.leaves_work() => staging.leave_for_next().await,
            Err(error) if error.spares_other_tasks() && staging.has_finished_task().await => {
                staging.leave_for_next().await;
            }
            Ok(Outcome::OutOfTime) => staging.leave_for_next().await,
            _ => staging.discard().await,
        }
        outcome
    }

    /// Cleans up dead runs, and returns the plan to execute with its base manifest.
    async fn planned(
        &self,
        driver: &Driver,
        staging: &Staging,
        taken: Option<ResumedRun>,
    ) -> Result<(Plan, Option<Manifest>), Error> {
        staging.clean_up(&self.job.name).await?;
        let (plan, newest) = match taken {
            Some(dead) => Box::pin(self.resumed_plan(driver, staging, dead)).await?,
            None => {
                if self.job.table().is_some() {
                    Box::pin(staging.wait_for_other_jobs(&self.job.name)).await?;
                }
                self.stored_plan(driver, staging).await?
            }
        };
        if let Some(manifest) = &newest {
            // A kill right after the rename may have left these undone.
            markers::mark_published(&driver.place, manifest).await;
            rewind_cleanup::finish(&driver.place, manifest).await?;
        }
        Ok((plan, newest))
    }

    /// Executes a stored plan and publishes the run.
    async fn finish(
        &self,
        driver: &Driver,
        staging: &Staging,
        planned: PlannedRun,
        engine: &Engine,
        lost: &CancellationToken,
    ) -> Result<Outcome, Error> {
        let PlannedRun { plan, newest } = planned;
        let done = finished(&driver.place, staging, &plan).await?;
        self.progress.planned(&plan, done.len());
        for range in done.values().flat_map(|report| &report.ranges) {
            self.progress.advanced(range.counts.total(), 0);
        }
        let context = TaskContext {
            place: driver.place.clone(),
            staging: staging.paths().clone(),
            plan: Arc::clone(&plan),
            client: driver.client.clone(),
            registry: self.job.source.registry.clone(),
            memory: driver.session.memory(plan.tasks.len() - done.len()),
            idle_threads: Some(driver.session.slots()),
            accepts_expiry: self.accepts_expiry(newest.as_ref()),
            progress: Arc::clone(&self.progress),
        };
        if context.accepts_expiry && driver.session.is_on_yarn {
            staging.accept_expiry().await?;
        }
        let waiting = plan
            .tasks
            .iter()
            .filter(|t| !done.contains_key(&t.task))
            .cloned()
            .collect();
        driver
            .session
            .run_tasks(engine, &context, waiting, &self.stop, lost)
            .await?;
        // From here on a lost lease is not an error; it stops the tasks only to save work. Each later step
        // detects fencing itself, and after the rename the run is published even if the staging directory is
        // gone.
        let selection =
            CompletedTasks::choose(&plan, finished(&driver.place, staging, &plan).await?);
        if selection.reports.is_empty() && !plan.tasks.is_empty() {
            // Either no task finished in time, or another driver has taken the directory over.
            return match staging.exists().await? {
                true => Ok(Outcome::OutOfTime),
                false => Err(staging.gone().into()),
            };
        }
        check_rejected(&selection, &plan)?;
        check_untaken(&selection, &plan)?;
        self.progress.assembling();
        confirm_topics(&driver.client, &plan).await?;
        confirm_records(&driver.client, &plan, &selection, newest.as_ref()).await?;
        let pins = newest.as_ref().filter(|run| run.pins());
        let changes =
            pins.and_then(|run| check_change_ignoring_case(&run.schema, &plan.schema).ok());
        let mut plan = Plan::clone(&plan);
        Box::pin(self.check_deletes(driver, &mut plan, &selection)).await?;
        if !selection.partial
            && newest
                .as_ref()
                .is_none_or(|run| run.complete_before_ms.is_none())
        {
            completeness::extend_first_claim(&mut plan, &selection, &driver.place).await?;
        }
        let manifest = publish(&driver.place, staging, &plan, &selection, newest).await?;
        self.progress.published(&manifest);
        for change in changes.iter().flatten() {
            self.progress.column_changed(change);
        }
        for warning in
            crate::source::infer::warnings_of_run(&self.job, &manifest.schema, &manifest.untaken)
        {
            tracing::warn!(dataset = self.location, "{warning}");
        }
        export_offsets(&driver.client, &self.job, &self.topics, &manifest).await;
        Ok(Outcome::Published(Box::new(manifest)))
    }
}

/// Checks that the topic ids still match the plan (I6). A topic recreated since would mix two logs.
async fn confirm_topics(client: &Client, plan: &Plan) -> Result<(), Error> {
    if plan.tasks.is_empty() {
        return Ok(());
    }
    let mut topics: Vec<TopicName> = plan.partitions.iter().map(|p| p.topic.clone()).collect();
    topics.dedup();
    let now = client.topics(Some(&topics)).await?;
    for planned in plan.partitions.iter().filter(|p| p.topic_id.is_some()) {
        let found = now.iter().find(|topic| topic.name == planned.topic);
        if found.is_some_and(|topic| topic.error.is_none() && topic.topic_id != planned.topic_id) {
            let topic = planned.topic.clone();
            return Err(broker_client::Error::TopicReplaced { topic }.into());
        }
    }
    Ok(())
}

/// Does the work of [`confirm_topics`] for topics without an id: each partition must still hold the oldest record
/// that identifies its log.
async fn confirm_records(
    client: &Client,
    plan: &Plan,
    completed: &CompletedTasks,
    base: Option<&Manifest>,
) -> Result<(), Error> {
    const MAX_CONCURRENT_FETCHES: usize = 8;
    let oldest = |planned: &PlannedPartition| {
        let first_read = completed.records_read(planned).next()?;
        let position =
            base.and_then(|run| run.partition(&plan.key(&planned.topic, planned.partition)));
        let continued = position
            .filter(|position| !plan.has_gap(&position.key))
            .and_then(|position| position.last_record);
        Some((planned.partition, continued.unwrap_or(first_read)))
    };
    for partitions in plan.partitions.chunk_by(|a, b| a.topic == b.topic) {
        let Some(first) = partitions
            .first()
            .filter(|first| first.topic_id.is_none_or(|id| id.is_derived()))
        else {
            continue;
        };
        let topic = first.topic.clone();
        let records: Vec<_> = partitions.iter().filter_map(oldest).collect();
        let found = client
            .match_records(&topic, &records, MAX_CONCURRENT_FETCHES)
            .await?;
        if found.values().any(|found| *found == RecordMatch::Different) {
            return Err(broker_client::Error::TopicReplaced { topic }.into());
        }
    }
    Ok(())
}

/// Commits consumer group offsets for lag tools. They are never read back, and errors are only logged.
pub(crate) async fn export_offsets(
    client: &Client,
    job: &JobConfig,
    topics: &[TopicName],
    manifest: &Manifest,
) {
    let Some(group) = &job.source.lag_group else {
        return;
    };
    for topic in topics {
        let mut ends: BTreeMap<_, _> = manifest
            .partitions
            .iter()
            .filter(|s| s.key.topic == *topic && s.key.cluster_id == manifest.cluster_id)
            .map(|s| (s.key.partition, s.end))
            .collect();
        // The dataset keeps a position for each partition that a recreated topic lacks.
        let found = client.topics(Some(std::slice::from_ref(topic))).await;
        for found in found.iter().flatten().filter(|found| found.error.is_none()) {
            ends.retain(|partition, _| found.partitions.iter().any(|p| p.partition == *partition));
        }
        if let Err(error) = client.commit_offsets(group, topic, &ends).await {
            tracing::warn!(%error, group, %topic, "cannot commit the offsets of the lag group");
        }
    }
}

/// A stored plan and its base manifest.
struct PlannedRun {
    plan: Arc<Plan>,
    newest: Option<Manifest>,
}

struct Driver {
    place: DatasetLocation,
    client: Client,
    dataset: Dataset,
    session: Session,
}

/// Opens the store of a dataset.
///
/// # Errors
/// Any store error.
pub async fn open_place(job: &JobConfig, location: &str) -> Result<DatasetLocation, Error> {
    Session::new(job, Patience::default())
        .locate(location)
        .await
}

/// Returns a job's retry budget for store errors. Cancelling `stop` ends it.
#[must_use]
pub fn store_patience(engine: &EngineConfig, stop: &CancellationToken) -> Patience {
    Patience::until(engine.store_patience.as_duration(), stop)
}

pub(crate) fn lease_timeout(job: &JobConfig) -> Duration {
    job.engine.lease_timeout.as_duration()
}
