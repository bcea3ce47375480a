//! `logferry cluster rebalance` and `drain`. Both plan from the present placement, so they can be stopped and repeated.

use std::time::Duration;

use anyhow::anyhow;
use broker_client::manage::Listing;
use broker_client::protocol::TopicName;
use broker_client::protocol::topic_settings::CATCH_UP_RATE;
use broker_client::{Client, Replicas};
use broker_common::quantity::size;
use bytesize::ByteSize;
use clap::Args;
use loader_pipeline::error::Exit;

use super::placement::{self, Hosts, Placed, Shortage};
use super::{counted, hosts, joined};
use crate::cli::omissions::Omissions;
use crate::cli::out;
use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The polls for which a broker that takes a replica may be away, as in a restart.
const MAX_ABSENT_POLLS: u32 = 600;

#[derive(Debug, Args)]
pub(super) struct MoveOptions {
    /// Make the moves, and wait for them; begun ones go on after Ctrl-C. Without it the command only shows them.
    #[arg(long)]
    execute: bool,
    /// Bytes per second from one broker to another; 0 leaves the limit to their `catch_up_rate`.
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = size)]
    rate: ByteSize,
    /// Partitions that move at once.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    max_moves: u16,
}

struct Move {
    now: Replicas,
    to: Vec<i32>,
    /// The bytes to copy.
    bytes: u64,
}

impl MoveOptions {
    pub(super) async fn run(self, client: &Client, drained: Option<i32>) -> Result<(), Failure> {
        let mut hidden = Omissions::default();
        hidden.check_rights(client, Listing::Topics).await;
        hidden.refuse()?;
        let moving = client.reassignments().await?;
        if let Some((topic, ..)) = moving
            .iter()
            .find(|(.., adding)| drained.is_some_and(|broker| adding.contains(&broker)))
        {
            return Err(Failure::usage(format!(
                "a replica of {topic} is still moving to that broker"
            ))
            .try_this(format!(
                "run `logferry cluster reassign {topic} --cancel`, and repeat the command"
            )));
        }
        if !moving.is_empty() {
            let next = if self.execute {
                "waiting for them"
            } else {
                "--execute waits, and then plans the rest"
            };
            out::line(&format!(
                "{} still moving; {next}",
                counted(moving.len(), "partition")
            ))?;
            if !self.execute {
                return Ok(());
            }
            for (topic, ..) in &moving {
                self.throttle(client, topic, true).await?;
            }
            wait(client, &[]).await?;
        }
        if self.execute {
            self.lift_old_throttles(client).await?;
        }
        let moves = plan(client, drained).await?;
        for Move { now, to, .. } in &moves {
            out::line(&format!(
                "{}-{}: {} -> {}",
                now.topic,
                now.partition,
                joined(&now.brokers),
                joined(to)
            ))?;
        }
        let total = format!(
            "{} with {} to copy",
            counted(moves.len(), "move"),
            ByteSize(moves.iter().map(|one| one.bytes).sum())
        );
        if !moves.is_empty() && !self.execute {
            return Ok(out::line(&format!(
                "{total}; nothing has changed, add --execute"
            ))?);
        }
        self.execute(client, &moves, &total).await?;
        let Some(broker) = drained else {
            return Ok(out::line("the cluster is balanced")?);
        };
        if client
            .replicas()
            .await?
            .iter()
            .any(|one| one.brokers.contains(&broker))
        {
            return Err(Failure::new(
                Exit::Partial,
                anyhow!("broker {broker} has got new partitions meanwhile"),
            )
            .try_this("repeat the command"));
        }
        Ok(out::line(&format!(
            "broker {broker} has no replicas; stop it, or new topics will use it"
        ))?)
    }

    async fn execute(&self, client: &Client, moves: &[Move], total: &str) -> Result<(), Failure> {
        let (mut done, mut bytes) = (0, 0);
        for of_topic in moves.chunk_by(|one, next| one.now.topic == next.now.topic) {
            let Some(topic) = of_topic.first().map(|one| &one.now.topic) else {
                continue;
            };
            self.throttle(client, topic, true).await?;
            for some in of_topic.chunks(self.max_moves.into()) {
                client
                    .reassign(
                        topic,
                        &Vec::from_iter(
                            some.iter()
                                .map(|one| (one.now.partition, Some(one.to.clone()))),
                        ),
                    )
                    .await?;
                wait(client, some).await?;
                (done, bytes) = (
                    done + some.len(),
                    bytes + some.iter().map(|one| one.bytes).sum::<u64>(),
                );
                out::line(&format!("{done} done with {}, of {total}", ByteSize(bytes)))?;
            }
            self.throttle(client, topic, false).await?;
        }
        Ok(())
    }

    /// Removes the limits that an interrupted command has left.
    async fn lift_old_throttles(&self, client: &Client) -> Result<(), Failure> {
        let topics = Vec::from_iter(
            client
                .topics(None)
                .await?
                .into_iter()
                .map(|topic| topic.name),
        );
        for (topic, settings) in client.settings_of_topics(&topics).await? {
            if settings
                .iter()
                .flatten()
                .any(|setting| setting.name == CATCH_UP_RATE && setting.set)
            {
                self.throttle(client, &topic, false).await?;
            }
        }
        Ok(())
    }

