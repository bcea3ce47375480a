//! `ConsumerGroupHeartbeat` (key 68): joins, stays in and leaves a group whose coordinator assigns (KIP-848).

use super::prelude::*;

api! {
    ConsumerGroupHeartbeat = 68, versions 0..=1, flexible 0..,
    ConsumerGroupHeartbeatRequest => ConsumerGroupHeartbeatResponse;

    /// A member's state. Null and −1 stand for "unchanged".
    pub struct ConsumerGroupHeartbeatRequest {
        /// The group.
        group_id: ByteString [..],
        /// The member. From version 1 on the client chooses it.
        member_id: ByteString [..],
        /// The member's epoch; 0 to join, −1 to leave, −2 for a static member that will return.
        member_epoch: i32 [..],
        /// The static member's instance id.
        instance_id: Option<ByteString> [..] nullable = None,
        /// The member's rack.
        rack_id: Option<ByteString> [..] nullable = None,
        /// The time that the member may take to give partitions up, in milliseconds.
        rebalance_timeout_ms: i32 [..] = -1,
        /// The subscribed topics.
        subscribed_topic_names: Option<Vec<ByteString>> [..] nullable = None,
        /// A regular expression for further topics; empty for none.
        subscribed_topic_regex: Option<ByteString> [1..] nullable = None,
        /// The assignor that the member prefers.
        server_assignor: Option<ByteString> [..] nullable = None,
        /// The partitions that the member owns.
        topic_partitions: Option<Vec<TopicPartitions>> [..] nullable = None,
    }

    /// Some partitions of one topic.
    pub struct TopicPartitions {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// Indexes of the partitions.
        partitions: Vec<i32> [..],
    }

    /// The member's epoch and assignment.
    pub struct ConsumerGroupHeartbeatResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error's explanation.
        error_message: Option<ByteString> [..] nullable = None,
        /// The member.
        member_id: Option<ByteString> [..] nullable = None,
        /// Its epoch.
        member_epoch: i32 [..],
        /// The time until the next heartbeat, in milliseconds.
        heartbeat_interval_ms: i32 [..],
        /// The assignment; null if it is unchanged.
        assignment: Option<Box<Assignment>> [..] nullable = None,
    }

    /// The partitions that a member may own now.
    pub struct Assignment {
        /// The topics.
        topic_partitions: Vec<TopicPartitions> [..],
    }
}
