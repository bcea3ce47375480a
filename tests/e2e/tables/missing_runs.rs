//! `logferry prune --missing` makes a dataset that has lost runs usable again, whichever runs they were.

use std::ops::Range;
use std::path::Path;

use serde_json::json;

use super::{Fixture, PLACEHOLDER_STEP, SHORT_LEASE, TABLE};
use crate::harness::{Job, Loaded, assert_has, events};

const GIVE_UP: [&str; 2] = ["--missing", "--execute"];

/// A plain dataset, a table, and a table whose runs are merged before they are lost.
fn each_kind(test: impl Fn(Fixture, bool)) {
    for (table, merges) in [("", false), (TABLE, false), (TABLE, true)] {
        test(Fixture::new(&format!("{SHORT_LEASE}{table}")), merges);
    }
}

impl Fixture {
    fn lose(&self, merges: bool, runs: &[u64]) {
        if merges {
            self.run("maintain", &[]).expect(0);
        }
        for run in runs {
            std::fs::remove_dir_all(Path::new(&self.job.dataset).join(format!("run={run:06}")))
                .unwrap();
        }
        assert_has(
            &self.run("verify", &[]).expect(65).json.to_string(),
            "prune JOB --missing",
        );
    }

    #[track_caller]
    fn holds(&self, numbers: Range<u64>, given_up_runs: u64) {
        assert_eq!(self.job.verify()["given_up_runs"], given_up_runs);
        assert_eq!(self.stored_numbers(), Vec::from_iter(numbers));
    }
}

#[test]
fn older_runs_are_given_up_once_it_is_confirmed_and_a_rewind_loads_them_again() {
    each_kind(|mut fixture, merges| {
        fixture.load_runs(6);
        fixture.lose(merges, &[1, 3, 4]);
        let erasure = ["--field", "n", "--value", "35", "--execute"];
        fixture
            .run("erase", &erasure)
            .expect(65)
            .says(&["prune JOB --missing"]);
        let shown = fixture.run("prune", &["--missing"]).expect(0).json;
        assert_eq!(shown["runs"], json!([1, 3, 4]));
        fixture.run("verify", &[]).expect(65);

        fixture.kill_at(PLACEHOLDER_STEP, "prune", &GIVE_UP);
        fixture.run("prune", &GIVE_UP).expect(0);
        assert_eq!(fixture.job.verify()["given_up_runs"], 3);
        fixture.run("erase", &erasure).expect(0);
        let left = fixture.stored_numbers();
        assert!((6..12).chain(24..35).all(|n| left.contains(&n)), "{left:?}");
        assert_eq!(left.len() > 17, merges, "{left:?}");

        fixture
            .run("rewind", &["--to", "4", "--allow-erased"])
            .expect(0);
        fixture.load_runs(1);
        fixture.holds(if merges { 0..42 } else { 6..42 }, 1);
        fixture
            .run("rewind", &["--to", "0", "--allow-erased"])
            .expect(0);
        fixture.job.load().expect(0);
        fixture.holds(0..42, 0);
    });
}

