//! The broker's topics: lookups, and changes that are durable before they are visible.
//!
//! Lookups take a read lock for the length of a map access. In a cluster, `reconciler` derives the topics from
//! ZooKeeper. A single broker's changes run one at a time on a blocking thread, each in an order that a crash at any
//! point leaves repairable at the next start:
//!
//! - create, grow: directories, then metadata. Directories without metadata are empty and are removed.
//! - delete: metadata, then directories. The metadata remembers what is still to be removed.

use std::time::{Duration, Instant};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use broker_common::sync::{Mutex, RwLock};
use broker_log::{LogDir, PartitionLog, TopicPartition};
use broker_protocol::{ErrorCode, TopicId, TopicName};
use prometheus::Histogram;
use tracing::{error, info, warn};
use uuid::Uuid;

use crate::replica::data_dirs::{DataDirs, OpenedDirs};
use crate::{
    cluster::{
        file_store::{MetadataStore, MirrorOf, PendingDeletion, TopicRecord},
        topic_config::{Overrides, TopicConfig},
    },
    config::{BrokerConfig, dynamic::DynamicSettings},
    error::{Error, change::ChangeError},
    replica::partition::Partition,
};

pub(crate) use self::topic::Topic;
pub(crate) use super::topic_config::is_internal;

mod reconciler;
mod settings;
mod topic;

/// The time that a mirror gets to create a deleted copy again, before a client may create the topic by asking for it.
const COPY_NAME_RESERVED: Duration = Duration::from_secs(3_600);

/// Returns the minimum leader epoch at startup: the seconds since 2026. This keeps a restored backup from
/// reusing an epoch that readers saw with records written after the backup.
pub(crate) fn first_epoch(now_ms: i64) -> i32 {
    const BEGIN_MS: i64 = 1_767_225_600_000;
    let seconds = now_ms.saturating_sub(BEGIN_MS) / 1000;
    i32::try_from(seconds).unwrap_or(0).max(0)
}

#[derive(Debug, Default)]
struct TopicIndex {
    by_name: BTreeMap<TopicName, Arc<Topic>>,
    by_id: HashMap<Uuid, TopicName>,
    partitions: usize,
    /// The times at which copies were deleted, for as long as their names are reserved.
    deleted_copies: HashMap<TopicName, Instant>,
}

impl TopicIndex {
    fn insert(&mut self, topic: Arc<Topic>) {
        self.remove(&topic.name);
        self.deleted_copies.remove(&topic.name);
        self.partitions += topic.partitions.len();
        for id in [topic.topic_id, topic.public_id()] {
            self.by_id.insert(id, topic.name.clone());
        }
        self.by_name.insert(topic.name.clone(), topic);
    }

    fn remove(&mut self, name: &TopicName) {
        if let Some(old) = self.by_name.remove(name) {
            self.by_id.remove(&old.topic_id);
            self.by_id.remove(&old.public_id());
            self.partitions -= old.partitions.len();
            if old.mirror.is_some() {
                self.deleted_copies
                    .retain(|_, at| at.elapsed() < COPY_NAME_RESERVED);
                self.deleted_copies.insert(name.clone(), Instant::now());
            }
        }
    }
}

/// All topics of the broker.
#[derive(Debug)]
pub(crate) struct Topics {
    config: Arc<BrokerConfig>,
    /// The settings of brokers from which the topics have their defaults. Replaced under `changing`.
    dynamic: RwLock<Arc<DynamicSettings>>,
    dirs: DataDirs,
    /// A single broker's store; `None` in a cluster.
    store: Option<Box<dyn MetadataStore>>,
    /// Unset until a new member has read it from ZooKeeper.
    cluster_id: OnceLock<String>,
    /// Locked after `changing`.
    unassigned: Mutex<reconciler::UnassignedLogs>,
    index: RwLock<TopicIndex>,
    /// Held for the length of a change; taken before `index`, never inside it.
    changing: Mutex<()>,
    flush_seconds: Histogram,
}

