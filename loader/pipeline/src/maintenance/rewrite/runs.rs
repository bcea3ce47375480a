//! Prepares the replacements for the files and the manifests of a plain dataset's runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use loader_dataset::commit::run_removal::is_removed;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::StoredFile;
use loader_dataset::failpoint;
use loader_dataset::history::RunState;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PublishedFile, bytes_in};
use loader_dataset::removals::{Removal, Removals};
use loader_dataset::rewrites::{
    BATCH_BYTES, BATCH_FILES, PreparedFile, RewriteDirectory, RewriteNote, RunBatch,
};
use loader_rows::reshape::Reshaping;
use loader_store::{StorePath, ops};
use uuid::Uuid;

use super::file::FileRewrite;
use super::survey::{changes_in, has_rows};
use super::{RewrittenFiles, outdated};
use crate::dataset::{OpenDataset, Snapshot};
use crate::error::{Error, Exit, refused};
use crate::now_ms;

/// The runs of one rewrite, as far as this process has seen them.
#[derive(Debug, Default)]
pub(super) struct RunPreparation {
    rewrite: Uuid,
    /// The newest run that was compared with the rewrite's columns.
    compared: RunNumber,
    /// The runs that need the rewrite, each with the size of its files.
    needed: BTreeMap<RunNumber, u64>,
    /// The runs that were complete when they were last checked.
    complete: BTreeMap<RunNumber, CompleteRun>,
}

#[derive(Debug, Default)]
struct CompleteRun {
    totals: RewrittenFiles,
    /// The replacements of the files from which rows were erased.
    versions: Vec<PublishedFile>,
    /// True if an erasure has recorded a version of one of its files, but has not put it in place.
    lacks_erasure: bool,
}

impl RunPreparation {
    /// Prepares what is missing or outdated. Returns the totals of all runs.
    pub(super) async fn prepare(
        &mut self,
        dataset: &OpenDataset,
        note: &RewriteNote,
        staging: &Staging,
    ) -> Result<RewrittenFiles, Error> {
        if self.rewrite != note.rewrite.id {
            *self = Self::default();
            self.rewrite = note.rewrite.id;
        }
        let snapshot = self.compare_new_runs(dataset, note).await?;
        let directory = RewriteDirectory::new(&dataset.place, self.rewrite);

        // An erasure records its files before it replaces them, so a run that has any is checked every time.
        let listed = directory.runs().await?;
        self.complete.retain(|number, _| {
            self.needed.contains_key(number)
                && listed.get(number).is_some_and(|run| run.is_complete)
                && !snapshot.removals.has_versions(*number)
        });
        let mut left = self.needed.clone();
        left.retain(|number, _| !self.complete.contains_key(number));
        dataset.progress.begin("rewriting", left.values().sum());

        for number in left.into_keys() {
            let run = snapshot.run(number, RunState::Published).await?.manifest;
            let rewrite = RunRewrite::new(dataset, note, staging, &snapshot.removals, &run)?;
            match Box::pin(rewrite.prepare(&directory)).await {
                Ok(complete) => drop(self.complete.insert(number, complete)),
                Err(_) if is_removed(&dataset.place, number).await? => {
                    self.needed.remove(&number);
                }
                Err(error) if error.exit() == Exit::Unavailable => return Err(error),
                Err(_) if Removals::read(&dataset.place).await? != snapshot.removals => {
                    return Err(outdated("rows were erased or pruned meanwhile"));
                }
                Err(error) => return Err(error),
            }
        }

        let mut totals = RewrittenFiles::default();
        self.complete
            .values()
            .for_each(|run| totals.add(&run.totals));
        Ok(totals)
    }

