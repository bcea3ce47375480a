//! Tests of replicated appends: gaps, leaps, leader epochs and crashes.

use broker_protocol::record::{RecordBatch, stamp};
use bytes::BytesMut;

use super::{Fixture, NO_LIMIT, base_offsets, batch, sequenced};
use crate::{EpochEnd, Error, PartitionLog, Rejected};

/// Ten records at an offset, of a leader epoch.
fn placed(base_offset: i64, epoch: i32) -> RecordBatch {
    let mut bytes = BytesMut::from(&batch(10).bytes()[..]);
    stamp(&mut bytes, base_offset, epoch).unwrap();
    RecordBatch::parse(bytes.freeze()).unwrap()
}

/// Returns the base offset of each batch that a consumer reads from the start.
fn all(log: &PartitionLog) -> Vec<i64> {
    base_offsets(&log.reader(), log.log_start_offset())
}

#[test]
fn replicated_batches_keep_offsets_and_epochs() {
    let mut fixture = Fixture::small_segments();
    let mut log = fixture.create();
    assert_eq!(log.append_replicated(&[], 0).unwrap(), None);
    let group = [
        placed(5, 1),
        placed(20, 3),
        placed(30, 3),
        placed(40, 3),
        placed(90, 4),
    ];
    let appended = log.append_replicated(&group, 0).unwrap().unwrap();
    assert_eq!((appended.base_offset, appended.end_offset), (5, 100));
    let error = log
        .append_replicated(&[placed(100, 4), placed(105, 4)], 0)
        .unwrap_err();
    let Error::Rejected { source, .. } = error else {
        panic!("{error:?}")
    };
    let expected = Rejected::OffsetBehindLogEnd {
        base_offset: 105,
        log_end_offset: 110,
    };
    assert_eq!(source.to_string(), expected.to_string());
    assert_eq!(log.log_end_offset(), 100, "all or nothing");
    drop(log);
    let (mut log, report) = fixture.kill_and_reopen();
    assert_eq!((report.cut, report.log_end_offset), (None, 100));
    assert_eq!(base_offsets(&log.reader(), 0), [5, 20, 30, 40, 90]);
    assert_eq!(
        log.reader().slice(16, NO_LIMIT).unwrap().base_offset(),
        20,
        "from inside a gap"
    );
    assert_eq!(
        log.end_offset_for_leader_epoch(3),
        EpochEnd {
            leader_epoch: 3,
            end_offset: 90
        }
    );
    log.truncate_to(60).unwrap();
    assert_eq!(log.log_end_offset(), 50, "the log ends with a batch");
    log.truncate_fully_and_start_at(500).unwrap();
    assert_eq!(
        (
            log.log_start_offset(),
            log.log_end_offset(),
            log.leader_epoch()
        ),
        (500, 500, None)
    );
    log.append_replicated(&[placed(500, 9)], 0).unwrap();
    drop(log);
    let (log, report) = fixture.kill_and_reopen();
    assert_eq!((report.log_start_offset, report.log_end_offset), (500, 510));
    assert_eq!(log.leader_epoch(), Some(9));
}

#[test]
fn an_offset_gap_too_large_for_an_index_survives_every_stop() {
    const FAR: i64 = 1 << 33;
    let mut fixture = Fixture::small_segments();
    let mut log = fixture.create();
    // Three ways to leap: out of an empty log, out of a segment, and out of an empty segment after one.
    log.append_replicated(&[placed(FAR, 0)], 0).unwrap();
    assert_eq!(log.log_start_offset(), FAR, "nothing lies before it");
    log.append_replicated(&[placed(FAR + 10, 0), placed(2 * FAR, 0)], 0)
        .unwrap();
    let aged = log.config().segment_ms + 1;
    assert!(log.roll_if_due(aged).unwrap());
    let appended = log.append_replicated(&[placed(3 * FAR, 0)], aged).unwrap();
    assert_eq!(appended.unwrap().end_offset, 3 * FAR + 10);
    let expected = [FAR, FAR + 10, 2 * FAR, 3 * FAR];
    assert_eq!(all(&log), expected);
    let from_gap = log.reader().slice(2 * FAR + 10, NO_LIMIT).unwrap();
    assert_eq!(from_gap.base_offset(), 3 * FAR, "from inside a gap");
    drop(log);
    let (log, report) = fixture.kill_and_reopen();
    assert_eq!((report.cut, all(&log).as_slice()), (None, &expected[..]));
    let (mut log, report) = fixture.shutdown_and_reopen(log);
    assert_eq!((report.cut, all(&log).as_slice()), (None, &expected[..]));
    log.append_replicated(&[placed(3 * FAR + 10, 0)], 0)
        .unwrap();
    assert_eq!(log.log_end_offset(), 3 * FAR + 20);
}

#[test]
fn a_bad_batch_after_an_offset_gap_leaves_nothing_written() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    let mut bad = BytesMut::from(&placed(1 << 40, 0).bytes()[..]);
    let last = bad.len() - 1;
    bad[last] ^= 1;
    let bad = RecordBatch::parse(bad.freeze()).unwrap();
    let error = log.append_replicated(&[placed(0, 0), bad], 0).unwrap_err();
    assert!(
        matches!(
            error,
            Error::Rejected {
                source: Rejected::BadCrc { .. },
                ..
            }
        ),
        "{error:?}"
    );
    assert_eq!((log.log_end_offset(), log.segments()), (0, 1));
}

#[test]
fn a_leader_epoch_that_goes_down_is_raised_to_the_last_one() {
    let mut fixture = Fixture::small_segments();
    let mut log = fixture.create();
    log.append_replicated(&[placed(0, 7), placed(10, 3), placed(20, 9)], 0)
        .unwrap();
    let slice = log.reader().read(0, NO_LIMIT).unwrap();
    let epochs = |bytes: &bytes::Bytes| -> Vec<i32> {
        let batches = broker_protocol::record::batches(bytes.clone());
        batches
            .map(|batch| {
                let batch = batch.unwrap();
                batch.check_crc().unwrap();
                batch.header().partition_leader_epoch
            })
            .collect()
    };
    assert_eq!(epochs(&slice), [7, 7, 9]);
    drop(log);
    let (log, _) = fixture.kill_and_reopen();
    assert_eq!(log.leader_epoch(), Some(9));
    assert_eq!(log.end_offset_for_leader_epoch(8).end_offset, 20);
}

#[test]
fn producers_that_are_forgotten_stay_so_over_a_kill() {
    let mut fixture = Fixture::small_segments();
    let mut log = fixture.create();
    log.append_one(&sequenced(9, 4, 0, 3), 0, 0).unwrap();
    let again = log.append_one(&sequenced(9, 4, 0, 3), 0, 0).unwrap();
    assert!(again.duplicate);
    log.forget_producers().unwrap();
    drop(log);
    let (mut log, _) = fixture.kill_and_reopen();
    // Another producer that got the same id, with an epoch and a sequence of its own.
    let other = log.append_one(&sequenced(9, 0, 0, 3), 0, 0).unwrap();
    assert_eq!((other.base_offset, other.duplicate), (3, false));
}

#[test]
fn a_followers_new_epoch_takes_the_gap_before_its_first_batch() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    log.append_replicated(&[placed(0, 1)], 0).unwrap();
    log.begin_leader_epoch(2);
    log.append_replicated(&[placed(60, 2)], 0).unwrap();
    assert_eq!(log.reader().end_offset_for_leader_epoch(1).end_offset, 10);
}
