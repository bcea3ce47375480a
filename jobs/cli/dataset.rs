//! Selects the datasets of a command: by job file or by location, and by topic.

use std::path::{Path, PathBuf};

use clap::Args;
use loader_job::Job;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::job::{JobConfig, OutputConfig, SourceConfig};

use super::job_bar::JobBar;
use crate::config::read_job_file;
use crate::failure::Failure;

/// The option that selects some of a job's datasets.
#[derive(Debug, Args)]
pub(super) struct TopicFlag {
    /// Use only the dataset of this topic, or of the topics that a pattern matches. May be repeated.
    #[arg(long)]
    pub(super) topic: Vec<String>,
}

impl TopicFlag {
    pub(super) fn open(&self, file: &Path) -> Result<Job, Failure> {
        let mut job = Job::open(file)?;
        job.topics.clone_from(&self.topic);
        Ok(job)
    }

    /// Like [`Self::open`], with a bar that shows the job's progress unless its output is JSON.
    pub(super) fn open_with_bar(&self, file: &Path, json: bool) -> Result<Job, Failure> {
        let (mut job, _) = JobBar::open(file, json)?;
        job.topics.clone_from(&self.topic);
        Ok(job)
    }
}

/// The arguments that select datasets.
#[derive(Debug, Args)]
pub(super) struct DatasetArgs {
    /// Job file that names the datasets.
    #[arg(required_unless_present = "dataset")]
    job: Option<PathBuf>,
    /// Location of a dataset, instead of a job file.
    #[arg(long, conflicts_with_all = ["job", "topic"])]
    dataset: Option<String>,
    #[command(flatten)]
    topics: TopicFlag,
}

impl DatasetArgs {
    /// For a location, returns a job that has nothing but that dataset.
    pub(super) fn open(&self) -> Result<Job, Failure> {
        if let Some(file) = &self.job {
            return self.topics.open(file);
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
