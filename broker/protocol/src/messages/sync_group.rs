//! `SyncGroup` (key 14): distributes the leader's assignment to the members.

use super::prelude::*;

api! {
    SyncGroup = 14, versions 0..=5, flexible 4.., SyncGroupRequest => SyncGroupResponse;

    /// Requests the member's assignment. The leader's request supplies all assignments.
    pub struct SyncGroupRequest {
        /// The group.
        group_id: ByteString [..],
        /// The generation id.
        generation_id: i32 [..],
        /// The member.
        member_id: ByteString [..],
        /// The static member's instance id, null for none.
        group_instance_id: Option<ByteString> [3..] nullable = None,
        /// The protocol type that the member expects, or null.
        protocol_type: Option<ByteString> [5..] nullable ignorable = None,
        /// The protocol that the member expects, or null.
        protocol_name: Option<ByteString> [5..] nullable ignorable = None,
        /// The assignments, from the leader only.
        assignments: Vec<SyncGroupRequestAssignment> [..],
    }

    /// One assignment of a [`SyncGroupRequest`].
    pub struct SyncGroupRequestAssignment {
        /// The member.
        member_id: ByteString [..],
        /// The member's assignment.
        assignment: Bytes [..],
    }

    /// The member's assignment.
    pub struct SyncGroupResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [1..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
        /// The group's protocol type.
        protocol_type: Option<ByteString> [5..] nullable ignorable = None,
        /// The protocol chosen.
        protocol_name: Option<ByteString> [5..] nullable ignorable = None,
        /// The assignment.
        assignment: Bytes [..],
    }
}
