//! The brokers that scenarios run against.

use std::net::TcpStream;
use std::time::Duration;

use test_support::{Kafka, KafkaOptions, Process, Scratch, wait_until};

use crate::brokers::{Brokers, NODES, logferry, wait_for_brokers, wait_in_sync};

/// Long enough for a debug build on a busy machine.
const START_PATIENCE: Duration = Duration::from_secs(30);

/// A broker to talk to.
pub(crate) enum Target {
    /// A dedicated `logferry broker`.
    Ours(OurBroker),
    /// Three dedicated brokers of ours, and their ZooKeeper.
    OurCluster(Box<Brokers>),
    /// The Apache Kafka that all tests share.
    ApacheKafka,
    /// A dedicated Apache Kafka, for a test that kills it.
    OwnApacheKafka(Box<Kafka>),
}

impl Target {
    pub(crate) fn ours() -> Self {
        Self::ours_with("")
    }

    /// A dedicated broker with this text as its configuration file.
    pub(crate) fn ours_with(settings: &str) -> Self {
        Self::Ours(OurBroker::start(settings))
    }

    pub(crate) fn our_cluster() -> Self {
        Self::OurCluster(Box::new(Brokers::start().unwrap()))
    }

    pub(crate) fn own_apache_kafka() -> Self {
        Self::OwnApacheKafka(Box::new(Kafka::start(&KafkaOptions::default()).unwrap()))
    }

    pub(crate) fn is_ours(&self) -> bool {
        matches!(self, Self::Ours(_) | Self::OurCluster(_))
    }

    /// The number of brokers, which is also the number of replicas of each topic.
    pub(crate) fn nodes(&self) -> usize {
        self.address().split(',').count()
    }

    /// `host:port` of every broker, separated by commas.
    pub(crate) fn address(&self) -> &str {
        match self {
            Self::Ours(broker) => &broker.address,
            Self::OurCluster(brokers) => &brokers.bootstrap,
            Self::ApacheKafka => test_support::kafka().bootstrap(),
            Self::OwnApacheKafka(kafka) => kafka.bootstrap(),
        }
    }

    /// Creates a topic with our CLI, which works with both brokers.
    pub(crate) fn create_topic(&self, topic: &str, partitions: i32) {
        let output = logferry()
            .args(["topics", "--brokers", self.address(), "create", topic])
            .args(["--partitions", &partitions.to_string()])
            .args(["--replication-factor", &self.nodes().to_string()])
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{topic}: {printed}");

        // Kafka's controller may answer before its broker knows the topic, and kcat gives up on an unknown one.
        let mut describe = logferry();
        describe.args(["topics", "--brokers", self.address(), "describe", topic]);
        let is_known = || describe.output().unwrap().status.success();
        wait_until(START_PATIENCE, is_known).unwrap();
    }

    /// Sends SIGKILL, then restarts the broker on the same files. In a cluster, `turn` chooses the broker, which
    /// stays away until the others have taken over.
    pub(crate) fn kill_and_restart(&mut self, turn: usize) {
        match self {
            Self::OurCluster(brokers) => {
                brokers.kill(turn % NODES).unwrap();
                wait_for_brokers(&brokers.bootstrap, NODES - 1).unwrap();
                brokers.restart(turn % NODES).unwrap();
                wait_in_sync(&brokers.bootstrap).unwrap();
            }
            Self::Ours(broker) => broker.kill_and_restart(),
            Self::OwnApacheKafka(kafka) => {
                kafka.kill(0).unwrap();
                kafka.restart(0).unwrap();
            }
            Self::ApacheKafka => panic!("the shared Kafka must not be killed"),
        }
    }

    /// The tail of our broker's log, for failure messages. Kafka's log is omitted.
    pub(crate) fn log(&self) -> String {
        match self {
            Self::Ours(broker) => {
                let output = broker.process.output().unwrap();
                test_support::process::tail(&output, 15)
            }
            Self::OurCluster(brokers) => brokers.logs(),
            Self::ApacheKafka | Self::OwnApacheKafka(_) => String::new(),
        }
    }
}

/// A broker under a guard, which stops it and removes its data when the test process exits.
pub(crate) struct OurBroker {
    process: Process,
    address: String,
    // Declared after the process so that it is dropped last.
    folder: Scratch,
}

impl OurBroker {
    fn start(settings: &str) -> Self {
        let folder = Scratch::new("logferry-broker-").unwrap();
        std::fs::write(folder.path().join("broker.toml"), settings).unwrap();
        let port = test_support::free_ports(1).unwrap()[0];
        let address = format!("127.0.0.1:{port}");
        let process = Self::launch(&folder, &address);
        Self {
            process,
            address,
            folder,
        }
    }

    fn launch(folder: &Scratch, address: &str) -> Process {
        let mut command = logferry();
        command.args(["broker", "--listen", address, "--data-dir"]);
        command.arg(folder.path().join("data"));
        command
            .arg("--config")
            .arg(folder.path().join("broker.toml"));
        let process = Process::start("broker", &command, &folder.path().join("log")).unwrap();
        folder.used_by(&process).unwrap();
        let ready = process.wait_ready(START_PATIENCE, |_| Ok(TcpStream::connect(address).is_ok()));
        ready.unwrap();
        process
    }

    fn kill_and_restart(&mut self) {
        self.process.kill().unwrap();
        self.process = Self::launch(&self.folder, &self.address);
    }
}
