//! `DeleteGroups` 0–2: deletes groups without members, and their offsets.

use broker_protocol::messages::{
    DeleteGroupsRequest, DeleteGroupsResponse, delete_groups::DeletableGroupResult,
};

use super::{Context, Operation, Resource, code_of};

pub(super) async fn handle(
    context: &Context<'_>,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let mut results = Vec::with_capacity(request.groups_names.len());
    for group_id in request.groups_names {
        let deleted = match context.check(Operation::Delete, Resource::Group(&group_id)) {
            Ok(()) => context.broker.groups.delete(&group_id).await,
            Err(code) => Err(code),
        };
        results.push(DeletableGroupResult {
            error_code: code_of(&deleted),
            group_id,
        });
    }
    DeleteGroupsResponse {
        results,
        ..DeleteGroupsResponse::default()
    }
}
