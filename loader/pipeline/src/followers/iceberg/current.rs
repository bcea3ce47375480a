//! Keeps a table with one row for each key in step with a dataset's table, which is its change log.
//!
//! ```text
//! steps: the runs to apply ─► events: their rows, by hash of the key ─► update: deletes and new rows ─► one snapshot
//! ```
//! docs/internals/current-protocol.md has the rules.

mod events;
mod inspect;
mod spill;
mod steps;
mod update;

use futures::future::BoxFuture;
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::RunNumber;
use loader_iceberg::commit::Commit;
use loader_iceberg::listing::LiveFiles;
use loader_iceberg::schema::Schema;
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::conform::field_id;
use loader_rows::current::ChangeColumns;

use self::events::Events;
use self::steps::Steps;
use self::update::TableUpdate;
use super::IcebergContext;
use super::follower::{TableChange, TableFollower, TableState};
use super::position::CurrentPosition;
use crate::error::{Error, internal, refused};
use crate::job::CurrentConfig;

pub use self::inspect::CurrentStatus;
pub(crate) use self::inspect::REBUILD;

/// A current-state table, and the table that it follows.
#[derive(Debug)]
pub(crate) struct CurrentTable<'a> {
    pub(crate) table: TableFollower,
    log: &'a TableFollower,
    config: &'a CurrentConfig,
    memory: &'a tokio::sync::Mutex<()>,
}

/// One snapshot of the change log.
struct ChangeLog<'a> {
    follower: &'a TableFollower,
    state: TableState,
    columns: ChangeColumns,
}

impl ChangeLog<'_> {
    fn key_ids(&self) -> Vec<i32> {
        self.columns
            .key
            .fields()
            .iter()
            .filter_map(|field| field_id(field))
            .collect()
    }

    /// Returns true if the log has only gained events since a position.
    fn continues(&self, position: &CurrentPosition) -> bool {
        position.key_ids == self.key_ids()
            && self
                .state
                .metadata()
                .follows_only_by(position.log_snapshot_id, &["append", "replace"])
    }
}

fn arrow_failed(error: arrow_schema::ArrowError) -> Error {
    internal("cannot compute the current rows", error)
}

impl IcebergContext {
    /// Returns true if a dataset whose job lacks `[current]` still has that table, under its default name or location.
    pub(crate) async fn has_abandoned_current(&self, log: &TableFollower) -> bool {
        let Ok(table) = self.follower_of_current(log, &CurrentConfig::default()) else {
            return false;
        };
        matches!(table.open_if_any().await, Ok(Some(_)))
            || matches!(log.place.store.stat(&table.home).await, Ok(Some(_)))
    }

    /// Returns `None` unless the job has `[current]`.
    pub(crate) fn current<'a>(
        &'a self,
        log: &'a TableFollower,
    ) -> Result<Option<CurrentTable<'a>>, Error> {
        let Some(config) = self.job.as_ref().and_then(|job| job.current.as_ref()) else {
            return Ok(None);
        };
        Ok(Some(CurrentTable {
            table: self.follower_of_current(log, config)?,
            log,
            config,
            memory: &self.memory,
        }))
    }
}

impl CurrentTable<'_> {
    /// Creates the table if necessary, applies the log's new runs, and returns the last run that it then has.
    pub(crate) fn catch_up(&self, rebuilds: bool) -> BoxFuture<'_, Result<RunNumber, Error>> {
        Box::pin(async move {
            if self.table.open_if_any().await?.is_none() {
                // A catalog numbers the columns of a new table itself. The others follow with the ids of the log.
                let first = self
                    .log
                    .open()
                    .await?
                    .metadata()
                    .schema()?
                    .fields
                    .iter()
                    .take(1)
                    .cloned()
                    .collect();
                self.table
                    .create(&Schema::new(first), &[], Some(CurrentPosition::default()))
                    .await?;
            }
            let _memory = self.memory.lock().await;
            let mut change = FollowLog {
                current: self,
                rebuilds,
                staging: None,
            };
            let followed = self.table.apply(&mut change).await;
            if let Some(staging) = change.staging {
                staging.discard().await;
            }
            Ok(followed?.position.run)
        })
    }

    /// Call it after reading the table, so that the log is at least as new. Returns `None` before its first run.
    async fn open_log(&self) -> Result<Option<ChangeLog<'_>>, Error> {
        let state = self.log.open().await?;
        let Some(last) = self.log.last_run(&state).await? else {
            return Ok(None);
        };
        let ids = last.table.map(|pin| pin.field_ids).unwrap_or_default();
        let columns = ChangeColumns::new(
            state.metadata().schema()?.to_arrow(),
            (&last.schema, &ids),
            &self.config.key_in(&last.schema),
        );
        let columns = columns.map_err(|name| {
            refused(
                format!(
                    "`[current]` needs the column `{name}`, which the table {} lacks",
                    self.log.name()
                ),
                "correct `current.key`, or load into a new dataset",
            )
        })?;
        Ok(Some(ChangeLog {
            follower: self.log,
            state,
            columns,
        }))
    }
}

