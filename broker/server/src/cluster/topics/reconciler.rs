//! The topics of a broker in a cluster: brings the index, the logs and the roles in line with a view.
//!
//! A log is deleted only on evidence: its topic id is marked as deleted, or this process has seen a state that listed
//! it followed by one that does not. Absence from the view is no evidence, because ZooKeeper may have lost data.
//! An empty directory without a topic id is the only one that is deleted without such evidence.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, MutexGuard},
};

use broker_common::causes::in_full;
use broker_log::{PartitionLog, TopicPartition};
use broker_protocol::{TopicId, TopicName};
use broker_replication::Life;
use prometheus::Histogram;
use tracing::{error, info, warn};
use uuid::Uuid;

use super::{Topic, Topics, partition_id};
use crate::replica::data_dirs::OpenedDirs;
use crate::{
    cluster::{
        copies_file::{CopiesFile, CopyRecord},
        file_store::{MirrorOf, read_cluster_id},
        member::Member,
        zookeeper::{ClusterView, TopicView},
    },
    config::BrokerConfig,
    error::{Error, change::ChangeError},
    rate_limited::warn_rate_limited,
    replica::{
        damage::first_corrupt_offsets,
        high_watermarks::HighWatermarks,
        partition::{LeaderSettings, Partition, Writer},
    },
};

/// The maximum number of logs that one pass creates, so that changes of role do not wait for a large topic.
const CREATE_BATCH_SIZE: usize = 256;

/// The directories that no topic in the index owns.
#[derive(Debug, Default)]
pub(super) struct UnassignedLogs {
    pub(super) logs: HashMap<TopicPartition, PartitionLog>,
    /// The directories that could not be opened.
    unusable: HashSet<TopicPartition>,
    /// The first damaged offset of the logs that have one.
    first_corrupt_offsets: HashMap<TopicPartition, i64>,
    /// The checkpoint from before this start.
    high_watermarks: HighWatermarks,
    /// The logs that a reassignment has taken from this broker while it ran.
    removed: HashSet<TopicPartition>,
    /// The topics in which a partition could not take its role, so that the next pass serves them again.
    unsettled: HashSet<TopicName>,
    /// The logs that were reported as no longer belonging here.
    reported: HashSet<TopicPartition>,
    /// The content of `copies.json`; `None` while it is missing or damaged.
    copies: Option<CopiesFile>,
}

#[derive(Debug, Default)]
pub(crate) struct ReconcileOutcome {
    /// The topics that have left the index.
    pub(crate) gone: Vec<TopicName>,
    /// The topic ids of logs that the view does not know.
    pub(crate) unknown: HashSet<Uuid>,
    /// True if logs were created, which the next pass serves.
    pub(crate) created: bool,
    /// True if the disk failed, so that the pass must be repeated later.
    pub(crate) failed: bool,
}

/// One pass over a view.
struct Reconciler<'a> {
    topics: &'a Topics,
    member: &'a Member,
    me: Life,
    unassigned: MutexGuard<'a, UnassignedLogs>,
}

impl Topics {
    /// Takes over the logs of a broker in a cluster. None is served before the first view.
    pub(crate) fn open_in_cluster(
        config: Arc<BrokerConfig>,
        opened: OpenedDirs,
        flush_seconds: Histogram,
    ) -> Result<Self, Error> {
        let cluster_id = read_cluster_id(&config.data_dir, config.node_id)?;
        let first_corrupt_offsets = first_corrupt_offsets(&opened);
        let topics = Self::new(config, opened.dirs, None, flush_seconds);
        cluster_id
            .into_iter()
            .for_each(|id| topics.adopt_cluster_id(id));
        let mut unassigned = topics.unassigned();
        unassigned.first_corrupt_offsets = first_corrupt_offsets;
        unassigned.high_watermarks = HighWatermarks::read(&topics.config.data_dir);
        unassigned.copies = CopiesFile::read(&topics.config.data_dir).unwrap_or_default();
        unassigned.logs.extend(
            opened
                .partitions
                .into_iter()
                .map(|(log, _)| (log.id().clone(), log)),
        );
        for (partition, cause) in opened.failed {
            error!(
                %partition, error = in_full(&cause),
                "cannot open this replica; move its directory away and restart the broker, which then copies it again"
            );
            unassigned.unusable.insert(partition);
        }
        drop(unassigned);
        Ok(topics)
    }

