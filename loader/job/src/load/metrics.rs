//! Writes the result of a load as a text file for Prometheus' node exporter.

#![expect(clippy::cast_precision_loss, reason = "samples are floats")]

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use loader_dataset::manifest::Alert;
use loader_pipeline::error::Exit;
use loader_pipeline::job::MetricsConfig;
use loader_pipeline::joined;

use super::report::LoadSummary;
use crate::DriftSum;
use crate::failure::Failure;
use crate::health::verdict;
use crate::textfile::{Gauge, Textfile, series};
use crate::{DatasetHealth, HealthConfig, HealthProblem, JobConfig, atomic_write};

const DATASET_SUCCESS: &str = "logferry_dataset_last_success_timestamp_seconds";

/// Name and help of each gauge of the job, in the order of their values in [`render`].
const LOAD_GAUGES: [Gauge; 4] = [
    (
        "logferry_load_exit_code",
        "The exit code of the last load, before its hook.",
    ),
    (
        "logferry_load_timestamp_seconds",
        "The end of the last load.",
    ),
    (
        "logferry_load_duration_seconds",
        "The duration of the last load.",
    ),
    (
        "logferry_load_last_success_timestamp_seconds",
        "The end of the last load that exited with 0.",
    ),
];
/// The same for each dataset.
const DATASET_GAUGES: [Gauge; 5] = [
    (
        "logferry_dataset_exit_code",
        "The dataset's own exit code in the last load.",
    ),
    (
        "logferry_dataset_rows",
        "The rows that the last load published.",
    ),
    (
        "logferry_dataset_rejected_records",
        "The rejected records that the last load published.",
    ),
    (
        "logferry_dataset_bytes",
        "The bytes of the files that the last load published.",
    ),
    (
        DATASET_SUCCESS,
        "The end of the last load in which the dataset's exit code was 0.",
    ),
];

const DRIFT: Gauge = (
    "logferry_dataset_drift_values",
    "The bad records and missed values beyond the limits at the last load, even if the job has no alert.",
);
const ALERT: Gauge = (
    "logferry_dataset_alert_records",
    "The bad records of the runs beyond the limits of [quarantine], until they are retried or acknowledged.",
);

const STALE_COPIES: Gauge = (
    "logferry_dataset_stale_copies",
    "The dataset's topics whose mirror had not reported for a minute at the last load.",
);

const LAG: Gauge = (
    "logferry_dataset_lag_records",
    "The offsets that the dataset or its table lacked after the last load.",
);
const PROBLEM: Gauge = (
    "logferry_dataset_problem",
    "1 for each problem of the dataset; see `logferry docs problems`.",
);

/// The end of a load of all of a job's datasets.
#[derive(Debug, Clone, Copy)]
pub(super) struct JobResult {
    pub(super) exit: Option<Exit>,
    pub(super) took: Duration,
    /// It is 0 until each dataset of a continuous load has had a turn.
    pub(super) ended_ms: i64,
}

