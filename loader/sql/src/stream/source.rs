//! One followed table: its event time, and the rows that it holds for open windows.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use broker_common::quantity::in_bytes;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use loader_rows::partitioner::{EventTimeSource, TimeUnit};
use loader_rows::quantity::Period;
use loader_rows::transform::TransformSettings;

use super::checkpoint::PartitionCheckpoint;
use super::erased::ErasedRecords;
use super::inputs::InputTable;
use super::panes::{Panes, PartitionRows};
use super::reader::TopicReader;
use super::schedule::Schedule;
use crate::error::Error;
use crate::now_ms;
use crate::rows::take_rows;
use crate::settings::{FollowSettings, Settings};
use crate::table::fine_times::owner_of_leftovers;
use crate::table::{Log, LogRows, Table};

/// Replaces a job's window of event times, which moves with the clock, so that a restart gets the same rows.
const ANY_TIME: Period = Period::from_ms(10_000 * 365 * 86_400_000);

/// The seconds since 1970 of the years 1973 to 2286.
const LIKE_SECONDS: Range<i64> = 100_000_000..10_000_000_000;

pub(super) struct Source {
    table: Table,
    log: Arc<Log>,
    pub(super) reader: TopicReader,
    pub(super) input: Arc<InputTable>,
    /// The columns that the statement uses, and those that are decoded.
    used: SchemaRef,
    decoded: SchemaRef,
    event_time: Vec<EventTimeSource>,
    /// The time before and after a window from which this stream supplies rows.
    pub(super) margin_ms: i64,
    panes: Panes,
    /// The bytes that the panes have gained since they last spilled, and the number at which they spill again.
    unspilled_bytes: usize,
    spill_bytes: usize,
    spill_dir: PathBuf,
    erased: ErasedRecords,
    has_windows: bool,
}

/// Returns the source and the partition that is furthest behind in event time, among those with unread records.
///
/// With windows, a partition that is ahead of one without records is not read: its rows would only fill the memory.
pub(super) fn next_to_read(sources: &[Source], has_windows: bool) -> Option<(usize, usize)> {
    let all = sources.iter().enumerate().flat_map(|(index, source)| {
        let partitions = source.reader.partitions.iter().enumerate();
        partitions.map(move |(at, partition)| {
            (
                partition.progress_ms(),
                !partition.has_unread(),
                (index, at),
            )
        })
    });
    let (_, is_exhausted, place) = all
        .filter(|(_, is_exhausted, _)| has_windows || !is_exhausted)
        .min()?;
    (!is_exhausted).then_some(place)
}

/// Refuses to share streams by partition if equal keys cannot be in equal partitions.
pub(super) fn check_partitioned_alike(sources: &[Source]) -> Result<(), Error> {
    let last_partition = |source: &Source| {
        let planned = source.log.tail.plan().partitions.iter();
        planned.map(|planned| planned.partition).max()
    };
    let mut pairs = sources.array_windows();
    match pairs.find(|[one, next]| last_partition(one) != last_partition(next)) {
        None => Ok(()),
        Some([one, next]) => Err(Error::refused(
            format!(
                "{} and {} have different numbers of partitions, so --partition would lose matches",
                one.name(),
                next.name()
            ),
            "leave out --partition",
        )),
    }
}

