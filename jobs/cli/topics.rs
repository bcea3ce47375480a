//! `logferry topics`

use broker_client::manage::Listing;
use broker_client::protocol::error_code::ErrorCode;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::{MIRROR, VISIBILITY};
use broker_client::{Client, IsolationLevel, TopicMetadata};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::change::DryRunFlag;
use super::omissions::Omissions;
use super::{Brokers, out};
use crate::failure::{Failure, Outcome};
use crate::stderr;
use crate::text::counted;

/// List, describe, create, change and delete topics.
#[derive(Debug, Args)]
pub(super) struct Topics {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<TopicsSubcommand>,
}

#[derive(Debug, Clone, Subcommand)]
enum TopicsSubcommand {
    /// List topics (the default).
    List,
    /// Show a topic's partitions with their leaders and offsets.
    Describe {
        /// Topic.
        topic: String,
    },
    /// Create a topic.
    Create {
        /// Topic.
        topic: String,
        /// Number of partitions.
        #[arg(long, default_value_t = 1)]
        partitions: i32,
        /// Replicas of each partition; -1 is the cluster's default.
        #[arg(long, default_value_t = -1, allow_negative_numbers = true)]
        replication_factor: i16,
        /// Topic configuration, `name=value`; may be repeated.
        #[arg(long, value_name = "NAME=VALUE")]
        config: Vec<String>,
    },
    /// Raise the number of partitions; it cannot be lowered.
    Grow {
        /// Topic.
        topic: String,
        /// New total number of partitions.
        #[arg(long)]
        partitions: i32,
    },
    /// Show or change a topic's settings; changes apply to records written afterwards.
    Config {
        /// Topic.
        topic: String,
        /// Change a setting, by its Kafka name; may be repeated.
        #[arg(long, value_name = "NAME=VALUE")]
        set: Vec<String>,
        /// Reset a setting to its default; may be repeated.
        #[arg(long, value_name = "NAME")]
        unset: Vec<String>,
    },
    /// Delete a topic with all its records.
    Delete {
        /// Topic.
        topic: String,
        #[command(flatten)]
        change: DryRunFlag,
    },
}

#[derive(Debug, Serialize)]
struct TopicRow {
    topic: String,
    topic_id: Option<String>,
    partitions: Vec<PartitionRow>,
}

#[derive(Debug, Serialize)]
struct PartitionRow {
    partition: i32,
    leader: Option<i32>,
    /// The offsets, if requested; null if they are unknown.
    #[serde(flatten)]
    offsets: Option<Offsets>,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
struct Offsets {
    log_start_offset: Option<i64>,
    log_end_offset: Option<i64>,
}

impl Topics {
    pub(super) async fn run(self) -> Outcome {
        let client = self.brokers.connect().await?;
        match self.what.clone().unwrap_or(TopicsSubcommand::List) {
            TopicsSubcommand::List => list(&client, self.json).await?,
            TopicsSubcommand::Describe { topic } => {
                describe(&client, &topic_name(&topic)?, self.json).await?;
            }
            TopicsSubcommand::Create {
                topic,
                partitions,
                replication_factor,
                config,
            } => {
                let configs = config
                    .iter()
                    .map(|c| split(c))
                    .collect::<Result<Vec<_>, _>>()?;
                let name = topic_name(&topic)?;
                client
                    .create_topic(&name, partitions, replication_factor, &configs)
                    .await
                    .map_err(|error| {
                        Failure::from(error).concerning(format!("cannot create the topic {name}"))
                    })?;
                let partitions = (partitions >= 0).then_some(partitions);
                let has = match partitions {
                    Some(count) => counted(count, "partition"),
                    None => "the cluster's default number of partitions".to_owned(),
                };
                self.done(
                    &format!("topic {name} created, {has}"),
                    &json!({"topic": topic, "action": "created", "partition_count": partitions}),
                )?;
            }
            TopicsSubcommand::Grow { topic, partitions } => {
                let name = topic_name(&topic)?;
                check_more(&client, &name, partitions).await?;
                client.create_partitions(&name, partitions).await?;
                self.done(
                    &format!("topic {name} has {} now", counted(partitions, "partition")),
                    &json!({"topic": topic, "action": "grown", "partition_count": partitions}),
                )?;
            }
            TopicsSubcommand::Delete { topic, change } => {
                let name = topic_name(&topic)?;
                let action = match change.dry_run {
                    true => existing(&client, &name).await.map(|_| "would be deleted")?,
                    false => client.delete_topic(&name).await.map(|()| "deleted")?,
                };
                self.done(
                    &format!("topic {name} {action}"),
                    &json!({"topic": topic, "action": action}),
                )?;
            }
            TopicsSubcommand::Config { topic, set, unset } => {
                let name = topic_name(&topic)?;
                if set.is_empty() && unset.is_empty() {
                    settings(&client, &name, self.json).await?;
                    return Ok(None);
                }
                let mut changes = Vec::new();
                for setting in &set {
                    let (key, value) = split(setting)?;
                    changes.push((key, Some(value)));
                }
                changes.extend(unset.iter().map(|key| (key.as_str(), None)));
                client.alter_topic_config(&name, &changes).await?;
                self.configured(&name, &changes)?;
                warn_if_mirrored(&client, &name, &changes).await;
            }
        }
        Ok(None)
    }

