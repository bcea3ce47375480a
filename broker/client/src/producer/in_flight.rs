//! Tracks one partition's batches from dequeueing to acknowledgement: assigns sequence numbers and decides
//! how to handle each response. No I/O.
//!
//! Batches are sent in order, several at a time. When one fails, sending stops until all batches in flight
//! have an outcome. [`InFlightBatches::settle`] then decides on each, and the remaining batches are resent in order
//! with the same sequence numbers, so that the broker can detect duplicates.
//!
//! `OUT_OF_ORDER_SEQUENCE_NUMBER` does not prove that a batch is absent: across a clean restart, Apache Kafka
//! remembers only a producer's last batch. But it appends strictly in order, so every batch before one that
//! it recognises is also in the log. Batches are renumbered under a new producer id only if they are
//! certainly absent: either no attempt can have appended them, or an earlier batch was abandoned and the
//! broker recognises none of them. Otherwise their records fail with [`Error::OutcomeUnknown`].

use std::collections::VecDeque;
use std::sync::Arc;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::record::{self, BatchBuilder, Compression};
use bytes::Bytes;
use tokio::time::Instant;

use super::audit_headers::AuditHeaders;
use super::delivery::{AppendInfo, DeliverySender};
use super::queue::{ProducerBatch, RecordData};
use crate::error::{Error, ErrorKind};

/// The largest batches that a thread of the runtime encodes, with a codec and without.
const COMPRESS_INLINE_BYTES: usize = 64 << 10;
const COPY_INLINE_BYTES: usize = 1 << 20;

/// The id and epoch of an idempotent producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProducerEpoch {
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
}

/// Advances a sequence number by `records`, wrapping to 0.
pub(crate) fn advance(sequence: i32, records: usize) -> i32 {
    let next = (i64::from(sequence) + i64::try_from(records).unwrap_or(0)) % (1 << 31);
    i32::try_from(next).unwrap_or(0)
}

/// The producer's knowledge of whether an earlier attempt appended a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InLog {
    No,
    Maybe,
    /// The response was lost, but the broker has a later batch.
    Yes,
}

/// A batch that has left the queue.
#[derive(Debug)]
pub(crate) struct OpenBatch {
    pub(crate) records: Arc<Vec<RecordData>>,
    replies: DeliverySender,
    size: usize,
    created: Instant,
    base_sequence: i32,
    in_log: InLog,
    /// A broker rejected this batch because it was not the leader, then accepted a later one. It may have
    /// forgotten the producer and accepted any sequence number, so later batches prove nothing about this
    /// one.
    overtaken: bool,
    encoded: Option<Bytes>,
}

impl OpenBatch {
    fn settled(self, outcome: Result<AppendInfo, Error>) -> CompletedBatch {
        CompletedBatch {
            replies: self.replies,
            outcome,
        }
    }

    fn halves(self) -> [Self; 2] {
        let Self {
            records,
            mut replies,
            size,
            created,
            base_sequence,
            in_log,
            overtaken,
            ..
        } = self;
        let (front, back) = records.split_at(records.len() / 2);
        let own_size = |records: &[RecordData]| records.iter().map(RecordData::size).sum::<usize>();
        let audit_bytes = size.saturating_sub(own_size(&records)) / records.len().max(1);
        let back_replies = replies.split_off(front.len());
        let half = |records: &[RecordData], replies, base_sequence| Self {
            records: Arc::new(records.to_vec()),
            replies,
            size: own_size(records) + records.len() * audit_bytes,
            created,
            base_sequence,
            in_log,
            overtaken,
            encoded: None,
        };
        [
            half(front, replies, base_sequence),
            half(back, back_replies, advance(base_sequence, front.len())),
        ]
    }
}

/// A completed batch and the outcome for its records.
#[derive(Debug)]
pub(crate) struct CompletedBatch {
    pub(crate) replies: DeliverySender,
    pub(crate) outcome: Result<AppendInfo, Error>,
}

/// The actions to take after settling.
#[derive(Debug, Default)]
pub(crate) struct CompletionActions {
    pub(crate) done: Vec<CompletedBatch>,
    /// The remaining batches are not in the log and need a new producer id.
    pub(crate) renew: bool,
    /// The error that caused a retry.
    pub(crate) retry: Option<Error>,
}

/// The timeouts after which a batch fails.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchTimeouts {
    pub(crate) delivery_timeout: std::time::Duration,
    pub(crate) unknown_topic_grace: std::time::Duration,
}

