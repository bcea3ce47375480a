//! The second half of a rewind: removes the data of the rewound runs.
//!
//! Every command that finds a rewind as the newest run calls [`finish`] before it publishes or deletes
//! anything. This completes a killed rewind, so no offset is ever visible twice.

use serde::{Deserialize, Serialize};

use super::newest::{is_there, read_manifest};
use super::notices::withdraw_claims;
use super::old_run::OldRun;
use super::trash::empty_trash;
use super::{Place, steps};
use crate::error::Error;
use crate::failpoint::failpoint;
use crate::layout::{REWOUND, RunNumber};
use crate::manifest::{Manifest, RunRef};
use crate::sealed::{self, Document};

/// `_rewound.json`: marks a rewound run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RewoundRun {
    pub(crate) run: RunRef,
    /// The rewind.
    pub(crate) by: RunRef,
}

impl Document for RewoundRun {
    const FORMAT: &'static str = "logferry-rewound";
    const VERSION: u32 = 1;
}

/// Returns true if a run has the marker of a rewind.
pub(crate) async fn is_taken_back(place: &Place, number: RunNumber) -> Result<bool, Error> {
    is_there(place, &place.layout.run(number).join(REWOUND)).await
}

/// Removes the remaining data of the runs that `newest` rewinds. Does nothing unless it is a rewind.
pub(crate) async fn finish(place: &Place, newest: &Manifest) -> Result<(), Error> {
    let Some(rewind) = &newest.rewind else {
        return Ok(());
    };
    // An acknowledged change between two reads proves that the rewind survives a crash of the store.
    steps::make_fresh_directory(&*place.store, &place.layout.trash(), "confirm-").await?;
    let by = read_run(place, newest.run_ref()).await?.run_ref();
    failpoint!("rewind.confirmed");
    for &run in &rewind.taken_back {
        let manifest = read_run(place, run).await?;
        let old = OldRun::look(place, run.number).await?;
        old.mark(REWOUND, sealed::seal(&RewoundRun { run, by })?)
            .await?;
        withdraw_claims(place, &manifest).await?;
        old.delete_data().await?;
    }
    empty_trash(place).await;
    Ok(())
}

/// Reads the manifest of exactly this run.
pub(crate) async fn read_run(place: &Place, run: RunRef) -> Result<Manifest, Error> {
    let manifest = read_manifest(place, run.number).await?;
    if manifest.uuid == run.uuid {
        return Ok(manifest);
    }
    Err(Error::Inconsistent {
        path: place.layout.manifest(run.number),
        problem: format!(
            "a rewind refers to run {}, but this is another run",
            run.uuid
        ),
    })
}
