//! `ListPartitionReassignments` (key 46): lists ongoing reassignments (KIP-455).

use super::prelude::*;

api! {
    ListPartitionReassignments = 46, versions 0..=0, flexible 0..,
    ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse;

    /// Requests reassignments in progress.
    pub struct ListPartitionReassignmentsRequest {
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [..] = 60_000,
        /// The partitions, null for all.
        topics: Option<Vec<ListPartitionReassignmentsTopics>> [..] nullable = None,
    }

    /// Partitions of one topic.
    pub struct ListPartitionReassignmentsTopics {
        /// Name of the topic.
        name: ByteString [..],
        /// Indexes of the partitions.
        partition_indexes: Vec<i32> [..],
    }

    /// The reassignments in progress.
    pub struct ListPartitionReassignmentsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The top-level error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable,
        /// Topics with partitions being reassigned.
        topics: Vec<OngoingTopicReassignment> [..],
    }

    /// One topic of a [`ListPartitionReassignmentsResponse`].
    pub struct OngoingTopicReassignment {
        /// Name of the topic.
        name: ByteString [..],
        /// The partitions being reassigned.
        partitions: Vec<OngoingPartitionReassignment> [..],
    }

    /// One partition being reassigned.
    pub struct OngoingPartitionReassignment {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Node ids of its replicas.
        replicas: Vec<i32> [..],
        /// The replicas being added.
        adding_replicas: Vec<i32> [..],
        /// The replicas being removed.
        removing_replicas: Vec<i32> [..],
    }
}
