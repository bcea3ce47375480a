//! The order of the columns in the files, and files without the key.

use loader_pipeline::columns::TableSchema;
use serde_json::json;

use super::{declare, loaded_columns, smallest};
use crate::harness::{Job, OurBroker, assert_has, assert_success, produce};

const COORDINATES: &str = "_topic _partition _offset _timestamp _key _cluster";

/// Loads, and returns the names of the leaves in the new run's file, in their order.
fn loaded_leaves(job: &Job) -> String {
    let loaded = job.load().expect(0);
    let manifest = loaded.manifest();
    let (run, path) = (
        manifest["number"].as_u64().unwrap(),
        manifest["files"][0]["path"].as_str().unwrap(),
    );
    let program = "import sys, pyarrow.parquet as pq; print(*(leaf.path for leaf in pq.ParquetFile(sys.argv[1]).schema))";
    let file = format!("{}/run={run:06}/{path}", job.dataset);
    test_support::python()
        .run(program, &[&file])
        .unwrap()
        .trim()
        .to_owned()
}

#[test]
fn an_inferred_column_comes_last_in_the_file_as_it_does_in_a_table() {
    let (broker, job) = smallest(&[r#"{"a":1}"#]);
    assert_eq!(loaded_leaves(&job), format!("a _rest {COORDINATES}"));
    broker.add(&[r#"{"b":"two","a":2}"#]);
    assert_eq!(loaded_leaves(&job), format!("a _rest {COORDINATES} b"));
    broker.add(&[r#"{"c":true,"b":"three"}"#]);
    assert_eq!(loaded_leaves(&job), format!("a _rest {COORDINATES} b c"));
    assert_eq!(
        job.status()["untaken"],
        json!({"empty_columns": {"a": {"count": 1}}})
    );
    let rows = json!([
        [1, null, null, 0],
        [2, "two", null, 1],
        [null, "three", true, 2]
    ]);
    assert_eq!(job.select("a, b, c, _offset"), rows);
    job.verify();
    let statements = job.prints("schema", &["--ddl", "hive"]);
    assert!(
        statements.find("`_key`").unwrap() < statements.find("`b`").unwrap(),
        "{statements}"
    );
}

#[test]
fn a_declared_column_or_field_comes_last_wherever_the_job_lists_it() {
    let record = r#"{"a":1,"b":2,"s":{"x":3,"y":4}}"#;
    let (broker, job) = smallest(&[record]);
    declare(
        &job,
        "{name='a', type='int64'}, {name='s', type='struct<x: int64>'}",
    );
    assert_eq!(loaded_leaves(&job), format!("a s.x {COORDINATES}"));
    broker.add(&[record]);
    job.edit("{name='a'", "{name='b', type='int64'}, {name='a'");
    job.edit("<x:", "<y: int64, x:");
    assert_eq!(loaded_leaves(&job), format!("a s.x s.y {COORDINATES} b"));
    assert_eq!(
        job.select("a, b, s.x, s.y"),
        json!([[1, null, 3, null], [1, 2, 3, 4]])
    );
}

/// Returns whether `check` and `schema` say that `_key` may hold a dropped field.
fn warns_of_the_key(job: &Job) -> [bool; 2] {
    ["check", "schema"].map(|command| {
        let output = job.command(command).output().unwrap();
        assert_success(&output);
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).contains("key in `_key`")
    })
}

#[test]
fn check_and_schema_warn_of_the_key_only_if_the_records_have_a_dropped_field() {
    let (broker, job) = smallest(&[r#"{"id":1}"#, r#"{"id":2,"email":null}"#]);
    declare(&job, "{name='id', type='int64'}");
    assert_eq!(warns_of_the_key(&job), [false; 2]);
    broker.add(&[r#"{"id":3,"email":"a@example.com"}"#]);
    assert_eq!(warns_of_the_key(&job), [true; 2]);
    job.edit("[schema]", "[schema]\nrest_column = 'more'");
    assert_eq!(warns_of_the_key(&job), [false; 2]);
}

#[test]
fn a_dropped_field_that_is_also_the_key_can_be_left_out_without_losing_verify() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let add = || {
        let lines = [r#"{"id":1,"email":"a@example.com"}"#.to_owned()];
        assert_success(&produce(
            &broker.address,
            "t",
            &["--format", "json", "--key", "email"],
            &lines,
        ));
    };
    let job = Job::smallest(&broker.address, "t");
    declare(&job, "{name='id', type='int64'}");
    job.edit("[schema]", "[records]\nheaders = true\n[schema]");
    add();
    assert_eq!(warns_of_the_key(&job), [true; 2]);
    let stderr = job.load().expect(0).stderr;
    assert_eq!(warns_of_the_key(&job), [true; 2]);
    for part in ["`_key`", "`records.key = false`", "`_headers`"] {
        assert_has(&stderr, part);
    }
    job.edit("headers = true", "key = false");
    add();
    assert_eq!(
        loaded_leaves(&job),
        "id _topic _partition _offset _timestamp _cluster"
    );
    assert_eq!(job.select("_key"), json!([["b'a@example.com'"], [null]]));
    job.prove(2, "without the key");
    assert_eq!(warns_of_the_key(&job), [false; 2]);
    add();
    assert!(!job.load().expect(0).stderr.contains("_key"));
    job.edit("key = false", "key = false\ntombstones = 'write'");
    job.load().expect(2).says(&["tombstones", "`_key`"]);
}

#[test]
fn a_schema_table_without_columns_adds_its_keys_to_the_inferred_ones() {
    let coordinates = "_topic _partition _offset _timestamp";
    for (key, others) in [
        ("", format!("_rest {coordinates} _key _cluster")),
        (
            "headers = true",
            format!("_rest {coordinates} _key _headers _cluster"),
        ),
        ("key = false", format!("_rest {coordinates} _cluster")),
        ("coordinates = false", "_rest".to_owned()),
        (
            "rest_column = 'more'",
            format!("more {coordinates} _key _cluster"),
        ),
    ] {
        let (broker, old) = smallest(&[r#"{"a":1}"#]);
        old.load().expect(0);
        let new = Job::smallest(&broker.address, "t");
        for job in [&old, &new] {
            job.edit("# inferred", &format!("[schema]\n{key}"));
        }
        assert_eq!(loaded_names(&new), format!("a {others}"));
        broker.add(&[r#"{"a":2,"b":3}"#]);
        assert_eq!(loaded_names(&new), format!("a {others} b"));
        assert_eq!(loaded_columns(&old), ["a int64", "b int64"], "{key}");
    }
}

/// Loads, and returns the names of the new file's top-level columns.
fn loaded_names(job: &Job) -> String {
    let manifest = job.load().expect(0).manifest().clone();
    let schema: TableSchema = serde_json::from_value(manifest["schema"].clone()).unwrap();
    let fields = schema.to_arrow().fields().clone();
    let names: Vec<_> = fields.iter().map(|field| field.name().as_str()).collect();
    names.join(" ")
}

#[test]
fn a_dataset_without_columns_keeps_none_and_is_told_how_to_get_some() {
    // With `columns = []`, a run is the one that release 0.7.0 made without that key.
    for was_inferred in [false, true] {
        let (broker, job) = smallest(&[r#"{"a":0}"#]);
        if was_inferred {
            job.load().expect(0);
        }
        job.edit(
            "# inferred",
            "[schema]\nrest_column = '_rest'\ncolumns = []",
        );
        broker.add(&[r#"{"a":1}"#]);
        assert!(!job.load().expect(0).stderr.contains("no column for any"));
        job.edit("columns = []", "");
        broker.add(&[r#"{"a":2}"#]);
        let stderr = job.load().expect(0).stderr;
        assert_has(&stderr, "no column for any field");
        assert_eq!(job.select("_rest")[2], json!([r#"{"a":2}"#]));

        assert_has(&stderr, "logferry rewind JOB --to 0");
        job.prints("rewind", &["--to", "0"]);
        job.load().expect(0);
        assert_eq!(job.select("a"), json!([[0], [1], [2]]));
    }
}

#[test]
fn a_setting_that_is_removed_from_an_inferring_job_has_its_effect_named() {
    for (setting, warning, has_key) in [
        ("[records]\nkey = false", "this run stores it", true),
        ("[records]\nheaders = true", "set `records.headers`", true),
        (
            "[schema]\ncoordinates = false",
            "set `schema.coordinates`",
            false,
        ),
    ] {
        let (broker, job) = smallest(&[r#"{"a":1}"#]);
        job.edit("# inferred", setting);
        assert!(!job.load().expect(0).stderr.contains("WARN"));
        job.edit(setting, "");
        broker.add(&[r#"{"a":2}"#]);
        assert_has(&job.load_with(&["--dry-run"]).expect(0).stderr, warning);
        assert_eq!(loaded_names(&job).contains("_key"), has_key, "{setting}");
    }
}

#[test]
fn a_field_that_a_later_job_left_out_is_announced_and_stays_out() {
    let record = r#"{"id":1,"email":"a@example.com"}"#;
    let (broker, job) = smallest(&[record]);
    let inferring = std::fs::read_to_string(&job.file).unwrap();
    job.load().expect(0);
    declare(&job, "{name='id', type='int64'}");
    broker.add(&[record]);
    for mut command in [job.command("check"), job.load_command(&["--dry-run"])] {
        let stderr = String::from_utf8(command.output().unwrap().stderr).unwrap();
        assert_has(&stderr, "the run drops the columns `email`, `_rest`");
    }
    job.load().expect(0);
    std::fs::write(&job.file, inferring).unwrap();
    broker.add(&[record]);
    assert_eq!(loaded_leaves(&job), format!("id {COORDINATES}"));
}

#[test]
fn columns_that_are_inferred_despite_a_schema_table_need_version_4() {
    let (_broker, job) = smallest(&[r#"{"id":1}"#]);
    job.edit(
        "# inferred",
        "[records]\ncluster = false\n[schema]\nheaders = true",
    );
    job.load().expect(0);
    let manifest = std::path::Path::new(&job.dataset).join("run=000001/_manifest.json");
    assert_has(&std::fs::read_to_string(manifest).unwrap(), "\"version\":4");
}

#[test]
fn a_name_in_another_case_is_the_same_column_and_keeps_its_type() {
    let (broker, job) = smallest(&[r#"{"price":1}"#]);
    declare(&job, "{name='price', type='int64'}");
    job.load().expect(0);
    broker.add(&[r#"{"price":1.5}"#]);
    job.edit(
        "'price', type='int64'",
        "'Price', field='price', type='float64'",
    );
    job.load().expect(2).says(&["`Price`", "int64"]);
}

#[test]
fn naming_a_rest_column_changes_neither_declared_nor_inferred_columns() {
    let (broker, job) = smallest(&[r#"{"id":1}"#]);
    declare(&job, "{name='id', type='int64'}");
    job.load().expect(0);
    job.edit(
        "columns = [{name='id', type='int64'}]",
        "rest_column = '_rest'",
    );
    for _ in 0..2 {
        broker.add(&[r#"{"id":2,"email":"a@example.com"}"#]);
        assert_eq!(loaded_leaves(&job), format!("id {COORDINATES} _rest"));
    }

    job.edit("'_rest'", "'payload'");
    job.prints("rewind", &["--to", "0"]);
    job.load().expect(0);
    broker.add(&[r#"{"id":1.5,"later":1}"#]);
    assert_has(&loaded_leaves(&job), " later");
}
