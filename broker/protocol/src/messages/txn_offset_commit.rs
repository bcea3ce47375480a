//! `TxnOffsetCommit` (key 28): stores a group's offsets when a transaction is committed.
//!
//! From version 5 on `AddOffsetsToTxn` is left out before it (KIP-890).

use super::prelude::*;

api! {
    TxnOffsetCommit = 28, versions 0..=5, flexible 3.., TxnOffsetCommitRequest => TxnOffsetCommitResponse;

    /// Offsets that count once the transaction has been committed.
    pub struct TxnOffsetCommitRequest {
        /// The transactional id.
        transactional_id: ByteString [..],
        /// The group.
        group_id: ByteString [..],
        /// The producer id that belongs to the transactional id.
        producer_id: i64 [..],
        /// Its epoch.
        producer_epoch: i16 [..],
        /// Generation of the group; −1 for a non-member.
        generation_id: i32 [3..] = -1,
        /// The member, empty for a non-member.
        member_id: ByteString [3..],
        /// The static member's instance id, null for none.
        group_instance_id: Option<ByteString> [3..] nullable = None,
        /// The topics.
        topics: Vec<TxnOffsetCommitRequestTopic> [..],
    }

    /// One topic of a [`TxnOffsetCommitRequest`].
    pub struct TxnOffsetCommitRequestTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        partitions: Vec<TxnOffsetCommitRequestPartition> [..],
    }

    /// One partition of a [`TxnOffsetCommitRequest`].
    pub struct TxnOffsetCommitRequestPartition {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Offset the group reads next.
        committed_offset: i64 [..],
        /// Leader epoch of the last record read, −1 when unknown.
        committed_leader_epoch: i32 [2..] ignorable = -1,
        /// The metadata stored with the offset.
        committed_metadata: Option<ByteString> [..] nullable,
    }

    /// The result for each partition.
    pub struct TxnOffsetCommitResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// The topics.
        topics: Vec<TxnOffsetCommitResponseTopic> [..],
    }

    /// One topic of a [`TxnOffsetCommitResponse`].
    pub struct TxnOffsetCommitResponseTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        partitions: Vec<TxnOffsetCommitResponsePartition> [..],
    }

    /// One partition of a [`TxnOffsetCommitResponse`].
    pub struct TxnOffsetCommitResponsePartition {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
    }
}
