//! Tests of the last stable offset and aborted transactions across all log operations.

use std::io;

use broker_protocol::record::{ControlType, control_batch, stamp};
use bytes::BytesMut;
use proptest::prelude::*;

use super::model::numbers;
use super::*;
use crate::disk::faulty::{Fault, Operation};
use crate::transactions::AbortedData;
use crate::{AbortedTransaction, CompactionLimits, Error, Visibility};

const COORDINATOR: i32 = 5;
const RECORDS: i64 = 3;

/// A batch's kind and producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    Plain,
    Data(i64),
    Commit(i64),
    Abort(i64),
}

/// A batch of the source.
#[derive(Debug, Clone, Copy)]
struct Written {
    what: What,
    base_offset: i64,
    end_offset: i64,
}

/// A transaction, derived from the source's batches.
#[derive(Debug, Clone, Copy)]
struct Transaction {
    producer_id: i64,
    first_offset: i64,
    /// The marker's offset, and true for a commit.
    end: Option<(i64, bool)>,
}

/// The batches that were written so far, in order.
#[derive(Debug, Default)]
struct Source {
    written: Vec<Written>,
    sequence: i32,
    /// The next offset, if it is not the end of the last batch: a log start inside a batch lost in a crash.
    from: i64,
}

impl Source {
    fn end(&self) -> i64 {
        let end = self.written.last().map_or(0, |last| last.end_offset);
        end.max(self.from)
    }

    fn cut(&mut self, end: i64) {
        self.written.retain(|written| written.end_offset <= end);
        self.from = self.from.min(end);
    }

    /// The next batch.
    fn next(&mut self, what: What) -> RecordBatch {
        let base_offset = self.end();
        let data = |builder: BatchBuilder, key: i64| {
            let mut builder = builder;
            for _ in 0..RECORDS {
                let key = key.to_be_bytes();
                builder
                    .push(1_000, Some(&key), Some(&[7; 60]), &[])
                    .unwrap();
            }
            builder.build().unwrap()
        };
        let marker = |end, producer_id| control_batch(end, producer_id, 0, COORDINATOR, 1_000);
        let plain = BatchBuilder::new(Compression::None);
        let bytes = match what {
            What::Plain => data(plain, 0),
            What::Data(producer_id) => {
                self.sequence += 3;
                let builder = plain.with_producer(producer_id, 0, self.sequence);
                data(builder.transactional(true), producer_id)
            }
            What::Commit(producer_id) => marker(ControlType::Commit, producer_id).unwrap(),
            What::Abort(producer_id) => marker(ControlType::Abort, producer_id).unwrap(),
        };
        let mut bytes = BytesMut::from(&bytes[..]);
        stamp(&mut bytes, base_offset, 1).unwrap();
        let batch = RecordBatch::parse(bytes.freeze()).unwrap();
        self.written.push(Written {
            what,
            base_offset,
            end_offset: batch.header().next_offset(),
        });
        batch
    }

    /// All transactions, in the order of their ends, the open ones last.
    fn transactions(&self) -> Vec<Transaction> {
        let (mut open, mut ended): (Vec<Transaction>, Vec<Transaction>) = (vec![], vec![]);
        for written in &self.written {
            let (producer_id, end) = match written.what {
                What::Plain => continue,
                What::Data(producer_id) => (producer_id, None),
                What::Commit(producer_id) => (producer_id, Some(true)),
                What::Abort(producer_id) => (producer_id, Some(false)),
            };
            let at = open.iter().position(|open| open.producer_id == producer_id);
            match (end, at) {
                (None, None) => open.push(Transaction {
                    producer_id,
                    first_offset: written.base_offset,
                    end: None,
                }),
                (Some(commits), Some(at)) => {
                    let end = Some((written.base_offset, commits));
                    ended.push(Transaction {
                        end,
                        ..open.remove(at)
                    });
                }
                (None, Some(_)) | (Some(_), None) => {}
            }
        }
        ended.extend(open);
        ended
    }

