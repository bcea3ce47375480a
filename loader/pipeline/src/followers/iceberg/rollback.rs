//! Stores the position of a table that is new to the dataset, or whose rollback the user has accepted.

use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, Rewound, RunRef};
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;
use uuid::Uuid;

use super::follower::{Follower, TableState};
use super::rewound::RewoundRows;
use crate::error::{Error, refused};

impl Follower {
    /// Returns the commit that stores the position. It repeats the rewinds that a rollback has undone.
    pub(super) async fn store_position(&self, state: &TableState) -> Result<Commit, Error> {
        let (mut change, mut position) = (SnapshotChange::default(), state.position.clone());
        let mut kept = state.run_of_snapshot().unwrap_or(position.run);
        if let Some((run, rewind)) = self.rewinds_after(kept, position.run).await? {
            let rows = RewoundRows::find(self, state, &run, &rewind).await?;
            change = rows.removal(self, state, &mut position).await?;
            kept = rewind.to;
        }
        if state.run_of_snapshot().is_none() && position.run > RunNumber(0) {
            tracing::warn!(
                "no snapshot shows which runs the table has; `logferry verify` counts the rows that it lacks, and a rewind to a run before them loads them again"
            );
        }
        let last_rewind = self.last_run(state).await?.and_then(|run| run.rewind);
        if kept < last_rewind.map_or(position.run, |rewind| rewind.to) {
            tracing::warn!(
                "the table goes on without the rows of the runs after {} up to {}; to load them again, run `logferry rewind JOB --to {}`",
                kept.directory(),
                position.run.directory(),
                kept.0
            );
        }
        self.snapshot(state, change, position).await
    }

    /// Catches up with a table whose rollback the user may have accepted. Stops afterwards if the table may have
    /// regained rewound rows that cannot be found, so that the user can delete them before a load doubles them.
    pub(super) async fn catch_up_accepting(&self) -> Result<(), Error> {
        let before = self.open().await?;
        let after = self.catch_up().await?;
        let Some(last) = self.last_run(&after).await? else {
            return Ok(());
        };
        let is_traceable = before.run_of_snapshot().is_some() && last.schema.coordinates;
        match last.rewind {
            Some(rewind) if !before.has_position && !is_traceable => Err(refused(
                format!(
                    "the table {} is accepted, but may have rows of the rewound runs after {} again, which a load would double",
                    self.name(),
                    rewind.to.directory()
                ),
                "pause scheduled loads, because the next one does not stop; delete those rows, from the offsets that `logferry status` shows, with the engine that has changed the table; then load again",
            )),
            _ => Ok(()),
        }
    }

    /// Combines the rewinds after the run `first` and up to `last`, as far as they take back `first` and earlier runs.
    /// The manifest is that of the rewind which goes back furthest.
    async fn rewinds_after(
        &self,
        first: RunNumber,
        last: RunNumber,
    ) -> Result<Option<(Manifest, Rewound)>, Error> {
        let (mut furthest, mut to, mut taken_back) = (None, first, Vec::new());
        for number in (first.0 + 1..=last.0).map(RunNumber) {
            if self.is_lost(number).await? {
                tracing::warn!(
                    "{} is missing; if it was a rewind, the table keeps the rewound rows",
                    number.directory()
                );
                continue;
            }
            let run = read_manifest(&self.place, number).await?;
            let Some(rewind) = run.rewind.as_ref().filter(|rewind| rewind.to < to) else {
                continue;
            };
            for run in rewind.taken_back.iter().filter(|run| run.number <= first) {
                let uuid = match self.is_lost(run.number).await? {
                    true => Uuid::nil(),
                    false => run.uuid,
                };
                taken_back.push(RunRef { uuid, ..*run });
            }
            to = rewind.to;
            furthest = Some(run);
        }
        Ok(furthest.map(|run| (run, Rewound { to, taken_back })))
    }

    async fn is_lost(&self, run: RunNumber) -> Result<bool, Error> {
        let directory = self.place.layout.run(run);
        Ok(self.place.store.stat(&directory).await?.is_none())
    }
}
