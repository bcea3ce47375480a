//! The table of topic settings: Kafka's names, types, defaults, valid values, and their effect in this
//! broker.

use broker_client::TopicOrigin;
use broker_common::quantity::millis;
use broker_protocol::copies::CopyGaps;
use broker_protocol::topic_settings::{
    CATCH_UP_RATE, MIRROR_ACCEPT_GAPS, MIRROR_ACCEPTED_ENDS, MIRROR_GAPS, MIRROR_ORIGIN,
    MIRROR_PAUSED, MIRROR_RETENTION, MIRROR_WRITER, RESTORED_ENDS, RESTORED_FIRST_RUN, VISIBILITY,
    mirror_writer,
};
use bytesize::ByteSize;

use crate::config::BrokerConfig;

/// Kafka's config types, as `DescribeConfigs` numbers them (KIP-569).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConfigType {
    /// `true` or `false`.
    Boolean,
    /// Free text from a closed list.
    Text,
    /// 32-bit signed number.
    Int,
    /// 64-bit signed number.
    Long,
    /// Floating point number.
    Double,
    /// Comma-separated words.
    List,
}

impl ConfigType {
    /// The number on the wire.
    pub(crate) fn code(self) -> i8 {
        match self {
            Self::Boolean => 1,
            Self::Text => 2,
            Self::Int => 3,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
        }
    }
}

/// The effect of a setting in this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Acted upon.
    Enforced,
    /// Stored and reported, but ignored in this version.
    Kept,
}

/// Values a setting may have.
#[derive(Debug, Clone, Copy)]
enum Allowed {
    Words(&'static [&'static str]),
    WordList(&'static [&'static str]),
    /// The minimum and the maximum.
    Int(i32, i32),
    LongAtLeast(i64),
    Ratio,
    Boolean,
    /// Only `false`, for this reason.
    False(&'static str),
    /// `*`, or a list of `partition:broker`.
    Replicas,
    /// A list of `retention.ms=N` and `retention.bytes=N`.
    Retention,
    /// A cluster id and a topic name.
    Origin,
    /// Offsets, separated by commas.
    Offsets,
    /// The text of [`CopyGaps`].
    Gaps,
}

/// One row of the table.
#[derive(Debug)]
pub(crate) struct ConfigKey {
    /// Kafka's name.
    pub(crate) name: &'static str,
    /// The effect in this broker.
    pub(crate) effect: Effect,
    /// One sentence for `DescribeConfigs`.
    pub(crate) documentation: &'static str,
    allowed: Allowed,
    default: DefaultValue,
}

#[derive(Debug)]
enum DefaultValue {
    Fixed(&'static str),
    Broker(fn(&BrokerConfig) -> String),
}

impl ConfigKey {
    /// Returns the type on the wire.
    pub(crate) fn kind(&self) -> ConfigType {
        match self.allowed {
            Allowed::Words(_) | Allowed::Retention | Allowed::Origin => ConfigType::Text,
            Allowed::WordList(_) | Allowed::Replicas | Allowed::Offsets | Allowed::Gaps => {
                ConfigType::List
            }
            Allowed::Int(..) => ConfigType::Int,
            Allowed::LongAtLeast(_) => ConfigType::Long,
            Allowed::Ratio => ConfigType::Double,
            Allowed::Boolean | Allowed::False(_) => ConfigType::Boolean,
        }
    }

    /// The value of a topic that does not set it.
    pub(crate) fn default(&self, config: &BrokerConfig) -> String {
        match &self.default {
            DefaultValue::Fixed(text) => (*text).to_owned(),
            DefaultValue::Broker(of) => of(config),
        }
    }

    /// A value as Kafka reads it: without blanks around it, a boolean in lower case.
    pub(crate) fn normalised(&self, value: &str) -> String {
        if self.kind() == ConfigType::Boolean {
            value.trim().to_ascii_lowercase()
        } else {
            value.trim().to_owned()
        }
    }

