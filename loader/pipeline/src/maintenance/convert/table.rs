//! Finds the rows of old runs in the present files of their table, which merges, erasures and other writers have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, RecordBatch, UInt64Array};
use arrow_schema::{ArrowError, DataType, Field, Fields, Schema, SchemaRef, TimeUnit};
use arrow_select::take::take_record_batch;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{Manifest, OffsetSet};
use loader_rows::columns::iceberg::{EVENT_TIME, KAFKA_PARTITION};
use loader_rows::columns::{OFFSET, TOPIC, TableSchema};
use loader_rows::conform::{Matching, conform};

use super::span::Span;
use crate::dataset::{DatasetFile, OpenDataset};
use crate::error::{Error, refused};
use crate::followers::iceberg::position::Position;
use crate::followers::iceberg::run_column;
use crate::followers::{Access, DatasetHead};

/// One snapshot of the old table.
pub(super) struct OldTable {
    files: Vec<DatasetFile>,
    field_ids: BTreeSet<i32>,
    retried: RetriedOffsets,
}

/// The rows that one task of a span copies.
pub(super) struct SpanRows<'a> {
    /// The files that may have some.
    pub(super) files: Vec<&'a DatasetFile>,
    /// The columns to read from them.
    pub(super) stored: SchemaRef,
    /// The same with the names and types of a plain dataset, and the event time.
    plain: SchemaRef,
    runs: BTreeSet<RunNumber>,
    offsets: BTreeMap<(&'a str, i32), Range<i64>>,
    task: u32,
    /// The span's run and the task, if it is a retry.
    retry: Option<(RunNumber, u32)>,
    retried: &'a RetriedOffsets,
}

/// The run and the task that have retried some offsets, by topic and partition.
type RetriedOffsets = BTreeMap<(String, i32), Vec<((RunNumber, u32), OffsetSet)>>;

/// Returns the offsets that retries have loaded, since rows that another writer has rewritten have only their offsets.
/// It fails unless each row can be assigned to one run.
async fn trace_runs(old: &OpenDataset, position: &Position) -> Result<RetriedOffsets, Error> {
    let advice = "copy the table with that writer, and let a new job adopt the copy, with `source.start = \"offsets:FILE\"`";
    let (mut runs, mut retried) = (Runs::of(&old.place).await?, RetriedOffsets::new());
    while position.rewritten_through > RunNumber(0)
        && let Some((run, state)) = runs.next_after(RunNumber(0)).await?
    {
        if state != RunState::Published
            || run.number > position.rewritten_through
            || run.counts().rows == 0
        {
            continue;
        }
        if !run.schema.coordinates || position.offsets_repeated_in.is_some() {
            let problem = format!(
                "another writer has rewritten the old table, and offsets do not identify the rows of {}",
                run.number.directory()
            );
            return Err(refused(problem, advice));
        }
        for file in run.superseded() {
            for range in &file.ranges {
                retried
                    .entry((range.span.topic.to_string(), range.span.partition))
                    .or_default()
                    .push(((run.number, file.task), range.recovered.clone()));
            }
        }
    }
    Ok(retried)
}

impl OldTable {
    /// Returns `None` for a plain dataset.
    pub(super) async fn open(old: &OpenDataset, newest: &Manifest) -> Result<Option<Self>, Error> {
        let Some(follower) = old
            .session
            .iceberg()
            .follower_as_recorded(DatasetHead::new(&old.place, Some(newest), Access::Read))
            .await?
        else {
            return Ok(None);
        };
        let advice = "let a load of the old job finish, and convert again";
        let (state, files) = DatasetFile::all_of_table(&follower, newest.number, advice).await?;
        let retried = trace_runs(old, &state.position).await?;

        let columns = state.metadata().schema()?;
        for field in columns.fields.iter().filter(|field| {
            newest
                .table
                .iter()
                .all(|pin| !pin.field_ids.contains(&field.id))
        }) {
            tracing::warn!(
                "the old job does not fill the column `{}`; values that other writers gave it are not copied",
                field.name
            );
        }
        Ok(Some(Self {
            files,
            retried,
            field_ids: columns.all_fields().map(|field| field.id).collect(),
        }))
    }

    /// Warns unless the new table has as many rows.
    pub(super) async fn compare(&self, copied: u64, may_recover: bool) -> Result<(), Error> {
        let mut rows = 0;
        for file in &self.files {
            rows += file.live_rows().await?;
        }
        if rows > copied || (rows < copied && !may_recover) {
            tracing::warn!(
                "the old table has {rows} rows, and the new one {copied}; rows that --reshape has rejected, that belong to given-up runs, or that other writers have added, or changed since an earlier `convert`, are not copied; insert them with another engine before you delete the old table (added rows have no `_offset`)"
            );
        }
        Ok(())
    }