    /// Producer and first offset of the aborted ones with an offset in `[from, to)`.
    fn aborted(&self, from: i64, to: i64) -> Vec<(i64, i64)> {
        let all = self.transactions().into_iter();
        let overlapping = all.filter(|transaction| {
            let last = transaction.end.filter(|(_, commits)| !commits);
            last.is_some_and(|(last, _)| last >= from) && transaction.first_offset < to
        });
        overlapping
            .map(|transaction| (transaction.producer_id, transaction.first_offset))
            .collect()
    }

    /// Returns the start of the first open transaction, counting only data at or after `log_start`.
    fn open_from(&self, log_start: i64) -> Option<i64> {
        let all = self.transactions().into_iter();
        let open = all.filter(|transaction| transaction.end.is_none());
        let firsts = open.filter_map(|open| {
            let its = |written: &&Written| {
                written.what == What::Data(open.producer_id)
                    && written.base_offset >= open.first_offset.max(log_start)
            };
            self.written.iter().find(its).map(|first| first.base_offset)
        });
        firsts.min()
    }

    /// Returns true if the batch at an offset is of an aborted transaction.
    fn is_aborted(&self, written: &Written) -> bool {
        let What::Data(producer_id) = written.what else {
            return false;
        };
        self.transactions().iter().any(|transaction| {
            let at = written.base_offset;
            transaction.producer_id == producer_id
                && transaction.first_offset <= at
                && transaction
                    .end
                    .is_some_and(|(end, commits)| !commits && at < end)
        })
    }
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1_000,
        index_interval_bytes: 200,
        deletes: false,
        ..LogConfig::default()
    }
}

fn append(log: &mut PartitionLog, source: &mut Source, script: &[What]) {
    let batches: Vec<RecordBatch> = script.iter().map(|what| source.next(*what)).collect();
    log.append_replicated(&batches, 0).unwrap();
    log.advance_high_watermark();
}

fn named(aborted: &[AbortedTransaction]) -> Vec<(i64, i64)> {
    let named = aborted.iter();
    named
        .map(|aborted| (aborted.producer_id, aborted.first_offset))
        .collect()
}

/// Checks that the log agrees with the source for every range.
fn check(log: &PartitionLog, source: &Source) {
    let reader = log.reader();
    let offsets = reader.offsets();
    assert_eq!(offsets, log.offsets());
    assert_eq!(offsets.log_end, source.end());
    let expected = source.open_from(0).unwrap_or_else(|| source.end());
    assert_eq!(offsets.last_stable, expected);
    for from in &source.written {
        for to in &source.written {
            if to.end_offset > offsets.last_stable || to.end_offset <= from.base_offset {
                continue;
            }
            let aborted = reader.aborted_transactions(from.base_offset, to.end_offset);
            assert_eq!(
                named(&aborted.unwrap()),
                source.aborted(from.base_offset, to.end_offset),
                "[{}, {})",
                from.base_offset,
                to.end_offset
            );
        }
    }
}

/// Parses a script: `7d` is data of producer 7, `7C` and `7A` are its markers, and `-` is a batch without a
/// producer.
fn script(text: &str) -> Vec<What> {
    let what = |word: &str| {
        let Some((producer, kind)) = word.split_at_checked(1).filter(|(at, _)| *at != "-") else {
            return What::Plain;
        };
        let producer = producer.parse().unwrap();
        match kind {
            "d" => What::Data(producer),
            "C" => What::Commit(producer),
            _ => What::Abort(producer),
        }
    };
    text.split_whitespace().map(what).collect()
}

/// Script, last stable offset, aborted: producer and first offset.
type Row<'a> = (&'a str, i64, &'a [(i64, i64)]);

