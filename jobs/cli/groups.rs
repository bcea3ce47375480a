//! `logferry groups`

mod lag;
mod reset;

use broker_client::manage::{GroupDescription, Listing};
use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel};
use clap::{Args, Subcommand};
use serde_json::json;

use super::Brokers;
use super::change::ExecuteFlag;
use super::omissions::Omissions;
use super::out::{self, cell};
use crate::failure::{Failure, Outcome};
use crate::text::{counted, shell_quoted};

/// As in Kafka's tool, a log ends at its high watermark, and no open transaction delays the answer.
const ISOLATION: IsolationLevel = IsolationLevel::ReadUncommitted;

/// List consumer groups, show their lag, reset their offsets or delete them.
#[derive(Debug, Args)]
pub(super) struct Groups {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<GroupsSubcommand>,
}

#[derive(Debug, Subcommand)]
enum GroupsSubcommand {
    /// List the groups (the default).
    List,
    /// Show a group's position, lag and consumer in each partition of its topics.
    #[command(visible_alias = "describe")]
    Lag {
        /// Group.
        group: String,
        /// Show this topic; may be repeated [default: those that the group has committed or is assigned].
        #[arg(long)]
        topic: Vec<TopicName>,
    },
    /// Move the offsets of a group without members to a time, an offset or an end.
    Reset(reset::Reset),
    /// Delete a group without members, and its offsets.
    Delete {
        /// Group.
        group: String,
        #[command(flatten)]
        change: ExecuteFlag,
    },
}

impl Groups {
    pub(super) async fn run(self) -> Outcome {
        let client = &self.brokers.connect().await?;
        match self.what.unwrap_or(GroupsSubcommand::List) {
            GroupsSubcommand::List => list(client, self.json).await,
            GroupsSubcommand::Lag { group, topic } => {
                lag::run(client, &group, topic, self.json).await
            }
            GroupsSubcommand::Reset(reset) => reset.run(client, self.json).await,
            GroupsSubcommand::Delete { group, change } => {
                delete(client, &group, change, self.json).await
            }
        }
    }
}

async fn list(client: &Client, json: bool) -> Outcome {
    let (mut groups, errors) = client.listed_groups().await?;
    groups.sort();
    let mut omissions = Omissions::default();
    omissions.check_rights(client, Listing::Groups).await;
    omissions
        .check_coordinators(client, "__consumer_offsets", errors)
        .await;
    let rows = groups
        .iter()
        .map(|one| [one.group.clone(), cell(one.state.as_ref())]);
    let report = json!({"groups": groups, "incomplete": omissions});
    out::json_or(json, &report, || out::table(["GROUP", "STATE"], rows))?;
    omissions.outcome()
}

async fn delete(client: &Client, group: &str, change: ExecuteFlag, json: bool) -> Outcome {
    refuse_members(group, &existing(client, group).await?)?;
    let offsets = client.group_offsets_at(group, ISOLATION).await?;
    let mut omissions = Omissions::default();
    omissions.check_rights(client, Listing::Topics).await;
    omissions.warn();
    if change.execute {
        client.delete_group(group).await?;
    }
    let (mut lines, mut partitions) = (vec![format!("group {group}")], Vec::new());
    for ((topic, partition), at) in offsets {
        lines.push(format!("its offset {} in {topic}-{partition}", at.offset));
        partitions
            .push(json!({"topic": topic.as_str(), "partition": partition, "committed": at.offset}));
    }
    let report = json!({"group": group, "partitions": partitions, "incomplete": omissions});
    change.report(json, report, ["delete", "deleted"], lines)?;
    Ok(None)
}

async fn existing(client: &Client, group: &str) -> Result<GroupDescription, Failure> {
    if let Some(described) = client.describe_group(group).await? {
        return Ok(described);
    }

    let (listed, _) = client.listed_groups().await?;
    if listed
        .iter()
        .any(|one| one.group == group && one.is_share_group)
    {
        let problem =
            format!("group `{group}` is a share group, which logferry cannot describe or change");
        return Err(Failure::usage(problem).try_this("use Kafka's kafka-share-groups.sh"));
    }
    Err(unknown(group))
}

fn unknown(group: &str) -> Failure {
    Failure::usage(format!("group `{group}` does not exist"))
        .try_this("`logferry groups` lists the groups")
}

/// Refuses a group with members. So does its coordinator, if one joins after this check.
fn refuse_members(group: &str, described: &GroupDescription) -> Result<(), Failure> {
    let Some(first) = described.members.first() else {
        return Ok(());
    };
    let problem = format!(
        "group `{group}` has {}, such as client `{}` at {}; nothing has changed",
        counted(described.members.len(), "member"),
        first.client_id,
        first.host
    );
    Err(Failure::usage(problem).try_this(format!(
        "stop its consumers, and wait until `logferry groups lag {}` shows 0 members; a killed one stays until its session \
         times out",
        shell_quoted(group)
    )))
}
