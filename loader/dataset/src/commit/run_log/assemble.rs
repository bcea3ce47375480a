//! Assembles a run: moves the files of the winning attempts into `out-N`, writes the manifest outside it and
//! renames it in, then compares the directory with the manifest.
//!
//! No file is ever opened inside `out-N`: an open file follows a rename, so a paused writer could modify a
//! published run. Every step can be repeated after a crash, by this driver or by one that took over.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::FutureExt as _;
use loader_store::ops::{self, PendingFile};
use loader_store::{EntryKind, StorePath};
use uuid::Uuid;

use crate::commit::compose::CompletedTasks;
use crate::commit::staging::Staging;
use crate::error::Error;
use crate::layout::{MANIFEST, SUCCESS};
use crate::manifest::Manifest;
use crate::manifest::PublishedFile;
use crate::run_files::RunFiles;
use crate::{DatasetLocation, envelope, failpoint};

/// Moves everything into `out-N` for `manifest`'s number and writes the manifest.
///
/// # Errors
/// [`Error::Fenced`] if the staging directory was taken over; [`Error::Inconsistent`] if a file is neither in
/// its attempt's directory nor at its target with the right length.
pub async fn assemble(
    location: &DatasetLocation,
    staging: &Staging,
    completed: &CompletedTasks,
    manifest: &Manifest,
) -> Result<(), Error> {
    let assembly = RunAssembler {
        location,
        staging,
        out: staging.paths().out(manifest.number),
        places: location.run_files(manifest.number, manifest.table.as_ref()),
    };

    assembly.prepare_out_directory().await?;
    failpoint!("assemble.out_made");

    assembly.move_files(completed).await?;
    failpoint!("assemble.moved");

    assembly.write_documents(manifest).await?;

    // This comes last, because the rename publishes whatever the directory holds.
    assembly.require_listed_files(manifest).await?;
    failpoint!("assemble.compared");
    Ok(())
}

struct RunAssembler<'a> {
    location: &'a DatasetLocation,
    staging: &'a Staging,
    out: StorePath,
    places: RunFiles,
}

