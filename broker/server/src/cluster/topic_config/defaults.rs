//! The values of the settings that a topic does not set itself.

use std::sync::Arc;

use broker_client::description::overrides_default;
use broker_protocol::topic_settings::RESTORE_SOURCE_PREFIX;

use super::{ConfigKey, MIN_ISR, Overrides, TopicConfig, UNCLEAN_ELECTION, is_internal, key};
use crate::cluster::file_store::MirrorOf;
use crate::config::{
    BrokerConfig,
    dynamic::{DynamicSettings, RATES, SettingValues},
};

/// The settings of topics that have a default among a broker's settings, each with Kafka's name for that.
pub(crate) const BROKER_NAMES: [(&str, &str); 28] = [
    ("cleanup.policy", "log.cleanup.policy"),
    ("compression.gzip.level", "compression.gzip.level"),
    ("compression.lz4.level", "compression.lz4.level"),
    ("compression.type", "compression.type"),
    ("compression.zstd.level", "compression.zstd.level"),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms"),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms"),
    ("flush.messages", "log.flush.interval.messages"),
    ("flush.ms", "log.flush.interval.ms"),
    ("index.interval.bytes", "log.index.interval.bytes"),
    ("local.retention.bytes", "log.local.retention.bytes"),
    ("local.retention.ms", "log.local.retention.ms"),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("max.message.bytes", "message.max.bytes"),
    (
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
    ),
    (
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
    ),
    ("message.timestamp.type", "log.message.timestamp.type"),
    (
        "min.cleanable.dirty.ratio",
        "log.cleaner.min.cleanable.ratio",
    ),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms"),
    (MIN_ISR, MIN_ISR),
    ("preallocate", "log.preallocate"),
    ("retention.bytes", "log.retention.bytes"),
    ("retention.ms", "log.retention.ms"),
    ("segment.bytes", "log.segment.bytes"),
    ("segment.index.bytes", "log.index.size.max.bytes"),
    ("segment.jitter.ms", "log.roll.jitter.ms"),
    ("segment.ms", "log.roll.ms"),
    (UNCLEAN_ELECTION, UNCLEAN_ELECTION),
];

/// The controller and the leaders must agree on these, so no broker may have a value of its own.
pub(crate) const CLUSTER_WIDE: [&str; 2] = [MIN_ISR, UNCLEAN_ELECTION];

/// Returns the name of the broker's setting that gives a topic's setting its default.
pub(crate) fn broker_name(topic_setting: &str) -> Option<&'static str> {
    let found = BROKER_NAMES.iter().find(|(own, _)| *own == topic_setting);
    found.map(|(_, of_broker)| *of_broker)
}

/// Returns the setting of topics to which a broker's setting gives the default.
pub(crate) fn topic_key(broker_setting: &str) -> Option<&'static ConfigKey> {
    let (own, _) = BROKER_NAMES
        .iter()
        .find(|(_, name)| *name == broker_setting)?;
    key(own)
}

/// The defaults of one broker at one moment.
#[derive(Debug, Clone)]
pub(crate) struct TopicDefaults {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) dynamic: Arc<DynamicSettings>,
}

impl TopicDefaults {
    /// Returns the defaults that count for a topic, which is a copy if it has a `mirror`.
    ///
    /// A coordinator's topic takes only those about replicas, because a limit that is meant for other topics could lose its
    /// state. A copy takes a longer retention too, but nothing by which it would keep less than its source.
    pub(crate) fn for_topic(&self, topic: &str, mirror: Option<&MirrorOf>) -> Self {
        let is_copy =
            mirror.is_some_and(|source| !source.cluster_id.starts_with(RESTORE_SOURCE_PREFIX));
        if self.dynamic.is_empty() || !(is_copy || is_internal(topic)) {
            return self.clone();
        }

        let suits_copy = |name: &str, value: &str| {
            topic_key(name)
                .is_some_and(|key| !overrides_default(key.name, &key.default(&self.config), value))
        };
        let mut dynamic = DynamicSettings::clone(&self.dynamic);
        dynamic.retain(|name, value| {
            CLUSTER_WIDE.contains(&name) || (is_copy && suits_copy(name, value))
        });
        Self {
            config: Arc::clone(&self.config),
            dynamic: Arc::new(dynamic),
        }
    }

    /// Returns true if a copy needs this value as its own, because some broker has another default or could return to one.
    pub(crate) fn must_override(&self, key: &ConfigKey, value: &str) -> bool {
        let of_file = key.default(&self.config);
        let dynamic = broker_name(key.name)
            .into_iter()
            .flat_map(|name| self.dynamic.all_values(name));
        dynamic
            .chain([&of_file])
            .any(|default| overrides_default(key.name, value, default))
    }

