//! Writing copies into a logferry cluster, over its append API (`docs/internals/append-api.md`).
//!
//! ```text
//!  mirror_begin ─► mirror epoch, end offset of each partition
//!  mirror_append ─► batches of many partitions in one request ─► end offset and any error of each
//!  mirror_move_start ─► sets the start of an empty copy, or deletes old records
//! ```
//! Each call tries every known broker once, or in a cluster the partitions' leaders (`routes`), on connections that
//! do not block the client's other calls. This module does not retry: the mirror must determine whether a request
//! without a response took effect, which the next response shows.

use std::sync::Arc;
use std::time::Duration;

use broker_protocol::ByteString;
use broker_protocol::copies::SourceEnd;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::{TopicId, TopicName};
use broker_protocol::messages::mirror_append::{
    MirrorAppendPartition, MirrorAppendTopic, MirrorPartitionResult,
};
use broker_protocol::messages::mirror_begin::{MirrorBeginPartition, MirrorSetting};
use broker_protocol::messages::mirror_source_ends::MirrorSourceEnd;
use broker_protocol::messages::{
    Hole, MirrorAppendRequest, MirrorAppendResponse, MirrorBeginRequest, MirrorMoveStartRequest,
    MirrorSourceEndsRequest, Payload,
};
use broker_protocol::record::RecordBatch;
use bytes::{Bytes, BytesMut};

use crate::client::Client;
use crate::connection::DetachedPayload;
use crate::error::{Error, Result};
use crate::pool::ConnectionPurpose;
use crate::versions::ANY;
pub use broker_protocol::copies::{
    Refusal as MirrorRefusal, RefusalKind as MirrorRefusalKind, Standing as MirrorStanding,
};

pub(crate) use self::routes::CopyRoutes;

mod routes;

/// Batches smaller than this are copied into a shared buffer and sent together.
const COPIED_BELOW: usize = 8 << 10;
/// The size of that buffer.
const COPIED_UP_TO: usize = 64 << 10;

/// A source topic to be mirrored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorTopic {
    /// Its name.
    pub name: TopicName,
    /// Its id.
    pub topic_id: TopicId,
    /// The id of the source cluster.
    pub source_cluster_id: String,
    /// The partition count.
    pub partitions: i32,
    /// The complete set of topic overrides, by Kafka name; `None` leaves them unchanged.
    pub settings: Option<Vec<(String, String)>>,
    /// The epoch that [`Client::mirror_begin`] last returned to this mirror, if any. If it is still current,
    /// no mirror is fenced.
    pub mirror_epoch: Option<i32>,
}

/// The result of beginning or validating a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorBegun {
    /// The epoch that identifies this mirror in later requests; -1 if the request was only validated.
    pub mirror_epoch: i32,
    /// The target's request size limit, in bytes.
    pub max_request_bytes: usize,
    /// True if this request created the topic.
    pub is_new: bool,
    /// One sentence for each setting that the target does not apply.
    pub left_out: Vec<String>,
    /// The state of each existing partition, in order.
    pub partitions: Vec<std::result::Result<MirrorStanding, MirrorRefusal>>,
}

/// Batches for one partition.
#[derive(Debug, Clone)]
pub struct MirrorAppend {
    /// Id of the topic.
    pub topic_id: TopicId,
    /// The epoch returned by [`Client::mirror_begin`].
    pub mirror_epoch: i32,
    /// The partition index.
    pub partition: i32,
    /// The expected end offset of the copy.
    pub log_end_offset: i64,
    /// Consecutive batches. An empty list only queries the partition's state.
    pub batches: Vec<RecordBatch>,
}

impl MirrorAppend {
    /// Bytes of all batches.
    #[must_use]
    pub fn size_in_bytes(&self) -> usize {
        let sizes = self.batches.iter().map(|batch| batch.bytes().len());
        sizes.sum()
    }

