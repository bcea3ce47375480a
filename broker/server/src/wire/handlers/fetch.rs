//! Fetch 4–18: whole batches from an offset on, waiting for them up to `max_wait_ms`; in sessions from 7, topics by
//! id from 13.
//!
//! The id of a topic that was since recreated gives `INCONSISTENT_TOPIC_ID` in a session that knew it; any
//! other unknown id gives `UNKNOWN_TOPIC_ID`. Deviations from Apache Kafka: a follower is served like a
//! consumer unless it uses version 15 or later in a cluster (`fetch_roles`); batches are never truncated; a request
//! without partitions opens no session; sessions hold a bounded number of partitions (see `fetch_sessions`).
//!
//! A `read_committed` client gets only records below the last stable offset, with a list of the aborted
//! transactions to filter out.
//!
//! ```text
//!  session ─► resolve ─► slice (index only) ─► enough? ─no─► wait for an append ─┐
//!                 ▲                    │ yes, or time is up           │
//!                 └────────────────────┼───────────────────────────────┘
//!                                      ▼
//!                           permit for the bytes ─► read ─► session ─► response
//! ```

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use broker_log::{LogSlice, Offsets, ReadLimits};
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        FetchRequest, FetchResponse, Payload,
        fetch::{EpochEndOffset, FetchPartition, FetchableTopicResponse, PartitionData},
    },
};
use tokio::sync::OwnedSemaphorePermit;
use uuid::Uuid;

use self::read::{PartitionRecords, RoundRecords, read};
use super::{
    Context, Operation,
    fetch_roles::{FetchClient, FetchDecision},
    reply::Permits,
};
use crate::{
    cluster::topics::Topic,
    fetch_sessions::{AnsweredPartition, RequestedPartition, TopicRef},
    rate_limited::warn_rate_limited,
    replica::partition::{Interest, Partition, PartitionWatch, Writer},
};

mod read;

/// First version that names topics by id.
const BY_ID: i16 = 13;
/// Isolation level that reads only below the last stable offset.
const READ_COMMITTED: i8 = 1;

/// One partition of the request or its session, looked up.
struct ResolvedPartition {
    partition: Result<Arc<Partition>, ErrorCode>,
    asked: RequestedPartition,
    answer: FetchDecision,
}

/// The end of the offsets that a client may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FetchIsolation {
    /// For a `read_committed` consumer.
    LastStable,
    /// For any other consumer.
    HighWatermark,
    /// For a follower.
    LogEnd,
}

impl FetchIsolation {
    fn end(self, offsets: &Offsets) -> i64 {
        match self {
            Self::LastStable => offsets.last_stable,
            Self::HighWatermark => offsets.high_watermark,
            Self::LogEnd => offsets.log_end,
        }
    }
}

/// One partition's result, before its bytes are read.
enum SliceLookup {
    Error(ErrorCode, Option<Offsets>),
    Diverging(EpochEndOffset, Offsets),
    /// The consumer should ask this replica.
    Nearer(i32, Offsets),
    Slice {
        slice: Option<LogSlice>,
        offsets: Offsets,
    },
}

impl SliceLookup {
    fn slice(&self) -> Option<&LogSlice> {
        match self {
            Self::Slice { slice, .. } => slice.as_ref(),
            Self::Error(..) | Self::Diverging(..) | Self::Nearer(..) => None,
        }
    }
}

/// One pass over all partitions.
struct FetchRound {
    found: Vec<SliceLookup>,
    bytes: usize,
    /// True if the response must be sent immediately.
    urgent: bool,
    /// True if an open transaction or a follower holds records back. The wait must not count appended bytes then: they
    /// stay invisible until one small marker or fetch reveals them all.
    held_back: bool,
    /// Permits for the slices' open files.
    files: Option<OwnedSemaphorePermit>,
}

/// A response holds one file open per partition: a quarter of those that are free, within these limits. Further
/// partitions are served by the next fetch.
const MIN_FILES: usize = 64;
const MAX_FILES: usize = 1_024;

/// A response and the resources attached to it.
pub(super) struct FetchOutput {
    pub(super) response: FetchResponse,
    /// Kept until the response has been written: bytes and open files.
    pub(super) permits: Permits,
    pub(super) record_bytes: usize,
    /// Records to send from files, indexed by their position in the response.
    apart: Vec<Option<LogSlice>>,
}

