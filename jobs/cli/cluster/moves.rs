//! `logferry cluster rebalance` and `drain`. Both plan from the present placement, so they can be stopped and repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use broker_client::manage::Listing;
use broker_client::protocol::topic_settings::CATCH_UP_RATE;
use broker_client::protocol::{ErrorCode, TopicName};
use broker_client::{Client, Replicas};
use broker_common::quantity::size;
use bytesize::ByteSize;
use clap::Args;
use loader_pipeline::error::Exit;
use logferry_common::shutdown;

use super::disks::Disks;
use super::placement::{self, Hosts, Placed, Shortage};
use super::progress::{MoveProgress, total_and_slowest};
use super::reassignment::{self, Reassignment};
use super::throttle::{Throttle, is_deleted};
use super::{counted, disk_moves, hosts, joined};
use crate::cli::omissions::Omissions;
use crate::cli::{out, warn};
use crate::failure::Failure;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The polls for which a broker that takes a replica may be away, as in a restart.
const MAX_ABSENT_POLLS: u32 = 600;
/// The time for which a stopped command tries to remove its limits.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(super) struct MoveOptions {
    /// Make the moves, and wait for them. Moves that have begun continue after Ctrl-C. Without it the command only
    /// shows them.
    #[arg(long)]
    execute: bool,
    /// Bytes per second from one broker or disk to another; with 0, only the brokers' `catch_up_rate` limits moves between them.
    #[arg(long, value_name = "SIZE", default_value = "50MiB", value_parser = size)]
    rate: ByteSize,
    /// Partitions that move at once.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(1..))]
    max_moves: u16,
}

impl MoveOptions {
    pub(super) async fn run(self, client: &Client, drained: Option<i32>) -> Result<(), Failure> {
        let mut hidden = Omissions::default();
        hidden.check_rights(client, Listing::Topics).await;
        hidden.refuse()?;
        let throttle = Throttle {
            client,
            bytes_per_second: self.rate.0,
        };
        let moving = Box::pin(self.plan_and_move(throttle, drained));
        if !self.execute {
            return moving.await;
        }

        match shutdown::on_signal()?.run_until_cancelled(moving).await {
            Some(outcome) => outcome,
            None => Err(stopped(throttle).await),
        }
    }

    async fn plan_and_move(
        &self,
        throttle: Throttle<'_>,
        drained: Option<i32>,
    ) -> Result<(), Failure> {
        let client = throttle.client;
        // The disks come first, because a full one stalls the moves between brokers.
        let has_disk_moves = drained.is_none() && disk_moves::level(throttle, self.execute).await?;
        if !self.finish_earlier_moves(throttle, drained).await? {
            return Ok(());
        }

        let disks = Disks::read_or_warn(client).await?;
        let mut moves = plan(client, &disks, drained).await?;
        for one in &moves {
            let Replicas {
                topic,
                partition,
                brokers,
                ..
            } = &one.now;
            let bytes = ByteSize(one.bytes_to_copy());
            out::line(&format!(
                "{topic}-{partition}: {} -> {}, {bytes}",
                joined(brokers),
                joined(&one.to)
            ))?;
        }
        let batches = moves
            .chunk_by_mut(is_same_topic)
            .flat_map(|of_topic| of_topic.chunks_mut(self.max_moves.into()));
        reassignment::choose_disks(&disks, batches)?;
        let total = format!(
            "{} between brokers with {} to copy",
            counted(moves.len(), "move"),
            ByteSize(moves.iter().map(Reassignment::bytes_to_copy).sum())
        );
        if !self.execute && (has_disk_moves || !moves.is_empty()) {
            if !moves.is_empty() {
                out::line(&total)?;
            }
            return Ok(out::line("nothing has changed, add --execute")?);
        }

        self.execute(throttle, &moves, &total).await?;
        match drained {
            Some(broker) => confirm_drained(client, broker).await,
            None => {
                if moves.is_empty() && !has_disk_moves {
                    client
                        .broker_faults()
                        .await?
                        .iter()
                        .for_each(|fault| warn(&format!("no move helps here: {fault}")));
                }
                Ok(out::line("the cluster is balanced")?)
            }
        }
    }

    /// Waits for the moves between brokers that have begun before. Returns false if they go on.
    async fn finish_earlier_moves(
        &self,
        throttle: Throttle<'_>,
        drained: Option<i32>,
    ) -> Result<bool, Failure> {
        let moving = throttle.client.reassignments().await?;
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

        let still_moving = format!("{} still moving", counted(moving.len(), "partition"));
        if !self.execute {
            if !moving.is_empty() {
                out::line(&format!(
                    "{still_moving}; --execute waits, and then plans the rest"
                ))?;
            }
            return Ok(moving.is_empty());
        }
        if !moving.is_empty() {
            out::line(&format!("{still_moving}; waiting for them"))?;
            for (topic, ..) in &moving {
                throttle.apply(topic).await?;
            }
            wait(throttle.client, &[]).await?;
        }
        throttle.lift_except(&BTreeSet::new()).await?;
        Ok(true)
    }

