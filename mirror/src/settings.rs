//! Derives a copy's settings from its source topic.
//!
//! - The topic's own settings are copied. Those that it inherits are sent with a prefix, because only the target can compare
//!   them with its own defaults.
//! - Replication settings are omitted, because the target has its own replicas.
//! - A copy that follows the source's log start has no retention limits, so it holds exactly the source's
//!   records. The source's retention is recorded separately, in case the source is lost. Any other copy
//!   applies the source's retention itself, unless the mirror gives it its own.
//! - An empty `cleanup.policy` keeps records forever. The copy then gets no retention limits either, because
//!   a target may refuse the empty policy and fall back to deleting.

use std::time::Duration;

use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{
    CATCH_UP_RATE, INHERITED_PREFIX, MIRROR, MIRROR_ACCEPT_GAPS, MIRROR_ACCEPTED_ENDS,
    MIRROR_ORIGIN, MIRROR_PAUSED, MIRROR_RETENTION, MIRROR_WRITER,
};
use broker_client::{Retention, TopicSetting};

/// Settings that concern the cluster rather than the topic.
const CLUSTERS_OWN: [&str; 13] = [
    CATCH_UP_RATE,
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
    "min.insync.replicas",
    "remote.storage.enable",
    "unclean.leader.election.enable",
    // These mark the source topic as a mirror of a third cluster.
    MIRROR,
    MIRROR_ACCEPT_GAPS,
    MIRROR_ACCEPTED_ENDS,
    MIRROR_ORIGIN,
    MIRROR_PAUSED,
    MIRROR_RETENTION,
    MIRROR_WRITER,
];

/// The retention limits.
const RETENTION: [&str; 2] = ["retention.bytes", "retention.ms"];

/// Returns true if a setting is cluster-specific and is never copied.
#[must_use]
pub fn is_clusters_own(name: &str) -> bool {
    CLUSTERS_OWN.contains(&name)
}

/// The settings of a copy whose source has these.
pub(crate) fn of_copy(
    topic: &TopicName,
    source: &[TopicSetting],
    follow_log_start: bool,
    own_retention: Option<Duration>,
) -> Vec<(String, String)> {
    let description = TopicDescription::new(topic, source);
    let mut kept = description.own_settings();
    kept.retain(|name, _| !is_clusters_own(name));

    if follow_log_start {
        kept.insert(MIRROR_RETENTION.to_owned(), retention(source));
    }
    if follow_log_start || own_retention.is_some() || keeps_for_ever(source) {
        kept.extend(RETENTION.map(|name| (name.to_owned(), "-1".to_owned())));
    }
    kept.extend(own_retention.map(|age| ("retention.ms".to_owned(), age.as_millis().to_string())));

    for (name, value) in description.inherited_settings() {
        if !kept.contains_key(&name) {
            kept.insert(format!("{INHERITED_PREFIX}{name}"), value);
        }
    }
    kept.into_iter().collect()
}

/// Returns true if the topic's `cleanup.policy` is empty, by its own setting or by its cluster's default.
fn keeps_for_ever(source: &[TopicSetting]) -> bool {
    TopicSetting::value_in(source, "cleanup.policy").is_some_and(|policy| policy.trim().is_empty())
}

/// Formats the source's effective retention, such as `retention.bytes=-1,retention.ms=604800000`.
fn retention(source: &[TopicSetting]) -> String {
    let of = |name| TopicSetting::value_in(source, name);
    if Retention::of(source).follows_source {
        return of(MIRROR_RETENTION).unwrap_or_default().to_owned();
    }
    let retention_pairs = RETENTION.iter().filter_map(|name| {
        let value: i64 = of(name)?.trim().parse().ok()?;
        let value = if keeps_for_ever(source) { -1 } else { value };
        Some(format!("{name}={value}"))
    });
    retention_pairs.collect::<Vec<_>>().join(",")
}

/// Returns the source's batch size limit if it exceeds `largest`.
pub(crate) fn limit_above(source: &[TopicSetting], largest: usize) -> Option<u64> {
    let limit: u64 = TopicSetting::value_in(source, "max.message.bytes")?
        .parse()
        .ok()?;
    (limit > largest as u64).then_some(limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_above_what_is_copied_is_seen() {
        let limit = |value: &str| {
            let setting = TopicSetting {
                name: "max.message.bytes".to_owned(),
                value: Some(value.to_owned()),
                set: false,
            };
            limit_above(&[setting], 1_000)
        };
        assert_eq!((limit("1000"), limit("1001")), (None, Some(1_001)));
        assert_eq!((limit("many"), limit_above(&[], 1_000)), (None, None));
    }

    #[test]
    fn a_copy_has_the_settings_in_effect_but_none_about_replicas_or_disks() {
        let setting = |name: &str, value: &str, set| TopicSetting {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            set,
        };
        let source = [
            setting("max.message.bytes", "5000000", true),
            setting("retention.ms", "1000", true),
            setting("min.insync.replicas", "2", true),
            setting("segment.bytes", "7", false),
            setting("flush.ms", "7", false),
        ];
        let topic = "views".parse().unwrap();
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
            pairs.iter().map(owned).collect()
        };
        assert_eq!(
            of_copy(&topic, &source, false, None),
            pairs(&[
                ("logferry.inherited.segment.bytes", "7"),
                ("max.message.bytes", "5000000"),
                ("retention.ms", "1000")
            ])
        );
        assert_eq!(
            of_copy(&topic, &source, true, None),
            pairs(&[
                ("logferry.inherited.segment.bytes", "7"),
                ("logferry.mirror.retention", "retention.ms=1000"),
                ("max.message.bytes", "5000000"),
                ("retention.bytes", "-1"),
                ("retention.ms", "-1")
            ])
        );
    }

    #[test]
    fn the_noted_retention_holds_only_whole_numbers_that_are_in_effect() {
        let noted = |policy| {
            let source = [
                ("cleanup.policy", policy),
                ("retention.bytes", "1; echo"),
                ("retention.ms", "5"),
            ];
            retention(&source.map(|(name, value)| TopicSetting {
                name: name.to_owned(),
                value: Some(value.to_owned()),
                set: false,
            }))
        };
        assert_eq!(noted("delete"), "retention.ms=5");
        assert_eq!(noted(""), "retention.ms=-1");
    }
}
