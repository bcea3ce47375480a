//! `SyncGroup` 0–5: a member's part of the assignment, which the leader submits.
//!
//! As in Apache Kafka, an assignment too large for a record of `__consumer_offsets` fails all members with
//! `UNKNOWN_SERVER_ERROR`, and the group starts a new generation.

use broker_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use super::Context;
use crate::coordinator::{RequestingMember, SyncParams, refused_sync};

pub(super) async fn handle(context: &Context<'_>, request: SyncGroupRequest) -> SyncGroupResponse {
    if let Err(code) = context.check_member_of(&request.group_id) {
        return refused_sync(code);
    }
    let assignments = request.assignments.into_iter();
    let sync = SyncParams {
        caller: RequestingMember {
            member_id: request.member_id,
            instance_id: request.group_instance_id,
            generation: request.generation_id,
        },
        protocol_type: request.protocol_type,
        protocol: request.protocol_name,
        assignments: assignments
            .map(|part| (part.member_id, part.assignment))
            .collect(),
    };
    context.broker.groups.sync(&request.group_id, sync).await
}
