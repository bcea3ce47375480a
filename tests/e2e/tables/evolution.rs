//! A table whose columns are dropped or replaced: after a rewind, and below another engine's sort order and partitioning.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::clients::LineClient;
use super::database::insert;
use super::{Fixture, SHORT_LEASE, TABLE};
use crate::harness::{Loaded, files_below};

const REPLICA: &str = "# inferred\n[grouping]\n[records]\nenvelope = 'debezium'\nkey_format = 'json'\n[current]\nfollow_schema = true\n";

/// Gives the job the column `price`.
fn declare_price(table: &Fixture, column_type: &str) {
    let column = format!("columns = [{{name='price', type='{column_type}'}}, ");
    table.job.edit("columns = [", &column);
}

fn load_price(table: &Fixture, price: impl Into<Value>) -> Loaded {
    table
        .broker
        .add(&[json!({"n": 100, "price": price.into()})]);
    table.job.load()
}

fn prices(table: &Fixture) -> Value {
    table.ask(&json!(["select", ["price"], "n = 100"]))
}

#[test]
fn a_rewind_takes_a_column_of_the_wrong_type_back() {
    let bucket = test_support::S3Server::start(test_support::S3Kind::Minio).unwrap();
    for mut table in [
        Fixture::new(TABLE),
        Fixture::in_rest_catalog(""),
        Fixture::new(TABLE).in_bucket(&bucket, "prices"),
    ] {
        table.load_runs(2);
        declare_price(&table, "int64");
        load_price(&table, 3).expect(0);
        // The merged file has the column, and keeps it through the rewind.
        table.run("maintain", &[]).expect(0);

        table
            .job
            .edit("'price', type='int64'", "'price', type='float64'");
        table.run("rewind", &["--to=2"]).expect(0);
        table.job.prints("check", &[]);
        load_price(&table, 2.5).expect(0);
        assert_eq!(prices(&table), json!([[3.0], [2.5]]));
        assert_eq!(table.job.verify()["table"]["rows"], table.records + 2);
    }
}

#[test]
fn a_rewind_also_takes_back_a_column_that_an_earlier_release_has_added() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(1);
    declare_price(&table, "int64");
    load_price(&table, 3).expect(0);
    for file in files_below(Path::new(&table.table[1])) {
        if let Ok(text) = fs::read_to_string(&file) {
            fs::write(file, text.replace("logferry.added-columns", "unrecorded")).unwrap();
        }
    }

    table
        .job
        .edit("'price', type='int64'", "'price', type='float64'");
    table.run("rewind", &["--to=1"]).expect(0);
    table.job.load().expect(0);
    assert_eq!(prices(&table), json!([[3.0]]));
}

#[test]
fn a_failed_load_leaves_no_column_in_the_way() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(1);
    declare_price(&table, "int64");
    load_price(&table, "free").expect(65);

    table
        .job
        .edit("'price', type='int64'", "'price', type='string'");
    table.job.load().expect(0);
    assert_eq!(prices(&table), json!([["free"]]));
}

#[test]
fn a_column_with_values_and_one_that_the_owner_has_added_are_not_replaced() {
    let mut table = Fixture::in_rest_catalog("");
    table.load_runs(1);
    declare_price(&table, "int64");
    load_price(&table, 3).expect(0);
    table.job.edit("{name='price', type='int64'}, ", "");
    table.load_runs(1);
    table.ask(&json!(["add_column", "owned", false]));

    declare_price(&table, "string");
    table.add().load().expect(2).says(&["`price` is long"]);
    table.job.edit("'price'", "'owned'");
    table.job.load().expect(2).says(&["`owned` is long"]);
    assert_eq!(prices(&table), json!([[3]]));
}

/// The database retypes the column `region`, and then drops it. `read` returns the ids in the current-state table.
fn alter_region(table: &Fixture, mut read: impl FnMut() -> Value) {
    let rows = [
        json!({"id": 2, "region": "north"}),
        json!({"id": 3}),
        json!({"id": 1}),
    ];
    for (row, ids) in rows.iter().zip([
        json!([[1], [2]]),
        json!([[1], [2], [3]]),
        json!([[2], [3], [1]]),
    ]) {
        table.broker.add_keyed(0, &[insert(row)]);
        table.job.load().expect(0);
        assert_eq!(read(), ids);
    }
    table.run("maintain", &super::KEEP_ONE_SNAPSHOT).expect(0);
    assert_eq!(read(), json!([[2], [3], [1]]));
    table.job.verify();
}

#[test]
fn a_column_by_which_another_engine_sorts_and_partitions_is_retyped_and_dropped() {
    // The catalog is Java's Iceberg, which checks each commit as it checks a table that it opens.
    let table = Fixture::in_rest_catalog(REPLICA);
    table.load_keyed(&[insert(&json!({"id": 1, "region": 5}))]);
    table.ask_current(&json!(["sort_descending", "identity", "region"]));
    table.ask_current(&json!(["partition", [["bucket[4]", "region"]]]));
    alter_region(&table, || table.ask_current(&json!(["select", ["id"]])));
}

#[test]
#[ignore = "tests/long table_spark"]
fn long_table_spark_reads_a_table_that_it_has_sorted_and_partitioned_by_a_lost_column() {
    let table = Fixture::new(&[SHORT_LEASE, TABLE, REPLICA].concat());
    table.load_keyed(&[insert(&json!({"id": 1, "region": 5}))]);
    let warehouse = table.job.dir.path().display();
    let mut spark =
        LineClient::spark(&["type=hadoop".to_owned(), format!("warehouse={warehouse}")]);
    for statement in [
        "alter table c.dataset._current write ordered by region",
        "alter table c.dataset._current add partition field region",
        "call c.system.rewrite_data_files(table => 'dataset._current', options => map('rewrite-all', 'true'))",
    ] {
        spark.sql(statement).unwrap();
    }
    alter_region(&table, || {
        spark
            .sql("select id from c.dataset._current order by _offset")
            .unwrap()
    });
}
