//! Appends to a promoted copy the committed records that only its source has.
//!
//! The copy lacks the records after its end, and the transactions that the promotion aborted and the source
//! committed. A record is present if the copy has an equal, committed one at its offset. Each appended record names its
//! original in a header, so a repeated recovery skips what an earlier one covered.

use std::collections::VecDeque;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Compression, Record, RecordFingerprint, Records};
use broker_client::{
    BatchKind, Client, FetchOptions, IsolationLevel, Producer, ProducerConfig, ProducerRecord,
    RangeFetch, RecordMatch,
};
use bytes::Bytes;

use crate::checksum_at;
use crate::fetcher::LARGEST_BATCH;
use crate::read_log;

/// The header of an appended record. Its value is an offset, a space, and the fingerprint of the original. From that
/// offset to the original, no other record was missing.
const RECOVERED_HEADER: &str = "logferry.recovered";

/// The reason that a partition cannot be recovered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// A request failed.
    #[error(transparent)]
    Client(#[from] broker_client::Error),
    /// A batch cannot be decoded.
    #[error("a batch is corrupt")]
    Corrupt(#[from] record::Error),
    /// The outcome of some records is not known yet.
    #[error("the source has an open transaction from offset {offset}")]
    OpenTransaction {
        /// Its first offset.
        offset: i64,
    },
    /// The source has deleted some of the records.
    #[error("the source has deleted offsets {}..{}", .0.start, .0.end)]
    Deleted(Range<i64>),
    /// The copy has deleted offsets that the source still has.
    #[error("the copy has deleted offsets {}..{}, so it is unknown whether it had the source's records there", .0.start, .0.end)]
    Incomparable(Range<i64>),
}

/// The result for one partition.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Recovered {
    /// The records that the copy lacked.
    pub records: u64,
    /// The offset at which the recovery began, if the logs do not show that the copy had reached it.
    pub unconfirmed_start: Option<i64>,
}

/// The work for one partition.
struct RecoveryPlan {
    /// The source's offsets.
    offsets: Range<i64>,
    copy_start: i64,
    /// The offsets that earlier recoveries have dealt with.
    covered: Vec<Range<i64>>,
    is_start_confirmed: bool,
}

type Result<T> = std::result::Result<T, RecoveryError>;

/// A topic in one cluster.
type ClusterTopic<'a> = (&'a Client, &'a TopicName);

/// A source and its promoted copy. Two recoveries of one partition must not run at once.
#[derive(Debug, Clone, Copy)]
pub struct Recovery<'a> {
    source: ClusterTopic<'a>,
    copy: ClusterTopic<'a>,
    allows_duplicates: bool,
}

impl<'a> Recovery<'a> {
    /// Pairs two topics, each with the client of its cluster.
    #[must_use]
    pub const fn new(source: ClusterTopic<'a>, copy: ClusterTopic<'a>) -> Self {
        Self {
            source,
            copy,
            allows_duplicates: false,
        }
    }

    /// Chooses whether the records at offsets that the copy has deleted count as missing. By default they are an error.
    #[must_use]
    pub const fn allowing_duplicates(self, allows_duplicates: bool) -> Self {
        Self {
            allows_duplicates,
            ..self
        }
    }