impl Source {
    /// Prepares to read the `used` columns.
    pub(super) async fn open(
        table: &Table,
        used: SchemaRef,
        input: Arc<InputTable>,
        (engine, settings): (&Settings, &FollowSettings),
        margin_ms: i64,
    ) -> Result<Self, Error> {
        let Some(log) = table.log.clone() else {
            return Err(Error::refused(
                format!("{} has no stream without its tail", table.name),
                "leave out --no-tail",
            ));
        };
        let candidates = settings
            .window
            .as_ref()
            .map_or(&[][..], |window| &window.event_time);
        Ok(Self {
            event_time: event_time(table, &log, candidates)?,
            table: table.clone(),
            decoded: Arc::clone(&used),
            has_windows: settings.window.is_some(),
            reader: TopicReader::open(table, &log, settings).await?,
            panes: Panes::default(),
            unspilled_bytes: 0,
            spill_bytes: in_bytes(engine.memory) / 4,
            spill_dir: engine.spill_dir.clone().unwrap_or_else(std::env::temp_dir),
            erased: ErasedRecords::of(table).await?,
            log,
            input,
            used,
            margin_ms,
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.table.name
    }

    /// Names the stream and its event time.
    pub(super) fn description(&self) -> String {
        let times: Vec<_> = self
            .event_time
            .iter()
            .map(|source| serde_json::json!(source).to_string())
            .collect();
        match self.has_windows {
            true => format!("{} by {}", self.name(), times.join(", ")),
            false => self.name().to_owned(),
        }
    }

    pub(super) fn has_time_column(&self) -> bool {
        self.event_time != [EventTimeSource::RecordTimestamp]
    }

    /// Makes late rows whole.
    pub(super) fn read_all_columns(&mut self) {
        self.decoded = self.table.with_leftovers_of_times().schema;
    }

    pub(super) fn positions(&self) -> Vec<PartitionCheckpoint> {
        self.reader.positions(&self.panes.oldest_offsets())
    }

    /// Reads the next rows of a partition that has unread records.
    pub(super) async fn read(&mut self, index: usize) -> Result<LogRows, Error> {
        let settings = || transform_settings(&self.log, &self.decoded, &self.event_time);
        let mut read = self.reader.read(index, &self.decoded, settings).await?;
        if let Some(partition) = self.reader.partitions.get(index) {
            self.erased
                .remove_from(&mut read, partition.topic.as_str(), partition.number)?;
        }
        Ok(read)
    }

    /// Keeps the rows that open windows need, counts those that no window takes, and returns the late ones.
    pub(super) fn hold(
        &mut self,
        index: usize,
        read: &LogRows,
        schedule: &Schedule,
        memory: &MemoryReservation,
    ) -> Result<Option<RecordBatch>, Error> {
        let Some(partition) = self.reader.partitions.get_mut(index) else {
            return Ok(None);
        };
        let offsets = &read.decoded.offsets;
        let limits = schedule.limits(self.margin_ms, now_ms());
        let classes = partition
            .position
            .classify(offsets, &read.decoded.event_times_ms, &limits);
        let late: Vec<i64> = classes
            .late
            .iter()
            .filter_map(|row| offsets.get(*row as usize).copied())
            .collect();
        for (kind, offsets, remedy) in [
            (
                "late rows left out",
                &late,
                &*advice_on_lateness(
                    &classes.late,
                    read,
                    limits.accepted.start.saturating_add(schedule.grace_ms()),
                ),
            ),
            (
                "rows from too far in the future left out",
                &classes.future,
                "see --max-future",
            ),
            (
                "rows without an event time left out",
                &classes.untimed,
                "see --time",
            ),
        ] {
            self.table
                .omissions
                .add(&self.table.name, kind, offsets.len() as u64, || {
                    let first = offsets.first().unwrap_or(&0);
                    format!(
                        "for example {}-{} at offset {first}; {remedy}",
                        partition.topic, partition.number
                    )
                });
        }
        self.count_times_like_seconds(&classes.held);
        let used = self
            .used
            .fields()
            .iter()
            .map(|field| self.decoded.index_of(field.name()));
        let rows = read.rows.project(&used.collect::<Result<Vec<_>, _>>()?)?;
        let rows = PartitionRows {
            partition: index,
            rows: &rows,
            offsets,
        };
        let bytes = self
            .panes
            .add(&rows, &classes.held, schedule, self.margin_ms > 0)?;
        self.reserve(bytes, memory)?;
        if late.is_empty() {
            return Ok(None);
        }

        let columns = read.rows.schema_ref().fields().iter().enumerate();
        let visible = columns.filter(|(_, column)| owner_of_leftovers(column.name()).is_none());
        let rows = read
            .rows
            .project(&Vec::from_iter(visible.map(|(at, _)| at)))?;
        Ok(Some(take_rows(&rows, classes.late.into_iter())?))
    }

    fn reserve(&mut self, bytes: usize, memory: &MemoryReservation) -> Result<(), Error> {
        memory.try_grow(bytes).map_err(|_| {
            Error::refused(
                format!(
                    "the rows of {} in open windows do not fit into memory",
                    self.table.name
                ),
                "raise --memory, shorten --window, --grace or --within, or use fewer columns",
            )
        })?;
        self.unspilled_bytes += bytes;
        if self.unspilled_bytes > self.spill_bytes {
            memory.shrink(self.panes.spill(&self.spill_dir)?);
            self.unspilled_bytes = 0;
        }
        Ok(())
    }

    fn count_times_like_seconds(&self, held: &[(u32, i64)]) {
        if let Some(EventTimeSource::Column {
            column,
            unit: TimeUnit::Milliseconds,
        }) = self.event_time.first()
            && held
                .first()
                .is_some_and(|(_, time)| LIKE_SECONDS.contains(time))
        {
            let (kind, count) = ("rows whose times fall into 1970", held.len() as u64);
            self.table.omissions.add(&self.table.name, kind, count, || {
                format!("if they are seconds, give --time {column}:s")
            });
        }
    }

    /// Gives the statement this stream's rows for a window.
    pub(super) fn present(&self, window: &Range<i64>, schedule: &Schedule) {
        let times = window.start - self.margin_ms..window.end + self.margin_ms;
        self.input
            .set_held(self.panes.rows(schedule.pane_of(times.start), &times));
    }

    /// Drops the rows that only closed windows took.
    pub(super) fn release(&mut self, schedule: &Schedule, memory: &MemoryReservation) {
        let first_needed = schedule.first_needed_pane(self.margin_ms);
        let bytes = first_needed.map_or(0, |first| self.panes.release(first));
        if bytes > 0 {
            memory.shrink(bytes);
            self.unspilled_bytes = self.unspilled_bytes.saturating_sub(bytes);
            let oldest = self.panes.oldest_offsets();
            for (index, partition) in self.reader.partitions.iter_mut().enumerate() {
                partition
                    .position
                    .forget_before(oldest.get(&index).copied());
            }
        }
    }

    /// The start of the oldest pane whose rows give a window a result.
    pub(super) fn oldest_pane_ms(&self) -> Option<i64> {
        self.panes.oldest().filter(|_| self.margin_ms == 0)
    }

    pub(super) fn held_rows(&self) -> u64 {
        self.panes.row_count()
    }
}

/// Names the options that would have kept late rows. `watermark_ms` is the time that had closed their windows.
fn advice_on_lateness(late: &[u32], read: &LogRows, watermark_ms: i64) -> String {
    let Some(oldest) = late
        .iter()
        .filter_map(|row| *read.decoded.event_times_ms.get(*row as usize)?)
        .min()
    else {
        return String::new();
    };
    let grace = format!(
        "they need a --grace of about {}s",
        watermark_ms.saturating_sub(oldest) / 1_000 + 1
    );
    match late.len() * 2 > read.rows.num_rows() {
        true => {
            grace
                + "; if old events are being replayed, --idle wait keeps the clock from closing their windows, and --time _timestamp goes by the records' timestamps"
        }
        false => grace,
    }
}

fn transform_settings(
    log: &Log,
    columns: &SchemaRef,
    event_time: &[EventTimeSource],
) -> TransformSettings {
    let mut settings = log.settings(columns);
    let grouping = &mut settings.grouping;
    (grouping.max_past, grouping.max_future) = (ANY_TIME, ANY_TIME);
    grouping.event_time = event_time.to_vec();
    settings
}

/// Returns the first of `candidates` that the table has; without candidates, the table's own event time.
fn event_time(
    table: &Table,
    log: &Log,
    candidates: &[EventTimeSource],
) -> Result<Vec<EventTimeSource>, Error> {
    let plan = log.tail.plan();
    let is_there = |candidate: &&EventTimeSource| match candidate {
        EventTimeSource::Column { column, .. } => plan.schema.has_field(column),
        EventTimeSource::RecordTimestamp => true,
    };
    let remedy = format!(
        "`describe {}` lists its columns; repeat --time if the streams call it differently",
        table.name
    );
    let mut grouping = plan.grouping.clone();
    match (candidates.iter().find(is_there), candidates.first()) {
        (Some(found), _) => grouping.event_time = vec![found.clone()],
        (None, Some(first)) => {
            return Err(Error::refused(
                format!("{} has no {first} for --time", table.name),
                remedy,
            ));
        }
        (None, None) => {}
    }
    match grouping.check(&plan.schema) {
        Ok(()) => Ok(grouping.event_time),
        Err(problems) => Err(
            Error::refused(format!("--time does not fit {}", table.name), remedy)
                .caused_by(problems),
        ),
    }
}