    /// Finds the runs that need the rewrite among those that were published since the last call.
    async fn compare_new_runs<'a>(
        &mut self,
        dataset: &'a OpenDataset,
        note: &RewriteNote,
    ) -> Result<Snapshot<'a>, Error> {
        let mut snapshot = dataset.snapshot().await?;
        let newest = snapshot.newest.as_ref().map(|run| run.number);

        let mut new = BTreeMap::new();
        while !snapshot.runs.are_all_pruned()
            && let Some(mut run) = snapshot.next_after(self.compared).await?
        {
            if has_rows(&run) && !changes_in(&run.manifest, &note.target).is_empty() {
                run.files.retain(|file| file.kind == FileKind::Data);
                new.insert(run.manifest.number, bytes_in(&run.files));
            }
        }

        // The new runs may include a rewind of the earlier ones.
        self.needed
            .retain(|number, _| !snapshot.runs.is_removed(*number));
        self.needed.append(&mut new);
        self.compared = newest.unwrap_or_default();
        Ok(snapshot)
    }

    /// Stores the record that makes the replacements of erased files known. Call it last, while no erasure is at work.
    pub(super) async fn record_versions(
        &self,
        dataset: &OpenDataset,
        staging: &Staging,
    ) -> Result<(), Error> {
        let mut removal = Removal::default();
        removal.at_ms = now_ms();
        for (number, run) in &self.complete {
            // The replacement would pass for the erased version, although it has the rows.
            if run.lacks_erasure {
                return Err(refused(
                    format!("an erasure has not finished with {}", number.directory()),
                    "run `logferry erase` again, and then `logferry fix JOB --execute`",
                ));
            }
            removal
                .replaced
                .extend(run.versions.iter().map(|file| (*number, file.clone())));
        }

        let directory = RewriteDirectory::new(&dataset.place, self.rewrite);
        match removal.replaced.is_empty() {
            true => Ok(directory.remove(staging, &directory.versions()).await?),
            false => Ok(directory
                .put(staging, &directory.versions(), &removal)
                .await?),
        }
    }
}

/// The rewrite of one run.
struct RunRewrite<'a> {
    dataset: &'a OpenDataset,
    staging: &'a Staging,
    removals: &'a Removals,
    run: &'a Manifest,
    files: FileRewrite<'a>,
}

impl<'a> RunRewrite<'a> {
    fn new(
        dataset: &'a OpenDataset,
        note: &RewriteNote,
        staging: &'a Staging,
        removals: &'a Removals,
        run: &'a Manifest,
    ) -> Result<Self, Error> {
        Ok(Self {
            dataset,
            staging,
            removals,
            run,
            files: FileRewrite::new(dataset, note, run)?,
        })
    }

    /// Stores the batches that are missing or outdated, and then the manifest.
    async fn prepare(&self, directory: &RewriteDirectory<'_>) -> Result<CompleteRun, Error> {
        let place = &self.dataset.place;
        let run = self.run;
        let manifest_path = directory.manifest(run.number);

        let mut batches = Vec::new();
        for files in self.batches() {
            let path = directory.batch(run.number, files.first().map_or(0, |(at, _)| *at));
            let stored = RunBatch::read_if_current(place, &path, run, self.removals).await?;
            batches.push(match stored {
                Some(batch) => {
                    self.dataset
                        .progress
                        .advance(files.iter().map(|(_, file)| file.bytes).sum());
                    batch
                }
                None => {
                    directory.remove(self.staging, &manifest_path).await?;
                    directory.remove(self.staging, &path).await?;
                    Box::pin(self.write_batch(&files, &path)).await?
                }
            });
        }

        let (manifest, complete) = self.describe(batches);
        directory
            .put(self.staging, &manifest_path, &manifest)
            .await?;
        Ok(complete)
    }

    /// Splits the data files, each with its position. The manifest alone decides that, so a later attempt finds the same batches.
    fn batches(&self) -> Vec<Vec<(usize, &'a PublishedFile)>> {
        let mut batches = Vec::<Vec<_>>::new();
        let mut bytes = 0;
        for (position, file) in self.run.files.iter().enumerate() {
            if file.kind != FileKind::Data {
                continue;
            }

            match batches.last_mut() {
                Some(open) if open.len() < BATCH_FILES && bytes < BATCH_BYTES => {
                    open.push((position, file));
                    bytes += file.bytes;
                }
                _ => {
                    batches.push(vec![(position, file)]);
                    bytes = file.bytes;
                }
            }
        }
        batches
    }

