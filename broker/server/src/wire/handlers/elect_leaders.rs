//! `ElectLeaders` 0–2: the preferred replica, or for a partition without a leader the longest live log.
//!
//! A single broker leads every online partition, and an offline one has no other replica.

use broker_common::causes::in_full;
use broker_log::TopicPartition;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        ElectLeadersRequest, ElectLeadersResponse,
        elect_leaders::{PartitionResult, ReplicaElectionResult},
    },
};

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, outcome},
};
use crate::cluster::controller::requests;

/// Elects the first replica of the assignment.
const PREFERRED: i8 = 0;
/// Elects any live replica.
const UNCLEAN: i8 = 1;

const NOT_NEEDED: &str = "this broker is the only replica and already leads the partition";
const OFF_LINE: &str = "the only replica is offline after a disk failure; check the broker's log and restart the broker";

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let mut response = ElectLeadersResponse::default();
    let kind = request.election_type;
    if !(PREFERRED..=UNCLEAN).contains(&kind) {
        response.error_code = ErrorCode::InvalidRequest.code();
        return response;
    }
    // Version 0 has no error of the whole request, so each partition carries it as well.
    let allowed = context.require(Operation::Alter, Resource::Cluster);
    if let Err((code, _)) = &allowed {
        response.error_code = if version > 0 { code.code() } else { 0 };
    } else if let Some(Err(error)) = context
        .broker
        .member
        .as_deref()
        .map(requests::check_controller)
    {
        response.error_code = error.error_code().code();
        return response;
    }
    let is_for_all = request.topic_partitions.is_none();
    let wanted: Vec<(ByteString, Vec<i32>)> = match request.topic_partitions {
        Some(named) => named
            .into_iter()
            .map(|named| (named.topic, named.partitions))
            .collect(),
        None => {
            let all = context
                .broker
                .topics
                .all()
                .into_iter()
                .filter(|_| allowed.is_ok());
            all.map(|topic| (topic.name.to_byte_string(), topic.indexes().collect()))
                .collect()
        }
    };
    for (topic, indexes) in wanted {
        let mut partition_result = Vec::new();
        for partition_id in indexes {
            let (error_code, error_message) = outcome(if allowed.is_ok() {
                elect(context, &topic, partition_id, kind).await
            } else {
                allowed.clone()
            });
            // A request for all partitions reports only the ones that needed an election.
            if !is_for_all || error_code != ErrorCode::ElectionNotNeeded.code() {
                partition_result.push(PartitionResult {
                    partition_id,
                    error_code,
                    error_message,
                });
            }
        }
        if !is_for_all || !partition_result.is_empty() {
            response
                .replica_election_results
                .push(ReplicaElectionResult {
                    topic,
                    partition_result,
                });
        }
    }
    response
}

async fn elect(
    context: &Context<'_>,
    topic: &str,
    partition: i32,
    kind: i8,
) -> Result<(), Refusal> {
    let broker = context.broker;
    let topic = broker
        .topics
        .get(topic)
        .filter(|topic| topic.indexes().contains(&partition));
    let topic = topic.ok_or_else(|| {
        (
            ErrorCode::UnknownTopicOrPartition,
            "no such partition".to_owned(),
        )
    })?;
    let Some(member) = &broker.member else {
        let (code, message) = match topic.partition(partition) {
            Ok(_) => (ErrorCode::ElectionNotNeeded, NOT_NEEDED),
            Err(_) if kind == PREFERRED => (ErrorCode::PreferredLeaderNotAvailable, OFF_LINE),
            Err(_) => (ErrorCode::EligibleLeadersNotAvailable, OFF_LINE),
        };
        return Err((code, message.to_owned()));
    };
    let id = TopicPartition {
        topic: topic.name.clone(),
        partition,
    };
    let elected = match kind {
        PREFERRED => requests::elect_preferred(member, &id).await,
        _ => requests::elect_unclean(member, &broker.config, &id).await,
    };
    elected.map_err(|error| (error.error_code(), in_full(&error)))
}
