//! Writes the result of a load as a text file for Prometheus' node exporter.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use loader_pipeline::error::Exit;

use super::now_ms;
use super::report::Summary;
use crate::failure::Failure;
use crate::replace;
use crate::words::label;

const DATASET_SUCCESS: &str = "logferry_dataset_last_success_timestamp_seconds";

/// Name and help of each gauge of the job, in the order of their values in [`samples`].
const LOAD_GAUGES: [(&str, &str); 4] = [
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
const DATASET_GAUGES: [(&str, &str); 5] = [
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

/// Values by `name{labels}`.
type Samples = BTreeMap<String, String>;

/// Replaces the file atomically. The times of earlier successes are taken over from it.
pub(super) fn write(
    file: &Path,
    job: &str,
    summary: &Summary,
    exit: Option<Exit>,
    took: Duration,
) -> Result<(), Failure> {
    let before = std::fs::read_to_string(file).unwrap_or_default();
    let text = render(&samples(&before, job, summary, exit, took));
    replace::file(file, &text).map_err(|error| unwritable(file, error))
}

/// Checks that [`write`] can create its temporary file.
pub(in crate::cli) fn probe(file: &Path) -> Result<(), Failure> {
    replace::probe(file).map_err(|error| unwritable(file, error))
}

fn unwritable(file: &Path, error: std::io::Error) -> Failure {
    Failure::new(Exit::Usage, error)
        .concerning(format!("cannot write the metrics to {}", file.display()))
        .try_this("set `metrics.file` to a file in a directory that this user may write to")
}

fn samples(
    before: &str,
    job: &str,
    summary: &Summary,
    exit: Option<Exit>,
    took: Duration,
) -> Samples {
    let before: BTreeMap<&str, &str> = before
        .lines()
        .filter_map(|line| line.rsplit_once(' '))
        .collect();
    let now = (now_ms() / 1000).to_string();
    let mut samples = Samples::new();
    // Prometheus sets the label `job` itself.
    let of_job = format!("load=\"{}\"", label(job));
    let mut set = |name: &str, labels: &str, value: Option<String>| {
        let key = format!("{name}{{{labels}}}");
        let value = value.or_else(|| before.get(&*key).map(|earlier| (*earlier).to_owned()));
        samples.insert(key, value.unwrap_or_else(|| "0".to_owned()));
    };
    let of_load = [
        exit.map_or(0, Exit::code).to_string(),
        now.clone(),
        format!("{:.3}", took.as_secs_f64()),
    ];
    let values = of_load
        .into_iter()
        .map(Some)
        .chain([exit.is_none().then(|| now.clone())]);
    LOAD_GAUGES
        .iter()
        .zip(values)
        .for_each(|((name, _), value)| set(name, &of_job, value));
    for result in &summary.datasets {
        let labels = format!("{of_job},dataset=\"{}\"", label(&result.dataset));
        let counts = [
            result.exit.into(),
            result.rows,
            result.rejected,
            result.bytes,
        ]
        .map(|count| Some(count.to_string()));
        let values = counts
            .into_iter()
            .chain([(result.exit == 0).then(|| now.clone())]);
        DATASET_GAUGES
            .iter()
            .zip(values)
            .for_each(|((name, _), value)| set(name, &labels, value));
    }
    if summary.datasets.is_empty() {
        // The load failed before it knew its datasets, so all of them keep their times.
        let kept = before
            .iter()
            .filter(|(key, _)| key.starts_with(DATASET_SUCCESS));
        samples.extend(kept.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    }
    samples
}

fn render(samples: &Samples) -> String {
    let mut text = String::new();
    for (name, help) in LOAD_GAUGES.into_iter().chain(DATASET_GAUGES) {
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n");
        for (key, value) in samples
            .iter()
            .filter(|(key, _)| key.split('{').next() == Some(name))
        {
            text += &format!("{key} {value}\n");
        }
    }
    text
}
