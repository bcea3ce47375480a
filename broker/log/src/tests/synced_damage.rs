//! Tests that corruption in fsynced data does not affect other batches.

use std::fs;

use super::*;
use crate::Error;

const BATCHES: i64 = 14;

/// The value of the record at `offset`.
fn value(offset: i64) -> Vec<u8> {
    format!("{offset}.").repeat(30).into_bytes()
}

fn one(value: &[u8]) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000, Some(b"key"), Some(value), &[]).unwrap();
    RecordBatch::parse(builder.build().unwrap()).unwrap()
}

/// Builds 14 single-record batches, flushed up to `synced`, with a clean or unclean shutdown. Also returns
/// their positions.
fn stopped(clean: bool, synced: i64) -> (Fixture, PathBuf, Vec<usize>) {
    let fixture = Fixture::new(LogConfig {
        index_interval_bytes: 500,
        ..LogConfig::default()
    });
    let mut log = fixture.create();
    for offset in 0..BATCHES {
        log.append_one(&one(&value(offset)), 0, 0).unwrap();
        if offset + 1 == synced {
            log.flush().unwrap();
            fixture.log_dir().write_checkpoints().unwrap();
        }
    }
    if clean {
        fixture.log_dir().shutdown(vec![log], -1).unwrap();
    } else {
        drop(log);
    }
    let mut fixture = fixture;
    fixture.opened = None;
    let segment = files(&fixture.partition_dir(), ".log").remove(0);
    let mut positions = vec![0];
    for batch in batches(fs::read(&segment).unwrap().into()) {
        positions.push(positions.last().unwrap() + batch.unwrap().bytes().len());
    }
    (fixture, segment, positions)
}

/// Returns the first value of the batch read at `offset`, if the batch is intact.
fn read_at(reader: &PartitionReader, offset: i64) -> Option<Vec<u8>> {
    let slice = reader.slice(offset, NO_LIMIT).ok()?;
    let batch = batches(slice.read().ok()?).next()?.ok()?;
    batch.check_crc().ok()?;
    let records = batch.records(1 << 20).ok()?;
    let value = records.iter().next()?.ok()?.value?.to_vec();
    Some(value)
}

fn next_offset(mut log: PartitionLog) -> i64 {
    log.append_one(&one(b"next"), 0, 0).unwrap().base_offset
}

#[test]
fn a_flipped_bit_in_a_header_costs_that_batch_and_no_other() {
    for (clean, synced) in [(true, BATCHES), (false, BATCHES), (false, 10)] {
        let (mut fixture, segment, positions) = stopped(clean, synced);
        let sound = fs::read(&segment).unwrap();
        let state: Vec<(PathBuf, Vec<u8>)> = ["", "my-orders-3"]
            .iter()
            .flat_map(|dir| fs::read_dir(fixture.dir().join(dir)).unwrap())
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_file() && !path.ends_with(".lock"))
            .map(|path| (path.clone(), fs::read(&path).unwrap()))
            .collect();
        // Flip every header bit after a clean shutdown, and every fifth otherwise.
        let step = if clean { 1 } else { 5 };
        for bit in (0..61 * 8).step_by(step) {
            fs::remove_dir_all(fixture.dir()).unwrap();
            fs::create_dir_all(fixture.partition_dir()).unwrap();
            for (path, bytes) in &state {
                fs::write(path, bytes).unwrap();
            }
            let mut bytes = sound.clone();
            bytes[positions[3] + bit / 8] ^= 1 << (bit % 8);
            fs::write(&segment, &bytes).unwrap();
            let (log, report) = fixture.reopen();
            let what = format!("bit {bit}, clean: {clean}, synced: {synced}: {report}");
            assert_eq!((&report.cut, &report.holes), (&None, &vec![]), "{what}");
            assert_eq!(log.log_end_offset(), BATCHES, "{what}");
            assert_eq!(fs::read(&segment).unwrap(), bytes, "{what}");
            let reader = log.reader();
            for offset in (0..BATCHES).filter(|offset| *offset != 3) {
                assert_eq!(
                    read_at(&reader, offset),
                    Some(value(offset)),
                    "{offset}: {what}"
                );
            }
            assert_eq!(next_offset(log), BATCHES, "{what}");
            fixture.opened = None;
        }
    }
}

