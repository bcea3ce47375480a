//! Changes the placement of replicas with few moves. No partition ends up in fewer racks than it has.

use std::cmp::Reverse;
use std::collections::HashMap;

/// The running brokers that may take replicas, each with its rack.
pub(super) type Hosts = Vec<(i32, Option<String>)>;

/// The replicas of one partition, the preferred leader first. Topics are numbered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Placed {
    pub(super) topic: usize,
    pub(super) brokers: Vec<i32>,
}

/// The reason that a partition cannot leave a broker.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Shortage {
    Brokers,
    Racks,
}

/// The number of replicas or of leaderships by broker: of one topic, and under `None` of all.
#[derive(Default)]
struct Loads(HashMap<(Option<usize>, i32), i64>);

impl Loads {
    /// Counts the first `replicas` of each partition.
    fn of(partitions: &[Placed], replicas: usize) -> Self {
        let mut loads = Self::default();
        for one in partitions {
            one.brokers
                .iter()
                .take(replicas)
                .for_each(|broker| loads.add(one.topic, *broker, 1));
        }
        loads
    }

    fn add(&mut self, topic: usize, broker: i32, count: i64) {
        for topic in [None, Some(topic)] {
            *self.0.entry((topic, broker)).or_default() += count;
        }
    }

    fn get(&self, topic: Option<usize>, broker: i32) -> i64 {
        self.0.get(&(topic, broker)).copied().unwrap_or(0)
    }

    /// Puts `to` in the place of `from`, or swaps them if the partition has both.
    fn exchange(&mut self, one: &mut Placed, from: i32, to: i32) {
        self.add(one.topic, from, -1);
        self.add(one.topic, to, 1);
        for broker in one
            .brokers
            .iter_mut()
            .filter(|broker| [from, to].contains(broker))
        {
            *broker = if *broker == from { to } else { from };
        }
    }

    /// Exchanges from the fullest brokers to the emptiest while two differ by more than one. Each exchange is in the
    /// topic in which those two differ most.
    fn level(
        &mut self,
        hosts: &Hosts,
        partitions: &mut [Placed],
        is_possible: &dyn Fn(&Placed, i32, i32) -> bool,
    ) {
        let mut pairs = Vec::from_iter(
            hosts
                .iter()
                .flat_map(|from| hosts.iter().map(|to| (from.0, to.0))),
        );
        loop {
            let excess = |topic, (from, to)| self.get(topic, from) - self.get(topic, to);
            pairs.sort_by_key(|pair| Reverse(excess(None, *pair)));
            let next = pairs
                .iter()
                .take_while(|pair| excess(None, **pair) > 1)
                .find_map(|&(from, to)| {
                    let possible = partitions
                        .iter()
                        .enumerate()
                        .filter(|(_, one)| is_possible(one, from, to));
                    Some((
                        possible
                            .max_by_key(|(_, one)| excess(Some(one.topic), (from, to)))?
                            .0,
                        from,
                        to,
                    ))
                });
            let Some((one, from, to)) =
                next.and_then(|(index, from, to)| Some((partitions.get_mut(index)?, from, to)))
            else {
                return;
            };
            self.exchange(one, from, to);
        }
    }

    /// Returns the best broker to take the place of `from`.
    fn successor(&self, hosts: &Hosts, one: &Placed, from: i32) -> Option<i32> {
        let free = hosts
            .iter()
            .map(|(id, _)| *id)
            .filter(|id| !one.brokers.contains(id));
        free.min_by_key(|id| {
            (
                one.in_rack_of(hosts, *id, from),
                self.get(None, *id),
                self.get(Some(one.topic), *id),
            )
        })
    }
}

impl Placed {
    /// Counts the replicas other than `except` that share a broker's rack.
    fn in_rack_of(&self, hosts: &Hosts, broker: i32, except: i32) -> usize {
        self.brokers
            .iter()
            .filter(|other| **other != except && is_same_rack(hosts, broker, **other))
            .count()
    }
}

