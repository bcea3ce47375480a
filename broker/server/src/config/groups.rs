//! Consumer group configuration.

use std::time::Duration;

use broker_common::quantity::{exact_size, text_duration};
use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use crate::error::Problem;

/// Configuration of the group coordinator, `[broker.groups]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GroupConfig {
    /// Shortest session timeout that a member may ask for. Default 6 s.
    /// Kafka: `group.min.session.timeout.ms`.
    #[serde(with = "text_duration")]
    pub min_session_timeout: Duration,
    /// Longest session timeout that a member may ask for. Default 30 min.
    /// Kafka: `group.max.session.timeout.ms`.
    #[serde(with = "text_duration")]
    pub max_session_timeout: Duration,
    /// The time that an empty group's first rebalance waits for more members. It restarts as members join, up
    /// to their rebalance timeout. Default 3 s. Kafka: `group.initial.rebalance.delay.ms`.
    #[serde(with = "text_duration")]
    pub initial_rebalance_delay: Duration,
    /// Time without a heartbeat after which a member with the protocol of KIP-848 is removed. Default 45 s. Kafka:
    /// `group.consumer.session.timeout.ms`.
    #[serde(with = "text_duration")]
    pub consumer_session_timeout: Duration,
    /// Time between two heartbeats of such a member. Default 5 s. Kafka: `group.consumer.heartbeat.interval.ms`.
    #[serde(with = "text_duration")]
    pub consumer_heartbeat_interval: Duration,
    /// Limit on members per group. Default 10000. Kafka: `group.max.size`, which has no bound by default.
    pub max_members: usize,
    /// Limit on groups; a request that would exceed it gets `POLICY_VIOLATION`. Default 100000. No Kafka
    /// property; it bounds memory.
    pub max_groups: usize,
    /// Largest sum of a member's protocols and their metadata. Default 1 MiB. No Kafka property; it bounds memory.
    #[serde(with = "exact_size")]
    pub max_member_bytes: ByteSize,
    /// Sum of the same over the members of all groups; a member beyond it gets `GROUP_MAX_SIZE_REACHED`. At least
    /// `max_member_bytes`. Default 128 MiB. No Kafka property; it bounds memory.
    pub max_members_bytes: ByteSize,
    /// Retention of an empty group's offsets, counted from when the last member left, or from each commit if
    /// it never had members. Default 168 h. Kafka: `offsets.retention.minutes`.
    #[serde(with = "text_duration")]
    pub offsets_retention: Duration,
    /// Size limit of offset metadata, in bytes. Default 4096. Kafka: `offset.metadata.max.bytes`.
    pub max_offset_metadata_bytes: usize,
    /// Partition count of `__consumer_offsets`, which is created on first use. Default 1. Kafka:
    /// `offsets.topic.num.partitions`, 50.
    pub offsets_partitions: usize,
}

impl Default for GroupConfig {
    fn default() -> Self {
        Self {
            min_session_timeout: Duration::from_secs(6),
            max_session_timeout: Duration::from_secs(1800),
            initial_rebalance_delay: Duration::from_secs(3),
            consumer_session_timeout: Duration::from_secs(45),
            consumer_heartbeat_interval: Duration::from_secs(5),
            max_members: 10_000,
            max_groups: 100_000,
            max_member_bytes: ByteSize::mib(1),
            max_members_bytes: ByteSize::mib(128),
            offsets_retention: Duration::from_secs(168 * 3600),
            max_offset_metadata_bytes: 4096,
            offsets_partitions: 1,
        }
    }
}

impl GroupConfig {
    /// Returns all validation errors.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let checks = [
            (
                self.min_session_timeout >= Duration::from_millis(1),
                "groups.min_session_timeout",
                "must be above 0",
            ),
            (
                self.max_session_timeout >= self.min_session_timeout,
                "groups.max_session_timeout",
                "is below groups.min_session_timeout: no member could join",
            ),
            (
                self.max_session_timeout <= Duration::from_millis(i32::MAX as u64),
                "groups.max_session_timeout",
                "exceeds the protocol's limit of 24 days",
            ),
            (
                self.consumer_session_timeout <= Duration::from_millis(i32::MAX as u64),
                "groups.consumer_session_timeout",
                "exceeds the protocol's limit of 24 days",
            ),
            (
                (Duration::from_millis(10)..self.consumer_session_timeout)
                    .contains(&self.consumer_heartbeat_interval),
                "groups.consumer_heartbeat_interval",
                "must be at least 10ms, and below groups.consumer_session_timeout",
            ),
            (
                self.max_members >= 1,
                "groups.max_members",
                "must be at least 1",
            ),
            (
                self.max_groups >= 1,
                "groups.max_groups",
                "must be at least 1",
            ),
            (
                self.max_members_bytes >= self.max_member_bytes,
                "groups.max_members_bytes",
                "is below groups.max_member_bytes",
            ),
            (
                (1..=1000).contains(&self.offsets_partitions),
                "groups.offsets_partitions",
                "is outside 1..=1000",
            ),
        ];
        Problem::of_checks(checks)
    }
}