#[test]
fn the_end_of_what_was_synced_is_set_aside_and_its_offsets_are_not_given_out_again() {
    for clean in [true, false] {
        for from in [0, 3, 13] {
            let (mut fixture, segment, positions) = stopped(clean, BATCHES);
            let mut bytes = fs::read(&segment).unwrap();
            for at in &positions[from..14] {
                bytes[at + 16] ^= 1;
            }
            fs::write(&segment, &bytes).unwrap();
            let (log, report) = fixture.reopen();
            let from = i64::try_from(from).unwrap();
            assert_eq!(report.cut.as_ref().unwrap().at_offset, from, "{report}");
            assert_eq!(report.holes, only(from..BATCHES), "{report}");
            assert_eq!(report.set_aside.len(), 1);
            let start = positions[usize::try_from(from).unwrap()];
            let aside = fs::read(&report.set_aside[0]).unwrap();
            assert_eq!(aside, bytes[start..], "all that was cut off");
            let start = log.log_start_offset();
            let expected: Vec<i64> = (0..from).collect();
            assert_eq!(base_offsets(&log.reader(), start), expected);
            assert_eq!(next_offset(log), BATCHES);
            let (log, report) = fixture.kill_and_reopen();
            assert_eq!((&report.cut, log.log_end_offset()), (&None, BATCHES + 1));
        }
    }
}

#[test]
fn damage_in_the_batch_of_the_last_index_entry_leaves_what_lies_before_it() {
    let batches = usize::try_from(BATCHES).unwrap();
    for clean in [true, false] {
        for from in 0..batches - 1 {
            let (mut fixture, segment, positions) = stopped(clean, BATCHES);
            let mut bytes = fs::read(&segment).unwrap();
            // Its header is valid, so only the next batch reveals the corruption.
            bytes[positions[from] + 70] ^= 1;
            for at in &positions[from + 1..batches] {
                bytes[at + 16] ^= 1;
            }
            fs::write(&segment, &bytes).unwrap();
            // Without it the log's end is known from the batches alone.
            fs::remove_file(fixture.dir().join("recovery-point-offset-checkpoint")).unwrap();
            let (log, report) = fixture.reopen();
            let kept = i64::try_from(from).unwrap();
            let what = format!("from {from}, clean: {clean}: {report}");
            assert_eq!(report.cut.as_ref().unwrap().at_offset, kept, "{what}");
            assert_eq!(log.log_end_offset(), kept, "{what}");
            assert_eq!(next_offset(log), kept, "{what}");
            let (log, report) = fixture.kill_and_reopen();
            assert_eq!((&report.cut, log.log_end_offset()), (&None, kept + 1));
        }
    }
}

#[test]
fn a_segment_that_is_shorter_than_it_was_synced_is_not_filled_up_again() {
    for clean in [true, false] {
        let (mut fixture, segment, positions) = stopped(clean, BATCHES);
        let bytes = fs::read(&segment).unwrap();
        fs::write(&segment, &bytes[..positions[5]]).unwrap();
        let (log, report) = fixture.reopen();
        assert_eq!(report.holes, only(5..BATCHES), "{report}");
        let mut excused = report.clone();
        excused.excuse_gaps();
        assert_eq!(excused.holes, report.holes, "nothing takes the end away");
        assert_eq!(next_offset(log), BATCHES);
    }
}

#[test]
fn damage_that_cannot_be_set_aside_stays_where_it_is() {
    for clean in [true, false] {
        let (mut fixture, segment, positions) = stopped(clean, BATCHES);
        let mut bytes = fs::read(&segment).unwrap();
        bytes[positions[13] + 16] ^= 1;
        fs::write(&segment, &bytes).unwrap();
        fixture.disk.set_space(100);
        let (log, report) = fixture.reopen();
        assert_eq!((&report.cut, &report.set_aside), (&None, &vec![]));
        assert_eq!(report.damaged.len(), 1, "{report}");
        assert_eq!(fs::read(&segment).unwrap(), bytes);
        assert_eq!(files(&fixture.partition_dir(), ".cut").len(), 0);
        assert_eq!(read_at(&log.reader(), 12), Some(value(12)));
        let error = log.reader().slice(13, NO_LIMIT).unwrap_err();
        assert!(matches!(error, Error::Corrupt { .. }), "{error:?}");
        fixture.disk.heal();
        assert_eq!(next_offset(log), BATCHES);
        let (log, _) = fixture.kill_and_reopen();
        assert_eq!(log.log_end_offset(), BATCHES + 1);
    }
}

