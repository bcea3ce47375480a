//! The source of copies, named on a command line.

use std::path::PathBuf;

use broker_client::Client;
use clap::Args;
use clap::builder::{OsStringValueParser, TypedValueParser as _};
use mirror::LARGEST_BATCH;

use crate::cli::Brokers;
use crate::failure::Failure;

/// The arguments that name a source cluster.
#[derive(Debug, Args)]
pub(super) struct SourceArgs {
    /// Bootstrap brokers of the source, `host:port`, separated by commas.
    #[arg(long, value_name = "BROKERS")]
    source: String,
    /// Client file for the source.
    #[arg(long, value_parser = OsStringValueParser::new().map(PathBuf::from), value_name = "FILE")]
    source_client_config: Option<PathBuf>,
}

impl SourceArgs {
    /// Connects a client that can read the largest mirrored batch.
    pub(super) async fn connect(&self) -> Result<Client, Failure> {
        let brokers = Brokers {
            brokers: Some(self.source.clone()),
            client_config: self.source_client_config.clone(),
        };
        brokers.connect_for(LARGEST_BATCH).await
    }
}
