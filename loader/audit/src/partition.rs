//! Reads one partition's log in one cluster, and compares it with what an earlier pass saw.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{RecordBatch, RecordFingerprint};
use broker_client::{BatchKind, FetchOptions, FetchedBatch, OffsetSpec, RangeFetch, RecordMatch};

use crate::clusters::Cluster;
use crate::error::Error;
use crate::ledger::UnreadSpan;
use crate::settings::AuditSettings;
use crate::unsigned;

/// The size limit of a decompressed batch.
pub(crate) const MAX_DECOMPRESSED: usize = 256 << 20;
const PREFETCH_BYTES: usize = 2 << 20;
/// The offsets that are searched for a record before a position. Transaction markers may lie between the two.
const LOOK_BACK: u64 = 8;

/// A partition in one cluster.
pub(crate) struct PartitionLog<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
}

impl PartitionLog<'_> {
    /// The topic's name in this cluster.
    pub(crate) fn local_name(&self) -> TopicName {
        self.cluster.local_name(self.topic)
    }

    pub(crate) fn fetch(&self, offsets: Range<u64>) -> RangeFetch {
        let options = FetchOptions {
            isolation: self.cluster.isolation,
            prefetch_bytes: Some(PREFETCH_BYTES),
        };
        let offsets = offsets.start.cast_signed()..offsets.end.cast_signed();
        let client = &self.cluster.client;
        client.fetch_range(self.local_name(), self.partition, offsets, options)
    }

    /// Compares a fingerprint with the log.
    async fn match_record(&self, expected: RecordFingerprint) -> Result<RecordMatch, Error> {
        let found = self
            .cluster
            .client
            .match_record(&self.local_name(), self.partition, expected)
            .await;
        found.map_err(|error| self.failure(error))
    }

    /// Returns true if the log is provably not the one in which `last` was the last record before `next`.
    pub(crate) async fn is_rewritten(
        &self,
        (last, next): (RecordFingerprint, u64),
        log: &Range<u64>,
    ) -> Result<bool, Error> {
        let offset = unsigned(last.offset);
        if log.contains(&offset) && self.match_record(last).await? == RecordMatch::Different {
            return Ok(true);
        }
        // Records may have taken the place of transaction markers.
        let between = log.start.max(offset + 1)..log.end.min(next);
        let batch = self.last_batch(between).await?;
        let found = batch.and_then(|batch| last_record(&batch, next));
        Ok(found.is_some_and(|found| found.offset > last.offset))
    }

    /// Returns the last readable batch with records near the end of these offsets.
    pub(crate) async fn last_batch(
        &self,
        offsets: Range<u64>,
    ) -> Result<Option<RecordBatch>, Error> {
        let start = offsets.start.max(offsets.end.saturating_sub(LOOK_BACK));
        let (mut fetch, mut last) = (self.fetch(start..offsets.end), None);
        loop {
            match fetch.next().await.map_err(|error| self.failure(error)) {
                Ok(Some(fetched)) if has_records(&fetched) => last = Some(fetched.batch),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(last),
                Err(error) if error.is_unreadable_batch() => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns true if compaction has removed the record at an offset, or others of its batch.
    async fn is_hole(&self, offset: u64) -> Result<bool, Error> {
        let found = self.fetch(offset..offset + 1).next().await;
        match found.map_err(|error| self.failure(error)) {
            Ok(fetched) => Ok(fetched.is_none_or(|fetched| has_holes(&fetched, offset))),
            Err(error) if error.is_unreadable_batch() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns the first offset with this timestamp or a later one, or else the end.
    async fn offset_at(&self, time_ms: i64, log: &Range<u64>) -> Result<u64, Error> {
        if log.is_empty() {
            return Ok(log.end);
        }
        let Cluster {
            client, isolation, ..
        } = self.cluster;
        let (partitions, at) = ([self.partition], OffsetSpec::Timestamp(time_ms));
        let listed = client
            .list_offsets(&self.local_name(), &partitions, at, *isolation)
            .await;
        let listed = listed.and_then(|mut listed| listed.remove(&self.partition).transpose());
        let offset = listed.map_err(|error| self.failure(error))?;
        let offset = offset.and_then(|listed| u64::try_from(listed.offset).ok());
        Ok(offset.unwrap_or(log.end).clamp(log.start, log.end))
    }

    /// Returns the first offset of a log that may matter from `time_ms` on. If the records before it are gone, they may
    /// matter too.
    pub(crate) async fn begin(
        &self,
        time_ms: i64,
        log: &Range<u64>,
        settings: &AuditSettings,
    ) -> Result<(u64, Option<UnreadSpan>), Error> {
        let first = self.offset_at(time_ms, log).await?;
        let has_lost_earlier = match first > log.start {
            true => self.is_hole(first - 1).await?,
            false => log.start > 0,
        };
        if !has_lost_earlier {
            return Ok((first, None));
        }
        let batch = self
            .fetch(first..log.end.min(first + 1))
            .next()
            .await
            .ok()
            .flatten();
        let to_ms = batch.map_or(settings.now_ms, |first| {
            first.batch.header().max_timestamp.min(settings.now_ms)
        });
        Ok((
            first,
            Some(UnreadSpan {
                from_ms: None,
                to_ms,
            }),
        ))
    }

    pub(crate) fn failure(&self, error: broker_client::Error) -> Error {
        self.cluster.failure(self.topic, error)
    }
}

/// Returns true if a batch holds records of a producer, aborted ones included.
pub(crate) fn has_records(fetched: &FetchedBatch) -> bool {
    let header = fetched.batch.header();
    !header.is_control() && header.records_count > 0
}

/// Returns the fingerprint of a batch's last record below `end`, if it is readable.
pub(crate) fn last_record(batch: &RecordBatch, end: u64) -> Option<RecordFingerprint> {
    RecordFingerprint::of_last_in(batch, 0..end.cast_signed(), MAX_DECOMPRESSED).ok()?
}

/// Returns true if compaction, or a gap that a mirror accepted, has removed records between `next` and a batch's end.
pub(crate) fn has_holes(FetchedBatch { batch, kind }: &FetchedBatch, next: u64) -> bool {
    let header = batch.header();
    let is_thinned = *kind == BatchKind::Data && header.records_count <= header.last_offset_delta;
    is_thinned || unsigned(header.base_offset) > next
}