pub(super) fn is_same_rack(hosts: &Hosts, one: i32, other: i32) -> bool {
    let rack = |broker| hosts.iter().find(|(id, _)| *id == broker)?.1.as_ref();
    rack(one).is_some() && rack(one) == rack(other)
}

/// Separates replicas that share a rack, then levels the replicas and the leaderships.
pub(super) fn rebalance(hosts: &Hosts, partitions: &mut [Placed]) {
    let mut loads = Loads::of(partitions, usize::MAX);
    for one in &mut *partitions {
        for from in one.brokers.clone().into_iter().rev() {
            if let Some(to) = loads
                .successor(hosts, one, from)
                .filter(|to| one.in_rack_of(hosts, *to, from) < one.in_rack_of(hosts, from, from))
            {
                loads.exchange(one, from, to);
            }
        }
    }
    loads.level(hosts, partitions, &|one, from, to| {
        one.brokers.contains(&from)
            && !one.brokers.contains(&to)
            && one.in_rack_of(hosts, to, from) <= one.in_rack_of(hosts, from, from)
    });
    Loads::of(partitions, 1).level(hosts, partitions, &|one, from, to| {
        one.brokers.first() == Some(&from) && one.brokers.contains(&to)
    });
}

/// Moves every replica of a broker. Fails with the place of the first partition that cannot leave it.
pub(super) fn drain(
    hosts: &Hosts,
    partitions: &mut [Placed],
    from: i32,
) -> Result<(), (usize, Shortage)> {
    let mut loads = Loads::of(partitions, usize::MAX);
    for (index, one) in partitions
        .iter_mut()
        .enumerate()
        .filter(|(_, one)| one.brokers.contains(&from))
    {
        let to = loads
            .successor(hosts, one, from)
            .ok_or((index, Shortage::Brokers))?;
        if one.in_rack_of(hosts, to, from) > 0 && one.in_rack_of(hosts, from, from) == 0 {
            return Err((index, Shortage::Racks));
        }
        loads.exchange(one, from, to);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Brokers from 1 on, and two topics of twelve partitions on the first three.
    fn cluster(racks: &str) -> (Hosts, Vec<Placed>) {
        let placed = |index: usize| Placed {
            topic: index / 12,
            brokers: (1..=3).cycle().skip(index).take(3).collect(),
        };
        (
            (1..)
                .zip(
                    racks
                        .chars()
                        .map(|rack| (rack != '-').then(|| rack.to_string())),
                )
                .collect(),
            (0..24).map(placed).collect(),
        )
    }

    #[test]
    fn a_new_broker_gets_its_share_of_each_topic_and_a_second_plan_is_empty() {
        for (racks, expected) in [
            ("----", [9, 9, 9, 9]),
            ("abca", [6, 12, 12, 6]),
            ("aabc", [6, 6, 12, 12]),
        ] {
            let (hosts, mut partitions) = cluster(racks);
            rebalance(&hosts, &mut partitions);
            let (replicas, leaders) = (Loads::of(&partitions, 3), Loads::of(&partitions, 1));
            assert_eq!(
                [1, 2, 3, 4].map(|id| replicas.get(Some(0), id)),
                expected,
                "{racks}"
            );
            assert!(
                (1..=4).all(|id| (5..=7).contains(&leaders.get(None, id))),
                "{racks}"
            );
            let mut again = partitions.clone();
            rebalance(&hosts, &mut again);
            assert_eq!(again, partitions);
        }
    }

    #[test]
    fn a_drain_needs_enough_brokers_and_racks() {
        for (racks, expected) in [
            ("abc", Err((0, Shortage::Brokers))),
            ("abcb", Err((0, Shortage::Racks))),
            ("abcba", Ok(())),
        ] {
            let (hosts, mut partitions) = cluster(racks);
            assert_eq!(drain(&hosts, &mut partitions, 1), expected);
            assert_eq!(
                partitions.iter().all(|one| one.brokers.contains(&5)),
                expected.is_ok()
            );
        }
    }
}
