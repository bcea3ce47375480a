//! The state of a dataset's files, or of its table.

use std::fmt;

use futures::future::BoxFuture;
use loader_dataset::commit::latest::{RunListing, latest_number, read_manifest};
use loader_dataset::commit::markers::read_followed;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_iceberg::listing::manifests;
use loader_iceberg::snapshot::MANIFEST_FILES;
use serde::Serialize;

use crate::dataset::{OpenDataset, Snapshot};
use crate::error::{Error, Exit};
use crate::followers::iceberg::follower::TableFollower;
use crate::quantity::Period;

/// From this many files on, listing and opening them takes a query seconds.
const MANY_FILES: u64 = 5_000;
const SMALL_BYTES: u64 = 16 << 20;
/// A dataset with fewer runs is not sampled.
const MANY_RUNS: usize = 100;
const SAMPLES: usize = 16;
/// About the number of loads after which a table needs maintenance.
const MANY_MANIFESTS: usize = 200;

/// An estimate of a plain dataset's files, from a few of its runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct SmallFiles {
    /// Their number.
    pub files: u64,
    /// Their average size.
    pub average_bytes: u64,
}

/// A dataset's runs, and the number at which HDFS refuses the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RunLimit {
    /// The runs that take a name, including pruned ones.
    pub runs: u64,
    /// The most names in a directory.
    pub limit: u64,
}

impl RunLimit {
    /// The advice for a dataset that nears the limit.
    #[doc(hidden)]
    pub const REMEDY: &str = "load less often, or raise dfs.namenode.fs-limits.max-directory-items in the hdfs-site.xml of the \
                              NameNodes and of this machine";

    /// Describes the condition without its remedy.
    #[doc(hidden)]
    #[must_use]
    pub fn summary(&self) -> String {
        format!(
            "the dataset has {} runs, and loads will fail at HDFS's limit of {} names in a directory",
            self.runs, self.limit
        )
    }

    /// Returns it from half of the limit on.
    #[doc(hidden)]
    pub fn if_near<'a>(
        dataset: &'a OpenDataset,
        newest: Option<&'a Manifest>,
    ) -> BoxFuture<'a, Option<Self>> {
        Box::pin(async move {
            let newest = newest?;
            let limit = directory_limit(dataset).await?;
            let mut runs = newest.number.0;
            if newest.packing.is_some() && !keeps_metadata_names(dataset) && runs >= limit / 2 {
                runs = RunListing::of_names(&dataset.place)
                    .await
                    .ok()?
                    .numbers
                    .len() as u64;
            }
            (runs >= limit / 2).then_some(Self { runs, limit })
        })
    }

    /// Returns a warning if loads at this interval fill the metadata directory of a table within five years.
    #[doc(hidden)]
    pub async fn forecast(dataset: &OpenDataset, every: Period) -> Option<String> {
        let limit = directory_limit(dataset)
            .await
            .filter(|_| keeps_metadata_names(dataset))?;
        let newest = latest_number(&dataset.place)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        let days = limit
            .saturating_sub(newest.0)
            .saturating_mul(every.as_ms().unsigned_abs())
            / Period::days(1).as_ms().unsigned_abs();
        (days < 5 * 365).then(|| format!("a table without a catalog keeps a name for each commit, so loads every {every} reach HDFS's limit of {limit} names in a directory within {days} days; set `iceberg.catalog`"))
    }
}

fn keeps_metadata_names(dataset: &OpenDataset) -> bool {
    dataset
        .session
        .job()
        .table()
        .is_some_and(|table| table.catalog.is_none())
}

async fn directory_limit(dataset: &OpenDataset) -> Option<u64> {
    let hdfs = dataset
        .session
        .stores()
        .hdfs(&dataset.place.uri())
        .await
        .ok()??;
    Some(hdfs.max_directory_items())
}

impl fmt::Display for RunLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.summary(), Self::REMEDY)
    }
}

