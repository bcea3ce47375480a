//! Writes whole batches to one partition and commits a group's offset for it, atomically in one transaction.
//!
//! ```text
//!  transactional_writer ─► InitProducerId: fences the id's previous holder, aborts its open transaction
//!  commit ─► AddPartitionsToTxn ─► Produce, Produce … ─► AddOffsetsToTxn ─► TxnOffsetCommit ─► EndTxn
//! ```
//! Mirrors use the offset to store their position in the source. After an error the transaction's outcome is
//! unknown, so a failed writer stops writing. The next writer with the same id resolves the transaction, and
//! [`Client::committed`] then returns the position.

use std::sync::Arc;
use std::time::Duration;

use broker_protocol::ByteString;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;

use broker_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use broker_protocol::messages::txn_offset_commit::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use broker_protocol::messages::{AddOffsetsToTxnRequest, ProduceRequest, TxnOffsetCommitRequest};
use broker_protocol::record::{self, RecordBatch, SentBy, resend};
use futures::StreamExt;
use futures::stream::FuturesOrdered;

use super::in_flight::{ProducerEpoch, advance};
use super::sender::{ANSWER_GRACE, appended};
use super::transaction_manager::{PRODUCE, TransactionManager};
use crate::client::Client;
use crate::error::{BatchFault, Error, Result};
use crate::group::{CommittedOffset, CoordinatorKey};
use crate::metadata::Leader;
use crate::pool::ConnectionPurpose;

/// The number of batches per producer for which brokers track order and sequences.
const IN_FLIGHT: usize = 5;
/// The time after which the coordinator aborts the transaction of a silent producer.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);

/// The source and target end offsets of a written batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// The offset after the source batch.
    pub source_end: i64,
    /// The offset after its last record in this partition.
    pub end: i64,
}

/// Writes transactions into one partition. Not to be used after an error.
#[derive(Debug)]
pub struct TransactionalWriter {
    holder: TransactionManager,
    topic: TopicName,
    partition: i32,
    next_sequence: i32,
}

impl Client {
    /// Takes over a transactional id for one partition. This fences the previous writer and aborts its open
    /// transaction.
    ///
    /// Cancel safe, but the takeover may or may not have happened.
    ///
    /// # Errors
    /// [`Error::Kafka`], such as `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`; [`Error::UnsupportedApi`];
    /// [`Error::Timeout`].
    pub async fn transactional_writer(
        &self,
        transactional_id: &str,
        topic: &TopicName,
        partition: i32,
    ) -> Result<TransactionalWriter> {
        Ok(TransactionalWriter {
            holder: TransactionManager::take(self, transactional_id, TRANSACTION_TIMEOUT).await?,
            topic: topic.clone(),
            partition,
            next_sequence: 0,
        })
    }
}

impl TransactionalWriter {
    /// Writes the batches' records from offset `from` on, in order, and commits an offset for `group` in this
    /// partition. `committed` computes that offset from the positions of the written batches. Skips control
    /// batches. Holds up to five batches in addition to the input.
    ///
    /// Not cancel safe: see the module documentation.
    ///
    /// # Errors
    /// [`Error::CorruptBatch`] if a batch fails its checksum or cannot be re-encoded; [`Error::Kafka`] with
    /// `PRODUCER_FENCED` or `INVALID_PRODUCER_EPOCH` if another writer took over the transactional id or the
    /// transaction timed out; other Produce and coordinator errors.
    pub async fn commit(
        &mut self,
        batches: &[RecordBatch],
        from: i64,
        group: &str,
        committed: impl FnOnce(&[Written]) -> CommittedOffset + Send,
    ) -> Result<()> {
        let mut places = Vec::new();
        if batches.iter().any(|batch| has_data(batch, from)) {
            self.holder
                .add_partition(&self.topic, self.partition)
                .await?;
            let leader = self
                .holder
                .client
                .leader(&self.topic, self.partition)
                .await?;
            let produced = self.produce(&leader, batches, from).await;
            if produced.as_ref().is_err_and(Error::wants_refresh) {
                let metadata = &self.holder.client.inner.metadata;
                metadata.forget(&self.topic, leader.generation);
            }
            places = produced?;
        }
        self.add_offset(group, &committed(&places)).await?;
        self.holder.end(true, || ()).await
    }