struct FollowLog<'a> {
    current: &'a CurrentTable<'a>,
    /// True until the table was marked for the rebuild that the user has asked for.
    rebuilds: bool,
    /// Keeps the sweep away from the new files.
    staging: Option<Staging>,
}

impl TableChange for FollowLog<'_> {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let Some(log) = self.current.open_log().await? else {
            return Ok(None);
        };
        let (table, log_table, mut commit) =
            (state.metadata(), log.state.metadata(), state.commit());
        if table.schema()?.to_arrow() != log.columns.all {
            commit.set_schema(
                table,
                log_table.schema()?.clone(),
                table.last_column_id.max(log_table.last_column_id),
            );
        }
        commit.set_properties(table, follower.config.properties.clone());
        if !commit.is_empty() {
            return Ok(Some(commit));
        }
        let mut position = state.position.clone();
        let current = position.current.get_or_insert_default();
        self.rebuilds &= !current.needs_rebuild();
        if self.rebuilds {
            current.demand_rebuild();
            return follower
                .snapshot(state, SnapshotChange::default(), position)
                .await
                .map(Some);
        }
        let after = match log.continues(current) {
            true if current.log_snapshot_id == log_table.main_id() => return Ok(None),
            true => position.run,
            false => RunNumber(0),
        };
        let steps = Steps::read(&follower.place, after, log.state.position.run).await?;
        if steps.after == RunNumber(0) {
            if position.run > RunNumber(0)
                && !table.follows_only_by(position.snapshot_id, &["replace"])
            {
                tracing::warn!(
                    "another writer has changed the table {}; rebuilding it from the change log",
                    follower.name()
                );
            }
            *current = CurrentPosition::default();
        }
        let change = Box::pin(self.write(state, &log, &steps, current)).await?;
        (current.key_ids, current.log_snapshot_id, position.run) =
            (log.key_ids(), log_table.main_id(), steps.through);
        follower.snapshot(state, change, position).await.map(Some)
    }
}

impl FollowLog<'_> {
    /// Writes the files of some steps, and enters their truncates and omissions in the position.
    async fn write(
        &mut self,
        state: &TableState,
        log: &ChangeLog<'_>,
        steps: &Steps,
        position: &mut CurrentPosition,
    ) -> Result<SnapshotChange, Error> {
        let (follower, is_rebuild) = (&self.current.table, steps.after == RunNumber(0));
        if !is_rebuild && steps.through == steps.after {
            return Ok(SnapshotChange::default());
        }
        let staging = match &mut self.staging {
            Some(staging) => staging,
            none => none.insert(follower.begin_staging().await?),
        };
        let (files, none) = (follower.list(state).await?, LiveFiles::default());
        let mut events = Events::read(log, steps, position.truncates.clone()).await?;
        let mut update = TableUpdate::new(
            follower,
            state,
            (if is_rebuild { &none } else { &files }, &log.columns),
            staging.run(),
        )
        .await?;
        if events.deletes.truncates != position.truncates || !events.deletes.tombstones.is_empty() {
            update.delete(&events.deletes).await?;
        }
        let mut nulls = 0;
        while let Some(mut changes) = events.next_pass()? {
            update.apply(&mut changes).await?;
            nulls += changes.unavailable_values;
        }
        let mut change = update.finish().await?;
        change
            .removed
            .extend(files.all().filter(|_| is_rebuild).cloned());
        if !staging.exists().await? {
            return Err(staging.gone().into());
        }
        if let count @ 1.. = events.unmarked_tombstones {
            tracing::warn!(
                "rows of nulls from before `[current]` that were taken for tombstones: {count}"
            );
        }
        position.truncates = events.deletes.truncates;
        for (kind, count) in steps
            .omissions
            .clone()
            .into_iter()
            .chain([
                (inspect::UNAVAILABLE_VALUES, nulls),
                ("deletes_without_a_key", events.unmatched_deletes),
            ])
            .filter(|(_, count)| *count > 0)
        {
            tracing::warn!(
                "{}: {}",
                follower.name(),
                inspect::describe_omission(kind, count)
            );
            *position.omissions.entry(kind.to_owned()).or_default() += count;
        }
        Ok(change)
    }
}
