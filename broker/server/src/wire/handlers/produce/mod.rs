//! Produce 3–13. Versions 0–2 are advertised, but return `UNSUPPORTED_VERSION` for each partition. Version 13
//! identifies topics by id; an unknown id gives `UNKNOWN_TOPIC_ID`.
//!
//! Each partition takes exactly one batch of record format 2, stored as received unless its topic names a codec. Deviations from Apache
//! Kafka: compressed records are not inspected unless the topic is compacted; an unknown codec gives
//! `UNSUPPORTED_COMPRESSION_TYPE` instead of an unknown server error. See also `timestamps` and
//! `transactional`.
//!
//! If `flush.messages` is reached, or acks=all is used with flushed visibility, the response waits for a
//! flush that all waiting requests share. The request's timeout does not end that wait. In a cluster, acks=all then
//! waits for the in-sync replicas, up to the longest timeout among the requests that are handled together.
//!
//! ```text
//!  requests ─► validate ─► verify transactions ─► append per partition ─► flushes ─► replicas ─► responses
//! ```

use std::{sync::Arc, time::Duration};

use broker_protocol::{
    ByteString, ErrorCode, TopicName,
    messages::{
        ProduceRequest, ProduceResponse,
        produce::{
            BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceData,
            TopicProduceResponse,
        },
    },
    record::RecordBatch,
};
use futures::future::join_all;
use tokio::time::Instant;
use uuid::Uuid;

pub(super) use self::old_versions::refuse_old;
use self::validate::validate;
use super::{Context, FatalRequestError, Operation, Resource};
use crate::{
    cluster::topics::Topic,
    coordinator::transactions::TxnIdentity,
    rate_limited::warn_rate_limited,
    replica::partition::{
        AppendInfo, AppendTime, Partition, PartitionError, Precondition, VerificationGuard,
    },
};

mod fix_header;
mod old_versions;
mod recompress;
mod timestamps;
mod transactional;
mod validate;

/// Lowest version that appends.
pub(super) const MIN_VERSION: i16 = 3;
/// Highest version that is served.
pub(super) const MAX_VERSION: i16 = 13;
/// First version that names topics by id.
const BY_ID: i16 = 13;

/// The reason that a batch was refused.
#[derive(Debug, Clone, PartialEq)]
struct BatchError {
    code: ErrorCode,
    message: String,
    records: Vec<BatchIndexAndErrorMessage>,
}

