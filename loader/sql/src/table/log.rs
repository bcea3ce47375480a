//! The part of a table that is in topics: selects its ranges, reads them, and counts the records without a row.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, OffsetSpec};
use datafusion::arrow::array::{
    Array as _, ArrayRef, Int32Array, RecordBatch, StringArray, UInt32Array,
};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{Field, SchemaRef};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use loader_dataset::plan::{Isolation, PlannedPartition, TaskRange};
use loader_pipeline::job::clients::isolation;
use loader_pipeline::tail::{Tail, TailRows};
use loader_rows::columns::{COORDINATES, HEADERS, KEY, OFFSET, PARTITION, TIMESTAMP, TOPIC};
use loader_rows::transform::{BadRecordPolicy, OrderedRows, TombstonePolicy, TransformSettings};
use loader_rows::untaken::{Kind, Untaken};

use super::columns;
use super::fields::RecordFields;
use super::keys::{self, DirectoryKeys};
use super::pruning::{Bounds, Pruner, narrow};
use crate::error::Error;
use crate::observer::Omissions;

/// The record timestamps among which a lower bound is sought. In nanoseconds they still fit 64 bits.
const TIMESTAMPS_MS: Range<i64> = -(1 << 43)..1 << 43;

/// The column with the bytes of a record's value. A topic has it if the statement names it.
pub(super) const RAW_VALUE: &str = "_value";

/// The topics of a table.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    table: String,
    pub(crate) tail: Arc<Tail>,
    /// The client that reads the ranges.
    client: Client,
    /// The topics whose offsets may have holes.
    with_holes: BTreeSet<TopicName>,
    keys: Arc<DirectoryKeys>,
    fields: Arc<RecordFields>,
    shows_tombstones: bool,
    omissions: Arc<Omissions>,
}

/// The rows of consecutive offsets of one partition.
#[derive(Debug)]
pub(crate) struct LogRows {
    /// The wanted columns.
    pub(crate) rows: RecordBatch,
    pub(crate) decoded: OrderedRows,
    /// The offset up to which the range has been read, exclusive.
    pub(crate) end: i64,
}

impl Log {
    pub(super) fn new(
        table: &str,
        tail: Tail,
        (keys, fields): (Arc<DirectoryKeys>, Arc<RecordFields>),
        shows_tombstones: bool,
        omissions: &Arc<Omissions>,
    ) -> Self {
        let with_holes = tail.plan().partitions.iter().filter(|p| p.holes_allowed);
        Self {
            with_holes: with_holes.map(|p| p.topic.clone()).collect(),
            table: table.to_owned(),
            client: tail.client().clone(),
            tail: Arc::new(tail),
            keys,
            fields,
            shows_tombstones,
            omissions: Arc::clone(omissions),
        }
    }

    pub(super) fn reporting_to(
        &self,
        fields: &Arc<RecordFields>,
        omissions: &Arc<Omissions>,
    ) -> Self {
        Self {
            fields: Arc::clone(fields),
            omissions: Arc::clone(omissions),
            ..self.clone()
        }
    }

