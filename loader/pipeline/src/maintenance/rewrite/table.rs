//! Prepares the replacements for a table's files.

use loader_dataset::commit::staging::Staging;
use loader_dataset::failpoint;
use loader_dataset::manifest::{ColumnRewrite, Manifest};
use loader_dataset::rewrites::{BATCH_BYTES, BATCH_FILES, RewriteDirectory, RewriteNote};
use loader_iceberg::listing::LiveFiles;
use loader_iceberg::metadata::TableMetadata;
use uuid::Uuid;

use super::survey::Survey;
use super::{RewrittenFiles, note, outdated};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit};
use crate::followers::Access;
use crate::followers::iceberg::column_rewrite::TableRewrite;
use crate::followers::iceberg::prepared_files::PreparedFiles;

/// Counts the files that need a replacement, and writes nothing.
pub(super) async fn count(dataset: &OpenDataset, survey: &Survey) -> Result<RewrittenFiles, Error> {
    let mut totals = RewrittenFiles::default();
    let Some(follower) = dataset.table(&survey.newest, Access::Read).await? else {
        return Ok(totals);
    };

    let (state, files) = follower.open_listed().await?;
    let rewrite = note::draft(survey, Some(state.metadata()), None)?.rewrite;
    let table = TableRewrite::new(&follower, &state, (&survey.newest, &rewrite), Uuid::nil())?;
    dataset.progress.begin(
        "examining",
        files.data.values().map(|file| file.bytes).sum(),
    );

    for file in files.data.values() {
        if table.unchanged(&files, file).await?.is_none() {
            totals.files += 1;
            totals.rows += file.rows;
            totals.bytes += file.bytes;
        }
        dataset.progress.advance(file.bytes);
    }
    Ok(totals)
}

/// Examines the live files that have no record yet. Returns the totals of all live files.
pub(super) async fn prepare(
    dataset: &OpenDataset,
    newest: &Manifest,
    note: &RewriteNote,
    staging: &Staging,
) -> Result<RewrittenFiles, Error> {
    let place = &dataset.place;
    let directory = RewriteDirectory::new(place, note.rewrite.id);
    let Some(follower) = dataset.table(newest, Access::Write).await? else {
        return Ok(RewrittenFiles::default());
    };

    let (state, files) = follower.open_listed().await?;
    if has_lost_its_ids(&note.rewrite, state.metadata()) {
        directory.remove(staging, &directory.path).await?;
        return Err(outdated(
            "the table has given the new columns' ids to others",
        ));
    }

    let mut done = PreparedFiles::read(place, &directory, &files).await?;
    let left = Vec::from_iter(files.data.values().filter(|file| !done.has(file)));
    dataset
        .progress
        .begin("rewriting", left.iter().map(|file| file.bytes).sum());

    let mut table = TableRewrite::new(&follower, &state, (newest, &note.rewrite), staging.run())?;
    let mut batch = PreparedFiles::default();
    let mut batch_bytes = 0;
    for (count, file) in (1..).zip(&left) {
        match table.examine(&files, file).await {
            Ok(examined) => drop(batch.files.insert(file.uri.clone(), examined)),
            // Another writer has replaced the file, and it has expired since.
            Err(_) if follower.has_dropped(std::slice::from_ref(file)).await => {}
            Err(error) => {
                // The files of a batch without a record are useless, and may be what fills the disk.
                table.rewriter.discard().await;
                return Err(with_fix_as_last_step(error));
            }
        }
        dataset.progress.advance(file.bytes);

        batch_bytes += file.bytes;
        if count == left.len() || batch.files.len() >= BATCH_FILES || batch_bytes >= BATCH_BYTES {
            batch.write(&directory, staging).await?;
            table.rewriter.keep_written();
            failpoint!("fix.stored");
            done.files.append(&mut batch.files);
            batch_bytes = 0;
        }
    }
    Ok(totals_of(&done, &files))
}

/// Returns true if the table has numbered so many further columns that it has reached the ids of the rewrite.
fn has_lost_its_ids(rewrite: &ColumnRewrite, table: &TableMetadata) -> bool {
    let successors = rewrite
        .retired_ids()
        .filter_map(|(_, name)| rewrite.columns.ids.get(name?));
    successors.flatten().any(|id| *id <= table.last_column_id)
}

/// Completes the advice for a damaged file.
fn with_fix_as_last_step(error: Error) -> Error {
    match error {
        Error::Table {
            exit: Exit::Data,
            problem,
            remedy,
        } => Error::Table {
            exit: Exit::Data,
            problem,
            remedy: format!("{remedy}; then run `logferry fix JOB --execute` again"),
        },
        other => other,
    }
}

fn totals_of(done: &PreparedFiles, files: &LiveFiles) -> RewrittenFiles {
    let mut totals = RewrittenFiles::default();
    for (uri, examined) in &done.files {
        totals.leftovers.merge(&examined.leftovers);
        if let Some(replacement) = &examined.replacement {
            totals.files += 1;
            totals.rows += replacement.rows;
            totals.bytes += files.data.get(uri).map_or(0, |original| original.bytes);
        }
    }
    totals
}
