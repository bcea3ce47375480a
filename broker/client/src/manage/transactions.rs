//! Transactions as their coordinators and their partitions see them, and an operator's abort (KIP-664).

use std::collections::BTreeSet;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::describe_producers::TopicRequest;
use broker_protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use broker_protocol::messages::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, ListTransactionsRequest, ListTransactionsResponse, Message as _,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use serde::Serialize;

use super::check;
use crate::admin::only;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::group::CoordinatorKey;
use crate::metadata::Leader;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// A transactional id as its coordinator lists it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[non_exhaustive]
pub struct ListedTransaction {
    /// The transactional id.
    pub transactional_id: String,
    /// The producer id.
    pub producer_id: i64,
    /// The state, such as `Ongoing`.
    pub state: String,
}

impl ListedTransaction {
    /// Returns true if the coordinator has no marker left to write.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        matches!(
            &*self.state,
            "Empty" | "CompleteCommit" | "CompleteAbort" | "Dead"
        )
    }
}

/// The last transaction of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct TransactionDescription {
    /// The id and its state.
    #[serde(flatten)]
    pub listed: ListedTransaction,
    /// The start, in milliseconds since 1970.
    pub started_at_ms: Option<i64>,
    /// The time after which the coordinator aborts it.
    pub timeout_ms: i32,
    /// The topics and partitions that still lack a marker, as far as the user may describe them.
    pub partitions: BTreeSet<(String, i32)>,
}

/// A transaction that has records in a partition, but no marker.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenTransaction {
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: i32,
    /// The offset of its first record.
    pub start_offset: i64,
    /// The producer id.
    pub producer_id: i64,
    producer_epoch: i16,
    coordinator_epoch: i32,
}

impl Client {
    /// Lists the transactional ids, along with the errors of brokers that failed to list theirs.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster metadata.
    pub async fn listed_transactions(&self) -> Result<(Vec<ListedTransaction>, Vec<Error>)> {
        let read = |response: ListTransactionsResponse| {
            check::<ListTransactionsRequest>(response.error_code, None)?;
            let listed = response
                .transaction_states
                .iter()
                .map(|one| ListedTransaction {
                    transactional_id: one.transactional_id.to_string(),
                    producer_id: one.producer_id,
                    state: one.transaction_state.to_string(),
                });
            Ok(listed.collect())
        };
        self.gather::<ListTransactionsRequest, _>(read).await
    }

    /// Describes a transactional id, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`; a broker before Kafka 3.0; a timeout.
    pub async fn describe_transaction(&self, id: &str) -> Result<Option<TransactionDescription>> {
        let request = |_| DescribeTransactionsRequest {
            transactional_ids: vec![id.into()],
        };
        let read = |response: DescribeTransactionsResponse| {
            let found = only(response.transaction_states.first(), "described transaction")?;
            if found.error_code == ErrorCode::TransactionalIdNotFound.code() {
                return Ok(None);
            }
            check::<DescribeTransactionsRequest>(found.error_code, None)?;
            let partitions = found.topics.iter().flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|index| (topic.topic.to_string(), *index))
            });
            Ok(Some(TransactionDescription {
                listed: ListedTransaction {
                    transactional_id: id.to_owned(),
                    producer_id: found.producer_id,
                    state: found.transaction_state.to_string(),
                },
                started_at_ms: Some(found.transaction_start_time_ms).filter(|ms| *ms >= 0),
                timeout_ms: found.transaction_timeout_ms,
                partitions: partitions.collect(),
            }))
        };
        self.on_coordinator(CoordinatorKey::Transaction(id), None, &ANY, request, read)
            .await
    }

    /// Asks a partition's leader for its open transactions.
    ///
    /// # Errors
    /// `TOPIC_AUTHORIZATION_FAILED` without `Read`; an unknown partition; a broker before Kafka 2.8; a timeout.
    pub async fn open_transactions(
        &self,
        topic: &TopicName,
        partition: i32,
    ) -> Result<Vec<OpenTransaction>> {
        let request = |_: &Leader| DescribeProducersRequest {
            topics: vec![TopicRequest {
                name: topic.to_byte_string(),
                partition_indexes: vec![partition],
            }],
        };
        let read = |response: DescribeProducersResponse| {
            let found = response
                .topics
                .first()
                .and_then(|topic| topic.partitions.first());
            let found = only(found, "partition's producers")?;
            RequestContext::new(DescribeProducersRequest::NAME)
                .topic(topic)
                .partition(partition)
                .check(found.error_code, found.error_message.as_ref())?;
            let open = found
                .active_producers
                .iter()
                .filter(|one| one.current_txn_start_offset >= 0);
            open.map(|one| {
                Ok(OpenTransaction {
                    topic: topic.clone(),
                    partition,
                    start_offset: one.current_txn_start_offset,
                    producer_id: one.producer_id,
                    producer_epoch: only(one.producer_epoch.try_into().ok(), "producer epoch")?,
                    // A producer without a marker has −1, and 0 fences no coordinator.
                    coordinator_epoch: one.coordinator_epoch.max(0),
                })
            })
            .collect()
        };
        self.on_leader(topic, partition, &ANY, request, read).await
    }

    /// Writes an abort marker into one partition. If a coordinator still knows the transaction, it may commit the other
    /// partitions; [`Self::transaction`] aborts such a transaction as a whole.
    ///
    /// # Errors
    /// `CLUSTER_AUTHORIZATION_FAILED`; `INVALID_PRODUCER_EPOCH` if the producer has gone on; a timeout.
    pub async fn abort_in_partition(&self, open: &OpenTransaction) -> Result<()> {
        let request = |_: &Leader| WriteTxnMarkersRequest {
            markers: vec![WritableTxnMarker {
                producer_id: open.producer_id,
                producer_epoch: open.producer_epoch,
                transaction_result: false,
                topics: vec![WritableTxnMarkerTopic {
                    name: open.topic.to_byte_string(),
                    partition_indexes: vec![open.partition],
                }],
                coordinator_epoch: open.coordinator_epoch,
                ..Default::default()
            }],
        };
        let read = |response: WriteTxnMarkersResponse| {
            let result = response
                .markers
                .first()
                .and_then(|marker| marker.topics.first()?.partitions.first());
            let code = only(result, "written marker")?.error_code;
            crate::admin::check(WriteTxnMarkersRequest::NAME, code, &open.topic, None)
        };
        self.on_leader(&open.topic, open.partition, &ANY, request, read)
            .await
    }
}
