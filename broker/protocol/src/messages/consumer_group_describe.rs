//! `ConsumerGroupDescribe` (key 69): the members and assignments of groups whose coordinator assigns (KIP-848).

use super::prelude::*;

api! {
    ConsumerGroupDescribe = 69, versions 0..=1, flexible 0..,
    ConsumerGroupDescribeRequest => ConsumerGroupDescribeResponse;

    /// Asks a coordinator about some of its groups.
    pub struct ConsumerGroupDescribeRequest {
        /// The groups.
        group_ids: Vec<ByteString> [..],
        /// True to ask for the operations that the client may perform.
        include_authorized_operations: bool [..],
    }

    /// The description of each group.
    pub struct ConsumerGroupDescribeResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [..],
        /// The groups.
        groups: Vec<DescribedGroup> [..],
    }

    /// One group of a [`ConsumerGroupDescribeResponse`].
    pub struct DescribedGroup {
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The error's explanation.
        error_message: Option<ByteString> [..] nullable = None,
        /// The group.
        group_id: ByteString [..],
        /// The state's name, such as `Stable`.
        group_state: ByteString [..],
        /// The group's epoch.
        group_epoch: i32 [..],
        /// The epoch of the target assignment.
        assignment_epoch: i32 [..],
        /// The assignor in use.
        assignor_name: ByteString [..],
        /// The members.
        members: Vec<Member> [..],
        /// The operations that the client may perform, as a bit mask.
        authorized_operations: i32 [..] = i32::MIN,
    }

    /// One member of a [`DescribedGroup`].
    pub struct Member {
        /// The member.
        member_id: ByteString [..],
        /// The static member's instance id.
        instance_id: Option<ByteString> [..] nullable = None,
        /// The member's rack.
        rack_id: Option<ByteString> [..] nullable = None,
        /// Its epoch.
        member_epoch: i32 [..],
        /// The client id.
        client_id: ByteString [..],
        /// The client's host.
        client_host: ByteString [..],
        /// The subscribed topics.
        subscribed_topic_names: Vec<ByteString> [..],
        /// The regular expression for further topics.
        subscribed_topic_regex: Option<ByteString> [..] nullable = None,
        /// The partitions that the member may own now.
        assignment: Assignment [..],
        /// The partitions that it will own.
        target_assignment: Assignment [..],
        /// 0 for a member with the classic protocol, 1 for one with this protocol, −1 when unknown.
        member_type: i8 [1..] ignorable = -1,
    }

    /// A set of partitions.
    pub struct Assignment {
        /// The topics.
        topic_partitions: Vec<TopicPartitions> [..],
    }

    /// Some partitions of one topic.
    pub struct TopicPartitions {
        /// Id of the topic.
        topic_id: Uuid [..],
        /// Name of the topic.
        topic_name: ByteString [..],
        /// Indexes of the partitions.
        partitions: Vec<i32> [..],
    }
}