    pub(super) fn unassigned(&self) -> MutexGuard<'_, UnassignedLogs> {
        self.unassigned.lock()
    }

    /// Returns a partition whose log is offline or poisoned.
    pub(crate) fn first_broken(&self) -> Option<TopicPartition> {
        let topics = self.all();
        let mut open = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().flatten());
        open.find(|partition| partition.is_broken())
            .map(|partition| partition.id().clone())
    }

    /// Makes one pass: takes the roles, then deletes and creates logs. `deleted` holds topic ids that are known to be
    /// deleted. Blocks on the disk.
    pub(crate) fn reconcile(
        &self,
        member: &Member,
        view: &ClusterView,
        me: Life,
        deleted: &HashSet<Uuid>,
    ) -> ReconcileOutcome {
        let _changing = self.changing.lock();
        *self.dynamic.write() = view.broker_settings();
        let mut pass = Reconciler {
            topics: self,
            member,
            me,
            unassigned: self.unassigned(),
        };
        let mut hosted = ReconcileOutcome::default();
        for old in self.all() {
            if view
                .topic(old.name.as_str())
                .is_none_or(|new| new.topic_id != old.topic_id)
            {
                self.index.write().remove(&old.name);
                old.partitions
                    .iter()
                    .flatten()
                    .for_each(|partition| pass.release(partition));
                hosted.gone.push(old.name.clone());
            }
        }
        for (name, topic) in view.live_topics() {
            pass.serve(name, topic);
        }
        pass.unassigned
            .unsettled
            .retain(|name| view.topic(name.as_str()).is_some());
        hosted.failed = !pass.unassigned.unsettled.is_empty();
        if let Err(error) = pass.store_copies(view) {
            warn_rate_limited!(
                error = in_full(&error),
                "cannot record the mirrored topics, retrying"
            );
            hosted.failed = true;
        }
        let changed = pass
            .delete(view, deleted, &mut hosted.unknown)
            .and_then(|()| pass.create());
        match changed {
            Ok(created) => hosted.created = created,
            Err(error) => {
                warn_rate_limited!(
                    error = in_full(&error),
                    "cannot create or delete replicas, retrying"
                );
                hosted.failed = true;
            }
        }
        hosted
    }
}

fn terms(view: &TopicView) -> LeaderSettings {
    let epoch = view
        .origin
        .mirror
        .as_ref()
        .map(|mirror| mirror.mirror_epoch);
    LeaderSettings {
        min_isr: view.min_isr(),
        writer: match epoch {
            None => Writer::Producers,
            Some(MirrorOf::NOT_BEGUN) => Writer::Nobody,
            Some(epoch) => Writer::Mirror(epoch),
        },
        promoted_in: view.origin.promoted_in,
    }
}

