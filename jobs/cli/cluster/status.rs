//! `logferry cluster status`

use std::collections::BTreeSet;

use broker_client::manage::Listing;
use broker_client::{Client, Cluster, Replicas};
use loader_pipeline::error::Exit;
use loader_pipeline::joined;
use serde::Serialize;

use super::disks::{Disk, DiskSummary, Disks};
use super::out;
use crate::cli::omissions::Omissions;
use crate::failure::Outcome;
use crate::text::counted;

/// The most partitions that the text lists.
const LISTED: usize = 20;

#[derive(Debug, Serialize)]
struct ClusterStatus {
    cluster_id: Option<String>,
    controller: Option<i32>,
    brokers: Vec<BrokerRow>,
    /// The troubles of running brokers, each as a sentence.
    faults: Vec<String>,
    /// The disks of the brokers that describe them.
    disks: Vec<DiskSummary>,
    partition_count: usize,
    /// The partitions that lack a leader or a replica, the former first.
    ailing: Vec<UnhealthyPartition>,
    /// The reasons that partitions may be missing.
    incomplete: Omissions,
}

#[derive(Debug, Serialize)]
struct BrokerRow {
    node_id: i32,
    /// Null for a broker that has replicas but is not running.
    address: Option<String>,
    rack: Option<String>,
    leaders: usize,
    replicas: usize,
}

#[derive(Debug, Serialize)]
struct UnhealthyPartition {
    topic: String,
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    /// The event that heals the partition.
    heals: String,
}

pub(super) async fn run(client: &Client, json: bool) -> Outcome {
    let mut status = ClusterStatus::of(client.cluster().await?, &client.replicas().await?);
    status
        .incomplete
        .check_rights(client, Listing::Topics)
        .await;
    status.faults = status
        .incomplete
        .note(client.broker_faults().await)
        .unwrap_or_default();
    let disks = Disks::read_or_warn(client).await?;
    status.disks = disks.known.iter().map(Disk::summary).collect();

    if json {
        out::json(&status)?;
    } else {
        status.lines().iter().try_for_each(|line| out::line(line))?;
    }
    Ok(status.exit().or(status.incomplete.outcome()?))
}

impl ClusterStatus {
    fn exit(&self) -> Option<Exit> {
        match self.ailing.first() {
            Some(worst) if worst.leader.is_none() => Some(Exit::Unavailable),
            Some(_) => Some(Exit::Partial),
            None => (self.controller.is_none() || !self.faults.is_empty()).then_some(Exit::Partial),
        }
    }

