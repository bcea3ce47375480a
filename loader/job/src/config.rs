//! Reads configuration: defaults < file < environment < flags. The only module that knows `figment2`.

mod client_file;
mod diagnostics;
pub mod file;
mod layers;
mod variable_syntax;
mod variables;
mod wording;

use std::path::Path;

use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::placeholder;

pub use self::diagnostics::{ValidationError, extract};
pub use self::layers::Layers;
use crate::failure::Failure;

/// The tables and keys that may differ between the datasets of a job.
const OVERRIDABLE: [&str; 10] = [
    "records",
    "schema",
    "grouping",
    "limits",
    "quarantine",
    "drift",
    "current",
    "completeness",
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
    let mut job = extract_job(file, &layers.with_override(None))?;
    for (topics, keys) in layers.overrides()? {
        let table = format!("`overrides.{topics:?}`");
        if placeholder(&job).is_none() {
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
        if let Some(key) = keys.iter().find(|key| !may_vary(key)) {
            return Err(Failure::usage(format!("{table} cannot set `{key}`")).try_this(format!("put a topic's name in quotes if it has a dot; it may set {}, but not `grouping.zone`; for anything else, use a second job", OVERRIDABLE.join(", "))));
        }
        let own = extract_job(file, &layers.with_override(Some(&topics)));
        job.overrides.insert(
            topics,
            own.map_err(|failure| failure.concerning(format!("cannot apply {table}")))?,
        );
    }
    Ok(job)
}

fn extract_job(file: &Path, layers: &Layers) -> Result<JobConfig, Failure> {
    let named = |job: &JobConfig| {
        let mut job = job.clone();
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
