//! Files from a Hive table have no field ids, and lack the columns of their partition.

use serde_json::{Value, json};
use test_support::rest_catalog;

use super::Fixture;
use super::clients::LineClient;

/// Erases by one field, and returns the number of rows.
fn erase(table: &Fixture, field: &str, value: &str) -> Value {
    let erased = table.run("erase", &["--field", field, "--value", value, "--execute"]);
    erased.expect(0).json["rows"].take()
}

/// Adopts a table with the users 100 to 107, of whom the last two are in France. Each erasure must change nothing but
/// its own rows, as `read` returns them by ascending `n`.
fn erase_by_each_kind_of_column(mut table: Fixture, mut read: impl FnMut(&Fixture) -> Value) {
    table.ask(&json!(["rename", "mail", "email"]));
    table.ask(&json!(["rename", "home.town", "city"]));
    table.ask(&json!(["drop_column", "retired"]));
    table.ask(&json!(["add_column", "retired", false]));
    table.load_runs(1);
    let mut expected = read(&table);
    assert_eq!(expected.as_array().unwrap().len(), 8);
    for (field, value) in [
        ("n", "100"),
        ("email", "m101"),
        ("home.city", "t102"),
        ("age", "103"),
        ("visits.page", "p104"),
    ] {
        assert_eq!(erase(&table, field, value), 1, "{field}");
        expected.as_array_mut().unwrap().remove(0);
        assert_eq!(read(&table), expected, "{field}");
    }
    let more = "{name='country', type='string'}, {name='email', type='string'}, {name='name',";
    table.job.edit("{name='name',", more);
    table.load_runs(1);
    assert_eq!(
        table.query(&[], "select country, email from job where n = 107"),
        "{\"country\":\"fr\",\"email\":\"m107\"}\n"
    );
    assert_eq!(erase(&table, "country", "fr"), 2);
    assert_eq!(read(&table), json!([expected[0]]));
    assert_eq!(table.job.verify()["table"]["foreign_rows"], 1);
}

#[test]
fn an_erasure_keeps_and_searches_all_columns_of_imported_files() {
    let table = Fixture::in_rest_catalog("");
    table.ask(&json!(["import_hive_files"]));
    erase_by_each_kind_of_column(table, |table| {
        let columns = [
            "n", "country", "day", "email", "home", "age", "visits", "retired",
        ];
        let mut rows = table.ask(&json!(["select", columns, "n >= 100"]));
        rows.as_array_mut()
            .unwrap()
            .sort_by_key(|row| row[0].as_i64());
        rows
    });
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long table_spark"]
fn long_table_spark_adds_files_that_an_erasure_keeps_whole() {
    let mut spark = LineClient::spark(&[
        "type=rest".to_owned(),
        format!("uri={}", rest_catalog().url()),
    ]);
    let users = "select id n, 'm' || id mail, named_struct('town', 't' || id) home, cast(id as tinyint) age, \
        array(named_struct('page', 'p' || id)) visits, map('a', named_struct('b', id)) tags, id retired, \
        timestamp '9999-12-31 00:00:00' valid_until, if(id < 106, 'de', 'fr') country, date '2020-02-29' day, \
        -1.5 rate, id % 5 shard from range(100, 108)";
    let table = Fixture::in_rest_catalog("");
    let (name, hive) = (
        format!("c.{}", table.table[1]),
        table.job.dir.path().join("hive"),
    );
    let keys = "partitioned by (country, day, rate, shard)";
    for statement in [
        format!("create table hive using parquet {keys} location {hive:?} as {users}"),
        format!("create table {name} using iceberg {keys} as {users} limit 0"),
        format!("call c.system.add_files('{name}', 'spark_catalog.default.hive')"),
    ] {
        spark.sql(&statement).unwrap();
    }
    erase_by_each_kind_of_column(table, |_| {
        spark
            .sql(&format!("select * from {name} where n >= 100 order by n"))
            .unwrap()
    });
}

#[test]
fn a_renamed_column_of_the_job_is_erased_under_its_new_name() {
    let mut table = Fixture::in_rest_catalog(
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 50\n",
    );
    table.broker.add(&[json!({"n": "bad", "name": "event 1"})]);
    table.load_runs(1);
    table.ask(&json!(["rename", "name", "label"]));
    let erased = table
        .run(
            "erase",
            &["--field", "label", "--value", "event 1", "--execute"],
        )
        .expect(0)
        .json;
    assert_eq!([&erased["rows"], &erased["rejected"]], [1, 1]);
    assert_eq!(table.numbers(), [0, 2, 3, 4, 5]);

    table.ask(&json!(["add_column", "name", false]));
    table
        .run(
            "erase",
            &["--field", "name", "--value", "event 2", "--execute"],
        )
        .expect(2)
        .says(&["names two columns", "`label`"]);
    assert_eq!(erase(&table, "label", "event 2"), 1);
}

#[test]
fn a_column_that_the_files_spell_in_another_case_is_kept_and_searched() {
    let mut table = Fixture::in_rest_catalog("");
    table.ask(&json!(["import_hive_files", "Mail"]));
    table.load_runs(1);
    for user in ["m100", "m105"] {
        assert_eq!(erase(&table, "mail", user), 1);
    }
}
