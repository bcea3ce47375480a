//! Tests that a full disk rejects only records: derived data stays pending until there is space.

use std::fs;
use std::io;

use super::*;
use crate::Error;
use crate::disk::faulty::{Fault, Operation};

/// A log of 30 batches of 10 records in segments of three, with index entries that wait to be written; not flushed.
fn filled() -> (Fixture, PartitionLog) {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    for i in 0..30 {
        log.append_one(&batch_at(Compression::None, &[i * 5; 10], 100), 3, 0)
            .unwrap();
    }
    log.set_high_watermark(300);
    (fixture, log)
}

/// Every file of a kind that is derived from the records.
fn derived(fixture: &Fixture) -> Vec<PathBuf> {
    let dir = fixture.partition_dir();
    [".index", ".timeindex", ".snapshot", "epoch-checkpoint"]
        .iter()
        .flat_map(|suffix| files(&dir, suffix))
        .collect()
}

fn all_is_there(log: &PartitionLog) {
    let expected: Vec<i64> = (0..30).map(|i| i * 10).collect();
    let reader = log.reader();
    assert_eq!(base_offsets(&reader, 0), expected);
    for i in 0..30 {
        let slice = reader.slice(i * 10 + 3, NO_LIMIT).unwrap();
        assert_eq!(slice.base_offset(), i * 10);
        let found = reader.offset_for_timestamp(i * 5).unwrap().unwrap();
        assert_eq!(found.offset, i * 10);
    }
}

#[test]
fn a_flush_on_a_full_disk_keeps_the_log_and_writes_the_indexes_once_there_is_room() {
    let (mut fixture, mut log) = filled();
    // The indexes of the last segments are still empty files.
    fixture.disk.set_space(0);
    for _ in 0..2 {
        assert_eq!(log.flush().unwrap(), 300);
        assert!(log.roll_if_due(1 << 50).is_ok_and(|rolled| !rolled) || log.segments() > 10);
    }
    assert!(!log.is_offline());
    all_is_there(&log);
    fixture.disk.heal();
    log.flush().unwrap();
    let (log, report) = fixture.shutdown_and_reopen(log);
    assert!(report.clean, "{report}");
    assert_eq!((report.rebuilt_indexes, &report.cut), (0, &None));
    all_is_there(&log);
}

#[test]
fn a_failure_of_an_index_of_any_kind_fails_no_flush() {
    for kind in [io::ErrorKind::StorageFull, io::ErrorKind::Other] {
        for operation in [Operation::Write, Operation::Truncate, Operation::Open] {
            let fixture = Fixture::small_segments();
            let mut log = fixture.create();
            for suffix in ["index", ".snapshot.tmp"] {
                fixture.disk.inject(Fault {
                    times: usize::MAX,
                    ..Fault::once(operation, suffix, kind)
                });
            }
            for i in 0..30 {
                let stamps = [i * 5; 10];
                log.append_one(&batch_at(Compression::None, &stamps, 100), 3, 0)
                    .unwrap();
            }
            assert_eq!(log.flush().unwrap(), 300, "{operation:?}");
            log.truncate_to(295).unwrap();
            assert_eq!(log.log_end_offset(), 290);
            assert!(!log.is_offline(), "{operation:?}");
            drop(log);
            fixture.disk.heal();
            let mut fixture = fixture;
            let (log, report) = fixture.kill_and_reopen();
            assert_eq!((report.cut, log.log_end_offset()), (None, 290));
        }
    }
}

#[test]
fn a_failed_sync_of_an_index_takes_the_log_offline() {
    let (fixture, mut log) = filled();
    fixture
        .disk
        .inject(Fault::once(Operation::Sync, "index", io::ErrorKind::Other));
    let error = log.flush().unwrap_err();
    assert!(matches!(error, Error::Io { .. }), "{error:?}");
    assert!(log.is_offline());
}

#[test]
fn a_start_on_a_full_disk_opens_the_log_and_makes_up_for_it_later() {
    for lost in [false, true] {
        let (mut fixture, mut log) = filled();
        log.flush().unwrap();
        drop(log);
        fixture.opened = None;
        for path in derived(&fixture).into_iter().filter(|_| lost) {
            fs::remove_file(path).unwrap();
        }
        // A torn tail must be truncated even on a full disk.
        let last = files(&fixture.partition_dir(), ".log").pop().unwrap();
        let mut bytes = fs::read(&last).unwrap();
        bytes.extend_from_slice(&[7; 100]);
        fs::write(&last, bytes).unwrap();
        fixture.disk.set_space(0);
        let (mut log, report) = fixture.reopen();
        assert_eq!(report.cut.map(|cut| cut.at_offset), Some(300));
        all_is_there(&log);
        assert_eq!((log.leader_epoch(), log.is_offline()), (Some(3), false));
        assert_eq!(log.flush().unwrap(), 300);
        let error = log.append_one(&batch(1), 3, 0).unwrap_err();
        assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
        fixture.disk.heal();
        assert_eq!(log.append_one(&batch(1), 3, 0).unwrap().base_offset, 300);
        log.truncate_to(300).unwrap();
        let (log, report) = fixture.shutdown_and_reopen(log);
        assert!(report.clean);
        assert_eq!(report.rebuilt_indexes, 0, "{report}");
        all_is_there(&log);
    }
}

