//! `logferry history` and `logferry files`: the published runs, from their manifests.

mod rejects;

use futures::future::{BoxFuture, ready};
use futures::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use serde::Serialize;

pub use self::rejects::{Rejected, fold_rejected};
use crate::DatasetLocation;
use crate::commit::dataset::Dataset;
use crate::commit::latest::{checked_run_numbers, read_manifest};
use crate::commit::prune::count_pruned;
use crate::envelope;
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::Manifest;

/// The manifests that [`Runs::published`] reads at once.
const MAX_CONCURRENT_READS: usize = 32;

/// The fate of a run's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RunState {
    /// Readers see it.
    Published,
    /// A prune deleted it.
    Pruned,
    /// A rewind took it back.
    Rewound,
}

/// The runs of a dataset, newest first. It holds one manifest at a time.
#[derive(Debug)]
pub struct Runs<'a> {
    location: &'a DatasetLocation,
    /// The runs that were not read yet, oldest first.
    left: Vec<RunNumber>,
    pruned: usize,
    /// The oldest target of the rewinds read so far. All runs after it were taken back.
    rewound_to: Option<RunNumber>,
}

/// Reads the files together, and decodes each when it is asked for.
async fn read_manifests(
    location: &DatasetLocation,
    numbers: Vec<RunNumber>,
) -> impl Stream<Item = Result<Manifest, Error>> {
    let paths: Vec<_> = numbers
        .iter()
        .map(|number| location.layout.manifest(*number))
        .collect();
    let contents = location.store.read_each(&paths).await;
    stream::iter(numbers.into_iter().zip(contents)).then(move |(number, content)| async move {
        match content
            .ok()
            .and_then(|bytes| envelope::decode::<Manifest>(&bytes).ok())
        {
            Some(manifest) if manifest.number == number => Ok(manifest),
            // This read retries, and names the fault.
            _ => Box::pin(read_manifest(location, number)).await,
        }
    })
}

impl<'a> Runs<'a> {
    /// Lists the runs.
    ///
    /// # Errors
    /// [`Error::NoDataset`] or any store error.
    pub fn of(location: &'a DatasetLocation) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            Dataset::require(location).await?;
            let left = checked_run_numbers(location).await?;
            let pruned = count_pruned(location, &left).await?;
            Ok(Self {
                location,
                left,
                pruned,
                rewound_to: None,
            })
        })
    }

    /// The runs that were not read yet, oldest first.
    #[must_use]
    pub fn unread(&self) -> &[RunNumber] {
        &self.left
    }

    /// Returns true if a run that was not read yet is known to be pruned or rewound.
    #[must_use]
    pub fn is_removed(&self, run: RunNumber) -> bool {
        let is_pruned = self
            .left
            .binary_search(&run)
            .is_ok_and(|index| index < self.pruned);
        is_pruned || self.is_rewound(run)
    }

    /// Returns true if one of the rewinds read so far took an older run back.
    #[must_use]
    pub fn is_rewound(&self, run: RunNumber) -> bool {
        self.rewound_to.is_some_and(|to| run > to)
    }

    /// Returns true if all runs that were not read yet are pruned.
    #[must_use]
    pub const fn are_all_pruned(&self) -> bool {
        self.left.len() <= self.pruned
    }

    /// Reads the next older run, if its number is above `limit`.
    ///
    /// # Errors
    /// Fails if its manifest is invalid.
    pub fn next_after(
        &mut self,
        limit: RunNumber,
    ) -> BoxFuture<'_, Result<Option<(Manifest, RunState)>, Error>> {
        Box::pin(async move {
            let Some(number) = self.left.pop_if(|number| *number > limit) else {
                return Ok(None);
            };
            let manifest = read_manifest(self.location, number).await?;
            let state = self.pass(&manifest, self.left.len() < self.pruned);
            Ok(Some((manifest, state)))
        })
    }

    /// The number of pruned runs.
    #[must_use]
    pub const fn pruned(&self) -> usize {
        self.pruned
    }

    /// Returns the unread runs that readers see, newest first. It reads several manifests at a time.
    #[must_use]
    pub fn published(mut self) -> BoxStream<'a, Result<Manifest, Error>> {
        let location = self.location;
        let unpruned = std::mem::take(&mut self.left).into_iter().skip(self.pruned);
        stream::iter(unpruned.rev())
            .chunks(MAX_CONCURRENT_READS)
            .then(move |numbers| read_manifests(location, numbers))
            .flatten()
            .try_filter(move |manifest| ready(self.pass(manifest, false) == RunState::Published))
            .boxed()
    }

    /// Returns the state of the next older run, and notes the runs that it takes back.
    fn pass(&mut self, manifest: &Manifest, is_pruned: bool) -> RunState {
        let state = if self.is_rewound(manifest.number) {
            RunState::Rewound
        } else if is_pruned {
            RunState::Pruned
        } else {
            RunState::Published
        };
        if let Some(rewind) = &manifest.rewind {
            self.rewound_to = Some(self.rewound_to.map_or(rewind.to, |to| to.min(rewind.to)));
        }
        state
    }
}
