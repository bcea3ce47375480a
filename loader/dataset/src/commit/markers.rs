//! Advisory files for schedulers, `status`, queries and maintenance. No load reads them.

use std::collections::BTreeSet;

use bytes::Bytes;
use loader_store::{Entry, StorePath, ops};
use serde::{Deserialize, Serialize};

use super::flags;
use super::latest::{RunListing, read_manifest};
use super::rewind_cleanup::is_rewound;
use super::run_log::trash::trash;
use crate::DatasetLocation;
use crate::envelope::{self, Document};
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::{Manifest, Packing, RunRef};

/// Marks the complete hours of a published run. For an Iceberg table, the loader marks them after the table's commit.
pub async fn mark_published(location: &DatasetLocation, manifest: &Manifest) {
    if manifest.table.is_none() {
        mark_complete_hours(location, manifest).await;
    }
}

/// Copies the claims of a published run to `.logferry/complete/<hour>/<run>` for schedulers. Advisory: the
/// manifest holds them. Returns false if a flag is missing.
pub async fn mark_complete_hours(location: &DatasetLocation, manifest: &Manifest) -> bool {
    for claim in &manifest.complete_hours {
        let directory = location.layout.complete().join(&claim.directory);
        let file = directory.join(&manifest.number.to_string());
        let written = async {
            location.store.mkdirs(&directory).await?;
            location.store.put(&file, Bytes::from_static(b"\n")).await
        };
        match written.await {
            Ok(()) | Err(loader_store::Error::AlreadyExists { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, hour = claim.directory, "cannot write a completeness marker");
            }
        }
    }
    let flagged = flags::write(location, manifest).await;
    if let Err(error) = &flagged {
        tracing::warn!(
            error = loader_store::chain(error),
            "cannot flag a complete hour; the next load does"
        );
    }
    // The run may have been rewound while this load was paused after its rename.
    if !manifest.complete_hours.is_empty()
        && matches!(is_rewound(location, manifest.number).await, Ok(true))
        && let Err(error) = flags::retract(location)
            .await
            .and(unmark_complete_hours(location, manifest).await)
    {
        tracing::warn!(%error, "cannot remove the completeness markers of a rewound run");
    }
    flagged.is_ok()
}

/// Removes the copies of a run's claims, and the directory of each hour that no other run claims.
pub(super) async fn unmark_complete_hours(
    location: &DatasetLocation,
    manifest: &Manifest,
) -> Result<(), Error> {
    let name = manifest.number.to_string();
    for claim in &manifest.complete_hours {
        let directory = location.layout.complete().join(&claim.directory);
        let claims = match location.store.list(&directory).await {
            Err(loader_store::Error::NotFound { .. }) => continue,
            listed => listed?,
        };
        let is_alone = claims.iter().all(|claim| claim.name() == name);
        trash(
            location,
            &if is_alone {
                directory
            } else {
                directory.join(&name)
            },
        )
        .await?;
    }
    Ok(())
}

/// Removes the copies of the claims of lost runs, whose hours are unknown.
pub async fn unmark_runs(
    location: &DatasetLocation,
    runs: &BTreeSet<RunNumber>,
) -> Result<(), Error> {
    let mut open = vec![location.layout.complete()];
    while let Some(directory) = open.pop() {
        let entries = ops::list_if_any(&*location.store, &directory).await?;
        let is_lost = |entry: &&Entry| {
            entry
                .name()
                .parse()
                .is_ok_and(|run| runs.contains(&RunNumber(run)))
        };
        let lost: Vec<_> = entries.iter().filter(is_lost).collect();
        if !lost.is_empty() && lost.len() == entries.len() {
            trash(location, &directory).await?;
            continue;
        }
        for claim in lost {
            trash(location, &claim.path).await?;
        }
        open.extend(
            entries
                .into_iter()
                .filter(Entry::is_directory)
                .map(|entry| entry.path),
        );
    }
    Ok(())
}

/// Writes a number into an advisory file. An error is only logged.
pub async fn write_number(location: &DatasetLocation, file: &StorePath, number: i64) {
    if let Err(error) = location
        .store
        .replace(file, format!("{number}\n").into())
        .await
    {
        tracing::warn!(%error, "cannot write an advisory file");
    }
}

/// Returns the number that [`write_number`] wrote, if it is readable.
pub async fn read_number(location: &DatasetLocation, file: &StorePath) -> Option<i64> {
    let text = location.store.read(file).await.ok()?;
    std::str::from_utf8(&text).ok()?.trim().parse().ok()
}

/// Writes a document that only saves reading the runs again. An error is only logged.
pub async fn write_cache<D: Document + Sync>(
    location: &DatasetLocation,
    file: &StorePath,
    document: &D,
) {
    let written = async {
        Ok::<_, Error>(
            location
                .store
                .replace(file, envelope::encode(document)?)
                .await?,
        )
    };
    if let Err(error) = written.await {
        tracing::warn!(%error, "cannot write an advisory file");
    }
}

/// Identifies the runs that a cache describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CoveredRuns {
    /// The newest one.
    pub last: RunRef,
    /// Of the names and times of their directories, or with packs, of their number. It changes if a run is lost or restored.
    checksum: u32,
}

impl CoveredRuns {
    /// Lists the runs up to `last`, and opens none.
    pub async fn list(
        location: &DatasetLocation,
        last: RunRef,
        packing: Option<Packing>,
    ) -> Result<Self, Error> {
        if packing.is_some() {
            // Such directories change every few minutes, and a query must not read all packs each time.
            let runs = RunListing::read(location)
                .await?
                .numbers
                .partition_point(|run| *run <= last.number);
            return Ok(Self {
                last,
                checksum: crc32c::crc32c(&(runs as u64).to_le_bytes()),
            });
        }
        let runs = super::latest::run_entries(location, None).await?;
        let checksum = runs
            .range(..=last.number)
            .map(|(number, entry)| {
                crc32c::crc32c_append(
                    crc32c::crc32c(number.directory().as_bytes()),
                    &entry.modified_ms.to_le_bytes(),
                )
            })
            .fold(0, u32::wrapping_add);
        Ok(Self { last, checksum })
    }
}

/// Returns the document that [`write_cache`] wrote, if it is whole and the runs that it covers are unchanged.
pub async fn read_cache<D: Document>(
    location: &DatasetLocation,
    file: &StorePath,
    covered: fn(&D) -> CoveredRuns,
) -> Option<D> {
    let document = envelope::read_once(&*location.store, file).await.ok()??;
    let covered = covered(&document);
    let last = read_manifest(location, covered.last.number).await.ok()?;
    (CoveredRuns::list(location, last.run_ref(), last.packing)
        .await
        .ok()?
        == covered)
        .then_some(document)
}

/// Returns the last run that the dataset's table is known to have.
pub async fn read_followed(location: &DatasetLocation) -> RunNumber {
    RunNumber(
        read_number(location, &location.layout.followed())
            .await
            .unwrap_or(0)
            .unsigned_abs(),
    )
}

/// Records that a load found nothing to do, so that an idle topic does not look like a dead job.
pub async fn write_last_checked(location: &DatasetLocation, now_ms: i64) {
    write_number(location, &location.layout.looked(), now_ms).await;
}

/// Returns the time last recorded by [`write_last_checked`], if it is readable.
pub async fn read_last_checked(location: &DatasetLocation) -> Option<i64> {
    read_number(location, &location.layout.looked()).await
}
