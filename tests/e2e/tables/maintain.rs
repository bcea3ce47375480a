//! `logferry maintain` merges and expires, and deletes only what nothing needs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::Tmpfs;

use super::{COMMIT_STEPS, Fixture, KEEP_ONE_SNAPSHOT, MAINTAIN_STEPS, SHORT_LEASE, TABLE};
use crate::harness::{
    Job, Loaded, asleep_at, assert_has, at_time, files_below, now_ms, pause, spawn, wait, wake,
};
use crate::rng::Rng;

const DAY_MS: i64 = 86_400_000;

/// Asserts that each partition is one sorted file, and that no other file is stored.
#[track_caller]
fn assert_merged(table: &Fixture) {
    let files = table.ask(&json!(["files"]));
    let files = files.as_array().unwrap();
    let partitions: std::collections::BTreeSet<_> = files
        .iter()
        .map(|file| file["partition"].to_string())
        .collect();
    assert!(files.iter().all(|file| file["sorted"] == true), "{files:?}");
    assert_eq!([files.len(), table.stored_files()], [partitions.len(); 2]);
}

#[test]
fn young_runs_wait_and_older_ones_are_merged_once() {
    let mut table = Fixture::new("[iceberg]\n");
    table.load_runs(3);
    assert_eq!(table.run("maintain", &[]).expect(0).json["merged_files"], 0);
    let in_days = |days: u8, more: &[&str]| {
        Loaded::from(
            at_time(&format!("{days} days"), &table.command("maintain", more))
                .output()
                .unwrap(),
        )
        .expect(0)
        .json
    };
    let before = files_below(Path::new(&table.job.dataset));
    assert_eq!(in_days(2, &["--dry-run"])["merged_files"], 4);
    assert_eq!(files_below(Path::new(&table.job.dataset)), before);
    let merged = in_days(2, &[]);
    assert_eq!(
        [
            &merged["merged_files"],
            &merged["written_files"],
            &merged["expired_snapshots"]
        ],
        [4, 2, 0]
    );
    assert_eq!(table.stored_files(), 6);
    assert_ne!(in_days(8, &[])["expired_snapshots"], 0);
    assert_merged(&table);
    let again = in_days(8, &[]);
    assert_eq!(
        [
            &again["merged_files"],
            &again["merged_manifests"],
            &again["deleted_files"]
        ],
        [0; 3]
    );
    table.prove("after merging");
}

#[test]
fn a_maintenance_that_is_killed_or_paused_at_any_step_loses_nothing_and_leaves_nothing() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}"));
    for step in [COMMIT_STEPS, MAINTAIN_STEPS].concat() {
        table.load_runs(2);
        table.kill_at(step, "maintain", &KEEP_ONE_SNAPSHOT);
        table.prove(step);
        table.load_runs(2);
        let sleeper = asleep_at(table.command("maintain", &KEEP_ONE_SNAPSHOT), step);
        pause(Duration::from_millis(350));
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        let woken = wake(sleeper);
        assert!(matches!(woken.code, 0 | 75), "{step}: {woken:?}");
    }
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("at the end");
    assert_merged(&table);
    let metadata = files_below(&Path::new(&table.table[1]).join("metadata"));
    assert!(
        metadata
            .iter()
            .filter(|file| file.to_string_lossy().ends_with(".avro"))
            .count()
            <= 5,
        "{metadata:?}"
    );
}

#[test]
fn a_paused_merge_whose_files_were_swept_cannot_commit_them() {
    let mut table = Fixture::new(&format!("{SHORT_LEASE}{TABLE}"));
    table.load_runs(3);
    let sleeper = asleep_at(table.command("maintain", &[]), "table.before_commit");
    pause(Duration::from_millis(350));
    // This maintenance merges nothing, so the sleeper's inputs stay live.
    let mut sweep = table.command("maintain", &[]);
    let swept = Loaded::from(
        sweep
            .env("LOGFERRY__JOB__ICEBERG__MIN_AGE", "1d")
            .output()
            .unwrap(),
    )
    .expect(0);
    assert_ne!(swept.json["deleted_files"], 0);
    wake(sleeper).expect(75);
    table.prove("after the sleeper");
}

#[test]
fn two_at_once_beside_a_load_merge_each_file_once() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(6);
    table.add();
    let commands = [
        table.command("maintain", &KEEP_ONE_SNAPSHOT),
        table.command("maintain", &KEEP_ONE_SNAPSHOT),
        table.job.load_command(&[]),
    ];
    for running in commands.map(spawn) {
        Loaded::from(wait(running, Duration::from_secs(120))).expect(0);
    }
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.prove("after both");
    assert_merged(&table);
}

