//! Packs of two runs. Each rule is in docs/internals/pack-protocol.md, and `model` shows what breaks without it.

mod model;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use test_support::{S3Kind, S3Server, releases};

use super::current::{CURRENT, row};
use super::{CONFIRM_STEP, Fixture, KEEP_ONE_SNAPSHOT, PACK_STEPS, TABLE};
use crate::harness::{Job, Loaded, asleep_at, assert_has, files_below, list, wait_asleep, wake};

/// All files of its runs are merged, because it has one partition.
fn packed(more: &str) -> Fixture {
    Fixture::new(&format!(
        "{TABLE}pack_runs = 2\n[grouping]\nevent_time = ['ts']\nkeys = []\n{more}"
    ))
}

impl Fixture {
    fn maintain_now(&self) -> Loaded {
        self.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0)
    }

    /// Loads so many runs, and frees all names that can be freed.
    fn load_and_pack(&mut self, runs: usize) {
        self.load_runs(runs - 1);
        self.maintain_now();
        self.load_runs(1);
        self.maintain_now();
    }

    fn named_runs(&self) -> Vec<u64> {
        let names = list(Path::new(&self.job.dataset));
        names
            .iter()
            .filter_map(|name| name.strip_prefix("run=")?.parse().ok())
            .collect()
    }

    fn first_pack(&self) -> PathBuf {
        Path::new(&self.job.dataset).join(".logferry/packs/000002-000003")
    }
}

#[test]
fn only_names_after_the_first_packing_run_are_freed_and_all_commands_see_their_runs() {
    let mut table = packed("");
    table.job.edit("pack_runs = 2", "pack_runs = 0");
    table.load_runs(2);
    table.job.edit("pack_runs = 0", "pack_runs = 2");
    table.load_runs(1);
    // The dataset remembers it.
    table.job.edit("pack_runs = 2", "");
    table.load_and_pack(7);
    assert_eq!(table.named_runs(), [1, 2, 3, 8, 9, 10]);
    table.prove("packed");
    assert_eq!(table.job.status()["runs"], 10);
    assert_eq!(table.job.prints("history", &["--json"]).lines().count(), 10);
    fs::remove_file(format!("{}/.logferry/summary.json", table.job.dataset)).unwrap();
    assert_eq!(table.stored_numbers().len(), 60);

    table.run("rewind", &["--to", "2"]).expect(0);
    assert_eq!(table.job.verify()["rewound_runs"], 8);
    table.load_and_pack(3);
    assert_eq!(table.named_runs(), [1, 2, 3, 12, 13, 14]);
    table.prove("rewound");

    table
        .run("erase", &["--field=n", "--value=20", "--execute"])
        .expect(0);
    assert_eq!(table.job.verify()["table"]["erased_rows"], 1);
    let plain = Job::new(&table.broker.address, "t", "");
    plain
        .run("convert", &["--reshape", "--from", &table.job.dataset])
        .expect(0);
    table.add();
    assert!(plain.load().expect(0).manifest()["packing"].is_null());
    assert_eq!(plain.coordinates().0 as u64, table.records - 1);
}

#[test]
fn a_run_keeps_its_name_while_it_has_rejected_records() {
    let mut table = packed("[quarantine]\n[records]\nmisfits = 'bad'\n");
    table.load_runs(1);
    table
        .broker
        .add(&[json!({"name": "no number", "ts": crate::harness::now_ms()})]);
    table.add().load();
    table.load_and_pack(4);
    assert_eq!(table.named_runs(), [1, 2, 4, 5, 6]);
    table.job.edit(", nullable=false", "");
    assert_eq!(table.run("retry", &[]).expect(0).json["counts"]["rows"], 1);
    assert_eq!(table.job.verify()["table"]["rows"], 37);
}

#[test]
fn a_packing_that_is_killed_at_any_step_loses_no_run() {
    let mut table = packed("");
    table.load_runs(4);
    for step in PACK_STEPS {
        table.load_runs(1);
        table.kill_at(step, "maintain", &KEEP_ONE_SNAPSHOT);
        assert_eq!(table.job.rows(), table.records, "{step}");
    }
    table.load_and_pack(1);
    assert_eq!(table.named_runs(), [1, 6, 7, 8]);
    assert_eq!(list(table.first_pack().parent().unwrap()).len(), 2);
}

/// The first load wakes before its claim, and the second after a claim that has succeeded.
fn pause_loads_across_a_packing(table: &mut Fixture) {
    table.load_runs(1);
    let late = asleep_at(table.add().load_command(&[]), "publish.before");
    let winner = asleep_at(table.job.load_command(&[]), CONFIRM_STEP);
    table.load_and_pack(4);
    wake(late).expect(75).says(&["packed meanwhile"]);
    assert_eq!(wake(winner).expect(0).json["run"], 2);
    table.prove("after the pauses");
}

#[test]
fn loads_that_are_paused_across_a_packing_report_their_true_outcomes() {
    let mut table = packed("");
    pause_loads_across_a_packing(&mut table);
    assert_eq!(table.named_runs(), [1, 4, 5, 6]);
}

