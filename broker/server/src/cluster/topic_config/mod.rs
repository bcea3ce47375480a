//! Topic settings under Apache Kafka's names, with their valid values and defaults.
//!
//! ```text
//! text from the wire or the metadata ──► Overrides (each known and well-formed) ──► TopicConfig ──► LogConfig
//! ```
//! A Kafka setting that is missing from the table in [`keys`] is refused with `INVALID_CONFIG` rather than
//! silently ignored. [`Effect::Kept`] marks settings that are stored and reported but have no effect.

use broker_common::quantity::millis;
use broker_log::{CompactionConfig, LogConfig, TimestampType, Visibility};

use broker_protocol::record::Compression;

use crate::config::BrokerConfig;

mod defaults;
mod keys;
mod overrides;

pub(crate) use broker_protocol::topic_settings::{
    CATCH_UP_RATE, MIRROR, MIRROR_ACCEPT_GAPS, MIRROR_PAUSED, VISIBILITY,
};
pub(crate) use defaults::{
    BROKER_NAMES, CLUSTER_WIDE, TopicDefaults, broker_name, checked_values, topic_key,
};
pub(crate) use keys::{ConfigKey, ConfigType, Effect, KEYS, bytes_as_long, key};
pub(crate) use overrides::Overrides;

/// The name of the topic that stores group state.
pub(crate) const CONSUMER_OFFSETS: &str = "__consumer_offsets";
/// The topic in which the transaction coordinator keeps its state.
pub(crate) const TRANSACTION_STATE: &str = "__transaction_state";

pub(crate) const MIN_ISR: &str = "min.insync.replicas";
pub(crate) const UNCLEAN_ELECTION: &str = "unclean.leader.election.enable";

/// Returns true if Kafka keeps its own state in a topic of this name.
pub(crate) fn is_internal(name: &str) -> bool {
    matches!(name, CONSUMER_OFFSETS | TRANSACTION_STATE)
}

/// A ratio from 0 to 1 in millionths.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the value is clamped first"
)]
fn millionths(ratio: f64) -> u32 {
    (ratio.clamp(0.0, 1.0) * 1e6).round() as u32
}

/// A topic's settings ready for use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TopicConfig {
    /// Replicas that acks=all needs.
    pub(crate) min_insync_replicas: usize,
    /// The codec of stored batches; `None` keeps the producer's.
    pub(crate) compression: Option<Compression>,
    /// Overrides the broker's `catch_up_rate`, unless it is 0.
    pub(crate) catch_up_rate: u64,
    /// True if mirroring of the topic is paused.
    pub(crate) mirror_paused: bool,
    /// True if the mirror may skip records that the source has deleted.
    pub(crate) accepts_gaps: bool,
    /// The settings that apply to the log.
    pub(crate) log: LogConfig,
}

impl TopicConfig {
    /// Puts `overrides` over the broker's defaults.
    pub(crate) fn new(config: &BrokerConfig, overrides: &Overrides) -> Self {
        let settings = EffectiveSettings { config, overrides };
        Self {
            min_insync_replicas: settings.text(MIN_ISR).parse().unwrap_or(1),
            compression: match &*settings.text("compression.type") {
                "uncompressed" => Some(Compression::None),
                name => name.parse().ok(),
            },
            catch_up_rate: settings.size(CATCH_UP_RATE),
            mirror_paused: settings.text(MIRROR_PAUSED) == "true",
            accepts_gaps: settings.text(MIRROR_ACCEPT_GAPS) == "true",
            log: settings.log(),
        }
    }
}

/// Overrides over defaults.
struct EffectiveSettings<'a> {
    config: &'a BrokerConfig,
    overrides: &'a Overrides,
}

impl EffectiveSettings<'_> {
    fn text(&self, name: &str) -> String {
        match (self.overrides.get(name), key(name)) {
            (Some(value), _) => value.trim().to_owned(),
            (None, Some(key)) => key.default(self.config),
            (None, None) => String::new(),
        }
    }

    fn whole(&self, name: &str) -> i64 {
        self.text(name).parse().unwrap_or_default()
    }

    fn size(&self, name: &str) -> u64 {
        u64::try_from(self.whole(name)).unwrap_or_default()
    }

    fn cleanup(&self, policy: &str) -> bool {
        let policies = self.text("cleanup.policy");
        policies.split(',').any(|word| word.trim() == policy)
    }

    fn compaction(&self) -> CompactionConfig {
        let ratio: f64 = self
            .text("min.cleanable.dirty.ratio")
            .parse()
            .unwrap_or_default();
        CompactionConfig {
            min_dirty_millionths: millionths(ratio),
            min_lag_ms: self.whole("min.compaction.lag.ms"),
            max_lag_ms: self.whole("max.compaction.lag.ms"),
            delete_retention_ms: self.whole("delete.retention.ms"),
        }
    }

    /// A segment that must be compacted must be closed first, as in Kafka.
    fn segment_ms(&self) -> i64 {
        let segment_ms = self.whole("segment.ms");
        if self.cleanup("compact") {
            segment_ms.min(self.whole("max.compaction.lag.ms"))
        } else {
            segment_ms
        }
    }

    fn log(&self) -> LogConfig {
        LogConfig {
            segment_bytes: self.size("segment.bytes"),
            segment_ms: self.segment_ms(),
            compaction: self.compaction(),
            index_interval_bytes: self.size("index.interval.bytes"),
            max_batch_bytes: usize::try_from(self.size("max.message.bytes")).unwrap_or(usize::MAX),
            timestamp_type: if self.text("message.timestamp.type") == "LogAppendTime" {
                TimestampType::LogAppendTime
            } else {
                TimestampType::CreateTime
            },
            timestamp_before_max_ms: self.whole("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: self.whole("message.timestamp.after.max.ms"),
            deletes: self.cleanup("delete"),
            compacted: self.cleanup("compact"),
            retention_ms: Some(self.whole("retention.ms")).filter(|age| *age >= 0),
            retention_bytes: u64::try_from(self.whole("retention.bytes")).ok(),
            flush_messages: self.whole("flush.messages"),
            flush_ms: self
                .whole("flush.ms")
                .min(millis(self.config.flush_interval)),
            visibility: if self.text(VISIBILITY) == "flushed" {
                Visibility::Flushed
            } else {
                Visibility::Committed
            },
            ..LogConfig::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overrides_go_over_the_brokers_defaults() {
        let overrides = Overrides::of([
            ("cleanup.policy", Some("compact, delete")),
            ("message.timestamp.type", Some("LogAppendTime")),
            ("max.message.bytes", Some("1000")),
        ])
        .unwrap();
        let topic = TopicConfig::new(&BrokerConfig::default(), &overrides);
        let log = topic.log;
        assert_eq!(log.timestamp_type, TimestampType::LogAppendTime);
        assert_eq!(log.max_batch_bytes, 1000);
        assert_eq!(log.segment_bytes, 1 << 30);
        assert_eq!(log.segment_ms, 168 * 3_600_000);
        let plain = TopicConfig::new(&BrokerConfig::default(), &Overrides::default());
        assert!(!plain.log.compacted && !plain.mirror_paused && !plain.accepts_gaps);
        assert!(log.compacted && log.deletes);
        assert_eq!(log.compaction, CompactionConfig::default());
        assert_eq!(log.retention_ms, Some(168 * 3_600_000));
        assert_eq!((log.retention_bytes, log.flush_ms), (None, 60_000));
    }
}