impl Topics {
    /// Reconciles metadata and directories. Blocks on the disk. `now_ms` is the wall clock, `flush_seconds` counts the
    /// flushes of logs.
    ///
    /// # Errors
    /// Records of a partition that the metadata does not know, or a disk that fails.
    pub(crate) fn open(
        config: Arc<BrokerConfig>,
        mut opened: OpenedDirs,
        store: Box<dyn MetadataStore>,
        now_ms: i64,
        flush_seconds: Histogram,
    ) -> Result<Self, Error> {
        let logs = |source| Error::logs(&config.data_dir, source);
        if !store.topics().is_empty() {
            let raise = || store.raise_leader_epochs(first_epoch(now_ms));
            opened
                .dirs
                .first()
                .write_in_reserve(raise, Error::is_full_disk)?;
        }
        let records = store.topics();
        let deleting = store.deleting();
        let mut found: HashMap<TopicPartition, PartitionLog> = HashMap::new();
        let mut doomed = Vec::new();
        for (log, _) in std::mem::take(&mut opened.partitions) {
            let id = log.id().clone();
            let topic_id = log.topic_id().map(|TopicId(uuid)| uuid);
            if records
                .get(&id.topic)
                .is_some_and(|record| belongs(record, topic_id, id.partition))
            {
                found.insert(id, log);
            } else if deleting.iter().any(|gone| Some(gone.topic_id) == topic_id) {
                info!(partition = %id, "removing the leftover files of a deleted topic");
                doomed.push(log);
            } else if records
                .get(&id.topic)
                .is_some_and(|record| belongs(record, None, id.partition))
            {
                error!(
                    partition = %id, path = %log.dir().display(),
                    "the directory belongs to another topic with the same name; the partition is offline. Move \
                     the directory away, or correct partition.metadata if it was edited by hand"
                );
            } else if log.log_end_offset() == 0 {
                warn!(partition = %id, "removing an empty partition left by an incomplete topic creation");
                doomed.push(log);
            } else {
                return Err(Error::UnknownPartition {
                    path: opened.dirs.of(&id).logs.path().to_owned(),
                    partition: id,
                });
            }
        }
        opened.dirs.delete_partitions(doomed).map_err(logs)?;
        for (partition, cause) in &opened.failed {
            error!(%partition, error = cause as &dyn std::error::Error, "partition is offline");
        }
        finish_deletions(&opened, &*store, &deleting)?;
        let topics = Self::new(config, opened.dirs, Some(store), flush_seconds);
        for (name, record) in records {
            topics.publish(topics.assemble(name, record, &mut found));
        }
        Ok(topics)
    }

    fn new(
        config: Arc<BrokerConfig>,
        dirs: DataDirs,
        store: Option<Box<dyn MetadataStore>>,
        flush_seconds: Histogram,
    ) -> Self {
        Self {
            config,
            dirs,
            cluster_id: store
                .as_ref()
                .map_or_else(OnceLock::new, |store| store.cluster_id().into()),
            store,
            dynamic: RwLock::default(),
            unassigned: Mutex::default(),
            index: RwLock::default(),
            changing: Mutex::new(()),
            flush_seconds,
        }
    }

    /// Returns the store, for the changes that only a single broker makes here.
    fn store(&self) -> Result<&dyn MetadataStore, Error> {
        self.store.as_deref().ok_or(Error::Internal {
            operation: "changing a topic without ZooKeeper",
        })
    }

    /// Returns true if this broker belongs to a cluster.
    pub(crate) fn is_in_cluster(&self) -> bool {
        self.store.is_none()
    }

    fn assemble(
        &self,
        name: TopicName,
        record: TopicRecord,
        found: &mut HashMap<TopicPartition, PartitionLog>,
    ) -> Topic {
        let config = self.config_of(&name, &record.configs, record.mirror.as_ref());
        let open = |(partition, &leader_epoch): (i32, &i32)| {
            let id = TopicPartition {
                topic: name.clone(),
                partition,
            };
            let Some(mut log) = found.remove(&id) else {
                error!(
                    partition = %id, directory = %id.directory_name(),
                    "no usable directory for this partition; it is offline. Restore the directory and restart the \
                     broker, or delete the topic"
                );
                return None;
            };
            log.set_config(config.log.clone());
            Some(Arc::new(self.serve(log, leader_epoch)))
        };
        let partitions = (0..).zip(&record.leader_epochs).map(open).collect();
        Topic {
            name,
            topic_id: record.topic_id,
            overrides: record.configs,
            config,
            partitions,
            leader_epochs: record.leader_epochs,
            mirror: record.mirror,
            view: None,
            leader_replicas: Vec::new(),
            node_id: self.config.node_id,
        }
    }

