//! Reads configuration: defaults < file < environment < flags. The only module that knows figment.

mod diagnostics;
pub mod file;
mod layers;
mod variables;
mod wording;

use std::path::Path;

use loader_pipeline::job::JobConfig;

pub use self::diagnostics::{ValidationError, extract};
pub use self::layers::Layers;
use crate::failure::Failure;

/// Reads a job file; `LOGFERRY__JOB__SOURCE__BROKERS='["host:9092"]'` overrides it.
///
/// # Errors
/// Names all mistakes, each with its key and the file or variable.
pub fn read_job_file(file: &Path) -> Result<JobConfig, Failure> {
    let mut layers = Layers::default();
    layers.add_file(Some(file))?;
    layers.add_variables("LOGFERRY__JOB__", |_| true);
    let named = |job: &JobConfig| {
        let mut job = job.clone();
        if job.name.is_empty() {
            let stem = file.file_stem().unwrap_or_default();
            job.name = stem.to_string_lossy().into_owned();
        }
        job
    };
    let job = extract("job", &layers, |job: &JobConfig| {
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
