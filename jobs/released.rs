//! The items of release 0.7.0 that have successors. The product itself uses none of them.

#![deprecated(
    since = "0.8.0",
    note = "see \"Rust interface\" in docs/compatibility.md for the successor"
)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "the successors document these items"
)]
#![expect(deprecated, reason = "the released types of other crates")]

use std::path::Path;
use std::sync::Arc;

use broker_client::protocol::released_struct;
use broker_client::protocol::successor::Released;
use broker_client::{SaslConfig, TlsConfig};
use broker_registry::client::RegistryConfig;
use loader_pipeline::config::JobConfig;
use loader_pipeline::progress::Progress;

use crate::failure::Failure;
use crate::mirrors::MirrorSection;
use crate::{config, progress};

released_struct! {
    #[derive(Debug, Clone, PartialEq)]
    Config => config::BrokerFile: [Default, Serialize, Deserialize] {
        same { mirror: Vec<MirrorSection> }
        converted { broker: broker_server::Config, registry: Option<RegistrySection> }
        blank |_| Default::default();
    }

    #[derive(Debug, Clone, PartialEq, Eq)]
    RegistrySection => config::EmbeddedRegistryConfig: [Default, Serialize, Deserialize] {
        same { listen: String, topic: String, brokers: Vec<String>, tls: Option<TlsConfig>, sasl: Option<SaslConfig> }
        blank |_| Default::default();
    }

    #[derive(Debug, Clone, PartialEq, Eq)]
    Security => config::ClientFile: [Default, Serialize, Deserialize] {
        same { tls: Option<TlsConfig>, sasl: Option<SaslConfig>, zookeeper_tls: Option<TlsConfig> }
        converted { registry: Option<RegistryConfig> }
        blank |_| Default::default();
    }
}

pub fn read_client(file: Option<&Path>) -> Result<Security, Failure> {
    Released::exact(config::read_client_file(file)?).map_err(Failure::usage)
}

pub fn read_broker(file: Option<&Path>, flags: config::BrokerFlags) -> Result<Config, Failure> {
    Released::exact(config::read_broker_file(file, flags)?).map_err(Failure::usage)
}

pub fn read_job(file: &Path) -> Result<JobConfig, Failure> {
    let mut job = config::read_job_file(file)?;
    // The released type has only the list of columns, which is empty then.
    job.schema_omits_columns = false;
    Released::exact(job).map_err(Failure::usage)
}

#[must_use]
pub fn for_stderr(json: bool) -> Arc<dyn Progress> {
    Arc::new(progress::on_stderr(json))
}

/// Returns no mistake, because every target takes `rename`.
#[must_use]
pub fn renamed(_sections: &[MirrorSection]) -> Option<(String, String)> {
    None
}
