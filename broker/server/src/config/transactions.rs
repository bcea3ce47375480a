//! Transaction configuration.

use std::time::Duration;

use broker_common::quantity::{exact_size, text_duration};
use bytesize::ByteSize;
use serde::{Deserialize, Serialize};

use crate::error::Problem;

/// Configuration of the transaction coordinator, `[broker.transactions]`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TransactionConfig {
    /// Longest transaction timeout that a producer may ask for. Default 15 min. Kafka: `transaction.max.timeout.ms`.
    #[serde(with = "text_duration")]
    pub max_timeout: Duration,
    /// Time after which an unused transactional id is forgotten. Default 168 h. Kafka:
    /// `transactional.id.expiration.ms`.
    #[serde(with = "text_duration")]
    pub id_retention: Duration,
    /// Memory for all transactional ids; a further id gets `POLICY_VIOLATION`. Default 256 MiB. No Kafka property.
    #[serde(with = "exact_size")]
    pub max_ids_bytes: ByteSize,
    /// Partition count of `__transaction_state`, which is created on first use. Default: that of
    /// `__consumer_offsets`. Kafka: `transaction.state.log.num.partitions`.
    pub state_partitions: Option<usize>,
    /// The protocol that the broker recommends to producers, 1 or 2 (KIP-890); it serves both. Default 2. Kafka: the
    /// feature `transaction.version`.
    pub version: i16,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_secs(900),
            id_retention: Duration::from_secs(168 * 3600),
            max_ids_bytes: ByteSize::mib(256),
            state_partitions: None,
            version: 2,
        }
    }
}

impl TransactionConfig {
    /// Returns all validation errors.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let timeouts = Duration::from_millis(1)..=Duration::from_millis(i32::MAX as u64);
        Problem::of_checks([
            (
                timeouts.contains(&self.max_timeout),
                "transactions.max_timeout",
                "must be above 0 and within the protocol's limit of 24 days",
            ),
            (
                !self.id_retention.is_zero(),
                "transactions.id_retention",
                "must be above 0",
            ),
            (
                self.max_ids_bytes >= ByteSize::kib(1),
                "transactions.max_ids_bytes",
                "must be at least 1KiB",
            ),
            (
                self.state_partitions
                    .is_none_or(|count| (1..=1000).contains(&count)),
                "transactions.state_partitions",
                "is outside 1..=1000",
            ),
            (
                (1..=2).contains(&self.version),
                "transactions.version",
                "must be 1 or 2",
            ),
        ])
    }
}
