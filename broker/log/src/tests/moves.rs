//! Tests of a log that moves to another directory while it changes, and of failures at each step.

use std::io;

use super::compaction::{append, compact, compacted, entries, roll};
use super::model::numbers;
use super::*;
use crate::LogCopy;
use crate::disk::faulty::{Fault, Operation};

/// Two directories of one broker, each on its own disk. The log begins in `source`.
struct TwoDisks {
    source: Fixture,
    target: Fixture,
}

impl TwoDisks {
    fn new(config: &LogConfig) -> Self {
        Self {
            source: Fixture::new(config.clone()),
            target: Fixture::new(config.clone()),
        }
    }

    /// Returns them with a log of several segments, which is synced.
    fn with_records() -> (Self, PartitionLog) {
        let disks = Self::new(&Fixture::small_segments().config);
        let mut log = disks.source.create();
        append_batches(&mut log, 12);
        (disks, log)
    }

    fn begin(&self) -> Result<LogCopy> {
        self.target.log_dir().begin_move(&orders())
    }

    fn finish(&self, copy: &mut LogCopy, log: &mut PartitionLog) -> Result<()> {
        let (source, target) = (self.source.log_dir(), self.target.log_dir());
        target.finish_move(copy, source, log)
    }

    /// Moves the log as the server does. If the process `survives`, it removes the unused files.
    fn move_log(&self, log: &mut PartitionLog, survives: bool) -> Result<()> {
        let mut copy = self.begin()?;
        let moved = copy_round(&mut copy, log).and_then(|()| self.finish(&mut copy, log));
        if survives || moved.is_ok() {
            copy.remove()?;
        }
        moved
    }

    /// Cuts the power, starts again, and returns the only log.
    fn restart(&mut self, seed: u64) -> PartitionLog {
        let mut choose = numbers(seed);
        let mut opened = [&mut self.source, &mut self.target].map(|fixture| {
            fixture.opened = None;
            fixture.disk.heal();
            fixture.disk.crash(&mut choose).unwrap();
            fixture.open();
            fixture.opened.take().unwrap()
        });
        Opened::finish_moves(&mut opened).unwrap();

        let mut logs = Vec::new();
        for (fixture, mut opened) in [&mut self.source, &mut self.target].into_iter().zip(opened) {
            assert!(opened.failed.is_empty(), "{:?}", opened.failed);
            logs.append(&mut opened.partitions);
            fixture.opened = Some(opened);
        }
        assert_eq!(logs.len(), 1, "exactly one directory has the log");
        logs.remove(0).0
    }
}

fn append_batches(log: &mut PartitionLog, count: usize) {
    for _ in 0..count {
        log.append_one(&batch(8), 0, 1_000).unwrap();
    }
    log.advance_high_watermark();
    log.flush().unwrap();
}

fn copy_round(copy: &mut LogCopy, log: &PartitionLog) -> Result<()> {
    copy.plan_round(log)?;
    while copy.step(3_000)?.is_some() {}
    Ok(())
}

fn batches_of(log: &PartitionLog) -> Vec<(i64, Bytes)> {
    read_all(&log.reader(), log.log_start_offset()).unwrap()
}

#[test]
fn a_log_moves_under_its_readers_and_producers() {
    let (mut disks, mut log) = TwoDisks::with_records();
    let reader = log.reader();
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();
    assert_eq!(copy.size_in_bytes(), log.size_in_bytes());

    append_batches(&mut log, 7);
    let first = log.append_one(&sequenced(7, 0, 0, 2), 0, 1_000).unwrap();
    let before = batches_of(&log);
    disks.finish(&mut copy, &mut log).unwrap();
    copy.remove().unwrap();

    assert_eq!(log.dir(), disks.target.partition_dir());
    assert_eq!(files(&disks.source.dir(), "-delete"), [] as [PathBuf; 0]);
    assert_eq!(read_all(&reader, 0).unwrap(), before);
    let retried = log.append_one(&sequenced(7, 0, 0, 2), 0, 1_000).unwrap();
    assert_eq!(retried.base_offset, first.base_offset);

    append_batches(&mut log, 1);
    let after = read_all(&reader, 0).unwrap();
    assert_eq!(after.len(), before.len() + 1);
    drop((log, reader));
    assert_eq!(batches_of(&disks.restart(1)), after);
}

