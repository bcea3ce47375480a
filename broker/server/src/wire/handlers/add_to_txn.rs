//! `AddPartitionsToTxn` 0–5 and `AddOffsetsToTxn` 0–4: partitions join a transaction, all or none.
//!
//! Only brokers send `AddPartitionsToTxn` 4 and later. Deviations from Apache Kafka: a request waits up to a second for
//! the markers of the transaction before, instead of failing at once; producers cannot add copies and internal topics;
//! a verification fails for all its partitions if it fails for one.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest,
        AddPartitionsToTxnResponse,
        add_partitions_to_txn::{
            AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopic,
            AddPartitionsToTxnTopicResult, AddPartitionsToTxnTransaction,
        },
    },
};

use super::{Context, Operation, Resource, code_of, fenced_as};
use crate::{
    cluster::topic_config::CONSUMER_OFFSETS,
    coordinator::transactions::{self, Partitions},
    replica::partition::ProducerEpoch,
};

/// First version that brokers send.
const FROM_BROKERS: i16 = 4;
/// First version of both APIs that knows `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 2;

pub(super) async fn partitions(
    context: &Context<'_>,
    version: i16,
    request: AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    if version < FROM_BROKERS {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        response.results_by_topic_v3_and_below = add(context, version, transaction).await;
    } else if let Err(code) = context.check(Operation::ClusterAction, Resource::Cluster) {
        response.error_code = code.code();
    } else {
        for transaction in request.transactions {
            let transactional_id = transaction.transactional_id.clone();
            let topic_results = add(context, version, transaction).await;
            response
                .results_by_transaction
                .push(AddPartitionsToTxnResult {
                    transactional_id,
                    topic_results,
                });
        }
    }
    response
}

async fn add(
    context: &Context<'_>,
    version: i16,
    transaction: AddPartitionsToTxnTransaction,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let (id, is_broker) = (&transaction.transactional_id, version >= FROM_BROKERS);
    let producer = ProducerEpoch {
        id: transaction.producer_id,
        epoch: transaction.producer_epoch,
    };
    let mut partitions = Partitions::new();
    for AddPartitionsToTxnTopic {
        name,
        partitions: indexes,
    } in transaction.topics
    {
        partitions.entry(name).or_default().extend(indexes);
    }
    let allowed = if is_broker {
        Ok(())
    } else {
        context.check(Operation::Write, Resource::TransactionalId(id))
    };
    let check = |name: &ByteString, index: i32| {
        allowed.and_then(|()| check(context, is_broker, name, index))
    };
    let is_valid = partitions
        .iter()
        .all(|(name, indexes)| indexes.iter().all(|index| check(name, *index).is_ok()));
    let added = if !is_valid || partitions.values().all(|indexes| indexes.is_empty()) {
        Err(ErrorCode::OperationNotAttempted)
    } else if transaction.verify_only {
        transactions::verify(&context.broker.transactions, id, producer, &partitions).await
    } else {
        transactions::add(&context.broker.transactions, id, producer, &partitions).await
    };
    let added = fenced_as(version >= KNOWS_FENCED, added);
    let topics = partitions.into_iter().map(|(name, indexes)| {
        let results = indexes.into_iter().map(|partition_index| {
            let checked = if is_valid {
                Ok(())
            } else {
                check(&name, partition_index)
            };
            AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code: code_of(&checked.and(added)),
            }
        });
        AddPartitionsToTxnTopicResult {
            results_by_partition: results.collect(),
            name,
        }
    });
    topics.collect()
}

fn check(context: &Context<'_>, is_broker: bool, name: &str, index: i32) -> Result<(), ErrorCode> {
    let topic = context.topic(
        name,
        if is_broker {
            Operation::ClusterAction
        } else {
            Operation::Write
        },
    )?;
    if topic.is_internal() && !(is_broker && name == CONSUMER_OFFSETS) {
        return Err(ErrorCode::InvalidTopicException);
    }
    topic.check_own().map_err(|_| ErrorCode::PolicyViolation)?;
    topic
        .indexes()
        .contains(&index)
        .then_some(())
        .ok_or(ErrorCode::UnknownTopicOrPartition)
}

pub(super) async fn offsets(
    context: &Context<'_>,
    version: i16,
    request: AddOffsetsToTxnRequest,
) -> AddOffsetsToTxnResponse {
    let added = fenced_as(version >= KNOWS_FENCED, add_group(context, &request).await);
    AddOffsetsToTxnResponse {
        error_code: code_of(&added),
        ..AddOffsetsToTxnResponse::default()
    }
}

async fn add_group(
    context: &Context<'_>,
    request: &AddOffsetsToTxnRequest,
) -> Result<(), ErrorCode> {
    let (id, groups) = (&request.transactional_id, &context.broker.groups);
    context.check(Operation::Write, Resource::TransactionalId(id))?;
    context.check(Operation::Read, Resource::Group(&request.group_id))?;
    groups.make_topic().await?;
    // Without the topic, the number of its partitions is unknown.
    context
        .broker
        .topics
        .get(CONSUMER_OFFSETS)
        .ok_or(ErrorCode::CoordinatorLoadInProgress)?;
    let partitions = [(
        ByteString::from_static(CONSUMER_OFFSETS),
        [groups.partition_for(&request.group_id)].into(),
    )]
    .into();
    let producer = ProducerEpoch {
        id: request.producer_id,
        epoch: request.producer_epoch,
    };
    transactions::add(&context.broker.transactions, id, producer, &partitions).await
}
