//! Hadoop's key server for encryption zones, with Kerberos, on the loopback address.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::hdfs::{LOG4J, configuration, owned};
use crate::process::{Process, Scratch};
use crate::{Kdc, jars, java, net};

/// A KMS that lets every principal use every key. Dropping it kills it and removes its keys.
#[derive(Debug)]
pub struct Kms {
    _process: Process,
    port: u16,
    _scratch: Scratch,
}

impl Kms {
    /// Starts it and waits until it responds.
    ///
    /// # Errors
    /// If the jars cannot be fetched, or it does not start within two minutes.
    pub fn start(kdc: &Kdc) -> Result<Self> {
        let (jars, scratch) = (jars::KMS.fetch()?, Scratch::new("logferry-kms-")?);
        let (folder, port) = (
            scratch.path(),
            net::free_ports(1)?.pop().context("no free port")?,
        );
        let write = |file: &str, properties: &[(&str, &str)]| {
            fs::write(folder.join(file), configuration(&owned(properties)))
        };
        let keytab = kdc.keytab("HTTP/localhost").display().to_string();
        let keys = format!("jceks://file@{}/keys", folder.display());
        write(
            "core-site.xml",
            &[("hadoop.security.authentication", "kerberos")],
        )?;
        write(
            "kms-acls.xml",
            &["MANAGEMENT", "GENERATE_EEK", "DECRYPT_EEK", "READ"]
                .map(|right| format!("default.key.acl.{right}"))
                .each_ref()
                .map(|key| (key.as_str(), "*")),
        )?;
        write(
            "kms-site.xml",
            &[
                ("hadoop.kms.http.host", "127.0.0.1"),
                ("hadoop.kms.http.port", &port.to_string()),
                ("hadoop.kms.key.provider.uri", &keys),
                ("hadoop.kms.authentication.type", "kerberos"),
                ("hadoop.kms.authentication.kerberos.keytab", &keytab),
                (
                    "hadoop.kms.authentication.kerberos.principal",
                    "HTTP/localhost",
                ),
                ("hadoop.kms.authentication.kerberos.name.rules", "DEFAULT"),
            ],
        )?;
        fs::write(folder.join("log4j.properties"), LOG4J)?;
        let mut command = java(256, &format!("{}:{}/*", folder.display(), jars.display()));
        command
            .args(["--add-opens", "java.base/java.lang=ALL-UNNAMED"])
            .arg(format!(
                "-Djava.security.krb5.conf={}",
                kdc.krb5_conf().display()
            ))
            .args(
                ["kms.config.dir", "kms.log.dir", "java.io.tmpdir"]
                    .map(|key| format!("-D{key}={}", folder.display())),
            )
            .arg("org.apache.hadoop.crypto.key.kms.server.KMSWebServer")
            .current_dir(folder);
        let process = Process::start("kms", &command, &folder.join("kms.log"))?;
        scratch.used_by(&process)?;
        process.wait_ready(Duration::from_secs(120), |_| {
            Ok(net::http(port, "/kms/v1/keys/names").is_ok_and(|(status, _)| status == 401))
        })?;
        Ok(Self {
            _process: process,
            port,
            _scratch: scratch,
        })
    }

    /// The value of `hadoop.security.key.provider.path`.
    pub fn provider(&self) -> String {
        format!("kms://http@localhost:{}/kms", self.port)
    }
}
