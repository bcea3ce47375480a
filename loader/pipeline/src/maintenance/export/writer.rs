//! Writes the files of one step into the staging directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::TryStreamExt as _;
use loader_dataset::commit::run_removal::is_removed;
use loader_dataset::commit::staging::Staging;
use loader_dataset::data_file::{FileOutput, FileRows, ParquetFile, StoredFile};
use loader_dataset::exports::{Export, ExportedFile, FileColumns, FileVersion, StepRecord};
use loader_dataset::failpoint;
use loader_dataset::layout::{RunNumber, SUCCESS};
use loader_dataset::manifest::Manifest;
use loader_dataset::removals::Removals;
use loader_rows::encode::parquet::EncodedGroup;
use loader_store::StorePath;

use super::destination::Destination;
use super::repeats;
use super::schedule::{Input, Step};
use super::source::{Source, SourceColumns};
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit};
use crate::followers::iceberg::rows::without;
use crate::maintenance::new_file;
use crate::maintenance::rewrite::rest_of;

/// The length from which a file takes no further row group.
const FILE_BYTES: u64 = 256 << 20;
/// A row group of this size is worth keeping as it is.
const LARGE_GROUP_BYTES: i64 = 4 << 20;

/// Each file's name begins with this, followed by the run of its step.
pub(super) const FILE_PREFIX: &str = "run-";

pub(super) struct StepWriter<'a> {
    dataset: &'a OpenDataset,
    destination: &'a Destination,
    export: &'a Export<'a>,
    staging: &'a Staging,
    /// Read only if a file is not as its manifest describes it, because the records pile up over the years.
    removals: Option<Removals>,
    record: StepRecord,
    /// The columns of each run that has given a file.
    columns: BTreeMap<RunNumber, Arc<SourceColumns>>,
    /// The paths of the record's files in the staging directory.
    staged: Vec<StorePath>,
}

/// The files of one directory that have the same columns.
struct Series<'a> {
    directory: &'a str,
    position: usize,
    columns: FileColumns,
    open: Option<FileOutput>,
}

impl<'a> StepWriter<'a> {
    pub(super) fn new(
        dataset: &'a OpenDataset,
        destination: &'a Destination,
        export: &'a Export<'a>,
        staging: &'a Staging,
        step: &Step,
    ) -> Self {
        Self {
            dataset,
            destination,
            export,
            staging,
            removals: None,
            record: StepRecord {
                run: step.run,
                previous: export.head.last,
                position: step.position,
                columns: Vec::new(),
                files: Vec::new(),
                marked: Vec::new(),
                rows: 0,
                repeats: 0,
            },
            columns: BTreeMap::new(),
            staged: Vec::new(),
        }
    }

    /// Returns the step's record, and the staged path of each of its files.
    pub(super) async fn write(
        mut self,
        mut step: Step,
        newest: &Manifest,
    ) -> Result<(StepRecord, Vec<StorePath>), Error> {
        let pattern = &self.destination.pattern;
        let bytes = step
            .inputs
            .values()
            .flatten()
            .map(|input| input.file.bytes)
            .sum();
        self.dataset.progress.begin(
            &format!("exporting run {} of {}", step.run.number.0, newest.number.0),
            bytes,
        );

        for (period, inputs) in &step.inputs {
            let mut sources = Vec::new();
            for input in inputs {
                sources.extend(self.source_of(input).await?);
            }
            if let Some(period) = period.filter(|_| sources.len() < inputs.len()) {
                step.complete.remove(&period);
            }

            let directory = pattern.directory(*period);
            let ids = &self.destination.config.unique_by;
            if period.is_some() && !ids.is_empty() {
                let earlier = match *period < step.former_boundary {
                    true => repeats::exported_files(self.dataset, self.export, &directory).await?,
                    false => Vec::new(),
                };
                Box::pin(repeats::find(
                    self.dataset,
                    ids,
                    newest,
                    &earlier,
                    &mut sources,
                ))
                .await?;
            }
            Box::pin(self.write_directory(&directory, &sources)).await?;
        }

        // A marker that an earlier loader has left is not this step's to remove.
        for period in step.complete {
            let directory = pattern.directory(Some(period));
            let marker = self.export.locate(&directory)?.join(SUCCESS);
            if self.dataset.place.store.stat(&marker).await?.is_none() {
                self.record.marked.push(directory);
            }
        }
        failpoint!("export.written");
        Ok((self.record, self.staged))
    }

    /// Checks an input, because a copy with a new checksum would cover up damage. Returns `None` if it was pruned.
    async fn source_of(&mut self, input: &Input) -> Result<Option<Source>, Error> {
        let Input { run, file, .. } = input;
        let place = &self.dataset.place;
        if input.is_pruned {
            return Ok(None);
        }

        let nothing = Removals::default();
        let known = self.removals.as_ref().unwrap_or(&nothing);
        let mut version = known.intact(place, run, file).await?.cloned();
        if version.is_none() {
            let removals = match self.removals.take() {
                Some(removals) => removals,
                None => Removals::read(place).await?,
            };
            let removals = self.removals.insert(removals);
            if removals.is_file_pruned(run, file) || is_removed(place, run.number).await? {
                return Ok(None);
            }
            version = removals.intact(place, run, file).await?.cloned();
        }

        let path = place.file(run, file)?;
        let version = version.ok_or_else(|| Error::Table {
            exit: Exit::Data,
            problem: format!("{} is missing, or does not have the checksum of its manifest", place.store.uri(&path)),
            remedy: format!(
                "restore it from a backup, or load its records again after `logferry rewind JOB --to {}`; to give its whole run up instead, move that out of the dataset, and run `logferry prune JOB --missing`",
                run.number.0 - 1
            ),
        })?;

        let stored = StoredFile::new(Arc::clone(&place.store), path, version.bytes);
        Ok(Some(Source::new(
            stored,
            version.rows,
            self.columns_of(run),
        )))
    }

