//! The published runs, from their manifests.

mod contents;
mod rejects;
#[doc(hidden)]
pub mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::BoxFuture;
use serde::Serialize;
use uuid::Uuid;

use self::contents::ContentsDecoder;
pub use self::contents::{FileContents, OffsetSpan, RunContents};
pub use self::rejects::{Rejected, each_rejected, fold_rejected};
use crate::DatasetLocation;
use crate::commit::dataset::Dataset;
use crate::commit::latest::{
    RunListing, checked_manifest, checked_run_numbers, read_manifest, read_manifest_files,
    run_numbers,
};
use crate::commit::prune::count_pruned;
use crate::error::Error;
use crate::layout::RunNumber;
use crate::manifest::{Manifest, Rewound, SupersededFile};

/// The manifests that [`Runs::visit_published`] reads at once.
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

/// The runs that were taken back, by the manifests of the rewinds. A run whose name was freed has no marker that says so.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct RewoundRuns(Vec<Range<RunNumber>>);

impl RewoundRuns {
    /// Reads all manifests, and passes over damaged ones.
    ///
    /// # Errors
    /// Any store error.
    pub async fn read(location: &DatasetLocation) -> Result<Self, Error> {
        let mut spans = Vec::new();
        for number in RunListing::read(location).await?.numbers {
            match read_manifest(location, number).await {
                Ok(run) => spans.extend(run.rewind.map(|rewind| rewind.to.next()..number)),
                Err(Error::Damaged { .. } | Error::Inconsistent { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self(spans))
    }

    #[must_use]
    pub fn contains(&self, run: RunNumber) -> bool {
        self.0.iter().any(|span| span.contains(&run))
    }
}

/// The runs of a dataset, newest first. It holds one manifest at a time.
#[derive(Debug)]
pub struct Runs<'a> {
    location: &'a DatasetLocation,
    /// The runs that were not read yet, oldest first.
    left: Vec<RunNumber>,
    pruned: usize,
    /// The manifest of the last of them, if it was read ahead.
    peeked: Option<Manifest>,
    /// The oldest target of the rewinds read so far. All runs after it were taken back.
    rewound_to: Option<RunNumber>,
    /// The paths of the files that the retries read so far supersede, by their run.
    superseded: BTreeMap<Uuid, BTreeSet<String>>,
}

impl<'a> Runs<'a> {
    /// Lists the runs.
    ///
    /// # Errors
    /// [`Error::NoDataset`] or any store error.
    pub fn of(location: &'a DatasetLocation) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            Dataset::require(location).await?;
            Self::numbered(location, checked_run_numbers(location).await?).await
        })
    }

    /// Like [`Self::of`], but the newest runs may be missing.
    ///
    /// # Errors
    /// Any store error.
    pub async fn remaining(location: &'a DatasetLocation) -> Result<Self, Error> {
        Self::numbered(location, run_numbers(location).await?).await
    }

    async fn numbered(location: &'a DatasetLocation, left: Vec<RunNumber>) -> Result<Self, Error> {
        Ok(Self {
            location,
            pruned: count_pruned(location, &left).await?,
            left,
            rewound_to: None,
            superseded: BTreeMap::new(),
            peeked: None,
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

    /// Returns true if one of the retries read so far supersedes a file of an older run.
    #[must_use]
    pub fn is_superseded(&self, run: Uuid, path: &str) -> bool {
        self.superseded
            .get(&run)
            .is_some_and(|paths| paths.contains(path))
    }

    /// Returns true if all runs that were not read yet are pruned.
    #[must_use]
    pub const fn are_all_pruned(&self) -> bool {
        self.left.len() <= self.pruned
    }

    /// Reads the manifest that [`Self::next_after`] returns next.
    #[doc(hidden)]
    pub async fn peek(&mut self) -> Result<Option<Manifest>, Error> {
        if let Some(number) = self.left.last() {
            self.peeked = Some(read_manifest(self.location, *number).await?);
        }
        Ok(self.peeked.clone())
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
            let manifest = match self.peeked.take() {
                Some(manifest) => manifest,
                None => read_manifest(self.location, number).await?,
            };
            let state = self.pass(
                number,
                manifest.rewind.as_ref(),
                manifest.superseded(),
                self.left.len() < self.pruned,
            );
            Ok(Some((manifest, state)))
        })
    }

    /// The number of pruned runs.
    #[must_use]
    pub const fn pruned(&self) -> usize {
        self.pruned
    }

    /// The number of runs before the newest unread one that do not exist. Runs are numbered from 1 without gaps.
    #[must_use]
    pub fn missing(&self) -> u64 {
        let newest = self.left.last().map_or(0, |run| run.0);
        newest.saturating_sub(self.left.len() as u64)
    }

    /// Calls `visit` with each unread run that readers see, newest first. It reads several manifests at a time.
    ///
    /// # Errors
    /// Fails if a manifest is invalid.
    pub async fn visit_published(
        mut self,
        visit: impl FnMut(RunContents<'_>),
    ) -> Result<(), Error> {
        self.visit_after(RunNumber(0), visit).await
    }

    /// Counts the unread runs up to this one that are not pruned.
    fn unpruned_through(&self, last: RunNumber) -> usize {
        self.left
            .partition_point(|run| *run <= last)
            .saturating_sub(self.pruned)
    }

    async fn visit_after(
        &mut self,
        limit: RunNumber,
        mut visit: impl FnMut(RunContents<'_>),
    ) -> Result<(), Error> {
        let location = self.location;
        let first = self.pruned + self.unpruned_through(limit);
        let unpruned = self.left.split_off(first.min(self.left.len()));
        let mut decoder = ContentsDecoder::default();
        for numbers in unpruned.rchunks(MAX_CONCURRENT_READS) {
            let files = Box::pin(read_manifest_files(location, numbers)).await?;
            for (number, file) in numbers.iter().copied().zip(files).rev() {
                let path = location.layout.manifest(number);
                let mut run =
                    checked_manifest(path, number, decoder.decode(&file), |run| run.number)?;
                if self.pass(number, run.rewind.as_ref(), &run.retry, false) == RunState::Published
                {
                    run.files
                        .retain(|file| !self.is_superseded(run.uuid, &file.path));
                    visit(run);
                }
            }
        }
        Ok(())
    }

    /// Returns the state of the next older run, and notes the runs that it takes back and the files that it supersedes.
    fn pass(
        &mut self,
        run: RunNumber,
        rewind: Option<&Rewound>,
        retry: &[SupersededFile],
        is_pruned: bool,
    ) -> RunState {
        let state = if self.is_rewound(run) {
            RunState::Rewound
        } else if is_pruned {
            RunState::Pruned
        } else {
            RunState::Published
        };
        for file in retry.iter().filter(|_| state != RunState::Rewound) {
            self.superseded
                .entry(file.run.uuid)
                .or_default()
                .insert(file.path.clone());
        }
        if let Some(rewind) = rewind {
            self.rewound_to = Some(self.rewound_to.map_or(rewind.to, |to| to.min(rewind.to)));
        }
        state
    }
}
