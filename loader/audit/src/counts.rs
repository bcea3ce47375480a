//! Reads the producers' counts, and sorts them by topic.

mod backdated;
mod parse;

use std::collections::BTreeMap;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Record, RecordFingerprint, TimestampType};
use broker_client::{BatchKind, FetchedBatch};
use broker_common::causes::in_full;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::backdated::BackdatedHours;
use self::parse::{AffectedRecords, InvalidCount, parse};
use crate::archive::HourArchive;
use crate::clusters::Cluster;
use crate::error::Error;
use crate::ledger::{Ledger, ReceivedCount, RepeatedObservation, StoredLedger, UnreadSpan};
use crate::partition::{MAX_DECOMPRESSED, PartitionLog, has_holes, last_record};
use crate::scope::{ClusterScope, Scope};
use crate::settings::AuditSettings;
use crate::state::{StateDirectory, StateFile};
use crate::{DAY_MS, HOUR_MS, unsigned};

/// The maximum number of counts that are buffered before they are written to the ledgers.
const MAX_PENDING_COUNTS: usize = 500_000;

/// Counts that have not been added to their ledger yet.
#[derive(Debug, Default)]
pub(crate) struct CountBatch {
    /// The ledger's expected generation. A lower one means that it lost an earlier batch.
    generation: u64,
    repeated_observation: Option<RepeatedObservation>,
    counts: Vec<PendingCount>,
}

/// A count of one topic.
#[derive(Debug)]
enum PendingCount {
    Valid(ReceivedCount),
    /// An invalid count, with the time range that it may cover.
    Invalid(Range<i64>),
}

/// The state that belongs to no single topic.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct GlobalState {
    /// See [`Scope::fingerprint`].
    fingerprint: u32,
    /// By cluster.
    positions: BTreeMap<String, CountsPosition>,
    /// The counts that were deleted before a pass read them, or were unreadable, with their cluster.
    pub(crate) unread: Vec<(String, UnreadSpan)>,
    /// The topics that have a ledger, with its generation.
    pub(crate) generations: BTreeMap<String, u64>,
    ignored: Option<InvalidCounts>,
    /// The last record before each position, by cluster and partition. It shows whether the log was rewritten.
    #[serde(deserialize_with = "crate::state::appended")]
    last_records: BTreeMap<String, BTreeMap<i32, RecordFingerprint>>,
    /// The last pass that left each topic's ledger unwritten.
    #[serde(deserialize_with = "crate::state::appended")]
    pub(crate) repeated_observations: BTreeMap<String, RepeatedObservation>,
    #[serde(deserialize_with = "crate::state::appended")]
    backdated: BackdatedHours,
}

/// The audit's position in one cluster's counts topic.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct CountsPosition {
    topic_id: Option<Uuid>,
    /// The next offset of each partition.
    offsets: BTreeMap<i32, u64>,
    read_ms: i64,
}

/// The records of the counts topics that were not valid counts.
#[derive(Debug, Serialize, Deserialize)]
struct InvalidCounts {
    records: u64,
    /// The location and the error of the last one.
    last: String,
    read_ms: i64,
}

/// The counts that this pass has read.
#[derive(Debug)]
pub(crate) struct NewCounts<'a> {
    scope: &'a Scope,
    settings: &'a AuditSettings,
    state: &'a StateDirectory,
    pub(crate) head: GlobalState,
    /// The time since which an open transaction hides counts.
    pub(crate) open_transaction_ms: Option<i64>,
    held: BTreeMap<TopicName, Vec<PendingCount>>,
    size: usize,
}

impl GlobalState {
    /// Makes the next pass read all counts again.
    pub(crate) fn start_over(&mut self) {
        self.positions.clear();
        self.last_records.clear();
        self.generations
            .values_mut()
            .for_each(|generation| *generation = 0);
        (self.ignored, self.backdated) = Default::default();
    }

    /// Returns the warnings about invalid and backdated counts.
    pub(crate) fn warnings(&self, now_ms: i64) -> impl Iterator<Item = String> {
        let invalid = self
            .ignored
            .iter()
            .map(|InvalidCounts { records, last, .. }| {
                format!("invalid counts were ignored ({records}); the last is {last}")
            });
        invalid.chain(self.backdated.warnings(now_ms))
    }
}

