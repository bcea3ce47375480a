//! Stores the position of a table that is new to the dataset or was rolled back, and repeats the rewinds that were undone.

use loader_dataset::layout::RunNumber;
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;

use super::followed_rewinds::RewindState;
use super::follower::{TableFollower, TableState};
use super::position::Descent;
use super::rewound::RewoundRows;
use crate::error::{Error, refused};

impl TableState {
    /// Warns of the effects of a rollback that is being accepted, or cannot be ruled out.
    pub(super) fn warn_of_rollback(&self) {
        if self.descent == Descent::Unknown {
            tracing::warn!(
                "cannot check the table for a rollback, because the snapshots since logferry's last one have expired and are not in its metadata log; `logferry verify` counts missing rows; a greater `write.metadata.previous-versions-max` avoids this"
            );
        }
        if self.descent != Descent::Proven && self.position.erasures.current.in_doubt.is_some() {
            tracing::warn!(
                "a rollback may have undone erasures; `logferry verify` says from when on to repeat them"
            );
        }
    }
}

impl TableFollower {
    /// Returns the commit that stores the position, and marks the rewinds that a rollback may have undone.
    pub(super) async fn store_position(&self, state: &TableState) -> Result<Commit, Error> {
        let (mut position, last) = (state.position.clone(), state.run_of_snapshot());
        if let Some(last) = last {
            self.refuse_undone_rewrite(state, last).await?;
        }

        position.note_rollback(last);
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

    /// A rollback to the run `last` keeps the table's columns, so one with a new id would be null in all files.
    async fn refuse_undone_rewrite(
        &self,
        state: &TableState,
        last: RunNumber,
    ) -> Result<(), Error> {
        let newest = self.last_run(state).await?;
        let mut rewrites = newest.iter().flat_map(|run| &run.rewrites);
        match rewrites.find(|rewrite| rewrite.run > last && rewrite.retired_ids().next().is_some())
        {
            None => Ok(()),
            Some(rewrite) => Err(refused(
                format!(
                    "the table {} was rolled back to before the rewrite in {}, so the changed columns are null",
                    self.name(),
                    rewrite.run.directory()
                ),
                "make a later snapshot current again; to get the former columns back, edit the job and run `logferry fix JOB --execute`",
            )),
        }
    }

    /// Returns the commit that records the rows of the rewinds that are in doubt as untraceable.
    pub(super) async fn record_untraceable(&self, state: &TableState) -> Result<Commit, Error> {
        let mut position = state.position.clone();
        for rewind in position.rewinds.iter_mut().filter(|one| one.is_in_doubt()) {
            rewind.state = RewindState::Untraceable;
        }
        self.snapshot(state, SnapshotChange::default(), position)
            .await
    }

    /// Returns the commit that removes the rows of the rewinds that are in doubt. With `accepts`, untraceable rows stay.
    pub(super) async fn repeat_rewinds(
        &self,
        state: &TableState,
        rows: RewoundRows,
        accepts: bool,
    ) -> Result<Commit, Error> {
        let (table, mut position) = (state.metadata(), state.position.clone());
        let change = rows.removal(self, state, &mut position, accepts).await?;
        if !change.removed.is_empty() {
            tracing::warn!(
                "removing rewound rows that a rollback may have brought back; `logferry verify` counts the rows that the table has lost by it"
            );
        }
        // The other writer's snapshot counts as free if nothing had to go. Otherwise an engine that keeps only its last
        // snapshot would cause a search after each of its expiries.
        let mut ancestors = table.ancestors(table.main_id());
        let searched = ancestors.find(|one| Some(one.snapshot_id) != position.snapshot_id);
        let free_from = (searched.filter(|_| change.removed.is_empty()))
            .map_or(table.last_sequence_number + 1, |one| one.sequence_number);
        for rewind in position.rewinds.iter_mut().filter(|one| one.is_in_doubt()) {
            (rewind.state, rewind.sequence_number) = (RewindState::Applied, free_from);
        }
        self.snapshot(state, change, position).await
    }
}

/// Names the rewind that loads the runs again which a rollback to the run `last` has taken out of the table.
fn warn_of_lacking_runs(state: &TableState, last: RunNumber) {
    let position = &state.position;
    let later = || position.rewinds.iter().filter(|rewind| rewind.run > last);
    let kept = later().map(|rewind| rewind.to).fold(last, RunNumber::min);
    let has_no_rows = |run| later().any(|rewind| rewind.takes_back(run) || run == rewind.run);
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
