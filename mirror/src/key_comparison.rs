//! Finds the keys that have a value in a copy, and no record at its source.
//!
//! Compaction keeps the last record of every key that is not deleted, so such a key was deleted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use broker_client::description::TopicDescription;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, BatchHeader, ControlType, Record, RecordBatch};
use broker_client::{
    BatchKind, Clock as _, Error, FetchOptions, IsolationLevel, Retention, SystemClock,
    TopicSetting,
};
use broker_common::causes::in_full;
use bytes::Bytes;
use futures::TryStreamExt as _;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::context::MirrorContext;
use crate::copied_keys::{CopiedKeys, LastValue, LiveKeys};
use crate::dyn_target::TargetPartition;
use crate::error::PartitionError;
use crate::holes;
use crate::partition::MirroredPartition;
use crate::read_log::{LARGEST_DECOMPRESSED, log_range};
use crate::tombstones::Findings;

/// The keys that are compared in one pass over both logs. Their table takes about 140 MB.
const MAX_KEYS: usize = 3_500_000;
/// The limit on a partition's missed keys, each counted with its place in a list.
const MAX_MISSED_BYTES: usize = 64 << 20;
/// Kafka's default for `delete.retention.ms`.
const DEFAULT_RETENTION: Duration = Duration::from_hours(24);
/// The time after which the mirror asks again whether a topic with holes is compacted.
const UNCOMPACTED_FOR: Duration = Duration::from_mins(10);
/// However soon tombstones expire, a copy spends at most a tenth of its time on comparisons.
const TIME_SHARE: u32 = 10;
/// Compaction ignores aborted records, and stops before the first open transaction.
const ISOLATION: IsolationLevel = IsolationLevel::ReadCommitted;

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

/// The first batch of each transaction that is open in the copy, by producer.
type OpenTransactions = BTreeMap<i64, BatchHeader>;

/// What one pass has seen in the source's log.
#[derive(Default)]
struct SourceScan {
    /// The offset up to which it has read.
    end: i64,
    /// The holes after the end of the copy.
    holes: u64,
    awaited: BTreeSet<i64>,
    /// The open transactions of the copy of which it has found no record.
    vanished: OpenTransactions,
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
        // A mirror without `sync_configs` may not be allowed to read the settings.
        let settings = match self.context.client.topic_settings(&self.topic).await {
            Err(error) if error.is_denied() => None,
            settings => Some(settings?),
        };
        let Some(retention) = self.tombstone_retention(settings.as_deref()) else {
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

        let mut failed = self.context.failed_comparisons.lock().await;
        if let Some((_, error)) = failed.iter().find(|(copy, _)| **copy == *self.to) {
            return Err(error.clone());
        }
        let began = Instant::now();
        let compared = self.compare(&settings.unwrap_or_default()).await;
        if let Err(error @ (PartitionError::MissedTombstones { .. } | PartitionError::Batch(_))) =
            &compared
        {
            failed.push((Arc::clone(&self.to), error.clone()));
        }
        Ok(Findings {
            complete_at: Some(began),
            trusted_for: trusted_for.max(began.elapsed() * TIME_SHARE),
            ..compared?
        })
    }

    /// Returns `None` if the source does not compact the topic.
    fn tombstone_retention(&self, settings: Option<&[TopicSetting]>) -> Option<Duration> {
        let Some(settings) = settings else {
            return Some(DEFAULT_RETENTION);
        };
        let retention_ms = TopicDescription::new(&self.topic, settings).tombstone_retention_ms()?;
        Some(Duration::from_millis(retention_ms.max(0).unsigned_abs()))
    }

