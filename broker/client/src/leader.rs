//! Fetches raw batches of many partitions from their leader, as a follower does.
//!
//! One request covers all partitions, on a dedicated connection, and requests may be pipelined. This module
//! does not validate, skip or retry: the caller tracks its own position. Topics are requested by id only
//! (version 13 and later, Apache Kafka 3.1), so a recreated topic is never mistaken for its predecessor.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use broker_protocol::messages::{FetchRequest, FetchResponse};
use bytes::Bytes;

use crate::aborted::AbortedTransactions;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::fetch::{BY_ID, BY_NAME, size};
use crate::metadata::error_of;
use crate::offsets::IsolationLevel;
use crate::request_context::RequestContext;

/// A partition and the position to fetch from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPosition {
    /// Its topic.
    pub topic: TopicName,
    /// The topic id, which identifies the topic in the request.
    pub topic_id: TopicId,
    /// The partition index.
    pub partition: i32,
    /// The expected leader epoch.
    pub leader_epoch: Option<i32>,
    /// The fetch offset. The batch that contains it is returned in full.
    pub offset: i64,
    /// The size limit, which the first batch may exceed.
    pub max_bytes: usize,
}

/// The fetch result for one partition.
#[derive(Debug, Clone)]
pub struct FetchedPartition {
    /// Its topic.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The partition's error, if any.
    pub error: Option<ErrorCode>,
    /// The aborted transactions among the records; empty except under `ReadCommitted`.
    pub aborted: AbortedTransactions,
    /// First offset of the leader's log; -1 if unknown.
    pub log_start_offset: i64,
    /// The offset after the last readable record.
    pub readable_end: i64,
    /// The record batches, of which the last may be truncated. They keep the whole response in memory.
    pub records: Bytes,
}

/// The limits of one response.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// The size limit across all partitions, which the first batch may exceed.
    pub max_bytes: usize,
    /// Bytes to wait for.
    pub min_bytes: usize,
    /// The maximum time to wait for `min_bytes`.
    pub max_wait: Duration,
    /// The isolation level. `ReadCommitted` omits open transactions and lists aborted ones.
    pub isolation: IsolationLevel,
}

/// A connection to a broker, for its partitions.
#[derive(Debug)]
pub struct LeaderFetch {
    connection: Connection,
    limit: Duration,
}

impl Client {
    /// Opens a dedicated connection to the broker with this node id. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Unreachable`] and other connection errors; [`Error::Kafka`] with `BROKER_NOT_AVAILABLE` if
    /// the cluster currently has no such broker.
    pub async fn fetch_from(&self, node_id: i32) -> Result<LeaderFetch> {
        let known = self.inner.metadata.address_of(node_id);
        let address = known.ok_or_else(|| Error::Kafka {
            operation: "Metadata",
            code: ErrorCode::BrokerNotAvailable,
            topic: None,
            partition: None,
            message: Some(format!("the cluster currently has no broker {node_id}")),
        })?;
        Ok(LeaderFetch {
            connection: self.inner.pool.lease(&address).await?,
            limit: self.inner.config.request_timeout,
        })
    }
}

impl LeaderFetch {
    /// Fetches once. Transactional batches and their markers are returned regardless of their outcome. Under
    /// `ReadCommitted`, the response stops at the first open transaction and lists the aborted ones.
    ///
    /// If the future is dropped, the response is discarded on arrival.
    ///
    /// # Errors
    /// Connection errors and request-level errors; partition errors are in the results.
    /// [`Error::UnsupportedApi`] if the broker does not support topic ids. After [`Error::ResponseTooLarge`],
    /// [`Error::Disconnected`] or [`Error::Timeout`], open a new connection.
    pub async fn fetch(
        &self,
        positions: &[FetchPosition],
        limits: FetchLimits,
    ) -> Result<Vec<FetchedPartition>> {
        let response = self.send(request(positions, limits)).await?;
        Ok(read(positions, response, limits.isolation))
    }

    /// Fetches once for a caller that names the partitions by topic id and reads the response itself.
    ///
    /// # Errors
    /// The same as [`Self::fetch`].
    pub async fn send(&self, request: FetchRequest) -> Result<FetchResponse> {
        self.call(&BY_ID, request).await
    }

