//! Checks whether a log still holds a record that a reader saw earlier.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::record::{RecordBatch, RecordFingerprint};
use broker_protocol::topic_settings::MIRROR_LAST_EPOCH;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tracing::debug;

use crate::backoff::retry;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::fetch::{FetchParams, PartitionResponse};
use crate::offsets::IsolationLevel;
use crate::read_ahead::ReadAheadOptions;
use crate::request_context::RequestContext;

/// Open transactions must not hide the record.
const ISOLATION: IsolationLevel = IsolationLevel::ReadUncommitted;

const READ_AHEAD_BYTES: usize = 16 << 20;

/// The result of comparing a [`RecordFingerprint`] with a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RecordMatch {
    /// The log has that record at that offset.
    Same,
    /// The log has another record there, or a control record.
    Different,
    /// The log has no readable record there: retention or compaction removed it, the log ends before it, or its
    /// batch is corrupt or exceeds [`max_batch_bytes`](crate::ClientConfig::max_batch_bytes).
    Unknown,
}

impl Client {
    /// Compares the record at a fingerprint's offset with the fingerprint. Fetches one batch, whatever the state of its
    /// transaction, and does not wait for the log to grow. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::NoLeader`], [`Error::Timeout`], or the
    /// broker's refusal. Nothing in the log causes an error.
    pub async fn match_record(
        &self,
        topic: &TopicName,
        partition: i32,
        expected: RecordFingerprint,
    ) -> Result<RecordMatch> {
        let Some(batch) = self
            .readable_batch_at(topic, partition, expected.offset)
            .await?
        else {
            return Ok(RecordMatch::Unknown);
        };
        if batch.header().is_control() {
            return Ok(RecordMatch::Different);
        }
        let offsets = expected.offset..expected.offset.saturating_add(1);
        let limit = self.inner.config.max_batch_bytes;
        Ok(
            match RecordFingerprint::of_last_in(&batch, offsets, limit) {
                Ok(Some(found)) if found == expected => RecordMatch::Same,
                Ok(Some(_)) => RecordMatch::Different,
                Ok(None) | Err(_) => RecordMatch::Unknown,
            },
        )
    }

    /// Like [`Self::match_record`], for the [marker](RecordFingerprint::of_abort_marker) of an aborted transaction.
    ///
    /// # Errors
    /// Those of [`Self::match_record`].
    pub async fn match_abort_marker(
        &self,
        topic: &TopicName,
        partition: i32,
        expected: RecordFingerprint,
    ) -> Result<RecordMatch> {
        let batch = self
            .readable_batch_at(topic, partition, expected.offset)
            .await?;
        // Compaction may leave a marker's batch without its record.
        Ok(
            match batch.filter(|batch| batch.header().records_count > 0) {
                None => RecordMatch::Unknown,
                Some(batch) if RecordFingerprint::of_abort_marker(&batch) == Some(expected) => {
                    RecordMatch::Same
                }
                Some(_) => RecordMatch::Different,
            },
        )
    }

    /// Returns the fingerprint of the record or transaction marker at an offset, if the log has a readable one.
    ///
    /// # Errors
    /// Those of [`Self::match_record`].
    pub async fn fingerprint_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordFingerprint>> {
        self.fingerprint_as_if_at(topic, partition, offset, offset)
            .await
    }

