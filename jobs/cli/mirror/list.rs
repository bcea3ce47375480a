//! `logferry mirror list`

use broker_client::manage::Listing;
use broker_client::protocol::copies::{CopyGaps, Freshness};
use broker_client::protocol::topic_settings::{
    MIRROR, MIRROR_GAPS, MIRROR_PAUSED, RESTORE_SOURCE_PREFIX,
};
use broker_client::{Client, IsolationLevel, OffsetSpec, Retention, TopicMetadata, TopicSetting};
use broker_common::quantity::Period;
use bytesize::ByteSize;
use clap::Args;
use futures::{StreamExt, stream};
use loader_pipeline::now_ms;
use logferry_common::brokers::Brokers;
use serde::Serialize;

use crate::cli::{omissions::Omissions, out};
use crate::failure::{Failure, Outcome};
use crate::text::time;

const MAX_CONCURRENT_TOPICS: usize = 16;

/// List the copies in a logferry cluster, with their freshness and their retention.
///
/// It needs no running mirror, and so also shows copies whose source topic or datacentre is gone.
#[derive(Debug, Args)]
pub(super) struct MirrorList {
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    brokers: Brokers,
}

#[derive(Debug, Default, Serialize)]
struct CopyList {
    copies: Vec<CopyRow>,
    incomplete: Omissions,
}

#[derive(Debug, Serialize)]
struct CopyRow {
    topic: String,
    source_cluster: String,
    state: &'static str,
    /// Null if no mirror has reported on one of its partitions.
    complete_until_ms: Option<i64>,
    retention_ms: Option<i64>,
    retention_bytes: Option<i64>,
    follows_source: bool,
    /// The offsets that were lost, each as `TOPIC-PARTITION@START..END`.
    gaps: Vec<String>,
}

impl MirrorList {
    pub(super) async fn run(self) -> Outcome {
        let (client, mut list) = (self.brokers.connect().await?, CopyList::default());
        list.incomplete.check_rights(&client, Listing::Topics).await;
        let mut topics = client.topics(None).await?;
        topics.retain(|topic| !topic.internal);
        topics.sort_by(|one, next| one.name.cmp(&next.name));
        let mut rows = stream::iter(&topics)
            .map(|topic| CopyRow::read(&client, topic))
            .buffered(MAX_CONCURRENT_TOPICS);
        while let Some(row) = rows.next().await {
            list.copies.extend(list.incomplete.note(row).flatten());
        }
        out::json_or(self.json, &list, || list.print())?;
        list.incomplete.outcome()
    }
}

impl CopyList {
    fn print(&self) -> std::io::Result<()> {
        let rows = self.copies.iter().map(|row| {
            [
                row.topic.clone(),
                row.source_cluster.clone(),
                row.state.to_owned(),
                row.complete_until_ms
                    .map_or_else(|| "unknown".to_owned(), |ms| time(Some(ms))),
                row.retention_in_words(),
            ]
        });
        out::table(["COPY", "SOURCE", "STATE", "COMPLETE UNTIL", "KEEPS"], rows)?;
        for gap in self.copies.iter().flat_map(|row| &row.gaps) {
            out::line(&format!("lost before they were copied: {gap}"))?;
        }
        let (restoring, copies): (Vec<_>, Vec<_>) = self
            .copies
            .iter()
            .partition(|row| row.source_cluster.starts_with(RESTORE_SOURCE_PREFIX));
        for row in restoring {
            out::line(&format!(
                "{} is only partly restored; let `logferry restore` finish, or repeat it",
                row.topic
            ))?;
        }
        if copies.iter().any(|row| row.state == "stale") {
            out::line(
                "`logferry mirror status` says why a copy is stale; run `logferry mirror promote` only if its source is gone for good",
            )?;
        }
        Ok(())
    }
}

impl CopyRow {
    /// Returns `None` for a topic that is no copy.
    async fn read(client: &Client, topic: &TopicMetadata) -> Result<Option<Self>, Failure> {
        let settings = client.topic_settings(&topic.name).await?;
        let value = |name| TopicSetting::value_in(&settings, name);
        let Some(source) = value(MIRROR) else {
            return Ok(None);
        };
        let led = Vec::from_iter(
            topic
                .partitions
                .iter()
                .filter(|one| one.leader.is_some())
                .map(|one| one.partition),
        );
        let ends = client
            .list_offsets(
                &topic.name,
                &led,
                OffsetSpec::Latest,
                IsolationLevel::ReadUncommitted,
            )
            .await?;
        let of_partitions = topic.partitions.iter().map(|one| {
            Freshness::from_timestamp(ends.get(&one.partition)?.as_ref().ok()?.timestamp)
        });
        let (freshness, retention) = (
            of_partitions.min().flatten().unwrap_or_default(),
            Retention::of(&settings),
        );
        let gaps = CopyGaps::from_setting(value(MIRROR_GAPS));
        let gaps = gaps
            .as_slice()
            .iter()
            .map(|gap| format!("{}-{gap}", topic.name));
        Ok(Some(Self {
            topic: topic.name.to_string(),
            source_cluster: source.to_owned(),
            state: match freshness.is_stale(now_ms()) {
                _ if value(MIRROR_PAUSED) == Some("true") => "paused",
                true => "stale",
                false => "current",
            },
            complete_until_ms: freshness.time_ms(),
            retention_ms: retention.ms,
            retention_bytes: retention.bytes,
            follows_source: retention.follows_source,
            gaps: gaps.collect(),
        }))
    }

    fn retention_in_words(&self) -> String {
        let age = self.retention_ms.map(|ms| Period::from_ms(ms).to_string());
        let size = self
            .retention_bytes
            .map(|bytes| format!("{} per partition", ByteSize(bytes.unsigned_abs())));
        let limits = Vec::from_iter(age.into_iter().chain(size)).join(" or ");
        match (self.follows_source, self.state) {
            _ if limits.is_empty() => "for ever".to_owned(),
            (false, _) => limits,
            (true, "current") => format!("{limits}, as its source"),
            (true, _) => format!("for ever, or {limits} once it is mirrored again"),
        }
    }
}
