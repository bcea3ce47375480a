//! Lists the runs and reads their manifests. The newest manifest alone is the state of the dataset.
//!
//! Planning, `status` and `verify --newest` must not read every run: they cost one listing and one or two
//! manifests. Tests count the calls, and the `many_runs` example builds a dataset to measure.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use loader_store::Entry;
use loader_store::{EntryKind, StorePath, ops};

use super::dataset::Dataset;
use super::packs::{self, StoredPack};
use crate::DatasetLocation;
use crate::envelope::{self, Damage};
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::{Manifest, Packing};

/// The advice for a run that is missing, or has lost its manifest.
pub const WITHOUT_BACKUP: &str = "Without a backup, move the run's remaining files out of the dataset, and run `logferry prune JOB --missing` to see what would be lost";

/// The contents of a dataset's directory.
#[derive(Debug, Default)]
pub struct RunListing {
    /// Published runs, ascending.
    pub numbers: Vec<RunNumber>,
    /// Entries that begin with `run=` but are not runs: misspelled names and files.
    pub misspelt: Vec<StorePath>,
    /// Entries that are visible to readers but do not belong to the dataset.
    pub foreign: Vec<StorePath>,
}

impl RunListing {
    /// Lists the dataset's directory, and then its packs.
    ///
    /// # Errors
    /// Any store error.
    pub async fn read(location: &DatasetLocation) -> Result<Self, Error> {
        let mut listing = Self::of_names(location).await?;
        let numbers = &mut listing.numbers;
        // Without a gap, no name was freed.
        if numbers
            .last()
            .is_some_and(|newest| newest.0 > numbers.len() as u64)
        {
            let packs = packs::list(location).await?;
            numbers.extend(packs.iter().flat_map(packs::numbers));
            numbers.sort();
            numbers.dedup();
        }
        Ok(listing)
    }

    /// Lists only the dataset's directory.
    ///
    /// # Errors
    /// Any store error.
    pub async fn of_names(location: &DatasetLocation) -> Result<Self, Error> {
        let mut listing = Self::default();
        if location.is_in_bucket() {
            listing.numbers = run_entries(location, None).await?.into_keys().collect();
            return Ok(listing);
        }
        let root = location.layout.root();
        for (name, kind) in location.store.list_names(root).await? {
            match RunNumber::from_directory(&name) {
                Some(number) if kind == EntryKind::Directory => listing.numbers.push(number),
                _ if name.starts_with("run=") => listing.misspelt.push(root.join(&name)),
                // Readers skip names with these prefixes.
                _ if name.starts_with(['.', '_']) => {}
                _ => listing.foreign.push(root.join(&name)),
            }
        }
        listing.misspelt.sort_unstable();
        listing.foreign.sort_unstable();
        listing.numbers.sort_unstable();
        Ok(listing)
    }

    /// Fails on a misspelt name, and if the newest run is below `last`.
    fn into_checked(
        self,
        location: &DatasetLocation,
        last: Option<RunNumber>,
    ) -> Result<Vec<RunNumber>, Error> {
        let misspelt = self.misspelt.into_iter().next().map(invalid_run_name);
        match misspelt.or_else(|| missing_run_error(location, &self.numbers, last)) {
            Some(error) => Err(error),
            None => Ok(self.numbers),
        }
    }
}

/// Returns each run's directory, or its manifest in a bucket. There, it may leave out the runs before `from`.
pub(super) async fn run_entries(
    location: &DatasetLocation,
    from: Option<RunNumber>,
) -> Result<BTreeMap<RunNumber, Entry>, Error> {
    let root = location.layout.root();
    // Some servers skip all keys below the one after which a listing starts.
    let after = from
        .filter(|run| sorts_before_its_successors(*run))
        .map(|run| location.layout.run(RunNumber(run.0 - 1)));
    let entries = match location.store.as_bucket() {
        Some(bucket) => bucket.list_keys(root, "run=", after.as_ref()).await?,
        None => ops::list_if_any(&*location.store, root).await?,
    };
    Ok(entries
        .into_iter()
        .filter_map(|entry| {
            let number =
                RunNumber::from_directory(entry.path.relative_to(root)?.split('/').next()?)?;
            (entry.path == location.proof_of_run(number)).then_some((number, entry))
        })
        .collect())
}

/// Returns true if the previous run and the next ten thousand have equally long keys, which then sort like their numbers.
fn sorts_before_its_successors(run: RunNumber) -> bool {
    let digits = |number| RunNumber(number).directory().len();
    run.0 > 1 && digits(run.0 - 1) == digits(run.0.saturating_add(10_000))
}

