//! A real Hive Metastore with an embedded Derby database, on the loopback address.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::hdfs::{configuration, owned};
use crate::jars;
use crate::java::{Helper, compile, older_java};
use crate::process::{Process, Scratch};
use crate::service::LazyHelper;
use crate::{Kdc, S3Server, net};

const START_TIMEOUT: Duration = Duration::from_secs(180);

/// Options for starting a Metastore.
#[derive(Debug, Clone, Default)]
pub struct MetastoreOptions<'a> {
    /// Starts Hive 3 instead of Hive 4. It listens on every address, so the test needs a network of its own.
    pub version_3: bool,
    /// The realm and `hadoop.rpc.protection` of a Metastore with SASL. Its principal is `hive/localhost`.
    pub kerberos: Option<(&'a Kdc, &'a str)>,
    /// The configuration of an HDFS without Kerberos that holds the tables.
    pub hadoop_conf_dir: Option<PathBuf>,
    /// The server behind `s3a://`. As in Hadoop's defaults, `s3://` has no file system.
    pub s3a: Option<&'a S3Server>,
}

/// A Metastore. Dropping it kills the process and removes its data.
#[derive(Debug)]
pub struct Metastore {
    helper: LazyHelper,
    process: Option<Process>,
    port: u16,
    class_path: String,
    options: Vec<String>,
    /// Declared after the process so that it is dropped last.
    scratch: Scratch,
}

impl Metastore {
    /// Starts a Metastore and waits until it listens, which takes about ten seconds.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or it does not start within three minutes.
    pub fn start(options: &MetastoreOptions<'_>) -> Result<Self> {
        let scratch = Scratch::new("logferry-metastore-")?;
        let folder = scratch.path().to_owned();
        let class_path = class_path(options, &folder)?;
        let port = net::free_ports(1)?.pop().context("no free port")?;
        let mut site = owned(&[
            (
                "metastore.thrift.uris",
                &format!("thrift://127.0.0.1:{port}"),
            ),
            ("metastore.thrift.bind.host", "127.0.0.1"),
            (
                "metastore.warehouse.dir",
                &format!("file://{}/warehouse", folder.display()),
            ),
            (
                "javax.jdo.option.ConnectionURL",
                "jdbc:derby:;databaseName=db;create=true",
            ),
            ("datanucleus.schema.autoCreateAll", "true"),
            ("metastore.schema.verification", "false"),
            // The defaults name classes of Hive's engine.
            (
                "metastore.task.threads.always",
                "org.apache.hadoop.hive.metastore.events.EventCleanerTask",
            ),
            (
                "metastore.expression.proxy",
                "org.apache.hadoop.hive.metastore.DefaultPartitionExpressionProxy",
            ),
            ("metastore.event.db.notification.api.auth", "false"),
        ]);
        site.extend(options.s3a.into_iter().flat_map(s3a_properties));
        let packages = ["lang", "net", "util", "util.concurrent"];
        let mut jvm: Vec<_> = packages
            .map(|name| format!("--add-opens=java.base/java.{name}=ALL-UNNAMED"))
            .into();
        if let Some((kdc, protection)) = options.kerberos {
            site.extend(owned(&[
                ("metastore.sasl.enabled", "true"),
                (
                    "metastore.kerberos.principal",
                    &format!("hive/localhost@{}", kdc.realm()),
                ),
                (
                    "metastore.kerberos.keytab.file",
                    &kdc.keytab("hive/localhost").display().to_string(),
                ),
            ]));
            let core = [
                ("hadoop.security.authentication", "kerberos"),
                ("hadoop.rpc.protection", protection),
                ("hadoop.proxyuser.hive.hosts", "*"),
                ("hadoop.proxyuser.hive.users", "*"),
            ];
            fs::write(folder.join("core-site.xml"), configuration(&owned(&core)))?;
            jvm.push(format!(
                "-Djava.security.krb5.conf={}",
                kdc.krb5_conf().display()
            ));
        }
        fs::write(folder.join("metastore-site.xml"), configuration(&site))?;
        if options.version_3 {
            create_lock_tables(&class_path, &jvm, &folder)?;
        }
        let mut metastore = Self {
            helper: LazyHelper::default(),
            process: None,
            port,
            class_path,
            options: jvm,
            scratch,
        };
        metastore.restart()?;
        Ok(metastore)
    }

