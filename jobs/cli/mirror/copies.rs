//! Copies that are named on a command line.

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use clap::Args;
use mirror::Selection;

use crate::cli::Brokers;
use crate::failure::Failure;
use crate::text::shell_quoted;

/// The arguments that select mirrored topics in a logferry cluster.
#[derive(Debug, Args)]
pub(super) struct CopyArgs {
    /// Mirrored topics in the logferry cluster at `--brokers`; `*` matches any characters.
    #[arg(required = true)]
    topics: Vec<String>,
    #[command(flatten)]
    brokers: Brokers,
}

impl CopyArgs {
    /// Connects to the cluster and returns the matching names, in order.
    ///
    /// # Errors
    /// Fails if a name or pattern matches no copy.
    pub(super) async fn find(&self) -> Result<(Client, Vec<TopicName>), Failure> {
        let selection = Selection::new(&self.topics, &[]).map_err(Failure::usage)?;
        let client = self.brokers.connect().await?;
        let mut found = client.topics(None).await?;
        found.retain(|topic| selection.takes(topic));
        found.sort_by(|one, next| one.name.cmp(&next.name));
        let mut copies = Vec::new();
        for topic in found {
            if client.topic_config(&topic.name, MIRROR).await?.is_some() {
                copies.push(topic);
            }
        }
        if let Some(name) = selection.unmet(&copies).first() {
            let what = format!("{name} is not a mirrored topic in the cluster at --brokers");
            let remedy = "give --brokers the logferry cluster that has the copies; `logferry mirror list` with the same --brokers lists them";
            return Err(Failure::usage(what).try_this(remedy));
        }
        let names = copies.into_iter().map(|topic| topic.name);
        Ok((client, names.collect()))
    }

    /// Returns the `--brokers …` arguments for a suggested command.
    pub(super) fn brokers(&self) -> String {
        let config = self.brokers.client_config.as_ref();
        let config = config
            .map(|file| format!(" --client-config {}", shell_quoted(&file.to_string_lossy())));
        let brokers = shell_quoted(
            &self
                .brokers
                .config()
                .unwrap_or_default()
                .bootstrap
                .join(","),
        );
        format!("--brokers {brokers}{}", config.unwrap_or_default())
    }
}
