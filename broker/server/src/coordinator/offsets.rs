//! Commits, deletes and expires a group's offsets.

use std::collections::{BTreeMap, BTreeSet};

use broker_protocol::{
    ByteString, ErrorCode,
    subscription::{CONSUMER, Subscription},
};

use super::{
    pending::PendingCommits,
    records::{CommittedOffset, RecordError, RecordKey},
    state::{Group, GroupContext, GroupState},
};

/// Offsets by topic and partition.
#[derive(Debug, Default)]
pub(crate) struct GroupOffsets {
    topics: BTreeMap<ByteString, BTreeMap<i32, CommittedOffset>>,
    /// The offsets of open transactions.
    pub(crate) pending: PendingCommits<(ByteString, i32), CommittedOffset>,
}

impl GroupOffsets {
    pub(crate) fn is_empty(&self) -> bool {
        self.topics.is_empty() && self.pending.is_empty()
    }

    pub(crate) fn get(&self, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.topics.get(topic)?.get(&partition)
    }

    /// By topic, then partition.
    pub(crate) fn topics(
        &self,
    ) -> impl Iterator<Item = (&ByteString, &BTreeMap<i32, CommittedOffset>)> {
        self.topics.iter()
    }

    pub(crate) fn insert(&mut self, topic: ByteString, partition: i32, committed: CommittedOffset) {
        let partitions = self.topics.entry(topic).or_default();
        partitions.insert(partition, committed);
    }

    pub(crate) fn remove(&mut self, topic: &str, partition: i32) {
        if let Some(partitions) = self.topics.get_mut(topic) {
            partitions.remove(&partition);
            if partitions.is_empty() {
                self.topics.remove(topic);
            }
        }
    }

    /// Applies or drops the offsets of a producer's transaction.
    pub(super) fn end_transaction(&mut self, producer_id: i64, commits: bool) {
        for ((topic, partition), committed) in self.pending.end(producer_id, commits) {
            self.insert(topic, partition, committed);
        }
    }

    /// Returns the partitions of the matching topics that have a committed or a pending offset.
    fn all_of(&self, wanted: impl Fn(&ByteString) -> bool) -> Vec<(ByteString, i32)> {
        let mut found = self.all_where(|topic, _| wanted(topic));
        let pending = self
            .pending
            .keys()
            .filter(|(topic, partition)| wanted(topic) && self.get(topic, *partition).is_none());
        found.extend(pending.cloned());
        found
    }

    fn all_where(
        &self,
        wanted: impl Fn(&ByteString, &CommittedOffset) -> bool,
    ) -> Vec<(ByteString, i32)> {
        let mut found = Vec::new();
        for (topic, partitions) in &self.topics {
            let partitions = partitions.iter().filter(|(_, c)| wanted(topic, c));
            found.extend(partitions.map(|(partition, _)| (topic.clone(), *partition)));
        }
        found
    }
}

impl Group {
    /// Commits offsets that [`Group::check_commit`] has allowed, all or none.
    ///
    /// # Errors
    /// The journal write failed.
    pub(crate) fn commit(
        &mut self,
        offsets: Vec<(ByteString, i32, CommittedOffset)>,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.write_offsets(&offsets, at)?;
        for (topic, partition, committed) in offsets {
            self.offsets.pending.supersede(&(topic.clone(), partition));
            self.offsets.insert(topic, partition, committed);
        }
        Ok(())
    }

    /// Like [`Self::commit`] with a transaction's journal: the offsets count once the producer commits.
    pub(super) fn stage(
        &mut self,
        producer_id: i64,
        offsets: Vec<(ByteString, i32, CommittedOffset)>,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.write_offsets(&offsets, at)?;
        for (topic, partition, committed) in offsets {
            self.offsets
                .pending
                .stage(producer_id, (topic, partition), committed);
        }
        Ok(())
    }

    fn write_offsets(
        &self,
        offsets: &[(ByteString, i32, CommittedOffset)],
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        if offsets.is_empty() {
            return Ok(());
        }
        let records = offsets.iter().map(|(topic, partition, committed)| {
            (self.offset_key(topic, *partition), Some(committed.encode()))
        });
        at.journal.write(&records.collect::<Vec<_>>())
    }

    fn offset_key(&self, topic: &ByteString, partition: i32) -> RecordKey {
        RecordKey::Offset {
            group: self.id.clone(),
            topic: topic.clone(),
            partition,
        }
    }

    /// Checks that offsets may be deleted, by Kafka's rules, and returns the topics that are protected.
    ///
    /// # Errors
    /// The group has members and is not a consumer group.
    pub(crate) fn check_delete_offsets(&self) -> Result<BTreeSet<ByteString>, ErrorCode> {
        if let Some(consumers) = &self.consumers {
            return Ok(consumers.subscribed());
        }
        match self.state() {
            GroupState::Dead => Err(ErrorCode::GroupIdNotFound),
            GroupState::Empty => Ok(BTreeSet::new()),
            GroupState::PreparingRebalance { .. }
            | GroupState::CompletingRebalance { .. }
            | GroupState::Stable => {
                if self.protocol_type.as_deref() == Some(CONSUMER) {
                    self.subscriptions().map_err(|_| ErrorCode::NonEmptyGroup)
                } else {
                    Err(ErrorCode::NonEmptyGroup)
                }
            }
        }
    }

