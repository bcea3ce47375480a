//! `logferry prune`: deletes the data of old runs and keeps their manifests, so that no number becomes free
//! and the chain of manifests stays whole.
//!
//! ```text
//! oldest run first:  _pruned.json (beside, then renamed in) ─► each directory of data to the trash, by one rename
//!                    nothing of the next run is touched before
//! ```
//! The whole run cannot be renamed away and put back without its data: in between its number would be free, and
//! a load that sleeps before its rename could publish there. So the marker comes first: a run without it is
//! whole, one with it is no longer to be read. Whatever stops a prune, the next one goes on where it was.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Place;
use super::dataset::{Dataset, make_directories};
use super::newest::{is_there, read_manifest, runs};
use super::old_run::OldRun;
use super::take_back::{self, is_taken_back};
use super::trash::empty_trash;
use crate::error::Error;
use crate::layout::{MANIFEST, PRUNED, REWOUND, RunNumber};
use crate::manifest::{Manifest, RunRef};
use crate::plan::BUILD;
use crate::sealed::{self, Document};

/// `_pruned.json`: the run's data was deleted on purpose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrunedRun {
    /// Which run.
    pub run: RunRef,
    /// Files it had.
    pub files: usize,
    /// Their bytes.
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

    /// The marker of the run that `manifest` describes; `None` if its data is to be there.
    ///
    /// # Errors
    /// [`Error::Damaged`] when it is unsound, [`Error::Inconsistent`] when it is another run's.
    pub async fn read(place: &Place, manifest: &Manifest) -> Result<Option<Self>, Error> {
        let path = place.layout.run(manifest.number).join(PRUNED);
        let Some(marker) = sealed::read::<Self>(&*place.store, &path).await? else {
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

/// Which runs keep their data. The newest always does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// The newest so many.
    Runs(usize),
    /// Those whose manifest was written less than this ago, and all after the first such.
    Younger(Duration),
}

/// How to prune.
#[derive(Debug, Clone, Copy)]
pub struct PruneOptions {
    /// What stays.
    pub keep: Keep,
    /// Only say what would go.
    pub dry_run: bool,
    /// This machine's time, milliseconds since the epoch: for a dry run, which may not ask the store's.
    pub now_ms: i64,
}

/// What was pruned, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct PruneReport {
    /// Runs whose data went, oldest first; those that an earlier prune had begun count.
    pub runs: Vec<RunNumber>,
    /// Files of theirs.
    pub files: usize,
    /// Bytes of theirs.
    pub bytes: u64,
    /// Runs that had been pruned before.
    pub pruned_before: usize,
    /// Runs that keep their data.
    pub kept: usize,
}

/// Deletes the data of old runs.
///
/// Safe beside loads, other prunes and readers, and repeated after any stop. Cancel safety: as a kill.
///
/// # Errors
/// [`Error::NoDataset`]; a newest run that is unsound, since then nothing may be deleted; the first old run
/// that is unsound (those before it are pruned); whatever the store says.
pub async fn prune(place: &Place, options: PruneOptions) -> Result<PruneReport, Error> {
    Dataset::require(place).await?;
    let mut report = PruneReport::default();
    let numbers = runs(place).await?;
    let Some((newest, old)) = numbers.split_last() else {
        return Ok(report);
    };
    let newest = read_manifest(place, *newest).await?;
    let now_ms = if options.dry_run {
        options.now_ms
    } else {
        make_directories(place).await?;
        empty_trash(place).await;
        take_back::finish(place, &newest).await?;
        store_time_ms(place).await?
    };
    let kept_from = match options.keep {
        Keep::Runs(count) => oldest_kept(place, &numbers, count).await?,
        Keep::Younger(_) => oldest_kept(place, &numbers, 1).await?,
    };
    for number in old {
        let run = OldRun::look(place, *number).await?;
        let is_marked = run.entry(PRUNED).is_some();
        if is_marked && !run.has_data() {
            report.pruned_before += 1;
            continue;
        }
        // One that was begun is finished whatever this prune is to keep.
        if !is_marked && (*number >= kept_from || is_young(&run, options.keep, now_ms)) {
            break;
        }
        let manifest = read_manifest(place, *number).await?;
        let gone = PrunedRun::of(&manifest);
        report.runs.push(*number);
        if run.entry(REWOUND).is_none() {
            report.files += gone.files;
            report.bytes += gone.bytes;
        }
        if !options.dry_run {
            // A marker that is there already must be sound, and this run's.
            PrunedRun::read(place, &manifest).await?;
            run.mark(PRUNED, sealed::seal(&gone)?).await?;
            run.delete_data().await?;
            tracing::info!(%number, "pruned a run");
        }
    }
    report.kept = numbers.len() - report.runs.len() - report.pruned_before;
    Ok(report)
}

/// How many runs were pruned. Prunes go from the oldest on and finish a run before they mark the next, so a
/// search by halves tells: a few looks, whatever the number of runs.
///
/// # Errors
/// Whatever the store says.
pub async fn count_pruned(place: &Place, numbers: &[RunNumber]) -> Result<usize, Error> {
    let (mut low, mut high) = (0, numbers.len());
    while let Some(number) = numbers.get(low + (high - low) / 2).filter(|_| low < high) {
        let middle = low + (high - low) / 2;
        if is_there(place, &place.layout.run(*number).join(PRUNED)).await? {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    Ok(low)
}

/// The store's clock, with which the times of its files can be compared.
async fn store_time_ms(place: &Place) -> Result<i64, Error> {
    let probe = place.layout.trash().join(&Uuid::new_v4().to_string());
    place.store.mkdir(&probe).await?;
    let made = place.store.stat(&probe).await?;
    place.store.delete(&probe).await?;
    // Emptied by a load in between: so old is nothing.
    Ok(made.map_or(i64::MIN, |made| made.modified_ms))
}

/// Returns the oldest run that keeps its data if `count` runs do. Rewinds and the runs that they took
/// back hold no data, and do not count.
async fn oldest_kept(
    place: &Place,
    numbers: &[RunNumber],
    count: usize,
) -> Result<RunNumber, Error> {
    let mut left = count;
    // The run after one that was taken back is the rewind, or was taken back too.
    for number in numbers.iter().rev() {
        if !is_taken_back(place, *number).await?
            && !is_taken_back(place, RunNumber(number.0 - 1)).await?
        {
            left = left.saturating_sub(1);
            if left == 0 {
                return Ok(*number);
            }
        }
    }
    Ok(RunNumber(0))
}

/// Whether a run is too young to go. A copy that was put back is as young as its times say.
fn is_young(run: &OldRun<'_>, keep: Keep, now_ms: i64) -> bool {
    let Keep::Younger(age) = keep else {
        return false;
    };
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    run.entry(MANIFEST)
        .is_some_and(|manifest| now_ms.saturating_sub(manifest.modified_ms) < age_ms)
}
