//! The choice of brokers for new partitions: in different racks, on the brokers with the least load.

use crate::state::BrokerId;

/// The number of replicas by which a partition's first follower may exceed the broker with the least load.
const SLACK: usize = 2;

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
    let turn = leader.leaders;
    leader.leaders += 1;
    leader.replicas += 1;
    let mut chosen = vec![(leader.broker, leader.rack.clone())];
    while chosen.len() < factor {
        let shared = |host: &Host| {
            let racks = chosen.iter().map(|(_, rack)| rack);
            racks
                .filter(|rack| rack.is_some() && **rack == host.rack)
                .count()
        };
        let (before, after) = hosts.split_at_mut(first);
        let mut free: Vec<&mut Host> = after.iter_mut().chain(before).collect();
        free.retain(|host| chosen.iter().all(|(id, _)| *id != host.broker));
        let loads = free.iter().map(|host| (shared(host), host.replicas));
        let (least_shared, least_load) = loads.min()?;
        // The first follower takes over from a dead leader. Brokers of about equal load take turns in that place, so
        // that a dead broker's leaderships go to all others.
        let slack = if chosen.len() == 1 { SLACK } else { 0 };
        free.retain(|host| shared(host) == least_shared && host.replicas <= least_load + slack);
        let at = turn.checked_rem(free.len())?;
        let host = free.get_mut(at)?;
        host.replicas += 1;
        chosen.push((host.broker, host.rack.clone()));
    }
    Some(chosen.into_iter().map(|(id, _)| id).collect())
}
