//! Reads what a backup records of a topic: its settings, its codec, and the offsets of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::protocol::topic_settings::{MIRROR_GROUP, MIRROR_ORIGIN, VISIBILITY};
use broker_client::selection::fits;
use broker_client::{
    BatchKind, Client, FetchOptions, IsolationLevel, Retention, TopicMetadata, TopicSetting,
};
use futures::StreamExt as _;
use loader_dataset::topic_states::{GroupOffset, GroupOffsets};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::chain;

const CONSUMER_OFFSETS: &str = "__consumer_offsets";
const MAX_CONCURRENT_GROUPS: usize = 16;
/// The time for which the datasets of a job share one reading of the groups.
const MAX_GROUPS_AGE: Duration = Duration::from_secs(60);
/// The partitions whose batches show a topic's codec, and the offsets at their ends in which to look.
const SAMPLED_PARTITIONS: usize = 3;
const SAMPLED_OFFSETS: i64 = 100;
/// The settings that delete records. They are recorded even as defaults, because another cluster has other defaults.
const RETENTION: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// The committed offsets of a cluster's groups.
#[derive(Debug, Default)]
pub(crate) struct ClusterGroups {
    /// By topic and group.
    pub(crate) offsets: BTreeMap<TopicName, BTreeMap<String, GroupOffsets>>,
    /// The first reason that groups may be missing.
    pub(crate) omission: Option<String>,
}

/// The last reading of the groups, so that the requests do not grow with topics times groups.
#[derive(Debug, Default)]
pub(crate) struct GroupCache(Mutex<Option<(Instant, Arc<ClusterGroups>)>>);

impl GroupCache {
    pub(crate) async fn get(&self, client: &Client, patterns: &[String]) -> Arc<ClusterGroups> {
        let mut cached = self.0.lock().await;
        if let Some((_, groups)) = cached
            .as_ref()
            .filter(|(at, _)| at.elapsed() < MAX_GROUPS_AGE)
        {
            return Arc::clone(groups);
        }
        let groups = Arc::new(ClusterGroups::read(client, patterns).await);
        *cached = Some((Instant::now(), Arc::clone(&groups)));
        groups
    }
}

impl ClusterGroups {
    async fn read(client: &Client, patterns: &[String]) -> Self {
        let mut groups = Self::default();
        if patterns.is_empty() {
            return groups;
        }
        let names = match groups.list(client, patterns).await {
            Ok(names) => names,
            Err(error) => {
                groups.omit(format!("cannot list the groups: {}", chain(&error)));
                return groups;
            }
        };

        // An open transaction must not hold up the backup, so its pending offsets are left out.
        let fetch = |name: String| async move {
            let offsets = client.group_offsets_at(&name, IsolationLevel::ReadUncommitted);
            (offsets.await, name)
        };
        let mut answers = futures::stream::iter(names)
            .map(fetch)
            .buffered(MAX_CONCURRENT_GROUPS);
        while let Some((offsets, name)) = answers.next().await {
            if let Err(error) = &offsets {
                groups.omit(format!("cannot read the group {name}: {}", chain(error)));
            }
            for ((topic, partition), committed) in offsets.into_iter().flatten() {
                let of_topic = groups.offsets.entry(topic).or_default();
                let offset = GroupOffset {
                    offset: committed.offset,
                    metadata: committed.metadata,
                };
                of_topic
                    .entry(name.clone())
                    .or_default()
                    .insert(partition, offset);
            }
        }
        groups
    }

    /// Returns the groups that match, and notes if there may be more.
    async fn list(
        &mut self,
        client: &Client,
        patterns: &[String],
    ) -> broker_client::Result<BTreeSet<String>> {
        if let Some(pattern) = client
            .hidden_patterns(Listing::Groups, patterns)
            .await?
            .first()
        {
            self.omit(format!("ACLs may hide groups that match `{pattern}`"));
        }

        let (mut names, silent_brokers) = client.groups().await?;
        if let Some(error) = silent_brokers.first() {
            self.omit(format!("cannot list all groups: {}", chain(error)));
        }
        // No broker lists the groups of a coordinator that is down.
        let state_topic = Vec::from_iter(CONSUMER_OFFSETS.parse().ok());
        let state_topic = client.topics(Some(&state_topic)).await?;
        let mut coordinators = state_topic.iter().flat_map(|topic| &topic.partitions);
        if let Some(one) = coordinators.find(|one| one.leader.is_none()) {
            self.omit(format!(
                "cannot list all groups: {CONSUMER_OFFSETS}-{} has no leader",
                one.partition
            ));
        }

        // A restore into Apache Kafka keeps its own position in the mirror's group.
        names.retain(|name| {
            name != MIRROR_GROUP && patterns.iter().any(|pattern| fits(pattern, name))
        });
        Ok(names)
    }

    fn omit(&mut self, reason: String) {
        self.omission.get_or_insert(reason);
    }
}

/// Returns the settings that describe a topic apart from its cluster and any mirror.
pub(crate) fn lasting_settings(all: &[TopicSetting]) -> BTreeMap<String, String> {
    let is_lasting = |setting: &&TopicSetting| {
        let name = setting.name.as_str();
        let is_transient = name.ends_with(".throttled.replicas")
            || (name.starts_with("logferry.") && ![VISIBILITY, MIRROR_ORIGIN].contains(&name));
        RETENTION.contains(&name) || (setting.set && !is_transient)
    };
    let lasting = all.iter().filter(is_lasting);
    let mut settings: BTreeMap<_, _> = lasting
        .filter_map(|setting| Some((setting.name.clone(), setting.value.clone()?)))
        .collect();

    let retention = Retention::of(all);
    if retention.follows_source {
        for (name, limit) in [
            ("retention.ms", retention.ms),
            ("retention.bytes", retention.bytes),
        ] {
            settings.insert(name.to_owned(), limit.unwrap_or(-1).to_string());
        }
    }
    settings
}

/// Returns the codec of a topic's last batches. If they differ, a compressed one wins.
pub(crate) async fn sample_codec(
    client: &Client,
    topic: &TopicMetadata,
) -> broker_client::Result<Option<Compression>> {
    let led = topic.partitions.iter().filter(|one| one.leader.is_some());
    let partitions = Vec::from_iter(led.map(|one| one.partition));
    let isolation = IsolationLevel::ReadUncommitted;
    let logs = client
        .log_ranges(&topic.name, &partitions, isolation)
        .await?;
    let logs = logs
        .into_iter()
        .filter_map(|(partition, log)| Some((partition, log.ok()?)));

    let mut codec = None;
    for (partition, log) in logs
        .filter(|(_, log)| !log.is_empty())
        .take(SAMPLED_PARTITIONS)
    {
        let options = FetchOptions {
            isolation,
            prefetch_bytes: None,
        };
        let last = log.start.max(log.end - SAMPLED_OFFSETS)..log.end;
        let mut batches = client.fetch_range(topic.name.clone(), partition, last, options);
        while let Some(fetched) = batches.next().await? {
            if fetched.kind == BatchKind::Data {
                codec = codec.max(fetched.batch.header().compression().ok());
            }
        }
    }
    Ok(codec)
}
