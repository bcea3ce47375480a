//! The one way in which logferry changes a table: read it, check it, decide, commit, and read it again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use loader_dataset::commit::latest::{has_run, read_manifest};
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, Packing, TablePin};
use loader_dataset::{DatasetLocation, failpoint};
use loader_iceberg::ancestry::expired_ancestors;
use loader_iceberg::catalog::{CatalogEntry, CommitOutcome, Table};
use loader_iceberg::commit::Commit;
use loader_iceberg::io::{FileIo, OWN_PREFIX, path_of};
use loader_iceberg::listing::{FileLister, LiveFile, LiveFiles};
use loader_iceberg::metadata::{Snapshot, TableMetadata};
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::columns::source_table::SourceKey;
use loader_store::StorePath;
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::followed_erasures::SnapshotErasures;
use super::followed_rewinds::{RUN_KEY, last_run_of};
use super::identity::{LastCommit, URI_KEY};
use super::position::{Descent, Position};
use crate::encode::parquet::ParquetSettings;
use crate::error::{Error, Exit, refused};
use crate::followers::Access;
use crate::job::{EngineConfig, IcebergConfig};
use crate::now_ms;

/// The attempts of one commit that others may win.
const MAX_CONFLICTS: usize = 50;
/// The attempts of one commit that may stay without an answer.
const MAX_UNKNOWN: u32 = 3;
/// The end of the advice for a table that was rolled back.
pub(crate) const ACCEPT_ROLLBACK: &str = "to go on from its present state, without the rows that it has lost, run `logferry load JOB --accept-table` once, or give that option to `prune --missing` if runs are lost too";

/// A dataset and its table.
#[derive(Debug)]
pub(crate) struct TableFollower {
    pub(crate) place: DatasetLocation,
    pub(super) dataset: Uuid,
    /// The table's location, unless the job or a catalog chooses another.
    pub(super) home: StorePath,
    /// The job's `output.dataset`, whose scheme a new table gets.
    pub(super) dataset_as_named: String,
    /// The table that the dataset's runs belong to; `None` before the first.
    pub(crate) pinned: Option<TablePin>,
    /// The packing of the newest run.
    pub(crate) packing: Option<Packing>,
    /// False for a copy of the dataset on another file system.
    pub(super) is_original: OnceCell<bool>,
    pub(super) access: Access,
    pub(super) entry: Box<dyn CatalogEntry>,
    pub(crate) io: FileIo,
    pub(crate) lister: FileLister,
    pub(crate) event_time_id: i32,
    /// The paths of the fields that may give the event time.
    pub(super) time_paths: Vec<String>,
    /// The key of the database's table that the newest run follows.
    pub(super) source_key: Option<SourceKey>,
    pub(crate) config: IcebergConfig,
    pub(crate) parquet: ParquetSettings,
    pub(crate) engine: EngineConfig,
}

/// A table that has passed the checks.
#[derive(Debug)]
pub(crate) struct TableState {
    table: Table,
    pub(crate) position: Position,
    /// False if the table is being adopted or accepted, so that it does not have this position yet.
    pub(super) has_position: bool,
    /// The expired ancestors of the current snapshot, as far as the check has needed and found them.
    expired: Vec<Snapshot>,
    pub(super) descent: Descent,
    /// `None` before the dataset's first run.
    pub(super) last_commit: Option<LastCommit>,
}

impl TableState {
    pub(crate) const fn metadata(&self) -> &TableMetadata {
        &self.table.metadata
    }

    pub(crate) fn metadata_uri(&self) -> &str {
        &self.table.metadata_uri
    }

    /// Returns the last run that the current snapshot has. After a rollback, that is not the position's.
    pub(super) fn run_of_snapshot(&self) -> Option<RunNumber> {
        self.own_ancestors().next().map(|(run, _)| run)
    }

    /// Returns a sequence number up to which files have no rows of the runs after `run`.
    pub(super) fn sequence_number_through(&self, run: RunNumber) -> i64 {
        let found = self.own_ancestors().find(|(last, _)| *last <= run);
        found.map_or(0, |(_, sequence_number)| sequence_number)
    }

