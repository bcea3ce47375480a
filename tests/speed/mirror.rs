//! Copies topics from one Apache Kafka with `logferry mirror` and with `MirrorMaker` 2.
//!
//! Each mirror runs throughout and follows a topic of its own. In a round, each topic in turn gets the same
//! records, and its mirror is measured until they are committed at the target.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use broker_client::{Client, ClientConfig, Error, IsolationLevel, OffsetSpec};
use test_support::{DelayProxy, KafkaOptions, Process, Scratch, jars, java, probe};
use tokio::runtime::Runtime;

use crate::cost::Cost;
use crate::load::Load;
use crate::peers::{Peer, logferry, rate};
use crate::rounds::Rounds;
use crate::{LARGE_BATCHES, fill_page_cache, say};

/// One request has a batch of 600 records for each of six partitions.
pub(crate) const REQUEST_RECORDS: u64 = 3_600;
const TIMEOUT: Duration = Duration::from_secs(600);
const TITLE: &str = "mirror";

/// A topic and the brokers between which it is copied.
#[derive(Clone, Copy)]
struct Route<'a> {
    topic: &'static str,
    source: &'a Peer,
    target: &'a Peer,
    /// The address at which the mirror reaches the source.
    through: &'a str,
    partitions: i32,
}

struct Mirror<'a> {
    name: &'static str,
    route: Route<'a>,
    process: Process,
    target_client: Client,
    runtime: Runtime,
    _scratch: Scratch,
}

pub(crate) fn run(records: u64, rounds: usize) -> Result<()> {
    let _pages = fill_page_cache()?;
    let records = records - records % REQUEST_RECORDS;
    let (source, kafka, ours) = (Peer::kafka()?, Peer::kafka()?, Peer::ours()?);
    let route = |topic, target| Route {
        topic,
        source: &source,
        target,
        through: &source.address,
        partitions: LARGE_BATCHES.partitions,
    };
    say(
        "The target is Apache Kafka. \"into logferry\" is logferry's mirror with a logferry broker as its target.",
    )?;
    let mirrors = [
        Mirror::start("logferry", route("first", &kafka), logferry_mirror)?,
        Mirror::start("into logferry", route("second", &ours), logferry_mirror)?,
        Mirror::start("MirrorMaker 2", route("third", &kafka), mirror_maker)?,
    ];
    compare(&mirrors, records, rounds)
}

/// Copies 200 MB of one partition in each round, through a proxy that delays each request by 80 ms.
pub(crate) fn run_distant(earlier: Option<&Path>, rounds: usize) -> Result<()> {
    let (source, kafka, ours) = (Peer::kafka()?, Peer::kafka()?, Peer::ours()?);
    let proxy = DelayProxy::start(&source.address, Duration::from_millis(80))?;
    let through = &proxy.address();
    let route = |topic, target| Route {
        topic,
        source: &source,
        target,
        through,
        partitions: 1,
    };
    let mut mirrors = vec![
        Mirror::start("logferry", route("first", &kafka), logferry_mirror)?,
        Mirror::start("into logferry", route("second", &ours), logferry_mirror)?,
        Mirror::start("MirrorMaker 2", route("third", &kafka), mirror_maker)?,
    ];
    if let Some(binary) = earlier {
        mirrors.push(Mirror::start(
            "earlier build",
            route("fourth", &kafka),
            |route, directory| {
                let mut command = Command::new(binary);
                command.args(logferry_mirror(route, directory)?.get_args());
                Ok(command)
            },
        )?);
    }
    compare(&mirrors, 500 * REQUEST_RECORDS, rounds)
}

fn compare(mirrors: &[Mirror<'_>], records: u64, rounds: usize) -> Result<()> {
    let mut costs = Vec::new();
    for _ in 0..=rounds {
        let round = mirrors.iter().map(|mirror| mirror.copy(records));
        costs.push(round.collect::<Result<Vec<_>>>()?);
    }
    for mirror in mirrors {
        mirror.verify(REQUEST_RECORDS + records * u64::try_from(costs.len())?)?;
    }
    // The first round warms up the JVMs.
    costs.remove(0);
    let names = Vec::from_iter(mirrors.iter().map(|mirror| mirror.name));
    Rounds::of(&names, &costs, |cost| rate(records, cost.wall)).print(TITLE, "records/s")?;
    Rounds::of(&names, &costs, |cost| cost.per_cpu_second(records))
        .print(TITLE, "records/CPU s")?;
    Rounds::of(&names, &costs, Cost::megabytes).print(TITLE, "MB at the peak")
}

impl Route<'_> {
    fn produce(&self, records: u64) -> Result<()> {
        let load = Load {
            topic: self.topic,
            records,
            connections: 1,
            partitions: self.partitions,
            ..LARGE_BATCHES
        };
        load.produce(&self.source.address)
    }
}

