//! Writes files in place of a table's files, and commits the exchange.
//!
//! The new files lie in a directory that has the name of their writer's staging directory. Maintenance leaves them alone
//! while that exists, and a writer that has lost it commits nothing.

use std::sync::Arc;

use arrow_schema::SchemaRef;
use futures::TryStreamExt as _;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::{FileEncoding, FileOutput, ParquetFile, StoredFile};
use loader_dataset::failpoint;
use loader_dataset::removals::{ErasedRows, Removal};
use loader_iceberg::commit::Commit;
use loader_iceberg::listing::{LiveFile, LiveFiles};
use loader_iceberg::manifest::DataFile;
use loader_iceberg::snapshot::SnapshotChange;
use loader_store::ops::{PendingFile, make_all_directories};
use roaring::RoaringTreemap;
use uuid::Uuid;

use super::checksums::{self, ChecksumCheck};
use super::follower::{TableChange, TableFollower, TableState};
use super::rows::TableFile;
use super::{file_layout, run_column};
use crate::encode::Leaf;
use crate::encode::parquet::ParquetSettings;
use crate::error::Error;
use crate::now_ms;

/// The inputs, and their bytes, after which replacements are committed.
const BATCH_FILES: usize = 2_000;
const BATCH_BYTES: u64 = 4 << 30;

/// A sorted file has this many row groups, so that a lookup reads a small part of it.
const SORTED_GROUPS: u64 = 64;
/// It has fewer if a column's average share of each would be below this, because each share has an entry in the footer.
const MIN_CHUNK_BYTES: u64 = 12 << 10;

/// Files of one partition, and the file that takes their place.
#[derive(Debug)]
pub(crate) struct Replacement {
    /// Each with the delete files that applied to it when it was read.
    inputs: Vec<(Arc<LiveFile>, Vec<String>)>,
    /// `None` if no row is left.
    pub(crate) output: Option<(i32, DataFile)>,
    /// The rows that an erasure has left out of the output.
    pub(crate) erased: Vec<ErasedRows>,
}

pub(super) fn delete_uris(files: &LiveFiles, file: &LiveFile) -> Vec<String> {
    let mut uris: Vec<_> = files
        .deletes_for(file)
        .map(|deletes| deletes.uri.clone())
        .collect();
    uris.sort();
    uris
}

impl Replacement {
    pub(crate) fn new<'a>(
        files: &LiveFiles,
        inputs: impl IntoIterator<Item = &'a TableFile>,
        output: Option<(i32, DataFile)>,
    ) -> Self {
        let inputs = inputs
            .into_iter()
            .map(|file| (Arc::clone(&file.live), delete_uris(files, &file.live)));
        Self {
            inputs: inputs.collect(),
            output,
            erased: Vec::new(),
        }
    }

    pub(crate) const fn input_files(&self) -> usize {
        self.inputs.len()
    }

    /// Returns true if these are enough for one commit.
    pub(crate) fn is_full_batch(all: &[Self]) -> bool {
        let inputs = || all.iter().flat_map(|replacement| &replacement.inputs);
        inputs().count() >= BATCH_FILES
            || inputs().map(|(file, _)| file.bytes).sum::<u64>() >= BATCH_BYTES
    }

    /// Adds the exchange to a snapshot, if the table still has the inputs as they were read. Returns true if so.
    pub(super) fn add_to(&self, files: &LiveFiles, change: &mut SnapshotChange) -> bool {
        let unchanged = |(input, deletes): &(Arc<LiveFile>, Vec<String>)| {
            files
                .data
                .get(&input.uri)
                .filter(|live| delete_uris(files, live) == *deletes)
                .cloned()
        };
        let Some(removed): Option<Vec<_>> = self.inputs.iter().map(unchanged).collect() else {
            return false;
        };
        change.removed.extend(removed);
        change.added.extend(self.output.clone());
        true
    }
}

/// Writes files with the columns that a table has now, and the run of each row.
#[derive(Debug)]
pub(crate) struct Rewriter<'a> {
    follower: &'a TableFollower,
    directory: String,
    parquet: ParquetSettings,
    /// The memory for writing one file.
    pub(crate) memory: u64,
    pub(crate) schema: SchemaRef,
    /// The time that the records of erased rows get.
    pub(crate) started_ms: i64,
    /// The files that no commit has named yet.
    unsent: Vec<String>,
    checksums: ChecksumCheck,
}

