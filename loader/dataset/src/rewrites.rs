//! The hidden directory in which a rewrite is prepared. docs/internals/rewrite-protocol.md has the rules.
//!
//! ```text
//! .logferry/rewrites/<id>/
//!   note.json              the columns that it changes
//!   000042.00000/          a batch of the replacements for run 42: 00003.part, …, and batch.json
//!   000042.manifest        the manifest that run 42 gets with them
//!   versions.json          the replacements of files from which rows were erased
//!   <uuid>.files           for a table instead: a batch of its files, each with its replacement
//! ```
//! Everything enters it by a rename from a staging directory, so a writer that has lost its own can add nothing.

#![expect(
    clippy::missing_errors_doc,
    reason = "internal to logferry; any call to the store can fail"
)]

use std::collections::BTreeMap;

use loader_rows::columns::TableSchema;
use loader_rows::untaken::Untaken;
use loader_store::StorePath;
use loader_store::ops::{self, PendingFile};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::commit::latest::read_manifest;
use crate::commit::run_log::trash::trash;
use crate::commit::run_log::{hand_over, list_directories};
use crate::commit::run_removal::is_removed;
use crate::commit::staging::Staging;
use crate::envelope::{self, Document};
use crate::layout::RunNumber;
use crate::manifest::{ColumnRewrite, Manifest};
use crate::removals::Removals;
use crate::{DatasetLocation, Error, failpoint};

const NOTE: &str = "note.json";
const MANIFEST_SUFFIX: &str = "manifest";

/// The name of a [`RunBatch`] in its directory.
const BATCH: &str = "batch.json";

/// The most files in one batch. A kill loses no more than a batch.
pub const BATCH_FILES: usize = 100;
/// The size of the originals at which a batch ends.
pub const BATCH_BYTES: u64 = 256 << 20;

/// The description of a rewrite that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RewriteNote {
    /// The record that its run will carry.
    pub rewrite: ColumnRewrite,
    /// The columns that the rewritten runs of a plain dataset get.
    pub target: TableSchema,
}

impl Document for RewriteNote {
    const FORMAT: &'static str = "logferry-rewrite";
    const VERSION: u32 = 1;
}

impl RewriteNote {
    /// Returns the note of the rewrite that is at work or was interrupted. A damaged one counts as none.
    pub async fn read(location: &DatasetLocation) -> Result<Option<Self>, Error> {
        for directory in RewriteDirectory::all(location).await? {
            match envelope::read(&*location.store, &directory.path.join(NOTE)).await {
                Ok(None) | Err(Error::Damaged { .. }) => {}
                read => return read,
            }
        }
        Ok(None)
    }

    /// Creates the rewrite's directory with this note.
    pub async fn write(&self, location: &DatasetLocation, staging: &Staging) -> Result<(), Error> {
        let directory = RewriteDirectory::new(location, self.rewrite.id);
        ops::make_all_directories(&*location.store, &directory.path).await?;
        directory
            .put(staging, &directory.path.join(NOTE), self)
            .await
    }
}

/// The replacements for some files of a plain run.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunBatch {
    /// The replacements by the positions of their originals in the manifest.
    pub files: BTreeMap<usize, PreparedFile>,
    /// The values of the changed fields that they have in the rest column.
    pub leftovers: Untaken,
}

impl Document for RunBatch {
    const FORMAT: &'static str = "logferry-rewritten-files";
    const VERSION: u32 = 1;
}

/// One replacement.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparedFile {
    /// The checksum of the file that it was made from.
    pub original: String,
    /// Its rows.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    /// Its own checksum.
    pub checksum: String,
}

impl RunBatch {
    /// Returns the name of the replacement for the file at this position in the manifest.
    #[must_use]
    pub fn file_name(position: usize) -> String {
        format!("{position:05}.part")
    }

    pub(crate) fn position_of(file_name: &str) -> Option<usize> {
        file_name.strip_suffix(".part")?.parse().ok()
    }

    /// Stores this record beside its files, which lie in a staging directory, and renames their directory to `target`.
    pub async fn store(
        &self,
        location: &DatasetLocation,
        files: &StorePath,
        target: &StorePath,
    ) -> Result<(), Error> {
        let store = &*location.store;
        store
            .put(&files.join(BATCH), envelope::encode(self)?)
            .await?;
        failpoint!("fix.written");
        Ok(hand_over(store, files, target).await?)
    }

    /// Reads the batch in a directory. Returns `None` unless it is whole, and all its originals are unchanged.
    pub async fn read_if_current(
        location: &DatasetLocation,
        directory: &StorePath,
        run: &Manifest,
        removals: &Removals,
    ) -> Result<Option<Self>, Error> {
        let batch: Self = match envelope::read(&*location.store, &directory.join(BATCH)).await {
            Ok(None) | Err(Error::Damaged { .. }) => return Ok(None),
            Ok(Some(batch)) => batch,
            Err(error) => return Err(error),
        };

        for (position, prepared) in &batch.files {
            let file = run.files.get(*position);
            let Some(file) = file.filter(|file| !removals.is_file_pruned(run, file)) else {
                return Ok(None);
            };
            let erased = removals
                .replacement(location, run.number, &file.path)
                .await?;
            if erased.unwrap_or(file).checksum != prepared.original {
                return Ok(None);
            }
        }
        Ok(Some(batch))
    }
}

