//! A real Apache Kafka: one or three KRaft nodes, each broker and controller, on the loopback address. Old
//! releases run with a ZooKeeper instead.

mod properties;

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde_json::json;

use self::properties::{Controllers, properties};
use crate::java::{Answer, Helper, compile, java, older_java};
use crate::missing;
use crate::process::{Process, Scratch, tail};
use crate::service::{LazyHelper, read_note, write_note};
use crate::{ZooKeeper, ZooKeeperOptions, jars, net, wait_until};

/// The timeout for "Kafka Server started". It takes 4.5 to 8 s on an idle two-core machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// A controlled shutdown hands over leadership first.
const STOP_PATIENCE: Duration = Duration::from_secs(30);

const READY_LINE: &str = "Kafka Server started";

/// Old releases unmap their indexes through internals that Java 17 hides.
const OLD_JVM: &[&str] = &[
    "--add-opens=java.base/java.nio=ALL-UNNAMED",
    "--add-opens=java.base/sun.nio.ch=ALL-UNNAMED",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
];

/// Log lines to standard output with the level; the same file for the broker and its tools.
const LOG4J: &str = "\
status = warn
appender.console.type = Console
appender.console.name = console
appender.console.target = SYSTEM_ERR
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = ${sys:logferry.level:-info}
rootLogger.appenderRef.console.ref = console
";

/// Options for starting a cluster.
#[derive(Debug, Clone)]
pub struct KafkaOptions {
    /// Number of nodes: 1, or 3 for replication and leader changes.
    pub brokers: usize,
    /// Additional broker properties. The last value for a name wins.
    pub properties: Vec<(String, String)>,
    /// Gives each broker a second listener whose advertised address is [`Endpoint::proxy`], for a
    /// [`crate::TcpProxy`] there: clients that bootstrap through the proxy then stay behind it.
    pub proxied: bool,
    /// Additional loopback listeners for a single broker, as security protocol (such as `SASL_SSL`) and port.
    /// Their other settings go in `properties`. A number after the protocol, as in `SSL2`, tells several apart, and such a
    /// listener is advertised as `localhost`.
    pub listeners: Vec<(&'static str, u16)>,
    /// Arguments for the tool that formats the storage, such as `--add-scram` and its value.
    pub format: Vec<String>,
    /// Heap of each broker in MiB.
    pub heap_mb: u32,
    /// Additional JVM options for each broker; the last one wins. The defaults favour startup time over
    /// throughput.
    pub jvm: &'static [&'static str],
    /// The file of [`crate::Kdc::krb5_conf`]. With it, the additional listeners are advertised as `localhost`.
    pub krb5_conf: Option<PathBuf>,
}

impl KafkaOptions {
    /// The [`KafkaOptions::jvm`] options that Kafka's own scripts use.
    pub const MEASURED: &'static [&'static str] = &[
        "-XX:TieredStopAtLevel=4",
        "-XX:-UseSerialGC",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
        "-XX:+ExplicitGCInvokesConcurrent",
        "-Xms1g",
    ];
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            brokers: 1,
            properties: Vec::new(),
            proxied: false,
            listeners: Vec::new(),
            format: Vec::new(),
            heap_mb: 768,
            jvm: &[],
            krb5_conf: None,
        }
    }
}

/// The two ports of a proxy in front of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Endpoint {
    /// The port on the loopback address that the broker advertises, where the proxy should listen.
    pub proxy: u16,
    /// The port where the broker listens for the proxy.
    pub broker: u16,
}

/// A cluster. Dropping it kills its brokers and removes their data, unless another process started them.
#[derive(Debug)]
pub struct Kafka {
    helper: LazyHelper,
    nodes: Vec<Node>,
    bootstrap: String,
    jars: PathBuf,
    folder: PathBuf,
    heap_mb: u32,
    jvm: Vec<String>,
    /// Only an old release has one.
    zookeeper: Option<ZooKeeper>,
    /// Declared after the processes so that it is dropped last.
    _scratch: Option<Scratch>,
}

#[derive(Debug)]
struct Node {
    name: String,
    properties: PathBuf,
    ready_line: String,
    endpoint: Option<Endpoint>,
    process: Option<Process>,
}

impl Kafka {
    /// Starts a dedicated cluster and waits until every broker is ready.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or a broker does not start within two minutes. The error includes an
    /// excerpt of the log.
    pub fn start(options: &KafkaOptions) -> Result<Self> {
        Self::start_from(options, &jars::KAFKA.fetch()?, false)
    }