/// Numbers of all published runs, ascending.
///
/// # Errors
/// Fails on a `run=` entry that is misspelled or is a file. It may be a renamed run, and treating the
/// previous run as the newest would load its records again.
pub async fn run_numbers(location: &DatasetLocation) -> Result<Vec<RunNumber>, Error> {
    RunListing::read(location)
        .await?
        .into_checked(location, None)
}

/// Returns the error for an entry that looks like a run but is none.
#[must_use]
pub fn invalid_run_name(path: StorePath) -> Error {
    Error::Inconsistent {
        path,
        problem:
            "begins with `run=` but is not a valid run name; move it out of the dataset if logferry did not \
             create it"
                .to_owned(),
    }
}

/// Returns all runs, oldest first.
///
/// # Errors
/// See [`run_numbers`]. Also fails if the highest number is below `last`, because a published run is then
/// missing.
pub async fn checked_run_numbers(location: &DatasetLocation) -> Result<Vec<RunNumber>, Error> {
    // Read `last` before listing, or a run published in between would appear to be missing.
    let last = read_last(location).await?;
    RunListing::read(location)
        .await?
        .into_checked(location, last)
}

/// Checks `last` against the existing runs.
pub fn missing_run_error(
    location: &DatasetLocation,
    numbers: &[RunNumber],
    last: Option<RunNumber>,
) -> Option<Error> {
    let last = last?;
    let newest = numbers.last().copied();
    newest
        .is_none_or(|newest| newest < last)
        .then(|| Error::Inconsistent {
            path: location.layout.run(last),
            problem: format!(
                "this run was published but is missing; the newest remaining run is {}. Restore the missing \
                 run before the next load, or its records would be loaded twice. {WITHOUT_BACKUP}",
                newest.map_or_else(|| "none".to_owned(), RunNumber::directory)
            ),
        })
}

/// Returns the highest run number.
///
/// # Errors
/// See [`checked_run_numbers`].
pub async fn latest_number(location: &DatasetLocation) -> Result<Option<RunNumber>, Error> {
    let last = read_last(location).await?;
    if location.is_in_bucket() {
        let newest = run_entries(location, last).await?.into_keys().next_back();
        if newest >= last {
            return Ok(newest);
        }
    }
    // The newest run is never packed.
    Ok(RunListing::of_names(location)
        .await?
        .into_checked(location, last)?
        .pop())
}

/// Returns true if the run has its name, or is in a pack.
///
/// # Errors
/// Any store error, or a damaged pack.
pub async fn has_run(
    location: &DatasetLocation,
    packing: Option<Packing>,
    number: RunNumber,
) -> Result<bool, Error> {
    Ok(exists(location, &location.proof_of_run(number)).await?
        || packs::is_packed(location, packing, number).await?)
}

/// Returns true if the run that a listing has shown as the newest still is. It overlooks a next run whose name was
/// freed, which the publication then notices.
///
/// # Errors
/// Any store error.
pub async fn is_still_newest(
    location: &DatasetLocation,
    number: Option<RunNumber>,
) -> Result<bool, Error> {
    let Some(number) = number else {
        return Ok(latest_number(location).await?.is_none());
    };
    Ok(
        !exists(location, &location.proof_of_run(number.next())).await?
            && exists(location, &location.proof_of_run(number)).await?,
    )
}

/// The newest run's manifest.
///
/// # Errors
/// See [`latest_number`]. A missing or invalid manifest is an error, never a reason to fall back to the
/// previous run.
pub async fn latest_manifest(location: &DatasetLocation) -> Result<Option<Manifest>, Error> {
    match latest_number(location).await? {
        Some(number) => read_manifest(location, number).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the newest run, or `None` if there is none or no dataset.
///
/// # Errors
/// See [`latest_manifest`].
pub fn latest_if_any(location: &DatasetLocation) -> BoxFuture<'_, Result<Option<Manifest>, Error>> {
    Box::pin(async move {
        match Dataset::read(location).await? {
            Some(_) => latest_manifest(location).await,
            None => Ok(None),
        }
    })
}

/// The manifest of one run.
///
/// # Errors
/// [`Error::Damaged`] if it is invalid, [`Error::Inconsistent`] if it is missing or belongs to another run.
pub fn read_manifest(
    location: &DatasetLocation,
    number: RunNumber,
) -> BoxFuture<'_, Result<Manifest, Error>> {
    Box::pin(async move {
        let path = location.layout.manifest(number);
        let file = read_manifest_file(location, number).await?;
        checked_manifest(
            path,
            number,
            envelope::decode(&file),
            |manifest: &Manifest| manifest.number,
        )
    })
}

