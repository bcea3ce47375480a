//! The producer: records are batched per partition and acknowledged individually.
//!
//! ```text
//!  send ─► partitioner ─► queue (per partition) ─► sender task ─► in_flight ─► Produce ─► broker
//!    │ byte permit            linger, size            │ order, sequence numbers, retries
//!    ▼                                                ▼
//!  DeliveryHandle ◄───────────────────────────── confirmation, permit released
//! ```
//! An audited producer also numbers records (`window_counts`), adds two `audit_headers` and publishes `counts`.

mod audit_headers;
mod counts;
mod delivery;
mod in_flight;
mod partitioner;
mod queue;
mod record;
mod sender;
mod transaction;
mod transaction_manager;
mod window_counts;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_common::sync::Mutex;
use broker_protocol::ids::TopicName;
use broker_protocol::partitioning::partition_for_key;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use self::audit_headers::AuditHeaders;
use self::counts::{AuditState, MAX_OPEN_WINDOWS};
use self::partitioner::StickyPartitioner;
use self::queue::{BatchLimits, PartitionQueue, RecordData};
use self::sender::{ProducerIds, Sender};
use self::transaction::TransactionProgress;
use self::window_counts::TopicCounts;
use crate::backoff::retry;
use crate::client::Client;
use crate::config::ProducerConfig;
use crate::error::{Error, Result};
use crate::metadata::CachedTopic;
use crate::request_context::RequestContext;

pub use self::delivery::{Delivery, DeliveryHandle};
pub use self::record::ProducerRecord;
pub use self::transaction::Transaction;
pub use self::writer::{TransactionalWriter, Written};

/// Sends records. Clones share one producer. Dropping the last clone abandons unacknowledged records, so call
/// [`flush`](Self::flush) first.
#[derive(Debug, Clone)]
pub struct Producer {
    inner: Arc<ProducerShared>,
}

#[derive(Debug)]
struct ProducerShared {
    client: Client,
    config: Arc<ProducerConfig>,
    identities: Arc<ProducerIds>,
    buffer: Arc<Semaphore>,
    state: Mutex<ProducerState>,
    /// Set if the producer is audited.
    counts: Option<AuditState>,
    stop: CancellationToken,
}

#[derive(Debug, Default)]
struct ProducerState {
    topics: BTreeMap<TopicName, TopicState>,
}

#[derive(Debug, Default)]
struct TopicState {
    queues: BTreeMap<i32, Arc<PartitionQueue>>,
    sticky: Option<StickyPartitioner>,
    /// The partitions for records without a key.
    available: Vec<i32>,
    /// The generation of the metadata that they are from.
    generation: Option<u64>,
    tally: TopicCounts,
}

impl Drop for ProducerShared {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Client {
    /// Creates a producer. It sends nothing before the first record.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`].
    pub fn producer(&self, config: ProducerConfig) -> Result<Producer> {
        self.producer_with(config, None, None)
    }

