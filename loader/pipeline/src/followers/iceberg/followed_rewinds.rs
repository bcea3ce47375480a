//! The rewinds that a table has followed, as long as a rollback can bring their rows back.

use std::collections::BTreeSet;

use loader_dataset::layout::RunNumber;
use loader_iceberg::metadata::{Snapshot, TableMetadata};
use serde::{Deserialize, Serialize};

/// The key under which a snapshot's summary has its last run. A snapshot that may have rewound rows lacks it.
pub(super) const RUN_KEY: &str = "logferry.run";

/// Returns the last run of a snapshot, if it names one.
pub(super) fn last_run_of(snapshot: &Snapshot) -> Option<RunNumber> {
    snapshot.summary.get(RUN_KEY)?.parse().ok().map(RunNumber)
}

/// A rewind whose rows have left the table once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FollowedRewind {
    /// It has taken back the runs between `to` and `run`, which is its own.
    pub(super) to: RunNumber,
    pub(super) run: RunNumber,
    /// The ancestors of `main` are free of those rows from this sequence number on.
    pub(super) sequence_number: i64,
    pub(super) state: RewindState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RewindState {
    /// The table is free of its rows.
    Applied,
    /// A rollback may have brought them back.
    MayBeUndone,
    /// A search could not tell them from other rows, and the user was asked to delete them.
    Untraceable,
}

impl FollowedRewind {
    pub(super) fn is_in_doubt(&self) -> bool {
        self.state != RewindState::Applied
    }

    pub(super) fn takes_back(&self, run: RunNumber) -> bool {
        self.to < run && run < self.run
    }

    /// Notes that the table was, or may have been, rolled back to a snapshot whose last run is `last`, if that is known.
    pub(super) fn note_rollback(&mut self, last: Option<RunNumber>) {
        self.state = match last.is_none_or(|last| self.takes_back(last)) {
            true => RewindState::MayBeUndone,
            false => RewindState::Applied,
        };
    }

    /// Returns true if some snapshot of the table may have its rows.
    pub(super) fn can_be_undone(&self, table: &TableMetadata) -> bool {
        let free: BTreeSet<_> = (table.ancestors(table.main_id()))
            .filter(|snapshot| snapshot.sequence_number >= self.sequence_number)
            .map(|snapshot| snapshot.snapshot_id)
            .collect();
        table.snapshots.iter().any(|snapshot| {
            !free.contains(&snapshot.snapshot_id)
                && last_run_of(snapshot).is_none_or(|last| self.takes_back(last))
        })
    }
}