#[test]
fn open_and_aborted_transactions_are_reported_over_rolls_stops_and_kills() {
    let table: [Row<'_>; 9] = [
        ("- -", 6, &[]),
        ("- 7d", 3, &[]),
        ("7d 7C", 4, &[]),
        ("7d - 7A -", 10, &[(7, 0)]),
        ("7d 8d 7A 8d", 3, &[(7, 0)]),
        ("7d 8d 8A 9d 7d 7A 9C", 15, &[(8, 3), (7, 0)]),
        ("7d 7A 7d 7C 7d 7A 7d", 12, &[(7, 0), (7, 8)]),
        ("7A 7d - - - - - - - - 7d 7A", 32, &[(7, 1)]),
        ("7d 8d 9d 9A 8A 7C 8d 8C 9d", 16, &[(9, 6), (8, 3)]),
    ];
    for (text, last_stable, aborted) in table {
        for how in 0..4 {
            let mut fixture = Fixture::new(config());
            let mut log = fixture.create();
            let mut source = Source::default();
            for what in script(text) {
                append(&mut log, &mut source, &[what]);
                log = match how {
                    0 => log,
                    1 => fixture.shutdown_and_reopen(log).0,
                    2 => {
                        drop(log);
                        fixture.kill_and_reopen().0
                    }
                    _ => {
                        log.flush().unwrap();
                        fixture.log_dir().write_checkpoints().unwrap();
                        drop(log);
                        fixture.kill_and_reopen().0
                    }
                };
                check(&log, &source);
            }
            let offsets = log.reader().offsets();
            assert_eq!(offsets.last_stable, last_stable, "{text} ({how})");
            let reported = log.reader().aborted_transactions(0, last_stable).unwrap();
            assert_eq!(named(&reported), aborted, "{text} ({how})");
        }
    }
}

#[test]
fn the_index_has_kafkas_bytes() {
    let fixture = Fixture::new(LogConfig::default());
    let mut log = fixture.create();
    append(&mut log, &mut Source::default(), &script("7d 8d 7A 8A"));
    let index = files(&fixture.partition_dir(), ".txnindex");
    assert_eq!(index.len(), 1);
    let entry = |fields: [i64; 4]| {
        let fields = fields.map(i64::to_be_bytes).concat();
        [&[0, 0][..], &fields].concat()
    };
    // Producer, first offset, marker offset, last stable offset.
    let expected = [entry([7, 0, 6, 3]), entry([8, 3, 7, 8])].concat();
    assert_eq!(std::fs::read(&index[0]).unwrap(), expected);
}

#[test]
fn a_producer_of_an_open_transaction_is_reported_and_does_not_expire() {
    let fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    append(&mut log, &mut source, &script("7d 7A 7d - 8d 8C"));
    log.expire_producers(i64::MAX);
    let known = log.active_producers();
    assert_eq!(known.len(), 1, "{known:?}");
    assert_eq!(
        (known[0].producer_id, known[0].transaction_start),
        (7, Some(4))
    );
    assert_eq!(known[0].coordinator_epoch, COORDINATOR);
    check(&log, &source);
}

#[test]
fn a_marker_above_the_high_watermark_decides_nothing_yet() {
    let fixture = Fixture::new(LogConfig {
        visibility: Visibility::Flushed,
        ..config()
    });
    let mut log = fixture.create();
    let mut source = Source::default();
    append(&mut log, &mut source, &script("7d -"));
    log.flush().unwrap();
    log.advance_high_watermark();
    append(&mut log, &mut source, &script("7A 8d"));
    let offsets = log.reader().offsets();
    assert_eq!((offsets.last_stable, offsets.high_watermark), (0, 6));
    log.flush().unwrap();
    log.advance_high_watermark();
    check(&log, &source);
    assert_eq!(log.reader().offsets().last_stable, 7);
}