    /// Counts the records that [`Self::append`] would append.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn count(&self, partition: i32, from: Option<i64>) -> Result<Recovered> {
        self.recover(partition, from, None).await
    }

    /// Appends the missing records from an offset on, or from the start of both logs.
    ///
    /// # Errors
    /// See [`RecoveryError`]. The records before a failure stay appended.
    pub async fn append(&self, partition: i32, from: Option<i64>) -> Result<Recovered> {
        let producer = self.copy.0.producer(ProducerConfig {
            // The source may have accepted a record only because it was compressed.
            compression: Compression::Gzip,
            ..ProducerConfig::default()
        })?;
        let appended = self.recover(partition, from, Some(&producer)).await?;
        producer.close().await?;
        Ok(appended)
    }

    async fn recover(
        &self,
        partition: i32,
        from: Option<i64>,
        producer: Option<&Producer>,
    ) -> Result<Recovered> {
        let RecoveryPlan {
            offsets,
            copy_start,
            covered,
            is_start_confirmed,
        } = self.plan(partition, from).await?;
        let copy_end = log_range(self.copy, partition, IsolationLevel::ReadCommitted)
            .await?
            .end;
        let mut copied = fetch(
            self.copy,
            partition,
            copy_start.max(offsets.start)..copy_end.min(offsets.end),
            IsolationLevel::ReadCommitted,
        );
        let mut originals = fetch(
            self.source,
            partition,
            offsets.clone(),
            IsolationLevel::ReadCommitted,
        );
        let (mut present, mut missing, mut covers_from) = (VecDeque::new(), 0, offsets.start);
        while let Some(records) = next_records(&mut originals).await? {
            let mut deliveries = Vec::new();
            for record in &records {
                let record = record?;
                let fingerprint = RecordFingerprint::of(&record);
                if !offsets.contains(&record.offset)
                    || covered.iter().any(|range| range.contains(&record.offset))
                    || contains(&mut copied, &mut present, fingerprint).await?
                {
                    continue;
                }
                missing += 1;
                if let Some(producer) = producer {
                    let marked = resent(self.copy.1, &record)
                        .with_partition(partition)
                        .with_header(
                            RECOVERED_HEADER,
                            Bytes::from(format!("{covers_from} {fingerprint}")),
                        );
                    deliveries.push(producer.send(marked).await?);
                    covers_from = record.offset + 1;
                }
            }
            for delivery in deliveries {
                delivery.await?;
            }
        }
        Ok(Recovered {
            records: missing,
            unconfirmed_start: (!is_start_confirmed).then_some(offsets.start),
        })
    }

    async fn plan(&self, partition: i32, from: Option<i64>) -> Result<RecoveryPlan> {
        let written = log_range(self.source, partition, IsolationLevel::ReadUncommitted).await?;
        let source = log_range(self.source, partition, IsolationLevel::ReadCommitted).await?;
        if source.end < written.end {
            return Err(RecoveryError::OpenTransaction { offset: source.end });
        }
        let copy = log_range(self.copy, partition, IsolationLevel::ReadUncommitted).await?;
        let shared = source.start.max(copy.start)..source.end.min(copy.end);
        let mut start = from.unwrap_or(shared.start);
        if start < source.start {
            return Err(RecoveryError::Deleted(start..source.start));
        }
        let is_start_confirmed = self.was_copied_up_to(partition, start, shared).await?;
        if from.is_none() && !is_start_confirmed {
            start = source.start;
        }
        let incomparable = start..copy.start.min(source.end);
        if !incomparable.is_empty() && !self.allows_duplicates {
            return Err(RecoveryError::Incomparable(incomparable));
        }
        // Recovered records lie after the copied ones.
        let first_mark = if is_start_confirmed {
            start.max(copy.start)
        } else {
            copy.start
        };
        Ok(RecoveryPlan {
            offsets: start..source.end,
            copy_start: copy.start,
            covered: self.covered(partition, first_mark..copy.end).await?,
            // A transaction that the promotion aborted may begin before the records that both logs still have.
            is_start_confirmed: start == 0
                || (is_start_confirmed && (from.is_some() || start == source.start)),
        })
    }

    /// Returns true if both logs have the same batch just before an offset, or at it. Both hold the `shared` offsets.
    async fn was_copied_up_to(
        &self,
        partition: i32,
        offset: i64,
        shared: Range<i64>,
    ) -> Result<bool> {
        let probe = (offset - 1).max(shared.start);
        if probe > offset || !shared.contains(&probe) {
            return Ok(false);
        }
        let original = checksum_at(self.source.0, self.source.1, partition, probe).await;
        // A recovery may begin after a corrupt batch of the source.
        Ok(original.ok() == Some(checksum_at(self.copy.0, self.copy.1, partition, probe).await?))
    }

    /// Reads the headers at some offsets of the copy, and returns the source's offsets that their recoveries covered.
    async fn covered(&self, partition: i32, offsets: Range<i64>) -> Result<Vec<Range<i64>>> {
        let mut copy = fetch(
            self.copy,
            partition,
            offsets,
            IsolationLevel::ReadUncommitted,
        );
        let mut runs: Vec<(i64, RecordFingerprint)> = Vec::new();
        while let Some(records) = next_records(&mut copy).await? {
            for record in &records {
                match (recovered_header(&record?), runs.last_mut()) {
                    (Some((from, original)), Some((_, last)))
                        if last.offset.checked_add(1) == Some(from) =>
                    {
                        *last = original;
                    }
                    (header, _) => runs.extend(header),
                }
            }
        }
        let ((client, topic), mut covered) = (self.source, Vec::new());
        for (start, last) in runs {
            // The header may stem from an earlier failover, after which the source was replaced.
            if client.match_record(topic, partition, last).await? == RecordMatch::Same {
                covered.push(start..last.offset + 1);
            }
        }
        Ok(covered)
    }
}

