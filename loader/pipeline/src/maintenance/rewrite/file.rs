//! Gives the files of one plain run, or exported files with the same columns, the columns of a rewrite.

use futures::TryStreamExt as _;
use loader_dataset::data_file::{StoredFile, WrittenFile};
use loader_dataset::manifest::Manifest;
use loader_dataset::rewrites::RewriteNote;
use loader_rows::column_change::{namesake, overlaid, strike_roots, with_newest_fields};
use loader_rows::conform::{Matching, conform};
use loader_rows::reshape::{Reshaping, changed_roots};
use loader_rows::transform::TransformSettings;
use loader_store::StorePath;

use super::survey::rest_of;
use crate::columns::TableSchema;
use crate::dataset::OpenDataset;
use crate::error::{Error, require_no_problems, unfit_value};
use crate::maintenance::new_file;
use crate::run::job_checks::shape_problems;
use crate::untaken::Untaken;

pub(super) struct FileRewrite<'a> {
    dataset: &'a OpenDataset,
    run: &'a Manifest,
    /// The run's columns, each with the field that it stands for now.
    old: TableSchema,
    /// Its new columns.
    settings: TransformSettings,
}

impl<'a> FileRewrite<'a> {
    pub(super) fn new(
        dataset: &'a OpenDataset,
        note: &RewriteNote,
        run: &'a Manifest,
    ) -> Result<Self, Error> {
        // The run gains the columns that it lacks. A column that it has changes only if the plan names it.
        let mut target = note.target.clone();
        target.columns.retain(|column| {
            namesake(&note.rewrite.columns.schema, column).is_some()
                || namesake(&run.schema, column).is_none()
        });

        let old = with_newest_fields(run.schema.clone(), &target);
        let new = overlaid(&old, &target, &note.target);
        require_no_problems(shape_problems(dataset.session.job(), &new))?;

        let mut settings = TransformSettings::new(new, run.grouping.clone(), run.planned_at_ms);
        settings.leniency = note.rewrite.leniency;
        Ok(Self {
            dataset,
            run,
            old,
            settings,
        })
    }

    /// The new columns.
    pub(super) const fn schema(&self) -> &TableSchema {
        &self.settings.schema
    }

    /// Returns a converter, which counts the leftovers of all files that it is given.
    pub(super) fn reshaping(&self) -> Reshaping {
        Reshaping::new(&self.old, &Untaken::default(), &self.settings)
    }

    /// Writes the replacement for an intact file with so many rows.
    pub(super) async fn write(
        &self,
        file: StoredFile,
        rows: u64,
        reshaping: &mut Reshaping,
        target: &StorePath,
    ) -> Result<WrittenFile, Error> {
        let run = self.run;
        let columns = self.schema().to_arrow();
        let mut batches = file
            .clone()
            .rows(run.file_format, run.schema.to_arrow(), None)
            .await?;
        let mut output = new_file::create(
            self.dataset,
            target,
            &columns,
            run.file_format,
            run.compatibility,
        )
        .await?;
        while let Some(rows) = batches.try_next().await? {
            let rows = reshaping.reshape(&rows).map_err(unfit_value)?;
            let rows = conform(&rows, &columns, Matching::Identity);
            output
                .write(&rows.map_err(|error| file.invalid(error))?)
                .await?;
        }

        let written = output.close().await?;
        if written.rows != rows {
            return Err(file
                .invalid(format!("it has {} rows, not {rows}", written.rows))
                .into());
        }
        Ok(written)
    }

    /// Returns the account of the rest column after the rewrite, which has left these values of the changed fields there.
    pub(super) fn untaken_with(&self, leftovers: &Untaken) -> Untaken {
        let mut untaken = rest_of(self.run).into_owned();
        let nothing = Untaken::default();
        strike_roots(
            &mut untaken,
            &changed_roots(&self.old, self.schema(), &nothing),
        );
        untaken.merge(leftovers);
        untaken
    }
}
