//! `Heartbeat` (key 12): keeps a member's session alive and notifies it of rebalances.

use super::prelude::*;

api! {
    Heartbeat = 12, versions 0..=4, flexible 4.., HeartbeatRequest => HeartbeatResponse;

    /// A member's heartbeat.
    pub struct HeartbeatRequest {
        /// The group.
        group_id: ByteString [..],
        /// The generation id.
        generation_id: i32 [..],
        /// The member.
        member_id: ByteString [..],
        /// The static member's instance id, null for none.
        group_instance_id: Option<ByteString> [3..] nullable = None,
    }

    /// The result, which indicates whether the generation is still current.
    pub struct HeartbeatResponse {
        /// The time that the request was throttled by a quota, in milliseconds.
        throttle_time_ms: i32 [1..] ignorable,
        /// Error code, 0 for none.
        error_code: i16 [..],
    }
}
