//! The per-partition task that takes batches from the queue, sends them in order, and applies `in_flight`'s
//! decisions.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use broker_common::causes::in_full;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use broker_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, Message, ProduceRequest, ProduceResponse,
};
use broker_protocol::record::Compression;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, ready};
use futures::stream::FuturesOrdered;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::delivery::AppendInfo;
use super::in_flight::{BatchTimeouts, CompletedBatch, InFlightBatches, ProducerEpoch};
use super::queue::PartitionQueue;
use super::transaction::TransactionProgress;
use super::transaction_manager;
use crate::backoff::{RetryDelays, WarnThrottle, retry};
use crate::client::Client;
use crate::config::{Acks, ProducerConfig};
use crate::connection::{Connection, FrameFault};
use crate::error::{Error, Result};
use crate::metadata::Leader;
use crate::old_brokers::PRODUCE_WITH_ZSTD;
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::single_flight::SingleFlight;

/// Extra time to wait beyond the broker's timeout for replica acknowledgements.
pub(super) const ANSWER_GRACE: Duration = Duration::from_secs(5);

type SendOutcome = Result<AppendInfo>;

/// The producer id that partitions start with.
#[derive(Debug)]
pub(crate) struct ProducerIds {
    client: Client,
    first: OnceLock<ProducerEpoch>,
    /// Serializes the partitions that request the initial id.
    turns: SingleFlight,
    /// Set if the records belong to a transaction, whose producer id is the only one.
    transaction: Option<Arc<TransactionProgress>>,
}

impl ProducerIds {
    pub(super) fn new(client: Client, transaction: Option<Arc<TransactionProgress>>) -> Self {
        Self {
            client,
            transaction,
            first: OnceLock::new(),
            turns: SingleFlight::default(),
        }
    }

    async fn first(&self) -> Result<ProducerEpoch> {
        if let Some(transaction) = &self.transaction {
            return Ok(transaction.holder.identity);
        }
        if let Some(identity) = self.first.get() {
            return Ok(*identity);
        }
        let ask = async {
            if let Some(identity) = self.first.get() {
                return Ok(*identity);
            }
            let identity = self.fresh().await?;
            Ok(*self.first.get_or_init(|| identity))
        };
        self.turns.take(Box::pin(ask)).await
    }

    async fn fresh(&self) -> Result<ProducerEpoch> {
        if self.transaction.is_some() {
            let (code, message) = (
                ErrorCode::ProducerFenced.code(),
                "the broker takes no more records of this transaction".into(),
            );
            RequestContext::new(ProduceRequest::NAME).check(code, Some(&message))?;
        }
        let operation = "InitProducerId";
        let subject = RequestContext::new(operation);
        retry(&self.client.policy(), subject, || async move {
            let request = |_| InitProducerIdRequest {
                transactional_id: None,
                transaction_timeout_ms: i32::MAX,
                ..Default::default()
            };
            let response = self.client.on_any(&(0..=i16::MAX), request).await?;
            RequestContext::new(operation).check(response.error_code, None)?;
            let InitProducerIdResponse {
                producer_id,
                producer_epoch,
                ..
            } = response;
            Ok(ProducerEpoch {
                producer_id,
                producer_epoch,
            })
        })
        .await
    }
}

/// The destination of this round's batches. A single connection keeps them in order.
struct SendRoute {
    connection: Arc<Connection>,
    leader: Leader,
}

pub(crate) struct Sender {
    client: Client,
    topic: TopicName,
    partition: i32,
    config: Arc<ProducerConfig>,
    identities: Arc<ProducerIds>,
    queue: Arc<PartitionQueue>,
    /// The name that an audited producer's records carry.
    server: Option<Arc<str>>,
    /// The number of the last transaction that the partition was added to.
    added_to: Option<u64>,
    window: InFlightBatches,
    in_flight: FuturesOrdered<BoxFuture<'static, SendOutcome>>,
    /// A batch of this round could not be sent, so no later batch may be sent.
    blocked: bool,
    /// Outcomes of this round from the first failure on.
    outcomes: Vec<SendOutcome>,
    route: Option<SendRoute>,
    delays: RetryDelays,
    warn_throttle: WarnThrottle,
}

