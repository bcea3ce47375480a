//! The brokers that the transactions run on.

use std::process::Command;

use anyhow::{Context, Result};
use test_support::{Kafka, KafkaOptions, wait_until};

use super::{PARTITIONS, TOPIC};
use crate::brokers::{Broker, Host, Settings, addresses, binary, explain};
use crate::{PATIENCE, view};

/// Brokers that have the topic.
#[derive(Debug)]
pub(super) enum Servers {
    Ours(Vec<Broker>),
    ApacheKafka(Box<Kafka>),
}

impl Servers {
    pub(super) fn one() -> Result<Self> {
        Self::ours(1, String::new())
    }

    pub(super) fn three() -> Result<Self> {
        Self::ours(3, test_support::zookeeper().address())
    }

    pub(super) fn apache_kafka() -> Result<Self> {
        // A restarted broker waits until its former session has expired.
        let session = [
            ("broker.session.timeout.ms", "2000"),
            ("broker.heartbeat.interval.ms", "300"),
        ];
        let kafka = Kafka::start(&KafkaOptions {
            properties: session
                .map(|(key, value)| (key.into(), value.into()))
                .into(),
            ..KafkaOptions::default()
        })?;
        kafka.create_topic(TOPIC, PARTITIONS, 1, &[])?;
        Ok(Self::ApacheKafka(Box::new(kafka)))
    }

    fn ours(count: usize, zookeeper: String) -> Result<Self> {
        let settings = Settings {
            zookeeper,
            broker: "min_free_bytes = '1MiB'".to_owned(),
            cluster: "session_timeout = '2s'".to_owned(),
            disk_bytes: 512 << 20,
        };
        let mut hosts = Host::loopback()?;
        hosts.truncate(count);
        let mut brokers = Broker::prepare_all(hosts, &settings)?;
        brokers.iter_mut().try_for_each(Broker::start)?;
        let mut create = Command::new(binary());
        create
            .args([
                "topics",
                "--brokers",
                &brokers[0].host.address,
                "create",
                TOPIC,
            ])
            .args(["--partitions", &PARTITIONS.to_string()])
            .args(["--replication-factor", &count.to_string()]);
        let servers = Self::Ours(brokers);
        let created = || create.output().is_ok_and(|it| it.status.success());
        let waited = wait_until(PATIENCE, created).context("the topic cannot be created");
        waited.map_err(|error| servers.explain(error, "transactions-start"))?;
        Ok(servers)
    }

    /// Returns `host:port` of every broker, separated by commas.
    pub(super) fn bootstrap(&self) -> String {
        match self {
            Self::Ours(brokers) => addresses(brokers).join(","),
            Self::ApacheKafka(kafka) => kafka.bootstrap().to_owned(),
        }
    }

    pub(super) const fn count(&self) -> usize {
        match self {
            Self::Ours(brokers) => brokers.len(),
            Self::ApacheKafka(_) => 1,
        }
    }

    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Ours(brokers) => brokers[index].kill(),
            Self::ApacheKafka(kafka) => kafka.kill(index),
        }
    }

    /// Starts a killed broker, and does not wait for it to serve.
    pub(super) fn start(&mut self, index: usize) -> Result<()> {
        match self {
            Self::Ours(brokers) => brokers[index].start(),
            Self::ApacheKafka(kafka) => kafka.relaunch(index),
        }
    }

    /// Waits until each partition of a cluster has a leader and all its replicas in sync.
    pub(super) fn wait_until_whole(&self) -> Result<()> {
        if let Self::Ours(brokers) = self
            && brokers.len() > 1
        {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            runtime.block_on(view::healed(&addresses(brokers)))?;
        }
        Ok(())
    }

    /// Fails if a broker of ours has ended by itself or has logged a panic.
    pub(super) fn check(&self) -> Result<()> {
        match self {
            Self::Ours(brokers) => brokers
                .iter()
                .try_for_each(|it| it.check_log().and_then(|()| it.check())),
            Self::ApacheKafka(_) => Ok(()),
        }
    }

    /// Adds the logs of our brokers to an error.
    pub(super) fn explain(&self, error: anyhow::Error, name: &str) -> anyhow::Error {
        match self {
            Self::Ours(brokers) => explain(&error, brokers, name),
            Self::ApacheKafka(_) => error,
        }
    }
}
