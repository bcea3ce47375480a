//! The result of each dataset's load, and the summary of all of them.

use std::sync::Arc;

use loader_dataset::manifest::{Alert, LeftOut, Manifest, bytes_in};
use loader_pipeline::error::{Error, Exit, chain};
use loader_pipeline::followers::TableUpdates;
use loader_pipeline::now_ms;
use loader_pipeline::run::load::Outcome as Loaded;
use serde::Serialize;

use crate::failure::Outcome;
use crate::operation::Report;
use crate::text::counted;
use crate::{HealthProblem, Status};

/// The end of a dataset's load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LoadOutcome {
    /// A run was published.
    Published,
    /// There was nothing to do.
    Nothing,
    /// The time budget ended before a task was done.
    OutOfTime,
    /// The load failed.
    #[default]
    Failed,
}

/// The result of a dataset's load.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct LoadReport {
    /// Its end.
    pub outcome: LoadOutcome,
    /// The exit code for this dataset alone.
    pub exit: u8,
    /// The number of the published run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
    /// Its rows.
    pub rows: u64,
    /// Its rejected records.
    pub rejected: u64,
    /// The size of its files.
    pub bytes: u64,
    /// The open alert on bad records, from this run or earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub alert: Option<Alert>,
    #[serde(skip)]
    pub(super) knows_alert: bool,
    /// True if the published run says that the dataset may have an export.
    #[serde(skip)]
    pub(crate) may_be_exported: bool,
    /// The state of the dataset afterwards. Only for metrics.
    #[serde(skip)]
    pub(super) status: Option<Arc<Status>>,
    /// The problem that has kept that state from being read.
    #[serde(skip)]
    pub(super) obstacle: Option<Arc<HealthProblem>>,
    #[serde(skip)]
    pub(super) ended_ms: i64,
    /// The days that had their `_SUCCESS` before this run added rows to them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed_days: Vec<String>,
    /// The state of the job's tables.
    #[serde(flatten)]
    pub tables: TableUpdates,
    /// The failure of the load, or else of a table's update or a backup's record of the topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The partitions that could not be read.
    #[serde(skip)]
    pub left_out: Vec<LeftOut>,
    /// The manifest of the published run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifest: Option<Box<Manifest>>,
}

impl LoadReport {
    pub(super) fn new(
        loaded: Result<Loaded, Error>,
        updated: Result<TableUpdates, Error>,
    ) -> (Self, Outcome) {
        let mut report = Self {
            ended_ms: now_ms(),
            ..Self::default()
        };
        let updated = updated.map(|tables| report.tables = tables);
        let outcome = loaded.and_then(|loaded| {
            let has_alert = report.tables.current.iter().any(|table| table.alert);
            let exit = loaded.exit().or_else(|| has_alert.then_some(Exit::Partial));
            (report.outcome, report.left_out, report.manifest) = match loaded {
                Loaded::Published(run) => (LoadOutcome::Published, run.left_out.clone(), Some(run)),
                Loaded::Nothing(left_out) => (LoadOutcome::Nothing, left_out, None),
                _ => (LoadOutcome::OutOfTime, Vec::new(), None),
            };
            updated.map(|()| exit)
        });
        if let Some(run) = &report.manifest {
            (report.alert, report.knows_alert) = (run.alert, true);
            report.may_be_exported = run.exported;
            (report.run, report.bytes) = (Some(run.number.0), bytes_in(&run.files));
            (report.rows, report.rejected) = (run.counts().rows, run.counts().rejected);
        }
        match &outcome {
            Ok(exit) => report.exit = exit.map_or(0, Exit::code),
            Err(error) => report.fail(error),
        }
        (report, outcome.map_err(Into::into))
    }

    pub(super) fn fail(&mut self, error: &Error) {
        self.exit = error.exit().code();
        self.error = Some(chain(error));
    }
}

/// The reports of a job's datasets, in the job's order and without their manifests.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct LoadSummary {
    pub datasets: Vec<Report<LoadReport>>,
}

impl LoadSummary {
    pub fn add(&mut self, mut report: Report<LoadReport>) {
        report.details.manifest = None;
        self.datasets.push(report);
    }

    fn all(&self) -> impl Iterator<Item = &LoadReport> {
        self.datasets.iter().map(|report| &report.details)
    }

    pub(super) fn count(&self, outcome: LoadOutcome) -> usize {
        self.all().filter(|one| one.outcome == outcome).count()
    }
}

impl std::fmt::Display for LoadSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.datasets.is_empty() {
            return f.write_str("the load failed before it found a dataset");
        }
        write!(
            f,
            "{}: {} published, {} with nothing to do, {} failed",
            counted(self.datasets.len(), "dataset"),
            self.count(LoadOutcome::Published),
            self.count(LoadOutcome::Nothing),
            self.count(LoadOutcome::Failed),
        )?;
        let partial = self.all().filter(|one| one.exit == Exit::Partial.code());
        if let partial @ 1.. = partial.count() {
            write!(f, ", {partial} incomplete")?;
        }
        let rows: u64 = self.all().map(|one| one.rows).sum();
        write!(f, "; {}", counted(rows, "row"))
    }
}
