//! Merges the settings that a mirror sends with those that belong to the copy.

use broker_protocol::TopicName;
use broker_protocol::topic_settings::{
    CATCH_UP_RATE, MIRROR_ACCEPT_GAPS, MIRROR_PAUSED, VISIBILITY,
};

use crate::{cluster::topic_config::Overrides, config::BrokerConfig};

/// Splits settings into accepted overrides and messages for the rejected ones.
pub(super) fn overrides(
    config: &BrokerConfig,
    settings: &[(String, String)],
) -> (Overrides, Vec<String>) {
    let (mut overrides, mut left_out) = (Overrides::default(), Vec::new());
    for (name, value) in settings {
        let mut with = overrides.clone();
        let set = with.set(name, value);
        match set.and_then(|()| with.check_for("", config)) {
            Ok(()) => overrides = with,
            Err(reason) => left_out.push(format!("{name} = {value} ({reason})")),
        }
    }
    (overrides, left_out)
}

/// Returns the source's settings, together with a copy's own visibility, mirror controls and the settings in `more`.
pub(super) fn with_own(mut wanted: Overrides, now: &Overrides, more: &[&str]) -> Overrides {
    for name in [VISIBILITY, CATCH_UP_RATE, MIRROR_PAUSED, MIRROR_ACCEPT_GAPS]
        .iter()
        .chain(more)
    {
        if let (Some(own), None) = (now.get(name), wanted.get(name)) {
            let kept = wanted.set(name, own);
            debug_assert!(kept.is_ok(), "the setting was already validated");
        }
    }
    wanted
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
