//! Reads the events of some steps from the change log.

use arrow_array::RecordBatch;
use arrow_schema::ArrowError;
use futures::TryStreamExt;
use loader_dataset::layout::RunNumber;

use loader_rows::current::{
    ChangeColumns, Changes, EventOrigin, KeylessDeletes, Projection, Shards, Snapshots, has_key,
};

use super::findings::MISSING_START;
use super::spill::EventBuckets;
use super::steps::{Omissions, Steps};
use super::{ChangeLog, arrow_failed};
use crate::error::{Error, refused};
use crate::followers::iceberg::checksums::ChecksumCheck;
use crate::followers::iceberg::current_position::{CurrentPosition, EventLoss};
use crate::followers::iceberg::{TableFile, run_column};
use crate::job::CurrentConfig;

pub(super) struct Events<'a> {
    columns: &'a ChangeColumns,
    buckets: EventBuckets<'a>,
    pub(super) deletes: KeylessDeletes,
    projection: Option<Projection>,
    pub(super) snapshots: Snapshots,
    pub(super) shards: Shards,
    /// Those of the steps, and those that the events show.
    pub(super) omissions: Omissions,
    pub(super) unmarked_tombstones: u64,
    /// True if a partition of the first load begins with an update or a delete.
    lacks_insert: bool,
}

impl<'a> Events<'a> {
    pub(super) async fn read(
        log: &'a ChangeLog<'a>,
        steps: &Steps,
        position: &CurrentPosition,
    ) -> Result<Self, Error> {
        let follower = log.follower;
        let files = log.follower.list(&log.state).await?;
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
        let mut events = Self {
            columns: &log.columns,
            buckets,
            deletes: KeylessDeletes {
                truncates: position.truncates.clone(),
                confirmed_snapshots: position.decisions.confirmed_snapshots.clone(),
                ..KeylessDeletes::default()
            },
            projection: log.projection(steps),
            snapshots: position.snapshots.clone(),
            shards: position.shards.clone(),
            omissions: steps.omissions.clone(),
            unmarked_tombstones: 0,
            lacks_insert: false,
        };
        let mut checksums = ChecksumCheck::default();
        let with_runs = run_column::append_to(log.stored.fields());
        for file in wanted {
            let file = TableFile::of(follower, &files, file).await?;
            checksums.require_intact(&follower.place, &file).await?;
            let mut batches = file.rows(&with_runs).await?;
            while let Some(rows) = batches.try_next().await? {
                events.add(&rows, steps)?;
            }
        }
        events.snapshots.finish(&events.shards);
        // With a snapshot, that event is rather the first of a partition that was added.
        if events.lacks_insert
            && !events.snapshots.has_finished()
            && let Some(run) = steps.first_load
        {
            events
                .omissions
                .add(MISSING_START, 1, EventLoss::inside(run));
        }
        Ok(events)
    }

    fn add(&mut self, rows: &RecordBatch, steps: &Steps) -> Result<(), Error> {
        let runs = run_column::runs_of(rows);
        let projected = self
            .projection
            .as_mut()
            .map(|projection| projection.project(rows))
            .transpose()
            .map_err(arrow_failed)?;
        let rows = projected.as_ref().unwrap_or(rows);
        let headers = self.columns.headers_of(rows).map_err(arrow_failed)?;
        let keys = self.columns.keys_of(rows).map_err(arrow_failed)?;
        let mut origins = Vec::new();
        for (row, run) in runs.into_iter().enumerate() {
            let found = headers
                .coordinates(row)
                .and_then(|at| Some((at, steps.origin_of(run, at)?)));
            let Some((at, origin)) = found else {
                origins.push(None);
                continue;
            };
            let load = RunNumber(origin.run);
            self.unmarked_tombstones +=
                u64::from(self.columns.is_unmarked_tombstone(rows, &headers, row));
            self.lacks_insert |= steps.first_load == Some(load) && headers.lacks_insert(row);
            self.shards.add(&headers, row, origin.run);
            self.snapshots.add(&headers, row, origin.run, &self.shards);

            let is_keyed = !headers.is_truncate(row) && has_key(keys.columns(), row);
            origins.push(is_keyed.then_some(origin));
            if is_keyed {
                continue;
            }
            if headers.is_truncate(row) {
                self.deletes.truncates.add(&headers, row);
            } else if self.columns.is_delete(rows, &headers, row) {
                let is_unmatched = !self.deletes.tombstones.add(&headers, row, origin);
                self.omissions.add(
                    "deletes_without_a_key",
                    is_unmatched.into(),
                    EventLoss::inside(load),
                );
            } else if self.projection.is_some() {
                self.omissions
                    .add("events_without_a_key", 1, EventLoss::inside(load));
            } else {
                return Err(lacks_key(at));
            }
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
