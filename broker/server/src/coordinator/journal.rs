//! Group persistence in `__consumer_offsets`: partitioning, appending, and loading at startup.
//!
//! It is an ordinary compacted topic in Apache Kafka's record format, created on first use.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use broker_log::{PartitionReader, ReadLimits};
use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    record::{BatchBuilder, Compression, RecordBatch, batches},
};
use bytes::Bytes;
use tracing::{debug, error, warn};
use uuid::Uuid;

use super::{
    records::{Entry, Key, decode},
    state::Journal,
};
use crate::{
    clock::Clock,
    cluster::{
        changes::{Shape, Wish, create_in_cluster},
        member::Member,
        topic_config::{CONSUMER_OFFSETS as TOPIC, Overrides},
        topics::{ChangeError, Topic, Topics},
    },
    replica::partition::{Now, Partition},
    seldom::warn_seldom,
};

/// Bytes read at a time at the start.
const READ_BYTES: usize = 1 << 20;
/// Bound on one decompressed batch. Those written here are far smaller and not compressed.
const MAX_DECOMPRESSED: usize = 128 << 20;

/// Returns the settings of a new topic.
pub(crate) fn offsets_topic_settings() -> Overrides {
    let settings = Overrides::of([
        ("cleanup.policy", Some("compact")),
        ("compression.type", Some("producer")),
        ("segment.bytes", Some("104857600")),
    ]);
    // The tests of groups fail if these constants become invalid.
    settings.unwrap_or_default()
}

/// The topic.
#[derive(Debug)]
pub(crate) struct OffsetsTopic {
    topics: Arc<Topics>,
    clock: Arc<dyn Clock>,
    partitions: usize,
    /// Serializes creation of the topic.
    making: Mutex<()>,
    /// Partitions, by topic id, that could not be read completely. Their groups' offsets are unknown.
    unread: Mutex<BTreeSet<(Uuid, i32)>>,
    /// `None` on a single broker.
    member: Option<Arc<Member>>,
    /// In a cluster, the partitions whose groups are loaded, each with the leader epoch in which that happened.
    held: Mutex<BTreeMap<i32, i32>>,
}

impl OffsetsTopic {
    pub(crate) fn new(
        topics: Arc<Topics>,
        clock: Arc<dyn Clock>,
        partitions: usize,
        member: Option<Arc<Member>>,
    ) -> Self {
        Self {
            member,
            held: Mutex::default(),
            topics,
            clock,
            partitions,
            making: Mutex::new(()),
            unread: Mutex::default(),
        }
    }