#[test]
fn a_transaction_that_began_below_the_log_start_holds_it_there_and_removed_segments_take_theirs() {
    let mut fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    append(
        &mut log,
        &mut source,
        &script("8d 8A - - - 7d - - - - 9d 9A -"),
    );
    let indexes = files(&fixture.partition_dir(), ".txnindex").len();
    assert_eq!(indexes, 2);
    assert_eq!(log.reader().offsets().last_stable, 13);
    log.advance_log_start(20).unwrap();
    assert_eq!(log.reader().offsets().last_stable, 20);
    assert_eq!(files(&fixture.partition_dir(), ".txnindex").len(), 1);
    let gone = log.reader().aborted_transactions(4, 6).unwrap_err();
    assert!(matches!(gone, Error::OffsetOutOfRange { .. }), "{gone:?}");
    // Without a snapshot the transaction would be forgotten, since none of its records remain.
    log.flush().unwrap();
    fixture.log_dir().write_checkpoints().unwrap();
    drop(log);
    let (mut log, _) = fixture.kill_and_reopen();
    append(&mut log, &mut source, &script("7A"));
    let end = source.end();
    assert_eq!(log.reader().offsets().last_stable, end);
    let aborted = log.reader().aborted_transactions(20, end).unwrap();
    assert_eq!(named(&aborted), [(9, 28), (7, 13)]);
}

#[test]
fn a_damaged_index_is_rebuilt() {
    let mut fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    let text = "7d 8d - 7A 7d - - 8A 9d 7A - 9A 7d 7A 8d - 8A";
    append(&mut log, &mut source, &script(text));
    let (mut log, report) = fixture.shutdown_and_reopen(log);
    assert_eq!(report.rebuilt_indexes, 0);
    check(&log, &source);
    let indexes = files(&fixture.partition_dir(), ".txnindex");
    assert!(indexes.len() > 2, "{indexes:?}");
    for index in &indexes {
        let sound = std::fs::read(index).unwrap();
        let mut version = sound.clone();
        version[1] = 1;
        let mut order = sound.clone();
        order[18..26].copy_from_slice(&0_i64.to_be_bytes());
        let mut producer = sound.clone();
        producer[2] = 0x80;
        for damaged in [version, order, producer, sound[..20].to_vec()] {
            fixture.log_dir().shutdown(vec![log], -1).unwrap();
            std::fs::write(index, damaged).unwrap();
            let (reopened, report) = fixture.reopen();
            assert_eq!(report.rebuilt_indexes, 1);
            check(&reopened, &source);
            assert_eq!(std::fs::read(index).unwrap(), sound);
            log = reopened;
        }
    }
}

#[test]
fn an_entry_that_cannot_be_written_takes_the_append_back() {
    let fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    append(&mut log, &mut source, &script("7d 8d"));
    let batches = [source.next(What::Plain), source.next(What::Abort(7))];
    for operation in [Operation::Open, Operation::Write] {
        let full = Fault::once(operation, ".txnindex", io::ErrorKind::StorageFull);
        fixture.disk.inject(full);
        let error = log.append_replicated(&batches, 0).unwrap_err();
        assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
        log.advance_high_watermark();
        let offsets = log.reader().offsets();
        assert_eq!((offsets.last_stable, offsets.log_end), (0, 6));
    }
    log.append_replicated(&batches, 0).unwrap();
    log.advance_high_watermark();
    check(&log, &source);
}

#[test]
fn a_log_that_continues_after_a_gap_leaves_no_transaction_open() {
    let mut fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    append(&mut log, &mut source, &script("7d - 8d"));
    let end = log.log_end_offset();
    let error = log.skip_to(end + 1, 0).unwrap_err();
    assert!(
        matches!(error, Error::Rejected { .. }),
        "space for two markers: {error:?}"
    );
    assert_eq!(log.log_end_offset(), end);
    log.skip_to(end + 50, 0).unwrap();
    log.skip_to(end + 50, 0).unwrap();
    log.advance_high_watermark();
    let ends = |log: &PartitionLog| {
        let offsets = log.reader().offsets();
        (offsets.last_stable, offsets.log_end)
    };
    assert_eq!(ends(&log), (end + 50, end + 50));
    drop(log);
    let (mut log, report) = fixture.kill_and_reopen();
    log.advance_high_watermark();
    assert_eq!((report.cut, ends(&log)), (None, (end + 50, end + 50)));
}