impl FetchOutput {
    fn refused(code: ErrorCode) -> Self {
        Self {
            response: FetchResponse {
                error_code: code.code(),
                ..FetchResponse::default()
            },
            permits: Permits::default(),
            record_bytes: 0,
            apart: Vec::new(),
        }
    }

    /// Returns the file slices with their byte positions in the encoded response.
    pub(super) fn files(&mut self) -> Vec<(usize, LogSlice)> {
        let topics = self.response.responses.iter();
        let records = topics.flat_map(|topic| topic.partitions.iter().map(|data| &data.records));
        let holes = records.filter_map(|records| records.as_ref()?.hole());
        let files = holes.filter_map(|hole| {
            let slice = self.apart.get_mut(hole.number())?.take()?;
            Some((hole.position()?, slice))
        });
        files.collect()
    }
}

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    mut request: FetchRequest,
    is_throttled: bool,
) -> FetchOutput {
    let sessions = &context.broker.fetch_sessions;
    let begun = sessions.begin(&mut request, version >= BY_ID, Instant::now());
    let (turn, asked) = match begun {
        Ok(begun) => begun,
        Err(code) => return FetchOutput::refused(code),
    };
    let fetcher = FetchClient::of(context, &request);
    let isolation = match fetcher {
        FetchClient::Follower(_) => FetchIsolation::LogEnd,
        FetchClient::Consumer | FetchClient::InRack(_)
            if request.isolation_level == READ_COMMITTED =>
        {
            FetchIsolation::LastStable
        }
        FetchClient::Consumer | FetchClient::InRack(_) => FetchIsolation::HighWatermark,
    };
    let max_bytes = at_most(
        request.max_bytes,
        context.broker.config.fetch_max_bytes.as_u64(),
    );
    let mut wanted = resolve(context, asked, fetcher.operation(context, &request));
    admit(context, &fetcher, &mut wanted).await;
    let (max_wait_ms, min_bytes) = (request.max_wait_ms, request.min_bytes);
    let enough = CompletionCondition {
        max_wait_ms,
        min_bytes,
        max_bytes,
        isolation,
        is_throttled,
    };
    let round = wait_for_enough(context, &wanted, enough).await;
    let RoundRecords {
        records,
        apart,
        permits,
    } = read(context, &wanted, round, isolation).await;
    let bytes: usize = records.iter().map(|part| part.records.len()).sum();
    context
        .broker
        .metrics
        .events
        .fetch_bytes
        .inc_by(bytes as u64);

    let answered = wanted.into_iter().zip(records);
    let answered = answered.map(|(wanted, part)| AnsweredPartition {
        data: describe(&wanted, part, isolation),
        asked: wanted.asked,
    });
    let answer = sessions.finish(turn, answered.collect(), Instant::now());
    let response = FetchResponse {
        error_code: answer.error.code(),
        session_id: answer.session_id,
        responses: by_topic(answer.partitions),
        ..FetchResponse::default()
    };
    FetchOutput {
        response,
        permits,
        record_bytes: bytes,
        apart,
    }
}

/// Decides how each partition answers in a cluster.
async fn admit(context: &Context<'_>, fetcher: &FetchClient, wanted: &mut [ResolvedPartition]) {
    let Some(member) = &context.broker.member else {
        return;
    };
    if let FetchClient::Follower(life) = fetcher {
        member.replication.note_fetch(*life);
    }
    for wanted in wanted {
        if let Ok(partition) = &wanted.partition {
            match fetcher.admit(partition, &wanted.asked.request).await {
                Ok(answer) => wanted.answer = answer,
                Err(code) => wanted.partition = Err(code),
            }
        }
    }
}

/// Groups adjacent partitions of the same topic.
fn by_topic(partitions: Vec<AnsweredPartition>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut last: Option<TopicRef> = None;
    for AnsweredPartition { asked, data } in partitions {
        if last.as_ref() != Some(&asked.topic) {
            let (topic, topic_id) = match &asked.topic {
                TopicRef::Name(name) => (name.clone(), Uuid::nil()),
                TopicRef::Id(id) => (ByteString::new(), *id),
            };
            topics.push(FetchableTopicResponse {
                topic,
                topic_id,
                ..FetchableTopicResponse::default()
            });
            last = Some(asked.topic);
        }
        if let Some(topic) = topics.last_mut() {
            topic.partitions.push(data);
        }
    }
    topics
}

