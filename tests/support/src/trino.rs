//! Trino on the loopback address.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::Missing;
use crate::java::older_java;
use crate::postgres::output_of;
use crate::process::{Process, Scratch};
use crate::{Metastore, S3Server, cache, net};

/// A version that runs on Java 17.
const PACKAGE: &str = "trino-server=434";

const NODE: &str = "\
node.environment=test
node.id=one
node.bind-ip=127.0.0.1
node.internal-address=127.0.0.1
node.external-address=127.0.0.1
coordinator=true
http-server.log.enabled=false
web-ui.enabled=false
task.concurrency=1
query.max-history=10
failure-detector.enabled=false
";

/// One node with the catalogs `hive` and `iceberg`. Dropping it kills the process.
#[derive(Debug)]
pub struct Trino {
    url: String,
    _process: Process,
    /// Declared after the process so that it is dropped last.
    _scratch: Scratch,
}

impl Trino {
    /// The program's folder, installed from conda-forge if it is not in the cache (750 MB).
    ///
    /// # Errors
    /// If `micromamba` cannot install it.
    pub fn install() -> Result<PathBuf> {
        let installed = cache::once("trino", PACKAGE, |folder| {
            let mut create = Command::new("micromamba");
            create
                .args(["create", "-y", "-c", "conda-forge", "--no-deps"])
                .args([PACKAGE, "-p"])
                .arg(folder.join("env"));
            output_of(&mut create)
                .map(drop)
                .context(Missing("Trino, which needs micromamba and conda-forge"))
        })?;
        Ok(installed.join("env/opt/trino-server"))
    }

    /// Starts a node and waits until it takes queries, which takes about a minute.
    ///
    /// # Errors
    /// If it cannot be installed, or does not start within ten minutes.
    pub fn start(metastore: &Metastore, server: &S3Server) -> Result<Self> {
        let (home, scratch) = (Self::install()?, Scratch::new("logferry-trino-")?);
        let port = net::free_ports(1)?.pop().context("no free port")?;
        let url = format!("http://127.0.0.1:{port}");
        write_catalogs(scratch.path(), &home, metastore, server)?;
        fs::write(
            scratch.path().join("etc/config.properties"),
            format!("{NODE}http-server.http.port={port}\ndiscovery.uri={url}\n"),
        )?;
        let mut command = older_java(1500, &format!("{}/lib/*", home.display()));
        command.current_dir(scratch.path()).envs(server.variables());
        command.args([
            "-XX:ReservedCodeCacheSize=200m",
            "-Djdk.attach.allowAttachSelf=true",
            "-Dfile.encoding=UTF-8",
            "-Duser.timezone=UTC",
            "-Dconfig=etc/config.properties",
            "io.trino.server.TrinoServer",
        ]);
        let process = Process::start("trino", &command, &scratch.path().join("trino.log"))?;
        scratch.used_by(&process)?;
        process.wait_ready(Duration::from_secs(600), |process| {
            Ok(process.output()?.contains("SERVER STARTED"))
        })?;
        Ok(Self {
            url,
            _process: process,
            _scratch: scratch,
        })
    }

    /// Runs a statement and returns its rows, as an array of arrays.
    ///
    /// # Errors
    /// If the statement fails.
    pub fn sql(&self, statement: &str) -> Result<Value> {
        // A node that has just started announces its catalogs a few seconds later. Until then, nothing is run.
        let mut result = Ok(Value::Null);
        crate::wait_until(Duration::from_mins(1), || {
            result = self.try_sql(statement);
            !matches!(&result, Err(error) if error.to_string().contains("NO_NODES_AVAILABLE"))
        })
        .with_context(|| format!("{result:?}"))?;
        result
    }

    fn try_sql(&self, statement: &str) -> Result<Value> {
        let url = format!("{}/v1/statement", self.url);
        let mut page = request(&["--data-raw", statement, &url])?;
        let mut rows = Vec::new();
        loop {
            if let Some(error) = page.get("error") {
                bail!("{statement}: {error}");
            }
            if let Some(data) = page.get("data").and_then(Value::as_array) {
                rows.extend_from_slice(data);
            }
            let Some(next) = page.get("nextUri").and_then(Value::as_str) else {
                return Ok(Value::Array(rows));
            };
            page = request(&[next])?;
        }
    }
}

/// Links only the two plug-ins in use, because Trino loads all that it finds.
fn write_catalogs(
    folder: &Path,
    home: &Path,
    metastore: &Metastore,
    server: &S3Server,
) -> Result<()> {
    fs::create_dir_all(folder.join("etc/catalog"))?;
    fs::create_dir(folder.join("plugin"))?;
    let common = format!(
        "hive.metastore.uri={}\nhive.metastore-timeout=3m\nhive.s3.endpoint={}\nhive.s3.path-style-access=true\n\
         hive.s3.region={}\nhive.s3.aws-access-key={}\nhive.s3.aws-secret-key={}\n",
        metastore.uri(),
        server.url(),
        S3Server::REGION,
        S3Server::KEY_ID,
        S3Server::SECRET
    );
    for (name, more) in [
        ("hive", ""),
        ("iceberg", "iceberg.expire_snapshots.min-retention=0s\n"),
    ] {
        let plugin = format!("plugin/{name}");
        symlink(home.join(&plugin), folder.join(&plugin))?;
        fs::write(
            folder.join(format!("etc/catalog/{name}.properties")),
            format!("connector.name={name}\n{common}{more}"),
        )?;
    }
    Ok(())
}

fn request(arguments: &[&str]) -> Result<Value> {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--fail-with-body", "-m300", "--noproxy", "*"])
        .arg("-HX-Trino-User: test")
        .args(arguments);
    Ok(serde_json::from_str(&output_of(&mut curl)?)?)
}