#[test]
fn the_copy_follows_truncation_and_retention() {
    let (mut disks, mut log) = TwoDisks::with_records();
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();

    // The segment gets its old length again, with other records.
    log.truncate_to(88).unwrap();
    let other = batch_at(Compression::None, &[2_000; 8], 100);
    log.append_one(&other, 1, 2_000).unwrap();
    append_batches(&mut log, 5);

    // The first segments vanish in the middle of a round.
    let mut late_copy = disks.begin().unwrap();
    late_copy.plan_round(&log).unwrap();
    log.advance_log_start(72).unwrap();
    assert!(!log.dir().join(format!("{:020}.log", 0)).is_file());
    while late_copy.step(3_000).unwrap().is_some() {}
    late_copy.remove().unwrap();

    let before = batches_of(&log);
    disks.finish(&mut copy, &mut log).unwrap();
    assert_eq!(batches_of(&log), before);
    drop((log, copy));
    let log = disks.restart(1);
    assert_eq!((log.log_start_offset(), batches_of(&log)), (72, before));
    assert_eq!(log.leader_epoch(), Some(1));
}

#[test]
fn a_segment_that_was_emptied_is_empty_in_the_copy_after_two_plans() {
    let (disks, mut log) = TwoDisks::with_records();
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();

    log.truncate_to(log.active().unwrap().base_offset())
        .unwrap();
    let before = batches_of(&log);
    copy.plan_round(&log).unwrap();
    disks.finish(&mut copy, &mut log).unwrap();
    assert_eq!(batches_of(&log), before);
}

#[test]
fn a_copy_that_has_lost_a_segment_never_replaces_the_log() {
    let (disks, mut log) = TwoDisks::with_records();
    let before = batches_of(&log);
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();

    std::fs::remove_file(&files(&copy.dir, ".log")[1]).unwrap();
    disks.finish(&mut copy, &mut log).unwrap_err();
    assert_eq!(log.dir(), disks.source.partition_dir());
    assert_eq!(batches_of(&log), before);
}

#[test]
fn the_copy_follows_compaction() {
    let disks = TwoDisks::new(&compacted());
    let mut log = disks.source.create();
    for value in ["1", "2", "3"] {
        append(&mut log, &[("a", Some(value)), ("b", Some(value))]);
        roll(&mut log);
    }
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();

    compact(&mut log);
    let before = entries(&log);
    assert_eq!(before.len(), 2);
    disks.finish(&mut copy, &mut log).unwrap();
    assert_eq!(entries(&log), before);
}

#[test]
fn a_power_failure_at_each_step_leaves_one_whole_log() {
    use Operation::{Open, Remove, Rename, Sync, SyncDir, Write};

    let mut failures = 0;
    for (operation, on_target) in [Open, Write, Sync, Rename, Remove, SyncDir]
        .into_iter()
        .flat_map(|operation| [(operation, true), (operation, false)])
    {
        for after in 0.. {
            let (mut disks, mut log) = TwoDisks::with_records();
            let before = batches_of(&log);
            let failing = if on_target {
                &disks.target
            } else {
                &disks.source
            };
            failing.disk.inject(Fault {
                after,
                times: usize::MAX,
                ..Fault::once(operation, "", io::ErrorKind::Other)
            });
            let moved = disks.move_log(&mut log, false);

            drop(log);
            let log = disks.restart(failures);
            assert_eq!(batches_of(&log), before, "{operation:?} after {after}");
            if moved.is_ok() {
                assert_eq!(log.dir(), disks.target.partition_dir());
                break;
            }
            failures += 1;
        }
    }
    assert!(failures > 50, "{failures} steps");
}

#[test]
fn a_disk_that_fills_at_any_byte_leaves_the_log_in_service() {
    let mut failures = 0;
    for space in (0..).step_by(250) {
        let (mut disks, mut log) = TwoDisks::with_records();
        disks.target.disk.set_space(space);
        let moved = disks.move_log(&mut log, true);

        disks.target.disk.heal();
        append_batches(&mut log, 1);
        let before = batches_of(&log);
        assert_eq!(before.len(), 13);
        drop(log);
        assert_eq!(batches_of(&disks.restart(space)), before);
        assert!(
            disks
                .target
                .log_dir()
                .interrupted_moves()
                .unwrap()
                .is_empty()
        );
        if moved.is_ok() {
            break;
        }
        failures += 1;
    }
    assert!(failures > 40, "{failures} sizes");
}

#[test]
fn an_interrupted_move_is_found_again_and_trusts_none_of_its_files() {
    let (mut disks, log) = TwoDisks::with_records();
    let mut copy = disks.begin().unwrap();
    copy_round(&mut copy, &log).unwrap();
    std::fs::write(copy.dir.join(format!("{:020}.log", 500)), b"stale").unwrap();
    drop((log, copy));

    let mut log = disks.restart(3);
    let before = batches_of(&log);
    let mut copies = disks.target.log_dir().interrupted_moves().unwrap();
    let mut copy = copies.pop().unwrap();
    assert_eq!((copy.id(), copies.len()), (&orders(), 0));
    disks.finish(&mut copy, &mut log).unwrap();
    assert_eq!(batches_of(&log), before);
}
