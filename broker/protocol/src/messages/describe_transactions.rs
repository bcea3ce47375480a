//! `DescribeTransactions` (key 65): the state of transactional ids (KIP-664).

use super::prelude::*;

api! {
    DescribeTransactions = 65, versions 0..=0, flexible 0..,
    DescribeTransactionsRequest => DescribeTransactionsResponse;

    /// Asks a coordinator about some of its transactional ids.
    pub struct DescribeTransactionsRequest {
        /// The ids.
        transactional_ids: Vec<ByteString> [..],
    }

    /// The state of each id.
    pub struct DescribeTransactionsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The states.
        transaction_states: Vec<TransactionState> [..],
    }

    /// One id of a [`DescribeTransactionsResponse`].
    pub struct TransactionState {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The transactional id.
        transactional_id: ByteString [..],
        /// The state's name, such as `Ongoing`.
        transaction_state: ByteString [..],
        /// The time after which the coordinator aborts a transaction, in milliseconds.
        transaction_timeout_ms: i32 [..],
        /// The start of the last transaction, in milliseconds since 1970; −1 for none.
        transaction_start_time_ms: i64 [..],
        /// The producer id.
        producer_id: i64 [..],
        /// Its epoch.
        producer_epoch: i16 [..],
        /// The partitions of the unfinished transaction.
        topics: Vec<TopicData> [..],
    }

    /// One topic of a [`TransactionState`].
    pub struct TopicData {
        /// Name of the topic.
        topic: ByteString [..],
        /// Indexes of the partitions.
        partitions: Vec<i32> [..],
    }
}
