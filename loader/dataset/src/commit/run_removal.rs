//! The removal of a published run's data: first a marker, then one rename for each directory.
//!
//! Prunes and rewinds share these steps, and their fail-points. Any number of processes may do them
//! at once, and repeat them after a kill.

use bytes::Bytes;
use loader_store::ops::PendingFile;
use loader_store::{Entry, StorePath, ops};

use super::latest::exists;
use super::run_log::trash::trash;
use crate::error::Error;
use crate::layout::{DOCUMENTS, PRUNED, REWOUND, RunNumber, TABLE};
use crate::{DatasetLocation, failpoint};

/// The maximum attempts to place a marker. An attempt fails when a load empties the trash concurrently.
const MARK_ATTEMPTS: u32 = 10;

/// Returns true if a run is marked as pruned or rewound.
pub async fn is_removed(location: &DatasetLocation, number: RunNumber) -> Result<bool, Error> {
    let run = location.layout.run(number);
    Ok(exists(location, &run.join(PRUNED)).await? || exists(location, &run.join(REWOUND)).await?)
}

/// Deletes what a killed prune or rewind has left of a run's data. Returns false, and does nothing, if the run is not marked.
pub async fn finish(location: &DatasetLocation, number: RunNumber) -> Result<bool, Error> {
    let is_removed = is_removed(location, number).await?;
    if is_removed {
        RemovableRun::look(location, number)
            .await?
            .delete_data()
            .await?;
    }
    Ok(is_removed)
}

/// Deletes those directories of a run that contain no file at any depth, so it cannot lose data.
pub async fn clear_empty(location: &DatasetLocation, number: RunNumber) -> Result<(), Error> {
    for top in RemovableRun::look(location, number)
        .await?
        .data()
        .filter(|entry| entry.is_directory())
    {
        let mut open = vec![top.clone()];
        while let Some(directory) = open.pop_if(|entry| entry.is_directory()) {
            // A prune may have been faster.
            open.extend(ops::list_if_any(&*location.store, &directory.path).await?);
        }
        if open.is_empty() {
            trash(location, &top.path).await?;
        }
    }
    Ok(())
}

/// A listing of a run other than the newest.
pub(super) struct RemovableRun<'a> {
    location: &'a DatasetLocation,
    directory: StorePath,
    entries: Vec<Entry>,
    /// The directory of its rejected records, if that lies outside it.
    rejected: Option<StorePath>,
}

impl<'a> RemovableRun<'a> {
    pub(super) async fn look(
        location: &'a DatasetLocation,
        number: RunNumber,
    ) -> Result<Self, Error> {
        let directory = location.layout.run(number);
        let entries = location.store.list(&directory).await?;
        Ok(Self {
            location,
            directory,
            entries,
            rejected: location.run_files(number, None).rejected,
        })
    }

    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name() == name)
    }

    pub(super) fn has_data(&self) -> bool {
        self.data().next().is_some()
    }

    fn data(&self) -> impl Iterator<Item = &Entry> {
        self.entries
            .iter()
            .filter(|entry| !DOCUMENTS.contains(&entry.name()) && entry.name() != TABLE)
    }

    /// Puts a marker into the run, unless it has one of that name.
    pub(super) async fn mark(&self, name: &str, marker: Bytes) -> Result<(), Error> {
        use loader_store::Error::{AlreadyExists, NotFound, OutcomeUnknown};
        failpoint!("prune.before_mark");
        let target = self.directory.join(name);
        let mut attempts = 1;
        while !exists(self.location, &target).await? {
            match self.place_marker(&marker, &target).await {
                Ok(()) => break,
                // A load emptied the trash, another process was faster, or the outcome is unknown: check
                // again.
                Err(NotFound { .. } | AlreadyExists { .. } | OutcomeUnknown { .. })
                    if attempts < MARK_ATTEMPTS =>
                {
                    attempts += 1;
                }
                Err(error) => return Err(error.into()),
            }
        }
        failpoint!("prune.marked");
        Ok(())
    }

    async fn place_marker(&self, marker: &Bytes, target: &StorePath) -> loader_store::Result<()> {
        let DatasetLocation { store, layout } = self.location;
        let file = PendingFile::write(&**store, &layout.trash(), "", marker).await?;
        failpoint!("prune.marker_beside");
        file.put_if_absent(target).await
    }

    /// Deletes everything but the run's documents and a table's files. The run must be marked.
    pub(super) async fn delete_data(&self) -> Result<(), Error> {
        for path in Vec::from_iter(self.data().map(|entry| &entry.path).chain(&self.rejected)) {
            trash(self.location, path).await?;
            failpoint!("prune.moved");
        }
        Ok(())
    }
}
