//! Decides how fast a follower may copy a partition that it has not caught up with.
//!
//! Kafka's tool names the throttled replicas in a topic's settings, and gives each broker one rate for sending and one for
//! fetching. Here the follower keeps both: it divides each rate evenly among the pairs of brokers that share it.

use std::collections::{BTreeMap, BTreeSet};

use broker_replication::{BrokerId, State};

use crate::{
    cluster::{topic_config::Overrides, zookeeper::ClusterView},
    config::dynamic::{DynamicSettings, FOLLOWER_RATE, LEADER_RATE},
};

const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// A partition with its topic's settings.
#[derive(Clone, Copy)]
pub(super) struct PartitionFacts<'a> {
    pub(super) settings: &'a Overrides,
    pub(super) index: i32,
    pub(super) state: &'a State,
}

impl PartitionFacts<'_> {
    fn lists(self, setting: &str, broker: BrokerId) -> bool {
        self.settings.get(setting).is_some_and(|list| {
            let replica = format!("{}:{broker}", self.index);
            list.split(',')
                .any(|entry| ["*", &replica].contains(&entry.trim()))
        })
    }

    /// Iterates over the replicas that are not in sync. The others are never throttled, or they would fall behind.
    fn lagging(self) -> impl Iterator<Item = BrokerId> {
        let replicas = self.state.replicas.iter().copied();
        replicas.filter(move |broker| self.state.member(*broker).is_none())
    }
}

/// The pairs of brokers between which throttled replicas are being copied.
#[derive(Default)]
pub(super) struct Throttles {
    followers_by_leader: BTreeMap<BrokerId, BTreeSet<BrokerId>>,
    leaders_by_follower: BTreeMap<BrokerId, BTreeSet<BrokerId>>,
}

impl Throttles {
    pub(super) fn of(view: &ClusterView) -> Self {
        let mut throttles = Self::default();
        for (_, topic) in view.live_topics() {
            for (index, stored) in (0..).zip(&topic.states) {
                if let Some(stored) = stored {
                    throttles.add(
                        |broker| view.brokers.contains_key(&broker),
                        PartitionFacts {
                            settings: &topic.overrides,
                            index,
                            state: &stored.state,
                        },
                    );
                }
            }
        }
        throttles
    }

    fn add(&mut self, is_running: impl Fn(BrokerId) -> bool, partition: PartitionFacts<'_>) {
        let Some(leader) = partition.state.leader else {
            return;
        };
        for follower in partition.lagging().filter(|broker| is_running(*broker)) {
            if partition.lists(LEADER_REPLICAS, leader) {
                self.followers_by_leader
                    .entry(leader)
                    .or_default()
                    .insert(follower);
            }
            if partition.lists(FOLLOWER_REPLICAS, follower) {
                self.leaders_by_follower
                    .entry(follower)
                    .or_default()
                    .insert(leader);
            }
        }
    }

    /// Returns the bytes per second at which `follower` may fetch from the partition's leader, if there is a limit.
    pub(super) fn rate(
        &self,
        settings: &DynamicSettings,
        partition: PartitionFacts<'_>,
        follower: BrokerId,
    ) -> Option<u64> {
        let leader = partition.state.leader?;
        partition.lagging().find(|broker| *broker == follower)?;

        let share = |broker, list, rate, peers: &BTreeMap<BrokerId, BTreeSet<BrokerId>>| {
            let rate = settings
                .rate(broker, rate)
                .filter(|_| partition.lists(list, broker))?;
            Some(rate.div_ceil(peers.get(&broker).map_or(1, BTreeSet::len) as u64))
        };
        let of_leader = share(
            leader,
            LEADER_REPLICAS,
            LEADER_RATE,
            &self.followers_by_leader,
        );
        let of_follower = share(
            follower,
            FOLLOWER_REPLICAS,
            FOLLOWER_RATE,
            &self.leaders_by_follower,
        );
        of_leader.into_iter().chain(of_follower).min()
    }
}

#[cfg(test)]
mod tests {
    use broker_replication::Life;

    use super::*;
    use crate::config::dynamic::SettingScope;

    #[test]
    fn a_rate_is_shared_by_the_replicas_that_lag_and_spares_the_others() {
        let state = State {
            replicas: vec![1, 2, 3, 4],
            adding: vec![3, 4],
            removing: Vec::new(),
            leader: Some(1),
            leader_epoch: 0,
            isr: vec![
                Life {
                    broker: 1,
                    epoch: 0,
                },
                Life {
                    broker: 2,
                    epoch: 0,
                },
            ],
            eligible: Vec::new(),
        };
        let topic = Overrides::of([
            (LEADER_REPLICAS, Some("0:1, 0:2")),
            (FOLLOWER_REPLICAS, Some("0:4")),
        ])
        .unwrap();
        let mut settings = DynamicSettings::default();
        let rates = [(LEADER_RATE, "1000"), (FOLLOWER_RATE, "100")];
        settings.replace(
            SettingScope::Cluster,
            rates
                .map(|(name, rate)| (name.to_owned(), rate.to_owned()))
                .into(),
        );

        let listed = PartitionFacts {
            settings: &topic,
            index: 0,
            state: &state,
        };
        let mut throttles = Throttles::default();
        throttles.add(|_| true, listed);
        assert_eq!(
            [2, 3, 4].map(|follower| throttles.rate(&settings, listed, follower)),
            [None, Some(500), Some(100)]
        );
        assert_eq!(
            throttles.rate(&settings, PartitionFacts { index: 1, ..listed }, 4),
            None
        );
    }
}