#[test]
fn orphaned_open_transactions_are_aborted() {
    let mut fixture = Fixture::new(config());
    let mut log = fixture.create();
    let mut source = Source::default();
    append(&mut log, &mut source, &script("7d 8d 7C 9d - 8d 7d"));
    assert!(log.has_open_transaction());
    assert_eq!(log.abort_open_transactions(4, 2_000).unwrap(), 3);
    log.advance_high_watermark();
    assert!(!log.has_open_transaction());
    assert_eq!(log.abort_open_transactions(4, 2_000).unwrap(), 0);
    // Mirror the aborts in the source model, ordered by first offset.
    for producer in [8, 9, 7] {
        source.next(What::Abort(producer));
    }
    check(&log, &source);
    assert_eq!(log.leader_epoch(), Some(4));
    log.forget_producers().unwrap();
    drop(log);
    let (log, _) = fixture.kill_and_reopen();
    check(&log, &source);
    assert!(log.active_producers().is_empty());
}

#[test]
fn compaction_drops_aborted_records_and_touches_nothing_undecided() {
    let mut fixture = Fixture::new(LogConfig {
        compacted: true,
        ..config()
    });
    let mut log = fixture.create();
    let mut source = Source::default();
    // Producer 7's last committed record stays although a later one was aborted; 8's marker is in another
    // segment.
    let text = "7d 7C 7d 7A 8d - - 8C - 7d - 7A - - 9d - - - -";
    append(&mut log, &mut source, &script(text));
    let open = log.last_stable_offset();
    compact(&mut log);
    assert!(log.cleaned_to() > 0 && log.cleaned_to() <= open);
    let left: Vec<(What, i32)> = left_of(&log, &source);
    let with_records = left.iter().filter(|(_, records)| *records > 0);
    let data = with_records.filter(|(what, _)| *what == What::Data(7));
    assert_eq!(data.count(), 1, "{left:?}");
    let markers = left
        .iter()
        .filter(|(what, _)| matches!(what, What::Commit(_) | What::Abort(_)));
    assert_eq!(markers.count(), 4, "{left:?}");
    check_compacted(&log, &source);
    let (log, report) = fixture.shutdown_and_reopen(log);
    assert_eq!(report.rebuilt_indexes, 0);
    check_compacted(&log, &source);
    assert_eq!(log.last_stable_offset(), open);
}

#[test]
fn a_marker_goes_a_retention_after_its_last_batch_if_every_replica_has_it() {
    const DAY_MS: i64 = 24 * 3600 * 1000;
    let mut fixture = Fixture::new(LogConfig {
        compacted: true,
        ..config()
    });
    let (mut log, mut source) = (fixture.create(), Source::default());
    append(&mut log, &mut source, &script("7d 7C 7d 7A - - 7d 7C"));
    // The passes remove the batches, give the markers their horizon, wait for it, and wait for the replicas.
    for (now_ms, end, markers) in [
        (0, i64::MAX, 3),
        (0, i64::MAX, 3),
        (DAY_MS - 1, i64::MAX, 3),
        (DAY_MS, 0, 3),
        (DAY_MS, i64::MAX, 1),
    ] {
        append(&mut log, &mut source, &script("- - - - - - -"));
        compact_with(&mut log, now_ms, end);
        let left = left_of(&log, &source);
        let found = left.iter().filter(|(what, records)| {
            matches!(what, What::Commit(_) | What::Abort(_)) && *records > 0
        });
        assert_eq!(found.count(), markers, "{left:?}");
    }
    let (log, _) = fixture.shutdown_and_reopen(log);
    assert_eq!(
        log.reader()
            .aborted_transactions(0, log.log_end_offset())
            .unwrap(),
        []
    );
    assert_eq!(log.last_stable_offset(), log.high_watermark());
}