    async fn throttle(
        &self,
        client: &Client,
        topic: &TopicName,
        applies: bool,
    ) -> Result<(), Failure> {
        if self.rate.0 == 0 {
            return Ok(());
        }
        let rate = applies.then(|| self.rate.0.to_string());
        let changed = client
            .alter_topic_config(topic, &[(CATCH_UP_RATE, rate.as_deref())])
            .await;
        changed.map_err(|error| Failure::from(error).try_this("the limit is a topic setting; without the right AlterConfigs, or with older brokers, use --rate 0"))
    }
}

async fn plan(client: &Client, drained: Option<i32>) -> Result<Vec<Move>, Failure> {
    let (hosts, all) = (hosts(client).await?, client.replicas().await?);
    let is_running = |broker: &i32| hosts.iter().any(|(id, _)| id == broker);
    let mut used = all.iter().flat_map(|one| &one.brokers);
    if let Some(down) = used
        .clone()
        .find(|broker| drained.is_none() && !is_running(broker))
    {
        return Err(Failure::new(
            Exit::Unavailable,
            anyhow!("broker {down} has replicas, but is not running"),
        )
        .try_this(format!("start it, or run `logferry cluster drain {down}`")));
    }
    if let Some(unknown) =
        drained.filter(|broker| !is_running(broker) && !used.any(|id| id == broker))
    {
        return Err(
            Failure::usage(format!("broker {unknown} neither runs nor has replicas"))
                .try_this("check its id with `logferry cluster status`"),
        );
    }
    let mut moves = Vec::new();
    for (now, to) in all
        .iter()
        .zip(placed(&hosts, &all, drained)?)
        .filter(|(now, to)| now.brokers != to.brokers)
    {
        if now.leader.is_none() {
            return Err(Failure::new(
                Exit::Unavailable,
                anyhow!("{}-{} has no leader to copy from", now.topic, now.partition),
            )
            .try_this("see `logferry cluster status`"));
        }
        moves.push(Move {
            now: now.clone(),
            to: to.brokers,
            bytes: 0,
        });
    }
    for of_topic in moves.chunk_by_mut(|one, next| one.now.topic == next.now.topic) {
        let Some(first) = of_topic.first() else {
            continue;
        };
        let sizes = client.partition_sizes(&first.now.topic).await?;
        for Move { now, to, bytes } in of_topic {
            *bytes = sizes.get(&now.partition).unwrap_or(&0)
                * to.iter().filter(|id| !now.brokers.contains(id)).count() as u64;
        }
    }
    Ok(moves)
}

fn placed(hosts: &Hosts, all: &[Replicas], drained: Option<i32>) -> Result<Vec<Placed>, Failure> {
    let topics = all
        .chunk_by(|one, next| one.topic == next.topic)
        .enumerate();
    let mut placed = Vec::from_iter(topics.flat_map(|(topic, all)| {
        all.iter().map(move |one| Placed {
            topic,
            brokers: one.brokers.clone(),
        })
    }));
    let Some(broker) = drained else {
        placement::rebalance(hosts, &mut placed);
        return Ok(placed);
    };
    let Err((index, shortage)) = placement::drain(hosts, &mut placed, broker) else {
        return Ok(placed);
    };
    let partition = all
        .get(index)
        .map(|one| format!("{}-{}", one.topic, one.partition))
        .unwrap_or_default();
    let (lacking, remedy) = match shortage {
        Shortage::Brokers => (
            "replicas",
            "start another broker first, or lower the number with `logferry cluster reassign --replication-factor`",
        ),
        Shortage::Racks => (
            "racks",
            "start another broker in its rack first, or accept that with `logferry cluster reassign`",
        ),
    };
    Err(Failure::usage(format!(
        "without broker {broker}, {partition} would have fewer {lacking}"
    ))
    .try_this(remedy))
}

/// Waits until no partition is moving, and the metadata shows the moves that were `begun`.
async fn wait(client: &Client, begun: &[Move]) -> Result<(), Failure> {
    let mut problem = String::new();
    let mut polls = 0..MAX_ABSENT_POLLS;
    while polls.next().is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (moving, hosts) = (client.reassignments().await?, hosts(client).await?);
        if moving.is_empty() {
            let all = client.replicas().await?;
            let differs = |one: &&Move| {
                all.iter().any(|now| {
                    (&now.topic, now.partition) == (&one.now.topic, one.now.partition)
                        && now.brokers != one.to
                })
            };
            let Some(Move { now, .. }) = begun.iter().find(differs) else {
                return Ok(());
            };
            problem = format!(
                "the move of {}-{} was cancelled or replaced",
                now.topic, now.partition
            );
        } else if let Some((topic, ..)) = moving.iter().find(|(.., adding)| {
            adding
                .iter()
                .any(|broker| hosts.iter().all(|(id, _)| id != broker))
        }) {
            problem = format!(
                "a broker that takes a replica of {topic} is not running; start it, or run `logferry cluster reassign {topic} --cancel`"
            );
        } else {
            polls = 0..MAX_ABSENT_POLLS;
        }
    }
    Err(Failure::new(Exit::Unavailable, anyhow!(problem)).try_this("repeat the command afterwards"))
}
