//! `DescribeTopicPartitions` 0: topics in the order of their names, a page of partitions at a time (KIP-966).
//!
//! The list of last known eligible replicas is always empty. A negative cursor gives
//! `INVALID_REQUEST` for every requested topic.

use std::{collections::BTreeSet, sync::Arc};

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
        describe_topic_partitions::{
            Cursor, DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic,
        },
    },
};

use super::{Context, Operation, Resource};
use crate::cluster::{metadata::Placement, topics::Topic};

/// Limit on partitions per response. Kafka: `max.request.partition.size.limit`.
const MAX_PARTITIONS: i32 = 2000;

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let limit = request.response_partition_limit.clamp(1, MAX_PARTITIONS);
    let cursor = request.cursor.map_or_else(Cursor::default, |at| *at);
    let names: BTreeSet<ByteString> = if request.topics.is_empty() {
        let all = context.visible_topics();
        all.iter()
            .map(|topic| topic.name.to_byte_string())
            .collect()
    } else {
        let named = request.topics.into_iter();
        named.map(|topic| topic.name).collect()
    };
    if cursor.partition_index < 0 {
        let refuse = |name| unknown(name, ErrorCode::InvalidRequest);
        return DescribeTopicPartitionsResponse {
            topics: names.into_iter().map(refuse).collect(),
            ..DescribeTopicPartitionsResponse::default()
        };
    }
    let layout = context.layout();
    let mut left = usize::try_from(limit).unwrap_or(1);
    let mut answer = DescribeTopicPartitionsResponse::default();
    let begin = |name: &ByteString| *name >= cursor.topic_name;
    for name in names.into_iter().filter(begin) {
        let topic = match find(context, &name) {
            Ok(topic) => topic,
            Err(code) => {
                let topic_authorized_operations = context.operations(
                    code != ErrorCode::TopicAuthorizationFailed,
                    Resource::Topic(&name),
                );
                answer.topics.push(DescribeTopicPartitionsResponseTopic {
                    topic_authorized_operations,
                    ..unknown(name, code)
                });
                continue;
            }
        };
        let first = if name == cursor.topic_name {
            cursor.partition_index
        } else {
            0
        };
        let rest = topic.indexes().filter(|index| *index >= first);
        let page: Vec<_> = rest.take(left + 1).collect();
        let more = page.get(left).copied();
        if let Some(partition_index) = more {
            answer.next_cursor = Some(Box::new(Cursor {
                topic_name: name.clone(),
                partition_index,
            }));
        }
        // If none of a topic's partitions fit, the topic starts the next page.
        if left > 0 {
            let partitions = page.iter().take(left);
            let partitions =
                partitions.map(|&index| partition(index, layout.placement(&topic, index)));
            answer.topics.push(DescribeTopicPartitionsResponseTopic {
                name: Some(name),
                topic_id: topic.public_id(),
                is_internal: topic.is_internal(),
                partitions: partitions.collect(),
                topic_authorized_operations: context
                    .operations(true, Resource::Topic(topic.name.as_str())),
                ..DescribeTopicPartitionsResponseTopic::default()
            });
        }
        if more.is_some() {
            break;
        }
        left -= page.len();
    }
    answer
}

fn find(context: &Context<'_>, name: &ByteString) -> Result<Arc<Topic>, ErrorCode> {
    let name = TopicName::try_from(name.clone()).map_err(|_| ErrorCode::InvalidTopicException)?;
    context.topic(name.as_str(), Operation::Describe)
}

fn unknown(name: ByteString, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name),
        ..DescribeTopicPartitionsResponseTopic::default()
    }
}

fn partition(
    partition_index: i32,
    placement: Placement,
) -> DescribeTopicPartitionsResponsePartition {
    DescribeTopicPartitionsResponsePartition {
        error_code: placement.error().code(),
        partition_index,
        leader_id: placement.leader.unwrap_or(-1),
        leader_epoch: placement.leader_epoch,
        replica_nodes: placement.replicas,
        isr_nodes: placement.isr,
        eligible_leader_replicas: Some(placement.eligible),
        last_known_elr: Some(Vec::new()),
        offline_replicas: placement.offline,
    }
}
