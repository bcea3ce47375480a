//! `CreateTopics` 2–7.
//!
//! On a single broker, the replication factor must be 1 or the default, and assignments must name only this
//! broker. Deviation from Apache Kafka: unsupported settings are refused (see `topic_config`), as are
//! settings of a state topic that would lose its state.

use std::collections::HashMap;

use broker_common::causes::in_full;
use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse,
        create_topics::{CreatableTopic, CreatableTopicConfigs, CreatableTopicResult},
    },
};

use super::{Context, Operation, Resource, describe_configs, refusal::Refusal};
use crate::{
    cluster::{
        changes::{self, ReplicaAssignment, TopicSpec},
        topic_config::Overrides,
    },
    shared::Shared,
};

pub(super) async fn handle(
    context: &Context<'_>,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let mut named: HashMap<ByteString, usize> = HashMap::new();
    for topic in &request.topics {
        *named.entry(topic.name.clone()).or_default() += 1;
    }
    let mut topics = Vec::with_capacity(named.len());
    for topic in request.topics {
        let times = named.insert(topic.name.clone(), 0);
        let name = topic.name.clone();
        let result = match times {
            // Already handled at its first occurrence.
            Some(0) => continue,
            Some(1) => create(context, topic, request.validate_only).await,
            _ => Err((ErrorCode::InvalidRequest, "duplicate topic name".to_owned())),
        };
        topics.push(
            result.unwrap_or_else(|(code, message)| CreatableTopicResult {
                name,
                error_code: code.code(),
                error_message: Some(message.into()),
                num_partitions: -1,
                replication_factor: -1,
                configs: None,
                ..CreatableTopicResult::default()
            }),
        );
    }
    CreateTopicsResponse {
        topics,
        ..CreateTopicsResponse::default()
    }
}

async fn create(
    context: &Context<'_>,
    topic: CreatableTopic,
    validate_only: bool,
) -> Result<CreatableTopicResult, Refusal> {
    context.require_of_topic(Operation::Create, &topic.name)?;
    let name = TopicName::try_from(topic.name.clone())
        .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let shape = shape(&context.broker.config, &topic)?;
    let settings = topic
        .configs
        .iter()
        .map(|config| (&*config.name, config.value.as_deref()));
    let overrides = Overrides::of(settings)
        .and_then(|overrides| {
            overrides.check_for(name.as_str(), &context.broker.config)?;
            Ok(overrides)
        })
        .map_err(|message| (ErrorCode::InvalidConfig, message))?;
    let spec = TopicSpec {
        name,
        shape,
        overrides,
        validate_only,
    };
    let created = changes::create(&context.broker.node, spec).await;
    let created = created.map_err(|error| (error.error_code(), in_full(&error)))?;
    let may_see = context.may(Operation::DescribeConfigs, Resource::Topic(&topic.name));
    let result = CreatableTopicResult {
        name: topic.name,
        topic_id: created.topic_id,
        error_message: None,
        ..CreatableTopicResult::default()
    };
    if !may_see {
        return Ok(CreatableTopicResult {
            topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
            ..result
        });
    }
    Ok(CreatableTopicResult {
        // The counts are bounded by max_partitions and by the request's fields.
        num_partitions: i32::try_from(created.partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(created.factor).unwrap_or(i16::MAX),
        configs: Some(describe(context.broker, &created.overrides)),
        ..result
    })
}

/// Validates the counts and the numbering of assignments.
fn shape(
    config: &crate::BrokerConfig,
    topic: &CreatableTopic,
) -> Result<ReplicaAssignment, Refusal> {
    if !topic.assignments.is_empty() {
        return assigned(topic);
    }
    let factor = match topic.replication_factor {
        -1 => None,
        factor @ 1.. => usize::try_from(factor).ok(),
        factor => {
            let message = format!("the replication factor must be positive, not {factor}");
            return Err((ErrorCode::InvalidReplicationFactor, message));
        }
    };
    let wanted = match topic.num_partitions {
        -1 => config.num_partitions,
        wanted => wanted,
    };
    usize::try_from(wanted)
        .ok()
        .filter(|wanted| *wanted > 0)
        .map(|partitions| ReplicaAssignment::Spread { partitions, factor })
        .ok_or_else(|| {
            (
                ErrorCode::InvalidPartitions,
                format!("the number of partitions must be positive, not {wanted}"),
            )
        })
}

fn assigned(topic: &CreatableTopic) -> Result<ReplicaAssignment, Refusal> {
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        let message = "with assignments, partitions and replication factor must be -1";
        return Err((ErrorCode::InvalidRequest, message.to_owned()));
    }
    let mut assignments: Vec<_> = topic.assignments.iter().collect();
    assignments.sort_unstable_by_key(|assignment| assignment.partition_index);
    if !(0..)
        .zip(&assignments)
        .all(|(index, assignment)| assignment.partition_index == index)
    {
        let message = "partitions must be numbered from 0, each once".to_owned();
        return Err((ErrorCode::InvalidReplicaAssignment, message));
    }
    Ok(ReplicaAssignment::Assigned(
        assignments
            .into_iter()
            .map(|assignment| assignment.broker_ids.clone())
            .collect(),
    ))
}

fn describe(broker: &Shared, overrides: &Overrides) -> Vec<CreatableTopicConfigs> {
    let configs = describe_configs::topic_values(broker.topics.defaults(), overrides);
    let config = |described: describe_configs::DescribedConfig| CreatableTopicConfigs {
        name: ByteString::from_static(described.name),
        read_only: described.is_read_only,
        value: Some(described.value().into()),
        config_source: described.source(),
        is_sensitive: false,
    };
    configs.map(config).collect()
}