/// Estimates the response's size in memory, so that records are copied only once.
pub(super) fn size_of(response: &FetchResponse) -> usize {
    let topics = response.responses.iter();
    let partitions = topics.clone().flat_map(|topic| &topic.partitions);
    let records = partitions.map(|data| match &data.records {
        Some(Payload::Bytes(records)) => 100 + records.len(),
        Some(Payload::Apart(_)) | None => 100,
    });
    topics.map(|topic| 20 + topic.topic.len()).sum::<usize>() + records.sum::<usize>() + 30
}

/// Clamps a client's limit to `0..=cap`.
fn at_most(limit: i32, cap: u64) -> usize {
    let cap = usize::try_from(cap).unwrap_or(usize::MAX);
    usize::try_from(limit).unwrap_or(0).min(cap)
}

/// Looks each topic up once, as long as its partitions come one after the other.
fn resolve(
    context: &Context<'_>,
    asked: Vec<RequestedPartition>,
    operation: Operation,
) -> Vec<ResolvedPartition> {
    let mut last: Option<(TopicRef, Result<Arc<Topic>, ErrorCode>)> = None;
    let resolved = asked.into_iter().map(|mut asked| {
        let found = match &last {
            Some((topic, found)) if *topic == asked.topic => found.clone(),
            _ => {
                let found = find(context, &asked, operation);
                last = Some((asked.topic.clone(), found.clone()));
                found
            }
        };
        let partition = found.and_then(|topic| {
            let partition = topic.partition(asked.request.partition)?;
            partition.check_leader_epoch(asked.request.current_leader_epoch)?;
            asked.known_as = Some(topic.name.clone());
            Ok(Arc::clone(partition))
        });
        ResolvedPartition {
            partition,
            asked,
            answer: FetchDecision::Alone,
        }
    });
    resolved.collect()
}

fn find(
    context: &Context<'_>,
    asked: &RequestedPartition,
    operation: Operation,
) -> Result<Arc<Topic>, ErrorCode> {
    match &asked.topic {
        TopicRef::Name(name) => context.topic(name, operation),
        TopicRef::Id(id) => context.topic(*id, operation).map_err(|unknown| {
            let known = asked
                .known_as
                .as_ref()
                .filter(|_| unknown == ErrorCode::UnknownTopicId);
            let successor = known.and_then(|name| context.topic(name.as_str(), operation).ok());
            successor.map_or(unknown, |_| ErrorCode::InconsistentTopicId)
        }),
    }
}

/// The condition that a client waits for.
#[derive(Debug, Clone, Copy)]
struct CompletionCondition {
    max_wait_ms: i32,
    min_bytes: i32,
    max_bytes: usize,
    isolation: FetchIsolation,
    /// True if the client is over its quota, and gets a response without records at once.
    is_throttled: bool,
}

/// Waits for `min_bytes`, an urgent result, the timeout or shutdown. Every append to one of the partitions
/// wakes it.
async fn wait_for_enough(
    context: &Context<'_>,
    wanted: &[ResolvedPartition],
    enough: CompletionCondition,
) -> FetchRound {
    let CompletionCondition {
        max_wait_ms,
        min_bytes,
        max_bytes,
        isolation,
        ..
    } = enough;
    // Use the same clock as the sleep.
    let began = tokio::time::Instant::now();
    let max_wait = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
    let min_bytes = usize::try_from(min_bytes).unwrap_or(0).min(max_bytes);
    let mut watch: Option<PartitionWatch> = None;
    loop {
        let appended = watch.as_ref().map(PartitionWatch::appended_bytes);
        let round = locate(context, wanted, enough);
        let enough = round.urgent || round.bytes >= min_bytes || wanted.is_empty();
        if enough || began.elapsed() >= max_wait || context.stop.is_cancelled() {
            return round;
        }
        let (Some(watch), Some(appended)) = (&watch, appended) else {
            // Register, then check again, so that an append in between is not missed.
            let partitions = wanted
                .iter()
                .filter_map(|wanted| wanted.partition.clone().ok());
            let reports =
                |wanted: &ResolvedPartition| wanted.asked.request.high_watermark != i64::MAX;
            let interest = match isolation {
                FetchIsolation::LogEnd if wanted.iter().any(reports) => Interest::Both,
                FetchIsolation::LogEnd => Interest::Appends,
                FetchIsolation::LastStable | FetchIsolation::HighWatermark => Interest::Commits,
            };
            watch = Some(PartitionWatch::new(partitions.collect(), interest));
            continue;
        };
        let missing = (min_bytes - round.bytes) as u64;
        let held_back = round.held_back;
        // Release the files while waiting.
        drop(round);
        let mut seen = appended;
        loop {
            let left = max_wait.saturating_sub(began.elapsed());
            let woken = tokio::select! {
                () = context.stop.cancelled() => false,
                woken = watch.changed(left) => woken,
            };
            let now = watch.appended_bytes();
            // A wakeup without new bytes means that a partition closed or only the watermark moved. The end
            // of a transaction can reveal enough bytes at once.
            if !woken || held_back || now - appended >= missing || now == seen {
                break;
            }
            seen = now;
        }
    }
}