/// The state of a dataset's table.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct TableStatus {
    /// Its name.
    pub name: String,
    /// The published runs that it does not have yet.
    pub pending_runs: u64,
    /// Their offsets.
    pub pending_offsets: u64,
    /// The plan time of the oldest of them, in milliseconds since the epoch.
    pub pending_since_ms: Option<i64>,
    /// Its data files.
    pub files: u64,
    /// Their rows, including those that delete files hide.
    pub rows: u64,
    /// Its snapshots.
    pub snapshots: usize,
    /// The time of the oldest snapshot from which an incremental reader can continue, in milliseconds since the epoch.
    pub oldest_snapshot_ms: Option<i64>,
    /// The start of its last maintenance, in milliseconds since the epoch.
    pub maintained_ms: Option<i64>,
    /// True if the files of hundreds of loads are not merged.
    pub needs_maintenance: bool,
    /// The error from reading it. If set, the counts are unknown.
    pub error: Option<String>,
    /// True if that error is an outage. [`Self::pending_since_ms`] then comes from the dataset's own note.
    #[serde(skip)]
    pub is_unreachable: bool,
}

pub(super) async fn small_files(snapshot: &Snapshot<'_>) -> Option<SmallFiles> {
    let runs = snapshot.runs.unread().get(snapshot.runs.pruned()..)?;
    if runs.len() < MANY_RUNS || snapshot.is_table {
        return None;
    }
    let (mut sampled, mut files, mut bytes) = (0, 0, 0);
    // An odd step does not meet the same hour of each day.
    for number in runs.iter().step_by((runs.len() / SAMPLES) | 1) {
        // `verify` reports a damaged manifest.
        let Ok(run) = snapshot.run(*number, RunState::Published).await else {
            continue;
        };
        sampled += 1;
        for file in run.files.iter().filter(|file| file.kind == FileKind::Data) {
            (files, bytes) = (files + 1, bytes + file.bytes);
        }
    }
    let estimate = SmallFiles {
        files: files * runs.len() as u64 / sampled.max(1),
        average_bytes: bytes / files.max(1),
    };
    (estimate.files >= MANY_FILES && estimate.average_bytes < SMALL_BYTES).then_some(estimate)
}

impl TableStatus {
    /// Reads the dataset's table, if it has one. An unusable table is reported in its status.
    pub(super) async fn of(snapshot: &mut Snapshot<'_>) -> Result<Option<Self>, Error> {
        let Some(follower) = snapshot.table().await? else {
            return Ok(None);
        };
        let mut table = Self::default();
        let read = table.read(&follower, snapshot).await;
        if read
            .as_ref()
            .is_err_and(|error| error.exit() == Exit::Unavailable)
        {
            let first = read_followed(&follower.place).await.next();
            let pending = read_manifest(&follower.place, first).await.ok();
            table.pending_since_ms = pending.map(|run| run.planned_at_ms);
            table.is_unreachable = true;
        }
        table.error = read.err().map(|error| error.as_finding());
        (table.name, table.maintained_ms) = (follower.name(), snapshot.maintained_ms);
        Ok(Some(table))
    }

    async fn read(
        &mut self,
        follower: &TableFollower,
        snapshot: &mut Snapshot<'_>,
    ) -> Result<(), Error> {
        let state = snapshot.open_table(follower).await?;
        let newest = snapshot.runs.unread().last().map_or(0, |run| run.0);
        for number in (state.position.run.0 + 1..=newest).map(RunNumber) {
            let run = read_manifest(&follower.place, number).await?;
            self.pending_runs += 1;
            self.pending_offsets += run.counts().total();
            self.pending_since_ms.get_or_insert(run.planned_at_ms);
        }
        let mut listed = manifests(&follower.io, state.metadata().main()).await?;
        listed.retain(|manifest| !manifest.has_deletes);
        self.files = listed.iter().map(|manifest| manifest.live_files()).sum();
        self.rows = listed.iter().map(|manifest| manifest.live_rows()).sum();
        let table = state.metadata();
        self.snapshots = table.snapshots.len();
        self.oldest_snapshot_ms = table
            .ancestors(table.main_id())
            .last()
            .map(|oldest| oldest.timestamp_ms);
        self.needs_maintenance = listed
            .iter()
            .filter(|manifest| manifest.live_files() < MANIFEST_FILES as u64 / 2)
            .count()
            >= MANY_MANIFESTS;
        Ok(())
    }
}
