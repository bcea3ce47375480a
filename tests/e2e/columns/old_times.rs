//! Times from before the Gregorian calendar, such as Go's zero time, in Spark 3.

use serde_json::{Value, json};
use test_support::{Python, jars};

use crate::harness::{Job, OurBroker, assert_success};

const COLUMNS: &str = "[grouping]\n[schema]\ncolumns = [{name='at', type='timestamp_us'}, {name='day', type='date'}]\n";

#[test]
#[ignore = "tests/long spark"]
fn long_spark_3_reads_the_year_1() {
    let broker = OurBroker::holding(&[
        json!({"at": "0001-01-01T00:00:00Z", "day": "0001-01-01"}),
        json!({"at": "1582-10-10T12:00:00Z", "day": "1582-10-10"}),
    ]);
    let jobs = [
        ("parquet", ""),
        ("parquet", "parquet.compatibility = 'hive3'"),
        ("avro", ""),
    ]
    .map(|(format, more)| {
        let job = Job::new(&broker.address, "t", COLUMNS);
        job.edit(
            "[output]",
            &format!("[output]\nformat = '{format}'\n{more}"),
        );
        job.load().expect(0);
        (format, job)
    });

    let package = format!("pyspark=={}", jars::SPARK_3_AVRO.version());
    let mut spark = Python::with_packages("python-spark-3", &[&package])
        .unwrap()
        .command();
    spark
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/e2e/columns/old_times.py"
        ))
        .arg(jars::SPARK_3_AVRO.fetch().unwrap())
        .args(
            jobs.iter()
                .map(|(format, job)| format!("{format}={}", job.dataset)),
        )
        .env("SPARK_LOCAL_IP", "127.0.0.1");
    let output = spark.output().unwrap();
    assert_success(&output);

    let read = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    let expected = json!([
        ["0001-01-01 00:00:00", "0001-01-01"],
        ["1582-10-10 12:00:00", "1582-10-10"]
    ]);
    assert_eq!(
        Vec::from_iter(read.map(Result::unwrap)),
        vec![expected; jobs.len()]
    );
}
