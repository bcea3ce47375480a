//! Debian's Postgres on the loopback address, with logical decoding.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::Missing;
use crate::net;
use crate::process::{Process, Scratch};

/// A server whose user `postgres` needs no password. Dropping it kills it and removes its data.
#[derive(Debug)]
pub struct Postgres {
    port: u16,
    programs: PathBuf,
    _process: Process,
    /// Declared after the process so that it is dropped last.
    _scratch: Scratch,
}

impl Postgres {
    /// Starts a server, and waits until it answers.
    ///
    /// # Errors
    /// If Postgres is not installed, or does not start.
    pub fn start() -> Result<Self> {
        const MISSING: Missing<&str> = Missing("PostgreSQL (Debian: apt-get install postgresql)");
        let version = fs::read_dir("/usr/lib/postgresql").context(MISSING)?.next();
        let programs = version.context(MISSING)??.path().join("bin");
        let (scratch, ports) = (Scratch::new("postgres")?, net::free_ports(1)?);
        let port = *ports.first().context("no free port")?;
        fs::set_permissions(scratch.path(), fs::Permissions::from_mode(0o777))?;
        let unprivileged = |program: &str| {
            // PostgreSQL refuses to run as root.
            let mut command = Command::new("setpriv");
            if rustix::process::getuid().is_root() {
                command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups"]);
            }
            command.arg("--").arg(programs.join(program));
            command.args(["-D", "data"]).current_dir(scratch.path());
            command
        };
        output_of(unprivileged("initdb").args([
            "-U",
            "postgres",
            "-A",
            "trust",
            "-E",
            "UTF8",
            "--locale=C.UTF-8",
            "--no-sync",
        ]))?;
        let mut server = unprivileged("postgres");
        server.args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k", "", "-F"]);
        server.args(["-c", "wal_level=logical", "-c", "timezone=UTC"]);
        let process = Process::start("postgres", &server, &scratch.path().join("log"))?;
        scratch.used_by(&process)?;
        process.wait_ready(Duration::from_secs(60), |process| {
            Ok(process.output()?.contains("ready to accept connections"))
        })?;
        Ok(Self {
            port,
            programs,
            _process: process,
            _scratch: scratch,
        })
    }

    /// The port on 127.0.0.1.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// Runs statements with `psql`, and returns the rows that it prints.
    ///
    /// # Errors
    /// If a statement fails.
    pub fn run(&self, statements: &str) -> Result<String> {
        let mut psql = Command::new(self.programs.join("psql"));
        psql.args([
            "-XqAt",
            "-h",
            "127.0.0.1",
            "-U",
            "postgres",
            "-p",
            &self.port.to_string(),
        ]);
        output_of(
            psql.env("PGCLIENTENCODING", "UTF8")
                .args(["-c", statements]),
        )
    }
}

pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let output = command.stdin(Stdio::null()).output()?;
    let problem = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?} failed: {problem}");
    Ok(String::from_utf8(output.stdout)?)
}
