//! `DescribeConfigs` 1–4: settings of topics and of this broker, under Apache Kafka's names.
//!
//! Deviation: only broker properties with a logferry equivalent are reported.

use std::fmt::Display;

use broker_common::quantity::millis;
use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        DescribeConfigsRequest, DescribeConfigsResponse,
        describe_configs::{
            DescribeConfigsResource, DescribeConfigsResourceResult, DescribeConfigsResult,
            DescribeConfigsSynonym,
        },
    },
    topic_settings::{MIN_FREE_BYTES, MIRROR_LAST_EPOCH},
};

use super::{Context, Operation, Resource, once_each};
use crate::{
    cluster::{
        file_store::MirrorOf,
        topic_config::{ConfigType, Effect, KEYS, MIRROR, Overrides, bytes_as_long, unlimited},
        topics::Topic,
    },
    config::{BrokerConfig, security::ListenerConfig},
};

/// Kind of resource: a topic.
pub(super) const TOPIC: i8 = 2;
/// Kind of resource: a broker.
pub(super) const BROKER: i8 = 4;
/// Kinds of resource that have no settings here.
const CLIENT_METRICS: i8 = 16;
const GROUP: i8 = 32;

/// Kafka's codes for the source of a value.
const FROM_TOPIC: i8 = 1;
const FROM_FILE: i8 = 4;
const FROM_DEFAULT: i8 = 5;

/// Returns the resource whose ACLs govern some settings.
pub(super) fn resource_of(kind: i8, name: &str) -> Resource<'_> {
    match kind {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        _ => Resource::Cluster,
    }
}

/// One setting and its value.
pub(super) struct DescribedConfig {
    /// Kafka's name.
    pub(super) name: &'static str,
    /// The value as text.
    pub(super) value: String,
    /// Kafka's code for the value's source.
    pub(super) source: i8,
    default: String,
    kind: ConfigType,
    documentation: String,
}

