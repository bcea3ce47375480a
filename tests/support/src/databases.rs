//! `MariaDB` and `MongoDB` on the loopback address, with the logs of changes that Debezium reads.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::Missing;
use crate::postgres::output_of;
use crate::process::{Process, Scratch};
use crate::{cache, net};

const MARIADB: &str = "/usr/sbin/mariadbd";

/// A server that needs no password. Dropping it kills it and removes its data.
#[derive(Debug)]
pub struct DatabaseServer {
    port: u16,
    _process: Process,
    /// Declared after the process so that it is dropped last.
    _scratch: Scratch,
}

impl DatabaseServer {
    /// Starts Debian's `MariaDB`, with the user `root` and the database `test`.
    ///
    /// # Errors
    /// If it is not installed, or does not start.
    pub fn mariadb() -> Result<Self> {
        let scratch = Scratch::new("mariadb")?;
        let program = |name: &str| {
            let mut command = Command::new(name);
            command
                .arg("--no-defaults")
                .arg(format!("--datadir={}/data", scratch.path().display()));
            command.args(rustix::process::getuid().is_root().then_some("--user=root"));
            command
        };
        ensure!(
            Path::new(MARIADB).is_file(),
            Missing("MariaDB, which `tests/packages --long` installs")
        );
        output_of(program("mariadb-install-db").arg("--auth-root-authentication-method=normal"))
            .context("cannot set up MariaDB")?;
        let mut server = program(MARIADB);
        server.args([
            "--bind-address=127.0.0.1",
            "--socket=socket",
            "--log-bin=binlog",
            "--binlog-format=row",
            "--default-time-zone=+00:00",
            "--character-set-server=utf8mb4",
        ]);
        Self::start("mariadb", server, scratch, "ready for connections")
    }

    /// Starts conda-forge's `MongoDB`, as a replica set that a client must still initiate.
    ///
    /// # Errors
    /// If `micromamba` cannot install it, or it does not start.
    pub fn mongodb() -> Result<Self> {
        const PACKAGE: &str = "mongodb=8.3.7";
        let installed = cache::once("mongodb", PACKAGE, |folder| {
            let mut create = Command::new("micromamba");
            create
                .args(["create", "-y", "-c", "conda-forge", PACKAGE, "-p"])
                .arg(folder.join("env"));
            output_of(&mut create)
                .map(drop)
                .context(Missing("MongoDB, which needs micromamba and conda-forge"))
        })?;
        let scratch = Scratch::new("mongodb")?;
        let mut server = Command::new(installed.join("env/bin/mongod"));
        server
            .args([
                "--bind_ip=127.0.0.1",
                "--nounixsocket",
                "--replSet=test",
                "--dbpath",
            ])
            .arg(scratch.path());
        Self::start("mongodb", server, scratch, "Waiting for connections")
    }

    fn start(name: &str, mut server: Command, scratch: Scratch, ready: &str) -> Result<Self> {
        let port = *net::free_ports(1)?.first().context("no free port")?;
        let process = Process::start(
            name,
            server.arg(format!("--port={port}")),
            &scratch.path().join("log"),
        )?;
        scratch.used_by(&process)?;
        process.wait_ready(Duration::from_secs(60), |process| {
            Ok(process.output()?.contains(ready))
        })?;
        Ok(Self {
            port,
            _process: process,
            _scratch: scratch,
        })
    }

    /// The port on 127.0.0.1.
    pub const fn port(&self) -> u16 {
        self.port
    }
}