#[test]
fn the_newest_runs_are_loaded_again_after_a_kill_at_any_step() {
    each_kind(|mut fixture, merges| {
        fixture.load_runs(4);
        fixture.lose(merges, &[3, 4]);
        fixture.job.load().expect(1).says(&["prune JOB --missing"]);
        for _ in 0..2 {
            fixture.kill_at(PLACEHOLDER_STEP, "prune", &GIVE_UP);
            fixture.job.load().expect(1);
        }
        fixture.kill_at("rewind.confirmed", "prune", &GIVE_UP);
        fixture.load_runs(1);
        fixture.holds(0..30, 0);
    });
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_lost_rewind_and_a_lost_rewound_run_keep_their_effect() {
    for (lost, later_runs) in [
        (&[4][..], 0),
        (&[4], 1),
        (&[2], 1),
        (&[3, 4], 0),
        (&[2, 4], 0),
        (&[2, 4], 1),
    ] {
        each_kind(|mut fixture, merges| {
            fixture.load_runs(3);
            fixture.run("rewind", &["--to", "1"]).expect(0);
            fixture.load_runs(later_runs);
            fixture.lose(merges, lost);
            fixture.run("prune", &GIVE_UP).expect(0);
            fixture.load_runs(1);
            fixture.job.verify();
            assert_eq!(
                fixture.stored_numbers(),
                Vec::from_iter(0..fixture.records),
                "{lost:?}"
            );
        });
    }
}

#[test]
fn a_dataset_whose_oldest_runs_were_deleted_by_hand_is_pruned_and_converted() {
    let mut old = Fixture::new("");
    old.load_runs(6);
    old.run("prune", &["--keep-runs", "3"]).expect(0);
    old.lose(false, &[1, 2, 5]);
    let new = Job::new(&old.broker.address, "t", TABLE);
    let convert = || -> Loaded {
        let mut command = new.command("convert");
        command
            .args(["--from", &old.job.dataset, "--json"])
            .output()
            .unwrap()
            .into()
    };
    convert().expect(2).says(&["--missing"]);
    old.run("prune", &GIVE_UP).expect(0);
    assert_eq!(old.job.verify_report().1["pruned_runs"], 3);
    convert().expect(0);
    let verified = new.verify();
    assert_eq!(
        [&verified["given_up_runs"], &verified["table"]["rows"]],
        [3, 12]
    );
}

#[test]
fn erased_rows_return_only_if_that_is_allowed() {
    each_kind(|mut fixture, merges| {
        fixture.load_runs(3);
        fixture
            .run("erase", &["--field", "n", "--value", "13", "--execute"])
            .expect(0);
        fixture.lose(merges, &[3]);
        fixture
            .run("prune", &["--missing"])
            .expect(2)
            .says(&["erased", "--allow-erased"]);
        fixture
            .run("prune", &["--missing", "--execute", "--allow-erased"])
            .expect(0);
        fixture.job.load().expect(0);
        fixture.holds(0..18, 0);
    });
}

#[test]
fn a_table_drops_the_only_copy_of_rows_only_if_that_is_accepted() {
    let mut fixture = Fixture::new(TABLE);
    fixture.load_runs(3);
    fixture.lose(true, &[3]);
    fixture.recreate_topic();
    fixture
        .run("prune", &GIVE_UP)
        .expect(66)
        .says(&["recreated", "--accept-gap"]);
    assert_eq!(fixture.numbers(), Vec::from_iter(0..18));
    fixture
        .run("prune", &["--missing", "--execute", "--accept-gap"])
        .expect(0);
    fixture.holds(0..12, 0);
}

#[test]
fn the_merged_rows_of_the_newest_runs_are_loaded_once_without_coordinates() {
    let mut fixture = Fixture::new(TABLE).without_coordinates();
    fixture.load_runs(4);
    fixture.lose(true, &[3, 4]);
    fixture.run("prune", &GIVE_UP).expect(0);
    assert_eq!(fixture.stored_numbers(), Vec::from_iter(0..12));
    fixture.job.load().expect(0);
    assert_eq!(fixture.stored_numbers(), Vec::from_iter(0..24));
    assert_eq!(fixture.job.verify_report().0, 0);
}

/// Loads a recreated topic as the second run, whose offsets the first run has too.
fn load_two_logs(fixture: &mut Fixture) {
    fixture.load_runs(1);
    fixture.recreate_topic();
    fixture.add();
    fixture.add().load_with(&["--accept-gap"]).expect(0);
}

#[test]
fn the_merged_rows_of_a_recreated_topic_are_loaded_once() {
    let mut fixture = Fixture::new(TABLE);
    load_two_logs(&mut fixture);
    fixture.lose(true, &[2]);
    fixture
        .run("prune", &["--missing", "--execute", "--accept-gap"])
        .expect(0);
    fixture.holds(0..6, 0);
    fixture.job.load_with(&["--accept-gap"]).expect(0);
    fixture.holds(0..18, 0);
}

#[test]
fn rows_that_another_writer_has_mixed_up_are_refused_before_anything_changes() {
    let mut logs = Fixture::in_rest_catalog("");
    load_two_logs(&mut logs);
    let mut bare = Fixture::in_rest_catalog("").without_coordinates();
    bare.load_runs(2);
    for (fixture, cause) in [
        (logs, "the offsets of older runs"),
        (bare, "no coordinate columns"),
    ] {
        fixture.ask(&json!(["compact"]));
        let run = Path::new(&fixture.job.dataset).join("run=000002");
        std::fs::remove_dir_all(&run).unwrap();
        let accepted = ["--missing", "--execute", "--accept-gap"];
        fixture
            .run("prune", &accepted)
            .expect(2)
            .says(&[cause, "roll the table back"]);
        assert!(!run.try_exists().unwrap());
        fixture.ask(&json!(["rollback", 1]));
        fixture.run("prune", &accepted).expect(0);
        fixture.job.load_with(&["--accept-gap"]).expect(0);
        assert_eq!(fixture.stored_numbers(), Vec::from_iter(0..fixture.records));
    }
}

#[test]
fn rows_that_the_user_has_deleted_are_loaded_again_when_no_rollback_helps() {
    for (command, arguments) in [("prune", GIVE_UP), ("rewind", ["--to", "1"])] {
        let mut fixture = Fixture::in_rest_catalog("").without_coordinates();
        // Both runs have one event time, so the files that stay may still have rows of the second.
        for first in [0, 6] {
            fixture.broker.add(&events(first, first + 6, u64::MAX));
            fixture.job.load().expect(0);
        }
        fixture.records = 12;
        fixture.ask(&json!(["compact"]));
        fixture.load_runs(1);
        if command == "prune" {
            fixture.lose(true, &[2, 3]);
        }
        fixture
            .run(command, &arguments)
            .expect(2)
            .says(&["delete the rows of these runs", "--accept-table"]);
        fixture.ask(&json!(["delete", "n >= 6 and n < 12"]));
        let accepted = [&arguments[..], &["--accept-table"]].concat();
        fixture.kill_at("table.before_commit", command, &accepted);
        assert_has(
            &fixture.run(command, &accepted).expect(0).stderr,
            "that you have not deleted",
        );
        assert_eq!(fixture.stored_numbers(), Vec::from_iter(0..6), "{command}");
        fixture.job.load().expect(0);
        assert_eq!(fixture.stored_numbers(), Vec::from_iter(0..18), "{command}");
        assert_eq!(fixture.job.verify_report().0, 0);
    }
}

#[test]
fn a_lost_run_is_given_up_together_with_a_rollback() {
    let mut fixture = Fixture::in_rest_catalog("");
    fixture.load_runs(3);
    fixture.ask(&json!(["rollback", -2]));
    std::fs::remove_dir_all(Path::new(&fixture.job.dataset).join("run=000003")).unwrap();
    fixture
        .run("prune", &GIVE_UP)
        .expect(2)
        .says(&["--accept-table"]);
    let accepted = [&GIVE_UP[..], &["--accept-table"]].concat();
    fixture.run("prune", &accepted).expect(0);
    fixture.job.load().expect(0);
    assert_eq!(fixture.numbers(), Vec::from_iter(0..18));
}

#[test]
fn an_erasure_asks_for_a_secret_that_only_a_lost_run_had() {
    let secret = |run: u64| format!("the secret of run {run}, of sufficient length");
    let mut fixture = Fixture::new(&format!(
        "{TABLE}[privacy]\nmask = ['name']\nsecret_env = 'SECRET'\n"
    ));
    let mut accepted = "[privacy]\n".to_owned();
    for run in 1..=3 {
        fixture.job.set("SECRET", &secret(run));
        if run > 1 {
            let refusal = fixture.job.load().expect(2).stderr;
            let (_, value) = refusal.split_once("new_secret = ").unwrap();
            let setting = format!(
                "[privacy]\nnew_secret = {}\n",
                value.split_once('`').unwrap().0
            );
            fixture
                .job
                .edit(&std::mem::replace(&mut accepted, setting.clone()), &setting);
        }
        fixture.load_runs(1);
    }
    fixture.lose(true, &[2]);
    fixture.run("prune", &GIVE_UP).expect(0);
    fixture.run("erase", &["--field=n", "--value=7"]).expect(0);
    let mut erase = fixture.command("erase", &["--field=name", "--value=event 7", "--execute"]);
    for (run, exit, rows) in [(1, 76, 0), (2, 0, 1)] {
        let file = fixture.job.dir.path().join(format!("{run}.secret"));
        std::fs::write(&file, secret(run)).unwrap();
        let erased: Loaded = erase
            .arg("--earlier-secret")
            .arg(file)
            .output()
            .unwrap()
            .into();
        assert_eq!(erased.expect(exit).json["rows"], rows);
    }
}

#[test]
fn the_newest_run_is_given_up_after_another_writers_compaction_and_with_a_lost_merged_file() {
    let mut fixture = Fixture::in_rest_catalog("");
    fixture.load_runs(3);
    fixture.ask(&json!(["compact"]));
    fixture.lose(false, &[3]);
    fixture.run("prune", &GIVE_UP).expect(0);
    fixture.holds(0..12, 0);

    let mut fixture = Fixture::new(TABLE);
    fixture.load_runs(3);
    fixture.lose(true, &[3]);
    std::fs::remove_dir_all(Path::new(&fixture.job.dataset).join("_iceberg/data")).unwrap();
    fixture
        .run("prune", &GIVE_UP)
        .expect(2)
        .says(&["is missing", "rewind JOB --to 0"]);
    fixture.run("rewind", &["--to", "0"]).expect(0);
    fixture.job.load().expect(0);
    fixture.holds(0..18, 0);
}

#[test]
fn an_erasure_tells_the_rows_of_two_logs_apart() {
    let mut fixture = Fixture::new(TABLE);
    load_two_logs(&mut fixture);
    fixture.run("maintain", &[]).expect(0);
    for (value, erased) in [("6", 1), ("0", 2)] {
        fixture
            .run("erase", &["--field", "n", "--value", value, "--execute"])
            .expect(0);
        assert_eq!(fixture.job.verify()["table"]["erased_rows"], erased);
    }
}

#[test]
fn a_table_from_two_clusters_needs_both_jobs() {
    let mut fixture = Fixture::new(TABLE);
    fixture.load_runs(1);
    let mut other = Fixture::new(TABLE);
    other.job.edit(&other.job.dataset, &fixture.job.dataset);
    other.records = 6;
    other.add().load_with(&["--accept-cluster"]).expect(0);
    fixture.load_runs(1);
    fixture.lose(true, &[3]);
    fixture
        .run("prune", &GIVE_UP)
        .expect(2)
        .says(&["--also JOB"]);
    let file = other.job.file.to_str().unwrap();
    fixture
        .run("prune", &["--missing", "--execute", "--also", file])
        .expect(0);
    fixture.holds(0..12, 0);
}

#[test]
fn the_rows_of_a_topic_that_only_the_lost_run_knew_go_only_if_that_is_accepted() {
    let mut fixture = Fixture::new(TABLE);
    fixture.load_runs(1);
    let mut other = Fixture::new(TABLE);
    other.job.edit(&other.job.dataset, &fixture.job.dataset);
    other.add().load_with(&["--accept-cluster"]).expect(0);
    fixture.lose(true, &[2]);
    fixture
        .run("prune", &GIVE_UP)
        .expect(66)
        .says(&["run=000002 began", "--accept-gap"]);
    assert_eq!(fixture.numbers().len(), 12);
    fixture
        .run("prune", &["--missing", "--execute", "--accept-gap"])
        .expect(0);
    fixture.holds(0..6, 0);
}
