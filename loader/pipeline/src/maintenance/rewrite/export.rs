//! Prepares the replacements for a dataset's exported files, and puts them in place after the rewrite's commit.

use std::sync::Arc;

use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::StoredFile;
use loader_dataset::exports::{
    Export, FileColumns, FileVersion, Replacement, StepRecord, StoredVersion,
};
use loader_dataset::manifest::Manifest;
use loader_dataset::rewrites::RewriteNote;
use loader_dataset::{envelope, failpoint};
use loader_store::ops;

use super::file::FileRewrite;
use super::survey::changes_in;
use super::{RewrittenFiles, outdated};
use crate::columns::TableSchema;
use crate::dataset::OpenDataset;
use crate::error::Error;
use crate::maintenance::export::altered;
use crate::maintenance::export::prepared::{DESCRIPTION, PreparedFile, ROWS};
use crate::partitioner::Grouping;

/// The files of one step that have the same columns, which differ from the job's.
pub(super) struct OutdatedFiles {
    /// The manifest that a run with such files would have.
    pub(super) run: Manifest,
    /// Each file's position in the step's record, and its stored version.
    pub(super) files: Vec<(usize, FileVersion)>,
}

/// Lists the files of a step that need other columns, without those that users have deleted.
pub(super) async fn outdated_in(
    export: &Export<'_>,
    step: &StepRecord,
    grouping: &Grouping,
    target: &TableSchema,
) -> Result<Vec<OutdatedFiles>, Error> {
    let mut found = Vec::new();
    for (columns, description) in step.used_columns() {
        let run = description.as_run(step.run, grouping);
        if changes_in(&run, target).is_empty() {
            continue;
        }

        let mut files = Vec::new();
        for (position, file) in step.files.iter().enumerate() {
            if file.versions().all(|version| version.columns != columns) {
                continue;
            }
            let version = match export.look_at(file).await? {
                StoredVersion::Intact(version) => version,
                // The attempt to rewrite an altered file reports it.
                StoredVersion::Altered => &file.version,
                StoredVersion::Missing => continue,
            };
            files.extend((version.columns == columns).then(|| (position, version.clone())));
        }
        found.extend((!files.is_empty()).then_some(OutdatedFiles { run, files }));
    }
    Ok(found)
}

/// The rewrite of one dataset's export.
pub(super) struct ExportRewrite<'a> {
    dataset: &'a OpenDataset,
    export: Export<'a>,
    grouping: &'a Grouping,
    note: &'a RewriteNote,
    staging: &'a Staging,
}

impl<'a> ExportRewrite<'a> {
    /// Returns `None` for a dataset without an export.
    pub(super) async fn open(
        dataset: &'a OpenDataset,
        newest: &'a Manifest,
        note: &'a RewriteNote,
        staging: &'a Staging,
    ) -> Result<Option<Self>, Error> {
        let export = Export::open(&dataset.place).await?;
        Ok(export.map(|export| Self {
            dataset,
            export,
            grouping: &newest.grouping,
            note,
            staging,
        }))
    }

    /// Writes the replacements that are missing or outdated. Returns the totals of all.
    pub(super) async fn prepare(&self) -> Result<RewrittenFiles, Error> {
        let export = &self.export;
        let mut totals = RewrittenFiles::default();
        let mut next = export.head.last;
        while let Some(step) = export.step_back(&mut next).await? {
            match Box::pin(self.prepare_step(&step, &mut totals)).await {
                Err(_) if export.step(step.run.number).await.ok().as_ref() != Some(&step) => {
                    return Err(outdated(
                        "exported rows were erased or taken back meanwhile",
                    ));
                }
                prepared => prepared?,
            }
        }
        Ok(totals)
    }