    /// Like [`Self::start`], for a release from 1.1 to 3.0 such as `"2.5.1"`, with a ZooKeeper of its own. It has no
    /// topic ids, and [`Self::run_tool`] runs that release's tools.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn start_old(version: &'static str, options: &KafkaOptions) -> Result<Self> {
        Self::start_from(options, &jars::old_kafka(version).fetch()?, true)
    }

    fn start_from(options: &KafkaOptions, jars: &Path, is_old: bool) -> Result<Self> {
        ensure!(options.brokers > 0, "a cluster has at least one broker");
        for _ in 0..2 {
            match Self::start_on_free_ports(options, jars, is_old) {
                // Another process took a port that was free a moment ago.
                Err(error) if format!("{error:#}").contains("Address already in use") => {}
                outcome => return outcome,
            }
        }
        Self::start_on_free_ports(options, jars, is_old)
    }

    /// Attaches to a cluster that another process started in `folder`.
    pub(crate) fn attach(folder: &Path) -> Result<Self> {
        Ok(Self {
            helper: LazyHelper::default(),
            nodes: Vec::new(),
            bootstrap: read_note(folder, "bootstrap")?,
            jars: PathBuf::from(read_note(folder, "jars")?),
            folder: folder.to_owned(),
            heap_mb: 0,
            jvm: Vec::new(),
            zookeeper: None,
            _scratch: None,
        })
    }

    fn start_on_free_ports(options: &KafkaOptions, jars: &Path, is_old: bool) -> Result<Self> {
        let scratch = Scratch::new("logferry-kafka-")?;
        let folder = scratch.path().to_owned();
        fs::write(folder.join("log4j2.properties"), LOG4J)?;
        let ports = net::free_ports(options.brokers * 4)?;
        let zookeeper = is_old.then(|| ZooKeeper::start(&ZooKeeperOptions::default()));
        let zookeeper = zookeeper.transpose()?;
        let controllers = match &zookeeper {
            Some(zookeeper) => Controllers::ZooKeeper(zookeeper.address()),
            None => Controllers::Voters(joined(&ports, |node, ports| {
                format!("{node}@127.0.0.1:{}", ports[1])
            })),
        };
        let mut nodes = Vec::new();
        for (index, ports) in ports.as_chunks().0.iter().enumerate() {
            let properties = properties(options, &folder, index + 1, *ports, &controllers);
            let path = folder.join(format!("node{}.properties", index + 1));
            fs::write(&path, properties)?;
            nodes.push(Node {
                name: format!("kafka{}", index + 1),
                properties: path,
                ready_line: match is_old {
                    true => format!("[KafkaServer id={}] started", index + 1),
                    false => READY_LINE.to_owned(),
                },
                endpoint: options.proxied.then_some(Endpoint {
                    proxy: ports[3],
                    broker: ports[2],
                }),
                process: None,
            });
        }
        let realm = options.krb5_conf.as_ref();
        let realm = realm.map(|file| format!("-Djava.security.krb5.conf={}", file.display()));
        let mut kafka = Self {
            helper: LazyHelper::default(),
            nodes,
            bootstrap: joined(&ports, |_, ports| format!("127.0.0.1:{}", ports[0])),
            jars: jars.to_owned(),
            folder,
            heap_mb: options.heap_mb,
            jvm: options
                .jvm
                .iter()
                .chain(OLD_JVM.iter().filter(|_| is_old))
                .map(ToString::to_string)
                .chain(realm)
                .collect(),
            zookeeper,
            _scratch: Some(scratch),
        };
        if !is_old {
            kafka.format(&options.format)?;
        }
        for index in 0..kafka.nodes.len() {
            kafka.launch(index)?;
        }
        for node in &kafka.nodes {
            node.wait_ready()?;
        }
        let note = json!({ "bootstrap": kafka.bootstrap, "jars": kafka.jars });
        write_note(&kafka.folder, &note)?;
        Ok(kafka)
    }

    /// Writes each node's storage, all at the same time, as `kafka-storage.sh format` does.
    fn format(&self, arguments: &[String]) -> Result<()> {
        let cluster_id = format!("logferry-{}", net::random() % 1_000_000);
        let mut formats = Vec::new();
        for node in &self.nodes {
            let mut command = self.tool_command("kafka.tools.StorageTool");
            command
                .args(["format", "-t", &cluster_id, "-c"])
                .arg(&node.properties)
                .args(arguments)
                .stdin(Stdio::null())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            formats.push(command.spawn().context(missing::JAVA)?);
        }
        for format in formats {
            succeeded("StorageTool format", format.wait_with_output()?)?;
        }
        Ok(())
    }

    /// The releases that need ZooKeeper predate Java 25.
    fn java(&self, heap_mb: u32, class_path: &str) -> Command {
        match self.zookeeper {
            Some(_) => older_java(heap_mb, class_path),
            None => java(heap_mb, class_path),
        }
    }

    /// Starts one node's JVM; it is not ready yet.
    fn launch(&mut self, index: usize) -> Result<()> {
        let mut command = self.java(self.heap_mb, &format!("{}/*", self.jars.display()));
        let node = self.nodes.get_mut(index).context("no such node")?;
        command
            .args(&self.jvm)
            .arg(format!(
                "-Dlog4j2.configurationFile={}/log4j2.properties",
                self.folder.display()
            ))
            .arg("kafka.Kafka")
            .arg(&node.properties)
            .current_dir(&self.folder);
        let log = self.folder.join(format!("{}.log", node.name));
        let process = Process::start(&node.name, &command, &log)?;
        if let Some(scratch) = &self._scratch {
            scratch.used_by(&process)?;
        }
        node.process = Some(process);
        Ok(())
    }

    /// `host:port` of every broker, separated by commas.
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The ZooKeeper of an old release.
    pub const fn zookeeper(&self) -> Option<&ZooKeeper> {
        self.zookeeper.as_ref()
    }

    /// The folder with Kafka's jars.
    pub fn jars(&self) -> &Path {
        &self.jars
    }

    /// The folder with the cluster's configuration, data and logs.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The proxy endpoints in node order; empty unless the cluster was started `proxied`.
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes.iter().filter_map(|node| node.endpoint).collect()
    }

    /// `java` with Kafka's class path and a tool's class, for a caller that adds arguments and pipes.
    pub fn tool_command(&self, class: &str) -> Command {
        let mut command = self.java(256, &format!("{}/*", self.jars.display()));
        command
            .arg(format!(
                "-Dlog4j2.configurationFile={}/log4j2.properties",
                self.folder.display()
            ))
            .arg("-Dlogferry.level=warn")
            .arg(class);
        command
    }

    /// Runs one of Kafka's tools, such as `org.apache.kafka.tools.TopicCommand`, to its end (1 to 3 s), with
    /// an empty input.
    ///
    /// # Errors
    /// If the tool fails. The error includes its output.
    pub fn run_tool(&self, class: &str, arguments: &[&str]) -> Result<Output> {
        let output = self
            .tool_command(class)
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .context(missing::JAVA)?;
        succeeded(class, output)
    }

    /// Creates a topic and waits until the leaders serve all its partitions.
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn create_topic(
        &self,
        topic: &str,
        partitions: i32,
        replication: i16,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let mut command = vec![
            "create-topic".to_owned(),
            topic.to_owned(),
            partitions.to_string(),
            replication.to_string(),
        ];
        command.extend(configs.iter().map(|(key, value)| format!("{key}={value}")));
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        self.call(&command).map(drop)
    }

    /// Raises a topic's number of partitions and waits until the new ones are served.
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn create_partitions(&self, topic: &str, total: i32) -> Result<()> {
        self.call(&["create-partitions", topic, &total.to_string()])
            .map(drop)
    }

    /// Deletes a topic and waits until it is no longer listed.
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn delete_topic(&self, topic: &str) -> Result<()> {
        self.call(&["delete-topic", topic]).map(drop)
    }

    /// Moves a partition's log start up to `before_offset`.
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn delete_records(&self, topic: &str, partition: i32, before_offset: i64) -> Result<()> {
        let (partition, offset) = (partition.to_string(), before_offset.to_string());
        self.call(&["delete-records", topic, &partition, &offset])
            .map(drop)
    }

    /// A partition's log start and high watermark, as the Java client sees them.
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn offsets(&self, topic: &str, partition: i32) -> Result<std::ops::Range<i64>> {
        let printed = self.call(&["offsets", topic, &partition.to_string()])?;
        let (start, end) = two_numbers(&printed)?;
        Ok(start..end)
    }

    /// Produces records with the Java client, without keys. Returns the first and the last offset.
    ///
    /// # Errors
    /// If Kafka returns an error, or if there are no records.
    pub fn produce(
        &self,
        topic: &str,
        partition: i32,
        records: &TestRecords<'_>,
    ) -> Result<(i64, i64)> {
        let values = numbered(records.prefix, records.count);
        let timestamp = records
            .timestamp_ms
            .map(|timestamp_ms| timestamp_ms.to_string());
        let mut how = vec![records.compression];
        how.extend(timestamp.as_deref());
        self.send("produce", topic, partition, &values, &how)
    }

    /// Produces these values without keys, using the idempotent Java producer with acks=all. Returns the
    /// first and last offset. The records are contiguous unless another producer writes to the partition.
    ///
    /// # Errors
    /// If Kafka returns an error, or if there are no values.
    pub fn produce_values(
        &self,
        topic: &str,
        partition: i32,
        values: &[impl AsRef<[u8]>],
        compression: &str,
    ) -> Result<(i64, i64)> {
        self.send("produce", topic, partition, values, &[compression])
    }

    /// Produces `count` records, record `i` with the value `prefix` + `i`, in a transaction that ends with `end`. Both
    /// ends append a control record, too. An open transaction holds the last stable offset back until
    /// [`Self::finish_transactions`] or [`Self::abandon_transactions`].
    ///
    /// # Errors
    /// If Kafka returns an error, or if `count` is 0.
    pub fn transaction(
        &self,
        topic: &str,
        partition: i32,
        count: usize,
        prefix: &str,
        end: TransactionEnd,
    ) -> Result<(i64, i64)> {
        self.transaction_of(topic, partition, &numbered(prefix, count), end)
    }

    /// Like [`Self::transaction`], with these values.
    ///
    /// # Errors
    /// If Kafka returns an error, or if there are no values.
    pub fn transaction_of(
        &self,
        topic: &str,
        partition: i32,
        values: &[impl AsRef<[u8]>],
        end: TransactionEnd,
    ) -> Result<(i64, i64)> {
        self.send("transaction", topic, partition, values, &[end.word()])
    }

    /// Ends all open transactions of a topic, by [`TransactionEnd::Commit`] or [`TransactionEnd::Abort`].
    ///
    /// # Errors
    /// If Kafka returns an error.
    pub fn finish_transactions(&self, topic: &str, end: TransactionEnd) -> Result<()> {
        self.call(&["finish-transactions", topic, end.word()])
            .map(drop)
    }

    /// Passes the values to the helper in a file, one per line.
    fn send(
        &self,
        command: &str,
        topic: &str,
        partition: i32,
        values: &[impl AsRef<[u8]>],
        how: &[&str],
    ) -> Result<(i64, i64)> {
        let mut file = tempfile::NamedTempFile::new()?;
        for value in values {
            let value = value.as_ref();
            file.write_all(&[&u32::try_from(value.len())?.to_be_bytes(), value].concat())?;
        }
        let (partition, path) = (partition.to_string(), file.path().display().to_string());
        let mut arguments = vec![command, topic, &partition, &path];
        arguments.extend(how);
        two_numbers(&self.call(&arguments)?)
    }

    /// The node that leads a partition; nodes count from 0.
    ///
    /// # Errors
    /// If Kafka returns an error, or the partition has no leader.
    pub fn leader(&self, topic: &str, partition: i32) -> Result<usize> {
        let id: usize = self
            .call(&["leader", topic, &partition.to_string()])?
            .parse()?;
        id.checked_sub(1).context("node ids begin with 1")
    }

    /// Kills the producers of open transactions; the transactions stay open until their timeout (10 min).
    pub fn abandon_transactions(&self) {
        self.helper.stop();
    }

    /// Runs a command in the Java helper and returns its output.
    fn call(&self, arguments: &[&str]) -> Result<String> {
        let answer: Result<Answer> = self.helper.call(arguments, || self.start_helper());
        answer?
            .success()
            .with_context(|| format!("Kafka: {}", arguments.join(" ")))
    }

    fn start_helper(&self) -> Result<Helper> {
        let sources = [
            ("CommandLoop.java", include_str!("../java/CommandLoop.java")),
            ("KafkaHelper.java", include_str!("../java/KafkaHelper.java")),
        ];
        let jars = match self.zookeeper {
            Some(_) => jars::KAFKA_CLIENTS_3.fetch()?,
            None => self.jars.clone(),
        };
        let classes = compile("kafka-helper", &sources, &jars)?;
        let class_path = format!("{}:{}/*", classes.display(), jars.display());
        let mut command = self.java(256, &class_path);
        command
            .arg(format!(
                "-Dlog4j2.configurationFile={}/log4j2.properties",
                self.folder.display()
            ))
            .arg("-Dlogferry.level=warn")
            .args(["KafkaHelper", &self.bootstrap]);
        let log = self.folder.join(format!("helper-{}.log", net::random()));
        Helper::start(command, &log)
    }

    /// The pid of a node's JVM, for probing it.
    ///
    /// # Errors
    /// If there is no such node (they count from 0) or it was never started here.
    pub fn pid(&self, node: usize) -> Result<u32> {
        let node = self.nodes.get(node);
        let process = node.and_then(|node| node.process.as_ref());
        Ok(process.context("no such node of ours")?.pid())
    }

    /// Kills a node (SIGKILL); nodes count from 0.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        self.process(node)?.kill()
    }

    /// Pauses a node (SIGSTOP).
    ///
    /// # Errors
    /// If there is no such node or it does not run.
    pub fn pause(&mut self, node: usize) -> Result<()> {
        self.process(node)?.pause()
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// If there is no such node or it does not run.
    pub fn resume(&mut self, node: usize) -> Result<()> {
        self.process(node)?.resume()
    }

    /// Restarts a node, shutting it down cleanly if it is running, and waits until it is ready.
    ///
    /// # Errors
    /// If there is no such node or it does not come up.
    pub fn restart(&mut self, node: usize) -> Result<()> {
        self.relaunch(node)?;
        self.wait_ready(node)
    }

    /// Like [`Self::restart`], without waiting: see [`Self::wait_ready`].
    ///
    /// # Errors
    /// If there is no such node.
    pub fn relaunch(&mut self, node: usize) -> Result<()> {
        self.process(node)?.terminate(STOP_PATIENCE)?;
        if let Some(zookeeper) = &self.zookeeper {
            // A killed broker's registration lasts until its session expires, and stops its successor.
            let registration = format!("/brokers/ids/{}", node + 1);
            wait_until(START_TIMEOUT, || {
                matches!(zookeeper.has_ephemeral(&registration), Ok(false))
            })?;
        }
        self.launch(node)
    }

    /// Waits until a node that was started serves.
    ///
    /// # Errors
    /// If there is no such node or it does not come up.
    pub fn wait_ready(&self, node: usize) -> Result<()> {
        self.nodes.get(node).context("no such node")?.wait_ready()
    }

    /// Shuts all nodes down cleanly (SIGTERM). Their data remains until the cluster is dropped.
    ///
    /// # Errors
    /// If a node does not exit.
    pub fn stop(&mut self) -> Result<()> {
        self.helper.stop();
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                process.terminate(STOP_PATIENCE)?;
            }
        }
        Ok(())
    }

    fn process(&mut self, node: usize) -> Result<&mut Process> {
        let node = self.nodes.get_mut(node).context("no such node of ours")?;
        node.process.as_mut().context("the node was never started")
    }
}

