//! `ListTransactions` (key 66): the transactional ids that this broker coordinates (KIP-664).

use super::prelude::*;

api! {
    ListTransactions = 66, versions 0..=2, flexible 0.., ListTransactionsRequest => ListTransactionsResponse;

    /// Asks for the ids that pass all filters. An empty filter passes every id.
    pub struct ListTransactionsRequest {
        /// Names of states.
        state_filters: Vec<ByteString> [..],
        /// Producer ids.
        producer_id_filters: Vec<i64> [..],
        /// The age above which a transaction passes, in milliseconds; negative for any.
        duration_filter: i64 [1..] = -1,
        /// A regular expression for the transactional id.
        transactional_id_pattern: Option<ByteString> [2..] nullable = None,
    }

    /// The ids.
    pub struct ListTransactionsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The requested states that the broker does not know.
        unknown_state_filters: Vec<ByteString> [..],
        /// The ids that pass.
        transaction_states: Vec<TransactionState> [..],
    }

    /// One id of a [`ListTransactionsResponse`].
    pub struct TransactionState {
        /// The transactional id.
        transactional_id: ByteString [..],
        /// The producer id.
        producer_id: i64 [..],
        /// The state's name, such as `Ongoing`.
        transaction_state: ByteString [..],
    }
}