    /// The log of a mirror may hold epochs of its source that are above our own.
    fn serve(&self, log: PartitionLog, leader_epoch: i32) -> Partition {
        let leader_epoch = leader_epoch.max(log.leader_epoch().unwrap_or(0));
        Partition::new(log, leader_epoch, self.flush_seconds.clone())
    }

    /// Returns the numbers of online and offline partitions.
    pub(crate) fn count_partitions(&self) -> (usize, usize) {
        let topics = self.all();
        let here = || topics.iter().flat_map(|topic| topic.indexed());
        let online = here().filter(|(_, slot)| slot.is_some()).count();
        (online, here().count().saturating_sub(online))
    }

    /// Returns the partition count if failures since startup have taken all of them offline.
    pub(crate) fn all_lost(&self) -> Option<usize> {
        let topics = self.all();
        let mut open = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().flatten());
        let has_online =
            (topics.iter().flat_map(|topic| topic.indexed())).any(|(_, slot)| slot.is_some());
        (!has_online && open.any(|partition| partition.is_offline()))
            .then(|| self.count_partitions().1)
    }

    /// Returns the cluster id, which is empty until a new member has reached ZooKeeper.
    pub(crate) fn cluster_id(&self) -> String {
        self.cluster_id.get().cloned().unwrap_or_default()
    }

    /// Sets the cluster id of a member.
    pub(crate) fn adopt_cluster_id(&self, cluster_id: String) {
        self.cluster_id.get_or_init(|| cluster_id);
    }

    /// The highest mirror epoch that any topic ever had.
    pub(crate) fn newest_mirror_epoch(&self) -> i32 {
        self.store().map_or(0, MetadataStore::newest_mirror_epoch)
    }

    /// The directory of the metadata.
    pub(crate) fn dir(&self) -> &LogDir {
        self.dirs.first()
    }

    pub(crate) const fn dirs(&self) -> &DataDirs {
        &self.dirs
    }

    /// See [`MetadataStore::reserve_producer_ids`]. Blocks on the disk.
    pub(crate) fn reserve_producer_ids(&self, count: u32) -> Result<std::ops::Range<i64>, Error> {
        self.store()?.reserve_producer_ids(count)
    }

    fn read<T>(&self, look: impl FnOnce(&TopicIndex) -> T) -> T {
        look(&self.index.read())
    }

    pub(crate) fn get(&self, name: &str) -> Option<Arc<Topic>> {
        self.read(|index| index.by_name.get(name).cloned())
    }

    pub(crate) fn by_id(&self, topic_id: Uuid) -> Option<Arc<Topic>> {
        self.read(|index| index.by_name.get(index.by_id.get(&topic_id)?).cloned())
    }

    pub(crate) fn is_reserved_for_copy(&self, name: &TopicName) -> bool {
        self.read(|index| {
            index
                .deleted_copies
                .get(name)
                .is_some_and(|at| at.elapsed() < COPY_NAME_RESERVED)
        })
    }

    /// All topics, by name.
    pub(crate) fn all(&self) -> Vec<Arc<Topic>> {
        self.read(|index| index.by_name.values().cloned().collect())
    }

    /// The partition of a name and an index from the wire, if this broker leads it.
    ///
    /// # Errors
    /// See [`Topic::led`].
    pub(crate) fn partition(&self, topic: &str, index: i32) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.get(topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        topic.led(index).cloned()
    }

    /// Checks whether [`Self::create`] would be refused.
    ///
    /// # Errors
    /// Same as `create`, except for disk errors.
    pub(crate) fn check_create(
        &self,
        name: &TopicName,
        partitions: usize,
    ) -> Result<(), ChangeError> {
        self.read(|index| {
            if index.by_name.contains_key(name) {
                return Err(ChangeError::Exists {
                    topic: name.clone(),
                });
            }
            self.check_limit(index.partitions, partitions)
        })
    }

    /// Checks that an id is free.
    ///
    /// # Errors
    /// Names the topic that has the id.
    pub(crate) fn check_id(&self, topic_id: Uuid) -> Result<(), ChangeError> {
        match self.by_id(topic_id) {
            None => Ok(()),
            Some(topic) => Err(ChangeError::Setting {
                code: ErrorCode::InconsistentTopicId,
                message: format!(
                    "topic {0} already has the id {1}, so the target has that topic as {0}; restore the earlier \
                     `rename`, exclude the topic, or delete {0} there so that it is copied again",
                    topic.name,
                    TopicId(topic_id)
                ),
            }),
        }
    }

    /// Validates a topic's current settings as if they were being set.
    ///
    /// # Errors
    /// A message for the operator.
    pub(crate) fn check_settings(&self, topic: &Topic) -> Result<(), String> {
        topic.overrides.check_for(topic.name.as_str(), &self.config)
    }

    fn check_limit(&self, now: usize, more: usize) -> Result<(), ChangeError> {
        let limit = self.config.max_partitions;
        let wanted = now.saturating_add(more);
        if wanted > limit as usize {
            return Err(ChangeError::TooMany { wanted, limit });
        }
        Ok(())
    }

    /// Creates a topic; durable when it returns. Blocks on the disk.
    ///
    /// # Errors
    /// The topic exists, there would be too many partitions, or the disk failed. Nothing is left over.
    pub(crate) fn create(
        &self,
        name: &TopicName,
        partitions: usize,
        overrides: Overrides,
    ) -> Result<Arc<Topic>, ChangeError> {
        self.create_as(name, Uuid::new_v4(), partitions, overrides, None)
    }

    /// Like [`Self::create`], with a given topic id and an optional mirror source.
    ///
    /// # Errors
    /// Same as `create`.
    pub(crate) fn create_as(
        &self,
        name: &TopicName,
        topic_id: Uuid,
        partitions: usize,
        overrides: Overrides,
        mirror: Option<MirrorOf>,
    ) -> Result<Arc<Topic>, ChangeError> {
        let _changing = self.changing.lock();
        self.check_create(name, partitions)?;
        self.check_id(topic_id)?;
        let config = self.config_of(name, &overrides, mirror.as_ref());
        let partitions = self.make_partitions(name, topic_id, &config, 0..partitions)?;
        let topic = Topic {
            name: name.clone(),
            topic_id,
            overrides,
            config,
            leader_epochs: vec![0; partitions.len()],
            partitions,
            mirror,
            view: None,
            leader_replicas: Vec::new(),
            node_id: self.config.node_id,
        };
        if let Err(error) = self.store()?.create_topic(name, &topic.record()) {
            self.remove_partitions([&topic], 0);
            return Err(error.into());
        }
        let topic = self.publish(topic);
        info!(topic = %name, partitions = topic.partitions.len(), "topic created");
        Ok(topic)
    }

    /// Adds partitions up to `total`; durable when it returns. Blocks on the disk.
    ///
    /// # Errors
    /// See [`Self::create`]. Also fails if `total` does not exceed the current count.
    pub(crate) fn grow(&self, name: &str, total: usize) -> Result<(), ChangeError> {
        let _changing = self.changing.lock();
        let old = self.check_grow(name, total)?;
        let range = old.partitions.len()..total;
        let added = self.make_partitions(&old.name, old.topic_id, &old.config, range)?;
        let topic = Topic {
            partitions: [&old.partitions[..], &added[..]].concat(),
            leader_epochs: grown(&old.leader_epochs, total),
            ..Topic::clone(&old)
        };
        if let Err(error) = self.store()?.update_topic(&topic.name, &topic.record()) {
            self.remove_partitions([&topic], old.partitions.len());
            return Err(error.into());
        }
        self.publish(topic);
        info!(topic = name, partitions = total, "partitions added");
        Ok(())
    }

    /// Checks that [`Self::grow`] would be accepted, and returns the current topic.
    ///
    /// # Errors
    /// Same as `grow`, except for disk errors.
    pub(crate) fn check_grow(&self, name: &str, total: usize) -> Result<Arc<Topic>, ChangeError> {
        let topic = self.get(name).ok_or(ChangeError::Unknown)?;
        let current = topic.partitions.len();
        if total <= current {
            return Err(ChangeError::NotMore {
                current,
                wanted: total,
            });
        }
        if !self.is_in_cluster() {
            self.check_limit(self.read(|index| index.partitions), total - current)?;
        }
        Ok(topic)
    }

    /// Changes a topic's mirror source with `edit`. `before_it_shows` runs once the change is durable but not
    /// yet visible. Both run under the change lock. Blocks on the disk.
    ///
    /// # Errors
    /// If the topic does not exist, `edit` fails or the metadata write fails, nothing has changed. If
    /// `before_it_shows` fails, the change becomes visible at the next start.
    pub(crate) fn change_mirror<T, E: From<ChangeError>>(
        &self,
        name: &TopicName,
        edit: impl FnOnce(&mut Topic) -> Result<(), E>,
        before_it_shows: impl FnOnce(&Topic) -> Result<T, E>,
    ) -> Result<T, E> {
        let _changing = self.changing.lock();
        let old = self.get(name.as_str()).ok_or(ChangeError::Unknown)?;
        let mut topic = Topic::clone(&old);
        edit(&mut topic)?;
        topic.config = self.config_of(name, &topic.overrides, topic.mirror.as_ref());
        self.store()
            .and_then(|store| store.update_topic(&topic.name, &topic.record()))
            .map_err(ChangeError::from)?;
        let done = before_it_shows(&topic)?;
        if topic.config.log == old.config.log {
            self.publish(topic);
        } else {
            self.publish_configured(topic);
        }
        Ok(done)
    }

    /// Inspects a topic under the change lock, blocking until it is available.
    ///
    /// # Errors
    /// The topic does not exist, or `look` fails.
    pub(crate) fn inspect_locked<T, E: From<ChangeError>>(
        &self,
        name: &TopicName,
        look: impl FnOnce(&Topic) -> Result<T, E>,
    ) -> Result<T, E> {
        let _changing = self.changing.lock();
        let topic = self.get(name.as_str()).ok_or(ChangeError::Unknown)?;
        look(&topic)
    }

    /// Durably deletes a topic, then removes its directories. Blocks on the disk.
    ///
    /// # Errors
    /// No such topic, or metadata that cannot be written. Directories that cannot be removed are logged, and
    /// retried at the next start.
    pub(crate) fn delete(&self, name: &str) -> Result<(), ChangeError> {
        let topic = self.get(name).ok_or(ChangeError::Unknown)?;
        self.delete_all(&[topic.topic_id].into()).map(drop)
    }

    /// [`Self::delete`] for many topics, which share the writes of metadata and checkpoints. Returns the names of the
    /// topics that were still there.
    ///
    /// # Errors
    /// Same as `delete`.
    pub(crate) fn delete_all(
        &self,
        topic_ids: &HashSet<Uuid>,
    ) -> Result<Vec<TopicName>, ChangeError> {
        let _changing = self.changing.lock();
        let topics: Vec<_> = topic_ids.iter().filter_map(|id| self.by_id(*id)).collect();
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        if names.is_empty() {
            return Ok(names);
        }
        let delete = || self.store()?.delete_topics(&names);
        self.dirs
            .first()
            .write_in_reserve(delete, Error::is_full_disk)?;
        for name in &names {
            self.index.write().remove(name);
            info!(topic = %name, "topic deleted");
        }
        if self.remove_partitions(topics.iter().map(|topic| &**topic), 0) {
            // The topics are gone either way, and the caller must still forget their committed offsets.
            let ids = topics.iter().map(|topic| topic.topic_id).collect();
            if let Err(error) = self.store()?.finish_delete(&ids) {
                warn!(%error, "cannot record that the topics' directories were removed; the next start will do so");
            }
        }
        Ok(names)
    }

    fn publish(&self, topic: Topic) -> Arc<Topic> {
        let topic = Arc::new(topic);
        let mut index = self.index.write();
        index.insert(Arc::clone(&topic));
        topic
    }

    fn make_partitions(
        &self,
        name: &TopicName,
        topic_id: Uuid,
        config: &TopicConfig,
        indexes: std::ops::Range<usize>,
    ) -> Result<Vec<Option<Arc<Partition>>>, ChangeError> {
        let ids: Vec<TopicPartition> = indexes.map(|index| partition_id(name, index)).collect();
        let topic_id = Some(TopicId(topic_id));
        let made = self.dirs.create_partitions(&ids, topic_id, &config.log)?;
        let serve = |log| Some(Arc::new(self.serve(log, 0)));
        Ok(made.into_iter().map(serve).collect())
    }

    /// Closes and removes the topics' partitions from index `first`. Returns true if all directories are
    /// gone, including any that could not be opened.
    fn remove_partitions<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Topic>,
        first: usize,
    ) -> bool {
        let (mut logs, mut removed) = (Vec::new(), Ok(()));
        let slots = topics.into_iter().flat_map(|topic| {
            let slots = topic.partitions.iter().enumerate().skip(first);
            slots.map(|(index, slot)| (&topic.name, index, slot))
        });
        for (name, index, slot) in slots {
            match slot.as_ref().and_then(|partition| partition.close()) {
                Some(log) => logs.push(log),
                // The log could not be opened, or is poisoned.
                None => {
                    let id = partition_id(name, index);
                    let unopened = self.dirs.delete_unopened(&id);
                    removed = removed.and(unopened);
                }
            }
        }
        let closed = self.dirs.delete_partitions(logs);
        let removed = removed.and(closed);
        if let Err(error) = &removed {
            let error = error as &dyn std::error::Error;
            warn!(error, "cannot remove partitions");
        }
        removed.is_ok()
    }

    /// Takes all logs out, for shutdown. Every later write finds its partition closed.
    pub(crate) fn close(&self) -> Vec<PartitionLog> {
        let _changing = self.changing.lock();
        let topics = self.all();
        let partitions = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().flatten());
        let unassigned = std::mem::take(&mut self.unassigned().logs);
        partitions
            .filter_map(|partition| partition.close())
            .chain(unassigned.into_values())
            .collect()
    }
}

