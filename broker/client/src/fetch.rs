//! A fetch: its request, response and batches.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker_protocol::ids::TopicName;
use broker_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use broker_protocol::messages::{FetchRequest, FetchResponse, Payload};
use broker_protocol::record::{self, Batches, RecordBatch};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::aborted::{AbortedTransactions, BatchKind};
use crate::connection::{Connection, FrameFault};
use crate::error::{BatchFault, Error, Result};
use crate::metadata::Leader;
use crate::offsets::IsolationLevel;
use crate::request_context::RequestContext;

/// Versions that identify topics by name.
pub(crate) const BY_NAME: RangeInclusive<i16> = 4..=12;
/// Versions that identify topics by id.
pub(crate) const BY_ID: RangeInclusive<i16> = 13..=i16::MAX;

/// A complete record batch and its kind. It keeps its entire response in memory.
#[derive(Debug, Clone)]
pub struct FetchedBatch {
    /// The batch, with a verified CRC. It may extend beyond either end of the requested range.
    pub batch: RecordBatch,
    /// The kind of batch: data, aborted or control.
    pub kind: BatchKind,
}

/// The parameters of a fetch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchParams<'a> {
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
    pub(crate) position: i64,
    pub(crate) isolation: IsolationLevel,
    pub(crate) max_wait: Duration,
    pub(crate) max_bytes: usize,
    pub(crate) partition_max_bytes: usize,
}

/// Converts a size to its wire type, saturating.
pub(crate) fn size(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

/// Sends a fetch, and lets its response size the next ones.
pub(crate) async fn call(
    connection: &Connection,
    versions: &RangeInclusive<i16>,
    limit: Duration,
    request: FetchRequest,
) -> Result<FetchResponse> {
    let begun = Instant::now();
    let response = connection.call(versions, limit, |_| request).await;
    let measured = response.as_ref().ok().map(|response| {
        let partitions = response
            .responses
            .iter()
            .flat_map(|topic| &topic.partitions);
        (
            partitions
                .flat_map(|data| &data.records)
                .map(Payload::len)
                .sum(),
            begun.elapsed(),
        )
    });
    connection
        .fetch_sizes
        .note(connection.address(), connection.round_trip, measured);
    response
}

/// Fetches different partitions of one leader without a session, under the limits of the first. Returns one result for
/// each.
pub(crate) async fn ask_all(
    connection: &Connection,
    asked: &[(FetchParams<'_>, &Leader)],
    limit: Duration,
) -> Result<Vec<Result<PartitionResponse>>> {
    let Some((first, leader)) = asked.first() else {
        return Ok(Vec::new());
    };
    let by_id = leader.topic_id.is_some()
        && connection
            .versions()
            .choose::<FetchRequest>(&BY_NAME)
            .is_err();
    let key =
        |(params, leader): &(FetchParams<'_>, &Leader)| match leader.topic_id.filter(|_| by_id) {
            Some(id) => (Default::default(), id.0),
            None => (params.topic.to_byte_string(), Default::default()),
        };
    let topics = asked
        .chunk_by(|one, next| one.0.topic == next.0.topic)
        .filter_map(|of_topic| {
            let (topic, topic_id) = key(of_topic.first()?);
            let partitions = of_topic.iter().map(|(params, leader)| FetchPartition {
                partition: params.partition,
                current_leader_epoch: leader.leader_epoch.unwrap_or(-1),
                fetch_offset: params.position,
                partition_max_bytes: size(params.partition_max_bytes),
                ..Default::default()
            });
            Some(FetchTopic {
                topic,
                topic_id,
                partitions: partitions.collect(),
            })
        });
    let request = FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::try_from(first.max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: 1,
        max_bytes: size(first.max_bytes.max(first.partition_max_bytes)),
        isolation_level: first.isolation.code(),
        session_id: 0,
        session_epoch: -1,
        topics: topics.collect(),
        ..Default::default()
    };
    let response = call(
        connection,
        if by_id { &BY_ID } else { &BY_NAME },
        limit,
        request,
    )
    .await?;
    first.check(response.error_code)?;
    let throttle = Duration::from_millis(response.throttle_time_ms.try_into().unwrap_or(0));
    let mut found = HashMap::new();
    for topic in response.responses {
        for data in topic.partitions {
            found.insert(
                ((topic.topic.clone(), topic.topic_id), data.partition_index),
                data,
            );
        }
    }
    let answer = |asked: &(FetchParams<'_>, &Leader)| {
        let partition = found
            .remove(&(key(asked), asked.0.partition))
            // Apache Kafka lists no partition in its response to a client above its quota.
            .or_else(|| (!throttle.is_zero()).then(PartitionData::default))
            .ok_or_else(|| unanswered(leader))?;
        asked.0.check(partition.error_code)?;
        Ok(PartitionResponse {
            throttle,
            partition,
        })
    };
    Ok(asked.iter().map(answer).collect())
}

fn unanswered(leader: &Leader) -> Error {
    FrameFault::Incomplete("fetched partition").at(&leader.address)
}

impl FetchParams<'_> {
    /// Fetches once from the leader, and waits `limit` for the response.
    pub(crate) fn ask<'a>(
        &'a self,
        connection: &'a Connection,
        leader: &'a Leader,
        limit: Duration,
    ) -> BoxFuture<'a, Result<PartitionResponse>> {
        Box::pin(async move {
            let only = ask_all(connection, &[(*self, leader)], limit).await?.pop();
            only.ok_or_else(|| unanswered(leader))?
        })
    }

    fn check(&self, code: i16) -> Result<()> {
        RequestContext::new("Fetch")
            .topic(self.topic)
            .partition(self.partition)
            .check(code, None)
    }
}