    fn of(cluster: Cluster, partitions: &[Replicas]) -> Self {
        let live: BTreeSet<i32> = cluster
            .brokers
            .iter()
            .map(|broker| broker.node_id)
            .collect();
        let named = partitions.iter().flat_map(|one| &one.brokers).chain(&live);
        let brokers = named
            .copied()
            .collect::<BTreeSet<_>>()
            .into_iter()
            .map(|node_id| {
                let broker = cluster
                    .brokers
                    .iter()
                    .find(|broker| broker.node_id == node_id);
                BrokerRow {
                    node_id,
                    address: broker.map(|broker| broker.address.to_string()),
                    rack: broker.and_then(|broker| broker.rack.clone()),
                    leaders: partitions
                        .iter()
                        .filter(|one| one.leader == Some(node_id))
                        .count(),
                    replicas: partitions
                        .iter()
                        .filter(|one| one.brokers.contains(&node_id))
                        .count(),
                }
            });
        let mut ailing: Vec<UnhealthyPartition> = partitions
            .iter()
            .filter_map(|one| UnhealthyPartition::of(one, &live))
            .collect();
        ailing.sort_by_key(|one| (one.leader.is_some(), one.topic.starts_with("__")));
        Self {
            brokers: brokers.collect(),
            faults: Vec::new(),
            disks: Vec::new(),
            cluster_id: cluster.cluster_id,
            controller: cluster.controller,
            partition_count: partitions.len(),
            ailing,
            incomplete: Omissions::default(),
        }
    }

    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!(
            "cluster {}",
            self.cluster_id.as_deref().unwrap_or("without an id")
        )];
        for BrokerRow {
            node_id,
            address,
            rack,
            leaders,
            replicas,
        } in &self.brokers
        {
            let rack = rack
                .as_ref()
                .map(|rack| format!(", rack {rack}"))
                .unwrap_or_default();
            let role = if self.controller == Some(*node_id) {
                ", controller"
            } else {
                ""
            };
            let place = address.as_deref().unwrap_or("not running");
            lines.push(format!(
                "broker {node_id}: {place}{rack}{role}; leads {leaders} of its {}",
                counted(*replicas, "partition")
            ));
        }
        lines.extend_from_slice(&self.faults);
        if self.controller.is_none() {
            lines.push(
                "no controller, so the rest may be out of date; if this lasts, check ZooKeeper"
                    .to_owned(),
            );
        }
        let all = counted(self.partition_count, "partition");
        let leaderless = self
            .ailing
            .iter()
            .filter(|one| one.leader.is_none())
            .count();
        lines.push(match self.ailing.len() {
            0 if !self.incomplete.is_empty() => {
                format!("{all} visible to this user; the state of any others is unknown")
            }
            0 => format!("{all}, every replica in sync"),
            count => format!(
                "{all}: {leaderless} without a leader, {} under-replicated",
                count - leaderless
            ),
        });
        for one in self.ailing.iter().take(LISTED) {
            let state = match one.leader {
                None => "no leader".to_owned(),
                Some(_) => format!("{} of {} in sync", one.in_sync.len(), one.replicas.len()),
            };
            lines.push(format!(
                "  {}-{}: {state}; heals {}",
                one.topic, one.partition, one.heals
            ));
        }
        if self.ailing.len() > LISTED {
            lines.push(format!(
                "  and {} more; --json lists all",
                self.ailing.len() - LISTED
            ));
        }
        lines.extend(self.disks.iter().map(ToString::to_string));
        lines
    }
}

impl UnhealthyPartition {
    fn of(partition: &Replicas, live: &BTreeSet<i32>) -> Option<Self> {
        let brokers = partition.brokers.iter();
        let (behind, down): (Vec<i32>, Vec<i32>) = brokers
            .filter(|id| !partition.in_sync.contains(id) || !live.contains(id))
            .partition(|id| live.contains(id));
        let heals = match (partition.leader, &down[..], &behind[..]) {
            (Some(_), [], []) => return None,
            (Some(_), [], _) => format!("when {} caught up", brokers_have(&behind)),
            (Some(_), ..) => format!(
                "when {} returned and caught up, or by `logferry cluster reassign`",
                brokers_have(&down)
            ),
            (None, [], _) if partition.offline.len() == partition.brokers.len() => format!(
                "when {} restarted with its log; if that is lost, by a last `logferry load JOB` of the backup, `logferry topics delete {}` and `logferry restore JOB`",
                brokers_have(&partition.offline),
                partition.topic
            ),
            (None, [], _) => {
                "at the next election; if none comes, see the brokers' logs".to_owned()
            }
            (None, ..) => format!(
                "at the latest when {} returned, or by `logferry cluster elect`",
                brokers_have(&down)
            ),
        };
        Some(Self {
            topic: partition.topic.to_string(),
            partition: partition.partition,
            leader: partition.leader,
            replicas: partition.brokers.clone(),
            in_sync: partition.in_sync.clone(),
            heals,
        })
    }
}

/// Returns `broker 1 has` or `brokers 1, 2 have`.
fn brokers_have(ids: &[i32]) -> String {
    match ids {
        [one] => format!("broker {one} has"),
        _ => format!("brokers {} have", joined(ids.iter(), ", ")),
    }
}