    /// Returns a group's journal.
    pub(crate) fn of_group(&self, group: ByteString) -> GroupJournal<'_> {
        GroupJournal {
            topic: self,
            group,
            owed: RefCell::default(),
        }
    }

    fn existing(&self) -> Option<Arc<Topic>> {
        self.topics.get(TOPIC)
    }

    /// Returns true if a topic with this name exists.
    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some()
    }

    pub(crate) fn is_there(&self) -> bool {
        self.existing().is_some()
    }

    /// Creates the topic if it is missing, which blocks on the disk.
    ///
    /// # Errors
    /// The topic cannot be created; clients retry.
    pub(crate) fn make(&self) -> Result<(), ErrorCode> {
        let _making = self.making.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_there() {
            return Ok(());
        }
        self.create().map(|_| ()).map_err(|error| {
            warn!(
                error = &error as &dyn std::error::Error,
                "cannot create {TOPIC}"
            );
            ErrorCode::CoordinatorNotAvailable
        })
    }

    fn create(&self) -> Result<Arc<Topic>, ChangeError> {
        let name = TopicName::new(TOPIC).map_err(|_| ChangeError::Unknown)?;
        self.topics
            .create(&name, self.partitions, offsets_topic_settings())
    }

    /// Returns the membership in a cluster, if any.
    pub(super) fn member(&self) -> Option<&Member> {
        self.member.as_deref()
    }

    /// Creates the topic in a cluster, unless another broker does.
    pub(super) async fn make_in_cluster(
        member: &Member,
        config: &crate::Config,
    ) -> Result<(), ErrorCode> {
        let wish = Wish {
            name: TopicName::new(TOPIC).map_err(|_| ErrorCode::CoordinatorNotAvailable)?,
            shape: Shape::Spread {
                partitions: member.settings().offsets_partitions,
                factor: None,
            },
            overrides: offsets_topic_settings(),
            validate_only: false,
        };
        match create_in_cluster(member, config, wish).await {
            Ok(_) | Err(ChangeError::Exists { .. }) => Ok(()),
            Err(error) => {
                warn_seldom!(%error, "cannot create {TOPIC}; groups are not served until it exists");
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<i32, i32>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a partition's groups were loaded in this leader epoch.
    pub(super) fn hold(&self, index: i32, leader_epoch: i32) {
        self.held().insert(index, leader_epoch);
    }

    /// Returns the held partitions whose leadership has ended, and holds them no longer.
    pub(super) fn give_up_ended(&self) -> Vec<i32> {
        let topic = self.existing();
        let present = |index| Some(topic.as_ref()?.led(index).ok()?.leader_epoch());
        let mut held = self.held();
        let ended = held.extract_if(.., |index, epoch| present(*index) != Some(*epoch));
        ended.map(|(index, _)| index).collect()
    }

    /// Returns the partitions that this broker leads in a cluster and does not hold yet.
    pub(super) fn unloaded(&self) -> Vec<Arc<Partition>> {
        let Some(topic) = self.existing().filter(|_| self.member.is_some()) else {
            return Vec::new();
        };
        let held = self.held().clone();
        let led = topic.online().filter(|partition| partition.leads());
        led.filter(|partition| !held.contains_key(&partition.id().partition))
            .cloned()
            .collect()
    }

    /// Reads one partition's records in order. Blocks on the disk.
    pub(super) fn read(
        &self,
        partition: &Partition,
        mut take: impl FnMut(Entry),
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        read_partition(partition.reader(), &mut take)
    }

    /// Checks that this broker coordinates a group in a cluster.
    fn check_held(&self, member: &Member, group: &str) -> Result<(), ErrorCode> {
        // Without a session, another broker may have taken the group over.
        let topic = self.existing().filter(|_| member.is_in_touch());
        let topic = topic.ok_or(ErrorCode::NotCoordinator)?;
        let index = index_of(group, &topic);
        let partition = topic.led(index).map_err(|_| ErrorCode::NotCoordinator)?;
        let is_loaded = self.held().get(&index) == Some(&partition.leader_epoch());
        is_loaded
            .then_some(())
            .ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Reads all records in order. Blocks on the disk. Groups in a partition that cannot be read completely
    /// are not served: see [`Self::check`].
    pub(crate) fn read_all(&self, mut take: impl FnMut(i32, Entry)) {
        let Some(topic) = self.existing() else { return };
        self.warn_of_settings(&topic);
        for (index, slot) in topic.indexed() {
            let read = match slot {
                Some(partition) => {
                    read_partition(partition.reader(), &mut |entry| take(index, entry))
                }
                None => Err("the partition is offline".into()),
            };
            if let Err(error) = read {
                self.unread().insert((topic.topic_id, index));
                let error = &*error as &dyn std::error::Error;
                error!(
                    partition = index,
                    error,
                    "{TOPIC} cannot be read completely: the groups in this partition are not served, so that none \
                     resets its offsets; restore the partition and restart the broker, or delete the topic, which \
                     deletes all groups"
                );
            }
        }
    }

    /// The partition in which a group is written.
    pub(crate) fn home_of(&self, group: &str) -> i32 {
        self.existing().map_or(0, |topic| index_of(group, &topic))
    }

    /// Appends records to a partition as one batch, and returns the flush that they require.
    pub(super) fn append(
        &self,
        index: i32,
        records: &[(Key, Option<Bytes>)],
    ) -> Result<Option<Owed>, ErrorCode> {
        let now_ms = self.clock.now_ms();
        let mut builder = BatchBuilder::new(Compression::None);
        for (key, value) in records {
            builder
                .push(now_ms, Some(&key.encode()), value.as_deref(), &[])
                .map_err(|_| ErrorCode::InvalidCommitOffsetSize)?;
        }
        let batch = builder.build().ok();
        let batch = batch.and_then(|bytes| RecordBatch::parse(bytes).ok());
        let batch = batch.ok_or(ErrorCode::InvalidCommitOffsetSize)?;
        let now = Now {
            wall_ms: now_ms,
            monotonic: self.clock.monotonic(),
        };
        let topic = self.existing().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let held = self.held().get(&index).copied();
        if self.member.is_some() && (held.is_none() || topic.led(index).is_err()) {
            return Err(ErrorCode::NotCoordinator);
        }
        let partition = Arc::clone(topic.partition(index)?);
        if !partition.has_quorum() {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        // Behaves like acks=all: flushed visibility requires a flush here too.
        let placed = partition.append_one(batch, held, now).map_err(|error| {
            let group = records.first().map(|(key, _)| key.group());
            warn_seldom!(group, error = error.message(), "cannot write group state");
            let too_large = [ErrorCode::MessageTooLarge, ErrorCode::RecordListTooLarge];
            if too_large.contains(&error.error_code()) {
                ErrorCode::InvalidCommitOffsetSize
            } else {
                // Clients look for the coordinator again, and retry.
                ErrorCode::CoordinatorNotAvailable
            }
        })?;
        let flush = placed.owes_flush(true);
        Ok((flush || partition.is_replicated()).then_some(Owed {
            flush,
            leader_epoch: placed.leader_epoch,
            end_offset: placed.appended.end_offset,
            partition,
        }))
    }

    /// Flushes every partition that was read. Blocks on the disk.
    pub(super) fn flush(&self) -> Result<(), ErrorCode> {
        let topic = self.existing().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        for (index, _) in topic.indexed() {
            if !self.unread().contains(&(topic.topic_id, index)) {
                let flushed = topic
                    .partition(index)?
                    .flush_blocking(self.clock.monotonic());
                flushed.map_err(|error| error.error_code())?;
            }
        }
        Ok(())
    }

    fn unread(&self) -> MutexGuard<'_, BTreeSet<(Uuid, i32)>> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks that a group's persisted state is available.
    ///
    /// # Errors
    /// Its partition is offline, was not read completely, or is led by another broker.
    pub(crate) fn check(&self, group: &str) -> Result<(), ErrorCode> {
        if let Some(member) = &self.member {
            return self.check_held(member, group);
        }
        let Some(topic) = self.existing() else {
            return Ok(());
        };
        // Earlier builds wrote the group there, and it may not have been moved yet.
        let earlier = (topic.topic_id, modulo(java_hash(group) & i32::MAX, &topic));
        if self.is_lost(&topic, index_of(group, &topic)) || self.unread().contains(&earlier) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        Ok(())
    }

    /// Waits until no slow disk operation holds the group's partition. Cancel safe.
    pub(crate) async fn settled(&self, group: &str) {
        if let Some(topic) = self.existing()
            && let Ok(partition) = topic.partition(index_of(group, &topic))
        {
            partition.settled().await;
        }
    }

    /// Returns true if [`Self::check`] fails for some groups.
    pub(crate) fn is_damaged(&self) -> bool {
        self.existing()
            .filter(|_| self.member.is_none())
            .is_some_and(|topic| {
                let mut partitions = topic.indexed();
                partitions.any(|(index, _)| self.is_lost(&topic, index))
            })
    }

    fn is_lost(&self, topic: &Topic, index: i32) -> bool {
        self.unread().contains(&(topic.topic_id, index)) || topic.partition(index).is_err()
    }

    /// Warns about settings that would lose groups, which a topic created by a client may have.
    fn warn_of_settings(&self, topic: &Topic) {
        if let Err(problem) = self.topics.check_settings(topic) {
            warn!(
                problem,
                "the settings of {TOPIC} will cause groups to be lost; change them with: logferry topics config \
                 {TOPIC} --set NAME=VALUE"
            );
        }
    }
}

/// The partition in which a group is written, by Kafka's rule.
fn index_of(group: &str, topic: &Topic) -> i32 {
    modulo(java_hash(group).checked_abs().unwrap_or(0), topic)
}

fn modulo(hash: i32, topic: &Topic) -> i32 {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    hash.checked_rem(count).unwrap_or(0)
}

fn read_partition(
    reader: &PartitionReader,
    take: &mut impl FnMut(Entry),
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let (mut offset, end) = (reader.offsets().log_start, reader.offsets().log_end);
    while offset < end {
        let limits = ReadLimits {
            max_bytes: READ_BYTES,
            min_one_batch: true,
            up_to_offset: end,
        };
        let slice = reader.slice(offset, limits)?;
        if slice.is_empty() {
            return Ok(());
        }
        let next = slice.end_offset();
        for batch in batches(slice.read()?) {
            let batch = batch?;
            batch.check_crc()?;
            let records = batch.records(MAX_DECOMPRESSED)?;
            for record in &records {
                let record = record?;
                match decode(record.key, record.value) {
                    Ok(entry) => take(entry),
                    Err(error) => warn!(
                        offset = record.offset,
                        error = &error as &dyn std::error::Error,
                        "skipping a record of {TOPIC} that cannot be decoded"
                    ),
                }
            }
        }
        offset = next;
    }
    debug!(records_end = end, "group state loaded");
    Ok(())
}

/// One group's journal. It always uses the same partition, so the records stay in order.
#[derive(Debug)]
pub(crate) struct GroupJournal<'a> {
    topic: &'a OffsetsTopic,
    group: ByteString,
    owed: RefCell<Option<Owed>>,
}

/// The flush and the replication, up to an offset of a partition, that must complete before a write is acknowledged.
#[derive(Debug, Clone)]
pub(crate) struct Owed {
    pub(crate) partition: Arc<Partition>,
    pub(crate) end_offset: i64,
    pub(crate) leader_epoch: i32,
    /// False if only replication is owed.
    pub(crate) flush: bool,
}

/// Maximum size of a single-record batch, excluding key and value.
const BATCH_OVERHEAD: usize = 100;

impl GroupJournal<'_> {
    /// Returns the flush that the writes require, if any.
    pub(crate) fn into_owed(self) -> Option<Owed> {
        self.owed.into_inner()
    }
}

impl Journal for GroupJournal<'_> {
    fn write(&self, records: &[(Key, Option<Bytes>)]) -> Result<(), ErrorCode> {
        if let Some(owed) = self
            .topic
            .append(self.topic.home_of(&self.group), records)?
        {
            self.owed.replace(Some(owed));
        }
        Ok(())
    }

    fn max_record_bytes(&self) -> usize {
        let topic = self.topic.existing();
        topic.map_or(usize::MAX, |topic| {
            let largest = topic.config.log.max_batch_bytes;
            largest.saturating_sub(BATCH_OVERHEAD)
        })
    }
}

/// Java's `String.hashCode`, by which Apache Kafka finds a group's partition.
fn java_hash(text: &str) -> i32 {
    let units = text.encode_utf16();
    units.fold(0_i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_hash_as_java_does() {
        for (text, hash) in [("", 0), ("a", 97), ("group", 98_629_247), ("日本", 835_047)] {
            assert_eq!(java_hash(text), hash, "{text}");
        }
        assert!(java_hash("a rather long name of a group") != java_hash("another"));
    }
}