impl<'a> Rewriter<'a> {
    pub(crate) fn new(
        follower: &'a TableFollower,
        state: &TableState,
        writer: Uuid,
    ) -> Result<Self, Error> {
        let columns = state.metadata().schema()?.to_arrow();
        Ok(Self {
            follower,
            parquet: file_layout::parquet_settings(
                &follower.parquet,
                state.metadata(),
                columns.fields(),
            )?,
            memory: follower.engine.memory.0,
            directory: format!("{}/{writer}", follower.data_directory(state)),
            schema: if follower.is_current() {
                columns
            } else {
                run_column::append_to(columns.fields())
            },
            started_ms: now_ms(),
            unsent: Vec::new(),
            checksums: ChecksumCheck::default(),
        })
    }

    /// Fails if a file that is about to be copied is damaged.
    pub(crate) async fn require_intact(&mut self, input: &TableFile) -> Result<(), Error> {
        self.checksums
            .require_intact(&self.follower.place, input)
            .await
    }

    /// Begins the next file.
    pub(crate) async fn create(&mut self) -> Result<FileOutput, Error> {
        self.create_with(self.parquet.clone()).await
    }

    /// Begins a file for the rows of `inputs`, which it will have in the order with this id, if any.
    pub(crate) async fn create_for(
        &mut self,
        inputs: &[TableFile],
        sort_order_id: Option<i32>,
    ) -> Result<FileOutput, Error> {
        let mut settings = self.parquet.clone();
        if sort_order_id.is_some_and(|id| id != 0) {
            let bytes: u64 = inputs.iter().map(|input| input.live.bytes).sum();
            let rows: u64 = inputs.iter().map(|input| input.live.rows).sum();
            let leaves = Leaf::all(&self.schema).len().max(1) as u64;
            let groups = (bytes / leaves / MIN_CHUNK_BYTES).clamp(1, SORTED_GROUPS);
            let group_rows = usize::try_from(rows.div_ceil(groups)).unwrap_or(usize::MAX);
            settings.row_group_rows = settings.row_group_rows.min(group_rows.max(1));
        }
        self.create_with(settings).await
    }

    async fn create_with(&mut self, mut settings: ParquetSettings) -> Result<FileOutput, Error> {
        let name = format!("{}.part", Uuid::new_v4());
        let (store, directory) = self.follower.io.locate(&self.directory).await?;
        make_all_directories(&*store, &directory).await?;
        self.unsent.push(format!("{}/{name}", self.directory));
        settings.row_group_bytes.0 = settings.row_group_bytes.0.min(self.memory / 8);
        Ok(FileOutput::create(
            &*store,
            &directory.join(&name),
            &self.schema,
            FileEncoding::Parquet(&settings),
        )
        .await?)
    }

    /// Ends a file, which must have `rows` rows of the partition of `input`.
    pub(crate) async fn close(
        &mut self,
        output: FileOutput,
        input: &LiveFile,
        rows: u64,
        sort_order_id: Option<i32>,
    ) -> Result<(i32, DataFile), Error> {
        let mut file = self.close_unpartitioned(output).await?;
        if file.rows != rows {
            let problem = format!(
                "has {} rows, but the table counts {rows} for the files that it replaces, such as {}",
                file.rows, input.uri
            );
            return Err(Error::Inconsistent {
                path: self.follower.io.locate(&file.uri).await?.1,
                problem,
            });
        }
        file.partition.clone_from(&input.partition);
        file.set_sort_order(sort_order_id);
        Ok((input.spec_id, file))
    }

    /// Ends a file.
    pub(super) async fn close_unpartitioned(
        &mut self,
        output: FileOutput,
    ) -> Result<DataFile, Error> {
        let part = output.path().clone();
        let (store, mut path) = self.follower.io.locate(&self.directory).await?;
        let mut has_name = false;
        let bytes = output
            .close_with(&mut |writer, checksum| {
                path = path.join(&checksums::file_name(checksum));
                has_name = writer.retarget(&path);
            })
            .await?
            .bytes;
        let uri = format!("{}/{}", self.directory, path.name());
        self.unsent.push(uri.clone());
        if !has_name {
            PendingFile::at(&*store, part).put_if_absent(&path).await?;
        }
        failpoint!("rewrite.written");
        let opened = ParquetFile::open(StoredFile::new(store, path, bytes)).await?;
        Ok(DataFile::of_parquet(
            uri,
            bytes,
            Vec::new(),
            opened.footer(),
            &self.follower.time_paths,
        ))
    }