#[test]
fn rows_and_rejected_records_expire_by_keep_when_a_load_maintains() {
    let records = "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n";
    let table = Fixture::new(&format!(
        "{records}{TABLE}keep = '30d'\nmaintain_every = '1d'\n"
    ));
    let record = |n: i64, days_ago: Option<i64>| json!({"n": n, "ts": days_ago.map(|days| now_ms() - days * DAY_MS)});
    table.broker.add(&[
        record(0, Some(20)),
        record(1, Some(0)),
        record(2, None),
        json!({"n": "bad"}),
    ]);
    assert!(
        !table
            .job
            .prints("load", &["--create"])
            .contains("maintained")
    );
    assert!(
        Path::new(&table.job.dataset)
            .join(".logferry/maintained")
            .try_exists()
            .unwrap()
    );
    let in_days = |days: u8| {
        String::from_utf8(
            at_time(&format!("{days} days"), &table.job.command("load"))
                .output()
                .unwrap()
                .stdout,
        )
        .unwrap()
    };
    assert_has(&in_days(15), "expired 1 row");
    assert_eq!(
        (
            table.numbers(),
            table.job.prints("files", &["--rejected"]).lines().count()
        ),
        (vec![1, 2], 1)
    );
    assert_has(&in_days(40), "expired 1 row");
    assert_eq!(
        (table.numbers(), table.job.prints("files", &["--rejected"])),
        (vec![2], String::new())
    );
    let report = table.job.verify();
    assert_eq!(
        [&report["table"]["expired_rows"], &report["pruned_files"]],
        [2, 1]
    );
}

/// Loads two runs of one hour, whose text does not compress and whose times are in no order.
fn load_large_runs(table: &mut Fixture, rows: u64, text_bytes: usize) {
    let (mut random, hour_ms) = (Rng(1), now_ms() / 3_600_000 * 3_600_000);
    for _ in 0..2 {
        let record = |n: u64| {
            let name: String = (0..text_bytes / 16)
                .map(|_| format!("{:016x}", random.next()))
                .collect();
            json!({"n": n, "name": name, "ts": hour_ms + random.below(100).cast_signed()})
        };
        table.broker.add(
            &(table.records..table.records + rows)
                .map(record)
                .collect::<Vec<Value>>(),
        );
        table.records += rows;
        table.job.load().expect(0);
    }
}

#[test]
fn rows_that_exceed_the_memory_are_sorted_on_disk() {
    let mut table = Fixture::new(&format!("[engine]\nmemory = '64MiB'\n{TABLE}"));
    load_large_runs(&mut table, 1_200, 16_000);
    let spill_dir = table.job.dir.path().join("spill");
    table
        .job
        .edit("[engine]", &format!("[engine]\nspill_dir = {spill_dir:?}"));
    table
        .run("maintain", &[])
        .expect(69)
        .says(&["create that directory"]);
    fs::create_dir(spill_dir).unwrap();
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_merged(&table);
    table.prove("after merging");
}

#[test]
fn a_full_disk_in_mid_merge_changes_nothing() {
    let (disk, mut table) = (Tmpfs::mount(4 << 20).unwrap(), Fixture::new(""));
    let dataset = format!("{}/dataset", disk.path().display());
    table.table[1] = format!("{dataset}/_iceberg");
    table.job = Job::at(
        tempfile::TempDir::new().unwrap(),
        &table.broker.address,
        &["t"],
        dataset,
        TABLE,
    );
    load_large_runs(&mut table, 500, 1_600);
    let ballast = disk.path().join("ballast");
    fs::write(&ballast, vec![1; 2_700_000]).unwrap();
    table.run("maintain", &[]).expect(69).says(&["space"]);
    assert_eq!(table.stored_files(), 2);
    table.prove("on the full disk");
    fs::remove_file(ballast).unwrap();
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_merged(&table);
}

#[test]
fn a_file_that_gets_its_name_after_the_sweeps_listing_stays() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    table.run("maintain", &[]).expect(0);
    let merged = files_below(&Path::new(&table.job.dataset).join("_iceberg/data")).remove(0);
    let unfinished = merged.with_extension("part");
    fs::rename(&merged, &unfinished).unwrap();
    let sweep = asleep_at(table.command("maintain", &[]), "sweep.listed");
    fs::rename(&unfinished, &merged).unwrap();
    wake(sweep).expect(0);
    table.prove("after the sweep");
}

