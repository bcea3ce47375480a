//! `logferry cluster`

use std::path::PathBuf;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Replicas};
use clap::{Args, Subcommand};

use super::broker::broker_failure;
use super::topics::{existing, topic_name};
use super::{Brokers, out};
use crate::config::{self, BrokerFlags};
use crate::failure::{Failure, Outcome};
use crate::words::counted;

mod status;

/// Show and operate a cluster of several brokers.
#[derive(Debug, Args)]
#[command(after_help = "`logferry docs cluster` describes the procedures.")]
pub(super) struct ClusterCommand {
    #[command(flatten)]
    brokers: Brokers,
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Show the brokers, and the partitions that lack a leader or a replica.
    ///
    /// Exits with 0 if every replica is in sync, 76 if some are not, and 69 if a partition has no leader.
    Status {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Move a topic's replicas to other brokers, or change their number.
    Reassign(Reassign),
    /// Give a partition without a leader to its longest live log, which may lack acknowledged records.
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
    /// Found a cluster with the topics of a stopped single broker.
    Join {
        /// The broker's configuration file, with `[broker.cluster]` added.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Enter the logs of a stopped member instead, after ZooKeeper has lost its data.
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
    #[arg(long)]
    replication_factor: Option<usize>,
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
            What::Status { json } => {
                return status::run(&self.brokers.connect().await?, json).await;
            }
            What::Reassign(reassign) => reassign.run(&self.brokers.connect().await?).await?,
            What::Elect {
                topic, partition, ..
            } => {
                let (client, topic) = (self.brokers.connect().await?, topic_name(&topic)?);
                partitions(&client, &topic, Some(partition)).await?;
                client.elect_unclean(&topic, partition).await?;
                out::line(&format!("{topic}-{partition} has a leader"))?;
            }
            What::Join { config, rebuild } => join(config, rebuild).await?,
        }
        Ok(None)
    }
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

impl Reassign {
    async fn run(self, client: &Client) -> Result<(), Failure> {
        let topic = topic_name(&self.topic)?;
        let mut moves = Vec::new();
        for (turn, now) in partitions(client, &topic, self.partition)
            .await?
            .iter()
            .enumerate()
        {
            let factor = self.replication_factor.unwrap_or(now.brokers.len());
            if !self.cancel && !(1..=self.to.len()).contains(&factor) {
                return Err(Failure::usage(format!(
                    "{} cannot lie on the {} of --to; name more brokers, or set --replication-factor",
                    counted(factor, "replica"),
                    counted(self.to.len(), "broker")
                )));
            }
            let brokers = self.to.iter().copied().cycle().skip(turn).take(factor);
            moves.push((now.partition, (!self.cancel).then(|| brokers.collect())));
        }
        client.reassign(&topic, &moves).await?;
        let count = counted(moves.len(), "partition");
        Ok(out::line(&if self.cancel {
            format!("topic {topic}: any moves of {count} are cancelled")
        } else {
            format!(
                "topic {topic}: {count} assigned; `logferry cluster status` shows the replicas that are catching up"
            )
        })?)
    }
}

async fn join(file: Option<PathBuf>, rebuild: bool) -> Result<(), Failure> {
    let flags = BrokerFlags {
        data_dir: None,
        listen: None,
    };
    let config = config::read_broker(file.as_deref(), flags)?.broker;
    let joined = Box::pin(broker_server::join_cluster(&config, rebuild))
        .await
        .map_err(broker_failure)?;
    out::line(&format!(
        "{} of {} entered into cluster {}",
        counted(joined.partitions, "partition"),
        counted(joined.topics, "topic"),
        joined.cluster_id
    ))?;
    Ok(out::line(if joined.rebuilt {
        "do the same on every other broker before any starts; then set the topics' settings again, which now keep all \
         records and need one replica for acks=all"
    } else {
        "start this broker, then the others with empty directories; `logferry cluster reassign` adds replicas"
    })?)
}