    /// Returns the batches as chunks to write, coalescing small ones.
    fn pieces(&self) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        let mut small = BytesMut::new();
        for batch in &self.batches {
            let bytes = batch.bytes();
            let is_small = bytes.len() < COPIED_BELOW;
            if is_small {
                small.extend_from_slice(bytes);
            }
            if !small.is_empty() && (!is_small || small.len() >= COPIED_UP_TO) {
                pieces.push(small.split().freeze());
            }
            if !is_small {
                pieces.push(bytes.clone());
            }
        }
        if !small.is_empty() {
            pieces.push(small.freeze());
        }
        pieces
    }
}

/// A request to move a partition's log start offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MirrorMove {
    /// Id of the topic.
    pub topic_id: TopicId,
    /// The epoch returned by [`Client::mirror_begin`].
    pub mirror_epoch: i32,
    /// The partition index.
    pub partition: i32,
    /// The new log start offset.
    pub offset: i64,
    /// If true, the copy is empty and starts at the offset. Otherwise, the records before the offset are
    /// deleted.
    pub begins: bool,
}

/// The target's result for one item.
type ItemResult<T> = std::result::Result<T, MirrorRefusal>;

impl Client {
    /// Checks that the cluster supports the append API. Cancel safe.
    ///
    /// # Errors
    /// [`Error::UnsupportedApi`] if it is not a logferry cluster; connection errors.
    pub async fn takes_mirrors(&self) -> Result<()> {
        let nothing = |_| MirrorAppendRequest::default();
        self.on_any(&ANY, nothing).await.map(drop)
    }

    /// Begins or resumes copying a topic, fencing all earlier mirrors. A mirror that passes the epoch it
    /// already holds fences no others. With `validate_only`, nothing changes.
    ///
    /// Cancel safe, but the copy may or may not have begun.
    ///
    /// # Errors
    /// Connection errors; [`Error::UnsupportedApi`] if it is not a logferry cluster.
    pub async fn mirror_begin(
        &self,
        topic: &MirrorTopic,
        validate_only: bool,
    ) -> Result<ItemResult<MirrorBegun>> {
        let request = |_| MirrorBeginRequest {
            topic: topic.name.to_byte_string(),
            topic_id: topic.topic_id.0,
            source_cluster_id: ByteString::from(topic.source_cluster_id.as_str()),
            partition_count: topic.partitions,
            mirror_epoch: topic.mirror_epoch.unwrap_or(-1),
            settings: topic.settings.as_ref().map(|settings| {
                let setting = |(name, value): &(String, String)| MirrorSetting {
                    name: name.as_str().into(),
                    value: value.as_str().into(),
                };
                settings.iter().map(setting).collect()
            }),
            validate_only,
        };

        let response = self.on_any(&ANY, request).await?;
        let message = response.error_message;
        if let Some(refusal) = refusal(response.error_code, message, response.error_kind) {
            return Ok(Err(refusal));
        }
        if !validate_only {
            self.inner.copies.name(topic.topic_id, &topic.name);
        }
        Ok(Ok(MirrorBegun {
            mirror_epoch: response.mirror_epoch,
            max_request_bytes: usize::try_from(response.max_request_bytes).unwrap_or(0),
            is_new: response.is_new,
            left_out: response.left_out.iter().map(ToString::to_string).collect(),
            partitions: response.partitions.into_iter().map(begun).collect(),
        }))
    }

    /// Appends to several partitions, in one request per leader, and returns the resulting state of each, in order.
    /// Appends with the same `lane` share a connection. `patience` is the timeout per known broker, including
    /// the time to send.
    ///
    /// Cancel safe, but the batches may or may not have been appended.
    ///
    /// # Errors
    /// Connection errors and request-level errors. The batches may or may not have been appended.
    pub async fn mirror_append(
        &self,
        lane: i32,
        appends: &[MirrorAppend],
        patience: Duration,
    ) -> Result<Vec<ItemResult<MirrorStanding>>> {
        let key = |append: &MirrorAppend| (append.topic_id, append.partition);
        let ask = |address, some: Vec<MirrorAppend>| async move {
            self.append_at(address, lane, &some, patience).await
        };
        self.on_leaders(appends, key, ask).await
    }