    pub(super) fn rows_of<'a>(
        &'a self,
        (span, task): (&'a Span, u32),
        schema: &TableSchema,
    ) -> SpanRows<'a> {
        let loaded = Vec::from_iter(span.runs.iter().flat_map(|run| {
            run.data_files()
                .filter(move |file| !run.kind().is_retry() || file.task == task)
        }));
        let mut offsets = BTreeMap::new();
        for range in loaded.iter().flat_map(|file| &file.ranges) {
            let all = offsets
                .entry((range.topic.as_str(), range.partition))
                .or_insert(range.start..range.end);
            *all = all.start.min(range.start)..all.end.max(range.end);
        }
        let runs = BTreeSet::from_iter(span.runs.iter().map(|run| run.number));
        let may_have_rows = |file: &&DatasetFile| match (file.run(), file.event_time_ms()) {
            (Some(run), _) => runs.contains(&run),
            (None, bounds) => loaded.iter().any(|own| {
                bounds.is_none_or(|(least, greatest)| {
                    own.min_event_time_ms <= Some(greatest) && own.max_event_time_ms >= Some(least)
                })
            }),
        };
        // No file has a negative id, so a column that the owner has dropped is null.
        let ids = Vec::from_iter(span.last().table.iter().flat_map(|pin| &pin.field_ids).map(
            |id| {
                if self.field_ids.contains(id) {
                    *id
                } else {
                    -id
                }
            },
        ));
        let optional = Fields::from_iter(
            schema
                .table_arrow(&ids)
                .fields()
                .iter()
                .map(|field| Field::clone(field).with_nullable(true)),
        );
        let event_time = Field::new(
            EVENT_TIME,
            DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into())),
            true,
        );
        let plain = Fields::from_iter(
            schema
                .to_arrow()
                .fields()
                .iter()
                .cloned()
                .chain([event_time.into()]),
        );
        SpanRows {
            files: self.files.iter().filter(may_have_rows).collect(),
            stored: run_column::append_to(&optional),
            plain: Arc::new(Schema::new(plain)),
            runs,
            offsets,
            task,
            retry: span
                .last()
                .retry
                .as_ref()
                .map(|_| (span.last().number, task)),
            retried: &self.retried,
        }
    }
}

impl SpanRows<'_> {
    fn retry_of(&self, topic: &str, partition: i32, offset: i64) -> Option<(RunNumber, u32)> {
        let mut retries = self.retried.get(&(topic.to_owned(), partition))?.iter();
        retries
            .find(|(_, offsets)| offsets.bits.contains(offset.cast_unsigned()))
            .map(|(retry, _)| *retry)
    }

    /// Picks the rows of each run. Those that another writer has rewritten have only their offsets.
    pub(super) fn pick(
        &self,
        rows: &RecordBatch,
    ) -> Result<Vec<(Option<RunNumber>, RecordBatch)>, ArrowError> {
        let column = |name| rows.column_by_name(name);
        let coordinates = || {
            Some((
                column(TOPIC)?.as_string_opt::<i32>()?,
                column(KAFKA_PARTITION)?.as_primitive_opt::<Int32Type>()?,
                column(OFFSET)?.as_primitive_opt::<Int64Type>()?,
            ))
        };
        let coordinates = coordinates();
        let is_picked = |(row, run): (usize, Option<RunNumber>)| {
            run.is_none_or(|run| self.runs.contains(&run))
                && match coordinates {
                    Some((topics, partitions, offsets)) => {
                        offsets.is_valid(row)
                            && (run.is_some()
                                || self.retry_of(
                                    topics.value(row),
                                    partitions.value(row),
                                    offsets.value(row),
                                ) == self.retry)
                            && self
                                .offsets
                                .get(&(topics.value(row), partitions.value(row)))
                                .is_some_and(|range| range.contains(&offsets.value(row)))
                    }
                    None => run.is_some() && self.task == 0,
                }
        };
        let runs = run_column::runs_of(rows);
        let mut picked = BTreeMap::<_, Vec<_>>::new();
        for (row, run) in runs.into_iter().enumerate().filter(|row| is_picked(*row)) {
            picked.entry(run).or_default().push(row as u64);
        }
        picked
            .into_iter()
            .map(|(run, own)| {
                Ok((
                    run,
                    conform(
                        &take_record_batch(rows, &UInt64Array::from(own))?,
                        &self.plain,
                        Matching::Position,
                    )?,
                ))
            })
            .collect()
    }
}
