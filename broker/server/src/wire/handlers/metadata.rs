//! Metadata 0–13: brokers, topics, leaders; with topic ids from 10, lookups by them from 12.
//!
//! If the configuration and the request allow it, an unknown topic is created before the response; Apache
//! Kafka first returns `LEADER_NOT_AVAILABLE`. Another deviation: names that differ only in `.` and `_` do not collide.

use std::sync::Arc;

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        MetadataRequest, MetadataResponse,
        metadata::{
            MetadataRequestTopic, MetadataResponseBroker, MetadataResponsePartition,
            MetadataResponseTopic,
        },
    },
};

use super::{Context, Operation, Resource, once_each};
use crate::{
    cluster::{
        changes::{self, ReplicaAssignment, TopicSpec},
        metadata::ClusterMetadata,
        topic_config::{CONSUMER_OFFSETS, Overrides, TRANSACTION_STATE},
        topics::Topic,
    },
    error::change::ChangeError,
    rate_limited::warn_rate_limited,
};

/// First version in which "no topics" asks for none: before, it asked for all.
const NULL_IS_ALL: i16 = 1;
/// First version that says whether topics may be created.
const SAYS_AUTO_CREATION: i16 = 4;
/// Last version that asks for operations on the cluster.
const CLUSTER_OPERATIONS: std::ops::RangeInclusive<i16> = 8..=10;
/// First version that looks topics up by id.
const BY_ID: i16 = 12;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: MetadataRequest,
) -> MetadataResponse {
    let topics = &context.broker.topics;
    let layout = context.layout();
    let operations = request.include_topic_authorized_operations;
    let describe = |topic: &Topic| {
        describe(
            topic,
            &layout,
            context.operations(operations, Resource::Topic(topic.name.as_str())),
        )
    };
    let named = request
        .topics
        .filter(|named| version >= NULL_IS_ALL || !named.is_empty());
    let answers = match named {
        None => context
            .visible_topics()
            .iter()
            .map(|topic| describe(topic))
            .collect(),
        Some(named) => {
            let may_create = version < SAYS_AUTO_CREATION || request.allow_auto_topic_creation;
            let may_create = may_create && context.broker.config.auto_create_topics;
            let named = once_each(named, |wanted| (wanted.topic_id, wanted.name.clone()));
            let mut answers = Vec::with_capacity(named.len());
            for wanted in named {
                answers.push(match find(context, version, &wanted, may_create).await {
                    Ok(topic) => describe(&topic),
                    Err(code) => {
                        // As in Kafka, a client that may describe an absent topic learns its rights on it.
                        let name = wanted.name.as_deref().filter(|name| {
                            operations
                                && wanted.topic_id.is_nil()
                                && context.may(Operation::Describe, Resource::Topic(name))
                        });
                        let topic_authorized_operations = context
                            .operations(name.is_some(), Resource::Topic(name.unwrap_or_default()));
                        MetadataResponseTopic {
                            topic_authorized_operations,
                            ..unknown(version, wanted, code)
                        }
                    }
                });
            }
            answers
        }
    };
    let brokers = layout.nodes.into_iter().map(|node| MetadataResponseBroker {
        node_id: node.id,
        host: node.host.into(),
        port: node.port,
        rack: node.rack.map(Into::into),
    });
    let ask_cluster = request.include_cluster_authorized_operations;
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(topics.cluster_id().into()),
        controller_id: layout.controller,
        topics: answers,
        cluster_authorized_operations: context.operations(
            ask_cluster && CLUSTER_OPERATIONS.contains(&version),
            Resource::Cluster,
        ),
        ..MetadataResponse::default()
    }
}

async fn find(
    context: &Context<'_>,
    version: i16,
    wanted: &MetadataRequestTopic,
    may_create: bool,
) -> Result<Arc<Topic>, ErrorCode> {
    let by_id = !wanted.topic_id.is_nil();
    let Some(name) = wanted.name.as_ref().filter(|_| !by_id) else {
        if version < BY_ID || !by_id {
            return Err(ErrorCode::InvalidRequest);
        }
        return context.topic(wanted.topic_id, Operation::Describe);
    };
    match context.topic(name, Operation::Describe) {
        Err(ErrorCode::UnknownTopicOrPartition) => {}
        found => return found,
    }
    let name = TopicName::try_from(name.clone()).map_err(|_| ErrorCode::InvalidTopicException)?;
    if !may_create || context.broker.topics.is_reserved_for_copy(&name) {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    context
        .require_of_topic(Operation::Create, name.as_str())
        .map_err(|(code, _)| code)?;
    create(context, name).await
}

async fn create(context: &Context<'_>, name: TopicName) -> Result<Arc<Topic>, ErrorCode> {
    let broker = context.broker;
    // State topics need their own settings: default retention would delete their state.
    let made = match name.as_str() {
        CONSUMER_OFFSETS => Some(broker.groups.make_topic().await),
        TRANSACTION_STATE => Some(broker.transactions.make_topic().await),
        _ => None,
    };
    if let Some(made) = made {
        return made.and_then(|()| {
            broker
                .topics
                .get(name.as_str())
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        });
    }
    // Validated to be at least 1.
    let partitions = usize::try_from(broker.config.num_partitions).unwrap_or(1);
    let spec = TopicSpec {
        name: name.clone(),
        shape: ReplicaAssignment::Spread {
            partitions,
            factor: None,
        },
        overrides: Overrides::default(),
        validate_only: false,
    };
    match changes::create(&broker.node, spec).await {
        Ok(_) | Err(ChangeError::Exists { .. }) => broker
            .topics
            .get(name.as_str())
            .ok_or(ErrorCode::LeaderNotAvailable),
        Err(error) => {
            let cause = &error as &dyn std::error::Error;
            warn_rate_limited!(topic = %name, error = cause, "cannot create the topic");
            Err(error.error_code())
        }
    }
}

fn unknown(version: i16, wanted: MetadataRequestTopic, code: ErrorCode) -> MetadataResponseTopic {
    // The name is null only for a lookup by id; earlier versions do not allow null.
    let by_id = !wanted.topic_id.is_nil() && version >= BY_ID;
    MetadataResponseTopic {
        error_code: code.code(),
        name: if by_id {
            None
        } else {
            Some(wanted.name.unwrap_or_default())
        },
        topic_id: wanted.topic_id,
        ..MetadataResponseTopic::default()
    }
}

fn describe(topic: &Topic, layout: &ClusterMetadata, operations: i32) -> MetadataResponseTopic {
    let partitions = topic.indexes().map(|partition_index| {
        let placement = layout.placement(topic, partition_index);
        MetadataResponsePartition {
            error_code: placement.error().code(),
            partition_index,
            leader_id: placement.leader.unwrap_or(-1),
            leader_epoch: placement.leader_epoch,
            replica_nodes: placement.replicas,
            isr_nodes: placement.isr,
            offline_replicas: placement.offline,
        }
    });
    MetadataResponseTopic {
        name: Some(ByteString::from(topic.name.clone())),
        topic_id: topic.public_id(),
        is_internal: topic.is_internal(),
        partitions: partitions.collect(),
        topic_authorized_operations: operations,
        ..MetadataResponseTopic::default()
    }
}
