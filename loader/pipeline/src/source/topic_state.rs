//! Reads what a backup records of a topic: its settings, its codec, and the offsets of its groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_client::description::TopicDescription;
use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Compression;
use broker_client::protocol::topic_settings::{
    MIRROR_GAPS, MIRROR_GROUP, MIRROR_ORIGIN, MIRROR_PAUSED, MIRROR_RETENTION, RESTORED_ENDS,
    VISIBILITY,
};
use broker_client::selection::fits;
use broker_client::{
    BatchKind, Client, FetchOptions, IsolationLevel, Retention, TopicMetadata, TopicSetting,
};
use futures::StreamExt as _;
use loader_dataset::topic_states::{CopyState, GroupOffset, GroupOffsets, TopicState};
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
/// The settings that a restored topic gets only if it becomes a copy again.
const OF_COPY: [&str; 3] = [MIRROR_GAPS, MIRROR_PAUSED, MIRROR_RETENTION];

/// The committed offsets of a cluster's groups.
#[derive(Debug, Default)]
pub(crate) struct ClusterGroups {
    /// By topic and group.
    pub(crate) offsets: BTreeMap<TopicName, BTreeMap<String, GroupOffsets>>,
    /// The first reason that groups may be missing.
    pub(crate) omission: Option<String>,
    /// The selected groups that have no such offsets, because they are share groups.
    pub(crate) share_groups: Vec<String>,
}

/// The last reading of the groups, so that the requests do not grow with topics times groups.
#[derive(Debug, Default)]
pub(crate) struct GroupCache {
    last: Mutex<Option<(Instant, Arc<ClusterGroups>)>>,
    is_frozen: AtomicBool,
}

impl GroupCache {
    pub(crate) async fn get(&self, client: &Client, patterns: &[String]) -> Arc<ClusterGroups> {
        let mut last = self.last.lock().await;
        let is_frozen = self.is_frozen.load(Ordering::Relaxed);
        if let Some((_, groups)) = last
            .as_ref()
            .filter(|(at, _)| is_frozen || at.elapsed() < MAX_GROUPS_AGE)
        {
            return Arc::clone(groups);
        }
        let groups = Arc::new(ClusterGroups::read(client, patterns).await);
        *last = Some((Instant::now(), Arc::clone(&groups)));
        groups
    }

    /// Keeps the last reading for good.
    pub(crate) fn freeze(&self) {
        self.is_frozen.store(true, Ordering::Relaxed);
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

        let (mut listed, silent_brokers) = client.listed_groups().await?;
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
        listed.retain(|one| {
            one.group != MIRROR_GROUP && patterns.iter().any(|pattern| fits(pattern, &one.group))
        });
        listed.sort();
        let shared = listed.extract_if(.., |one| one.is_share_group);
        self.share_groups = shared.map(|one| one.group).collect();
        Ok(listed.into_iter().map(|one| one.group).collect())
    }

    fn omit(&mut self, reason: String) {
        self.omission.get_or_insert(reason);
    }
}

/// Records all that a topic's settings say about it.
pub(crate) fn describe(state: &mut TopicState, all: &[TopicSetting]) {
    let name = state.name.clone();
    let description = TopicDescription::new(&name, all);
    let mut settings = description.own_settings();
    let mut inherited = description.inherited_settings();
    settings.extend(inherited.extract_if(.., |name, _| RETENTION.contains(&name.as_str())));

    // A copy that follows its source's deletions has no limits. Without its mirror, it needs those of its source.
    let mut of_copy =
        BTreeMap::from_iter(settings.extract_if(.., |name, _| OF_COPY.contains(&name.as_str())));
    let retention = Retention::of(all);
    if retention.follows_source {
        for (name, limit) in [
            ("retention.ms", retention.ms),
            ("retention.bytes", retention.bytes),
        ] {
            of_copy.insert(name.to_owned(), "-1".to_owned());
            settings.insert(name.to_owned(), limit.unwrap_or(-1).to_string());
        }
    }

    settings.retain(|name, _| !is_transient(name));
    state.settings = Some(settings);
    state.inherited = inherited;
    state.copy = description.copied_from().map(|source| CopyState {
        source: source.to_owned(),
        settings: of_copy,
    });
    state.is_purged = description.is_purged();
    state.restored_ends = description.value(RESTORED_ENDS).map(str::to_owned);
}

/// Returns true for a setting that serves a reassignment, a mirror or a restore rather than the topic.
fn is_transient(name: &str) -> bool {
    name.ends_with(".throttled.replicas")
        || (name.starts_with("logferry.") && ![VISIBILITY, MIRROR_ORIGIN].contains(&name))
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