/// Locates each partition's records within the limits, without reading them. The first non-empty partition
/// returns at least one whole batch, however large (KIP-74).
fn locate(
    context: &Context<'_>,
    wanted: &[ResolvedPartition],
    enough: CompletionCondition,
) -> FetchRound {
    let (max_bytes, isolation) = (enough.max_bytes, enough.isolation);
    let max_files =
        (context.broker.fetch_files.available_permits() / 4).clamp(MIN_FILES, MAX_FILES);
    let files = u32::try_from(wanted.len().min(max_files)).unwrap_or(1);
    let files = Arc::clone(&context.broker.fetch_files).try_acquire_many_owned(files);
    let files = files.ok();
    // Every client makes progress, at worst one partition at a time.
    let mut files_left = files.as_ref().map_or(1, OwnedSemaphorePermit::num_permits);
    let mut round = FetchRound {
        found: Vec::with_capacity(wanted.len()),
        bytes: 0,
        urgent: false,
        held_back: false,
        files,
    };
    for ResolvedPartition {
        partition,
        asked,
        answer,
    } in wanted
    {
        let request = &asked.request;
        let found = match partition {
            Ok(partition) => {
                let left = max_bytes.saturating_sub(round.bytes);
                let mut max_bytes = at_most(request.partition_max_bytes, left as u64);
                let mut min_one_batch = round.bytes == 0;
                if files_left == 0 || enough.is_throttled {
                    // The partition may have records, so the client should fetch again soon.
                    round.urgent = true;
                    (max_bytes, min_one_batch) = (0, false);
                }
                let limits = ReadLimits {
                    max_bytes,
                    min_one_batch,
                    up_to_offset: i64::MAX,
                };
                locate_by_role(*answer, partition, || {
                    locate_in(partition, request, limits, isolation)
                })
            }
            Err(code) => SliceLookup::Error(*code, None),
        };
        match &found {
            SliceLookup::Slice { slice, offsets } => {
                files_left -= usize::from(slice.is_some());
                round.bytes += slice.as_ref().map_or(0, LogSlice::len);
                round.held_back |= isolation.end(offsets) < offsets.log_end;
                // A follower gets a new log start at once, and also a new high watermark if it reports its own (KIP-1166).
                round.urgent |= isolation == FetchIsolation::LogEnd
                    && (request.high_watermark < offsets.high_watermark
                        || (0..offsets.log_start).contains(&request.log_start_offset));
            }
            SliceLookup::Error(..) | SliceLookup::Diverging(..) | SliceLookup::Nearer(..) => {
                round.urgent = true;
            }
        }
        round.found.push(found);
    }
    round
}

/// Locates a partition's records as far as this broker's role allows.
fn locate_by_role(
    answer: FetchDecision,
    partition: &Partition,
    locate: impl FnOnce() -> SliceLookup,
) -> SliceLookup {
    let offsets = || partition.reader().offsets();
    let not_leader = SliceLookup::Error(ErrorCode::NotLeaderOrFollower, None);
    match answer {
        FetchDecision::Alone => locate(),
        // The role is checked after the lookup, because a former leader's log may hold other records.
        FetchDecision::AsLeader(epoch) => {
            let located = locate();
            let still_leads =
                partition.leads() && partition.leader_epoch() == epoch && !partition.is_closed();
            if still_leads { located } else { not_leader }
        }
        // Only the leader may tell a consumer that its position is wrong.
        FetchDecision::AsFollower => Some(locate())
            .filter(|found| {
                matches!(found, SliceLookup::Slice { .. })
                    && matches!(partition.writer(), Writer::Leader(_))
            })
            .unwrap_or(not_leader),
        FetchDecision::Diverges(common) => SliceLookup::Diverging(
            EpochEndOffset {
                epoch: common.epoch,
                end_offset: common.end,
            },
            offsets(),
        ),
        FetchDecision::Restart => SliceLookup::Error(ErrorCode::OffsetOutOfRange, Some(offsets())),
        FetchDecision::Nearer(broker) => SliceLookup::Nearer(broker, offsets()),
    }
}

