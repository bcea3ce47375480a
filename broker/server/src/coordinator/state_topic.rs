//! A compacted internal topic in which a coordinator keeps its state. It is created on first use.
//!
//! A key, such as a group id, always maps to the same partition. In a cluster, that partition's leader coordinates the
//! key once it *holds* the partition: it has read it in the present leader epoch.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use broker_common::sync::Mutex;
use broker_log::ReadLimits;
use broker_protocol::{
    ErrorCode, TopicName,
    record::{BatchBuilder, Compression, RecordBatch, batches},
};
use tokio::time::{Instant, timeout};
use tracing::{debug, warn};

use crate::{
    clock::Clock,
    cluster::{
        changes::{ReplicaAssignment, TopicSpec, create_in_cluster},
        member::Member,
        node::Node,
        topic_config::Overrides,
        topics::Topic,
    },
    error::change::ChangeError,
    pool::BlockingPool,
    rate_limited::warn_rate_limited,
    replica::partition::{
        AppendInfo, AppendTime, Partition, PartitionError, Precondition, VerificationGuard,
    },
};

/// Bytes read at a time at the start.
const READ_BYTES: usize = 1 << 20;
/// Bound on one decompressed batch. Those written here are far smaller and not compressed.
pub(super) const MAX_DECOMPRESSED: usize = 128 << 20;
/// The time that the replicas have to confirm a write. Kafka: `offsets.commit.timeout.ms`.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between checks of a partition that cannot be loaded yet.
const RETRY: Duration = Duration::from_millis(50);
/// The same after a failure.
pub(super) const RETRY_FAILED: Duration = Duration::from_secs(5);
/// Maximum size of a single-record batch, excluding key and value.
const BATCH_OVERHEAD: usize = 100;

/// Returns the settings of a new state topic.
pub(crate) fn state_topic_settings() -> Overrides {
    let settings = Overrides::of([
        ("cleanup.policy", Some("compact")),
        ("compression.type", Some("producer")),
        ("segment.bytes", Some("104857600")),
    ]);
    // The tests of groups fail if these constants become invalid.
    settings.unwrap_or_default()
}

/// The name of a state topic, and its shape when it is created.
#[derive(Debug)]
pub(super) struct StateTopicSpec {
    pub(super) name: &'static str,
    pub(super) partitions: usize,
    pub(super) settings: Overrides,
}

/// The way in which records are appended.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct AppendOptions<'a> {
    /// The verification guard of the transaction that the records belong to.
    pub(super) guard: Option<&'a VerificationGuard>,
    /// True if a flush is required whatever the topic's settings.
    pub(super) flushed: bool,
}

/// The reason that records were not appended.
#[derive(Debug, Clone, Copy)]
pub(super) enum AppendError {
    TooLarge,
    /// The client looks for the coordinator again, and retries.
    Refused(ErrorCode),
}

/// The reason that a partition cannot be read completely.
pub(super) type LoadError = Box<dyn std::error::Error + Send + Sync>;

/// The flush and the replication, up to an offset of a partition, that must complete before a write is acknowledged.
#[derive(Debug, Clone)]
pub(super) struct PendingAck {
    partition: Arc<Partition>,
    end_offset: i64,
    leader_epoch: i32,
    /// False if only replication is required.
    flush: bool,
}

impl PendingAck {
    /// Returns the wait that an append with acks=all requires, if any.
    pub(super) fn of(
        partition: &Arc<Partition>,
        placed: &AppendInfo,
        flushed: bool,
    ) -> Option<Self> {
        let flush = flushed || placed.owes_flush(true);
        (flush || partition.is_replicated()).then(|| Self {
            partition: Arc::clone(partition),
            end_offset: placed.appended.end_offset,
            leader_epoch: placed.leader_epoch,
            flush,
        })
    }

    /// Returns true if both wait for the same write.
    pub(super) fn is(&self, other: &Self) -> bool {
        self.end_offset == other.end_offset
    }

    /// Waits for the flush and the replicas. Cancel safe: a started flush runs to completion.
    pub(super) async fn wait(
        &self,
        pool: &BlockingPool,
        clock: &dyn Clock,
    ) -> Result<(), PartitionError> {
        let Self {
            partition,
            end_offset,
            leader_epoch,
            flush,
        } = self;
        if *flush {
            partition
                .flush_to(pool, *end_offset, clock.monotonic())
                .await?;
        }
        if partition.is_replicated() {
            partition
                .confirmed(*end_offset, *leader_epoch, Instant::now() + COMMIT_TIMEOUT)
                .await?;
        }
        Ok(())
    }

    /// Like [`Self::wait`], with the code that a coordinator's client gets.
    pub(super) async fn settle(
        &self,
        pool: &BlockingPool,
        clock: &dyn Clock,
    ) -> Result<(), ErrorCode> {
        self.wait(pool, clock).await.map_err(|error| {
            if matches!(error, PartitionError::NotLeader) {
                return ErrorCode::NotCoordinator;
            }
            warn_rate_limited!(
                partition = %self.partition.id(), error = error.message(),
                "cannot store a coordinator's state"
            );
            ErrorCode::CoordinatorNotAvailable
        })
    }
}

