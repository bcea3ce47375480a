//! The services of a campaign, each behind a proxy, and the faults that can be injected into them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use test_support::{Fault, Hdfs, HdfsNode, HdfsOptions, Kafka, KafkaOptions, TcpProxy, WebHdfs};
use tokio::runtime::Runtime;

use super::plan::{Kind, Step};

const BROKERS: usize = 3;
const DATANODES: usize = 3;

/// A three-node Kafka and an HDFS. Loads reach each server through its own proxy.
pub(super) struct World {
    pub(super) kafka: Kafka,
    hdfs: Hdfs,
    brokers: Vec<TcpProxy>,
    namenode: TcpProxy,
    datanodes: Vec<TcpProxy>,
    /// The configuration for clients that reach HDFS through the proxy.
    pub(super) conf: PathBuf,
    killed_broker: Option<usize>,
    killed_hdfs_node: bool,
    /// Runs the proxies. Declared after them so that it is dropped last.
    _runtime: Runtime,
}

/// The target of a fault that affects one dataset.
#[derive(Debug)]
pub(super) struct Target<'a> {
    pub(super) topic: &'a str,
    /// Directory on HDFS that holds the dataset.
    pub(super) folder: &'a str,
    /// The file that holds the first load's clock error.
    pub(super) clock: &'a Path,
}

impl World {
    pub(super) fn start() -> Self {
        let kafka = std::thread::spawn(|| {
            let quickly = [
                // Detect a killed broker sooner than by default.
                ("broker.session.timeout.ms", "5000"),
                ("broker.heartbeat.interval.ms", "500"),
            ];
            let options = KafkaOptions {
                brokers: BROKERS,
                proxied: true,
                heap_mb: 384,
                properties: quickly.map(|(k, v)| (k.to_owned(), v.to_owned())).into(),
                ..KafkaOptions::default()
            };
            Kafka::start(&options).unwrap()
        });
        let options = HdfsOptions {
            ha: false,
            datanodes: DATANODES,
            proxied: true,
            // Leave safe mode only when every block is reported; by default one in a thousand may be missing.
            properties: vec![(
                "dfs.namenode.safemode.threshold-pct".to_owned(),
                "1.0".to_owned(),
            )],
        };
        let hdfs = Hdfs::start(&options).unwrap();
        let kafka = kafka.join().unwrap();
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let proxy =
            |port: u16, server: &str| runtime.block_on(TcpProxy::start_on(port, server)).unwrap();
        let brokers = kafka
            .endpoints()
            .iter()
            .map(|end| proxy(end.proxy, &format!("127.0.0.1:{}", end.broker)))
            .collect();
        let datanodes = hdfs
            .datanode_endpoints()
            .iter()
            .map(|(port, server)| proxy(*port, server))
            .collect();
        let namenode = runtime.block_on(TcpProxy::start(&hdfs.address())).unwrap();
        Self {
            conf: hdfs.conf_dir_for(&namenode.address().to_string()).unwrap(),
            kafka,
            hdfs,
            brokers,
            namenode,
            datanodes,
            killed_broker: None,
            killed_hdfs_node: false,
            _runtime: runtime,
        }
    }

    /// A list of the brokers' proxies, as in a job file.
    pub(super) fn brokers(&self) -> String {
        let addresses: Vec<String> = self
            .brokers
            .iter()
            .map(|proxy| format!("'{}'", proxy.address()))
            .collect();
        addresses.join(", ")
    }

    /// `hdfs://…` of the NameNode's proxy.
    pub(super) fn uri(&self) -> String {
        format!("hdfs://{}", self.namenode.address())
    }

    pub(super) fn web(&self) -> WebHdfs {
        self.hdfs.web()
    }

    pub(super) fn make_folder(&self, folder: &str) {
        self.hdfs.dfs(&["-mkdir", "-p", folder]).unwrap();
    }

    pub(super) fn remove_folder(&self, folder: &str) {
        self.hdfs.dfs(&["-rm", "-r", "-skipTrash", folder]).unwrap();
    }

    /// Copies a directory of HDFS to this machine.
    pub(super) fn copy_out(&self, from: &str, to: &Path) {
        self.hdfs
            .dfs(&["-get", from, to.to_str().unwrap()])
            .unwrap();
    }

