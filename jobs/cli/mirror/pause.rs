//! `logferry mirror pause` and `resume`. Both change a topic setting, so they apply to any mirror and survive
//! restarts.

use broker_client::protocol::copies::Freshness;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{
    MIRROR_ACCEPT_GAPS, MIRROR_ACCEPTED_ENDS, MIRROR_PAUSED,
};
use broker_client::{
    Client, IsolationLevel, ListedOffset, OffsetSpec, Retention, TopicMetadata, TopicSetting,
};
use clap::Args;
use loader_pipeline::now_ms;

use super::copies::CopyArgs;
use crate::cli::change::DryRunFlag;
use crate::cli::topics::existing;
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

/// Resume paused topics from the end of each copy. This also acknowledges the gaps that the copies already have.
#[derive(Debug, Args)]
pub(super) struct Resume {
    #[command(flatten)]
    copies: CopyArgs,
    /// Continue even if the source deleted records before they were copied; the copy will lack them. Applies
    /// until the next `resume` without this flag; each later loss raises an alert.
    #[arg(long)]
    accept_gaps: bool,
    #[command(flatten)]
    mode: DryRunFlag,
}

impl Pause {
    pub(super) async fn run(self) -> Outcome {
        let (client, topics) = self.copies.find().await?;
        for topic in &topics {
            client
                .alter_topic_config(topic, &[(MIRROR_PAUSED, Some("true"))])
                .await?;
            out::line(&format!("{topic} is paused"))?;
        }
        Ok(None)
    }
}

impl Resume {
    pub(super) async fn run(self) -> Outcome {
        let (client, topics) = self.copies.find().await?;
        for topic in &topics {
            let settings = client.topic_settings(topic).await?;
            if self.accept_gaps && Retention::of(&settings).follows_source {
                warn(&format!(
                    "{topic} deletes what its source has deleted, so it loses all records before a gap, loaded or not; to keep them, first set `retention` in its [[mirror]] and restart the mirror"
                ));
            }

            let accepted_ends = if self.accept_gaps {
                let metadata = existing(&client, topic).await?;
                let stable =
                    latest_offsets(&client, &metadata, IsolationLevel::ReadCommitted).await?;
                let ends =
                    latest_offsets(&client, &metadata, IsolationLevel::ReadUncommitted).await?;
                warn_of_aborts(topic, &stable, &ends);
                Some(accepted_ends(&ends))
            } else {
                None
            };

            if self.mode.dry_run {
                out::line(&format!("{topic} would be resumed"))?;
            } else {
                self.resume(&client, topic, &settings, accepted_ends.as_deref())
                    .await?;
            }
            for gap in mirror::unconfirmed_gaps(&settings) {
                out::line(&format!("  it has lost {topic}-{gap}"))?;
            }
        }
        Ok(None)
    }

    async fn resume(
        &self,
        client: &Client,
        topic: &TopicName,
        settings: &[TopicSetting],
        accepted_ends: Option<&str>,
    ) -> Result<(), Failure> {
        let mut changes = vec![
            (MIRROR_PAUSED, None),
            (MIRROR_ACCEPT_GAPS, self.accept_gaps.then_some("true")),
        ];
        // Brokers before 0.10.0 lack this setting.
        if TopicSetting::value_in(settings, MIRROR_ACCEPTED_ENDS).is_some() {
            changes.push((MIRROR_ACCEPTED_ENDS, accepted_ends));
        }
        client.alter_topic_config(topic, &changes).await?;

        let gaps = if self.accept_gaps {
            ", and may have gaps"
        } else {
            ""
        };
        Ok(out::line(&format!("{topic} is resumed{gaps}"))?)
    }
}

/// Names the open transactions, whose outcome may lie in a gap.
fn warn_of_aborts(
    topic: &TopicName,
    stable: &[Option<ListedOffset>],
    ends: &[Option<ListedOffset>],
) {
    for (partition, offsets) in stable.iter().zip(ends).enumerate() {
        if let (Some(stable), Some(end)) = offsets
            && stable.offset < end.offset
        {
            warn(&format!(
                "{topic}-{partition} may have a transaction open since offset {}; a gap aborts it, so its records are lost too",
                stable.offset
            ));
        }
    }
}

/// Returns the end of each partition that has a leader.
async fn latest_offsets(
    client: &Client,
    topic: &TopicMetadata,
    isolation: IsolationLevel,
) -> Result<Vec<Option<ListedOffset>>, Failure> {
    let partitions = &topic.partitions;
    let led = partitions.iter().filter(|one| one.leader.is_some());
    let led: Vec<i32> = led.map(|one| one.partition).collect();
    let mut listed = client
        .list_offsets(&topic.name, &led, OffsetSpec::Latest, isolation)
        .await?;
    Ok((0..)
        .take(partitions.len())
        .map(|partition| listed.remove(&partition)?.ok())
        .collect())
}

/// Returns the value of [`MIRROR_ACCEPTED_ENDS`]. A partition without a leader gets 0, so its gap raises an alert.
fn accepted_ends(listed: &[Option<ListedOffset>]) -> String {
    // Beside a partition that has stopped, one that is current has lost nothing yet, so a gap at its end is a later loss.
    let is_stale = |end: &ListedOffset| {
        Freshness::from_timestamp(end.timestamp)
            .unwrap_or_default()
            .is_stale(now_ms())
    };
    let has_stopped = listed.iter().flatten().any(is_stale);
    let ends = listed.iter().map(|end| match end {
        Some(end) if has_stopped && !is_stale(end) => (end.offset - 1).max(0).to_string(),
        Some(end) => end.offset.to_string(),
        None => "0".to_owned(),
    });
    ends.collect::<Vec<_>>().join(",")
}
