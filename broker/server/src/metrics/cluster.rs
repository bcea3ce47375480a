//! The metrics of a broker in a cluster. A single broker exports none of them.

use broker_replication::State;
use prometheus::{IntGaugeVec, Registry};

use super::{Definition, Kind, define, gauges};
use crate::cluster::member::Member;

const fn gauge(name: &'static str, help: &'static str) -> Definition {
    define(name, Kind::Gauge, &[], help)
}

/// The definitions, in the order of the values in [`ClusterState::observe`].
pub(super) const METRICS: [Definition; 8] = [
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

    /// Samples the member's view.
    pub(crate) fn observe(&self, member: &Member) {
        let view = member.view();
        let led = |holds: fn(&State, usize) -> bool| {
            let each = view.live_topics().map(|(_, topic)| {
                let states = topic.states.iter().flatten().map(|stored| &stored.state);
                let min_isr = topic.min_isr();
                states
                    .filter(|state| state.leader == Some(member.id()) && holds(state, min_isr))
                    .count()
            });
            each.sum()
        };
        let is_controller = view
            .controller
            .is_some_and(|(node, _)| node.brokerid == member.id());
        self.set([
            usize::from(member.is_in_touch()),
            usize::from(is_controller && member.is_in_touch()),
            view.brokers.len(),
            view.states().filter(|state| state.leader.is_none()).count(),
            led(|_, _| true),
            led(|state, _| state.isr.len() < state.origin().len()),
            led(|state, min_isr| state.isr.len() < min_isr),
            led(|state, _| state.is_moving()),
        ]);
    }

    pub(super) fn set(&self, values: [usize; METRICS.len()]) {
        for (gauge, value) in self.0.iter().zip(values) {
            gauge
                .with_label_values::<&str>(&[])
                .set(i64::try_from(value).unwrap_or(i64::MAX));
        }
    }
}
