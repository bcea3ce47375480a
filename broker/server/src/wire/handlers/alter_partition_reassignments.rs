//! `AlterPartitionReassignments` 0–1: the controller moves partitions between brokers. A single broker accepts only
//! the existing assignment.

use broker_common::causes::in_full;
use broker_log::TopicPartition;
use broker_protocol::{
    ErrorCode,
    messages::{
        AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
        alter_partition_reassignments::{
            ReassignablePartition, ReassignablePartitionResponse, ReassignableTopicResponse,
        },
    },
};
use futures::future::join_all;

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, outcome},
};
use crate::cluster::{controller::requests, zookeeper::PIPELINE};

pub(super) async fn handle(
    context: &Context<'_>,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let may_change_factor = request.allow_replication_factor_change;
    let mut response = AlterPartitionReassignmentsResponse {
        error_message: None,
        allow_replication_factor_change: may_change_factor,
        ..AlterPartitionReassignmentsResponse::default()
    };
    let controller = context
        .broker
        .member
        .as_deref()
        .map_or(Ok(()), requests::check_controller);
    let allowed = context.require(Operation::Alter, Resource::Cluster);
    let accepted = allowed
        .clone()
        .and_then(|()| controller.map_err(|error| (error.error_code(), in_full(&error))));
    (response.error_code, response.error_message) = outcome(accepted.clone());
    // As in Kafka, a denial is repeated for each partition.
    if allowed.is_ok() && accepted.is_err() {
        return response;
    }
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for some in topic.partitions.chunks(PIPELINE) {
            let moves = some.iter().map(|wanted| async {
                allowed.clone()?;
                reassign(context, &topic.name, wanted, may_change_factor).await
            });
            for (wanted, moved) in some.iter().zip(join_all(moves).await) {
                let (error_code, error_message) = outcome(moved);
                partitions.push(ReassignablePartitionResponse {
                    partition_index: wanted.partition_index,
                    error_code,
                    error_message,
                });
            }
        }
        response.responses.push(ReassignableTopicResponse {
            name: topic.name,
            partitions,
        });
    }
    response
}

async fn reassign(
    context: &Context<'_>,
    topic: &str,
    wanted: &ReassignablePartition,
    may_change_factor: bool,
) -> Result<(), Refusal> {
    let partition = wanted.partition_index;
    let topic = context
        .broker
        .topics
        .get(topic)
        .filter(|topic| topic.indexes().contains(&partition));
    let topic = topic.ok_or_else(|| {
        (
            ErrorCode::UnknownTopicOrPartition,
            "no such partition".to_owned(),
        )
    })?;
    let Some(member) = &context.broker.member else {
        return check(context.broker.config.node_id, wanted, may_change_factor);
    };
    let id = TopicPartition {
        topic: topic.name.clone(),
        partition,
    };
    let moved =
        requests::reassign(member, &id, wanted.replicas.as_deref(), may_change_factor).await;
    moved.map_err(|error| (error.error_code(), in_full(&error)))
}

fn check(
    node_id: i32,
    wanted: &ReassignablePartition,
    may_change_factor: bool,
) -> Result<(), Refusal> {
    match wanted.replicas.as_deref() {
        None => {
            let message = "no reassignment is in progress, so there is nothing to cancel";
            Err((ErrorCode::NoReassignmentInProgress, message.to_owned()))
        }
        Some([replica]) if *replica == node_id => Ok(()),
        Some(replicas) if replicas.len() != 1 && !may_change_factor => {
            let message = format!("the partition has one replica, not {}", replicas.len());
            Err((ErrorCode::InvalidReplicationFactor, message))
        }
        Some(_) => {
            let message =
                format!("node {node_id} is the only broker, so it must be the only replica");
            Err((ErrorCode::InvalidReplicaAssignment, message))
        }
    }
}
