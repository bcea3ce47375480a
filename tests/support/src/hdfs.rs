//! A real HDFS: one or two `NameNodes` and some `DataNodes` on the loopback address, with or without Kerberos.

mod ha;
mod secure;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use self::secure::Security;
use crate::java::{Answer, Helper, compile, older_java};
use crate::logs::log_excerpt;
use crate::missing;
use crate::process::{Process, Scratch, pause_for, tail};
use crate::service::{LazyHelper, read_note, write_note};
use crate::webhdfs::WebHdfs;
use crate::{Kdc, jars, net};

/// The timeout for all `DataNodes` to be live and safe mode to end. It takes 4 to 8 s on an idle two-core
/// machine.
const START_TIMEOUT: Duration = Duration::from_secs(120);

const STOP_PATIENCE: Duration = Duration::from_secs(15);

const REGISTERED_LINE: &str = "successfully registered with NN";

pub(crate) const LOG4J: &str = "\
log4j.rootLogger=INFO,console
log4j.appender.console=org.apache.log4j.ConsoleAppender
log4j.appender.console.target=System.err
log4j.appender.console.layout=org.apache.log4j.PatternLayout
log4j.appender.console.layout.ConversionPattern=%d{ISO8601} %p %c{2}: %m%n
log4j.logger.org.apache.hadoop.util.NativeCodeLoader=ERROR
";

/// The web interface looks for these on the class path, and no jar has them.
const WEB_APPS: &[&str] = &["static", "hdfs", "datanode"];

/// The address at which clients reach `DataNodes`.
const KNOWN_HOST: &str = "127.0.0.1";

/// The address on which proxied `DataNodes` listen.
const HIDDEN_HOST: &str = "127.0.0.2";

/// Options for starting a cluster.
#[derive(Debug, Clone)]
pub struct HdfsOptions {
    /// Number of `DataNodes`.
    pub datanodes: usize,
    /// Additional properties for `hdfs-site.xml`, for servers and clients.
    pub properties: Vec<(String, String)>,
    /// Makes the `DataNodes` listen on a different loopback address from the one they register, so that a
    /// [`crate::TcpProxy`] can sit in front of each: see [`Hdfs::datanode_endpoints`]. Writes fail until the
    /// proxies run.
    pub proxied: bool,
    /// Starts a name service of two `NameNodes`, of which the first is active.
    pub ha: bool,
}

impl Default for HdfsOptions {
    fn default() -> Self {
        Self {
            datanodes: 3,
            properties: Vec::new(),
            proxied: false,
            ha: false,
        }
    }
}

/// One of the cluster's processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HdfsNode {
    /// The NameNode.
    NameNode,
    /// The other NameNode of a cluster with [`HdfsOptions::ha`].
    Second,
    /// A DataNode, numbered from 0.
    DataNode(usize),
}

/// A cluster. Dropping it kills its processes and removes their data, unless another process started them.
#[derive(Debug)]
pub struct Hdfs {
    helper: LazyHelper,
    namenode: Option<Process>,
    datanodes: Vec<Option<Process>>,
    rpc_port: u16,
    http_port: u16,
    active_http_port: u16,
    second: Option<Process>,
    /// RPC and HTTP of the second NameNode.
    second_ports: Option<[u16; 2]>,
    security: Option<Security>,
    /// Per DataNode: data, HTTP, IPC.
    datanode_ports: Vec<[u16; 3]>,
    datanode_host: &'static str,
    jars: PathBuf,
    folder: PathBuf,
    /// Declared after the processes so that it is dropped last.
    _scratch: Option<Scratch>,
}

impl Hdfs {
    /// Starts a dedicated cluster and waits until all `DataNodes` are live and safe mode is off.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or the cluster does not start within two minutes. The error includes an
    /// excerpt of the log.
    pub fn start(options: &HdfsOptions) -> Result<Self> {
        Self::start_with(options, None)
    }

    /// Like [`Self::start`], with Kerberos. The `NameNodes` are addressed as `localhost`, the superuser is `hdfs`,
    /// and [`Self::web`] does not work.
    ///
    /// # Errors
    /// The same as [`Self::start`].
    pub fn start_secure(options: &HdfsOptions, kdc: &Kdc) -> Result<Self> {
        Self::start_with(options, Some(&Security::of(kdc)))
    }

