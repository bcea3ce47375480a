//! Erases rows and rejected records from the files that runs own.
//!
//! A replacement is written into the erasure's staging directory, recorded, and renamed over the old file. An erasure that
//! has lost its directory can therefore replace nothing. In a bucket, a replacement has a new key with the number of the
//! next record, and claiming that number commits it.

use std::sync::Arc;

use arrow_schema::Fields;
use futures::TryStreamExt as _;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::staging::Staging;
use loader_dataset::commit::{self, run_removal};
use loader_dataset::data_file::{ParquetFile, StoredFile, WrittenFile};
use loader_dataset::history::RunState;
use loader_dataset::layout::{REJECTED, RunNumber};
use loader_dataset::manifest::{FileKind, Manifest, PublishedFile, bytes_in};
use loader_dataset::removals::{Removal, Removals};
use loader_dataset::{DatasetLocation, failpoint};
use loader_rows::conform::position_of;
use loader_store::StorePath;
use loader_store::ops::PendingFile;
use roaring::RoaringTreemap;
use uuid::Uuid;

use super::search::screening::Screening;
use super::search::{Matches, Search, SearchedFiles};
use crate::dataset::{LiveRun, OpenDataset};
use crate::encode::parquet::Compatibility;
use crate::error::{Error, Exit};
use crate::followers::iceberg::rows::without;
use crate::maintenance::new_file;

/// The replacements, and their bytes, after which they are recorded and renamed.
const BATCH_FILES: usize = 2_000;
const BATCH_BYTES: u64 = 1 << 30;

/// Searches the runs that exist now. The data files of the runs up to `in_table` belong to a table. Without `staging` it
/// only counts.
pub(super) async fn erase(
    dataset: &OpenDataset,
    in_table: RunNumber,
    search: &mut Search,
    staging: Option<&Staging>,
) -> Result<(), Error> {
    let before = search.report.clone();
    match Box::pin(search_once(dataset, in_table, search, staging)).await {
        // Another command has claimed the number of the removal record, so the replacements are outdated.
        Err(Error::Table {
            exit: Exit::Fenced, ..
        }) => {
            search.report = before;
            Box::pin(search_once(dataset, in_table, search, staging)).await
        }
        searched => searched,
    }
}

async fn search_once(
    dataset: &OpenDataset,
    in_table: RunNumber,
    search: &mut Search,
    staging: Option<&Staging>,
) -> Result<(), Error> {
    let (place, mut snapshot) = (&dataset.place, dataset.snapshot().await?);
    if let Some(newest) = snapshot.newest.as_ref().filter(|_| staging.is_some()) {
        commit::finish(place, newest).await?;
    }
    search.read_new_columns(place).await?;
    search.report.missing_runs = snapshot.runs.missing();
    let searched_files = |run: LiveRun| {
        let (manifest, mut files) = (run.manifest, [run.files, run.superseded].concat());
        files.retain(|file| file.kind == FileKind::Rejected || manifest.number > in_table);
        (manifest, files)
    };
    let (mut published, mut bytes) = (Vec::new(), 0);
    while let Some(run) = snapshot.next_after(RunNumber(0)).await? {
        let number = run.manifest.number;
        if staging.is_some() {
            snapshot.finish_removal(&run).await?;
        }
        if run.state == RunState::Published {
            let (_, files) = searched_files(run);
            bytes += bytes_in(&files);
            published.extend((number > in_table || !files.is_empty()).then_some(number));
        }
    }
    dataset.progress.begin("searching the runs", bytes);
    let mut eraser = RunEraser {
        dataset,
        removals: snapshot.removals.clone(),
        search,
        staging,
        removal: Removal::default(),
        written: Vec::new(),
    };
    for number in published.into_iter().rev() {
        let (run, files) = searched_files(snapshot.run(number, RunState::Published).await?);
        for kind in [FileKind::Data, FileKind::Rejected] {
            let searched = eraser.search.files_of_run(&run, kind)?;
            for file in files.iter().filter(|file| file.kind == kind) {
                if let Err(error) = eraser.erase_from(&run, file, &searched).await
                    && !is_removed(place, &run, file).await?
                {
                    return Err(error);
                }
                dataset.progress.advance(file.bytes);
            }
        }
        let pending = &eraser.removal.replaced;
        if pending.len() >= BATCH_FILES
            || pending.iter().map(|(_, file)| file.bytes).sum::<u64>() >= BATCH_BYTES
        {
            eraser.replace().await?;
        }
    }
    eraser.replace().await
}