    /// Returns the same log, whose reads of these ranges share fetches if they come in this order.
    pub(super) fn reading_ahead(&self, ranges: &[TaskRange], buffer_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            client: self.tail.reading_ahead(ranges, buffer_bytes),
            ..self.clone()
        })
    }

    /// Returns the ranges of the tail that may hold matching rows.
    pub(super) async fn matching_ranges(&self, pruner: &Pruner) -> Result<Vec<TaskRange>, Error> {
        let (plan, mut ranges) = (self.tail.plan(), Vec::new());
        let first_time = self.first_timestamp(pruner);
        for partitions in plan
            .partitions
            .chunk_by(|one, next| one.topic == next.topic)
        {
            self.warn_of_open_transactions(partitions).await;
            let first = ranges.len();
            ranges.extend(
                partitions
                    .iter()
                    .filter_map(|partition| self.matching_range(partition, pruner)),
            );
            let of_topic = ranges.get_mut(first..).unwrap_or_default();
            let (Some(time), Some(any)) = (first_time, of_topic.first()) else {
                continue;
            };
            let numbers: Vec<i32> = of_topic.iter().map(|range| range.partition).collect();
            let at = OffsetSpec::Timestamp(time);
            let level = isolation(plan.source.isolation);
            let mut listed = self
                .tail
                .client()
                .list_offsets(&any.topic, &numbers, at, level)
                .await?;
            for range in of_topic {
                match listed.remove(&range.partition).transpose()? {
                    Some(found) if found.offset < 0 => range.start = range.end,
                    Some(found) => range.start = found.offset.clamp(range.start, range.end),
                    None => {}
                }
            }
        }
        ranges.retain(|range| range.start < range.end);
        Ok(ranges)
    }

    /// Warns if an open transaction hides the newest records of a topic. Planning has done so for an empty tail.
    async fn warn_of_open_transactions(&self, partitions: &[PlannedPartition]) {
        let unloaded = partitions.iter().filter(|p| p.start < p.end);
        if let Some(any) = partitions.first()
            && self.tail.plan().source.isolation == Isolation::ReadCommitted
        {
            let ends = unloaded.map(|p| (p.partition, p.end)).collect();
            self.tail
                .client()
                .warn_of_open_transactions(&any.topic, &ends)
                .await;
        }
    }

    fn matching_range(&self, partition: &PlannedPartition, pruner: &Pruner) -> Option<TaskRange> {
        let has_coordinates = self.tail.plan().schema.coordinates;
        let may_match = |offsets: Range<i64>| {
            let constant = |values: ArrayRef| Some(Bounds::constant(values));
            pruner.may_match(1, |field| match field.name().as_str() {
                keys::RUN if self.keys.contains(keys::RUN) => {
                    constant(keys::values(field, [""].into_iter()).ok()?)
                }
                _ if !has_coordinates => None,
                TOPIC => constant(Arc::new(StringArray::from(vec![partition.topic.as_str()]))),
                PARTITION => constant(Arc::new(Int32Array::from(vec![partition.partition]))),
                OFFSET => Some(Bounds::of_numbers(
                    [Some((offsets.start, offsets.end - 1))].into_iter(),
                )),
                _ => None,
            }) == [true]
        };
        let whole = partition.start..partition.end;
        let offsets = match pruner.mentions(OFFSET) {
            true => narrow(whole, may_match),
            false => (!whole.is_empty() && may_match(whole.clone())).then_some(whole)?,
        };
        Some(self.range(&partition.topic, partition.partition, offsets))
    }

    /// Returns some offsets of a partition, which may be newer than the plan, as a range to read.
    pub(crate) fn range(
        &self,
        topic: &TopicName,
        partition: i32,
        offsets: Range<i64>,
    ) -> TaskRange {
        TaskRange {
            topic: topic.clone(),
            partition,
            start: offsets.start,
            end: offsets.end,
            holes_allowed: self.with_holes.contains(topic),
        }
    }

    /// Returns all committed offsets that the topics have now, also in partitions that are newer than the plan.
    pub(super) async fn present_ranges(&self) -> Result<Vec<TaskRange>, Error> {
        let (plan, client, mut ranges) = (self.tail.plan(), self.tail.client(), Vec::new());
        let mut names: Vec<_> = plan.partitions.iter().map(|p| p.topic.clone()).collect();
        names.dedup();
        for topic in client.topics(Some(&names)).await? {
            // The planned partitions are asked for in any case, so that an error in the metadata hides none.
            let planned = plan
                .partitions
                .iter()
                .filter(|p| p.topic == topic.name)
                .map(|p| p.partition);
            let numbers: BTreeSet<i32> = planned
                .chain(topic.partitions.iter().map(|p| p.partition))
                .collect();
            let (numbers, level) = (Vec::from_iter(numbers), isolation(plan.source.isolation));
            for (partition, offsets) in client.log_ranges(&topic.name, &numbers, level).await? {
                ranges.push(self.range(&topic.name, partition, offsets?));
            }
        }
        Ok(ranges)
    }

    /// Returns the least record timestamp that can match. An upper bound is useless, because records arrive late.
    fn first_timestamp(&self, pruner: &Pruner) -> Option<i64> {
        if !pruner.mentions(TIMESTAMP) || !self.tail.plan().schema.coordinates {
            return None;
        }
        let matching = narrow(TIMESTAMPS_MS, |times| {
            let bounds = || Bounds::of_numbers([Some((times.start, times.end - 1))].into_iter());
            pruner.may_match(1, |field| (field.name() == TIMESTAMP).then(bounds)) == [true]
        });
        Some(matching.start).filter(|start| *start > 0)
    }

    /// Returns the settings that give the rows of a load, with at least the `wanted` columns.
    ///
    /// Every field is decoded whatever the statement selects, so that the same records are bad for all statements.
    pub(crate) fn settings(&self, wanted: &SchemaRef) -> TransformSettings {
        let mut settings = self.tail.plan().transform_settings();
        (settings.owner.partitioning, settings.owner.uuid_ids) = (None, Vec::new());
        let (schema, policy) = (&mut settings.schema, &mut settings.policy);
        policy.bad_records = BadRecordPolicy::Reject;
        if self.shows_tombstones {
            policy.tombstones = TombstonePolicy::Write;
            schema
                .columns
                .iter_mut()
                .for_each(|column| column.nullable = true);
        } else if policy.tombstones == TombstonePolicy::Fail {
            policy.tombstones = TombstonePolicy::Reject;
        }
        let inputs = self.fields.inputs(wanted, false);
        let is_wanted = |name| wanted.index_of(name).is_ok() || inputs.index_of(name).is_ok();
        schema.key &= is_wanted(KEY) || policy.tombstones == TombstonePolicy::Write;
        schema.coordinates &= schema.key || COORDINATES.into_iter().any(is_wanted);
        schema.headers &= is_wanted(HEADERS);
        schema.file_order.clear();
        settings.keeps_values = is_wanted(RAW_VALUE) && !schema.has_field(RAW_VALUE);
        settings
    }

    /// Reads a range with about twice `buffer_bytes` of memory, and counts the records that give no row.
    pub(crate) fn read(
        self: &Arc<Self>,
        range: TaskRange,
        wanted: &SchemaRef,
        settings: TransformSettings,
        buffer_bytes: usize,
    ) -> BoxStream<'static, Result<LogRows, Error>> {
        self.read_rows(range, wanted, settings, buffer_bytes, true)
    }

    /// Like [`Self::read`] for a caller that applies the tombstones among the rejected records.
    pub(super) fn read_with_deletions(
        self: &Arc<Self>,
        range: TaskRange,
        wanted: &SchemaRef,
        buffer_bytes: usize,
    ) -> BoxStream<'static, Result<LogRows, Error>> {
        let mut settings = self.settings(wanted);
        settings.policy.tombstones = TombstonePolicy::Reject;
        self.read_rows(range, wanted, settings, buffer_bytes, false)
    }

    /// Reports the offsets that the `reads` of a range cover as progress. The range begins at `start`.
    pub(super) fn with_progress(
        &self,
        mut start: i64,
        reads: BoxStream<'static, Result<LogRows, Error>>,
    ) -> BoxStream<'static, Result<LogRows, Error>> {
        let observer = Arc::clone(&self.omissions.observer);
        let count = move |read: &LogRows| {
            observer.advanced(std::mem::replace(&mut start, read.end).abs_diff(read.end));
        };
        reads.inspect_ok(count).boxed()
    }

    fn read_rows(
        self: &Arc<Self>,
        range: TaskRange,
        wanted: &SchemaRef,
        settings: TransformSettings,
        buffer_bytes: usize,
        counts_tombstones: bool,
    ) -> BoxStream<'static, Result<LogRows, Error>> {
        let (log, wanted, mut reported) = (Arc::clone(self), Arc::clone(wanted), HashMap::new());
        let inputs = self.fields.inputs(&wanted, true);
        let rows = self
            .tail
            .read(self.client.clone(), range, settings, buffer_bytes)
            .map(move |read| {
                let TailRows {
                    decoded,
                    end,
                    untaken,
                    ..
                } = read?;
                log.count_rejected(&decoded, counts_tombstones);
                log.count_misfits(&untaken, &wanted, &mut reported);
                let key = |field: &Field| {
                    let values =
                        keys::values(field, decoded.directories.iter().map(|path| &**path))?;
                    take(
                        &values,
                        &UInt32Array::from(decoded.directory_of_row.clone()),
                        None,
                    )
                };
                let mut rows = columns::conform(&decoded.rows, &inputs, &log.keys, key)?;
                if let Some(values) = &decoded.values {
                    let columns = inputs.fields().iter().zip(rows.columns());
                    let columns = columns.map(|(field, column)| {
                        Arc::clone(if field.name() == RAW_VALUE {
                            values
                        } else {
                            column
                        })
                    });
                    rows = RecordBatch::try_new(rows.schema(), columns.collect())?;
                }
                let rows = log.fields.assemble(&rows, &wanted)?;
                Ok(LogRows { rows, decoded, end })
            });
        rows.boxed()
    }

    fn count_rejected(&self, decoded: &OrderedRows, counts_tombstones: bool) {
        let Some(values) = decoded
            .rejected
            .as_ref()
            .and_then(|rejected| rejected.column_by_name("value"))
        else {
            return;
        };
        let tombstones = values.null_count();
        for (kind, count, is_tombstone) in [
            ("bad records left out", values.len() - tombstones, false),
            (
                "tombstones left out",
                if counts_tombstones { tombstones } else { 0 },
                true,
            ),
        ] {
            let count_as = if is_tombstone {
                Omissions::note
            } else {
                Omissions::add
            };
            count_as(&self.omissions, &self.table, kind, count as u64, || {
                let mut samples = decoded.samples.iter().enumerate();
                match samples.find(|(row, _)| values.is_null(*row) == is_tombstone) {
                    Some((_, first)) => format!(
                        "for example {}-{} at offset {}: {}",
                        first.topic, first.partition, first.offset, first.reason
                    ),
                    None => "`logferry cat --output json` shows the records".to_owned(),
                }
            });
        }
    }

    /// Counts the values that a column in a `*` does not hold exactly. `reported` has the range's earlier counts.
    fn count_misfits(
        &self,
        untaken: &Untaken,
        wanted: &SchemaRef,
        reported: &mut HashMap<String, u64>,
    ) {
        let is_wanted = |path: &str| {
            let columns = self.tail.plan().schema.columns.iter();
            let columns = columns.filter(|column| {
                wanted
                    .fields()
                    .find(&column.name)
                    .is_some_and(|(_, column)| {
                        self.fields.keys_of(column).is_empty() || self.fields.rest.is_none()
                    })
            });
            columns
                .flat_map(|column| column.fields())
                .any(|field| loader_rows::field_counts::is_within(path, field))
        };
        for (kind, fate) in [
            (
                Kind::MisfitValues,
                "have another type, and are null there but kept in `_rest`",
            ),
            (Kind::RoundedIntegers, "were rounded to fit a float"),
            (
                Kind::RoundedTimes,
                "were rounded to the unit of their column",
            ),
        ] {
            for (path, tally) in untaken.names(kind).filter(|(path, _)| is_wanted(path)) {
                let kind = format!("values of `{path}` that {fate}");
                let before = reported.insert(kind.clone(), tally.count).unwrap_or(0);
                self.omissions.add(&self.table, &kind, tally.count - before, || {
                    let first = tally.sample.as_deref().unwrap_or_default();
                    format!("for example {first}; name the column in the statement, so that its type can widen")
                });
            }
        }
    }
}