impl RunAssembler<'_> {
    fn holds(&self, file: &PublishedFile) -> bool {
        self.places.outside(&file.path).is_none()
    }

    /// Creates `out-N`, or renames an `out-…` that was started for another run number.
    async fn prepare_out_directory(&self) -> Result<(), Error> {
        let store = &self.location.store;
        for entry in store.list(self.staging.paths().directory()).await? {
            let begun = crate::layout::StagingLayout::out_number(entry.path.name());
            if begun.is_some() && entry.path != self.out {
                ops::rename_idempotent(&**store, &entry.path, &self.out).await?;
                return Ok(());
            }
        }
        self.mkdir(&self.out).await
    }

    /// Creates one directory unless it exists.
    async fn mkdir(&self, path: &StorePath) -> Result<(), Error> {
        ops::make_directory(&*self.location.store, path)
            .await
            .map_err(|e| self.staging.fenced_if_gone(e))
    }

    async fn move_files(&self, completed: &CompletedTasks) -> Result<(), Error> {
        self.make_directories(completed).await?;

        let mut moves = Vec::new();
        for (task, report) in &completed.reports {
            for (name, file) in report.files.iter().filter(|(_, file)| self.holds(file)) {
                let moving = async {
                    let from = self.staging.paths().done(*task).join(name);
                    // The waiting moves stay small.
                    Box::pin(self.move_file(&from, &self.out.join(&file.path), file.bytes)).await?;
                    failpoint!("assemble.file_moved");
                    Ok(())
                };
                moves.push(moving.boxed());
            }
        }
        ops::concurrently(moves).await.map(drop)
    }

    /// Creates the directories between `out-N` and the files, level by level. Creating missing parents would bring back a
    /// staging directory that was taken over.
    async fn make_directories(&self, completed: &CompletedTasks) -> Result<(), Error> {
        for level in 0.. {
            let files = completed
                .reports
                .values()
                .flat_map(|report| report.files.values())
                .filter(|file| self.holds(file));
            let directories: BTreeSet<_> = files
                .filter_map(|file| file.path.get(..file.path.match_indices('/').nth(level)?.0))
                .collect();
            if directories.is_empty() {
                break;
            }
            let calls = directories.into_iter().map(|directory| {
                async move { self.mkdir(&self.out.join(directory)).await }.boxed()
            });
            ops::concurrently(calls.collect()).await?;
        }
        Ok(())
    }

    /// Moves a file. A missing source is accepted only if the target already exists with the right length.
    async fn move_file(&self, from: &StorePath, to: &StorePath, length: u64) -> Result<(), Error> {
        let store = &self.location.store;
        let refused = match ops::rename_idempotent(&**store, from, to).await {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        match refused {
            loader_store::Error::NotFound { .. }
            | loader_store::Error::AlreadyExists { .. }
            | loader_store::Error::ParentMissing { .. } => {}
            ref error if error.kind() == loader_store::ErrorKind::Ambiguous => {}
            other => return Err(other.into()),
        }
        match store.stat(to).await? {
            Some(entry) if entry.kind == EntryKind::File && entry.len == length => Ok(()),
            Some(entry) => Err(Error::Inconsistent {
                path: to.clone(),
                problem: format!("has {} bytes, the attempt wrote {length}", entry.len),
            }),
            None if !self.staging.exists().await? => Err(self.staging.gone()),
            None => Err(refused.into()),
        }
    }

    /// Writes the manifest and `_SUCCESS` next to `out-N`, closes them, and renames them into it.
    async fn write_documents(&self, manifest: &Manifest) -> Result<(), Error> {
        self.write_document(MANIFEST, envelope::encode(manifest)?)
            .await?;
        failpoint!("assemble.manifest_in");
        self.write_document(SUCCESS, Bytes::new()).await
    }

    async fn write_document(&self, name: &str, bytes: Bytes) -> Result<(), Error> {
        let store = &self.location.store;
        let staging = self.staging.paths().directory();
        let target = self.out.join(name);
        let file = PendingFile::write(&**store, staging, name, &bytes)
            .await
            .map_err(|e| self.staging.fenced_if_gone(e))?;
        failpoint!("assemble.document_beside");
        match file.put_if_absent(&target).await {
            Err(loader_store::Error::AlreadyExists { .. }) => {
                // Left by an assembly for another base or by a dead driver, so move it away first.
                let old = staging.join(&format!("old-{}{name}", Uuid::new_v4()));
                ops::rename_idempotent(&**store, &target, &old).await?;
                failpoint!("assemble.document_out");
                file.put_if_absent(&target).await?;
            }
            renamed => renamed.map_err(|e| self.staging.fenced_if_gone(e))?,
        }
        Ok(())
    }

    /// Checks that the names and lengths in `out-N` match the manifest exactly.
    async fn require_listed_files(&self, manifest: &Manifest) -> Result<(), Error> {
        let found = list_files(self.location, &self.out).await?.files;
        let mut expected: BTreeMap<String, Option<u64>> = manifest
            .files
            .iter()
            .filter(|file| self.holds(file))
            .map(|file| (file.path.clone(), Some(file.bytes)))
            .collect();
        expected.insert(MANIFEST.to_owned(), None);
        expected.insert(SUCCESS.to_owned(), Some(0));
        for (path, length) in &found {
            let wrong = match expected.remove(path) {
                Some(Some(expected)) if expected != *length => {
                    format!("has {length} bytes, the manifest says {expected}")
                }
                Some(_) => continue,
                None => "is not in the manifest".to_owned(),
            };
            return Err(Error::Inconsistent {
                path: self.out.join(path),
                problem: wrong,
            });
        }
        match expected.keys().next() {
            Some(missing) => Err(Error::Inconsistent {
                path: self.out.join(missing),
                problem: "is in the manifest but missing".to_owned(),
            }),
            None => Ok(()),
        }
    }
}

/// The recursive contents of a directory, by relative path.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Tree {
    /// Files with their lengths.
    pub files: BTreeMap<String, u64>,
    /// Directories, including empty ones.
    pub directories: BTreeSet<String>,
}

/// Lists `directory` recursively.
///
/// # Errors
/// Any store error.
pub async fn list_files(location: &DatasetLocation, directory: &StorePath) -> Result<Tree, Error> {
    let mut tree = Tree::default();
    if location.is_in_bucket() {
        let keys = ops::list_below(&*location.store, directory).await?;
        tree.files.extend(
            keys.iter()
                .filter_map(|key| Some((key.path.relative_to(directory)?.to_owned(), key.len))),
        );
        return Ok(tree);
    }
    let mut open = vec![(directory.clone(), String::new())];
    while !open.is_empty() {
        let level = std::mem::take(&mut open);
        let listings = ops::concurrently(
            level
                .iter()
                .map(|(at, _)| location.store.list(at))
                .collect(),
        )
        .await?;
        for ((_, prefix), entries) in level.iter().zip(listings) {
            for entry in entries {
                let path = format!("{prefix}{}", entry.path.name());
                match entry.kind {
                    EntryKind::Directory => {
                        open.push((entry.path.clone(), format!("{path}/")));
                        tree.directories.insert(path);
                    }
                    EntryKind::File => {
                        tree.files.insert(path, entry.len);
                    }
                }
            }
        }
    }
    Ok(tree)
}