    fn start_with(options: &HdfsOptions, security: Option<&Security>) -> Result<Self> {
        let jars = jars::HADOOP.fetch()?;
        for _ in 0..2 {
            match Self::start_on_free_ports(options, security, &jars) {
                // Another process took a port that was free a moment ago.
                Err(error) if format!("{error:#}").contains("Address already in use") => {}
                outcome => return outcome,
            }
        }
        Self::start_on_free_ports(options, security, &jars)
    }

    /// Attaches to a cluster that another process started in `folder`.
    pub(crate) fn attach(folder: &Path) -> Result<Self> {
        Ok(Self {
            helper: LazyHelper::default(),
            namenode: None,
            datanodes: Vec::new(),
            rpc_port: read_note(folder, "rpc_port")?.parse()?,
            http_port: read_note(folder, "http_port")?.parse()?,
            active_http_port: read_note(folder, "http_port")?.parse()?,
            second: None,
            second_ports: None,
            security: None,
            datanode_ports: Vec::new(),
            datanode_host: KNOWN_HOST,
            jars: PathBuf::from(read_note(folder, "jars")?),
            folder: folder.to_owned(),
            _scratch: None,
        })
    }

    fn start_on_free_ports(
        options: &HdfsOptions,
        security: Option<&Security>,
        jars: &Path,
    ) -> Result<Self> {
        let scratch = Scratch::new("logferry-hdfs-")?;
        let ports = net::free_ports(4 + 3 * options.datanodes)?;
        let [rpc_port, http_port, second_rpc, second_http, rest @ ..] = ports.as_slice() else {
            bail!("asked for ports and got {ports:?}");
        };
        let mut hdfs = Self {
            helper: LazyHelper::default(),
            namenode: None,
            datanodes: (0..options.datanodes).map(|_| None).collect(),
            rpc_port: *rpc_port,
            http_port: *http_port,
            active_http_port: *http_port,
            second: None,
            second_ports: options.ha.then_some([*second_rpc, *second_http]),
            security: security.cloned(),
            datanode_ports: rest.as_chunks().0.to_vec(),
            datanode_host: if options.proxied {
                HIDDEN_HOST
            } else {
                KNOWN_HOST
            },
            jars: jars.to_owned(),
            folder: scratch.path().to_owned(),
            _scratch: Some(scratch),
        };
        hdfs.write_configuration(options)?;
        hdfs.format()?;
        if options.ha {
            hdfs.launch_second()?;
        }
        hdfs.launch(HdfsNode::NameNode)?;
        for datanode in 0..options.datanodes {
            hdfs.launch(HdfsNode::DataNode(datanode))?;
        }
        hdfs.wait_ready(options.datanodes)?;
        if options.ha {
            hdfs.activate(HdfsNode::NameNode)?;
        }
        let note = json!({
            "rpc_port": hdfs.rpc_port.to_string(),
            "http_port": hdfs.http_port.to_string(),
            "jars": hdfs.jars,
        });
        write_note(&hdfs.folder, &note)?;
        Ok(hdfs)
    }

    fn write_configuration(&self, options: &HdfsOptions) -> Result<()> {
        let conf = self.folder.join("conf");
        for web_app in WEB_APPS {
            fs::create_dir_all(conf.join("webapps").join(web_app))?;
        }
        fs::write(conf.join("log4j.properties"), LOG4J)?;
        fs::write(conf.join("core-site.xml"), self.core_site(&self.uri()))?;
        let mut site = hdfs_site(&self.folder, options.datanodes);
        site.extend(match self.second_ports {
            Some(second) => self.ha_site(second),
            None => owned(&[
                ("dfs.namenode.rpc-address", &self.address()),
                (
                    "dfs.namenode.http-address",
                    &format!("127.0.0.1:{}", self.http_port),
                ),
            ]),
        });
        site.extend(self.security.iter().flat_map(Security::hdfs_site));
        site.extend(options.properties.iter().cloned());
        fs::write(conf.join("hdfs-site.xml"), configuration(&site))?;
        Ok(())
    }

    fn core_site(&self, default_fs: &str) -> String {
        let temporary = self.folder.join("tmp").display().to_string();
        let mut site = owned(&[
            ("fs.defaultFS", default_fs),
            ("hadoop.tmp.dir", &temporary),
            ("ipc.client.connect.max.retries", "3"),
            ("hadoop.http.staticuser.user", "root"),
        ]);
        if self.security.is_some() {
            site.extend(owned(&[("hadoop.security.authentication", "kerberos")]));
        }
        configuration(&site)
    }