impl Reconciler<'_> {
    fn release(&mut self, partition: &Partition) {
        match partition.close() {
            Some(log) => drop(self.unassigned.logs.insert(partition.id().clone(), log)),
            None => drop(self.unassigned.unusable.insert(partition.id().clone())),
        }
    }

    /// Serves the topic's logs that belong here under their roles, and publishes the topic.
    fn serve(&mut self, name: &TopicName, view: &Arc<TopicView>) {
        let old = self.topics.get(name.as_str());
        let is_settled = !self.unassigned.unsettled.remove(name);
        let old_view = old
            .as_ref()
            .and_then(|old| old.view.as_ref())
            .filter(|_| is_settled);
        let is_whole = old
            .as_ref()
            .is_some_and(|old| old.indexed().all(|(_, slot)| slot.is_some()));
        if is_whole && old_view.is_some_and(|old| Arc::ptr_eq(old, view)) {
            return;
        }
        let config = self
            .topics
            .defaults()
            .for_topic(name.as_str(), view.origin.mirror.as_ref())
            .apply(&view.overrides, view.least_replicas());
        let same_settings = old_view.is_some_and(|old| old.origin == view.origin)
            && old.as_ref().is_some_and(|old| old.config == config);
        let terms = terms(view);
        let mut partitions = old
            .as_ref()
            .map(|old| old.partitions.clone())
            .unwrap_or_default();
        partitions.resize(view.states.len().max(partitions.len()), None);
        for (index, (slot, stored)) in partitions.iter_mut().zip(&view.states).enumerate() {
            let Some(stored) = stored else { continue };
            if !stored.state.replicas.contains(&self.me.broker) {
                if let Some(partition) = slot.take() {
                    self.release(&partition);
                    self.unassigned.removed.insert(partition.id().clone());
                }
                continue;
            }
            let known = old_view.and_then(|old| old.states.get(index)?.as_ref());
            if slot.is_some()
                && same_settings
                && known.is_some_and(|known| Arc::ptr_eq(known, stored))
            {
                continue;
            }
            if slot.is_none() {
                *slot = self.take_log(&partition_id(name, index), view.topic_id);
            }
            let Some(partition) = slot else { continue };
            let configured = partition.with_log(|log| {
                log.set_config(config.log.clone());
                Ok(())
            });
            let taken = configured
                .and_then(|()| partition.take_role(self.me, &stored.state, stored.version, terms));
            if let Err(error) = taken {
                warn_rate_limited!(partition = %partition.id(), error = error.message(), "cannot take the partition's role, retrying");
                self.unassigned.unsettled.insert(name.clone());
            }
        }
        let leaders = partitions
            .iter()
            .flatten()
            .filter(|partition| partition.has_leader_role());
        self.topics.publish(Topic {
            leader_replicas: leaders.cloned().collect(),
            name: name.clone(),
            topic_id: view.topic_id,
            overrides: view.overrides.clone(),
            config,
            partitions,
            leader_epochs: Vec::new(),
            mirror: view.origin.mirror.clone(),
            view: Some(Arc::clone(view)),
            node_id: self.me.broker,
        });
    }

    /// Brings `copies.json` up to date.
    fn store_copies(&mut self, view: &ClusterView) -> Result<(), Error> {
        let mut copies = CopiesFile::default();
        // A view that lacks a topic may come from a ZooKeeper that is losing its data, so a record lasts as long as its logs.
        for TopicId(id) in self
            .unassigned
            .logs
            .values()
            .filter_map(PartitionLog::topic_id)
        {
            if let Some(record) = self
                .unassigned
                .copies
                .as_ref()
                .and_then(|stored| stored.0.get(&id))
            {
                copies.0.insert(id, record.clone());
            }
        }
        for (_, topic) in view.live_topics() {
            if let Some(record) = CopyRecord::of(topic) {
                copies.0.insert(topic.topic_id, record);
            }
        }

        if self.unassigned.copies.as_ref() != Some(&copies) {
            copies.write(self.topics.dirs.first())?;
            self.unassigned.copies = Some(copies);
        }
        Ok(())
    }

    fn take_log(&mut self, id: &TopicPartition, topic_id: Uuid) -> Option<Arc<Partition>> {
        self.unassigned
            .logs
            .get(id)
            .filter(|log| log.topic_id() == Some(TopicId(topic_id)))?;
        let log = self.unassigned.logs.remove(id)?;
        self.unassigned.removed.remove(id);
        let replication = Arc::clone(&self.member.replication);
        let known = (
            self.unassigned.first_corrupt_offsets.remove(id),
            self.unassigned.high_watermarks.of(&log),
        );
        Some(Arc::new(Partition::replicated(
            log,
            known,
            replication,
            self.topics.flush_seconds.clone(),
        )))
    }

    /// Deletes the unassigned logs that the cluster has given up, and collects the topic ids that the view lacks.
    fn delete(
        &mut self,
        view: &ClusterView,
        deleted: &HashSet<Uuid>,
        unknown: &mut HashSet<Uuid>,
    ) -> Result<(), ChangeError> {
        let mut doomed = Vec::new();
        let UnassignedLogs {
            logs,
            removed,
            reported,
            first_corrupt_offsets,
            ..
        } = &mut *self.unassigned;
        for (id, log) in &*logs {
            let TopicId(topic_id) = log.topic_id().unwrap_or(TopicId(Uuid::nil()));
            let is_doomed = match view
                .topic(id.topic.as_str())
                .filter(|topic| topic.topic_id == topic_id)
            {
                Some(_) if removed.contains(id) => true,
                Some(topic) => {
                    let stored = topic.stored(id.partition);
                    if stored.is_some_and(|stored| !stored.state.replicas.contains(&self.me.broker))
                        && reported.insert(id.clone())
                    {
                        warn!(
                            partition = %id, path = %log.dir().display(),
                            "the partition moved away while this broker was down; delete the directory to free its space"
                        );
                    }
                    false
                }
                // A kill during the creation has left a directory without an id.
                None if topic_id.is_nil() && log.size_in_bytes() == 0 => true,
                None if deleted.contains(&topic_id) => true,
                None => {
                    unknown.insert(topic_id);
                    false
                }
            };
            doomed.extend(is_doomed.then(|| id.clone()));
        }
        if doomed.is_empty() {
            return Ok(());
        }
        let dirs = &self.topics.dirs;
        let counted = doomed
            .iter()
            .filter_map(|id| logs.get(id)?.topic_id())
            .count();
        self.member.file.change(dirs.first(), |record| {
            record.logs = record.logs.saturating_sub(counted);
        })?;
        for id in &doomed {
            removed.remove(id);
            first_corrupt_offsets.remove(id);
        }
        dirs.delete_partitions(doomed.iter().filter_map(|id| logs.remove(id)).collect())?;
        info!(replicas = doomed.len(), "replicas deleted");
        Ok(())
    }

    /// Creates some of the missing logs, and returns true if there were any.
    fn create(&mut self) -> Result<bool, ChangeError> {
        let (dirs, mut made, mut outcome) = (&self.topics.dirs, Vec::new(), Ok(()));
        for topic in self.topics.all() {
            let missing = topic.indexed().filter(|(_, slot)| slot.is_none());
            let ids = missing.map(|(partition, _)| TopicPartition {
                topic: topic.name.clone(),
                partition,
            });
            let ids = ids.filter(|id| {
                !self.unassigned.logs.contains_key(id) && !self.unassigned.unusable.contains(id)
            });
            let ids: Vec<_> = ids.take(CREATE_BATCH_SIZE - made.len()).collect();
            if !ids.is_empty() {
                match dirs.create_partitions(&ids, Some(TopicId(topic.topic_id)), &topic.config.log)
                {
                    Ok(logs) => made.extend(logs),
                    Err(error) => outcome = Err(error.into()),
                }
            }
        }
        if made.is_empty() {
            return outcome.map(|()| false);
        }
        // A log is counted before it takes records, so that the next start notices its loss.
        if let Err(error) = self
            .member
            .file
            .change(dirs.first(), |record| record.logs += made.len())
        {
            dirs.delete_partitions(made)?;
            return Err(error.into());
        }
        self.unassigned
            .logs
            .extend(made.into_iter().map(|log| (log.id().clone(), log)));
        Ok(true)
    }
}
