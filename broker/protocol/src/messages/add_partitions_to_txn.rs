//! `AddPartitionsToTxn` (key 24): registers the partitions that a transaction will write to.
//!
//! Only brokers send versions 4 and later, to add or verify a partition before they append to it (KIP-890).

use super::prelude::*;

api! {
    AddPartitionsToTxn = 24, versions 0..=5, flexible 3.., AddPartitionsToTxnRequest => AddPartitionsToTxnResponse;

    /// Adds partitions to the producer's transaction; the first ones begin it.
    pub struct AddPartitionsToTxnRequest {
        /// The transactions.
        transactions: Vec<AddPartitionsToTxnTransaction> [4..],
        /// The transactional id.
        v3_and_below_transactional_id: ByteString [..=3],
        /// The producer id that belongs to it.
        v3_and_below_producer_id: i64 [..=3],
        /// Its epoch.
        v3_and_below_producer_epoch: i16 [..=3],
        /// The topics.
        v3_and_below_topics: Vec<AddPartitionsToTxnTopic> [..=3],
    }

    /// One transaction of an [`AddPartitionsToTxnRequest`].
    pub struct AddPartitionsToTxnTransaction {
        /// The transactional id.
        transactional_id: ByteString [4..],
        /// The producer id that belongs to it.
        producer_id: i64 [4..],
        /// Its epoch.
        producer_epoch: i16 [4..],
        /// True to check that the partitions are in the transaction, without adding them.
        verify_only: bool [4..],
        /// The topics.
        topics: Vec<AddPartitionsToTxnTopic> [4..],
    }

    /// One topic of an [`AddPartitionsToTxnRequest`].
    pub struct AddPartitionsToTxnTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// Indexes of the partitions.
        partitions: Vec<i32> [..],
    }

    /// The result for each partition.
    pub struct AddPartitionsToTxnResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// Error code of the whole request, 0 for none.
        error_code: i16 [4..] ignorable,
        /// The transactions.
        results_by_transaction: Vec<AddPartitionsToTxnResult> [4..],
        /// The topics.
        results_by_topic_v3_and_below: Vec<AddPartitionsToTxnTopicResult> [..=3],
    }

    /// One transaction of an [`AddPartitionsToTxnResponse`].
    pub struct AddPartitionsToTxnResult {
        /// The transactional id.
        transactional_id: ByteString [4..],
        /// The topics.
        topic_results: Vec<AddPartitionsToTxnTopicResult> [4..],
    }

    /// One topic of an [`AddPartitionsToTxnResponse`].
    pub struct AddPartitionsToTxnTopicResult {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        results_by_partition: Vec<AddPartitionsToTxnPartitionResult> [..],
    }

    /// One partition of an [`AddPartitionsToTxnResponse`].
    pub struct AddPartitionsToTxnPartitionResult {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Error code, 0 for none.
        partition_error_code: i16 [..],
    }
}