    /// The name of the `NameNodes`' host. A principal has a name, not an address.
    const fn host(&self) -> &'static str {
        if self.security.is_some() {
            "localhost"
        } else {
            KNOWN_HOST
        }
    }

    fn java(&self, heap_mb: u32, class_path: &str) -> Command {
        let mut command = older_java(heap_mb, class_path);
        command.args(self.security.iter().flat_map(Security::options));
        command
    }

    /// `hdfs dfs` in a new JVM with the configuration in `conf_dir`, for a caller that adds arguments.
    pub fn shell(&self, conf_dir: &Path) -> Command {
        let mut command = self.java(
            256,
            &format!("{}:{}", conf_dir.display(), self.class_path()),
        );
        command.arg("org.apache.hadoop.fs.FsShell");
        command
    }

    /// Copies the configuration folder with these properties changed. An empty value removes its property.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn conf_dir_with(&self, changes: &[(&str, &str)]) -> Result<PathBuf> {
        let folder = self.folder.join(format!("conf-{}", net::random()));
        fs::create_dir(&folder)?;
        let set = changes.iter().filter(|(_, value)| !value.is_empty());
        let added: String = set.map(|(key, value)| property(key, value)).collect();
        let is_kept = |line: &&str| {
            !changes
                .iter()
                .any(|(key, _)| line.contains(&format!(">{key}<")))
        };
        for file in ["core-site.xml", "hdfs-site.xml"] {
            let text = fs::read_to_string(self.conf_dir().join(file))?;
            let text: String = text.split_inclusive('\n').filter(is_kept).collect();
            fs::write(
                folder.join(file),
                text.replace("</conf", &format!("{added}</conf")),
            )?;
        }
        Ok(folder)
    }

    fn class_path(&self) -> String {
        format!("{}:{}/*", self.conf_dir().display(), self.jars.display())
    }

    fn format(&self) -> Result<()> {
        let output = self
            .java(256, &self.class_path())
            .arg("org.apache.hadoop.hdfs.server.namenode.NameNode")
            .args(self.ha_arguments(HdfsNode::NameNode))
            .args(["-format", "-nonInteractive"])
            .current_dir(&self.folder)
            .stdin(Stdio::null())
            .output()
            .context(missing::JAVA)?;
        ensure!(
            output.status.success(),
            "NameNode -format: {}; it printed:\n{}",
            output.status,
            tail(&String::from_utf8_lossy(&output.stderr), 25)
        );
        Ok(())
    }

    /// Starts one process; it is not ready yet.
    fn launch(&mut self, node: HdfsNode) -> Result<()> {
        let heap_mb = if matches!(node, HdfsNode::DataNode(_)) {
            384
        } else {
            512
        };
        let mut command = self.java(heap_mb, &self.class_path());
        command.current_dir(&self.folder);
        let name = match node {
            HdfsNode::NameNode | HdfsNode::Second => {
                command
                    // Its web interface for files needs this since Java 16.
                    .args(["--add-opens", "java.base/java.lang=ALL-UNNAMED"])
                    .arg("org.apache.hadoop.hdfs.server.namenode.NameNode")
                    .args(self.ha_arguments(node));
                if node == HdfsNode::NameNode {
                    "namenode"
                } else {
                    "namenode2"
                }
                .to_owned()
            }
            HdfsNode::DataNode(index) => {
                let [data, http, ipc] =
                    self.datanode_ports.get(index).context("no such DataNode")?;
                command
                    .arg("org.apache.hadoop.hdfs.server.datanode.DataNode")
                    .arg(format!(
                        "-Ddfs.datanode.data.dir=file://{}/datanode{index}",
                        self.folder.display()
                    ))
                    .arg(format!(
                        "-Ddfs.datanode.address={}:{data}",
                        self.datanode_host
                    ))
                    .arg(format!("-Ddfs.datanode.http.address=127.0.0.1:{http}"))
                    .arg(format!("-Ddfs.datanode.ipc.address=127.0.0.1:{ipc}"));
                format!("datanode{index}")
            }
        };
        let log = self.folder.join(format!("{name}.log"));
        let process = Process::start(&name, &command, &log)?;
        if let Some(scratch) = &self._scratch {
            scratch.used_by(&process)?;
        }
        *self.slot(node)? = Some(process);
        Ok(())
    }

    /// Waits until `datanodes` `DataNodes` are live and safe mode is off.
    ///
    /// # Errors
    /// After two minutes, or if a process has exited. The error includes an excerpt of its log.
    pub fn wait_ready(&self, datanodes: usize) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            // While it starts, the NameNode refuses connections or lacks the beans.
            let status = self.status();
            if status.as_ref().is_ok_and(|status| {
                status.live_datanodes == datanodes && status.safe_mode.is_none()
            }) && self.have_registered()?
            {
                return Ok(());
            }
            let processes = self.datanodes.iter().flatten().chain(&self.namenode);
            for process in processes {
                // A DataNode that the caller killed on purpose is not waited for.
                let wanted = process.name() == "namenode" || datanodes == self.datanodes.len();
                if wanted && !process.is_running() {
                    bail!(
                        "{} has ended:\n{}",
                        process.name(),
                        log_excerpt(&process.output()?)
                    );
                }
            }
            if Instant::now() > deadline {
                let log = self.namenode.as_ref().map(Process::output).transpose()?;
                bail!(
                    "HDFS is not ready after {START_TIMEOUT:?} ({status:?}); from the NameNode's log:\n{}",
                    log_excerpt(&log.unwrap_or_default())
                );
            }
            pause_for(Duration::from_millis(100));
        }
    }

    /// Returns true if every running DataNode has registered since it started. The NameNode considers a
    /// killed one live for a few seconds.
    fn have_registered(&self) -> Result<bool> {
        for process in self.datanodes.iter().flatten().filter(|p| p.is_running()) {
            let namenodes = [&self.namenode, &self.second].into_iter().flatten();
            let namenodes = namenodes.filter(|namenode| namenode.is_running()).count();
            if process.output()?.matches(REGISTERED_LINE).count() < namenodes.max(1) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the NameNode's status from `/jmx`, within milliseconds.
    ///
    /// # Errors
    /// If it does not respond within 5 s.
    pub fn status(&self) -> Result<HdfsStatus> {
        let bean = |name: &str| -> Result<Value> {
            let path = format!("/jmx?qry=Hadoop:service=NameNode,name={name}");
            let answer: Value =
                serde_json::from_str(&net::http_get(self.active_http_port, &path)?)?;
            let bean = answer.pointer("/beans/0").cloned();
            bean.with_context(|| format!("the NameNode has no bean {name} yet"))
        };
        let state = bean("FSNamesystemState")?;
        let info = bean("NameNodeInfo")?;
        let text_field = |field: &str| info.get(field).and_then(Value::as_str);
        let safe_mode = text_field("Safemode").context("no Safemode")?.to_owned();
        let nodes: Value = serde_json::from_str(text_field("LiveNodes").context("no LiveNodes")?)?;
        let has_room = |node: &&Value| node["remaining"].as_u64() > Some(0);
        let live_datanodes = nodes
            .as_object()
            .map_or(0, |nodes| nodes.values().filter(has_room).count());
        let count = |field: &str| -> Result<usize> {
            let count = state.get(field).and_then(Value::as_u64);
            Ok(usize::try_from(
                count.with_context(|| format!("no {field}"))?,
            )?)
        };
        Ok(HdfsStatus {
            live_datanodes,
            dead_datanodes: count("NumDeadDataNodes")?,
            under_replicated_blocks: count("UnderReplicatedBlocks")?,
            safe_mode: (!safe_mode.is_empty()).then_some(safe_mode),
        })
    }

    /// The configuration folder, for `HADOOP_CONF_DIR`.
    pub fn conf_dir(&self) -> PathBuf {
        self.folder.join("conf")
    }

    /// A configuration folder whose default file system is at another address (`host:port`), say a proxy's in
    /// front of the NameNode.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn conf_dir_for(&self, address: &str) -> Result<PathBuf> {
        let folder = self
            .folder
            .join(format!("conf-{}", address.replace(':', "-")));
        fs::create_dir_all(&folder)?;
        fs::copy(
            self.conf_dir().join("hdfs-site.xml"),
            folder.join("hdfs-site.xml"),
        )?;
        let default_fs = format!("hdfs://{address}");
        fs::write(folder.join("core-site.xml"), self.core_site(&default_fs))?;
        Ok(folder)
    }

    /// The number of `DataNodes` at startup; 0 for a shared cluster that another process started.
    pub fn datanodes(&self) -> usize {
        self.datanodes.len()
    }

    /// Returns the proxy port (on 127.0.0.1) and upstream address for each DataNode. The NameNode identifies
    /// a DataNode by the address it registers from and the port it listens on.
    pub fn datanode_endpoints(&self) -> Vec<(u16, String)> {
        let ports = self.datanode_ports.iter();
        ports
            .map(|[data, ..]| (*data, format!("{}:{data}", self.datanode_host)))
            .collect()
    }

    /// Returns an HTTP client that bypasses all proxies. It may be used from another thread.
    pub fn web(&self) -> WebHdfs {
        WebHdfs::new(self.active_http_port)
    }

    /// The file system's address, `hdfs://host:port` or `hdfs://ns`, without a trailing slash.
    pub fn uri(&self) -> String {
        match self.second_ports {
            Some(_) => format!("hdfs://{}", Self::NAMESERVICE),
            None => format!("hdfs://{}", self.address()),
        }
    }

    /// `host:port` of the first NameNode's RPC server.
    pub fn address(&self) -> String {
        format!("{}:{}", self.host(), self.rpc_port)
    }

    /// The folder with the cluster's configuration, data and logs.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Runs `hdfs dfs` with these arguments (`["-ls", "/"]`) as the superuser, in a JVM that stays up: the first
    /// call takes 1 to 3 s, each further one milliseconds. Returns its output.
    ///
    /// # Errors
    /// If the command fails. The error includes its output.
    pub fn dfs(&self, arguments: &[&str]) -> Result<String> {
        self.call("dfs", arguments)?
            .success()
            .with_context(|| format!("hdfs dfs {}", arguments.join(" ")))
    }

    /// Like [`Self::dfs`] for `hdfs dfsadmin`, such as `["-safemode", "enter"]` or `["-setQuota", "5", "/a"]`.
    ///
    /// # Errors
    /// If the command fails. The error includes its output.
    pub fn dfsadmin(&self, arguments: &[&str]) -> Result<String> {
        self.call("dfsadmin", arguments)?
            .success()
            .with_context(|| format!("hdfs dfsadmin {}", arguments.join(" ")))
    }

    /// Like [`Self::dfs`] for `hdfs ec`, such as `["-unsetPolicy", "-path", "/a"]`.
    ///
    /// # Errors
    /// If the command fails. The error includes its output.
    pub fn ec(&self, arguments: &[&str]) -> Result<String> {
        self.call("ec", arguments)?
            .success()
            .with_context(|| format!("hdfs ec {}", arguments.join(" ")))
    }

    /// Like [`Self::dfs`] for `haadmin`, `dtutil`, `key` or `crypto`.
    ///
    /// # Errors
    /// If the command fails. The error includes its output.
    pub fn tool(&self, tool: &str, arguments: &[&str]) -> Result<String> {
        self.call(tool, arguments)?
            .success()
            .with_context(|| format!("{tool} {}", arguments.join(" ")))
    }

    fn call(&self, tool: &str, arguments: &[&str]) -> Result<Answer> {
        let mut command = vec![tool];
        command.extend(arguments);
        let answer = self.call_once(&command)?;
        // The helper was connected to a NameNode that has since been killed, so the new one never got the
        // request.
        if answer.code != 0 && answer.stderr.contains("End of File Exception") {
            return self.call_once(&command);
        }
        Ok(answer)
    }

    fn call_once(&self, command: &[&str]) -> Result<Answer> {
        self.helper.call(command, || {
            let sources = [
                ("CommandLoop.java", include_str!("../java/CommandLoop.java")),
                ("HdfsHelper.java", include_str!("../java/HdfsHelper.java")),
            ];
            let classes = compile("hdfs-helper", &sources, &self.jars)?;
            let mut command =
                self.java(256, &format!("{}:{}", classes.display(), self.class_path()));
            command.arg("HdfsHelper");
            let log = self.folder.join(format!("helper-{}.log", net::random()));
            Helper::start(command, &log)
        })
    }

    /// The pid of a process of the cluster.
    ///
    /// # Errors
    /// If this process did not start the node, as with a shared cluster.
    pub fn pid(&self, node: HdfsNode) -> Result<u32> {
        let process = match node {
            HdfsNode::NameNode => self.namenode.as_ref(),
            HdfsNode::Second => self.second.as_ref(),
            HdfsNode::DataNode(index) => self.datanodes.get(index).and_then(Option::as_ref),
        };
        Ok(process
            .with_context(|| format!("no {node:?} of ours"))?
            .pid())
    }

    /// Kills a process (SIGKILL).
    ///
    /// # Errors
    /// If this process did not start the node.
    pub fn kill(&mut self, node: HdfsNode) -> Result<()> {
        self.process(node)?.kill()
    }

    /// Pauses a process (SIGSTOP).
    ///
    /// # Errors
    /// If this process did not start the node, or it is not running.
    pub fn pause(&mut self, node: HdfsNode) -> Result<()> {
        self.process(node)?.pause()
    }

    /// Resumes a paused process.
    ///
    /// # Errors
    /// If this process did not start the node, or it is not running.
    pub fn resume(&mut self, node: HdfsNode) -> Result<()> {
        self.process(node)?.resume()
    }

    /// Restarts a process with the same ports and data, sending SIGTERM first if it is running. Does not wait
    /// until it is ready: see [`Self::wait_ready`].
    ///
    /// # Errors
    /// If this process did not start the node.
    pub fn restart(&mut self, node: HdfsNode) -> Result<()> {
        self.process(node)?.terminate(STOP_PATIENCE)?;
        self.launch(node)
    }

    fn process(&mut self, node: HdfsNode) -> Result<&mut Process> {
        let slot = self.slot(node)?.as_mut();
        slot.with_context(|| format!("no {node:?} of ours"))
    }

    fn slot(&mut self, node: HdfsNode) -> Result<&mut Option<Process>> {
        match node {
            HdfsNode::NameNode => Ok(&mut self.namenode),
            HdfsNode::Second => Ok(&mut self.second),
            HdfsNode::DataNode(index) => {
                let slot = self.datanodes.get_mut(index);
                slot.with_context(|| format!("no {node:?} of ours"))
            }
        }
    }
}