#[test]
fn a_batch_inside_a_damaged_one_is_not_taken_for_the_next() {
    let fixture = Fixture::small_segments();
    let mut log = fixture.create();
    log.append_one(&one(b"0"), 0, 0).unwrap();
    let mut inner = one(b"inner").bytes().to_vec();
    inner[..8].copy_from_slice(&1_i64.to_be_bytes());
    log.append_one(&one(&inner), 0, 0).unwrap();
    log.append_one(&one(b"2"), 0, 0).unwrap();
    let mut fixture = fixture;
    fixture.log_dir().shutdown(vec![log], -1).unwrap();
    fixture.opened = None;
    let segment = files(&fixture.partition_dir(), ".log").remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    let second = one(b"0").bytes().len();
    bytes[second + 16] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    let (log, report) = fixture.reopen();
    assert_eq!(report.damaged.len(), 1);
    assert!(read_at(&log.reader(), 1).is_none());
    assert_eq!(read_at(&log.reader(), 2), Some(b"2".to_vec()));
}

#[test]
fn a_torn_write_after_damage_is_cut_and_nothing_else() {
    let (mut fixture, segment, positions) = stopped(false, 10);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[positions[3] + 16] ^= 1;
    bytes.truncate(positions[13] + 70);
    fs::write(&segment, &bytes).unwrap();
    let (log, report) = fixture.reopen();
    assert_eq!(report.damaged.len(), 1, "{report}");
    assert_eq!(report.cut.unwrap().at_offset, 13);
    assert_eq!((report.set_aside, report.holes), (vec![], vec![]));
    assert_eq!(read_at(&log.reader(), 4), Some(value(4)));
    assert_eq!(next_offset(log), 13);
}

#[test]
fn a_partition_that_was_elsewhere_at_a_clean_stop_is_recovered() {
    let (mut fixture, segment, positions) = stopped(false, 10);
    let away = fixture.root.path().join("away");
    fs::rename(fixture.partition_dir(), &away).unwrap();
    fixture.open().dir.shutdown(vec![], -1).unwrap();
    fixture.opened = None;
    fs::rename(&away, fixture.partition_dir()).unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    // The corruption is outside the header, so recovery of a trusted segment misses it.
    bytes[positions[12] + 80] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    assert!(fixture.open().clean);
    let (log, report) = fixture.opened.as_mut().unwrap().partitions.remove(0);
    assert_eq!((report.clean, report.batches_scanned), (false, 2));
    assert_eq!(report.cut.unwrap().at_offset, 12);
    assert_eq!(next_offset(log), 12);
}

#[test]
fn the_false_offset_of_a_damaged_batch_ends_no_leader_epoch_past_the_log_end() {
    let fixture = Fixture::new(LogConfig {
        segment_bytes: 1_000,
        ..LogConfig::default()
    });
    let mut log = fixture.create();
    for offset in 0..20 {
        let epoch = i32::from(offset > 0);
        log.append_one(&one(&value(offset)), epoch, 0).unwrap();
    }
    assert!(log.segments() > 2);
    let mut fixture = fixture;
    fixture.log_dir().shutdown(vec![log], -1).unwrap();
    fixture.opened = None;
    let segment = files(&fixture.partition_dir(), ".log").remove(0);
    let mut bytes = fs::read(&segment).unwrap();
    // Corrupt the base offset of the last epoch's first batch, which the checksum does not cover.
    bytes[one(&value(0)).bytes().len() + 6] ^= 4;
    fs::write(&segment, &bytes).unwrap();
    fs::remove_file(fixture.partition_dir().join("leader-epoch-checkpoint")).unwrap();
    let (log, report) = fixture.reopen();
    for epoch in 0..3 {
        let end = log.reader().end_offset_for_leader_epoch(epoch).end_offset;
        assert!(
            end <= log.log_end_offset(),
            "{epoch} ends at {end}: {report}"
        );
    }
}