/// Reads the bytes of a manifest, with retries.
pub(super) fn read_manifest_file(
    location: &DatasetLocation,
    number: RunNumber,
) -> BoxFuture<'_, Result<Bytes, Error>> {
    Box::pin(async move {
        if let Some(pack) = StoredPack::cached(location, number) {
            return pack.manifest(number);
        }
        let path = location.layout.manifest(number);
        let named = match ops::with_retries(&*location.store, || location.store.read(&path)).await {
            Err(loader_store::Error::NotFound { .. }) => None,
            read => Some(read?),
        };
        prefer_pack(location, number, named).await
    })
}

/// Reads the bytes of several manifests at once.
pub(crate) async fn read_manifest_files(
    location: &DatasetLocation,
    numbers: &[RunNumber],
) -> Result<Vec<Bytes>, Error> {
    let cached = numbers
        .iter()
        .map(|number| Some(StoredPack::cached(location, *number)?.manifest(*number)));
    if let Some(files) = cached.collect::<Option<_>>() {
        return files;
    }
    let paths = Vec::from_iter(
        numbers
            .iter()
            .map(|number| location.layout.manifest(*number)),
    );
    let mut files = Vec::new();
    for (number, named) in numbers.iter().zip(location.store.read_each(&paths).await) {
        files.push(match named {
            Ok(named) => prefer_pack(location, *number, Some(named)).await?,
            // Unlike the bulk read, this one retries.
            Err(_) => read_manifest_file(location, *number).await?,
        });
    }
    Ok(files)
}

/// Returns the manifest in the run's pack, or else the one that was read under its name.
async fn prefer_pack(
    location: &DatasetLocation,
    number: RunNumber,
    named: Option<Bytes>,
) -> Result<Bytes, Error> {
    match StoredPack::outranking(location, number, named.as_deref()).await? {
        Some(pack) => pack.manifest(number),
        None => named.ok_or_else(|| Error::Inconsistent {
            path: location.layout.manifest(number),
            problem: format!("the run has no manifest. {WITHOUT_BACKUP}"),
        }),
    }
}

/// Returns what was decoded from the manifest at `path`, unless it is damaged or belongs to another run.
pub(crate) fn checked_manifest<T>(
    path: StorePath,
    number: RunNumber,
    decoded: Result<T, Damage>,
    number_of: impl Fn(&T) -> RunNumber,
) -> Result<T, Error> {
    match decoded {
        Ok(manifest) if number_of(&manifest) == number => Ok(manifest),
        Ok(manifest) => Err(Error::Inconsistent {
            path,
            problem: format!(
                "the manifest says it is {}",
                number_of(&manifest).directory()
            ),
        }),
        Err(damage) => Err(Error::Damaged { path, damage }),
    }
}

/// Reads `last`, which is only a lower bound of the newest run number.
///
/// # Errors
/// Fails if the file does not contain a run number.
pub async fn read_last(location: &DatasetLocation) -> Result<Option<RunNumber>, Error> {
    let path = location.layout.last();
    match ops::with_retries(&*location.store, || location.store.read(&path)).await {
        // `replace` is not atomic on HDFS, so a kill can leave an empty file. Empty means no bound.
        Ok(text) if text.is_empty() => Ok(None),
        Ok(text) => parse_last(&text)
            .map(Some)
            .ok_or_else(|| Error::Inconsistent {
                path,
                problem: "does not contain a run number; delete it if no run is missing".to_owned(),
            }),
        Err(loader_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn parse_last(text: &[u8]) -> Option<RunNumber> {
    std::str::from_utf8(text)
        .ok()?
        .trim()
        .parse()
        .ok()
        .map(RunNumber)
}

/// Raises `last`. Advisory: an error here never fails a run that is published.
pub(super) async fn write_last(location: &DatasetLocation, number: RunNumber) {
    let known = read_last(location).await.ok().flatten();
    if known.is_some_and(|known| known >= number) {
        return;
    }
    let text = format!("{}\n", number.0);
    if let Err(error) = location
        .store
        .replace(&location.layout.last(), text.into())
        .await
    {
        tracing::warn!(%error, "cannot record the newest run number");
    }
}

/// Returns true if the path exists.
pub(super) async fn exists(location: &DatasetLocation, path: &StorePath) -> Result<bool, Error> {
    Ok(location.store.stat(path).await?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_starts_late_except_where_the_numbers_gain_a_digit() {
        let starts_late = |number| sorts_before_its_successors(RunNumber(number));
        assert_eq!(
            [2, 989_999, 1_000_001, 9_989_999].map(starts_late),
            [true; 4]
        );
        assert_eq!(
            [1, 990_000, 1_000_000, 9_990_000].map(starts_late),
            [false; 4]
        );
    }
}