#[test]
fn leader_epochs_that_could_not_be_written_are_before_the_next_append() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    for epoch in 0..20 {
        log.append_one(&batch(10), epoch, 0).unwrap();
    }
    fixture.disk.inject(Fault {
        times: usize::MAX,
        ..Fault::once(
            Operation::Open,
            "epoch-checkpoint.tmp",
            io::ErrorKind::StorageFull,
        )
    });
    log.truncate_to(50).unwrap();
    let error = log.append_one(&batch(200), 4, 0).unwrap_err();
    assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
    fixture.disk.heal();
    log.append_one(&batch(200), 4, 0).unwrap();
    drop(log);
    let mut fixture = fixture;
    let (log, _) = fixture.kill_and_reopen();
    assert_eq!((log.log_end_offset(), log.leader_epoch()), (250, Some(4)));
}

fn log_starts(fixture: &Fixture) -> String {
    fs::read_to_string(fixture.dir().join("log-start-offset-checkpoint")).unwrap()
}

#[test]
fn records_are_deleted_on_a_full_disk() {
    for offset in [5, 60, 155, 295, 300] {
        let (fixture, mut log) = filled();
        log.flush().unwrap();
        let bytes = log.size_in_bytes();
        fixture.disk.set_space(0);
        assert_eq!(log.advance_log_start(offset).unwrap(), offset);
        assert_eq!(
            log_starts(&fixture),
            format!("0\n1\nmy-orders 3 {offset}\n")
        );
        assert!(offset < 60 || log.size_in_bytes() < bytes);
        let reserve = fs::metadata(fixture.dir().join(".reserve")).unwrap().len();
        assert!(reserve >= 60 << 10, "the reserve has been refilled");
        // Again and again.
        for offset in offset..=300 {
            log.advance_log_start(offset).unwrap();
        }
        assert_eq!((log.log_start_offset(), log.is_offline()), (300, false));
        assert_eq!(log.size_in_bytes(), 0);
        assert_eq!(log.append_one(&batch(1), 3, 0).unwrap().base_offset, 300);
    }
}

#[test]
fn retention_frees_a_full_disk() {
    let (fixture, mut log) = filled();
    log.set_config(LogConfig {
        retention_bytes: Some(5_000),
        ..fixture.config.clone()
    });
    fixture.disk.set_space(0);
    let deleted = log.delete_old_segments(0).unwrap();
    assert!(deleted.len() > 5);
    assert!(log.size_in_bytes() < 5_000 + 4_000);
    assert_eq!(log.append_one(&batch(10), 3, 0).unwrap().base_offset, 300);
}

#[test]
fn without_the_reserve_a_full_disk_deletes_nothing_and_the_log_stays() {
    let (fixture, mut log) = filled();
    fixture.disk.set_space(0);
    fs::remove_file(fixture.dir().join(".reserve")).unwrap();
    let error = log.advance_log_start(155).unwrap_err();
    assert!(matches!(error, Error::DiskFull { .. }), "{error:?}");
    assert_eq!((log.log_start_offset(), log.is_offline()), (0, false));
    assert_eq!(files(&fixture.dir(), ".tmp").len(), 0);
    all_is_there(&log);
    fixture.disk.heal();
    log.advance_log_start(155).unwrap();
}

#[test]
fn a_crash_in_a_deletion_on_a_full_disk_takes_back_nothing_that_was_acknowledged() {
    use Operation::{Open, Remove, Rename, Sync, SyncDir};
    let steps = [Open, Remove, Rename, Sync, SyncDir];
    for (seed, step) in steps.into_iter().cycle().take(120).enumerate() {
        let (mut fixture, mut log) = filled();
        log.flush().unwrap();
        fixture.log_dir().write_checkpoints().unwrap();
        fixture.disk.set_space(0);
        log.advance_log_start(65).unwrap();
        fixture.disk.inject(Fault {
            after: seed / steps.len() % 12,
            times: usize::MAX,
            ..Fault::once(step, "", io::ErrorKind::Other)
        });
        let offset = if seed % 2 == 0 { 155 } else { 180 };
        let acknowledged = log.advance_log_start(offset).unwrap_or(65);
        drop(log);
        fixture.opened = None;
        fixture.disk.heal();
        let mut numbers = model::numbers(seed as u64);
        fixture.disk.crash(&mut numbers).unwrap();
        let (log, report) = fixture.reopen();
        let log_start = log.log_start_offset();
        assert!(
            log_start >= acknowledged && [65, offset].contains(&log_start),
            "{report}"
        );
        assert_eq!((log.log_end_offset(), &report.holes), (300, &vec![]));
        assert_eq!(base_offsets(&log.reader(), 290), [290]);
    }
}