/// Replaces the job's file atomically, if it has one. The times of earlier successes are taken over from it. Without the
/// result of a load of the `whole` job, only the samples of the summary's datasets change. With it, `job_problem` gets a sample
/// without a dataset.
pub(super) fn write(
    job: &JobConfig,
    summary: &LoadSummary,
    whole: Option<JobResult>,
    job_problem: Option<&HealthProblem>,
) -> Result<(), Failure> {
    let Some(MetricsConfig { file, .. }) = &job.metrics else {
        return Ok(());
    };
    let before = std::fs::read_to_string(file).unwrap_or_default();
    let mut text = render(&before, &job.name, summary, whole);
    if whole.is_none() {
        text = without_problems(&with_samples(&before, &text), |_| true);
    }

    let of_job = job_problem.filter(|_| whole.is_some()).cloned();
    let mut judged = Vec::from_iter(of_job.map(|problem| DatasetHealth::with_problem("", problem)));
    let mut was_observed = BTreeMap::new();
    if !judged.is_empty() {
        was_observed.insert(problem_prefix(&job.name, ""), true);
    }
    for report in &summary.datasets {
        let dataset = &report.dataset;
        let status = report.details.status.as_deref();
        let judge = |status| DatasetHealth::of(job, dataset, status, HealthConfig::default());
        let obstacle = report.details.obstacle.as_deref().cloned();
        let obstacle = obstacle.map(|problem| DatasetHealth::with_problem(dataset, problem));
        let health = status.map(judge).or(obstacle);
        was_observed.insert(problem_prefix(&job.name, dataset), health.is_some());
        judged.extend(health);
    }

    // A dataset that was not observed keeps its problems, so that an outage does not end their alerts.
    let lists_all = whole.is_some() && !summary.datasets.is_empty();
    let kept = before.lines().filter(|line| {
        let prefix = line.rsplit_once(",name=").map(|(prefix, _)| prefix);
        let is_outdated = |prefix| was_observed.get(prefix).copied().unwrap_or(lists_all);
        line.starts_with(PROBLEM.0) && !prefix.is_some_and(is_outdated)
    });
    text += &problem_gauges(&job.name, &judged, kept);
    atomic_write::file(file, &text).map_err(|error| unwritable(file, error))
}

/// Returns the gauge of each problem, followed by the samples that are `kept`.
pub(super) fn problem_gauges<'a>(
    job: &str,
    datasets: &[DatasetHealth],
    kept: impl Iterator<Item = &'a str>,
) -> String {
    // A set, because Prometheus refuses a file with two equal series.
    let mut samples = BTreeSet::from_iter(kept.map(str::to_owned));
    for health in datasets {
        for problem in &health.problems {
            let labels = [
                ("load", job),
                ("dataset", &health.dataset),
                ("name", problem.name),
                ("severity", problem.severity.name()),
            ];
            samples.insert(series(PROBLEM, &labels) + " 1");
        }
    }
    let (name, help) = PROBLEM;
    match samples.is_empty() {
        true => String::new(),
        false => format!(
            "# HELP {name} {help}\n# TYPE {name} gauge\n{}\n",
            joined(samples, "\n")
        ),
    }
}

/// Returns the text with which the samples of a dataset's problems begin.
fn problem_prefix(job: &str, dataset: &str) -> String {
    let own = series(PROBLEM, &[("load", job), ("dataset", dataset)]);
    own.trim_end_matches('}').to_owned()
}

/// Removes those lines of the problems' gauge that `is_gone` selects.
fn without_problems(text: &str, is_gone: impl Fn(&str) -> bool) -> String {
    let lines = text.split_inclusive('\n');
    lines
        .filter(|line| !(line.contains(PROBLEM.0) && is_gone(line)))
        .collect()
}