/// The unacknowledged batches of one partition; see the module documentation.
#[derive(Debug)]
pub(crate) struct InFlightBatches {
    topic: TopicName,
    partition: i32,
    batches: VecDeque<OpenBatch>,
    identity: Option<ProducerEpoch>,
    next_sequence: i32,
    /// The broker has confirmed a batch of this identity.
    confirmed: bool,
    /// A batch was abandoned, and the broker has acknowledged no later one.
    has_gap: bool,
    /// The last retriable error.
    trouble: Option<Error>,
    /// The end of the last pause that a quota has imposed.
    paused_until: Option<Instant>,
    patience: BatchTimeouts,
}

enum BatchVerdict {
    Done(Result<AppendInfo, Error>),
    Again(Error),
    Split(Error),
    Renew(Error),
}

impl InFlightBatches {
    pub(crate) fn new(topic: TopicName, partition: i32, patience: BatchTimeouts) -> Self {
        Self {
            topic,
            partition,
            batches: VecDeque::new(),
            identity: None,
            next_sequence: 0,
            confirmed: false,
            has_gap: false,
            trouble: None,
            paused_until: None,
            patience,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.batches.len()
    }

    pub(crate) fn identity(&self) -> Option<ProducerEpoch> {
        self.identity
    }

    /// Returns the number of batches allowed in flight. A broker accepts any sequence number from an unknown
    /// producer, so an identity's first batch is sent alone. Without an identity, every batch is.
    pub(crate) fn limit(&self, max_in_flight: usize) -> usize {
        if self.identity.is_some() && self.confirmed {
            max_in_flight
        } else {
            1
        }
    }

    /// Starts the delivery timeouts again at the end of a quota's pause.
    pub(crate) fn note_pause(&mut self, end: Option<Instant>) {
        self.paused_until = self.paused_until.max(end);
    }

    /// Restarts the sequence under a new identity and renumbers all open batches.
    pub(crate) fn renew(&mut self, identity: ProducerEpoch) {
        self.identity = Some(identity);
        self.confirmed = false;
        self.has_gap = false;
        self.next_sequence = 0;
        for batch in &mut self.batches {
            batch.base_sequence = self.next_sequence;
            batch.encoded = None;
            batch.in_log = InLog::No;
            batch.overtaken = false;
            self.next_sequence = advance(self.next_sequence, batch.records.len());
        }
    }

    /// Adds a batch, or returns it as failed if it has expired.
    pub(crate) fn push(&mut self, batch: ProducerBatch, now: Instant) -> Option<CompletedBatch> {
        let batch = OpenBatch {
            records: Arc::new(batch.records),
            replies: batch.replies,
            size: batch.size,
            created: batch.created,
            base_sequence: self.next_sequence,
            in_log: InLog::No,
            overtaken: false,
            encoded: None,
        };
        if self.has_expired(&batch, now) {
            let expired = self.expired(self.trouble.clone());
            return Some(batch.settled(Err(expired)));
        }
        self.next_sequence = advance(self.next_sequence, batch.records.len());
        self.batches.push_back(batch);
        None
    }

    /// Returns the batch's bytes if it has been encoded.
    pub(crate) fn encoded(&self, index: usize) -> Option<Bytes> {
        self.batches.get(index)?.encoded.clone()
    }

    pub(crate) fn store_encoded(&mut self, index: usize, encoded: Bytes) {
        if let Some(batch) = self.batches.get_mut(index) {
            batch.encoded = Some(encoded);
        }
    }

    /// Returns an encoder for a batch that can run on another thread.
    pub(crate) fn encoder(&self, index: usize, compression: Compression) -> Option<BatchEncoder> {
        let batch = self.batches.get(index)?;
        let records = Arc::clone(&batch.records);
        Some(BatchEncoder {
            records,
            compression,
            identity: self.identity,
            is_transactional: false,
            base_sequence: batch.base_sequence,
            size: batch.size,
        })
    }

    /// Removes the oldest batch as acknowledged.
    pub(crate) fn confirm_oldest(&mut self, appended: AppendInfo) -> Option<CompletedBatch> {
        self.found();
        let oldest = self.batches.pop_front()?;
        Some(oldest.settled(Ok(appended)))
    }

    /// Records that the broker has a batch of this identity, and therefore all earlier ones.
    fn found(&mut self) {
        self.confirmed = true;
        self.has_gap = false;
        self.trouble = None;
    }

    /// Fails all batches.
    pub(crate) fn fail_all(&mut self, error: &Error) -> Vec<CompletedBatch> {
        self.has_gap = true;
        let failed = |batch: OpenBatch| batch.settled(Err(error.clone()));
        self.batches.drain(..).map(failed).collect()
    }

    /// Resolves the first batches in flight, given their send outcomes in order.
    pub(crate) fn settle(
        &mut self,
        outcomes: Vec<Result<AppendInfo, Error>>,
        now: Instant,
    ) -> CompletionActions {
        self.learn(&outcomes);
        let undecided = self.undecided(&outcomes);
        let mut settlement = CompletionActions::default();
        let mut remaining = VecDeque::new();
        for (index, outcome) in outcomes.into_iter().enumerate() {
            let Some(batch) = self.batches.pop_front() else {
                break;
            };
            let is_early = index < undecided || !remaining.is_empty();
            let verdict = self.judge(&batch, outcome, is_early, now);
            let (again, error) = match verdict {
                BatchVerdict::Done(outcome) => {
                    let is_gap = |error: &Error| !matches!(error, Error::OutcomeUnknown { .. });
                    self.has_gap |= outcome.as_ref().is_err_and(is_gap);
                    settlement.done.push(batch.settled(outcome));
                    continue;
                }
                BatchVerdict::Again(error) => (vec![batch], error),
                BatchVerdict::Split(error) => (batch.halves().into(), error),
                BatchVerdict::Renew(error) => {
                    settlement.renew = true;
                    (vec![batch], error)
                }
            };
            remaining.extend(again);
            settlement.retry.get_or_insert(error);
        }
        remaining.append(&mut self.batches);
        self.batches = remaining;
        settlement
    }

    /// Updates each batch's `in_log` state from the outcomes of a round.
    fn learn(&mut self, outcomes: &[Result<AppendInfo, Error>]) {
        let found = outcomes.iter().rposition(Result::is_ok);
        let open = self.batches.iter_mut().zip(outcomes);
        for (index, (batch, outcome)) in open.enumerate() {
            let is_before_found = found.is_some_and(|found| index < found);
            batch.overtaken |= is_before_found && outcome.as_ref().is_err_and(is_not_leader);
            if batch.in_log == InLog::No && outcome.as_ref().is_err_and(is_outcome_unknown) {
                batch.in_log = InLog::Maybe;
            }
            if batch.in_log == InLog::Maybe && is_before_found && !batch.overtaken {
                batch.in_log = InLog::Yes;
            }
        }
        if found.is_some() {
            self.found();
        }
        let mut failures = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if let Some(passing) = failures.rfind(|error| error.kind() == ErrorKind::Retriable) {
            self.trouble = Some(passing.clone());
        }
    }

    /// Counts the batches before the last one that may be in the log and was not rejected in this round. The
    /// broker may still recognise that one.
    fn undecided(&self, outcomes: &[Result<AppendInfo, Error>]) -> usize {
        let is_refused = |index: usize| {
            let outcome = outcomes.get(index);
            let error = outcome.and_then(|outcome| outcome.as_ref().err());
            error.and_then(Error::code).is_some_and(is_about_identity)
        };
        let mut open = self.batches.iter().enumerate();
        open.rfind(|(index, batch)| batch.in_log == InLog::Maybe && !is_refused(*index))
            .map_or(0, |(index, _)| index)
    }

    /// Decides how to handle one batch. `is_early` means that this depends on other batches whose outcome is
    /// still unknown.
    fn judge(
        &self,
        batch: &OpenBatch,
        outcome: Result<AppendInfo, Error>,
        is_early: bool,
        now: Instant,
    ) -> BatchVerdict {
        let error = match outcome {
            Ok(appended) => return BatchVerdict::Done(Ok(appended)),
            Err(error) => error,
        };
        if self.has_expired(batch, now) {
            return BatchVerdict::Done(match batch.in_log {
                InLog::Yes => Ok(AppendInfo::SOMEWHERE),
                InLog::No | InLog::Maybe => Err(self.expired(Some(error))),
            });
        }
        match error.code() {
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                if batch.records.len() > 1 {
                    return BatchVerdict::Split(error);
                }
                let (topic, size) = (self.topic.clone(), batch.size);
                return BatchVerdict::Done(Err(Error::RecordTooLarge {
                    topic,
                    size,
                    cap: None,
                }));
            }
            Some(code) if self.identity.is_some() && is_about_identity(code) => {
                let is_after_gap = self.has_gap && code == ErrorCode::OutOfOrderSequenceNumber;
                return match batch.in_log {
                    InLog::Yes => BatchVerdict::Done(Ok(AppendInfo::SOMEWHERE)),
                    InLog::No | InLog::Maybe if is_early => BatchVerdict::Again(error),
                    InLog::Maybe if !is_after_gap => BatchVerdict::Done(Err(self.unknown(error))),
                    InLog::No | InLog::Maybe => BatchVerdict::Renew(error),
                };
            }
            _ => {}
        }
        let age = now.saturating_duration_since(batch.created);
        match error.kind() {
            ErrorKind::Retriable => BatchVerdict::Again(error),
            ErrorKind::Caller if error.may_lag() && age < self.patience.unknown_topic_grace => {
                BatchVerdict::Again(error)
            }
            ErrorKind::Caller | ErrorKind::Fatal => BatchVerdict::Done(Err(error)),
        }
    }