    async fn prepare_step(
        &self,
        step: &StepRecord,
        totals: &mut RewrittenFiles,
    ) -> Result<(), Error> {
        let place = &self.dataset.place;
        for OutdatedFiles { run, files } in
            outdated_in(&self.export, step, self.grouping, &self.note.target).await?
        {
            let rewrite = FileRewrite::new(self.dataset, self.note, &run)?;
            for (position, version) in files {
                let directory =
                    PreparedFile::directory(&self.export, step.run.number, position, &version);
                let stored = PreparedFile::read(place, &directory).await?;
                let prepared =
                    match stored.filter(|stored| stored.columns.schema == *rewrite.schema()) {
                        Some(prepared) => prepared,
                        None => self.write(&rewrite, step, position, &version).await?,
                    };

                totals.files += 1;
                totals.rows += version.rows;
                totals.bytes += version.bytes;
                totals.leftovers.merge(&prepared.leftovers);
                self.dataset.progress.advance(version.bytes);
            }
        }
        Ok(())
    }

    async fn write(
        &self,
        rewrite: &FileRewrite<'_>,
        step: &StepRecord,
        position: usize,
        version: &FileVersion,
    ) -> Result<PreparedFile, Error> {
        let store = &self.dataset.place.store;
        let export = &self.export;
        let number = step.run.number;
        let (Some(file), Some(columns)) =
            (step.files.get(position), step.columns.get(version.columns))
        else {
            return Err(outdated("a step of the export has changed"));
        };

        // A copy with a new checksum would cover up damage.
        let path = export.locate(&file.path)?;
        if !matches!(export.identify(file).await?, StoredVersion::Intact(found) if found == version)
        {
            return Err(altered(&store.uri(&path), number));
        }

        let staged = self.staging.unique_path();
        ops::make_directory(&**store, &staged).await?;
        let mut reshaping = rewrite.reshaping();
        let original = StoredFile::new(Arc::clone(store), path, version.bytes);
        let written = rewrite
            .write(original, version.rows, &mut reshaping, &staged.join(ROWS))
            .await?;

        let leftovers = reshaping.leftovers();
        let prepared = PreparedFile {
            version: FileVersion::of(written, 0),
            columns: FileColumns {
                schema: rewrite.schema().clone(),
                untaken: rewrite.untaken_with(&leftovers),
                ..*columns
            },
            leftovers,
        };
        store
            .put(&staged.join(DESCRIPTION), envelope::encode(&prepared)?)
            .await?;

        let directory = PreparedFile::directory(export, number, position, version);
        export.remove(self.staging, &directory).await?;
        export.place(&staged, &directory).await?;
        failpoint!("fix.exported");
        Ok(prepared)
    }

    /// Puts the replacements in place, one step after another. The caller has held the lock since it has prepared the last ones.
    pub(super) async fn switch(&self) -> Result<(), Error> {
        self.staging.admit_loads().await?;

        let export = &self.export;
        let mut next = export.head.last;
        while let Some(mut step) = export.step_back(&mut next).await? {
            export.settle(self.staging, &mut step).await?;
            let outdated_files =
                outdated_in(export, &step, self.grouping, &self.note.target).await?;

            // The way through the staging directory keeps a fix that was paused from undoing a later erasure.
            let mut replacements = Vec::new();
            for (position, former) in outdated_files.into_iter().flat_map(|found| found.files) {
                let directory = PreparedFile::directory(export, step.run.number, position, &former);
                let staged = export.take(self.staging, &directory).await?;
                let prepared = PreparedFile::read(&self.dataset.place, &staged).await?;
                let prepared = prepared
                    .ok_or_else(|| outdated("the replacement of an exported file is damaged"))?;
                replacements.push(Replacement {
                    file: position,
                    former,
                    version: FileVersion {
                        columns: step.add_columns(prepared.columns),
                        ..prepared.version
                    },
                    staged: staged.join(ROWS),
                });
            }
            export
                .replace_files(self.staging, step, replacements)
                .await?;
        }
        Ok(export.remove(self.staging, &export.rewritten()).await?)
    }
}