impl<'a> Mirror<'a> {
    /// Starts a mirror and prints the cost of its start-up, which ends when it has copied one request.
    fn start(
        name: &'static str,
        route: Route<'a>,
        configure: impl Fn(Route<'_>, &Path) -> Result<Command>,
    ) -> Result<Self> {
        route.source.create_topic(route.topic, route.partitions)?;
        route.produce(REQUEST_RECORDS)?;
        let (runtime, scratch) = (Runtime::new()?, Scratch::new("logferry-speed-")?);
        let target_client =
            runtime.block_on(Client::connect(ClientConfig::new(&route.target.address)))?;
        let command = configure(route, scratch.path())?;
        let began = Instant::now();
        let process = Process::start(name, &command, &scratch.path().join("log"))?;
        let mirror = Self {
            name,
            route,
            process,
            target_client,
            runtime,
            _scratch: scratch,
        };
        mirror.wait_for(REQUEST_RECORDS)?;
        Cost::of_process(mirror.process.pid(), began)?.print(TITLE, name, "start-up")?;
        Ok(mirror)
    }

    fn copy(&self, records: u64) -> Result<Cost> {
        let (pid, offsets) = (self.process.pid(), self.end_offsets()?);
        let (before, began) = (probe::cpu(pid)?, Instant::now());
        self.route.produce(records)?;
        self.wait_for(offsets + records)?;
        Ok(Cost::of_process(pid, began)?.without_cpu(before))
    }

    fn wait_for(&self, offsets: u64) -> Result<()> {
        self.process
            .wait_ready(TIMEOUT, |_| Ok(self.end_offsets()? >= offsets))
    }

    /// Returns the sum of the copy's last stable offsets, which includes a few transaction markers.
    fn end_offsets(&self) -> Result<u64> {
        let topic = self.route.topic.parse()?;
        let partitions: Vec<_> = (0..self.route.partitions).collect();
        let (at, isolation) = (OffsetSpec::Latest, IsolationLevel::ReadCommitted);
        let request = self
            .target_client
            .list_offsets(&topic, &partitions, at, isolation);
        match self.runtime.block_on(request) {
            Err(Error::UnknownTopic { .. }) => Ok(0),
            listed => listed?
                .into_values()
                .map(|end| Ok(u64::try_from(end?.offset)?))
                .sum(),
        }
    }

    /// Reads the whole copy and counts its records.
    fn verify(&self, expected: u64) -> Result<()> {
        let Route { topic, target, .. } = self.route;
        let mut cat = logferry()
            .args(["cat", topic, "--brokers", &target.address])
            .stdout(Stdio::piped())
            .spawn()?;
        let mut values = BufReader::new(cat.stdout.take().context("cat has no output")?);
        let mut found = 0;
        while values.skip_until(b'\n')? > 0 {
            found += 1;
        }
        ensure!(cat.wait()?.success(), "cannot read the copy of {topic}");
        ensure!(
            found == expected,
            "{}: the copy has {found} records, not {expected}",
            self.name
        );
        Ok(())
    }
}

fn logferry_mirror(route: Route<'_>, directory: &Path) -> Result<Command> {
    let (topic, source, target) = (route.topic, route.through, &route.target.address);
    let settings = format!(
        "target.brokers = ['{target}']
        mirror = [{{ brokers = ['{source}'], topics = ['{topic}'] }}]"
    );
    let file = directory.join("mirror.toml");
    fs::write(&file, settings)?;
    let mut command = logferry();
    command.arg("mirror").arg(file);
    Ok(command)
}

/// Configures the dedicated mode for throughput, with the heap and the collector of Kafka's own script.
fn mirror_maker(route: Route<'_>, directory: &Path) -> Result<Command> {
    let (topic, source, target) = (route.topic, route.through, &route.target.address);
    let fetch_bytes = if source == route.source.address {
        1 << 20
    } else {
        32 << 20
    };
    let cores = std::thread::available_parallelism()?;
    let settings = format!(
        "clusters = from, to
        from.bootstrap.servers = {source}
        from.consumer.max.poll.records = 5000
        from.consumer.max.partition.fetch.bytes = {fetch_bytes}
         from.consumer.receive.buffer.bytes = -1
        to.bootstrap.servers = {target}
        to.producer.batch.size = 262144
        to.producer.send.buffer.bytes = -1
        from->to.enabled = true
        from->to.topics = {topic}
        tasks.max = {cores}
        replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
        emit.checkpoints.enabled = false
        emit.heartbeats.enabled = false
        from->to.emit.offset-syncs.enabled = false
        sync.topic.acls.enabled = false
        replication.factor = 1
        checkpoints.topic.replication.factor = 1
        heartbeats.topic.replication.factor = 1
        config.storage.replication.factor = 1
        offset.storage.replication.factor = 1
        status.storage.replication.factor = 1"
    );
    let file = directory.join("mirror.properties");
    fs::write(&file, settings)?;
    let mut command = java(
        2048,
        &format!("{}/*", jars::MIRROR_MAKER.fetch()?.display()),
    );
    command.args(KafkaOptions::MEASURED).arg("-Xms256m");
    command
        .arg("org.apache.kafka.connect.mirror.MirrorMaker")
        .arg(file);
    Ok(command)
}
