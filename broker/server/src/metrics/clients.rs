//! The metrics of transactions, quotas and the lag of groups.

use prometheus::{IntCounter, IntGauge, IntGaugeVec, Registry};

use super::{MetricKind, MetricSpec, counter, define, gauge, gauges};

const IDS: MetricSpec = define(
    "broker_transactional_ids",
    MetricKind::Gauge,
    &[],
    "Transactional ids that this broker coordinates",
);
const OPEN: MetricSpec = define(
    "broker_open_transactions",
    MetricKind::Gauge,
    &[],
    "Transactions that have begun and still lack a marker",
);
const HANGING: MetricSpec = define(
    "broker_hanging_transaction_partitions",
    MetricKind::Gauge,
    &[],
    "Led partitions with a transaction that has been open for five minutes beyond transactions.max_timeout",
);
const THROTTLED: MetricSpec = define(
    "broker_throttled_requests_total",
    MetricKind::Counter,
    &[],
    "Requests after which a quota made the client pause",
);
const LAG: MetricSpec = define(
    "broker_group_lag_records",
    MetricKind::Gauge,
    &["group", "topic"],
    "Offsets after the group's commits; absent while one of those partitions is unknown",
);
const UNCOMMITTED: MetricSpec = define(
    "broker_group_uncommitted_partitions",
    MetricKind::Gauge,
    &["group", "topic"],
    "Partitions in which the group has no commit",
);
const UNCOMMITTED_RECORDS: MetricSpec = define(
    "broker_group_uncommitted_records",
    MetricKind::Gauge,
    &["group", "topic"],
    "Offsets in the partitions without a commit, which the lag leaves out",
);
const UNKNOWN: MetricSpec = define(
    "broker_group_unknown_partitions",
    MetricKind::Gauge,
    &["group", "topic"],
    "Partitions whose leader did not tell its offsets",
);

#[cfg(test)]
pub(super) const METRICS: [MetricSpec; 8] = [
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
