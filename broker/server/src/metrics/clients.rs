//! The metrics of transactions and quotas.

use prometheus::{IntCounter, IntGauge, Registry};

use super::{Definition, Kind, counter, define, gauge};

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

#[cfg(test)]
pub(super) const METRICS: [Definition; 4] = [IDS, OPEN, HANGING, THROTTLED];

/// See the definitions above.
#[derive(Debug)]
pub(crate) struct ClientState {
    pub(crate) transactional_ids: IntGauge,
    pub(crate) open_transactions: IntGauge,
    pub(crate) hanging: IntGauge,
    pub(crate) throttled: IntCounter,
}

impl ClientState {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            transactional_ids: gauge(registry, &IDS),
            open_transactions: gauge(registry, &OPEN),
            hanging: gauge(registry, &HANGING),
            throttled: counter(registry, &THROTTLED),
        }
    }
}