#[test]
fn a_damaged_file_is_never_copied_and_a_rewind_replaces_its_rows() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    for directory in ["run=000001/_table", "_iceberg/data"] {
        let files = files_below(&Path::new(&table.job.dataset).join(directory));
        super::damage(&files[0]);
        assert_has(
            &table.job.verify_report().1["problems"].to_string(),
            "checksum",
        );
        table
            .run("erase", &["--field=n", "--value=-1", "--execute"])
            .expect(65)
            .says(&["checksum", "delete the damaged"]);
        if directory.starts_with("run") {
            table
                .run("maintain", &KEEP_ONE_SNAPSHOT)
                .expect(65)
                .says(&["checksum"]);
        }
        fs::remove_file(&files[0]).unwrap();
        table.run("rewind", &["--to", "0"]).expect(0);
        table.job.load().expect(0);
        table.prove(directory);
        table.load_runs(1);
        // A late row gives the first hour a second file.
        table
            .broker
            .add(&[json!({"n": table.records, "ts": table.ask(&json!(["select", ["ts"]]))[0][0]})]);
        table.records += 1;
        table.job.load().expect(0);
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    }
}

#[test]
fn a_rewind_gives_up_no_row_of_the_runs_that_stay_unless_it_is_told_to() {
    for advice in ["restore", "--to 0", "--accept-table"] {
        let mut table = Fixture::new(TABLE);
        table.load_runs(2);
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        let merged = files_below(&Path::new(&table.job.dataset).join("_iceberg/data")).remove(0);
        let backup = fs::read(&merged).unwrap();
        fs::remove_file(&merged).unwrap();
        let shown = table.run("rewind", &["--to", "1", "--dry-run"]).expect(0);
        assert_has(&shown.stderr, "stops the table");
        table.run("rewind", &["--to", "1"]).expect(76).says(&[
            "is missing",
            "rows of run=000001",
            advice,
        ]);
        match advice {
            "restore" => fs::write(&merged, backup).unwrap(),
            "--to 0" => drop(table.run("rewind", &["--to", "0"]).expect(0)),
            _ => drop(table.job.load_with(&[advice]).expect(0)),
        }
        table.job.load().expect(0);
        let given_up = if advice == "--accept-table" { 6 } else { 0 };
        assert_eq!(table.numbers(), Vec::from_iter(given_up..12), "{advice}");
        assert_eq!(table.job.verify()["table"]["deleted_rows"], given_up);
    }
}

#[test]
fn a_plain_dataset_is_told_its_ways_out() {
    let mut plain = Fixture::new("");
    plain.load_runs(1);
    plain.run("maintain", &[]).expect(2).says(&[
        "plain dataset",
        "logferry convert",
        "prune --before",
    ]);
    plain.job.edit("[schema]", "[iceberg]\n[schema]");
    plain
        .job
        .load()
        .expect(2)
        .says(&["logferry convert JOB --from"]);
}

#[test]
fn every_destructive_command_takes_both_modes() {
    for (settings, line) in [
        ("", "prune --keep-runs 1"),
        ("", "prune --older-than 0s"),
        ("", "prune --before 2200-01-01"),
        ("", "rewind --to 1"),
        ("", "erase --field n --value 1"),
        (TABLE, "maintain --snapshot-age 0s"),
    ] {
        let mut data = Fixture::new(settings);
        data.load_runs(2);
        let words: Vec<_> = line.split(' ').collect();
        let run = |modes: &[&str]| data.run(words[0], &[&words[1..], modes].concat());
        let state = || (data.stored_files(), data.stored_numbers());
        let before = state();
        run(&["--dry-run", "--execute"]).expect(2);
        assert_eq!(run(&["--dry-run"]).expect(0).json["dry_run"], true);
        assert_eq!(state(), before, "{line}");
        assert_eq!(run(&["--execute"]).expect(0).json["dry_run"], false);
        assert_ne!(state(), before, "{line}");
        for (mode, code) in [("--dry-run", 0), ("--execute", 0), ("--dry-run", 2)] {
            let deleted = data.broker.topics(&["delete", "t", mode]);
            assert_eq!(deleted.status.code(), Some(code), "{mode}");
        }
    }
}

#[test]
fn a_location_with_a_placeholder_prunes_nothing() {
    let mut data = Fixture::new("");
    data.load_runs(2);
    let mut prune = crate::harness::logferry();
    prune
        .args(["prune", "--keep-runs", "1", "--dataset"])
        .arg(data.job.dir.path().join("{topic}"));
    assert_eq!(prune.output().unwrap().status.code(), Some(2));
    assert_eq!(data.stored_numbers().len(), 12);
}