mod buckets {
    use super::*;

    #[test]
    fn a_paused_load_cannot_publish_under_a_freed_key() {
        let server = S3Server::start(S3Kind::Minio).unwrap();
        pause_loads_across_a_packing(&mut packed("").in_bucket(&server, "packed"));
        let keys = server.keys().unwrap();
        assert_eq!(
            keys.iter()
                .filter(|key| key.ends_with("/_manifest.json"))
                .count(),
            4
        );
    }
}

#[test]
fn no_reader_and_no_late_packer_takes_a_stray_and_an_erasure_deletes_it() {
    let mut table = packed("");
    table.load_runs(1);
    let mut load = table.add().load_command(&[]);
    load.env(
        "FAILPOINTS",
        format!("publish.before=1*return(stop);{CONFIRM_STEP}=return(kill)"),
    );
    let late = crate::harness::spawn(load);
    wait_asleep(&late);
    table.load_runs(4);
    let packer = asleep_at(table.command("maintain", &[]), "pack.collected");
    table.load_and_pack(1);
    let history = table.job.prints("history", &["--json"]);
    let written = table.first_pack().metadata().unwrap().modified().unwrap();
    wake(late).expect(-1);
    wake(packer).expect(0);
    assert_eq!(
        table.first_pack().metadata().unwrap().modified().unwrap(),
        written
    );
    assert_eq!(table.named_runs(), [1, 2, 4, 5, 6]);
    assert_eq!(table.job.prints("history", &["--json"]), history);
    table.prove("beside a stray");
    table
        .run("erase", &["--field=n", "--value=7", "--execute"])
        .expect(0);
    assert_eq!(table.named_runs(), [1, 4, 5, 6]);
}

#[test]
fn loads_go_on_after_a_damaged_pack_and_its_runs_can_be_given_up() {
    let mut table = packed("");
    table.load_and_pack(6);
    fs::write(table.first_pack(), "damaged").unwrap();
    table.load_and_pack(2);
    let (code, report) = table.job.verify_report();
    assert_ne!(code, 0);
    assert_has(
        &report["problems"][0].to_string(),
        "move it out of the dataset",
    );
    fs::remove_file(table.first_pack()).unwrap();
    assert_has(
        &table.job.verify_report().1["problems"][0].to_string(),
        "is missing",
    );
    table.run("prune", &["--missing", "--execute"]).expect(0);
    table.load_and_pack(2);
    assert_eq!(table.named_runs(), [1, 8, 9, 10]);
    assert_eq!(table.job.verify()["given_up_runs"], 2);
    assert_eq!(table.stored_numbers(), Vec::from_iter(0..60));
}

#[test]
fn a_freed_name_does_not_count_while_its_pack_is_lost() {
    let mut table = packed("");
    table.load_runs(1);
    let late = asleep_at(table.add().load_command(&[]), "publish.before");
    table.load_and_pack(5);
    fs::remove_file(table.first_pack()).unwrap();
    wake(late).says(&["the pack of this run is missing"]);
}

#[test]
fn a_current_table_merges_its_small_files_and_is_rebuilt_from_packs() {
    let table = Fixture::new(&format!(
        "{TABLE}pack_runs = 2\nmaintain_runs = 100\n{CURRENT}"
    ));
    for id in 0..17 {
        table.load_keyed(&[row(id, "kept"), row(100, &id.to_string())]);
    }
    assert_eq!(
        table.run("maintain", &["--dry-run"]).json["current"]["merged_files"],
        2
    );
    table.maintain_now();
    table.load_keyed(&[row(0, "changed")]);
    table.maintain_now();
    assert!(table.named_runs().len() < 8);
    table.run("maintain", &["--rebuild-current"]).expect(0);
    assert_eq!(table.job.verify()["current"]["rows"], 18);
}

#[test]
#[ignore = "Release 0.9.0, which the test builds, refuses a table with packs. Run: tests/long packs"]
fn long_packs_are_refused_by_release_0_9() {
    let earlier = releases::binary(releases::V0_9).unwrap();
    let mut table = packed("");
    table.load_and_pack(6);
    table.add().edit("pack_runs = 2", "");
    let contents = || {
        // A load notes its failure for `status`.
        let files = files_below(Path::new(&table.job.dataset))
            .into_iter()
            .filter(|file| !file.ends_with("failed"));
        BTreeMap::from_iter(files.map(|file| (file.clone(), fs::read(file).unwrap())))
    };
    let before = contents();
    for arguments in [
        "load",
        "maintain",
        "rewind --to=1",
        "retry",
        "erase --field=n --value=1 --execute",
        "prune --missing --execute",
    ] {
        let output = Command::new(&earlier)
            .args(arguments.split(' '))
            .arg(&table.job.file)
            .output()
            .unwrap();
        Loaded::from(output).says(&["requires the feature `packs`"]);
        assert!(contents() == before, "{arguments}");
    }
}
