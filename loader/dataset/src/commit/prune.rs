//! `logferry prune`: deletes the data of old runs and keeps their manifests, so that no number becomes free
//! and the chain of manifests stays whole.
//!
//! ```text
//! oldest run first:  _pruned.json (written, then renamed in) ─► each data directory to the trash, by one rename
//!                    only then the next run
//! ```
//! The run itself is never renamed away and put back without its data: its number would be free in between,
//! and a load paused before its rename could publish there. Instead the marker comes first. A run without it
//! has lost nothing to a prune, and a run with it must not be read. The next prune resumes an interrupted one.

use std::time::Duration;

use futures::future::BoxFuture;
use loader_store::Error::{NoSpace, Quota};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::admission::require_usable;
use super::dataset::{Dataset, make_directories};
use super::latest::{checked_run_numbers, exists, read_manifest};
use super::rewind_cleanup::is_rewound;
use super::run_log::trash::empty_trash;
use super::run_removal::RemovableRun;
use crate::DatasetLocation;
use crate::envelope::{self, Document};
use crate::error::Error;
use crate::exports::PruneGuard;
use crate::layout::{MANIFEST, PRUNED, REWOUND, RunNumber};
use crate::manifest::{BUILD, Manifest, RunRef};

/// `_pruned.json`: the run's data was deleted on purpose. The file is empty if there was no space for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrunedRun {
    /// The pruned run.
    pub run: RunRef,
    /// The number of files it had.
    pub files: usize,
    /// Their total size.
    pub bytes: u64,
    /// Build that pruned it.
    pub build: String,
}

impl Document for PrunedRun {
    const FORMAT: &'static str = "logferry-pruned";
    const VERSION: u32 = 1;
}

impl PrunedRun {
    fn of(manifest: &Manifest) -> Self {
        Self {
            run: manifest.run_ref(),
            files: manifest.files.len(),
            bytes: manifest.files.iter().map(|file| file.bytes).sum(),
            build: BUILD.to_owned(),
        }
    }

    /// Reads the marker of the run that `manifest` describes. Returns `None` if the run is not pruned.
    ///
    /// # Errors
    /// [`Error::Damaged`] if it is invalid, [`Error::Inconsistent`] if it belongs to another run.
    pub async fn read(
        location: &DatasetLocation,
        manifest: &Manifest,
    ) -> Result<Option<Self>, Error> {
        let path = location.layout.run(manifest.number).join(PRUNED);
        if location
            .store
            .stat(&path)
            .await?
            .is_some_and(|marker| marker.len == 0 && !marker.is_directory())
        {
            return Ok(Some(Self::of(manifest)));
        }
        let Some(marker) = envelope::read::<Self>(&*location.store, &path).await? else {
            return Ok(None);
        };
        if marker.run != manifest.run_ref() {
            let problem = format!(
                "marks {} ({}) as pruned, but is in another run",
                marker.run.number.directory(),
                marker.run.uuid
            );
            return Err(Error::Inconsistent { path, problem });
        }
        Ok(Some(marker))
    }
}

/// The runs that keep their data. The newest always does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The newest N runs.
    Runs(usize),
    /// The first run whose manifest is younger than this, and all later runs.
    Younger(Duration),
}

/// The options of a prune.
#[derive(Debug, Clone, Copy)]
pub struct PruneOptions {
    /// The runs to keep.
    pub keep: Keep,
    /// Report without deleting.
    pub dry_run: bool,
    /// The local time in milliseconds since the epoch. A dry run uses it, because reading the store's clock
    /// requires a write.
    pub now_ms: i64,
}

/// The result of a prune or of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PruneReport {
    /// The pruned runs, oldest first, including any that an earlier prune left unfinished.
    pub runs: Vec<RunNumber>,
    /// The number of files in these runs.
    pub files: usize,
    /// Their total size.
    pub bytes: u64,
    /// Runs that had been pruned before.
    pub pruned_before: usize,
    /// Runs that keep their data.
    pub kept: usize,
}

/// Deletes the data of old runs.
///
/// Safe to run concurrently with loads, other prunes and readers, and to repeat after an interruption. Cancel
/// safety: dropping the future is equivalent to a kill.
///
/// # Errors
/// [`Error::NoDataset`] or any store error. If the newest run is invalid, nothing is deleted. An invalid old
/// run stops the prune after the runs before it.
pub fn prune(
    location: &DatasetLocation,
    options: PruneOptions,
) -> BoxFuture<'_, Result<PruneReport, Error>> {
    prune_listed(location, options, None)
}

/// A catalog that lists runs for their readers.
pub trait Catalog: Send {
    /// The error of the catalog or of the dataset.
    type Error;

    /// Removes a run from the list.
    fn hide(&mut self, run: RunNumber) -> BoxFuture<'_, Result<(), Self::Error>>;
}

