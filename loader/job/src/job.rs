//! An open job file, and the selection of its datasets.

use std::path::Path;
use std::sync::Arc;

use broker_common::quantity::Period;
use futures::future::BoxFuture;
use loader_pipeline::dataset::{OpenDataset, StepProgress};
use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{self, Target};
use loader_pipeline::scan::progress::{Progress, Quiet};
use loader_store::Patience;

use crate::failure::{Failure, Outcome, Worst};
use crate::operation::{Operation, Report, Results};
use crate::selection::{ALL_TOPICS, select_topics, shared_dataset};
use crate::{ExportReport, MaintenanceReport};

/// Receives the progress of a job's operations.
#[doc(hidden)]
pub trait JobProgress: StepProgress {
    /// Returns the receiver for the load of one of so many datasets.
    fn of_load(&self, _location: &str, _datasets: usize) -> Arc<dyn Progress> {
        Arc::new(Quiet)
    }
    /// The steps on one dataset have ended.
    fn end_steps(&self) {}
    /// A load has maintained a table.
    fn maintained(&self, _location: &str, _report: &MaintenanceReport) {}
    /// A load has exported some hours.
    fn exported(&self, _report: &ExportReport) {}
}

impl JobProgress for Quiet {}

/// A load job and its operations. Each operation opens its own connections, so callers can reuse one `Job`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Job {
    /// Its settings.
    pub config: JobConfig,
    #[doc(hidden)]
    pub progress: Arc<dyn JobProgress>,
    /// The names and patterns of the topics whose datasets its operations work on. Default: all.
    pub topics: Vec<String>,
}

impl From<JobConfig> for Job {
    fn from(config: JobConfig) -> Self {
        Self {
            config,
            progress: Arc::new(Quiet),
            topics: Vec::new(),
        }
    }
}

impl Job {
    /// Reads a job file, and the `LOGFERRY__JOB__` variables that override it.
    ///
    /// # Errors
    /// Names all mistakes, each with its key and the file or variable.
    pub fn open(file: impl AsRef<Path>) -> Result<Self, Failure> {
        crate::config::read_job_file(file.as_ref()).map(Self::from)
    }

    #[doc(hidden)]
    pub fn session(&self) -> Session {
        Session::new(
            &self.config,
            Patience::new(self.config.engine.store_patience.as_duration()),
        )
    }

    /// Returns the job for a command that must report an outage, not wait for its end.
    #[doc(hidden)]
    #[must_use]
    pub fn without_patience(&self) -> Self {
        let mut job = self.clone();
        job.config.engine.store_patience = Period::from_ms(0);
        job
    }

    /// Returns `topic` if an operation's options name one, or else [`Self::topics`].
    pub(crate) fn wanted_topics(&self, topic: Option<&str>) -> Vec<String> {
        topic.map_or_else(|| self.topics.clone(), |topic| vec![topic.to_owned()])
    }

    /// Keeps the selected ones among datasets that were found in the store.
    #[doc(hidden)]
    pub fn select_stored(
        &self,
        targets: &mut Vec<Target>,
        topic: Option<&str>,
    ) -> Result<(), Failure> {
        let job = &self.config;
        let wanted = self.wanted_topics(topic);

        // The store does not know which topics the patterns have brought into a shared dataset.
        let has_unknown_topics = placeholder(job).is_none() && job.source.has_patterns();
        if has_unknown_topics && wanted.iter().any(|pattern| pattern != ALL_TOPICS) {
            return Err(shared_dataset(&job.output.dataset));
        }
        select_topics(job, targets, &wanted).map_err(|failure| match job.source.has_patterns() {
            true => failure.and_then_try("a new topic can be selected only after its first load"),
            false => failure,
        })
    }

