//! `InitProducerId` (key 22): assigns an id to an idempotent producer.

use super::prelude::*;

api! {
    InitProducerId = 22, versions 0..=5, flexible 2.., InitProducerIdRequest => InitProducerIdResponse;

    /// Requests a producer id and epoch.
    pub struct InitProducerIdRequest {
        /// Transactional id, null for a producer that is only idempotent.
        transactional_id: Option<ByteString> [..] nullable,
        /// The time after which the broker aborts an idle transaction, in milliseconds.
        transaction_timeout_ms: i32 [..],
        /// The id the producer has, −1 for none.
        producer_id: i64 [3..] = -1,
        /// The epoch the producer has, −1 for none.
        producer_epoch: i16 [3..] = -1,
    }

    /// The producer id.
    pub struct InitProducerIdResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The id, −1 with an error.
        producer_id: i64 [..] = -1,
        /// The epoch.
        producer_epoch: i16 [..],
    }
}
