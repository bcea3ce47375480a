//! `EndTxn` 0–5: commits or aborts. The response follows the decision; from version 5 on it carries the next epoch.
//!
//! Deviations from Apache Kafka: a repeated request succeeds while the markers are still being written, and a commit
//! after the timeout gets `PRODUCER_FENCED` in every version.

use broker_protocol::messages::{EndTxnRequest, EndTxnResponse};

use super::{Context, Operation, Resource, code_of, fenced_as};
use crate::{coordinator::transactions, replica::partition::ProducerEpoch};

/// First version that knows `PRODUCER_FENCED`.
const KNOWS_FENCED: i16 = 2;
/// First version that raises the epoch (KIP-890).
const RAISES: i16 = 5;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: EndTxnRequest,
) -> EndTxnResponse {
    let (id, producer) = (
        &request.transactional_id,
        ProducerEpoch {
            id: request.producer_id,
            epoch: request.producer_epoch,
        },
    );
    let ended = match context.check(Operation::Write, Resource::TransactionalId(id)) {
        Ok(()) => {
            transactions::end(
                &context.broker.transactions,
                id,
                producer,
                request.committed,
                version >= RAISES,
            )
            .await
        }
        Err(code) => Err(code),
    };
    EndTxnResponse {
        error_code: code_of(&fenced_as(version >= KNOWS_FENCED, ended)),
        producer_id: ended.map_or(-1, |next| next.id),
        producer_epoch: ended.map_or(-1, |next| next.epoch),
        ..EndTxnResponse::default()
    }
}
