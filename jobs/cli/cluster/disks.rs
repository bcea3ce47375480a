//! The disks of the running brokers: their logs, and their room for more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use anyhow::anyhow;
use broker_client::manage::{DataDirectory, StoredLog};
use broker_client::protocol::TopicName;
use broker_client::protocol::topic_settings::MIN_FREE_BYTES;
use broker_client::{Broker, Client};
use bytesize::ByteSize;
use futures::future::join_all;
use loader_pipeline::error::Exit;
use serde::Serialize;

use crate::cli::warn;
use crate::failure::Failure;

/// The time for which a broker may hold up the report on all others.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The topics that the summary of a disk names.
const NAMED_TOPICS: usize = 3;

#[derive(Debug, Clone)]
pub(super) struct Disk {
    pub(super) broker: Broker,
    pub(super) directory: DataDirectory,
    /// The free bytes above the broker's `min_free_bytes`, if it tells them.
    pub(super) room: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Disks {
    pub(super) known: Vec<Disk>,
    /// The failure of each broker that did not describe its disks.
    unknown: Vec<Failure>,
}

/// One disk in `cluster status`.
#[derive(Debug, Serialize)]
pub(super) struct DiskSummary {
    node_id: i32,
    directory: String,
    total_bytes: Option<u64>,
    free_bytes: Option<u64>,
    largest_topics: Vec<TopicSize>,
}

#[derive(Debug, Serialize)]
struct TopicSize {
    topic: String,
    bytes: u64,
}

impl Disk {
    async fn all_of(client: &Client, broker: &Broker) -> broker_client::Result<Vec<Self>> {
        let (directories, floor) = tokio::try_join!(
            client.data_directories(broker),
            client.broker_setting(broker, MIN_FREE_BYTES)
        )?;
        let floor = floor.and_then(|text| text.parse().ok()).unwrap_or(0);
        let disk = |directory: DataDirectory| Self {
            broker: broker.clone(),
            room: directory.free_bytes.map(|free| free.saturating_sub(floor)),
            directory,
        };
        Ok(directories.into_iter().map(disk).collect())
    }

    /// Its logs, without the copies that are still being made.
    pub(super) fn logs(&self) -> impl Iterator<Item = &StoredLog> {
        self.directory.logs.iter().filter(|log| !log.is_future)
    }

    pub(super) fn summary(&self) -> DiskSummary {
        let mut sizes = BTreeMap::<_, u64>::new();
        for log in self.logs().filter(|log| log.bytes > 0) {
            *sizes.entry(log.topic.to_string()).or_default() += log.bytes;
        }
        let sizes = sizes.into_iter();
        let mut largest_topics =
            Vec::from_iter(sizes.map(|(topic, bytes)| TopicSize { topic, bytes }));
        largest_topics.sort_by_key(|size| Reverse(size.bytes));
        largest_topics.truncate(NAMED_TOPICS);

        DiskSummary {
            node_id: self.broker.node_id,
            directory: self.directory.path.clone(),
            total_bytes: self.directory.total_bytes,
            free_bytes: self.directory.free_bytes,
            largest_topics,
        }
    }
}

impl std::fmt::Display for DiskSummary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "disk {} of broker {}", self.directory, self.node_id)?;
        if let Some((free, total)) = self.free_bytes.zip(self.total_bytes) {
            write!(f, " has {} of {} free", ByteSize(free), ByteSize(total))?;
        }
        for (index, TopicSize { topic, bytes }) in self.largest_topics.iter().enumerate() {
            let separator = if index == 0 { "; largest topics:" } else { "," };
            write!(f, "{separator} {topic} ({})", ByteSize(*bytes))?;
        }
        Ok(())
    }
}

impl Disks {
    pub(super) async fn read(client: &Client) -> Result<Self, Failure> {
        let brokers = client.cluster().await?.brokers;
        let ask = |broker| tokio::time::timeout(TIMEOUT, Disk::all_of(client, broker));
        let answers = join_all(brokers.iter().map(ask)).await;

        let mut disks = Self {
            known: Vec::new(),
            unknown: Vec::new(),
        };
        for (broker, answer) in brokers.iter().zip(answers) {
            let failure = match answer {
                Ok(Ok(own)) => {
                    disks.known.extend(own);
                    continue;
                }
                Ok(Err(error)) => error.into(),
                Err(_) => Failure::new(Exit::Unavailable, anyhow!("it does not respond"))
                    .try_this("see its log, and repeat the command"),
            };
            let subject = format!("the disks of broker {} are unknown", broker.node_id);
            disks.unknown.push(failure.concerning(subject));
        }
        Ok(disks)
    }

    /// Like [`Self::read`], and warns of each broker that does not answer. One that hangs must not keep others from moving.
    pub(super) async fn read_or_warn(client: &Client) -> Result<Self, Failure> {
        let disks = Self::read(client).await?;
        disks
            .unknown
            .iter()
            .for_each(|failure| warn(&failure.line()));
        Ok(disks)
    }

    /// Like [`Self::read`], but fails if a broker does not answer.
    pub(super) async fn read_or_fail(client: &Client) -> Result<Self, Failure> {
        let mut disks = Self::read(client).await?;
        disks.unknown.pop().map_or(Ok(disks), Err)
    }

    /// The copies of logs that are moving to another disk.
    pub(super) fn copies(&self) -> impl Iterator<Item = &StoredLog> {
        let logs = self.known.iter().flat_map(|disk| &disk.directory.logs);
        logs.filter(|log| log.is_future)
    }

    pub(super) fn sizes(&self) -> LogSizes<'_> {
        let mut sizes = HashMap::<_, Vec<_>>::new();
        for disk in &self.known {
            for log in disk.logs() {
                let replicas = sizes.entry((&log.topic, log.partition)).or_default();
                replicas.push((disk.broker.node_id, log.bytes));
            }
        }
        LogSizes(sizes)
    }
}

/// The broker and the bytes of each replica, by topic and partition.
pub(super) struct LogSizes<'a>(HashMap<(&'a TopicName, i32), Vec<(i32, u64)>>);

impl<'a> LogSizes<'a> {
    /// Returns the size of a partition's log on one broker, or else that of its largest.
    pub(super) fn of(&self, topic: &'a TopicName, partition: i32, broker: Option<i32>) -> u64 {
        let replicas = self.0.get(&(topic, partition)).into_iter().flatten();
        let chosen = replicas.filter(|(id, _)| broker.is_none_or(|broker| broker == *id));
        chosen.map(|(_, bytes)| *bytes).max().unwrap_or(0)
    }
}
