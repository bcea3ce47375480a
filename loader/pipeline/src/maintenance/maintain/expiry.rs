//! Expires rows by their event time, and snapshots by their age.

use loader_dataset::failpoint;
use loader_dataset::manifest::Manifest;
use loader_dataset::removals::is_before;
use loader_iceberg::commit::Commit;
use loader_iceberg::snapshot::SnapshotChange;

use super::{Extent, Maintenance, sweep};
use crate::error::Error;
use crate::followers::iceberg::follower::{TableChange, TableFollower, TableState};
use crate::job::TimeGrain;
use crate::now_ms;

/// The snapshots that `main` keeps under `iceberg.maintain_runs`, unless more are younger than [`MIN_HISTORY_MS`].
const MAX_SNAPSHOTS: usize = 500;
const MIN_HISTORY_MS: i64 = 3_600_000;

/// Removes the files whose rows are all before the partition in which `iceberg.keep` ends.
#[derive(Debug)]
pub(super) struct ExpireRows {
    /// The start of that partition.
    pub(super) before_ms: Option<i64>,
    dry_run: bool,
    /// The rows in the last attempt.
    pub(super) expired: u64,
}

impl ExpireRows {
    pub(super) fn new(
        follower: &TableFollower,
        newest: &Manifest,
        maintenance: Maintenance,
    ) -> Self {
        let boundary = || {
            let grain = TimeGrain::of(&newest.grouping)?;
            let oldest_ms = now_ms().checked_sub(follower.config.keep?.as_ms())?;
            Some(grain.start(grain.number(oldest_ms)?)?.as_millisecond())
        };
        Self {
            before_ms: boundary().filter(|_| maintenance.extent == Extent::Full),
            dry_run: maintenance.dry_run,
            expired: 0,
        }
    }
}

impl TableChange for ExpireRows {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let Some(before_ms) = self.before_ms else {
            return Ok(None);
        };
        let mut change = SnapshotChange::default();
        let files = follower.list(state).await?.data.into_values();
        let expired = files.filter(|file| is_before(file.bounds_ms().unzip().1, self.before_ms));
        change.removed = expired.collect();
        if change.removed.is_empty() {
            return Ok(None);
        }
        self.expired = change.removed.iter().map(|file| file.rows).sum();
        if self.dry_run {
            return Ok(None);
        }
        let mut position = state.position.clone();
        position.expired_before_ms = position.expired_before_ms.max(Some(before_ms));
        follower.snapshot(state, change, position).await.map(Some)
    }
}

/// Applies the table's retention policy.
#[derive(Debug)]
pub(super) struct ExpireSnapshots {
    now_ms: i64,
    maintenance: Maintenance,
    /// The snapshots in the last attempt.
    pub(super) expired: usize,
}

impl ExpireSnapshots {
    pub(super) fn new(maintenance: Maintenance) -> Self {
        // The snapshots of the earlier steps are younger than the command.
        Self {
            now_ms: now_ms(),
            maintenance,
            expired: 0,
        }
    }
}

impl TableChange for ExpireSnapshots {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let table = state.metadata();
        let max_age_ms = self.maintenance.snapshot_age.map(|age| age.as_ms());
        let expired = match follower.config.maintain_runs {
            Some(_) if max_age_ms.is_none() => {
                table.expired_with_cap(self.now_ms, MAX_SNAPSHOTS, MIN_HISTORY_MS)
            }
            _ => table.expired(self.now_ms, max_age_ms),
        };
        if expired.snapshots.is_empty() && expired.refs.is_empty() {
            return Ok(None);
        }
        self.expired = expired.snapshots.len();
        if self.maintenance.dry_run {
            return Ok(None);
        }
        if state
            .position
            .snapshot_id
            .is_some_and(|own| expired.snapshots.contains(&own))
        {
            // Without its own snapshot, the follower could no longer tell what others have done since.
            return follower.empty_snapshot(state).await.map(Some);
        }
        let (gone, kept): (Vec<_>, Vec<_>) = table
            .snapshots
            .iter()
            .partition(|snapshot| expired.snapshots.contains(&snapshot.snapshot_id));
        let needed = follower.lister.reachable(table, &kept).await?;
        let mut files = follower.lister.reachable(table, &gone).await?;
        files.retain(|path, _| !needed.contains_key(path));
        sweep::record(follower, files.into_values()).await?;
        failpoint!("expiry.recorded");
        let mut commit = state.commit();
        commit.expire(table, &expired.refs, expired.snapshots);
        Ok(Some(commit))
    }
}