/// A partition's part of a response.
#[derive(Debug)]
pub(crate) struct PartitionResponse {
    pub(crate) throttle: Duration,
    partition: PartitionData,
}

impl PartitionResponse {
    /// Returns the end (exclusive) of the offsets visible at this isolation level.
    pub(crate) fn visible_end(&self, isolation: IsolationLevel) -> i64 {
        match isolation {
            IsolationLevel::ReadUncommitted => self.partition.high_watermark,
            IsolationLevel::ReadCommitted => self.partition.last_stable_offset,
        }
    }

    pub(crate) fn size_in_bytes(&self) -> usize {
        self.partition.records.as_ref().map_or(0, Payload::len)
    }

    /// Copies the records, so that the rest of the response can be freed.
    pub(crate) fn copied(mut self) -> Self {
        self.partition.records = self
            .partition
            .records
            .map(|records| Bytes::copy_from_slice(&records.into_bytes()).into());
        self
    }

    /// The batches of the response, from `position` to `end` (exclusive).
    pub(crate) fn batches(self, place: ReadPosition, isolation: IsolationLevel) -> AnsweredBatches {
        let aborted = match isolation {
            IsolationLevel::ReadUncommitted => AbortedTransactions::default(),
            IsolationLevel::ReadCommitted => AbortedTransactions::new(
                self.partition
                    .aborted_transactions
                    .as_deref()
                    .unwrap_or_default(),
            ),
        };
        let records = self.partition.records.unwrap_or_default().into_bytes();
        AnsweredBatches {
            batches: record::batches_of_any_format(records, place.max_batch_bytes),
            place,
            aborted,
            found: false,
        }
    }
}

/// A reader's position and limits.
#[derive(Debug, Clone)]
pub(crate) struct ReadPosition {
    pub(crate) topic: TopicName,
    pub(crate) partition: i32,
    /// Next offset to read.
    pub(crate) position: i64,
    /// End (exclusive) of the range.
    pub(crate) end: i64,
    /// The maximum batch size.
    pub(crate) max_batch_bytes: usize,
}

impl ReadPosition {
    fn corrupt(&self, offset: i64, fault: impl Into<BatchFault>) -> Error {
        Error::CorruptBatch {
            topic: self.topic.clone(),
            partition: self.partition,
            offset,
            source: fault.into(),
        }
    }

    pub(crate) fn too_large(&self, offset: i64, size: usize) -> Error {
        Error::BatchTooLarge {
            topic: self.topic.clone(),
            partition: self.partition,
            offset,
            size,
            cap: self.max_batch_bytes,
        }
    }
}

/// Validates and classifies each batch, and advances the position by its header.
#[derive(Debug)]
pub(crate) struct AnsweredBatches {
    place: ReadPosition,
    batches: Batches,
    aborted: AbortedTransactions,
    found: bool,
}

impl AnsweredBatches {
    /// Returns the offset for the next fetch.
    pub(crate) fn position(&self) -> i64 {
        self.place.position
    }

    /// Handles a response that held only an incomplete batch; call it after iterating. `asked` is the
    /// requested size. Returns a larger size to request, or an error.
    pub(crate) fn grow(&self, asked: usize) -> Result<Option<usize>> {
        if self.found || !self.batches.is_partial_tail() {
            return Ok(None);
        }
        let place = &self.place;
        match self.batches.partial_size() {
            Some(size) if size > place.max_batch_bytes => {
                Err(place.too_large(place.position, size))
            }
            // The request allowed for the whole batch, but it arrived truncated.
            Some(needed) if needed <= asked => {
                let available = self.batches.remaining();
                Err(place.corrupt(
                    place.position,
                    record::Error::Truncated { needed, available },
                ))
            }
            Some(size) => Ok(Some(size)),
            None if asked >= place.max_batch_bytes => Err(place.too_large(place.position, asked)),
            None => Ok(Some(asked.saturating_mul(2).min(place.max_batch_bytes))),
        }
    }

    fn accept(&mut self, batch: RecordBatch) -> Result<Option<FetchedBatch>> {
        let place = &self.place;
        let header = batch.header();
        let base_offset = header.base_offset;
        let size = batch.bytes().len();
        if size > place.max_batch_bytes {
            return Err(place.too_large(base_offset.max(place.position), size));
        }
        batch
            .check_crc()
            .map_err(|fault| place.corrupt(base_offset, fault))?;
        // Brokers start with the batch that holds the offset: only the first may begin before it.
        if self.found && base_offset < place.position {
            let fault = BatchFault::OutOfOrder {
                expected: place.position,
                found: base_offset,
            };
            return Err(place.corrupt(base_offset, fault));
        }
        let control = batch
            .control_type()
            .map_err(|fault| place.corrupt(base_offset, fault))?;
        let kind = self.aborted.classify(header, control);
        let next_offset = header.next_offset();
        if next_offset <= place.position {
            return Ok(None);
        }
        self.found = true;
        if base_offset >= place.end {
            // The log has nothing between the last batch and this one.
            self.place.position = place.end;
            return Ok(None);
        }
        self.place.position = next_offset;
        Ok(Some(FetchedBatch { batch, kind }))
    }
}

impl Iterator for AnsweredBatches {
    type Item = Result<FetchedBatch>;

    /// After an error, the position stays at the faulty batch.
    fn next(&mut self) -> Option<Self::Item> {
        while self.place.position < self.place.end {
            let accepted = match self.batches.next()? {
                Ok(batch) => self.accept(batch),
                Err(fault) => Err(self.place.corrupt(self.place.position, fault)),
            };
            if let Some(item) = accepted.transpose() {
                return Some(item);
            }
        }
        None
    }
}
