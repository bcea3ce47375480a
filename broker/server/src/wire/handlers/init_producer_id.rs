//! `InitProducerId` 0–4: a producer id for an idempotent producer.
//!
//! Each request without a transactional id gets a new id with epoch 0, as in Apache Kafka, also when it names
//! an id it has. Deviation: there are no transactions, a transactional id is `UNSUPPORTED_VERSION`.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{InitProducerIdRequest, InitProducerIdResponse},
};

use super::{Context, absent_features::warn_of_transactions};
use crate::seldom::warn_seldom;

pub(super) async fn handle(
    context: &Context<'_>,
    client_id: Option<&ByteString>,
    request: InitProducerIdRequest,
) -> InitProducerIdResponse {
    let refuse = |code: ErrorCode| InitProducerIdResponse {
        error_code: code.code(),
        producer_id: -1,
        producer_epoch: -1,
        ..InitProducerIdResponse::default()
    };
    if let Some(id) = request.transactional_id {
        if id.is_empty() {
            return refuse(ErrorCode::InvalidRequest);
        }
        warn_of_transactions(context, client_id);
        return refuse(ErrorCode::UnsupportedVersion);
    }
    match context.broker.next_producer_id().await {
        Ok(producer_id) => InitProducerIdResponse {
            producer_id,
            producer_epoch: 0,
            ..InitProducerIdResponse::default()
        },
        Err(error) => {
            warn_seldom!(
                error = &error as &dyn std::error::Error,
                "cannot allocate a producer id"
            );
            // Producers retry this code. COORDINATOR_NOT_AVAILABLE makes the Java producer look for a
            // coordinator it lacks.
            refuse(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}