    /// Sends one batch per request, as brokers require, in order and with several in flight.
    async fn produce(
        &mut self,
        leader: &Leader,
        batches: &[RecordBatch],
        from: i64,
    ) -> Result<Vec<Written>> {
        let inner = Arc::clone(&self.holder.client.inner);
        let purpose = ConnectionPurpose::produce(self.partition);
        let connection = inner.pool.shared(&leader.address, purpose).await?;
        let limit = inner.config.request_timeout;
        let mut answers = FuturesOrdered::new();
        let mut written = Vec::new();
        for batch in batches.iter().filter(|batch| has_data(batch, from)) {
            if answers.len() == IN_FLIGHT {
                written.extend(answers.next().await.transpose()?.flatten());
            }
            let source_end = batch.header().next_offset();
            let Some(batch) = self.next(batch, from, inner.config.max_batch_bytes)? else {
                continue;
            };
            let records = i64::from(batch.header().records_count);
            let request = self.request(batch, limit);
            let sent = Arc::clone(&connection).send(&PRODUCE, limit + ANSWER_GRACE, |_| request);
            let answer = sent.await?;
            let (topic, partition, address) = (self.topic.clone(), self.partition, &leader.address);
            answers.push_back(async move {
                let appended = appended(&topic, partition, address, &answer.await?)?;
                // The response for a duplicate batch has no offset.
                let end = appended.base_offset.saturating_add(records);
                Ok::<_, Error>((appended.base_offset >= 0).then_some(Written { source_end, end }))
            });
        }
        while let Some(answer) = answers.next().await {
            written.extend(answer?);
        }
        Ok(written)
    }

    /// Re-encodes a batch for this writer.
    fn next(
        &mut self,
        batch: &RecordBatch,
        from: i64,
        max_decompressed_bytes: usize,
    ) -> Result<Option<RecordBatch>> {
        let by = SentBy {
            producer_id: self.holder.identity.producer_id,
            producer_epoch: self.holder.identity.producer_epoch,
            base_sequence: self.next_sequence,
        };
        let sent = resend(batch, from, by, max_decompressed_bytes);
        let sent = sent.map_err(|fault| self.corrupt(batch, fault))?;
        let records = sent.as_ref().map_or(0, |sent| sent.header().records_count);
        let records = usize::try_from(records).unwrap_or(0);
        self.next_sequence = advance(self.next_sequence, records);
        Ok(sent)
    }

    fn corrupt(&self, batch: &RecordBatch, fault: record::Error) -> Error {
        Error::CorruptBatch {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: batch.header().base_offset,
            source: BatchFault::from(fault),
        }
    }

    fn request(&self, batch: RecordBatch, timeout: Duration) -> ProduceRequest {
        ProduceRequest {
            transactional_id: Some(self.holder.id.clone()),
            acks: -1,
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic.to_byte_string(),
                partition_data: vec![PartitionProduceData {
                    index: self.partition,
                    records: Some(batch.into_bytes()),
                }],
                ..Default::default()
            }],
        }
    }

    async fn add_offset(&self, group: &str, committed: &CommittedOffset) -> Result<()> {
        let (id, group_id) = (&self.holder.id, ByteString::from(group));
        let ProducerEpoch {
            producer_id,
            producer_epoch,
        } = self.holder.identity;
        let add = |_| AddOffsetsToTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            group_id: group_id.clone(),
        };
        let of = CoordinatorKey::Transaction(id);
        let about = Some((&self.topic, self.partition));
        self.holder
            .ask(of, about, add, |response| response.error_code)
            .await?;
        let commit = |_| TxnOffsetCommitRequest {
            transactional_id: id.clone(),
            group_id: group_id.clone(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: self.topic.to_byte_string(),
                partitions: vec![TxnOffsetCommitRequestPartition {
                    partition_index: self.partition,
                    committed_offset: committed.offset,
                    committed_leader_epoch: committed.leader_epoch.unwrap_or(-1),
                    committed_metadata: Some(ByteString::from(committed.metadata.as_str())),
                }],
            }],
            ..Default::default()
        };
        self.holder
            .ask(CoordinatorKey::Group(group), about, commit, |response| {
                let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                let first = partitions.next();
                first.map_or(ErrorCode::UnknownServerError.code(), |result| {
                    result.error_code
                })
            })
            .await?;
        Ok(())
    }
}

fn has_data(batch: &RecordBatch, from: i64) -> bool {
    let header = batch.header();
    !header.is_control() && header.records_count > 0 && header.next_offset() > from
}