    /// Checks a normalised value.
    ///
    /// # Errors
    /// The message to return with `INVALID_CONFIG`.
    pub(crate) fn check(&self, value: &str) -> Result<(), String> {
        let refuse = |wanted: String| {
            Err(format!(
                "invalid value {} for topic config {}: {wanted}",
                value.escape_debug(),
                self.name
            ))
        };
        let within = |min: i64, max: i64| match value.trim().parse() {
            Ok(number) if (min..=max).contains(&number) => Ok(()),
            _ => refuse(format!("must be a whole number from {min} to {max}")),
        };
        match self.allowed {
            Allowed::Words(words) if words.contains(&value) => Ok(()),
            Allowed::Words(words) => refuse(format!("must be one of {}", words.join(", "))),
            Allowed::WordList(words) => {
                let mut parts = value.split(',').map(str::trim);
                if value.trim().is_empty() || parts.all(|part| words.contains(&part)) {
                    Ok(())
                } else {
                    refuse(format!("must be a list of {}", words.join(", ")))
                }
            }
            Allowed::Int(min, max) => within(min.into(), max.into()),
            Allowed::LongAtLeast(min) => within(min, i64::MAX),
            Allowed::Ratio => match value.trim().parse::<f64>() {
                Ok(number) if (0.0..=1.0).contains(&number) => Ok(()),
                _ => refuse("must be a number from 0 to 1".to_owned()),
            },
            Allowed::False(_) if value == "false" => Ok(()),
            Allowed::False(reason) => refuse(format!("must be false, {reason}")),
            Allowed::Replicas if value.trim() == "*" || value.split(',').all(is_replica) => Ok(()),
            Allowed::Replicas => refuse("must be * or a list of partition:broker".to_owned()),
            Allowed::Retention if value.is_empty() || value.split(',').all(is_retention) => Ok(()),
            Allowed::Retention => refuse(
                "must be a list of retention.ms=N and retention.bytes=N with whole numbers"
                    .to_owned(),
            ),
            Allowed::Origin if value.is_empty() || TopicOrigin::parse(value).is_some() => Ok(()),
            Allowed::Origin => refuse("must have the form CLUSTER_ID/TOPIC".to_owned()),
            Allowed::Offsets
                if value
                    .split_terminator(',')
                    .all(|offset| offset.parse::<u64>().is_ok()) =>
            {
                Ok(())
            }
            Allowed::Offsets => refuse("must be offsets, separated by commas".to_owned()),
            Allowed::Gaps if CopyGaps::parse(value).is_some() => Ok(()),
            Allowed::Gaps => refuse("must be a list of PARTITION@START..END".to_owned()),
            Allowed::Boolean if matches!(value, "true" | "false") => Ok(()),
            Allowed::Boolean => refuse("must be true or false".to_owned()),
        }
    }
}

fn is_replica(entry: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let entry = entry.trim();
    entry.is_empty()
        || entry
            .split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

fn is_retention(entry: &str) -> bool {
    matches!(entry.split_once('='), Some(("retention.ms" | "retention.bytes", number)) if number.parse::<i64>().is_ok())
}

const fn enforced(
    name: &'static str,
    allowed: Allowed,
    default: DefaultValue,
    documentation: &'static str,
) -> ConfigKey {
    ConfigKey {
        name,
        effect: Effect::Enforced,
        documentation,
        allowed,
        default,
    }
}

const fn kept(
    name: &'static str,
    allowed: Allowed,
    default: &'static str,
    documentation: &'static str,
) -> ConfigKey {
    let default = DefaultValue::Fixed(default);
    ConfigKey {
        name,
        effect: Effect::Kept,
        documentation,
        allowed,
        default,
    }
}

/// Every setting a topic can have, by name.
pub(crate) const KEYS: &[ConfigKey] = &[
    enforced(
        "cleanup.policy",
        Allowed::WordList(&["delete", "compact"]),
        DefaultValue::Fixed("delete"),
        "Cleanup policy for old records. Empty keeps them forever; compact refuses records without a key.",
    ),
    kept(
        "compression.gzip.level",
        Allowed::Int(-1, 9),
        "-1",
        "Level at which a broker compresses with gzip.",
    ),
    kept(
        "compression.lz4.level",
        Allowed::Int(1, 17),
        "9",
        "Level at which a broker compresses with lz4.",
    ),
    enforced(
        "compression.type",
        Allowed::Words(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]),
        DefaultValue::Fixed("producer"),
        "Codec of stored batches. With producer, they are stored as they arrive.",
    ),
    kept(
        "compression.zstd.level",
        Allowed::Int(-131_072, 22),
        "3",
        "Level at which a broker compresses with zstd.",
    ),
    enforced(
        "delete.retention.ms",
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("86400000"),
        "Time that a compacted topic retains tombstones.",
    ),
    kept(
        "file.delete.delay.ms",
        Allowed::LongAtLeast(0),
        "60000",
        "Time before a removed segment's file is deleted.",
    ),
    enforced(
        "flush.messages",
        Allowed::LongAtLeast(1),
        DefaultValue::Fixed("9223372036854775807"),
        "Unflushed records at which a produce request waits for a flush.",
    ),
    enforced(
        "flush.ms",
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("9223372036854775807"),
        "Time after which the log is flushed to disk; the broker's flush_interval applies if it is shorter.",
    ),
    enforced(
        "follower.replication.throttled.replicas",
        Allowed::Replicas,
        DefaultValue::Fixed(""),
        "Replicas whose replication is throttled at the follower.",
    ),
    enforced(
        "index.interval.bytes",
        Allowed::Int(0, i32::MAX),
        DefaultValue::Fixed("4096"),
        "Bytes of log between two entries of the offset index.",
    ),
    enforced(
        "leader.replication.throttled.replicas",
        Allowed::Replicas,
        DefaultValue::Fixed(""),
        "Replicas whose replication is throttled at the leader.",
    ),
    kept(
        "local.retention.bytes",
        Allowed::LongAtLeast(-2),
        "-2",
        "Size kept on the local disk with tiered storage.",
    ),
    kept(
        "local.retention.ms",
        Allowed::LongAtLeast(-2),
        "-2",
        "Age kept on the local disk with tiered storage.",
    ),
    enforced(
        CATCH_UP_RATE,
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("0"),
        "logferry only: bytes per second that a reassignment copies between two brokers or disks; with 0, only catch_up_rate between brokers applies.",
    ),
    enforced(
        MIRROR_ACCEPT_GAPS,
        Allowed::Boolean,
        DefaultValue::Fixed("false"),
        "logferry only: lets a copy skip records that its source deleted before they were copied.",
    ),
    kept(
        MIRROR_ACCEPTED_ENDS,
        Allowed::Offsets,
        "",
        "logferry only: the end of each partition when gaps were last accepted. Mirrors raise an alert for later gaps.",
    ),
    kept(
        MIRROR_GAPS,
        Allowed::Gaps,
        "",
        "logferry only: the offsets that the source deleted before they were copied.",
    ),
    kept(
        MIRROR_ORIGIN,
        Allowed::Origin,
        "",
        "logferry only: the cluster and the name that a renamed copy has for its producers.",
    ),
    enforced(
        MIRROR_PAUSED,
        Allowed::Boolean,
        DefaultValue::Fixed("false"),
        "logferry only: pauses the mirror that writes this topic.",
    ),
    kept(
        MIRROR_RETENTION,
        Allowed::Retention,
        "",
        "logferry only: the retention settings of the source topic, as last seen before any promotion.",
    ),
    enforced(
        MIRROR_WRITER,
        Allowed::Words(&[
            mirror_writer::SINGLE,
            mirror_writer::ELECTED,
            mirror_writer::LEGACY,
        ]),
        DefaultValue::Fixed(mirror_writer::SINGLE),
        "logferry only: the kind of mirror that writes this copy. A legacy standby cannot change its retention.",
    ),
    kept(
        RESTORED_ENDS,
        Allowed::Offsets,
        "",
        "logferry only: the offset up to which `logferry restore` has filled each partition.",
    ),
    kept(
        RESTORED_FIRST_RUN,
        Allowed::LongAtLeast(0),
        "1",
        "logferry only: the first run that `logferry restore` has read.",
    ),
    enforced(
        VISIBILITY,
        Allowed::Words(&["committed", "flushed"]),
        DefaultValue::Fixed("committed"),
        "logferry only: makes records visible, and acknowledges acks=all, either immediately or after a flush.",
    ),
    enforced(
        "max.compaction.lag.ms",
        Allowed::LongAtLeast(1),
        DefaultValue::Fixed("9223372036854775807"),
        "Time after which a record must be compacted.",
    ),
    enforced(
        "max.message.bytes",
        Allowed::Int(0, i32::MAX),
        DefaultValue::Broker(|config| config.max_message_bytes.as_u64().to_string()),
        "Largest record batch, after compression.",
    ),
    enforced(
        "message.timestamp.after.max.ms",
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("3600000"),
        "Maximum time by which a record's timestamp may be in the future.",
    ),
    enforced(
        "message.timestamp.before.max.ms",
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("9223372036854775807"),
        "Maximum time by which a record's timestamp may be in the past.",
    ),
    enforced(
        "message.timestamp.type",
        Allowed::Words(&["CreateTime", "LogAppendTime"]),
        DefaultValue::Fixed("CreateTime"),
        "Source of a record's timestamp: the producer, or the broker at append.",
    ),
    enforced(
        "min.cleanable.dirty.ratio",
        Allowed::Ratio,
        DefaultValue::Fixed("0.5"),
        "Minimum share of uncompacted log that triggers compaction.",
    ),
    enforced(
        "min.compaction.lag.ms",
        Allowed::LongAtLeast(0),
        DefaultValue::Fixed("0"),
        "Minimum time that a record stays uncompacted.",
    ),
    enforced(
        "min.insync.replicas",
        Allowed::Int(1, i32::MAX),
        DefaultValue::Fixed("1"),
        "In-sync replicas required for acks=all. With fewer, such requests are refused.",
    ),
    kept(
        "preallocate",
        Allowed::Boolean,
        "false",
        "Creates segment files at their full size.",
    ),
    kept(
        "remote.log.copy.disable",
        Allowed::Boolean,
        "false",
        "Stops copying to tiered storage.",
    ),
    kept(
        "remote.log.delete.on.disable",
        Allowed::Boolean,
        "false",
        "Deletes tiered data when tiered storage is disabled.",
    ),
    kept(
        "remote.storage.enable",
        Allowed::False("this broker has no tiered storage"),
        "false",
        "Moves old segments to tiered storage.",
    ),
    enforced(
        "retention.bytes",
        Allowed::LongAtLeast(i64::MIN),
        DefaultValue::Broker(|config| unlimited(bytes_as_long(config.retention_bytes))),
        "Partition size above which old segments are deleted.",
    ),
    enforced(
        "retention.ms",
        Allowed::LongAtLeast(-1),
        DefaultValue::Broker(|config| unlimited(millis(config.retention_age))),
        "Age at which old segments are deleted.",
    ),
    enforced(
        "segment.bytes",
        Allowed::Int(1024, i32::MAX),
        DefaultValue::Broker(|config| config.segment_bytes.as_u64().to_string()),
        "Size at which a new segment is rolled.",
    ),
    kept(
        "segment.index.bytes",
        Allowed::Int(4, i32::MAX),
        "10485760",
        "Largest size of a segment's index.",
    ),
    kept(
        "segment.jitter.ms",
        Allowed::LongAtLeast(0),
        "0",
        "Maximum random jitter subtracted from segment.ms.",
    ),
    enforced(
        "segment.ms",
        Allowed::LongAtLeast(1),
        DefaultValue::Broker(|config| millis(config.segment_age).to_string()),
        "Age at which a new segment is rolled.",
    ),
    enforced(
        "unclean.leader.election.enable",
        Allowed::Boolean,
        DefaultValue::Fixed("false"),
        "Allows an out-of-sync replica to become leader.",
    ),
];

/// The row of `name`.
pub(crate) fn key(name: &str) -> Option<&'static ConfigKey> {
    KEYS.iter().find(|key| key.name == name)
}

/// A limit that is written as 0 in our configuration and as -1 in Kafka's if there is none.
pub(crate) fn unlimited(limit: i64) -> String {
    if limit == 0 { -1 } else { limit }.to_string()
}

/// A size as a signed number, saturating.
pub(crate) fn bytes_as_long(size: ByteSize) -> i64 {
    i64::try_from(size.as_u64()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_default_passes_its_own_check_and_names_are_sorted() {
        let config = BrokerConfig::default();
        for key in KEYS {
            assert_eq!(key.check(&key.default(&config)), Ok(()), "{}", key.name);
        }
        assert!(KEYS.is_sorted_by_key(|key| key.name));
    }
}
