//! `CreateTopics` 2–7.
//!
//! With one broker, the replication factor must be 1 or the default, and assignments must name only this
//! broker. Deviation from Apache Kafka: unsupported settings are refused (see `topic_config`), as are
//! settings of `__consumer_offsets` that would lose groups.

use std::{collections::HashMap, sync::Arc};

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    causes::in_full,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse,
        create_topics::{CreatableTopic, CreatableTopicConfigs, CreatableTopicResult},
    },
};

use super::{Context, describe_configs};
use crate::{cluster::topic_config::Overrides, pool::Failed, shared::Shared};

/// An error code and its message.
type Refusal = (ErrorCode, String);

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
    let name = TopicName::try_from(topic.name.clone())
        .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
    let partitions = partitions(&context.broker.config, &topic)?;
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
    let broker = Arc::clone(context.broker);
    let configs = describe(&broker, &overrides);
    let change = move || {
        if validate_only {
            return broker
                .topics
                .check_create(&name, partitions)
                .map(|()| uuid::Uuid::nil());
        }
        broker
            .topics
            .create(&name, partitions, overrides)
            .map(|topic| topic.topic_id)
    };
    let topic_id = context
        .broker
        .pool
        .run(change)
        .await
        .map_err(|Failed| failed())?;
    let topic_id = topic_id.map_err(|error| (error.error_code(), in_full(&error)))?;
    Ok(CreatableTopicResult {
        name: topic.name,
        topic_id,
        error_message: None,
        // The count is bounded by max_partitions and by the request's 32-bit field.
        num_partitions: i32::try_from(partitions).unwrap_or(i32::MAX),
        replication_factor: 1,
        configs: Some(configs),
        ..CreatableTopicResult::default()
    })
}

/// Validates the counts and assignments, and returns the requested number of partitions.
fn partitions(config: &crate::Config, topic: &CreatableTopic) -> Result<usize, Refusal> {
    if !topic.assignments.is_empty() {
        return assigned(config.node_id, topic);
    }
    match topic.replication_factor {
        1 => {}
        -1 => {}
        factor => {
            let message =
                format!("the replication factor must be 1, not {factor}: there is only one broker");
            return Err((ErrorCode::InvalidReplicationFactor, message));
        }
    }
    let wanted = match topic.num_partitions {
        -1 => config.num_partitions,
        wanted => wanted,
    };
    usize::try_from(wanted)
        .ok()
        .filter(|wanted| *wanted > 0)
        .ok_or_else(|| {
            (
                ErrorCode::InvalidPartitions,
                format!("the number of partitions must be positive, not {wanted}"),
            )
        })
}

fn assigned(node_id: i32, topic: &CreatableTopic) -> Result<usize, Refusal> {
    if topic.num_partitions != -1 || topic.replication_factor != -1 {
        let message = "with assignments, partitions and replication factor must be -1";
        return Err((ErrorCode::InvalidRequest, message.to_owned()));
    }
    let refuse = |message: &str| Err((ErrorCode::InvalidReplicaAssignment, message.to_owned()));
    let mut indexes: Vec<i32> = topic
        .assignments
        .iter()
        .map(|assignment| assignment.partition_index)
        .collect();
    indexes.sort_unstable();
    if !indexes.iter().copied().eq((0..).take(indexes.len())) {
        return refuse("partitions must be numbered from 0, each once");
    }
    if topic
        .assignments
        .iter()
        .any(|assignment| assignment.broker_ids != [node_id])
    {
        return refuse(&format!(
            "each partition must be assigned to node {node_id} alone"
        ));
    }
    Ok(indexes.len())
}

fn describe(broker: &Shared, overrides: &Overrides) -> Vec<CreatableTopicConfigs> {
    let configs = describe_configs::topic_values(&broker.config, overrides);
    let config = |described: describe_configs::Described| CreatableTopicConfigs {
        name: ByteString::from_static(described.name),
        read_only: described.is_ours(),
        value: Some(described.value.into()),
        config_source: described.source,
        is_sensitive: false,
    };
    configs.map(config).collect()
}

fn failed() -> Refusal {
    (
        ErrorCode::KafkaStorageError,
        "the change failed with an internal broker error".to_owned(),
    )
}
