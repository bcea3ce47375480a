//! Selects the datasets of a command, by job file or by location.

use std::path::PathBuf;

use clap::Args;
use loader_job::Job;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::job::{JobConfig, OutputConfig, SourceConfig};

use crate::config::read_job_file;
use crate::failure::Failure;

/// The arguments that select datasets.
#[derive(Debug, Args)]
pub(super) struct DatasetArgs {
    /// Job file that names the datasets.
    #[arg(required_unless_present = "dataset")]
    job: Option<PathBuf>,
    /// Location of a dataset, instead of a job file.
    #[arg(long, conflicts_with = "job")]
    dataset: Option<String>,
}

impl DatasetArgs {
    /// For a location, returns a job that has nothing but that dataset.
    pub(super) fn open(&self) -> Result<Job, Failure> {
        if let Some(file) = &self.job {
            return Job::open(file);
        }
        let source = SourceConfig::new(Vec::new(), vec!["*".to_owned()]);
        let output = OutputConfig::new(self.dataset.clone().unwrap_or_default());
        let job = JobConfig::new(String::new(), source, output);
        match placeholder(&job) {
            Some(name) => Err(Failure::usage(format!("--dataset has {name}"))
                .try_this("name one dataset, or the job file")),
            None => Ok(job.into()),
        }
    }
}

/// Reads the files of `--also`.
pub(super) fn other_jobs(files: &[PathBuf]) -> Result<Vec<JobConfig>, Failure> {
    files.iter().map(|file| read_job_file(file)).collect()
}
