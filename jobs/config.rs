//! The configuration files of the broker and the mirror.

use std::path::{Path, PathBuf};

use broker_client::protocol::ids::TopicName;
use broker_client::{SaslConfig, TlsConfig};
use broker_registry::server::{DEFAULT_LISTEN, DEFAULT_TOPIC};
use broker_server::SecurityProtocol;
use loader_job::config::{Layers, ValidationError, extract, file};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::mirrors::{self, AdminSection, MirrorSection, TargetSection};

pub use loader_job::config::read_job_file;
pub use logferry_common::brokers::{ClientFile, is_set_empty, read_client_file};

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::{Config, RegistrySection, Security, read_broker, read_client, read_job};

/// The process's configuration file (`logferry broker --config`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct BrokerFile {
    /// The broker.
    pub broker: broker_server::BrokerConfig,
    /// The mirrors that run inside the broker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirror: Vec<MirrorSection>,
    /// The schema registry that runs inside the broker. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry: Option<EmbeddedRegistryConfig>,
}

/// `[registry]` in a broker's file. The registry is a client of the broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct EmbeddedRegistryConfig {
    /// The address to listen on. Default `127.0.0.1:8081`.
    pub listen: String,
    /// Its encryption and authentication, with the broker's certificate and users. Default `plaintext`.
    pub protocol: SecurityProtocol,
    /// The topic that holds the schemas. Default `_schemas`.
    pub topic: String,
    /// The broker's listener to use. Default: `broker.listen`.
    pub brokers: Vec<String>,
    /// TLS to that listener.
    pub tls: Option<TlsConfig>,
    /// Name and password for that listener.
    pub sasl: Option<SaslConfig>,
}

impl Default for EmbeddedRegistryConfig {
    fn default() -> Self {
        Self {
            listen: DEFAULT_LISTEN.to_owned(),
            protocol: SecurityProtocol::Plaintext,
            topic: DEFAULT_TOPIC.to_owned(),
            brokers: Vec::new(),
            tls: None,
            sasl: None,
        }
    }
}

/// The file of `logferry mirror`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MirrorFile {
    /// The target cluster.
    pub target: TargetSection,
    /// The source clusters.
    #[serde(default)]
    pub mirror: Vec<MirrorSection>,
    /// The HTTP endpoint for status and metrics. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin: Option<AdminSection>,
}

/// The flags of `logferry broker` that override its configuration.
#[derive(Debug, Default)]
pub struct BrokerFlags {
    /// `--data-dir`
    pub data_dir: Option<PathBuf>,
    /// `--listen`
    pub listen: Option<String>,
}

/// Reads and checks the broker's configuration; `LOGFERRY__BROKER__SEGMENT_BYTES=64MiB` overrides the file, a flag
/// overrides both.
///
/// # Errors
/// Names all mistakes, each with its key and the file, variable or flag.
pub fn read_broker_file(file: Option<&Path>, flags: BrokerFlags) -> Result<BrokerFile, Failure> {
    let mut layers = Layers::default();
    layers.add_defaults(&BrokerFile::default())?;
    layers.add_file(file)?;
    layers.add_variables("LOGFERRY__", |key| {
        !["job.", "client.", "target.", "admin."]
            .iter()
            .any(|of| key.starts_with(of))
    });
    layers.add_flag("--data-dir", "broker.data_dir", flags.data_dir)?;
    layers.add_flag("--listen", "broker.listen", flags.listen)?;
    let config = extract("broker", &layers, |config: &BrokerFile| {
        let problems = with_sizes_in_range(config.broker.clone())
            .validate()
            .err()
            .unwrap_or_default();
        let of_broker = problems.into_iter().map(|problem| ValidationError {
            key: format!("broker.{}", problem.key),
            what: problem.what,
        });
        let of_mirrors = wrong_in(&config.mirror);
        let topic = config
            .registry
            .as_ref()
            .map(|registry| TopicName::new(&*registry.topic));
        let of_registry = topic.and_then(Result::err).map(|problem| ValidationError {
            key: "registry.topic".to_owned(),
            what: problem.to_string(),
        });
        of_broker
            .chain(of_mirrors)
            .chain(of_registry)
            .chain(wrong_in_registry(config))
            .chain(wrong_in_cluster(config))
            .collect()
    })?;
    Ok(BrokerFile {
        broker: with_sizes_in_range(config.broker),
        ..config
    })
}

