//! Keeps a table with one row for each key in step with a dataset's table, which is its change log.
//!
//! ```text
//! steps: the runs to apply ─► events: their rows, by hash of the key ─► update: deletes and new rows ─► one snapshot
//! ```
//! docs/internals/current-protocol.md has the rules.

mod change_log;
mod events;
mod findings;
mod inspect;
mod notes;
mod spill;
mod steps;
mod update;

use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::RunNumber;
use loader_iceberg::commit::Commit;
use loader_iceberg::listing::LiveFiles;
use loader_iceberg::schema::Schema;
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::current::{Contradictions, DoubtCounter};

use self::change_log::ChangeLog;
use self::events::Events;
use self::notes::{MAX_INCOMPLETE_ROWS, UpdateNotes};
use self::steps::Steps;
use self::update::TableUpdate;
use super::current_position::CurrentPosition;
use super::follower::{TableChange, TableFollower, TableState};
use super::{Followed, IcebergContext};
use crate::error::{Error, internal};
use crate::job::CurrentConfig;
use crate::job::placeholders::name_in;

pub use self::inspect::CurrentStatus;
pub(crate) use self::inspect::REBUILD;

/// A current-state table, and the table that it follows.
#[derive(Debug)]
pub(crate) struct CurrentTable<'a> {
    pub(crate) table: TableFollower,
    log: &'a TableFollower,
    config: &'a CurrentConfig,
    /// Set if the job has a dataset for each topic.
    topic: Option<TopicName>,
    has_change_events: bool,
    memory: &'a tokio::sync::Mutex<()>,
}

/// The things that the user may ask for beside an update.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CurrentRequest {
    pub(crate) rebuilds: bool,
    pub(crate) drops_stale_rows: bool,
    pub(crate) accepts: bool,
}

fn arrow_failed(error: arrow_schema::ArrowError) -> Error {
    internal("cannot compute the current rows", error)
}

impl IcebergContext {
    /// Returns true if a dataset whose job lacks `[current]` still has that table, under its default name or location.
    pub(crate) async fn has_abandoned_current(&self, log: &TableFollower) -> bool {
        let Ok(table) = self.follower_of_current(log) else {
            return false;
        };
        matches!(table.open_if_any().await, Ok(Some(_)))
            || matches!(log.place.store.stat(&table.home).await, Ok(Some(_)))
    }

    /// Returns `None` unless `[current]` gives this dataset a table.
    pub(crate) fn current<'a>(
        &'a self,
        log: &'a TableFollower,
    ) -> Result<Option<CurrentTable<'a>>, Error> {
        let Some(job) = &self.job else {
            return Ok(None);
        };
        let topic = name_in(job, &log.place.uri());
        let job = topic
            .as_ref()
            .and_then(|topic| job.override_for(topic.as_str()))
            .unwrap_or(job);
        let Some(config) = job
            .current
            .as_ref()
            .filter(|config| config.has_table(log.source_key.as_ref()))
        else {
            return Ok(None);
        };
        Ok(Some(CurrentTable {
            table: self.follower_of_current(log)?,
            log,
            config,
            topic,
            has_change_events: job.has_change_events(),
            memory: &self.memory,
        }))
    }
}

impl CurrentTable<'_> {
    /// Creates the table if necessary, and applies the log's new runs.
    pub(crate) fn catch_up(
        &self,
        request: CurrentRequest,
    ) -> BoxFuture<'_, Result<Followed, Error>> {
        Box::pin(async move {
            if self.table.open_if_any().await?.is_none() {
                // A catalog numbers the columns of a new table itself. The others follow with the ids that an update chooses.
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
                request,
                staging: None,
            };
            let followed = self.table.apply(&mut change).await;
            if let Some(staging) = change.staging {
                staging.discard().await;
            }
            let position = followed?.position;
            let current = position.current.unwrap_or_default();
            let findings = Vec::from_iter(
                self.findings(&current)
                    .into_iter()
                    .map(|finding| finding.text),
            );
            Ok(Followed {
                table: self.table.name(),
                run: position.run,
                alert: current.has_alert(),
                findings,
            })
        })
    }

    /// Returns the number of rows that the newest snapshot of the database lacks.
    pub(crate) async fn stale_rows(&self) -> Result<u64, Error> {
        let position = self
            .table
            .open_if_any()
            .await?
            .and_then(|state| state.position.current);
        Ok(position.map_or(0, |position| position.stale_rows()))
    }
}

struct FollowLog<'a> {
    current: &'a CurrentTable<'a>,
    /// It is cleared once the table's position has it.
    request: CurrentRequest,
    /// Keeps the sweep away from the new files.
    staging: Option<Staging>,
}

impl CurrentRequest {
    /// Returns false if the position already has the request.
    fn enter(self, position: &mut CurrentPosition, run: RunNumber) -> bool {
        let has_dropped = self.drops_stale_rows && position.drop_stale_rows();
        let has_accepted = self.accepts && position.accept(run);
        let rebuilds = self.rebuilds && !position.needs_rebuild();
        if rebuilds {
            position.demand_rebuild();
        }
        has_dropped || has_accepted || rebuilds
    }
}

