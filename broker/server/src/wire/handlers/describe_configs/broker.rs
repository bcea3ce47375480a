//! The settings of a broker under Apache Kafka's names. Only those with an equivalent here are reported.

use std::fmt::Display;

use broker_common::quantity::millis;
use broker_protocol::topic_settings::MIN_FREE_BYTES;

use super::{
    super::Context,
    layers::{DescribedConfig, dynamic_layers, fixed_layers},
};
use crate::{
    cluster::topic_config::{BROKER_NAMES, ConfigType, bytes_as_long, key, topic_key},
    config::{
        BrokerConfig,
        dynamic::{RATES, SettingScope},
        security::ListenerConfig,
    },
};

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
            "log.retention.check.interval.ms",
            millis(config.retention_check_interval),
        ),
        long(MIN_FREE_BYTES, bytes_as_long(config.min_free_bytes)),
    ]
}

/// Returns the settings of this broker, or the defaults that were set for all brokers.
pub(super) fn broker_values(context: &Context<'_>, scope: SettingScope) -> Vec<DescribedConfig> {
    let defaults = context.broker.topics.defaults();
    let (host, port) = context.advertised();
    let of_file = rows(&defaults.config, |listener| {
        if listener.name == context.listener.name {
            format!("{host}:{port}")
        } else {
            listener
                .advertised
                .clone()
                .unwrap_or_else(|| listener.listen.clone())
        }
    });
    let built_in = rows(&BrokerConfig::default(), |listener| listener.listen.clone());

    let mut described = Vec::new();
    for ((name, kind, value), (_, _, default)) in of_file.into_iter().zip(built_in) {
        let is_rate = RATES.contains(&name);
        let mut layers = dynamic_layers(&defaults, scope, name);
        if layers.is_empty() && (is_rate || scope == SettingScope::Cluster) {
            continue;
        }
        if scope != SettingScope::Cluster {
            layers.extend(fixed_layers(name, value, default));
        }
        described.push(DescribedConfig {
            name,
            layers,
            kind,
            is_read_only: !is_rate && topic_key(name).is_none(),
            documentation: String::new(),
        });
    }
    described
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
        int("node.id", config.node_id),
        int("num.partitions", config.num_partitions),
        long(
            "queued.max.request.bytes",
            size(config.request_bytes_in_flight),
        ),
        int("socket.request.max.bytes", size(config.max_request_bytes)),
    ];
    rows.extend(log_rows(config));
    rows.extend(RATES.map(|name| long(name, i64::MAX)));
    rows.extend(BROKER_NAMES.iter().filter_map(|(of_topic, name)| {
        let key = key(of_topic)?;
        Some((*name, key.kind(), key.default(config)))
    }));

    // The sort is stable, so a row of the broker itself replaces the default of a topic.
    rows.sort_by_key(|(name, _, _)| *name);
    rows.dedup_by_key(|(name, _, _)| *name);
    rows
}