#[derive(Debug)]
pub(super) struct StateTopic {
    definition: StateTopicSpec,
    pub(super) node: Arc<Node>,
    /// Serializes creation of the topic.
    making: Mutex<()>,
    /// In a cluster, the partitions whose state is loaded, each with the leader epoch in which that happened.
    held: Mutex<BTreeMap<i32, i32>>,
}

impl StateTopic {
    pub(super) fn new(definition: StateTopicSpec, node: Arc<Node>) -> Self {
        Self {
            definition,
            node,
            making: Mutex::new(()),
            held: Mutex::default(),
        }
    }

    /// Returns the topic, if it has been created.
    pub(super) fn existing(&self) -> Option<Arc<Topic>> {
        self.node.topics.get(self.definition.name)
    }

    /// Returns the membership in a cluster, if any.
    pub(super) fn member(&self) -> Option<&Member> {
        self.node.member.as_deref()
    }

    /// Creates the topic if it is missing, off the runtime's threads.
    ///
    /// # Errors
    /// The topic cannot be created; clients retry.
    pub(super) async fn make(self: &Arc<Self>) -> Result<(), ErrorCode> {
        if self.existing().is_some() {
            return Ok(());
        }
        if let Some(member) = &self.node.member {
            return Box::pin(self.make_in_cluster(member)).await;
        }
        let this = Arc::clone(self);
        let made = self.node.pool.run(move || this.make_alone()).await;
        made.unwrap_or(Err(ErrorCode::CoordinatorNotAvailable))
    }

