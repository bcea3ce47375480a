//! Erases rows from the files of a dataset's export, which may have the only copy of them.

use std::sync::Arc;

use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::{ParquetFile, StoredFile};
use loader_dataset::exports::{
    Export, ExportedFile, FileVersion, Replacement, StepRecord, StoredVersion,
};
use loader_dataset::manifest::{FileKind, Manifest};

use super::runs::{copy_without, find_in};
use super::search::Search;
use super::search::screening::Screening;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::partitioner::Grouping;

/// Teaches the search the columns and the masks of the exported files. Returns the size of those.
pub(super) async fn read_columns(
    export: &Export<'_>,
    grouping: &Grouping,
    search: &mut Search,
) -> Result<u64, Error> {
    let mut bytes = 0;
    let mut next = export.head.last;
    while let Some(step) = export.step_back(&mut next).await? {
        for (_, columns) in step.used_columns() {
            search.add_columns(&columns.as_run(step.run, grouping), true);
        }
        bytes += step
            .files
            .iter()
            .map(|file| file.version.bytes)
            .sum::<u64>();
    }

    search.find_places()?;
    Ok(bytes)
}

/// Searches all steps, also an unfinished one. Without `staging` it only counts.
pub(super) async fn erase(
    dataset: &OpenDataset,
    export: &Export<'_>,
    grouping: &Grouping,
    search: &mut Search,
    staging: Option<&Staging>,
) -> Result<(), Error> {
    let mut eraser = ExportEraser {
        dataset,
        export,
        grouping,
        search,
        staging,
    };
    let mut next = export.head.last;
    while let Some(mut step) = export.step_back(&mut next).await? {
        if let Some(staging) = staging {
            export.settle(staging, &mut step).await?;
        }

        let mut replacements = Vec::new();
        for (position, file) in step.files.iter().enumerate() {
            replacements.extend(Box::pin(eraser.erase_from(&step, position, file)).await?);
            dataset.progress.advance(file.version.bytes);
        }

        if let Some(staging) = staging {
            export.replace_files(staging, step, replacements).await?;
        }
    }
    Ok(())
}

struct ExportEraser<'a> {
    dataset: &'a OpenDataset,
    export: &'a Export<'a>,
    grouping: &'a Grouping,
    search: &'a mut Search,
    staging: Option<&'a Staging>,
}

impl ExportEraser<'_> {
    async fn erase_from(
        &mut self,
        step: &StepRecord,
        position: usize,
        file: &ExportedFile,
    ) -> Result<Option<Replacement>, Error> {
        let store = &self.dataset.place.store;
        let path = self.export.locate(&file.path)?;
        let Some((version, run)) =
            self.described(step, self.export.look_at(file).await?, &store.uri(&path))
        else {
            return Ok(None);
        };
        let stored = StoredFile::new(Arc::clone(store), path, version.bytes);
        let searched = self.search.files_of_run(&run, FileKind::Data)?;

        let open = async {
            let opened = match run.file_format.is_parquet() {
                true => ParquetFile::open(stored.clone()).await.ok()?,
                false => return None,
            };
            Some((opened, run.file_schema(FileKind::Data)))
        };
        let screening = self.search.screen(&searched, version.bytes, open).await;
        if screening == Screening::Skip {
            return Ok(None);
        }

        // Damage can hide a value, and a new checksum must not cover it up.
        let identified = self.export.identify(file).await?;
        if self
            .described(step, identified, &store.uri(&stored.path))
            .is_none()
            || screening == Screening::CheckIntegrity
        {
            return Ok(None);
        }
        let matches = find_in(self.search, &searched, (&run, FileKind::Data), &stored).await?;
        if matches.positions.is_empty() {
            return Ok(None);
        }

        self.search.report.exported_files += 1;
        self.search.report.exported_rows += matches.positions.len();
        let Some(staging) = self.staging else {
            return Ok(None);
        };
        let staged = staging.unique_path();
        let written = copy_without(
            self.dataset,
            (&run, FileKind::Data),
            stored,
            &matches.positions,
            &staged,
        )
        .await?;
        Ok(Some(Replacement {
            file: position,
            version: FileVersion::of(written, version.columns),
            former: version,
            staged,
        }))
    }

    /// Returns an intact version with its columns, and reports an altered one. Users may delete files.
    fn described(
        &mut self,
        step: &StepRecord,
        stored: StoredVersion<'_>,
        uri: &str,
    ) -> Option<(FileVersion, Manifest)> {
        match stored {
            StoredVersion::Intact(version) => {
                let columns = step.columns.get(version.columns)?;
                Some((version.clone(), columns.as_run(step.run, self.grouping)))
            }
            StoredVersion::Altered => {
                self.search.report.damaged_files.push(uri.to_owned());
                None
            }
            StoredVersion::Missing => None,
        }
    }
}
