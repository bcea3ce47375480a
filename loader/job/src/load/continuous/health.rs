//! The health and the metrics of a continuous load, from the results of its turns. They cost no request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use broker_common::sync::Mutex;
use loader_pipeline::now_ms;
use tokio::sync::Notify;

use crate::failure::{Failure, Worst};
use crate::load::metrics::{self, JobResult};
use crate::load::{LoadOutcome, LoadReport, LoadSummary};
use crate::text::time;
use crate::textfile::{Gauge, Textfile};
use crate::{Alert, Exit, JobConfig, Period, Report, atomic_write};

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
    max_age: Period,
    activation: Notify,
    state: Mutex<HealthState>,
}

#[derive(Debug, Default)]
struct HealthState {
    is_standing_by: bool,
    job_failure: Option<(Exit, String)>,
    datasets: BTreeMap<String, DatasetHealth>,
    /// The last gauges, from which those with unknown values are taken over.
    gauges: String,
    /// The text of `metrics.file`.
    written: String,
    write_failure: Option<String>,
    hook_failure: Option<String>,
}

#[derive(Debug, Default)]
struct DatasetHealth {
    last_turn: Option<(Report<LoadReport>, JobResult)>,
    success_ms: Option<i64>,
    alert: Option<Alert>,
    maintenance_failure: Option<Exit>,
    /// The merge of a current-state table's small files follows each turn, and its success mends no other failure.
    small_merge_failure: Option<Exit>,
}

impl DatasetHealth {
    /// Judges like `status --max-age`, so an outage counts only through the age.
    fn problems(&self, max_age: Period) -> Vec<String> {
        let age = match self.success_ms {
            None => Some("no load of this process has succeeded".to_owned()),
            Some(ms) => (now_ms().saturating_sub(ms) > max_age.as_ms()).then(|| {
                format!(
                    "the last successful load, at {}, is older than {max_age}",
                    time(Some(ms))
                )
            }),
        };
        let mut problems = Vec::from_iter(age);
        if let Some((Report { details, .. }, result)) = &self.last_turn {
            // The message may quote a record, and the server asks for no password.
            let may_pass = matches!(
                result.exit,
                None | Some(Exit::Unavailable | Exit::Partial | Exit::Fenced)
            );
            if !may_pass {
                let exit = details.exit;
                problems.push(format!(
                    "the last load failed with {exit}; the log says why"
                ));
            }
            if details.tables.current.iter().any(|table| table.alert) {
                let findings =
                    "its current-state table has findings, which `logferry status` shows";
                problems.push(findings.to_owned());
            }
        }
        problems.extend(self.alert.map(|alert| alert.to_string()));
        if let Some(exit) = self.maintenance_failure.or(self.small_merge_failure) {
            let exit = exit.code();
            problems.push(format!(
                "the last maintenance failed with {exit}; the log says why"
            ));
        }
        problems
    }
}

impl LoadHealth {
    pub(super) fn new(job: &JobConfig, every: Period, max_age: Period) -> Self {
        let stored = job
            .metrics
            .as_ref()
            .and_then(|config| std::fs::read_to_string(&config.file).ok());
        let state = HealthState {
            gauges: stored.unwrap_or_default(),
            ..HealthState::default()
        };
        Self {
            name: job.name.clone(),
            every,
            max_age,
            activation: Notify::new(),
            state: Mutex::new(state),
        }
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
        let failure = failure.map(|failure| (failure.exit(), failure.line()));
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
            let LoadReport {
                ended_ms,
                alert,
                knows_alert,
                ..
            } = report.details;
            if report.details.error.is_none() && report.details.outcome != LoadOutcome::OutOfTime {
                dataset.success_ms = Some(ended_ms);
            }
            if knows_alert {
                dataset.alert = alert;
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

    pub(super) fn set_hook_failure(&self, failure: Option<String>) {
        self.state.lock().hook_failure = failure;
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
        std::mem::replace(known, failure)
    }

    /// Returns one sentence for each reason that the load is unhealthy.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let state = self.state.lock();
        let job_failure = state
            .job_failure
            .as_ref()
            .filter(|(exit, _)| *exit != Exit::Unavailable);
        let mut problems = Vec::from_iter(job_failure.map(|(_, line)| line.clone()));
        problems.extend(state.write_failure.clone());
        problems.extend(state.hook_failure.clone());
        if !state.is_standing_by {
            if state.datasets.is_empty() {
                problems.push("no dataset has been found".to_owned());
            }
            for (location, dataset) in &state.datasets {
                problems.extend(
                    dataset
                        .problems(self.max_age)
                        .iter()
                        .map(|problem| format!("{location}: {problem}")),
                );
            }
        }
        problems
    }

    /// Returns the gauges in Prometheus' text format.
    #[must_use]
    pub fn metrics(&self) -> String {
        let labels = [("load", self.name.as_str())];
        let mut own = Textfile::default();
        own.add(INTERVAL, &labels, self.every.as_duration().as_secs_f64());
        own.add(ACTIVE, &labels, self.is_active().into());
        own.add(
            PROBLEMS,
            &labels,
            u32::try_from(self.problems().len())
                .unwrap_or(u32::MAX)
                .into(),
        );
        let mut state = self.state.lock();
        if state.is_standing_by {
            return own.into_text();
        }
        let turns = state
            .datasets
            .values()
            .filter_map(|dataset| dataset.last_turn.as_ref());
        let summary = LoadSummary {
            datasets: turns.map(|(report, _)| report.clone()).collect(),
        };
        state.gauges = metrics::render(
            &state.gauges,
            &self.name,
            &summary,
            Some(state.job_result()),
        );
        own.into_text() + &state.gauges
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
