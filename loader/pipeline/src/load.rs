//! `logferry load`: one run of one dataset, from snapshot to publish.
//!
//! ```text
//! dataset.json ─► staging ─► (take over a dead run | plan, write, read again) ─► tasks ─► assemble ─► publish
//! ```

mod planning;
mod single_task;

use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig};
use futures::future::BoxFuture;
use loader_store::{Patience, StoreConfig};
use tokio_util::sync::CancellationToken;

pub use self::single_task::{SingleTask, run_task};
use crate::commit::assemble::{Selection, finished};
use crate::commit::dataset::Dataset;
use crate::commit::newest::newest;
use crate::commit::publish::publish;
use crate::commit::staging::{Staging, TakenOver};
use crate::commit::{Place, notices, take_back};
use crate::config::{EngineConfig, JobConfig};
use crate::engine::Engine;
use crate::error::Error;
use crate::manifest::{LeftOut, Manifest};
use crate::plan::{Plan, fingerprint};
use crate::progress::Progress;
use crate::quantity::in_bytes;
use crate::schema::check_change;
use crate::session::Session;
use crate::skip::Skip;
use crate::task::TaskContext;

/// One load of one dataset.
#[derive(Debug, Clone)]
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
    /// The receiver of progress reports.
    pub progress: Arc<dyn Progress>,
    /// Cancelled by SIGTERM.
    pub stop: CancellationToken,
    /// The retry budget for store errors, shared by all loads of a job; see [`store_patience`].
    pub patience: Patience,
    /// Plan time, milliseconds since the epoch.
    pub now_ms: i64,
}

/// Overrides that the operator sets for one load.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Accepted {
    /// Offsets to skip.
    pub skips: Vec<Skip>,
    /// Allows the job to add another cluster to its dataset.
    pub new_cluster: bool,
}

/// The outcome of a load that did not fail.
#[derive(Debug)]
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
            Self::Published(manifest) => manifest.partial || !manifest.left_out.is_empty(),
            Self::Nothing(left_out) => !left_out.is_empty(),
            Self::OutOfTime => true,
        };
        partial.then_some(crate::error::Exit::Partial)
    }
}

impl Load {
    /// Opens the dataset's store, with retries for transient errors.
    async fn open(&self, session: &Session) -> Result<Place, Error> {
        let spill = &self.job.engine.spill_dir;
        if let Some(missing) = spill.as_ref().filter(|directory| !directory.is_dir()) {
            let missing = missing.display();
            return Err(config(format!(
                "`engine.spill_dir` is not a directory: {missing}"
            )));
        }
        session.place(&self.location).await
    }

    fn own_session(&self) -> Session {
        Session::new(&self.job, self.patience.clone())
    }

    /// Performs one run.
    ///
    /// Cancel safety: dropping the future at any point publishes either nothing or one whole run. The next
    /// run takes over or removes the staging directory.
    ///
    /// # Errors
    /// See [`Error::exit`]; nothing was published then, unless the error says otherwise.
    pub async fn run(&self) -> Result<Outcome, Error> {
        self.run_with(&Accepted::default()).await
    }