    fn producer_with(
        &self,
        config: ProducerConfig,
        counts: Option<AuditState>,
        transaction: Option<Arc<TransactionProgress>>,
    ) -> Result<Producer> {
        config.validate()?;
        let inner = ProducerShared {
            client: self.clone(),
            identities: Arc::new(ProducerIds::new(self.clone(), transaction)),
            buffer: Arc::new(Semaphore::new(config.buffer_bytes)),
            config: Arc::new(config),
            state: Mutex::default(),
            counts,
            stop: self.inner.tasks.child_token(),
        };
        Ok(Producer {
            inner: Arc::new(inner),
        })
    }
}

impl Producer {
    /// Waits for buffer space, then queues a record for its partition. The handle resolves to the record's
    /// position and timestamp; dropping it does not cancel the send. Records sent to one partition are
    /// appended in order.
    ///
    /// Cancel safe: if the future is dropped before it completes, nothing is sent.
    ///
    /// # Errors
    /// [`Error::RecordTooLarge`], [`Error::UnknownTopic`], [`Error::UnknownPartition`], [`Error::Timeout`] if
    /// the topic's metadata is unavailable, [`Error::Closed`] after [`Client::close`]. The handle returns
    /// later errors, including [`Error::UnsupportedApi`] if the broker does not support idempotence,
    /// [`Error::RecordTooLarge`] from the broker, [`Error::Timeout`] after the delivery timeout, and
    /// [`Error::OutcomeUnknown`] if the broker no longer knows whether it has the record.
    pub async fn send(&self, record: ProducerRecord) -> Result<DeliveryHandle> {
        let ProducerShared {
            client,
            config,
            buffer,
            ..
        } = &*self.inner;
        let size = record.size() + self.server().map_or(0, AuditHeaders::size);
        if size > config.max_record_bytes {
            let cap = Some(config.max_record_bytes);
            return Err(Error::RecordTooLarge {
                topic: record.topic,
                size,
                cap,
            });
        }
        let topic = match client.cached_topic(&record.topic) {
            Some(topic) if has_partition(&topic, record.partition) => topic,
            // Boxed to keep this large, rarely used future out of every call's future.
            _ => Box::pin(self.topic(&record)).await?,
        };
        let permits = u32::try_from(size.min(config.buffer_bytes)).unwrap_or(u32::MAX);
        let permit = match buffer.try_acquire_many(permits) {
            Ok(permit) => permit,
            Err(_) => {
                // The buffer is full, so send the lingering batches that fill it.
                self.hurry();
                buffer
                    .acquire_many(permits)
                    .await
                    .map_err(|_| Error::Closed)?
            }
        };
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(|| config.clock.now_ms());
        let (queue, sequence) = self.admit(&record, &topic, size, timestamp_ms)?;
        let data = RecordData {
            timestamp_ms,
            sequence,
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        queue.push(data, size, permit)
    }

    /// Sends all queued records immediately and waits until each has been acknowledged or has failed. Cancel
    /// safe.
    ///
    /// # Errors
    /// The first failure of a record since the last flush, whether its handle was kept or not;
    /// [`Error::Closed`] if the client was closed before all were confirmed.
    pub async fn flush(&self) -> Result<()> {
        let mut first = Ok(());
        for (queue, enqueued) in self.hurry() {
            first = first.and(queue.flushed(enqueued).await);
        }
        first
    }

    /// Flushes and stops the producer, with its clones. An audited producer publishes its last counts, which tell the
    /// audit not to wait for more.
    ///
    /// # Errors
    /// See [`flush`](Self::flush), also for the counts.
    pub async fn close(self) -> Result<()> {
        let flushed = self.flush().await;
        self.inner.stop.cancel();
        match &self.inner.counts {
            Some(counts) => flushed.and(counts.publish(&self.inner, true).await),
            None => flushed,
        }
    }

    /// The name under which an audited producer marks and counts its records.
    #[must_use]
    pub fn server(&self) -> Option<&str> {
        self.inner.counts.as_ref().map(|counts| &*counts.server)
    }

    fn hurry(&self) -> Vec<(Arc<PartitionQueue>, u64)> {
        let state = self.inner.state.lock();
        let queues = state
            .topics
            .values()
            .flat_map(|topic| topic.queues.values());
        queues
            .map(|queue| (Arc::clone(queue), queue.hurry()))
            .collect()
    }

    /// Returns the record's topic, refreshing the metadata if it lacks the requested partition.
    async fn topic(&self, record: &ProducerRecord) -> Result<Arc<CachedTopic>> {
        let ProducerShared { client, .. } = &*self.inner;
        let name = &record.topic;
        let subject = RequestContext::new("Metadata")
            .topic(name)
            .partition(record.partition);
        retry(&client.policy(), subject, || async move {
            let topic = client.topic(name).await?;
            if has_partition(&topic, record.partition) {
                return Ok(topic);
            }
            client.inner.metadata.forget(name, topic.generation);
            let partition = record.partition.unwrap_or(0);
            Err(Error::UnknownPartition {
                topic: name.clone(),
                partition,
            })
        })
        .await
    }

    /// Chooses the partition, and counts the record if the producer is audited. Returns its queue and its sequence.
    fn admit(
        &self,
        record: &ProducerRecord,
        topic: &CachedTopic,
        size: usize,
        timestamp_ms: i64,
    ) -> Result<(Arc<PartitionQueue>, i64)> {
        let name = &record.topic;
        let mut state = self.inner.state.lock();
        let state = match state.topics.get_mut(name) {
            Some(known) => known,
            None => state.topics.entry(name.clone()).or_default(),
        };
        let partition = match record.partition {
            Some(partition) => Some(partition),
            None => self.choose(state, record, topic, size),
        };
        let partition = partition.ok_or_else(|| Error::UnknownPartition {
            topic: name.clone(),
            partition: 0,
        })?;
        let queue = state.queues.entry(partition);
        let queue = Arc::clone(queue.or_insert_with(|| self.start_sender(name, partition)));
        let Some(counts) = &self.inner.counts else {
            return Ok((queue, 0));
        };
        let bytes = record.payload_bytes();
        let sequence = state.tally.add(timestamp_ms, bytes, counts.window_ms);
        if state.tally.other_windows() >= MAX_OPEN_WINDOWS {
            counts.crowded.notify_one();
        }
        Ok((queue, sequence))
    }

    fn start_sender(&self, topic: &TopicName, partition: i32) -> Arc<PartitionQueue> {
        let ProducerShared {
            client,
            config,
            identities,
            buffer,
            counts,
            stop,
            ..
        } = &*self.inner;
        let queue = Arc::new(PartitionQueue::new(
            BatchLimits {
                batch_bytes: config.batch_bytes,
                linger: config.linger,
            },
            Arc::clone(buffer),
        ));
        let sender = Sender::new(
            client.clone(),
            (topic.clone(), partition),
            Arc::clone(config),
            Arc::clone(identities),
            Arc::clone(&queue),
            counts.as_ref().map(|counts| Arc::clone(&counts.server)),
        );
        client.inner.tasks.spawn(sender.run(stop.clone()));
        queue
    }

    /// Hashes a key over all partitions, like the Java client. A record without a key goes to a partition
    /// that has a leader.
    fn choose(
        &self,
        state: &mut TopicState,
        record: &ProducerRecord,
        topic: &CachedTopic,
        size: usize,
    ) -> Option<i32> {
        let partitions = &topic.topic.partitions;
        if let Some(key) = &record.key {
            let index = partition_for_key(key, partitions.len());
            return partitions.get(index).map(|found| found.partition);
        }
        if state.generation.replace(topic.generation) != Some(topic.generation) {
            let has_leaders = partitions.iter().any(|found| found.leader.is_some());
            let usable = partitions
                .iter()
                .filter(|found| found.leader.is_some() || !has_leaders);
            state.available = usable.map(|found| found.partition).collect();
        }
        let sticky = state.sticky.get_or_insert_with(StickyPartitioner::new);
        sticky.choose(size, self.inner.config.batch_bytes, &state.available)
    }
}

/// Returns true if the topic has the named partition, or any if none is named.
fn has_partition(topic: &CachedTopic, named: Option<i32>) -> bool {
    let mut partitions = topic.topic.partitions.iter();
    partitions.any(|found| named.is_none_or(|named| found.partition == named))
}
