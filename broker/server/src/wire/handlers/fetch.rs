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

use broker_log::{LogSlice, Offsets, PartitionReader, ReadLimits};
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        FetchRequest, FetchResponse, Hole, Payload,
        fetch::{
            AbortedTransaction, EpochEndOffset, FetchPartition, FetchableTopicResponse,
            PartitionData,
        },
    },
};
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tracing::warn;
use uuid::Uuid;

use super::{
    Context, Operation,
    fetch_roles::{Answer, Fetcher},
    reply::Permits,
};
use crate::{
    cluster::topics::Topic,
    fetch_sessions::{Answered, Asked, TopicRef},
    pool::Failed,
    replica::partition::{Interest, Partition, Watch, Writer},
    seldom::warn_seldom,
};

/// Cached reads up to this size run on the runtime thread, which is cheaper than handing them to the pool.
const INLINE_READ: usize = 256 * 1024;
/// Records of at least this size are sent from their file; below it, the system calls cost more than a copy.
const SEND_FROM_FILE: usize = 32 * 1024;
/// First version that names topics by id.
const BY_ID: i16 = 13;
/// Isolation level that reads only below the last stable offset.
const READ_COMMITTED: i8 = 1;

/// One partition of the request or its session, looked up.
struct Wanted {
    partition: Result<Arc<Partition>, ErrorCode>,
    asked: Asked,
    answer: Answer,
}

/// The end of the offsets that a client may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// A `read_committed` consumer's.
    LastStable,
    /// Any other consumer's.
    HighWatermark,
    /// A follower's.
    LogEnd,
}

impl Reach {
    fn end(self, offsets: &Offsets) -> i64 {
        match self {
            Self::LastStable => offsets.last_stable,
            Self::HighWatermark => offsets.high_watermark,
            Self::LogEnd => offsets.log_end,
        }
    }
}

/// One partition's result, before its bytes are read.
enum Found {
    Error(ErrorCode, Option<Offsets>),
    Diverging(EpochEndOffset, Offsets),
    /// The consumer should ask this replica.
    Nearer(i32, Offsets),
    Slice {
        slice: Option<LogSlice>,
        offsets: Offsets,
    },
}

impl Found {
    fn slice(&self) -> Option<&LogSlice> {
        match self {
            Self::Slice { slice, .. } => slice.as_ref(),
            Self::Error(..) | Self::Diverging(..) | Self::Nearer(..) => None,
        }
    }
}

/// One pass over all partitions.
struct Round {
    found: Vec<Found>,
    bytes: usize,
    /// True if the response must be sent immediately.
    urgent: bool,
    /// True if an open transaction or a follower holds records back. The wait must not count appended bytes then: they stay
    /// invisible until one small marker or fetch reveals them all.
    held_back: bool,
    /// Permits for the slices' open files.
    files: Option<OwnedSemaphorePermit>,
}

/// Limit on files per response, which holds one open per partition. Further partitions are served by the next
/// fetch.
const FILES: usize = 64;

/// A response and the resources attached to it.
pub(super) struct Fetched {
    pub(super) response: FetchResponse,
    /// Kept until the response has been written: bytes and open files.
    pub(super) permits: Permits,
    pub(super) record_bytes: usize,
    /// Records to send from files, indexed by their position in the response.
    apart: Vec<Option<LogSlice>>,
}

