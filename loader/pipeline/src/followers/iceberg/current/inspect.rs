//! Reads a current-state table for `status`, `verify` and `sql`.

use std::collections::{BTreeMap, HashSet};

use arrow_array::RecordBatch;
use futures::TryStreamExt;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use loader_iceberg::listing::manifests;
use loader_rows::current::hash_rows;
use serde::Serialize;

use super::change_log::{ChangeLog, NumberedSchema};
use super::events::Events;
use super::findings::describe_omission;
use super::steps::Steps;
use super::{CurrentTable, arrow_failed};
use crate::error::{Error, chain, refused};
use crate::followers::DatasetHead;
use crate::followers::iceberg::current_position::UserDecisions;
use crate::followers::iceberg::follower::TableState;
use crate::followers::iceberg::{IcebergContext, TableContents, TableFile, checksums};

/// The remedy for any fault of the table.
pub(crate) const REBUILD: &str =
    "`logferry maintain JOB --rebuild-current` computes it again from the change log";

/// The state of a current-state table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct CurrentStatus {
    /// Its name.
    pub name: String,
    /// Its rows.
    pub rows: u64,
    /// The last run that it has.
    pub run: RunNumber,
    /// The published runs after that one.
    pub pending_runs: u64,
    /// The plan time of the oldest of them, in milliseconds since the epoch.
    pub pending_since_ms: Option<i64>,
    /// Counts the reasons for which its rows may differ from their source.
    pub omissions: BTreeMap<String, u64>,
    /// Describes each of them, with its remedy.
    pub findings: Vec<String>,
    /// True if the table follows its source's schema, and has findings that a snapshot or the user must settle.
    pub alert: bool,
    /// The reason that its rows cannot be trusted or read.
    pub error: Option<String>,
}

impl CurrentStatus {
    /// Describes each way in which the table may differ from its source.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        let waiting = (self.pending_runs > 0).then(|| {
            format!(
                "it lacks the runs from {} on, until a load reaches the end of every partition and updates it",
                self.run.next().directory()
            )
        });
        self.error
            .clone()
            .into_iter()
            .chain(waiting)
            .chain(self.findings.iter().cloned())
    }
}

fn faulty(problem: String) -> Error {
    refused(problem, REBUILD)
}

/// Gives a lost or damaged file of the table its remedy.
pub(super) fn read_failed(error: loader_dataset::Error) -> Error {
    match error {
        loader_dataset::Error::Inconsistent { .. }
        | loader_dataset::Error::Store(loader_store::Error::NotFound { .. }) => faulty(format!(
            "cannot read the current-state table: {}",
            chain(&error)
        )),
        other => other.into(),
    }
}

/// Stands for a set of rows, in any order.
#[derive(Default, PartialEq, Eq)]
struct RowDigest {
    rows: usize,
    sum: u64,
}

impl RowDigest {
    fn add(&mut self, rows: &RecordBatch) {
        self.rows += rows.num_rows();
        self.sum = hash_rows(rows)
            .into_iter()
            .fold(self.sum, u64::wrapping_add);
    }
}

impl IcebergContext {
    /// Reads the state of the job's current-state table, if it has one. With `compares_rows`, it also computes the rows
    /// from the change log.
    pub(crate) async fn current_status(
        &self,
        at: DatasetHead<'_>,
        compares_rows: bool,
    ) -> Result<Option<CurrentStatus>, Error> {
        if self.job.iter().all(|job| job.current.is_none()) {
            return Ok(None);
        }
        let Some((log, newest)) = self.follower(at).await?.zip(at.newest) else {
            return Ok(None);
        };
        let Some(current) = self.current(&log)? else {
            return Ok(None);
        };
        let mut status = CurrentStatus {
            name: current.table.name(),
            ..CurrentStatus::default()
        };
        status.error = Box::pin(current.read_status(&mut status, newest.number, compares_rows))
            .await
            .err()
            .map(|error| error.as_finding());
        Ok(Some(status))
    }
}