/// Returns true if a prune or a rewind has taken the file meanwhile.
async fn is_removed(
    place: &DatasetLocation,
    run: &Manifest,
    file: &PublishedFile,
) -> Result<bool, Error> {
    Ok(run_removal::is_removed(place, run.number).await?
        || Removals::read(place).await?.is_file_pruned(run, file))
}

/// Searches an intact file of this kind in a run.
pub(super) async fn find_in(
    search: &mut Search,
    searched: &SearchedFiles,
    (run, kind): (&Manifest, FileKind),
    file: &StoredFile,
) -> Result<Matches, Error> {
    let columns = searched.columns();
    let projection = |stored: &Fields| {
        columns
            .iter()
            .filter_map(|field| position_of(stored, field))
            .collect()
    };
    let projection = (kind == FileKind::Data).then_some(&projection as _);

    let batches = file
        .clone()
        .rows(run.format_of(kind), run.file_schema(kind), projection)
        .await?;
    search
        .find(searched, file, Some(searched.run), batches)
        .await
}

/// Copies such a file without the rows at these positions.
pub(super) async fn copy_without(
    dataset: &OpenDataset,
    (run, kind): (&Manifest, FileKind),
    file: StoredFile,
    positions: &RoaringTreemap,
    target: &StorePath,
) -> Result<WrittenFile, Error> {
    let schema = run.file_schema(kind);
    let format = run.format_of(kind);
    let compatibility = match kind {
        FileKind::Data => run.compatibility,
        FileKind::Rejected => Compatibility::Standard,
    };
    let mut output = new_file::create(dataset, target, &schema, format, compatibility).await?;

    let mut batches = file.clone().rows(format, schema, None).await?;
    let mut start = 0;
    while let Some(rows) = batches.try_next().await? {
        output
            .write(&without(&rows, positions, &mut start).map_err(|error| file.invalid(error))?)
            .await?;
    }
    let written = output.close().await?;
    failpoint!("erase.written");
    Ok(written)
}

struct RunEraser<'a> {
    dataset: &'a OpenDataset,
    removals: Removals,
    search: &'a mut Search,
    staging: Option<&'a Staging>,
    /// The record of the files that are not in place yet.
    removal: Removal,
    /// Their paths in the staging directory, in the same order.
    written: Vec<StorePath>,
}