    fn has_expired(&self, batch: &OpenBatch, now: Instant) -> bool {
        let since = self
            .paused_until
            .map_or(batch.created, |end| end.max(batch.created));
        now.saturating_duration_since(since) >= self.patience.delivery_timeout
    }

    fn unknown(&self, refusal: Error) -> Error {
        Error::OutcomeUnknown {
            topic: self.topic.clone(),
            partition: self.partition,
            source: Box::new(refusal),
        }
    }

    fn expired(&self, last: Option<Error>) -> Error {
        Error::Timeout {
            operation: "Produce",
            topic: Some(self.topic.clone()),
            partition: Some(self.partition),
            offset: None,
            after: self.patience.delivery_timeout,
            source: last.map(Box::new),
        }
    }
}

/// Returns true if the broker rejected the producer's id, epoch or sequence, so this attempt appended
/// nothing.
fn is_about_identity(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::ProducerFenced
    )
}

/// Returns true if the broker reports that it is not the leader. Kafka also reports this when it appended the
/// batch and then lost leadership while waiting for the replicas.
fn is_not_leader(error: &Error) -> bool {
    matches!(
        error,
        Error::Kafka {
            code: ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition,
            ..
        }
    )
}

/// Returns true if a failed attempt may still have appended the batch.
fn is_outcome_unknown(error: &Error) -> bool {
    if let Error::Kafka { code, .. } = error {
        return is_not_leader(error)
            || matches!(
                code,
                ErrorCode::RequestTimedOut
                    | ErrorCode::NotEnoughReplicasAfterAppend
                    | ErrorCode::NetworkException
                    | ErrorCode::KafkaStorageError
                    | ErrorCode::UnknownServerError
            );
    }
    matches!(
        error,
        Error::Disconnected { .. }
            | Error::Unwelcome { .. }
            | Error::Tls { .. }
            | Error::NoAnswer { .. }
            | Error::Protocol { .. }
    )
}

