//! The arguments and the file with which a command reaches a cluster.

use std::path::{Path, PathBuf};

use broker_client::{Client, ClientConfig, SaslConfig, TlsConfig};
use broker_credentials::Properties;
use broker_registry::client::RegistrySettings;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser};
use loader_job::Failure;
use loader_job::config::{Layers, extract};
use serde::{Deserialize, Serialize};

/// The default of `--brokers`.
pub const DEFAULT_BROKERS: &str = "127.0.0.1:9092";

/// The arguments that name a cluster.
#[derive(Debug, Args)]
pub struct Brokers {
    /// Bootstrap brokers, `host:port`, separated by commas [default: the brokers in --client-config, or 127.0.0.1:9092].
    #[arg(
        long,
        short,
        env = "LOGFERRY_BROKERS",
        alias = "bootstrap-server",
        global = true
    )]
    pub brokers: Option<String>,
    /// File for secured brokers and a schema registry: TOML, or the properties of Kafka's clients.
    #[arg(long, alias = "command-config",
        env = "LOGFERRY_CLIENT_CONFIG",
        value_parser = OsStringValueParser::new().map(PathBuf::from),
        value_name = "FILE",
        global = true
    )]
    pub client_config: Option<PathBuf>,
}

impl Brokers {
    pub async fn connect(&self) -> Result<Client, Failure> {
        self.connect_for(ClientConfig::default().max_batch_bytes)
            .await
    }

    /// Connects a client that accepts batches of up to `max_batch_bytes`.
    pub async fn connect_for(&self, max_batch_bytes: usize) -> Result<Client, Failure> {
        Ok(Client::connect(ClientConfig {
            max_batch_bytes,
            ..self.config()?
        })
        .await?)
    }

    pub fn security(&self) -> Result<ClientFile, Failure> {
        let file = self.client_config.as_deref();
        read_client_file(file.filter(|file| !file.as_os_str().is_empty()))
    }

    /// Returns the absolute path and the content of `--client-config`, if it has Kafka's properties.
    pub fn properties(&self) -> Option<(PathBuf, ClientFile)> {
        let path = self
            .client_config
            .as_deref()
            .filter(|path| matches!(Properties::detect(path), Ok(Some(_))))?;
        std::path::absolute(path).ok().zip(self.security().ok())
    }

    pub fn config(&self) -> Result<ClientConfig, Failure> {
        let ClientFile {
            brokers, tls, sasl, ..
        } = self.security()?;
        let brokers = match &self.brokers {
            // An empty variable counts as unset.
            Some(named) if !(named.is_empty() && is_set_empty("LOGFERRY_BROKERS")) => named,
            _ if brokers.is_empty() => DEFAULT_BROKERS,
            _ => &brokers.join(","),
        };
        Ok(ClientConfig {
            tls,
            sasl,
            ..ClientConfig::new(brokers)
        })
    }
}

/// Returns true if a variable is set and empty.
#[must_use]
pub fn is_set_empty(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| value.is_empty())
}

/// The security settings of the small commands (`--client-config`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ClientFile {
    /// The default of `--brokers`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<String>,
    /// TLS to the brokers. Without the table: plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsConfig>,
    /// Name and password for the brokers. Without the table: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sasl: Option<SaslConfig>,
    /// The source of schemas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registry: Option<RegistrySettings>,
    /// TLS to the ZooKeeper of `cat --zookeeper`. Without the table: plaintext.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zookeeper_tls: Option<TlsConfig>,
}

/// Reads a client configuration; `LOGFERRY__CLIENT__SASL__PASSWORD='"…"'` overrides the file.
///
/// # Errors
/// Names the key and the file or variable, never a secret.
pub fn read_client_file(file: Option<&Path>) -> Result<ClientFile, Failure> {
    let mut layers = Layers::default();
    if let Some(file) = file {
        layers.add_client_file(file)?;
    }
    layers.add_variables("LOGFERRY__CLIENT__", |_| true);
    extract("client", &layers, |_| Vec::new())
}
