//! Trino reads and maintains tables in a Metastore that knows `s3a://` but not `s3://`.

use serde_json::{Value, json};
use test_support::{Metastore, S3Server, Trino};

use super::minio;
use crate::hive::{hive, isolated_metastore_3_with};
use crate::tables::current::{CURRENT, row};
use crate::tables::{Fixture, KEEP_ONE_SNAPSHOT};

#[test]
#[ignore = "Trino reads Hive tables and Iceberg tables, and loads go on after its maintenance. It needs micromamba. \
            Run: tests/long trino"]
fn long_trino_reads_and_maintains_tables() {
    Trino::install().unwrap();
    let server = minio();
    // Trino's commits take locks, for which the tests' Metastore 4 has no tables.
    if let Some(metastore) =
        isolated_metastore_3_with("long_trino_reads_and_maintains_tables", Some(&server))
    {
        let trino = Trino::start(&metastore, &server).unwrap();
        reads_a_plain_dataset(&trino, &metastore);
        maintains_a_table(&trino, at_s3a(&metastore, &server, "views", ""));
        maintains_a_current_state(&trino, &at_s3a(&metastore, &server, "changes", CURRENT));
    }
}

/// The table `default.NAME` of the dataset `s3a://lake/NAME`.
fn at_s3a(metastore: &Metastore, server: &S3Server, name: &str, more: &str) -> Fixture {
    let mut fixture = Fixture::in_catalog(&metastore.uri(), &format!("default.{name}"), more)
        .in_bucket(server, name);
    let dataset = format!("s3a://lake/{name}");
    fixture.job.edit(&fixture.job.dataset, &dataset);
    fixture.job.dataset = dataset;
    fixture
}

/// Asserts that Trino and `verify` find each record once.
#[track_caller]
fn assert_numbers(trino: &Trino, fixture: &Fixture, table: &str) {
    let rows = trino.sql(&format!("select n from {table} order by n"));
    let expected: Value = (0..fixture.records).map(|n| json!([n])).collect();
    assert_eq!(rows.unwrap(), expected);
    assert_eq!(fixture.job.rows(), fixture.records);
}

#[track_caller]
fn assert_scheme(trino: &Trino, name: &str) {
    let schemes = trino.sql(&format!(
        r#"select distinct split_part(file_path, ':', 1) from iceberg.default."{name}$files""#
    ));
    assert_eq!(schemes.unwrap(), json!([["s3a"]]), "{name}");
}

/// Leaves only the snapshot of Trino's compaction.
fn optimize_and_expire(trino: &Trino, name: &str) {
    assert_scheme(trino, name);
    for procedure in ["optimize", "expire_snapshots(retention_threshold => '0s')"] {
        let statement = format!("alter table iceberg.default.{name} execute {procedure}");
        trino.sql(&statement).unwrap();
    }
    let operations = trino.sql(&format!(
        r#"select operation from iceberg.default."{name}$snapshots""#
    ));
    assert_eq!(operations.unwrap(), json!([["replace"]]), "{name}");
}

fn reads_a_plain_dataset(trino: &Trino, metastore: &Metastore) {
    let mut fixture = Fixture::new(&hive(&metastore.uri(), "default.plain"));
    for runs in [2, 1] {
        fixture.load_runs(runs);
        assert_numbers(trino, &fixture, "hive.default.plain");
    }
}

fn maintains_a_table(trino: &Trino, mut fixture: Fixture) {
    let table = "iceberg.default.views";
    fixture.load_runs(3);
    assert_numbers(trino, &fixture, table);
    optimize_and_expire(trino, "views");
    assert_numbers(trino, &fixture, table);
    fixture.load_runs(2);
    assert_numbers(trino, &fixture, table);
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_numbers(trino, &fixture, table);
    assert_scheme(trino, "views");
}

fn maintains_a_current_state(trino: &Trino, fixture: &Fixture) {
    let assert_rows = |expected: &Value, what: &str| {
        let rows = trino.sql("select id, text from iceberg.default.changes_current order by id");
        assert_eq!(rows.unwrap(), *expected, "{what}");
        assert_eq!(fixture.job.verify()["current"]["rows"], 3, "{what}");
    };
    fixture.load_keyed(&[row(1, "a"), row(2, "b"), row(3, "c")]);
    fixture.load_keyed(&[row(1, "d"), "2|".to_owned()]);
    fixture.load_keyed(&[row(4, "e")]);
    let before = json!([[1, "d"], [3, "c"], [4, "e"]]);
    assert_rows(&before, "loaded");
    optimize_and_expire(trino, "changes");
    optimize_and_expire(trino, "changes_current");
    assert_rows(&before, "optimized");

    // The update and the delete hit rows in Trino's file.
    fixture.load_keyed(&[row(1, "f"), "3|".to_owned(), row(5, "g")]);
    let after = json!([[1, "f"], [4, "e"], [5, "g"]]);
    assert_rows(&after, "loaded again");
    fixture.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0);
    assert_rows(&after, "maintained");
    assert_scheme(trino, "changes_current");
}