/// Everything needed to encode one batch on another thread.
#[derive(Debug)]
pub(crate) struct BatchEncoder {
    records: Arc<Vec<RecordData>>,
    compression: Compression,
    pub(crate) is_transactional: bool,
    identity: Option<ProducerEpoch>,
    base_sequence: i32,
    size: usize,
}

impl BatchEncoder {
    /// Returns true if encoding takes too long for a thread of the runtime.
    pub(crate) fn needs_blocking_thread(&self) -> bool {
        let is_copied = self.compression == Compression::None;
        self.size
            > if is_copied {
                COPY_INLINE_BYTES
            } else {
                COMPRESS_INLINE_BYTES
            }
    }

    /// Encodes the batch. With a `server`, each record gets the headers of the audit.
    pub(crate) fn encode(&self, server: Option<&str>) -> record::Result<Bytes> {
        let mut builder = BatchBuilder::new(self.compression).with_capacity(self.size);
        if let Some(ProducerEpoch {
            producer_id,
            producer_epoch,
        }) = self.identity
        {
            builder = builder
                .with_producer(producer_id, producer_epoch, self.base_sequence)
                .transactional(self.is_transactional);
        }
        let mut marks = server.map(AuditHeaders::new);
        let mut headers = Vec::new();
        for record in self.records.iter() {
            headers.clear();
            for (name, value) in &record.headers {
                headers.push((name.as_str(), value.as_deref()));
            }
            let marks = marks.as_mut().map(|marks| marks.of(record.sequence));
            builder.push_with(
                record.timestamp_ms,
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
                marks.unwrap_or_default(),
            )?;
        }
        builder.build()
    }
}

#[cfg(test)]
mod tests;
