//! `DescribeTransactions` 0: the state of transactional ids, with the partitions that the client may describe.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        DescribeTransactionsRequest, DescribeTransactionsResponse,
        describe_transactions::{TopicData, TransactionState},
    },
};

use super::{Context, Operation, Resource, once_each};

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let states = once_each(request.transactional_ids, ByteString::clone)
        .into_iter()
        .map(|transactional_id| {
            let state =
                describe(context, &transactional_id).unwrap_or_else(|code| TransactionState {
                    error_code: code.code(),
                    ..TransactionState::default()
                });
            TransactionState {
                transactional_id,
                ..state
            }
        });
    DescribeTransactionsResponse {
        transaction_states: states.collect(),
        ..DescribeTransactionsResponse::default()
    }
}

fn describe(context: &Context<'_>, id: &str) -> Result<TransactionState, ErrorCode> {
    context.check(Operation::Describe, Resource::TransactionalId(id))?;
    let transaction = context
        .broker
        .transactions
        .describe(id)?
        .ok_or(ErrorCode::TransactionalIdNotFound)?;
    let topics = transaction
        .partitions
        .into_iter()
        .filter(|(topic, _)| context.may(Operation::Describe, Resource::Topic(topic)));
    Ok(TransactionState {
        transaction_state: ByteString::from_static(transaction.phase.name()),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: transaction.started_ms,
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        topics: topics
            .map(|(topic, indexes)| TopicData {
                topic,
                partitions: indexes.into_iter().collect(),
            })
            .collect(),
        ..TransactionState::default()
    })
}