    /// Returns the last run and the sequence number of each ancestor that names its run, newest first.
    fn own_ancestors(&self) -> impl Iterator<Item = (RunNumber, i64)> {
        let table = self.metadata();
        (table.ancestors(table.main_id()))
            .chain(&self.expired)
            .filter_map(|snapshot| Some((last_run_of(snapshot)?, snapshot.sequence_number)))
    }

    /// Begins a commit that fits only on this state.
    pub(crate) fn commit(&self) -> Commit {
        Commit::on(self.metadata(), now_ms())
    }
}

/// A change that can tell from a table whether it has happened.
pub(crate) trait TableChange: Send {
    /// Returns the next commit, or `None` if the table needs none.
    fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> impl Future<Output = Result<Option<Commit>, Error>> + Send;
}

impl TableFollower {
    pub(crate) fn name(&self) -> String {
        self.entry.name()
    }

    /// Begins a staging area, which keeps the sweep away from the files that are written under its uuid.
    pub(crate) async fn begin_staging(&self) -> Result<Staging, Error> {
        Ok(Staging::without_plan(&self.place, self.engine.lease_timeout.as_duration()).await?)
    }

    /// Returns true for a current-state table.
    pub(crate) fn is_current(&self) -> bool {
        self.home == self.place.layout.current()
    }

    /// The directory below which rewritten files lie, and the files of runs that write in place.
    pub(crate) fn data_directory(&self, state: &TableState) -> String {
        state
            .metadata()
            .uri(&format!("data/{OWN_PREFIX}{}", self.dataset))
    }

    /// Returns the run that has written a file of the table.
    pub(crate) fn run_of(&self, uri: &str) -> Option<RunNumber> {
        let path = path_of(uri);
        let inner = match path.split_once(&format!("/data/{OWN_PREFIX}{}/", self.dataset)) {
            Some((_, inner)) => inner,
            None => path
                .strip_prefix(self.place.layout.root().as_str())?
                .strip_prefix('/')?,
        };
        RunNumber::from_directory(inner.split('/').next()?)
    }

    pub(crate) async fn list(&self, state: &TableState) -> Result<LiveFiles, Error> {
        Ok(self.lister.list(state.metadata()).await?)
    }

    /// Returns true if the dataset has this run.
    pub(super) async fn has_run(&self, run: RunNumber) -> Result<bool, Error> {
        Ok(has_run(&self.place, self.packing, run).await?)
    }

    /// Reads the manifest of a run, unless the run is lost.
    pub(super) async fn read_run_if_any(&self, run: RunNumber) -> Result<Option<Manifest>, Error> {
        Ok(match self.has_run(run).await? {
            true => Some(read_manifest(&self.place, run).await?),
            false => None,
        })
    }

    /// Reads and checks the table.
    pub(crate) async fn open(&self) -> Result<TableState, Error> {
        self.open_if_any()
            .await?
            .ok_or_else(|| self.missing_table("does not exist"))
    }

    /// Reads and lists the table, and does so again if its snapshot expires meanwhile.
    pub(crate) async fn open_listed(&self) -> Result<(TableState, LiveFiles), Error> {
        let mut attempts = 1..MAX_CONFLICTS;
        loop {
            let state = self.open().await?;
            match self.list(&state).await {
                Err(_) if attempts.next().is_some() && self.is_outdated(&state).await => {}
                listed => return Ok((state, listed?)),
            }
        }
    }

    /// Returns true if the table no longer has all of these files.
    pub(crate) async fn has_dropped(&self, files: &[Arc<LiveFile>]) -> bool {
        let listed = self.open_listed().await;
        listed.is_ok_and(|(_, live)| files.iter().any(|file| !live.data.contains_key(&file.uri)))
    }