#[test]
fn a_segment_that_ended_in_a_removed_marker_ends_in_a_plain_batch() {
    let fixture = Fixture::new(LogConfig {
        compacted: true,
        ..config()
    });
    let (mut log, mut source) = (fixture.create(), Source::default());
    // Each producer's last batch and last marker stay, so the segments cannot all merge.
    for producer in 0..60 {
        for _ in 0..2 + producer % 3 {
            append(
                &mut log,
                &mut source,
                &[What::Data(producer), What::Abort(producer)],
            );
        }
    }
    for now_ms in [0, 0, i64::MAX / 2] {
        append(&mut log, &mut source, &script("- - - - - - -"));
        compact_with(&mut log, now_ms, i64::MAX);
    }
    // `left_of` refuses an empty control batch.
    let left = left_of(&log, &source);
    assert!(
        left.iter().any(|left| matches!(left, (What::Abort(_), 0))),
        "{left:?}"
    );
}

fn compact(log: &mut PartitionLog) {
    compact_with(log, 0, 0);
}

fn compact_with(log: &mut PartitionLog, now_ms: i64, markers_below: i64) {
    log.flush().unwrap();
    let limits = CompactionLimits { map_bytes: 1 << 20 };
    let Some(mut compaction) = log.prepare_compaction(now_ms, limits).unwrap() else {
        return;
    };
    compaction.remove_markers_below(markers_below);
    assert!(compaction.index(|| true).unwrap());
    while let Some(segment) = compaction.next_segment().unwrap() {
        assert!(log.swap_in(segment).unwrap());
    }
    log.finish_compaction(&compaction).unwrap();
}

/// Returns the surviving source batches with their record counts.
fn left_of(log: &PartitionLog, source: &Source) -> Vec<(What, i32)> {
    let mut left = Vec::new();
    for (base_offset, bytes) in read_all(&log.reader(), log.log_start_offset()).unwrap() {
        let batch = RecordBatch::parse(bytes).unwrap();
        let its = |written: &&Written| written.base_offset == base_offset;
        let written = source.written.iter().find(its).unwrap();
        let header = batch.header();
        assert!(
            header.records_count > 0 || !header.is_control(),
            "{header:?}"
        );
        left.push((written.what, header.records_count));
    }
    left
}

/// Checks that surviving aborted batches are reported as aborted, and that each key's last committed record
/// remains.
fn check_compacted(log: &PartitionLog, source: &Source) {
    let reader = log.reader();
    let (start, stable) = (log.log_start_offset(), log.last_stable_offset());
    let mut filled = Vec::new();
    for (base_offset, bytes) in read_all(&reader, start).unwrap() {
        let batch = RecordBatch::parse(bytes).unwrap();
        let header = batch.header();
        let its = |written: &&Written| written.base_offset == base_offset;
        let written = source.written.iter().find(its).unwrap();
        if header.records_count == 0 {
            continue;
        }
        filled.push(base_offset);
        if header.next_offset() > stable || base_offset < start {
            continue;
        }
        for from in [start, base_offset] {
            let aborted = reader.aborted_transactions(from, header.next_offset());
            let aborted = AbortedData::new(&aborted.unwrap());
            assert_eq!(
                aborted.holds(header),
                source.is_aborted(written),
                "{written:?}"
            );
        }
    }
    for producer in 0..10 {
        let what = match producer {
            0 => What::Plain,
            producer => What::Data(producer),
        };
        let committed = source.written.iter().rfind(|written| {
            written.what == what && written.end_offset <= stable && !source.is_aborted(written)
        });
        if let Some(last) = committed.filter(|last| last.base_offset >= start) {
            assert!(filled.contains(&last.base_offset), "{last:?}");
        }
    }
    for marker in source.written.iter().filter(|written| {
        matches!(written.what, What::Commit(_) | What::Abort(_)) && written.base_offset >= start
    }) {
        assert!(filled.contains(&marker.base_offset), "{marker:?}");
    }
}

