//! A compacted internal topic in which a coordinator keeps its state. It is created on first use.
//!
//! A key, such as a group id, always maps to the same partition. In a cluster, that partition's leader coordinates the
//! key once it *holds* the partition: it has read it in the present leader epoch.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use broker_log::ReadLimits;
use broker_protocol::{
    ErrorCode, TopicName,
    record::{BatchBuilder, Compression, Record, RecordBatch, batches},
};
use tracing::{debug, warn};

use crate::{
    clock::Clock,
    cluster::{
        changes::{Shape, Wish, create_in_cluster},
        member::Member,
        topic_config::Overrides,
        topics::{ChangeError, Topic, Topics},
    },
    replica::partition::{Now, Partition},
    seldom::warn_seldom,
};

/// Bytes read at a time at the start.
const READ_BYTES: usize = 1 << 20;
/// Bound on one decompressed batch. Those written here are far smaller and not compressed.
const MAX_DECOMPRESSED: usize = 128 << 20;
/// Maximum size of a single-record batch, excluding key and value.
const BATCH_OVERHEAD: usize = 100;

/// The name of a state topic, and its shape when it is created.
#[derive(Debug)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    pub(super) partitions: usize,
    pub(super) settings: Overrides,
}

/// The reason that records were not appended.
#[derive(Debug, Clone, Copy)]
pub(super) enum Unwritten {
    TooLarge,
    /// The client looks for the coordinator again, and retries.
    Refused(ErrorCode),
}

/// The reason that a partition cannot be read completely.
pub(super) type Unreadable = Box<dyn std::error::Error + Send + Sync>;

/// The flush and the replication, up to an offset of a partition, that must complete before a write is acknowledged.
#[derive(Debug, Clone)]
pub(crate) struct Owed {
    pub(crate) partition: Arc<Partition>,
    pub(crate) end_offset: i64,
    pub(crate) leader_epoch: i32,
    /// False if only replication is owed.
    pub(crate) flush: bool,
}

/// One state topic.
#[derive(Debug)]
pub(super) struct StateTopic {
    definition: Definition,
    topics: Arc<Topics>,
    pub(super) clock: Arc<dyn Clock>,
    /// Serializes creation of the topic.
    making: Mutex<()>,
    /// `None` on a single broker.
    member: Option<Arc<Member>>,
    /// In a cluster, the partitions whose state is loaded, each with the leader epoch in which that happened.
    held: Mutex<BTreeMap<i32, i32>>,
}

impl StateTopic {
    pub(super) fn new(
        definition: Definition,
        topics: Arc<Topics>,
        clock: Arc<dyn Clock>,
        member: Option<Arc<Member>>,
    ) -> Self {
        Self {
            definition,
            topics,
            clock,
            making: Mutex::new(()),
            member,
            held: Mutex::default(),
        }
    }

    /// Returns the topic, if it has been created.
    pub(super) fn existing(&self) -> Option<Arc<Topic>> {
        self.topics.get(self.definition.name)
    }

    /// Returns the membership in a cluster, if any.
    pub(super) fn member(&self) -> Option<&Member> {
        self.member.as_deref()
    }

    /// Creates the topic on a single broker if it is missing, which blocks on the disk.
    ///
    /// # Errors
    /// The topic cannot be created; clients retry.
    pub(super) fn make(&self) -> Result<(), ErrorCode> {
        let _making = self.making.lock().unwrap_or_else(PoisonError::into_inner);
        if self.existing().is_some() {
            return Ok(());
        }
        let Definition {
            name,
            partitions,
            settings,
        } = &self.definition;
        let created = self
            .topics
            .create(&self.name()?, *partitions, settings.clone());
        created.map(drop).map_err(|error| {
            warn!(
                error = &error as &dyn std::error::Error,
                "cannot create {name}"
            );
            ErrorCode::CoordinatorNotAvailable
        })
    }

