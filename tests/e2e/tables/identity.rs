//! Copies of a dataset and outdated job files never touch the real table.

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;
use test_support::{Hdfs, hdfs, rest_catalog};

use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE, table_name};
use crate::harness::{Job, Loaded, assert_has, logferry};

/// Returns the same job with one text replaced.
fn variant(job: &Job, from: &str, to: &str) -> Job {
    let mut other = Job::without_file(TempDir::new().unwrap(), job.dataset.replace(from, to));
    std::fs::copy(&job.file, &other.file).unwrap();
    other.edit(from, to);
    other.set("HADOOP_CONF_DIR", hdfs().conf_dir().to_str().unwrap());
    other
}

fn run(job: &Job, name: &str, more: &[&str]) -> Loaded {
    job.command(name).args(more).output().unwrap().into()
}

fn assert_refused(job: &Job, cause: &str) {
    for (name, more) in [
        ("maintain", &KEEP_ONE_SNAPSHOT[..]),
        ("load", &[]),
        ("load", &["--accept-table"]),
        ("rewind", &["--to", "0"]),
        ("erase", &["--field", "n", "--value", "1", "--execute"]),
    ] {
        run(job, name, more).expect(2).says(&[cause]);
    }
    let verified = run(job, "verify", &["--json"]).expect(65);
    verified.says(&["the table was not checked"]);
    assert_has(&verified.json["problems"].to_string(), cause);
}

/// Makes a dataset look like one of version 0.8.0.
fn forget_last_commit(table: &Fixture) {
    drop(std::fs::remove_file(
        Path::new(&table.job.dataset).join(".logferry/table.json"),
    ));
}

fn on_hdfs() -> Fixture {
    let mut table = Fixture::new(TABLE);
    table.job = Job::on_hdfs(&table.broker.address, "t", TABLE);
    table.load_runs(2);
    table
}

#[test]
fn a_copy_at_the_same_path_on_another_file_system_is_refused() {
    let location = TempDir::new().unwrap();
    let apart =
        |name| Fixture::in_rest_catalog(&format!("location = {:?}\n", location.path().join(name)));
    for (mut table, is_old) in [
        (Fixture::new(TABLE), true),
        (apart("old"), true),
        (apart("new"), false),
    ] {
        table.load_runs(2);
        if is_old {
            forget_last_commit(&table);
        }
        let (path, parent) = (table.job.dataset.clone(), table.job.dir.path());
        hdfs()
            .dfs(&["-mkdir", "-p", parent.to_str().unwrap()])
            .unwrap();
        hdfs().dfs(&["-put", &path, &path]).unwrap();
        let copy = variant(&table.job, &path, &format!("{}{path}", hdfs().uri()));
        table.load_runs(1);
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
        assert_refused(&copy, &format!("the dataset at file://{path}"));
        table.prove("after the commands on its copy");
    }
}

/// Runs in a test that has a second HDFS.
pub(crate) fn a_copy_with_equal_times_on_another_cluster_is_refused(other: &Hdfs) {
    let mut table = on_hdfs();
    let copy = variant(&table.job, &hdfs().uri(), &other.uri());
    other
        .dfs(&["-cp", "-p", &table.job.dataset, &copy.dataset])
        .unwrap();
    table.load_runs(1);
    assert_refused(&copy, &format!("the dataset at {}", table.job.dataset));
    assert_eq!(table.job.verify()["table"]["rows"], 18);
}

#[test]
fn another_spelling_of_the_namenode_works() {
    let mut table = on_hdfs();
    let respelled = variant(&table.job, "hdfs://127.0.0.1", "hdfs://localhost");
    table.add();
    respelled.load().expect(0);
    run(&respelled, "maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    table.load_runs(1);
    for job in [&table.job, &respelled] {
        assert_eq!(job.verify()["table"]["rows"], 24);
    }
}

/// Registers a table that has no catalog. Returns its address there, and its job.
fn register(table: &Fixture) -> ([String; 2], Job) {
    let (url, name) = (rest_catalog().url(), table_name());
    table.ask(&json!(["register", url, name]));
    let settings = format!("[iceberg]\ncatalog = '{url}'\ntable = '{name}'");
    ([url, name], variant(&table.job, "[iceberg]", &settings))
}

#[test]
fn the_old_job_is_refused_once_the_table_has_moved_into_a_catalog() {
    for (new_runs, is_old) in [(1, true), (1, false), (0, false)] {
        let mut table = Fixture::new(TABLE);
        table.load_runs(2);
        let (address, job) = register(&table);
        let old_job = std::mem::replace(&mut table.job, job);
        table.table = address;
        table.load_runs(new_runs);
        table.job.load().expect(0);
        if is_old {
            forget_last_commit(&table);
        }
        assert_refused(&old_job, &format!("as {} in the catalog", table.table[1]));
        let by_path = logferry()
            .args(["verify", "--dataset", &table.job.dataset])
            .output();
        Loaded::from(by_path.unwrap()).expect(0);
        table.prove("after the commands of the old job");
    }
}

#[test]
fn an_outdated_registration_is_refused_and_a_new_one_works() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    let (_, outdated) = register(&table);
    table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_refused(&outdated, "register its newest metadata file");
    let (address, job) = register(&table);
    let _dataset_owner = std::mem::replace(&mut table.job, job);
    table.table = address;
    table.load_runs(1);
    table.prove("after the advice");
}

#[test]
fn another_spelling_of_the_catalog_works() {
    let mut table = Fixture::in_rest_catalog("");
    let respelled = variant(&table.job, "http://127.0.0.1", "http://localhost");
    for _ in 0..2 {
        table.load_runs(1);
        run(&respelled, "maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    }
    table.prove("under both spellings");
}