impl CurrentTable<'_> {
    async fn read_status(
        &self,
        status: &mut CurrentStatus,
        newest: RunNumber,
        compares_rows: bool,
    ) -> Result<(), Error> {
        let state = self
            .table
            .open_if_any()
            .await?
            .filter(|state| state.position.snapshot_id.is_some());
        let unbuilt = || faulty("it is not built yet".to_owned());
        let state = state.ok_or_else(unbuilt)?;
        let log = self.open_log(state.metadata()).await?.ok_or_else(unbuilt)?;
        let position = state.position.current.clone().unwrap_or_default();
        status.run = state.position.run;
        status.pending_runs = newest.0.saturating_sub(state.position.run.0);
        if status.pending_runs > 0 {
            status.pending_since_ms = Some(
                read_manifest(&self.table.place, status.run.next())
                    .await?
                    .planned_at_ms,
            );
        }
        let listed = manifests(&self.table.io, state.metadata().main()).await?;
        let rows = |of_deletes| {
            listed
                .iter()
                .filter(|one| one.has_deletes == of_deletes)
                .map(|one| one.live_rows())
                .sum::<u64>()
        };
        status.rows = rows(false).saturating_sub(rows(true));
        if !log.continues(&position, state.metadata()) {
            return Err(faulty(
                "its rows, its columns, its key or the past of its change log were changed since the last load"
                    .to_owned(),
            ));
        }
        for finding in self.findings(&position) {
            *status.omissions.entry(finding.kind).or_default() += finding.count;
            status.findings.push(finding.text);
        }
        status.alert = position.has_alert();
        if log.state.position.has_foreign_deletes || log.state.position.expired_before_ms.is_some()
        {
            let kind = "deletions_from_the_change_log";
            status.omissions.insert(kind.to_owned(), 1);
            status.findings.push(describe_omission(kind, 1));
        }
        if compares_rows {
            self.compare_rows(status, &state, &log, &position.decisions)
                .await?;
        }
        Ok(())
    }

    async fn compare_rows(
        &self,
        status: &mut CurrentStatus,
        state: &TableState,
        log: &ChangeLog<'_>,
        decisions: &UserDecisions,
    ) -> Result<(), Error> {
        let mut found = RowDigest::default();
        let mut expected = RowDigest::default();
        let files = self.table.list(state).await?;
        for file in files.data.values() {
            let file = TableFile::of(&self.table, &files, file).await?;
            let mut batches = file.rows(&log.columns.all).await.map_err(read_failed)?;
            while let Some(rows) = batches.try_next().await.map_err(read_failed)? {
                found.add(&rows);
            }
            if file.is_damaged(checksums::in_name(file.uri())).await? {
                return Err(faulty(format!("its file {} is damaged", file.uri())));
            }
        }
        let steps = Steps::read(
            &self.table.place,
            RunNumber(0),
            status.run,
            log.state.position.rewritten_through,
        )
        .await?;
        let mut events = Events::read(log, &steps, &steps.start_of_rebuild(decisions)).await?;
        while let Some(mut changes) = events.next_pass()? {
            while let Some(rows) = changes.next_rows().map_err(arrow_failed)? {
                expected.add(&rows);
            }
        }
        status.rows = found.rows as u64;
        match found == expected {
            true => Ok(()),
            false => Err(faulty(format!(
                "its {} rows differ from the {} that the change log gives",
                found.rows, expected.rows
            ))),
        }
    }

    /// Lists the table for a query that filters by some columns. Its last run has the columns of this table.
    pub(crate) async fn contents(
        &mut self,
        newest: &Manifest,
        filtered: &HashSet<String>,
    ) -> Result<TableContents, Error> {
        let Some(state) = self.table.open_if_any().await? else {
            return Err(refused(
                format!("the table {} does not exist yet", self.table.name()),
                "run `logferry load JOB`",
            ));
        };
        let mut last = newest.clone();
        last.schema.source_table = None;
        if let Some(own) = state
            .position
            .current
            .as_ref()
            .and_then(|position| position.columns.as_ref())
        {
            last.schema = match own.run == newest.number {
                true => newest.schema.present(),
                false => read_manifest(&self.table.place, own.run)
                    .await?
                    .schema
                    .present(),
            };
            last.table.get_or_insert_default().field_ids =
                NumberedSchema::of(&last.schema, state.metadata())?.field_ids();
        }
        self.table.keep_bounds(&last, filtered);
        let mut contents = self.table.contents(newest).await?;
        contents.last_run = Some(last);
        Ok(contents)
    }
}
