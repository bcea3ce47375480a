//! The servers that are measured, each a process of its own on the loopback address.

use std::ffi::OsStr;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use test_support::{Kafka, KafkaOptions, Process, Scratch, free_ports, probe};

use crate::load::wait_until_served;

const START_PATIENCE: Duration = Duration::from_secs(30);

/// A server and how to reach it.
pub(crate) struct Peer {
    pub name: &'static str,
    pub address: String,
    pub pid: u32,
    has_topics: bool,
    /// Dropping this stops the server and removes its data.
    _server: Server,
}

#[expect(dead_code, reason = "held only to be dropped")]
enum Server {
    Kafka(Box<Kafka>),
    Own(Process, Scratch),
}

/// The cost of a piece of work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spent {
    pub wall: Duration,
    /// The server's CPU time, user and system.
    pub cpu: Duration,
}

impl Peer {
    pub(crate) fn ours() -> Result<Self> {
        Self::broker("logferry", logferry().get_program())
    }

    pub(crate) fn earlier(program: &Path) -> Result<Self> {
        Self::broker("earlier build", program.as_os_str())
    }

    fn broker(name: &'static str, program: &OsStr) -> Result<Self> {
        let arguments = |address: &str| {
            let mut command = Command::new(program);
            command.env("LOGFERRY__BROKER__MAX_PARTITIONS", "20000");
            command.args(["broker", "--listen", address, "--data-dir"]);
            command
        };
        Self::start(name, true, arguments)
    }

    /// See [`crate::floor`].
    pub(crate) fn floor() -> Result<Self> {
        let program = std::env::current_exe()?;
        let arguments = |address: &str| {
            let mut command = Command::new(&program);
            command.args(["floor", address]);
            command
        };
        Self::start("the floor", false, arguments)
    }

    /// Apache Kafka, one node, with its default settings and the JVM options of its own scripts.
    pub(crate) fn kafka() -> Result<Self> {
        let kafka = Kafka::start(&KafkaOptions {
            heap_mb: 1024,
            jvm: KafkaOptions::MEASURED,
            ..KafkaOptions::default()
        })?;
        Ok(Self {
            name: "Apache Kafka",
            address: kafka.bootstrap().to_owned(),
            pid: kafka.pid(0)?,
            has_topics: true,
            _server: Server::Kafka(Box::new(kafka)),
        })
    }

    /// Starts the command that `command` builds for an address. Its last argument is the data directory.
    fn start(
        name: &'static str,
        has_topics: bool,
        command: impl Fn(&str) -> Command,
    ) -> Result<Self> {
        let scratch = Scratch::new("logferry-speed-")?;
        let address = format!("127.0.0.1:{}", free_ports(1)?.first().copied().unwrap_or(0));
        let mut command = command(&address);
        command.arg(scratch.path());
        let process = Process::start(name, &command, &scratch.path().join("log"))?;
        scratch.used_by(&process)?;
        process.wait_ready(START_PATIENCE, |_| Ok(TcpStream::connect(&address).is_ok()))?;
        Ok(Self {
            name,
            address,
            pid: process.pid(),
            has_topics,
            _server: Server::Own(process, scratch),
        })
    }

    /// Creates a topic, if the server has topics.
    pub(crate) fn create_topic(&self, topic: &'static str, partitions: i32) -> Result<()> {
        if !self.has_topics {
            return Ok(());
        }
        let output = logferry()
            .args(["topics", "--brokers", &self.address, "create", topic])
            .args(["--partitions", &partitions.to_string()])
            .output()?;
        let printed = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {topic}: {printed}", self.name);
        wait_until_served(&self.address, topic, partitions)
    }

    /// Runs `work` and returns its cost.
    pub(crate) fn measure(&self, work: impl FnOnce() -> Result<()>) -> Result<Spent> {
        let cpu = probe::cpu(self.pid)?;
        let began = Instant::now();
        work()?;
        Ok(Spent {
            wall: began.elapsed(),
            cpu: probe::cpu(self.pid)?.saturating_sub(cpu),
        })
    }

    /// Resident memory in MB.
    pub(crate) fn memory_mb(&self) -> Result<u64> {
        Ok(probe::usage(self.pid)?.rss_bytes / 1_000_000)
    }
}

impl Spent {
    /// Returns records per CPU second.
    pub(crate) fn per_cpu_second(&self, records: u64) -> f64 {
        rate(records, self.cpu)
    }

    pub(crate) fn per_second(&self, records: u64) -> f64 {
        rate(records, self.wall)
    }
}

#[expect(clippy::cast_precision_loss, reason = "only for display")]
pub(crate) fn rate(records: u64, time: Duration) -> f64 {
    // The kernel counts CPU time in steps of 10 ms.
    records as f64 / time.as_secs_f64().max(0.01)
}

/// The binary that `LOGFERRY_TEST_BINARY` names, or else the one that `cargo bench` has built.
pub(crate) fn logferry() -> Command {
    let named = std::env::var_os("LOGFERRY_TEST_BINARY");
    Command::new(named.unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into()))
}