    /// Creates the topic in a cluster, unless another broker does.
    pub(super) async fn make_in_cluster(
        &self,
        member: &Member,
        config: &crate::Config,
    ) -> Result<(), ErrorCode> {
        let Definition {
            name,
            partitions,
            settings,
        } = &self.definition;
        let wish = Wish {
            name: self.name()?,
            shape: Shape::Spread {
                partitions: *partitions,
                factor: None,
            },
            overrides: settings.clone(),
            validate_only: false,
        };
        match create_in_cluster(member, config, wish).await {
            Ok(_) | Err(ChangeError::Exists { .. }) => Ok(()),
            Err(error) => {
                warn_seldom!(%error, "cannot create {name}; its coordinator serves nothing until it exists");
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }

    fn name(&self) -> Result<TopicName, ErrorCode> {
        TopicName::new(self.definition.name).map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<i32, i32>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a partition's state was loaded in this leader epoch.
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

    /// Checks that this broker coordinates a key in a cluster.
    pub(super) fn check_held(&self, member: &Member, key: &str) -> Result<(), ErrorCode> {
        // Without a session, another broker may have taken the key over.
        let topic = self.existing().filter(|_| member.is_in_touch());
        let topic = topic.ok_or(ErrorCode::NotCoordinator)?;
        let index = index_of(key, &topic);
        let partition = topic.led(index).map_err(|_| ErrorCode::NotCoordinator)?;
        let is_loaded = self.held().get(&index) == Some(&partition.leader_epoch());
        is_loaded
            .then_some(())
            .ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Waits until no slow disk operation holds the key's partition. Cancel safe.
    pub(super) async fn settled(&self, key: &str) {
        if let Some(topic) = self.existing()
            && let Ok(partition) = topic.partition(index_of(key, &topic))
        {
            partition.settled().await;
        }
    }

    /// Returns the partition in which a key is written.
    pub(super) fn home_of(&self, key: &str) -> i32 {
        self.existing().map_or(0, |topic| index_of(key, &topic))
    }

    /// Returns the size limit of one record's key and value.
    pub(super) fn max_record_bytes(&self) -> usize {
        self.existing().map_or(usize::MAX, |topic| {
            let largest = topic.config.log.max_batch_bytes;
            largest.saturating_sub(BATCH_OVERHEAD)
        })
    }

    /// Appends keys and values to a partition as one batch, and returns the wait that they require.
    pub(super) fn append<'v>(
        &self,
        index: i32,
        records: impl Iterator<Item = (impl AsRef<[u8]>, Option<&'v [u8]>)>,
    ) -> Result<Option<Owed>, Unwritten> {
        let now = Now {
            wall_ms: self.clock.now_ms(),
            monotonic: self.clock.monotonic(),
        };
        let mut builder = BatchBuilder::new(Compression::None);
        for (key, value) in records {
            let pushed = builder.push(now.wall_ms, Some(key.as_ref()), value, &[]);
            pushed.map_err(|_| Unwritten::TooLarge)?;
        }
        let batch = builder.build().and_then(RecordBatch::parse);
        let batch = batch.map_err(|_| Unwritten::TooLarge)?;
        let held = self.held().get(&index).copied();
        let partition = self.writable(index, held).map_err(Unwritten::Refused)?;
        // Behaves like acks=all: flushed visibility requires a flush here too.
        let placed = partition.append_one(batch, held, now).map_err(|error| {
            warn_seldom!(partition = %partition.id(), error = error.message(), "cannot write a coordinator's state");
            let too_large = [ErrorCode::MessageTooLarge, ErrorCode::RecordListTooLarge];
            if too_large.contains(&error.error_code()) {
                Unwritten::TooLarge
            } else {
                Unwritten::Refused(ErrorCode::CoordinatorNotAvailable)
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

    fn writable(&self, index: i32, held: Option<i32>) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.existing().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if self.member.is_some() && (held.is_none() || topic.led(index).is_err()) {
            return Err(ErrorCode::NotCoordinator);
        }
        let partition = topic.partition(index)?;
        let partition = partition.has_quorum().then(|| Arc::clone(partition));
        partition.ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}

/// Returns the partition in which a key is written, by Kafka's rule.
pub(super) fn index_of(key: &str, topic: &Topic) -> i32 {
    modulo(java_hash(key).checked_abs().unwrap_or(0), topic)
}

pub(super) fn modulo(hash: i32, topic: &Topic) -> i32 {
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    hash.checked_rem(count).unwrap_or(0)
}

/// Reads one partition's records in order. Blocks on the disk.
pub(super) fn read_records(
    partition: &Partition,
    mut take: impl FnMut(Record<'_>),
) -> Result<(), Unreadable> {
    let reader = partition.reader();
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
        offset = slice.end_offset();
        for batch in batches(slice.read()?) {
            let batch = batch?;
            batch.check_crc()?;
            for record in &batch.records(MAX_DECOMPRESSED)? {
                take(record?);
            }
        }
    }
    debug!(partition = %partition.id(), records_end = end, "state loaded");
    Ok(())
}

/// Java's `String.hashCode`, by which Apache Kafka finds a key's partition.
pub(super) fn java_hash(text: &str) -> i32 {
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
