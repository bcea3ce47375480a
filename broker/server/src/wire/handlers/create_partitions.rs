//! `CreatePartitions` 0–3: a topic grows; records stay where they are.

use std::collections::HashSet;

use broker_common::causes::in_full;
use broker_protocol::{
    ErrorCode,
    messages::{
        CreatePartitionsRequest, CreatePartitionsResponse,
        create_partitions::{CreatePartitionsTopic, CreatePartitionsTopicResult},
    },
};

use super::{Context, Operation, Resource};
use crate::{cluster::changes, error::change::ChangeError};

pub(super) async fn handle(
    context: &Context<'_>,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let mut seen = HashSet::new();
    let mut results = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let grown = if seen.insert(topic.name.clone()) {
            grow(context, &topic, request.validate_only).await
        } else {
            Err((ErrorCode::InvalidRequest, "duplicate topic name".to_owned()))
        };
        let answer = CreatePartitionsTopicResult {
            name: topic.name,
            error_message: None,
            ..CreatePartitionsTopicResult::default()
        };
        results.push(match grown {
            Ok(()) => answer,
            Err((code, message)) => CreatePartitionsTopicResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..answer
            },
        });
    }
    CreatePartitionsResponse {
        results,
        ..CreatePartitionsResponse::default()
    }
}

async fn grow(
    context: &Context<'_>,
    topic: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<(), (ErrorCode, String)> {
    context.require(Operation::Alter, Resource::Topic(&topic.name))?;
    let Some(total) = usize::try_from(topic.count).ok().filter(|total| *total > 0) else {
        let message = format!(
            "the number of partitions must be positive, not {}",
            topic.count
        );
        return Err((ErrorCode::InvalidPartitions, message));
    };
    let refused = |error: ChangeError| (error.error_code(), in_full(&error));
    let current = context
        .broker
        .topics
        .check_grow(&topic.name, total)
        .map_err(refused)?;
    if current.is_internal() {
        let message = "cannot add partitions to an internal topic: its keys would map to different partitions";
        return Err((ErrorCode::InvalidPartitions, message.to_owned()));
    }
    current
        .check_own()
        .map_err(|message| (ErrorCode::PolicyViolation, message))?;
    let added = total - current.partitions.len();
    let assigned = topic.assignments.as_ref().map(|assignments| {
        assignments
            .iter()
            .map(|one| one.broker_ids.clone())
            .collect::<Vec<_>>()
    });
    if assigned
        .as_ref()
        .is_some_and(|assigned| assigned.len() != added)
    {
        let message = format!("each of the {added} new partitions needs one assignment");
        return Err((ErrorCode::InvalidReplicaAssignment, message));
    }
    changes::grow(
        &context.broker.node,
        current.name.clone(),
        total,
        assigned,
        validate_only,
    )
    .await
    .map_err(refused)
}
