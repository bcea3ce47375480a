//! `logferry mirror promote`

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{MIRROR, MIRROR_PAUSED, MIRROR_RETENTION};
use broker_client::{Client, IsolationLevel, OffsetSpec, TopicSetting};
use clap::Args;
use loader_job::Worst;
use tokio::time::timeout;

use super::copies::CopyArgs;
use crate::cli::topics::existing;
use crate::cli::{out, warn};
use crate::failure::{Failure, Outcome};
use crate::text::counted;

/// The limit of a lookup that is only for information.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Turn copies into ordinary topics: producers may write to them, and mirrors skip them until `demote`.
///
/// For each partition, it prints the offset from which the source may have records that the copy lacks, and what is
/// known to be missing. `recover` fetches them once the source is back.
///
/// A copy that followed its source's deletions keeps its records for ever once promoted. The output shows the
/// command that restores the source's retention.
#[derive(Debug, Args)]
pub(super) struct Promote {
    #[command(flatten)]
    copies: CopyArgs,
}

impl Promote {
    pub(super) async fn run(self) -> Outcome {
        let (client, topics) = self.copies.find().await?;
        let mut worst = Worst::default();
        for topic in &topics {
            let settings = client.topic_settings(topic).await?;
            let value = |name| TopicSetting::value_in(&settings, name);
            if TopicSetting::is_being_restored(&settings) {
                worst.add(Err(Failure::usage(format!(
                    "{topic} is only partly restored"
                ))
                .try_this("repeat `logferry restore`, or delete the topic")));
                continue;
            }
            let ends = CopyEnds::read(&client, topic).await?;
            client.alter_topic_config(topic, &[(MIRROR, None)]).await?;
            out::line(&format!("{topic} now accepts producers"))?;
            ends.print(topic, &self.copies.brokers())?;
            if value(MIRROR_PAUSED) == Some("true") {
                warn(&format!(
                    "{topic} was paused, so it lacks all that its source has taken since"
                ));
            }
            let Some(retention) = retention(value(MIRROR_RETENTION).unwrap_or_default()) else {
                warn(&format!(
                    "{topic} keeps its records for ever, and its setting {MIRROR_RETENTION} is not valid: \
                     set retention.ms and retention.bytes with `logferry topics config`"
                ));
                continue;
            };
            if !retention.is_empty() {
                let brokers = self.copies.brokers();
                out::lines([
                    "  it keeps its records for ever; to give it the same retention as its source, run:",
                    &format!("  logferry topics config {topic} {brokers}{retention}"),
                ])?;
            }
        }
        worst.outcome()
    }
}

/// The ends of a copy's partitions just before its promotion. A partition without a leader has none.
struct CopyEnds {
    partitions: Vec<i32>,
    high_watermarks: BTreeMap<i32, i64>,
    /// The starts of the oldest open transactions, which the promotion aborts and the source may commit.
    stable_offsets: BTreeMap<i32, i64>,
    known_lags: BTreeMap<i32, i64>,
}

impl CopyEnds {
    async fn read(client: &Client, topic: &TopicName) -> Result<Self, Failure> {
        let found = existing(client, topic).await?.partitions;
        let led = found.iter().filter(|one| one.leader.is_some());
        let led: Vec<i32> = led.map(|one| one.partition).collect();
        // Nothing that is only for information may keep an operator from failing over.
        let ends = async |isolation| -> BTreeMap<i32, i64> {
            let listed = client.list_offsets(topic, &led, OffsetSpec::Latest, isolation);
            let listed = timeout(LOOKUP_TIMEOUT, listed)
                .await
                .into_iter()
                .flatten()
                .flatten();
            listed
                .filter_map(|(partition, end)| Some((partition, end.ok()?.offset)))
                .collect()
        };
        let stable_offsets = ends(IsolationLevel::ReadCommitted).await;
        let high_watermarks = ends(IsolationLevel::ReadUncommitted).await;
        let known_lags = timeout(
            LOOKUP_TIMEOUT,
            mirror::noted_lags(client, topic, &high_watermarks),
        )
        .await;
        Ok(Self {
            partitions: found.iter().map(|one| one.partition).collect(),
            high_watermarks,
            stable_offsets,
            known_lags: known_lags.ok().and_then(Result::ok).unwrap_or_default(),
        })
    }

    fn print(&self, topic: &TopicName, brokers: &str) -> std::io::Result<()> {
        let mut starts = Vec::new();
        for partition in &self.partitions {
            let (Some(end), Some(stable)) = (
                self.high_watermarks.get(partition),
                self.stable_offsets.get(partition),
            ) else {
                out::line(&format!(
                    "  partition {partition}: its end is unknown, because no leader answered"
                ))?;
                continue;
            };
            let missing = match self.known_lags.get(partition) {
                Some(lag) => format!("the source had at least {} more", counted(*lag, "offset")),
                None => "the source may have more".to_owned(),
            };
            out::line(&format!(
                "  partition {partition}: copied up to offset {end}, {missing}; recover from offset {stable}"
            ))?;
            starts.push(format!("{partition}:{stable}"));
        }
        let from = if starts.is_empty() {
            String::new()
        } else {
            format!(" --from {}", starts.join(","))
        };
        out::line(&format!(
            "  once the source is back: logferry mirror recover {topic} {brokers}{from} --source BROKERS"
        ))
    }
}

/// Returns the arguments that set the noted retention: ` --set retention.ms=604800000`.
///
/// Clients can write the note, and operators paste the result into a shell. So the result is `None` unless
/// the note holds only known names with whole numbers.
fn retention(noted: &str) -> Option<String> {
    let mut arguments = String::new();
    for setting in noted.split(',').filter(|setting| !setting.is_empty()) {
        let (name @ ("retention.bytes" | "retention.ms"), value) = setting.split_once('=')? else {
            return None;
        };
        let value: i64 = value.parse().ok()?;
        if value >= 0 {
            arguments.push_str(&format!(" --set {name}={value}"));
        }
    }
    Some(arguments)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_names_with_whole_numbers_reach_the_printed_command() {
        let printed = retention("retention.bytes=-1,retention.ms=5");
        assert_eq!(printed.as_deref(), Some(" --set retention.ms=5"));
        assert_eq!(retention("").as_deref(), Some(""));
        for noted in [
            "retention.ms=1; echo x",
            "segment.ms=1",
            "retention.ms=1,$HOME",
        ] {
            assert_eq!(retention(noted), None, "{noted}");
        }
    }
}
