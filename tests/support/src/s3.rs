//! Servers with S3's protocol on the loopback address.

use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::Missing;
use crate::process::{Process, Scratch};
use crate::{cache, net};

/// An implementation of the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum S3Kind {
    /// It has versioning, Object Lock, encryption and temporary keys.
    Minio,
    /// A second implementation.
    SeaweedFs,
    /// It ignores `If-None-Match`.
    Rclone,
}

/// A server with the bucket `lake`. Dropping it kills the process and removes its data.
#[derive(Debug)]
pub struct S3Server {
    process: Process,
    port: u16,
    /// Only [`S3Kind::SeaweedFs`] has a catalog there.
    catalog_port: u16,
    _files: Scratch,
}

impl S3Kind {
    fn command(self, programs: &Path, files: &Path, ports: &[u16]) -> Result<Command> {
        let (address, id, secret) = (
            format!("127.0.0.1:{}", ports.first().context("no port")?),
            S3Server::KEY_ID,
            S3Server::SECRET,
        );
        let (program, arguments) = match self {
            Self::Minio => (
                "minio-server/bin/minio",
                // Otherwise MinIO may choose the server's port for its console, and refuse to start.
                format!(
                    "server data --quiet --address {address} --console-address 127.0.0.1:{}",
                    ports.last().context("no port")?
                ),
            ),
            Self::Rclone => (
                "rclone/bin/rclone",
                format!(
                    "serve s3 data --config /dev/null --addr {address} --auth-key {id},{secret}"
                ),
            ),
            Self::SeaweedFs => {
                let user = format!(
                    r#""name":"test","credentials":[{{"accessKey":"{id}","secretKey":"{secret}"}}]"#
                );
                std::fs::write(
                    files.join("s3.json"),
                    format!(r#"{{"identities":[{{{user},"actions":["Admin"]}}]}}"#),
                )?;
                let flags = ["s3", "master", "volume", "filer"]
                    .into_iter()
                    .flat_map(|part| [format!("-{part}.port"), format!("-{part}.port.grpc")])
                    .chain(["-s3.port.iceberg".to_owned()]);
                let ports = String::from_iter(
                    flags
                        .zip(ports)
                        .map(|(flag, port)| format!(" {flag}={port}")),
                );
                (
                    "seaweedfs/bin/weed",
                    format!(
                        "server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
                         -master.volumeSizeLimitMB=256 -volume.max=64 -volume.minFreeSpace=200MiB -s3 -s3.config=s3.json \
                         -filer.localSocket=filer.sock -s3.localSocket=s3.sock{ports}"
                    ),
                )
            }
        };
        let mut command = Command::new(programs.join(program));
        command
            .args(arguments.split(' '))
            .current_dir(files)
            .env("HOME", files)
            .env("MINIO_KMS_SECRET_KEY", format!("key:{}=", "A".repeat(43)));
        command.envs([
            ("MINIO_ROOT_USER", id),
            ("MINIO_ROOT_PASSWORD", secret),
            ("MINIO_SITE_REGION", S3Server::REGION),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ]);
        command.envs(
            ["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")),
        );
        Ok(command)
    }
}

#[expect(clippy::missing_errors_doc, reason = "the server or curl fails")]
impl S3Server {
    /// The administrator's key.
    pub const KEY_ID: &str = "testkey";
    /// Its secret.
    pub const SECRET: &str = "testsecret";
    /// The region of all buckets.
    pub const REGION: &str = "us-east-1";

    /// Starts a server, and installs it first if necessary.
    pub fn start(kind: S3Kind) -> Result<Self> {
        Self::start_with(kind, &[])
    }

    /// Starts a server whose bucket is created with more arguments for curl.
    pub fn start_with(kind: S3Kind, bucket_options: &[&str]) -> Result<Self> {
        let installed = {
            let _lock = cache::lock("s3-servers")?;
            Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../s3-servers")).output()?
        };
        ensure!(
            installed.status.success(),
            "{}\n{installed:?}",
            Missing("the S3 servers, for which tests/s3-servers needs micromamba and conda-forge")
        );
        let (programs, files, ports) = (
            String::from_utf8(installed.stdout)?,
            Scratch::new("logferry-s3-")?,
            net::free_ports(9)?,
        );
        std::fs::create_dir(files.path().join("data"))?;
        let process = Process::start(
            "s3",
            &kind.command(Path::new(programs.trim()), files.path(), &ports)?,
            &files.path().join("s3.log"),
        )?;
        files.used_by(&process)?;
        let server = Self {
            process,
            port: *ports.first().context("no port")?,
            catalog_port: *ports.last().context("no port")?,
            _files: files,
        };
        server.process.wait_ready(Duration::from_secs(120), |_| {
            // MinIO takes requests before it has loaded its buckets and users, and loading may undo their changes.
            let is_ready = kind != S3Kind::Minio || server.is_minio_ready()?;
            Ok(is_ready && server.request("PUT", "lake", bucket_options).is_ok())
        })?;
        Ok(server)
    }