/// Removes the directories of deleted topics that could not be opened, and forgets the deletions that are complete.
fn finish_deletions(
    opened: &OpenedDirs,
    store: &dyn MetadataStore,
    deleting: &[PendingDeletion],
) -> Result<(), Error> {
    let (topics, mut finished) = (store.topics(), HashSet::new());
    for gone in deleting {
        let remade = topics.contains_key(gone.topic.as_str());
        let failed = opened.failed.iter().map(|(id, _)| id);
        let mut left = failed.filter(|id| !remade && id.topic.as_str() == gone.topic);
        let all_gone = left.try_for_each(|id| opened.dirs.delete_unopened(id));
        match all_gone {
            Ok(()) => {
                finished.insert(gone.topic_id);
            }
            Err(error) => warn!(
                topic = gone.topic,
                error = &error as &dyn std::error::Error,
                "cannot remove the leftover files of a deleted topic"
            ),
        }
    }
    if finished.is_empty() {
        return Ok(());
    }
    store.finish_delete(&finished)
}

/// The limit of partitions is far below the largest index.
fn partition_id(name: &TopicName, index: usize) -> TopicPartition {
    TopicPartition {
        topic: name.clone(),
        partition: i32::try_from(index).unwrap_or(i32::MAX),
    }
}

/// Extends the epochs with 0 for each new partition.
fn grown(leader_epochs: &[i32], total: usize) -> Vec<i32> {
    let mut grown = leader_epochs.to_vec();
    grown.resize(total, 0);
    grown
}

/// Returns true if a directory belongs to partition `index` of a topic, comparing ids if it has one.
fn belongs(record: &TopicRecord, topic_id: Option<Uuid>, index: i32) -> bool {
    let known = usize::try_from(index).is_ok_and(|index| index < record.leader_epochs.len());
    known && topic_id.is_none_or(|topic_id| topic_id == record.topic_id)
}

#[cfg(test)]
mod tests;
