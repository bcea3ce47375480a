use std::time::Duration;

use broker_protocol::record::RecordBatch;
use tokio::sync::Semaphore;

use super::*;

const PATIENCE: BatchTimeouts = BatchTimeouts {
    delivery_timeout: Duration::from_secs(120),
    unknown_topic_grace: Duration::from_secs(3),
};
const FIRST: ProducerEpoch = ProducerEpoch {
    producer_id: 7,
    producer_epoch: 0,
};
const SECOND: ProducerEpoch = ProducerEpoch {
    producer_id: 8,
    producer_epoch: 0,
};

fn appended(base_offset: i64) -> Result<AppendInfo, Error> {
    Ok(AppendInfo {
        base_offset,
        log_append_time_ms: -1,
    })
}

fn refused(code: ErrorCode) -> Result<AppendInfo, Error> {
    let topic = Some(TopicName::new("t").unwrap());
    let operation = "Produce";
    Err(Error::Kafka {
        operation,
        code,
        topic,
        partition: Some(0),
        message: None,
    })
}

fn cut() -> Result<AppendInfo, Error> {
    Err(Error::Disconnected {
        address: Arc::from("a:1"),
        source: None,
    })
}

fn new_window() -> InFlightBatches {
    InFlightBatches::new(TopicName::new("t").unwrap(), 0, PATIENCE)
}

/// In-flight batches with these record counts, under a producer id that the broker knows.
fn window(counts: &[usize]) -> InFlightBatches {
    let mut window = new_window();
    window.renew(FIRST);
    window.confirmed = true;
    for &count in counts {
        let record = RecordData {
            timestamp_ms: 5,
            key: None,
            value: None,
            headers: Vec::new(),
            sequence: 0,
        };
        let mut replies = DeliverySender::new(&Arc::new(Semaphore::new(0)));
        (0..count).for_each(|_| drop(replies.add(5, 0)));
        let batch = ProducerBatch {
            records: vec![record; count],
            replies,
            size: count * 10,
            created: Instant::now(),
        };
        assert!(window.push(batch, Instant::now()).is_none());
    }
    window
}

/// Producer id, first sequence number and count of each batch, as they would be sent.
fn sent(window: &InFlightBatches) -> Vec<(i64, i32, i32)> {
    (0..window.len())
        .map(|index| {
            let encoded = window
                .encoder(index, Compression::None)
                .unwrap()
                .encode(None)
                .unwrap();
            let batch = RecordBatch::parse(encoded).unwrap();
            let header = batch.header();
            (
                header.producer_id,
                header.base_sequence,
                header.records_count,
            )
        })
        .collect()
}

fn outcomes(settlement: &CompletionActions) -> Vec<Result<i64, Option<ErrorCode>>> {
    let outcome = |settled: &CompletedBatch| {
        let outcome = settled.outcome.as_ref();
        outcome
            .map(|appended| appended.base_offset)
            .map_err(Error::code)
    };
    settlement.done.iter().map(outcome).collect()
}

fn is_unknown(settled: &CompletedBatch) -> bool {
    matches!(settled.outcome, Err(Error::OutcomeUnknown { .. }))
}

#[test]
fn sequence_numbers_wrap_to_zero() {
    assert_eq!(advance(0, 3), 3);
    assert_eq!(advance(i32::MAX, 1), 0);
    assert_eq!(advance(i32::MAX - 1, 4), 2);
}

#[test]
fn batches_are_numbered_by_their_records() {
    assert_eq!(sent(&window(&[3, 1, 2])), [(7, 0, 3), (7, 3, 1), (7, 4, 2)]);
}

#[test]
fn first_batch_of_an_identity_goes_alone() {
    let mut window = window(&[1, 1]);
    window.renew(SECOND);
    assert_eq!(window.limit(5), 1);
    window.confirm_oldest(appended(0).unwrap());
    assert_eq!(window.limit(5), 5);
    assert_eq!(
        new_window().limit(5),
        1,
        "without numbers, order needs one at a time"
    );
}

#[test]
fn cut_batches_are_sent_again_with_the_same_numbers() {
    let mut window = window(&[1, 2, 3]);
    let settlement = window.settle(vec![cut(), cut()], Instant::now());
    assert!(settlement.done.is_empty() && !settlement.renew);
    assert!(settlement.retry.is_some());
    assert_eq!(sent(&window), [(7, 0, 1), (7, 1, 2), (7, 3, 3)]);
}

#[test]
fn batch_after_a_failed_one_is_out_of_order_and_only_retried() {
    let mut window = window(&[1, 2, 3]);
    let not_leader = refused(ErrorCode::NotLeaderOrFollower);
    let out_of_order = || refused(ErrorCode::OutOfOrderSequenceNumber);
    let settlement = window.settle(
        vec![not_leader, out_of_order(), out_of_order()],
        Instant::now(),
    );
    assert!(settlement.done.is_empty() && !settlement.renew);
    assert_eq!(sent(&window), [(7, 0, 1), (7, 1, 2), (7, 3, 3)]);
}

#[test]
fn batch_confirmed_after_a_cut_one_is_done_and_the_cut_one_is_sent_again() {
    let mut window = window(&[1, 2]);
    let settlement = window.settle(vec![cut(), appended(40)], Instant::now());
    assert_eq!(outcomes(&settlement), [Ok(40)]);
    assert_eq!(sent(&window), [(7, 0, 1)]);
}

