//! `JoinGroup` (key 11): joins a group, or rejoins it in a rebalance.

use super::prelude::*;

api! {
    JoinGroup = 11, versions 0..=9, flexible 6.., JoinGroupRequest => JoinGroupResponse;

    /// Joins a group.
    pub struct JoinGroupRequest {
        /// The group.
        group_id: ByteString [..],
        /// Time without a heartbeat after which the member is removed, in milliseconds.
        session_timeout_ms: i32 [..],
        /// Time the member has to join again in a rebalance, in milliseconds; −1 for the session timeout.
        rebalance_timeout_ms: i32 [1..] ignorable = -1,
        /// The member, empty for a new one.
        member_id: ByteString [..],
        /// The static member's instance id, null for none.
        group_instance_id: Option<ByteString> [5..] nullable = None,
        /// The group's protocol type, such as `consumer`.
        protocol_type: ByteString [..],
        /// The assignment protocols that the member supports, in order of preference.
        protocols: Vec<JoinGroupRequestProtocol> [..],
        /// The reason for joining.
        reason: Option<ByteString> [8..] nullable ignorable = None,
    }

    /// One protocol of a [`JoinGroupRequest`].
    pub struct JoinGroupRequestProtocol {
        /// Its name, such as `range`.
        name: ByteString [..],
        /// The member's metadata for the leader, such as its subscription.
        metadata: Bytes [..],
    }

    /// The generation that the member is part of.
    pub struct JoinGroupResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [2..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The generation id.
        generation_id: i32 [..] = -1,
        /// The group's protocol type.
        protocol_type: Option<ByteString> [7..] nullable ignorable = None,
        /// The protocol chosen.
        protocol_name: Option<ByteString> [..] nullable(7..),
        /// The group leader, which computes the assignment.
        leader: ByteString [..],
        /// True if the leader must keep the existing assignment.
        skip_assignment: bool [9..],
        /// The member itself.
        member_id: ByteString [..],
        /// All members, for the leader only.
        members: Vec<JoinGroupResponseMember> [..],
    }

    /// One member of a [`JoinGroupResponse`].
    pub struct JoinGroupResponseMember {
        /// The member.
        member_id: ByteString [..],
        /// The static member's instance id, null for none.
        group_instance_id: Option<ByteString> [5..] nullable ignorable = None,
        /// Its metadata for the protocol chosen.
        metadata: Bytes [..],
    }
}
