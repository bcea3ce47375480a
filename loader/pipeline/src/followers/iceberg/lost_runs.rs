//! Takes the files of lost runs out of a table. The rows that it has merged stay.

use std::collections::BTreeSet;

use loader_dataset::layout::RunNumber;
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;

use super::follower::{TableChange, TableFollower, TableState};
use crate::error::Error;

/// Removes the missing files of these runs from a table.
pub(crate) struct LostFileRemoval(pub(crate) BTreeSet<RunNumber>);

impl TableChange for LostFileRemoval {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let is_lost = |uri: &str| {
            follower
                .run_of(uri)
                .is_some_and(|run| self.0.contains(&run))
        };
        let (files, mut change) = (follower.list(state).await?, SnapshotChange::default());
        for live in files.data.into_values().filter(|live| is_lost(&live.uri)) {
            // A file outside its run can outlive the manifest.
            let (store, path) = follower.io.locate(&live.uri).await?;
            if store.stat(&path).await?.is_none() {
                change.removed.push(live);
            }
        }
        if change.removed.is_empty() {
            return Ok(None);
        }
        follower
            .snapshot(state, change, state.position.clone())
            .await
            .map(Some)
    }
}
