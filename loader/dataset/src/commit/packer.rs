//! Writes packs, and frees the names of their runs. Each step can be killed, repeated and run twice at once.

use std::ops::RangeInclusive;

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use loader_store::ops::{self, PendingFile};

use super::latest::{RunListing, checked_manifest, read_manifest, read_manifest_file};
use super::packs::{self, format::PackWriter};
use super::run_log::trash::trash;
use crate::layout::{DOCUMENTS, RunNumber};
use crate::manifest::{FileKind, Manifest, Packing};
use crate::{DatasetLocation, Error, envelope, failpoint};

const MAX_CONCURRENT_READS: usize = 16;
const TEMP_SUFFIX: &str = "-pack";

/// Writes the packs that are due when the table has the runs up to `followed`. Returns the number of their runs.
pub async fn write_packs(
    location: &DatasetLocation,
    packing: Packing,
    followed: RunNumber,
) -> Result<u64, Error> {
    let existing = packs::list(location).await?;
    let mut due = Vec::from_iter(packing.due_packs(packing.after, followed));
    due.retain(|runs| {
        existing
            .binary_search_by_key(&runs.start(), RangeInclusive::start)
            .is_err()
    });
    let mut packed = 0;
    for runs in due {
        match collect(location, &runs).await {
            Ok(file) => {
                claim(location, &runs, &file).await?;
                packed += u64::from(packing.runs.get());
            }
            Err(error) => pass_over_damage(error)?,
        }
    }
    Ok(packed)
}

/// Only logs lost or damaged runs, so that they do not hold up the packing of others.
fn pass_over_damage(error: Error) -> Result<(), Error> {
    if !matches!(error, Error::Damaged { .. } | Error::Inconsistent { .. }) {
        return Err(error);
    }
    tracing::warn!(
        error = loader_store::chain(&error),
        "cannot pack some runs; `logferry verify` checks them"
    );
    Ok(())
}

/// Builds a pack from runs of which each is the predecessor of the next, as is the last of the run after the pack.
async fn collect(
    location: &DatasetLocation,
    runs: &RangeInclusive<RunNumber>,
) -> Result<Bytes, Error> {
    let read = |number| async move {
        let path = location.layout.manifest(number);
        let file = read_manifest_file(location, number).await?;
        let written = location.store.stat(&path).await?;
        let run = checked_manifest(path, number, envelope::decode(&file), |run: &Manifest| {
            run.number
        })?;
        let published_ms = written.map_or(run.planned_at_ms, |entry| entry.modified_ms);
        Ok::<_, Error>((run, file, published_ms))
    };
    let failed = |error| Error::Internal {
        what: "cannot compress a pack".to_owned(),
        source: Some(Box::new(error)),
    };
    let numbers = packs::numbers(runs).chain([runs.end().next()]);
    let mut manifests = futures::stream::iter(numbers)
        .map(read)
        .buffered(MAX_CONCURRENT_READS)
        .boxed();
    let mut writer = PackWriter::default();
    let mut previous = None;
    while let Some((run, file, published_ms)) = manifests.try_next().await? {
        if previous.is_some() && run.previous != previous && !run.given_up {
            return Err(Error::Inconsistent {
                path: location.layout.manifest(run.number),
                problem: "does not continue the run before it".to_owned(),
            });
        }
        previous = (!run.given_up).then(|| run.run_ref());
        if runs.contains(&run.number) {
            writer.add(file, published_ms).map_err(failed)?;
        }
    }
    writer.finish(*runs.start()).map_err(failed)
}

