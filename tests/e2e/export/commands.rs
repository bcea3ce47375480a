//! The other commands on a dataset with an export.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::{FIRST_HOUR_MS, HOUR_MS, Site, data_files};
use crate::harness::{assert_has, assert_success, events, logferry};

fn copy(from: &str, to: &str) {
    assert_success(&Command::new("cp").args(["-a", from, to]).output().unwrap());
}

#[test]
fn a_prune_keeps_the_runs_whose_rows_are_not_all_exported() {
    let mut site = Site::with_hours(2);
    site.add(&[0]);
    site.load_at(3).expect(0);
    site.load_at(4).expect(0);

    // The settings in the dataset bind a command without the job, too.
    let mut prune = logferry();
    let pruned = prune
        .args(["prune", "--keep-runs=1", "--dataset", &site.job.dataset])
        .output()
        .unwrap();
    assert_has(
        &String::from_utf8_lossy(&pruned.stderr),
        "run=000003 and the later runs are not pruned",
    );
    let by_date = site
        .run("prune", &["--before=2026-12-05", "--execute"])
        .expect(0);
    assert_has(&by_date.stderr, "are not pruned");
    assert_eq!(by_date.json["files"], 0);

    site.load_at(24).expect(0);
    site.prove("after the prunes");
    assert_eq!(
        site.run("prune", &["--before=2026-12-05", "--execute"])
            .expect(0)
            .json["files"],
        1
    );
    site.run("export", &["--back-to=4"])
        .expect(2)
        .says(&["only copy", "run 5"]);
}

#[test]
fn a_rewind_takes_its_steps_back_but_none_below_the_floor() {
    let mut site = Site::with_hours(4);
    site.run("prune", &["--keep-runs=3"]).expect(0);
    let before = site.contents();
    site.run("rewind", &["--to=0"])
        .expect(2)
        .says(&["only copy of pruned rows", "run 1"]);
    assert_eq!(site.contents(), before);

    site.run("rewind", &["--to=1"]).expect(0);
    site.hour = 1;
    site.prove("after the rewind");
    site.load_at(4).expect(0);
    site.prove("after the next load");
}

#[test]
fn an_erasure_reaches_rows_that_only_the_export_has() {
    let mut site = Site::with_hours(3);
    site.run("prune", &["--keep-runs=1"]).expect(0);

    // Only the export still knows that the field has had a column of its own.
    site.job.edit("{name='user', type='string'}, ", "");
    site.load_at(4).expect(0);
    site.run("prune", &["--keep-runs=1"]).expect(0);

    let plan = site
        .job
        .prints("erase", &["--field=user", "--value=user-1-x"]);
    assert_has(&plan, "and in its export, 1 row in 1 file");
    let report = site.erase(1).expect(0).json;
    assert_eq!([&report["rows"], &report["exported_rows"]], [0, 1]);
    assert_eq!(site.files_holding(1), "");
    site.prove("after the erasure");
}

#[test]
fn an_erased_row_stays_out_of_a_later_step() {
    let mut site = Site::new("");
    site.add(&[0, 0]);
    site.load_at(0).expect(0);
    site.erase(0).expect(0);
    site.load_at(1).expect(0);
    site.prove("after the step");
}