#[test]
fn refused_batch_fails_and_later_ones_are_renumbered_only_when_proven_absent() {
    let mut window = window(&[1, 2, 3]);
    let invalid = refused(ErrorCode::InvalidRecord);
    let settlement = window.settle(vec![invalid, cut()], Instant::now());
    assert_eq!(outcomes(&settlement), [Err(Some(ErrorCode::InvalidRecord))]);
    assert!(!settlement.renew, "the cut one may be in the log");
    assert_eq!(sent(&window), [(7, 1, 2), (7, 3, 3)]);

    let out_of_order = refused(ErrorCode::OutOfOrderSequenceNumber);
    let settlement = window.settle(vec![out_of_order], Instant::now());
    assert!(settlement.renew && settlement.done.is_empty());
    window.renew(SECOND);
    assert_eq!(sent(&window), [(8, 0, 2), (8, 2, 3)]);
}

/// Apache Kafka remembers only a producer's last batch across a clean restart, so it rejects earlier batches
/// even though they are in the log.
#[test]
fn batches_before_one_that_the_broker_knows_are_in_the_log() {
    let mut window = window(&[1, 2, 3]);
    window.settle(vec![cut(), cut(), cut()], Instant::now());
    let out_of_order = || refused(ErrorCode::OutOfOrderSequenceNumber);
    let outcome = vec![out_of_order(), out_of_order(), appended(43)];
    let settlement = window.settle(outcome, Instant::now());
    assert_eq!(outcomes(&settlement), [Ok(-1), Ok(-1), Ok(43)]);
    assert!(!settlement.renew);
}

#[test]
fn out_of_order_batch_is_not_renumbered_while_the_broker_may_have_a_later_one() {
    let mut window = window(&[1, 2]);
    window.settle(vec![cut(), cut()], Instant::now());
    let out_of_order = || refused(ErrorCode::OutOfOrderSequenceNumber);
    let settlement = window.settle(vec![out_of_order(), cut()], Instant::now());
    assert!(settlement.done.is_empty() && !settlement.renew);
    assert_eq!(sent(&window), [(7, 0, 1), (7, 1, 2)]);
}

#[test]
fn inexplicably_missing_batches_are_reported_as_unknown() {
    let mut window = window(&[1, 2, 3]);
    window.settle(vec![cut(), cut()], Instant::now());
    let out_of_order = || refused(ErrorCode::OutOfOrderSequenceNumber);
    let refused = vec![out_of_order(), out_of_order(), out_of_order()];
    let settlement = window.settle(refused, Instant::now());
    assert!(settlement.done.iter().all(is_unknown));
    assert_eq!(settlement.done.len(), 2);
    assert!(settlement.renew, "the third was never sent before");
}

#[test]
fn forgotten_producer_renews_unless_the_batch_may_be_in_the_log() {
    let mut fresh = window(&[1, 2]);
    let forgotten = || vec![refused(ErrorCode::UnknownProducerId)];
    assert!(fresh.settle(forgotten(), Instant::now()).renew);

    let mut doubtful = window(&[1, 2]);
    doubtful.settle(vec![cut()], Instant::now());
    let settlement = doubtful.settle(forgotten(), Instant::now());
    assert!(settlement.done.iter().all(is_unknown));
    assert_eq!(settlement.done.len(), 1);
    assert!(!settlement.renew);
    assert_eq!(doubtful.len(), 1);
}

#[test]
fn batch_too_large_is_split_in_two_with_the_same_numbers() {
    let mut window = window(&[5, 2]);
    let settlement = window.settle(vec![refused(ErrorCode::MessageTooLarge)], Instant::now());
    assert!(settlement.done.is_empty());
    assert_eq!(sent(&window), [(7, 0, 2), (7, 2, 3), (7, 5, 2)]);
    assert_eq!(
        (window.batches[1].replies.len(), window.batches[1].size),
        (3, 120)
    );
}

#[test]
fn single_record_too_large_fails_as_such() {
    let mut window = window(&[1]);
    let settlement = window.settle(vec![refused(ErrorCode::MessageTooLarge)], Instant::now());
    let outcome = settlement.done[0].outcome.as_ref();
    assert!(
        matches!(outcome, Err(Error::RecordTooLarge { cap: None, .. })),
        "{outcome:?}"
    );
}

#[test]
fn batch_is_given_up_at_its_deadline_with_the_last_cause() {
    let mut window = window(&[1]);
    let late = Instant::now() + PATIENCE.delivery_timeout;
    let settlement = window.settle(vec![cut()], late);
    let Err(error) = &settlement.done[0].outcome else {
        panic!("not given up")
    };
    assert!(matches!(error, Error::Timeout { .. }), "{error:?}");
    assert!(
        matches!(error.root(), Error::Disconnected { .. }),
        "{error:?}"
    );
}

#[test]
fn batches_that_a_deposed_leader_may_have_appended_are_not_duplicated() {
    for code in [
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownTopicOrPartition,
    ] {
        let mut window = window(&[1, 2]);
        window.settle(vec![refused(code), refused(code)], Instant::now());
        // The next leader has both batches and remembers only the last.
        let answers = vec![refused(ErrorCode::OutOfOrderSequenceNumber), appended(41)];
        let settlement = window.settle(answers, Instant::now());
        assert!(!settlement.renew, "{code}");
        assert_eq!(outcomes(&settlement), [Ok(-1), Ok(41)]);
    }
}

#[test]
fn batch_overtaken_at_a_new_leader_is_not_confirmed_by_later_ones() {
    let mut window = window(&[1, 2, 3]);
    window.settle(
        vec![refused(ErrorCode::NotLeaderOrFollower), appended(0)],
        Instant::now(),
    );
    let answers = vec![refused(ErrorCode::OutOfOrderSequenceNumber), appended(2)];
    let settlement = window.settle(answers, Instant::now());
    assert!(is_unknown(&settlement.done[0]) && !settlement.renew);
}
