//! `logferry mirror pause` and `resume`. Both change a topic setting, so they apply to any mirror and survive
//! restarts.

use broker_client::protocol::topic_settings::{MIRROR_ACCEPT_GAPS, MIRROR_PAUSED};
use clap::Args;

use super::copies::CopyArgs;
use crate::cli::out;
use crate::failure::Outcome;

/// Pause the copying of topics until `resume`; their mirrors notice within ten seconds.
///
/// To pause a mirror into another Kafka cluster, stop its process.
#[derive(Debug, Args)]
pub(super) struct Pause {
    #[command(flatten)]
    copies: CopyArgs,
}

/// Resume paused topics from the end of each copy.
#[derive(Debug, Args)]
pub(super) struct Resume {
    #[command(flatten)]
    copies: CopyArgs,
    /// Continue even if the source deleted records before they were copied; the copy will lack them. Applies
    /// until the next `resume` without this flag.
    #[arg(long)]
    accept_gaps: bool,
}

impl Pause {
    pub(super) async fn run(self) -> Outcome {
        let changes = [(MIRROR_PAUSED, Some("true"))];
        set(&self.copies, &changes, "is paused").await
    }
}

impl Resume {
    pub(super) async fn run(self) -> Outcome {
        let accepts = self.accept_gaps.then_some("true");
        let changes = [(MIRROR_PAUSED, None), (MIRROR_ACCEPT_GAPS, accepts)];
        let done = if self.accept_gaps {
            "is resumed, and may have gaps"
        } else {
            "is resumed"
        };
        set(&self.copies, &changes, done).await
    }
}

/// Resolves all names, then changes the settings of each copy.
async fn set(copies: &CopyArgs, changes: &[(&str, Option<&str>)], done: &str) -> Outcome {
    let (client, topics) = copies.find().await?;
    for topic in &topics {
        client.alter_topic_config(topic, changes).await?;
        out::line(&format!("{topic} {done}"))?;
    }
    Ok(None)
}
