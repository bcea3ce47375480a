//! `ListTransactions` 0–2: the transactional ids that this broker coordinates and the client may describe.

use std::collections::HashSet;

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ListTransactionsRequest, ListTransactionsResponse, list_transactions::TransactionState,
    },
};

use super::{Context, Operation, Resource, code_of, once_each};
use crate::{coordinator::transactions::TxnPhase, pattern::matching};

/// Kafka's states that no id has here.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(super) async fn handle(
    context: &Context<'_>,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let listed = list(context, &request).await;
    let mut unknown = once_each(request.state_filters, ByteString::clone);
    unknown.retain(|state| {
        !TxnPhase::NAMED
            .iter()
            .map(|(_, name)| name)
            .chain(&UNUSED_STATES)
            .any(|name| state == name)
    });
    ListTransactionsResponse {
        error_code: code_of(&listed),
        unknown_state_filters: unknown,
        transaction_states: listed.unwrap_or_default(),
        ..ListTransactionsResponse::default()
    }
}

async fn list(
    context: &Context<'_>,
    request: &ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    let states: HashSet<&str> = request.state_filters.iter().map(|state| &**state).collect();
    let producers: HashSet<i64> = request.producer_id_filters.iter().copied().collect();
    let now_ms = context.broker.clock.now_ms();
    let mut listed = context.broker.transactions.list(|id, transaction| {
        let state = transaction.phase.name();
        let guards = (states.is_empty() || states.contains(state))
            && (producers.is_empty() || producers.contains(&transaction.producer.id))
            && (request.duration_filter < 0
                || now_ms.saturating_sub(transaction.started_ms) > request.duration_filter);
        guards.then(|| TransactionState {
            transactional_id: id.clone(),
            producer_id: transaction.producer.id,
            transaction_state: ByteString::from_static(state),
        })
    })?;
    listed.retain(|state| {
        context.may(
            Operation::Describe,
            Resource::TransactionalId(&state.transactional_id),
        )
    });
    let Some(pattern) = request
        .transactional_id_pattern
        .clone()
        .filter(|pattern| !pattern.is_empty())
    else {
        return Ok(listed);
    };
    let found = context
        .broker
        .matching
        .run(context.client(), move || {
            matching(&pattern, listed, |state| &state.transactional_id)
        })
        .await;
    found
        .map_err(|_| ErrorCode::CoordinatorNotAvailable)?
        .map_err(|_| ErrorCode::InvalidRegularExpression)
}