/// Updates a dataset's alert. A failure is only logged, because the next load does the same.
pub(crate) fn update_alert(file: &Path, job: &str, dataset: &str, alert: Option<Alert>) {
    let sample = format!(
        "{} {}",
        series(ALERT, &[("load", job), ("dataset", dataset)]),
        alert.map_or(0, |alert| alert.records())
    );
    let prefix = problem_prefix(job, dataset);
    let has_ended = |line: &str| {
        let is_named = |name| line.contains(&format!(r#"name="{name}""#));
        alert.is_none() && line.starts_with(&prefix) && DriftSum::PROBLEMS.into_iter().any(is_named)
    };
    if let Ok(before) = std::fs::read_to_string(file)
        && let Err(error) = atomic_write::file(
            file,
            &without_problems(&with_samples(&before, &sample), has_ended),
        )
    {
        tracing::warn!(%error, file = %file.display(), "cannot update the metrics; the next load does");
    }
}

/// Returns the series and the value of each line.
fn samples(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.lines().filter_map(|line| line.rsplit_once(' '))
}

/// Gives the series in `text` the values that they have in `newer`.
fn with_samples(text: &str, newer: &str) -> String {
    let newer = BTreeMap::from_iter(samples(newer));
    samples(text)
        .flat_map(|(series, value)| [series, " ", newer.get(series).unwrap_or(&value), "\n"])
        .collect()
}

/// Checks that [`write`] can create its temporary file.
pub(crate) fn probe(file: &Path) -> Result<(), Failure> {
    atomic_write::probe(file).map_err(|error| unwritable(file, error))
}

pub(super) fn unwritable(file: &Path, error: std::io::Error) -> Failure {
    Failure::new(Exit::Usage, error)
        .concerning(format!("cannot write the metrics to {}", file.display()))
        .try_this("set `metrics.file` to a file in a directory that this user may write to")
}

/// Returns the gauges. Those whose values are unknown keep the ones from `before`.
pub(super) fn render(
    before: &str,
    job: &str,
    summary: &LoadSummary,
    whole: Option<JobResult>,
) -> String {
    let earlier = BTreeMap::from_iter(samples(before));
    let mut file = Textfile::default();
    let seconds = |ms: i64| (ms / 1000) as f64;
    // A gauge after the last value gets the time if the load has succeeded, and otherwise keeps its value.
    let mut add =
        |gauges: &[Gauge], labels: &[(&str, &str)], values: &[f64], success_ms: Option<i64>| {
            for (index, &gauge) in gauges.iter().enumerate() {
                let value = values
                    .get(index)
                    .copied()
                    .or_else(|| success_ms.map(seconds));
                let value = value.or_else(|| earlier.get(&*series(gauge, labels))?.parse().ok());
                file.add(gauge, labels, value.unwrap_or(0.0));
            }
        };
    if let Some(JobResult {
        exit,
        took,
        ended_ms,
    }) = whole
    {
        let code = exit.map_or(0, Exit::code);
        let values = [
            code.into(),
            seconds(ended_ms),
            took.as_millis() as f64 / 1000.0,
        ];
        // Prometheus sets the label `job` itself.
        add(
            &LOAD_GAUGES,
            &[("load", job)],
            &values,
            (exit.is_none() && ended_ms > 0).then_some(ended_ms),
        );
    }
    for report in &summary.datasets {
        let one = &report.details;
        let labels = [("load", job), ("dataset", &report.dataset)];
        let values = [one.exit.into(), one.rows, one.rejected, one.bytes].map(|n| n as f64);
        add(
            &DATASET_GAUGES,
            &labels,
            &values,
            (one.exit == 0).then_some(one.ended_ms),
        );
        let status = one.status.as_deref();
        for (gauge, count) in [
            (
                DRIFT,
                status.map(|status| status.drift.iter().map(|sum| sum.count).sum()),
            ),
            (
                STALE_COPIES,
                status.map(|status| status.stale_copies.len() as u64),
            ),
        ] {
            add(
                &[gauge],
                &labels,
                count.map(|count| count as f64).as_slice(),
                None,
            );
        }
        let alert = one.alert.map_or(0.0, |alert| alert.records() as f64);
        add(
            &[ALERT],
            &labels,
            one.knows_alert.then_some(alert).as_slice(),
            None,
        );
    }

    add_lags(&mut file, job, summary);

    let mut text = file.into_text();
    if summary.datasets.is_empty() {
        // The load failed before it knew its datasets, so all of them keep their times and alerts.
        let lines = before.split_inclusive('\n');
        text.extend(lines.filter(|line| line.contains(DATASET_SUCCESS) || line.contains(ALERT.0)));
    }
    text
}

/// An unknown lag has no sample, because 0 or an old value would look like a dataset that has caught up.
fn add_lags(file: &mut Textfile, job: &str, summary: &LoadSummary) {
    for report in &summary.datasets {
        if let Some(lag) = report.details.status.as_deref().and_then(verdict::lag) {
            file.add(
                LAG,
                &[("load", job), ("dataset", &report.dataset)],
                lag as f64,
            );
        }
    }
}