    /// Copies a file without the rows at these positions, and without those that were already hidden. The caller has checked
    /// it with [`Self::require_intact`].
    pub(crate) async fn copy_without(
        &mut self,
        files: &LiveFiles,
        input: &TableFile,
        positions: RoaringTreemap,
    ) -> Result<Replacement, Error> {
        let hidden = positions | input.deleted().await?;
        let left = input.live.rows.saturating_sub(hidden.len());
        if left == 0 {
            return Ok(Replacement::new(files, [input], None));
        }
        let mut batches = input.rows_without(&self.schema, hidden).await?;
        let order = input.live.sort_order_id;
        let mut output = self.create_for(std::slice::from_ref(input), order).await?;
        while let Some(rows) = batches.try_next().await? {
            output.write(&rows).await?;
        }
        Ok(Replacement::new(
            files,
            [input],
            Some(self.close(output, &input.live, left, order).await?),
        ))
    }

    /// Commits those replacements whose inputs are unchanged, and returns the ones whose output the table then has.
    pub(crate) async fn commit(
        &mut self,
        staging: &Staging,
        mut replacements: Vec<Replacement>,
    ) -> Result<Vec<Replacement>, Error> {
        if replacements.is_empty() {
            return Ok(replacements);
        }
        let mut replace = Replace {
            staging,
            replacements: &replacements,
            unsent: &mut self.unsent,
            started_ms: self.started_ms,
            recorded: None,
        };
        let state = self.follower.apply(&mut replace).await?;
        let files = self.follower.list(&state).await?;
        replacements.retain(|replacement| {
            replacement
                .output
                .as_ref()
                .is_some_and(|(_, file)| files.data.contains_key(&file.uri))
        });
        Ok(replacements)
    }

    /// Keeps [`Self::discard`] away from the files so far, which a record now names.
    pub(crate) fn keep_written(&mut self) {
        self.unsent.clear();
    }

    /// Deletes the files that no commit has named, which frees a full disk.
    pub(crate) async fn discard(&mut self) {
        for uri in std::mem::take(&mut self.unsent) {
            if let Err(error) = self.follower.io.delete(&uri).await {
                tracing::warn!(%error, uri, "cannot delete an unfinished file; the next maintenance does");
            }
        }
    }
}

struct Replace<'a> {
    staging: &'a Staging,
    replacements: &'a [Replacement],
    unsent: &'a mut Vec<String>,
    started_ms: i64,
    /// The record of the last try, with its number.
    recorded: Option<(u64, Removal)>,
}

impl Replace<'_> {
    /// Records the rows that one commit erases, and returns the record's number. A retry with the same rows and the same
    /// predecessor reuses the record.
    async fn record(
        &mut self,
        follower: &TableFollower,
        follows: u64,
        erased: Vec<ErasedRows>,
    ) -> Result<u64, Error> {
        if let Some((number, removal)) = &self.recorded
            && removal.follows == Some(follows)
            && removal.erased == erased
        {
            return Ok(*number);
        }
        let mut removal = Removal::default();
        (removal.at_ms, removal.follows, removal.erased) = (self.started_ms, Some(follows), erased);
        let number = removal.record(&follower.place).await?;
        failpoint!("erase.recorded");
        self.recorded = Some((number, removal));
        Ok(number)
    }
}

impl TableChange for Replace<'_> {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let (files, mut change) = (follower.list(state).await?, SnapshotChange::default());
        let mut erased = Vec::new();
        for replacement in self.replacements {
            if replacement.add_to(&files, &mut change) {
                erased.extend_from_slice(&replacement.erased);
            }
        }
        if change.removed.is_empty() {
            return Ok(None);
        }
        if follower.is_current() {
            let deletes = Vec::from_iter(
                change
                    .removed
                    .iter()
                    .flat_map(|file| files.own_deletes(file))
                    .cloned(),
            );
            change.removed.extend(deletes);
        }
        // A sweep that finds the directory gone after this check makes the commit fail before it deletes the outputs.
        if !self.staging.exists().await? {
            return Err(self.staging.gone().into());
        }
        let mut position = state.position.clone();
        change.keeps_rows = erased.is_empty();
        if !change.keeps_rows {
            let erasures = &mut position.erasures.current;
            erasures.add(self.record(follower, erasures.last, erased).await?);
        }
        let commit = follower.snapshot(state, change, position).await?;
        self.unsent.clear();
        Ok(Some(commit))
    }
}
