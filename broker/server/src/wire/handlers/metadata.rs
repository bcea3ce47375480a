//! Metadata 0–13: brokers, topics, leaders; with topic ids from 10, lookups by them from 12.
//!
//! If the configuration and the request allow it, an unknown topic is created before the response; Apache
//! Kafka first returns `LEADER_NOT_AVAILABLE`. Other deviations: all operations are reported as authorized,
//! and names that differ only in `.` and `_` do not collide.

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

use super::{Context, Operation, cluster_operations, once_each, topic_operations};
use crate::{
    cluster::{
        changes::{self, Shape, Wish},
        layout::Layout,
        topic_config::{CONSUMER_OFFSETS, Overrides},
        topics::{ChangeError, Topic, is_internal},
    },
    seldom::warn_seldom,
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
    let describe = |topic: &Topic| describe(topic, &layout, operations);
    let named = request
        .topics
        .filter(|named| version >= NULL_IS_ALL || !named.is_empty());
    let answers = match named {
        None => topics.all().iter().map(|topic| describe(topic)).collect(),
        Some(named) => {
            let may_create = version < SAYS_AUTO_CREATION || request.allow_auto_topic_creation;
            let may_create = may_create && context.broker.config.auto_create_topics;
            let named = once_each(named, |wanted| (wanted.topic_id, wanted.name.clone()));
            let mut answers = Vec::with_capacity(named.len());
            for wanted in named {
                answers.push(match find(context, version, &wanted, may_create).await {
                    Ok(topic) => describe(&topic),
                    Err(code) => unknown(wanted, code),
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
        cluster_authorized_operations: if ask_cluster && CLUSTER_OPERATIONS.contains(&version) {
            cluster_operations()
        } else {
            i32::MIN
        },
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
    if let Ok(topic) = context.topic(name, Operation::Describe) {
        return Ok(topic);
    }
    let name = TopicName::try_from(name.clone()).map_err(|_| ErrorCode::InvalidTopicException)?;
    if !may_create {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    create(context, name).await
}

async fn create(context: &Context<'_>, name: TopicName) -> Result<Arc<Topic>, ErrorCode> {
    let broker = context.broker;
    if name.as_str() == CONSUMER_OFFSETS {
        // Use the settings that groups need: default retention would delete them.
        broker.groups.make_topic().await?;
        let made = broker.topics.get(name.as_str());
        return made.ok_or(ErrorCode::UnknownTopicOrPartition);
    }
    if is_internal(name.as_str()) {
        return Err(ErrorCode::InvalidTopicException);
    }
    // Validated to be at least 1.
    let partitions = usize::try_from(broker.config.num_partitions).unwrap_or(1);
    let wish = Wish {
        name: name.clone(),
        shape: Shape::Spread {
            partitions,
            factor: None,
        },
        overrides: Overrides::default(),
        validate_only: false,
    };
    match changes::create(broker, wish).await {
        Ok(_) | Err(ChangeError::Exists { .. }) => broker
            .topics
            .get(name.as_str())
            .ok_or(ErrorCode::LeaderNotAvailable),
        Err(error) => {
            let cause = &error as &dyn std::error::Error;
            warn_seldom!(topic = %name, error = cause, "cannot create the topic");
            Err(error.error_code())
        }
    }
}

fn unknown(wanted: MetadataRequestTopic, code: ErrorCode) -> MetadataResponseTopic {
    // The name is null only for a lookup by id; earlier versions do not allow null.
    let by_id = !wanted.topic_id.is_nil() && code == ErrorCode::UnknownTopicId;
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

fn describe(topic: &Topic, layout: &Layout, operations: bool) -> MetadataResponseTopic {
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
        topic_authorized_operations: if operations {
            topic_operations()
        } else {
            i32::MIN
        },
        ..MetadataResponseTopic::default()
    }
}