    /// Like [`Self::fingerprint_at`], but as the record would have it at `other_offset`, in another copy of the topic.
    ///
    /// # Errors
    /// Those of [`Self::match_record`].
    pub async fn fingerprint_as_if_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
        other_offset: i64,
    ) -> Result<Option<RecordFingerprint>> {
        let batch = self.readable_batch_at(topic, partition, offset).await?;
        Ok(batch.and_then(|batch| {
            let records = batch.records(self.inner.config.max_batch_bytes).ok()?;
            let mut readable = (&records).into_iter().map_while(std::result::Result::ok);
            let mut record = readable.find(|record| record.offset == offset)?;
            record.offset = other_offset;
            Some(RecordFingerprint::of(&record))
        }))
    }

    /// Returns a clone that is [reading ahead](Self::reading_ahead) for comparisons of these records, in this order.
    #[must_use]
    pub fn reading_records_ahead(
        &self,
        topic: &TopicName,
        records: &[(i32, RecordFingerprint)],
    ) -> Self {
        // A single comparison fetches exactly its batch.
        let ranges = records
            .iter()
            .filter(|_| records.len() > 1)
            .map(|(partition, record)| {
                (
                    topic.clone(),
                    *partition,
                    record.offset..record.offset.saturating_add(1),
                )
            });
        self.reading_ahead(
            ranges.collect(),
            ReadAheadOptions::new(ISOLATION, READ_AHEAD_BYTES),
        )
    }

    /// Like [`Self::match_record`], for many partitions, which share fetches. Of the partitions that cannot, it reads
    /// `concurrency` at a time. Cancel safe.
    ///
    /// # Errors
    /// The first error of [`Self::match_record`], so an outage takes one deadline and not one per partition.
    pub async fn match_records(
        &self,
        topic: &TopicName,
        expected: &[(i32, RecordFingerprint)],
        concurrency: usize,
    ) -> Result<BTreeMap<i32, RecordMatch>> {
        let client = &self.reading_records_ahead(topic, expected);
        stream::iter(expected.to_vec())
            .map(|(partition, expected)| async move {
                let found = client.match_record(topic, partition, expected).await?;
                Ok((partition, found))
            })
            .buffer_unordered(concurrency.max(1))
            .try_collect()
            .await
    }

    /// Returns the epoch that stands for all epochs of a topic's source, if the topic is a copy in a logferry cluster,
    /// which stamps its own. The records up to that epoch's end are the source's; -1 means that all are. `None` also if
    /// the principal may not read the topic's settings. Cancel safe.
    ///
    /// # Errors
    /// Those of [`Self::topic_config`].
    pub async fn last_copied_epoch(&self, topic: &TopicName) -> Result<Option<i32>> {
        match self.topic_config(topic, MIRROR_LAST_EPOCH).await {
            Ok(value) => Ok(value.and_then(|value| value.parse().ok())),
            Err(error) if error.is_denied() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::batch_at`], but takes a corrupt or oversized batch for a missing one.
    async fn readable_batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>> {
        match self.batch_at(topic, partition, offset).await {
            Err(error @ (Error::CorruptBatch { .. } | Error::BatchTooLarge { .. })) => {
                debug!(error = in_full(&error), "cannot read a record to compare");
                Ok(None)
            }
            found => found,
        }
    }

    /// Returns the batch that covers an offset, if the broker can send one.
    async fn batch_at(
        &self,
        topic: &TopicName,
        partition: i32,
        offset: i64,
    ) -> Result<Option<RecordBatch>> {
        let (config, policy) = (&self.inner.config, self.policy());
        let subject = RequestContext::new("Fetch")
            .topic(topic)
            .partition(partition)
            .offset(offset);
        let place = self.read_position(topic.clone(), partition, offset..offset.saturating_add(1));
        if let Some(mut held) = self.take_read_ahead(&place).await {
            return Ok(held.batches.pop().map(|fetched| fetched.batch));
        }
        // A broker sends the first batch whole, however little is asked for.
        let (mut asked, begun) = (1, tokio::time::Instant::now());
        loop {
            let question = FetchParams {
                topic,
                partition,
                position: offset,
                isolation: ISOLATION,
                max_wait: Duration::ZERO,
                max_bytes: asked,
                partition_max_bytes: asked,
            };
            let fetch = retry(&policy, subject, || self.fetch_if_readable(question));
            let Some(answered) = fetch.await? else {
                return Ok(None);
            };
            if answered.size_in_bytes() == 0 && !answered.throttle.is_zero() {
                if begun.elapsed() > policy.deadline {
                    return Err(subject.timed_out(begun.elapsed(), None));
                }
                tokio::time::sleep(answered.throttle.min(config.request_timeout)).await;
                continue;
            }
            let mut batches = answered.batches(place.clone(), ISOLATION);
            if let Some(fetched) = batches.next().transpose()? {
                return Ok(Some(fetched.batch));
            }
            match batches.grow(asked)? {
                Some(size) => asked = size,
                None => return Ok(None),
            }
        }
    }

    /// Fetches once. Returns `None` if the position is outside the log or its batch cannot be sent.
    async fn fetch_if_readable(
        &self,
        question: FetchParams<'_>,
    ) -> Result<Option<PartitionResponse>> {
        let leader = self.leader(question.topic, question.partition).await?;
        // An oversized response closes its connection, so it must not be a shared one.
        let answered = match self.inner.pool.lease(&leader.address).await {
            Ok(connection) => {
                let limit = self.inner.config.request_timeout;
                let answered = question.ask(&connection, &leader, limit).await;
                self.inner.pool.give_back(connection);
                answered
            }
            Err(error) => Err(error),
        };
        match answered {
            Ok(answered) => Ok(Some(answered)),
            Err(
                Error::ResponseTooLarge { .. }
                | Error::Kafka {
                    code:
                        ErrorCode::OffsetOutOfRange
                        | ErrorCode::CorruptMessage
                        | ErrorCode::UnsupportedCompressionType,
                    ..
                },
            ) => Ok(None),
            Err(error) => {
                if error.wants_refresh() {
                    let metadata = &self.inner.metadata;
                    metadata.forget(question.topic, leader.generation);
                }
                Err(error)
            }
        }
    }
}
