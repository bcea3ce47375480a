//! Appends to a promoted copy the committed records that only its source has.
//!
//! Those are the records after the copy's end, and those of transactions that the promotion aborted and the source
//! committed. A record is present if the copy has an equal, committed one at its offset. Each appended record names its
//! original in a header, so a repeated recovery continues after the last of them.

use std::collections::VecDeque;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{self, Record, RecordFingerprint, Records};
use broker_client::{
    BatchKind, Client, FetchOptions, IsolationLevel, Producer, ProducerConfig, ProducerRecord,
    RangeFetch, RecordMatch,
};
use bytes::Bytes;

use crate::follower::LARGEST_BATCH;

/// The header of an appended record. Its value is the fingerprint of the original, which holds its offset.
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
    /// Retention has removed records that the recovery needs.
    #[error("the records from offset {from} are deleted; both logs have those from offset {start}")]
    Deleted {
        /// The offset to recover from.
        from: i64,
        /// The later of the two log starts.
        start: i64,
    },
}

type Result<T> = std::result::Result<T, RecoveryError>;

/// A topic in one cluster.
type Side<'a> = (&'a Client, &'a TopicName);

/// A source and its promoted copy. Two recoveries of one partition must not run at once.
#[derive(Debug, Clone, Copy)]
pub struct Recovery<'a> {
    source: Side<'a>,
    copy: Side<'a>,
}

impl<'a> Recovery<'a> {
    /// Pairs two topics, each with the client of its cluster.
    #[must_use]
    pub const fn new(source: Side<'a>, copy: Side<'a>) -> Self {
        Self { source, copy }
    }

    /// Counts the records that [`Self::append`] would append.
    ///
    /// # Errors
    /// See [`RecoveryError`].
    pub async fn count(&self, partition: i32, from: Option<i64>) -> Result<u64> {
        self.compare(partition, from, None).await
    }

    /// Appends the missing records from an offset on, or from the start of both logs. Returns their number.
    ///
    /// # Errors
    /// See [`RecoveryError`]. The records before a failure stay appended.
    pub async fn append(&self, partition: i32, from: Option<i64>) -> Result<u64> {
        let producer = self.copy.0.producer(ProducerConfig::default())?;
        let appended = self.compare(partition, from, Some(&producer)).await?;
        producer.close().await?;
        Ok(appended)
    }

    async fn compare(
        &self,
        partition: i32,
        from: Option<i64>,
        producer: Option<&Producer>,
    ) -> Result<u64> {
        let offsets = self.remaining(partition, from).await?;
        let copy_end = log(self.copy, partition, IsolationLevel::ReadCommitted)
            .await?
            .end;
        let mut copied = fetch(
            self.copy,
            partition,
            offsets.start..copy_end.min(offsets.end),
            IsolationLevel::ReadCommitted,
        );
        let mut originals = fetch(
            self.source,
            partition,
            offsets.clone(),
            IsolationLevel::ReadCommitted,
        );
        let (mut present, mut missing) = (VecDeque::new(), 0);
        while let Some(records) = next_records(&mut originals).await? {
            let mut deliveries = Vec::new();
            for record in &records {
                let record = record?;
                let fingerprint = RecordFingerprint::of(&record);
                if !offsets.contains(&record.offset)
                    || contains(&mut copied, &mut present, fingerprint).await?
                {
                    continue;
                }
                missing += 1;
                if let Some(producer) = producer {
                    let marked =
                        resent(self.copy.1, &record, fingerprint).with_partition(partition);
                    deliveries.push(producer.send(marked).await?);
                }
            }
            for delivery in deliveries {
                delivery.await?;
            }
        }
        Ok(missing)
    }

    /// Returns the source's offsets that no earlier recovery has covered.
    async fn remaining(&self, partition: i32, from: Option<i64>) -> Result<Range<i64>> {
        let written = log(self.source, partition, IsolationLevel::ReadUncommitted).await?;
        let stable = log(self.source, partition, IsolationLevel::ReadCommitted).await?;
        if stable.end < written.end {
            return Err(RecoveryError::OpenTransaction { offset: stable.end });
        }
        let copy = log(self.copy, partition, IsolationLevel::ReadUncommitted).await?;
        let start = stable.start.max(copy.start);
        let from = from.unwrap_or(start);
        if from < start {
            return Err(RecoveryError::Deleted { from, start });
        }
        let mut all = fetch(
            self.copy,
            partition,
            from..copy.end,
            IsolationLevel::ReadUncommitted,
        );
        let mut last = None;
        while let Some(records) = next_records(&mut all).await? {
            for record in &records {
                let headers = record?.headers.iter();
                let marks = headers.filter(|(name, _)| *name == RECOVERED_HEADER.as_bytes());
                let originals = marks.filter_map(|(_, value)| {
                    str::from_utf8(value?)
                        .ok()?
                        .parse::<RecordFingerprint>()
                        .ok()
                });
                last = originals.last().or(last);
            }
        }
        // The mark may stem from an earlier failover, after which the source was replaced.
        let (client, topic) = self.source;
        match last {
            Some(last)
                if client.match_record(topic, partition, last).await? == RecordMatch::Same =>
            {
                Ok(from.max(last.offset + 1)..stable.end)
            }
            _ => Ok(from..stable.end),
        }
    }
}

async fn log(
    (client, topic): Side<'_>,
    partition: i32,
    isolation: IsolationLevel,
) -> Result<Range<i64>> {
    let mut logs = client.log_ranges(topic, &[partition], isolation).await?;
    Ok(logs.remove(&partition).transpose()?.unwrap_or_default())
}

fn fetch(
    (client, topic): Side<'_>,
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

fn resent(topic: &TopicName, record: &Record<'_>, original: RecordFingerprint) -> ProducerRecord {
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
    resent.with_header(RECOVERED_HEADER, Bytes::from(original.to_string()))
}