fn recovered_header(record: &Record<'_>) -> Option<(i64, RecordFingerprint)> {
    let (_, value) = record
        .headers
        .iter()
        .filter(|(name, _)| *name == RECOVERED_HEADER.as_bytes())
        .last()?;
    let (start, original) = str::from_utf8(value?).ok()?.split_once(' ')?;
    start.parse().ok().zip(original.parse().ok())
}

async fn log_range(
    (client, topic): ClusterTopic<'_>,
    partition: i32,
    isolation: IsolationLevel,
) -> Result<Range<i64>> {
    Ok(read_log::log_range(client, topic, partition, isolation).await?)
}

fn fetch(
    (client, topic): ClusterTopic<'_>,
    partition: i32,
    offsets: Range<i64>,
    isolation: IsolationLevel,
) -> RangeFetch {
    let options = FetchOptions {
        isolation,
        prefetch_bytes: None,
    };
    client.fetch_range(
        topic.clone(),
        partition,
        offsets.start..offsets.end.max(offsets.start),
        options,
    )
}

/// Returns the records of the next batch that is neither aborted nor a marker.
async fn next_records(fetch: &mut RangeFetch) -> Result<Option<Records>> {
    while let Some(fetched) = fetch.next().await? {
        if fetched.kind == BatchKind::Data {
            return Ok(Some(fetched.batch.records(LARGEST_BATCH)?));
        }
    }
    Ok(None)
}

/// Advances through a log to a record's offset, and returns true if it has that record. `buffered` holds the rest of
/// the last batch.
async fn contains(
    log: &mut RangeFetch,
    buffered: &mut VecDeque<RecordFingerprint>,
    wanted: RecordFingerprint,
) -> Result<bool> {
    loop {
        while buffered
            .pop_front_if(|next| next.offset < wanted.offset)
            .is_some()
        {}
        if let Some(next) = buffered.front() {
            return Ok(*next == wanted);
        }
        let Some(records) = next_records(log).await? else {
            return Ok(false);
        };
        for record in &records {
            buffered.push_back(RecordFingerprint::of(&record?));
        }
    }
}

fn resent(topic: &TopicName, record: &Record<'_>) -> ProducerRecord {
    let mut resent = ProducerRecord::tombstone(topic.clone()).with_timestamp_ms(record.timestamp);
    (resent.key, resent.value) = (
        record.key.map(Bytes::copy_from_slice),
        record.value.map(Bytes::copy_from_slice),
    );
    for (name, value) in &record.headers {
        resent = resent.with_header(
            String::from_utf8_lossy(name),
            value.map(Bytes::copy_from_slice),
        );
    }
    resent
}
