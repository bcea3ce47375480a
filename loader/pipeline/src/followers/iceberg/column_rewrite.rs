//! Gives a table's files the columns of a rewrite, and takes them all into the table in one snapshot.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, Fields, Schema as ArrowSchema, SchemaRef};
use futures::{StreamExt as _, TryStreamExt as _};
use loader_dataset::data_file::{ParquetFile, StoredFile};
use loader_dataset::manifest::{ColumnRewrite, Manifest};
use loader_dataset::rewrites::RewriteDirectory;
use loader_dataset::{Error as DatasetError, failpoint};
use loader_iceberg::commit::Commit;
use loader_iceberg::evolution;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::manifest::DataFile;
use loader_iceberg::schema::Schema;
use loader_iceberg::snapshot::SnapshotChange;
use loader_rows::column_change::has_type;
use loader_rows::columns::ColumnType;
use loader_rows::conform::{Matching, conform, position_of};
use loader_rows::reshape::{Reshaping, narrow_floats, with_digits_of_floats};
use loader_rows::transform::TransformSettings;
use uuid::Uuid;

use super::follower::{TableFollower, TableState};
use super::prepared_files::{ExaminedFile, PreparedFiles, WrittenReplacement};
use super::rewrite::{Rewriter, delete_uris};
use super::rows::TableFile;
use super::{abandoned_columns, run_column};
use crate::error::{Error, refused, unfit_value};

/// The footers that are read at once.
const OPEN_FILES: usize = 16;

/// The rewrite of one table.
pub(crate) struct TableRewrite<'a> {
    follower: &'a TableFollower,
    rewrite: &'a ColumnRewrite,
    settings: TransformSettings,
    /// The table's columns as they are, followed by the run of each row.
    stored: SchemaRef,
    /// The rewrite's former and new columns, with their ids.
    former: SchemaRef,
    columns: SchemaRef,
    /// The table's columns afterwards.
    schema: Schema,
    pub(crate) rewriter: Rewriter<'a>,
}