impl Fetched {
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
) -> Fetched {
    let sessions = &context.broker.fetch_sessions;
    let begun = sessions.begin(&mut request, version >= BY_ID, Instant::now());
    let (turn, asked) = match begun {
        Ok(begun) => begun,
        Err(code) => return Fetched::refused(code),
    };
    let fetcher = Fetcher::of(context, &request);
    let reach = match fetcher {
        Fetcher::Follower(_) => Reach::LogEnd,
        Fetcher::Consumer | Fetcher::InRack(_) if request.isolation_level == READ_COMMITTED => {
            Reach::LastStable
        }
        Fetcher::Consumer | Fetcher::InRack(_) => Reach::HighWatermark,
    };
    let max_bytes = at_most(
        request.max_bytes,
        context.broker.config.fetch_max_bytes.as_u64(),
    );
    let mut wanted = resolve(context, asked, fetcher.operation(context, &request));
    for wanted in wanted
        .iter_mut()
        .filter(|_| context.broker.member.is_some())
    {
        if let Ok(partition) = &wanted.partition {
            match fetcher.admit(partition, &wanted.asked.request).await {
                Ok(answer) => wanted.answer = answer,
                Err(code) => wanted.partition = Err(code),
            }
        }
    }
    let (max_wait_ms, min_bytes) = (request.max_wait_ms, request.min_bytes);
    let enough = Enough {
        max_wait_ms,
        min_bytes,
        max_bytes,
        reach,
        is_throttled,
    };
    let round = wait_for_enough(context, &wanted, enough).await;
    let Read {
        records,
        apart,
        permits,
    } = read(context, &wanted, round, reach).await;
    let bytes: usize = records.iter().map(|part| part.records.len()).sum();
    context.broker.metrics.fetch_bytes.inc_by(bytes as u64);

    let answered = wanted.into_iter().zip(records);
    let answered = answered.map(|(wanted, part)| Answered {
        data: describe(&wanted, part, reach),
        asked: wanted.asked,
    });
    let answer = sessions.finish(turn, answered.collect(), Instant::now());
    let response = FetchResponse {
        error_code: answer.error.code(),
        session_id: answer.session_id,
        responses: by_topic(answer.partitions),
        ..FetchResponse::default()
    };
    Fetched {
        response,
        permits,
        record_bytes: bytes,
        apart,
    }
}

/// Groups adjacent partitions of the same topic.
fn by_topic(partitions: Vec<Answered>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    let mut last: Option<TopicRef> = None;
    for Answered { asked, data } in partitions {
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
fn resolve(context: &Context<'_>, asked: Vec<Asked>, operation: Operation) -> Vec<Wanted> {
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
        Wanted {
            partition,
            asked,
            answer: Answer::Alone,
        }
    });
    resolved.collect()
}

