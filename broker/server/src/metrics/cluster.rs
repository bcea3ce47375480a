//! The metrics of a broker in a cluster. A single broker exports none of them.

use prometheus::{IntGaugeVec, Registry};

use super::{MetricKind, MetricSpec, define, gauges};

const fn gauge(name: &'static str, help: &'static str) -> MetricSpec {
    define(name, MetricKind::Gauge, &[], help)
}

/// The definitions, in the order of the values in [`ClusterState::set`].
pub(super) const METRICS: [MetricSpec; 8] = [
    gauge(
        "broker_cluster_zookeeper_session",
        "1 while this broker has a session with ZooKeeper",
    ),
    gauge("broker_cluster_controller", "1 on the controller"),
    gauge("broker_cluster_brokers", "Live brokers"),
    gauge(
        "broker_cluster_leaderless_partitions",
        "Partitions of the cluster without a leader",
    ),
    gauge(
        "broker_cluster_led_partitions",
        "Partitions that this broker leads",
    ),
    gauge(
        "broker_cluster_under_replicated_partitions",
        "Led partitions with a replica that is not in sync",
    ),
    gauge(
        "broker_cluster_under_min_isr_partitions",
        "Led partitions with fewer in-sync replicas than min.insync.replicas",
    ),
    gauge(
        "broker_cluster_reassigning_partitions",
        "Led partitions that are moving",
    ),
];

/// The gauges, which are sampled on each scrape.
#[derive(Debug)]
pub(crate) struct ClusterState([IntGaugeVec; METRICS.len()]);

impl ClusterState {
    pub(super) fn new(registry: &Registry) -> Self {
        Self(METRICS.map(|definition| gauges(registry, &definition)))
    }

    pub(crate) fn set(&self, values: [usize; METRICS.len()]) {
        for (gauge, value) in self.0.iter().zip(values) {
            gauge
                .with_label_values::<&str>(&[])
                .set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
}
