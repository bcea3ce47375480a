//! `Heartbeat` 0–4: keeps a member's session alive and notifies it of a rebalance.

use broker_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use super::{Context, code_of};
use crate::coordinator::RequestingMember;

pub(super) fn handle(context: &Context<'_>, request: HeartbeatRequest) -> HeartbeatResponse {
    let caller = RequestingMember {
        member_id: request.member_id,
        instance_id: request.group_instance_id,
        generation: request.generation_id,
    };
    let outcome = context
        .check_member_of(&request.group_id)
        .and_then(|()| context.broker.groups.heartbeat(&request.group_id, &caller));
    HeartbeatResponse {
        error_code: code_of(&outcome),
        ..HeartbeatResponse::default()
    }
}
