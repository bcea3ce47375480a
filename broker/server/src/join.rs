//! Registers a stopped broker's logs in ZooKeeper, when a single broker founds a cluster or when a member's ZooKeeper
//! has lost its data.
//!
//! Each partition is registered without a leader, with this broker as a replica and as an eligible one. The controller
//! elects once the brokers run. Every step can be repeated, and the directory changes last.

use std::{collections::BTreeMap, fs, sync::Arc};

use broker_log::{LogDirConfig, PartitionLog, TopicPartition};
use broker_protocol::{TopicId, TopicName};
use broker_replication::{BrokerId, Life};
use uuid::Uuid;

use crate::replica::data_dirs::OpenedDirs;
use crate::{
    access::read_document,
    broker::Broker,
    clock::{Clock as _, SystemClock},
    cluster::{
        copies_file::{CopiesFile, CopyRecord, unlimited_retention},
        file_store::{FILE_NAME, read_cluster_id},
        member::MemberFile,
        topic_config::{CONSUMER_OFFSETS, TRANSACTION_STATE},
        topics::first_epoch,
        zookeeper::{NewTopic, StoredState, TopicOrigin, TopicView, Watches, ZkSession},
    },
    config::BrokerConfig,
    coordinator::{state_topic_settings, transactions},
    error::{Error, cluster::ClusterError},
};

/// The broker epoch of the entries. Real ones are higher.
const PLACEHOLDER_EPOCH: i64 = 0;
/// The distance from the highest producer id in the logs to the next one, for producers that have not written yet.
const PRODUCER_ID_MARGIN: i64 = 1 << 32;

/// The outcome of [`add_to_cluster`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Joined {
    /// The cluster's id, which is the data directory's.
    pub cluster_id: String,
    /// The number of topics that were registered.
    pub topics: usize,
    /// The number of partitions that were registered.
    pub partitions: usize,
    /// True if the directory was a member's, so that only the settings of mirrored topics could be restored.
    pub rebuilt: bool,
}

#[derive(Debug)]
struct TopicLogs {
    topic_id: Uuid,
    record: CopyRecord,
    /// The last leader epoch of each partition that is here.
    epochs: BTreeMap<i32, i32>,
}

