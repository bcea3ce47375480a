//! `CreatePartitions` (key 37): adds partitions to topics.

use super::prelude::*;

api! {
    CreatePartitions = 37, versions 0..=3, flexible 2..,
    CreatePartitionsRequest => CreatePartitionsResponse;

    /// Adds partitions.
    pub struct CreatePartitionsRequest {
        /// The topics.
        topics: Vec<CreatePartitionsTopic> [..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [..],
        /// True to validate the request without applying it.
        validate_only: bool [..],
    }

    /// One topic of a [`CreatePartitionsRequest`].
    pub struct CreatePartitionsTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// The new total partition count.
        count: i32 [..],
        /// The replica assignments of the new partitions; null to let the broker choose.
        assignments: Option<Vec<CreatePartitionsAssignment>> [..] nullable,
    }

    /// Replicas of one new partition.
    pub struct CreatePartitionsAssignment {
        /// Node ids of the replicas, the preferred leader first.
        broker_ids: Vec<i32> [..],
    }

    /// The result for each topic.
    pub struct CreatePartitionsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// The topics.
        results: Vec<CreatePartitionsTopicResult> [..],
    }

    /// One topic of a [`CreatePartitionsResponse`].
    pub struct CreatePartitionsTopicResult {
        /// Name of the topic.
        name: ByteString [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [..] nullable = None,
    }
}
