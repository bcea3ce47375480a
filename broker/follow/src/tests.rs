//! Tests a lane against scripted responses.

use broker_protocol::{
    frame::encode_request,
    messages::fetch::{FetchableTopicResponse, ReplicaState},
};
use bytes::{Bytes, BytesMut};

use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);
const HOUR: Duration = Duration::from_secs(3600);
const SESSION: i32 = 7;

#[derive(Debug)]
struct Log {
    topic: Uuid,
    terms: FetchPartition,
    is_closed: bool,
}

impl Sink for Log {
    fn key(&self) -> Key {
        (self.topic, self.terms.partition)
    }

    fn wanted(&self) -> Option<FetchPartition> {
        (!self.is_closed).then(|| self.terms.clone())
    }
}

fn log(topic: Uuid, partition: i32) -> Log {
    let terms = FetchPartition {
        partition,
        fetch_offset: 10,
        high_watermark: 10,
        ..FetchPartition::default()
    };
    Log {
        topic,
        terms,
        is_closed: false,
    }
}

fn lane(session: bool, partitions: i32) -> Lane<Log> {
    let mut lane = Lane::new(session);
    (0..partitions).for_each(|partition| lane.insert(log(TOPIC, partition)));
    lane
}

/// Returns a lane of three partitions whose session is open.
fn in_session() -> Lane<Log> {
    let mut lane = lane(true, 3);
    assert_eq!(next(&mut lane), ((0, 0), vec![0, 1, 2], vec![]));
    assert_eq!(lane.receive(response(SESSION, vec![])), None);
    lane
}

fn slot(lane: &mut Lane<Log>, partition: i32) -> &mut Slot<Log> {
    lane.slot((TOPIC, partition)).unwrap()
}

fn request_at(lane: &mut Lane<Log>, now: Instant) -> Option<FetchRequest> {
    let request = FetchRequest {
        max_wait_ms: 500,
        replica_state: ReplicaState {
            replica_id: 1,
            replica_epoch: 1,
        },
        ..FetchRequest::default()
    };
    lane.request(request, now)
}

/// The session's id and epoch, the named partitions and the forgotten ones.
type Shape = ((i32, i32), Vec<i32>, Vec<i32>);

fn next_at(lane: &mut Lane<Log>, now: Instant) -> Shape {
    let request = request_at(lane, now).unwrap();
    let named = request.topics.iter().flat_map(|topic| &topic.partitions);
    let forgotten = request.forgotten_topics_data.into_iter();
    (
        (request.session_id, request.session_epoch),
        named.map(|terms| terms.partition).collect(),
        forgotten.flat_map(|topic| topic.partitions).collect(),
    )
}

fn next(lane: &mut Lane<Log>) -> Shape {
    next_at(lane, Instant::now())
}

/// Like [`next`], and answers the request.
fn exchange(lane: &mut Lane<Log>) -> Shape {
    let shape = next(lane);
    lane.receive(response(SESSION, vec![]));
    shape
}

fn data(partition_index: i32) -> PartitionData {
    PartitionData {
        partition_index,
        records: Some(Bytes::from_static(b"batches").into()),
        ..PartitionData::default()
    }
}

fn response(session_id: i32, partitions: Vec<PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse {
        topic_id: TOPIC,
        partitions,
        ..FetchableTopicResponse::default()
    };
    FetchResponse {
        session_id,
        responses: vec![topic],
        ..FetchResponse::default()
    }
}

fn refusal(code: ErrorCode) -> FetchResponse {
    FetchResponse {
        error_code: code.code(),
        ..FetchResponse::default()
    }
}

/// Lets a leader serve the partitions that `serves` picks from each request, and returns how often each was served.
fn served(partitions: i32, requests: usize, serves: impl Fn(Vec<i32>) -> Vec<i32>) -> Vec<i64> {
    let mut lane = lane(false, partitions);
    for _ in 0..requests {
        let (session, named, _) = next(&mut lane);
        assert_eq!(session, (0, -1));
        lane.receive(response(0, serves(named).into_iter().map(data).collect()));
        while let Some((slot, _)) = lane.next_answer() {
            slot.sink.terms.fetch_offset += 1;
        }
    }
    lane.slots()
        .map(|slot| slot.sink.terms.fetch_offset - 10)
        .collect()
}

#[test]
fn busy_partitions_get_equal_shares_of_full_responses() {
    assert_eq!(served(12, 6, |named| named[..4].to_vec()), [2; 12]);
}

#[test]
fn a_partition_whose_batches_fit_only_in_first_place_does_not_starve() {
    let serves = |mut named: Vec<i32>| {
        let first = named[0];
        named.retain(|partition| *partition != 1 || first == 1);
        named
    };
    assert_eq!(served(3, 10, serves), [10, 5, 10]);
}

#[test]
fn the_request_of_a_small_lane_fits_into_64_kib() {
    let mut lane = Lane::new(true);
    (0..SMALL_LANE).for_each(|topic| lane.insert(log(Uuid::from_u128(topic as u128), 0)));
    let request = request_at(&mut lane, Instant::now()).unwrap();
    assert_eq!(request.topics.len(), SMALL_LANE);
    let mut frame = BytesMut::new();
    encode_request(&mut frame, &request, 18, 0, None).unwrap();
    assert!(frame.len() < 63 << 10, "{} bytes", frame.len());
}

