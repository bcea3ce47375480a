//! Makes, changes and undoes the steps of an export. Only the holder of the dataset's lock may do that.

use loader_store::ops::{self, PendingFile};
use loader_store::{Error as StoreError, StorePath};

use super::{Export, ExportedFile, FileVersion, StepRecord};
use crate::commit::staging::Staging;
use crate::data_file::checksum_of;
use crate::layout::{RunNumber, SUCCESS};
use crate::{Error, failpoint};

/// The contents that an exported file has in the store.
#[derive(Debug, Clone, Copy)]
pub enum StoredVersion<'a> {
    /// Somebody has deleted it, which users may do.
    Missing,
    /// It has none of the checksums in its record.
    Altered,
    /// It has this version.
    Intact(&'a FileVersion),
}

/// New contents for one file of a step.
#[derive(Debug)]
pub struct Replacement {
    /// The position of the file in the record.
    pub file: usize,
    /// The version that it was made from.
    pub former: FileVersion,
    /// The new version.
    pub version: FileVersion,
    /// Its path in the staging directory.
    pub staged: StorePath,
}

impl Export<'_> {
    /// Stores the record of a new step, and puts its files in place. `staged` has their paths in the order of the record.
    pub async fn begin_step(
        &mut self,
        staging: &Staging,
        record: &StepRecord,
        staged: &[StorePath],
    ) -> Result<(), Error> {
        let number = record.run.number;
        self.put(staging, &self.record_path(number), record).await?;
        failpoint!("export.recorded");
        self.set_last(staging, Some(number), false).await?;
        failpoint!("export.begun");

        for (file, staged) in record.files.iter().zip(staged) {
            self.place(staged, &self.locate(&file.path)?).await?;
            failpoint!("export.placed");
        }
        Ok(())
    }

    /// Returns the record of an interrupted step if all its files are in place. Otherwise it undoes that step.
    pub async fn recover(&mut self, staging: &Staging) -> Result<Option<StepRecord>, Error> {
        let Some(number) = self.head.last.filter(|_| !self.head.is_done) else {
            return Ok(None);
        };

        let record = self.step(number).await?;
        self.require_run_of(&record).await?;
        for file in &record.files {
            if self
                .location
                .store
                .stat(&self.locate(&file.path)?)
                .await?
                .is_none()
            {
                self.remove_step(staging, &record).await?;
                return Ok(None);
            }
        }
        Ok(Some(record))
    }

    /// Adds the `_SUCCESS` files of the last step, whose data files are in place, and marks it as done.
    pub async fn finish_step(
        &mut self,
        staging: &Staging,
        record: &StepRecord,
    ) -> Result<(), Error> {
        let store = &*self.location.store;
        for directory in &record.marked {
            let marker =
                PendingFile::write(store, staging.paths().directory(), ".tmp", &"".into()).await?;
            match self
                .place(&marker.path, &self.locate(directory)?.join(SUCCESS))
                .await
            {
                Err(StoreError::AlreadyExists { .. }) => {}
                placed => placed?,
            }
            failpoint!("export.marked");
        }
        self.set_last(staging, Some(record.run.number), true).await
    }

    /// Lists the steps after a run, newest first. It fails if one of them cannot be undone.
    pub async fn steps_after(&self, run: RunNumber) -> Result<Vec<RunNumber>, Error> {
        let mut next = self.head.last;
        let mut later = Vec::new();
        while let Some(number) = next.filter(|number| *number > run) {
            later.push(number);
            self.step_back(&mut next).await?;
        }

        if let Some(oldest) = later.last() {
            self.require_above_floor(*oldest).await?;
        }
        Ok(later)
    }

    /// Undoes the last step, and returns its record.
    pub async fn undo_step(
        &mut self,
        staging: &Staging,
        number: RunNumber,
    ) -> Result<StepRecord, Error> {
        let record = self.step(number).await?;
        let was_done = self.head.is_done;

        // A prune raises the floor before it reads the head, so one of the two commands sees the other.
        self.set_last(staging, Some(number), false).await?;
        failpoint!("export.undoing");
        if let Err(error) = self.require_above_floor(number).await {
            self.set_last(staging, Some(number), was_done).await?;
            return Err(error);
        }

        self.remove_step(staging, &record).await?;
        Ok(record)
    }

    /// The markers go first, so that none of them stands beside a part of its hour.
    async fn remove_step(&mut self, staging: &Staging, record: &StepRecord) -> Result<(), Error> {
        for directory in &record.marked {
            self.remove(staging, &self.locate(directory)?.join(SUCCESS))
                .await?;
        }
        for file in &record.files {
            self.remove(staging, &self.locate(&file.path)?).await?;
            failpoint!("export.removed");
        }

        self.set_last(staging, record.previous, true).await?;
        self.remove(staging, &self.record_path(record.run.number))
            .await
    }

    /// Reads a whole file, and finds the version that has its checksum.
    pub async fn identify<'f>(&self, file: &'f ExportedFile) -> Result<StoredVersion<'f>, Error> {
        let checksum = match checksum_of(&*self.location.store, &self.locate(&file.path)?).await {
            Err(Error::Store(StoreError::NotFound { .. })) => return Ok(StoredVersion::Missing),
            read => read?,
        };
        let version = file.versions().find(|version| version.checksum == checksum);
        Ok(version.map_or(StoredVersion::Altered, StoredVersion::Intact))
    }

    /// Like [`Self::identify`], but it judges by the length unless a replacement is under way.
    pub async fn look_at<'f>(&self, file: &'f ExportedFile) -> Result<StoredVersion<'f>, Error> {
        if file.former.is_some() {
            return self.identify(file).await;
        }

        let (store, path) = (&*self.location.store, self.locate(&file.path)?);
        Ok(
            match ops::with_retries(store, || store.stat(&path)).await? {
                None => StoredVersion::Missing,
                Some(entry) if entry.len == file.version.bytes => {
                    StoredVersion::Intact(&file.version)
                }
                Some(_) => StoredVersion::Altered,
            },
        )
    }

    /// Drops the former versions of the files that a killed command has replaced.
    pub async fn settle(&self, staging: &Staging, record: &mut StepRecord) -> Result<(), Error> {
        let mut has_changed = false;
        for file in record.files.iter_mut().filter(|file| file.former.is_some()) {
            if matches!(self.identify(file).await?, StoredVersion::Intact(version) if *version == file.version)
            {
                file.former = None;
                has_changed = true;
            }
        }

        match has_changed {
            true => {
                self.put(staging, &self.record_path(record.run.number), record)
                    .await
            }
            false => Ok(()),
        }
    }

    /// Records the new versions beside the former ones, renames them over those, and then drops the former ones from the record.
    pub async fn replace_files(
        &self,
        staging: &Staging,
        mut record: StepRecord,
        replacements: Vec<Replacement>,
    ) -> Result<(), Error> {
        if replacements.is_empty() {
            return Ok(());
        }

        let mut moves = Vec::new();
        for replacement in replacements {
            if let Some(file) = record.files.get_mut(replacement.file) {
                file.former = Some(replacement.former);
                file.version = replacement.version;
                moves.push((replacement.file, replacement.staged));
            }
        }
        let path = self.record_path(record.run.number);
        self.put(staging, &path, &record).await?;
        failpoint!("export.replacing");

        for (position, staged) in moves {
            if let Some(file) = record.files.get_mut(position) {
                let target = self.locate(&file.path)?;
                PendingFile::at(&*self.location.store, staged)
                    .put_atomic(&target)
                    .await?;
                file.former = None;
                failpoint!("export.replaced");
            }
        }
        self.put(staging, &path, &record).await
    }
}
