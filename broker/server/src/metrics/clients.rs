//! The metrics of transactions, quotas and the lag of groups.

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Registry};

use super::{Definition, Kind, counter, define, gauge, gauges};

const IDS: Definition = define(
    "broker_transactional_ids",
    Kind::Gauge,
    &[],
    "Transactional ids that this broker coordinates",
);
const OPEN: Definition = define(
    "broker_open_transactions",
    Kind::Gauge,
    &[],
    "Transactions that have begun and still lack a marker",
);
const HANGING: Definition = define(
    "broker_hanging_transaction_partitions",
    Kind::Gauge,
    &[],
    "Led partitions with a transaction that has been open for five minutes beyond transactions.max_timeout",
);
const THROTTLED: Definition = define(
    "broker_throttled_requests_total",
    Kind::Counter,
    &[],
    "Requests after which a quota made the client pause",
);
const LAG: Definition = define(
    "broker_group_lag_records",
    Kind::Gauge,
    &["group", "topic"],
    "Offsets after the group's commits; absent while one of those partitions is unknown",
);
const UNCOMMITTED: Definition = define(
    "broker_group_uncommitted_partitions",
    Kind::Gauge,
    &["group", "topic"],
    "Partitions in which the group has no commit",
);
const UNCOMMITTED_RECORDS: Definition = define(
    "broker_group_uncommitted_records",
    Kind::Gauge,
    &["group", "topic"],
    "Offsets in the partitions without a commit, which the lag leaves out",
);
const UNKNOWN: Definition = define(
    "broker_group_unknown_partitions",
    Kind::Gauge,
    &["group", "topic"],
    "Partitions whose leader did not tell its offsets",
);

#[cfg(test)]
pub(super) const METRICS: [Definition; 8] = [
    IDS,
    OPEN,
    HANGING,
    THROTTLED,
    LAG,
    UNCOMMITTED,
    UNCOMMITTED_RECORDS,
    UNKNOWN,
];

/// See the definitions above.
#[derive(Debug)]
pub(crate) struct ClientState {
    pub(crate) transactional_ids: IntGauge,
    pub(crate) open_transactions: IntGauge,
    pub(crate) hanging: IntGauge,
    pub(crate) throttled: IntCounter,
    /// The lag, the partitions without a commit, their records, and the unknown partitions.
    pub(crate) group_lag: [IntGaugeVec; 4],
}

impl ClientState {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            transactional_ids: gauge(registry, &IDS),
            open_transactions: gauge(registry, &OPEN),
            hanging: gauge(registry, &HANGING),
            throttled: counter(registry, &THROTTLED),
            group_lag: [LAG, UNCOMMITTED, UNCOMMITTED_RECORDS, UNKNOWN]
                .map(|one| gauges(registry, &one)),
        }
    }
}
