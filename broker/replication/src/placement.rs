//! The choice of brokers for new partitions: in different racks, on the brokers with the least load.

use crate::state::BrokerId;

/// A broker that can take replicas, and its load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// The broker.
    pub broker: BrokerId,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// The number of partitions that prefer it as their leader.
    pub leaders: usize,
    /// The number of its replicas.
    pub replicas: usize,
}

/// Chooses `factor` brokers for one partition, the preferred leader first, and adds the partition to their load.
/// Returns `None` if there are too few hosts.
#[must_use]
pub fn place(hosts: &mut [Host], factor: usize) -> Option<Vec<BrokerId>> {
    let count = hosts.len();
    if factor == 0 || factor > count {
        return None;
    }
    let loads = hosts.iter_mut().enumerate();
    let (first, leader) = loads.min_by_key(|(_, host)| (host.leaders, host.replicas))?;
    // The order of the followers rotates, so that a dead broker's leaderships go to all others.
    let turn = leader.leaders;
    leader.leaders += 1;
    leader.replicas += 1;
    let mut chosen = vec![(leader.broker, leader.rack.clone())];
    while chosen.len() < factor {
        let free = hosts.iter_mut().enumerate();
        let free = free.filter(|(_, host)| chosen.iter().all(|(id, _)| *id != host.broker));
        let (_, host) = free.min_by_key(|(at, host)| {
            let shared = |(_, rack): &&(_, Option<String>)| rack.is_some() && *rack == host.rack;
            let distance = (at + count - first + turn) % (count - 1);
            (
                chosen.iter().filter(shared).count(),
                host.replicas,
                distance,
            )
        })?;
        host.replicas += 1;
        chosen.push((host.broker, host.rack.clone()));
    }
    let mut brokers: Vec<BrokerId> = chosen.into_iter().map(|(id, _)| id).collect();
    if let Some(followers) = brokers.get_mut(1..).filter(|rest| !rest.is_empty()) {
        followers.sort_unstable();
        followers.rotate_left(turn % followers.len());
    }
    Some(brokers)
}