#[test]
fn answers_are_classified() {
    let failed = |partition, code: ErrorCode| PartitionData {
        error_code: code.code(),
        log_start_offset: 20,
        ..data(partition)
    };
    let common = EpochEndOffset {
        epoch: 0,
        end_offset: 4,
    };
    let diverged = PartitionData {
        diverging_epoch: common.clone(),
        ..data(1)
    };
    let (range, fenced) = (ErrorCode::OffsetOutOfRange, ErrorCode::FencedLeaderEpoch);
    let response = response(
        0,
        vec![data(0), diverged, failed(2, range), failed(3, fenced)],
    );
    assert_eq!(record_bytes(&response), 4 * 7);
    let mut lane = lane(false, 4);
    next(&mut lane);
    lane.receive(response);
    let answers: Vec<_> = std::iter::from_fn(|| Some(lane.next_answer()?.1)).collect();
    assert_eq!(
        answers,
        [
            Answer::Batches(Box::new(data(0))),
            Answer::Diverged(common),
            Answer::OutOfRange(20),
            Answer::Failed(fenced)
        ]
    );
}

#[test]
fn a_sink_gets_only_answers_to_its_present_position() {
    let mut lane = lane(false, 5);
    slot(&mut lane, 0).sink.is_closed = true;
    next(&mut lane);
    slot(&mut lane, 0).sink.is_closed = false;
    slot(&mut lane, 1).sink.terms.fetch_offset = 3;
    slot(&mut lane, 2).pause(HOUR);
    slot(&mut lane, 3).sink.is_closed = true;
    lane.receive(response(0, [0, 1, 2, 3, 9, 4, 4].map(data).into()));
    let (taken, _) = lane.next_answer().unwrap();
    assert_eq!(taken.sink.terms.partition, 4);
    taken.sink.terms.fetch_offset += 1;
    assert!(lane.next_answer().is_none());
}

#[test]
fn pauses_double_up_to_the_longest_until_a_success() {
    let mut lane = lane(false, 1);
    let slot = slot(&mut lane, 0);
    let limits = (HOUR, 5 * HOUR);
    let pauses: Vec<_> = (0..100).map(|_| slot.back_off(limits)).collect();
    assert_eq!(pauses[..3], [HOUR, 2 * HOUR, 4 * HOUR]);
    assert_eq!(pauses[3..], [5 * HOUR; 97]);
    slot.succeeded();
    assert_eq!(slot.back_off(limits), HOUR);
    assert!(request_at(&mut lane, Instant::now()).is_none());
    let end = lane.resumes_at().unwrap();
    assert!(request_at(&mut lane, end).is_some());
    assert_eq!(lane.resumes_at(), None);
}

#[test]
fn a_session_names_only_changes_and_a_truncation_is_one() {
    let mut lane = in_session();
    assert_eq!(exchange(&mut lane), ((SESSION, 1), vec![], vec![]));
    slot(&mut lane, 1).sink.terms.fetch_offset = 4;
    slot(&mut lane, 2).sink.terms.current_leader_epoch = 5;
    assert_eq!(exchange(&mut lane), ((SESSION, 2), vec![2, 1], vec![]));
    assert_eq!(exchange(&mut lane), ((SESSION, 3), vec![], vec![]));
}

#[test]
fn a_paused_partition_leaves_the_session_and_is_named_after_any_pause() {
    let mut lane = in_session();
    slot(&mut lane, 0).pause(HOUR);
    slot(&mut lane, 1).pause(Duration::ZERO);
    assert_eq!(exchange(&mut lane), ((SESSION, 1), vec![1], vec![0]));
    assert_eq!(exchange(&mut lane), ((SESSION, 2), vec![], vec![]));
    let later = Instant::now() + HOUR;
    assert_eq!(next_at(&mut lane, later), ((SESSION, 3), vec![0], vec![]));
}

#[test]
fn a_session_starts_again_whenever_the_leader_may_know_something_else() {
    let full = |named: &[i32]| ((SESSION, 0), named.to_vec(), vec![]);
    let mut lane = in_session();
    next(&mut lane);
    assert_eq!(exchange(&mut lane), full(&[0, 1, 2]), "a lost response");
    next(&mut lane);
    assert_eq!(
        lane.receive(refusal(ErrorCode::FetchSessionIdNotFound)),
        None
    );
    assert_eq!(exchange(&mut lane), full(&[0, 1, 2]), "an eviction");
    assert_eq!(lane.remove(|log| log.terms.partition == 1).len(), 1);
    assert_eq!(exchange(&mut lane), full(&[0, 2]), "a removal");
    lane.slots().for_each(|slot| slot.pause(HOUR));
    assert!(request_at(&mut lane, Instant::now()).is_none());
    slot(&mut lane, 0).pause(Duration::ZERO);
    assert_eq!(next(&mut lane), full(&[0]), "a request that was not sent");
    let code = ErrorCode::ClusterAuthorizationFailed;
    assert_eq!(lane.receive(refusal(code)), Some(code));
}

#[test]
fn a_leader_without_room_gets_full_requests_that_wait() {
    let mut lane = lane(true, 2);
    for max_wait_ms in [0, 500, 500] {
        let request = request_at(&mut lane, Instant::now()).unwrap();
        assert_eq!(
            (request.session_epoch, request.max_wait_ms),
            (0, max_wait_ms)
        );
        assert_eq!(request.topics[0].partitions.len(), 2);
        assert_eq!(lane.receive(response(0, vec![])), None);
    }
}
