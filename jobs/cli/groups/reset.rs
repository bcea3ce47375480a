//! `logferry groups reset`

use std::collections::{BTreeMap, BTreeSet};

use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Error, OffsetSpec};
use clap::Args;
use logferry_common::position::Position;
use serde_json::json;

use super::{ISOLATION, lag, refuse_members, unknown};
use crate::cli::change::ExecuteFlag;
use crate::cli::omissions::Omissions;
use crate::cli::warn;
use crate::failure::{Failure, Outcome};

#[derive(Debug, Args)]
pub(super) struct Reset {
    /// Group. With --topic, it need not exist yet.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    group: String,
    /// Next record to read: `earliest`, `latest`, an offset, an RFC 3339 time, a time before now such as -1h, or a day
    /// such as 2026-11-30 or `today`, which begins at midnight UTC.
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Position,
    /// Reset this topic; may be repeated [default: those in which the group has an offset].
    #[arg(long)]
    topic: Vec<TopicName>,
    /// Reset only this partition; may be repeated [default: all].
    #[arg(long, short, requires = "topic")]
    partition: Vec<i32>,
    #[command(flatten)]
    change: ExecuteFlag,
}

impl Reset {
    pub(super) async fn run(self, client: &Client, json: bool) -> Outcome {
        let group = &self.group;
        match client.describe_group(group).await? {
            Some(described) => refuse_members(group, &described)?,
            None if self.topic.is_empty() => {
                return Err(unknown(group).and_then_try("--topic creates one"));
            }
            None => warn(&format!(
                "group `{group}` does not exist; the reset creates it"
            )),
        }
        let before = client.group_offsets_at(group, ISOLATION).await?;
        let mut topics = BTreeSet::from_iter(&self.topic);
        if topics.is_empty() {
            let mut omissions = Omissions::default();
            omissions.check_rights(client, Listing::Topics).await;
            omissions
                .refuse()
                .map_err(|omission| omission.and_then_try("or name the topics with --topic"))?;
            topics.extend(before.keys().map(|(topic, _)| topic));
        }
        // Every offset is known before the first is committed.
        let mut plan = Vec::new();
        for topic in topics {
            plan.push((topic, self.targets(client, topic).await?));
        }
        let (mut lines, mut partitions, mut outcome) = (Vec::new(), Vec::new(), Ok(None));
        for (topic, targets) in plan {
            if self.change.execute
                && let Err(error) = client.commit_offsets(group, topic, &targets).await
            {
                outcome =
                    Err(Failure::from(error)
                        .concerning(format!("the reset stopped at topic {topic}")));
                break;
            }
            for (partition, to) in targets {
                let from = before.get(&(topic.clone(), partition)).map(|at| at.offset);
                let was =
                    from.map_or_else(|| "no commit".to_owned(), |from| format!("offset {from}"));
                lines.push(format!(
                    "group {group} in {topic}-{partition} from {was} to {to}"
                ));
                partitions.push(json!({"topic": topic.as_str(), "partition": partition, "from": from, "to": to}));
            }
        }
        if outcome.is_ok() || !lines.is_empty() {
            self.change.report(
                json,
                json!({"group": group, "partitions": partitions}),
                ["move", "moved"],
                lines,
            )?;
        }
        outcome
    }

    /// Returns the new offset of each chosen partition.
    async fn targets(
        &self,
        client: &Client,
        topic: &TopicName,
    ) -> Result<BTreeMap<i32, i64>, Failure> {
        let mut logs = lag::logs(client, topic).await?;
        if let Some(&partition) = self.partition.iter().find(|one| !logs.contains_key(one)) {
            return Err(Error::UnknownPartition {
                topic: topic.clone(),
                partition,
            }
            .into());
        }
        logs.retain(|partition, _| self.partition.is_empty() || self.partition.contains(partition));
        let mut targets = BTreeMap::new();
        for (partition, log) in logs {
            let log = log?;
            let target = match self.to {
                Position::Earliest => log.start,
                Position::Latest | Position::Time(_) => log.end,
                Position::Offset(offset) => {
                    let nearest = offset.max(log.start).min(log.end);
                    if nearest != offset {
                        warn(&format!(
                            "offset {offset} is outside {topic}-{partition}; the nearest is {nearest}"
                        ));
                    }
                    nearest
                }
            };
            targets.insert(partition, target);
        }
        if let Some(time) = self.to.time_ms() {
            let partitions: Vec<i32> = targets.keys().copied().collect();
            for (partition, found) in client
                .list_offsets(topic, &partitions, OffsetSpec::Timestamp(time), ISOLATION)
                .await?
            {
                // A partition without a later record keeps the end that was read before, so no new record is skipped.
                if let offset @ 0.. = found?.offset {
                    targets.insert(partition, offset);
                }
            }
        }
        Ok(targets)
    }
}
