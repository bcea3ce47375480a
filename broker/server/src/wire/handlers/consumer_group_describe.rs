//! `ConsumerGroupDescribe` 0–1: groups whose coordinator assigns. For a classic group, clients turn to
//! `DescribeGroups`.

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse,
        consumer_group_describe::DescribedGroup,
    },
};

use super::{Context, Operation, Resource, once_each, refusal::Refusal};

pub(super) fn handle(
    context: &Context<'_>,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let groups = once_each(request.group_ids, ByteString::clone)
        .into_iter()
        .map(|group_id| match describe(context, &group_id) {
            Ok(group) => DescribedGroup {
                authorized_operations: context.operations(
                    request.include_authorized_operations,
                    Resource::Group(&group_id),
                ),
                group_id,
                ..group
            },
            Err((code, message)) => DescribedGroup {
                group_id,
                error_code: code.code(),
                error_message: Some(message.into()),
                ..DescribedGroup::default()
            },
        });
    ConsumerGroupDescribeResponse {
        groups: groups.collect(),
        ..ConsumerGroupDescribeResponse::default()
    }
}

fn describe(context: &Context<'_>, id: &str) -> Result<DescribedGroup, Refusal> {
    context.require(Operation::Describe, Resource::Group(id))?;
    let group = context
        .broker
        .groups
        .describe_consumers(id)
        .map_err(|code| (code, "this broker does not serve the group now".to_owned()))?;
    let group = group.ok_or_else(|| {
        (
            ErrorCode::GroupIdNotFound,
            "there is no such group, or it uses the classic protocol".to_owned(),
        )
    })?;
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target_assignment]);
    let is_visible = assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .all(|topic| context.may(Operation::Describe, Resource::Topic(&topic.topic_name)));
    if !is_visible {
        return Err((
            ErrorCode::TopicAuthorizationFailed,
            "the group reads a topic that this user may not describe".to_owned(),
        ));
    }
    Ok(group)
}