    /// Starts the process again with the same port and data, and waits until it listens.
    ///
    /// # Errors
    /// If it does not within three minutes.
    pub fn restart(&mut self) -> Result<()> {
        self.stop();
        let mut command = older_java(384, &self.class_path);
        command.args(&self.options).current_dir(self.scratch.path());
        command.env("AWS_EC2_METADATA_DISABLED", "true");
        command.args([
            "org.apache.hadoop.hive.metastore.HiveMetaStore",
            "-p",
            &self.port.to_string(),
        ]);
        let process = Process::start(
            "metastore",
            &command,
            &self.scratch.path().join("metastore.log"),
        )?;
        self.scratch.used_by(&process)?;
        process.wait_ready(START_TIMEOUT, |_| {
            Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).is_ok())
        })?;
        self.process = Some(process);
        Ok(())
    }

    /// Kills the process.
    pub fn stop(&mut self) {
        self.process = None;
    }

    /// `host:port`.
    pub fn address(&self) -> String {
        format!("localhost:{}", self.port)
    }

    /// The value for `hive.metastore.uris`.
    pub fn uri(&self) -> String {
        format!("thrift://{}", self.address())
    }

    /// Runs a command of `MetastoreHelper.java` through Hive's own Thrift client, without SASL.
    ///
    /// # Errors
    /// If the command fails. The error includes its output.
    pub fn ask(&self, command: &[&str]) -> Result<String> {
        let port = self.port.to_string();
        let answer = self.helper.call(&[&[&*port], command].concat(), || {
            let sources = [
                ("CommandLoop.java", include_str!("../java/CommandLoop.java")),
                (
                    "MetastoreHelper.java",
                    include_str!("../java/MetastoreHelper.java"),
                ),
            ];
            let jars = jars::METASTORE_4.fetch()?;
            let classes = compile("metastore-helper", &sources, &jars)?;
            let mut command = older_java(
                128,
                &format!(
                    "{}:{}/*:{}/*",
                    classes.display(),
                    jars.display(),
                    jars::YARN.fetch()?.display()
                ),
            );
            command.arg("MetastoreHelper");
            Helper::start(command, &self.scratch.path().join("helper.log"))
        })?;
        answer
            .success()
            .with_context(|| format!("metastore: {}", command.join(" ")))
    }
}

fn class_path(options: &MetastoreOptions<'_>, folder: &Path) -> Result<String> {
    let hive = if options.version_3 {
        jars::METASTORE_3
    } else {
        jars::METASTORE_4
    };
    let conf = options.hadoop_conf_dir.as_deref().unwrap_or(folder);
    let mut parts = vec![folder.display().to_string(), conf.display().to_string()];
    let s3a = options.s3a.map(|_| jars::S3A);
    for jars in [hive, jars::YARN].into_iter().chain(s3a) {
        parts.push(format!("{}/*", jars.fetch()?.display()));
    }
    Ok(parts.join(":"))
}

fn s3a_properties(server: &S3Server) -> Vec<(String, String)> {
    owned(&[
        ("fs.s3a.endpoint", &server.url()),
        ("fs.s3a.endpoint.region", S3Server::REGION),
        ("fs.s3a.path.style.access", "true"),
        ("fs.s3a.access.key", S3Server::KEY_ID),
        ("fs.s3a.secret.key", S3Server::SECRET),
        (
            "fs.s3a.aws.credentials.provider",
            "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
        ),
    ])
}

fn create_lock_tables(class_path: &str, options: &[String], folder: &Path) -> Result<()> {
    let classes = tempfile::tempdir()?;
    let source = classes.path().join("LockTables.java");
    fs::write(&source, include_str!("../java/LockTables.java"))?;
    let output = older_java(256, class_path)
        .args(options)
        .arg(source)
        .current_dir(folder)
        .output()?;
    ensure!(
        output.status.success(),
        "cannot create the lock tables: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}
