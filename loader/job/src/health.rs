//! The health of a job: it gathers the state of each dataset, and lets [`verdict`] judge it.

mod problem;
pub(crate) mod verdict;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, chain};
use loader_pipeline::job::HealthConfig;
use loader_pipeline::maintenance::status::{PartitionStatus, RecentLoad, first_lag};
use loader_pipeline::now_ms;
use loader_pipeline::run::load::{Load, LoadFailure};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::table_names::clashing_tables;
use loader_pipeline::run::targets::{Target, Targets, at_source, has_begun, in_store};
use serde::Serialize;
use tokio::time::Instant;

pub use self::problem::{HealthProblem, Severity};
use crate::selection::select_at_source;
use crate::{Exit, Failure, Job, JobConfig, Period, Status, unmatched};

const CONCURRENT_DATASETS: usize = 8;
/// The time that each dataset adds to a job's timeout.
const TIME_PER_DATASET: Duration = Duration::from_millis(250);
const HOUR_MS: u64 = 3_600_000;

/// The options of [`Job::health`].
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct HealthOptions {
    /// These limits override the job's `[health]`.
    pub limits: HealthConfig,
    /// The number of each dataset's newest loads that are read.
    pub loads: usize,
    /// The time after which a service that has not answered counts as a problem. Many datasets extend it.
    pub timeout: Option<Period>,
}

/// The verdict on a job.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct JobHealth {
    /// The problems that concern no single dataset.
    pub problems: Vec<HealthProblem>,
    /// The datasets that the next load would fill.
    pub datasets: Vec<DatasetHealth>,
}

/// The verdict on a dataset.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct DatasetHealth {
    /// Its location, as the job spells it.
    pub dataset: String,
    /// Its problems, the critical ones first.
    pub problems: Vec<HealthProblem>,
    /// The milliseconds since the last load whose run has reached the Iceberg tables.
    pub age_ms: Option<i64>,
    /// The offsets that it or its table lacks.
    pub lag: Option<u64>,
    /// The rate between its two newest loads, if [`HealthOptions::loads`] includes them.
    pub rows_per_hour: Option<u64>,
    /// Those loads, the oldest first.
    #[serde(skip)]
    pub loads: Vec<RecentLoad>,
}

impl JobHealth {
    /// Returns the verdict on a job file that cannot be read.
    #[must_use]
    pub fn of_invalid(failure: &Failure) -> Self {
        Self {
            problems: vec![verdict::invalid_job(failure)],
            datasets: Vec::new(),
        }
    }
}

impl DatasetHealth {
    /// Judges a state by `limits`. The job's `[health]` supplies any limit that is not set.
    pub(crate) fn of(
        job: &JobConfig,
        location: &str,
        status: &Status,
        limits: HealthConfig,
    ) -> Self {
        let job = job.of_dataset(location);
        let now_ms = now_ms();
        let (table_ms, current_ms) = verdict::pending_since_ms(status);
        let last_ms = current_ms.or(table_ms).or(status.last_load_ms);
        Self {
            dataset: location.to_owned(),
            problems: verdict::problems(&job, location, status, limits.or(job.health), now_ms),
            age_ms: last_ms.map(|ms| now_ms.saturating_sub(ms)),
            lag: verdict::lag(status),
            rows_per_hour: rows_per_hour(&status.recent_loads),
            loads: status.recent_loads.clone(),
        }
    }

    pub(crate) fn with_problem(location: &str, problem: HealthProblem) -> Self {
        Self {
            dataset: location.to_owned(),
            problems: vec![problem],
            ..Self::default()
        }
    }
}

fn rows_per_hour(loads: &[RecentLoad]) -> Option<u64> {
    let [before, last] = loads.last_chunk()?;
    let interval_ms = u64::try_from(last.planned_at_ms - before.planned_at_ms).ok()?;
    last.rows.saturating_mul(HOUR_MS).checked_div(interval_ms)
}

