//! One followed table: its partitions, their progress in event time, and the rows that it holds for open windows.
//!
//! A partition is read in bounded ranges, up to an end that was listed before. Having reached that end proves that the
//! statement has every record from before the listing, which is the only way in which the clock closes a window.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{MIRROR, MIRROR_GROUP};
use broker_client::{Client, IsolationLevel, OffsetSpec, TopicMetadata};
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use loader_dataset::plan::TaskRange;
use loader_pipeline::error::Exit;
use loader_pipeline::job::clients::isolation;
use loader_rows::partitioner::EventTimeSource;
use loader_rows::quantity::Period;
use loader_rows::transform::TransformSettings;
use tokio::time::Instant;

use super::checkpoint::PartitionCheckpoint;
use super::inputs::InputTable;
use super::panes::{Panes, PartitionRows, select};
use super::position::Position;
use super::schedule::Schedule;
use crate::error::Error;
use crate::now_ms;
use crate::observer::Omissions;
use crate::settings::{FollowSettings, IdlePolicy, Start};
use crate::table::{Log, LogRows, Table};

/// The fetch buffers of all partitions of a table, and the least and the most that one gets.
const BUFFER_BYTES: usize = 16 << 20;
const PARTITION_BUFFER_BYTES: (usize, usize) = (64 << 10, 2 << 20);
/// Replaces a job's window of event times, which moves with the clock, so that a restart gets the same rows.
const ANY_TIME: Period = Period::from_ms(10_000 * 365 * 86_400_000);
/// The time without progress after which a partition that holds windows open is reported.
const STALL: Duration = Duration::from_secs(30);

pub(super) struct Source {
    table: Table,
    log: Arc<Log>,
    omissions: Arc<Omissions>,
    pub(super) input: Arc<InputTable>,
    /// The columns that the statement uses, and those that are decoded.
    used: SchemaRef,
    decoded: SchemaRef,
    event_time: Vec<EventTimeSource>,
    /// The time before and after a window from which this stream supplies rows.
    pub(super) margin_ms: i64,
    /// Empty means all.
    selected: BTreeSet<i32>,
    topics: BTreeMap<TopicName, IdlePolicy>,
    partitions: Vec<Partition>,
    panes: Panes,
    has_windows: bool,
    /// The time since which a partition has held the windows open, and whether that was reported.
    stalled: Option<(i64, Instant, bool)>,
}

struct Partition {
    topic: TopicName,
    topic_id: Option<String>,
    number: i32,
    position: Position,
    /// The end of the log when it was last listed.
    end: i64,
    /// The time of that listing, if having reached the end counts as progress.
    complete_until_ms: Option<i64>,
    reading: Option<BoxStream<'static, Result<LogRows, Error>>>,
}

impl Partition {
    const fn has_unread(&self) -> bool {
        self.position.next < self.end
    }

    /// The event time up to which the partition has been read. None has been while rows are read again.
    fn progress_ms(&self) -> i64 {
        let by_records = self.position.progress_ms();
        match self.complete_until_ms {
            _ if self.position.is_replaying() => i64::MIN,
            Some(listed) if !self.has_unread() => by_records.max(listed),
            _ => by_records,
        }
    }
}

