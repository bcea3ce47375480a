//! Faults that nobody mends: writes resume meanwhile, and `cluster status` tells.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use broker_client::protocol::TopicName;
use broker_client::{Acks, IsolationLevel, ProducerConfig, ProducerRecord};
use rustix::process::Signal;

use super::with_ensemble;
use crate::brokers::{Broker, Settings, addresses, binary, explain};
use crate::network::{Cut, End, HUB, Network};
use crate::rng::Rng;
use crate::tasks::{Tasks, eventually};
use crate::view::{self, View};
use crate::writers::{PARTITIONS, Writers};
use crate::{PATIENCE, disk, proof};

const TOPIC: &str = "load";
const SESSION: &str = "3s";

/// A healthy cluster under load.
struct Cluster<'a> {
    brokers: &'a mut [Broker],
    addresses: Vec<String>,
    network: &'a Network,
    topic: TopicName,
    tasks: Tasks,
    writers: Writers,
    /// A partition that the first broker leads.
    led: i32,
}

#[test]
fn a_leader_that_is_cut_from_zookeeper_sends_its_clients_elsewhere() -> Result<()> {
    under_load("a cut from ZooKeeper", async |cluster| {
        let probe = view::create_topic(&cluster.addresses[0], "probe", PARTITIONS, &[]).await?;
        let healthy = view::healed(&cluster.addresses).await?;
        let config = ProducerConfig {
            acks: Acks::Leader,
            idempotent: false,
            ..ProducerConfig::default()
        };
        let producer = view::connect(&cluster.addresses[..1], 0)
            .await?
            .producer(config)?;
        let led = led_by_first(&healthy, "probe");
        let record = ProducerRecord::new(probe, "record").with_partition(led);
        producer.send(record.clone()).await?.await?;

        cluster
            .network
            .set(&[Cut::Packets(End::Broker(0), End::ZooKeeper)])?;
        cluster.await_hand_over().await?;
        cluster.writers.progress().await?;
        for at in [0, 1] {
            cluster.await_status(at, "under-replicated").await?;
        }
        // This producer still takes the first broker for the leader.
        producer.send(record).await?.await?;
        cluster.network.set(&[])?;
        view::healed(&cluster.addresses).await?;
        let kept = proof::replicated(cluster.brokers, &format!("probe-{led}"), i64::MAX)?;
        ensure!(kept.len() >= 2, "a record with acks=1 is lost");
        Ok(())
    })
}

#[test]
fn a_leader_with_a_full_disk_hands_its_partitions_over() -> Result<()> {
    under_load("a full disk", async |cluster| {
        disk::fill(cluster.brokers[0].disk())?;
        cluster.await_hand_over().await?;
        cluster.writers.progress().await?;
        cluster.await_status(1, "broker 1 has a full disk").await?;
        disk::free(cluster.brokers[0].disk())
    })
}

#[test]
fn a_damaged_batch_of_a_leader_is_named_and_then_repaired_from_a_replica() -> Result<()> {
    under_load("a damaged batch", async |cluster| {
        let logs = [0, 1].map(|at| {
            cluster.brokers[at]
                .data()
                .join(format!("{TOPIC}-{}", cluster.led))
        });
        let second_batch = disk::read_log(&logs[0], 1)?[0].bytes().len() as u64;
        // Two bytes of a record in both remaining replicas, and a whole header in the leader's.
        logs.iter().try_for_each(|log| disk::damage(log, 64, 2))?;
        disk::damage(&logs[0], second_batch, 61)?;
        let replaced = &mut cluster.brokers[2];
        replaced.kill()?;
        fs::remove_dir_all(replaced.data())?;
        replaced.start()?;
        cluster
            .await_status(1, "broker 1 has a damaged batch at offset 0")
            .await?;
        cluster.writers.progress().await?;
        disk::damage(&logs[1], 64, 2)
    })
}

#[test]
fn the_last_broker_serves_what_was_committed_after_a_restart() -> Result<()> {
    under_load("the loss of two brokers", async |cluster| {
        cluster.tasks.stop().await?;
        let (address, topic, led) = (&cluster.addresses[..1], &cluster.topic, cluster.led);
        let end = async || {
            let client = view::connect(address, 0).await?;
            let logs = client
                .log_ranges(topic, &[led], IsolationLevel::ReadCommitted)
                .await?;
            anyhow::Ok(logs[&led].clone()?.end)
        };
        let committed = end().await?;
        cluster.brokers[1..].iter_mut().try_for_each(Broker::kill)?;
        cluster.await_status(0, "1 of 3 in sync").await?;
        for signal in [Signal::TERM, Signal::KILL] {
            let last = &mut cluster.brokers[0];
            last.signal(signal)?;
            last.wait_for_end()?;
            last.start()?;
            ensure!(
                tokio::time::timeout(PATIENCE, eventually(PATIENCE, &end)).await?? == committed
            );
        }
        cluster.brokers[1..].iter_mut().try_for_each(Broker::start)
    })
}