fn locate_in(
    partition: &Partition,
    request: &FetchPartition,
    limits: ReadLimits,
    isolation: FetchIsolation,
) -> SliceLookup {
    if partition.is_closed() {
        return SliceLookup::Error(ErrorCode::UnknownTopicOrPartition, None);
    }
    if partition.is_offline() {
        return SliceLookup::Error(ErrorCode::KafkaStorageError, None);
    }
    let reader = partition.reader();
    // A follower's position has been compared already.
    if request.last_fetched_epoch >= 0 && isolation != FetchIsolation::LogEnd {
        let end = partition.end_of_leader_epoch(request.last_fetched_epoch);
        if end.leader_epoch < 0 || end.end_offset < 0 {
            // The log cannot locate this epoch. Kafka also makes the client reset.
            return SliceLookup::Error(ErrorCode::OffsetOutOfRange, Some(reader.offsets()));
        }
        if end.leader_epoch < request.last_fetched_epoch || end.end_offset < request.fetch_offset {
            let end = EpochEndOffset {
                epoch: end.leader_epoch,
                end_offset: end.end_offset,
            };
            return SliceLookup::Diverging(end, reader.offsets());
        }
    }
    let offset = request.fetch_offset;
    let before = reader.offsets();
    // Offsets between the high watermark and the log end are not visible yet, but are in range.
    if offset < before.log_start || offset > before.log_end {
        return SliceLookup::Error(ErrorCode::OffsetOutOfRange, Some(before));
    }
    let up_to_offset = isolation.end(&before);
    if offset >= up_to_offset || (limits.max_bytes == 0 && !limits.min_one_batch) {
        return SliceLookup::Slice {
            slice: None,
            offsets: before,
        };
    }
    match reader.slice(
        offset,
        ReadLimits {
            up_to_offset,
            ..limits
        },
    ) {
        Ok(slice) => {
            let slice = Some(slice).filter(|slice| !slice.is_empty());
            SliceLookup::Slice {
                slice,
                offsets: before,
            }
        }
        Err(error) => failed(partition, &error),
    }
}

fn failed(partition: &Partition, error: &broker_log::Error) -> SliceLookup {
    let code = error.error_code();
    if code == ErrorCode::KafkaStorageError {
        let error = error as &dyn std::error::Error;
        warn_rate_limited!(partition = %partition.id(), error, "read failed");
    }
    SliceLookup::Error(code, Some(partition.reader().offsets()))
}

fn describe(
    wanted: &ResolvedPartition,
    part: PartitionRecords,
    isolation: FetchIsolation,
) -> PartitionData {
    let PartitionRecords {
        found,
        records,
        aborted,
    } = part;
    let answer = PartitionData {
        partition_index: wanted.asked.request.partition,
        aborted_transactions: (isolation == FetchIsolation::LastStable).then_some(aborted),
        records: Some(records),
        ..PartitionData::default()
    };
    let placed = |offsets: &Offsets| PartitionData {
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable,
        log_start_offset: offsets.log_start,
        ..answer.clone()
    };
    match &found {
        SliceLookup::Error(code, offsets) => {
            let unplaced = || PartitionData {
                high_watermark: -1,
                ..answer.clone()
            };
            let placed = offsets.as_ref().map_or_else(unplaced, placed);
            PartitionData {
                error_code: code.code(),
                aborted_transactions: None,
                ..placed
            }
        }
        SliceLookup::Diverging(end, offsets) => PartitionData {
            diverging_epoch: end.clone(),
            ..placed(offsets)
        },
        SliceLookup::Nearer(broker, offsets) => PartitionData {
            preferred_read_replica: *broker,
            ..placed(offsets)
        },
        SliceLookup::Slice { offsets, .. } => placed(offsets),
    }
}