/// Returns the tables that the registry's protocol needs and the broker lacks.
fn wrong_in_registry(config: &BrokerFile) -> impl Iterator<Item = ValidationError> {
    let protocol = config
        .registry
        .as_ref()
        .map(|registry| registry.protocol)
        .unwrap_or_default();
    let tables = [
        (
            protocol.has_tls() && config.broker.tls.is_none(),
            "[broker.tls]",
        ),
        (
            protocol.has_sasl() && config.broker.sasl.is_none(),
            "[broker.sasl]",
        ),
    ];
    tables
        .into_iter()
        .filter(|(is_missing, _)| *is_missing)
        .map(|(_, table)| ValidationError {
            key: "registry.protocol".to_owned(),
            what: format!("needs {table}, and a listener of the broker that uses it"),
        })
}

/// Returns the tables that only a single broker can have.
fn wrong_in_cluster(config: &BrokerFile) -> impl Iterator<Item = ValidationError> {
    let tables = [
        (
            !config.mirror.is_empty(),
            "a member cannot run [[mirror]]; run `logferry mirror` beside the cluster, with the cluster as its [target]",
        ),
        // The registry ends the process if its topic has no leader, which may need this very broker.
        (
            config.registry.is_some(),
            "a member cannot run [registry]; run `logferry registry` beside the cluster",
        ),
    ];
    let in_cluster = config.broker.cluster.is_some();
    let present = tables
        .into_iter()
        .filter(move |(is_present, _)| in_cluster && *is_present);
    present.map(|(_, what)| ValidationError {
        key: "broker.cluster".to_owned(),
        what: what.to_owned(),
    })
}

/// Reads `2G` and `1G` as the maximum where they exceed it by one byte: the protocol counts in 31 bits.
fn with_sizes_in_range(mut broker: broker_server::BrokerConfig) -> broker_server::BrokerConfig {
    for (size, too_large) in [
        (&mut broker.segment_bytes, 1 << 31),
        (&mut broker.max_request_bytes, 1 << 31),
        (&mut broker.max_message_bytes, 1 << 31),
        (&mut broker.fetch_max_bytes, 1 << 30),
    ] {
        if size.0 == too_large {
            size.0 -= 1;
        }
    }
    broker
}

fn wrong_in(mirrors: &[MirrorSection]) -> impl Iterator<Item = ValidationError> + use<> {
    let problems = mirrors::problems(mirrors).into_iter();
    problems.map(|(key, what)| ValidationError { key, what })
}

/// Reads the file of `logferry mirror`; `LOGFERRY__TARGET__BROKERS='["host:9092"]'` and `LOGFERRY__MIRROR` override it.
///
/// # Errors
/// Names all mistakes, each with its key and the file or variable.
pub fn read_mirror(file: &Path) -> Result<MirrorFile, Failure> {
    let mut layers = Layers::default();
    layers.add_file(Some(file))?;
    layers.add_variables("LOGFERRY__", |key| {
        key == "mirror" || ["target.", "admin."].iter().any(|of| key.starts_with(of))
    });
    extract("mirror", &layers, |file: &MirrorFile| {
        let of_target = file
            .target
            .problems()
            .into_iter()
            .map(|(key, what)| ValidationError {
                key: format!("target.{key}"),
                what,
            });
        let of_admin = file.admin.iter().flat_map(AdminSection::problems);
        let of_admin = of_admin.map(|(key, what)| ValidationError {
            key: format!("admin.{key}"),
            what,
        });
        let none = file.mirror.is_empty().then(|| ValidationError {
            key: "mirror".to_owned(),
            what: "names no source; add a [[mirror]] table with brokers and topics".to_owned(),
        });
        let of_mirrors = wrong_in(&file.mirror);
        of_target
            .chain(of_admin)
            .chain(none)
            .chain(of_mirrors)
            .collect()
    })
}

/// Reads the admin address from the file of a broker or of `logferry mirror`.
///
/// # Errors
/// Fails if the file is invalid or has no admin address.
pub fn read_admin_address(file: &Path) -> Result<String, Failure> {
    let is_brokers = file::read(file)?.contains_key("broker");
    let (address, key) = if is_brokers {
        let config = read_broker_file(Some(file), BrokerFlags::default())?;
        (config.broker.admin_listen, "broker.admin_listen")
    } else {
        let admin = read_mirror(file)?.admin;
        (admin.map(|admin| admin.listen), "admin.listen")
    };
    address.ok_or_else(|| {
        let what = format!(
            "{} has no admin address that could report on its mirrors",
            file.display()
        );
        Failure::usage(what).try_this(format!("set {key}, and restart the process"))
    })
}

#[cfg(test)]
mod tests;