/// The content of a data directory.
#[derive(Debug)]
struct DirectoryContent {
    topics: BTreeMap<TopicName, TopicLogs>,
    next_producer_id: i64,
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, Error> {
    Err(ClusterError::CannotJoin {
        reason: reason.into(),
    }
    .into())
}

/// Registers the logs of the stopped broker that `config` describes in its ZooKeeper. A single broker's directory
/// founds a cluster with its cluster id. With `rebuild`, a member's directory is registered in an ensemble that has
/// lost its data. Blocks on the disk.
///
/// # Errors
/// The directory is in use, the chroot holds another cluster, a broker of the cluster is running, or
/// ZooKeeper or the disk fails. The call can be repeated.
pub async fn add_to_cluster(config: &BrokerConfig, rebuild: bool) -> Result<Joined, Error> {
    config
        .validate()
        .map_err(|problems| Error::Config { problems })?;
    let path = &config.data_dir;
    let Some(settings) = &config.cluster else {
        return refuse("the configuration has no [broker.cluster]; set its key zookeeper");
    };
    let Some(cluster_id) = read_cluster_id(path, config.node_id)? else {
        return refuse(format!(
            "{} holds no broker's data; an empty directory enters a cluster by starting",
            path.display()
        ));
    };
    match (MemberFile::read(path)?.is_some(), rebuild) {
        (true, false) => return refuse("the directory is in a cluster already; start the broker"),
        (false, true) => {
            return refuse("the directory is a single broker's, so there is nothing to rebuild");
        }
        (true, true) | (false, false) => {}
    }
    let session = ZkSession::open(&settings.ensemble().await?).await?;
    let enter = async |content: &DirectoryContent| {
        enter(&session, config.node_id, &cluster_id, content).await?;
        if let Some(document) = read_document(path)? {
            session.enter_access(&document).await?;
        }
        Ok::<_, Error>(())
    };
    let content = if rebuild {
        let opened = OpenedDirs::open(config, LogDirConfig::default())?;
        let logs: Vec<_> = opened.partitions.into_iter().map(|(log, _)| log).collect();
        let copies = CopiesFile::read(path).unwrap_or_else(|error| {
            tracing::warn!(%error, "only the other brokers can tell which topics are copies");
            None
        });
        let content = of_member(&logs, copies.as_ref());
        enter(&content).await?;
        // Nothing tells which replica was in sync, so none counts as intact and the longest log leads.
        MemberFile::new(path).change(opened.dirs.first(), |record| record.logs = logs.len())?;
        content
    } else {
        let broker = Broker::new(BrokerConfig {
            cluster: None,
            ..config.clone()
        })?;
        let content = Box::pin(of_single_broker(&broker)).await?;
        enter(&content).await?;
        become_member(&broker, &content)?;
        content
    };
    Ok(Joined {
        cluster_id,
        topics: content.topics.len(),
        partitions: content.topics.values().map(|held| held.epochs.len()).sum(),
        rebuilt: rebuild,
    })
}

async fn of_single_broker(broker: &Broker) -> Result<DirectoryContent, Error> {
    let shared = broker.shared();
    // Loading moves the groups of older directories into the partitions where a cluster looks for them.
    shared.groups.load().await;
    // Only a single broker ends the transactions that a power cut has left without a coordinator.
    Box::pin(transactions::load(&shared.transactions)).await;
    shared.transactions.stop();
    shared.groups.stop();
    let mut topics = BTreeMap::new();
    for topic in shared.topics.all() {
        let (name, topic_id) = (topic.name.clone(), topic.topic_id);
        let mut epochs = BTreeMap::new();
        for (index, partition) in topic.indexed() {
            let named = partition.filter(|partition| {
                partition
                    .with_log(|log| log.set_topic_id(TopicId(topic_id)))
                    .is_ok()
            });
            let Some(partition) = named else {
                return refuse(format!(
                    "partition {index} of {name} is offline; repair it, or delete the topic"
                ));
            };
            epochs.insert(index, partition.leader_epoch());
        }
        let origin = TopicOrigin {
            mirror: topic.mirror.clone(),
            ..TopicOrigin::default()
        };
        let record = CopyRecord::new(origin, topic.overrides.clone());
        topics.insert(
            name,
            TopicLogs {
                topic_id,
                record,
                epochs,
            },
        );
    }
    let next_producer_id = shared.topics.reserve_producer_ids(0)?.start;
    Ok(DirectoryContent {
        topics,
        next_producer_id,
    })
}

/// Returns what a member knows of a topic. Unless that is or was a copy, its settings were only in ZooKeeper, so it keeps
/// all records until they are set again.
fn recovered_record(topic: &TopicName, topic_id: Uuid, copies: Option<&CopiesFile>) -> CopyRecord {
    if let Some(record) = copies.and_then(|copies| copies.0.get(&topic_id)) {
        return record.clone();
    }
    let settings = match topic.as_str() {
        CONSUMER_OFFSETS | TRANSACTION_STATE => state_topic_settings(),
        _ => {
            // The cluster's default, which a rebuild restores, may be compaction.
            let mut settings = unlimited_retention();
            drop(settings.set("cleanup.policy", "delete"));
            settings
        }
    };
    let origin = TopicOrigin {
        is_unknown: copies.is_none(),
        ..TopicOrigin::default()
    };
    CopyRecord::new(origin, settings)
}

/// Describes a member's logs.
fn of_member(logs: &[PartitionLog], copies: Option<&CopiesFile>) -> DirectoryContent {
    let mut topics = BTreeMap::new();
    for log in logs {
        let (TopicPartition { topic, partition }, Some(TopicId(topic_id))) =
            (log.id(), log.topic_id())
        else {
            continue;
        };
        let held = topics.entry(topic.clone()).or_insert_with(|| TopicLogs {
            topic_id,
            record: recovered_record(topic, topic_id, copies),
            epochs: BTreeMap::new(),
        });
        held.epochs
            .insert(*partition, log.leader_epoch().unwrap_or(0));
    }
    let producers = logs.iter().flat_map(PartitionLog::active_producers);
    let highest = producers
        .map(|producer| producer.producer_id)
        .max()
        .unwrap_or(0);
    DirectoryContent {
        topics,
        next_producer_id: highest.saturating_add(PRODUCER_ID_MARGIN),
    }
}

/// Flushes the logs and turns the directory into a member's.
fn become_member(broker: &Broker, content: &DirectoryContent) -> Result<(), Error> {
    let topics = Arc::clone(&broker.shared().topics);
    let (dir, path) = (topics.dir(), topics.dir().path());
    topics
        .dirs()
        .shutdown(topics.close())
        .map_err(|source| Error::logs(path, source))?;
    MemberFile::new(path).change(dir, |record| {
        record.intact_since = Some(PLACEHOLDER_EPOCH);
        record.logs = content.topics.values().map(|held| held.epochs.len()).sum();
    })?;
    // Without its topics, an older build refuses the directory instead of serving it alone.
    let topics_file = path.join(FILE_NAME);
    let renamed = fs::rename(&topics_file, topics_file.with_extension("json.joined"));
    renamed.map_err(|source| Error::file("write", &topics_file, source))
}

async fn enter(
    session: &ZkSession,
    id: BrokerId,
    cluster_id: &str,
    content: &DirectoryContent,
) -> Result<(), ClusterError> {
    let cannot = |reason: String| Err(ClusterError::CannotJoin { reason });
    session.create_cluster(Some(cluster_id)).await?;
    if session.has_had_brokers().await? {
        return cannot(
            "a broker has already run in this chroot; choose a new chroot, and finish every \
             `logferry cluster join` before you start a broker"
                .to_owned(),
        );
    }
    let view = Watches::set(session)
        .await?
        .read(session, &Default::default())
        .await?;
    for (name, held) in &content.topics {
        let old = view.topic(name.as_str());
        if old.is_some_and(|old| old.topic_id != held.topic_id) {
            return cannot(format!(
                "another directory has a different topic named {name}; move the directories of the deleted one away"
            ));
        }
        let mut replicas = old.map(|old| old.assigned.clone()).unwrap_or_default();
        let count = held
            .epochs
            .keys()
            .filter_map(|index| usize::try_from(index + 1).ok())
            .max();
        replicas.resize(count.unwrap_or(0).max(replicas.len()), Vec::new());
        match old {
            Some(old) => {
                let entered = CopyRecord::new(old.origin.clone(), old.overrides.clone());
                let CopyRecord { origin, settings } = entered.merge(held.record.clone());
                session
                    .configure_topic(name.as_str(), old, &settings)
                    .await?;
                let merged = TopicView {
                    origin,
                    ..TopicView::clone(old)
                };
                session
                    .grow_topic(name.as_str(), &merged, &replicas)
                    .await?;
            }
            None => {
                session
                    .create_topic(&NewTopic {
                        name: name.clone(),
                        topic_id: held.topic_id,
                        replicas,
                        overrides: held.record.settings.clone(),
                        origin: held.record.origin.clone(),
                    })
                    .await?;
            }
        }
        for (&partition, &epoch) in &held.epochs {
            let stored = old.and_then(|old| old.stored(partition));
            let new = entered(stored.map(|stored| &**stored), held.topic_id, id, epoch);
            let id = TopicPartition {
                topic: name.clone(),
                partition,
            };
            match stored {
                Some(_) => session.store(&id, &new, None).await?,
                None => session.store_first(&id, &new, None).await?,
            }
        }
    }
    session
        .reserve_producer_ids(id, content.next_producer_id, 1)
        .await
        .map(drop)
}

/// Returns a partition's state with one more replica, whose log ends in `epoch`.
fn entered(old: Option<&StoredState>, topic_id: Uuid, broker: BrokerId, epoch: i32) -> StoredState {
    let mut state = old.map(|old| old.state.clone()).unwrap_or_default();
    if !state.replicas.contains(&broker) {
        state.replicas.push(broker);
        state.eligible.push(Life {
            broker,
            epoch: PLACEHOLDER_EPOCH,
        });
        state.eligible.sort_unstable();
    }
    // Readers may know epochs in which nothing was written.
    state.leader_epoch = state
        .leader_epoch
        .max(epoch.saturating_add(1))
        .max(first_epoch(SystemClock.now_ms()));
    StoredState {
        topic_id,
        version: old.map_or(0, |old| old.version),
        controller_epoch: 0,
        state,
    }
}
