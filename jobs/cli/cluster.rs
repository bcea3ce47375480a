//! `logferry cluster`

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::anyhow;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Replicas};
use clap::{Args, Subcommand};
use loader_pipeline::error::Exit;

use self::disks::Disks;
use self::moves::MoveOptions;
use self::placement::{Hosts, is_same_rack};
use self::reassignment::Reassignment;
use super::broker::broker_failure;
use super::topics::{existing, topic_name};
use super::{Brokers, out};
use crate::config::{self, BrokerFlags};
use crate::failure::{Failure, Outcome};
use crate::text::counted;

mod disk_moves;
mod disks;
mod moves;
mod placement;
mod progress;
mod reassignment;
mod status;
mod throttle;

/// Show and operate a cluster of several brokers.
#[derive(Debug, Args)]
#[command(after_help = "`logferry docs cluster` describes the procedures.")]
pub(super) struct ClusterCommand {
    #[command(flatten)]
    brokers: Brokers,
    #[command(subcommand)]
    what: ClusterSubcommand,
}

#[derive(Debug, Subcommand)]
enum ClusterSubcommand {
    /// Show the brokers, their disks, and the partitions that lack a leader or a replica.
    ///
    /// Exits with 0 if every replica is in sync, 76 if some are not, a broker has a full disk or a damaged batch, there is no
    /// controller or ACLs may hide topics, and 69 if a partition has no leader.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the leader and the replicas of each of a topic's partitions.
    Replicas {
        /// Topic.
        topic: String,
    },
    /// Move a topic's replicas to other brokers, or change their number.
    Reassign(Reassign),
    /// Spread the replicas and the leaders of all topics evenly over the running brokers and their racks, and level each
    /// broker's disks.
    Rebalance(MoveOptions),
    /// Move all replicas away from a broker, which may be down.
    Drain {
        /// The broker's `node_id`.
        broker: i32,
        #[command(flatten)]
        options: MoveOptions,
    },
    /// Choose a leader for a partition that has none. The running replica with the longest log is chosen, even if it
    /// lacks acknowledged records.
    Elect {
        /// Topic.
        topic: String,
        /// Partition.
        #[arg(long)]
        partition: i32,
        /// Confirm that records which only the missing brokers have are given up.
        #[arg(long, required = true)]
        accept_loss: bool,
    },
    /// Turn a stopped single broker into the first member of a cluster, with all its topics.
    Join {
        /// The broker's configuration file, with `[broker.cluster]` added.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Register the logs of a stopped member again, after ZooKeeper has lost its data.
        #[arg(long)]
        rebuild: bool,
    },
}

#[derive(Debug, Args)]
struct Reassign {
    /// Topic.
    topic: String,
    /// The brokers to spread the replicas over, separated by commas.
    #[arg(
        long,
        value_name = "IDS",
        value_delimiter = ',',
        required_unless_present = "cancel"
    )]
    to: Vec<i32>,
    /// Replicas of each partition [default: as many as now].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    replication_factor: Option<u8>,
    /// Move only this partition; the first of `--to` becomes its preferred leader [default: all].
    #[arg(long)]
    partition: Option<i32>,
    /// Cancel the moves in progress.
    #[arg(long, conflicts_with_all = ["to", "replication_factor"])]
    cancel: bool,
}

impl ClusterCommand {
    pub(super) async fn run(self) -> Outcome {
        match self.what {
            ClusterSubcommand::Status { json } => {
                return status::run(&self.brokers.connect().await?, json).await;
            }
            ClusterSubcommand::Replicas { topic } => {
                list(&self.brokers.connect().await?, &topic_name(&topic)?).await?;
            }
            ClusterSubcommand::Reassign(reassign) => {
                reassign.run(&self.brokers.connect().await?).await?;
            }
            ClusterSubcommand::Elect {
                topic, partition, ..
            } => {
                elect(
                    &self.brokers.connect().await?,
                    &topic_name(&topic)?,
                    partition,
                )
                .await?;
            }
            ClusterSubcommand::Rebalance(options) => {
                Box::pin(options.run(&self.brokers.connect().await?, None)).await?;
            }
            ClusterSubcommand::Drain { broker, options } => {
                Box::pin(options.run(&self.brokers.connect().await?, Some(broker))).await?;
            }
            ClusterSubcommand::Join { config, rebuild } => join(config, rebuild).await?,
        }
        Ok(None)
    }
}

fn joined(ids: &[i32]) -> String {
    match ids {
        [] => "none".to_owned(),
        _ => ids.iter().map(i32::to_string).collect::<Vec<_>>().join(","),
    }
}

async fn list(client: &Client, topic: &TopicName) -> Result<(), Failure> {
    for one in partitions(client, topic, None).await? {
        let leader = one
            .leader
            .map_or_else(|| "no leader".to_owned(), |id| format!("leader {id}"));
        let (brokers, in_sync) = (joined(&one.brokers), joined(&one.in_sync));
        out::line(&format!(
            "{topic}-{}: {leader}, replicas {brokers}, in sync {in_sync}",
            one.partition
        ))?;
    }
    Ok(())
}

/// Returns the replicas of a topic's partitions, or of one of them.
async fn partitions(
    client: &Client,
    topic: &TopicName,
    only: Option<i32>,
) -> Result<Vec<Replicas>, Failure> {
    let count = existing(client, topic).await?.partitions.len();
    let mut found = client.replicas().await?;
    found.retain(|one| one.topic == *topic && only.is_none_or(|only| only == one.partition));
    match only {
        Some(only) if found.is_empty() => Err(Failure::usage(format!(
            "topic {topic} has no partition {only}; it has {}, numbered from 0",
            counted(count, "partition")
        ))),
        Some(_) | None => Ok(found),
    }
}

