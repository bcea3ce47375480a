//! A real YARN on top of an HDFS: a `ResourceManager` and two `NodeManagers` on the loopback address.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::process::Signal;
use serde_json::Value;

use crate::hdfs::{LOG4J, configuration, owned};
use crate::java::{older_java, older_jdk};
use crate::process::{Process, Scratch, send};
use crate::{Hdfs, Kdc, jars, net};

const START_TIMEOUT: Duration = Duration::from_secs(180);
const OPENS: &str = "--add-opens=java.base/java.lang=ALL-UNNAMED";
const QUICK: &str = "-XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:+UnlockDiagnosticVMOptions -XX:-BytecodeVerificationRemote -Djava.net.preferIPv4Stack=true";

/// Stands in for Hadoop's `bin/mapred`, which is in no jar. It starts the same classes.
const MAPRED: &str = r#"#!/bin/sh
case $1 in
  streaming) class=org.apache.hadoop.streaming.HadoopStreaming ;;
  job) class=org.apache.hadoop.mapred.JobClient ;;
  version) class=org.apache.hadoop.util.VersionInfo ;;
esac
shift
exec JAVA "$class" "$@"
"#;

/// A cluster with the one queue `default`, which kills containers that exceed their memory. Dropping it kills its
/// processes and containers.
#[derive(Debug)]
pub struct Yarn {
    manager: Option<Process>,
    nodes: Vec<Process>,
    web_port: u16,
    class_path: String,
    /// The JVM option that names the realm, or none.
    kerberos: Option<String>,
    /// Declared after the processes so that it is dropped last.
    scratch: Scratch,
}

/// A process in a container.
#[derive(Debug, Clone)]
pub struct Contained {
    /// Its pid.
    pub pid: u32,
    /// Its arguments, joined by spaces.
    pub command: String,
    /// Its working directory, which is the container's.
    pub folder: PathBuf,
}

impl Yarn {
    /// Starts a cluster, with Kerberos if `hdfs` has it, and waits for both `NodeManagers`.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or the cluster does not start within three minutes.
    pub fn start(hdfs: &Hdfs, kdc: Option<&Kdc>) -> Result<Self> {
        let scratch = Scratch::new("logferry-yarn-")?;
        let conf = scratch.path().join("conf");
        let ports = net::free_ports(6)?;
        let mut yarn = Self {
            manager: None,
            nodes: Vec::new(),
            web_port: *ports.first().context("no port")?,
            class_path: format!("{}:{}/*", conf.display(), jars::YARN.fetch()?.display()),
            kerberos: kdc
                .map(|kdc| format!("-Djava.security.krb5.conf={}", kdc.krb5_conf().display())),
            scratch,
        };
        fs::create_dir(&conf)?;
        for file in ["core-site.xml", "hdfs-site.xml"] {
            fs::copy(hdfs.conf_dir().join(file), conf.join(file))?;
        }
        fs::write(conf.join("log4j.properties"), LOG4J)?;
        fs::write(
            conf.join("yarn-site.xml"),
            configuration(&yarn.yarn_site(&ports, kdc)),
        )?;
        fs::write(
            conf.join("mapred-site.xml"),
            configuration(&yarn.mapred_site()),
        )?;
        yarn.write_mapred()?;
        yarn.restart_manager()?;
        for node in 0..2 {
            let mut command = yarn.java("org.apache.hadoop.yarn.server.nodemanager.NodeManager");
            let folder = yarn.node_folder(node);
            command.arg(format!(
                "-Dyarn.nodemanager.local-dirs={}/local",
                folder.display()
            ));
            command.arg(format!(
                "-Dyarn.nodemanager.log-dirs={}/logs",
                folder.display()
            ));
            yarn.nodes
                .push(yarn.launch(&format!("node{node}"), &command)?);
        }
        yarn.wait_ready(2)?;
        Ok(yarn)
    }