    /// Sends one request, to `address` or else to the first broker that responds.
    async fn append_at(
        &self,
        address: Option<Arc<str>>,
        lane: i32,
        appends: &[MirrorAppend],
        patience: Duration,
    ) -> Result<Vec<ItemResult<MirrorStanding>>> {
        let pieces: Vec<Vec<Bytes>> = appends.iter().map(MirrorAppend::pieces).collect();
        let pieces = &pieces;
        let ask = |address| async move {
            let purpose = ConnectionPurpose::produce(lane);
            let connection = self.inner.pool.shared(&address, purpose).await?;
            // Rebuild the request for each attempt: a hole records only one position.
            let request = append_request(appends);
            let apart = |request: &_| filling(request, pieces);
            connection.call_with(patience, &request, apart).await
        };
        read_appended(appends, self.on_one(address, ask).await?)
    }

    /// Reports the ends of a copy's source, by partition, and returns the first refusal. Cancel safe.
    ///
    /// # Errors
    /// Connection errors; [`Error::UnsupportedApi`] before logferry 0.9.0.
    pub async fn mirror_source_ends(
        &self,
        topic_id: TopicId,
        mirror_epoch: i32,
        ends: &[(i32, SourceEnd)],
    ) -> Result<ItemResult<()>> {
        let items = Vec::from_iter(ends.iter().map(|&(partition, end)| {
            (
                topic_id,
                MirrorSourceEnd {
                    partition,
                    offset: end.offset,
                    time_ms: end.time_ms,
                },
            )
        }));
        let ask = |address, some: Vec<(TopicId, MirrorSourceEnd)>| async move {
            let request = |_| MirrorSourceEndsRequest {
                topic_id: topic_id.0,
                mirror_epoch,
                partitions: some.iter().map(|(_, end)| end.clone()).collect(),
            };
            let call = |address| async move {
                self.call(&address, ConnectionPurpose::Control, &ANY, request)
                    .await
            };
            let codes = self.on_one(address, call).await?.error_codes.into_iter();
            Ok(codes
                .map(|code| {
                    refusal(code, None, MirrorRefusalKind::Retriable.code()).map_or(Ok(()), Err)
                })
                .collect())
        };
        let noted = self
            .on_leaders(&items, |(topic_id, end)| (*topic_id, end.partition), ask)
            .await?;
        Ok(noted.into_iter().collect())
    }

    /// Moves the start of a partition's log. Cancel safe.
    ///
    /// # Errors
    /// Connection errors. The outcome is then unknown, and the call is safe to retry.
    pub async fn mirror_move_start(&self, to: &MirrorMove) -> Result<ItemResult<()>> {
        let request = |_| MirrorMoveStartRequest {
            topic_id: to.topic_id.0,
            mirror_epoch: to.mirror_epoch,
            partition: to.partition,
            offset: to.offset,
            begins: to.begins,
        };
        let call = |address| async move {
            self.call(&address, ConnectionPurpose::Control, &ANY, request)
                .await
        };
        let ask = |address, _| async move {
            let response = self.on_one(address, call).await?;
            let refused = refusal(
                response.error_code,
                response.error_message,
                response.error_kind,
            );
            Ok(vec![refused.map_or(Ok(()), Err)])
        };
        let moved = self
            .on_leaders(&[*to], |to| (to.topic_id, to.partition), ask)
            .await?;
        Ok(moved.into_iter().collect())
    }
}

fn refusal(code: i16, message: Option<ByteString>, kind: i8) -> Option<MirrorRefusal> {
    let code = ErrorCode::from_i16(code).into_result().err()?;
    Some(MirrorRefusal {
        code,
        message: message.map_or_else(|| code.to_string(), |message| message.to_string()),
        kind: MirrorRefusalKind::from_code(kind),
        standing: None,
    })
}

/// Returns `None` if the target reported no state, which it indicates by negative offsets.
fn standing(log_start_offset: i64, log_end_offset: i64, epoch: i32) -> Option<MirrorStanding> {
    (log_start_offset >= 0 && log_end_offset >= log_start_offset).then_some(MirrorStanding {
        log_start_offset,
        log_end_offset,
        leader_epoch: Some(epoch).filter(|epoch| *epoch >= 0),
    })
}