impl Job {
    /// Judges the job and each of its datasets. Whatever cannot be read is a problem, so it never fails.
    pub fn health(&self, options: HealthOptions) -> BoxFuture<'_, JobHealth> {
        self.health_with(options, BTreeMap::new())
    }

    /// Like [`Self::health`], but takes the states that are `known` by their locations.
    #[doc(hidden)]
    pub fn health_with(
        &self,
        options: HealthOptions,
        known: BTreeMap<String, Status>,
    ) -> BoxFuture<'_, JobHealth> {
        Box::pin(async move {
            let mut job = self.without_patience();
            if let Some(timeout) = options.timeout {
                // The brokers must give up in time, so that the store's state can still be shown.
                let share = Period::from_ms(timeout.as_ms() / 6);
                let source = &mut job.config.source;
                source.retry_deadline = source.retry_deadline.min(share);
                source.request_timeout = source.request_timeout.min(share);
            }
            let survey = Survey {
                session: job.session(),
                topics: &self.topics,
                options,
                known,
                started: Instant::now(),
            };
            survey.run().await.unwrap_or_else(|failure| JobHealth {
                problems: vec![verdict::of_job_failure(&failure)],
                datasets: Vec::new(),
            })
        })
    }
}

/// One look at a job's datasets.
struct Survey<'a> {
    session: Session,
    topics: &'a [String],
    options: HealthOptions,
    known: BTreeMap<String, Status>,
    started: Instant,
}

impl Survey<'_> {
    async fn run(&self) -> Result<JobHealth, Failure> {
        let search = async {
            // A broker that never answers must leave the time to read the store.
            if let Some(timeout) = self.options.timeout {
                self.session.connect_within(timeout.as_duration() / 3).await;
            }

            let (targets, are_stored) = self.targets().await?;
            let clashes = clashing_tables(&self.session, &targets.found).await;
            Ok((clashes, targets, are_stored))
        };
        let (mut clashes, mut targets, are_stored) = self.in_time(0, search).await?;
        select_at_source(self.session.job(), &mut targets, self.topics)?;

        let count = targets.found.len();
        let mut judgements = Vec::new();
        for target in &targets.found {
            let clash = clashes.remove(&target.location);
            judgements.push(Box::pin(async move {
                let problem = match clash {
                    Some(clash) => verdict::invalid_job(&Error::from(clash).into()),
                    None => match self.in_time(count, self.judge(target)).await {
                        Ok(health) => return health,
                        Err(failure) => verdict::unreadable(&failure),
                    },
                };
                DatasetHealth::with_problem(&target.location, problem)
            }) as BoxFuture<'_, _>);
        }
        let mut datasets: Vec<DatasetHealth> = stream::iter(judgements)
            .buffered(CONCURRENT_DATASETS)
            .collect()
            .await;

        if are_stored {
            verdict::excuse_unvisited(&mut datasets);
        }

        let problems = targets
            .unmatched
            .iter()
            .map(|pattern| verdict::invalid_job(&unmatched(pattern)));
        Ok(JobHealth {
            problems: problems.collect(),
            datasets,
        })
    }

    async fn in_time<T>(
        &self,
        datasets: usize,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        let Some(timeout) = self.options.timeout else {
            return Ok(work.await?);
        };
        let more = TIME_PER_DATASET.saturating_mul(datasets.try_into().unwrap_or(u32::MAX));
        match tokio::time::timeout_at(self.started + timeout.as_duration() + more, work).await {
            Ok(done) => Ok(done?),
            Err(_) => Err(Failure::new(
                Exit::Unavailable,
                anyhow::anyhow!("there was no answer within {timeout}"),
            )),
        }
    }

    /// Returns the datasets that the next load would fill. While the source is down, it returns the stored ones, and true.
    async fn targets(&self) -> Result<(Targets, bool), Error> {
        let outage = match at_source(&self.session).await {
            Err(error) if error.exit() == Exit::Unavailable => error,
            found => return Ok((found?, false)),
        };
        let found = in_store(&self.session).await?;
        let unmatched = Vec::new();
        match found.is_empty() {
            true => Err(outage),
            false => Ok((Targets { found, unmatched }, true)),
        }
    }

    async fn judge(&self, target: &Target) -> Result<DatasetHealth, Error> {
        let job = self.session.job();
        let limits = self.options.limits;
        let dataset = OpenDataset::open(&self.session, &target.location).await?;
        let read = match self.known.get(&target.location) {
            Some(status) => Ok(status.clone()),
            None => read_status(&dataset, &target.topics).await,
        };
        let mut status = match read {
            Err(Error::NoDataset { .. })
                if target.is_from_pattern(job) && has_begun(&self.session).await? =>
            {
                return self.judge_new(target).await;
            }
            read => read?,
        };
        add_recent_loads(&dataset, &mut status, self.options.loads, limits).await;
        Ok(DatasetHealth::of(job, &target.location, &status, limits))
    }

    /// Judges a topic that a pattern has newly found. It has no age before its first load, but that load must be possible.
    async fn judge_new(&self, target: &Target) -> Result<DatasetHealth, Error> {
        let session = &self.session;
        let job = session.job();
        let now_ms = now_ms();

        let lag = first_lag(&session.client().await?, job, &target.topics).await?;
        let mut status = Status::default();
        status.last_load_ms = Some(now_ms);
        status.partitions.push_mut(PartitionStatus::default()).lag = Some(lag);

        // A load that cannot be planned leaves no dataset to note its failure in.
        if lag > 0
            && let Err(error) = Load::new(job, target, now_ms).dry_run(session).await
            && !matches!(error, Error::NoRecords { .. })
        {
            status.failure = Some(LoadFailure::new(now_ms, error.exit().code(), chain(&error)));
        }
        let health = DatasetHealth::of(job, &target.location, &status, self.options.limits);
        Ok(DatasetHealth {
            age_ms: None,
            ..health
        })
    }
}

