//! Hadoop's key server for encryption zones, with Kerberos and TLS, on the loopback address.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::hdfs::{LOG4J, configuration, owned};
use crate::missing;
use crate::process::{Process, Scratch};
use crate::{Kdc, jars, net, older_java};

const PASSWORD: &str = "changeit";

/// A KMS that lets every principal use every key. Dropping it kills it and removes its keys.
#[derive(Debug)]
pub struct Kms {
    _process: Process,
    port: u16,
    scratch: Scratch,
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
        let rights = ["MANAGEMENT", "GENERATE_EEK", "DECRYPT_EEK", "READ"];
        let rights = rights.map(|right| format!("default.key.acl.{right}"));
        write(
            "kms-acls.xml",
            &rights.each_ref().map(|key| (key.as_str(), "*")),
        )?;
        write(
            "kms-site.xml",
            &[
                ("hadoop.kms.ssl.enabled", "true"),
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
        let store = make_certificate(folder)?;
        write(
            "ssl-server.xml",
            &[
                ("ssl.server.keystore.location", &store),
                ("ssl.server.keystore.password", PASSWORD),
            ],
        )?;
        fs::write(folder.join("log4j.properties"), LOG4J)?;
        let mut command = older_java(256, &format!("{}:{}/*", folder.display(), jars.display()));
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
            .arg("-Dlog4j.configuration=log4j.properties")
            .arg("org.apache.hadoop.crypto.key.kms.server.KMSWebServer")
            .current_dir(folder);
        let process = Process::start("kms", &command, &folder.join("kms.log"))?;
        scratch.used_by(&process)?;
        let has_started =
            |process: &Process| Ok(process.output()?.contains("Started ServerConnector"));
        process.wait_ready(Duration::from_secs(120), has_started)?;
        Ok(Self {
            _process: process,
            port,
            scratch,
        })
    }

    /// The properties with which Hadoop finds and trusts it.
    pub fn properties(&self) -> Vec<(String, String)> {
        owned(&[
            (
                "hadoop.security.key.provider.path",
                &format!("kms://https@localhost:{}/kms", self.port),
            ),
            (
                "ssl.client.truststore.location",
                &format!("{}/tls.jks", self.scratch.path().display()),
            ),
            ("ssl.client.truststore.password", PASSWORD),
        ])
    }

    /// Its certificate, for `SSL_CERT_FILE`.
    pub fn certificate(&self) -> PathBuf {
        self.scratch.path().join("tls.pem")
    }
}

/// Writes a self-signed certificate for `localhost`, and returns the path of its key store.
fn make_certificate(folder: &Path) -> Result<String> {
    for arguments in [
        "-genkeypair -keyalg EC -dname CN=localhost -ext san=dns:localhost -startdate -1d",
        "-exportcert -rfc -file tls.pem",
    ] {
        let mut keytool = Command::new("keytool");
        keytool.args(arguments.split(' ')).current_dir(folder);
        keytool.args([
            "-keystore",
            "tls.jks",
            "-storetype",
            "JKS",
            "-storepass",
            PASSWORD,
            "-keypass",
            PASSWORD,
        ]);
        let output = keytool.output().context(missing::JAVA)?;
        ensure!(
            output.status.success(),
            "keytool: {}",
            String::from_utf8_lossy(&output.stdout)
        );
    }
    Ok(format!("{}/tls.jks", folder.display()))
}