fn begun(partition: MirrorBeginPartition) -> ItemResult<MirrorStanding> {
    let stands = standing(
        partition.log_start_offset,
        partition.log_end_offset,
        partition.leader_epoch,
    );
    let message = partition.error_message;
    settle(partition.error_code, message, partition.error_kind, stands)
}

fn appended(result: MirrorPartitionResult) -> ItemResult<MirrorStanding> {
    let stands = standing(
        result.log_start_offset,
        result.log_end_offset,
        result.leader_epoch,
    );
    settle(
        result.error_code,
        result.error_message,
        result.error_kind,
        stands,
    )
}

fn settle(
    code: i16,
    message: Option<ByteString>,
    kind: i8,
    standing: Option<MirrorStanding>,
) -> ItemResult<MirrorStanding> {
    match (refusal(code, message, kind), standing) {
        (Some(refusal), standing) => Err(MirrorRefusal {
            standing,
            ..refusal
        }),
        (None, Some(standing)) => Ok(standing),
        (None, None) => Err(MirrorRefusal {
            code: ErrorCode::UnknownServerError,
            message: "the target did not return the copy's end offset".to_owned(),
            kind: MirrorRefusalKind::Retriable,
            standing: None,
        }),
    }
}

/// Builds the request, grouping consecutive appends by topic. The records stay detached, keyed by the
/// append's index.
fn append_request(appends: &[MirrorAppend]) -> MirrorAppendRequest {
    let mut topics: Vec<MirrorAppendTopic> = Vec::new();
    for (number, append) in appends.iter().enumerate() {
        let size = append.size_in_bytes();
        let partition = MirrorAppendPartition {
            partition: append.partition,
            log_end_offset: append.log_end_offset,
            records: (size > 0).then(|| Payload::Apart(Hole::new(size, number))),
        };
        let (topic_id, mirror_epoch) = (append.topic_id.0, append.mirror_epoch);
        let last = topics.last_mut();
        match last.filter(|last| (last.topic_id, last.mirror_epoch) == (topic_id, mirror_epoch)) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(MirrorAppendTopic {
                topic_id,
                mirror_epoch,
                partitions: vec![partition],
            }),
        }
    }
    MirrorAppendRequest { topics }
}

/// Returns the payloads for the holes of an encoded request.
fn filling(request: &MirrorAppendRequest, pieces: &[Vec<Bytes>]) -> Vec<DetachedPayload> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    let holes = partitions.filter_map(|partition| partition.records.as_ref()?.hole());
    let filled =
        holes.filter_map(|hole| Some((hole.position()?, pieces.get(hole.number())?.clone())));
    filled.collect()
}

/// Reads the response, which must list exactly the requested partitions, in order.
fn read_appended(
    appends: &[MirrorAppend],
    response: MirrorAppendResponse,
) -> Result<Vec<ItemResult<MirrorStanding>>> {
    let asked = appends
        .iter()
        .map(|append| (append.topic_id.0, append.partition));
    let results = response.topics.into_iter().flat_map(|topic| {
        let topic_id = topic.topic_id;
        let results = topic.partitions.into_iter();
        results.map(move |result| ((topic_id, result.partition), result))
    });
    let (answered, results): (Vec<_>, Vec<_>) = results.unzip();
    if !asked.eq(answered) {
        return Err(Error::Protocol {
            address: "the target".into(),
            source: Arc::new(Misplaced),
        });
    }
    Ok(results.into_iter().map(appended).collect())
}

#[derive(Debug, thiserror::Error)]
#[error("MirrorAppend response does not match the request")]
struct Misplaced;

#[cfg(test)]
mod tests {
    use broker_protocol::frame::encode_request;
    use broker_protocol::messages::mirror_append::MirrorAppendTopicResult;
    use broker_protocol::record::{BatchBuilder, Compression};
    use uuid::Uuid;

    use super::*;
    use crate::connection::Frame;

    fn append(topic: u128, partition: i32) -> MirrorAppend {
        MirrorAppend {
            topic_id: TopicId(Uuid::from_u128(topic)),
            mirror_epoch: 1,
            partition,
            log_end_offset: 5,
            batches: Vec::new(),
        }
    }

