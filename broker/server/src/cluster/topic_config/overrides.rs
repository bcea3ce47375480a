//! Topic-level overrides of the broker's defaults.

use std::collections::BTreeMap;

use broker_protocol::topic_settings::MIRROR_RETENTION;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::{CONSUMER_OFFSETS, EffectiveSettings, MIN_ISR, TRANSACTION_STATE, keys};
use crate::config::{
    BrokerConfig,
    dynamic::{DynamicSettings, SettingScope},
};

/// The default of `min.insync.replicas` for a topic with three or more replicas.
const SAFE_MIN_ISR: usize = 2;

/// A topic's validated overrides. Serialized as a map from name to value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    try_from = "BTreeMap<String, String>",
    into = "BTreeMap<String, String>"
)]
pub(crate) struct Overrides {
    values: BTreeMap<String, String>,
    /// True if `min.insync.replicas` is not set, and is [`SAFE_MIN_ISR`] unless the cluster has another default. It is
    /// serialized as a setting with that number, so that brokers before 0.11.0 keep to it.
    pub(crate) has_safe_min_isr: bool,
}

impl Overrides {
    /// Builds overrides from name-value pairs.
    ///
    /// # Errors
    /// The `INVALID_CONFIG` message for the first unknown, malformed or null setting.
    pub(crate) fn of<'a>(
        settings: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, String> {
        let mut overrides = Self::default();
        for (name, value) in settings {
            let Some(value) = value else {
                return Err(format!("null value not supported for topic config {name}"));
            };
            overrides.set(name, value)?;
        }
        Ok(overrides)
    }

    /// Sets or replaces one value.
    ///
    /// # Errors
    /// The `INVALID_CONFIG` message for an unknown or malformed setting. Nothing is changed.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let key = keys::key(name).ok_or_else(|| format!("unknown topic config name: {name}"))?;
        let value = key.normalised(value);
        key.check(&value)?;
        self.values.insert(name.to_owned(), value);
        Ok(())
    }

    /// Gives a setting the value that it has in `other`, which may be the default.
    pub(crate) fn copy_from(&mut self, other: &Self, name: &str) {
        match other.get(name) {
            Some(value) => self.values.insert(name.to_owned(), value.to_owned()),
            None => self.values.remove(name),
        };
    }

    /// Reverts a setting to the broker's default.
    pub(crate) fn remove(&mut self, name: &str) {
        self.values.remove(name);
    }

    /// The topic's own value, if it has one.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Returns the `min.insync.replicas` of a topic without a setting and without a default of the cluster.
    pub(crate) const fn built_in_min_isr(&self) -> usize {
        if self.has_safe_min_isr {
            SAFE_MIN_ISR
        } else {
            1
        }
    }

    /// Returns the `min.insync.replicas` in effect. A default never asks for more than the topic's `replicas`.
    pub(crate) fn min_isr(&self, dynamic: &DynamicSettings, replicas: usize) -> usize {
        let number = |text: &str| text.trim().parse::<usize>().ok();
        let of_cluster = dynamic.get(SettingScope::Cluster, MIN_ISR).and_then(number);
        let default = of_cluster.unwrap_or_else(|| self.built_in_min_isr());
        self.get(MIN_ISR)
            .and_then(number)
            .unwrap_or_else(|| default.min(replicas.max(1)))
    }

    /// Returns true if there are no overrides.
    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Checks the settings against each other and against the kind of topic.
    ///
    /// # Errors
    /// The `INVALID_CONFIG` message.
    pub(crate) fn check_for(&self, topic: &str, config: &BrokerConfig) -> Result<(), String> {
        self.check_lags()?;
        match topic {
            CONSUMER_OFFSETS => {
                self.check_state_topic(topic, "committed offsets and groups", config)
            }
            TRANSACTION_STATE => self.check_state_topic(topic, "transactions", config),
            _ => Ok(()),
        }
    }

    fn check_lags(&self) -> Result<(), String> {
        let (least, most) = ("min.compaction.lag.ms", "max.compaction.lag.ms");
        let whole = |name| self.get(name)?.trim().parse::<i64>().ok();
        match (whole(least), whole(most)) {
            (Some(at_least), Some(at_most)) if at_least > at_most => Err(format!(
                "{least} ({at_least}) must not be above {most} ({at_most})"
            )),
            _ => Ok(()),
        }
    }

    /// Refuses settings that would lose a coordinator's state, which Apache Kafka allows.
    fn check_state_topic(
        &self,
        topic: &str,
        content: &str,
        config: &BrokerConfig,
    ) -> Result<(), String> {
        let settings = EffectiveSettings {
            config,
            overrides: self,
        };
        if !settings.cleanup("compact") || settings.cleanup("delete") {
            return Err(format!(
                "cleanup.policy of {topic} must be compact, and must be included when all settings are replaced: \
                 otherwise retention would delete {content}"
            ));
        }
        let (bytes, least) = (
            settings.size("max.message.bytes"),
            config.max_message_bytes.as_u64(),
        );
        if bytes < least {
            return Err(format!(
                "max.message.bytes of {topic} ({bytes}) must not be below the broker's \
                 max_message_bytes ({least}): writes of {content} would be refused"
            ));
        }
        Ok(())
    }
}

