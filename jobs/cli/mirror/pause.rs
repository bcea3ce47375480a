//! `logferry mirror pause` and `resume`. Both change a topic setting, so they apply to any mirror and survive
//! restarts.

use broker_client::Retention;
use broker_client::protocol::topic_settings::{MIRROR_ACCEPT_GAPS, MIRROR_PAUSED};
use clap::Args;

use super::copies::CopyArgs;
use crate::cli::change::DryRunFlag;
use crate::cli::{out, warn};
use crate::failure::{Failure, Outcome};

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
    #[command(flatten)]
    mode: DryRunFlag,
}

impl Pause {
    pub(super) async fn run(self) -> Outcome {
        let changes = [(MIRROR_PAUSED, Some("true"))];
        set(&self.copies, &changes, "is paused").await
    }
}

impl Resume {
    pub(super) async fn run(self) -> Outcome {
        if self.accept_gaps {
            warn_of_deletions(&self.copies).await?;
        }
        if self.mode.dry_run {
            return set(&self.copies, &[], "would be resumed").await;
        }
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

/// Warns of the copies that lose their records before a gap, because they follow their source's log start.
async fn warn_of_deletions(copies: &CopyArgs) -> Result<(), Failure> {
    let (client, topics) = copies.find().await?;
    for topic in &topics {
        if Retention::of(&client.topic_settings(topic).await?).follows_source {
            warn(&format!(
                "{topic} deletes what its source has deleted, so it loses all records before a gap, loaded or not; to keep them, first set `retention` in its [[mirror]] and restart the mirror"
            ));
        }
    }
    Ok(())
}

/// Resolves all names, then changes the settings of each copy.
async fn set(copies: &CopyArgs, changes: &[(&str, Option<&str>)], done: &str) -> Outcome {
    let (client, topics) = copies.find().await?;
    for topic in &topics {
        if !changes.is_empty() {
            client.alter_topic_config(topic, changes).await?;
        }
        out::line(&format!("{topic} {done}"))?;
    }
    Ok(None)
}
