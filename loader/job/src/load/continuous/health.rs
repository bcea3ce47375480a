//! The health and the metrics of a continuous load, from its turns' results and observations. Asking for them costs no request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;
use loader_pipeline::maintenance::status::{Step, StepFailure};
use tokio::sync::Notify;

use crate::failure::{Failure, Worst};
use crate::health::verdict;
use crate::load::metrics::{self, JobResult};
use crate::load::observation::Observation;
use crate::load::{LoadOutcome, LoadReport, LoadSummary};
use crate::text::printable;
use crate::textfile::{Gauge, Textfile};
use crate::{
    DatasetHealth, Exit, HealthConfig, HealthProblem, JobConfig, Period, Report, Status,
    atomic_write,
};

const DEFAULT_MAX_AGE: Period = Period::from_ms(300_000);

const INTERVAL: Gauge = (
    "logferry_load_interval_seconds",
    "The interval of a continuous load.",
);
const ACTIVE: Gauge = (
    "logferry_load_active",
    "0 while a continuous load stands by, and otherwise 1.",
);
const PROBLEMS: Gauge = (
    "logferry_load_problems",
    "The reasons for which a continuous load is not ready.",
);

/// The state of a continuous load, as its server shows it.
#[derive(Debug)]
pub struct LoadHealth {
    name: String,
    every: Period,
    /// The value of `--max-age`.
    max_age: Option<Period>,
    activation: Notify,
    state: Mutex<HealthState>,
}

#[derive(Debug)]
struct HealthState {
    job: JobConfig,
    is_standing_by: bool,
    /// The exit status of a failure that concerns no single dataset, and the problem that it is.
    job_failure: Option<(Exit, Option<HealthProblem>)>,
    datasets: BTreeMap<String, DatasetState>,
    /// The last gauges, from which those with unknown values are taken over.
    gauges: String,
    /// The text of `metrics.file`.
    written: String,
    write_failure: Option<String>,
    hook_failure: Option<String>,
}

#[derive(Debug, Default)]
struct DatasetState {
    last_turn: Option<(Report<LoadReport>, JobResult)>,
    /// The last observation, with the results of the turns since then.
    status: Arc<Status>,
    /// The problem that has kept the last observation from reading the state.
    obstacle: Option<HealthProblem>,
    /// True if something has happened that the last observation lacks.
    is_outdated: bool,
    maintenance_failure: Option<Exit>,
    /// The merge of a current-state table's small files follows each turn, and its success mends no other failure.
    small_merge_failure: Option<Exit>,
}

