//! Tests that recovery reports lost segments, directories and disks, but not intentional deletions.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;

use super::*;
use crate::Error;
use crate::disk::faulty::{Fault, Operation};

/// A log of 30 batches of 10 records in segments of three, flushed and checkpointed.
fn filled() -> (Fixture, PartitionLog) {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    for _ in 0..30 {
        log.append_one(&batch(10), 3, 0).unwrap();
    }
    log.set_high_watermark(300);
    log.flush().unwrap();
    fixture.log_dir().write_checkpoints().unwrap();
    (fixture, log)
}

fn checkpoint(fixture: &Fixture, kind: &str) -> String {
    fs::read_to_string(fixture.dir().join(format!("{kind}-offset-checkpoint"))).unwrap()
}

fn bases(fixture: &Fixture) -> Vec<i64> {
    let logs = files(&fixture.partition_dir(), ".log");
    let base = |path: &PathBuf| path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    logs.iter().map(base).collect()
}

#[test]
fn first_segments_that_are_gone_are_reported_once() {
    for (clean, log_start) in [(true, 0), (false, 0), (true, 15), (false, 15)] {
        let (mut fixture, mut log) = filled();
        log.advance_log_start(log_start).unwrap();
        if clean {
            fixture.log_dir().shutdown(vec![log], -1).unwrap();
        } else {
            drop(log);
        }
        fixture.opened = None;
        for path in &files(&fixture.partition_dir(), ".log")[..2] {
            fs::remove_file(path).unwrap();
        }
        let first = bases(&fixture)[0];
        let (log, report) = fixture.reopen();
        assert_eq!(report.holes, only(log_start..first), "{report}");
        assert_eq!(log.log_start_offset(), first);
        let mut excused = report.clone();
        excused.excuse_gaps();
        assert_eq!(excused.holes, report.holes, "no compaction takes these");
        drop(log);
        let (_, report) = fixture.kill_and_reopen();
        assert_eq!(report.holes, []);
    }
}

#[test]
fn a_directory_without_log_starts_says_nothing_of_its_first_segments() {
    let (mut fixture, log) = filled();
    fixture.log_dir().shutdown(vec![log], -1).unwrap();
    fixture.opened = None;
    fs::write(fixture.dir().join("log-start-offset-checkpoint"), "0\n0\n").unwrap();
    fs::remove_file(&files(&fixture.partition_dir(), ".log")[0]).unwrap();
    let (_, report) = fixture.reopen();
    assert_eq!(report.holes, []);
}

#[test]
fn intended_deletion_is_never_a_hole_after_a_crash_at_any_step() {
    use Operation::{Open, Remove, SyncDir, Write};
    for seed in 0..96_usize {
        let (mut fixture, mut log) = filled();
        log.advance_log_start(100).unwrap();
        fixture.disk.inject(Fault {
            after: seed / 16 * 3,
            times: usize::MAX,
            ..Fault::once(
                [Open, Remove, SyncDir, Write][seed % 4],
                "",
                io::ErrorKind::Other,
            )
        });
        let done = match seed / 4 % 4 {
            0 => log.advance_log_start(200).is_ok(),
            1 => log.truncate_fully_and_start_at(500).is_ok(),
            2 => log.truncate_fully_and_start_at(150).is_ok(),
            _ => log.truncate_fully_and_start_at(50).is_ok(),
        };
        let offsets = log.offsets();
        drop(log);
        fixture.opened = None;
        fixture.disk.heal();
        fixture
            .disk
            .crash(&mut model::numbers(seed as u64))
            .unwrap();
        let (log, report) = fixture.reopen();
        assert_eq!(report.holes, [], "{seed}: {report}");
        if done {
            assert_eq!(log.offsets(), offsets, "{seed}: {report}");
        }
    }
}

#[test]
fn a_link_that_leads_nowhere_is_not_an_absent_segment() {
    for which in [0, 3, 9] {
        let (mut fixture, log) = filled();
        fixture.log_dir().shutdown(vec![log], -1).unwrap();
        fixture.opened = None;
        let victim = files(&fixture.partition_dir(), ".log").remove(which);
        let elsewhere = fixture.root.path().join("elsewhere");
        fs::rename(&victim, &elsewhere).unwrap();
        symlink(fixture.root.path().join("unmounted"), &victim).unwrap();
        let opened = fixture.open();
        assert!(opened.partitions.is_empty());
        let (id, error) = &opened.failed[0];
        assert_eq!(*id, orders());
        let Error::Io { path, .. } = error else {
            panic!("{error:?}")
        };
        assert_eq!(path, &victim);
        fs::remove_file(&victim).unwrap();
        symlink(&elsewhere, &victim).unwrap();
        let (log, report) = fixture.reopen();
        assert_eq!((report.holes, log.log_start_offset()), (vec![], 0));
        assert_eq!(base_offsets(&log.reader(), 0).len(), 30);
    }
}

#[test]
fn partition_state_outlives_a_missing_directory() {
    for link in [false, true] {
        let (mut fixture, log) = filled();
        fixture.log_dir().shutdown(vec![log], -1).unwrap();
        fixture.opened = None;
        let (dir, away) = (fixture.partition_dir(), fixture.root.path().join("away"));
        fs::rename(&dir, &away).unwrap();
        if link {
            symlink(fixture.root.path().join("unmounted"), &dir).unwrap();
        }
        let opened = fixture.open();
        assert!(opened.partitions.is_empty());
        assert_eq!(opened.failed.len(), usize::from(link));
        opened.dir.write_checkpoints().unwrap();
        assert_eq!(
            checkpoint(&fixture, "recovery-point"),
            "0\n1\nmy-orders 3 300\n"
        );
        assert_eq!(checkpoint(&fixture, "log-start"), "0\n1\nmy-orders 3 0\n");
        if link {
            fs::remove_file(&dir).unwrap();
        }
        fs::rename(&away, &dir).unwrap();
        fs::remove_file(&files(&dir, ".log")[0]).unwrap();
        let first = bases(&fixture)[0];
        let (log, report) = fixture.kill_and_reopen();
        assert_eq!((report.recovery_point, report.bytes_scanned), (300, 0));
        assert_eq!(report.holes, only(0..first));
        assert_eq!(log.log_end_offset(), 300);
    }
}

#[test]
fn state_of_a_deleted_partition_is_forgotten() {
    let (mut fixture, log) = filled();
    fixture.disk.inject(Fault::once(
        Operation::Open,
        "recovery-point-offset-checkpoint.tmp",
        io::ErrorKind::Other,
    ));
    fixture.log_dir().delete_partition(log).unwrap_err();
    assert_eq!(files(&fixture.dir(), "-delete").len(), 1);
    fixture.open();
    assert_eq!(checkpoint(&fixture, "recovery-point"), "0\n0\n");
    assert_eq!(checkpoint(&fixture, "log-start"), "0\n0\n");
    let (mut fixture, log) = filled();
    drop(log);
    fixture.opened = None;
    fs::remove_dir_all(fixture.partition_dir()).unwrap();
    fixture.open();
    // A partition recreated while its directory is still missing starts fresh.
    let mut log = fixture.create();
    assert_eq!(log.append_one(&batch(1), 0, 0).unwrap().base_offset, 0);
    drop(log);
    let (log, report) = fixture.kill_and_reopen();
    assert_eq!((log.log_end_offset(), report.holes), (1, vec![]));
}
