//! `LeaveGroup` 0–5: removes one member or, from version 3, several by member id or instance id.

use broker_protocol::{
    ErrorCode,
    messages::{
        LeaveGroupRequest, LeaveGroupResponse,
        leave_group::{MemberIdentity, MemberResponse},
    },
};

use super::Context;

/// First version that names several.
const SEVERAL: i16 = 3;

pub(super) fn handle(
    context: &Context<'_>,
    version: i16,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let members = if version < SEVERAL {
        vec![MemberIdentity {
            member_id: request.member_id,
            ..MemberIdentity::default()
        }]
    } else {
        request.members
    };
    let left = context
        .check_member_of(&request.group_id)
        .and_then(|()| context.broker.groups.leave(&request.group_id, &members));
    let codes = match left {
        Ok(codes) => codes,
        // An unknown group is reported per member; any other error applies to the whole request.
        Err(ErrorCode::UnknownMemberId) => vec![ErrorCode::UnknownMemberId; members.len()],
        Err(code) => return respond(code, Vec::new()),
    };
    if version < SEVERAL {
        return respond(
            codes.first().copied().unwrap_or(ErrorCode::None),
            Vec::new(),
        );
    }
    let answers = members
        .into_iter()
        .zip(codes)
        .map(|(member, code)| MemberResponse {
            member_id: member.member_id,
            group_instance_id: member.group_instance_id,
            error_code: code.code(),
        });
    respond(ErrorCode::None, answers.collect())
}

fn respond(code: ErrorCode, members: Vec<MemberResponse>) -> LeaveGroupResponse {
    LeaveGroupResponse {
        error_code: code.code(),
        members,
        ..LeaveGroupResponse::default()
    }
}
