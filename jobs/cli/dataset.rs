//! Selects the datasets of a command, by job file or by location.

use std::path::{Path, PathBuf};

use clap::Args;
use loader_dataset::DatasetLocation;
use loader_dataset::layout::Layout;
use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::placeholder;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{self, Target};
use loader_store::Patience;

use super::out::ReportFormat;
use crate::config;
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

/// The selected datasets.
#[derive(Debug)]
pub(super) struct OpenedDatasets {
    /// Their job, unless a location selected them.
    pub(super) session: Option<Session>,
    /// Each dataset with its location as the user wrote it.
    pub(super) places: Vec<(String, DatasetLocation)>,
}

impl DatasetArgs {
    pub(super) async fn open(&self) -> Result<OpenedDatasets, Failure> {
        let Some(job) = &self.job else {
            let location = self.dataset.clone().unwrap_or_default();
            let (store, root) =
                loader_store::open(&location, &loader_store::StoreConfig::default()).await?;
            let place = DatasetLocation {
                store,
                layout: Layout::new(root),
            };
            return Ok(OpenedDatasets {
                session: None,
                places: vec![(location, place)],
            });
        };
        let (session, places) = open_job(job).await?;
        Ok(OpenedDatasets {
            session: Some(session),
            places,
        })
    }
}

/// Returns a job's session, and its datasets with their locations as the user wrote them.
pub(super) async fn open_job(
    job: &Path,
) -> Result<(Session, Vec<(String, DatasetLocation)>), Failure> {
    let session = Session::new(&config::read_job_file(job)?, Patience::default());
    let mut places = Vec::new();
    for Target { location, .. } in in_store(&session).await? {
        let place = session.locate(&location).await?;
        places.push((location, place));
    }
    Ok((session, places))
}

/// Adds the dataset to a failure, if it is one of several.
pub(super) fn naming(failure: Failure, verb: &str, location: &str, datasets: usize) -> Failure {
    match datasets {
        1 => failure,
        _ => failure.concerning(format!("cannot {verb} {location}")),
    }
}

impl OpenedDatasets {
    pub(super) fn form(&self, json: bool) -> ReportFormat {
        match &self.session {
            Some(session) => ReportFormat::of_job(json, session.job(), self.places.len()),
            None => ReportFormat::new(json, 1),
        }
    }
}

/// Returns the datasets of a job without asking its source.
///
/// # Errors
/// Fails if there is none.
pub(super) async fn in_store(session: &Session) -> Result<Vec<Target>, Failure> {
    let targets = targets::in_store(session).await?;
    if targets.is_empty() {
        let dataset = &session.job().output.dataset;
        return Err(Failure::usage(format!(
            "there is no dataset at {dataset} for any topic of the job"
        ))
        .try_this(
            "check `output.dataset`; to create the datasets, run `logferry load JOB --create`",
        ));
    }
    Ok(targets)
}

/// Returns true if the job's placeholder, filled with `topic`, gives this location.
pub(super) fn is_of_topic(job: &JobConfig, location: &str, topic: &str) -> bool {
    placeholder(job)
        .is_some_and(|placeholder| job.output.dataset.replace(placeholder, topic) == location)
}
