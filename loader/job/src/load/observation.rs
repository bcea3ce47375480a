//! Reads the state of a dataset after a load, for the metrics and for `/readyz`.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::Error;
use loader_pipeline::run::load::{Load, LoadFailure};
use loader_pipeline::run::session::Session;

use super::{LoadOutcome, LoadReport, LoadSummary};
use crate::health::{add_recent_loads, read_status, verdict};
use crate::{Exit, HealthConfig, HealthProblem, Status};

/// The result of looking at a dataset after its load.
pub(super) enum Observation {
    /// The state that `logferry status` would judge.
    State(Box<Status>),
    /// The problem that `logferry status` would show instead, because there is no state to judge.
    Obstacle(HealthProblem),
}

/// Returns true if a scheduled load must note the records that it leaves waiting.
pub(super) fn has_age_limit(load: &Load) -> bool {
    let limits = load.job.health;
    limits.is_some_and(|limits| limits.max_age.is_some())
}

async fn read_state(session: &Session, load: &Load, notes_backlog: bool) -> Result<Status, Error> {
    let dataset = OpenDataset::open(session, &load.location).await?;
    let mut status = read_status(&dataset, &load.topics).await?;
    add_recent_loads(&dataset, &mut status, 0, HealthConfig::default()).await;

    if notes_backlog {
        Box::pin(dataset.note_backlog_of(&status)).await;
    }
    Ok(status)
}

/// Adds the state of each dataset to its report.
pub(super) async fn observe_all(session: &Session, loads: &[Load], summary: &mut LoadSummary) {
    let by_location = BTreeMap::from_iter(loads.iter().map(|load| (&load.location, load)));
    let mut observations: Vec<BoxFuture<'_, ()>> = Vec::new();
    for report in &mut summary.datasets {
        if let Some(load) = by_location.get(&report.dataset)
            && report.details.allows_observation()
        {
            observations.push(Box::pin(report.details.add_status(session, load)));
        }
    }

    let running = stream::iter(observations).buffer_unordered(session.datasets_at_once());
    running.count().await;
}

/// Notes the records that a load has left waiting, for a dataset that is not observed.
pub(super) async fn note_backlog(session: &Session, load: &Load) {
    if let Ok(dataset) = OpenDataset::open(session, &load.location).await {
        dataset.note_backlog(&load.topics).await;
    }
}

impl LoadReport {
    /// Looks at the dataset after this load. Returns `None` if its earlier verdict must stand.
    pub(super) async fn observe(
        &self,
        session: &Session,
        load: &Load,
        notes_backlog: bool,
    ) -> Option<Observation> {
        if let Some(clash) = &load.clash {
            let failure = Error::from(clash.clone()).into();
            return Some(Observation::Obstacle(verdict::invalid_job(&failure)));
        }

        let has_failed = self.outcome == LoadOutcome::Failed;
        match read_state(session, load, notes_backlog && !has_failed).await {
            Ok(status) => Some(Observation::State(Box::new(status))),
            Err(_) if !has_failed => None,
            // The load was to create the dataset, so its own failure is the problem.
            Err(Error::NoDataset { .. }) if load.create => Some(Observation::State(Box::default())),
            Err(error) => Some(Observation::Obstacle(verdict::unreadable(&error.into()))),
        }
    }

    async fn add_status(&mut self, session: &Session, load: &Load) {
        match self.observe(session, load, has_age_limit(load)).await {
            Some(Observation::State(mut status)) => {
                self.update(&mut status);
                self.status = Some(status.into());
            }
            Some(Observation::Obstacle(problem)) => self.obstacle = Some(Arc::new(problem)),
            None => {}
        }
    }

    /// Returns true if the dataset's age counts from this load.
    fn has_succeeded(&self) -> bool {
        self.outcome == LoadOutcome::Published
            || (self.outcome == LoadOutcome::Nothing && self.left_out.is_empty())
    }

    /// Returns true if the dataset is worth asking for its state. After an outage that would only take long.
    pub(super) fn allows_observation(&self) -> bool {
        ![Exit::Unavailable, Exit::Stopped]
            .map(Exit::code)
            .contains(&self.exit)
    }

    /// Adds what this load knows to a state that may be older. A failure of the store, for one, cannot be noted there.
    pub(super) fn update(&self, status: &mut Status) {
        if self.has_succeeded() {
            status.last_load_ms = status.last_load_ms.max(Some(self.ended_ms));
            status.failure = None;
        }
        if self.outcome == LoadOutcome::Published {
            status.planned_at_ms = status.last_load_ms;
            status.left_out.clone_from(&self.left_out);
        }
        if self.rows > 0 {
            status.no_records_since_ms = Some(self.ended_ms);
        }

        let says_nothing = [Exit::Fenced, Exit::Stopped, Exit::Partial]
            .map(Exit::code)
            .contains(&self.exit);
        if let Some(error) = self.error.clone().filter(|_| !says_nothing) {
            status.failure = Some(LoadFailure::new(self.ended_ms, self.exit, error));
        }
        if self.knows_alert {
            status.alert = self.alert;
        }
    }
}

#[cfg(test)]
mod tests {
    use loader_pipeline::job::{OutputConfig, SourceConfig};
    use serde_json::{from_value, json};

    use super::*;
    use crate::{DatasetHealth, JobConfig};

    #[test]
    fn a_partition_that_a_load_has_left_out_is_a_problem_of_that_process_too() {
        let source = SourceConfig::new(Vec::new(), Vec::new());
        let job = JobConfig::new(String::new(), source, OutputConfig::new(String::new()));
        let report = LoadReport {
            outcome: LoadOutcome::Published,
            left_out: from_value(json!([{"topic": "t", "partition": 1, "reason": ""}])).unwrap(),
            ..LoadReport::default()
        };
        let mut status = Status::default();
        status.unavailable.clone_from(&report.left_out);

        report.update(&mut status);
        let health = DatasetHealth::of(&job, "", &status, HealthConfig::default());
        assert_eq!(health.problems[0].name, "partition-unavailable");
    }
}