    /// Creates the table bucket `warehouse` in [`S3Kind::SeaweedFs`], and returns the value for `iceberg.catalog`.
    ///
    /// The catalog uses the bucket of that name for all requests without a prefix.
    pub fn create_catalog(&self) -> Result<String> {
        self.curl(
            "s3tables",
            "buckets",
            &["-XPUT", "--json", r#"{"name":"warehouse"}"#],
        )?;
        self.process.wait_ready(Duration::from_secs(120), |_| {
            Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, self.catalog_port)).is_ok())
        })?;
        Ok(format!("http://127.0.0.1:{}", self.catalog_port))
    }

    fn is_minio_ready(&self) -> Result<bool> {
        let url = format!("{}/minio/health/cluster", self.url());
        let output = Command::new("curl")
            .args(["-sf", "-m30", "--noproxy", "*", &url])
            .output()?;
        Ok(output.status.success())
    }

    /// `host:port`.
    #[must_use]
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Its endpoint.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.address())
    }

    /// The variables that lead a client to this server and nowhere else.
    #[must_use]
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let (url, empty) = (
            self.url(),
            [
                "AWS_PROFILE",
                "AWS_SESSION_TOKEN",
                "AWS_ROLE_ARN",
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            ]
            .map(|name| (name, "")),
        );
        let set = [
            ("AWS_ENDPOINT_URL_S3", &*url),
            ("AWS_ACCESS_KEY_ID", Self::KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", Self::SECRET),
            ("AWS_REGION", Self::REGION),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("AWS_CONFIG_FILE", "/dev/null"),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
            ("NO_PROXY", "*"),
        ];
        set.into_iter()
            .chain(empty)
            .map(|(name, value)| (name, value.to_owned()))
            .collect()
    }

    /// The same as properties for Iceberg's Java and Python libraries.
    #[must_use]
    pub fn iceberg_properties(&self) -> Vec<(&'static str, String)> {
        [
            ("io-impl", "org.apache.iceberg.aws.s3.S3FileIO"),
            ("s3.endpoint", &self.url()),
            ("s3.access-key-id", Self::KEY_ID),
            ("s3.secret-access-key", Self::SECRET),
            ("s3.path-style-access", "true"),
            ("s3.region", Self::REGION),
            ("client.region", Self::REGION),
        ]
        .map(|(name, value)| (name, value.to_owned()))
        .into()
    }

    fn curl(&self, service: &str, path: &str, arguments: &[&str]) -> Result<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "-m300",
            "--noproxy",
            "*",
            "--aws-sigv4",
            &format!("aws:amz:{}:{service}", Self::REGION),
            "-u",
            &format!("{}:{}", Self::KEY_ID, Self::SECRET),
        ]);
        let output = curl
            .args(arguments)
            .arg(format!("{}/{path}", self.url()))
            .output()?;
        ensure!(output.status.success(), "{path}: {output:?}");
        Ok(output.stdout)
    }

    /// Sends a request as the administrator, with more arguments for curl.
    pub fn request(&self, method: &str, path: &str, more: &[&str]) -> Result<Vec<u8>> {
        self.curl(
            "s3",
            path,
            &[
                &["-X", method, "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"],
                more,
            ]
            .concat(),
        )
    }

    /// Returns the paths of all keys of `lake`, escaped for [`Self::request`].
    pub fn keys(&self) -> Result<Vec<String>> {
        self.keys_of("lake")
    }

    /// Like [`Self::keys`], for any bucket.
    pub fn keys_of(&self, bucket: &str) -> Result<Vec<String>> {
        let mut keys: Vec<String> = Vec::new();
        loop {
            let after = keys
                .last()
                .and_then(|key| key.strip_prefix(bucket)?.strip_prefix('/'))
                .unwrap_or("!")
                .replace('/', "%2F")
                .replace('!', "%21");
            let page = String::from_utf8(self.request(
                "GET",
                &format!("{bucket}?list-type=2&start-after={after}"),
                &[],
            )?)?;
            keys.extend(
                elements(&page, "Key")
                    .iter()
                    .map(|key| format!("{bucket}/{}", key.replace('%', "%25").replace('=', "%3D"))),
            );
            if elements(&page, "IsTruncated") != ["true"] {
                return Ok(keys);
            }
        }
    }

    /// Returns the id, the secret and the token of temporary keys with these statements of a policy.
    pub fn temporary_keys(&self, statements: &str) -> Result<[String; 3]> {
        let policy = format!(r#"Policy={{"Version":"2012-10-17","Statement":{statements}}}"#);
        let answer = String::from_utf8(self.curl(
            "sts",
            "",
            &[
                "-dAction=AssumeRole&Version=2011-06-15",
                "--data-urlencode",
                &policy,
            ],
        )?)?;
        Ok(["AccessKeyId", "SecretAccessKey", "SessionToken"]
            .map(|name| elements(&answer, name).concat()))
    }
}

fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    xml.split(&format!("<{name}>"))
        .skip(1)
        .filter_map(|rest| rest.split('<').next())
        .collect()
}
