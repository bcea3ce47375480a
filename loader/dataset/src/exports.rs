//! The copy of a dataset's complete hours in directories of their own. docs/internals/export-protocol.md has the rules.
//!
//! ```text
//! <dataset>/.logferry/export.json       the settings
//! <dataset>/.logferry/export-floors/    the steps that can no longer be undone
//! <root>/_export/head.json              the dataset that may write here, and its last step
//! <root>/_export/000042.json            the record of the step of run 42
//! <root>/dt=…/hour=…/{run-000042-….parquet, _SUCCESS}
//! ```
//! Every change below the root is a rename out of or into a staging directory, so a writer that has lost its own can make none.

#![expect(
    clippy::missing_errors_doc,
    reason = "internal to logferry; any call to the store can fail"
)]

mod floor;
mod record;
mod steps;

use loader_store::ops::{self, PendingFile};
use loader_store::{Error as StoreError, StorePath};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::floor::PruneGuard;
pub use self::record::{ExportPosition, ExportedFile, FileColumns, FileVersion, StepRecord};
pub use self::steps::{Replacement, StoredVersion};
use crate::commit::dataset::Dataset;
use crate::commit::latest::{has_run, read_manifest};
use crate::commit::rewind_cleanup::is_rewound;
use crate::commit::run_log::hand_over;
use crate::commit::staging::Staging;
use crate::envelope::{self, Document};
use crate::layout::{Layout, RunNumber};
use crate::manifest::RunRef;
use crate::{DatasetLocation, Error};

/// The directory of an export's documents, which readers skip.
const RECORDS: &str = "_export";
const HEAD: &str = "head.json";

/// The settings that a dataset's first export has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportSettings {
    /// The path of the root in the dataset's store.
    pub root: String,
    /// The job's `[export]` for this dataset. It is opaque to this crate.
    pub config: serde_json::Value,
    /// The time of the first export, in milliseconds since the epoch.
    pub since_ms: i64,
}

impl Document for ExportSettings {
    const FORMAT: &'static str = "logferry-export-settings";
    const VERSION: u32 = 1;
}

impl ExportSettings {
    /// Returns `None` for a dataset without an export.
    pub async fn read(location: &DatasetLocation) -> Result<Option<Self>, Error> {
        match location.is_in_bucket() {
            true => Ok(None),
            false => envelope::read(&*location.store, &location.layout.export()).await,
        }
    }

    /// Stores them, by way of a staging directory.
    pub async fn write(&self, location: &DatasetLocation, staging: &Staging) -> Result<(), Error> {
        let file = pending(location, staging, self).await?;
        Ok(file.put_atomic(&location.layout.export()).await?)
    }

    /// Returns the path of the root.
    pub fn root_path(&self, location: &DatasetLocation) -> Result<StorePath, Error> {
        StorePath::new(&self.root).map_err(|error| Error::Inconsistent {
            path: location.layout.export(),
            problem: error.to_string(),
        })
    }
}

/// The owner and the state of an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportHead {
    /// The export's own id.
    pub id: Uuid,
    /// The id of the dataset that may write here.
    pub dataset: Uuid,
    /// Its path, which tells it from its copies.
    pub dataset_path: String,
    /// The directories below the root, with their placeholders.
    pub pattern: String,
    /// The time from which its directories have all events, if the job's start and not the dataset's first claim decides that.
    pub whole_from_ms: Option<i64>,
    /// The newest step. Each record names the one before it.
    pub last: Option<RunNumber>,
    /// False while that step is being made or undone.
    pub is_done: bool,
}

impl Document for ExportHead {
    const FORMAT: &'static str = "logferry-export";
    const VERSION: u32 = 1;
}

/// The export of one dataset.
#[derive(Debug, Clone)]
pub struct Export<'a> {
    location: &'a DatasetLocation,
    /// The directory above those of the hours.
    pub root: StorePath,
    /// Its state when it was last read or written.
    pub head: ExportHead,
}

impl<'a> Export<'a> {
    /// Opens the export that the dataset's settings name, if it has any.
    pub async fn open(location: &'a DatasetLocation) -> Result<Option<Self>, Error> {
        match ExportSettings::read(location).await? {
            Some(settings) => Self::with_settings(location, &settings).await.map(Some),
            None => Ok(None),
        }
    }

    /// Fails if the export is gone, or belongs to another dataset.
    pub async fn with_settings(
        location: &'a DatasetLocation,
        settings: &ExportSettings,
    ) -> Result<Self, Error> {
        let root = settings.root_path(location)?;
        let records = location.store.uri(&root.join(RECORDS));
        Self::at(location, root).await?.ok_or_else(|| Error::Export {
            problem: format!("the records of the export are missing from {records}"),
            remedy: "restore that directory; if you have deleted the export for good, run `logferry export JOB --forget`".to_owned(),
        })
    }

