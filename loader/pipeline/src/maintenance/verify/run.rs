//! Checks a run's directory against its manifest: the exact set of names, lengths and file contents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use loader_dataset::Error as DatasetError;
use loader_dataset::commit::prune::PrunedRun;
use loader_dataset::commit::run_log::{Tree, list_files};
use loader_dataset::layout::{DOCUMENTS, MANIFEST, PRUNED, REWOUND, RunNumber, SUCCESS};
use loader_dataset::manifest::{Manifest, PublishedFile};
use loader_dataset::removals::{ErasedRows, Removals};
use loader_store::StorePath;
use loader_store::ops;

use super::files::{ColumnNames, check_file};
use super::offsets::{OffsetChecker, OffsetSets};
use super::rewinds::UNFINISHED;
use super::{Problem, Verifier};
use crate::error::Error;

/// The descriptions of files that a prune has recorded, but not removed.
pub(super) const RUN_NOT_PRUNED: &str =
    "is left over in a pruned run; run `logferry prune` again to remove it";
pub(super) const DAY_NOT_PRUNED: &str =
    "is left over from a prune by date; run that command again to remove it";

/// The maximum attempts to list a run whose directories keep disappearing.
const MAX_LIST_ATTEMPTS: u32 = 100;

/// The maximum checks of a run that other commands keep changing.
const MAX_CHECKS: u32 = 5;

/// The changes to the files of published runs.
#[derive(Debug, Default)]
pub(super) struct RunRemovals {
    files: Removals,
    erased: BTreeMap<RunNumber, OffsetSets>,
    /// True once a damaged record has been reported.
    is_damaged: bool,
}

/// The state of a run's data, by its markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunState {
    Whole,
    Pruned,
    TakenBack,
}

impl RunState {
    fn of(tree: &Tree) -> Self {
        match [REWOUND, PRUNED].map(|marker| tree.files.contains_key(marker)) {
            [true, _] => Self::TakenBack,
            [false, true] => Self::Pruned,
            [false, false] => Self::Whole,
        }
    }
}

