//! `DescribeConfigs` 1–4: settings of topics and of this broker, under Apache Kafka's names.

mod broker;
mod layers;

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{
            DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
            DescribeConfigsSynonym,
        },
    },
    topic_settings::MIRROR_LAST_EPOCH,
};

pub(super) use self::layers::DescribedConfig;
use self::{
    broker::broker_values,
    layers::{FROM_DEFAULT, FROM_TOPIC, Layer, dynamic_layers, fixed_layers},
};
use super::{Context, Operation, Resource, alter_broker_configs::scope_of, once_each};
use crate::{
    cluster::{
        file_store::MirrorOf,
        topic_config::{
            ConfigType, Effect, KEYS, MIN_ISR, MIRROR, Overrides, TopicDefaults, broker_name,
        },
        topics::Topic,
    },
    config::{BrokerConfig, dynamic::SettingScope},
};

/// Kind of resource: a topic.
pub(super) const TOPIC: i8 = 2;
/// Kind of resource: a broker.
pub(super) const BROKER: i8 = 4;
/// Kinds of resource that have no settings here.
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// Returns the resource whose ACLs govern some settings.
pub(super) fn resource_of(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

pub(super) fn handle(
    context: &Context<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let wants = DescribeOptions {
        synonyms: request.include_synonyms,
        documentation: request.include_documentation,
    };
    let resources = once_each(request.resources, |resource| {
        (resource.resource_type, resource.resource_name.clone())
    });
    let results = resources.into_iter().map(|resource| {
        let described = describe(context, &resource, wants);
        let answer = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            error_message: None,
            ..DescribeConfigsResult::default()
        };
        match described {
            Ok(configs) => DescribeConfigsResult { configs, ..answer },
            Err((code, message)) => DescribeConfigsResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..answer
            },
        }
    });
    DescribeConfigsResponse {
        results: results.collect(),
        ..DescribeConfigsResponse::default()
    }
}

#[derive(Clone, Copy)]
struct DescribeOptions {
    synonyms: bool,
    documentation: bool,
}

fn describe(
    context: &Context<'_>,
    resource: &DescribeConfigsResource,
    wants: DescribeOptions,
) -> Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)> {
    context.require(
        Operation::DescribeConfigs,
        resource_of(resource.resource_type, &resource.resource_name),
    )?;
    let config = &context.broker.config;
    let name = &resource.resource_name;
    // Null and an empty list ask for all, as in Kafka.
    let wanted = resource
        .configuration_keys
        .as_ref()
        .filter(|keys| !keys.is_empty());
    let chosen = |described: &DescribedConfig| {
        wanted.is_none_or(|keys| keys.iter().any(|key| **key == *described.name))
    };
    match resource.resource_type {
        TOPIC => {
            TopicName::try_from(name.clone())
                .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
            let topic = context.topic(name, Operation::DescribeConfigs);
            let topic = topic.map_err(|code| (code, "no such topic".to_owned()))?;
            let values = topic_values(
                context
                    .broker
                    .topics
                    .defaults()
                    .for_topic(name, topic.mirror.as_ref()),
                &topic.overrides,
            );
            let values = values.chain(topic.mirror.as_ref().map(mirror_value));
            let values = values.chain(last_epoch_value(&topic));
            Ok(values
                .filter(chosen)
                .map(|described| result(described, wants))
                .collect())
        }
        BROKER if name.is_empty() || **name == *config.node_id.to_string() => {
            let values = broker_values(context, scope_of(name)?).into_iter();
            Ok(values
                .filter(chosen)
                .map(|described| result(described, wants))
                .collect())
        }
        BROKER => {
            let message = format!("this is node {}, not {name}", config.node_id);
            Err((ErrorCode::InvalidRequest, message))
        }
        CLIENT_METRICS | GROUP => Ok(Vec::new()),
        other => {
            let message = format!("resources of type {other} have no settings on this broker");
            Err((ErrorCode::InvalidRequest, message))
        }
    }
}

/// All settings of a topic with these overrides.
pub(super) fn topic_values(
    defaults: TopicDefaults,
    overrides: &Overrides,
) -> impl Iterator<Item = DescribedConfig> {
    let built_in = BrokerConfig::default();
    let here = SettingScope::Broker(defaults.config.node_id);
    KEYS.iter().map(move |key| {
        let own = overrides.get(key.name).map(|value| Layer {
            name: key.name,
            value: value.to_owned(),
            source: FROM_TOPIC,
        });
        let mut layers = Vec::from_iter(own);

        let of_broker = broker_name(key.name);
        layers.extend(
            of_broker
                .into_iter()
                .flat_map(|name| dynamic_layers(&defaults, here, name)),
        );
        let [of_file, default] = [&*defaults.config, &built_in].map(|config| match key.name {
            MIN_ISR => overrides.built_in_min_isr().to_string(),
            _ => key.default(config),
        });
        layers.extend(fixed_layers(
            of_broker.unwrap_or(key.name),
            of_file,
            default,
        ));

        let mut documentation = key.documentation.to_owned();
        if key.effect == Effect::Kept {
            documentation.push_str(" Stored and reported, but has no effect in this version.");
        }
        DescribedConfig {
            name: key.name,
            is_read_only: key.name.starts_with("logferry."),
            layers,
            kind: key.kind(),
            documentation,
        }
    })
}

/// The setting of a topic that is a mirror's copy.
fn mirror_value(mirror: &MirrorOf) -> DescribedConfig {
    DescribedConfig {
        name: MIRROR,
        is_read_only: true,
        layers: vec![Layer { name: MIRROR, value: mirror.cluster_id.clone(), source: FROM_TOPIC }],
        kind: ConfigType::Text,
        documentation: "logferry only: the source cluster of this mirrored topic. Delete the setting to promote the topic."
            .to_owned(),
    }
}

/// The setting by which a reader from a copy's source finds the end of the copied records in a cluster.
fn last_epoch_value(topic: &Topic) -> Option<DescribedConfig> {
    let origin = &topic.view.as_ref()?.origin;
    let last = match origin.mirror {
        Some(_) => -1,
        None => origin.promoted_in? - 1,
    };
    Some(DescribedConfig {
        name: MIRROR_LAST_EPOCH,
        is_read_only: true,
        layers: vec![Layer {
            name: MIRROR_LAST_EPOCH,
            value: last.to_string(),
            source: FROM_DEFAULT,
        }],
        kind: ConfigType::Int,
        documentation:
            "logferry only: the last leader epoch of the copied records; -1 until the promotion."
                .to_owned(),
    })
}

fn result(described: DescribedConfig, wants: DescribeOptions) -> DescribeConfigsResourceResult {
    let synonym = |layer: &Layer| DescribeConfigsSynonym {
        name: ByteString::from_static(layer.name),
        value: Some(layer.value.as_str().into()),
        source: layer.source,
    };
    let shown = described.layers.iter().filter(|_| wants.synonyms);
    DescribeConfigsResourceResult {
        name: ByteString::from_static(described.name),
        value: Some(described.value().into()),
        read_only: described.is_read_only,
        config_source: described.source(),
        is_sensitive: false,
        synonyms: shown.map(synonym).collect(),
        config_type: described.kind.code(),
        documentation: wants.documentation.then(|| described.documentation.into()),
    }
}
