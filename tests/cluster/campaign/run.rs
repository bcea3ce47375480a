//! One seed: a new cluster under load, its steps, and the checks between them.

use std::ops::AddAssign;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result};
use test_support::ZooKeeper;

use super::machine;
use super::plan::{SESSION_MS, Step};
use super::world::World;
use crate::brokers::{Broker, Settings, addresses, explain};
use crate::network::{HUB, Network};
use crate::reader::Reader;
use crate::rng::Rng;
use crate::tasks::{Tasks, eventually, locked};
use crate::watch::Sightings;
use crate::writers::{PARTITIONS, Writers};
use crate::{PATIENCE, proof, view, watch};

const TOPIC: &str = "load";

/// The partitions of `__consumer_offsets`.
const OFFSETS_PARTITIONS: usize = 2;

/// The extent of what was checked.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Totals {
    steps: usize,
    faults: usize,
    records: usize,
    commits: usize,
    epochs: usize,
    bytes_lost: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.faults += other.faults;
        self.records += other.records;
        self.commits += other.commits;
        self.epochs += other.epochs;
        self.bytes_lost += other.bytes_lost;
    }
}

impl std::fmt::Display for Totals {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "{} steps, {} faults, {} leader epochs, {} bytes lost in power cuts; \
             {} acknowledged records and {} commits found",
            self.steps, self.faults, self.epochs, self.bytes_lost, self.records, self.commits
        )
    }
}

/// Runs the steps on a new cluster. The seed also chooses the brokers' settings and the records.
pub(super) async fn seed(
    seed: u64,
    steps: &[Step],
    network: &Network,
    zookeeper: &mut ZooKeeper,
) -> Result<Totals> {
    let mut rng = Rng(!seed);
    let settings = Settings {
        zookeeper: zookeeper.address().replace("127.0.0.1", HUB),
        // Without a reserve, writes meet the full disk.
        broker: format!(
            "flush_interval = '{}'\nmin_free_bytes = '{}'",
            rng.pick(&["1s", "60s"]),
            rng.pick(&["0B", "1MiB"])
        ),
        cluster: format!(
            "session_timeout = '{SESSION_MS}ms'\nmax_replica_lag = '{}'\noffsets_partitions = {OFFSETS_PARTITIONS}",
            rng.pick(&["1s", "2s"])
        ),
        disk_bytes: 48 << 20,
    };
    let mut world = World {
        brokers: Broker::prepare_all(network.hosts(), &settings)?,
        zookeeper,
        network,
        cuts: Vec::new(),
        quorum_lost: false,
        rng,
        bytes_lost: 0,
    };
    eprintln!("seed {seed}: {:?} {:?}", settings.broker, settings.cluster);
    let outcome = Box::pin(play(seed, steps, &mut world)).await;
    outcome.map_err(|error| explain(&error, &world.brokers, &format!("cluster-seed-{seed}")))
}

async fn play(seed: u64, steps: &[Step], world: &mut World<'_>) -> Result<Totals> {
    let mut load = Load::start(world).await.context("at the start")?;
    for (number, step) in steps.iter().enumerate() {
        if step.from_health || number == 0 {
            let settled = load.settle(world).await;
            settled.with_context(|| format!("before step {number}"))?;
        }
        let now = jiff::Timestamp::now();
        eprintln!("{now:.3} seed {seed} step {number}: {:?}", step.faults);
        let taken = take(step, world, &mut load.tasks).await;
        taken.with_context(|| format!("in step {number}, {step:?}"))?;
    }
    let records = load.finish(world).await.context("after the last step")?;
    Ok(Totals {
        steps: steps.len(),
        faults: steps.iter().map(|step| step.faults.len()).sum(),
        records,
        commits: load.reader.commits(),
        epochs: locked(&load.sightings).epochs(),
        bytes_lost: world.bytes_lost,
    })
}

async fn take(step: &Step, world: &mut World<'_>, tasks: &mut Tasks) -> Result<()> {
    for (fault, time) in &step.faults {
        world.begin(fault)?;
        tasks.run_for(*time).await?;
    }
    for (index, time) in &step.ends {
        world.end(&step.faults[*index].0)?;
        tasks.run_for(*time).await?;
    }
    Ok(())
}

/// The clients that work on the cluster and watch it.
struct Load {
    tasks: Tasks,
    writers: Writers,
    reader: Reader,
    sightings: Arc<Mutex<Sightings>>,
}

impl Load {
    async fn start(world: &mut World<'_>) -> Result<Self> {
        for broker in &mut world.brokers {
            machine::install(broker)?;
            broker.start()?;
        }
        let addresses = addresses(&world.brokers);
        view::healed(&addresses).await?;
        let settings = [
            ("segment.bytes", "65536"),
            ("retention.ms", "-1"),
            // A leader whose clock is behind would refuse the records.
            ("message.timestamp.after.max.ms", "1000000000"),
        ];
        let topic = view::create_topic(&addresses[0], TOPIC, PARTITIONS, &settings).await?;
        let mut tasks = Tasks::default();
        Ok(Self {
            writers: Writers::start(&mut tasks, &addresses, &topic, &mut world.rng).await?,
            reader: Reader::start(&mut tasks, &addresses, &topic).await?,
            sightings: watch::start(&mut tasks, &world.brokers),
            tasks,
        })
    }

    /// Waits until the cluster has healed, and checks all that was acknowledged until then.
    async fn settle(&mut self, world: &mut World<'_>) -> Result<usize> {
        if world.quorum_lost {
            world.wait_for_zookeeper()?;
        }
        let (writers, reader) = (&self.writers, &self.reader);
        let settled = self.tasks.during(async {
            // An in-sync set may still name a broker's earlier life. New acknowledgements show that this is over.
            writers.progress().await?;
            reader.progress().await?;
            prove(&world.brokers, writers, reader).await
        });
        let settled = settled.await;
        world.brokers.iter().try_for_each(Broker::check)?;
        settled
    }

    async fn finish(&mut self, world: &mut World<'_>) -> Result<usize> {
        let records = self.settle(world).await?;
        self.tasks.stop().await?;
        // At rest the followers have everything, also of the group's log.
        for partition in 0..OFFSETS_PARTITIONS {
            let folder = format!("__consumer_offsets-{partition}");
            let equal = || async { proof::replicated(&world.brokers, &folder, i64::MAX) };
            eventually(PATIENCE, equal).await?;
        }
        world.brokers.iter().try_for_each(Broker::check_log)?;
        Ok(records)
    }
}

/// Checks that each replica holds every acknowledged record as soon as it is in sync, and that the consumer has
/// read the same.
async fn prove(brokers: &[Broker], writers: &Writers, reader: &Reader) -> Result<usize> {
    let ledger = writers.ledger();
    view::healed(&addresses(brokers)).await?;
    let mut logs = Vec::new();
    for partition in 0..PARTITIONS {
        let end = proof::acknowledged_end(&ledger, partition);
        logs.push(proof::replicated(
            brokers,
            &format!("{TOPIC}-{partition}"),
            end,
        )?);
    }
    let records = proof::acknowledged(&ledger, &logs)?;
    for (partition, log) in (0..).zip(&logs) {
        let end = proof::acknowledged_end(&ledger, partition);
        proof::same(&reader.up_to(partition, end).await?, log)
            .with_context(|| format!("K4: the consumer of {partition} has read other records"))?;
    }
    Ok(records)
}