/// The NameNode's view of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HdfsStatus {
    /// `DataNodes` with a recent heartbeat that reported free space. A node that has only registered gets no
    /// blocks.
    pub live_datanodes: usize,
    /// `DataNodes` declared dead, about 12 s after their last heartbeat.
    pub dead_datanodes: usize,
    /// Blocks with fewer replicas than wanted.
    pub under_replicated_blocks: usize,
    /// The reason that the cluster is read-only, if it is.
    pub safe_mode: Option<String>,
}

fn hdfs_site(folder: &Path, datanodes: usize) -> Vec<(String, String)> {
    let names = format!("file://{}/namenode", folder.display());
    let replication = datanodes.clamp(1, 3).to_string();
    let properties = [
        ("dfs.namenode.name.dir", names.as_str()),
        ("dfs.replication", &replication),
        // So that a test can have a file of many blocks.
        ("dfs.namenode.fs-limits.min-block-size", "4096"),
        ("dfs.permissions.enabled", "true"),
        ("dfs.permissions.superusergroup", "supergroup"),
        (
            "dfs.namenode.datanode.registration.ip-hostname-check",
            "false",
        ),
        ("dfs.datanode.hostname", "127.0.0.1"),
        // A dead DataNode is noticed after 2 × recheck + 10 × heartbeat = 12 s.
        ("dfs.heartbeat.interval", "1"),
        ("dfs.namenode.heartbeat.recheck-interval", "1000"),
        ("dfs.namenode.redundancy.interval.seconds", "1s"),
        ("dfs.namenode.safemode.extension", "0"),
        ("dfs.namenode.safemode.min.datanodes", "1"),
        // Survives a killed process, not a lost machine, and that is all a test asks for.
        ("dfs.namenode.edits.noeditlogchannelflush", "true"),
        ("dfs.datanode.directoryscan.interval", "-1"),
        ("dfs.block.scanner.volume.bytes.per.second", "0"),
    ];
    owned(&properties)
}

pub(crate) fn owned(properties: &[(&str, &str)]) -> Vec<(String, String)> {
    let own = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
    properties.iter().map(own).collect()
}

fn property(key: &str, value: &str) -> String {
    let value = value.replace('&', "&amp;").replace('<', "&lt;");
    format!("<property><name>{key}</name><value>{value}</value></property>\n")
}

/// The text of a site file.
pub(crate) fn configuration(properties: &[(String, String)]) -> String {
    let mut xml = String::from("<?xml version=\"1.0\"?>\n<configuration>\n");
    xml.extend(properties.iter().map(|(key, value)| property(key, value)));
    xml.push_str("</configuration>\n");
    xml
}