impl<'a> TableRewrite<'a> {
    /// `run` has the table's rules. The files go into the directory of `writer`.
    pub(crate) fn new(
        follower: &'a TableFollower,
        state: &TableState,
        (run, rewrite): (&Manifest, &'a ColumnRewrite),
        writer: Uuid,
    ) -> Result<Self, Error> {
        let mut settings =
            TransformSettings::new(rewrite.columns.schema.clone(), run.grouping.clone(), 0);
        settings.leniency = rewrite.leniency;
        settings.owner = run.table.clone().unwrap_or_default().owner;

        let present = state.metadata().schema()?;
        let schema = schema_after(present, rewrite)?;
        let mut rewriter = Rewriter::new(follower, state, writer)?;
        rewriter.schema = run_column::append_to(schema.to_arrow().fields());

        Ok(Self {
            follower,
            rewrite,
            settings,
            stored: run_column::append_to(present.to_arrow().fields()),
            former: rewrite.former.to_arrow(),
            columns: rewrite.columns.to_arrow(),
            schema,
            rewriter,
        })
    }

    fn reshaping(&self) -> Reshaping {
        Reshaping::of_all_columns(&self.rewrite.former.schema, &self.settings)
    }

    /// Returns the ids of the former fields that the table has widened to doubles since it got this file.
    async fn widened_floats(&self, file: &TableFile) -> Result<BTreeSet<i32>, Error> {
        let columns = self.rewrite.former.schema.columns.iter();
        let mut types = columns.map(|column| &column.column_type);
        Ok(
            match types.any(|stored| has_type(stored, &[ColumnType::Float64])) {
                true => narrow_floats(file.own_columns().await?.fields()),
                false => BTreeSet::new(),
            },
        )
    }

    /// Returns the new columns for rows that have the former ones.
    fn reshape(
        &self,
        reshaping: &mut Reshaping,
        rows: &RecordBatch,
        widened: &BTreeSet<i32>,
    ) -> Result<RecordBatch, Error> {
        let former = with_digits_of_floats(&conformed(rows, &self.former)?, widened);

        // The coordinates of the stored rows serve for the examples among the leftovers.
        let former = former
            .and_then(|former| joined(&former, rows))
            .map_err(cannot_convert)?;
        conformed(
            &reshaping.reshape(&former).map_err(unfit_value)?,
            &self.columns,
        )
    }

    /// Reads only the former columns of a file. Returns `None` at the first value that would change.
    pub(crate) async fn unchanged(
        &self,
        files: &LiveFiles,
        live: &Arc<LiveFile>,
    ) -> Result<Option<ExaminedFile>, Error> {
        let file = TableFile::of(self.follower, files, live).await?;
        let widened = self.widened_floats(&file).await?;
        let mut reshaping = self.reshaping();

        let mut batches = file.rows(&self.former).await?;
        while let Some(rows) = batches.try_next().await? {
            let mut columns = rows.columns().iter();
            let has_values = columns.any(|values| values.null_count() < values.len());
            if has_values
                && self.reshape(&mut reshaping, &rows, &widened)?
                    != conformed(&rows, &self.columns)?
            {
                return Ok(None);
            }
        }

        Ok(Some(ExaminedFile {
            deletes: delete_uris(files, live),
            replacement: None,
            leftovers: reshaping.leftovers(),
        }))
    }

    /// Writes the replacement of a file, if it needs one.
    pub(crate) async fn examine(
        &mut self,
        files: &LiveFiles,
        live: &Arc<LiveFile>,
    ) -> Result<ExaminedFile, Error> {
        let trial = self.unchanged(files, live).await;
        if let Ok(Some(examined)) = trial {
            return Ok(examined);
        }

        // Damage explains a failed trial better than the decoder's own error does.
        let file = TableFile::of(self.follower, files, live).await?;
        self.rewriter.require_intact(&file).await?;
        trial?;

        let hidden = file.deleted().await?;
        let rows = live.rows.saturating_sub(hidden.len());
        let widened = self.widened_floats(&file).await?;
        let mut reshaping = self.reshaping();
        let mut batches = file.rows_without(&self.stored, hidden).await?;
        let mut output = self
            .rewriter
            .create_for(&[file], live.sort_order_id)
            .await?;
        while let Some(stored) = batches.try_next().await? {
            let new = self.reshape(&mut reshaping, &stored, &widened)?;
            let all = joined(&new, &stored).map_err(cannot_convert)?;
            output
                .write(&conformed(&all, &self.rewriter.schema)?)
                .await?;
        }

        let (_, DataFile { uri, bytes, .. }) =
            self.rewriter.close(output, live, rows, None).await?;
        Ok(ExaminedFile {
            deletes: delete_uris(files, live),
            replacement: Some(WrittenReplacement { uri, rows, bytes }),
            leftovers: reshaping.leftovers(),
        })
    }

    /// Returns the exchange of all files. It prepares those that others have added or changed since the rewrite's commit.
    async fn exchange(&mut self, state: &TableState) -> Result<SnapshotChange, Error> {
        let follower = self.follower;
        let files = follower.list(state).await?;
        let directory = RewriteDirectory::new(&follower.place, self.rewrite.id);
        let prepared = PreparedFiles::read(&follower.place, &directory, &files).await?;
        let order_id = self.lasting_order(state);

        let descriptions: Vec<_> = (files.data.values())
            .map(|live| describe(follower, live, prepared.files.get(&live.uri)))
            .collect();
        let mut descriptions = futures::stream::iter(descriptions).buffered(OPEN_FILES);

        let mut change = SnapshotChange::default();
        for live in files.data.values() {
            let mut outcome = descriptions
                .try_next()
                .await?
                .unwrap_or(Outcome::Unprepared);
            if matches!(outcome, Outcome::Unprepared) {
                let examined = self.examine(&files, live).await?;
                outcome = describe(follower, live, Some(&examined)).await?;
            }

            match outcome {
                Outcome::Unchanged => {}
                Outcome::Replaced(mut file) => {
                    file.set_sort_order(live.sort_order_id.filter(|id| Some(*id) == order_id));
                    change.removed.push(Arc::clone(live));
                    change.added.push((live.spec_id, *file));
                }
                Outcome::Unprepared => {
                    let what = format!("the replacement of {} was deleted", live.uri);
                    return Err(Error::Outdated { what });
                }
            }
        }
        Ok(change)
    }

    /// Returns the table's sort order, unless it uses a column whose values may change.
    fn lasting_order(&self, state: &TableState) -> Option<i32> {
        let ids = self
            .rewrite
            .former
            .ids
            .values()
            .chain(self.rewrite.columns.ids.values());
        let changed = BTreeSet::from_iter(ids.flatten());
        let order = state.metadata().sort_order();
        let mut fields = order.fields.iter();
        fields
            .all(|field| !changed.contains(&field.source_id))
            .then_some(order.order_id)
    }
}

/// The fate of one live file.
enum Outcome {
    Unchanged,
    Replaced(Box<DataFile>),
    Unprepared,
}

/// Reads the footer of a file's replacement, which also proves that it exists.
async fn describe(
    follower: &TableFollower,
    live: &LiveFile,
    examined: Option<&ExaminedFile>,
) -> Result<Outcome, Error> {
    let written = match examined.map(|examined| &examined.replacement) {
        None => return Ok(Outcome::Unprepared),
        Some(None) => return Ok(Outcome::Unchanged),
        Some(Some(written)) => written,
    };

    let (store, path) = follower.io.locate(&written.uri).await?;
    let opened = match ParquetFile::open(StoredFile::new(store, path, written.bytes)).await {
        Err(
            DatasetError::Store(loader_store::Error::NotFound { .. })
            | DatasetError::Inconsistent { .. },
        ) => return Ok(Outcome::Unprepared),
        opened => opened?,
    };

    Ok(Outcome::Replaced(Box::new(DataFile::of_parquet(
        written.uri.clone(),
        written.bytes,
        live.partition.clone(),
        opened.footer(),
        &follower.time_paths,
    ))))
}

/// Returns the commit that gives the table the rewrite which `run` commits: its columns, its files and the position.
pub(super) async fn switch(
    follower: &TableFollower,
    state: &TableState,
    (run, rewrite): (&Manifest, &ColumnRewrite),
) -> Result<Commit, Error> {
    // The commit needs the state that was read before any file was written here, so a sweep of those makes it fail.
    let mut table_rewrite = TableRewrite::new(follower, state, (run, rewrite), Uuid::new_v4())?;
    let change = Box::pin(table_rewrite.exchange(state)).await?;
    failpoint!("fix.exchanged");

    let table = state.metadata();
    let schema = table_rewrite.schema;
    let mut commit = state.commit();
    if schema != *table.schema()? {
        let ids = schema.all_fields().map(|field| field.id);
        let last_column_id = ids.fold(table.last_column_id, i32::max);
        commit.set_schema(table, schema, last_column_id);
        commit.set_properties(table, abandoned_columns::record(table, last_column_id));
    }

    let mut position = state.position.clone();
    position.advance_to(run, table);
    follower.add_snapshot(state, commit, change, position).await
}

/// Returns the table's columns after a rewrite. A column with another type has new ids, and an absorbed one is gone.
fn schema_after(present: &Schema, rewrite: &ColumnRewrite) -> Result<Schema, Error> {
    let new = &rewrite.columns;
    let successors = Schema::from_arrow(&new.schema.table_arrow(&new.field_ids()));
    let successors = successors.map_err(|problem| {
        refused(
            format!("the column {problem}, which a table cannot hold"),
            "choose another type; `logferry docs tables` lists the types",
        )
    })?;

    let mut schema = present.clone();
    for (id, successor) in rewrite.retired_ids() {
        match successors
            .fields
            .iter()
            .find(|field| Some(&field.name) == successor)
        {
            Some(successor) => evolution::replace(&mut schema.fields, id, successor),
            None => evolution::remove(&mut schema.fields, &[id]),
        }
    }
    Ok(schema)
}

/// Returns the `new` columns, followed by the `stored` ones that have other ids.
fn joined(new: &RecordBatch, stored: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let replaced = new.schema_ref().fields();
    let all = stored.schema_ref().fields().iter().zip(stored.columns());
    let kept = all.filter(|(field, _)| position_of(replaced, field).is_none());

    let (fields, columns): (Vec<_>, Vec<_>) = (replaced.iter().zip(new.columns()).chain(kept))
        .map(|(field, values)| (Arc::clone(field), Arc::clone(values)))
        .unzip();
    RecordBatch::try_new(Arc::new(ArrowSchema::new(Fields::from(fields))), columns)
}

fn conformed(rows: &RecordBatch, wanted: &SchemaRef) -> Result<RecordBatch, Error> {
    conform(rows, wanted, Matching::Identity).map_err(cannot_convert)
}

fn cannot_convert(error: impl std::fmt::Display) -> Error {
    refused(
        format!("the table cannot hold a rewritten value: {error}"),
        "choose another type for the column, and run `logferry fix JOB --execute` again",
    )
}