    async fn compare(&self, settings: &[TopicSetting]) -> Result<Findings, PartitionError> {
        let Self {
            topic, partition, ..
        } = self;
        info!(%topic, partition, "compaction has overtaken the copy; comparing their keys");
        let keeps_offsets = self.context.target.keeps_offsets();

        let mut keys = LiveKeys::new(MAX_KEYS);
        let mut missed = BTreeMap::new();
        let mut findings = Findings::default();
        let room = loop {
            let open = self.add_copied(&mut keys).await?;
            let mut scan = self.remove_present(&mut keys, open).await?;
            findings.awaited.append(&mut scan.awaited);

            // A record that has expired at the source was not deleted. A copy with other offsets tells that by its time.
            let scanned = self.source_log().await?.start..scan.end;
            let unexpired_ms = unexpired_since_ms(scanned.start, Retention::of(settings));
            let deleted = keys.drain().filter(|last| match keeps_offsets {
                true => scanned.contains(&last.offset),
                false => last.timestamp_ms >= unexpired_ms,
            });
            missed.extend(deleted.map(|last| (last.offset, last.is_certain)));

            // Compaction removes a marker only after all records of its transaction.
            let vanished = scan
                .vanished
                .values()
                .filter(|first| keeps_offsets && scanned.contains(&first.base_offset));
            findings.missed.transactions = vanished
                .map(|first| (first.producer_id, first.producer_epoch))
                .collect();

            // A copy with other offsets also takes producers, whose keys must not be deleted.
            let room = if keeps_offsets { scan.holes } else { 0 };
            let room = room.saturating_sub(findings.missed.transactions.len() as u64);
            let room = usize::try_from(room).unwrap_or(usize::MAX).min(MAX_KEYS);
            let certain = missed.values().filter(|is_certain| **is_certain).count();
            if certain > room {
                return Err(PartitionError::MissedTombstones { keys: certain });
            }
            if !keys.next_share() {
                break room;
            }
        };

        // An uncertain key may have left no hole. Its tombstone does no harm, because the source lacks the key.
        if !missed.is_empty() && room > 0 {
            findings.missed.keys = self.keys_at(&missed).await?;
            findings.missed.keys.truncate(room);
            let keys = findings.missed.keys.len();
            warn!(%topic, partition, keys, "compaction has removed tombstones before they were copied; writing them again");
        }
        Ok(findings)
    }

    /// Adds the keys whose last record in the copy has a value.
    async fn add_copied(&self, keys: &mut LiveKeys) -> Result<OpenTransactions, PartitionError> {
        let target = &self.context.target;
        let mut copied = CopiedKeys::new(keys);
        let mut open = OpenTransactions::new();
        let mut batches = target.read_copy(&self.topic, self.partition);
        while let Some(batch) = batches.try_next().await? {
            let header = batch.header();
            let producer = header.is_transactional().then_some(header.producer_id);
            if header.is_control() {
                open.remove(&header.producer_id);
                let marker = batch.control_type().map_err(unreadable(&batch))?;
                copied.end_transaction(header.producer_id, marker != Some(ControlType::Abort));
                continue;
            }
            if let Some(producer) = producer {
                open.entry(producer).or_insert_with(|| header.clone());
            }

            // Into a copy with other offsets, the mirror writes only transactions.
            if producer.is_some() || target.keeps_offsets() {
                self.each_key(&batch, |key, record| {
                    let value = record.value.map(|_| LastValue {
                        offset: record.offset,
                        timestamp_ms: record.timestamp,
                        is_certain: true,
                    });
                    copied.add(producer, (key, value));
                })?;
            }
        }
        copied.finish();
        Ok(open)
    }

    /// Removes the keys that have a record at the source.
    async fn remove_present(
        &self,
        keys: &mut LiveKeys,
        open: OpenTransactions,
    ) -> Result<SourceScan, PartitionError> {
        let mut scan = SourceScan {
            vanished: open,
            ..SourceScan::default()
        };
        self.scan_source(self.source_log().await?, keys, &mut scan)
            .await?;

        // Meanwhile, compaction may have removed a record in favour of a newer one, which may in turn be gone.
        loop {
            let holes_before = scan.holes;
            let newer = scan.end..self.source_log().await?.end.max(scan.end);
            self.scan_source(newer, keys, &mut scan).await?;
            if scan.holes == holes_before {
                return Ok(scan);
            }
        }
    }

