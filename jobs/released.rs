//! The items of earlier releases that have successors. The product itself uses none of them.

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

use broker_client::protocol::ids::{InvalidTopicName, TopicName};
use broker_client::protocol::released_struct;
use broker_client::protocol::successor::Released;
use broker_client::{Client, ClientConfig};
use broker_client::{SaslConfig, TlsConfig};
use broker_registry::client::RegistryConfig;
use bytesize::ByteSize;
use loader_pipeline::config::JobConfig;
use loader_pipeline::job::StartAt;
use loader_pipeline::progress::Progress;
use mirror_targets::Naming;
use tokio_util::sync::CancellationToken;

use crate::failure::Failure;
use crate::mirrors::{self, AdminSection, MirrorPages, MirrorSettings, TargetSection};
use crate::{config, progress};

released_struct! {
    #[derive(Debug, Clone, PartialEq)]
    MirrorSection => MirrorSettings: [Serialize, Deserialize] {
        same {
            brokers: Vec<String>, topics: Vec<String>, exclude: Vec<String>, follow_log_start: bool, sync_configs: bool,
            start: StartAt, sync_groups: Vec<String>, max_bytes_per_second: Option<ByteSize>, rename: Option<String>,
            tls: Option<TlsConfig>, sasl: Option<SaslConfig>,
        }
        blank |_| MirrorSettings::new(Vec::new(), Vec::new());
    }

    #[derive(Debug, Clone, PartialEq)]
    MirrorFile => config::MirrorProcess: [Serialize, Deserialize] {
        same { target: TargetSection, admin: Option<AdminSection> }
        converted { mirror: Vec<MirrorSection> }
        blank |old| config::MirrorProcess { target: old.target.clone(), mirror: Vec::new(), admin: None };
    }

    #[derive(Debug, Clone, PartialEq)]
    #[non_exhaustive]
    BrokerFile => config::BrokerProcess: [Default, Serialize, Deserialize] {
        same { broker: broker_server::BrokerConfig, registry: Option<config::EmbeddedRegistryConfig> }
        converted { mirror: Vec<MirrorSection> }
        blank |_| Default::default();
    }

    #[derive(Debug, Clone, PartialEq)]
    Config => config::BrokerProcess: [Default, Serialize, Deserialize] {
        same {}
        converted { broker: broker_server::Config, mirror: Vec<MirrorSection>, registry: Option<RegistrySection> }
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
    Released::exact(config::read_broker_process(file, flags)?).map_err(Failure::usage)
}

pub fn read_broker_file(
    file: Option<&Path>,
    flags: config::BrokerFlags,
) -> Result<BrokerFile, Failure> {
    Released::exact(config::read_broker_process(file, flags)?).map_err(Failure::usage)
}

pub fn read_mirror(file: &Path) -> Result<MirrorFile, Failure> {
    Released::exact(config::read_mirror_process(file)?).map_err(Failure::usage)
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

#[must_use]
pub fn problems(sections: &[MirrorSection]) -> Vec<(String, String)> {
    mirrors::mistakes(&sections.to_vec().successor())
}

impl MirrorSection {
    #[must_use]
    pub fn client_config(&self) -> ClientConfig {
        self.successor().client_config()
    }
}

impl Naming for MirrorSection {
    fn name_of_copy(&self, topic: &TopicName) -> Result<TopicName, InvalidTopicName> {
        self.successor().name_of_copy(topic)
    }
}

pub mod embedded {
    use super::{CancellationToken, MirrorSection, Released, mirrors};

    pub async fn run(
        sections: Vec<MirrorSection>,
        target: impl Fn(String) -> broker_server::MirrorTarget,
        stop: CancellationToken,
    ) {
        mirrors::run_in_broker(sections.successor(), target, stop).await;
    }
}

pub mod kafka {
    pub use mirror_targets::{Kafka, KafkaPartition};

    use super::{CancellationToken, Client, MirrorPages, MirrorSection, Released, mirrors};

    pub async fn run(
        sections: Vec<MirrorSection>,
        target: Client,
        cluster_id: String,
        pages: &MirrorPages,
        stop: CancellationToken,
    ) {
        mirrors::run_into_kafka(sections.successor(), target, cluster_id, pages, stop).await;
    }
}

pub mod remote {
    use super::{CancellationToken, Client, MirrorPages, MirrorSection, Released, mirrors};

    pub async fn run(
        sections: Vec<MirrorSection>,
        target: Client,
        cluster_id: String,
        pages: &MirrorPages,
        stop: CancellationToken,
    ) {
        mirrors::run_into_logferry(sections.successor(), target, cluster_id, pages, stop).await;
    }
}