    fn result(partition: i32, error_code: i16, log_end_offset: i64) -> MirrorPartitionResult {
        MirrorPartitionResult {
            partition,
            error_code,
            log_start_offset: log_end_offset.min(0),
            log_end_offset,
            ..MirrorPartitionResult::default()
        }
    }

    fn response(topics: &[(u128, &[MirrorPartitionResult])]) -> MirrorAppendResponse {
        let topics = topics
            .iter()
            .map(|(topic, results)| MirrorAppendTopicResult {
                topic_id: Uuid::from_u128(*topic),
                partitions: results.to_vec(),
            });
        MirrorAppendResponse {
            topics: topics.collect(),
        }
    }

    #[test]
    fn partitions_of_a_topic_share_an_entry_and_are_answered_in_order() {
        let appends = [append(1, 0), append(1, 3), append(2, 0)];
        let request = append_request(&appends);
        let sizes: Vec<usize> = request
            .topics
            .iter()
            .map(|topic| topic.partitions.len())
            .collect();
        assert_eq!(sizes, [2, 1]);
        let answer = response(&[
            (1, &[result(0, 0, 9), result(3, 1, 7)]),
            (2, &[result(0, 74, -1)]),
        ]);
        let outcomes = read_appended(&appends, answer).unwrap();
        assert_eq!(outcomes[0].as_ref().unwrap().log_end_offset, 9);
        let moved = outcomes[1].as_ref().unwrap_err();
        assert_eq!(moved.code, ErrorCode::OffsetOutOfRange);
        assert_eq!(moved.standing.unwrap().log_end_offset, 7);
        assert_eq!(outcomes[2].as_ref().unwrap_err().standing, None);
    }

    fn batches(sizes: &[usize]) -> Vec<RecordBatch> {
        let one = |size: &usize| {
            let mut builder = BatchBuilder::new(Compression::None);
            let value = vec![7; *size];
            builder.push(0, None, Some(&value), &[]).unwrap();
            RecordBatch::parse(builder.build().unwrap()).unwrap()
        };
        sizes.iter().map(one).collect()
    }

    #[test]
    fn records_sent_from_where_they_are_make_the_same_frame() {
        let sizes: [&[usize]; 4] = [&[], &[1, 9_000, 1, 1, 20_000], &[5], &[7_000; 20]];
        let appends: Vec<MirrorAppend> = (0..)
            .zip(sizes)
            .map(|(partition, sizes)| MirrorAppend {
                batches: batches(sizes),
                ..append(1, partition)
            })
            .collect();
        let pieces: Vec<Vec<Bytes>> = appends.iter().map(MirrorAppend::pieces).collect();
        let counts: Vec<usize> = pieces.iter().map(Vec::len).collect();
        assert_eq!(counts, [0, 4, 1, 2]);
        let mut request = append_request(&appends);
        let mut head = BytesMut::new();
        encode_request(&mut head, &request, 0, 3, None).unwrap();
        let sent = Frame::filled(head, filling(&request, &pieces)).unwrap();
        for (partition, pieces) in request.topics[0].partitions.iter_mut().zip(&pieces) {
            let records = partition.records.as_mut();
            if let Some(records) = records {
                *records = Payload::from(Bytes::from(pieces.concat()));
            }
        }
        let mut whole = BytesMut::new();
        encode_request(&mut whole, &request, 0, 3, None).unwrap();
        assert!(sent.whole() == whole);
    }

    #[test]
    fn a_response_to_another_request_is_rejected() {
        let appends = [append(1, 0), append(1, 3)];
        for answer in [
            response(&[]),
            response(&[(1, &[result(0, 0, 9)])]),
            response(&[(1, &[result(3, 0, 9), result(0, 0, 9)])]),
            response(&[(2, &[result(0, 0, 9), result(3, 0, 9)])]),
        ] {
            assert!(read_appended(&appends, answer).is_err());
        }
        // A success without a log position counts as a failure.
        let answer = response(&[(1, &[result(0, 0, -1), result(3, 0, 9)])]);
        assert!(read_appended(&appends, answer).unwrap()[0].is_err());
    }
}
