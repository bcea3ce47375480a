//! The failover of a broker that leads a third of 10,000 partitions.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use broker_client::zookeeper::Ensemble;
use broker_client::zookeeper::api::EventType;
use test_support::{ZooKeeper, ZooKeeperOptions, probe};

use crate::brokers::{Broker, Host, Settings, addresses, explain};
use crate::tasks::eventually;
use crate::view::{self, View};

const TOPICS: usize = 10;

const PARTITIONS_PER_TOPIC: i32 = 1000;

/// Longer than any change of all partitions may take in a debug build.
const PATIENCE: Duration = Duration::from_secs(300);

const SESSION: Duration = Duration::from_secs(6);

/// Includes one round of every periodic task of a broker that has an interval of up to a minute.
const IDLE: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "The failover of 10,000 partitions is measured. Run: tests/long cluster_partitions"]
async fn long_cluster_partitions() -> Result<()> {
    let zookeeper = ZooKeeper::start(&ZooKeeperOptions::default())?;
    let settings = Settings {
        zookeeper: zookeeper.address(),
        broker: "max_partitions = 40000".to_owned(),
        cluster: format!("session_timeout = '{SESSION:?}'"),
        disk_bytes: 1 << 30,
    };
    let mut brokers = Broker::prepare_all(Host::loopback()?, &settings)?;
    let outcome = Box::pin(measure(&mut brokers, &zookeeper)).await;
    outcome.map_err(|error| explain(&error, &brokers, "cluster-partitions"))
}

async fn measure(brokers: &mut [Broker], zookeeper: &ZooKeeper) -> Result<()> {
    brokers.iter_mut().try_for_each(Broker::start)?;
    let addresses = addresses(brokers);
    view::healed(&addresses).await?;
    let mut meter = Meter::start(zookeeper, brokers)?;
    for topic in 0..TOPICS {
        let name = format!("t{topic}");
        view::create_topic(&addresses[0], &name, PARTITIONS_PER_TOPIC, &[]).await?;
    }
    let all = TOPICS * usize::try_from(PARTITIONS_PER_TOPIC)?;
    let whole = || async {
        let view = view::whole(&addresses).await?;
        ensure!(view.partitions.len() >= all, "partitions are missing");
        Ok(view)
    };
    let mut view = eventually(PATIENCE, whole).await?;
    meter.print(brokers, &format!("{all} partitions are created"))?;
    tokio::time::sleep(IDLE).await;
    meter.print(brokers, "nothing happens")?;
    for controller in [false, true] {
        let victim = brokers
            .iter()
            .position(|it| (it.id == view.controller) == controller);
        let victim = victim.context("no such broker")?;
        let (id, led) = (brokers[victim].id, view.led_by(brokers[victim].id));
        ensure!(led > 0, "broker {id} leads nothing");
        kill_and_expire(&mut brokers[victim]).await?;
        meter.print(brokers, &format!("the session of broker {id} ends"))?;
        // The controller goes through the topics in order, so the last one takes nearly all the questions.
        for topic in (0..TOPICS).rev() {
            for address in addresses.iter().filter(|it| **it != addresses[victim]) {
                eventually(PATIENCE, || moved(address, topic, id)).await?;
            }
        }
        meter.print(
            brokers,
            &format!("its {led} leaderships move (it was the controller: {controller})"),
        )?;
        brokers[victim].start()?;
        view = eventually(PATIENCE, whole).await?;
        meter.print(brokers, "it starts and is in sync again")?;
    }
    brokers.iter().try_for_each(Broker::check_log)
}

/// Kills a broker, and waits until ZooKeeper removes its registration.
async fn kill_and_expire(broker: &mut Broker) -> Result<()> {
    let ensemble = Ensemble {
        address: broker.zookeeper.clone(),
        session_timeout: 5 * SESSION,
        login: None,
        tls: None,
    };
    let client = ensemble.connect().await?;
    let path = format!("/brokers/ids/{}", broker.id);
    let (stat, watcher) = client.check_and_watch_stat(&path).await?;
    ensure!(stat.is_some(), "{path} is missing");
    broker.kill()?;
    let event = tokio::time::timeout(PATIENCE, watcher.changed()).await?;
    ensure!(event.event_type == EventType::NodeDeleted, "{event:?}");
    Ok(())
}

async fn moved(address: &str, topic: usize, dead: i32) -> Result<()> {
    let view = View::at(address, Some(&format!("t{topic}"))).await?;
    ensure!(!view.partitions.is_empty(), "the topic is missing");
    let left = view.led_by(dead) + view.led_by(-1);
    ensure!(left == 0, "{left} partitions have no live leader");
    Ok(())
}

/// Measures consecutive phases.
struct Meter<'a> {
    zookeeper: &'a ZooKeeper,
    since: Instant,
    packets: u64,
    /// The CPU time of each running broker, by pid.
    cpu: BTreeMap<u32, Duration>,
}

impl<'a> Meter<'a> {
    fn start(zookeeper: &'a ZooKeeper, brokers: &[Broker]) -> Result<Self> {
        let pids = brokers.iter().filter_map(Broker::pid);
        let cpu = pids.map(|pid| Ok((pid, probe::cpu(pid)?)));
        Ok(Self {
            zookeeper,
            cpu: cpu.collect::<Result<_>>()?,
            since: Instant::now(),
            packets: zookeeper.packets_received()?,
        })
    }

    /// Prints the phase that has just ended, and begins the next.
    fn print(&mut self, brokers: &[Broker], what: &str) -> Result<()> {
        let next = Self::start(self.zookeeper, brokers)?;
        let (time, packets) = (next.since - self.since, next.packets - self.packets);
        let before = |pid| self.cpu.get(pid).copied().unwrap_or_default();
        let cpu: Duration = next.cpu.iter().map(|(pid, now)| *now - before(pid)).sum();
        eprintln!(
            "{what}: {time:.2?}, {cpu:.2?} of the brokers' CPU, {packets} packets to ZooKeeper"
        );
        *self = next;
        Ok(())
    }
}
