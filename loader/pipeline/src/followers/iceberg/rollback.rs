//! Stores the position of a table that is new to the dataset or was rolled back, and repeats the rewinds that were undone.

use loader_dataset::layout::RunNumber;
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;

use super::follower::{Follower, TableState};
use super::rewound::RewoundRows;
use crate::error::Error;

impl Follower {
    /// Returns the commit that stores the position, and marks the rewinds that a rollback may have undone.
    pub(super) async fn store_position(&self, state: &TableState) -> Result<Commit, Error> {
        let (mut position, last) = (state.position.clone(), state.run_of_snapshot());
        position.mark_undone_rewinds(last);
        match last {
            Some(last) => warn_of_lacking_runs(state, last),
            None if position.run == RunNumber(0) => {}
            None => tracing::warn!(
                "no snapshot shows which runs the table has; `logferry verify` counts the rows that it lacks, and a rewind to a run before them loads them again"
            ),
        }
        self.snapshot(state, SnapshotChange::default(), position)
            .await
    }

    /// Returns the commit that removes the rows of the marked rewinds. With `accepts`, rows that cannot be found stay.
    pub(super) async fn repeat_rewinds(
        &self,
        state: &TableState,
        accepts: bool,
    ) -> Result<Commit, Error> {
        let mut position = state.position.clone();
        let mut change = SnapshotChange::default();
        if let Some(last) = self.last_run(state).await? {
            let rows = RewoundRows::find_returned(self, state, &last).await?;
            change = rows.removal(self, state, &mut position, accepts).await?;
        }
        let (table, has_rows) = (state.metadata(), !change.removed.is_empty());
        let first_without_rows = match table.ancestors(table.main_id()).next() {
            Some(current) if !has_rows && !accepts => current.sequence_number,
            _ => table.last_sequence_number + 1,
        };
        for rewind in position.rewinds.iter_mut().filter(|one| one.may_be_undone) {
            if has_rows {
                tracing::warn!(
                    "removing rewound rows that a rollback has brought back; if `logferry verify` then counts missing rows, `logferry rewind JOB --to {}` loads them again",
                    rewind.to.0
                );
            }
            rewind.may_be_undone = false;
            rewind.sequence_number = rewind.sequence_number.max(first_without_rows);
        }
        self.snapshot(state, change, position).await
    }
}

/// Names the rewind that loads the runs again which a rollback to the run `last` has taken out of the table.
fn warn_of_lacking_runs(state: &TableState, last: RunNumber) {
    let position = &state.position;
    let later = || position.rewinds.iter().filter(|rewind| rewind.run > last);
    let kept = later().map(|rewind| rewind.to).fold(last, RunNumber::min);
    let has_no_rows = |run| later().any(|rewind| rewind.to < run && run <= rewind.run);
    if !(last.0 + 1..=position.run.0)
        .map(RunNumber)
        .all(has_no_rows)
    {
        tracing::warn!(
            "the table goes on without the rows of the runs after {} up to {}; to load them again, run `logferry rewind JOB --to {}`",
            kept.directory(),
            position.run.directory(),
            kept.0
        );
    }
}
