//! Merges the settings that a mirror sends with those that belong to the copy.

use broker_client::TopicSetting;
use broker_client::description::overrides_default;
use broker_protocol::TopicName;
use broker_protocol::copies::CopyGaps;
use broker_protocol::topic_settings::{
    CATCH_UP_RATE, COPY_RETENTION, INHERITED_PREFIX, MIRROR_ACCEPT_GAPS, MIRROR_ACCEPTED_ENDS,
    MIRROR_GAPS, MIRROR_PAUSED, MIRROR_RETENTION, MIRROR_WRITER, RESTORED_ENDS, RESTORED_FIRST_RUN,
    VISIBILITY, mirror_writer,
};

use crate::cluster::{
    topic_config::{KEYS, MIRROR, Overrides, TopicDefaults, key},
    topics::Topic,
};

/// The settings that control a copy's mirror. A promotion removes them.
pub(super) const MIRROR_CONTROLS: [&str; 4] = [
    MIRROR_PAUSED,
    MIRROR_ACCEPT_GAPS,
    MIRROR_ACCEPTED_ENDS,
    MIRROR_WRITER,
];

/// Splits settings into accepted overrides and messages for the rejected ones.
pub(super) fn overrides(
    defaults: &TopicDefaults,
    settings: &[(String, String)],
) -> (Overrides, Vec<String>) {
    let (mut overrides, mut left_out) = (Overrides::default(), Vec::new());
    for (sent, value) in settings {
        let inherited = sent.strip_prefix(INHERITED_PREFIX);
        let name = inherited.unwrap_or(sent);
        if inherited
            .and_then(key)
            .is_some_and(|key| !defaults.must_override(key, value))
        {
            continue;
        }

        let mut with = overrides.clone();
        let set = with.set(name, value);
        match set.and_then(|()| with.check_for("", &defaults.config)) {
            Ok(()) => overrides = with,
            Err(reason) => left_out.push(format!("{name} = {value} ({reason})")),
        }
    }
    (overrides, left_out)
}

/// Returns the settings that a mirror wants, together with those that belong to the copy: its visibility, its mirror
/// controls, its gaps, the note of its restore and the settings in `more`.
pub(super) fn with_own(mut wanted: Overrides, now: &Overrides, more: &[&str]) -> Overrides {
    match (wanted.get(MIRROR_WRITER), now.get(MIRROR_WRITER)) {
        (Some(mirror_writer::SINGLE), _) => wanted.remove(MIRROR_WRITER),
        // A standby before 0.10.0 does not compare its retention with the copy's.
        (None, Some(mirror_writer::ELECTED | mirror_writer::LEGACY)) => {
            for name in COPY_RETENTION {
                wanted.copy_from(now, name);
            }
            set_valid(&mut wanted, MIRROR_WRITER, mirror_writer::LEGACY);
        }
        _ => {}
    }

    let own = [
        VISIBILITY,
        CATCH_UP_RATE,
        MIRROR_PAUSED,
        MIRROR_ACCEPT_GAPS,
        MIRROR_ACCEPTED_ENDS,
        RESTORED_ENDS,
        RESTORED_FIRST_RUN,
    ];
    for name in own.iter().chain(more) {
        if wanted.get(name).is_none() {
            wanted.copy_from(now, name);
        }
    }

    wanted.has_safe_min_isr = now.has_safe_min_isr;

    let mut gaps = CopyGaps::from_setting(now.get(MIRROR_GAPS));
    gaps.inherit(CopyGaps::from_setting(wanted.get(MIRROR_GAPS)));
    set_gaps(&mut wanted, &gaps);
    wanted
}