impl DescribedConfig {
    /// Returns true if Kafka lacks the setting. Such settings are described as read-only although they can be
    /// changed: tools that copy a topic's settings to Kafka leave read-only ones out.
    pub(super) fn is_ours(&self) -> bool {
        self.name.starts_with("logferry.")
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
            let values = topic_values(config, &topic.overrides);
            let values = values.chain(topic.mirror.as_ref().map(mirror_value));
            let values = values.chain(last_epoch_value(&topic));
            let values = values.filter(chosen);
            Ok(values
                .map(|described| {
                    let read_only = described.is_ours();
                    result(described, read_only, wants)
                })
                .collect())
        }
        BROKER if name.is_empty() || **name == *config.node_id.to_string() => {
            let values = broker_values(context).into_iter().filter(chosen);
            Ok(values
                .map(|described| result(described, true, wants))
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
    config: &BrokerConfig,
    overrides: &Overrides,
) -> impl Iterator<Item = DescribedConfig> {
    KEYS.iter().map(move |key| {
        let default = key.default(config);
        let value = overrides.get(key.name);
        let mut documentation = key.documentation.to_owned();
        if key.effect == Effect::Kept {
            documentation.push_str(" Stored and reported, but has no effect in this version.");
        }
        DescribedConfig {
            name: key.name,
            source: if value.is_some() {
                FROM_TOPIC
            } else {
                FROM_DEFAULT
            },
            value: value.unwrap_or(&default).to_owned(),
            default,
            kind: key.kind(),
            documentation,
        }
    })
}

/// The setting of a topic that is a mirror's copy.
fn mirror_value(mirror: &MirrorOf) -> DescribedConfig {
    DescribedConfig {
        name: MIRROR,
        value: mirror.cluster_id.clone(),
        source: FROM_TOPIC,
        default: String::new(),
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
        value: last.to_string(),
        source: FROM_DEFAULT,
        default: last.to_string(),
        kind: ConfigType::Int,
        documentation:
            "logferry only: the last leader epoch of the copied records; -1 until the promotion."
                .to_owned(),
    })
}

/// Kafka's name and type of a setting, and its value.
type BrokerSetting = (&'static str, ConfigType, String);

fn int(name: &'static str, value: impl Display) -> BrokerSetting {
    (name, ConfigType::Int, value.to_string())
}

fn long(name: &'static str, value: impl Display) -> BrokerSetting {
    (name, ConfigType::Long, value.to_string())
}

/// The settings of logs.
fn log_rows(config: &BrokerConfig) -> Vec<BrokerSetting> {
    vec![
        long("log.cleaner.backoff.ms", millis(config.compaction_interval)),
        long(
            "log.cleaner.dedupe.buffer.size",
            bytes_as_long(config.compaction_memory),
        ),
        (
            "log.dirs",
            ConfigType::List,
            Vec::from_iter(config.data_dirs().map(|path| path.to_string_lossy())).join(","),
        ),
        long("log.flush.interval.ms", millis(config.flush_interval)),
        long(
            "log.retention.bytes",
            unlimited(bytes_as_long(config.retention_bytes)),
        ),
        long(
            "log.retention.check.interval.ms",
            millis(config.retention_check_interval),
        ),
        long("log.retention.ms", unlimited(millis(config.retention_age))),
        long("log.roll.ms", millis(config.segment_age)),
        int("log.segment.bytes", config.segment_bytes.as_u64()),
        long(MIN_FREE_BYTES, bytes_as_long(config.min_free_bytes)),
    ]
}

fn broker_values(context: &Context<'_>) -> Vec<DescribedConfig> {
    let defaults = rows(&BrokerConfig::default(), |listener| listener.listen.clone());
    let (host, port) = context.advertised();
    let reached = format!("{host}:{port}");
    let values = rows(&context.broker.config, |listener| {
        let advertised = listener.advertised.as_deref().unwrap_or(&listener.listen);
        if listener.name == context.listener.name {
            reached.clone()
        } else {
            advertised.to_owned()
        }
    });
    let described =
        values
            .into_iter()
            .zip(defaults)
            .map(|((name, kind, value), (_, _, default))| DescribedConfig {
                name,
                source: if value == default {
                    FROM_DEFAULT
                } else {
                    FROM_FILE
                },
                value,
                default,
                kind,
                documentation: String::new(),
            });
    described.collect()
}

fn rows(
    config: &BrokerConfig,
    advertised: impl Fn(&ListenerConfig) -> String,
) -> Vec<BrokerSetting> {
    let listeners = config.all_listeners();
    let listed = |entry: &dyn Fn(&ListenerConfig) -> String| {
        let entries: Vec<String> = listeners.iter().map(entry).collect();
        entries.join(",")
    };
    let size = |size: bytesize::ByteSize| size.as_u64().to_string();
    let mut rows = vec![
        (
            "advertised.listeners",
            ConfigType::List,
            listed(&|listener| format!("{}://{}", listener.name, advertised(listener))),
        ),
        (
            "auto.create.topics.enable",
            ConfigType::Boolean,
            config.auto_create_topics.to_string(),
        ),
        long("connections.max.idle.ms", millis(config.idle_timeout)),
        int(
            "default.replication.factor",
            config
                .cluster
                .as_ref()
                .map_or(1, |cluster| cluster.replication_factor),
        ),
        int("fetch.max.bytes", size(config.fetch_max_bytes)),
        (
            "listeners",
            ConfigType::List,
            listed(&|listener| format!("{}://{}", listener.name, listener.listen)),
        ),
        int("max.connections", config.max_connections),
        int(
            "max.incremental.fetch.session.cache.slots",
            config.max_fetch_sessions,
        ),
        int("message.max.bytes", size(config.max_message_bytes)),
        int("min.insync.replicas", 1),
        int("node.id", config.node_id),
        int("num.partitions", config.num_partitions),
        long(
            "queued.max.request.bytes",
            size(config.request_bytes_in_flight),
        ),
        int("socket.request.max.bytes", size(config.max_request_bytes)),
    ];
    rows.extend(log_rows(config));
    rows.sort_by_key(|(name, _, _)| *name);
    rows
}

fn result(
    described: DescribedConfig,
    read_only: bool,
    wants: DescribeOptions,
) -> DescribeConfigsResourceResult {
    let DescribedConfig {
        name,
        value,
        source,
        default,
        kind,
        documentation,
    } = described;
    let name = ByteString::from_static(name);
    let synonym = |value: &str, source| DescribeConfigsSynonym {
        name: name.clone(),
        value: Some(value.into()),
        source,
    };
    let mut synonyms = Vec::new();
    if wants.synonyms {
        if source != FROM_DEFAULT {
            synonyms.push(synonym(&value, source));
        }
        synonyms.push(synonym(&default, FROM_DEFAULT));
    }
    DescribeConfigsResourceResult {
        value: Some(value.into()),
        read_only,
        config_source: source,
        is_sensitive: false,
        synonyms,
        config_type: kind.code(),
        documentation: wants.documentation.then(|| documentation.into()),
        name,
    }
}
