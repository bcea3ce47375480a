//! Checks a run's directory against its manifest: the exact set of names, lengths and file contents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use loader_dataset::Error as DatasetError;
use loader_dataset::commit::assemble::{Tree, list_files};
use loader_dataset::commit::prune::PrunedRun;
use loader_dataset::layout::{DOCUMENTS, MANIFEST, PRUNED, REWOUND, SUCCESS};
use loader_dataset::manifest::{Manifest, PublishedFile};
use loader_store::StorePath;

use super::files::{ColumnNames, check_file};
use super::offsets::OffsetChecker;
use super::rewinds::UNFINISHED;
use super::{Problem, Verifier};
use crate::error::Error;

/// The maximum attempts to list a run whose directories keep disappearing.
const MAX_LIST_ATTEMPTS: u32 = 100;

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
    /// Lists a run recursively. A concurrent prune may remove directories during the listing.
    async fn tree(&self, directory: &StorePath) -> Result<Tree, DatasetError> {
        for _ in 1..MAX_LIST_ATTEMPTS {
            match list_files(self.place, directory).await {
                Err(DatasetError::Store(loader_store::Error::NotFound { .. })) => {}
                listed => return listed,
            }
        }
        list_files(self.place, directory).await
    }

    /// Checks the files of a run, or that a pruned or rewound run has none.
    pub(super) async fn check_run(&mut self, manifest: &Manifest) -> Result<RunState, Error> {
        let directory = self.place.layout.run(manifest.number);
        let mut tree = self.tree(&directory).await?;
        if RunState::of(&tree) == RunState::Whole {
            let (files, problems) = (self.report.files, self.report.problems.len());
            self.check_files(manifest, &directory, &tree).await?;
            if self.report.problems.len() > problems {
                tree = self.tree(&directory).await?;
            }
            if RunState::of(&tree) == RunState::Whole {
                return Ok(RunState::Whole);
            }
            // The run was marked during the check, so missing files are expected.
            self.report.files = files;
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
            let left = "is left over in a pruned run; run `logferry prune` again to remove it";
            let marker = PrunedRun::read(self.place, manifest).await;
            (marker.map(drop).map_err(Error::from), left)
        };
        if let Err(error) = marker {
            self.add_error(error)?;
        }
        self.check_documents(directory, tree);
        for path in tree.files.keys().chain(&tree.directories) {
            if !DOCUMENTS.contains(&path.as_str()) {
                self.add(&directory.join(path), left);
            }
        }
        Ok(())
    }

    fn check_documents(&mut self, directory: &StorePath, tree: &Tree) {
        match tree.files.get(SUCCESS) {
            Some(0) => {}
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
        self.report.files += manifest.files.len();
        let mut present = Vec::new();
        for file in &manifest.files {
            // The manifest check reports paths that lead outside the run.
            let Ok(path) = directory.try_join(&file.path) else {
                continue;
            };
            match tree.files.get(&file.path) {
                None => self.add(&path, "is in the manifest but missing"),
                Some(length) if *length != file.bytes => {
                    let problem = self.wrong_length(&path, file, *length).await?;
                    self.add(&path, problem);
                }
                Some(_) => present.push((path, file.clone())),
            }
        }
        if self.options.without_data {
            return Ok(());
        }
        let all_there = present.len() == manifest.files.len();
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
        present: Vec<(StorePath, PublishedFile)>,
        all_there: bool,
    ) -> Result<(), Error> {
        let offsets = manifest.schema.coordinates;
        let audit = Arc::new(OffsetChecker::new(manifest));
        let columns = Arc::new(ColumnNames::of(manifest));
        let checks = present.into_iter().map(|(path, file)| {
            let audit = offsets.then(|| Arc::clone(&audit));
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
        if offsets && all_there {
            let uri = self.place.store.uri(directory);
            self.report.problems.extend(audit.finish(&uri));
        }
        Ok(())
    }
}
