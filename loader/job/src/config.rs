//! Reads configuration: defaults < file < environment < flags. The only module that knows `figment2`.

mod client_file;
mod diagnostics;
pub mod file;
mod layers;
mod variable_syntax;
mod variables;
mod wording;

use std::collections::BTreeMap;
use std::path::Path;

use broker_client::selection::is_pattern;
use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::placeholder;

pub use self::diagnostics::{ValidationError, extract};
pub use self::layers::Layers;
use self::layers::OverrideEntry;
use crate::failure::Failure;

/// The tables and keys that may differ between the datasets of a job.
const OVERRIDABLE: [&str; 13] = [
    "records",
    "schema",
    "grouping",
    "limits",
    "quarantine",
    "drift",
    "current",
    "completeness",
    "export",
    "health",
    "iceberg.table",
    "source.registry",
    "source.allow_holes",
];

/// Reads a job file; `LOGFERRY__JOB__SOURCE__BROKERS='["host:9092"]'` overrides it.
///
/// # Errors
/// Names all mistakes, each with its key and the file or variable.
pub fn read_job_file(file: &Path) -> Result<JobConfig, Failure> {
    let mut layers = Layers::default();
    layers.add_file(Some(file))?;
    layers.add_variables("LOGFERRY__JOB__", |_| true);
    layers.expand_client_files()?;
    let mut job = extract_job(file, &layers.with_overrides(&[]), false)?;

    let entries = layers.overrides()?;
    for (name, entry) in &entries {
        check_entry(&job, name, entry)?;
    }
    for (topics, names) in entries_by_topic(&entries)? {
        let own = extract_job(file, &layers.with_overrides(&names), !is_pattern(topics));
        let subject = || {
            format!(
                "cannot apply `overrides.{:?}`",
                names.last().unwrap_or(&topics)
            )
        };
        let own = own.map_err(|failure| failure.concerning(subject()))?;
        job.overrides.insert(topics.to_owned(), own);
    }
    Ok(job)
}

fn check_entry(job: &JobConfig, name: &str, entry: &OverrideEntry) -> Result<(), Failure> {
    let table = format!("`overrides.{name:?}`");
    if placeholder(job).is_none() {
        return Err(
            Failure::usage(format!("{table} needs a dataset for each topic"))
                .try_this("put `{topic}` into `output.dataset`"),
        );
    }

    let may_vary = |key: &String| {
        key != "grouping.zone"
            && OVERRIDABLE
                .iter()
                .any(|name| key == name || key.split('.').next() == Some(name))
    };
    match entry.keys().find(|key| !may_vary(key)) {
        Some(key) => Err(Failure::usage(format!("{table} cannot set `{key}`")).try_this(format!("put a topic's name in quotes if it has a dot; it may set {}, but not `grouping.zone`; for anything else, use a second job", OVERRIDABLE.join(", ")))),
        None => Ok(()),
    }
}

/// Returns the names of the entries that apply to each topic or pattern: the one that lists it, and then its own.
fn entries_by_topic(
    entries: &BTreeMap<String, OverrideEntry>,
) -> Result<BTreeMap<&str, Vec<&str>>, Failure> {
    let mut by_topic = BTreeMap::new();
    for (name, entry) in entries {
        for topic in entry.topics.iter().flatten() {
            if let Some(other) = by_topic.insert(topic.as_str(), vec![name.as_str()]) {
                let other = other.concat();
                let problem =
                    format!("`overrides.{other:?}` and `overrides.{name:?}` both list {topic}");
                return Err(Failure::usage(problem).try_this("keep it in one list only"));
            }
        }
    }
    for (name, _) in entries.iter().filter(|(_, entry)| entry.topics.is_none()) {
        by_topic.entry(name).or_default().push(name);
    }
    Ok(by_topic)
}

fn extract_job(file: &Path, layers: &Layers, is_for_one_topic: bool) -> Result<JobConfig, Failure> {
    let named = |job: &JobConfig| {
        let mut job = job.clone();
        job.is_for_one_topic = is_for_one_topic;
        if job.name.is_empty() {
            let stem = file.file_stem().unwrap_or_default();
            job.name = stem.to_string_lossy().into_owned();
        }
        job
    };
    let job = extract("job", layers, |job: &JobConfig| {
        let problems = named(job).validate().err().unwrap_or_default();
        let wrong = problems.into_iter().map(|what| ValidationError {
            key: String::new(),
            what,
        });
        wrong.collect()
    })?;
    let mut job = named(&job);
    job.schema_omits_columns =
        job.schema.is_some() && layers.merged().find_ref("schema.columns").is_none();
    Ok(job)
}