impl RunEraser<'_> {
    async fn erase_from(
        &mut self,
        run: &Manifest,
        published: &PublishedFile,
        searched: &SearchedFiles,
    ) -> Result<(), Error> {
        let place = &self.dataset.place;

        let screening = self.screen(run, published, searched).await?;
        if screening == Screening::Skip {
            return Ok(());
        }
        // Damage can hide a value, and a new checksum must not cover it up.
        let mut bytes = self.intact_length(run, published).await?;
        if bytes.is_none() && (self.written.is_empty() || !place.is_in_bucket()) {
            // An erasure beside a dry run may have replaced the file.
            self.removals = Removals::read(place).await?;
            bytes = self.intact_length(run, published).await?;
        }
        let path = place.file(run, self.removals.located(run.number, published))?;
        let Some(bytes) = bytes else {
            if !is_removed(place, run, published).await? {
                self.search
                    .report
                    .damaged_files
                    .push(place.store.uri(&path));
            }
            return Ok(());
        };
        if screening == Screening::CheckIntegrity {
            return Ok(());
        }
        let file = StoredFile::new(Arc::clone(&place.store), path, bytes);
        let matches = find_in(self.search, searched, (run, published.kind), &file).await?;
        if matches.positions.is_empty() {
            return Ok(());
        }
        let report = &mut self.search.report;
        report.files += 1;
        match published.kind {
            FileKind::Data => report.rows += matches.positions.len(),
            FileKind::Rejected => report.rejected += matches.positions.len(),
        }
        let Some(staging) = self.staging else {
            return Ok(());
        };
        let stored_as = place.is_in_bucket().then(|| {
            format!(
                "{REJECTED}/{}-{}.parquet",
                self.removals.last + 1,
                Uuid::new_v4()
            )
        });
        let temporary = match &stored_as {
            Some(listed) => place.run_files(run.number, None).locate(listed)?,
            None => staging.unique_path(),
        };
        let written = copy_without(
            self.dataset,
            (run, published.kind),
            file,
            &matches.positions,
            &temporary,
        )
        .await?;
        let mut replacement = published.clone();
        replacement.rows = written.rows;
        replacement.bytes = written.bytes;
        replacement.checksum = written.checksum;
        replacement.stored_as = stored_as;
        self.removal.replaced.push((run.number, replacement));
        self.removal.erased.extend(matches.erased());
        self.written.push(temporary);
        Ok(())
    }

    async fn screen(
        &mut self,
        run: &Manifest,
        published: &PublishedFile,
        searched: &SearchedFiles,
    ) -> Result<Screening, Error> {
        if !run.format_of(published.kind).is_parquet() {
            return Ok(Screening::Search);
        }
        let place = &self.dataset.place;
        let path = place.file(run, self.removals.located(run.number, published))?;
        let open = async {
            // An earlier erasure may have changed the length.
            let bytes = place.store.stat(&path).await.ok()??.len;
            let file = ParquetFile::open(StoredFile::new(Arc::clone(&place.store), path, bytes))
                .await
                .ok()?;
            Some((file, run.file_schema(published.kind)))
        };
        Ok(self.search.screen(searched, published.bytes, open).await)
    }

    /// Returns the length of a file; `None` if it is missing, or has none of the checksums that it was written with.
    async fn intact_length(
        &self,
        run: &Manifest,
        published: &PublishedFile,
    ) -> Result<Option<u64>, Error> {
        let version = self
            .removals
            .intact(&self.dataset.place, run, published)
            .await?;
        Ok(version.map(|version| version.bytes))
    }

    /// Records the replacements, then puts them in place.
    async fn replace(&mut self) -> Result<(), Error> {
        let (place, mut removal) = (&self.dataset.place, std::mem::take(&mut self.removal));
        if self.written.is_empty() {
            return Ok(());
        }
        removal.at_ms = self.search.started_ms;
        if place.is_in_bucket() {
            if !removal.record_as(place, self.removals.last + 1).await? {
                return Err(Error::Table {
                    exit: Exit::Fenced,
                    problem: "another command has removed rejected records meanwhile".to_owned(),
                    remedy: "run the command again".to_owned(),
                });
            }
            failpoint!("erase.recorded");
            (self.removals, self.written) = (Removals::read(place).await?, Vec::new());
            return Ok(());
        }
        removal.record(place).await?;
        failpoint!("erase.recorded");
        let store = &*place.store;
        for ((number, file), path) in removal
            .replaced
            .iter()
            .zip(std::mem::take(&mut self.written))
        {
            let target = place.layout.run(*number).join(&file.path);
            if let Err(error) = PendingFile::at(store, path).put_atomic(&target).await
                && !is_removed(place, &read_manifest(place, *number).await?, file).await?
            {
                return Err(error.into());
            }
            failpoint!("erase.replaced");
        }
        Ok(())
    }
}
