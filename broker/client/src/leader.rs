//! Fetching many partitions from the broker that leads them, as bytes: what a follower does.
//!
//! One request for all of them, on a connection of its own; requests may follow each other before the answers have come.
//! Nothing is checked, skipped or retried here: who follows knows where it stands. Topics are asked for by their ids only
//! (version 13 on, Apache Kafka 3.1), so that one which was made again is not taken for the one before.

use std::time::Duration;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::messages::fetch::{FetchPartition, FetchTopic, PartitionData};
use broker_protocol::messages::{FetchRequest, FetchResponse};
use bytes::Bytes;

use crate::aborted::AbortedTransactions;
use crate::client::{Answer, Client};
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::fetch::{BY_ID, size};
use crate::metadata::error_of;
use crate::offsets::IsolationLevel;

/// One partition, and where to read it from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchPosition {
    /// Its topic.
    pub topic: TopicName,
    /// The topic's id, by which it is asked for.
    pub topic_id: TopicId,
    /// Its number.
    pub partition: i32,
    /// The epoch that its leader is believed to have.
    pub leader_epoch: Option<i32>,
    /// Where to begin; a batch that contains it comes whole.
    pub offset: i64,
    /// Bytes to get at most, but for the first batch.
    pub max_bytes: usize,
}

/// What came of one partition.
#[derive(Debug, Clone)]
pub struct FetchedPartition {
    /// Its topic.
    pub topic: TopicName,
    /// Its number.
    pub partition: i32,
    /// Why nothing came.
    pub error: Option<ErrorCode>,
    /// Transactions among the records that were aborted; none unless only what is committed was asked for.
    pub aborted: AbortedTransactions,
    /// First offset of the leader's log; -1 if unknown.
    pub log_start_offset: i64,
    /// Behind the last record that may be read.
    pub readable_end: i64,
    /// Record batches, the last of which may be cut. They keep the whole answer in memory.
    pub records: Bytes,
}

/// Bounds of one answer.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// Bytes of all partitions at most, but for the first batch.
    pub max_bytes: usize,
    /// Bytes to wait for.
    pub min_bytes: usize,
    /// How long to wait for them.
    pub max_wait: Duration,
    /// Whether what open transactions have written is left out, and aborted ones are named.
    pub isolation: IsolationLevel,
}

/// A connection to a broker, for its partitions.
#[derive(Debug)]
pub struct LeaderFetch {
    connection: Connection,
    limit: Duration,
}

impl Client {
    /// A connection of its own to a broker, by node id. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Unreachable`] and others of connecting; [`Error::Kafka`] with `BROKER_NOT_AVAILABLE` if the cluster has no
    /// such broker now.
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
    /// Fetches once. Batches of transactions come whatever became of them, and so do their markers; under `ReadCommitted` none
    /// from the first open transaction on, and the aborted ones are named.
    ///
    /// Dropped, its answer is thrown away when it comes.
    ///
    /// # Errors
    /// Of the connection, and of the request as a whole; those of single partitions are in them. [`Error::UnsupportedApi`] from
    /// a broker that knows topics by name only. After
    /// [`Error::ResponseTooLarge`], [`Error::Disconnected`] and [`Error::Timeout`] a new connection is needed.
    pub async fn fetch(
        &self,
        positions: &[FetchPosition],
        limits: FetchLimits,
    ) -> Result<Vec<FetchedPartition>> {
        let limit = self.limit + limits.max_wait;
        let request = |_| request(positions, limits);
        let response = self.connection.call(&BY_ID, limit, request).await?;
        Answer {
            operation: "Fetch",
            code: response.error_code,
            topic: None,
            partition: None,
            message: None,
        }
        .check()?;
        Ok(read(positions, response, limits.isolation))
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
        replica_id: -1,
        max_wait_ms: i32::try_from(limits.max_wait.as_millis()).unwrap_or(i32::MAX),
        isolation_level: limits.isolation.code(),
        min_bytes: size(limits.min_bytes),
        max_bytes: size(limits.max_bytes),
        session_epoch: -1,
        topics,
        ..Default::default()
    }
}

/// The parts of an answer to what was asked; what was not asked for is left out.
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
        fetched.extend(of_topic.map(|data| one(asked.topic.clone(), data, isolation)));
    }
    fetched
}

fn one(topic: TopicName, data: PartitionData, isolation: IsolationLevel) -> FetchedPartition {
    let aborted = data.aborted_transactions.unwrap_or_default();
    FetchedPartition {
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