fn amounts(site: &Site) -> Value {
    let program = "import sys, json, duckdb
print(json.dumps(duckdb.sql(f\"select amount, typeof(amount), tip from '{sys.argv[1]}/dt=*/*/*.parquet' order by id\").fetchall()))";
    let printed = test_support::python().run(program, &[site.root.to_str().unwrap()]);
    printed.unwrap().parse().unwrap()
}

#[test]
fn a_fix_rewrites_the_exported_rows_of_pruned_runs() {
    let mut site = Site::new("");
    site.broker
        .add(&[json!({"id": -1, "amount": 0.5, "tip": 2, "ts": FIRST_HOUR_MS + HOUR_MS})]);
    site.events.insert(-1, 1);
    site.add(&[0, 2]);
    for hour in [2, 3, 4] {
        site.load_at(hour).expect(0);
    }
    site.run("prune", &["--keep-runs=1"]).expect(0);
    fs::remove_file(&data_files(&site.directory(2))[0]).unwrap();
    site.events.remove(&1);

    site.job.edit(
        "'amount', type='int64'}",
        "'amount', type='float64'}, {name='tip', type='int64'}",
    );
    assert_has(
        &site.job.prints("fix", &[]),
        "and 2 exported files with 2 rows",
    );
    assert_eq!(
        site.run("fix", &["--execute"]).expect(0).json["rewrite"]["export"]["files"],
        2
    );
    assert_eq!(
        amounts(&site),
        json!([[0.5, "DOUBLE", 2], [10.0, "DOUBLE", null]])
    );
    site.prove("after the fix");
    assert_eq!(
        site.run("fix", &[]).expect(0).json["rewrite"]["columns"],
        json!([])
    );
}

#[test]
fn a_restored_backup_stops_the_export_until_it_goes_back() {
    let mut site = Site::with_hours(2);
    let backup = format!("{}.backup", site.job.dataset);
    copy(&site.job.dataset, &backup);
    site.add(&[2]);
    site.load_at(3).expect(0);
    fs::remove_dir_all(&site.job.dataset).unwrap();
    fs::rename(&backup, &site.job.dataset).unwrap();

    site.add(&[3]);
    site.load_at(4)
        .expect(76)
        .says(&["no longer has that run", "--back-to 2`"]);
    assert_eq!(Vec::from_iter(site.problems()), ["export-behind"]);
    site.run("prune", &["--keep-runs=1"]).expect(2);
    site.run("verify", &[]).expect(65);

    site.run("export", &["--back-to=2"]).expect(0);
    site.load_at(4).expect(0);
    site.prove("after the advice");
    assert!(site.problems().is_empty());
}

#[test]
fn a_moved_dataset_keeps_its_export_and_a_copy_does_not_get_it() {
    let mut site = Site::with_hours(1);
    let original = site.job.dataset.clone();
    let moved = format!("{original}-moved");
    copy(&original, &moved);
    site.job
        .edit(&format!("'{original}'"), &format!("'{moved}'"));
    site.job.dataset = moved;
    site.add(&[1]);
    site.load_at(2)
        .expect(76)
        .says(&["the original of this copy", "--forget"]);

    fs::remove_dir_all(original).unwrap();
    site.load_at(2).expect(0);
    site.prove("after the move");
}

#[test]
fn a_dataset_keeps_its_export_until_it_forgets_it() {
    let mut site = Site::with_hours(1);
    site.job.edit("[export]\npath", "#");
    site.add(&[1]);
    let loaded = site.load_at(2).expect(0);
    site.prove("without the table in the job");

    // A release without exports would prune and erase without looking at them.
    assert_eq!(loaded.manifest()["exported"], true);
    let manifest =
        fs::read_to_string(format!("{}/run=000002/_manifest.json", site.job.dataset)).unwrap();
    assert_eq!(
        manifest.parse::<Value>().unwrap()["body"]["requires"],
        json!(["export"])
    );

    assert_has(
        &site.job.prints("export", &["--forget"]),
        "forgot its export",
    );
    let before = site.contents();
    site.add(&[2]);
    site.load_at(3).expect(0);
    assert_eq!(
        site.run("prune", &["--keep-runs=1"]).expect(0).json["runs"],
        json!([1, 2])
    );
    assert_eq!(site.contents(), before);
}

#[test]
fn an_export_that_cannot_write_is_a_problem_until_it_has_caught_up() {
    let site = Site::new("");
    site.broker.add(&events(0, 3, 1));
    site.job.watch().shows(0, &[]);

    // A file has the name of every directory that the next hours could need.
    let days =
        [0, 24].map(|hours| jiff::Timestamp::now() + jiff::SignedDuration::from_hours(24 + hours));
    let obstacles = days.map(|day| site.root.join(day.strftime("dt=%F").to_string()));
    for obstacle in &obstacles {
        fs::write(obstacle, "").unwrap();
    }
    let later = site.job.watch().at_hour(30);
    later.shows(76, &["export-behind"]);

    for obstacle in obstacles {
        fs::remove_file(obstacle).unwrap();
    }
    later.follow("export").expect(0);
    later.shows(0, &[]);
}

#[test]
fn the_copy_of_a_pruned_dataset_marks_no_hour_that_has_lost_rows() {
    let mut site = Site::new("");
    site.add(&[0, 1, 2]);
    site.load_at(2).expect(0);
    site.add(&[2, 3]);
    site.load_at(4).expect(0);
    site.run("prune", &["--keep-runs=1"]).expect(0);

    let old = site.job.dataset.clone();
    site.job.edit(&old, &format!("{old}-new"));
    site.job.edit("/export/", "/other/");
    site.root.set_file_name("other");
    site.run("convert", &["--reshape", "--from", &old])
        .expect(0);
    site.load_at(6).expect(0);
    assert_eq!(site.ids(2), [3]);
    assert!(!(0..3).any(|hour| site.is_marked(hour)) && site.is_marked(5));
}

#[test]
fn a_lost_run_leaves_its_hour_unmarked_and_its_exported_rows_alone() {
    let mut site = Site::with_hours(2);
    for _ in 0..2 {
        site.add(&[2]);
        site.load_at(2).expect(0);
    }
    for run in [2, 3] {
        fs::remove_dir_all(format!("{}/run={run:06}", site.job.dataset)).unwrap();
    }
    site.run("prune", &["--missing", "--execute"]).expect(0);
    site.run("export", &["--back-to=run=000001"])
        .expect(2)
        .says(&["only copy", "--to 1`"]);

    site.run("rewind", &["--to=1"]).expect(0);
    site.load_at(3).expect(0);
    site.prove("after the advice");

    for _ in 0..2 {
        site.add(&[3]);
        site.load_at(3).expect(0);
    }
    fs::remove_dir_all(format!("{}/run=000007", site.job.dataset)).unwrap();
    site.run("prune", &["--missing", "--execute"]).expect(0);
    site.load_at(5).expect(0);
    assert_eq!(
        (site.ids(3).len(), site.is_marked(3), site.is_marked(4)),
        (1, false, true)
    );
}

#[test]
fn an_export_that_is_taken_up_again_has_missed_no_erasure_and_keeps_its_pruned_rows() {
    let mut site = Site::with_hours(2);
    site.run("export", &["--forget"]).expect(0);
    assert_eq!(site.erase(0).expect(0).json["exported_rows"], 1);
    let mut prune = logferry();
    assert_success(
        &prune
            .args(["prune", "--keep-runs=1", "--dataset", &site.job.dataset])
            .output()
            .unwrap(),
    );

    assert_has(&site.load_at(3).expect(0).stderr, "takes up its export");
    site.prove("after it was taken up");
    site.run("export", &["--back-to=0"])
        .expect(2)
        .says(&["only copy"]);
}
