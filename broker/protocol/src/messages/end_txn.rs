//! `EndTxn` (key 26): commits or aborts a transaction.
//!
//! From version 5 on, the response gives the producer a new epoch, and different produce rules apply
//! (KIP-890).

use super::prelude::*;

api! {
    EndTxn = 26, versions 0..=5, flexible 3.., EndTxnRequest => EndTxnResponse;

    /// Ends the producer's transaction.
    pub struct EndTxnRequest {
        /// The transactional id.
        transactional_id: ByteString [..],
        /// The producer id that belongs to it.
        producer_id: i64 [..],
        /// Its epoch.
        producer_epoch: i16 [..],
        /// True to commit, false to abort.
        committed: bool [..],
    }

    /// The result of ending the transaction. Its markers may be written later.
    pub struct EndTxnResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The producer id for the next transaction.
        producer_id: i64 [5..] ignorable = -1,
        /// Its epoch.
        producer_epoch: i16 [5..] ignorable = -1,
    }
}
