//! The configuration files of the broker and the mirror.

use std::path::{Path, PathBuf};

use broker_client::protocol::ids::TopicName;
use broker_client::{SaslConfig, TlsConfig};
use broker_registry::server::{DEFAULT_LISTEN, DEFAULT_TOPIC};
use broker_server::SecurityProtocol;
use loader_job::config::{Layers, ValidationError, extract, file};
use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::mirrors::{self, AdminSection, MirrorSettings, TargetSection};

pub use loader_job::config::read_job_file;
pub use logferry_common::brokers::{ClientFile, is_set_empty, read_client_file};

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::{
    BrokerFile, Config, MirrorFile, RegistrySection, Security, read_broker, read_broker_file,
    read_client, read_job, read_mirror,
};

/// The process's configuration file (`logferry broker --config`).
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct BrokerProcess {
    /// The broker.
    pub broker: broker_server::BrokerConfig,
    /// The mirrors that run inside the broker.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirror: Vec<MirrorSettings>,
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
#[non_exhaustive]
pub struct MirrorProcess {
    /// The target cluster.
    pub target: TargetSection,
    /// The source clusters.
    #[serde(default)]
    pub mirror: Vec<MirrorSettings>,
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
pub fn read_broker_process(
    file: Option<&Path>,
    flags: BrokerFlags,
) -> Result<BrokerProcess, Failure> {
    let mut layers = Layers::default();
    layers.add_defaults(&BrokerProcess::default())?;
    layers.add_file(file)?;
    layers.add_variables("LOGFERRY__", |key| {
        !["job.", "client.", "target.", "admin."]
            .iter()
            .any(|of| key.starts_with(of))
    });
    layers.expand_client_files()?;
    layers.add_flag("--data-dir", "broker.data_dir", flags.data_dir)?;
    layers.add_flag("--listen", "broker.listen", flags.listen)?;
    let config = extract("broker", &layers, |config: &BrokerProcess| {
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
            .chain(needs_own_process(config))
            .collect()
    })?;
    Ok(BrokerProcess {
        broker: with_sizes_in_range(config.broker),
        ..config
    })
}

/// Returns the tables that the registry's protocol needs and the broker lacks.
fn wrong_in_registry(config: &BrokerProcess) -> impl Iterator<Item = ValidationError> {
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

/// Returns a mistake if the file's mirrors cannot run inside this broker.
fn needs_own_process(config: &BrokerProcess) -> Option<ValidationError> {
    if config.broker.cluster.is_some() && !config.mirror.is_empty() {
        return Some(ValidationError {
            key: "broker.cluster".to_owned(),
            what: "a member cannot run [[mirror]]; run `logferry mirror` beside the cluster, with the cluster as its [target]".to_owned(),
        });
    }
    let index = config.mirror.iter().position(|mirror| mirror.standby)?;
    Some(ValidationError {
        key: format!("mirror.{index}.standby"),
        what: "a mirror inside its target has no standby; remove the key, or run `logferry mirror` on two machines".to_owned(),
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

fn wrong_in(mirrors: &[MirrorSettings]) -> impl Iterator<Item = ValidationError> + use<> {
    let problems = mirrors::mistakes(mirrors).into_iter();
    problems.map(|(key, what)| ValidationError { key, what })
}

/// Reads the file of `logferry mirror`; `LOGFERRY__TARGET__BROKERS='["host:9092"]'` and `LOGFERRY__MIRROR` override it.
///
/// # Errors
/// Names all mistakes, each with its key and the file or variable.
pub fn read_mirror_process(file: &Path) -> Result<MirrorProcess, Failure> {
    let mut layers = Layers::default();
    layers.add_file(Some(file))?;
    layers.add_variables("LOGFERRY__", |key| {
        key == "mirror" || ["target.", "admin."].iter().any(|of| key.starts_with(of))
    });
    layers.expand_client_files()?;
    let extracted = extract("mirror", &layers, |file: &MirrorProcess| {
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
    });

    // A broker's file has `[[mirror]]` too, but no target.
    let has_target = file::read(file)?.contains_key("target");
    extracted.map_err(|failure| {
        if has_target {
            failure
        } else {
            failure.and_then_try(WITHOUT_TARGET)
        }
    })
}

const WITHOUT_TARGET: &str = "if this is a broker's file, start its mirrors with `logferry broker --config`, and set \
                              `broker.admin_listen` for `logferry mirror status`";

/// Reads the admin address from the file of a broker or of `logferry mirror`.
///
/// # Errors
/// Fails if the file is invalid or has no admin address.
pub fn read_admin_address(file: &Path) -> Result<String, Failure> {
    let is_brokers = file::read(file)?.contains_key("broker");
    let (address, key) = if is_brokers {
        let config = read_broker_process(Some(file), BrokerFlags::default())?;
        (config.broker.admin_listen, "broker.admin_listen")
    } else {
        let admin = read_mirror_process(file)?.admin;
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