#[derive(Debug, Clone)]
enum Step {
    Append(Vec<What>),
    Flush,
    Checkpoint,
    Truncate(u16),
    Compact,
    Advance(u16),
    Reopen { clean: bool },
    Crash(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let what = prop_oneof![
        2 => Just(What::Plain),
        5 => (1i64..4).prop_map(What::Data),
        1 => (1i64..4).prop_map(What::Commit),
        2 => (1i64..4).prop_map(What::Abort),
    ];
    prop_oneof![
        8 => prop::collection::vec(what, 1..8).prop_map(Step::Append),
        2 => Just(Step::Flush),
        1 => Just(Step::Checkpoint),
        1 => any::<u16>().prop_map(Step::Truncate),
        2 => Just(Step::Compact),
        1 => any::<u16>().prop_map(Step::Advance),
        2 => any::<bool>().prop_map(|clean| Step::Reopen { clean }),
        2 => any::<u64>().prop_map(Step::Crash),
    ]
}

/// Runs the steps; a log is either truncated or compacted.
fn run(steps: &[Step], is_compacted: bool) {
    let mut fixture = Fixture::new(LogConfig {
        compacted: is_compacted,
        ..config()
    });
    let mut log = fixture.create();
    let mut source = Source::default();
    for step in steps {
        match step {
            Step::Append(script) => append(&mut log, &mut source, script),
            Step::Flush => {
                log.flush().unwrap();
            }
            Step::Checkpoint => fixture.log_dir().write_checkpoints().unwrap(),
            Step::Compact if is_compacted => compact(&mut log),
            Step::Truncate(at) if !is_compacted && log.log_start_offset() == 0 => {
                log.truncate_to(i64::from(*at) % (source.end() + 1))
                    .unwrap();
                source.cut(log.log_end_offset());
            }
            Step::Advance(at) if is_compacted => {
                let start = log.log_start_offset();
                let offset = start + i64::from(*at) % (source.end() - start + 1);
                log.advance_log_start(offset).unwrap();
            }
            Step::Compact | Step::Truncate(_) | Step::Advance(_) => {}
            Step::Reopen { clean: true } => log = fixture.shutdown_and_reopen(log).0,
            Step::Reopen { clean: false } => {
                drop(log);
                log = fixture.kill_and_reopen().0;
            }
            Step::Crash(seed) => {
                drop(log);
                fixture.opened = None;
                fixture.disk.crash(&mut numbers(*seed)).unwrap();
                log = fixture.reopen().0;
                source.cut(log.log_end_offset());
                source.from = log.log_end_offset();
            }
        }
        if is_compacted {
            let start = log.log_start_offset();
            let highest = source.open_from(start).unwrap_or_else(|| source.end());
            let lowest = source
                .open_from(0)
                .unwrap_or_else(|| source.end())
                .max(start);
            let stable = log.reader().offsets().last_stable;
            assert!((lowest..=highest.max(start)).contains(&stable), "{stable}");
            check_compacted(&log, &source);
        } else {
            check(&log, &source);
        }
    }
}

#[test]
fn a_torn_entry_is_not_attributed_to_an_earlier_marker() {
    let steps = [
        Step::Append(vec![What::Data(2), What::Plain]),
        Step::Reopen { clean: false },
        Step::Append([vec![What::Abort(2)], vec![What::Plain; 5]].concat()),
        Step::Crash(1_900_618_244_196_083_249),
        Step::Append(vec![What::Plain]),
    ];
    run(&steps, false);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn decided_and_aborted_transactions_are_reported_after_every_crash_and_truncation(
        steps in prop::collection::vec(step(), 1..30)
    ) {
        run(&steps, false);
    }

    #[test]
    fn compaction_preserves_aborted_status_and_committed_records(
        steps in prop::collection::vec(step(), 1..30)
    ) {
        run(&steps, true);
    }
}
