//! Reads the partitions of a followed table, and knows their progress in event time.
//!
//! A partition is read in bounded ranges, up to an end that was listed before. Having reached that end proves that the
//! statement has every record from before the listing, which is the only way in which the clock closes a window.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{MIRROR, MIRROR_GROUP};
use broker_client::{IsolationLevel, OffsetSpec, TopicMetadata};
use datafusion::arrow::datatypes::SchemaRef;
use futures::TryStreamExt as _;
use futures::stream::BoxStream;
use loader_pipeline::error::Exit;
use loader_pipeline::job::clients::isolation;
use loader_rows::transform::TransformSettings;
use tokio::time::Instant;

use super::checkpoint::PartitionCheckpoint;
use super::position::Position;
use crate::error::Error;
use crate::now_ms;
use crate::observer::Omissions;
use crate::settings::{FollowSettings, IdlePolicy, Start};
use crate::table::{Log, LogRows, Table};

/// The fetch buffers of all partitions of a table, and the least and the most that one gets.
const BUFFER_BYTES: usize = 16 << 20;
const PARTITION_BUFFER_BYTES: (usize, usize) = (64 << 10, 2 << 20);
/// The time without progress after which a partition that holds windows open is reported.
const STALL: Duration = Duration::from_secs(30);
/// The number of records before the start from which their delay is explained.
const LONG_REWIND: i64 = 100_000;

pub(super) struct TopicReader {
    table: String,
    log: Arc<Log>,
    omissions: Arc<Omissions>,
    /// The numbers of the partitions to read; empty means all.
    selected: BTreeSet<i32>,
    topics: BTreeMap<TopicName, IdlePolicy>,
    pub(super) partitions: Vec<Partition>,
    has_windows: bool,
    /// The progress at which a partition holds the windows open, since when, and whether that was reported.
    stalled: Option<(i64, Instant, bool)>,
}

pub(super) struct Partition {
    pub(super) topic: TopicName,
    topic_id: Option<String>,
    pub(super) number: i32,
    pub(super) position: Position,
    /// The end of the log when it was last listed.
    end: i64,
    /// The time of that listing, if having reached the end counts as progress.
    complete_until_ms: Option<i64>,
    reading: Option<BoxStream<'static, Result<LogRows, Error>>>,
}

impl Partition {
    pub(super) const fn has_unread(&self) -> bool {
        self.position.next < self.end
    }

    /// The event time up to which the partition has been read. None has been while rows are read again.
    pub(super) fn progress_ms(&self) -> i64 {
        let by_records = self.position.progress_ms();
        match self.complete_until_ms {
            _ if self.position.is_replaying() => i64::MIN,
            Some(listed) if !self.has_unread() => by_records.max(listed),
            _ => by_records,
        }
    }
}