async fn hosts(client: &Client) -> Result<Hosts, Failure> {
    let brokers = client.cluster().await?.brokers;
    Ok(brokers
        .into_iter()
        .map(|broker| (broker.node_id, broker.rack))
        .collect())
}

async fn elect(client: &Client, topic: &TopicName, partition: i32) -> Result<(), Failure> {
    let live = hosts(client).await?;
    for now in partitions(client, topic, Some(partition)).await? {
        if let Some(leader) = now.leader {
            return Ok(out::line(&format!(
                "broker {leader} leads {topic}-{partition} already; nothing has changed"
            ))?);
        }
        if !live.iter().any(|(id, _)| now.brokers.contains(id)) {
            let error = anyhow!("no replica of {topic}-{partition} is running");
            return Err(Failure::new(Exit::Unavailable, error)
                .try_this(format!("start one of the brokers {:?}", now.brokers)));
        }
    }
    client.elect_unclean(topic, partition).await?;
    Ok(out::line(&format!(
        "the longest live log leads {topic}-{partition}; `logferry topics describe {topic}` shows its end"
    ))?)
}

impl Reassign {
    async fn run(self, client: &Client) -> Result<(), Failure> {
        let topic = topic_name(&self.topic)?;
        let found = partitions(client, &topic, self.partition).await?;
        let count = counted(found.len(), "partition");
        if self.cancel {
            let moves: Vec<_> = found.iter().map(|now| (now.partition, None)).collect();
            client.reassign(&topic, &moves).await?;
            return Ok(out::line(&format!(
                "topic {topic}: any moves of {count} are cancelled"
            ))?);
        }
        // The cluster judges each partition by itself, so a mistake must be found before any has moved.
        let live = hosts(client).await?;
        let min_isr = client.topic_config(&topic, "min.insync.replicas").await?;
        let min_isr = min_isr.and_then(|text| text.parse().ok()).unwrap_or(1);
        let disks = Disks::read_or_warn(client).await?;
        let sizes = disks.sizes();
        let mut planned = Vec::new();
        for (turn, now) in found.iter().enumerate() {
            let to = self
                .brokers_of(now, turn, &live, min_isr)
                .map_err(Failure::usage)?;
            let log_bytes = sizes.of(&topic, now.partition, None);
            planned.push(Reassignment::new(now.clone(), to, log_bytes));
        }
        reassignment::choose_disks(&disks, [&mut planned[..]])?;

        reassignment::begin(client, &topic, &planned).await?;
        Ok(out::line(&format!(
            "topic {topic}: {count} assigned; `logferry cluster status` shows the replicas that are catching up"
        ))?)
    }

    /// Returns the new replicas of the partition at place `turn`, or the mistake.
    fn brokers_of(
        &self,
        now: &Replicas,
        turn: usize,
        hosts: &Hosts,
        min_isr: usize,
    ) -> Result<Vec<i32>, String> {
        let factor = self
            .replication_factor
            .map_or(now.brokers.len(), usize::from);
        let replicas = counted(factor, "replica");
        if self.to.iter().collect::<BTreeSet<_>>().len() < self.to.len() {
            return Err("--to names a broker twice".to_owned());
        }
        if factor > self.to.len() {
            let brokers = counted(self.to.len(), "broker");
            return Err(format!(
                "{replicas} cannot lie on the {brokers} of --to; name more brokers, or set --replication-factor"
            ));
        }
        if factor < min_isr.min(now.brokers.len()) {
            return Err(format!(
                "with {replicas}, the topic could not meet its min.insync.replicas of {min_isr}; lower that first"
            ));
        }
        let (mut free, mut brokers) = (self.to.clone(), Vec::new());
        free.rotate_left(turn % self.to.len());
        while brokers.len() < factor {
            let in_new_rack = free
                .iter()
                .position(|id| !brokers.iter().any(|other| is_same_rack(hosts, *id, *other)));
            brokers.push(free.remove(in_new_rack.unwrap_or(0)));
        }
        let live = Vec::from_iter(hosts.iter().map(|(id, _)| *id));
        match brokers
            .iter()
            .find(|id| !live.contains(id) && !now.brokers.contains(id))
        {
            Some(id) => Err(format!(
                "broker {id} is not running; the cluster has {live:?}"
            )),
            None => Ok(brokers),
        }
    }
}

async fn join(file: Option<PathBuf>, rebuild: bool) -> Result<(), Failure> {
    let flags = BrokerFlags {
        data_dir: None,
        listen: None,
    };
    let config = config::read_broker_process(file.as_deref(), flags)?.broker;
    let joined = Box::pin(broker_server::add_to_cluster(&config, rebuild))
        .await
        .map_err(broker_failure)?;
    out::line(&format!(
        "{} of {} entered into cluster {}",
        counted(joined.partitions, "partition"),
        counted(joined.topics, "topic"),
        joined.cluster_id
    ))?;
    Ok(out::line(if joined.rebuilt {
        "do the same on every other broker before any starts; then set the settings of the topics again that are no \
         mirror's copies, which now keep all records and need one replica for acks=all"
    } else {
        "start this broker, then the others with empty directories; `logferry cluster reassign` adds replicas"
    })?)
}
