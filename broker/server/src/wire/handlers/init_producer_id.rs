//! `InitProducerId` 0–5: a producer id and an epoch.
//!
//! Each request without a transactional id gets a new id with epoch 0, as in Apache Kafka, also when it names an id it
//! has. Deviation: a producer that names an outdated epoch is fenced without aborting its successor's transaction.

use broker_protocol::{
    ErrorCode,
    messages::{InitProducerIdRequest, InitProducerIdResponse},
};

use super::{Context, Operation, Resource, code_of, fenced_as};
use crate::{coordinator::transactions, replica::partition::ProducerEpoch};

/// First version that knows `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 4;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let outcome = fenced_as(version >= KNOWS_FENCED, init(context, &request).await);
    InitProducerIdResponse {
        error_code: code_of(&outcome),
        producer_id: outcome.map_or(-1, |producer| producer.id),
        producer_epoch: outcome.map_or(-1, |producer| producer.epoch),
        ..InitProducerIdResponse::default()
    }
}

async fn init(
    context: &Context<'_>,
    request: &InitProducerIdRequest,
) -> Result<ProducerEpoch, ErrorCode> {
    let Some(id) = &request.transactional_id else {
        if !context.may_write_somewhere() {
            context.check(Operation::IdempotentWrite, Resource::Cluster)?;
        }
        return Ok(ProducerEpoch {
            id: context.broker.node.fresh_producer_id().await?,
            epoch: 0,
        });
    };
    context.check(Operation::Write, Resource::TransactionalId(id))?;
    let has = ProducerEpoch {
        id: request.producer_id,
        epoch: request.producer_epoch,
    };
    if id.is_empty() || (has.id < 0) != (has.epoch < 0) {
        return Err(ErrorCode::InvalidRequest);
    }
    transactions::init(
        &context.broker.transactions,
        id,
        Some(has).filter(|has| has.id >= 0),
        request.transaction_timeout_ms,
    )
    .await
}
