//! `logferry maintain`: keeps a dataset's table small and quick to read.
//!
//! ```text
//! catch up ─► expire rows ─► merge files ─► merge manifests ─► expire snapshots ─► sweep ─► sum up and pack the runs
//! ```
//! Each step is one or more commits that stand by themselves, so it can be killed, repeated and run twice at once.

mod current;
mod expiry;
mod merge;
mod selection;
mod sort;
mod sweep;

use futures::future::BoxFuture;
use loader_dataset::commit::admission::require_usable;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_manifest;
use loader_dataset::commit::markers::{read_number, write_number};
use loader_dataset::commit::packer::write_packs;
use loader_dataset::commit::run_log::require_exclusion;
use loader_dataset::history::summary::SummaryUpdate;
use loader_dataset::manifest::{FileKind, Manifest};
use serde::Serialize;

use crate::dataset::OpenDataset;
use crate::error::{Error, Exit, refused};
use crate::followers::Access;
use crate::followers::iceberg::file_layout::SetSortOrder;
use crate::followers::iceberg::follower::TableFollower;
use crate::now_ms;
use crate::quantity::Period;
use crate::run::job_checks::missing_layout_columns;
use crate::run::step_failure::{Step, StepFailure};

/// The maintenance of a job's tables.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Maintenance {
    /// Report, and change nothing.
    pub dry_run: bool,
    /// Overrides the age at which the table's snapshots expire.
    pub snapshot_age: Option<Period>,
    /// Overrides `iceberg.min_age`.
    pub min_age: Option<Period>,
    /// Also rewrites the files that lack the table's sort order or a bloom filter, and those of version 0.8.0 that some
    /// readers refuse.
    pub upgrades_files: bool,
    /// Computes the current-state table again from its change log.
    pub rebuilds_current: bool,
    /// Removes the rows of that table that the database's newest snapshot lacks.
    pub drops_stale_rows: bool,
    /// Accepts that table with its present findings.
    pub accepts_current: bool,
    pub(super) extent: Extent,
    /// Leaves the manifests of failed commits, because only a listing of a name for each commit finds them.
    pub(super) keeps_stray_manifests: bool,
}

/// The steps of a maintenance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Extent {
    #[default]
    Full,
    /// The steps that keep frequent loads cheap. It expires no rows, and leaves the large files of a current-state table.
    Light,
    /// Only the merge of a current-state table's small files.
    SmallCurrentFiles,
}

/// The effect of a maintenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct MaintenanceReport {
    /// The table; `None` before the dataset's first run.
    pub table: Option<String>,
    /// The rows that were older than `iceberg.keep`.
    pub expired_rows: u64,
    /// The reason for which `iceberg.keep` was not applied to a backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unexpired_because: Option<String>,
    /// The small files that were merged.
    pub merged_files: usize,
    /// The files that they became.
    pub written_files: usize,
    /// The other files that were rewritten for [`Maintenance::upgrades_files`].
    pub upgraded_files: usize,
    /// The files that were left alone because their runs are younger than `iceberg.min_age`.
    pub young_files: usize,
    /// The manifests that were merged.
    pub merged_manifests: usize,
    /// The snapshots that expired.
    pub expired_snapshots: usize,
    /// The files that were deleted because no snapshot has them. A dry run does not count them.
    pub deleted_files: usize,
    /// The runs whose manifests were packed. A dry run does not count them.
    pub packed_runs: u64,
    /// The rows that were removed for [`Maintenance::drops_stale_rows`].
    pub stale_rows: u64,
    /// The same for the current-state table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<Box<Self>>,
}

impl Maintenance {
    /// Returns the maintenance that the job asks of a load, which may have `published` a run.
    #[doc(hidden)]
    pub async fn due(
        OpenDataset { session, place, .. }: &OpenDataset,
        published: Option<u64>,
    ) -> Option<Self> {
        let config = session.job().table()?;
        if let Some(every) = config.maintain_every {
            let last_ms = read_number(place, &place.layout.maintained()).await;
            if last_ms
                .is_none_or(|last_ms| now_ms().abs_diff(last_ms) >= every.as_ms().unsigned_abs())
            {
                return Some(Self {
                    keeps_stray_manifests: config.catalog.is_none()
                        && config.maintain_runs.is_some(),
                    ..Self::default()
                });
            }
        }
        let newest = published?;
        let max_runs = config.maintain_runs?;
        let last = read_number(place, &place.layout.maintained_run())
            .await
            .unwrap_or(0);
        let extent = match newest.abs_diff(last.unsigned_abs()) >= max_runs.into() {
            true => Extent::Light,
            false => session
                .job()
                .current
                .as_ref()
                .map(|_| Extent::SmallCurrentFiles)?,
        };
        Some(Self {
            extent,
            ..Self::default()
        })
    }

    /// Returns true if it only merges the small files of a current-state table.
    #[doc(hidden)]
    #[must_use]
    pub fn is_small_merge(self) -> bool {
        self.extent == Extent::SmallCurrentFiles
    }