async fn claim(
    location: &DatasetLocation,
    runs: &RangeInclusive<RunNumber>,
    file: &Bytes,
) -> Result<(), Error> {
    use loader_store::Error::{AlreadyExists, NotFound};

    let store = &*location.store;
    let directory = location.layout.packs();
    ops::make_all_directories(store, &directory).await?;
    let pending = PendingFile::write(store, &directory, TEMP_SUFFIX, file).await?;
    failpoint!("pack.collected");
    match pending.put_if_absent(&packs::path(location, runs)).await {
        // The errors mean that another maintenance was faster, and may have removed the temporary file.
        Ok(()) | Err(AlreadyExists { .. } | NotFound { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    failpoint!("pack.claimed");
    for entry in ops::list_if_any(store, &directory).await? {
        if entry.name().ends_with(TEMP_SUFFIX) {
            ops::delete(store, &entry.path).await?;
        }
    }
    Ok(())
}

/// Frees the names of the packed runs that have no files, and deletes strays. It does not open a run that `is_in_use`.
pub async fn free_names(
    location: &DatasetLocation,
    packing: Packing,
    is_in_use: &(dyn Fn(RunNumber) -> bool + Sync),
) -> Result<(), Error> {
    let mut named = RunListing::of_names(location).await?.numbers;
    named.retain(|run| packing.has_packed(*run) && !is_in_use(*run));
    let packs =
        Vec::from_iter(named.chunk_by(|one, next| packing.pack_of(*one) == packing.pack_of(*next)));
    for runs in packs {
        free_names_of_pack(location, packing, runs)
            .await
            .or_else(pass_over_damage)?;
    }
    Ok(())
}

async fn free_names_of_pack(
    location: &DatasetLocation,
    packing: Packing,
    runs: &[RunNumber],
) -> Result<(), Error> {
    // This reads the pack back.
    if let Some(first) = runs.first()
        && packs::is_packed(location, Some(packing), *first).await?
    {
        ops::concurrently(
            runs.iter()
                .map(|run| free_name(location, *run).boxed())
                .collect(),
        )
        .await?;
    }
    Ok(())
}

async fn free_name(location: &DatasetLocation, number: RunNumber) -> Result<(), Error> {
    let run = read_manifest(location, number).await?;
    if !has_files(location, &run).await? || has_stray(location, &run).await? {
        trash(location, &location.layout.run(number)).await?;
        failpoint!("pack.name_freed");
    }
    Ok(())
}

async fn has_files(location: &DatasetLocation, run: &Manifest) -> Result<bool, Error> {
    let store = &*location.store;
    let places = location.run_files(run.number, run.table.as_ref());
    let has_rejected = run.files.iter().any(|file| file.kind == FileKind::Rejected);
    let rejected = places.rejected.filter(|_| has_rejected);
    // A catalog may forbid listings. The table leads to the data files, but only the run's name to the rejected ones.
    for (outside, needs_name) in [(places.data, false), (rejected, true)] {
        let Some(outside) = outside else { continue };
        let is_used = match ops::list_below(store, &outside).await {
            Err(error) if error.is_denial() => needs_name,
            listed => !listed?.is_empty(),
        };
        if is_used {
            return Ok(true);
        }
    }
    let entries = ops::list_if_any(store, &location.layout.run(run.number)).await?;
    Ok(entries
        .iter()
        .any(|entry| !DOCUMENTS.contains(&entry.name())))
}

/// Returns true if a paused command has taken the freed name of this run.
async fn has_stray(location: &DatasetLocation, run: &Manifest) -> Result<bool, Error> {
    // A run that has returned from a backup differs from its placeholder too.
    Ok(!run.given_up && matches!(occupant(location, run).await?, Occupant::OtherRun))
}

/// Returns true if the run is only in its pack: its name is free, or has a stray.
pub async fn is_freed(location: &DatasetLocation, run: &Manifest) -> Result<bool, Error> {
    Ok(packs::is_packed(location, run.packing, run.number).await?
        && !matches!(occupant(location, run).await?, Occupant::SameRun))
}

/// The manifest under a run's name.
enum Occupant {
    None,
    /// The run's own manifest, or a damaged one.
    SameRun,
    OtherRun,
}

async fn occupant(location: &DatasetLocation, run: &Manifest) -> Result<Occupant, Error> {
    match envelope::read::<Manifest>(&*location.store, &location.layout.manifest(run.number)).await
    {
        Ok(None) => Ok(Occupant::None),
        Ok(Some(named)) if named.uuid != run.uuid => Ok(Occupant::OtherRun),
        Ok(Some(_)) | Err(Error::Damaged { .. }) => Ok(Occupant::SameRun),
        Err(error) => Err(error),
    }
}