/// Reads the state of a dataset and of its source, with the drift of its data.
pub(crate) async fn read_status(
    dataset: &OpenDataset,
    topics: &[TopicName],
) -> Result<Status, Error> {
    let client = dataset.session.client().await;
    let mut status = dataset.status(topics, client).await?;
    if let Some(newest) = status.newest_run {
        status.drift = dataset.drift(newest).await;
    }
    Ok(status)
}

/// Adds `count` loads to a state, and as much more of its history as the limit on silence needs.
pub(crate) async fn add_recent_loads(
    dataset: &OpenDataset,
    status: &mut Status,
    count: usize,
    limits: HealthConfig,
) {
    let silence = limits.or(dataset.session.job().health).max_silence;
    let since_ms = silence.map(|limit| now_ms().saturating_sub(limit.as_ms()));
    Box::pin(dataset.add_recent_loads(status, count, since_ms)).await;
}

/// Returns the job files in a directory, by name. Other files of logferry, such as a broker's, may lie beside them.
///
/// # Errors
/// The directory cannot be listed, or has no job file.
pub fn job_files(directory: &Path) -> Result<Vec<PathBuf>, Failure> {
    let subject = format!("cannot list the jobs in {}", directory.display());
    let entries = std::fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(|error| Failure::new(Exit::Usage, error).concerning(subject))?;

    let mut files = Vec::from_iter(
        entries
            .iter()
            .map(std::fs::DirEntry::path)
            .filter(|file| may_be_job(file)),
    );
    files.sort();
    match files.is_empty() {
        true => Err(
            Failure::usage(format!("{} has no job file", directory.display()))
                .try_this("name a directory with the jobs' .toml files, or name the files"),
        ),
        false => Ok(files),
    }
}

/// A file that cannot be parsed counts as a job, so that a mistake does not hide it.
fn may_be_job(file: &Path) -> bool {
    let is_hidden = file
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    if is_hidden || file.extension().is_none_or(|extension| extension != "toml") {
        return false;
    }
    let table = std::fs::read_to_string(file)
        .ok()
        .and_then(|text| text.parse::<toml::Table>().ok());
    table.is_none_or(|table| {
        table.is_empty() || table.contains_key("source") || table.contains_key("output")
    })
}