/// Returns the source and the partition that is furthest behind in event time, among those with unread records.
///
/// With windows, a partition that is ahead of one without records is not read: its rows would only fill the memory.
pub(super) fn next_to_read(sources: &[Source], has_windows: bool) -> Option<(usize, usize)> {
    let all = sources.iter().enumerate().flat_map(|(index, source)| {
        let partitions = source.partitions.iter().enumerate();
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

impl Source {
    /// Prepares to read the `used` columns. It knows no partition before the first [`Self::poll`].
    pub(super) async fn open(
        table: &Table,
        used: SchemaRef,
        input: Arc<InputTable>,
        settings: &FollowSettings,
        margin_ms: i64,
    ) -> Result<Self, Error> {
        let Some(log) = table.log.clone() else {
            return Err(Error::refused(
                format!("{} has no stream without its tail", table.name),
                "leave out --no-tail",
            ));
        };
        let (plan, omissions) = (log.tail.plan(), Arc::clone(&table.omissions));
        if let Some(unknown) = settings
            .partitions
            .iter()
            .find(|n| !plan.partitions.iter().any(|p| p.partition == **n))
        {
            let problem = format!("{} has no partition {unknown}", table.name);
            return Err(Error::refused(
                problem,
                "`logferry topics` lists the number of partitions",
            ));
        }
        let mut topics = BTreeMap::new();
        for planned in &plan.partitions {
            if !topics.contains_key(&planned.topic) {
                let policy = match settings.window.as_ref().map(|window| window.idle) {
                    Some(None) => {
                        default_idle_policy(log.tail.client(), &planned.topic, &omissions).await?
                    }
                    stated => stated.flatten().unwrap_or(IdlePolicy::Wait),
                };
                topics.insert(planned.topic.clone(), policy);
            }
        }
        let candidates = settings
            .window
            .as_ref()
            .map_or(&[][..], |window| &window.event_time);
        Ok(Self {
            event_time: event_time(table, &log, candidates)?,
            table: table.clone(),
            decoded: Arc::clone(&used),
            selected: settings.partitions.clone(),
            has_windows: settings.window.is_some(),
            partitions: Vec::new(),
            panes: Panes::default(),
            stalled: None,
            log,
            omissions,
            input,
            used,
            margin_ms,
            topics,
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

    pub(super) fn reads(&self, topic: &TopicName) -> bool {
        self.topics.contains_key(topic)
    }

    /// Makes late rows whole.
    pub(super) fn read_all_columns(&mut self) {
        self.decoded = Arc::clone(&self.table.schema);
    }

    pub(super) fn restore(&mut self, stored: &[PartitionCheckpoint]) {
        for stored in stored
            .iter()
            .filter(|stored| stored.table == self.table.name)
        {
            if let Some(topic) = self
                .topics
                .keys()
                .find(|topic| topic.as_str() == stored.topic)
            {
                self.partitions.push(Partition {
                    topic: topic.clone(),
                    topic_id: stored.topic_id.clone(),
                    number: stored.partition,
                    position: Position::restore(stored.position.clone()),
                    end: 0,
                    complete_until_ms: None,
                    reading: None,
                });
            }
        }
    }

    pub(super) fn positions(&self) -> Vec<PartitionCheckpoint> {
        let oldest = self.panes.oldest_offsets();
        let stored = |(index, partition): (usize, &Partition)| PartitionCheckpoint {
            table: self.table.name.clone(),
            topic: partition.topic.to_string(),
            topic_id: partition.topic_id.clone(),
            partition: partition.number,
            position: partition.position.stored(oldest.get(&index).copied()),
        };
        self.partitions.iter().enumerate().map(stored).collect()
    }

    /// Lists the ends of the logs. A partition that is new to the statement begins at `start`.
    pub(super) async fn poll(&mut self, start: Start) -> Result<(), Error> {
        let listed_at = now_ms();
        let names: Vec<TopicName> = self.topics.keys().cloned().collect();
        for topic in self.log.tail.client().topics(Some(&names)).await? {
            self.poll_topic(&topic, start, listed_at).await?;
        }
        Ok(())
    }

    async fn poll_topic(
        &mut self,
        metadata: &TopicMetadata,
        start: Start,
        listed_at: i64,
    ) -> Result<(), Error> {
        let (topic, topic_id) = (&metadata.name, metadata.topic_id.map(|id| id.to_string()));
        let known = self
            .partitions
            .iter()
            .filter(|partition| partition.topic == *topic);
        let known: BTreeSet<i32> = known.map(|partition| partition.number).collect();
        let offered = metadata.partitions.iter().map(|found| found.partition);
        let offered =
            offered.filter(|number| self.selected.is_empty() || self.selected.contains(number));
        let new: Vec<i32> = offered.filter(|number| !known.contains(number)).collect();
        let all: Vec<i32> = known.iter().chain(&new).copied().collect();
        let level = isolation(self.log.tail.plan().source.isolation);
        // The high watermarks come first, so that only an open transaction leaves an end below them.
        let written = self
            .list(
                topic,
                &all,
                OffsetSpec::Latest,
                IsolationLevel::ReadUncommitted,
            )
            .await?;
        let ends = self.list(topic, &all, OffsetSpec::Latest, level).await?;
        let first = match start {
            Start::Earliest => OffsetSpec::Earliest,
            Start::Latest => OffsetSpec::Latest,
            Start::Time(time) => OffsetSpec::Timestamp(time.as_millisecond().max(0)),
        };
        for (number, offset) in self.list(topic, &new, first, level).await? {
            let end = ends.get(&number).copied().unwrap_or(0);
            self.partitions.push(Partition {
                topic: topic.clone(),
                topic_id: topic_id.clone(),
                number,
                position: Position::at(if offset < 0 { end } else { offset.min(end) }),
                end,
                complete_until_ms: None,
                reading: None,
            });
        }
        let follows_clock = self.topics.get(topic) == Some(&IdlePolicy::Clock);
        for partition in self
            .partitions
            .iter_mut()
            .filter(|partition| partition.topic == *topic)
        {
            let Some((&end, &written)) = ends
                .get(&partition.number)
                .zip(written.get(&partition.number))
            else {
                return Err(Error::internal(format!(
                    "the end of {topic}-{} is unknown",
                    partition.number
                )));
            };
            let is_recreated = partition
                .topic_id
                .as_ref()
                .zip(topic_id.as_ref())
                .is_some_and(|(old, new)| old != new);
            if is_recreated || written < partition.position.seen() {
                let problem = format!(
                    "{topic}-{} was recreated or truncated after the statement read it",
                    partition.number
                );
                return Err(Error::new(
                    Exit::OffsetsGone,
                    problem,
                    "run the statement again",
                ));
            }
            partition.end = end;
            partition.complete_until_ms = (follows_clock && end >= written).then_some(listed_at);
        }
        Ok(())
    }

    async fn list(
        &mut self,
        topic: &TopicName,
        partitions: &[i32],
        at: OffsetSpec,
        level: IsolationLevel,
    ) -> Result<BTreeMap<i32, i64>, Error> {
        if partitions.is_empty() {
            return Ok(BTreeMap::new());
        }
        let listed = self
            .log
            .tail
            .client()
            .list_offsets(topic, partitions, at, level)
            .await?;
        listed
            .into_iter()
            .map(|(partition, found)| Ok((partition, found?.offset)))
            .collect()
    }

    /// Reads the next rows of a partition that has unread records.
    pub(super) async fn read(&mut self, index: usize) -> Result<LogRows, Error> {
        let (least, most) = PARTITION_BUFFER_BYTES;
        let buffer_bytes = (BUFFER_BYTES / self.partitions.len().max(1)).clamp(least, most);
        let no_rows = || Error::internal("a partition has no rows before its end");
        let partition = self.partitions.get_mut(index).ok_or_else(no_rows)?;
        loop {
            let is_new = partition.reading.is_none();
            let reading = partition.reading.get_or_insert_with(|| {
                let planned = self.log.tail.plan().partitions.iter();
                let range = TaskRange {
                    holes_allowed: planned
                        .filter(|p| p.topic == partition.topic)
                        .any(|p| p.holes_allowed),
                    topic: partition.topic.clone(),
                    partition: partition.number,
                    start: partition.position.next,
                    end: partition.end,
                };
                let settings = transform_settings(&self.log, &self.decoded, &self.event_time);
                self.log.read(range, &self.decoded, settings, buffer_bytes)
            });
            let Some(read) = reading.try_next().await? else {
                partition.reading = None;
                if is_new {
                    return Err(no_rows());
                }
                continue;
            };
            partition.position.next = read.end;
            if read.end >= partition.end {
                // No rows follow, but an error for lost records may.
                while reading.try_next().await?.is_some() {}
                partition.reading = None;
            }
            if !self.has_windows {
                partition
                    .position
                    .note_times(&read.decoded.event_times_ms, i64::MAX);
            }
            return Ok(read);
        }
    }

    /// Keeps the rows that open windows need, counts those that no window takes, and returns the late ones.
    pub(super) fn hold(
        &mut self,
        index: usize,
        read: &LogRows,
        schedule: &Schedule,
        memory: &MemoryReservation,
    ) -> Result<Option<RecordBatch>, Error> {
        let Some(partition) = self.partitions.get_mut(index) else {
            return Ok(None);
        };
        let (offsets, limits) = (
            &read.decoded.offsets,
            schedule.limits(self.margin_ms, now_ms()),
        );
        let verdicts = partition
            .position
            .judge(offsets, &read.decoded.event_times_ms, &limits);
        let late: Vec<i64> = verdicts
            .late
            .iter()
            .filter_map(|row| offsets.get(*row as usize).copied())
            .collect();
        for (kind, offsets, remedy) in [
            (
                "late rows left out",
                &late,
                "a longer --grace takes more of them",
            ),
            (
                "rows from too far in the future left out",
                &verdicts.future,
                "see --max-future",
            ),
            (
                "rows without an event time left out",
                &verdicts.untimed,
                "see --time",
            ),
        ] {
            self.omissions
                .add(&self.table.name, kind, offsets.len() as u64, || {
                    let first = offsets.first().unwrap_or(&0);
                    format!(
                        "for example {}-{} at offset {first}; {remedy}",
                        partition.topic, partition.number
                    )
                });
        }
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
            .add(&rows, &verdicts.held, schedule, self.margin_ms > 0)?;
        memory.try_grow(bytes).map_err(|_| {
            Error::refused(
                format!(
                    "the rows of {} in open windows do not fit into memory",
                    self.table.name
                ),
                "raise --memory, shorten --window, --grace or --within, or use fewer columns",
            )
        })?;
        Ok((!late.is_empty())
            .then(|| select(&read.rows, verdicts.late.into_iter()))
            .transpose()?)
    }

    /// Gives the statement this stream's rows for a window.
    pub(super) fn present(&self, window: &Range<i64>, schedule: &Schedule) -> Result<(), Error> {
        let times = window.start - self.margin_ms..window.end + self.margin_ms;
        self.input
            .set(self.panes.rows(schedule.pane_of(times.start), &times)?);
        Ok(())
    }

    /// Drops the rows that only closed windows took.
    pub(super) fn release(&mut self, schedule: &Schedule, memory: &MemoryReservation) {
        let first_needed = schedule.first_needed_pane(self.margin_ms);
        let bytes = first_needed.map_or(0, |first| self.panes.release(first));
        if bytes > 0 {
            memory.shrink(bytes);
            let oldest = self.panes.oldest_offsets();
            for (index, partition) in self.partitions.iter_mut().enumerate() {
                partition
                    .position
                    .forget_before(oldest.get(&index).copied());
            }
        }
    }

    /// The event time up to which all partitions have been read.
    pub(super) fn progress_ms(&self) -> i64 {
        self.partitions
            .iter()
            .map(Partition::progress_ms)
            .min()
            .unwrap_or(i64::MIN)
    }

    /// The start of the oldest pane whose rows give a window a result.
    pub(super) fn oldest_pane_ms(&self) -> Option<i64> {
        self.panes.oldest().filter(|_| self.margin_ms == 0)
    }

    pub(super) fn held_rows(&self) -> u64 {
        self.panes.row_count()
    }

    /// Names the partition that holds the windows open although it is read to its end, and the remedy.
    pub(super) fn stall(&self) -> Option<String> {
        let slowest = self
            .partitions
            .iter()
            .min_by_key(|partition| partition.progress_ms())?;
        let reason = match self.topics.get(&slowest.topic) {
            _ if !self.has_windows
                || slowest.has_unread()
                || slowest.complete_until_ms.is_some() =>
            {
                return None;
            }
            Some(IdlePolicy::Clock) => {
                "has an open transaction; `logferry transactions` lists them"
            }
            _ => {
                "has no newer records; unless they are delayed, close the windows with --idle clock"
            }
        };
        Some(format!(
            "windows wait for {}-{}, which {reason}",
            slowest.topic, slowest.number
        ))
    }

    /// Reports a [`Self::stall`] once, after it has lasted for a while.
    pub(super) fn warn_if_stalled(&mut self) {
        let (stall, progress) = (self.stall(), self.progress_ms());
        self.stalled
            .take_if(|(at, ..)| stall.is_none() || *at != progress);
        let Some(stall) = stall else { return };
        let (_, since, is_reported) = self
            .stalled
            .get_or_insert_with(|| (progress, Instant::now(), false));
        if since.elapsed() >= STALL && !std::mem::replace(is_reported, true) {
            self.omissions.observer.warn(&stall);
        }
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
        EventTimeSource::Column { column, .. } => plan
            .schema
            .columns
            .iter()
            .any(|found| found.name == *column),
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

/// Returns true for the table of a compacted topic.
pub(super) async fn is_compacted(table: &Table) -> Result<bool, Error> {
    let (Some(log), Ok(topic)) = (&table.log, table.name.parse()) else {
        return Ok(false);
    };
    let policy = log
        .tail
        .client()
        .topic_config(&topic, "cleanup.policy")
        .await?;
    Ok(policy.is_some_and(|policy| policy.contains("compact")))
}

/// Silence in a mirror's copy may be an outage, so the clock applies only to a topic that is known to be none.
async fn default_idle_policy(
    client: &Client,
    topic: &TopicName,
    omissions: &Omissions,
) -> Result<IdlePolicy, Error> {
    let is_copy = async {
        if client.topic_config(topic, MIRROR).await?.is_some() {
            return Ok(true);
        }
        let positions =
            client.committed(MIRROR_GROUP, topic, &[0], IsolationLevel::ReadUncommitted);
        Ok::<_, broker_client::Error>(positions.await?.values().any(Option::is_some))
    };
    match is_copy.await {
        Ok(true) => Ok(IdlePolicy::Wait),
        Ok(false) => Ok(IdlePolicy::Clock),
        Err(error)
            if matches!(
                error.code(),
                Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::GroupAuthorizationFailed)
            ) =>
        {
            omissions.observer.warn(&format!(
                "ACLs hide whether {topic} is a mirror's copy, so only records close its windows; choose with --idle"
            ));
            Ok(IdlePolicy::Wait)
        }
        Err(error) => Err(error.into()),
    }
}
