//! A real ZooKeeper: one node or an ensemble, on the loopback address.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::certificates::Identity;
use crate::java::java;
use crate::process::{Process, Scratch};
use crate::{jars, net};

/// The timeout for a node to serve. One node takes 1 s on an idle two-core machine, and three take 2 to 4 s.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The timeout for a four-letter command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);

const HEAP_MB: u32 = 256;

const LOGBACK: &str = r#"<configuration>
<appender name="console" class="ch.qos.logback.core.ConsoleAppender">
<encoder><pattern>[%d] %p %m \(%c{0}\)%n</pattern></encoder>
</appender>
<root level="info"><appender-ref ref="console"/></root>
</configuration>
"#;

/// Short ticks let sessions expire on time. The limits between nodes stay wide (30 s, 10 s) for busy machines.
const SETTINGS: &str = "\
tickTime=200
minSessionTimeout=400
maxSessionTimeout=60000
initLimit=150
syncLimit=50
maxClientCnxns=0
preAllocSize=1024
admin.enableServer=false
4lw.commands.whitelist=srvr,mntr,dump
clientPortAddress=127.0.0.1
";

const TLS: &str = "\
secureClientPortAddress=127.0.0.1
serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
ssl.keyStore.location=identity.pem
ssl.trustStore.location=ca.pem
";

/// Options for starting ZooKeeper.
#[derive(Debug, Clone)]
pub struct ZooKeeperOptions {
    /// Number of nodes: 1, or 3 for an ensemble that survives the loss of one.
    pub nodes: usize,
    /// Names and passwords for SASL DIGEST-MD5. With any, the nodes refuse clients that do not authenticate.
    pub digest_users: Vec<(String, String)>,
    /// The nodes' certificate, and the file of the CA that clients need a certificate from. With them, each node also
    /// listens at [`ZooKeeper::secure_address`].
    pub tls: Option<(Identity, PathBuf)>,
    /// Additional lines of `zoo.cfg`. The last value for a name wins.
    pub properties: Vec<(String, String)>,
}

impl Default for ZooKeeperOptions {
    fn default() -> Self {
        Self {
            nodes: 1,
            digest_users: Vec::new(),
            tls: None,
            properties: Vec::new(),
        }
    }
}

/// An ensemble, whose nodes count from 0. Dropping it kills them and removes their data.
///
/// It grants session timeouts from 400 ms to 60 s, in steps of 200 ms.
#[derive(Debug)]
pub struct ZooKeeper {
    nodes: Vec<Node>,
    jars: PathBuf,
    /// Declared after the processes so that it is dropped last.
    scratch: Scratch,
}

#[derive(Debug)]
struct Node {
    name: String,
    port: u16,
    secure_port: u16,
    process: Option<Process>,
}

impl ZooKeeper {
    /// Starts a dedicated ensemble and waits until every node serves.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or a node does not serve within two minutes. The error includes its log
    /// tail.
    pub fn start(options: &ZooKeeperOptions) -> Result<Self> {
        ensure!(options.nodes > 0, "an ensemble has at least one node");
        for _ in 0..2 {
            match Self::start_on_free_ports(options) {
                // Another process took a port that was free a moment ago.
                Err(error) if format!("{error:#}").contains("Address already in use") => {}
                outcome => return outcome,
            }
        }
        Self::start_on_free_ports(options)
    }

    fn start_on_free_ports(options: &ZooKeeperOptions) -> Result<Self> {
        let mut ensemble = Self {
            nodes: Vec::new(),
            jars: jars::ZOOKEEPER.fetch()?,
            scratch: Scratch::new("logferry-zookeeper-")?,
        };
        let folder = ensemble.scratch.path();
        fs::write(folder.join("logback.xml"), LOGBACK)?;
        fs::write(folder.join("jaas.conf"), jaas(&options.digest_users))?;
        let ports = net::free_ports(options.nodes * 4)?;
        let ports = ports.as_chunks().0;
        let settings = settings(options, ports);
        if let Some((identity, ca_file)) = &options.tls {
            let parts = [
                fs::read(&identity.key_file)?,
                fs::read(&identity.certificate_file)?,
            ];
            fs::write(folder.join("identity.pem"), parts.concat())?;
            fs::copy(ca_file, folder.join("ca.pem"))?;
        }
        for (id, [port, _, _, secure_port]) in (1..).zip(ports) {
            let name = format!("zookeeper{id}");
            let data = folder.join(&name);
            fs::create_dir(&data)?;
            fs::write(data.join("myid"), format!("{id}\n"))?;
            let mut text = format!("dataDir={}\nclientPort={port}\n{settings}", data.display());
            if options.tls.is_some() {
                text.push_str(&format!("secureClientPort={secure_port}\n{TLS}"));
            }
            fs::write(folder.join(format!("{name}.cfg")), text)?;
            ensemble.nodes.push(Node {
                name,
                port: *port,
                secure_port: *secure_port,
                process: None,
            });
        }
        for node in 0..options.nodes {
            ensemble.relaunch(node)?;
        }
        for node in 0..options.nodes {
            ensemble.wait_ready(node)?;
        }
        Ok(ensemble)
    }

    /// The connection string without a chroot: `host:port,host:port`.
    pub fn address(&self) -> String {
        let nodes = self.nodes.iter();
        let addresses: Vec<String> = nodes
            .map(|node| format!("127.0.0.1:{}", node.port))
            .collect();
        addresses.join(",")
    }

    /// Like [`Self::address`], for the ports of [`ZooKeeperOptions::tls`].
    pub fn secure_address(&self) -> String {
        let nodes = self.nodes.iter();
        let addresses: Vec<String> = nodes
            .map(|node| format!("127.0.0.1:{}", node.secure_port))
            .collect();
        addresses.join(",")
    }