/// Releases all waiters, whether the task was stopped or panicked.
impl Drop for Sender {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Sender {
    pub(crate) fn new(
        client: Client,
        (topic, partition): (TopicName, i32),
        config: Arc<ProducerConfig>,
        identities: Arc<ProducerIds>,
        queue: Arc<PartitionQueue>,
        server: Option<Arc<str>>,
    ) -> Self {
        let policy = client.policy();
        let patience = BatchTimeouts {
            delivery_timeout: config.delivery_timeout,
            unknown_topic_grace: policy.unknown_topic_grace,
        };
        Self {
            window: InFlightBatches::new(topic.clone(), partition, patience),
            client,
            topic,
            partition,
            config,
            identities,
            queue,
            server,
            added_to: None,
            in_flight: FuturesOrdered::new(),
            blocked: false,
            outcomes: Vec::new(),
            route: None,
            delays: policy.delays(),
            warn_throttle: WarnThrottle::default(),
        }
    }

    pub(crate) async fn run(mut self, stop: CancellationToken) {
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = self.send_all() => {}
        }
    }

    async fn send_all(&mut self) {
        loop {
            self.fill().await;
            if !self.outcomes.is_empty() && self.in_flight.is_empty() {
                self.settle().await;
                continue;
            }
            let has_room = self.has_room();
            let queue = Arc::clone(&self.queue);
            tokio::select! {
                Some(outcome) = self.in_flight.next(), if !self.in_flight.is_empty() => {
                    self.answered(outcome);
                }
                () = queue.ready(), if has_room => {}
            }
        }
    }

    /// Returns true if another batch may be sent now.
    fn has_room(&self) -> bool {
        self.outcomes.is_empty()
            && !self.blocked
            && self.in_flight.len() < self.window.limit(self.config.max_in_flight)
    }

    /// Sends as many batches as allowed: retries first, then new batches from the queue.
    async fn fill(&mut self) {
        while self.has_room() {
            let index = self.in_flight.len();
            if index == self.window.len() {
                let Some(batch) = self.queue.take() else {
                    return;
                };
                if let Some(expired) = self.window.push(batch, Instant::now()) {
                    self.report_settled(expired);
                    continue;
                }
            }
            if let Err(error) = self.send(index).await {
                self.blocked = true;
                self.in_flight.push_back(Box::pin(ready(Err(error))));
                return;
            }
        }
    }

    async fn send(&mut self, index: usize) -> Result<()> {
        if let Some(transaction) = &self.identities.transaction {
            let number = transaction.number.load(Ordering::Acquire);
            if self.added_to != Some(number) {
                transaction.has_begun.store(true, Ordering::Release);
                Box::pin(
                    transaction
                        .holder
                        .add_partition(&self.topic, self.partition),
                )
                .await?;
                self.added_to = Some(number);
            }
        }
        if self.config.idempotent && self.window.identity().is_none() {
            self.window.renew(self.identities.first().await?);
        }
        let encoded = match self.window.encoded(index) {
            Some(encoded) => encoded,
            None => self.encode(index).await?,
        };
        let healthy = self
            .route
            .as_ref()
            .is_some_and(|route| route.connection.is_healthy());
        // Keep the connection while batches are in flight; if it is broken, the round fails.
        if self.route.is_none() || (self.in_flight.is_empty() && !healthy) {
            let leader = self.client.leader(&self.topic, self.partition).await?;
            let purpose = ConnectionPurpose::produce(self.partition);
            let opened = self
                .client
                .inner
                .pool
                .shared(&leader.address, purpose)
                .await;
            if opened.is_err() {
                self.client
                    .inner
                    .metadata
                    .forget(&self.topic, leader.generation);
            }
            self.route = Some(SendRoute {
                connection: opened?,
                leader,
            });
        }
        let Some(SendRoute { connection, leader }) = &self.route else {
            return Err(Error::Closed);
        };
        let limit = self.client.inner.config.request_timeout;
        let request = self.request(encoded, limit);
        // Version 13 requires topic ids.
        let versions = if self.identities.transaction.is_some() {
            &transaction_manager::PRODUCE
        } else {
            &(3..=12)
        };
        let is_zstd = self.config.compression == Compression::Zstd;
        let oldest = if is_zstd {
            PRODUCE_WITH_ZSTD
        } else {
            *versions.start()
        };
        let versions = &(oldest..=*versions.end());
        let sent = Arc::clone(connection).send(versions, limit + ANSWER_GRACE, |_| request);
        let answer = sent.await?;
        let (client, topic, partition) = (self.client.clone(), self.topic.clone(), self.partition);
        let leader = leader.clone();
        self.in_flight.push_back(Box::pin(async move {
            let outcome = match answer.await {
                Ok(response) => appended(&topic, partition, &leader.address, &response),
                Err(error) => Err(error),
            };
            if outcome.as_ref().is_err_and(Error::wants_refresh) {
                client.inner.metadata.forget(&topic, leader.generation);
            }
            outcome
        }));
        Ok(())
    }

