//! `ListPartitionReassignments` 0: the partitions that are moving. Deviation: any broker answers.

use std::collections::HashMap;

use broker_protocol::messages::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
    list_partition_reassignments::{OngoingPartitionReassignment, OngoingTopicReassignment},
};

use super::{Context, Operation, Resource, refusal::outcome};

pub(super) fn handle(
    context: &Context<'_>,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    if let Err(refusal) = context.require(Operation::Describe, Resource::Cluster) {
        let (error_code, error_message) = outcome(Err(refusal));
        return ListPartitionReassignmentsResponse {
            error_code,
            error_message,
            ..ListPartitionReassignmentsResponse::default()
        };
    }
    let named: Option<HashMap<_, _>> = request.topics.map(|topics| {
        topics
            .into_iter()
            .map(|topic| (topic.name, topic.partition_indexes))
            .collect()
    });
    let all = context.broker.topics.all();
    let topics = all.iter().filter_map(|topic| {
        let name = topic.name.to_byte_string();
        let moving = topic.indexes().filter_map(|partition_index| {
            let state = &topic.stored(partition_index)?.state;
            let is_named = |named: &HashMap<_, Vec<i32>>| {
                named
                    .get(&name)
                    .is_some_and(|indexes| indexes.contains(&partition_index))
            };
            (state.is_moving() && named.as_ref().is_none_or(is_named)).then(|| {
                OngoingPartitionReassignment {
                    partition_index,
                    replicas: state.replicas.clone(),
                    adding_replicas: state.adding.clone(),
                    removing_replicas: state.removing.clone(),
                }
            })
        });
        let partitions: Vec<_> = moving.collect();
        (!partitions.is_empty()).then_some(OngoingTopicReassignment { name, partitions })
    });
    ListPartitionReassignmentsResponse {
        error_message: None,
        topics: topics.collect(),
        ..ListPartitionReassignmentsResponse::default()
    }
}