    fn yarn_site(&self, ports: &[u16], kdc: Option<&Kdc>) -> Vec<(String, String)> {
        let mut site = owned(&[
            ("yarn.nodemanager.hostname", "localhost"),
            ("yarn.nodemanager.address", "localhost:0"),
            ("yarn.nodemanager.localizer.address", "localhost:0"),
            ("yarn.nodemanager.webapp.address", "localhost:0"),
            ("yarn.nodemanager.aux-services", "mapreduce_shuffle"),
            ("yarn.nodemanager.resource.memory-mb", "1536"),
            ("yarn.nodemanager.vmem-check-enabled", "false"),
            // Otherwise the NodeManager leaves the memory limit to cgroups, which it does not use here.
            ("yarn.nodemanager.resource.memory.enforced", "false"),
            ("yarn.nodemanager.container-monitor.interval-ms", "300"),
            ("yarn.nodemanager.disk-health-checker.enable", "false"),
            // Even without the checker, a NodeManager refuses a disk that is 90 % full when it starts.
            (
                "yarn.nodemanager.disk-health-checker.max-disk-utilization-per-disk-percentage",
                "100",
            ),
            (
                "yarn.nodemanager.env-whitelist",
                "JAVA_HOME,HADOOP_CONF_DIR,PATH",
            ),
            ("yarn.scheduler.minimum-allocation-mb", "64"),
            ("yarn.scheduler.capacity.root.queues", "default"),
            ("yarn.scheduler.capacity.root.default.capacity", "100"),
            ("yarn.scheduler.capacity.maximum-am-resource-percent", "0.5"),
            (
                "yarn.resourcemanager.nodemanagers.heartbeat-interval-ms",
                "200",
            ),
            ("yarn.resourcemanager.connect.retry-interval.ms", "1000"),
            ("yarn.nm.liveness-monitor.expiry-interval-ms", "20000"),
            ("yarn.am.liveness-monitor.expiry-interval-ms", "60000"),
        ]);
        let servers = [
            "webapp.address",
            "address",
            "scheduler.address",
            "resource-tracker.address",
            "admin.address",
        ];
        for (key, port) in servers.iter().zip(ports) {
            site.push((
                format!("yarn.resourcemanager.{key}"),
                format!("localhost:{port}"),
            ));
        }
        for (kdc, server) in kdc
            .iter()
            .flat_map(|kdc| [(kdc, "resourcemanager"), (kdc, "nodemanager")])
        {
            site.push((
                format!("yarn.{server}.principal"),
                format!("hdfs/localhost@{}", kdc.realm()),
            ));
            site.push((
                format!("yarn.{server}.keytab"),
                kdc.keytab("hdfs/localhost").display().to_string(),
            ));
        }
        site
    }

    fn mapred_site(&self) -> Vec<(String, String)> {
        let options = format!(
            "{QUICK} {OPENS} {}",
            self.kerberos.as_deref().unwrap_or_default()
        );
        owned(&[
            ("mapreduce.framework.name", "yarn"),
            (
                "mapreduce.application.classpath",
                &self.class_path.replace(':', ","),
            ),
            ("mapreduce.admin.map.child.java.opts", &options),
            ("mapreduce.shuffle.port", "0"),
            ("mapreduce.client.submit.file.replication", "1"),
            // There is no history server.
            ("mapreduce.jobhistory.address", ""),
            ("yarn.app.mapreduce.am.resource.mb", "768"),
            (
                "yarn.app.mapreduce.am.command-opts",
                &format!("-Xmx256m {options}"),
            ),
            (
                "yarn.app.mapreduce.am.scheduler.heartbeat.interval-ms",
                "200",
            ),
            ("yarn.app.mapreduce.am.staging-dir", "/tmp/staging"),
        ])
    }

    fn java(&self, class: &str) -> Command {
        let mut command = older_java(384, &self.class_path);
        command.args(&self.kerberos).args([OPENS, class]);
        command
            .env("HADOOP_CONF_DIR", self.conf_dir())
            .current_dir(self.scratch.path());
        if let Some(home) = java_home() {
            command.env("JAVA_HOME", home);
        }
        command
    }

    fn write_mapred(&self) -> Result<()> {
        let mut command = older_java(256, &self.class_path);
        command.args(&self.kerberos);
        let words = [command.get_program()]
            .into_iter()
            .chain(command.get_args());
        let words: Vec<String> = words.map(|word| format!("'{}'", word.display())).collect();
        fs::write(self.mapred(), MAPRED.replace("JAVA", &words.join(" ")))?;
        Ok(fs::set_permissions(
            self.mapred(),
            fs::Permissions::from_mode(0o755),
        )?)
    }

    fn launch(&self, name: &str, command: &Command) -> Result<Process> {
        let process = Process::start(
            name,
            command,
            &self.scratch.path().join(format!("{name}.log")),
        )?;
        self.scratch.used_by(&process)?;
        Ok(process)
    }