/// Runs a scenario that ends its fault. Then the cluster must heal with every acknowledged record.
fn under_load(
    fault: &str,
    scenario: impl AsyncFnOnce(&mut Cluster<'_>) -> Result<()> + Send,
) -> Result<()> {
    with_ensemble(1, |runtime, network, zookeeper| {
        let settings = Settings {
            zookeeper: zookeeper.address().replace("127.0.0.1", HUB),
            broker: "min_free_bytes = '1MiB'".to_owned(),
            // No write may wait for this lag.
            cluster: format!("session_timeout = '{SESSION}'\nmax_replica_lag = '10m'"),
            disk_bytes: 48 << 20,
        };
        let mut brokers = Broker::prepare_all(network.hosts(), &settings)?;
        let outcome = runtime.block_on(Box::pin(async {
            let mut cluster = Cluster::start(&mut brokers, network).await?;
            scenario(&mut cluster).await?;
            let longest = cluster.writers.take_longest_wait();
            eprintln!(
                "{fault}: the longest write took {longest:.1?}, with a session timeout of {SESSION}"
            );
            cluster.prove().await
        }));
        outcome.map_err(|error| explain(&error, &brokers, &fault.replace(' ', "-")))
    })
}

fn led_by_first(view: &View, topic: &str) -> i32 {
    (0..PARTITIONS)
        .find(|index| view.partitions[&(topic.to_owned(), *index)].leader == 1)
        .unwrap_or(0)
}

impl<'a> Cluster<'a> {
    async fn start(brokers: &'a mut [Broker], network: &'a Network) -> Result<Self> {
        brokers.iter_mut().try_for_each(Broker::start)?;
        let (addresses, mut tasks) = (addresses(brokers), Tasks::default());
        view::healed(&addresses).await?;
        let topic = view::create_topic(&addresses[0], TOPIC, PARTITIONS, &[]).await?;
        let writers = Writers::start(&mut tasks, &addresses, &topic, &mut Rng(0)).await?;
        writers.progress().await?;
        tasks.run_for(Duration::from_millis(500)).await?;
        writers.progress().await?;
        let led = led_by_first(&view::healed(&addresses).await?, TOPIC);
        writers.take_longest_wait();
        Ok(Self {
            brokers,
            addresses,
            network,
            topic,
            tasks,
            writers,
            led,
        })
    }

    /// Waits until the first broker names itself as the leader of nothing.
    async fn await_hand_over(&self) -> Result<()> {
        eventually(PATIENCE, || async {
            ensure!(
                View::at(&self.addresses[0], None).await?.led_by(1) == 0,
                "the broker still leads"
            );
            Ok(())
        })
        .await
    }

    /// Returns the exit code and the output of `cluster status` at one broker.
    fn status(&self, at: usize) -> Result<(Option<i32>, String)> {
        let output = Command::new(binary())
            .args(["cluster", "status", "--brokers", &self.addresses[at]])
            .output()?;
        Ok((output.status.code(), String::from_utf8(output.stdout)?))
    }

    async fn await_status(&self, at: usize, words: &str) -> Result<()> {
        eventually(PATIENCE, || async {
            let (code, text) = self.status(at)?;
            ensure!(code == Some(76) && text.contains(words), "{code:?}: {text}");
            Ok(())
        })
        .await
    }

    async fn prove(&mut self) -> Result<()> {
        self.tasks.stop().await?;
        view::healed(&self.addresses).await?;
        let logs = eventually(PATIENCE, || async {
            let (code, text) = self.status(0)?;
            ensure!(code == Some(0), "{text}");
            let read = |partition| {
                proof::replicated(self.brokers, &format!("{TOPIC}-{partition}"), i64::MAX)
            };
            (0..PARTITIONS).map(read).collect::<Result<Vec<_>>>()
        });
        proof::acknowledged(&self.writers.ledger(), &logs.await?)?;
        self.brokers.iter().try_for_each(Broker::check_log)
    }
}
