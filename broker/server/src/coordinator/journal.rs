//! Group persistence in `__consumer_offsets`, in Apache Kafka's record format, and its loading on a single broker.

use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use broker_common::sync::Mutex;
use broker_protocol::{ByteString, ErrorCode, record::ControlType};
use bytes::Bytes;
use tracing::{error, warn};
use uuid::Uuid;

use super::{
    consumers::{TopicCatalog, TopicSize},
    pending::PendingCommits,
    records::{JournalEntry, RecordKey, decode},
    state::Journal,
    state_topic::{
        AppendError, AppendOptions, LoadError, MAX_DECOMPRESSED, PendingAck, StateTopic,
        StateTopicSpec, index_of, java_hash, modulo, read_batches, state_topic_settings,
    },
};
use crate::{
    cluster::{
        node::Node,
        topic_config::CONSUMER_OFFSETS as TOPIC,
        topics::{Topic, Topics},
    },
    replica::partition::{Partition, VerificationGuard},
};

/// The groups' state topic.
#[derive(Debug)]
pub(crate) struct OffsetsTopic {
    pub(super) state: Arc<StateTopic>,
    topics: Arc<Topics>,
    /// Partitions, by topic id, that could not be read completely. Their groups' offsets are unknown.
    unread: Mutex<BTreeSet<(Uuid, i32)>>,
}

impl OffsetsTopic {
    pub(crate) fn new(node: &Arc<Node>) -> Self {
        let definition = StateTopicSpec {
            name: TOPIC,
            partitions: node.config.offsets_partitions(),
            settings: state_topic_settings(),
        };
        Self {
            state: Arc::new(StateTopic::new(definition, Arc::clone(node))),
            topics: Arc::clone(&node.topics),
            unread: Mutex::default(),
        }
    }