    /// [`Load::run`] with overrides.
    ///
    /// # Errors
    /// Same as [`Load::run`].
    pub fn run_with<'a>(&'a self, accepted: &'a Accepted) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move { self.run_in(&self.own_session(), accepted).await })
    }

    /// [`Load::run_with`] on the connections and threads of a session of the same job.
    ///
    /// # Errors
    /// Same as [`Load::run`].
    pub fn run_in<'a>(
        &'a self,
        session: &'a Session,
        accepted: &'a Accepted,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let run = async {
                let (driver, staging) = self.begin(session, accepted).await?;
                Box::pin(self.drive(driver, staging)).await
            };
            match run.await {
                Err(Error::NoRecords { .. }) => Ok(Outcome::Nothing(Vec::new())),
                outcome => outcome.map_err(|error| self.or_stopped(error)),
            }
        })
    }

    /// Connects, creates the dataset if necessary, and creates this run's staging directory.
    async fn begin(
        &self,
        session: &Session,
        accepted: &Accepted,
    ) -> Result<(Driver, Staging), Error> {
        let place = self.open(session).await?;
        let client = session.client().await?;
        let dataset = self.dataset(&place, &client).await?;
        let staging = Staging::create(&place, &self.job.name, lease_timeout(&self.job)).await?;
        Ok((
            Driver {
                place,
                client,
                dataset,
                session: session.clone(),
                accepted: accepted.clone(),
            },
            staging,
        ))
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

    /// The plan that [`Load::run`] would make now; nothing is written.
    ///
    /// # Errors
    /// Same as [`Load::run`], up to planning.
    pub async fn dry_run(&self) -> Result<Plan, Error> {
        self.dry_run_with(&Accepted::default()).await
    }

    /// [`Load::dry_run`] with overrides.
    ///
    /// # Errors
    /// Same as [`Load::dry_run`].
    pub fn dry_run_with<'a>(
        &'a self,
        accepted: &'a Accepted,
    ) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move { self.dry_run_in(&self.own_session(), accepted).await })
    }

    /// [`Load::dry_run_with`] on the connections of a session of the same job.
    ///
    /// # Errors
    /// Same as [`Load::dry_run`].
    pub fn dry_run_in<'a>(
        &'a self,
        session: &'a Session,
        accepted: &'a Accepted,
    ) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move {
            let place = self.open(session).await?;
            let client = session.client().await?;
            let (dataset, newest) = match Dataset::read(&place).await? {
                Some(dataset) => (dataset, newest(&place).await?),
                None => (self.new_dataset(&client).await?, None),
            };
            let driver = Driver {
                place,
                client,
                dataset,
                session: session.clone(),
                accepted: accepted.clone(),
            };
            self.plan(&driver, None, newest.as_ref()).await
        })
    }

    /// Creates and stores a plan for `load task`, and leaves it for the next `load` to assemble.
    ///
    /// # Errors
    /// Same as [`Load::run`], up to planning.
    pub async fn plan_only(&self) -> Result<Option<(Plan, String)>, Error> {
        self.plan_only_with(&Accepted::default()).await
    }

    /// [`Load::plan_only`] with overrides.
    ///
    /// # Errors
    /// Same as [`Load::plan_only`].
    pub fn plan_only_with<'a>(
        &'a self,
        accepted: &'a Accepted,
    ) -> BoxFuture<'a, Result<Option<(Plan, String)>, Error>> {
        Box::pin(async move {
            let (driver, mut staging) = match self.begin(&self.own_session(), accepted).await {
                Err(Error::NoRecords { .. }) => return Ok(None),
                begun => begun?,
            };
            drop(staging.keep_lease());
            match self.stored_plan(&driver, &staging).await {
                Ok((plan, _)) if plan.is_worth_publishing() => {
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
        let (mut staging, taken) = staging.take_over(&fingerprint).await?;
        let lost = staging.keep_lease();
        let planned = tokio::select! {
            planned = self.planned(&driver, &staging, taken) => planned,
            () = self.stop.cancelled() => Err(Error::Stopped),
            () = lost.cancelled() => Err(staging.gone()),
        };
        let outcome = match planned {
            Ok((plan, _)) if !plan.is_worth_publishing() => {
                notices::write_looked(&driver.place, self.now_ms).await;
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
                let planned = Planned {
                    plan: Arc::new(plan),
                    newest,
                };
                self.finish(&driver, &staging, planned, &engine, &lost)
                    .await
            }
            Err(error) => Err(error),
        };
        let outcome = match outcome {
            Err(error) if staging.was_taken_over(&error).await => Err(staging.gone()),
            outcome => outcome,
        };
        match &outcome {
            Err(error) if error.leaves_work() => staging.leave_for_next().await,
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
        taken: Option<TakenOver>,
    ) -> Result<(Plan, Option<Manifest>), Error> {
        staging.clean_up(&self.job.name).await?;
        if let Some(TakenOver { mut plan, newest }) = taken {
            // The claim served as the acknowledged write between the two reads of the newest run.
            let now = self
                .plan(driver, Some(staging.paths()), newest.as_ref())
                .await?;
            if plan.still_fits(&now) {
                // A stored plan lacks the registry's password.
                plan.source.registry = now.source.registry;
                return Ok((plan, newest));
            }
            tracing::info!("the source has changed since the dead run was planned, replanning");
            staging.drop_plan().await?;
        }
        let (plan, newest) = self.stored_plan(driver, staging).await?;
        if let Some(manifest) = &newest {
            // A kill right after the rename may have left these undone.
            notices::write_claims(&driver.place, manifest).await;
            take_back::finish(&driver.place, manifest).await?;
        }
        Ok((plan, newest))
    }

    /// Executes a stored plan and publishes the run.
    async fn finish(
        &self,
        driver: &Driver,
        staging: &Staging,
        planned: Planned,
        engine: &Engine,
        lost: &CancellationToken,
    ) -> Result<Outcome, Error> {
        let Planned { plan, newest } = planned;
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
            memory: driver.session.memory(),
            progress: Arc::clone(&self.progress),
        };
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
        let selection = Selection::choose(&plan, finished(&driver.place, staging, &plan).await?);
        if selection.reports.is_empty() && !plan.tasks.is_empty() {
            // Either no task finished in time, or another driver has taken the directory over.
            return match staging.is_there().await? {
                true => Ok(Outcome::OutOfTime),
                false => Err(staging.gone()),
            };
        }
        selection.check_rejected(&plan)?;
        selection.check_untaken(&plan)?;
        self.progress.assembling();
        confirm_topics(&driver.client, &plan).await?;
        let pins = newest.as_ref().filter(|run| run.pins());
        let changes = pins.and_then(|run| check_change(&run.schema, &plan.schema).ok());
        let manifest = publish(&driver.place, staging, &plan, &selection, newest).await?;
        self.progress.published(&manifest);
        for change in changes.iter().flatten() {
            self.progress.column_changed(change);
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
        let ends = manifest
            .partitions
            .iter()
            .filter(|s| s.key.topic == *topic && s.key.cluster_id == manifest.cluster_id)
            .map(|s| (s.key.partition, s.end))
            .collect();
        if let Err(error) = client.commit_offsets(group, topic, &ends).await {
            tracing::warn!(%error, group, %topic, "cannot commit the offsets of the lag group");
        }
    }
}

/// A stored plan and its base manifest.
struct Planned {
    plan: Arc<Plan>,
    newest: Option<Manifest>,
}

struct Driver {
    place: Place,
    client: Client,
    dataset: Dataset,
    session: Session,
    accepted: Accepted,
}

pub(crate) fn config(problem: String) -> Error {
    Error::Config {
        problems: vec![problem],
    }
}

/// Opens the store of a dataset.
///
/// # Errors
/// Any store error.
pub async fn open_place(job: &JobConfig, location: &str) -> Result<Place, Error> {
    Session::new(job, Patience::default()).place(location).await
}

/// Returns a job's retry budget for store errors. Cancelling `stop` ends it.
#[must_use]
pub fn store_patience(engine: &EngineConfig, stop: &CancellationToken) -> Patience {
    Patience::until(engine.store_patience.as_duration(), stop)
}

/// Returns a job's store settings.
#[must_use]
pub fn store_config(job: &JobConfig) -> StoreConfig {
    StoreConfig {
        operation_timeout: job.engine.store_timeout.as_duration(),
        login: job.hadoop.clone(),
        ..StoreConfig::default()
    }
}

/// Returns the settings of the client of a job's source.
#[must_use]
pub fn client_config(job: &JobConfig) -> ClientConfig {
    ClientConfig {
        bootstrap: job.source.brokers.clone(),
        tls: job.source.tls.clone(),
        sasl: job.source.sasl.clone(),
        client_id: format!("logferry-load-{}", job.name),
        request_timeout: job.source.request_timeout.as_duration(),
        retry_deadline: job.source.retry_deadline.as_duration(),
        max_batch_bytes: in_bytes(job.source.max_batch_bytes),
        ..ClientConfig::default()
    }
}

pub(crate) fn planned_client_config(plan: &Plan) -> ClientConfig {
    ClientConfig {
        bootstrap: plan.source.brokers.clone(),
        tls: plan.source.tls.clone(),
        sasl: plan.source.sasl.clone(),
        client_id: format!("logferry-load-{}", plan.job),
        request_timeout: duration_ms(plan.source.request_timeout_ms),
        retry_deadline: duration_ms(plan.source.retry_deadline_ms),
        max_batch_bytes: usize::try_from(plan.source.max_batch_bytes).unwrap_or(usize::MAX),
        ..ClientConfig::default()
    }
}

pub(crate) fn lease_timeout(job: &JobConfig) -> Duration {
    job.engine.lease_timeout.as_duration()
}

pub(crate) fn threads(job: &JobConfig) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    job.engine.threads.unwrap_or_else(cores).max(1)
}

pub(crate) fn duration_ms(ms: i64) -> Duration {
    Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}