impl LoadHealth {
    pub(super) fn new(job: &JobConfig, every: Period, max_age: Option<Period>) -> Self {
        let stored = job
            .metrics
            .as_ref()
            .and_then(|config| std::fs::read_to_string(&config.file).ok());
        let state = HealthState {
            job: job.clone(),
            is_standing_by: false,
            job_failure: None,
            datasets: BTreeMap::new(),
            gauges: stored.unwrap_or_default(),
            written: String::new(),
            write_failure: None,
            hook_failure: None,
        };
        Self {
            name: job.name.clone(),
            every,
            max_age,
            activation: Notify::new(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn set_job(&self, job: &JobConfig) {
        let mut state = self.state.lock();
        state.job.clone_from(job);
        state
            .datasets
            .values_mut()
            .for_each(|dataset| dataset.is_outdated = true);
    }

    /// Returns the flag's limit. Otherwise the limit is that of a dataset's settings, but at least three intervals.
    pub(super) fn max_age(&self, job: &JobConfig) -> Period {
        let own = job.health.and_then(|limits| limits.max_age);
        let least = Period::from_ms(self.every.as_ms().saturating_mul(3));
        self.max_age
            .unwrap_or_else(|| own.unwrap_or(DEFAULT_MAX_AGE).max(least))
    }

    /// Lets the load take turns, or makes it stand by.
    pub fn set_active(&self, is_active: bool) {
        let was_standing_by = std::mem::replace(&mut self.state.lock().is_standing_by, !is_active);
        if was_standing_by && is_active {
            self.activation.notify_one();
        }
    }

    pub(super) fn is_active(&self) -> bool {
        !self.state.lock().is_standing_by
    }

    pub(super) async fn activated(&self) {
        self.activation.notified().await;
    }

    /// Returns the exit status of the previous failure.
    pub(super) fn set_job_failure(&self, failure: Option<&Failure>) -> Option<Exit> {
        let failure = failure.map(|failure| (failure.exit(), verdict::of_failed_search(failure)));
        std::mem::replace(&mut self.state.lock().job_failure, failure).map(|(exit, _)| exit)
    }

    pub(super) fn dataset_count(&self) -> usize {
        self.state.lock().datasets.len()
    }

    pub(super) fn set_datasets(&self, locations: BTreeSet<String>) {
        let mut state = self.state.lock();
        state
            .datasets
            .retain(|location, _| locations.contains(location));
        for location in locations {
            state.datasets.entry(location).or_default();
        }
    }

    pub(super) fn add_turn(&self, report: Report<LoadReport>, exit: Option<Exit>, took: Duration) {
        if let Some(dataset) = self.state.lock().datasets.get_mut(&report.dataset) {
            let ended_ms = report.details.ended_ms;
            report.details.update(Arc::make_mut(&mut dataset.status));
            if report.details.outcome != LoadOutcome::Failed {
                dataset.obstacle = None;
            }
            dataset.last_turn = Some((
                report,
                JobResult {
                    exit,
                    took,
                    ended_ms,
                },
            ));
        }
    }

    /// Returns true if the last observation of a dataset must be repeated at once.
    pub(super) fn take_outdated(&self, location: &str) -> bool {
        let mut state = self.state.lock();
        let dataset = state.datasets.get_mut(location);
        dataset.is_some_and(|dataset| std::mem::take(&mut dataset.is_outdated))
    }

    /// Returns true if a dataset has nothing left to load, and no critical problem.
    pub(super) fn is_settled(&self, location: &str) -> bool {
        let state = self.state.lock();
        state.datasets.get(location).is_some_and(|dataset| {
            let health = self.judge(&state.job, location, dataset);
            health.lag == Some(0) && !health.problems.iter().any(HealthProblem::is_critical)
        })
    }

    pub(super) fn add_observation(&self, location: &str, observation: Observation) {
        if let Some(dataset) = self.state.lock().datasets.get_mut(location) {
            let mut status = match observation {
                Observation::State(status) => *status,
                Observation::Obstacle(problem) => {
                    dataset.obstacle = Some(problem);
                    return;
                }
            };
            dataset.obstacle = None;

            // The process is ready only after a success of its own, and knows the last result of its hook.
            status.last_load_ms = dataset.status.last_load_ms.and(status.last_load_ms);
            status
                .failed_steps
                .retain(|note| note.step != Step::Reporting);
            if let Some((report, _)) = &dataset.last_turn {
                let alert = status.alert;
                report.details.update(&mut status);
                status.alert = alert;
            }
            dataset.status = Arc::new(status);
        }
    }

    pub(super) fn set_hook_failure(&self, failure: Option<String>) {
        self.state.lock().hook_failure = failure;
    }

    /// Returns the failure of the hook or the metrics file, if this is the one dataset that keeps its note.
    pub(super) fn reporting_failure_for(&self, location: &str) -> Option<String> {
        let state = self.state.lock();
        let failure = state
            .write_failure
            .as_ref()
            .or(state.hook_failure.as_ref())?;

        // Only a dataset that exists can keep a note.
        let datasets = state.datasets.iter();
        let (keeper, _) =
            datasets.min_by_key(|(_, dataset)| dataset.status.newest_run.is_none())?;
        (keeper == location).then(|| failure.clone())
    }

    /// Returns the previous failure of that kind of maintenance.
    pub(super) fn set_maintenance_failure(
        &self,
        location: &str,
        is_small_merge: bool,
        failure: Option<Exit>,
    ) -> Option<Exit> {
        let mut state = self.state.lock();
        let dataset = state.datasets.get_mut(location)?;
        let known = match is_small_merge {
            true => &mut dataset.small_merge_failure,
            false => &mut dataset.maintenance_failure,
        };
        dataset.is_outdated |= *known != failure;
        std::mem::replace(known, failure)
    }

    fn judge(&self, job: &JobConfig, location: &str, dataset: &DatasetState) -> DatasetHealth {
        if let Some(problem) = &dataset.obstacle {
            return DatasetHealth::with_problem(location, problem.clone());
        }

        let mut limits = HealthConfig::default();
        limits.max_age = Some(self.max_age(&job.of_dataset(location)));

        // A store that has refused the maintenance may have refused its note too.
        let mut status = Arc::clone(&dataset.status);
        if let Some(exit) = dataset.maintenance_failure.or(dataset.small_merge_failure)
            && status
                .failed_steps
                .iter()
                .all(|note| note.step == Step::Hive)
        {
            Arc::make_mut(&mut status)
                .failed_steps
                .push(StepFailure::new(Step::Maintenance, exit, ""));
        }
        DatasetHealth::of(job, location, &status, limits)
    }

    /// Returns the verdict on each dataset, after the problems of the whole job under an empty location.
    fn verdicts(&self) -> Vec<DatasetHealth> {
        let state = self.state.lock();
        let failure = state.job_failure.clone();
        let reporting = state.write_failure.iter().chain(&state.hook_failure);
        let mut of_job = DatasetHealth::default();
        of_job
            .problems
            .extend(failure.and_then(|(_, problem)| problem));
        of_job
            .problems
            .extend(reporting.map(|line| verdict::failed_reporting(line)));
        if state.is_standing_by {
            return vec![of_job];
        }

        if state.datasets.is_empty() && of_job.problems.is_empty() {
            of_job.problems.push(verdict::no_datasets());
        }
        let datasets = state.datasets.iter();
        let judged = datasets.map(|(location, dataset)| self.judge(&state.job, location, dataset));
        std::iter::once(of_job).chain(judged).collect()
    }

    /// Returns one sentence for each critical problem.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        sentences(&self.verdicts())
    }

    /// Returns the gauges in Prometheus' text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        let labels = [("load", self.name.as_str())];
        let verdicts = self.verdicts();
        let mut own = Textfile::default();
        own.add(INTERVAL, &labels, self.every.as_duration().as_secs_f64());
        own.add(ACTIVE, &labels, self.is_active().into());
        own.add(
            PROBLEMS,
            &labels,
            u32::try_from(sentences(&verdicts).len())
                .unwrap_or(u32::MAX)
                .into(),
        );
        let mut state = self.state.lock();
        if state.is_standing_by {
            return own.into_text();
        }
        let mut summary = LoadSummary::default();
        for dataset in state.datasets.values() {
            if let Some((mut report, _)) = dataset.last_turn.clone() {
                report.details.status = Some(Arc::clone(&dataset.status));
                summary.add(report);
            }
        }
        state.gauges = metrics::render(
            &state.gauges,
            &self.name,
            &summary,
            Some(state.job_result()),
        );
        let problems = metrics::problem_gauges(&self.name, &verdicts, std::iter::empty());
        own.into_text() + &state.gauges + &problems
    }

    /// Brings the gauges up to date, and `metrics.file` if the job has one.
    pub(super) fn write_metrics(&self, job: &JobConfig) {
        let text = self.metrics();
        let Some(config) = &job.metrics else {
            self.state.lock().write_failure = None;
            return;
        };
        if self.state.lock().written == text {
            return;
        }
        let failure = atomic_write::file(&config.file, &text)
            .err()
            .map(|error| metrics::unwritable(&config.file, error).line());
        let mut state = self.state.lock();
        if let Some(line) = failure.as_ref().filter(|_| state.write_failure.is_none()) {
            tracing::warn!("{line}");
        }
        state.write_failure = failure;
        state.written = text;
    }
}

/// The causes are left out, because they may quote a record and the server asks for no password.
fn sentences(verdicts: &[DatasetHealth]) -> Vec<String> {
    let mut sentences = Vec::new();
    for DatasetHealth {
        dataset, problems, ..
    } in verdicts
    {
        for HealthProblem { name, summary, .. } in
            problems.iter().filter(|problem| problem.is_critical())
        {
            let separator = if dataset.is_empty() { "" } else { ": " };
            sentences.push(printable(&format!(
                "{dataset}{separator}{summary} [{name}]"
            )));
        }
    }
    sentences
}

impl HealthState {
    /// Combines the last turns. The oldest one gives the time, so that a turn that hangs is noticed.
    fn job_result(&self) -> JobResult {
        let results = self
            .datasets
            .values()
            .map(|dataset| dataset.last_turn.as_ref().map(|(_, result)| *result));
        let mut worst = Worst::default();
        worst.add(Ok(self.job_failure.as_ref().map(|(exit, _)| *exit)));
        results
            .clone()
            .flatten()
            .for_each(|result| worst.add(Ok(result.exit)));
        JobResult {
            exit: worst.exit(),
            took: results
                .clone()
                .flatten()
                .map(|result| result.took)
                .max()
                .unwrap_or_default(),
            ended_ms: results
                .map(|result| result.map_or(0, |result| result.ended_ms))
                .min()
                .unwrap_or(0),
        }
    }
}
