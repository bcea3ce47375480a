//! The current contents of a dataset: its runs, without the data that was rewound, pruned, expired or erased.
//!
//! Every reader but `verify` asks this module, so they agree. It reads older manifests and the catalog only on demand.

use std::collections::{BTreeMap, HashSet};

use futures::future::BoxFuture;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::markers::{read_followed, read_number};
use loader_dataset::commit::run_removal;
use loader_dataset::history::summary::RunSummary;
use loader_dataset::history::{RunContents, RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{ColumnRewrite, FileKind, Manifest, PublishedFile, rows_in};
use loader_dataset::removals::{ErasedRows, Removals, is_before};

use super::{OpenDataset, TableContents};
use crate::error::Error;
use crate::followers::iceberg::CurrentStatus;
use crate::followers::iceberg::follower::{TableFollower, TableState};
use crate::followers::iceberg::position::Position;
use crate::followers::{Access, DatasetHead};

/// A dataset as one command sees it.
#[derive(Debug)]
pub struct Snapshot<'a> {
    dataset: &'a OpenDataset,
    pub runs: Runs<'a>,
    /// The newest run, which has the positions and the columns.
    pub newest: Option<Manifest>,
    pub removals: Removals,
    /// True if an Iceberg table owns the data files.
    pub is_table: bool,
    /// The table's position, once it has been read.
    position: Option<Position>,
    /// The start of the table's last maintenance, which has seen the runs until then.
    pub(crate) maintained_ms: Option<i64>,
    /// The rows that were erased from the table, by their run if that is known.
    erased: BTreeMap<Option<RunNumber>, Vec<ErasedCount>>,
}

#[derive(Debug)]
struct ErasedCount {
    record: u64,
    hour_ms: Option<i64>,
    rows: u64,
}

/// A run, and what is left of it. Its files are described as they were published.
#[derive(Debug)]
pub struct LiveRun {
    pub manifest: Manifest,
    pub state: RunState,
    /// The files whose rows readers see. A table may have merged them since.
    pub files: Vec<PublishedFile>,
    /// The files that a prune by date or a table's expiry has taken.
    pub pruned: Vec<PublishedFile>,
    /// The files of rejected records that still exist, but that a retry has superseded.
    pub superseded: Vec<PublishedFile>,
}

impl OpenDataset {
    /// Lists the runs, and reads the newest manifest and the records of removals.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot<'_>, Error>> {
        self.snapshot_since(i64::MIN)
    }

    /// Takes a snapshot that is right only for the runs since a time, which saves reading older removals.
    pub fn snapshot_since(&self, since_ms: i64) -> BoxFuture<'_, Result<Snapshot<'_>, Error>> {
        Box::pin(async move {
            let mut runs = Runs::of(&self.place).await?;
            let (newest, mut erased) = (runs.peek().await?, BTreeMap::<_, Vec<_>>::new());
            let mut count = |record, ErasedRows { in_table, rows, .. }| {
                let Some(scope) = in_table else { return };
                let (hour_ms, counts) = (scope.hour_ms, erased.entry(scope.run).or_default());
                counts.push(ErasedCount {
                    record,
                    hour_ms,
                    rows,
                });
            };
            Ok(Snapshot {
                dataset: self,
                runs,
                is_table: newest.as_ref().is_some_and(|run| run.table.is_some()),
                newest,
                removals: Removals::read_since(&self.place, since_ms, &mut count).await?,
                position: None,
                maintained_ms: None,
                erased,
            })
        })
    }
}