    /// Writes a batch in the staging directory, and renames it to `target`.
    async fn write_batch(
        &self,
        files: &[(usize, &PublishedFile)],
        target: &StorePath,
    ) -> Result<RunBatch, Error> {
        let store = &*self.dataset.place.store;
        let directory = self.staging.unique_path();
        ops::make_directory(store, &directory).await?;

        let mut batch = RunBatch::default();
        let mut reshaping = self.files.reshaping();
        for (position, file) in files {
            if !self.removals.is_file_pruned(self.run, file) {
                let path = directory.join(&RunBatch::file_name(*position));
                batch.files.insert(
                    *position,
                    self.write_file(file, &mut reshaping, &path).await?,
                );
                self.dataset.progress.advance(file.bytes);
            }
        }
        batch.leftovers = reshaping.leftovers();

        batch.store(&self.dataset.place, &directory, target).await?;
        failpoint!("fix.stored");
        Ok(batch)
    }

    async fn write_file(
        &self,
        published: &PublishedFile,
        reshaping: &mut Reshaping,
        target: &StorePath,
    ) -> Result<PreparedFile, Error> {
        let place = &self.dataset.place;
        let run = self.run;
        let path = place.file(run, published)?;

        // A copy with a new checksum would cover up damage.
        let Some(original) = self.removals.intact(place, run, published).await? else {
            return Err(Error::Table {
                exit: Exit::Data,
                problem: format!(
                    "{} is missing, or does not have the checksum of its manifest",
                    place.store.uri(&path)
                ),
                remedy: format!(
                    "restore it from a backup, or load its records again after `logferry rewind JOB --to {}`; then run \
                     `logferry fix JOB --execute` again",
                    run.number.0 - 1
                ),
            });
        };

        let file = StoredFile::new(Arc::clone(&place.store), path, original.bytes);
        let written = self
            .files
            .write(file, original.rows, reshaping, target)
            .await?;
        Ok(PreparedFile {
            original: original.checksum.clone(),
            rows: written.rows,
            bytes: written.bytes,
            checksum: written.checksum,
        })
    }

    /// Returns the run's new manifest. Its positions and counts stay, and so does the entry of a file from which rows were
    /// erased, because a removal describes that.
    fn describe(&self, batches: Vec<RunBatch>) -> (Manifest, CompleteRun) {
        let mut manifest = self.run.clone();
        let mut complete = CompleteRun::default();
        let totals = &mut complete.totals;

        for batch in batches {
            totals.leftovers.merge(&batch.leftovers);
            for (position, prepared) in batch.files {
                let Some(mut entry) = manifest.files.get_mut(position) else {
                    continue;
                };
                totals.files += 1;
                totals.rows += prepared.rows;
                totals.bytes += entry.bytes;

                if let Some(erased) = self.removals.versions(self.run.number, &entry.path).last() {
                    complete.lacks_erasure |= erased.checksum != prepared.original;
                    entry = complete.versions.push_mut(entry.clone());
                }
                entry.rows = prepared.rows;
                entry.bytes = prepared.bytes;
                entry.checksum = prepared.checksum;
            }
        }

        let leftovers = &totals.leftovers;
        manifest.untaken = self.files.untaken_with(leftovers);
        let in_rest: u64 = leftovers.kinds().map(|kind| leftovers.total(kind)).sum();
        manifest.unknown_fields = match manifest.untaken.is_empty() {
            true => 0,
            false => manifest.unknown_fields.max(in_rest),
        };
        manifest.schema = self.files.schema().clone();
        manifest.rewritten = true;
        (manifest, complete)
    }
}