    async fn execute(
        &self,
        throttle: Throttle<'_>,
        moves: &[Reassignment],
        total: &str,
    ) -> Result<(), Failure> {
        let mut done = 0;
        let mut bytes = 0;
        for of_topic in moves.chunk_by(is_same_topic) {
            let Some(topic) = of_topic.first().map(|one| &one.now.topic) else {
                continue;
            };
            throttle.apply(topic).await?;
            for some in of_topic.chunks(self.max_moves.into()) {
                if !begin(throttle.client, topic, some).await? {
                    out::line(&format!("{topic} was deleted meanwhile, and is skipped"))?;
                    break;
                }
                wait(throttle.client, some).await?;

                done += some.len();
                bytes += some.iter().map(Reassignment::bytes_to_copy).sum::<u64>();
                out::line(&format!("{done} done with {}, of {total}", ByteSize(bytes)))?;
            }
            throttle.lift(topic).await?;
        }
        Ok(())
    }
}

/// Ends the command after a signal. Begun moves keep their limit, because they would otherwise go on at full speed.
async fn stopped(throttle: Throttle<'_>) -> Failure {
    let lift_unused = async {
        let moving = moving_topics(throttle.client).await?;
        throttle.lift_except(&moving).await?;
        Ok::<_, Failure>(moving)
    };
    let problem = match tokio::time::timeout(STOP_TIMEOUT, lift_unused).await {
        Ok(Ok(moving)) if moving.is_empty() => anyhow!("stopped by a signal; nothing is moving"),
        Ok(Ok(moving)) => anyhow!(
            "stopped by a signal; the begun moves of {} go on at their rate",
            loader_pipeline::joined(&moving, ", ")
        ),
        _ => anyhow!("stopped by a signal; any begun moves go on at their rate"),
    };
    Failure::new(Exit::Stopped, problem).try_this(format!(
        "repeat the command, which makes the remaining moves and removes {CATCH_UP_RATE} from the topics"
    ))
}

/// Returns the topics that are moving between brokers or between disks.
async fn moving_topics(client: &Client) -> Result<BTreeSet<TopicName>, Failure> {
    let partitions = client.reassignments().await?;
    let disks = Disks::read_or_fail(client).await?;
    let between_brokers = partitions.into_iter().map(|(topic, ..)| topic);
    let between_disks = disks.copies().map(|log| log.topic.clone());
    Ok(between_brokers.chain(between_disks).collect())
}

/// Begins some moves of a topic. Returns false if that no longer exists.
async fn begin(
    client: &Client,
    topic: &TopicName,
    moves: &[Reassignment],
) -> Result<bool, Failure> {
    // The request would wait for an unknown topic to appear.
    let found = client.topics(Some(std::slice::from_ref(topic))).await?;
    if found
        .iter()
        .all(|topic| topic.error == Some(ErrorCode::UnknownTopicOrPartition))
    {
        return Ok(false);
    }

    match reassignment::begin(client, topic, moves).await {
        Ok(()) => Ok(true),
        Err(error) if is_deleted(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn is_same_topic(one: &Reassignment, next: &Reassignment) -> bool {
    one.now.topic == next.now.topic
}

async fn confirm_drained(client: &Client, broker: i32) -> Result<(), Failure> {
    let replicas = client.replicas().await?;
    if replicas.iter().any(|one| one.brokers.contains(&broker)) {
        let problem = anyhow!("broker {broker} has got new partitions meanwhile");
        return Err(Failure::new(Exit::Partial, problem).try_this("repeat the command"));
    }
    Ok(out::line(&format!(
        "broker {broker} has no replicas; stop it, or new topics will use it"
    ))?)
}

async fn plan(
    client: &Client,
    disks: &Disks,
    drained: Option<i32>,
) -> Result<Vec<Reassignment>, Failure> {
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
    let sizes = disks.sizes();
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
        let log_bytes = sizes.of(&now.topic, now.partition, None);
        moves.push(Reassignment::new(now.clone(), to.brokers, log_bytes));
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
async fn wait(client: &Client, begun: &[Reassignment]) -> Result<(), Failure> {
    let mut progress = MoveProgress::begin();
    let mut problem = String::new();
    let mut polls = 0..MAX_ABSENT_POLLS;
    while polls.next().is_some() {
        tokio::time::sleep(POLL_INTERVAL).await;
        let (moving, hosts) = (client.reassignments().await?, hosts(client).await?);
        if moving.is_empty() {
            let all = client.replicas().await?;
            let differs = |one: &&Reassignment| {
                all.iter().any(|now| {
                    (&now.topic, now.partition) == (&one.now.topic, one.now.partition)
                        && now.brokers != one.to
                })
            };
            let Some(Reassignment { now, .. }) = begun.iter().find(differs) else {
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
            if progress.is_due() {
                let (bytes, slowest) = bytes_left(&Disks::read(client).await?, &moving);
                progress.report(client, bytes, &slowest).await?;
            }
        }
    }
    Err(Failure::new(Exit::Unavailable, anyhow!(problem)).try_this("repeat the command afterwards"))
}

/// Returns the bytes that the new replicas lack, and names the one that lacks most.
fn bytes_left(disks: &Disks, moving: &[(TopicName, i32, Vec<i32>)]) -> (u64, String) {
    let sizes = disks.sizes();
    let mut missing = Vec::new();
    for (topic, partition, adding) in moving {
        let whole = sizes.of(topic, *partition, None);
        for broker in adding {
            let bytes = whole - sizes.of(topic, *partition, Some(*broker));
            missing.push((bytes, format!("{topic}-{partition} to broker {broker}")));
        }
    }
    total_and_slowest(missing).unwrap_or_else(|| (0, "a partition".to_owned()))
}