    /// Returns `None` if no dataset has claimed this root, and fails if another one has.
    pub async fn at(location: &'a DatasetLocation, root: StorePath) -> Result<Option<Self>, Error> {
        let head = envelope::read(&*location.store, &root.join(RECORDS).join(HEAD)).await?;
        let Some(head) = head else { return Ok(None) };

        let export = Self {
            location,
            root,
            head,
        };
        export.require_owner().await?;
        Ok(Some(export))
    }

    /// Creates the export's records, unless another dataset is faster.
    pub async fn claim(
        location: &'a DatasetLocation,
        staging: &Staging,
        root: StorePath,
        pattern: &str,
        whole_from_ms: Option<i64>,
    ) -> Result<Self, Error> {
        let head = ExportHead {
            id: Uuid::new_v4(),
            dataset: Dataset::require(location).await?.uuid,
            dataset_path: location.layout.root().to_string(),
            pattern: pattern.to_owned(),
            whole_from_ms,
            last: None,
            is_done: true,
        };
        let export = Self {
            location,
            root,
            head,
        };

        ops::make_all_directories(&*location.store, &export.records()).await?;
        let file = pending(location, staging, &export.head).await?;
        file.put_if_absent(&export.records().join(HEAD)).await?;
        Ok(export)
    }

    /// A dataset at another path is the owner only if it was moved, and not copied.
    async fn require_owner(&self) -> Result<(), Error> {
        let store = &self.location.store;
        let own = Dataset::read(self.location)
            .await?
            .map(|dataset| dataset.uuid);
        let is_same = own == Some(self.head.dataset);
        if is_same && self.head.dataset_path == self.location.layout.root().as_str() {
            return Ok(());
        }

        let former = DatasetLocation {
            store: std::sync::Arc::clone(store),
            layout: Layout::new(
                StorePath::new(&self.head.dataset_path).unwrap_or_else(|_| StorePath::root()),
            ),
        };
        let is_left = || async {
            Ok::<_, Error>(Dataset::read(&former).await?.map(|dataset| dataset.uuid) != own)
        };
        if is_same && is_left().await? {
            return Ok(());
        }

        let (owner, remedy) = match is_same {
            true => (
                "the original of this copy",
                "run `logferry export JOB --forget` for the copy, and give it another `export.path` or none",
            ),
            false => (
                "another dataset",
                "choose an `export.path` with another directory above the time; if that dataset is gone for good, delete `_export` in the root, and the files whose rows the new dataset has again",
            ),
        };
        Err(Error::Export {
            problem: format!(
                "{} is the export of {owner}, which was last at {}",
                self.uri(),
                former.uri()
            ),
            remedy: remedy.to_owned(),
        })
    }

    /// The URI of the root.
    #[must_use]
    pub fn uri(&self) -> String {
        self.location.store.uri(&self.root)
    }

    fn records(&self) -> StorePath {
        self.root.join(RECORDS)
    }

    /// The directory of the replacements that `logferry fix` has prepared.
    #[must_use]
    pub fn rewritten(&self) -> StorePath {
        self.records().join("rewritten")
    }

    /// The path of a step's record.
    #[must_use]
    pub fn record_path(&self, step: RunNumber) -> StorePath {
        self.records().join(&format!("{step}.json"))
    }

    /// Returns the path of a file or a directory that a record names.
    pub fn locate(&self, relative: &str) -> Result<StorePath, Error> {
        self.root
            .try_join(relative)
            .map_err(|error| Error::Inconsistent {
                path: self.records(),
                problem: error.to_string(),
            })
    }

    /// Reads the record of a step.
    pub async fn step(&self, number: RunNumber) -> Result<StepRecord, Error> {
        let path = self.record_path(number);
        let record: Option<StepRecord> = envelope::read(&*self.location.store, &path).await?;
        record
            .filter(|record| record.run.number == number && record.is_consistent())
            .ok_or_else(|| Error::Inconsistent {
                path,
                problem:
                    "the export needs this record, but it is missing, damaged or of another step"
                        .to_owned(),
            })
    }

    /// Reads the record of the `next` step, if there is one, and moves on to the step before it.
    pub async fn step_back(
        &self,
        next: &mut Option<RunNumber>,
    ) -> Result<Option<StepRecord>, Error> {
        let Some(number) = *next else { return Ok(None) };
        let record = self.step(number).await?;
        *next = record.previous;
        Ok(Some(record))
    }

    /// Reads the record of the newest step that is done. It fails unless the dataset still has that step's run.
    pub async fn last_done(&self) -> Result<Option<StepRecord>, Error> {
        let mut next = self.head.last;
        if !self.head.is_done {
            self.step_back(&mut next).await?;
        }

        let record = self.step_back(&mut next).await?;
        if let Some(record) = &record {
            self.require_run_of(record).await?;
        }
        Ok(record)
    }

