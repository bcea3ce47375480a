//! Reads the events of some steps from the change log.

use arrow_array::RecordBatch;
use arrow_schema::ArrowError;
use futures::TryStreamExt;
use loader_dataset::layout::RunNumber;
use loader_rows::current::{
    ChangeColumns, Changes, EventOrigin, KeylessDeletes, Truncates, has_key,
};

use super::spill::EventBuckets;
use super::steps::Steps;
use super::{ChangeLog, arrow_failed};
use crate::error::{Error, refused};
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::{TableFile, run_column};
use crate::job::CurrentConfig;

pub(super) struct Events<'a> {
    columns: &'a ChangeColumns,
    buckets: EventBuckets<'a>,
    pub(super) deletes: KeylessDeletes,
    /// The deletes that have no key of any kind.
    pub(super) unmatched_deletes: u64,
    pub(super) unmarked_tombstones: u64,
}

impl<'a> Events<'a> {
    pub(super) async fn read(
        log: &'a ChangeLog<'a>,
        steps: &Steps,
        truncates: Truncates,
    ) -> Result<Self, Error> {
        let (follower, files) = (log.follower, log.follower.list(&log.state).await?);
        let applied =
            (steps.after > RunNumber(0)).then(|| log.state.sequence_number_through(steps.after));
        let wanted = Vec::from_iter(files.data.values().filter(|file| {
            follower.run_of(&file.uri).map_or_else(
                || Some(file.sequence_number) > applied,
                |run| steps.contains(run),
            )
        }));
        let buckets = EventBuckets::new(
            &log.columns,
            &follower.engine,
            wanted.iter().map(|file| file.rows).sum(),
        );
        let (mut events, mut checksums) = (
            Self {
                columns: &log.columns,
                buckets,
                deletes: KeylessDeletes {
                    truncates,
                    ..KeylessDeletes::default()
                },
                unmatched_deletes: 0,
                unmarked_tombstones: 0,
            },
            ChecksumCheck::default(),
        );
        let with_runs = run_column::append_to(log.columns.all.fields());
        for file in wanted {
            let file = TableFile::of(follower, &files, file).await?;
            checksums.require_intact(&follower.place, &file).await?;
            let mut batches = file.rows(&with_runs).await?;
            while let Some(rows) = batches.try_next().await? {
                events.add(&rows, steps)?;
            }
        }
        Ok(events)
    }

    fn add(&mut self, rows: &RecordBatch, steps: &Steps) -> Result<(), Error> {
        let headers = self.columns.headers_of(rows).map_err(arrow_failed)?;
        let (keys, mut origins) = (
            self.columns.keys_of(rows).map_err(arrow_failed)?,
            Vec::new(),
        );
        for (row, run) in run_column::runs_of(rows).into_iter().enumerate() {
            let found = headers
                .coordinates(row)
                .and_then(|at| Some((at, steps.origin_of(run, at)?)));
            self.unmarked_tombstones += u64::from(
                found.is_some() && self.columns.is_unmarked_tombstone(rows, &headers, row),
            );
            origins.push(match found {
                None => None,
                Some(_) if headers.is_truncate(row) => {
                    self.deletes.truncates.add(&headers, row);
                    None
                }
                Some((_, origin)) if has_key(keys.columns(), row) => Some(origin),
                Some((_, origin)) if self.columns.is_delete(rows, &headers, row) => {
                    self.unmatched_deletes +=
                        u64::from(!self.deletes.tombstones.add(&headers, row, origin));
                    None
                }
                Some((at, _)) => return Err(lacks_key(at)),
            });
        }
        if self.deletes.tombstones.bytes() > self.buckets.max_bytes {
            return Err(refused(
                "the tombstones without the columns of `current.key` exceed a quarter of the memory",
                "raise `engine.memory`",
            ));
        }
        EventOrigin::attach(self.columns, rows, &origins)
            .and_then(|rows| self.buckets.push(rows))
            .map_err(|error| self.failed(error))
    }

    /// Reduces the events of as many keys as fit into memory.
    pub(super) fn next_pass(&mut self) -> Result<Option<Changes<'a>>, Error> {
        let held = self.buckets.take().map_err(|error| self.failed(error))?;
        (held.bytes > 0)
            .then(|| {
                Changes::new(self.columns, &self.deletes, held.batches, held.bytes)
                    .map_err(arrow_failed)
            })
            .transpose()
    }

    fn failed(&self, error: ArrowError) -> Error {
        match error {
            ArrowError::IoError(_, source) => Error::Spill {
                directory: self.buckets.file.directory().to_owned(),
                source,
            },
            other => arrow_failed(other),
        }
    }
}

fn lacks_key((partition, offset): (i32, i64)) -> Error {
    refused(
        format!(
            "the record at offset {offset} of partition {partition} was loaded without the key that `[current]` uses"
        ),
        CurrentConfig::USE_LOADED_KEY,
    )
}
