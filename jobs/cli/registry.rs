//! `logferry registry`

use broker_client::protocol::ids::TopicName;
use broker_registry::server::{DEFAULT_LISTEN, DEFAULT_TOPIC, Server};
use clap::Args;

use super::Brokers;
use crate::failure::Outcome;
use crate::shutdown;

/// Run a schema registry that Confluent's clients can use.
///
/// The registry stores everything in one topic, in Confluent's format. It checks the compatibility of Avro schemas;
/// JSON Schema and Protobuf are stored and served, and compared only for equality. It has no authentication. See
/// `logferry docs registry`.
#[derive(Debug, Args)]
pub(super) struct RegistryCommand {
    /// Address to listen on.
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_LISTEN)]
    listen: String,
    /// Topic that holds the schemas; it is created if it does not exist.
    #[arg(long, default_value = DEFAULT_TOPIC)]
    topic: TopicName,
    #[command(flatten)]
    brokers: Brokers,
}

impl RegistryCommand {
    pub(super) async fn run(self) -> Outcome {
        let brokers = self.brokers.config()?;
        let stop = shutdown::on_signal()?;
        Server::bind(&self.listen)
            .await?
            .serve(brokers, self.topic, stop)
            .await?;
        Ok(None)
    }
}
