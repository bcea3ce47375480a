//! The clients: `kcat` and Java's producer for throughput, and `client.py` for times.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use test_support::process::tail;
use test_support::{Process, Python, Scratch, wait_until};

use super::{PARTITIONS, PATIENCE};
use crate::cost::output;
use crate::java_producer;
use crate::load::joined;

/// Records per write to `kcat`.
const BLOCK: u64 = 500;

#[derive(Debug, Clone, Copy)]
pub(super) enum Client {
    /// librdkafka without idempotence, with these acks and batches of at most 64 KB.
    Kcat(&'static str),
    /// Java's producer with its defaults: idempotent, acks=all, batches of at most 16 KB.
    Java,
}

/// A produce workload of uncompressed 100-byte records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Writes {
    /// The label in the results table.
    pub name: &'static str,
    pub replicas: i16,
    pub client: Client,
    pub producers: u64,
    /// The records of all producers together.
    pub records: u64,
}

impl Writes {
    fn blocks(&self) -> u64 {
        self.records.div_ceil(self.producers * BLOCK)
    }

    /// The total number of records, rounded up to whole blocks.
    pub(super) fn total(&self) -> u64 {
        self.blocks() * self.producers * BLOCK
    }

    /// Returns when all records are acknowledged.
    pub(super) fn produce(&self, bootstrap: &str, topic: &str) -> Result<()> {
        thread::scope(|scope| {
            let producers: Vec<_> = (0..self.producers)
                .map(|_| scope.spawn(|| self.run_client(bootstrap, topic)))
                .collect();
            producers.into_iter().try_for_each(joined)
        })
    }

    fn run_client(&self, bootstrap: &str, topic: &str) -> Result<()> {
        match self.client {
            Client::Kcat(acks) => self.kcat(bootstrap, topic, acks),
            Client::Java => output(&mut java_producer::command(
                (bootstrap, topic),
                0,
                self.blocks() * BLOCK,
                100,
            )?)
            .map(drop),
        }
    }

    fn kcat(&self, bootstrap: &str, topic: &str, acks: &str) -> Result<()> {
        let mut kcat = Command::new("kcat")
            .args(["-P", "-b", bootstrap, "-t", topic])
            .args(["-X", "batch.size=65536", "-X", "linger.ms=5"])
            .args(["-X", "message.timeout.ms=60000"])
            .args(["-X", &format!("acks={acks}")])
            .stdin(Stdio::piped())
            .spawn()
            .context("cannot run kcat; tests/packages installs it")?;
        let block: String = (0..BLOCK).map(|line| format!("{line:0100}\n")).collect();
        let mut input = kcat.stdin.take().context("kcat has no input")?;
        let written = (0..self.blocks()).try_for_each(|_| input.write_all(block.as_bytes()));
        drop(input);
        let status = kcat.wait()?;
        ensure!(status.success(), "kcat: {status}");
        Ok(written?)
    }
}

/// Returns the time from sending each record to receiving it, on partition 0.
pub(super) fn latencies(bootstrap: &str, topic: &str, records: u64) -> Result<Vec<Duration>> {
    let script = Script::start(["latency", bootstrap, topic, &records.to_string()])?;
    wait_until(PATIENCE, || !script.process.is_running())?;
    let nanoseconds = script.result()?.into_iter();
    Ok(nanoseconds.map(Duration::from_nanos).collect())
}

/// The effect of a fault on a producer.
pub(super) struct Interruption {
    /// The longest time between two acknowledgements of one partition.
    pub gap: Duration,
    /// Records that the producer gave up.
    pub failed: u64,
}

/// Runs `fault` while an idempotent producer writes to each partition every 10 ms.
pub(super) fn interruption(
    bootstrap: &str,
    topic: &str,
    fault: impl FnOnce() -> Result<()>,
) -> Result<Interruption> {
    let mut script = Script::start(["gaps", bootstrap, topic, &PARTITIONS.to_string()])?;
    let writes = |process: &Process| Ok(process.output()?.contains("writing"));
    script.process.wait_ready(PATIENCE, writes)?;
    fault()?;
    script.process.terminate(PATIENCE)?;
    let result = script.result()?;
    let [gap, failed] = *result.as_array().context("not two numbers")?;
    let gap = Duration::from_millis(gap);
    Ok(Interruption { gap, failed })
}

/// A running `client.py`.
struct Script {
    process: Process,
    _folder: Scratch,
}

impl Script {
    fn start(arguments: [&str; 4]) -> Result<Self> {
        let requirements = include_str!("../../compat/clients/python/requirements.txt");
        let mut command = Python::with_requirements("python-clients", requirements)?.command();
        command
            .args(["-c", include_str!("client.py")])
            .args(arguments);
        let folder = Scratch::new("logferry-client-")?;
        Ok(Self {
            process: Process::start("client.py", &command, &folder.path().join("log"))?,
            _folder: folder,
        })
    }

    /// The numbers in its last line.
    fn result(&self) -> Result<Vec<u64>> {
        let printed = self.process.output()?;
        serde_json::from_str(printed.lines().last().unwrap_or_default())
            .with_context(|| format!("client.py printed:\n{}", tail(&printed, 15)))
    }
}
