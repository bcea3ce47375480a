//! Reads one partition's log in one cluster, and compares it with what an earlier pass saw.

use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{RecordBatch, RecordFingerprint};
use broker_client::{
    BatchKind, Client, FetchOptions, FetchedBatch, OffsetSpec, RangeFetch, ReadAheadOptions,
    RecordMatch,
};

use crate::clusters::Cluster;
use crate::error::Error;
use crate::ledger::UnreadSpan;
use crate::settings::AuditSettings;
use crate::unsigned;

/// The size limit of a decompressed batch.
pub(crate) const MAX_DECOMPRESSED: usize = 256 << 20;
const PREFETCH_BYTES: usize = 2 << 20;
/// The offsets that are searched for a record before a position. Transaction markers may lie between the two.
pub(crate) const LOOK_BACK: u64 = 8;

/// A partition in one cluster.
pub(crate) struct PartitionLog<'a> {
    pub(crate) cluster: &'a Cluster,
    /// The cluster's client, which may be reading ahead.
    pub(crate) client: &'a Client,
    pub(crate) topic: &'a TopicName,
    pub(crate) partition: i32,
}

impl Cluster {
    /// Returns a client with which these ranges of a topic share fetches, if they are read in this order.
    pub(crate) fn reading_ahead(&self, topic: &TopicName, ranges: &[(i32, Range<u64>)]) -> Client {
        let name = self.local_name(topic);
        let ranges = ranges.iter().map(|(partition, offsets)| {
            (
                name.clone(),
                *partition,
                offsets.start.cast_signed()..offsets.end.cast_signed(),
            )
        });
        self.client.reading_ahead(
            ranges.collect(),
            ReadAheadOptions::new(self.isolation, PREFETCH_BYTES),
        )
    }

    /// Returns the first offset of each log with this timestamp or a later one, or else its end.
    pub(crate) async fn offsets_at(
        &self,
        topic: &TopicName,
        time_ms: i64,
        logs: &[(i32, Range<u64>)],
    ) -> Result<Vec<u64>, Error> {
        let filled = logs.iter().filter(|(_, log)| !log.is_empty());
        let (name, partitions) = (
            self.local_name(topic),
            Vec::from_iter(filled.map(|(partition, _)| *partition)),
        );
        let failure = |error| self.failure(topic, error);
        let mut listed = self
            .client
            .list_offsets(
                &name,
                &partitions,
                OffsetSpec::Timestamp(time_ms),
                self.isolation,
            )
            .await
            .map_err(failure)?;
        let offsets = logs.iter().map(|(partition, log)| {
            let found = listed.remove(partition).transpose().map_err(failure)?;
            let offset = found.and_then(|found| u64::try_from(found.offset).ok());
            Ok(offset.map_or(log.end, |offset| offset.clamp(log.start, log.end)))
        });
        offsets.collect()
    }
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
        self.client
            .fetch_range(self.local_name(), self.partition, offsets, options)
    }

    /// Compares a fingerprint with the log.
    async fn match_record(&self, expected: RecordFingerprint) -> Result<RecordMatch, Error> {
        let found = self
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

    /// Returns the first offset of a log that may matter from `time_ms` on. If the records before it are gone, they may
    /// matter too.
    pub(crate) async fn begin(
        &self,
        time_ms: i64,
        log: &Range<u64>,
        settings: &AuditSettings,
    ) -> Result<(u64, Option<UnreadSpan>), Error> {
        let first = self
            .cluster
            .offsets_at(self.topic, time_ms, &[(self.partition, log.clone())])
            .await?
            .pop()
            .unwrap_or(log.end);
        Ok((first, self.unread_before(first, log, settings).await?))
    }

    /// Returns the time of the records before the `first` one that is read, if they are gone.
    pub(crate) async fn unread_before(
        &self,
        first: u64,
        log: &Range<u64>,
        settings: &AuditSettings,
    ) -> Result<Option<UnreadSpan>, Error> {
        let has_lost_earlier = match first > log.start {
            true => self.is_hole(first - 1).await?,
            false => log.start > 0,
        };
        if !has_lost_earlier {
            return Ok(None);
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
        Ok(Some(UnreadSpan {
            from_ms: None,
            to_ms,
        }))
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