    /// After a backup was restored, other runs may have the numbers of the exported ones.
    async fn require_run_of(&self, step: &StepRecord) -> Result<(), Error> {
        if self.has_run(step.run).await? {
            return Ok(());
        }

        let mut next = step.previous;
        let mut kept = RunNumber(0);
        while let Some(earlier) = self.step_back(&mut next).await? {
            if self.has_run(earlier.run).await? {
                kept = earlier.run.number;
                break;
            }
        }

        let remedy = match self.steps_after(kept).await {
            Ok(_) => format!(
                "if the source still has the records after {}, run `logferry export JOB --back-to {}`, which deletes their files, and load again",
                kept.directory(),
                kept.0
            ),
            Err(Error::Export { .. }) => "restore the runs from a backup; going back would delete the only copy of pruned rows, so otherwise run `logferry export JOB --forget`, and export to another root".to_owned(),
            Err(error) => return Err(error),
        };
        let problem = format!(
            "{} has the rows of {}, but the dataset no longer has that run",
            self.uri(),
            step.run.number.directory()
        );
        Err(Error::Export { problem, remedy })
    }

    async fn has_run(&self, run: RunRef) -> Result<bool, Error> {
        Ok(has_run(self.location, None, run.number).await?
            && read_manifest(self.location, run.number).await?.uuid == run.uuid
            && !is_rewound(self.location, run.number).await?)
    }

    /// Stores a document at a path below the root.
    pub async fn put<D: Document + Sync>(
        &self,
        staging: &Staging,
        path: &StorePath,
        document: &D,
    ) -> Result<(), Error> {
        let file = pending(self.location, staging, document).await?;
        Ok(file.put_atomic(path).await?)
    }

    /// Stores the head with this last step.
    async fn set_last(
        &mut self,
        staging: &Staging,
        last: Option<RunNumber>,
        is_done: bool,
    ) -> Result<(), Error> {
        let head = ExportHead {
            dataset_path: self.location.layout.root().to_string(),
            last,
            is_done,
            ..self.head.clone()
        };
        self.put(staging, &self.records().join(HEAD), &head).await?;
        self.head = head;
        Ok(())
    }

    /// Moves an entry out of the staging directory, and creates the directories above `target`.
    pub async fn place(&self, staged: &StorePath, target: &StorePath) -> Result<(), StoreError> {
        let store = &*self.location.store;
        match (hand_over(store, staged, target).await, target.parent()) {
            (Err(StoreError::ParentMissing { .. }), Some(parent)) => {
                ops::make_all_directories(store, &parent).await?;
                hand_over(store, staged, target).await
            }
            (moved, _) => moved,
        }
    }

    /// Moves an entry into the staging directory, and returns its path there.
    pub async fn take(&self, staging: &Staging, path: &StorePath) -> Result<StorePath, StoreError> {
        let aside = staging.unique_path();
        hand_over(&*self.location.store, path, &aside).await?;
        Ok(aside)
    }

    /// Deletes an entry, if it exists.
    pub async fn remove(&self, staging: &Staging, path: &StorePath) -> Result<(), Error> {
        match self.take(staging, path).await {
            Err(StoreError::NotFound { .. }) => Ok(()),
            taken => Ok(ops::delete(&*self.location.store, &taken?).await?),
        }
    }
}

/// Fails unless a rename leads from the dataset to `root`, which need not exist. It leaves nothing behind.
///
/// `inside` is a directory of the dataset, or the one in which that would be created.
pub async fn probe(
    location: &DatasetLocation,
    inside: &StorePath,
    root: &StorePath,
) -> Result<(), Error> {
    let store = &*location.store;
    let mut nearest = root.clone();
    while store.stat(&nearest).await?.is_none()
        && let Some(parent) = nearest.parent()
    {
        nearest = parent;
    }

    let [from, to] = [inside, &nearest]
        .map(|directory| directory.join(&format!(".logferry-check-{}", Uuid::new_v4())));
    ops::make_directory(store, &from).await?;
    let moved = hand_over(store, &from, &to).await;
    ops::delete(store, if moved.is_ok() { &to } else { &from }).await?;

    match moved {
        Err(error @ StoreError::CrossVolume { .. }) => Err(Error::Export {
            problem: format!(
                "files cannot be renamed from the dataset to {}: {error}",
                store.uri(root)
            ),
            remedy:
                "choose an `export.path` in the dataset's file system, mount and encryption zone"
                    .to_owned(),
        }),
        moved => Ok(moved?),
    }
}

async fn pending<'a, D: Document + Sync>(
    location: &'a DatasetLocation,
    staging: &Staging,
    document: &D,
) -> Result<PendingFile<'a>, Error> {
    let bytes = envelope::encode(document)?;
    Ok(PendingFile::write(
        &*location.store,
        staging.paths().directory(),
        ".tmp",
        &bytes,
    )
    .await?)
}