/// The entries that a rewrite has for one plain run.
#[derive(Debug, Default)]
pub struct PreparedRun {
    /// The directories of its batches.
    pub batches: Vec<StorePath>,
    /// True if it has its new manifest, which is written after all batches and deleted before any.
    pub is_complete: bool,
}

/// The directory of one rewrite.
#[derive(Debug, Clone)]
pub struct RewriteDirectory<'a> {
    location: &'a DatasetLocation,
    /// Its path.
    pub path: StorePath,
}

impl<'a> RewriteDirectory<'a> {
    /// Names the directory of the rewrite with this id.
    #[must_use]
    pub fn new(location: &'a DatasetLocation, id: Uuid) -> Self {
        let path = location.layout.rewrites().join(&id.to_string());
        Self { location, path }
    }

    /// Lists the directories of all rewrites. There is more than one only after a kill or a pause.
    pub async fn all(location: &'a DatasetLocation) -> Result<Vec<Self>, Error> {
        let listed = list_directories(&*location.store, &location.layout.rewrites()).await?;
        let directory = |path| Self { location, path };
        Ok(listed
            .into_iter()
            .map(|entry| directory(entry.path))
            .collect())
    }

    /// The path of a run's new manifest.
    #[must_use]
    pub fn manifest(&self, run: RunNumber) -> StorePath {
        self.path.join(&format!("{run}.{MANIFEST_SUFFIX}"))
    }

    /// The directory of the batch that begins with the file at this position in the manifest.
    #[must_use]
    pub fn batch(&self, run: RunNumber, first: usize) -> StorePath {
        self.path.join(&format!("{run}.{first:05}"))
    }

    /// The path of the record that names the replacements of files from which rows were erased.
    #[must_use]
    pub fn versions(&self) -> StorePath {
        self.path.join("versions.json")
    }

    /// Lists the entries for plain runs.
    pub async fn runs(&self) -> Result<BTreeMap<RunNumber, PreparedRun>, Error> {
        let mut runs = BTreeMap::<_, PreparedRun>::new();
        for entry in ops::list_if_any(&*self.location.store, &self.path).await? {
            let (number, suffix) = entry.name().split_once('.').unwrap_or_default();
            let Ok(number) = number.parse() else { continue };

            let run = runs.entry(RunNumber(number)).or_default();
            match suffix {
                MANIFEST_SUFFIX => run.is_complete = true,
                _ => run.batches.push(entry.path.clone()),
            }
        }
        Ok(runs)
    }

    /// Stores a document at a path in the directory, by way of a staging directory.
    pub async fn put<D: Document + Sync>(
        &self,
        staging: &Staging,
        path: &StorePath,
        document: &D,
    ) -> Result<(), Error> {
        let store = &*self.location.store;
        let bytes = envelope::encode(document)?;
        let file = PendingFile::write(store, staging.paths().directory(), ".tmp", &bytes).await?;
        Ok(file.put_atomic(path).await?)
    }

    /// Takes a path out of the directory, or the directory itself, and deletes it. The way through the staging directory
    /// keeps a writer that was paused from deleting what another has committed since.
    pub async fn remove(&self, staging: &Staging, path: &StorePath) -> Result<(), Error> {
        let store = &*self.location.store;
        if self.location.is_in_bucket() {
            return Ok(ops::delete(store, path).await?);
        }
        if store.stat(path).await?.is_none() {
            return Ok(());
        }

        let aside = staging.unique_path();
        hand_over(store, path, &aside).await?;
        Ok(ops::delete(store, &aside).await?)
    }

    /// Deletes the replacements whose originals have changed or gone, because they may hold erased rows.
    pub async fn remove_outdated(&self, staging: &Staging) -> Result<(), Error> {
        let location = self.location;
        let removals = Removals::read(location).await?;

        for (number, prepared) in self.runs().await? {
            let run = match is_removed(location, number).await? {
                true => None,
                false => Some(read_manifest(location, number).await?),
            };
            for batch in &prepared.batches {
                if let Some(run) = &run
                    && RunBatch::read_if_current(location, batch, run, &removals)
                        .await?
                        .is_some()
                {
                    continue;
                }
                self.remove(staging, &self.manifest(number)).await?;
                self.remove(staging, batch).await?;
            }
        }
        Ok(())
    }

    /// Deletes the directory of a rewrite that is finished.
    pub async fn delete(&self) -> Result<(), Error> {
        Ok(trash(self.location, &self.path).await?)
    }
}
