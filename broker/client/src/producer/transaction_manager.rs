//! A producer's hold on a transactional id, and its requests to that id's coordinator.
//!
//! The requests have the versions from before KIP-890, which all brokers since 0.11 support.

use std::ops::RangeInclusive;
use std::time::Duration;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::add_partitions_to_txn::AddPartitionsToTxnTopic;
use broker_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, Request,
};
use tokio::time::Instant;

use super::in_flight::ProducerEpoch;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::group::CoordinatorKey;
use crate::request_context::RequestContext;

/// Produce versions that use topic names and expect the partition to have been added to the transaction.
pub(super) const PRODUCE: RangeInclusive<i16> = 3..=11;
/// The versions of the other requests that leave the producer's epoch as it is.
const COORDINATOR: RangeInclusive<i16> = 0..=3;
/// The retry delay while the previous transaction's markers are being written.
const MARKERS: Duration = Duration::from_millis(5);

/// The present holder of a transactional id.
#[derive(Debug)]
pub(super) struct TransactionManager {
    pub(super) client: Client,
    pub(super) id: ByteString,
    pub(super) identity: ProducerEpoch,
}

impl TransactionManager {
    /// Takes an id over, which fences its previous holder and aborts that one's open transaction.
    pub(super) async fn take(client: &Client, id: &str, timeout: Duration) -> Result<Self> {
        let holder = Self {
            client: client.clone(),
            id: id.into(),
            identity: ProducerEpoch {
                producer_id: -1,
                producer_epoch: -1,
            },
        };
        let request = |_| InitProducerIdRequest {
            transactional_id: Some(holder.id.clone()),
            transaction_timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let response = holder
            .ask(CoordinatorKey::Transaction(id), None, request, |response| {
                response.error_code
            })
            .await?;
        let identity = ProducerEpoch {
            producer_id: response.producer_id,
            producer_epoch: response.producer_epoch,
        };
        Ok(Self { identity, ..holder })
    }

    pub(super) async fn add_partition(&self, topic: &TopicName, partition: i32) -> Result<()> {
        let add = |_| AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.identity.producer_id,
            v3_and_below_producer_epoch: self.identity.producer_epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.to_byte_string(),
                partitions: vec![partition],
            }],
            ..Default::default()
        };
        let added = self.ask(
            CoordinatorKey::Transaction(&self.id),
            Some((topic, partition)),
            add,
            |response| {
                let topics = response.results_by_topic_v3_and_below.iter();
                let first = topics.flat_map(|topic| &topic.results_by_partition).next();
                first.map_or(ErrorCode::UnknownServerError.code(), |result| {
                    result.partition_error_code
                })
            },
        );
        added.await.map(drop)
    }

    /// Commits or aborts. Calls `on_request` before each attempt.
    pub(super) async fn end(
        &self,
        committed: bool,
        on_request: impl Fn() + Send + Sync,
    ) -> Result<()> {
        let end = |_| {
            on_request();
            EndTxnRequest {
                transactional_id: self.id.clone(),
                producer_id: self.identity.producer_id,
                producer_epoch: self.identity.producer_epoch,
                committed,
            }
        };
        let ended = self.ask(
            CoordinatorKey::Transaction(&self.id),
            None,
            end,
            |response| response.error_code,
        );
        ended.await.map(drop)
    }

    /// Sends a request `about` a partition to a coordinator, retrying while the previous transaction completes.
    pub(super) async fn ask<R: Request>(
        &self,
        of: CoordinatorKey<'_>,
        about: Option<(&TopicName, i32)>,
        request: impl Fn(i16) -> R + Send + Sync,
        code: impl Fn(&R::Response) -> i16 + Send + Sync,
    ) -> Result<R::Response> {
        let end = Instant::now() + self.client.inner.config.retry_deadline;
        let (topic, partition) = about.unzip();
        let read = |response: R::Response| {
            let code = code(&response);
            if let Some(topic) = topic.filter(|_| code == ErrorCode::UnknownTopicOrPartition.code())
            {
                // Do not wait for the topic: a new topic with this name would be a different one.
                return Err(Error::UnknownTopic {
                    topic: topic.clone(),
                });
            }
            RequestContext::new(R::NAME)
                .topic(topic)
                .partition(partition)
                .check(code, None)
                .map(|()| response)
        };
        loop {
            match self
                .client
                .on_coordinator(of, topic, &COORDINATOR, &request, &read)
                .await
            {
                Err(error)
                    if error.code() == Some(ErrorCode::ConcurrentTransactions)
                        && Instant::now() < end =>
                {
                    tokio::time::sleep(MARKERS).await;
                }
                answered => return answered,
            }
        }
    }
}
