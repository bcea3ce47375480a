//! Keeps a takeover from shortening a copy's retention.
//!
//! Each of the mirrors that share a copy has its own file, and the election may pick any. So the winner first compares
//! the retention that it would set with the copy's, and leaves the copy's in place for as long as that keeps more.

use std::time::Duration;

use broker_client::TopicSetting;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{
    COPY_RETENTION, INHERITED_PREFIX, MIRROR_RETENTION, MIRROR_WRITER, mirror_writer,
};
use broker_common::quantity::Period;

use crate::settings;

/// A copy's retention that keeps records which a mirror's settings would delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LongerRetention {
    /// The copy's values of [`COPY_RETENTION`].
    settings: Vec<(String, String)>,
    limits: RetentionLimits,
}

impl LongerRetention {
    /// Compares a copy with the settings that a mirror would derive from its source's.
    #[must_use]
    pub fn of_source(
        topic: &TopicName,
        copy: &[TopicSetting],
        source: &[TopicSetting],
        follow_log_start: bool,
        retention: Option<Duration>,
    ) -> Option<Self> {
        Self::find(
            copy,
            &settings::of_copy(topic, source, follow_log_start, retention),
        )
    }

    /// Returns the copy's retention if the `wanted` settings may delete a record earlier.
    pub(crate) fn find(copy: &[TopicSetting], wanted: &[(String, String)]) -> Option<Self> {
        let mut settings = Vec::new();
        let mut defaults = Vec::new();
        for setting in copy
            .iter()
            .filter(|setting| COPY_RETENTION.contains(&&*setting.name))
        {
            let pair = (
                setting.name.clone(),
                setting.value.clone().unwrap_or_default(),
            );
            if setting.set {
                settings.push(pair);
            } else {
                defaults.push(pair);
            }
        }
        let limits = RetentionLimits::of(&settings, &defaults);
        let is_shortened = RetentionLimits::of(wanted, &defaults).deletes_before(limits);
        is_shortened.then_some(Self { settings, limits })
    }

    /// Returns the retention that an elected mirror has given a copy, for one without `sync_configs` that would follow the
    /// source's log start.
    pub(crate) fn of_elected_mirror(copy: &[TopicSetting]) -> Option<Self> {
        if TopicSetting::value_in(copy, MIRROR_WRITER)? == mirror_writer::SINGLE {
            return None;
        }
        Self::find(copy, &[(MIRROR_RETENTION.to_owned(), String::new())])
    }

    /// Replaces the retention among the `wanted` settings.
    pub(crate) fn apply_to(&self, wanted: &mut Vec<(String, String)>) {
        wanted.retain(|(name, _)| {
            !COPY_RETENTION.contains(&name.strip_prefix(INHERITED_PREFIX).unwrap_or(name))
        });
        wanted.extend_from_slice(&self.settings);
    }

    pub(crate) const fn follows_source(&self) -> bool {
        self.limits.follows_source
    }
}

impl std::fmt::Display for LongerRetention {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let time = match self.limits.ms {
            _ if self.limits.follows_source => "as long as its source".to_owned(),
            Some(UNLIMITED) | None => "without a limit on their age".to_owned(),
            Some(ms) => format!("for {}", Period::from_ms(ms)),
        };
        write!(
            f,
            "the copy keeps its records {time}, which this file or a new limit at the source would shorten; give every mirror's file the copy's \
             `retention`, or shorten it by running one mirror once without `standby`"
        )
    }
}

const UNLIMITED: i64 = i64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RetentionLimits {
    /// True if the limits are the source's, and the copy also loses what is deleted there by hand.
    follows_source: bool,
    /// `None` stands for a default of the target that is unknown, and may be the shortest.
    ms: Option<i64>,
    bytes: Option<i64>,
}

impl RetentionLimits {
    fn of(settings: &[(String, String)], defaults: &[(String, String)]) -> Self {
        let of_source = value_in(settings, MIRROR_RETENTION);
        let parse = |text: Option<&str>| {
            let limit: i64 = text?.parse().ok()?;
            Some(if limit < 0 { UNLIMITED } else { limit })
        };
        let limit = |name: &str| match of_source {
            Some(pairs) => parse(
                pairs
                    .split(',')
                    .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')),
            ),
            None => parse(value_in(settings, name)).or_else(|| {
                let inherited = value_in(settings, &format!("{INHERITED_PREFIX}{name}"));
                parse(inherited).max(parse(value_in(defaults, name)))
            }),
        };
        Self {
            follows_source: of_source.is_some(),
            ms: limit("retention.ms"),
            bytes: limit("retention.bytes"),
        }
    }

    fn deletes_before(self, copy: Self) -> bool {
        if self.follows_source {
            return !copy.follows_source;
        }
        self.ms < copy.ms || self.bytes < copy.bytes
    }
}

fn value_in<'a>(settings: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let (_, value) = settings.iter().find(|(key, _)| key == name)?;
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of a file: `follow_log_start`, and `retention` in days.
    type File = (bool, Option<u64>);

    /// Describes a topic in a cluster whose default is a week.
    fn described(own: &[(String, String)]) -> Vec<TopicSetting> {
        let defaults = COPY_RETENTION.into_iter().zip(["", "-1", "604800000"]);
        let settings = defaults.map(|(name, default)| TopicSetting {
            name: name.to_owned(),
            value: Some(value_in(own, name).unwrap_or(default).to_owned()),
            set: value_in(own, name).is_some(),
        });
        settings.collect()
    }

    fn settings_of((follows, days): File) -> Vec<(String, String)> {
        let retention = days.map(|days| Duration::from_hours(24 * days));
        let mut settings = settings::of_copy(
            &"views".parse().unwrap(),
            &described(&[]),
            follows,
            retention,
        );
        // Both clusters have the same defaults, so the copy stores none of them.
        settings.retain(|(name, _)| !name.starts_with(INHERITED_PREFIX));
        settings
    }

    #[test]
    fn a_takeover_may_lengthen_the_retention_but_not_shorten_it() {
        const FOLLOWING: File = (true, None);
        const DEFAULT: File = (false, None);
        const DAY: File = (false, Some(1));
        const MONTH: File = (false, Some(30));
        for (before, elected, expected) in [
            (MONTH, FOLLOWING, MONTH),
            (MONTH, DEFAULT, MONTH),
            (MONTH, DAY, MONTH),
            (DEFAULT, FOLLOWING, DEFAULT),
            (DEFAULT, DAY, DEFAULT),
            (FOLLOWING, DAY, FOLLOWING),
            (FOLLOWING, MONTH, MONTH),
            (DEFAULT, MONTH, MONTH),
            (DAY, MONTH, MONTH),
            (MONTH, MONTH, MONTH),
            (DEFAULT, DEFAULT, DEFAULT),
            (FOLLOWING, FOLLOWING, FOLLOWING),
        ] {
            let mut wanted = settings_of(elected);
            let longer = LongerRetention::find(&described(&settings_of(before)), &wanted);
            assert_eq!(
                longer.is_some(),
                elected != expected,
                "{before:?}, {elected:?}"
            );
            if let Some(longer) = longer {
                longer.apply_to(&mut wanted);
            }
            assert_eq!(wanted, settings_of(expected));
        }
    }
}