impl CountBatch {
    /// Reads a topic's ledger and adds the counts. A ledger that is too large drops them and marks its windows unread.
    pub(crate) fn into_ledger(
        self,
        topic: &TopicName,
        state: &StateDirectory,
        settings: &AuditSettings,
    ) -> Result<Ledger, Error> {
        let (mut ledger, crc): (Ledger, _) = state
            .read_with_crc(StateFile::Ledger(topic))?
            .unwrap_or_default();
        if ledger.generation < self.generation {
            let topic = topic.to_string();
            return Err(Error::Stale { topic });
        }
        ledger.generation = self.generation + u64::from(!self.counts.is_empty());
        let observed_ms = ledger.observed_ms.filter(|_| self.counts.is_empty());
        ledger.stored = observed_ms.map(|observed_ms| StoredLedger { crc, observed_ms });
        if let Some(observation) = self.repeated_observation {
            ledger.retime_observation(observation.stored_ms, observation.repeated_ms);
        }
        ledger.check_clock(settings);
        ledger.expire(settings.since_ms);
        ledger.event_times.retain(settings);
        for count in self.counts {
            if ledger.make_room(topic).is_err() {
                ledger.unread = vec![UnreadSpan {
                    from_ms: Some(settings.since_ms),
                    to_ms: settings.now_ms,
                }];
                break;
            }
            match count {
                PendingCount::Valid(arrival) => {
                    HourArchive { state, topic }
                        .reopen_at(&mut ledger, arrival.count.window_start_ms)?;
                    ledger.add_count(&arrival, settings);
                }
                PendingCount::Invalid(time) => ledger.add_invalid(time, settings),
            }
        }
        ledger.close_count_groups();
        Ok(ledger)
    }
}

impl<'a> NewCounts<'a> {
    pub(crate) fn open(
        scope: &'a Scope,
        settings: &'a AuditSettings,
        state: &'a StateDirectory,
    ) -> Result<Self, Error> {
        let mut head: GlobalState = state.read(StateFile::Head)?;
        let mut passes = head.positions.values().map(|position| position.read_ms);
        let had_wrong_clock =
            passes.any(|read_ms| settings.distrusts(read_ms, || head.ignored.is_some()));
        if had_wrong_clock || head.fingerprint != scope.fingerprint {
            head.start_over();
            head.fingerprint = scope.fingerprint;
        }
        head.ignored
            .take_if(|ignored| ignored.read_ms < settings.since_ms);
        head.backdated.expire(settings.since_ms);
        head.unread.retain(|(_, unread)| {
            (settings.since_ms..=settings.now_ms + HOUR_MS).contains(&unread.to_ms)
        });
        Ok(Self {
            scope,
            settings,
            state,
            head,
            open_transaction_ms: None,
            held: BTreeMap::new(),
            size: 0,
        })
    }

    /// The topics that have counts or a ledger.
    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicName> {
        let known = self
            .head
            .generations
            .keys()
            .filter_map(|name| name.parse().ok());
        known.chain(self.held.keys().cloned())
    }

    /// Removes and returns the counts of a topic.
    pub(crate) fn take(&mut self, topic: &TopicName) -> CountBatch {
        let counts = self.held.remove(topic).unwrap_or_default();
        let next = self.head.generations.entry(topic.to_string()).or_default();
        let generation = *next;
        *next += u64::from(!counts.is_empty());
        CountBatch {
            generation,
            repeated_observation: self.head.repeated_observations.remove(topic.as_str()),
            counts,
        }
    }

