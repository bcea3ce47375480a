//! Finds the keys that have a value in a copy, and no record at its source.
//!
//! Compaction keeps the last record of every key that is not deleted, so such a key was deleted.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{ControlType, Record, RecordBatch};
use broker_client::{FetchOptions, IsolationLevel};
use broker_common::causes::in_full;
use broker_common::key_shares::KeyShares;
use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::dyn_target::TargetPartition;
use crate::error::PartitionError;
use crate::fetch_size::LARGEST_DECOMPRESSED;
use crate::fetcher::MirrorContext;
use crate::partition::MirroredPartition;
use crate::tombstones::{Findings, holes};

/// The keys that are compared in one pass over both logs. Their table takes about 70 MB.
const MAX_KEYS: usize = 3_500_000;
/// The limit on a partition's missed keys, each counted with its place in a list.
const MAX_MISSED_BYTES: usize = 64 << 20;
/// Kafka's default for `delete.retention.ms`.
const DEFAULT_RETENTION: Duration = Duration::from_hours(24);
/// The time after which the mirror asks again whether a topic with holes is compacted.
const UNCOMPACTED_FOR: Duration = Duration::from_mins(10);
/// However soon tombstones expire, a copy spends at most one in so many parts of its time on comparisons.
const TIME_SHARE: u32 = 10;
const ISOLATION: IsolationLevel = IsolationLevel::ReadUncommitted;

/// The offset of each key's last value in the copy.
type LiveKeys = KeyShares<i64>;

/// Lets a mirror's comparisons run one at a time, which bounds their memory. It holds the copies that cannot be mended,
/// each with its number of missed keys, because a stopped copy is tried again every minute.
#[derive(Default)]
pub(crate) struct Comparisons(Mutex<Vec<(TargetPartition, usize)>>);

/// The comparison of one copy, to which nothing is appended meanwhile.
pub(crate) struct KeyComparison {
    context: Arc<MirrorContext>,
    topic: TopicName,
    partition: i32,
    to: TargetPartition,
    /// The source's offset at which the copy ends.
    position: i64,
    complete_at: Option<Instant>,
    /// A collision of hashes can only hide a delete, and never invents one.
    hasher: RandomState,
}

/// What one pass has seen in the source's log after the end of the copy.
#[derive(Default)]
struct LogAhead {
    holes: u64,
    awaited: BTreeSet<i64>,
}

impl KeyComparison {
    pub(crate) fn new(context: &Arc<MirrorContext>, copy: &MirroredPartition) -> Self {
        Self {
            context: Arc::clone(context),
            topic: copy.topic.clone(),
            partition: copy.partition,
            to: Arc::clone(&copy.to),
            position: copy.position,
            complete_at: copy.tombstones.complete_at(),
            hasher: RandomState::new(),
        }
    }

    /// Compares the keys, unless no tombstone can have come and gone since the copy was last complete.
    pub(crate) async fn run(self) -> Result<Findings, PartitionError> {
        let Some(retention) = self.tombstone_retention().await? else {
            return Ok(Findings {
                complete_at: Some(Instant::now()),
                trusted_for: UNCOMPACTED_FOR,
                ..Findings::default()
            });
        };

        // The margin covers slow responses and the clocks of the source's brokers.
        let trusted_for = retention / 2;
        if self
            .complete_at
            .is_some_and(|at| at.elapsed() < trusted_for)
        {
            return Ok(Findings {
                complete_at: self.complete_at,
                trusted_for,
                ..Findings::default()
            });
        }

        let mut refused = self.context.comparisons.0.lock().await;
        if let Some((_, keys)) = refused.iter().find(|(copy, _)| **copy == *self.to) {
            return Err(PartitionError::MissedTombstones { keys: *keys });
        }
        let began = Instant::now();
        let compared = self.compare().await;
        if let Err(PartitionError::MissedTombstones { keys }) = compared {
            refused.push((Arc::clone(&self.to), keys));
        }
        Ok(Findings {
            complete_at: Some(began),
            trusted_for: trusted_for.max(began.elapsed() * TIME_SHARE),
            ..compared?
        })
    }

