//! A real Kerberos KDC, MIT's, on the loopback address.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::Missing;
use crate::net;
use crate::process::{Process, Scratch};

/// The principals of the servers.
const SERVICES: [&str; 4] = [
    "hdfs/localhost",
    "HTTP/localhost",
    "hive/localhost",
    "kafka/localhost",
];

const DAY: Duration = Duration::from_secs(86_400);

/// A realm with the user `alice` and the services `hdfs`, `HTTP`, `hive` and `kafka` of `localhost`. Dropping it
/// kills the KDC and removes its files.
#[derive(Debug)]
pub struct Kdc {
    process: Option<Process>,
    port: u16,
    /// Declared after the process so that it is dropped last.
    scratch: Scratch,
}

impl Kdc {
    /// The realm's name.
    pub const REALM: &'static str = "LOGFERRY.TEST";

    /// Starts a KDC whose tickets last a day. It takes less than a second.
    ///
    /// # Errors
    /// If the packages of `tests/packages` are missing.
    pub fn start() -> Result<Self> {
        Self::start_with_lifetime(DAY)
    }

    /// Like [`Self::start`], with this lifetime for the tickets of `alice`.
    ///
    /// # Errors
    /// The same as [`Self::start`].
    pub fn start_with_lifetime(lifetime: Duration) -> Result<Self> {
        let mut kdc = Self {
            process: None,
            port: net::free_ports(1)?.pop().context("no free port")?,
            scratch: Scratch::new("logferry-kdc-")?,
        };
        kdc.write_configuration()?;
        run(kdc
            .command("/usr/sbin/kdb5_util")
            .args(["create", "-s", "-P", "master"]))?;
        for service in SERVICES {
            kdc.add_principal(service, DAY)?;
        }
        kdc.add_principal("alice", lifetime)?;
        kdc.restart()?;
        Ok(kdc)
    }

    fn write_configuration(&self) -> Result<()> {
        let (realm, port, folder) = (Self::REALM, self.port, self.folder().display());
        let client = format!(
            "[libdefaults]\ndefault_realm = {realm}\nudp_preference_limit = 1\nrdns = false\n\
             dns_lookup_kdc = false\ndns_lookup_realm = false\ndns_canonicalize_hostname = false\n\
             qualify_shortname = \"\"\n\
             [realms]\n{realm} = {{\nkdc = 127.0.0.1:{port}\n}}\n\
             [domain_realm]\nlocalhost = {realm}\n"
        );
        fs::write(self.krb5_conf(), client)?;
        let server = format!(
            "[realms]\n{realm} = {{\nkdc_listen = 127.0.0.1:{port}\nkdc_tcp_listen = 127.0.0.1:{port}\n\
             database_name = {folder}/principals\nkey_stash_file = {folder}/stash\n}}\n\
             [logging]\ndefault = STDERR\n"
        );
        Ok(fs::write(self.folder().join("kdc.conf"), server)?)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env("KRB5_CONFIG", self.krb5_conf())
            .env("KRB5_KDC_PROFILE", self.folder().join("kdc.conf"));
        command
    }

    /// Runs one command of `kadmin.local`, such as `["cpw", "-randkey", "alice"]`.
    ///
    /// # Errors
    /// If it fails.
    pub fn admin(&self, arguments: &[&str]) -> Result<()> {
        run(self
            .command("/usr/sbin/kadmin.local")
            .args(["-p", "admin"])
            .args(arguments))
    }

    /// Adds a principal and writes its [`Self::keytab`].
    ///
    /// # Errors
    /// If it exists.
    pub fn add_principal(&self, name: &str, lifetime: Duration) -> Result<()> {
        let lifetime = format!("{}s", lifetime.as_secs());
        self.admin(&[
            "addprinc",
            "-randkey",
            "+requires_preauth",
            "-maxlife",
            &lifetime,
            name,
        ])?;
        self.keytab_of(&[name]).map(drop)
    }

    /// The realm's name.
    pub const fn realm(&self) -> &'static str {
        Self::REALM
    }

    /// The clients' configuration, for `KRB5_CONFIG` and `-Djava.security.krb5.conf`.
    pub fn krb5_conf(&self) -> PathBuf {
        self.folder().join("krb5.conf")
    }

    /// The keytab of one principal, such as `alice` or `hive/localhost`.
    pub fn keytab(&self, name: &str) -> PathBuf {
        self.folder()
            .join(format!("{}.keytab", name.replace('/', "-")))
    }

    /// Writes a keytab with the current keys of these principals.
    ///
    /// # Errors
    /// If one does not exist.
    pub fn keytab_of(&self, names: &[&str]) -> Result<PathBuf> {
        let keytab = self.keytab(&names.join("+"));
        let file = keytab.display().to_string();
        self.admin(&[&["ktadd", "-norandkey", "-k", &file], names].concat())?;
        Ok(keytab)
    }

    /// Runs `kinit` into a new ticket cache, and returns its name for `KRB5CCNAME`.
    ///
    /// # Errors
    /// If the KDC gives no ticket.
    pub fn kinit(&self, name: &str) -> Result<String> {
        let cache = format!("FILE:{}/cache-{}", self.folder().display(), net::random());
        run(self
            .command("kinit")
            .args(["-c", &cache, "-k", "-t"])
            .arg(self.keytab(name))
            .arg(name))?;
        Ok(cache)
    }

    /// The number of ticket-granting tickets that `name` has received.
    ///
    /// # Errors
    /// If the log is unreadable.
    pub fn logins(&self, name: &str) -> Result<usize> {
        let log = fs::read_to_string(self.folder().join("kdc.log"))?;
        let issued = format!(" {name}@{} for krbtgt/", Self::REALM);
        let is_login = |line: &&str| {
            line.contains("AS_REQ") && line.contains("ISSUE") && line.contains(&issued)
        };
        Ok(log.lines().filter(is_login).count())
    }

    /// The folder with the configuration, the keytabs and the log.
    pub fn folder(&self) -> &Path {
        self.scratch.path()
    }

    /// Kills the KDC.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// Starts the KDC again on the same port, and waits until it listens.
    ///
    /// # Errors
    /// If it does not within 30 s.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        let log = self.folder().join("kdc.log");
        let process = Process::start("kdc", self.command("/usr/sbin/krb5kdc").arg("-n"), &log)?;
        self.scratch.used_by(&process)?;
        let listens =
            |_: &Process| Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok());
        process.wait_ready(Duration::from_secs(30), listens)?;
        self.process = Some(process);
        Ok(())
    }
}

fn run(command: &mut Command) -> Result<()> {
    let output = command.stdin(Stdio::null()).output();
    let output = output.with_context(|| Missing(format!("{command:?}; run tests/packages")))?;
    let printed = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {printed}");
    Ok(())
}