    pub(crate) async fn open_if_any(&self) -> Result<Option<TableState>, Error> {
        let last_commit = match &self.pinned {
            Some(pin) => Some(LastCommit::read(&self.place, pin).await?),
            None => None,
        };
        let Some(table) = self.entry.load().await? else {
            return Ok(None);
        };
        let metadata = &table.metadata;
        let (mut position, mut has_position) = self.position_in(metadata)?;
        self.refuse_copy(metadata, &position, last_commit.as_ref())
            .await?;
        if let Some(last) = &last_commit {
            self.refuse_outdated_entry(metadata, &position, last)?;
        }
        if let Some(current) = &mut position.current {
            if !metadata.follows_only_by(position.snapshot_id, &["replace"]) {
                current.demand_rebuild();
            }
            return Ok(Some(TableState {
                table,
                position,
                has_position,
                expired: Vec::new(),
                descent: Descent::Proven,
                last_commit,
            }));
        }
        // The walk needs a snapshot that names its last run, because that shows the table's runs after a rollback.
        let ends_walk = |snapshot: &Snapshot| {
            position.snapshot_id.is_none()
                || (snapshot.sequence_number <= position.sequence_number
                    && last_run_of(snapshot).is_some())
        };
        let expired = expired_ancestors(&self.io, metadata, ends_walk).await?;
        let descent = position.follow_ancestry(metadata, &expired);
        if descent == Descent::Broken {
            if self.access != Access::Accept {
                return Err(self.rolled_back(metadata, &position));
            }
            (position.has_foreign_deletes, has_position) = (true, false);
            let mut ancestors = metadata.ancestors(metadata.main_id()).chain(&expired);
            (position.erasures).note_rollback(ancestors.find_map(SnapshotErasures::of));
        }
        if descent == Descent::Unknown {
            position.erasures.note_possible_rollback();
        }
        Ok(Some(TableState {
            table,
            position,
            has_position,
            expired,
            descent,
            last_commit,
        }))
    }

    /// Returns true if the table has changed since `state` was read, which explains a missing file.
    pub(crate) async fn is_outdated(&self, state: &TableState) -> bool {
        matches!(self.entry.load().await, Ok(Some(now)) if now.metadata_uri != state.table.metadata_uri)
    }

    fn missing_table(&self, problem: &str) -> Error {
        refused(
            format!(
                "the table {}, to which this dataset's files belong, {problem}",
                self.name()
            ),
            "check `iceberg.catalog` and `iceberg.table`; if it was dropped, register its last metadata file again, or load into a new dataset",
        )
    }

    fn rolled_back(&self, table: &TableMetadata, position: &Position) -> Error {
        let snapshot = position.snapshot_id.unwrap_or_default();
        let undo = match table.snapshot(snapshot) {
            Some(_) => format!("make snapshot {snapshot} current again; or,"),
            None => "that snapshot has expired;".to_owned(),
        };
        refused(
            format!(
                "the table {} was rolled back or replaced: it no longer descends from snapshot {snapshot}, which has {}",
                self.name(),
                position.run.directory()
            ),
            format!("{undo} {ACCEPT_ROLLBACK}"),
        )
    }

    /// Checks that the table is this dataset's. Returns its position, and true if it has stored that.
    fn position_in(&self, metadata: &TableMetadata) -> Result<(Position, bool), Error> {
        let (name, root) = (self.name(), self.place.layout.root().as_str());
        if (self.pinned.as_ref()).is_some_and(|pin| pin.uuid != metadata.table_uuid) {
            return Err(self.missing_table("was replaced by another of that name"));
        }
        if format!("{root}/").starts_with(&format!("{}/", path_of(&metadata.location))) {
            let problem = format!(
                "the dataset lies inside the location of the table {name}, where other tools delete unknown files"
            );
            return Err(refused(
                problem,
                "choose another `output.dataset` or `iceberg.location`",
            ));
        }
        let unreadable = |key| {
            refused(
                format!("this build cannot read the property `{key}` of the table {name}"),
                "upgrade logferry on this machine, or restore the property",
            )
        };
        let mut positions = Position::all_of(metadata).map_err(unreadable)?;
        if self.is_current()
            && !positions
                .iter()
                .any(|(dataset, position)| *dataset == self.dataset && position.current.is_some())
        {
            return Err(refused(
                format!("the table {name} exists, and is not this dataset's current-state table"),
                "choose another `current.table`; in a job with many topics, set it in `[overrides.\"TOPIC\".current]`",
            ));
        }
        if let Some((_, other)) = positions
            .iter()
            .find(|(dataset, _)| *dataset != self.dataset)
        {
            let problem = format!(
                "the table {name} belongs to another dataset, which was created at {}",
                other.dataset
            );
            return Err(refused(
                problem,
                "choose another `iceberg.table`; if this is that dataset, restore its .logferry/dataset.json",
            ));
        }
        match positions.pop() {
            Some((_, position)) => Ok((position, true)),
            None if self.pinned.is_some() => Err(self.missing_table(&format!(
                "has lost its property `logferry.{}`",
                self.dataset
            ))),
            None => Ok((Position::before_first_run(root.to_owned()), false)),
        }
    }

