//! One side of the comparison: three of our brokers and their ZooKeeper, or three Apache Kafka nodes.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use broker_client::protocol::TopicName;
use broker_client::{FetchOptions, IsolationLevel};
use test_support::{Kafka, KafkaOptions, probe, wait_until};

use super::brokers::{Brokers, NODES, ask, wait_in_sync};
use super::clients::Writes;
use super::{PARTITIONS, PATIENCE};
use crate::peers::Spent;

/// The default of Kafka's `broker.session.timeout.ms`. It is set, so that the printed value is the one in force.
const KAFKA_SESSION_TIMEOUT: Duration = Duration::from_secs(9);

/// A cluster with default settings.
pub(super) enum Side {
    /// A build of logferry, with its name in the report.
    Ours(Box<Brokers>, &'static str),
    Kafka(Box<Kafka>),
}

impl Side {
    pub(super) fn ours() -> Result<Self> {
        Ok(Self::Ours(Box::new(Brokers::start()?), "logferry"))
    }

    pub(super) fn earlier(program: &Path) -> Result<Self> {
        Ok(Self::Ours(
            Box::new(Brokers::start_build(program)?),
            "earlier build",
        ))
    }

    /// Starts Apache Kafka with the JVM options of its own scripts. Each node is broker and controller.
    pub(super) fn kafka() -> Result<Self> {
        let session = KAFKA_SESSION_TIMEOUT.as_millis().to_string();
        let properties = vec![
            ("broker.session.timeout.ms".to_owned(), session),
            // Kafka would otherwise remove a deleted topic's files a minute later, during another measurement.
            ("log.segment.delete.delay.ms".to_owned(), "100".to_owned()),
        ];
        Ok(Self::Kafka(Box::new(Kafka::start(&KafkaOptions {
            brokers: NODES,
            properties,
            heap_mb: 1024,
            jvm: KafkaOptions::MEASURED,
            ..KafkaOptions::default()
        })?)))
    }

    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Ours(_, name) => name,
            Self::Kafka(_) => "Apache Kafka",
        }
    }

    pub(super) fn bootstrap(&self) -> &str {
        match self {
            Self::Ours(brokers, _) => &brokers.bootstrap,
            Self::Kafka(kafka) => kafka.bootstrap(),
        }
    }

    /// The time after which a silent broker is declared dead.
    pub(super) fn session_timeout(&self) -> Duration {
        match self {
            Self::Ours(..) => broker_server::ClusterConfig::default().session_timeout,
            Self::Kafka(_) => KAFKA_SESSION_TIMEOUT,
        }
    }

    pub(super) fn kill(&mut self, node: usize) -> Result<()> {
        match self {
            Self::Ours(brokers, _) => brokers.kill(node),
            Self::Kafka(kafka) => kafka.kill(node),
        }
    }

    /// Starts a node again and waits until it has caught up. Stops it cleanly first if it runs.
    pub(super) fn restart(&mut self, node: usize) -> Result<()> {
        match self {
            Self::Ours(brokers, _) => brokers.restart(node)?,
            Self::Kafka(kafka) => kafka.restart(node)?,
        }
        wait_in_sync(self.bootstrap())
    }

    /// Creates a topic, runs `work` once the cluster is idle, and deletes the topic.
    pub(super) fn with_topic<T>(
        &mut self,
        topic: &str,
        replicas: i16,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.create_topic(topic, replicas)?;
        let result = work(self).with_context(|| self.describe(topic))?;
        self.delete_topic(topic)?;
        Ok(result)
    }

    /// Creates a topic and waits until the cluster is idle.
    pub(super) fn create_topic(&self, topic: &str, replicas: i16) -> Result<()> {
        let name = TopicName::new(topic)?;
        let least = replicas.min(2).to_string();
        let settings = [("min.insync.replicas", least.as_str())];
        ask(self.bootstrap(), async |client| {
            Ok(client
                .create_topic(&name, PARTITIONS, replicas, &settings)
                .await?)
        })?;
        self.wait_committed(topic, 0)?;
        wait_in_sync(self.bootstrap())?;
        self.settle()
    }

    /// Deletes a topic and waits until the cluster is idle.
    pub(super) fn delete_topic(&self, topic: &str) -> Result<()> {
        let name = TopicName::new(topic)?;
        ask(self.bootstrap(), async |client| {
            Ok(client.delete_topic(&name).await?)
        })?;
        self.settle()
    }

    /// Returns the context for a failed measurement.
    pub(super) fn describe(&self, topic: &str) -> String {
        match self {
            Self::Ours(brokers, name) => format!("{name}, {topic}:\n{}", brokers.logs()),
            Self::Kafka(_) => format!("Apache Kafka, {topic}"),
        }
    }

    /// Produces to an empty topic. The wall time ends with the last acknowledgement, and the CPU time when all
    /// replicas have the records.
    pub(super) fn measure(&self, topic: &str, writes: &Writes) -> Result<Spent> {
        let cpu = self.cpu()?;
        let began = Instant::now();
        writes.produce(self.bootstrap(), topic)?;
        let wall = began.elapsed();
        wait_in_sync(self.bootstrap())?;
        self.wait_committed(topic, writes.total())?;
        let cpu = self.cpu()?.saturating_sub(cpu);
        Ok(Spent { wall, cpu })
    }

    /// The mean number of records in the batches at the start of partition 0, or 0 if it is empty.
    pub(super) fn batch_records(&self, topic: &str) -> Result<i64> {
        let name = TopicName::new(topic)?;
        ask(self.bootstrap(), async |client| {
            let isolation = IsolationLevel::ReadUncommitted;
            let mut ranges = client.log_ranges(&name, &[0], isolation).await?;
            let end = ranges
                .remove(&0)
                .context("no partition 0")??
                .end
                .min(200_000);
            let mut range = client.fetch_range(name.clone(), 0, 0..end, FetchOptions::default());
            let mut batches = 0;
            while range.next().await?.is_some() {
                batches += 1;
            }
            Ok(end / batches.max(1))
        })
    }

    /// The address of the leader of partition 0.
    pub(super) fn leader(&self, topic: &str) -> Result<&str> {
        let all = ask(self.bootstrap(), async |client| {
            Ok(client.replicas().await?)
        })?;
        let first = all.iter().find(|one| one.topic.as_str() == topic);
        let id = first.and_then(|first| first.leader).context("no leader")?;
        let address = self.bootstrap().split(',').nth(usize::try_from(id - 1)?);
        address.context("an unknown leader")
    }

    /// Waits until the high watermarks add up to `records`.
    fn wait_committed(&self, topic: &str, records: u64) -> Result<()> {
        let (name, records) = (TopicName::new(topic)?, i64::try_from(records)?);
        let partitions: Vec<i32> = (0..PARTITIONS).collect();
        let committed = || {
            ask(self.bootstrap(), async |client| {
                let isolation = IsolationLevel::ReadUncommitted;
                let ranges = client.log_ranges(&name, &partitions, isolation).await?;
                let ends = ranges.into_values().map(|range| Ok(range?.end));
                ends.sum::<Result<i64>>()
            })
        };
        wait_until(PATIENCE, || committed().is_ok_and(|sum| sum == records))
            .with_context(|| format!("{:?} records instead of {records}", committed()))
    }

    /// Waits until the cluster uses at most a fifth of a core, or for ten seconds.
    #[expect(clippy::disallowed_methods, reason = "no runtime runs here")]
    fn settle(&self) -> Result<()> {
        const STEP: Duration = Duration::from_millis(400);
        for _ in 0..25 {
            let before = self.cpu()?;
            thread::sleep(STEP);
            if self.cpu()?.saturating_sub(before) <= STEP / 5 {
                break;
            }
        }
        Ok(())
    }

    /// The CPU time of all servers. Ours include ZooKeeper, as Kafka's include the controllers.
    fn cpu(&self) -> Result<Duration> {
        match self {
            Self::Ours(brokers, _) => {
                let pids = brokers.processes.iter().map(test_support::Process::pid);
                pids.chain([brokers.zookeeper.pid(0)?])
                    .map(probe::cpu)
                    .sum()
            }
            Self::Kafka(kafka) => (0..NODES).map(|node| probe::cpu(kafka.pid(node)?)).sum(),
        }
    }
}