    /// Returns `None` if the source does not compact the topic. A mirror without `sync_configs` may not be allowed to know.
    async fn tombstone_retention(&self) -> Result<Option<Duration>, PartitionError> {
        let settings = match self.context.client.topic_settings(&self.topic).await {
            Err(error) if error.is_denied() => return Ok(Some(DEFAULT_RETENTION)),
            settings => settings?,
        };
        let retention_ms = TopicDescription::new(&self.topic, &settings).tombstone_retention_ms();
        Ok(retention_ms.map(|ms| Duration::from_millis(ms.max(0).unsigned_abs())))
    }

    async fn compare(&self) -> Result<Findings, PartitionError> {
        let Self {
            topic, partition, ..
        } = self;
        info!(%topic, partition, "compaction has overtaken the copy; comparing their keys");
        let keeps_offsets = self.context.target.keeps_offsets();

        let mut keys = LiveKeys::new(MAX_KEYS);
        let mut offsets = BTreeSet::new();
        let mut findings = Findings::default();
        loop {
            self.add_copied(&mut keys).await?;
            let mut ahead = self.remove_present(&mut keys).await?;
            findings.awaited.append(&mut ahead.awaited);

            // Records before the log's start have expired, which is no delete. Other offsets cannot tell which those are.
            let start = self.source_log().await?.start;
            let has_expired = |offset| start > if keeps_offsets { offset } else { 0 };
            offsets.extend(keys.drain().filter(|offset| !has_expired(*offset)));

            // A copy with other offsets also takes producers, whose keys must not be deleted.
            let room = if keeps_offsets { ahead.holes } else { 0 };
            if offsets.len() as u64 > room || offsets.len() > MAX_KEYS {
                let keys = offsets.len();
                return Err(PartitionError::MissedTombstones { keys });
            }
            if !keys.next_share() {
                break;
            }
        }

        if !offsets.is_empty() {
            findings.missed = self.keys_at(&offsets).await?;
            let keys = findings.missed.len();
            warn!(%topic, partition, keys, "compaction has removed tombstones before they were copied; writing them again");
        }
        Ok(findings)
    }

    /// Adds the keys whose last record in the copy has a value.
    async fn add_copied(&self, keys: &mut LiveKeys) -> Result<(), PartitionError> {
        let mut apply = |(key, value_offset)| match value_offset {
            Some(offset) => keys.insert(key, offset),
            None => _ = keys.remove(key),
        };
        let target = &self.context.target;
        let mut transactions = HashMap::<i64, Vec<(u64, Option<i64>)>>::new();
        let mut batches = target.read_copy(&self.topic, self.partition);
        while let Some(batch) = batches.try_next().await? {
            let header = batch.header();
            let change = |key, record: &Record<'_>| (key, record.value.map(|_| record.offset));
            if header.is_control() {
                let changes = transactions.remove(&header.producer_id);
                if batch.control_type().map_err(failed)? != Some(ControlType::Abort) {
                    changes.into_iter().flatten().for_each(&mut apply);
                }
            } else if header.is_transactional() {
                let changes = transactions.entry(header.producer_id).or_default();
                self.each_key(&batch, |key, record| changes.push(change(key, record)))?;
            } else if target.keeps_offsets() {
                // In a copy with other offsets, the mirror writes only transactions.
                self.each_key(&batch, |key, record| apply(change(key, record)))?;
            }
        }

        // An open transaction may end either way, and a needless tombstone does no harm.
        let open = transactions.into_values().flatten();
        open.filter(|(_, value_offset)| value_offset.is_some() && target.keeps_offsets())
            .for_each(apply);
        Ok(())
    }