/// Records for [`Kafka::produce`].
#[derive(Debug, Clone, Copy)]
pub struct TestRecords<'a> {
    /// The number of records.
    pub count: usize,
    /// Record `i` has the value `prefix` + `i`, `i` from 0.
    pub prefix: &'a str,
    /// Kafka's name of a codec: `none`, `gzip`, `snappy`, `lz4`, `zstd`.
    pub compression: &'a str,
    /// The timestamp of each record in ms since the Unix epoch. Defaults to the current time.
    pub timestamp_ms: Option<i64>,
}

impl Default for TestRecords<'_> {
    fn default() -> Self {
        Self {
            count: 1,
            prefix: "value-",
            compression: "none",
            timestamp_ms: None,
        }
    }
}

/// The outcome of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionEnd {
    /// Committed.
    Commit,
    /// Aborted.
    Abort,
    /// Left open. Its records and all later ones are invisible to `read_committed` consumers.
    Open,
}

impl TransactionEnd {
    const fn word(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::Abort => "abort",
            Self::Open => "open",
        }
    }
}

impl Node {
    fn wait_ready(&self) -> Result<()> {
        let process = self
            .process
            .as_ref()
            .context("the node was never started")?;
        process.wait_ready(START_TIMEOUT, |process| {
            Ok(process.output()?.contains(&self.ready_line))
        })
    }
}

/// One piece per node, from its number (from 1) and its four ports, separated by commas.
fn joined(ports: &[u16], piece: impl Fn(usize, &[u16; 4]) -> String) -> String {
    let nodes = ports.as_chunks().0.iter().enumerate();
    let pieces: Vec<String> = nodes
        .map(|(index, ports)| piece(index + 1, ports))
        .collect();
    pieces.join(",")
}

fn succeeded(what: &str, output: Output) -> Result<Output> {
    if !output.status.success() {
        let printed = [output.stdout, output.stderr].concat();
        let printed = String::from_utf8_lossy(&printed);
        bail!(
            "{what}: {}; it printed:\n{}",
            output.status,
            tail(&printed, 25)
        );
    }
    Ok(output)
}

fn numbered(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|i| format!("{prefix}{i}")).collect()
}

fn two_numbers(printed: &str) -> Result<(i64, i64)> {
    let (first, last) = printed
        .split_once(' ')
        .with_context(|| format!("{printed:?} instead of two offsets"))?;
    Ok((first.parse()?, last.parse()?))
}
