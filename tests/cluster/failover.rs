//! The time for which producers wait when a leader is killed or stopped.

use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;

use crate::brokers::{Broker, Host, Settings, addresses, explain};
use crate::rng::Rng;
use crate::tasks::Tasks;
use crate::writers::{PARTITIONS, Writers};
use crate::{proof, view};

const TOPIC: &str = "load";

const SESSION: &str = "2s";

const KILLS: usize = 6;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "The gap in writes is measured after a kill and during a rolling restart. \
            Run: tests/long cluster_failover"]
async fn long_cluster_failover() -> Result<()> {
    let settings = Settings {
        zookeeper: test_support::zookeeper().address(),
        broker: String::new(),
        cluster: format!("session_timeout = '{SESSION}'"),
        disk_bytes: 256 << 20,
    };
    let mut brokers = Broker::prepare_all(Host::loopback()?, &settings)?;
    let outcome = Box::pin(measure(&mut brokers)).await;
    outcome.map_err(|error| explain(&error, &brokers, "cluster-failover"))
}

async fn measure(brokers: &mut [Broker]) -> Result<()> {
    brokers.iter_mut().try_for_each(Broker::start)?;
    let addresses = addresses(brokers);
    view::healed(&addresses).await?;
    let topic = view::create_topic(&addresses[0], TOPIC, PARTITIONS, &[]).await?;
    let mut tasks = Tasks::default();
    let writers = Writers::start(&mut tasks, &addresses, &topic, &mut Rng(0)).await?;
    for round in 0..KILLS + 2 * brokers.len() {
        tasks.during(writers.progress()).await?;
        let view = view::healed(&addresses).await?;
        tasks.run_for(Duration::from_secs(1)).await?;
        writers.take_longest_wait();
        let (how, broker) = if round < KILLS {
            let partition = i32::try_from(round)? % PARTITIONS;
            let leader = view.partitions[&(TOPIC.to_owned(), partition)].leader;
            let broker = &mut brokers[usize::try_from(leader - 1)?];
            broker.kill()?;
            ("kill -9", broker)
        } else {
            let broker = &mut brokers[round % addresses.len()];
            stop_cleanly(broker)?;
            ("SIGTERM", broker)
        };
        tasks.during(writers.progress()).await?;
        eprintln!(
            "{how} of broker {} (leads {}, controller {}, session {SESSION}): the longest write took {} ms",
            broker.id,
            view.led_by(broker.id),
            view.controller,
            writers.take_longest_wait().as_millis(),
        );
        broker.start()?;
    }
    tasks.during(writers.progress()).await?;
    // A failed delivery fails its writer.
    tasks.stop().await?;
    view::healed(&addresses).await?;
    let read = |partition| proof::replicated(brokers, &format!("{TOPIC}-{partition}"), i64::MAX);
    let logs = (0..PARTITIONS).map(read).collect::<Result<Vec<_>>>()?;
    let records = proof::acknowledged(&writers.ledger(), &logs)?;
    eprintln!("no delivery failed; {records} records are on all replicas");
    brokers.iter().try_for_each(Broker::check_log)
}

fn stop_cleanly(broker: &mut Broker) -> Result<()> {
    broker.signal(Signal::TERM)?;
    broker.wait_for_end()?;
    let clean = broker.data().join(".kafka_cleanshutdown").try_exists()?;
    ensure!(clean, "broker {} has not stopped cleanly", broker.id);
    Ok(())
}
