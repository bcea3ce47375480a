//! Iceberg's reference REST catalog on the loopback address, with an embedded database.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::java::{compile_strictly, java};
use crate::process::{Process, Scratch};
use crate::{jars, net};

const START_TIMEOUT: Duration = Duration::from_secs(180);
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/java/RestCatalog.java");

/// A catalog with the namespace `db`. Dropping it kills the process and removes its data.
#[derive(Debug)]
pub struct RestCatalog {
    _process: Process,
    port: u16,
    /// Declared after the process so that they are dropped last.
    _files: (tempfile::TempDir, Scratch),
}

impl RestCatalog {
    /// Starts a catalog and waits until it listens, which takes a few seconds.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or it does not start within three minutes.
    pub fn start() -> Result<Self> {
        Self::with_properties(jars::ICEBERG_REST, &[])
    }

    /// Starts a catalog whose warehouse is `s3://lake/warehouse`.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn in_bucket(server: &crate::S3Server) -> Result<Self> {
        Self::release_in_bucket(jars::ICEBERG_REST, server)
    }

    /// Like [`Self::in_bucket`], with Iceberg 1.8.
    ///
    /// # Errors
    /// See [`Self::start`].
    pub fn old_in_bucket(server: &crate::S3Server) -> Result<Self> {
        Self::release_in_bucket(jars::ICEBERG_REST_1_8, server)
    }

    fn release_in_bucket(release: jars::Jars, server: &crate::S3Server) -> Result<Self> {
        Self::with_properties(
            release,
            &[
                server.iceberg_properties(),
                vec![("warehouse", "s3://lake/warehouse".to_owned())],
            ]
            .concat(),
        )
    }

    fn with_properties(release: jars::Jars, properties: &[(&str, String)]) -> Result<Self> {
        let (scratch, jars) = (Scratch::new("logferry-catalog-")?, release.fetch()?);
        let classes = compile_strictly(Path::new(SOURCE), &jars)?;
        let port = net::free_ports(1)?.pop().context("no free port")?;
        let mut command = java(
            384,
            &format!("{}:{}/*", classes.path().display(), jars.display()),
        );
        command
            .args(["RestCatalog", &port.to_string()])
            .arg(scratch.path())
            .args(properties.iter().flat_map(|(name, value)| [*name, value]))
            .env("AWS_EC2_METADATA_DISABLED", "true");
        let process = Process::start("catalog", &command, &scratch.path().join("catalog.log"))?;
        scratch.used_by(&process)?;
        process.wait_ready(START_TIMEOUT, |_| {
            Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok())
        })?;
        Ok(Self {
            _process: process,
            port,
            _files: (classes, scratch),
        })
    }

    /// `host:port`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The value for `iceberg.catalog`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }
}