    /// Returns a group's journal, which writes within a transaction if it has a verification guard.
    pub(super) fn of_group<'a>(
        &'a self,
        group: ByteString,
        guard: Option<&'a VerificationGuard>,
    ) -> GroupJournal<'a> {
        GroupJournal {
            guard,
            topic: self,
            group,
            pending_ack: RefCell::default(),
        }
    }

    /// Returns true if a topic with this name exists.
    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some()
    }

    /// Reads all partitions like [`read_entries`]. Groups in a partition that cannot be read completely are not
    /// served: see [`Self::check`].
    pub(super) fn read_all(&self, mut take: impl FnMut(i32, JournalEntry)) -> UndecidedEntries {
        let mut undecided = Vec::new();
        let Some(topic) = self.state.existing() else {
            return undecided;
        };
        self.state.warn_of_settings(&topic);
        for (index, slot) in topic.indexed() {
            let read = match slot {
                Some(partition) => read_entries(partition, |entry| take(index, entry)),
                None => Err("the partition is offline".into()),
            };
            let read = read.map(|writes| undecided.extend(writes));
            if let Err(error) = read {
                self.unread.lock().insert((topic.topic_id, index));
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
        undecided
    }

    /// Appends records to a partition as one batch, and returns the flush that they require.
    pub(super) fn append(
        &self,
        index: i32,
        records: &[(RecordKey, Option<Bytes>)],
        guard: Option<&VerificationGuard>,
    ) -> Result<Option<PendingAck>, ErrorCode> {
        let records = records
            .iter()
            .map(|(key, value)| (key.encode(), value.as_deref()));
        self.state
            .append(
                index,
                records,
                AppendOptions {
                    guard,
                    flushed: false,
                },
            )
            .map_err(|error| match error {
                AppendError::TooLarge => ErrorCode::InvalidCommitOffsetSize,
                AppendError::Refused(code) => code,
            })
    }

    /// Flushes every partition that was read. Blocks on the disk.
    pub(super) fn flush(&self) -> Result<(), ErrorCode> {
        let topic = self
            .state
            .existing()
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        for (index, _) in topic.indexed() {
            if !self.unread.lock().contains(&(topic.topic_id, index)) {
                let flushed = topic
                    .partition(index)?
                    .flush_blocking(self.state.node.clock.monotonic());
                flushed.map_err(|error| error.error_code())?;
            }
        }
        Ok(())
    }

    /// Checks that a group's persisted state is available.
    ///
    /// # Errors
    /// Its partition is offline, was not read completely, or is led by another broker.
    pub(crate) fn check(&self, group: &str) -> Result<(), ErrorCode> {
        if let Some(member) = self.state.member() {
            return self.state.check_held(member, group);
        }
        let Some(topic) = self.state.existing() else {
            return Ok(());
        };
        // Earlier builds wrote the group there, and it may not have been moved yet.
        let earlier = (topic.topic_id, modulo(java_hash(group) & i32::MAX, &topic));
        if self.is_lost(&topic, index_of(group, &topic)) || self.unread.lock().contains(&earlier) {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        Ok(())
    }

    /// Returns true if [`Self::check`] fails for some groups.
    pub(crate) fn is_damaged(&self) -> bool {
        self.state
            .existing()
            .filter(|_| self.state.member().is_none())
            .is_some_and(|topic| {
                let mut partitions = topic.indexed();
                partitions.any(|(index, _)| self.is_lost(&topic, index))
            })
    }

    fn is_lost(&self, topic: &Topic, index: i32) -> bool {
        self.unread.lock().contains(&(topic.topic_id, index)) || topic.partition(index).is_err()
    }
}

impl TopicCatalog for OffsetsTopic {
    fn size_of(&self, name: &str) -> Option<TopicSize> {
        self.topics.get(name).map(|topic| TopicSize {
            id: topic.public_id(),
            partitions: topic.indexes().end,
        })
    }

    fn name_of(&self, id: Uuid) -> Option<ByteString> {
        self.topics
            .by_id(id)
            .map(|topic| topic.name.to_byte_string())
    }
}

/// The entries of open transactions, with their producer ids.
pub(super) type UndecidedEntries = Vec<(i64, JournalEntry)>;

/// Reads one partition's entries in the order in which they took effect, and returns the others. Blocks on the disk.
pub(super) fn read_entries(
    partition: &Partition,
    mut take: impl FnMut(JournalEntry),
) -> Result<UndecidedEntries, LoadError> {
    let mut pending = PendingCommits::default();
    read_batches(partition, |batch| {
        let header = batch.header();
        if header.is_control() {
            if let Some(control) = batch.control_record()? {
                let decided = pending.end(
                    header.producer_id,
                    control.control_type == ControlType::Commit,
                );
                decided.into_iter().for_each(|(_, entry)| take(entry));
            }
            return Ok(());
        }
        for record in &batch.records(MAX_DECOMPRESSED)? {
            let record = record?;
            match decode(record.key, record.value) {
                Ok(entry) if header.is_transactional() => {
                    pending.stage(header.producer_id, entry.key(), entry);
                }
                Ok(entry) => {
                    pending.supersede(&entry.key());
                    take(entry);
                }
                Err(error) => warn!(
                    offset = record.offset,
                    error = &error as &dyn std::error::Error,
                    "skipping a record of {TOPIC} that cannot be decoded"
                ),
            }
        }
        Ok(())
    })?;
    Ok(pending.into_writes().collect())
}

/// One group's journal. It always uses the same partition, so the records stay in order.
#[derive(Debug)]
pub(super) struct GroupJournal<'a> {
    guard: Option<&'a VerificationGuard>,
    topic: &'a OffsetsTopic,
    group: ByteString,
    pending_ack: RefCell<Option<PendingAck>>,
}

impl GroupJournal<'_> {
    /// Returns the flush that the writes require, if any.
    pub(super) fn into_owed(self) -> Option<PendingAck> {
        self.pending_ack.into_inner()
    }
}

impl Journal for GroupJournal<'_> {
    fn write(&self, records: &[(RecordKey, Option<Bytes>)]) -> Result<(), ErrorCode> {
        if let Some(pending_ack) = self.topic.append(
            self.topic.state.partition_for(&self.group),
            records,
            self.guard,
        )? {
            self.pending_ack.replace(Some(pending_ack));
        }
        Ok(())
    }

    fn max_record_bytes(&self) -> usize {
        self.topic.state.max_record_bytes()
    }
}
