//! The order of the columns in the files, and files without the key.

use serde_json::json;

use super::{declare, smallest};
use crate::harness::{Job, OurBroker, assert_has, assert_success, produce};

const COORDINATES: &str = "_topic _partition _offset _timestamp _key";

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
    let stderr = job.load().expect(0).stderr;
    for part in ["`_key`", "`records.key = false`", "`_headers`"] {
        assert_has(&stderr, part);
    }
    job.edit("headers = true", "key = false");
    add();
    assert_eq!(
        loaded_leaves(&job),
        "id _topic _partition _offset _timestamp"
    );
    assert_eq!(job.select("_key"), json!([["b'a@example.com'"], [null]]));
    job.prove(2, "without the key");
    add();
    assert!(!job.load().expect(0).stderr.contains("_key"));
    job.edit("key = false", "key = false\ntombstones = 'write'");
    job.load().expect(2).says(&["tombstones", "`_key`"]);
}

#[test]
fn a_schema_table_with_only_key_is_refused_where_it_would_drop_the_columns() {
    let broker = OurBroker::holding(&[r#"{"a":1}"#, r#"{"a":2}"#]);
    let job = Job::smallest(&broker.address, "t");
    job.edit("[output]", "[schema]\nkey = false\n[output]");
    job.load().expect(2).says(&["records.key = false"]);
    job.edit("[schema]\nkey", "[records]\nkey");
    assert_eq!(job.load().expect(0).rows(), 2);
}