    /// Returns true if the broker takes topic ids in a fetch, as Kafka does from 3.1 on.
    #[must_use]
    pub fn takes_topic_ids(&self) -> bool {
        self.connection
            .versions()
            .choose::<FetchRequest>(&BY_ID)
            .is_ok()
    }

    /// Returns the size of response that keeps the link busy. It grows with the delay to the broker.
    #[must_use]
    pub fn useful_bytes(&self) -> usize {
        self.connection.fetch_sizes.of(self.connection.address())
    }

    /// Like [`Self::send`], but sends the request's topic names instead of its ids. The response has both.
    ///
    /// # Errors
    /// The same as [`Self::fetch`].
    pub async fn send_by_name(&self, mut request: FetchRequest) -> Result<FetchResponse> {
        let topics = request.topics.iter_mut();
        let ids: HashMap<_, _> = topics
            .map(|topic| (topic.topic.clone(), std::mem::take(&mut topic.topic_id)))
            .collect();
        let mut response = self.call(&BY_NAME, request).await?;
        for topic in &mut response.responses {
            topic.topic_id = ids.get(&topic.topic).copied().unwrap_or_default();
        }
        Ok(response)
    }

    async fn call(
        &self,
        versions: &RangeInclusive<i16>,
        request: FetchRequest,
    ) -> Result<FetchResponse> {
        let wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap_or(0));
        let response =
            crate::fetch::call(&self.connection, versions, self.limit + wait, request).await?;
        RequestContext::new("Fetch").check(response.error_code, None)?;
        Ok(response)
    }
}

fn request(positions: &[FetchPosition], limits: FetchLimits) -> FetchRequest {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for position in positions {
        let partition = FetchPartition {
            partition: position.partition,
            current_leader_epoch: position.leader_epoch.unwrap_or(-1),
            fetch_offset: position.offset,
            partition_max_bytes: size(position.max_bytes),
            ..Default::default()
        };
        let topic_id = position.topic_id.0;
        match topics.last_mut().filter(|topic| topic.topic_id == topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic_id,
                partitions: vec![partition],
                ..Default::default()
            }),
        }
    }
    FetchRequest {
        topics,
        ..limits.into()
    }
}

impl From<FetchLimits> for FetchRequest {
    /// Returns a consumer's request without partitions.
    fn from(limits: FetchLimits) -> Self {
        Self {
            max_wait_ms: i32::try_from(limits.max_wait.as_millis()).unwrap_or(i32::MAX),
            isolation_level: limits.isolation.code(),
            min_bytes: size(limits.min_bytes),
            max_bytes: size(limits.max_bytes),
            ..Self::default()
        }
    }
}

/// Extracts the requested partitions from a response and ignores any others.
fn read(
    positions: &[FetchPosition],
    response: FetchResponse,
    isolation: IsolationLevel,
) -> Vec<FetchedPartition> {
    let mut fetched = Vec::with_capacity(positions.len());
    for topic in response.responses {
        let asked = positions
            .iter()
            .find(|position| position.topic_id.0 == topic.topic_id);
        let Some(asked) = asked else { continue };
        let of_topic = topic.partitions.into_iter();
        fetched.extend(
            of_topic.map(|data| FetchedPartition::new(asked.topic.clone(), data, isolation)),
        );
    }
    fetched
}

impl FetchedPartition {
    /// Reads one partition of a response to a request with this isolation level.
    #[must_use]
    pub fn new(topic: TopicName, data: PartitionData, isolation: IsolationLevel) -> Self {
        let aborted = data.aborted_transactions.unwrap_or_default();
        Self {
            topic,
            partition: data.partition_index,
            error: error_of(data.error_code),
            log_start_offset: data.log_start_offset,
            aborted: AbortedTransactions::new(&aborted),
            readable_end: match isolation {
                IsolationLevel::ReadUncommitted => data.high_watermark,
                IsolationLevel::ReadCommitted => data.last_stable_offset,
            },
            records: data.records.unwrap_or_default().into_bytes(),
        }
    }
}
