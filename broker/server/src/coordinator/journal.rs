//! Group persistence in `__consumer_offsets`, in Apache Kafka's record format, and its loading on a single broker.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use broker_protocol::{ByteString, ErrorCode};
use bytes::Bytes;
use tracing::{error, warn};
use uuid::Uuid;

use super::{
    records::{Entry, Key, decode},
    state::Journal,
    state_topic::{
        Definition, Owed, StateTopic, Unreadable, Unwritten, index_of, java_hash, modulo,
        read_records,
    },
};
use crate::{
    clock::Clock,
    cluster::{
        member::Member,
        topic_config::{CONSUMER_OFFSETS as TOPIC, Overrides},
        topics::{Topic, Topics},
    },
    replica::partition::Partition,
};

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

/// The groups' state topic.
#[derive(Debug)]
pub(crate) struct OffsetsTopic {
    pub(super) state: StateTopic,
    topics: Arc<Topics>,
    /// Partitions, by topic id, that could not be read completely. Their groups' offsets are unknown.
    unread: Mutex<BTreeSet<(Uuid, i32)>>,
}

impl OffsetsTopic {
    pub(crate) fn new(
        topics: Arc<Topics>,
        clock: Arc<dyn Clock>,
        partitions: usize,
        member: Option<Arc<Member>>,
    ) -> Self {
        let definition = Definition {
            name: TOPIC,
            partitions: member
                .as_ref()
                .map_or(partitions, |member| member.settings().offsets_partitions),
            settings: offsets_topic_settings(),
        };
        Self {
            state: StateTopic::new(definition, Arc::clone(&topics), clock, member),
            topics,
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

    /// Returns true if a topic with this name exists.
    pub(crate) fn knows(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some()
    }

    /// Reads all records in order. Blocks on the disk. Groups in a partition that cannot be read completely
    /// are not served: see [`Self::check`].
    pub(crate) fn read_all(&self, mut take: impl FnMut(i32, Entry)) {
        let Some(topic) = self.state.existing() else {
            return;
        };
        self.warn_of_settings(&topic);
        for (index, slot) in topic.indexed() {
            let read = match slot {
                Some(partition) => read_entries(partition, |entry| take(index, entry)),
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

    /// Appends records to a partition as one batch, and returns the flush that they require.
    pub(super) fn append(
        &self,
        index: i32,
        records: &[(Key, Option<Bytes>)],
    ) -> Result<Option<Owed>, ErrorCode> {
        let records = records
            .iter()
            .map(|(key, value)| (key.encode(), value.as_deref()));
        self.state
            .append(index, records)
            .map_err(|error| match error {
                Unwritten::TooLarge => ErrorCode::InvalidCommitOffsetSize,
                Unwritten::Refused(code) => code,
            })
    }

    /// Flushes every partition that was read. Blocks on the disk.
    pub(super) fn flush(&self) -> Result<(), ErrorCode> {
        let topic = self
            .state
            .existing()
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        for (index, _) in topic.indexed() {
            if !self.unread().contains(&(topic.topic_id, index)) {
                let flushed = topic
                    .partition(index)?
                    .flush_blocking(self.state.clock.monotonic());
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
        if let Some(member) = self.state.member() {
            return self.state.check_held(member, group);
        }
        let Some(topic) = self.state.existing() else {
            return Ok(());
        };
        // Earlier builds wrote the group there, and it may not have been moved yet.
        let earlier = (topic.topic_id, modulo(java_hash(group) & i32::MAX, &topic));
        if self.is_lost(&topic, index_of(group, &topic)) || self.unread().contains(&earlier) {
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

/// Reads one partition's records in order. Blocks on the disk.
pub(super) fn read_entries(
    partition: &Partition,
    mut take: impl FnMut(Entry),
) -> Result<(), Unreadable> {
    read_records(partition, |record| match decode(record.key, record.value) {
        Ok(entry) => take(entry),
        Err(error) => warn!(
            offset = record.offset,
            error = &error as &dyn std::error::Error,
            "skipping a record of {TOPIC} that cannot be decoded"
        ),
    })
}

/// One group's journal. It always uses the same partition, so the records stay in order.
#[derive(Debug)]
pub(crate) struct GroupJournal<'a> {
    topic: &'a OffsetsTopic,
    group: ByteString,
    owed: RefCell<Option<Owed>>,
}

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
            .append(self.topic.state.home_of(&self.group), records)?
        {
            self.owed.replace(Some(owed));
        }
        Ok(())
    }

    fn max_record_bytes(&self) -> usize {
        self.topic.state.max_record_bytes()
    }
}