    /// Waits until this many `NodeManagers` are active.
    ///
    /// # Errors
    /// If they are not within three minutes.
    pub fn wait_ready(&self, nodes: u64) -> Result<()> {
        let manager = self
            .manager
            .as_ref()
            .context("the ResourceManager is not running")?;
        manager.wait_ready(START_TIMEOUT, |_| {
            let metrics = self.get("metrics").unwrap_or_default();
            Ok(metrics
                .pointer("/clusterMetrics/activeNodes")
                .and_then(Value::as_u64)
                == Some(nodes))
        })
    }

    fn get(&self, page: &str) -> Result<Value> {
        Ok(serde_json::from_str(&net::http_get(
            self.web_port,
            &format!("/ws/v1/cluster/{page}?user.name=hdfs"),
        )?)?)
    }

    /// Kills the `ResourceManager`, if it runs, and starts another, which knows no application.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn restart_manager(&mut self) -> Result<()> {
        self.manager = None;
        let command = self.java("org.apache.hadoop.yarn.server.resourcemanager.ResourceManager");
        self.manager = Some(self.launch("manager", &command)?);
        Ok(())
    }

    /// The configuration folder, for `HADOOP_CONF_DIR`.
    pub fn conf_dir(&self) -> PathBuf {
        self.scratch.path().join("conf")
    }

    /// The `mapred` program.
    pub fn mapred(&self) -> PathBuf {
        self.scratch.path().join("mapred")
    }

    /// `yarn application -kill`, for a caller that adds its credentials.
    pub fn kill_command(&self, application: &str) -> Command {
        let mut command = self.java("org.apache.hadoop.yarn.client.cli.ApplicationCLI");
        command.args(["application", "-kill", application]);
        command
    }

    /// Returns the id and state of each application, oldest first.
    ///
    /// # Errors
    /// If the `ResourceManager` does not respond.
    pub fn applications(&self) -> Result<Vec<(String, String)>> {
        let page = self.get("apps")?;
        let all = page
            .pointer("/apps/app")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        let text = |app: &Value, field| {
            app.get(field)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let mut all: Vec<_> = all
            .map(|app| (text(app, "id"), text(app, "state")))
            .collect();
        all.sort();
        Ok(all)
    }

    /// The folder below which a `NodeManager`'s containers work.
    pub fn node_folder(&self, node: usize) -> PathBuf {
        self.scratch.path().join(format!("node{node}"))
    }

    /// Lists the processes that this cluster's `NodeManagers` have started, by their working directories.
    pub fn contained(&self) -> Vec<Contained> {
        let inspect = |entry: fs::DirEntry| {
            let folder = fs::read_link(entry.path().join("cwd")).ok()?;
            (0..2).find(|node| folder.starts_with(self.node_folder(*node)))?;
            let command = fs::read_to_string(entry.path().join("cmdline"))
                .ok()?
                .replace('\0', " ");
            Some(Contained {
                pid: entry.file_name().to_str()?.parse().ok()?,
                command,
                folder,
            })
        };
        fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(inspect)
            .collect()
    }

    /// Kills the processes in the containers below a folder.
    pub fn kill_below(&self, folder: &Path) {
        for process in self
            .contained()
            .iter()
            .filter(|process| process.folder.starts_with(folder))
        {
            // This fails only if it has ended.
            send(process.pid, Signal::KILL).ok();
        }
    }

    /// Kills a `NodeManager` and its containers, as the loss of their machine would.
    ///
    /// # Errors
    /// If there is no such node.
    pub fn kill_node(&mut self, node: usize) -> Result<()> {
        self.nodes.get_mut(node).context("no such node")?.kill()?;
        self.kill_below(&self.node_folder(node));
        Ok(())
    }
}

impl Drop for Yarn {
    fn drop(&mut self) {
        self.nodes.clear();
        // Containers have sessions of their own, so they outlive their NodeManager.
        self.kill_below(self.scratch.path());
    }
}

/// Returns the JDK of [`older_java`], unless `JAVA_HOME` names it already. Containers need the variable.
fn java_home() -> Option<PathBuf> {
    if let Some(home) = older_jdk() {
        return Some(home.to_owned());
    }
    let path = std::env::var_os("PATH").filter(|_| std::env::var_os("JAVA_HOME").is_none())?;
    let java =
        std::env::split_paths(&path).find_map(|folder| folder.join("java").canonicalize().ok())?;
    Some(java.parent()?.parent()?.to_owned())
}