    /// The client port of each node.
    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    /// The pid of a node's JVM, for probing it.
    ///
    /// # Errors
    /// If there is no such node or it does not run.
    pub fn pid(&self, node: usize) -> Result<u32> {
        Ok(self.node(node)?.process()?.pid())
    }

    /// Kills a node (SIGKILL).
    ///
    /// # Errors
    /// If there is no such node.
    pub fn kill(&mut self, node: usize) -> Result<()> {
        let node = self.nodes.get_mut(node).context("no such node")?;
        node.process.take().map_or(Ok(()), |mut old| old.kill())
    }

    /// Pauses a node (SIGSTOP).
    ///
    /// # Errors
    /// If there is no such node or it does not run.
    pub fn pause(&mut self, node: usize) -> Result<()> {
        self.node(node)?.process()?.pause()
    }

    /// Resumes a paused node.
    ///
    /// # Errors
    /// If there is no such node or it does not run.
    pub fn resume(&mut self, node: usize) -> Result<()> {
        self.node(node)?.process()?.resume()
    }

    /// Starts a node again with its data, killing it first if it runs. Waits until it serves, unless too many
    /// other nodes are killed for a quorum.
    ///
    /// # Errors
    /// If there is no such node or it does not come up.
    pub fn restart(&mut self, node: usize) -> Result<()> {
        self.relaunch(node)?;
        let running = self.nodes.iter().filter(|node| node.process.is_some());
        if running.count() * 2 > self.nodes.len() {
            self.wait_ready(node)?;
        }
        Ok(())
    }

    /// Like [`Self::restart`], without waiting: see [`Self::wait_ready`].
    ///
    /// # Errors
    /// If there is no such node.
    pub fn relaunch(&mut self, node: usize) -> Result<()> {
        self.kill(node)?;
        let folder = self.scratch.path();
        let node = self.nodes.get_mut(node).context("no such node")?;
        let mut command = java(HEAP_MB, &format!("{}/*", self.jars.display()));
        command
            .arg("-Dlogback.configurationFile=logback.xml")
            .arg("-Djava.security.auth.login.config=jaas.conf")
            .arg("-Dzookeeper.jmx.log4j.disable=true")
            .arg("org.apache.zookeeper.server.quorum.QuorumPeerMain")
            .arg(folder.join(format!("{}.cfg", node.name)))
            .current_dir(folder);
        let log = folder.join(format!("{}.log", node.name));
        let process = Process::start(&node.name, &command, &log)?;
        self.scratch.used_by(&process)?;
        node.process = Some(process);
        Ok(())
    }

    /// Waits until a node that was started serves, which takes a quorum.
    ///
    /// # Errors
    /// If there is no such node or it does not come up.
    pub fn wait_ready(&self, node: usize) -> Result<()> {
        let node = self.node(node)?;
        node.process()?.wait_ready(START_TIMEOUT, |_| {
            Ok(node.status().is_ok_and(|status| status.contains("Mode: ")))
        })
    }

    /// The packets that the running nodes have received from clients since they started, pings included. Each
    /// call adds one per node.
    ///
    /// # Errors
    /// If a node is paused or lacks a quorum.
    pub fn packets_received(&self) -> Result<u64> {
        let mut total = 0;
        for node in self.nodes.iter().filter(|node| node.process.is_some()) {
            let status = node.status()?;
            let mut lines = status.lines();
            let count = lines.find_map(|line| line.strip_prefix("Received: "));
            let count = count.with_context(|| format!("{} answers {status:?}", node.name))?;
            total += count.parse::<u64>()?;
        }
        Ok(total)
    }

    /// Returns true if the first node has an ephemeral node with this path.
    pub(crate) fn has_ephemeral(&self, path: &str) -> Result<bool> {
        let sessions = self.node(0)?.ask(b"dump")?;
        Ok(sessions.lines().any(|line| line.trim() == path))
    }

    fn node(&self, node: usize) -> Result<&Node> {
        self.nodes.get(node).context("no such node")
    }
}

impl Node {
    fn process(&self) -> Result<&Process> {
        self.process.as_ref().context("the node was killed")
    }

    /// The response to `srvr`.
    fn status(&self) -> Result<String> {
        self.ask(b"srvr")
    }

    fn ask(&self, command: &[u8; 4]) -> Result<String> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.port));
        let mut stream = TcpStream::connect_timeout(&address, COMMAND_TIMEOUT)?;
        stream.set_read_timeout(Some(COMMAND_TIMEOUT))?;
        stream.write_all(command)?;
        let mut status = String::new();
        stream.read_to_string(&mut status)?;
        Ok(status)
    }
}

/// The lines of `zoo.cfg` that all nodes share. A node's ports are: client, quorum, election, secure client.
fn settings(options: &ZooKeeperOptions, ports: &[[u16; 4]]) -> String {
    let mut text = SETTINGS.to_owned();
    if ports.len() > 1 {
        for (id, [_, quorum, election, _]) in (1..).zip(ports) {
            text.push_str(&format!("server.{id}=127.0.0.1:{quorum}:{election}\n"));
        }
    }
    if !options.digest_users.is_empty() {
        text.push_str(
            "authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n\
             sessionRequireClientSASLAuth=true\n",
        );
    }
    for (key, value) in &options.properties {
        text.push_str(&format!("{key}={value}\n"));
    }
    text
}

fn jaas(users: &[(String, String)]) -> String {
    let users: String = users
        .iter()
        .map(|(name, password)| format!(" user_{name}=\"{password}\""))
        .collect();
    format!("Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required{users}; }};\n")
}