    /// The topics that members of a consumer group have subscribed to.
    fn subscriptions(&self) -> Result<BTreeSet<ByteString>, RecordError> {
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            for (_, metadata) in &member.profile.protocols {
                topics.extend(Subscription::topics_in(metadata.clone())?);
            }
        }
        Ok(topics)
    }

    /// Deletes offsets atomically.
    ///
    /// # Errors
    /// The journal write failed.
    pub(crate) fn delete_offsets(
        &mut self,
        offsets: &[(ByteString, i32)],
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let known = offsets.iter().filter(|key| {
            self.offsets.get(&key.0, key.1).is_some() || self.offsets.pending.contains(key)
        });
        let records: Vec<_> = known
            .map(|(topic, partition)| (self.offset_key(topic, *partition), None))
            .collect();
        if records.is_empty() {
            return Ok(());
        }
        at.journal.write(&records)?;
        for key in offsets {
            self.offsets.pending.supersede(key);
            self.offsets.remove(&key.0, key.1);
        }
        Ok(())
    }

    /// Removes the offsets of a deleted topic.
    ///
    /// # Errors
    /// The journal write failed.
    pub(crate) fn forget_topic(
        &mut self,
        gone: &str,
        at: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        let offsets = self.offsets.all_of(|topic| **topic == *gone);
        self.delete_offsets(&offsets, at)
    }

    /// Removes expired offsets (KIP-211). In an empty group, age counts from the last member's departure or
    /// the commit, whichever is later. In an active consumer group, only offsets of unsubscribed topics
    /// expire.
    ///
    /// # Errors
    /// The journal write failed.
    pub(crate) fn expire_offsets(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        let (read, since) = match self.state() {
            // The topics of a pattern are unknown until the next assignment.
            _ if self
                .consumers
                .as_ref()
                .is_some_and(|group| !group.is_empty() && !group.is_assigned()) =>
            {
                return Ok(());
            }
            GroupState::Empty
                if let Some(consumers) =
                    self.consumers.as_ref().filter(|group| !group.is_empty()) =>
            {
                (consumers.subscribed(), i64::MIN)
            }
            GroupState::Empty if self.protocol_type.is_some() => {
                (BTreeSet::new(), self.empty_since_ms)
            }
            GroupState::Empty => (BTreeSet::new(), i64::MIN),
            GroupState::Stable if self.protocol_type.as_deref() == Some(CONSUMER) => {
                // An undecodable subscription could name any topic.
                let Ok(read) = self.subscriptions() else {
                    return Ok(());
                };
                (read, i64::MIN)
            }
            GroupState::Stable
            | GroupState::PreparingRebalance { .. }
            | GroupState::CompletingRebalance { .. }
            | GroupState::Dead => return Ok(()),
        };
        let retention = i64::try_from(at.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
        let old = |topic: &ByteString, committed: &CommittedOffset| {
            let age = at.wall_ms.saturating_sub(committed.committed_ms.max(since));
            age >= retention && !read.contains(topic)
        };
        let mut offsets = self.offsets.all_where(old);
        offsets.retain(|key| !self.offsets.pending.contains(key));
        self.delete_offsets(&offsets, at)
    }

    /// Deletes the group, which must have no members, and its offsets.
    ///
    /// # Errors
    /// The group has members or is already deleted, or the journal write failed.
    pub(crate) fn delete(&mut self, at: &GroupContext<'_>) -> Result<(), ErrorCode> {
        match self.state() {
            GroupState::Dead => return Err(ErrorCode::GroupIdNotFound),
            GroupState::Empty if self.count_members() == 0 => {}
            GroupState::Empty
            | GroupState::PreparingRebalance { .. }
            | GroupState::CompletingRebalance { .. }
            | GroupState::Stable => return Err(ErrorCode::NonEmptyGroup),
        }
        self.drop_consumers(at)?;
        let all = self.offsets.all_of(|_| true);
        let mut records: Vec<_> = all
            .iter()
            .map(|(topic, partition)| (self.offset_key(topic, *partition), None))
            .collect();
        if self.stored {
            let group = self.id.clone();
            records.push((RecordKey::Group { group }, None));
        }
        if !records.is_empty() {
            at.journal.write(&records)?;
        }
        self.offsets = GroupOffsets::default();
        self.state = GroupState::Dead;
        Ok(())
    }

    /// Deletes the group if it is vacant. Returns true if it is gone.
    ///
    /// # Errors
    /// The journal write failed.
    pub(crate) fn bury_if_vacant(&mut self, at: &GroupContext<'_>) -> Result<bool, ErrorCode> {
        if self.is_vacant() {
            self.delete(at)?;
        }
        Ok(self.state() == GroupState::Dead)
    }
}