impl Snapshot<'_> {
    pub(crate) const fn place(&self) -> &loader_dataset::DatasetLocation {
        &self.dataset.place
    }

    pub(crate) async fn table(&self) -> Result<Option<TableFollower>, Error> {
        match &self.newest {
            Some(newest) => self.dataset.table(newest, Access::Read).await,
            None => Ok(None),
        }
    }

    /// Asks the dataset's table, if it has one, which rows it has expired and erased.
    pub fn read_table(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if let Some(follower) = self.table().await? {
                self.open_table(&follower).await?;
            }
            Ok(())
        })
    }

    pub(crate) async fn open_table(
        &mut self,
        follower: &TableFollower,
    ) -> Result<TableState, Error> {
        let place = &self.dataset.place;
        self.maintained_ms = read_number(place, &place.layout.maintained()).await;
        let state = follower.open().await?;
        self.position = Some(state.position.clone());
        let last = state.position.erasures.current.last;
        let in_effect = self.removals.erasures_in_effect(last);
        self.erased.retain(|_, counts| {
            counts.retain(|count| in_effect.contains(&count.record));
            !counts.is_empty()
        });
        Ok(state)
    }

    /// Lists the files of the dataset's table, with their deletes and the bounds of the `filtered` columns; `None`
    /// for a plain dataset.
    pub fn table_contents<'a>(
        &'a self,
        filtered: &'a HashSet<String>,
    ) -> BoxFuture<'a, Result<Option<TableContents>, Error>> {
        Box::pin(async move {
            match self.table().await?.zip(self.newest.as_ref()) {
                Some((mut follower, newest)) => {
                    follower.keep_bounds(newest, filtered);
                    follower.contents(newest).await.map(Some)
                }
                None => Ok(None),
            }
        })
    }

    /// Reads the state of the job's current-state table, if it has one.
    pub fn current_status(&self) -> BoxFuture<'_, Result<Option<CurrentStatus>, Error>> {
        Box::pin(self.dataset.session.iceberg().current_status(
            DatasetHead::new(&self.dataset.place, self.newest.as_ref(), Access::Read),
            false,
        ))
    }

    /// Like [`Self::table_contents`] for that table.
    pub fn current_contents<'a>(
        &'a self,
        filtered: &'a HashSet<String>,
    ) -> BoxFuture<'a, Result<Option<TableContents>, Error>> {
        Box::pin(async move {
            let Some((log, newest)) = self.table().await?.zip(self.newest.as_ref()) else {
                return Ok(None);
            };
            match self.dataset.session.iceberg().current(&log)? {
                Some(mut current) => current.contents(newest, filtered).await.map(Some),
                None => Ok(None),
            }
        })
    }

    /// Returns true for a run that readers may not see yet, because the table is not known to have it.
    pub async fn is_pending(&self, run: RunNumber) -> bool {
        match &self.position {
            Some(position) => run > position.run,
            None => self.is_table && run > read_followed(&self.dataset.place).await,
        }
    }

    /// Returns the event time before which a run has lost its data files.
    pub fn pruned_before_ms(&self, run: RunNumber, planned_at_ms: i64) -> Option<i64> {
        match self.is_table {
            false => self.removals.pruned_before_ms(run),
            true if self.maintained_ms.is_some_and(|ms| planned_at_ms > ms) => None,
            true => self.position.as_ref()?.expired_before_ms,
        }
    }

    /// Reads the next older run, if its number is above `limit`.
    pub async fn next_after(&mut self, limit: RunNumber) -> Result<Option<LiveRun>, Error> {
        let next = self.runs.next_after(limit).await?;
        Ok(next.map(|(manifest, state)| self.live(manifest, state)))
    }

    /// Reads a run whose state is known, because all newer runs were read.
    pub fn run(&self, number: RunNumber, state: RunState) -> BoxFuture<'_, Result<LiveRun, Error>> {
        Box::pin(
            async move { Ok(self.live(read_manifest(&self.dataset.place, number).await?, state)) },
        )
    }

    fn live(&self, manifest: Manifest, state: RunState) -> LiveRun {
        let before_ms = self.pruned_before_ms(manifest.number, manifest.planned_at_ms);
        let all = manifest
            .files
            .iter()
            .filter(|_| state == RunState::Published);
        let (pruned, files): (_, Vec<_>) = all.cloned().partition(|file| match file.kind {
            FileKind::Data => is_before(file.max_event_time_ms, before_ms),
            FileKind::Rejected => self.removals.is_file_pruned(&manifest, file),
        });
        let (superseded, files) = files
            .into_iter()
            .partition(|file| self.runs.is_superseded(manifest.uuid, &file.path));
        LiveRun {
            manifest,
            state,
            files,
            pruned,
            superseded,
        }
    }

    /// Deletes what a killed prune or rewind has left of a run's data.
    pub(crate) async fn finish_removal(&self, run: &LiveRun) -> Result<(), Error> {
        let number = run.manifest.number;
        if !run.pruned.is_empty() {
            self.removals.delete_pruned(self.place(), number).await?;
        }
        if run.state != RunState::Published {
            run_removal::finish(self.place(), number).await?;
        }
        Ok(())
    }

    /// The rewrites that the dataset has had.
    pub(crate) fn rewrites(&self) -> &[ColumnRewrite] {
        self.newest.as_ref().map_or(&[], |run| &run.rewrites)
    }

    /// Returns the files of a run as erasures have left them, judged by their lengths.
    pub async fn stored_files(&self, run: &LiveRun) -> Result<Vec<PublishedFile>, Error> {
        let (place, number, mut files) =
            (&self.dataset.place, run.manifest.number, run.files.clone());
        for file in &mut files {
            if let Some(version) = self.removals.replacement(place, number, &file.path).await? {
                file.clone_from(version);
            }
        }
        Ok(files)
    }

    /// Counts the rows of a run that readers see; `None` if its table was not read, or cannot tell.
    pub async fn live_rows(&self, run: &LiveRun) -> Result<Option<u64>, Error> {
        let has_expired = rows_in(&run.pruned, FileKind::Data) > 0;
        let (run, files) = (&run.manifest, self.stored_files(run).await?);
        let rows = rows_in(&files, FileKind::Data);
        let Some(position) = &self.position else {
            return Ok((!self.is_table).then_some(rows));
        };
        if run.number > position.run {
            return Ok(Some(0));
        }
        let before_ms = self.pruned_before_ms(run.number, run.planned_at_ms);
        let erased = self.erased.get(&Some(run.number)).into_iter().flatten();
        let erased = erased.filter(|count| !is_before(count.hour_ms, before_ms));
        // Once `keep` has been raised, later runs keep rows from before the last boundary.
        let keep = self.dataset.keep();
        let oldest_ms = self
            .maintained_ms
            .zip(keep)
            .map(|(ms, keep)| ms.saturating_sub(keep.as_ms()));
        let is_known = !((has_expired && oldest_ms < before_ms)
            || position.has_foreign_deletes
            || run.kind().is_lost()
            || self.erased.contains_key(&None));
        Ok(is_known.then(|| rows.saturating_sub(erased.map(|count| count.rows).sum())))
    }

    /// Sums up the runs that readers see. For a plain dataset, it also calls `visit` with each of them, newest first, and
    /// only with the data files that it still has. Also returns the number of files that were pruned by date.
    pub async fn summarize(
        self,
        mut visit: impl FnMut(RunContents<'_>) + Send,
    ) -> Result<(RunSummary, usize), Error> {
        if self.is_table {
            return Ok((RunSummary::of(self.runs).await?, 0));
        }
        let (mut summary, mut pruned) = (RunSummary::default(), 0);
        let each = |mut run: RunContents<'_>| {
            summary.add(&run);
            run.files.retain(|file| file.kind == FileKind::Data);
            let (all, before_ms) = (run.files.len(), self.removals.pruned_before_ms(run.number));
            run.files
                .retain(|file| !is_before(file.max_event_time_ms, before_ms));
            pruned += all - run.files.len();
            visit(run);
        };
        self.runs.visit_published(each).await?;
        Ok((summary, pruned))
    }
}