    /// Commits until the change needs no more, and returns the table as it then was. A failed commit is never sent again:
    /// the change builds a new commit.
    pub(crate) async fn apply(&self, change: &mut impl TableChange) -> Result<TableState, Error> {
        let schedule = ExponentialBuilder::default()
            .with_min_delay(Duration::from_millis(20))
            .with_max_delay(Duration::from_secs(1))
            .with_jitter()
            .with_max_times(MAX_CONFLICTS);
        let (mut pauses, mut unknown) = (schedule.build(), 0);
        loop {
            let state = self.open().await?;
            let outcome = match change.decide(self, &state).await {
                Ok(None) => {
                    self.record_commit(&state).await?;
                    return Ok(state);
                }
                Ok(Some(commit)) => {
                    failpoint!("table.before_commit");
                    self.entry.commit(&state.table, &commit).await?
                }
                Err(error) if error.exit() == Exit::Failed && self.is_outdated(&state).await => {
                    CommitOutcome::Conflict
                }
                Err(error) => return Err(error),
            };
            match outcome {
                CommitOutcome::Committed => {
                    failpoint!("table.committed");
                    (pauses, unknown) = (schedule.build(), 0);
                    continue;
                }
                CommitOutcome::Conflict => {}
                CommitOutcome::Unknown(error) if unknown + 1 == MAX_UNKNOWN => {
                    return Err(error.into());
                }
                CommitOutcome::Unknown(error) => {
                    tracing::warn!(%error, "the outcome of a commit is unknown; reading the table again");
                    unknown += 1;
                }
            }
            let pause = pauses.next().ok_or_else(|| Error::Table {
                exit: Exit::Unavailable,
                problem: format!(
                    "{MAX_CONFLICTS} commits to the table {} were refused as conflicts",
                    self.name()
                ),
                remedy: "run the command again when fewer writers are busy with the table"
                    .to_owned(),
            })?;
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the commit of a snapshot together with the position that follows it.
    pub(crate) async fn snapshot(
        &self,
        state: &TableState,
        change: SnapshotChange,
        position: Position,
    ) -> Result<Commit, Error> {
        self.add_snapshot(state, state.commit(), change, position)
            .await
    }

    /// Like [`Self::snapshot`] in a commit that may have changed the schema.
    pub(super) async fn add_snapshot(
        &self,
        state: &TableState,
        mut commit: Commit,
        mut change: SnapshotChange,
        mut position: Position,
    ) -> Result<Commit, Error> {
        commit.mend_layout(state.metadata());
        let changed = (!commit.is_empty()).then(|| commit.preview(state.metadata()));
        let base = changed.as_ref().unwrap_or_else(|| state.metadata());
        state.warn_of_rollback();
        position.erasures.advance(base);
        (change.summary).extend(position.erasures.current.summary_entry());
        // While rewound rows may be present, the run is omitted, or a rollback to this snapshot would skip their search.
        if !position.may_have_rewound_rows() {
            let run = position.run.0.to_string();
            change.summary.insert(RUN_KEY.to_owned(), run);
        }
        let snapshot = change.write(&self.io, base, &commit).await?;
        (position.snapshot_id, position.sequence_number) =
            (Some(snapshot.snapshot_id), snapshot.sequence_number);
        commit.add_snapshot(base, snapshot);
        let uri = (URI_KEY.to_owned(), self.place.uri());
        commit.set_properties(base, BTreeMap::from([position.property(self.dataset), uri]));
        Ok(commit)
    }

    /// Returns the commit of a snapshot that changes no file. It stores the position, and makes older commits fail.
    pub(crate) async fn empty_snapshot(&self, state: &TableState) -> Result<Commit, Error> {
        self.snapshot(state, SnapshotChange::default(), state.position.clone())
            .await
    }
}
