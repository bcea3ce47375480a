//! `DescribeTopicPartitions` (key 75): topics and their partitions, a page at a time (KIP-966).

use super::prelude::*;

api! {
    DescribeTopicPartitions = 75, versions 0..=0, flexible 0..,
    DescribeTopicPartitionsRequest => DescribeTopicPartitionsResponse;

    /// Requests topics.
    pub struct DescribeTopicPartitionsRequest {
        /// The topics, empty for all.
        topics: Vec<TopicRequest> [..],
        /// The maximum number of partitions per response.
        response_partition_limit: i32 [..] = 2000,
        /// The position to resume from, null for the first page.
        cursor: Option<Box<Cursor>> [..] nullable,
    }

    /// One requested topic.
    pub struct TopicRequest {
        /// Its name.
        name: ByteString [..],
    }

    /// A place in the list of all topics and their partitions.
    pub struct Cursor {
        /// Name of the topic.
        topic_name: ByteString [..],
        /// Index of the first partition.
        partition_index: i32 [..],
    }

    /// A page of topics.
    pub struct DescribeTopicPartitionsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..] ignorable,
        /// The topics.
        topics: Vec<DescribeTopicPartitionsResponseTopic> [..],
        /// The start of the next page, null after the last.
        next_cursor: Option<Box<Cursor>> [..] nullable,
    }

    /// One topic of a [`DescribeTopicPartitionsResponse`].
    pub struct DescribeTopicPartitionsResponseTopic {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// Its name.
        name: Option<ByteString> [..] nullable,
        /// Its id.
        topic_id: Uuid [..] ignorable,
        /// True for an internal topic.
        is_internal: bool [..] ignorable,
        /// The partitions of this page.
        partitions: Vec<DescribeTopicPartitionsResponsePartition> [..],
        /// The bit set of authorized operations, `i32::MIN` for unknown.
        topic_authorized_operations: i32 [..] = i32::MIN,
    }

    /// One partition of a [`DescribeTopicPartitionsResponse`].
    pub struct DescribeTopicPartitionsResponsePartition {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// Index of the partition.
        partition_index: i32 [..],
        /// Node id of the leader, −1 for none.
        leader_id: i32 [..],
        /// Its epoch, −1 when unknown.
        leader_epoch: i32 [..] ignorable = -1,
        /// Node ids of the replicas.
        replica_nodes: Vec<i32> [..],
        /// The in-sync replicas.
        isr_nodes: Vec<i32> [..],
        /// The replicas that are eligible to lead although not in sync.
        eligible_leader_replicas: Option<Vec<i32>> [..] nullable = None,
        /// The last known eligible leader replicas.
        last_known_elr: Option<Vec<i32>> [..] nullable = None,
        /// The offline replicas.
        offline_replicas: Vec<i32> [..] ignorable,
    }
}
