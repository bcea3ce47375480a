//! `logferry load`: one run of one dataset, from snapshot to publish.
//!
//! ```text
//! dataset.json ─► staging ─► (take over a dead run | plan, write, read again) ─► tasks ─► assemble ─► publish
//! ```
//! This file has the entry points. `steps` has that sequence, and `planning` the questions to the source.

mod backup;
mod change_log;
mod failure;
mod idle;
mod missed_fields;
mod moved_source;
mod new_cluster;
mod planning;
mod same_topics;
mod single_task;
mod steps;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::commit::staging::Staging;
use loader_dataset::manifest::{LeftOut, Manifest};
use loader_dataset::plan::Plan;
use loader_dataset::skip::Skip;
use loader_store::Patience;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub use self::failure::LoadFailure;
#[doc(hidden)]
pub use self::idle::LogEnds;
use self::planning::PlannedRun;
pub use self::single_task::SingleTask;
use self::steps::Ending;
use crate::error::{Error, config, refused};
use crate::followers::{Access, DatasetHead, TableUpdates};
use crate::job::{EngineConfig, JobConfig, StartAt};
use crate::run::session::Session;
use crate::run::step_failure::{Step, StepFailure};
use crate::run::table_names::TableClash;
use crate::run::targets::Target;
use crate::scan::progress::{Progress, Quiet};
use crate::source::infer::MissedRange;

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
    /// Makes the load fail before it writes anything.
    #[doc(hidden)]
    pub clash: Option<TableClash>,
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
            clash: None,
        }
    }

    /// Opens the dataset's store, with retries for transient errors.
    async fn open(&self, session: &Session) -> Result<DatasetLocation, Error> {
        if let Some(clash) = &self.clash {
            return Err(clash.clone().into());
        }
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
            let loaded = self.run_without_tables(session).await;
            if self.job.table().is_some() {
                self.update_tables(session, &loaded).await?;
            }
            loaded
        })
    }

    /// Brings the job's tables up to date after [`Self::run_without_tables`]. They can catch up while the source is down.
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
                | Error::NotAdmitted { .. }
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
            if let Some(Err(error)) = updated.as_ref().filter(|_| self.job.hive.is_some()) {
                StepFailure::record_error(&place, Step::Hive, error).await;
            }
            let updated = updated
                .unwrap_or_else(|| Err(refused("a signal stopped the update", "load again")));

            // If the load has failed too, its own error is the one to report.
            match updated {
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
    pub fn run_without_tables<'a>(
        &'a self,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<Outcome, Error>> {
        Box::pin(async move {
            let place = self
                .open(session)
                .await
                .map_err(|error| self.or_stopped(error))?;

            let run = async {
                let mut retries = 0..MAX_NEW_STARTS;
                let mut missed = Vec::new();
                let mut deadline = None;
                loop {
                    let (mut driver, staging) = self.begin_staging(session, place.clone()).await?;
                    driver.missed.clone_from(&missed);

                    // The time budget includes the planning. A start with further columns shares that of the one before it.
                    if missed.is_empty() {
                        let budget = self.job.limits.time_budget;
                        deadline = budget.map(|budget| Instant::now() + budget.as_duration());
                    }
                    match Box::pin(self.run_in_staging(driver, staging, deadline)).await {
                        Ok(Ending::Done(outcome)) => return Ok(outcome),
                        Ok(Ending::MissedFields(ranges)) => {
                            tracing::info!(
                                "the records have new fields; loading again with their columns"
                            );
                            missed = ranges;
                        }
                        Err(error @ Error::Outdated { .. }) if retries.next().is_some() => {
                            tracing::warn!("{error}; loading again");
                        }
                        Err(error) => return Err(error),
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
    async fn begin_staging(
        &self,
        session: &Session,
        place: DatasetLocation,
    ) -> Result<(Driver, Staging), Error> {
        let connected = self.stop.run_until_cancelled(session.client()).await;
        let client = connected.ok_or(Error::Stopped)??;
        let dataset = self
            .open_or_create_dataset(session, &place, &client)
            .await?;
        let is_purged = self.backs_up_only_purged_topics(&client).await?;
        let staging = Staging::create(&place, &self.job.name, lease_timeout(&self.job)).await?;
        let driver = Driver {
            place,
            client,
            dataset,
            session: session.clone(),
            missed: Vec::new(),
            is_purged,
        };
        Ok((driver, staging))
    }

    /// Returns true if tasks pass over the offsets that retention or an application deletes while the load runs.
    fn accepts_expiry(&self, driver: &Driver, newest: Option<&Manifest>) -> bool {
        self.accept_gap
            || driver.is_purged
            || (newest.is_none() && self.job.source.start == StartAt::Earliest)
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
            None => {
                Box::pin(planning::former_uuid(&place, false)).await?;
                self.new_dataset(session, &client).await?
            }
        };
        let driver = Driver {
            place,
            client,
            dataset,
            session: session.clone(),
            missed: Vec::new(),
            is_purged: false,
        };
        Box::pin(self.plan(&driver, None, newest)).await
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
            let place = self.open(session).await?;
            let (driver, mut staging) = match self.begin_staging(session, place).await {
                Err(Error::NoRecords { .. }) => return Ok(None),
                begun => begun?,
            };
            drop(staging.keep_lease());

            match Box::pin(self.store_new_plan(&driver, &staging)).await {
                Ok(PlannedRun { plan, newest }) if plan.is_worth_publishing() => {
                    if self.accepts_expiry(&driver, newest.as_ref()) {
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

/// The dataset and the connections that all steps of a load share.
#[derive(Clone)]
struct Driver {
    place: DatasetLocation,
    client: Client,
    dataset: Dataset,
    session: Session,
    /// The records in which an earlier start of this load has found new fields.
    missed: Vec<MissedRange>,
    /// True for the backup of topics that an application purges.
    is_purged: bool,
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