    /// Removes the keys that have a record at the source.
    async fn remove_present(&self, keys: &mut LiveKeys) -> Result<LogAhead, PartitionError> {
        let mut ahead = LogAhead::default();
        let mut offsets = self.source_log().await?;
        let mut is_first = true;
        loop {
            let holes_before = ahead.holes;
            self.scan_source(offsets.clone(), keys, &mut ahead).await?;

            // Meanwhile, compaction may have removed a record in favour of one after these offsets.
            if !is_first && ahead.holes == holes_before {
                return Ok(ahead);
            }
            is_first = false;
            offsets = offsets.end..self.source_log().await?.end;
        }
    }

    async fn scan_source(
        &self,
        offsets: Range<i64>,
        keys: &mut LiveKeys,
        ahead: &mut LogAhead,
    ) -> Result<(), PartitionError> {
        let MirrorContext {
            client, rate_limit, ..
        } = &*self.context;
        let options = FetchOptions {
            isolation: ISOLATION,
            prefetch_bytes: None,
        };
        let mut position = offsets.start.max(self.position);
        let mut fetch = client.fetch_range(self.topic.clone(), self.partition, offsets, options);
        while let Some(fetched) = fetch.next().await.map_err(failed)? {
            let batch = fetched.batch;
            ahead.holes += holes(position, batch.header());
            position = position.max(batch.header().next_offset());

            // A tombstone that follows no value has been through compaction, so its time is running.
            self.each_key(&batch, |key, record| {
                let is_first = keys.remove(key).is_some();
                if is_first && record.value.is_none() && record.offset >= self.position {
                    ahead.awaited.insert(record.offset);
                }
            })?;
            rate_limit.spend(batch.bytes().len());
            rate_limit.paid().await;
        }
        Ok(())
    }

    /// Reads the keys at these offsets of the copy.
    async fn keys_at(&self, offsets: &BTreeSet<i64>) -> Result<VecDeque<Bytes>, PartitionError> {
        let mut keys = VecDeque::new();
        let mut bytes = 0;
        let mut batches = self.context.target.read_copy(&self.topic, self.partition);
        while let Some(batch) = batches.try_next().await? {
            self.each_key(&batch, |_, record| {
                if let Some(key) = record.key.filter(|_| offsets.contains(&record.offset)) {
                    bytes += key.len() + size_of::<Bytes>();
                    keys.push_back(Bytes::copy_from_slice(key));
                }
            })?;
            if bytes > MAX_MISSED_BYTES {
                let keys = offsets.len();
                return Err(PartitionError::MissedTombstones { keys });
            }
        }
        Ok(keys)
    }

    async fn source_log(&self) -> Result<Range<i64>, PartitionError> {
        let partitions = [self.partition];
        let client = &self.context.client;
        let logs = client.log_ranges(&self.topic, &partitions, ISOLATION);
        let log = logs.await.map_err(failed)?.remove(&self.partition);
        let unclear = "the source did not return its log start and end offsets";
        log.ok_or_else(|| PartitionError::Unclear(unclear.to_owned()))?
            .map_err(failed)
    }

    /// Visits the data records that have a key, with its hash.
    fn each_key(
        &self,
        batch: &RecordBatch,
        mut visit: impl FnMut(u64, &Record<'_>),
    ) -> Result<(), PartitionError> {
        if batch.header().is_control() {
            return Ok(());
        }
        for record in &batch.records(LARGEST_DECOMPRESSED).map_err(failed)? {
            let record = record.map_err(failed)?;
            if let Some(key) = record.key {
                visit(self.hasher.hash_one(key), &record);
            }
        }
        Ok(())
    }
}

/// Returns an error after which the comparison is repeated, as it must be if retention has overtaken it.
fn failed(error: impl std::error::Error + 'static) -> PartitionError {
    let cause = in_full(&error);
    PartitionError::Unclear(format!(
        "cannot compare the keys of the copy and its source: {cause}"
    ))
}