    /// Reads a cluster's counts topic to its end.
    pub(crate) async fn read(
        &mut self,
        cluster: &Cluster,
        chosen: &ClusterScope,
    ) -> Result<(), Error> {
        let topic = &self.scope.counts_topic;
        let (logs, open_transaction_ms) = cluster.logs_and_open_transaction(topic).await?;
        self.open_transaction_ms = self
            .open_transaction_ms
            .into_iter()
            .chain(open_transaction_ms)
            .min();
        let listed = cluster.topics.get(topic);
        let is_deleted = |old: &mut CountsPosition| {
            listed.is_none_or(|listed| listed.id != old.topic_id)
                || old.offsets.keys().any(|known| !logs.contains_key(known))
        };
        let mut position = self.head.positions.get(&cluster.name).cloned();
        if let Some(old) = position.take_if(is_deleted) {
            // Any counts that arrived after the last pass were deleted with the topic.
            self.note_unread(cluster, self.since(&old));
            self.head.positions.remove(&cluster.name);
            self.head.last_records.remove(&cluster.name);
        }
        let Some(listed) = listed else {
            return Ok(());
        };
        let mut position = position.unwrap_or_default();
        let known = self.head.last_records.get(&cluster.name).cloned();
        let (known, mut last_records) = (known.unwrap_or_default(), BTreeMap::new());
        for (&partition, log) in &logs {
            let source = PartitionLog {
                cluster,
                client: &cluster.client,
                topic,
                partition,
            };
            let last = known.get(&partition).copied();
            let (start, last) = self.start(&source, log, &position, last).await?;
            let last = self
                .read_log(&source, start..log.end, chosen)
                .await?
                .or(last);
            last_records.extend(last.map(|last| (partition, last)));
            position.offsets.insert(partition, log.end);
        }
        (position.topic_id, position.read_ms) = (listed.id, self.settings.now_ms);
        self.head.positions.insert(cluster.name.clone(), position);
        self.head
            .last_records
            .insert(cluster.name.clone(), last_records);
        Ok(())
    }

    /// Returns the offset at which to continue, and the `last` record if it still precedes that offset. Notes any counts
    /// that were deleted unread. A count that is read twice counts once.
    async fn start(
        &mut self,
        source: &PartitionLog<'_>,
        log: &Range<u64>,
        position: &CountsPosition,
        last: Option<RecordFingerprint>,
    ) -> Result<(u64, Option<RecordFingerprint>), Error> {
        let settings = self.settings;
        // A producer whose clock is ahead sends counts before their window starts.
        let begin = source.begin(settings.since_ms - DAY_MS, log, settings);
        let next = position.offsets.get(&source.partition).copied();
        if let Some(next) = next.filter(|next| *next >= log.start) {
            match last {
                _ if next > log.end => {}
                Some(last) if source.is_rewritten((last, next), log).await? => {}
                Some(_) => return Ok((next, last)),
                // Nothing shows that the log is still the same.
                None => return Ok((begin.await?.0.min(next), None)),
            }
            self.note_unread(source.cluster, self.since(position));
        }
        let (start, unread) = begin.await?;
        if let Some(unread) = unread {
            self.note_unread(source.cluster, unread);
        }
        Ok((start, None))
    }