impl Verifier<'_> {
    /// Lists a run's directory, and adds the files outside it that the manifest names.
    async fn tree_of(&self, run: &Manifest) -> Result<Tree, DatasetError> {
        let place = self.place;
        let Some(mut tree) = self.list_directory(run).await? else {
            let files = [(SUCCESS.to_owned(), 0)].into();
            return Ok(Tree {
                files,
                ..Tree::default()
            });
        };
        let places = place.run_files(run.number, run.table.as_ref());
        let mut outside = BTreeMap::new();
        let mut is_listed = true;
        for directory in places.data.iter().chain(&places.rejected) {
            match ops::list_below(&*place.store, directory).await {
                Err(error) if error.is_denial() => is_listed = false,
                listed => outside.extend(listed?.into_iter().map(|file| (file.path, file.len))),
            }
        }
        for file in &run.files {
            let Some(path) =
                places.outside(self.removals.files.located(run.number, file).stored_path())
            else {
                continue;
            };
            let length = match outside.get(&path) {
                None if !is_listed => place.store.stat(&path).await?.map(|entry| entry.len),
                listed => listed.copied(),
            };
            tree.files
                .extend(length.map(|length| (file.path.clone(), length)));
        }
        Ok(tree)
    }

    /// Lists a run recursively, unless it is only in its pack. Other commands may remove directories during the listing.
    async fn list_directory(&self, run: &Manifest) -> Result<Option<Tree>, DatasetError> {
        let mut attempts = 1..MAX_LIST_ATTEMPTS;
        while !self.is_freed(run).await? {
            match list_files(self.place, &self.place.layout.run(run.number)).await {
                Err(DatasetError::Store(loader_store::Error::NotFound { .. }))
                    if attempts.next().is_some() => {}
                listed => return listed.map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the records of erasures and prunes by date. Returns true if there are new ones.
    pub(super) async fn read_removals(&mut self) -> Result<bool, Error> {
        let mut erased: BTreeMap<_, OffsetSets> = BTreeMap::new();
        let mut visit = |_, rows: ErasedRows| {
            if rows.in_table.is_none() {
                let offsets = erased
                    .entry(rows.run)
                    .or_default()
                    .entry((rows.topic, rows.partition))
                    .or_default();
                offsets.extend(rows.offsets.into_iter().map(i64::cast_unsigned));
            }
        };
        match Removals::read_since(self.place, i64::MIN, &mut visit).await {
            Ok(files) => {
                let is_new = files != self.removals.files;
                self.removals = RunRemovals {
                    files,
                    erased,
                    is_damaged: false,
                };
                Ok(is_new)
            }
            Err(_) if self.removals.is_damaged => Ok(false),
            Err(error) => {
                self.removals.is_damaged = true;
                self.add_error(error).map(|()| false)
            }
        }
    }

    /// Checks the files of a run, or that a pruned or rewound run has none.
    pub(super) async fn check_run(&mut self, manifest: &Manifest) -> Result<RunState, Error> {
        if self.is_freed_and_rewound(manifest).await? {
            return Ok(RunState::TakenBack);
        }
        let directory = self.place.layout.run(manifest.number);
        let (mut tree, mut attempts) = (self.tree_of(manifest).await?, 1..MAX_CHECKS);
        while RunState::of(&tree) == RunState::Whole {
            let problems = self.report.problems.len();
            let counts = (
                self.report.files,
                self.report.pruned_files,
                self.report.erased_rows,
            );
            self.check_files(manifest, &directory, &tree).await?;
            if self.report.problems.len() == problems {
                return Ok(RunState::Whole);
            }
            let checked = std::mem::replace(&mut tree, self.tree_of(manifest).await?);
            let has_changed = self.read_removals().await? || checked != tree;
            if !has_changed || (attempts.next().is_none() && RunState::of(&tree) == RunState::Whole)
            {
                return Ok(RunState::Whole);
            }
            // Another command has changed the run during the check.
            (
                self.report.files,
                self.report.pruned_files,
                self.report.erased_rows,
            ) = counts;
            self.report.problems.truncate(problems);
        }
        self.check_emptied(manifest, &directory, &tree).await?;
        Ok(RunState::of(&tree))
    }

    /// A marked run holds its documents and nothing else.
    async fn check_emptied(
        &mut self,
        manifest: &Manifest,
        directory: &StorePath,
        tree: &Tree,
    ) -> Result<(), Error> {
        let (marker, left) = if RunState::of(tree) == RunState::TakenBack {
            (self.check_rewound_marker(manifest).await, UNFINISHED)
        } else {
            self.report.pruned_runs += 1;
            let marker = PrunedRun::read(self.place, manifest).await;
            (marker.map(drop).map_err(Error::from), RUN_NOT_PRUNED)
        };
        if let Err(error) = marker {
            self.add_error(error)?;
        }
        self.check_documents(directory, tree);
        for path in tree.files.keys().chain(&tree.directories) {
            if !DOCUMENTS.contains(&path.as_str()) && !manifest.is_of_table(path) {
                self.add(&directory.join(path), left);
            }
        }
        Ok(())
    }

    fn check_documents(&mut self, directory: &StorePath, tree: &Tree) {
        match tree.files.get(SUCCESS) {
            Some(0) => {}
            None if self.place.is_in_bucket() => {}
            Some(bytes) => self.add(
                &directory.join(SUCCESS),
                format!("has {bytes} bytes, but must be empty"),
            ),
            None => self.add(&directory.join(SUCCESS), "is missing"),
        }
    }

    /// Checks names and lengths, then file contents.
    async fn check_files(
        &mut self,
        manifest: &Manifest,
        directory: &StorePath,
        tree: &Tree,
    ) -> Result<(), Error> {
        self.check_documents(directory, tree);
        self.check_unlisted(manifest, directory, tree);
        let mut present = Vec::new();
        for file in &manifest.files {
            // The manifest check reports paths that lead outside the run.
            let Ok(path) = self
                .place
                .file(manifest, self.removals.files.located(manifest.number, file))
            else {
                self.report.files += 1;
                continue;
            };
            let (length, removals) = (tree.files.get(&file.path), &self.removals.files);
            if removals.is_file_pruned(manifest, file) {
                self.report.pruned_files += 1;
                if length.is_some() {
                    self.add(&path, DAY_NOT_PRUNED);
                }
                continue;
            }
            // The table decides which of its files must exist.
            if length.is_none() && manifest.is_of_table(&file.path) {
                continue;
            }
            self.report.files += 1;
            let versions = removals.versions(manifest.number, &file.path).to_vec();
            let mut fitting = versions
                .iter()
                .rev()
                .chain([file])
                .filter(|version| Some(&version.bytes) == length);
            let mut current = fitting.next().cloned();
            if fitting.next().is_some() && !self.options.without_data {
                current = removals
                    .identify(self.place, manifest, file)
                    .await?
                    .cloned()
                    .or(current);
            }
            let expected = versions.last().unwrap_or(file).clone();
            match (length, current) {
                (None, _) => self.add(&path, "is in the manifest but missing"),
                (Some(length), None) => {
                    let problem = self.wrong_length(&path, &expected, *length).await?;
                    self.add(&path, problem);
                }
                (Some(_), Some(current)) => {
                    self.report.erased_rows += file.rows.saturating_sub(current.rows);
                    let is_replaced = current.rows < file.rows;
                    present.push((path, (current, is_replaced)));
                }
            }
        }
        if self.options.without_data {
            return Ok(());
        }
        let removed = manifest
            .converted
            .as_ref()
            .map_or(0, |origin| origin.removed_rows + origin.removed_rejected);
        self.report.removed_before_conversion += removed;
        let all_there = present.len() == manifest.files.len() && removed == 0;
        self.check_contents(manifest, directory, present, all_there)
            .await
    }

    async fn wrong_length(
        &self,
        path: &StorePath,
        file: &PublishedFile,
        length: u64,
    ) -> Result<String, Error> {
        let followed = self.place.store.stat(path).await?;
        if followed.is_some_and(|entry| entry.len != length) {
            return Ok("is a link, not a file".to_owned());
        }
        Ok(format!(
            "has {length} bytes, the manifest says {}",
            file.bytes
        ))
    }

    /// Reports entries that are not in the manifest.
    fn check_unlisted(&mut self, manifest: &Manifest, directory: &StorePath, tree: &Tree) {
        let mut directories = BTreeSet::new();
        let mut files = BTreeSet::from([MANIFEST, SUCCESS]);
        for file in &manifest.files {
            files.insert(file.path.as_str());
            for (at, _) in file.path.match_indices('/') {
                directories.extend(file.path.get(..at));
            }
        }
        let strange = |found: &String, known: &BTreeSet<&str>| !known.contains(found.as_str());
        let found = tree.files.keys().filter(|path| strange(path, &files));
        let found = found.chain(
            tree.directories
                .iter()
                .filter(|path| strange(path, &directories)),
        );
        for path in found {
            self.add(&directory.join(path), "is not in the manifest");
        }
    }

    async fn check_contents(
        &mut self,
        manifest: &Manifest,
        directory: &StorePath,
        present: Vec<(StorePath, (PublishedFile, bool))>,
        all_there: bool,
    ) -> Result<(), Error> {
        let offsets = manifest.schema.coordinates;
        let checkers = OffsetChecker::of_run(manifest);
        let columns = Arc::new(ColumnNames::of(manifest));
        let checks = present.into_iter().map(|(path, file)| {
            let audit = checkers
                .get(file.0.task as usize)
                .or_else(|| checkers.first())
                .filter(|_| offsets)
                .cloned();
            check_file(self.place, path, file, Arc::clone(&columns), audit)
        });
        let mut files = futures::stream::iter(checks).buffer_unordered(self.options.threads.max(1));
        let mut problems: BTreeMap<String, Vec<Problem>> = BTreeMap::new();
        while let Some(found) = files.try_next().await? {
            for problem in found {
                let of_file = problems.entry(problem.path.clone()).or_default();
                of_file.push(problem);
            }
        }
        drop(files);
        self.report
            .problems
            .extend(problems.into_values().flatten());
        self.report.offsets_proved &= offsets;
        if offsets {
            let erased = self.removals.erased.get(&manifest.number);
            let problems = checkers
                .iter()
                .flat_map(|checker| checker.finish(erased, all_there, &checkers));
            for problem in Vec::from_iter(problems) {
                self.add(directory, problem);
            }
        }
        Ok(())
    }
}
