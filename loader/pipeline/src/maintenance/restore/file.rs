//! Reads a file of rows or of rejected records, in a run or in a table, as records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_schema::{Field, Fields, Schema};
use futures::TryStreamExt;
use loader_dataset::DatasetLocation;
use loader_dataset::data_file::FileRows;
use loader_dataset::manifest::{FileKind, FileRange, Manifest, PublishedFile};
use loader_rows::columns::{HEADERS, KEY, OFFSET, PARTITION, TIMESTAMP, TOPIC, VALUE};
use loader_rows::raw_records::{COORDINATE_COLUMNS, RECORD_COLUMNS, each_record};
use loader_rows::rejected::rejected_schema;

use super::ArchivedTopic;
use crate::dataset::DatasetFile;
use crate::error::{Error, Exit};
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::run_column;

#[derive(Debug)]
pub(super) struct BackupFile {
    pub(super) source: DatasetFile,
    /// The rows that readers see.
    pub(super) rows: u64,
    /// In the order of the columns of rejected records.
    columns: Fields,
    /// Its offsets, if a manifest lists them.
    ranges: Vec<FileRange>,
}

/// The offsets of one topic in a file.
#[derive(Debug)]
pub(super) struct FileOffsets {
    pub(super) by_partition: BTreeMap<i32, Range<i64>>,
    /// True if each partition's rows are in offset order.
    pub(super) is_sorted: bool,
}

fn columns_of(run: &Manifest, kind: FileKind) -> Fields {
    let standard = rejected_schema();
    let standard = standard
        .fields()
        .iter()
        .take(RECORD_COLUMNS)
        .map(|field| Field::clone(field).with_nullable(true));
    if kind == FileKind::Rejected {
        return standard.collect();
    }
    let value = run
        .schema
        .columns
        .iter()
        .find(|column| column.json_key() == VALUE)
        .map_or(VALUE, |column| &column.name);
    let stored = run
        .schema
        .arrow_with_ids(run.table.as_ref().map_or(&[], |pin| &pin.field_ids));
    let own = |(name, standard): (&str, Field)| {
        stored
            .field_with_name(name)
            .map_or(standard, |field| field.clone().with_nullable(true))
    };
    [TOPIC, PARTITION, OFFSET, TIMESTAMP, KEY, value, HEADERS]
        .into_iter()
        .zip(standard)
        .map(own)
        .collect()
}

impl BackupFile {
    pub(super) fn of_run(
        place: &DatasetLocation,
        run: &Manifest,
        files: Vec<PublishedFile>,
    ) -> Result<Vec<Self>, Error> {
        let [data, rejected] = [FileKind::Data, FileKind::Rejected]
            .map(|kind| (columns_of(run, kind), run.file_schema(kind)));
        let describe = |file: PublishedFile| {
            let (columns, schema) = if file.kind == FileKind::Data {
                data.clone()
            } else {
                rejected.clone()
            };
            Ok(Self {
                source: DatasetFile::of_run(place, run, &file, &schema)?,
                rows: file.rows,
                columns,

                // A conversion may have changed the order of the rows.
                ranges: if run.converted.is_some() {
                    Vec::new()
                } else {
                    file.ranges
                },
            })
        };
        files.into_iter().map(describe).collect()
    }

    pub(super) async fn of_table(source: DatasetFile, newest: &Manifest) -> Result<Self, Error> {
        Ok(Self {
            rows: source.live_rows().await?,
            source,
            columns: columns_of(newest, FileKind::Data),
            ranges: Vec::new(),
        })
    }

    /// Reads the first of the columns. A table adds the run of each row.
    pub(super) async fn read(&self, columns: usize) -> Result<FileRows, Error> {
        let wanted = Fields::from_iter(self.columns.iter().take(columns).cloned());
        let wanted = if self.source.is_of_table() {
            run_column::append_to(&wanted)
        } else {
            Arc::new(Schema::new(wanted))
        };
        self.source
            .read(&wanted, None)
            .await
            .map_err(|error| self.failed(error))
    }

    /// Takes the offsets from the manifest, or else reads them.
    pub(super) async fn offsets(&self, topic: &ArchivedTopic) -> Result<FileOffsets, Error> {
        let mut found = FileOffsets {
            by_partition: BTreeMap::new(),
            is_sorted: true,
        };
        if !self.ranges.is_empty() {
            let own = self
                .ranges
                .iter()
                .filter(|range| topic.names.contains(range.topic.as_str()));
            found
                .by_partition
                .extend(own.map(|range| (range.partition, range.start..range.end)));
            return Ok(found);
        }
        let mut batches = self.read(COORDINATE_COLUMNS).await?;
        while let Some(rows) = batches
            .try_next()
            .await
            .map_err(|error| self.failed(error))?
        {
            for (partition, offset, _) in each_record(&rows, &topic.names) {
                let span = found
                    .by_partition
                    .entry(partition)
                    .or_insert(offset..offset);
                found.is_sorted &= span.end <= offset;
                *span = span.start.min(offset)..span.end.max(offset.saturating_add(1));
            }
        }
        Ok(found)
    }

    pub(super) async fn require_intact(
        &self,
        place: &DatasetLocation,
        checksums: &mut ChecksumCheck,
    ) -> Result<(), Error> {
        match self.source.require_intact(place, checksums).await {
            Err(Error::Table {
                exit: Exit::Data, ..
            }) => Err(self.damaged()),
            // The check of a table's file also reads a manifest, whose faults keep their own message.
            Err(
                Error::Inconsistent { path, .. }
                | Error::Store(loader_store::Error::NotFound { path, .. }),
            ) if path == self.source.stored().path => Err(self.damaged()),
            other => other,
        }
    }

    fn failed(&self, error: impl Into<Error>) -> Error {
        match error.into() {
            Error::Inconsistent { .. } | Error::Store(loader_store::Error::NotFound { .. }) => {
                self.damaged()
            }
            other => other,
        }
    }

    fn damaged(&self) -> Error {
        let remedy = "bring the file back and repeat the command; or delete the topic, and leave the file out with --from-run, --to-run, --from or --to";
        Error::Table {
            exit: Exit::Data,
            problem: format!("{} is missing or damaged", self.source.uri()),
            remedy: remedy.to_owned(),
        }
    }
}