    /// Reads the counts at these offsets, and returns the last record.
    async fn read_log(
        &mut self,
        source: &PartitionLog<'_>,
        offsets: Range<u64>,
        chosen: &ClusterScope,
    ) -> Result<Option<RecordFingerprint>, Error> {
        let (mut fetch, mut next, mut last) = (source.fetch(offsets.clone()), offsets.start, None);
        let mut damaged = offsets.start;
        loop {
            let fetched = match fetch.next().await.map_err(|error| source.failure(error)) {
                Ok(Some(fetched)) => fetched,
                Ok(None) => break,
                // Its offsets then count as a hole before the next readable batch.
                Err(error) if error.is_unreadable_batch() => {
                    damaged = damaged.max(next);
                    self.ignore(source, damaged.cast_signed(), &in_full(&error));
                    damaged += 1;
                    fetch = source.fetch(damaged..offsets.end);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let header = fetched.batch.header();
            if has_holes(&fetched, next) {
                self.note_unreadable(source.cluster, header.max_timestamp);
            }
            if let Err(error) = self.add_batch(source, &fetched, &offsets, chosen) {
                self.ignore(source, header.base_offset, &error.to_string());
                self.note_unreadable(source.cluster, header.max_timestamp);
            }
            next = unsigned(header.next_offset());
            last = last_record(&fetched.batch, offsets.end).or(last);
            if self.size >= MAX_PENDING_COUNTS {
                self.spill();
            }
        }
        if next < offsets.end {
            self.note_unreadable(source.cluster, self.settings.now_ms);
        }
        Ok(last)
    }

    /// Returns the windows whose counts may have arrived since the last pass.
    fn since(&self, position: &CountsPosition) -> UnreadSpan {
        UnreadSpan {
            from_ms: Some(self.settings.due_before(position.read_ms)),
            to_ms: self.settings.now_ms,
        }
    }

    fn note_unread(&mut self, cluster: &Cluster, new: UnreadSpan) {
        let mut known = self.head.unread.iter_mut();
        match known.find(|(name, known)| *name == cluster.name && known.from_ms == new.from_ms) {
            Some((_, known)) => known.to_ms = known.to_ms.max(new.to_ms),
            None => self.head.unread.push((cluster.name.clone(), new)),
        }
    }

    /// Notes a count that may be about any topic, and any window up to its timestamp.
    fn note_unreadable(&mut self, cluster: &Cluster, timestamp_ms: i64) {
        let (from_ms, to_ms) = (None, self.arrived_by(timestamp_ms));
        self.note_unread(cluster, UnreadSpan { from_ms, to_ms });
    }

    /// Returns the time by which a record had arrived. It may have no timestamp, or one in the future.
    fn arrived_by(&self, timestamp_ms: i64) -> i64 {
        match timestamp_ms {
            ..0 => self.settings.now_ms,
            _ => timestamp_ms.min(self.settings.now_ms),
        }
    }

    fn add_batch(
        &mut self,
        source: &PartitionLog<'_>,
        fetched: &FetchedBatch,
        offsets: &Range<u64>,
        chosen: &ClusterScope,
    ) -> Result<(), record::Error> {
        if fetched.kind != BatchKind::Data {
            return Ok(());
        }
        let stamped = fetched.batch.header().timestamp_type();
        for record in &fetched.batch.records(MAX_DECOMPRESSED)? {
            let record = record?;
            if offsets.contains(&unsigned(record.offset)) {
                self.add_record(source, &record, stamped, chosen);
            }
        }
        Ok(())
    }

    fn add_record(
        &mut self,
        source: &PartitionLog<'_>,
        record: &Record<'_>,
        stamped: TimestampType,
        chosen: &ClusterScope,
    ) {
        let scope = self.scope;
        let audited_name = |topic: TopicName| chosen.audited_name(&topic, scope);
        let (topic, held) = match parse(
            record.value.unwrap_or_default(),
            audited_name,
            self.settings,
        ) {
            Ok(None) => return,
            Ok(Some((topic, count))) => {
                self.head
                    .backdated
                    .note(&topic, &count, record.timestamp, self.settings);
                let arrival = ReceivedCount {
                    count,
                    timestamp_ms: record.timestamp,
                    is_stamped_by_broker: stamped == TimestampType::LogAppendTime,
                };
                (topic, PendingCount::Valid(arrival))
            }
            Err(InvalidCount { fault, affected }) => {
                self.ignore(source, record.offset, &fault);
                let earlier = 0..self.arrived_by(record.timestamp) + 1;
                match affected {
                    AffectedRecords::NoAuditedTopic => return,
                    AffectedRecords::AnyTopic => {
                        return self.note_unreadable(source.cluster, record.timestamp);
                    }
                    AffectedRecords::Topic(topic, window) => {
                        (topic, PendingCount::Invalid(window.unwrap_or(earlier)))
                    }
                }
            }
        };
        self.size += 1;
        self.held.entry(topic).or_default().push(held);
    }

    fn ignore(&mut self, source: &PartitionLog<'_>, offset: i64, fault: &str) {
        let PartitionLog {
            cluster,
            topic,
            partition,
            ..
        } = source;
        let fault: String = fault.chars().take(400).collect();
        self.head.ignored = Some(InvalidCounts {
            records: self.head.ignored.as_ref().map_or(0, |known| known.records) + 1,
            last: format!(
                "at offset {offset} of {topic}-{partition} in {}: {fault}",
                cluster.name
            ),
            read_ms: self.settings.now_ms,
        });
    }

    /// Moves the buffered counts into their ledgers.
    fn spill(&mut self) {
        while let Some(topic) = self.held.keys().next().cloned() {
            // After a failure the ledger's generation is too low, which the audit of the topic reports.
            if let Ok(ledger) = self
                .take(&topic)
                .into_ledger(&topic, self.state, self.settings)
            {
                drop(self.state.write(StateFile::Ledger(&topic), &ledger));
            }
        }
        self.size = 0;
    }
}
