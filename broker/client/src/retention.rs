//! The limits by which a topic's records are deleted.

use broker_protocol::topic_settings::{MIRROR, MIRROR_RETENTION};

use crate::TopicSetting;

/// A topic's effective retention. A limit of `None` deletes nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Retention {
    /// The age in milliseconds.
    pub ms: Option<i64>,
    /// The bytes per partition.
    pub bytes: Option<i64>,
    /// True for a mirror's copy that deletes records when its source does. The limits are then the source's.
    pub follows_source: bool,
}

impl Retention {
    /// Reads it from a topic's settings.
    #[must_use]
    pub fn of(settings: &[TopicSetting]) -> Self {
        let value = |name: &str| TopicSetting::value_in(settings, name);
        let has_no_own =
            value("retention.ms") == Some("-1") && value("retention.bytes") == Some("-1");
        let of_source = value(MIRROR)
            .and_then(|_| value(MIRROR_RETENTION))
            .filter(|_| has_no_own);
        let deletes = value("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        let limit = |name: &str| {
            let text = match of_source {
                Some(noted) => noted
                    .split(',')
                    .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')),
                None => value(name),
            };
            text?
                .trim()
                .parse()
                .ok()
                .filter(|limit| deletes && *limit >= 0)
        };
        Self {
            ms: limit("retention.ms"),
            bytes: limit("retention.bytes"),
            follows_source: of_source.is_some(),
        }
    }
}
