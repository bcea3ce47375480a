//! `logferry groups lag`

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use broker_client::manage::{GroupDescription, Listing};
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, Error};
use serde::Serialize;

use super::ISOLATION;
use crate::cli::omissions::Omissions;
use crate::cli::out::{self, cell};
use crate::cli::topics;
use crate::failure::{Failure, Outcome};
use crate::text::counted;

#[derive(Debug, Serialize)]
struct LagReport<'a> {
    group: &'a str,
    #[serde(flatten)]
    described: GroupDescription,
    partitions: Vec<LagRow>,
    incomplete: Omissions,
}

#[derive(Debug, Serialize)]
struct LagRow {
    topic: String,
    partition: i32,
    /// Null without a commit.
    committed: Option<i64>,
    /// Null if the leader did not answer, like the end.
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
    /// The offsets that are left to read. Null without a commit, and for one beyond the end.
    lag: Option<i64>,
}

pub(super) async fn run(
    client: &Client,
    group: &str,
    named: Vec<TopicName>,
    json: bool,
) -> Outcome {
    let described = super::existing(client, group).await?;
    // The commits are read before the ends, so a busy group is never seen ahead of its log.
    let offsets = client.group_offsets_at(group, ISOLATION).await?;
    let (mut omissions, mut partitions) = (Omissions::default(), Vec::new());
    let mut topics = BTreeSet::from_iter(named);
    if topics.is_empty() {
        // The group's own user sees all topics that it consumes.
        if offsets.is_empty() || !client.may_join_group(group).await? {
            omissions.check_rights(client, Listing::Topics).await;
        }
        topics.extend(offsets.keys().map(|(topic, _)| topic.clone()));
        let assigned = described
            .members
            .iter()
            .flat_map(|member| &member.assignment);
        topics.extend(assigned.filter_map(|(topic, _)| topic.parse().ok()));
    }
    for topic in topics {
        for (partition, log) in omissions
            .note(logs(client, &topic).await)
            .unwrap_or_default()
        {
            let log = omissions.note(log);
            let committed = offsets.get(&(topic.clone(), partition)).map(|at| at.offset);
            let lag = committed
                .zip(log.as_ref())
                .map(|(at, log)| log.end.saturating_sub(at.max(log.start)));
            partitions.push(LagRow {
                topic: topic.to_string(),
                partition,
                committed,
                log_start_offset: log.as_ref().map(|log| log.start),
                log_end_offset: log.map(|log| log.end),
                lag: lag.filter(|lag| *lag >= 0),
            });
        }
    }
    let report = LagReport {
        group,
        described,
        partitions,
        incomplete: omissions,
    };
    out::json_or(json, &report, || report.print())?;
    report.incomplete.outcome()
}

/// Returns the offsets of each partition of a topic. It does not wait for missing leaders.
pub(super) async fn logs(
    client: &Client,
    topic: &TopicName,
) -> Result<BTreeMap<i32, Result<Range<i64>, Error>>, Failure> {
    let all = topics::existing(client, topic).await?.partitions;
    let led: Vec<i32> = all
        .iter()
        .filter(|one| one.leader.is_some())
        .map(|one| one.partition)
        .collect();
    let mut logs = client.log_ranges(topic, &led, ISOLATION).await?;
    for partition in all.iter().map(|one| one.partition) {
        logs.entry(partition).or_insert_with(|| {
            Err(Error::NoLeader {
                topic: topic.clone(),
                partition,
            })
        });
    }
    Ok(logs)
}

impl LagReport<'_> {
    fn print(&self) -> io::Result<()> {
        let GroupDescription { state, members, .. } = &self.described;
        out::line(&format!(
            "group {}: {state}, {}",
            self.group,
            counted(members.len(), "member")
        ))?;
        let owners: BTreeMap<_, _> = members
            .iter()
            .flat_map(|member| member.assignment.iter().map(move |place| (place, member)))
            .collect();
        let rows = self.partitions.iter().map(|row| {
            let owner = owners.get(&(row.topic.clone(), row.partition));
            [
                row.topic.clone(),
                row.partition.to_string(),
                cell(row.committed),
                cell(row.log_start_offset),
                cell(row.log_end_offset),
                row.lag_in_words(),
                cell(owner.map(|member| format!("{} at {}", member.client_id, member.host))),
            ]
        });
        out::table(
            [
                "TOPIC",
                "PARTITION",
                "COMMITTED",
                "START",
                "END",
                "LAG",
                "CONSUMER",
            ],
            rows,
        )
    }
}

impl LagRow {
    fn lag_in_words(&self) -> String {
        match (self.committed, self.log_start_offset, self.lag) {
            (None, ..) => "no commit".to_owned(),
            (_, None, _) => "unknown".to_owned(),
            (.., None) => "beyond the end".to_owned(),
            (Some(at), Some(start), Some(lag)) if at < start => {
                format!("{lag}, and {} deleted unread", start - at)
            }
            (.., Some(lag)) => lag.to_string(),
        }
    }
}