    /// Injects a server, connection or clock fault. Does nothing for faults of the loads themselves.
    pub(super) fn strike(&mut self, kind: Kind, step: &Step, target: &Target<'_>) {
        match kind {
            Kind::NamenodeLink => self.namenode.set(step.link),
            Kind::DatanodeLink => set(&self.datanodes, step.node, step.link),
            Kind::BrokerLink => set(&self.brokers, step.node, step.link),
            Kind::NamenodeKilled => {
                self.killed_hdfs_node = true;
                self.hdfs.kill(HdfsNode::NameNode).unwrap();
            }
            Kind::DatanodeKilled => {
                self.killed_hdfs_node = true;
                let node = HdfsNode::DataNode(step.node % DATANODES);
                self.hdfs.kill(node).unwrap();
            }
            Kind::SafeMode => {
                self.hdfs.dfsadmin(&["-safemode", "enter"]).unwrap();
            }
            Kind::SpaceQuota => {
                // Less than one block.
                let quota = ["-setSpaceQuota", "1m", target.folder];
                self.hdfs.dfsadmin(&quota).unwrap();
            }
            Kind::LeaderKilled => {
                let leader = self.kafka.leader(target.topic, 0).unwrap();
                self.kafka.kill(leader).unwrap();
                self.killed_broker = Some(leader);
            }
            Kind::ClockStepped => set_clock(target.clock, step.clock[1]),
            Kind::KilledAtStep
            | Kind::KilledAnyTime
            | Kind::SleepsAtStep
            | Kind::SleepsAnyTime
            | Kind::LoadsAtOnce
            | Kind::Retention
            | Kind::PartitionAdded
            | Kind::Transactions => {}
        }
    }

    /// Undoes [`Self::strike`]. Servers may not be ready yet.
    pub(super) fn lift(&mut self, kind: Kind, step: &Step, target: &Target<'_>) {
        match kind {
            Kind::NamenodeLink => self.namenode.set(Fault::None),
            Kind::DatanodeLink => set(&self.datanodes, step.node, Fault::None),
            Kind::BrokerLink => set(&self.brokers, step.node, Fault::None),
            Kind::NamenodeKilled => self.hdfs.restart(HdfsNode::NameNode).unwrap(),
            Kind::DatanodeKilled => {
                let node = HdfsNode::DataNode(step.node % DATANODES);
                self.hdfs.restart(node).unwrap();
            }
            Kind::SafeMode => {
                self.hdfs.dfsadmin(&["-safemode", "leave"]).unwrap();
            }
            Kind::SpaceQuota => {
                self.hdfs
                    .dfsadmin(&["-clrSpaceQuota", target.folder])
                    .unwrap();
            }
            Kind::LeaderKilled => {
                if let Some(node) = self.killed_broker {
                    self.kafka.relaunch(node).unwrap();
                }
            }
            Kind::ClockStepped
            | Kind::KilledAtStep
            | Kind::KilledAnyTime
            | Kind::SleepsAtStep
            | Kind::SleepsAnyTime
            | Kind::LoadsAtOnce
            | Kind::Retention
            | Kind::PartitionAdded
            | Kind::Transactions => {}
        }
    }

    /// Waits until all killed servers and the topic's partitions are available again.
    pub(super) fn wait_ready(&mut self, topic: &str, partitions: u64) {
        if std::mem::take(&mut self.killed_hdfs_node) {
            self.hdfs.wait_ready(DATANODES).unwrap();
        }
        if let Some(node) = self.killed_broker.take() {
            self.kafka.wait_ready(node).unwrap();
            for partition in 0..i32::try_from(partitions).unwrap() {
                let has_leader = || self.kafka.leader(topic, partition).is_ok();
                test_support::wait_until(Duration::from_secs(60), has_leader).unwrap();
            }
        }
    }

    /// Restarts all servers and lifts all faults after a failed step.
    pub(super) fn heal(&mut self) {
        for proxy in self.brokers.iter().chain(&self.datanodes) {
            proxy.set(Fault::None);
        }
        self.namenode.set(Fault::None);
        let nodes = (0..DATANODES)
            .map(HdfsNode::DataNode)
            .chain([HdfsNode::NameNode]);
        for node in nodes {
            if !test_support::process::is_running(self.hdfs.pid(node).unwrap()) {
                self.hdfs.restart(node).unwrap();
            }
        }
        let leave = || self.hdfs.dfsadmin(&["-safemode", "leave"]).is_ok();
        test_support::wait_until(Duration::from_secs(60), leave).unwrap();
        self.hdfs.wait_ready(DATANODES).unwrap();
        self.kafka.abandon_transactions();
        for node in 0..BROKERS {
            if !test_support::process::is_running(self.kafka.pid(node).unwrap()) {
                self.kafka.restart(node).unwrap();
            }
        }
        (self.killed_broker, self.killed_hdfs_node) = (None, false);
    }
}

/// Sets the fault on one proxy, or on all.
fn set(proxies: &[TcpProxy], node: usize, fault: Fault) {
    match proxies.get(node) {
        Some(proxy) => proxy.set(fault),
        None => proxies.iter().for_each(|proxy| proxy.set(fault)),
    }
}

/// Gives a command a wall clock that follows a file; its monotonic clock stays right.
pub(crate) fn fake_clock(command: &mut Command, file: &Path, error: i64) {
    set_clock(file, error);
    command
        .env(
            "LD_PRELOAD",
            test_support::clock::faketime_library().unwrap(),
        )
        .env("FAKETIME_TIMESTAMP_FILE", file)
        .env("FAKETIME_NO_CACHE", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("NO_FAKE_STAT", "1");
}

/// Sets the clock error with a rename, so that a reader never sees a partial number.
fn set_clock(file: &Path, error: i64) {
    let beside = file.with_extension("new");
    fs::write(&beside, format!("{error:+}\n")).unwrap();
    fs::rename(&beside, file).unwrap();
}