/// The retention settings that a mirror has not sent as the topic's own, each with this broker's default.
pub(super) struct InheritedRetention(Vec<(&'static str, String)>);

impl InheritedRetention {
    pub(super) fn new(sent: &[(String, String)], defaults: &TopicDefaults) -> Self {
        let inherited = ["retention.ms", "retention.bytes"]
            .into_iter()
            .filter(|name| sent.iter().all(|(own, _)| own != name))
            .filter_map(|name| Some((name, key(name)?.default(&defaults.config))));
        Self(inherited.collect())
    }

    /// Keeps a restored copy's retention where it is the longer one. The lost cluster may have kept the records by a default that
    /// this one lacks.
    pub(super) fn keep_restored(&self, wanted: &mut Overrides, now: &Overrides) {
        if now.get(RESTORED_ENDS).is_none() {
            return;
        }
        for (name, default) in &self.0 {
            let next = wanted.get(name).unwrap_or(default);
            let is_longer = now
                .get(name)
                .is_some_and(|present| overrides_default(name, present, next));
            if is_longer {
                wanted.copy_from(now, name);
            }
        }
    }
}

pub(super) fn set_gaps(settings: &mut Overrides, gaps: &CopyGaps) {
    if !gaps.as_slice().is_empty() {
        set_valid(settings, MIRROR_GAPS, &gaps.to_string());
    }
}

fn set_valid(settings: &mut Overrides, name: &str, value: &str) {
    let outcome = settings.set(name, value);
    debug_assert_eq!(outcome, Ok(()));
}

/// Returns true if the copy has a retention of its own that its present mirror does not know of.
pub(super) fn ignores_source_start(settings: &Overrides) -> bool {
    settings.get(MIRROR_WRITER) == Some(mirror_writer::LEGACY)
        && settings.get(MIRROR_RETENTION).is_none()
}

/// Returns all settings of a topic, and its source if it is a copy.
pub(super) fn describe(topic: &Topic, defaults: &TopicDefaults) -> Vec<TopicSetting> {
    let defaults = defaults.for_topic(topic.name.as_str(), topic.mirror.as_ref());
    let stored = KEYS.iter().map(|key| {
        let own = topic.overrides.get(key.name);
        TopicSetting {
            name: key.name.to_owned(),
            value: Some(own.map_or_else(|| defaults.value(key), str::to_owned)),
            set: own.is_some(),
        }
    });
    let source = topic.mirror.iter().map(|mirror| TopicSetting {
        name: MIRROR.to_owned(),
        value: Some(mirror.cluster_id.clone()),
        set: true,
    });
    stored.chain(source).collect()
}

/// Warns if a mirror replaces a retention limit, which an operator may have set on the copy.
pub(super) fn warn_of_replaced_retention(topic: &TopicName, now: &Overrides, wanted: &Overrides) {
    for setting in ["retention.ms", "retention.bytes"] {
        if let Some(before) = now
            .get(setting)
            .filter(|before| *before != "-1" && Some(*before) != wanted.get(setting))
        {
            let after = wanted.get(setting).unwrap_or("the default");
            tracing::warn!(%topic, setting, before, after, "the mirror has replaced a copy's retention; `retention` in [[mirror]] gives copies their own");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Overrides {
        Overrides::of(pairs.iter().map(|(name, value)| (*name, Some(*value)))).unwrap()
    }

    #[test]
    fn a_mirror_of_0_9_replaces_the_retention_of_a_single_mirror_but_not_of_an_elected_one() {
        let following = settings(&[("retention.ms", "-1"), (MIRROR_RETENTION, "retention.ms=5")]);
        let single = settings(&[("retention.ms", "900")]);
        assert_eq!(with_own(following.clone(), &single, &[]), following);

        let mut copy = settings(&[("retention.ms", "900"), (MIRROR_WRITER, "elected")]);
        for _ in 0..2 {
            copy = with_own(following.clone(), &copy, &[]);
            assert_eq!(copy.get("retention.ms"), Some("900"));
            assert!(ignores_source_start(&copy));
        }

        let edited = settings(&[("retention.ms", "7"), (MIRROR_WRITER, "single")]);
        assert_eq!(
            with_own(edited, &copy, &[]),
            settings(&[("retention.ms", "7")])
        );
    }

    #[test]
    fn a_copy_keeps_its_gaps_and_gains_those_of_its_source() {
        let copy = settings(&[(MIRROR_GAPS, "0@1..2")]);
        assert_eq!(with_own(Overrides::default(), &copy, &[]), copy);
        let merged = with_own(settings(&[(MIRROR_GAPS, "0@5..9")]), &copy, &[]);
        assert_eq!(merged.get(MIRROR_GAPS), Some("0@1..2,0@5..9"));
    }
}
