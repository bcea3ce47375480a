//! Describes a topic apart from its records, so that mirrors, backups and restores agree on it.

use std::collections::BTreeMap;

use broker_protocol::ids::TopicName;
use broker_protocol::topic_settings::{MIRROR, RESTORED_ENDS};

use crate::{Retention, TopicOrigin, TopicSetting};

/// The settings that decide which records a topic accepts and keeps. They go with a topic even if it only inherits them.
/// The others tune a cluster's disks and replicas, so there each cluster keeps its own defaults.
const PORTABLE_DEFAULTS: [&str; 14] = [
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
];

/// The predecessor of `message.timestamp.before.max.ms`, which Kafka 4 lacks. It matters only if it sets a limit.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";

/// The endings of the names that Kafka Streams gives to the topics which it purges. The last two serve foreign-key joins.
const PURGED_SUFFIXES: [&str; 3] = [
    "-repartition",
    "-subscription-registration-topic",
    "-subscription-response-topic",
];

/// A topic's nature, as its name and its settings show it.
#[derive(Debug, Clone, Copy)]
pub struct TopicDescription<'a> {
    name: &'a TopicName,
    settings: &'a [TopicSetting],
}

impl<'a> TopicDescription<'a> {
    /// Takes all of a topic's settings, including its defaults.
    #[must_use]
    pub const fn new(name: &'a TopicName, settings: &'a [TopicSetting]) -> Self {
        Self { name, settings }
    }

    /// Returns the value in effect; `None` if it is unknown or empty.
    #[must_use]
    pub fn value(&self, name: &str) -> Option<&'a str> {
        TopicSetting::value_in(self.settings, name).filter(|value| !value.is_empty())
    }

    /// Returns the settings that the topic sets itself.
    #[must_use]
    pub fn own_settings(&self) -> BTreeMap<String, String> {
        self.values(|setting| setting.set)
    }

    /// Returns the defaults of its cluster that the topic needs to behave alike in another one.
    #[must_use]
    pub fn inherited_settings(&self) -> BTreeMap<String, String> {
        let limits_times = |setting: &TopicSetting| {
            setting.name == TIMESTAMP_DIFFERENCE && setting.value != Some(i64::MAX.to_string())
        };
        self.values(|setting| {
            !setting.set && (PORTABLE_DEFAULTS.contains(&&*setting.name) || limits_times(setting))
        })
    }

    fn values(&self, is_wanted: impl Fn(&TopicSetting) -> bool) -> BTreeMap<String, String> {
        let wanted = self.settings.iter().filter(|setting| is_wanted(setting));
        wanted
            .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
            .collect()
    }

    /// Returns true if only the last record of each key is certain to stay.
    #[must_use]
    pub fn is_compacted(&self) -> bool {
        self.value("cleanup.policy")
            .is_some_and(|policy| policy.contains("compact"))
    }

    /// Returns the time for which a compacted topic keeps a tombstone; `None` for any other topic.
    #[must_use]
    pub fn tombstone_retention_ms(&self) -> Option<i64> {
        let retention_ms = self.value("delete.retention.ms")?.parse().ok();
        retention_ms.filter(|_| self.is_compacted())
    }

    /// Returns the id of the cluster from which a mirror fills the topic.
    #[must_use]
    pub fn copied_from(&self) -> Option<&'a str> {
        self.value(MIRROR)
            .filter(|_| !TopicSetting::is_being_restored(self.settings))
    }

    /// Returns the offset up to which a restore has filled a partition; 0 if none has.
    #[must_use]
    pub fn restored_end(&self, partition: i32) -> i64 {
        let ends = self.value(RESTORED_ENDS).unwrap_or_default().split(',');
        let end = (0..).zip(ends).find(|(number, _)| *number == partition);
        end.and_then(|(_, end)| end.parse().ok()).unwrap_or(0)
    }

    /// Returns true if an application deletes the records once it has processed them, so that missing ones are no loss.
    #[must_use]
    pub fn is_purged(&self) -> bool {
        let origin = TopicOrigin::of_copy(self.name, self.settings);
        let name = origin.as_ref().map_or(self.name, |origin| &origin.topic);
        let has_suffix = PURGED_SUFFIXES
            .iter()
            .any(|suffix| name.as_str().ends_with(suffix));

        // Kafka Streams turns the retention off, which tells its topics from others with such a name. A copy with a
        // retention of its own no longer shows that.
        let retention = Retention::of(self.settings);
        let has_no_expiry = self.value("retention.ms").is_some() && retention.ms.is_none();
        let hides_retention = self.copied_from().is_some() && !retention.follows_source;
        has_suffix && !self.is_compacted() && (has_no_expiry || hides_retention)
    }
}

/// Returns true if a copy must override its cluster's `default` with the value that its source has `inherited`.
///
/// A longer retention of the copy's cluster stays, because that is a common reason to have the copy.
#[must_use]
pub fn overrides_default(name: &str, inherited: &str, default: &str) -> bool {
    let limit = |text: &str| text.parse().unwrap_or(u64::MAX);
    match name {
        "retention.ms" | "retention.bytes" => limit(inherited) > limit(default),
        _ => inherited != default,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_purged(name: &str, settings: &[(&str, &str)]) -> bool {
        let settings = Vec::from_iter(settings.iter().map(|(name, value)| TopicSetting {
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
            set: true,
        }));
        TopicDescription::new(&name.parse().unwrap(), &settings).is_purged()
    }

    #[test]
    fn a_purged_topic_has_both_the_name_and_the_retention_of_kafka_streams() {
        let for_ever = ("retention.ms", "-1");
        let a_second = ("retention.ms", "1000");
        assert!(is_purged("app-by-word-repartition", &[for_ever]));
        assert!(!is_purged("app-by-word-repartition", &[a_second]));
        assert!(!is_purged("app-by-word-repartition", &[]));
        assert!(!is_purged("app-counts-changelog", &[for_ever]));

        let origin = ("logferry.mirror.origin", "dc1/app-repartition");
        let copy = [a_second, (MIRROR, "dc1"), origin];
        assert!(is_purged("app-repartition.dc1", &copy));
    }

    #[test]
    fn an_inherited_retention_never_shortens_that_of_the_copy() {
        for (name, inherited, default, overrides) in [
            ("retention.ms", "30", "7", true),
            ("retention.ms", "-1", "7", true),
            ("retention.ms", "7", "30", false),
            ("retention.bytes", "7", "-1", false),
            ("segment.ms", "7", "30", true),
            ("segment.ms", "7", "7", false),
        ] {
            let found = overrides_default(name, inherited, default);
            assert_eq!(found, overrides, "{name} {inherited} {default}");
        }
    }
}