    fn make_alone(&self) -> Result<(), ErrorCode> {
        let _making = self.making.lock();
        if self.existing().is_some() {
            return Ok(());
        }
        let StateTopicSpec {
            name,
            partitions,
            settings,
        } = &self.definition;
        let created = self
            .node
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
    async fn make_in_cluster(&self, member: &Member) -> Result<(), ErrorCode> {
        let StateTopicSpec {
            name,
            partitions,
            settings,
        } = &self.definition;
        let spec = TopicSpec {
            name: self.name()?,
            shape: ReplicaAssignment::Spread {
                partitions: *partitions,
                factor: None,
            },
            overrides: settings.clone(),
            validate_only: false,
        };
        match create_in_cluster(member, &self.node.config, spec).await {
            Ok(_) | Err(ChangeError::Exists { .. }) => Ok(()),
            Err(error) => {
                warn_rate_limited!(%error, "cannot create {name}; its coordinator serves nothing until it exists");
                Err(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }

    fn name(&self) -> Result<TopicName, ErrorCode> {
        TopicName::new(self.definition.name).map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    /// Returns the leader epoch in which a partition's state was loaded in a cluster.
    pub(super) fn held_in(&self, index: i32) -> Option<i32> {
        self.held.lock().get(&index).copied()
    }

    /// Returns the epoch of a key's coordinator: the leader epoch in which it has loaded the key, or −1.
    pub(super) fn epoch_of(&self, key: &str) -> i32 {
        let index = self.partition_for(key);
        let epoch = match &self.node.member {
            Some(_) => self.held_in(index),
            None => self
                .existing()
                .and_then(|topic| Some(topic.partition(index).ok()?.leader_epoch())),
        };
        epoch.unwrap_or(-1)
    }

    /// Calls `forget` for each leadership that has ended and `load` for each new one. Returns the loaded states, and
    /// the time after which a partition needs another look. Blocks on the disk.
    pub(super) fn take_over<T>(
        &self,
        forget: impl Fn(i32),
        load: impl Fn(&Partition) -> Result<T, LoadError>,
    ) -> (Vec<T>, Option<Duration>) {
        self.give_up_ended().into_iter().for_each(forget);
        let (mut loaded, mut pause) = (Vec::new(), None);
        for partition in self.unloaded() {
            let leader_epoch = partition.leader_epoch();
            // Until then the log may end in records that are not committed.
            if !partition.knows_high_watermark() {
                pause = Some(RETRY);
                continue;
            }
            match load(&partition) {
                Ok(state) => {
                    self.held
                        .lock()
                        .insert(partition.id().partition, leader_epoch);
                    loaded.push(state);
                }
                Err(error) => {
                    warn_rate_limited!(
                        partition = %partition.id(), %error,
                        "cannot read a coordinator's state; it is not served"
                    );
                    pause = pause.or(Some(RETRY_FAILED));
                }
            }
        }
        (loaded, pause)
    }

    /// Warns about settings that would lose state, which a topic created by a client may have.
    pub(super) fn warn_of_settings(&self, topic: &Topic) {
        if let Err(problem) = self.node.topics.check_settings(topic) {
            let name = self.definition.name;
            warn!(
                problem,
                "the settings of {name} will cause its state to be lost; change them with: logferry topics config \
                 {name} --set NAME=VALUE"
            );
        }
    }

    /// Returns the held partitions whose leadership has ended, and holds them no longer.
    fn give_up_ended(&self) -> Vec<i32> {
        let topic = self.existing();
        let present = |index| Some(topic.as_ref()?.led(index).ok()?.leader_epoch());
        let mut held = self.held.lock();
        let ended = held.extract_if(.., |index, epoch| present(*index) != Some(*epoch));
        ended.map(|(index, _)| index).collect()
    }

    /// Returns the partitions that this broker leads in a cluster and does not hold yet.
    pub(super) fn unloaded(&self) -> Vec<Arc<Partition>> {
        let Some(topic) = self.existing().filter(|_| self.node.member.is_some()) else {
            return Vec::new();
        };
        let held = self.held.lock().clone();
        let led = topic.online().filter(|partition| partition.leads());
        led.filter(|partition| !held.contains_key(&partition.id().partition))
            .cloned()
            .collect()
    }

    /// Checks that this broker coordinates a key in a cluster.
    pub(super) fn check_held(&self, member: &Member, key: &str) -> Result<(), ErrorCode> {
        // Without a session, another broker may have taken the key over.
        let topic = self.existing().filter(|_| member.has_live_session());
        let topic = topic.ok_or(ErrorCode::NotCoordinator)?;
        let index = index_of(key, &topic);
        let partition = topic.led(index).map_err(|_| ErrorCode::NotCoordinator)?;
        let is_loaded = self.held.lock().get(&index) == Some(&partition.leader_epoch());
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
    pub(super) fn partition_for(&self, key: &str) -> i32 {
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
        options: AppendOptions<'_>,
    ) -> Result<Option<PendingAck>, AppendError> {
        let now = AppendTime {
            wall_ms: self.node.clock.now_ms(),
            monotonic: self.node.clock.monotonic(),
        };
        let mut builder = BatchBuilder::new(Compression::None);
        if let Some(VerificationGuard { producer, .. }) = options.guard {
            builder = builder
                .with_producer(producer.id, producer.epoch, -1)
                .transactional(true);
        }
        for (key, value) in records {
            let pushed = builder.push(now.wall_ms, Some(key.as_ref()), value, &[]);
            pushed.map_err(|_| AppendError::TooLarge)?;
        }
        let batch = builder.build().and_then(RecordBatch::parse);
        let batch = batch.map_err(|_| AppendError::TooLarge)?;
        let leader_epoch = self.held_in(index);
        let partition = self
            .writable(index, leader_epoch)
            .map_err(AppendError::Refused)?;
        let precondition = Precondition {
            leader_epoch,
            guards: options.guard.as_slice(),
        };
        let placed = match options.guard {
            Some(_) => partition.append_unsequenced(&batch, precondition, now),
            None => partition.append_one(batch, precondition, now),
        };
        let placed = placed.map_err(|error| unwritten(&partition, &error))?;
        Ok(PendingAck::of(&partition, &placed, options.flushed))
    }

    fn writable(&self, index: i32, held: Option<i32>) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.existing().ok_or(ErrorCode::CoordinatorNotAvailable)?;
        if self.node.member.is_some() && (held.is_none() || topic.led(index).is_err()) {
            return Err(ErrorCode::NotCoordinator);
        }
        let partition = topic.partition(index)?;
        let partition = partition.has_quorum().then(|| Arc::clone(partition));
        partition.ok_or(ErrorCode::CoordinatorNotAvailable)
    }
}

fn unwritten(partition: &Partition, error: &PartitionError) -> AppendError {
    let code = error.error_code();
    if [ErrorCode::InvalidProducerEpoch, ErrorCode::InvalidTxnState].contains(&code) {
        return AppendError::Refused(code);
    }
    warn_rate_limited!(partition = %partition.id(), error = error.message(), "cannot write a coordinator's state");
    if [ErrorCode::MessageTooLarge, ErrorCode::RecordListTooLarge].contains(&code) {
        AppendError::TooLarge
    } else {
        AppendError::Refused(ErrorCode::CoordinatorNotAvailable)
    }
}

/// Runs `take_over` on the pool after each change of roles, and after the pause that it returns. Never ends.
pub(super) async fn follow_leaderships(
    member: &Member,
    pool: &BlockingPool,
    take_over: impl Fn() -> Option<Duration> + Clone + Send + Sync + 'static,
) {
    let mut applied = member.applied();
    loop {
        applied.mark_unchanged();
        match pool
            .run(take_over.clone())
            .await
            .unwrap_or(Some(RETRY_FAILED))
        {
            Some(pause) => drop(timeout(pause, applied.changed()).await),
            None => drop(applied.changed().await),
        }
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

/// Reads one partition's batches in order. Blocks on the disk.
pub(super) fn read_batches(
    partition: &Partition,
    mut take: impl FnMut(&RecordBatch) -> Result<(), LoadError>,
) -> Result<(), LoadError> {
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
            take(&batch)?;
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