    async fn scan_source(
        &self,
        offsets: Range<i64>,
        keys: &mut LiveKeys,
        scan: &mut SourceScan,
    ) -> Result<(), PartitionError> {
        let MirrorContext {
            client, rate_limit, ..
        } = &*self.context;
        let options = FetchOptions {
            isolation: ISOLATION,
            prefetch_bytes: None,
        };
        scan.end = offsets.end;
        let mut position = offsets.start.max(self.position);
        let mut fetch = client.fetch_range(self.topic.clone(), self.partition, offsets, options);
        while let Some(fetched) = fetch.next().await.map_err(|error| fetch_error(&error))? {
            let batch = fetched.batch;
            let header = batch.header();
            scan.holes += holes::count(position, header);
            position = position.max(header.next_offset());

            if let Some(first) = scan.vanished.get(&header.producer_id)
                && (first.base_offset..self.position).contains(&header.base_offset)
                && header.records_count > 0
            {
                scan.vanished.remove(&header.producer_id);
            }

            // A tombstone that follows no value has been through compaction, so its time is running.
            if fetched.kind == BatchKind::Data {
                self.each_key(&batch, |key, record| {
                    let is_first = keys.remove(key).is_some();
                    if is_first && record.value.is_none() && record.offset >= self.position {
                        scan.awaited.insert(record.offset);
                    }
                })?;
            }
            rate_limit.spend(batch.bytes().len());
            rate_limit.paid().await;
        }
        Ok(())
    }

    /// Reads the keys at some offsets of the copy, and puts the certain ones first.
    async fn keys_at(
        &self,
        offsets: &BTreeMap<i64, bool>,
    ) -> Result<VecDeque<Bytes>, PartitionError> {
        let mut keys = VecDeque::new();
        let mut bytes = 0;
        let mut batches = self.context.target.read_copy(&self.topic, self.partition);
        while let Some(batch) = batches.try_next().await? {
            self.each_key(&batch, |_, record| {
                if let Some((key, is_certain)) = record.key.zip(offsets.get(&record.offset)) {
                    bytes += key.len() + size_of::<Bytes>();
                    match is_certain {
                        true => keys.push_front(Bytes::copy_from_slice(key)),
                        false => keys.push_back(Bytes::copy_from_slice(key)),
                    }
                }
            })?;
            if bytes > MAX_MISSED_BYTES {
                let keys = offsets.len();
                return Err(PartitionError::MissedTombstones { keys });
            }
        }
        Ok(keys)
    }

    async fn source_log(&self) -> broker_client::Result<Range<i64>> {
        log_range(&self.context.client, &self.topic, self.partition, ISOLATION).await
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
        for record in &batch
            .records(LARGEST_DECOMPRESSED)
            .map_err(unreadable(batch))?
        {
            let record = record.map_err(unreadable(batch))?;
            if let Some(key) = record.key {
                visit(self.hasher.hash_one(key), &record);
            }
        }
        Ok(())
    }
}

/// Returns the time from which no record can have expired in a log that begins at `log_start`.
fn unexpired_since_ms(log_start: i64, retention: Retention) -> i64 {
    match (log_start, retention.ms, retention.bytes) {
        (0, ..) => i64::MIN,
        (_, Some(ms), None) => SystemClock.now_ms().saturating_sub(ms - ms / 10),
        _ => i64::MAX,
    }
}

/// Returns an error after which the comparison is repeated, unless a batch is at fault.
fn fetch_error(error: &Error) -> PartitionError {
    let reason = format!(
        "cannot compare the keys of the copy and its source: {}",
        in_full(error)
    );
    match matches!(
        error,
        Error::CorruptBatch { .. } | Error::BatchTooLarge { .. }
    ) {
        true => PartitionError::Batch(reason),
        false => PartitionError::Unclear(reason),
    }
}

fn unreadable(batch: &RecordBatch) -> impl Fn(record::Error) -> PartitionError {
    let offset = batch.header().base_offset;
    move |error| {
        PartitionError::Batch(format!(
            "cannot compare the keys of the copy and its source, because the batch at offset {offset} is malformed: \
             {error}; delete the copy so that the mirror recreates it"
        ))
    }
}
