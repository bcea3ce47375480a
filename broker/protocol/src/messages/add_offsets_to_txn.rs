//! `AddOffsetsToTxn` (key 25): adds a group's offsets to a transaction.

use super::prelude::*;

api! {
    AddOffsetsToTxn = 25, versions 0..=4, flexible 3.., AddOffsetsToTxnRequest => AddOffsetsToTxnResponse;

    /// Adds the partition of `__consumer_offsets` that a group's offsets are in.
    pub struct AddOffsetsToTxnRequest {
        /// The transactional id.
        transactional_id: ByteString [..],
        /// The producer id that belongs to it.
        producer_id: i64 [..],
        /// Its epoch.
        producer_epoch: i16 [..],
        /// The group.
        group_id: ByteString [..],
    }

    /// The result of adding the group.
    pub struct AddOffsetsToTxnResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
    }
}