impl TableChange for FollowLog<'_> {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let table = state.metadata();
        let Some(log) = self.current.open_log(table).await? else {
            return Ok(None);
        };
        let mut position = state.position.clone();
        let current = position.current.get_or_insert_default();
        // A request concerns what the user has seen, so it precedes the new runs.
        if self.request.enter(current, position.run) {
            return follower
                .snapshot(state, SnapshotChange::default(), position)
                .await
                .map(Some);
        }
        self.request = CurrentRequest::default();

        let mut commit = state.commit();
        if table.schema()?.to_arrow() != log.columns.all {
            commit.set_schema(table, log.wanted.schema.clone(), log.wanted.last_column_id);
        }
        commit.set_properties(table, follower.config.properties.clone());
        let log_snapshot_id = log.state.metadata().main_id();
        let after = match log.continues(current, table) {
            true if current.log_snapshot_id == log_snapshot_id => {
                return Ok(Some(commit).filter(|commit| !commit.is_empty()));
            }
            true => position.run,
            false => RunNumber(0),
        };

        let steps = Steps::read(
            &follower.place,
            after,
            log.state.position.run,
            log.state.position.rewritten_through,
        )
        .await?;
        if steps.is_rebuild() {
            if position.run > RunNumber(0)
                && !table.follows_only_by(position.snapshot_id, &["replace"])
            {
                tracing::warn!(
                    "another writer has changed the table {}; rebuilding it from the change log",
                    follower.name()
                );
            }
            *current = steps.start_of_rebuild(&current.decisions);
        }
        let mut notes = UpdateNotes::read(table, steps.after);
        let change = Box::pin(self.write(state, &log, &steps, current, &mut notes)).await?;
        if self.current.has_change_events || !notes.incomplete_rows.is_empty() {
            commit.set_properties(table, notes.into_property(steps.through));
        }
        current.key_ids = log.key_ids();
        current.log_snapshot_id = log_snapshot_id;
        position.run = steps.through;
        follower
            .add_snapshot(state, commit, change, position)
            .await
            .map(Some)
    }
}

impl FollowLog<'_> {
    /// Writes the files of some steps, and enters what their events show in the position.
    async fn write(
        &mut self,
        state: &TableState,
        log: &ChangeLog<'_>,
        steps: &Steps,
        position: &mut CurrentPosition,
        notes: &mut UpdateNotes,
    ) -> Result<SnapshotChange, Error> {
        let follower = &self.current.table;
        let earlier = position.clone();
        let has_new_columns = log.has_new_columns(&earlier);
        if !steps.is_rebuild() && steps.through == steps.after && !has_new_columns {
            return Ok(SnapshotChange::default());
        }
        let staging = match &mut self.staging {
            Some(staging) => staging,
            none => none.insert(follower.begin_staging().await?),
        };
        let files = follower.list(state).await?;
        let kept = if steps.is_rebuild() {
            &LiveFiles::default()
        } else {
            &files
        };

        let mut events = Events::read(log, steps, position).await?;
        position.truncates = events.deletes.truncates.clone();
        position.shards = std::mem::take(&mut events.shards);
        position.snapshots = std::mem::take(&mut events.snapshots);
        let mut doubts = DoubtCounter::new(
            &log.columns,
            &log.present,
            position.whole_snapshots(),
            log.aliases,
            position.decisions.accepted_version,
        );
        doubts.rest_fields = earlier
            .columns
            .map(|own| own.rest_fields)
            .unwrap_or_default();
        let mut update =
            TableUpdate::new(follower, state, (kept, &log.columns), staging.run()).await?;
        if position.truncates != earlier.truncates || !events.deletes.tombstones.is_empty() {
            update.delete(&events.deletes).await?;
        }
        apply_events(&mut events, &mut update, &mut doubts, position, notes).await?;
        if has_new_columns
            || !earlier.doubts.is_empty()
            || position.whole_snapshots().has_rows_after(steps.after.0)
        {
            update.count_kept_rows(&earlier.doubts, &mut doubts).await?;
        }
        let mut change = update.finish().await?;
        change
            .removed
            .extend(files.all().filter(|_| steps.is_rebuild()).cloned());
        if !staging.exists().await? {
            return Err(staging.gone().into());
        }

        if let count @ 1.. = events.unmarked_tombstones {
            tracing::warn!(
                "rows of nulls from before `[current]` that were taken for tombstones: {count}"
            );
        }
        if !self.current.config.uses_record_key() {
            events.omissions.forget(findings::CHANGED_KEYS);
        }
        events.omissions.enter(position, steps.after);
        position.columns = log.own_columns(doubts.rest_fields);
        position.doubts = doubts.counts;
        position.settle();
        Ok(change)
    }
}

/// Writes the new rows, counts what they lack or contradict, and withdraws what the replaced rows have lacked.
async fn apply_events(
    events: &mut Events<'_>,
    update: &mut TableUpdate<'_>,
    doubts: &mut DoubtCounter<'_>,
    position: &mut CurrentPosition,
    notes: &mut UpdateNotes,
) -> Result<(), Error> {
    let mut contradictions = Contradictions::after(std::mem::take(&mut notes.marks));
    let mut incomplete_rows = Vec::new();
    while let Some(mut changes) = events.next_pass()? {
        update
            .apply(&mut changes, doubts, &mut contradictions)
            .await?;
        events
            .omissions
            .add_in_runs(findings::UNAVAILABLE_VALUES, changes.unavailable_values);
        incomplete_rows.append(&mut changes.incomplete_rows);
        incomplete_rows.truncate(MAX_INCOMPLETE_ROWS);
    }

    events
        .omissions
        .add_in_runs(findings::SHARED_KEYS, contradictions.shared_keys);
    events
        .omissions
        .add_in_runs(findings::BLANK_KEYS, contradictions.blank_keys);
    notes.marks = contradictions.into_marks();

    // A snapshot or the user may have settled the rows that were listed.
    if !position
        .omissions
        .contains_key(findings::UNAVAILABLE_VALUES)
    {
        notes.incomplete_rows.clear();
    }
    let ended = update.forget_replaced(&mut notes.incomplete_rows).await?;
    position.withdraw(findings::UNAVAILABLE_VALUES, ended);
    notes.incomplete_rows.append(&mut incomplete_rows);
    notes.incomplete_rows.truncate(MAX_INCOMPLETE_ROWS);
    Ok(())
}
