//! `DescribeGroups` 0–6: state and members of classic groups. Any other group is `Dead`, or an error from version 6.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{DescribeGroupsRequest, DescribeGroupsResponse, describe_groups::DescribedGroup},
};

use super::{Context, Operation, Resource, once_each};

/// First version in which an unknown group is an error.
const ABSENCE_IS_AN_ERROR: i16 = 6;

pub(super) fn handle(
    context: &Context<'_>,
    version: i16,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let groups = once_each(request.groups, ByteString::clone).into_iter();
    let groups = groups.map(|group_id| {
        let wants = request.include_authorized_operations
            && context.may(Operation::Describe, Resource::Group(&group_id));
        DescribedGroup {
            authorized_operations: context.operations(wants, Resource::Group(&group_id)),
            ..describe(context, version, group_id)
        }
    });
    DescribeGroupsResponse {
        groups: groups.collect(),
        ..DescribeGroupsResponse::default()
    }
}

fn describe(context: &Context<'_>, version: i16, group_id: ByteString) -> DescribedGroup {
    let allowed = context.check(Operation::Describe, Resource::Group(&group_id));
    let described = allowed.and_then(|()| context.broker.groups.describe(&group_id));
    let absent = DescribedGroup {
        group_id,
        ..DescribedGroup::default()
    };
    match described {
        Ok(Some(group)) => DescribedGroup {
            group_state: ByteString::from_static(group.state),
            protocol_type: group.protocol_type,
            protocol_data: group.protocol,
            members: group.members,
            ..absent
        },
        Ok(None) if version >= ABSENCE_IS_AN_ERROR => DescribedGroup {
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(ByteString::from_static(
                "there is no such group, or it is not a classic one",
            )),
            group_state: ByteString::from_static("Dead"),
            ..absent
        },
        Ok(None) => DescribedGroup {
            group_state: ByteString::from_static("Dead"),
            ..absent
        },
        Err(code) => DescribedGroup {
            error_code: code.code(),
            ..absent
        },
    }
}
