//! Three `logferry broker` processes and one ZooKeeper, on the loopback address. `tests/speed` uses them too.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use broker_client::{Client, ClientConfig, Replicas};
use test_support::process::tail;
use test_support::{Process, Scratch, ZooKeeper, ZooKeeperOptions, free_ports, wait_until};

/// The number of brokers. Nodes count from 0, and their ids from 1.
pub(crate) const NODES: usize = 3;

/// Long enough for a debug build on a busy machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// A cluster with default settings. Dropping it kills its processes and removes their data.
pub(crate) struct Brokers {
    pub(crate) processes: Vec<Process>,
    /// `host:port` of every broker, separated by commas.
    pub(crate) bootstrap: String,
    pub(crate) zookeeper: ZooKeeper,
    program: PathBuf,
    // Declared after the processes so that it is dropped last.
    folder: Scratch,
}

impl Brokers {
    /// Starts the cluster and waits until each broker knows the others.
    pub(crate) fn start() -> Result<Self> {
        Self::start_build(logferry().get_program().as_ref())
    }

    /// Like [`Self::start`], with this build of logferry.
    pub(crate) fn start_build(program: &Path) -> Result<Self> {
        let zookeeper = ZooKeeper::start(&ZooKeeperOptions::default())?;
        let ports = free_ports(NODES)?.into_iter();
        let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let mut brokers = Self {
            processes: Vec::new(),
            bootstrap: addresses.join(","),
            zookeeper,
            program: program.to_owned(),
            folder: Scratch::new("logferry-brokers-")?,
        };
        let ensemble = brokers.zookeeper.address();
        for (node, address) in addresses.iter().enumerate() {
            let id = node + 1;
            let settings = format!(
                "[broker]\nnode_id = {id}\nlisten = '{address}'\ndata_dir = '{}'\n\
                 [broker.cluster]\nzookeeper = '{ensemble}/logferry'\n",
                brokers.folder.path().join(format!("data{id}")).display(),
            );
            fs::write(brokers.folder.path().join(format!("{id}.toml")), settings)?;
            brokers.processes.push(brokers.launch(node)?);
        }
        for address in &addresses {
            wait_for_brokers(address, NODES).with_context(|| brokers.logs())?;
        }
        Ok(brokers)
    }

    fn launch(&self, node: usize) -> Result<Process> {
        let id = node + 1;
        let mut command = Command::new(&self.program);
        command.args(["broker", "--config"]);
        command.arg(self.folder.path().join(format!("{id}.toml")));
        let log = self.folder.path().join(format!("{id}.log"));
        let process = Process::start(&format!("broker {id}"), &command, &log)?;
        self.folder.used_by(&process)?;
        let address = self.bootstrap.split(',').nth(node);
        let address = address.context("no such node")?;
        process.wait_ready(PATIENCE, |_| Ok(TcpStream::connect(address).is_ok()))?;
        Ok(process)
    }

    /// Sends SIGKILL to a node.
    pub(crate) fn kill(&mut self, node: usize) -> Result<()> {
        self.process(node)?.kill()
    }

    /// Starts a node again on its files. Stops it cleanly first if it runs.
    pub(crate) fn restart(&mut self, node: usize) -> Result<()> {
        self.process(node)?.terminate(PATIENCE)?;
        *self.process(node)? = self.launch(node)?;
        Ok(())
    }

    /// The tail of each broker's log.
    pub(crate) fn logs(&self) -> String {
        let end = |process: &Process| {
            let output = process.output().unwrap_or_default();
            format!("{}:\n{}\n", process.name(), tail(&output, 15))
        };
        self.processes.iter().map(end).collect()
    }

    fn process(&mut self, node: usize) -> Result<&mut Process> {
        self.processes.get_mut(node).context("no such node")
    }
}

/// The binary under test: this build's, unless `LOGFERRY_TEST_BINARY` names another.
pub(crate) fn logferry() -> Command {
    let named = std::env::var_os("LOGFERRY_TEST_BINARY");
    Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into()))
}

/// Runs `question` with a new client of any Kafka-protocol cluster.
pub(crate) fn ask<T>(
    bootstrap: &str,
    question: impl AsyncFnOnce(&Client) -> Result<T>,
) -> Result<T> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(async {
        let client = Client::connect(ClientConfig::new(bootstrap)).await?;
        question(&client).await
    })
}

/// Waits until the cluster lists exactly `count` live brokers.
pub(crate) fn wait_for_brokers(bootstrap: &str, count: usize) -> Result<()> {
    let cluster = || ask(bootstrap, async |client| Ok(client.cluster().await?));
    let listed = || cluster().is_ok_and(|cluster| cluster.brokers.len() == count);
    wait_until(PATIENCE, listed).with_context(|| format!("not {count} brokers: {:?}", cluster()))
}

/// Waits until all brokers are live, and each partition has a leader and all its replicas in sync.
pub(crate) fn wait_in_sync(bootstrap: &str) -> Result<()> {
    wait_for_brokers(bootstrap, NODES)?;
    let lagging = || {
        let mut all = ask(bootstrap, async |client| Ok(client.replicas().await?))?;
        all.retain(|one: &Replicas| one.leader.is_none() || one.in_sync.len() < one.brokers.len());
        anyhow::Ok(all)
    };
    wait_until(PATIENCE, || lagging().is_ok_and(|all| all.is_empty()))
        .with_context(|| format!("not in sync: {:?}", lagging()))
}