    fn dynamic_value(&self, topic_setting: &str) -> Option<&str> {
        self.dynamic
            .in_effect(self.config.node_id, broker_name(topic_setting)?)
    }

    /// Returns the value of a topic that does not set it.
    pub(crate) fn value(&self, key: &ConfigKey) -> String {
        self.dynamic_value(key.name)
            .map_or_else(|| key.default(&self.config), str::to_owned)
    }

    /// Returns a topic's settings ready for use. `replicas` is its smallest number of replicas.
    pub(crate) fn apply(&self, own: &Overrides, replicas: usize) -> TopicConfig {
        let mut all = own.clone();
        for (name, _) in BROKER_NAMES {
            if let Some(value) = self.dynamic_value(name).filter(|_| own.get(name).is_none()) {
                // The value was checked when it was stored.
                drop(all.set(name, value));
            }
        }

        let mut config = TopicConfig::new(&self.config, &all);
        config.min_insync_replicas = own.min_isr(&self.dynamic, replicas);
        config
    }
}

/// Checks all values of a scope, and returns them as Kafka reads them.
///
/// # Errors
/// The message for the first setting that is unknown, cannot change at run time, or has an invalid value.
pub(crate) fn checked_values(
    config: &BrokerConfig,
    values: SettingValues,
) -> Result<SettingValues, String> {
    let mut checked = SettingValues::new();
    let mut as_of_topic = Overrides::default();
    for (name, value) in values {
        let value = if let Some(key) = topic_key(&name) {
            as_of_topic
                .set(key.name, &value)
                .map_err(|why| format!("{name} is the default of topics: {why}"))?;
            key.normalised(&value)
        } else if RATES.contains(&name.as_str()) {
            let rate = value.trim().parse::<i64>().ok().filter(|rate| *rate > 0);
            rate.ok_or_else(|| format!("{name} must be a number of bytes per second above 0"))?
                .to_string()
        } else {
            return Err(format!(
                "{} cannot be changed while the broker runs. That is possible for the throttles, and for the defaults of \
                 a topic's settings under their main names, such as log.retention.ms. For other settings, change the \
                 configuration file and restart the broker",
                name.escape_debug()
            ));
        };
        checked.insert(name, value);
    }
    as_of_topic.check_for("", config)?;
    Ok(checked)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::dynamic::SettingScope;

    fn defaults(scopes: &[(SettingScope, &str, &str)]) -> TopicDefaults {
        let mut dynamic = DynamicSettings::default();
        for (scope, name, value) in scopes {
            let mut values = dynamic.values(*scope);
            values.insert((*name).to_owned(), (*value).to_owned());
            dynamic.replace(*scope, values);
        }
        TopicDefaults {
            config: Arc::default(),
            dynamic: Arc::new(dynamic),
        }
    }

    #[test]
    fn a_topic_precedes_its_broker_which_precedes_the_cluster() {
        let here = SettingScope::Broker(BrokerConfig::default().node_id);
        let defaults = defaults(&[
            (SettingScope::Cluster, "log.retention.ms", "1"),
            (SettingScope::Cluster, "log.retention.bytes", "1"),
            (SettingScope::Cluster, "message.max.bytes", "1"),
            (here, "log.retention.bytes", "2"),
            (here, "message.max.bytes", "2"),
            (SettingScope::Broker(99), "log.retention.ms", "99"),
        ]);
        let own = Overrides::of([("max.message.bytes", Some("3"))]).unwrap();

        let log = defaults.apply(&own, 1).log;
        assert_eq!(
            (log.retention_ms, log.retention_bytes, log.max_batch_bytes),
            (Some(1), Some(2), 3)
        );
        let of_groups = defaults
            .for_topic("__consumer_offsets", None)
            .apply(&Overrides::default(), 1)
            .log;
        assert!(of_groups.max_batch_bytes > 1_000_000);
    }

    #[test]
    fn a_default_asks_for_no_more_replicas_than_a_topic_has() {
        let defaults = defaults(&[(SettingScope::Cluster, MIN_ISR, "2")]);
        let wanted = |own: &Overrides, replicas| defaults.apply(own, replicas).min_insync_replicas;
        assert_eq!(
            [1, 2, 3].map(|replicas| wanted(&Overrides::default(), replicas)),
            [1, 2, 2]
        );
        assert_eq!(
            wanted(&Overrides::of([(MIN_ISR, Some("3"))]).unwrap(), 1),
            3
        );
    }
}