    /// Adds a run's columns to the record, the first time that it is asked for them.
    fn columns_of(&mut self, run: &Manifest) -> Arc<SourceColumns> {
        let add = || {
            let columns = FileColumns {
                schema: run.schema.clone(),
                format: run.file_format,
                compatibility: run.compatibility,
                untaken: rest_of(run).into_owned(),
            };
            SourceColumns::new(&columns, self.record.add_columns(columns.clone()))
        };
        Arc::clone(self.columns.entry(run.number).or_insert_with(add))
    }

    async fn write_directory(&mut self, directory: &str, sources: &[Source]) -> Result<(), Error> {
        let rows_before = self.record.rows;
        for (position, columns) in self.record.columns.clone().into_iter().enumerate() {
            let mut series = Series {
                directory,
                position,
                columns,
                open: None,
            };

            // The first rows of a file decide its encodings, so the row groups that are copied come last.
            let mut copies = Vec::new();
            for source in sources
                .iter()
                .filter(|source| source.columns.position == position)
            {
                copies.extend(self.write_decoded(&mut series, source).await?);
                self.dataset.progress.advance(source.file.bytes);
            }
            for (file, groups) in copies {
                let file = file.with_page_indexes().await?;
                for number in groups {
                    let group = file.encoded_group(number).await?;
                    self.output(&mut series).await?.copy_group(&group).await?;
                }
            }
            self.close(&mut series).await?;
        }

        let read: u64 = sources.iter().map(|source| source.rows).sum();
        let repeats: u64 = sources.iter().map(|source| source.repeats.len()).sum();
        let written = self.record.rows - rows_before;
        if written + repeats != read {
            return Err(Error::Internal {
                what: format!(
                    "the export of {directory} has written {written} rows and left out {repeats}, but should have found {read}"
                ),
                source: None,
            });
        }
        self.record.repeats += repeats;
        Ok(())
    }

    /// Writes the rows of a source without its repeats. Returns the large row groups that it has left for copying.
    async fn write_decoded(
        &mut self,
        series: &mut Series<'_>,
        source: &Source,
    ) -> Result<Option<(ParquetFile, Vec<usize>)>, Error> {
        let schema = Arc::clone(&source.columns.stored);
        if !series.columns.format.is_parquet() {
            let batches = source
                .file
                .clone()
                .rows(series.columns.format, schema, None)
                .await?;
            return self
                .write_rows(series, source, batches, 0)
                .await
                .map(|()| None);
        }

        let file = ParquetFile::open(source.file.clone()).await?;
        let can_copy = EncodedGroup::can_be_copied(file.footer());
        let mut large = Vec::new();
        let mut start = 0;
        for (number, group) in file.footer().row_groups().iter().enumerate() {
            let end = start + group.num_rows().unsigned_abs();
            if can_copy
                && group.compressed_size() >= LARGE_GROUP_BYTES
                && source.repeats.range_cardinality(start..end) == 0
            {
                large.push(number);
            } else {
                let batches =
                    file.clone()
                        .rows(Some(Arc::clone(&schema)), None, Some(vec![number]))?;
                self.write_rows(series, source, batches, start).await?;
            }
            start = end;
        }
        Ok((!large.is_empty()).then_some((file, large)))
    }

    /// `start` is the position of the first row in the source.
    async fn write_rows(
        &mut self,
        series: &mut Series<'_>,
        source: &Source,
        mut batches: FileRows,
        mut start: u64,
    ) -> Result<(), Error> {
        while let Some(rows) = batches.try_next().await? {
            let rows = without(&rows, &source.repeats, &mut start)
                .map_err(|error| source.file.invalid(error))?;
            if rows.num_rows() > 0 {
                self.output(series).await?.write(&rows).await?;
            }
        }
        Ok(())
    }

    /// Returns a file that has room.
    async fn output<'s>(
        &mut self,
        series: &'s mut Series<'_>,
    ) -> Result<&'s mut FileOutput, Error> {
        if series
            .open
            .as_ref()
            .is_some_and(|file| file.written_bytes() >= FILE_BYTES)
        {
            self.close(series).await?;
        }

        let output = match series.open.take() {
            Some(output) => output,
            None => {
                let FileColumns {
                    schema,
                    format,
                    compatibility,
                    ..
                } = &series.columns;
                new_file::create(
                    self.dataset,
                    &self.staging.unique_path(),
                    &schema.to_arrow(),
                    *format,
                    *compatibility,
                )
                .await?
            }
        };
        Ok(series.open.insert(output))
    }

    async fn close(&mut self, series: &mut Series<'_>) -> Result<(), Error> {
        let Some(output) = series.open.take() else {
            return Ok(());
        };
        self.staged.push(output.path().clone());
        let written = output.close().await?;

        // The part of the uuid keeps the name apart from those of any other writer.
        let run = self.record.run;
        let extension = if series.columns.format.is_parquet() {
            "parquet"
        } else {
            "avro"
        };
        let name = format!(
            "{FILE_PREFIX}{}-{:08x}-{:03}.{extension}",
            run.number,
            run.uuid.as_fields().0,
            self.record.files.len()
        );

        self.record.rows += written.rows;
        self.record.files.push(ExportedFile {
            path: format!("{}/{name}", series.directory),
            version: FileVersion::of(written, series.position),
            former: None,
        });
        Ok(())
    }
}
