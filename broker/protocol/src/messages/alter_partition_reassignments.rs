//! `AlterPartitionReassignments` (key 45): moves partitions between brokers (KIP-455).

use super::prelude::*;

api! {
    AlterPartitionReassignments = 45, versions 0..=1, flexible 0..,
    AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse;

    /// Gives partitions new replicas, or cancels moves in progress.
    pub struct AlterPartitionReassignmentsRequest {
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [..] = 60_000,
        /// True if the number of replicas may change.
        allow_replication_factor_change: bool [1..] = true,
        /// The topics.
        topics: Vec<ReassignableTopic> [..],
    }

    /// Partitions of one topic.
    pub struct ReassignableTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        partitions: Vec<ReassignablePartition> [..],
    }

    /// The replicas wanted for one partition.
    pub struct ReassignablePartition {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Node ids of the replicas, null to cancel a move in progress.
        replicas: Option<Vec<i32>> [..] nullable = None,
    }

    /// The result for each partition.
    pub struct AlterPartitionReassignmentsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The value from the request.
        allow_replication_factor_change: bool [1..] ignorable = true,
        /// The top-level error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// The topics.
        responses: Vec<ReassignableTopicResponse> [..],
    }

    /// One topic of an [`AlterPartitionReassignmentsResponse`].
    pub struct ReassignableTopicResponse {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions.
        partitions: Vec<ReassignablePartitionResponse> [..],
    }

    /// The result for one partition.
    pub struct ReassignablePartitionResponse {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
    }
}