impl TopicReader {
    /// Returns a reader that knows no partition before the first [`Self::poll`].
    pub(super) async fn open(
        table: &Table,
        log: &Arc<Log>,
        settings: &FollowSettings,
    ) -> Result<Self, Error> {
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
                    Some(None) => default_idle_policy(log, &planned.topic, &omissions).await?,
                    stated => stated.flatten().unwrap_or(IdlePolicy::Wait),
                };
                topics.insert(planned.topic.clone(), policy);
            }
        }
        Ok(Self {
            table: table.name.clone(),
            log: Arc::clone(log),
            omissions,
            selected: settings.partitions.clone(),
            topics,
            partitions: Vec::new(),
            has_windows: settings.window.is_some(),
            stalled: None,
        })
    }

    pub(super) fn restore(&mut self, stored: &[PartitionCheckpoint]) {
        for stored in stored.iter().filter(|stored| stored.table == self.table) {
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

    /// Returns the positions to store. `oldest` has the offset of the oldest held row, by the index of its partition.
    pub(super) fn positions(&self, oldest: &BTreeMap<usize, i64>) -> Vec<PartitionCheckpoint> {
        let stored = |(index, partition): (usize, &Partition)| PartitionCheckpoint {
            table: self.table.clone(),
            topic: partition.topic.to_string(),
            topic_id: partition.topic_id.clone(),
            partition: partition.number,
            position: partition.position.stored(oldest.get(&index).copied()),
        };
        self.partitions.iter().enumerate().map(stored).collect()
    }

    pub(super) fn reads(&self, topic: &TopicName) -> bool {
        self.topics.contains_key(topic)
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
        let written = list(
            &self.log,
            topic,
            &all,
            OffsetSpec::Latest,
            IsolationLevel::ReadUncommitted,
        )
        .await?;
        let ends = list(&self.log, topic, &all, OffsetSpec::Latest, level).await?;
        for (number, offset) in self.first_offsets(topic, &new, start).await? {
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

    /// Returns the offset of `start` in each partition, or -1 beyond its end, and counts those that have lost records.
    async fn first_offsets(
        &mut self,
        topic: &TopicName,
        partitions: &[i32],
        start: Start,
    ) -> Result<BTreeMap<i32, i64>, Error> {
        let level = isolation(self.log.tail.plan().source.isolation);
        let at = match start {
            Start::Earliest => OffsetSpec::Earliest,
            Start::Latest => {
                return list(&self.log, topic, partitions, OffsetSpec::Latest, level).await;
            }
            Start::Time(time) => OffsetSpec::Timestamp(time.as_millisecond().max(0)),
        };
        let oldest = list(&self.log, topic, partitions, OffsetSpec::Earliest, level).await?;
        let first = match at {
            OffsetSpec::Earliest => oldest.clone(),
            _ => list(&self.log, topic, partitions, at, level).await?,
        };
        for (number, offset) in &first {
            if *offset > 0 && oldest.get(number) == Some(offset) {
                let kind =
                    "partitions whose older records are gone, and missing from the first results";
                self.omissions.add(&self.table, kind, 1, || {
                    format!("for example {topic}-{number}, which begins at offset {offset}")
                });
            }
        }
        Ok(first)
    }

    /// Moves the start back to the oldest records, for event times that record timestamps say nothing about.
    pub(super) async fn rewind_to_oldest(&mut self) -> Result<(), Error> {
        let (level, mut added) = (isolation(self.log.tail.plan().source.isolation), 0);
        for topic in self.topics.keys() {
            let of_topic = self.partitions.iter().filter(|found| found.topic == *topic);
            let numbers: Vec<i32> = of_topic.map(|partition| partition.number).collect();
            let oldest = list(&self.log, topic, &numbers, OffsetSpec::Earliest, level).await?;
            for partition in self
                .partitions
                .iter_mut()
                .filter(|found| found.topic == *topic)
            {
                let start = partition.position.next;
                let offset = oldest
                    .get(&partition.number)
                    .map_or(start, |offset| start.min(*offset));
                added += start - offset;
                partition.position = Position::at(offset);
            }
        }
        if added >= LONG_REWIND {
            self.omissions.observer.warn(&format!(
                "{}: {added} older records are read first, because any of them may have an event time after --from; \
                 if no event time is more than a minute after its record's timestamp, skip them with --max-lead 1m",
                self.table
            ));
        }
        Ok(())
    }

    /// Reads the next rows of a partition that has unread records.
    pub(super) async fn read(
        &mut self,
        index: usize,
        columns: &SchemaRef,
        settings: impl Fn() -> TransformSettings,
    ) -> Result<LogRows, Error> {
        let (least, most) = PARTITION_BUFFER_BYTES;
        let buffer_bytes = (BUFFER_BYTES / self.partitions.len().max(1)).clamp(least, most);
        let no_rows = || Error::internal("a partition has no rows before its end");
        let partition = self.partitions.get_mut(index).ok_or_else(no_rows)?;
        loop {
            let is_new = partition.reading.is_none();
            let reading = partition.reading.get_or_insert_with(|| {
                let unread = partition.position.next..partition.end;
                let range = self.log.range(&partition.topic, partition.number, unread);
                self.log.read(range, columns, settings(), buffer_bytes)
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

    /// The event time up to which all partitions have been read.
    pub(super) fn progress_ms(&self) -> i64 {
        self.partitions
            .iter()
            .map(Partition::progress_ms)
            .min()
            .unwrap_or(i64::MIN)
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

async fn list(
    log: &Log,
    topic: &TopicName,
    partitions: &[i32],
    at: OffsetSpec,
    level: IsolationLevel,
) -> Result<BTreeMap<i32, i64>, Error> {
    if partitions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let listed = log
        .tail
        .client()
        .list_offsets(topic, partitions, at, level)
        .await?;
    listed
        .into_iter()
        .map(|(partition, found)| Ok((partition, found?.offset)))
        .collect()
}

/// Silence in a mirror's copy may be an outage, so the clock applies only to a topic that is known to be none.
async fn default_idle_policy(
    log: &Log,
    topic: &TopicName,
    omissions: &Omissions,
) -> Result<IdlePolicy, Error> {
    let (client, planned) = (log.tail.client(), log.tail.plan().partitions.iter());
    let planned = planned.filter(|planned| planned.topic == *topic);
    let partitions: Vec<i32> = planned.map(|planned| planned.partition).collect();
    let is_copy = async {
        if client.topic_config(topic, MIRROR).await?.is_some() {
            return Ok(true);
        }
        let positions = client.committed(
            MIRROR_GROUP,
            topic,
            &partitions,
            IsolationLevel::ReadUncommitted,
        );
        Ok::<_, broker_client::Error>(positions.await?.values().any(Option::is_some))
    };
    match is_copy.await {
        Ok(true) => Ok(IdlePolicy::Wait),
        Ok(false) => Ok(IdlePolicy::Clock),
        Err(error) if error.is_denied() => {
            omissions.observer.warn(&format!(
                "ACLs hide whether {topic} is a mirror's copy, so only records close its windows; choose with --idle"
            ));
            Ok(IdlePolicy::Wait)
        }
        Err(error) => Err(error.into()),
    }
}
