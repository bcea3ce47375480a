//! `CreateTopics` (key 19).

use super::prelude::*;

api! {
    CreateTopics = 19, versions 2..=7, flexible 5.., CreateTopicsRequest => CreateTopicsResponse;

    /// Creates topics.
    pub struct CreateTopicsRequest {
        /// The topics.
        topics: Vec<CreatableTopic> [..],
        /// The request timeout, in milliseconds.
        timeout_ms: i32 [..] = 60_000,
        /// True to validate the request without applying it.
        validate_only: bool [1..],
    }

    /// A topic to create.
    pub struct CreatableTopic {
        /// Name of the topic.
        name: ByteString [..],
        /// The partition count; −1 for the broker's default, or with assignments.
        num_partitions: i32 [..],
        /// The replication factor; −1 for the broker's default, or with assignments.
        replication_factor: i16 [..],
        /// The replica assignments; empty to let the broker choose.
        assignments: Vec<CreatableReplicaAssignment> [..],
        /// Configuration that differs from the broker's.
        configs: Vec<CreatableTopicConfig> [..],
    }

    /// Replicas of one partition.
    pub struct CreatableReplicaAssignment {
        /// Index of the partition.
        partition_index: i32 [..],
        /// Node ids of the replicas, the preferred leader first.
        broker_ids: Vec<i32> [..],
    }

    /// A configuration entry.
    pub struct CreatableTopicConfig {
        /// Name of the entry.
        name: ByteString [..],
        /// Its value.
        value: Option<ByteString> [..] nullable,
    }

    /// The result for each topic.
    pub struct CreateTopicsResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [2..] ignorable,
        /// The topics.
        topics: Vec<CreatableTopicResult> [..],
    }

    /// The result for one topic.
    pub struct CreatableTopicResult {
        /// Name of the topic.
        name: ByteString [..],
        /// Its id.
        topic_id: Uuid [7..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error message.
        error_message: Option<ByteString> [1..] nullable ignorable,
        /// The error that prevented returning the configs, 0 for none.
        topic_config_error_code: i16 [5..] tag(0) ignorable,
        /// The partition count, −1 when unknown.
        num_partitions: i32 [5..] ignorable = -1,
        /// The replication factor, −1 when unknown.
        replication_factor: i16 [5..] ignorable = -1,
        /// Its configuration.
        configs: Option<Vec<CreatableTopicConfigs>> [5..] nullable ignorable,
    }

    /// A configuration entry of the new topic.
    pub struct CreatableTopicConfigs {
        /// Name of the entry.
        name: ByteString [5..],
        /// Its value, null when it is secret.
        value: Option<ByteString> [5..] nullable,
        /// True if it cannot be changed.
        read_only: bool [5..],
        /// The config source, as in `DescribeConfigs`.
        config_source: i8 [5..] ignorable = -1,
        /// True if it is secret.
        is_sensitive: bool [5..],
    }
}
