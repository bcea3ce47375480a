//! Other engines read a merged table, whose files have a column that its schema lacks.

use serde_json::{Value, json};

use super::clients::{LineClient, program};
use super::{Fixture, KEEP_ONE_SNAPSHOT, TABLE};
use crate::harness::assert_success;

#[test]
#[ignore = "fetches Spark and ClickHouse: tests/long table_spark"]
fn long_table_spark_clickhouse_polars_and_pyiceberg_read_a_merged_table() {
    let mut table = Fixture::new(TABLE);
    table.load_runs(2);
    assert_eq!(
        table.run("maintain", &KEEP_ONE_SNAPSHOT).expect(0).json["merged_files"],
        2
    );
    let output = program("read_numbers.py", true)
        .arg(&table.table[1])
        .output()
        .unwrap();
    assert_success(&output);
    let all = Vec::from_iter(0..12);
    assert_eq!(
        serde_json::from_slice::<Value>(&output.stdout).unwrap(),
        json!({"clickhouse": all, "polars": all, "pyiceberg": all})
    );
    let mut spark = LineClient::spark(&[
        "type=hadoop".to_owned(),
        format!("warehouse={}", table.job.dir.path().display()),
    ]);
    assert_eq!(
        spark.sql("select count(name), sum(n) from c.dataset._iceberg"),
        Ok(json!([[12, 66]]))
    );
}