    /// Prints the changed settings; `None` stands for the default.
    fn configured(
        &self,
        topic: &TopicName,
        changes: &[(&str, Option<&str>)],
    ) -> std::io::Result<()> {
        let (mut lines, mut settings) = (Vec::new(), Map::new());
        for &(key, value) in changes {
            let shown = match value {
                None => "the default",
                Some("") => "empty",
                Some(value) => value,
            };
            lines.push(format!("topic {topic}: {key} is {shown} now"));
            settings.insert(key.to_owned(), value.into());
        }
        let object = json!({"topic": topic.as_str(), "action": "configured", "settings": settings});
        match self.json {
            true => out::json_line(&object),
            false => out::lines(lines),
        }
    }

    /// Prints the result of a change, as text or as JSON.
    fn done(&self, text: &str, object: &Value) -> std::io::Result<()> {
        if self.json {
            out::json_line(object)
        } else {
            out::line(text)
        }
    }
}

/// A topic's name from the command line.
pub(super) fn topic_name(text: &str) -> Result<TopicName, Failure> {
    TopicName::new(text.to_owned()).map_err(|error| Failure::usage(format!("`{text}`: {error}")))
}

/// The topic's metadata.
pub(super) async fn existing(client: &Client, topic: &TopicName) -> Result<TopicMetadata, Failure> {
    let found = client.topics(Some(std::slice::from_ref(topic))).await?;
    if let Some(code) = found
        .iter()
        .find_map(|found| found.error)
        .filter(|code| *code == ErrorCode::TopicAuthorizationFailed)
    {
        let (operation, topic) = ("Metadata", Some(topic.clone()));
        return Err(broker_client::Error::Kafka {
            operation,
            code,
            topic,
            partition: None,
            message: None,
        }
        .into());
    }
    let found = found
        .into_iter()
        .find(|t| t.name == *topic && t.error.is_none());
    found.ok_or_else(|| {
        broker_client::Error::UnknownTopic {
            topic: topic.clone(),
        }
        .into()
    })
}

/// Refuses a total that adds no partition, with the same message for every kind of cluster.
async fn check_more(client: &Client, topic: &TopicName, total: i32) -> Result<(), Failure> {
    let now = existing(client, topic).await?.partitions.len();
    let now = i32::try_from(now).unwrap_or(i32::MAX);
    if total > now {
        return Ok(());
    }
    let has = counted(now, "partition");
    let problem = format!("topic {topic} has {has}, and partitions can only be added");
    let remedy = format!("--partitions is the new total: a number above {now}");
    Err(Failure::usage(problem).try_this(remedy))
}

fn split(config: &str) -> Result<(&str, &str), Failure> {
    config
        .split_once('=')
        .ok_or_else(|| Failure::usage(format!("`{config}` is not name=value")))
}

async fn list(client: &Client, json: bool) -> Result<(), Failure> {
    let mut topics = client.topics(None).await?;
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    let mut omissions = Omissions::default();
    omissions.check_rights(client, Listing::Topics).await;
    omissions.warn();
    if json {
        let rows: Vec<_> = topics.iter().map(|topic| row(topic, |_| None)).collect();
        return Ok(out::json(&rows)?);
    }
    if topics.is_empty() && omissions.is_empty() {
        stderr::line("no topics");
    }
    for topic in topics {
        out::row(&[
            topic.name.as_str(),
            &counted(topic.partitions.len(), "partition"),
        ])?;
    }
    Ok(())
}

async fn describe(client: &Client, topic: &TopicName, json: bool) -> Result<(), Failure> {
    let metadata = existing(client, topic).await?;
    let led: Vec<i32> = metadata
        .partitions
        .iter()
        .filter(|p| p.leader.is_some())
        .map(|p| p.partition)
        .collect();
    let level = IsolationLevel::ReadUncommitted;
    let logs = client.log_ranges(topic, &led, level).await?;
    let row = row(&metadata, |partition| {
        let log = logs.get(&partition).and_then(|log| log.as_ref().ok());
        Some(Offsets {
            log_start_offset: log.map(|log| log.start),
            log_end_offset: log.map(|log| log.end),
        })
    });
    if json {
        return Ok(out::json(&row)?);
    }
    let id = row.topic_id.as_deref().unwrap_or("none");
    out::row(&[topic.as_str(), &format!("id {id}")])?;
    for partition in &row.partitions {
        let offsets = partition.offsets.unwrap_or_default();
        let number = |offset: Option<i64>| offset.map_or_else(|| "?".to_owned(), |o| o.to_string());
        let leader = partition
            .leader
            .map_or_else(|| "none".to_owned(), |leader| leader.to_string());
        let (start, end) = (
            number(offsets.log_start_offset),
            number(offsets.log_end_offset),
        );
        out::row(&[
            &format!("  {}", partition.partition),
            &format!("leader {leader}"),
            &format!("offsets {start} to {end}"),
        ])?;
    }
    Ok(())
}

async fn settings(client: &Client, topic: &TopicName, json: bool) -> Result<(), Failure> {
    let settings = client.topic_settings(topic).await?;
    if json {
        let rows: Vec<_> = settings
            .iter()
            .map(|setting| {
                json!({
                    "name": setting.name, "value": setting.value, "set": setting.set,
                })
            })
            .collect();
        return Ok(out::json(&rows)?);
    }
    for setting in settings {
        let value = setting.value.as_deref().unwrap_or("none");
        let assignment = format!("{}={value}", setting.name);
        match setting.set {
            true => out::row(&[&assignment, "set"])?,
            false => out::line(&assignment)?,
        }
    }
    Ok(())
}

fn row(topic: &TopicMetadata, offsets: impl Fn(i32) -> Option<Offsets>) -> TopicRow {
    let partitions = topic.partitions.iter().map(|p| PartitionRow {
        partition: p.partition,
        leader: p.leader,
        offsets: offsets(p.partition),
    });
    TopicRow {
        topic: topic.name.to_string(),
        topic_id: topic.topic_id.map(|id| id.to_string()),
        partitions: partitions.collect(),
    }
}

/// Warns of a change to a copy that its mirror may undo.
async fn warn_if_mirrored(client: &Client, topic: &TopicName, changes: &[(&str, Option<&str>)]) {
    let is_synced = changes
        .iter()
        .any(|(key, _)| !mirror::is_clusters_own(key) && *key != VISIBILITY);
    if is_synced && matches!(client.topic_config(topic, MIRROR).await, Ok(Some(_))) {
        super::warn(&format!(
            "{topic} is a copy, so a mirror with `sync_configs` reverts this; change the source's topic, or set `retention` in [[mirror]]"
        ));
    }
}