    /// Opens the selected datasets, or those of `topic`, without asking the source. Fails if there is none.
    #[doc(hidden)]
    pub fn datasets<'a>(
        &'a self,
        topic: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<(Target, OpenDataset)>, Failure>> {
        Box::pin(async move {
            let (session, template) = (self.session(), &self.config.output.dataset);
            let mut targets = targets::in_store(&session).await?;
            if targets.is_empty() {
                let problem = format!("there is no dataset at {template} for any topic of the job");
                return Err(Failure::usage(problem).try_this(
                "check `output.dataset`; to create the datasets, run `logferry load JOB --create`",
            ));
            }
            self.select_stored(&mut targets, topic)?;
            let mut datasets = Vec::new();
            for target in targets {
                let dataset = self.dataset(&session, &target.location).await?;
                datasets.push((target, dataset));
            }
            Ok(datasets)
        })
    }

    /// Opens the one dataset that a run's number refers to.
    #[doc(hidden)]
    pub async fn only_dataset(
        &self,
        topic: Option<&str>,
    ) -> Result<(Target, OpenDataset), Failure> {
        let mut all = self.datasets(topic).await?;
        all.pop().filter(|_| all.is_empty()).ok_or_else(|| {
            Failure::usage("the job has several datasets, and each numbers its own runs")
                .try_this("choose one with --topic")
        })
    }

    pub(crate) async fn dataset(
        &self,
        session: &Session,
        at: &str,
    ) -> Result<OpenDataset, Failure> {
        let mut dataset = OpenDataset::open(session, at).await?;
        dataset.progress = Arc::clone(&self.progress) as _;
        Ok(dataset)
    }

    pub(crate) fn report<T>(&self, dataset: &str, datasets: usize, details: T) -> Report<T> {
        let may_vary = self.config.source.has_patterns() && placeholder(&self.config).is_some();
        Report {
            dataset: dataset.to_owned(),
            details,
            is_one_of_several: may_vary || datasets != 1,
        }
    }

    /// Returns the operation that applies `step` to each dataset in the store.
    pub(crate) fn on_each<'a, T: Send + 'a, F: Step<T>>(
        &'a self,
        verb: &'a str,
        step: impl Fn(Target, OpenDataset) -> F + Send + 'a,
    ) -> Operation<'a, Report<T>> {
        Operation::new(move |results| async move {
            Ok(self
                .in_turn(verb, self.datasets(None).await?, results, step)
                .await)
        })
    }

    /// Applies `step` to one dataset after another.
    pub(crate) async fn in_turn<T: Send, F: Step<T>>(
        &self,
        verb: &str,
        datasets: Vec<(Target, OpenDataset)>,
        mut results: Results<'_, Report<T>>,
        step: impl Fn(Target, OpenDataset) -> F + Send,
    ) -> Worst {
        let count = datasets.len();
        for (target, dataset) in datasets {
            let location = target.location.clone();
            let done = Box::pin(step(target, dataset)).await;
            self.progress.end_steps();
            let outcome = done.and_then(|(details, outcome)| {
                results.report(self.report(&location, count, details));
                outcome
            });
            results.worst.add(outcome.map_err(|failure| match count {
                1 => failure,
                _ => failure.concerning(format!("cannot {verb} {location}")),
            }));
        }
        results.worst
    }
}

/// The work on one dataset. Even with a report, its outcome may be a failure.
pub(crate) trait Step<T>: Future<Output = Result<(T, Outcome), Failure>> + Send {}

impl<T, F: Future<Output = Result<(T, Outcome), Failure>> + Send> Step<T> for F {}

/// The failure of a pattern that selects no topic.
#[doc(hidden)]
pub fn unmatched(pattern: &str) -> Failure {
    if pattern.starts_with("overrides.\"") {
        return Failure::usage(format!("`{pattern}` selects no topic of the job"))
            .try_this("correct its name, or remove it; `logferry topics` lists the topics");
    }
    Failure::usage(format!("the pattern `{pattern}` selects no topic"))
        .try_this("check `source.topics` and `source.exclude`; only `*` and `?` are special, and `logferry topics` lists the topics")
}