    fn request(&self, encoded: Bytes, timeout: Duration) -> ProduceRequest {
        ProduceRequest {
            transactional_id: self
                .identities
                .transaction
                .as_ref()
                .map(|transaction| transaction.holder.id.clone()),
            acks: match self.config.acks {
                Acks::All => -1,
                Acks::Leader => 1,
            },
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic.to_byte_string(),
                partition_data: vec![PartitionProduceData {
                    index: self.partition,
                    records: Some(encoded),
                }],
                ..Default::default()
            }],
        }
    }

    async fn encode(&mut self, index: usize) -> Result<Bytes> {
        let mut encoder = self
            .window
            .encoder(index, self.config.compression)
            .ok_or(Error::Closed)?;
        encoder.is_transactional = self.identities.transaction.is_some();
        let encoded = if encoder.needs_blocking_thread() {
            let server = self.server.clone();
            let work = move || encoder.encode(server.as_deref());
            self.client
                .inner
                .tasks
                .blocking(work)
                .await
                .ok_or(Error::Closed)?
        } else {
            encoder.encode(self.server.as_deref())
        };
        let encoded = encoded.map_err(|fault| Error::Unencodable {
            topic: self.topic.clone(),
            source: Arc::new(fault),
        })?;
        self.window.store_encoded(index, encoded.clone());
        Ok(encoded)
    }

    fn answered(&mut self, outcome: SendOutcome) {
        if let (Ok(_), Some(route)) = (&outcome, &self.route) {
            self.window.note_pause(route.connection.pauses().last_end());
        }
        match outcome {
            Ok(appended) if self.outcomes.is_empty() => {
                self.delays.reset();
                self.warn_throttle.reset();
                if let Some(settled) = self.window.confirm_oldest(appended) {
                    self.report_settled(settled);
                }
            }
            outcome => self.outcomes.push(outcome),
        }
    }

    /// Resolves a failed round once nothing is in flight.
    async fn settle(&mut self) {
        self.route = None;
        self.blocked = false;
        let outcomes = std::mem::take(&mut self.outcomes);
        let settlement = self.window.settle(outcomes, Instant::now());
        for settled in settlement.done {
            self.report_settled(settled);
        }
        if settlement.renew {
            match self.identities.fresh().await {
                Ok(identity) => {
                    warn!(
                        topic = %self.topic, partition = self.partition,
                        "broker lost track of the producer, starting a new sequence"
                    );
                    self.window.renew(identity);
                }
                Err(error) => {
                    for settled in self.window.fail_all(&error) {
                        self.report_settled(settled);
                    }
                }
            }
        }
        if let Some(error) = settlement.retry {
            let delay = self.delays.next();
            debug!(topic = %self.topic, partition = self.partition, %error, ?delay, "produce failed, retrying");
            if self.warn_throttle.is_due() {
                let error = in_full(&error);
                warn!(topic = %self.topic, partition = self.partition, error, "still failing, retrying");
            }
            tokio::time::sleep(delay).await;
        }
    }

    /// Delivers a batch's outcome to the handles of its records.
    fn report_settled(&self, settled: CompletedBatch) {
        let CompletedBatch { replies, outcome } = settled;
        let count = replies.len();
        let failed = outcome.as_ref().err().cloned();
        if let (Some(transaction), Some(error)) = (&self.identities.transaction, &failed) {
            transaction.failure.get_or_init(|| error.clone());
        }
        replies.settle(self.partition, outcome);
        self.queue.complete(count, failed.as_ref());
    }
}

/// Reads the result for the request's single batch.
pub(super) fn appended(
    topic: &TopicName,
    partition: i32,
    address: &Arc<str>,
    response: &ProduceResponse,
) -> SendOutcome {
    let found = response
        .responses
        .iter()
        .filter(|found| &*found.name == topic.as_str())
        .flat_map(|found| &found.partition_responses)
        .find(|found| found.index == partition)
        .ok_or_else(|| FrameFault::Incomplete("produced partition").at(address))?;
    let first_record = found.record_errors.first();
    let message = first_record.and_then(|record| record.batch_index_error_message.as_ref());
    let code = ErrorCode::from_i16(found.error_code);
    if code == ErrorCode::DuplicateSequenceNumber {
        // Appended by an earlier attempt, too long ago for the broker to know the offset.
        return Ok(AppendInfo::SOMEWHERE);
    }
    RequestContext::new(ProduceRequest::NAME)
        .topic(topic)
        .partition(partition)
        .check(found.error_code, message.or(found.error_message.as_ref()))?;
    Ok(AppendInfo {
        base_offset: found.base_offset,
        log_append_time_ms: found.log_append_time_ms,
    })
}
