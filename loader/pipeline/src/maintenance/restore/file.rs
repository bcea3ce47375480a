//! Reads a file of rows or of rejected records, in a run or in a table, as records.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use arrow_schema::{Field, Fields, Schema, SchemaRef};
use futures::{StreamExt, TryStreamExt};
use loader_dataset::DatasetLocation;
use loader_dataset::data_file::{FileRows, StoredFile, checksum_of};
use loader_dataset::manifest::{FileFormat, FileKind, FileRange, Manifest, PublishedFile};
use loader_rows::columns::{HEADERS, KEY, OFFSET, PARTITION, TIMESTAMP, TOPIC, VALUE};
use loader_rows::conform::{Matching, conform};
use loader_rows::raw_records::{COORDINATE_COLUMNS, RECORD_COLUMNS, each_record};
use loader_rows::rejected::rejected_schema;

use super::ArchivedTopic;
use crate::error::{Error, Exit};
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::{TableFile, run_column};

#[derive(Debug)]
pub(super) struct BackupFile {
    pub(super) stored: StoredFile,
    pub(super) rows: u64,
    pub(super) event_times_ms: Option<(i64, i64)>,
    /// In the order of the columns of rejected records.
    columns: Fields,
    owner: FileOwner,
}

#[derive(Debug)]
enum FileOwner {
    Run {
        format: FileFormat,
        schema: SchemaRef,
        checksum: String,
        ranges: Vec<FileRange>,
    },
    Table(TableFile),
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
                stored: StoredFile::new(
                    Arc::clone(&place.store),
                    place.file(run, &file)?,
                    file.bytes,
                ),
                rows: file.rows,
                event_times_ms: file.min_event_time_ms.zip(file.max_event_time_ms),
                columns,
                owner: FileOwner::Run {
                    format: run.format_of(file.kind),
                    schema,
                    checksum: file.checksum,
                    ranges: file.ranges,
                },
            })
        };
        files.into_iter().map(describe).collect()
    }

    pub(super) async fn of_table(file: TableFile, newest: &Manifest) -> Result<Self, Error> {
        Ok(Self {
            stored: file.stored.clone(),
            rows: file.live.rows.saturating_sub(file.deleted().await?.len()),
            event_times_ms: file.live.bounds_ms(),
            columns: columns_of(newest, FileKind::Data),
            owner: FileOwner::Table(file),
        })
    }

    /// Reads the first of the columns. A table adds the run of each row.
    pub(super) async fn read(&self, columns: usize) -> Result<FileRows, Error> {
        let wanted = Fields::from_iter(self.columns.iter().take(columns).cloned());
        let opened = match &self.owner {
            FileOwner::Table(file) => file.rows(&run_column::append_to(&wanted)).await,
            FileOwner::Run { format, schema, .. } => {
                let (file, wanted) = (self.stored.clone(), Arc::new(Schema::new(wanted)));
                let opened = file.clone().rows(*format, Arc::clone(schema), None).await;
                opened.map(|batches| {
                    batches
                        .map(move |rows| {
                            conform(&rows?, &wanted, Matching::Identity)
                                .map_err(|error| file.invalid(error))
                        })
                        .boxed()
                })
            }
        };
        opened.map_err(|error| self.failed(error))
    }

    /// Takes the offsets from the manifest, or else reads them.
    pub(super) async fn offsets(&self, topic: &ArchivedTopic) -> Result<FileOffsets, Error> {
        let mut found = FileOffsets {
            by_partition: BTreeMap::new(),
            is_sorted: true,
        };
        if let FileOwner::Run { ranges, .. } = &self.owner
            && !ranges.is_empty()
        {
            let own = ranges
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
        let is_intact = match &self.owner {
            FileOwner::Run { checksum, .. } => {
                checksum_of(&*self.stored.store, &self.stored.path)
                    .await
                    .map_err(|error| self.failed(error))?
                    == *checksum
            }
            FileOwner::Table(file) => match checksums.require_intact(place, file).await {
                Err(error) if error.exit() == Exit::Data => false,
                checked => checked.map(|()| true)?,
            },
        };
        if is_intact {
            Ok(())
        } else {
            Err(self.damaged())
        }
    }

    fn failed(&self, error: loader_dataset::Error) -> Error {
        match error {
            loader_dataset::Error::Inconsistent { .. }
            | loader_dataset::Error::Store(loader_store::Error::NotFound { .. }) => self.damaged(),
            other => other.into(),
        }
    }

    fn damaged(&self) -> Error {
        let remedy = "bring the file back and repeat the command; or delete the topic, and leave the file out with --from-run, --to-run, --from or --to";
        Error::Table {
            exit: Exit::Data,
            problem: format!(
                "{} is missing or damaged",
                self.stored.store.uri(&self.stored.path)
            ),
            remedy: remedy.to_owned(),
        }
    }
}
