//! The result of each dataset, and the summary of all of them.

use loader_dataset::manifest::Manifest;
use loader_pipeline::error::{Error, Exit, chain};
use loader_pipeline::followers::hive::Registered;
use loader_pipeline::followers::iceberg::Followed;
use loader_pipeline::run::load::{Load, Outcome as Loaded};
use serde::Serialize;

use super::print::print_loaded;
use crate::cli::out::{self, ReportFormat};
use crate::failure::{Failure, Worst};
use crate::text::counted;

/// A load that has ended.
#[derive(Debug)]
pub(super) struct FinishedLoad {
    pub(super) load: Load,
    pub(super) loaded: Result<Loaded, Error>,
    pub(super) updated: Result<TableUpdate, Error>,
}

/// The state of the job's table after a load. At most one is set.
#[derive(Debug, Default)]
pub(super) struct TableUpdate {
    pub(super) hive: Option<Registered>,
    pub(super) iceberg: Option<Followed>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum OutcomeKind {
    Published,
    Nothing,
    OutOfTime,
    Failed,
}

/// The result of one dataset in short, for hooks and metrics.
#[derive(Debug, Serialize)]
pub(super) struct DatasetResult {
    pub(super) dataset: String,
    pub(super) outcome: OutcomeKind,
    pub(super) exit: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) run: Option<u64>,
    pub(super) rows: u64,
    pub(super) rejected: u64,
    pub(super) bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    hive: Option<Registered>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) iceberg: Option<Followed>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

/// The result of one dataset, for `--json`.
#[derive(Debug, Serialize)]
struct LoadReport<'a> {
    #[serde(flatten)]
    result: &'a DatasetResult,
    #[serde(skip_serializing_if = "Option::is_none")]
    manifest: Option<&'a Manifest>,
}

impl FinishedLoad {
    /// Prints the result, and adds it to the summary and to the exit status.
    pub(super) fn report(self, form: ReportFormat, summary: &mut Summary, worst: &mut Worst) {
        let result = self.result();
        let report = LoadReport {
            result: &result,
            manifest: self.manifest(),
        };
        let printed = form.print(&report, || self.print());
        worst.add(printed.map(|()| None).map_err(Failure::from));
        summary.datasets.push(result);

        let Self {
            load,
            loaded,
            updated,
        } = self;
        worst.add(
            loaded
                .map(|loaded| loaded.exit())
                .map_err(|error| super::naming(&load, error.into())),
        );
        let kind = if load.job.hive.is_some() {
            "Hive"
        } else {
            "Iceberg"
        };
        worst.add_aside(updated.map(drop).map_err(|error| {
            Failure::from(error)
                .concerning(format!(
                    "the {kind} table of {} is not up to date",
                    load.location
                ))
                .and_then_try("the published runs are safe, and the next load registers them")
        }));
    }

    fn manifest(&self) -> Option<&Manifest> {
        match &self.loaded {
            Ok(Loaded::Published(manifest)) => Some(manifest),
            _ => None,
        }
    }

    fn result(&self) -> DatasetResult {
        let outcome = match &self.loaded {
            Ok(Loaded::Published(_)) => OutcomeKind::Published,
            Ok(Loaded::OutOfTime) => OutcomeKind::OutOfTime,
            Ok(_) => OutcomeKind::Nothing,
            Err(_) => OutcomeKind::Failed,
        };
        let exit = self
            .loaded
            .as_ref()
            .map_or_else(|error| Some(error.exit()), Loaded::exit);
        let exit = exit.or_else(|| self.updated.is_err().then_some(Exit::Partial));
        let counts = self.manifest().map(Manifest::counts).unwrap_or_default();
        let error = self
            .loaded
            .as_ref()
            .err()
            .or_else(|| self.updated.as_ref().err());
        DatasetResult {
            dataset: self.load.location.clone(),
            outcome,
            exit: exit.map_or(0, Exit::code),
            run: self.manifest().map(|manifest| manifest.number.0),
            rows: counts.rows,
            rejected: counts.rejected,
            bytes: self
                .manifest()
                .iter()
                .flat_map(|manifest| &manifest.files)
                .map(|file| file.bytes)
                .sum(),
            hive: self
                .updated
                .as_ref()
                .ok()
                .and_then(|update| update.hive.clone()),
            iceberg: self
                .updated
                .as_ref()
                .ok()
                .and_then(|update| update.iceberg.clone()),
            error: error.map(|error| chain(error)),
        }
    }

    fn print(&self) -> std::io::Result<()> {
        if let Ok(loaded) = &self.loaded {
            print_loaded(&self.load, loaded)?;
        }
        match &self.updated {
            Ok(TableUpdate {
                hive:
                    Some(Registered {
                        table,
                        added,
                        dropped,
                    }),
                ..
            }) if added + dropped > 0 => out::line(&format!(
                "{table}: {} added, {dropped} dropped",
                counted(*added, "partition")
            )),
            Ok(TableUpdate {
                iceberg: Some(Followed { table, run, .. }),
                ..
            }) => out::line(&format!("table {table} has {}", run.directory())),
            _ => Ok(()),
        }
    }
}

/// The results of a job's datasets, in the job's order.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) datasets: Vec<DatasetResult>,
}

impl Summary {
    pub(super) fn count(&self, outcome: OutcomeKind) -> usize {
        self.datasets
            .iter()
            .filter(|dataset| dataset.outcome == outcome)
            .count()
    }
}

impl std::fmt::Display for Summary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.datasets.is_empty() {
            return f.write_str("the load failed before it found a dataset");
        }
        write!(
            f,
            "{}: {} published, {} with nothing to do, {} failed",
            counted(self.datasets.len(), "dataset"),
            self.count(OutcomeKind::Published),
            self.count(OutcomeKind::Nothing),
            self.count(OutcomeKind::Failed),
        )?;
        let partial = self
            .datasets
            .iter()
            .filter(|dataset| dataset.exit == Exit::Partial.code())
            .count();
        if partial > 0 {
            write!(f, ", {partial} incomplete")?;
        }
        write!(
            f,
            "; {}",
            counted(
                self.datasets
                    .iter()
                    .map(|dataset| dataset.rows)
                    .sum::<u64>(),
                "row"
            )
        )
    }
}