impl TryFrom<BTreeMap<String, String>> for Overrides {
    type Error = String;

    fn try_from(settings: BTreeMap<String, String>) -> Result<Self, String> {
        let mut overrides = Self::default();
        for (name, value) in settings {
            match overrides.set(&name, &value) {
                // Earlier builds stored any text here, and nothing in the broker depends on it.
                Err(problem) if name == MIRROR_RETENTION => {
                    warn!(problem, "dropping a stored topic setting");
                }
                set => set?,
            }
        }
        Ok(overrides)
    }
}

impl From<Overrides> for BTreeMap<String, String> {
    fn from(overrides: Overrides) -> Self {
        let mut values = overrides.values;
        if overrides.has_safe_min_isr {
            values
                .entry(MIN_ISR.to_owned())
                .or_insert_with(|| SAFE_MIN_ISR.to_string());
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overrides(settings: &[(&str, &str)]) -> Overrides {
        Overrides::of(settings.iter().map(|(name, value)| (*name, Some(*value)))).unwrap()
    }

    #[test]
    fn bad_settings_are_refused_with_the_valid_values() {
        for (name, value, part) in [
            ("retention.ms", "-2", "from -1"),
            ("retention.ms", "soon", "whole number"),
            ("max.message.bytes", "2147483648", "to 2147483647"),
            ("cleanup.policy", "shred", "list of delete, compact"),
            ("compression.type", "brotli", "one of producer"),
            ("message.timestamp.type", "createtime", "CreateTime"),
            ("min.cleanable.dirty.ratio", "1.5", "from 0 to 1"),
            ("preallocate", "yes", "true or false"),
            ("retention.minutes", "3", "unknown topic config name"),
        ] {
            let error = Overrides::of([(name, Some(value))]).unwrap_err();
            assert!(error.contains(part), "{name}={value}: {error}");
        }
        let error = Overrides::of([("retention.ms", None)]).unwrap_err();
        assert!(error.contains("null"), "{error}");
    }

    #[test]
    fn a_refused_value_leaves_the_one_that_was_there() {
        let mut kept = overrides(&[("retention.ms", "5")]);
        assert!(kept.set("retention.ms", "soon").is_err());
        assert_eq!(kept.get("retention.ms"), Some("5"));
        kept.remove("retention.ms");
        assert!(kept.is_empty());
    }

    #[test]
    fn settings_that_contradict_each_other_are_refused() {
        let lags = |least, most| {
            let settings = [
                ("min.compaction.lag.ms", least),
                ("max.compaction.lag.ms", most),
            ];
            overrides(&settings).check_for("orders", &BrokerConfig::default())
        };
        assert_eq!(lags("5", "5"), Ok(()));
        let error = lags("6", "5").unwrap_err();
        assert!(error.contains("min.compaction.lag.ms (6)"), "{error}");
    }

    #[test]
    fn settings_that_would_lose_groups_are_refused_of_their_topic() {
        let config = BrokerConfig::default();
        let checked =
            |settings: &[(&str, &str)]| overrides(settings).check_for(CONSUMER_OFFSETS, &config);
        let compact = ("cleanup.policy", "compact");
        assert_eq!(checked(&[compact]), Ok(()));
        assert_eq!(checked(&[compact, ("retention.ms", "1")]), Ok(()));
        assert_eq!(
            checked(&[compact, ("max.message.bytes", "8000000")]),
            Ok(())
        );
        for (refused, part) in [
            (vec![], "must be compact"),
            (vec![("cleanup.policy", "delete")], "must be compact"),
            (
                vec![("cleanup.policy", "compact,delete")],
                "must be compact",
            ),
            (
                vec![compact, ("max.message.bytes", "1000")],
                "(1000) must not be below",
            ),
        ] {
            let error = checked(&refused).unwrap_err();
            assert!(error.contains(part), "{refused:?}: {error}");
        }
    }
}
