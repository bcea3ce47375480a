//! The second half of a rewind: removes the data of the rewound runs.
//!
//! Every command that finds a rewind as the newest run calls [`super::finish`] before it publishes or deletes
//! anything. This completes a killed rewind, so no offset is ever visible twice.

use loader_store::ops;
use serde::{Deserialize, Serialize};

use super::latest::{exists, read_manifest};
use super::markers::unmark_complete_hours;
use super::packer::is_freed;
use super::run_log::trash::empty_trash;
use super::run_removal::RemovableRun;
use crate::envelope::{self, Document};
use crate::error::Error;
use crate::layout::{REWOUND, RunNumber};
use crate::manifest::{Manifest, RunRef};
use crate::{DatasetLocation, failpoint};

/// `_rewound.json`: marks a rewound run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RewoundRun {
    /// The run whose data is removed.
    pub run: RunRef,
    /// The rewind.
    pub by: RunRef,
}

impl Document for RewoundRun {
    const FORMAT: &'static str = "logferry-rewound";
    const VERSION: u32 = 1;
}

/// Returns true if a run has the marker of a rewind.
pub async fn is_rewound(location: &DatasetLocation, number: RunNumber) -> Result<bool, Error> {
    exists(location, &location.layout.run(number).join(REWOUND)).await
}

/// Removes the remaining data of the runs that `newest` rewinds. Does nothing unless it is a rewind.
pub(super) async fn finish(location: &DatasetLocation, newest: &Manifest) -> Result<(), Error> {
    let Some(rewind) = &newest.rewind else {
        return Ok(());
    };
    confirm_durable(location, newest).await?;
    let by = newest.run_ref();
    failpoint!("rewind.confirmed");
    super::flags::retract(location).await?;
    for &run in &rewind.taken_back {
        let manifest = read_run(location, run).await?;
        let removed = async {
            let old = RemovableRun::look(location, run.number).await?;
            old.mark(REWOUND, envelope::encode(&RewoundRun { run, by })?)
                .await?;
            unmark_complete_hours(location, &manifest).await?;
            old.delete_data().await
        };
        if !is_freed(location, &manifest).await? {
            match removed.await {
                Ok(()) => continue,
                Err(_) if is_freed(location, &manifest).await? => {}
                Err(error) => return Err(error),
            }
        }
        // A run that is only in its pack has no data, and needs no marker.
        unmark_complete_hours(location, &manifest).await?;
    }
    if newest.packing.is_some() {
        // The next sweep then finds the runs that no longer have rejected records.
        ops::delete(&*location.store, &location.layout.swept()).await?;
    }
    empty_trash(location).await;
    Ok(())
}

/// Proves that a run survives a crash of the store, by an acknowledged change between two reads.
pub(super) async fn confirm_durable(
    location: &DatasetLocation,
    run: &Manifest,
) -> Result<(), Error> {
    ops::make_fresh_directory(&*location.store, &location.layout.trash(), "confirm-").await?;
    read_run(location, run.run_ref()).await.map(drop)
}

/// Reads the manifest of exactly this run.
pub async fn read_run(location: &DatasetLocation, run: RunRef) -> Result<Manifest, Error> {
    let manifest = read_manifest(location, run.number).await?;
    if manifest.uuid == run.uuid {
        return Ok(manifest);
    }
    Err(Error::Inconsistent {
        path: location.layout.manifest(run.number),
        problem: format!(
            "a rewind refers to run {}, but this is another run",
            run.uuid
        ),
    })
}