fn find(
    context: &Context<'_>,
    asked: &Asked,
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
struct Enough {
    max_wait_ms: i32,
    min_bytes: i32,
    max_bytes: usize,
    reach: Reach,
    /// True if the client is over its quota, and gets a response without records at once.
    is_throttled: bool,
}

/// Waits for `min_bytes`, an urgent result, the timeout or shutdown. Every append to one of the partitions
/// wakes it.
async fn wait_for_enough(context: &Context<'_>, wanted: &[Wanted], enough: Enough) -> Round {
    let Enough {
        max_wait_ms,
        min_bytes,
        max_bytes,
        reach,
        ..
    } = enough;
    // Use the same clock as the sleep.
    let began = tokio::time::Instant::now();
    let max_wait = Duration::from_millis(u64::try_from(max_wait_ms).unwrap_or(0));
    let min_bytes = usize::try_from(min_bytes).unwrap_or(0).min(max_bytes);
    let mut watch: Option<Watch> = None;
    loop {
        let appended = watch.as_ref().map(Watch::appended_bytes);
        let round = look(context, wanted, enough);
        let enough = round.urgent || round.bytes >= min_bytes || wanted.is_empty();
        if enough || began.elapsed() >= max_wait || context.stop.is_cancelled() {
            return round;
        }
        let (Some(watch), Some(appended)) = (&watch, appended) else {
            // Register, then check again, so that an append in between is not missed.
            let partitions = wanted
                .iter()
                .filter_map(|wanted| wanted.partition.clone().ok());
            let reports = |wanted: &Wanted| wanted.asked.request.high_watermark != i64::MAX;
            let interest = match reach {
                Reach::LogEnd if wanted.iter().any(reports) => Interest::Both,
                Reach::LogEnd => Interest::Appends,
                Reach::LastStable | Reach::HighWatermark => Interest::Commits,
            };
            watch = Some(Watch::new(partitions.collect(), interest));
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
fn look(context: &Context<'_>, wanted: &[Wanted], enough: Enough) -> Round {
    let (max_bytes, reach) = (enough.max_bytes, enough.reach);
    let files = u32::try_from(wanted.len().min(FILES)).unwrap_or(1);
    let files = Arc::clone(&context.broker.fetch_files).try_acquire_many_owned(files);
    let files = files.ok();
    // Every client makes progress, at worst one partition at a time.
    let mut files_left = files.as_ref().map_or(1, OwnedSemaphorePermit::num_permits);
    let mut round = Round {
        found: Vec::with_capacity(wanted.len()),
        bytes: 0,
        urgent: false,
        held_back: false,
        files,
    };
    for Wanted {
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
                look_as(*answer, partition, || {
                    look_at(partition, request, limits, reach)
                })
            }
            Err(code) => Found::Error(*code, None),
        };
        match &found {
            Found::Slice { slice, offsets } => {
                files_left -= usize::from(slice.is_some());
                round.bytes += slice.as_ref().map_or(0, LogSlice::len);
                round.held_back |= reach.end(offsets) < offsets.log_end;
                // A follower that reports its high watermark wants each new one at once (KIP-1166).
                round.urgent |=
                    reach == Reach::LogEnd && request.high_watermark < offsets.high_watermark;
            }
            Found::Error(..) | Found::Diverging(..) | Found::Nearer(..) => round.urgent = true,
        }
        round.found.push(found);
    }
    round
}

/// Looks at a partition in the way that its role allows.
fn look_as(answer: Answer, partition: &Partition, look: impl FnOnce() -> Found) -> Found {
    let offsets = || partition.reader().offsets();
    let not_leader = Found::Error(ErrorCode::NotLeaderOrFollower, None);
    match answer {
        Answer::Alone => look(),
        // The role is checked after the look, because a former leader's log may hold other records.
        Answer::AsLeader(epoch) => Some(look())
            .filter(|_| {
                partition.leads() && partition.leader_epoch() == epoch && !partition.is_closed()
            })
            .unwrap_or(not_leader),
        // Only the leader may tell a consumer that its position is wrong.
        Answer::AsFollower => Some(look())
            .filter(|found| {
                matches!(found, Found::Slice { .. })
                    && matches!(partition.writer(), Writer::Leader(_))
            })
            .unwrap_or(not_leader),
        Answer::Diverges(common) => Found::Diverging(
            EpochEndOffset {
                epoch: common.epoch,
                end_offset: common.end,
            },
            offsets(),
        ),
        Answer::Restart => Found::Error(ErrorCode::OffsetOutOfRange, Some(offsets())),
        Answer::Nearer(broker) => Found::Nearer(broker, offsets()),
    }
}

fn look_at(
    partition: &Partition,
    request: &FetchPartition,
    limits: ReadLimits,
    reach: Reach,
) -> Found {
    if partition.is_closed() {
        return Found::Error(ErrorCode::UnknownTopicOrPartition, None);
    }
    if partition.is_offline() {
        return Found::Error(ErrorCode::KafkaStorageError, None);
    }
    let reader = partition.reader();
    // A follower's position has been compared already.
    if request.last_fetched_epoch >= 0 && reach != Reach::LogEnd {
        let end = partition.end_of_leader_epoch(request.last_fetched_epoch);
        if end.leader_epoch < 0 || end.end_offset < 0 {
            // The log cannot locate this epoch. Kafka also makes the client reset.
            return Found::Error(ErrorCode::OffsetOutOfRange, Some(reader.offsets()));
        }
        if end.leader_epoch < request.last_fetched_epoch || end.end_offset < request.fetch_offset {
            let end = EpochEndOffset {
                epoch: end.leader_epoch,
                end_offset: end.end_offset,
            };
            return Found::Diverging(end, reader.offsets());
        }
    }
    let offset = request.fetch_offset;
    let before = reader.offsets();
    // Offsets between the high watermark and the log end are not visible yet, but are in range.
    if offset < before.log_start || offset > before.log_end {
        return Found::Error(ErrorCode::OffsetOutOfRange, Some(before));
    }
    let up_to_offset = reach.end(&before);
    if offset >= up_to_offset || (limits.max_bytes == 0 && !limits.min_one_batch) {
        return Found::Slice {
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
            Found::Slice {
                slice,
                offsets: before,
            }
        }
        Err(error) => failed(partition, &error),
    }
}

fn failed(partition: &Partition, error: &broker_log::Error) -> Found {
    let code = error.error_code();
    if code == ErrorCode::KafkaStorageError {
        let error = error as &dyn std::error::Error;
        warn_seldom!(partition = %partition.id(), error, "read failed");
    }
    Found::Error(code, Some(partition.reader().offsets()))
}

/// The parts of one partition's response.
struct Part {
    found: Found,
    records: Payload,
    aborted: Vec<AbortedTransaction>,
}

impl Part {
    fn without_records(found: Found) -> Self {
        Self {
            found,
            records: Payload::default(),
            aborted: Vec::new(),
        }
    }
}

/// The records of a round, in memory or in files.
struct Read {
    records: Vec<Part>,
    apart: Vec<Option<LogSlice>>,
    permits: Permits,
}

/// Reads a round's bytes within the in-flight budget. If that is exhausted, reads only the first batch of the
/// first partition, so every client makes progress. Large slices stay in their files.
async fn read(context: &Context<'_>, wanted: &[Wanted], round: Round, reach: Reach) -> Read {
    let Round {
        mut found, files, ..
    } = round;
    let is_apart = |slice: &LogSlice| slice.len() >= SEND_FROM_FILE;
    let in_memory = found.iter().filter_map(Found::slice);
    let bytes = in_memory
        .filter(|slice| !is_apart(slice))
        .map(LogSlice::len);
    let mut bytes: usize = bytes.sum();
    let mut permit = None;
    if bytes > 0 {
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let budget = Arc::clone(&context.broker.fetch_budget);
        permit = budget.try_acquire_many_owned(permits).ok();
        if permit.is_none() {
            bytes = keep_one_batch(wanted, &mut found, reach);
        }
    }
    let slices = found.iter_mut().zip(wanted);
    let slices = slices.map(|(found, wanted)| to_read(found, wanted, reach));
    let slices: Vec<Option<ToRead>> = slices.collect();
    let is_cached = bytes <= INLINE_READ && slices.iter().flatten().all(ToRead::is_cached);
    let get = move |to_read: Option<ToRead>| match to_read {
        None => Ok((Got::Bytes(Bytes::new()), Vec::new())),
        Some(to_read) => {
            let is_apart = is_apart(&to_read.slice);
            to_read.get(is_apart, is_cached)
        }
    };
    let get = move || slices.into_iter().map(get).collect::<Vec<_>>();
    let results = if is_cached {
        Ok(get())
    } else {
        context.broker.pool.run(get).await
    };
    let results = results.unwrap_or_else(|Failed| {
        warn!("internal error during a read");
        let nothing = || Ok((Got::Bytes(Bytes::new()), Vec::new()));
        found.iter().map(|_| nothing()).collect()
    });
    let mut apart = Vec::new();
    let records = found.into_iter().zip(results).zip(wanted);
    let records = records.map(|((found, got), wanted)| match (got, &wanted.partition) {
        (Ok((got, aborted)), _) => {
            let records = match got {
                Got::Bytes(bytes) => bytes.into(),
                Got::Apart(slice) => {
                    let hole = Hole::new(slice.len(), apart.len());
                    apart.push(Some(slice));
                    Payload::Apart(hole)
                }
            };
            Part {
                found,
                records,
                aborted,
            }
        }
        (Err(error), Ok(partition)) => Part::without_records(failed(partition, &error)),
        (Err(error), Err(_)) => Part::without_records(Found::Error(error.error_code(), None)),
    });
    Read {
        records: records.collect(),
        apart,
        permits: [permit, files],
    }
}

/// A slice's bytes.
enum Got {
    Bytes(Bytes),
    Apart(LogSlice),
}

/// A slice, and where to look for the aborted transactions in it.
struct ToRead {
    slice: LogSlice,
    committed_from: Option<(PartitionReader, i64)>,
}

fn to_read(found: &mut Found, wanted: &Wanted, reach: Reach) -> Option<ToRead> {
    let slice = match found {
        Found::Slice { slice, .. } => slice.take()?,
        Found::Error(..) | Found::Diverging(..) | Found::Nearer(..) => return None,
    };
    let partition = wanted
        .partition
        .as_ref()
        .ok()
        .filter(|_| reach == Reach::LastStable);
    let from = wanted.asked.request.fetch_offset;
    let committed_from = partition.map(|partition| (partition.reader().clone(), from));
    Some(ToRead {
        slice,
        committed_from,
    })
}

impl ToRead {
    /// Returns true if reading it will not wait for the disk.
    fn is_cached(&self) -> bool {
        let searched = self.committed_from.as_ref();
        let reads_index = searched.is_some_and(|(reader, from)| reader.may_have_aborted(*from));
        !reads_index && self.slice.is_cached()
    }

    fn get(
        self,
        is_apart: bool,
        is_cached: bool,
    ) -> broker_log::Result<(Got, Vec<AbortedTransaction>)> {
        let Self {
            slice,
            committed_from,
        } = self;
        // Look up aborted transactions after locating the batches, even if there are none. The lookup refuses
        // a range that retention has deleted meanwhile, because its abort markers may be gone too.
        let aborted = match committed_from {
            Some((reader, from)) => reader.aborted_transactions(from, slice.end_offset())?,
            None => Vec::new(),
        };
        let aborted = aborted.into_iter().map(|aborted| AbortedTransaction {
            producer_id: aborted.producer_id,
            first_offset: aborted.first_offset,
        });
        let got = if !is_apart {
            Got::Bytes(slice.read()?)
        } else {
            if !is_cached {
                slice.warm()?;
            }
            Got::Apart(slice)
        };
        Ok((got, aborted.collect()))
    }
}

/// Reduces a round to its first batch and returns that batch's size.
fn keep_one_batch(wanted: &[Wanted], found: &mut [Found], reach: Reach) -> usize {
    let mut kept = 0;
    for (wanted, found) in wanted.iter().zip(found) {
        let Found::Slice { slice, offsets } = found else {
            continue;
        };
        let first = slice.take().filter(|_| kept == 0);
        let one = first.and_then(|_| {
            let reader: &PartitionReader = wanted.partition.as_ref().ok()?.reader();
            let up_to_offset = reach.end(offsets);
            let limits = ReadLimits {
                max_bytes: 0,
                min_one_batch: true,
                up_to_offset,
            };
            reader.slice(wanted.asked.request.fetch_offset, limits).ok()
        });
        kept += one.as_ref().map_or(0, LogSlice::len);
        *slice = one;
    }
    kept
}

fn describe(wanted: &Wanted, part: Part, reach: Reach) -> PartitionData {
    let Part {
        found,
        records,
        aborted,
    } = part;
    let answer = PartitionData {
        partition_index: wanted.asked.request.partition,
        aborted_transactions: (reach == Reach::LastStable).then_some(aborted),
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
        Found::Error(code, offsets) => {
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
        Found::Diverging(end, offsets) => PartitionData {
            diverging_epoch: end.clone(),
            ..placed(offsets)
        },
        Found::Nearer(broker, offsets) => PartitionData {
            preferred_read_replica: *broker,
            ..placed(offsets)
        },
        Found::Slice { offsets, .. } => placed(offsets),
    }
}