    /// Maintains the table of one dataset.
    #[doc(hidden)]
    pub fn run(self, dataset: &OpenDataset) -> BoxFuture<'_, Result<MaintenanceReport, Error>> {
        Box::pin(async move {
            let report = Box::pin(self.steps(dataset)).await;
            if !self.dry_run && dataset.session.job().table().is_some() {
                self.note_outcome(dataset, report.as_ref().err()).await;
            }
            report
        })
    }

    /// Keeps a failure for `status`, until a maintenance that covers the same steps succeeds.
    async fn note_outcome(self, dataset: &OpenDataset, error: Option<&Error>) {
        let place = &dataset.place;
        let step = match self.is_small_merge() {
            true => Step::SmallMerge,
            false => Step::Maintenance,
        };
        match error {
            // The user reads the answer to a decision, and no schedule repeats it.
            Some(_) if self.decides_on_current() => {}
            Some(error) => StepFailure::record_error(place, step, error).await,
            None => {
                StepFailure::clear(place, step).await;
                if step == Step::Maintenance && dataset.session.job().current.is_some() {
                    StepFailure::clear(place, Step::SmallMerge).await;
                }
            }
        }
    }

    const fn decides_on_current(self) -> bool {
        self.rebuilds_current || self.drops_stale_rows || self.accepts_current
    }

    async fn steps(self, dataset: &OpenDataset) -> Result<MaintenanceReport, Error> {
        let (place, started_ms) = (&dataset.place, now_ms());
        Dataset::require(place).await?;
        let Some(newest) = &latest_manifest(place).await? else {
            return Ok(MaintenanceReport::default());
        };
        let access = Access::Write.or_if(self.dry_run, Access::Read);
        let Some(follower) = &dataset.table(newest, access).await? else {
            return Err(refused(
                format!(
                    "{} is a plain dataset, whose files cannot be merged while others read them",
                    place.uri()
                ),
                "`logferry convert` copies it into a table; `logferry prune --before DATE` deletes its old days",
            ));
        };
        let mut report = MaintenanceReport {
            table: Some(follower.name()),
            ..MaintenanceReport::default()
        };
        if self.is_small_merge() {
            report.current = Box::pin(self.maintain_current(dataset, follower)).await?;
            return Ok(report);
        }
        if !self.dry_run {
            require_exclusion(place).await?;
            require_usable(place).await?;
            follower.catch_up().await?;
        }
        let mut rows = expiry::ExpireRows::new(follower, newest, self);
        if rows.before_ms.is_some() {
            report.unexpired_because = dataset.reason_to_keep_all().await?;
            rows.before_ms
                .take_if(|_| report.unexpired_because.is_some());
        }
        follower.apply(&mut rows).await?;
        report.expired_rows = rows.expired;
        let progress = &*dataset.progress;
        let reorder = wanted_order(dataset, newest);
        let merging = merge::merge_files(
            follower,
            self,
            reorder,
            rows.before_ms,
            progress,
            &mut report,
        );
        let merged = match Box::pin(merging).await {
            Err(error) if error.exit() != Exit::Data => return Err(error),
            // A damaged file fails the command only after the other steps.
            merged => merged,
        };
        let mut manifests = merge::MergeManifests::new(self.dry_run);
        follower.apply(&mut manifests).await?;
        report.merged_manifests = manifests.merged;
        // That table must pass the snapshots of its log before they expire.
        let current = Box::pin(self.maintain_current(dataset, follower)).await;
        let mut snapshots = expiry::ExpireSnapshots::new(self);
        follower.apply(&mut snapshots).await?;
        report.expired_snapshots = snapshots.expired;
        if !self.dry_run {
            let summary = SummaryUpdate::read(place).await;
            report.deleted_files = Box::pin(sweep::sweep(follower, self, rows.before_ms)).await?;
            match summary {
                Ok(Some(summary)) => summary.store(place).await?,
                Ok(None) => {}
                Err(error) => tracing::warn!(
                    error = crate::error::chain(&error),
                    "cannot sum up the runs for queries; `logferry verify` checks them"
                ),
            }
            if let Some(packing) = newest.packing {
                report.packed_runs = Box::pin(write_packs(place, packing, newest.number)).await?;
            }
            self.record(follower, newest, started_ms).await;
        }
        report.current = current?;
        merged.map(|()| report)
    }

    /// Writes the notes from which [`Self::due`] counts.
    async fn record(self, follower: &TableFollower, newest: &Manifest, started_ms: i64) {
        let place = &follower.place;
        if self.extent == Extent::Full {
            write_number(place, &place.layout.maintained(), started_ms).await;
        }
        if follower.config.maintain_runs.is_some() {
            write_number(
                place,
                &place.layout.maintained_run(),
                newest.number.0.cast_signed(),
            )
            .await;
        }
    }

    async fn maintain_current(
        self,
        dataset: &OpenDataset,
        log: &TableFollower,
    ) -> Result<Option<Box<MaintenanceReport>>, Error> {
        let needs_table = self.decides_on_current();
        match dataset.session.iceberg().current(log)? {
            Some(table) => Ok(Some(Box::new(current::maintain(&table, self).await?))),
            None if needs_table && dataset.session.job().current.is_none() => Err(refused(
                "the job has no `[current]`",
                "leave out --rebuild-current, --drop-stale-rows and --accept-current",
            )),
            None => Ok(None),
        }
    }
}

/// Returns the change to the job's sort order, and warns of the columns that the job names and its newest run lacks.
fn wanted_order(dataset: &OpenDataset, newest: &Manifest) -> SetSortOrder {
    if newest.pins() {
        for problem in missing_layout_columns(dataset.session.job(), &newest.schema) {
            tracing::warn!("{problem}");
        }
    }
    SetSortOrder(newest.file_schema(FileKind::Data))
}
