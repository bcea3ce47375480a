//! The brokers that the transactions run on.

use std::process::Command;

use anyhow::{Context, Result};
use test_support::wait_until;

use super::{PARTITIONS, TOPIC};
use crate::brokers::{Broker, Host, Settings, addresses, binary, explain};
use crate::{PATIENCE, view};

/// Brokers that have the topic.
#[derive(Debug)]
pub(super) struct Servers(Vec<Broker>);

impl Servers {
    pub(super) fn one() -> Result<Self> {
        Self::new(1, String::new())
    }

    pub(super) fn three() -> Result<Self> {
        Self::new(3, test_support::zookeeper().address())
    }

    fn new(count: usize, zookeeper: String) -> Result<Self> {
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
        let servers = Self(brokers);
        let created = || create.output().is_ok_and(|it| it.status.success());
        let waited = wait_until(PATIENCE, created).context("the topic cannot be created");
        waited.map_err(|error| servers.explain(&error, "transactions-start"))?;
        Ok(servers)
    }

    /// Returns `host:port` of every broker, separated by commas.
    pub(super) fn bootstrap(&self) -> String {
        addresses(&self.0).join(",")
    }

    pub(super) const fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        self.0[index].kill()
    }

    /// Starts a killed broker, and does not wait for it to serve.
    pub(super) fn start(&mut self, index: usize) -> Result<()> {
        self.0[index].start()
    }

    /// Waits until each partition of a cluster has a leader and all its replicas in sync.
    pub(super) fn wait_until_whole(&self) -> Result<()> {
        if self.count() > 1 {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            runtime.block_on(view::healed(&addresses(&self.0)))?;
        }
        Ok(())
    }

    /// Fails if a broker has ended by itself or has logged a panic.
    pub(super) fn check(&self) -> Result<()> {
        self.0
            .iter()
            .try_for_each(|it| it.check_log().and_then(|()| it.check()))
    }

    /// Adds the brokers' logs to an error.
    pub(super) fn explain(&self, error: &anyhow::Error, name: &str) -> anyhow::Error {
        explain(error, &self.0, name)
    }
}