/// [`prune`], in which a run keeps its data until the catalog has hidden it.
pub fn prune_listed<'a, E: From<Error> + Send>(
    location: &'a DatasetLocation,
    options: PruneOptions,
    mut catalog: Option<&'a mut dyn Catalog<Error = E>>,
) -> BoxFuture<'a, Result<PruneReport, E>> {
    Box::pin(async move {
        Dataset::require(location).await?;
        let mut report = PruneReport::default();
        let numbers = checked_run_numbers(location).await?;
        let Some((newest, old)) = numbers.split_last() else {
            return Ok(report);
        };
        let newest = read_manifest(location, *newest).await?;
        refuse_table(location, &newest)?;
        let now_ms = if options.dry_run {
            options.now_ms
        } else {
            make_directories(location).await?;
            require_usable(location).await?;
            empty_trash(location).await;
            super::finish(location, &newest).await?;
            store_time_ms(location).await?
        };
        let kept_from = match options.keep {
            Keep::Runs(count) => oldest_kept(location, &numbers, &newest, count).await?,
            Keep::Younger(_) => oldest_kept(location, &numbers, &newest, 1).await?,
        };
        let mut guard = Box::pin(PruneGuard::of(location)).await?;
        for number in old {
            let run = RemovableRun::look(location, *number).await?;
            let is_marked = run.entry(PRUNED).is_some();
            if is_marked && !run.has_data() {
                report.pruned_before += 1;
                continue;
            }
            // A marked run is always finished, regardless of `keep`.
            if !is_marked && *number >= kept_from {
                break;
            }
            let manifest = read_manifest(location, *number).await?;
            if !is_marked && is_young(&run, &manifest, options.keep, now_ms) {
                break;
            }
            if !is_marked && guard.first_needed().is_some_and(|needed| *number >= needed) {
                guard.warn_of_kept();
                break;
            }

            let gone = PrunedRun::of(&manifest);
            report.runs.push(*number);
            newest.warn_of_deleting(&manifest);
            if run.entry(REWOUND).is_none() {
                report.files += gone.files;
                report.bytes += gone.bytes;
            }
            if !options.dry_run {
                // An existing marker must be valid and belong to this run.
                PrunedRun::read(location, &manifest).await?;
                if !is_marked {
                    Box::pin(guard.secure(*number)).await?;
                }
                if let Some(catalog) = &mut catalog {
                    catalog.hide(*number).await?;
                }
                mark_even_if_full(&run, &gone).await?;
                run.delete_data().await?;
                tracing::info!(%number, "pruned a run");
            }
        }
        report.kept = numbers.len() - report.runs.len() - report.pruned_before;
        Ok(report)
    })
}

async fn mark_even_if_full(run: &RemovableRun<'_>, marker: &PrunedRun) -> Result<(), Error> {
    match run.mark(PRUNED, envelope::encode(marker)?).await {
        // An empty file needs no block.
        Err(Error::Store(Quota { .. } | NoSpace { .. })) => run.mark(PRUNED, "".into()).await,
        marked => marked,
    }
}

/// Marks a run without data as pruned.
pub async fn mark_pruned(location: &DatasetLocation, run: &Manifest) -> Result<(), Error> {
    let marker = envelope::encode(&PrunedRun::of(run))?;
    RemovableRun::look(location, run.number)
        .await?
        .mark(PRUNED, marker)
        .await
}

/// Fails with [`Error::IsTable`] if the newest run belongs to a table.
pub fn refuse_table(location: &DatasetLocation, newest: &Manifest) -> Result<(), Error> {
    match newest.table {
        Some(_) => Err(Error::IsTable {
            location: location.uri(),
        }),
        None => Ok(()),
    }
}

/// Counts the pruned runs by binary search. This works because prunes start with the oldest run and finish
/// each run before they mark the next.
///
/// # Errors
/// Any store error.
pub async fn count_pruned(
    location: &DatasetLocation,
    numbers: &[RunNumber],
) -> Result<usize, Error> {
    let (mut low, mut high) = (0, numbers.len());
    while let Some(number) = numbers.get(low + (high - low) / 2).filter(|_| low < high) {
        let middle = low + (high - low) / 2;
        if exists(location, &location.layout.run(*number).join(PRUNED)).await? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// Reads the store's clock, for comparison with its modification times.
async fn store_time_ms(location: &DatasetLocation) -> Result<i64, Error> {
    let probe = location.layout.trash().join(&Uuid::new_v4().to_string());
    location.store.mkdir(&probe).await?;
    let made = location.store.stat(&probe).await?;
    location.store.delete(&probe).await?;
    // If a load emptied the trash in between, return a time at which no run is old enough.
    Ok(made.map_or(i64::MIN, |made| made.modified_ms))
}

/// Returns the oldest of the `count` runs to keep. Rewinds, rewound runs and rewrites have no data and do not count.
async fn oldest_kept(
    location: &DatasetLocation,
    numbers: &[RunNumber],
    newest: &Manifest,
    count: usize,
) -> Result<RunNumber, Error> {
    let mut left = count;
    // The run after a rewound run is either the rewind or also rewound.
    for number in numbers.iter().rev() {
        if newest.rewrites.iter().all(|rewrite| rewrite.run != *number)
            && !is_rewound(location, *number).await?
            && !is_rewound(location, RunNumber(number.0 - 1)).await?
        {
            left = left.saturating_sub(1);
            if left == 0 {
                return Ok(*number);
            }
        }
    }
    Ok(RunNumber(0))
}

/// Returns true if a run is too young to prune. A restored copy is judged by its modification times. A converted or rewritten
/// run has a younger manifest than rows, so it is judged by the time of its last load.
fn is_young(run: &RemovableRun<'_>, manifest: &Manifest, keep: Keep, now_ms: i64) -> bool {
    let Keep::Younger(age) = keep else {
        return false;
    };
    let made_ms = match manifest.converted.is_some() || manifest.rewritten {
        true => Some(manifest.planned_at_ms),
        false => run.entry(MANIFEST).map(|file| file.modified_ms),
    };
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    made_ms.is_some_and(|made_ms| now_ms.saturating_sub(made_ms) < age_ms)
}