impl BatchError {
    fn response(self, index: i32) -> PartitionProduceResponse {
        PartitionProduceResponse {
            index,
            error_code: self.code.code(),
            base_offset: -1,
            record_errors: self.records,
            error_message: Some(self.message.into()),
            ..PartitionProduceResponse::default()
        }
    }
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, BatchError> {
    Err(BatchError {
        code,
        message: message.into(),
        records: Vec::new(),
    })
}

/// A batch that is to be appended.
struct ValidatedBatch {
    partition: Arc<Partition>,
    batch: RecordBatch,
    acks_all: bool,
    /// The transaction that the batch names, and the version of its request.
    claim: Option<(TxnIdentity, i16)>,
    /// Set once the transaction is known to include the partition.
    guard: Option<VerificationGuard>,
}

/// The outcome of validating one partition's data.
enum Validation {
    Refused(BatchError),
    /// The result depends on the append of the batch with this index.
    Piece(usize),
}

/// A request whose batches are being appended.
struct PendingProduce {
    acks: i16,
    topics: Vec<WaitingTopic>,
}

struct WaitingTopic {
    name: ByteString,
    topic_id: Uuid,
    /// By partition.
    outcomes: Vec<(i32, Validation)>,
}

/// Appends all batches in order, with one write per partition, and returns the responses in request order.
/// acks=0 yields `None`, or closes the connection on failure.
pub(super) async fn handle(
    context: &Context<'_>,
    client_id: &str,
    requests: Vec<(i16, ProduceRequest)>,
) -> Vec<Result<Option<ProduceResponse>, FatalRequestError>> {
    let now = context.broker.now();
    let timeout_ms = requests.iter().map(|(_, request)| request.timeout_ms).max();
    let mut pieces = Vec::with_capacity(requests.len());
    let mut waiting = Vec::with_capacity(requests.len());
    for (version, request) in requests {
        waiting.push(validate_request(context, version, request, now, &mut pieces).await);
    }
    let mut appended: AppendResults = Vec::new();
    appended.resize_with(pieces.len(), || None);
    if pieces.iter().any(|piece| piece.claim.is_some()) {
        Box::pin(transactional::verify_all(
            context,
            &mut pieces,
            &mut appended,
        ))
        .await;
    }
    for piece in &pieces {
        let bytes = piece.batch.bytes().len();
        let writer = || context.describe_client(client_id);
        context
            .broker
            .note_write(piece.partition.id(), bytes, writer);
        piece.partition.settled().await;
    }
    let owing = append(context, &pieces, &mut appended, now);
    flush(context, &mut appended, owing).await;
    if context.broker.member.is_some() {
        replicate(context, &pieces, &mut appended, timeout_ms.unwrap_or(0)).await;
    }
    let answers = waiting
        .into_iter()
        .map(|request| answer(request, &mut appended));
    answers.collect()
}

/// Validates each partition's data separately and collects the valid batches.
async fn validate_request(
    context: &Context<'_>,
    version: i16,
    request: ProduceRequest,
    now: AppendTime,
    pieces: &mut Vec<ValidatedBatch>,
) -> PendingProduce {
    let acks = request.acks;
    let id = request.transactional_id;
    let allowed = id.as_ref().map_or(Ok(()), |id| {
        context.require(Operation::Write, Resource::TransactionalId(id))
    });
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for topic_data in request.topic_data {
        let TopicProduceData { name, topic_id, .. } = topic_data;
        let topic = match &allowed {
            Ok(()) => find(context, version, &name, topic_id),
            Err((code, message)) => refuse(*code, message),
        };
        let mut outcomes = Vec::with_capacity(topic_data.partition_data.len());
        for data in topic_data.partition_data {
            let index = data.index;
            let piece = match &topic {
                Ok(topic) => validate(context, version, acks, now, topic, data).await,
                Err(refusal) => Err(refusal.clone()),
            };
            let outcome =
                match piece.and_then(|piece| transactional::claim(piece, id.as_ref(), version)) {
                    Ok(piece) => {
                        pieces.push(piece);
                        Validation::Piece(pieces.len() - 1)
                    }
                    Err(refusal) => Validation::Refused(refusal),
                };
            outcomes.push((index, outcome));
        }
        topics.push(WaitingTopic {
            name,
            topic_id,
            outcomes,
        });
    }
    PendingProduce { acks, topics }
}

fn find(
    context: &Context<'_>,
    version: i16,
    name: &ByteString,
    topic_id: Uuid,
) -> Result<Arc<Topic>, BatchError> {
    let by_id = version >= BY_ID;
    let topic = if by_id {
        context.topic(topic_id, Operation::Write)
    } else {
        context.topic(name, Operation::Write)
    };
    match topic {
        Ok(topic) if topic.is_internal() => refuse(
            ErrorCode::InvalidTopicException,
            "clients may not write to internal topics",
        ),
        Ok(topic) => Ok(topic),
        Err(code @ ErrorCode::TopicAuthorizationFailed) => {
            refuse(code, "the user lacks the right Write on the topic")
        }
        Err(code) if by_id => refuse(code, "unknown topic id"),
        Err(_) if TopicName::try_from(name.clone()).is_err() => {
            refuse(ErrorCode::InvalidTopicException, "invalid topic name")
        }
        Err(code) => refuse(code, "no such topic"),
    }
}

/// A flush that must complete before some batches are acknowledged.
struct PendingFlush {
    partition: Arc<Partition>,
    end_offset: i64,
    pieces: Vec<usize>,
}

/// The result of each batch, by index.
type AppendResults = Vec<Option<Result<AppendInfo, BatchError>>>;

/// Appends the batches that have no result yet, with one write per partition.
fn append(
    context: &Context<'_>,
    pieces: &[ValidatedBatch],
    appended: &mut AppendResults,
    now: AppendTime,
) -> Vec<PendingFlush> {
    let mut order: Vec<(usize, &ValidatedBatch)> = pieces.iter().enumerate().collect();
    order.retain(|(at, _)| matches!(appended.get(*at), Some(None)));
    // The stable sort keeps each partition's batches in order.
    order.sort_by_key(|(_, piece)| Arc::as_ptr(&piece.partition));
    let mut owing = Vec::new();
    for run in order.chunk_by(|(_, one), (_, next)| Arc::ptr_eq(&one.partition, &next.partition)) {
        let Some((_, ValidatedBatch { partition, .. })) = run.first() else {
            continue;
        };
        let mut owes = PendingFlush {
            partition: Arc::clone(partition),
            end_offset: -1,
            pieces: Vec::new(),
        };
        for ((at, piece), outcome) in run.iter().zip(append_run(partition, run, now)) {
            if let Ok(placed) = &outcome {
                count(context, &piece.batch, placed);
                if placed.owes_flush(piece.acks_all) {
                    owes.end_offset = owes.end_offset.max(placed.appended.end_offset);
                    owes.pieces.push(*at);
                }
            }
            if let Some(slot) = appended.get_mut(*at) {
                *slot = Some(outcome);
            }
        }
        if !owes.pieces.is_empty() {
            owing.push(owes);
        }
    }
    owing
}

/// Appends batches of one partition.
fn append_run(
    partition: &Partition,
    run: &[(usize, &ValidatedBatch)],
    now: AppendTime,
) -> Vec<Result<AppendInfo, BatchError>> {
    let batches: Vec<RecordBatch> = run.iter().map(|(_, piece)| piece.batch.clone()).collect();
    let guards: Vec<&VerificationGuard> = run
        .iter()
        .filter_map(|(_, piece)| piece.guard.as_ref())
        .collect();
    match partition.append(
        &batches,
        Precondition {
            leader_epoch: None,
            guards: &guards,
        },
        now,
    ) {
        Ok(outcomes) => {
            let outcomes = outcomes.into_iter();
            let outcomes =
                outcomes.map(|outcome| outcome.map_err(|error| failed(partition, &error)));
            outcomes.collect()
        }
        Err(error) => {
            let refusal = failed(partition, &error);
            run.iter().map(|_| Err(refusal.clone())).collect()
        }
    }
}

fn count(context: &Context<'_>, batch: &RecordBatch, placed: &AppendInfo) {
    if placed.appended.duplicate {
        return;
    }
    let metrics = &context.broker.metrics;
    let records = u64::try_from(batch.header().records_count);
    metrics.events.produce_records.inc_by(records.unwrap_or(0));
    metrics
        .events
        .produce_bytes
        .inc_by(batch.bytes().len() as u64);
}

/// Runs all required flushes concurrently. A batch whose flush fails is refused.
async fn flush(context: &Context<'_>, appended: &mut AppendResults, owing: Vec<PendingFlush>) {
    if owing.is_empty() {
        return;
    }
    let monotonic = context.broker.clock.monotonic();
    let flush = |owes: PendingFlush| async move {
        let PendingFlush {
            partition,
            end_offset,
            pieces,
        } = owes;
        let flushed = partition.flush_to(&context.broker.pool, end_offset, monotonic);
        let error = flushed.await.err()?;
        Some((failed(&partition, &error), pieces))
    };
    for (refusal, pieces) in join_all(owing.into_iter().map(flush))
        .await
        .into_iter()
        .flatten()
    {
        for at in pieces {
            if let Some(slot) = appended.get_mut(at) {
                *slot = Some(Err(refusal.clone()));
            }
        }
    }
}

/// Waits until the batches with acks=all are committed. That includes duplicates, whose originals may not be.
async fn replicate(
    context: &Context<'_>,
    pieces: &[ValidatedBatch],
    appended: &mut AppendResults,
    timeout_ms: i32,
) {
    let deadline = Instant::now() + Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
    for (piece, slot) in pieces
        .iter()
        .zip(appended)
        .filter(|(piece, _)| piece.acks_all)
    {
        let Some(Ok(placed)) = slot else { continue };
        let confirmed =
            piece
                .partition
                .confirmed(placed.appended.end_offset, placed.leader_epoch, deadline);
        let confirmed = tokio::select! {
            biased;
            confirmed = confirmed => confirmed,
            () = context.stop.cancelled() => Err(PartitionError::NotLeader),
        };
        if let Err(error) = confirmed {
            *slot = Some(Err(failed(&piece.partition, &error)));
        }
    }
}

/// Builds the response to one request.
fn answer(
    request: PendingProduce,
    appended: &mut AppendResults,
) -> Result<Option<ProduceResponse>, FatalRequestError> {
    let mut failure = None;
    let mut respond = |(index, outcome): (i32, Validation)| {
        let appended = match outcome {
            Validation::Refused(refusal) => Err(refusal),
            Validation::Piece(at) => {
                let slot = appended.get_mut(at).and_then(Option::take);
                slot.unwrap_or_else(|| refuse(ErrorCode::UnknownServerError, "not appended"))
            }
        };
        match appended {
            Ok(AppendInfo { appended, .. }) => PartitionProduceResponse {
                index,
                base_offset: appended.base_offset,
                log_append_time_ms: appended.log_append_time_ms,
                log_start_offset: appended.log_start_offset,
                ..PartitionProduceResponse::default()
            },
            Err(refusal) => {
                failure.get_or_insert_with(|| refusal.message.clone());
                refusal.response(index)
            }
        }
    };
    let topics = request.topics.into_iter();
    let responses = topics.map(|topic| TopicProduceResponse {
        name: topic.name,
        topic_id: topic.topic_id,
        partition_responses: topic.outcomes.into_iter().map(&mut respond).collect(),
    });
    let responses = responses.collect();
    match failure {
        Some(reason) if request.acks == 0 => Err(FatalRequestError::Unacknowledged { reason }),
        None if request.acks == 0 => Ok(None),
        _ => Ok(Some(ProduceResponse {
            responses,
            ..ProduceResponse::default()
        })),
    }
}

fn failed(partition: &Partition, error: &PartitionError) -> BatchError {
    let (code, message) = (error.error_code(), error.message());
    if code == ErrorCode::KafkaStorageError {
        warn_rate_limited!(partition = %partition.id(), error = message, "append failed");
    }
    BatchError {
        code,
        message,
        records: Vec::new(),
    }
}
