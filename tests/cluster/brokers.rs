//! The processes of `logferry broker`, each with its own settings, log file and data directory.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use test_support::process::{send, tail};
use test_support::{Process, Scratch, Tmpfs};

use crate::{BROKERS, PATIENCE};

/// The settings that all brokers of a cluster share.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The ensemble's address, without a chroot; empty for a broker that runs alone.
    pub(crate) zookeeper: String,
    /// Further lines of `[broker]`.
    pub(crate) broker: String,
    /// Further lines of `[broker.cluster]`.
    pub(crate) cluster: String,
    /// The size of each broker's file system, which is in memory.
    pub(crate) disk_bytes: u64,
}

/// The place where a broker runs.
#[derive(Debug)]
pub(crate) struct Host {
    /// The `host:port` to listen on.
    pub(crate) address: String,
    /// A command that runs its further arguments there, in the same process; empty for the test's own place.
    pub(crate) enter: Vec<String>,
}

impl Host {
    /// Returns one free loopback port for each broker.
    pub(crate) fn loopback() -> Result<Vec<Self>> {
        let host = |port| Self {
            address: format!("127.0.0.1:{port}"),
            enter: Vec::new(),
        };
        let ports = test_support::free_ports(BROKERS)?;
        Ok(ports.into_iter().map(host).collect())
    }
}

/// One broker. Dropping it kills the process and removes the files.
#[derive(Debug)]
pub(crate) struct Broker {
    process: Option<Process>,
    pub(crate) id: i32,
    pub(crate) host: Host,
    /// The ensemble's address with the chroot.
    pub(crate) zookeeper: String,
    disk: Tmpfs,
    /// Holds the settings and the log file, which a full disk must not affect.
    folder: Scratch,
}

impl Broker {
    /// Prepares one broker for each host, with ids from 1, in a new chroot. None runs yet.
    pub(crate) fn prepare_all(hosts: Vec<Host>, settings: &Settings) -> Result<Vec<Self>> {
        let chroot = test_support::random_topic("cluster");
        let prepare = |(id, host)| Self::prepare(id, host, &chroot, settings);
        (1..).zip(hosts).map(prepare).collect()
    }

    fn prepare(id: i32, host: Host, chroot: &str, settings: &Settings) -> Result<Self> {
        let broker = Self {
            process: None,
            id,
            host,
            zookeeper: format!("{}/{chroot}", settings.zookeeper),
            disk: Tmpfs::mount(settings.disk_bytes)?,
            folder: Scratch::new("logferry-cluster-")?,
        };
        let (address, data) = (&broker.host.address, broker.data());
        let mut text = format!(
            "[broker]\nnode_id = {id}\nlisten = '{address}'\nadvertised = '{address}'\ndata_dir = '{}'\n\
             auto_create_topics = false\n{}\n",
            data.display(),
            settings.broker,
        );
        if !settings.zookeeper.is_empty() {
            let (zookeeper, more) = (&broker.zookeeper, &settings.cluster);
            text += &format!("[broker.cluster]\nzookeeper = '{zookeeper}'\n{more}\n");
        }
        fs::write(broker.folder().join("broker.toml"), text)?;
        Ok(broker)
    }

    /// The root of the broker's file system.
    pub(crate) fn disk(&self) -> &Path {
        self.disk.path()
    }

    /// The data directory.
    pub(crate) fn data(&self) -> PathBuf {
        self.disk().join("data")
    }

    /// The folder of the settings and the log file.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Starts the process, and does not wait for it to serve.
    pub(crate) fn start(&mut self) -> Result<()> {
        let mut command = Command::new("env");
        command
            .args(&self.host.enter)
            .arg(binary())
            .args(["broker", "--config"])
            .arg(self.folder().join("broker.toml"));
        let name = format!("broker{}", self.id);
        let process = Process::start(&name, &command, &self.folder().join("log"))?;
        self.folder.used_by(&process)?;
        self.process = Some(process);
        Ok(())
    }

    /// Sends a signal to the process, which must run.
    pub(crate) fn signal(&self, signal: Signal) -> Result<()> {
        self.check()?;
        send(self.pid().context("no process")?, signal)
    }

    /// Returns the pid while the process runs.
    pub(crate) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// Sends SIGKILL and waits for the end.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.check()?;
        self.process.take().context("no process")?.kill()
    }

    /// Waits for the end after SIGTERM.
    pub(crate) fn wait_for_end(&mut self) -> Result<()> {
        let process = self.process.take().context("no process")?;
        test_support::wait_until(PATIENCE, || !process.is_running())
            .with_context(|| format!("broker {} does not end after SIGTERM", self.id))
    }

    /// Fails if the process was started and has ended since.
    pub(crate) fn check(&self) -> Result<()> {
        let ended = self.process.as_ref().is_some_and(|it| !it.is_running());
        ensure!(!ended, "broker {} has ended by itself", self.id);
        Ok(())
    }

    /// Fails if any run of this broker has logged a panic.
    pub(crate) fn check_log(&self) -> Result<()> {
        let log = self.log();
        let panic = log.lines().find(|line| line.contains("panicked"));
        ensure!(panic.is_none(), "broker {} logs {panic:?}", self.id);
        Ok(())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder().join("log")).unwrap_or_default()
    }
}

/// Returns the binary under test.
pub(crate) fn binary() -> OsString {
    std::env::var_os("LOGFERRY_TEST_BINARY")
        .unwrap_or_else(|| env!("CARGO_BIN_EXE_logferry").into())
}

/// Returns each broker's address.
pub(crate) fn addresses(brokers: &[Broker]) -> Vec<String> {
    brokers.iter().map(|it| it.host.address.clone()).collect()
}

/// Adds the end of each broker's log to an error, and keeps a copy of the logs under `name` in the build folder.
pub(crate) fn explain(error: &anyhow::Error, brokers: &[Broker], name: &str) -> anyhow::Error {
    let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    let mut text = format!("{error:#}\nthe logs are in {}", kept.display());
    // A failure to keep the logs must not hide the error.
    fs::create_dir_all(&kept).ok();
    for broker in brokers {
        let log = broker.log();
        text.push_str(&format!("\nbroker {}:\n{}", broker.id, tail(&log, 12)));
        fs::write(kept.join(format!("broker{}.log", broker.id)), log).ok();
    }
    anyhow::anyhow!(text)
}
