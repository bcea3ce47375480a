//! Hive 3, Spark 3.5 and `DuckDB` read exports on HDFS: of real flights, and after a takeover from Kafka Connect.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use jiff::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::{Hdfs, HdfsOptions, Metastore, Python, jars};

use super::{FIRST_HOUR_MS, HOUR_MS, HOURLY, set_clock};
use crate::harness::{Job, Loaded, OurBroker, assert_success};
use crate::hive::engines::{hive_sql, spark_sql};
use crate::hive::isolated_metastore_3;
use crate::load::flights::json_lines;
use crate::manual::guides::blocks;
use crate::rng::Rng;

const ZONE: &str = "America/New_York";
/// The days on which that zone has changed its clock in 2013.
const CHANGES: [&str; 2] = ["2013-03-10T07:00:00Z", "2013-11-03T06:00:00Z"];

/// A Metastore and an HDFS in a network of their own, and a broker.
struct Cluster {
    metastore: Metastore,
    hdfs: Hdfs,
    broker: OurBroker,
    spark: Python,
    dir: TempDir,
}

impl Cluster {
    /// Returns `None` outside that network, after the copy of the test inside it has passed.
    fn start(test: &str) -> Option<Self> {
        jars::HIVE_3.fetch().unwrap();
        let package = format!("pyspark=={}", jars::SPARK_3_AVRO.version());
        let spark = Python::with_packages("python-spark-3", &[&package]).unwrap();
        Some(Self {
            metastore: isolated_metastore_3(test)?,
            hdfs: Hdfs::start(&HdfsOptions::default()).unwrap(),
            broker: OurBroker::start(),
            spark,
            dir: TempDir::new().unwrap(),
        })
    }

    fn lines_of(&self, mut engine: Command) -> Vec<String> {
        let output = engine
            .current_dir(self.dir.path())
            .env("TZ", "UTC")
            .output()
            .unwrap();
        assert_success(&output);
        let text = String::from_utf8(output.stdout).unwrap();
        let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
        lines.sort_unstable();
        lines
    }

    fn hive(&self, statements: &[&str]) -> Vec<String> {
        let mut hive = hive_sql(jars::HIVE_3, &self.metastore);
        hive.args(statements);
        self.lines_of(hive)
    }

    fn spark(&self, statement: &str) -> Vec<String> {
        let mut spark = spark_sql(&self.spark, &self.metastore);
        spark.arg(statement);
        self.lines_of(spark)
    }

    fn run_at(&self, mut command: Command, ms: i64) {
        command.env("HADOOP_CONF_DIR", self.hdfs.conf_dir());
        set_clock(&mut command, ms);
        Loaded::from(command.output().unwrap()).expect(0);
    }
}

#[track_caller]
fn assert_rows(engine: &str, found: &[String], expected: &[String]) {
    let difference = found.iter().zip(expected).find(|(one, other)| one != other);
    assert_eq!(
        (found.len(), difference),
        (expected.len(), None),
        "{engine}: {:?}",
        found.first()
    );
}

/// Returns the records by the hour in which they are sent, and the row that each flight should give.
///
/// A flight's time is that of its landing, because none leaves in the hours in which the clock changes.
fn flights() -> (BTreeMap<i64, Vec<String>>, Vec<String>) {
    let zone = jiff::tz::TimeZone::get(ZONE).unwrap();
    let mut rng = Rng(1);
    let mut sent = BTreeMap::<_, Vec<_>>::new();
    let mut rows = Vec::new();
    for (id, line) in json_lines().iter().enumerate() {
        let flight: Value = line.parse().unwrap();
        let scheduled: Timestamp = flight["time_hour"].as_str().unwrap().parse().unwrap();
        let minutes: i64 = ["minute", "dep_delay", "air_time"]
            .iter()
            .filter_map(|field| flight[field].as_i64())
            .sum();
        let ms = scheduled.as_millisecond() + minutes * 60_000;
        let record =
            json!({"id": id, "origin": flight["origin"], "dest": flight["dest"], "ts": ms})
                .to_string();

        let delays = [
            Some(if rng.chance(1) { 1 + rng.below(30) } else { 0 }),
            rng.chance(2).then(|| rng.below(30)),
        ];
        for delay in delays.into_iter().flatten() {
            sent.entry(ms / HOUR_MS + delay.cast_signed())
                .or_default()
                .push(record.clone());
        }
        let local = zone.to_datetime(Timestamp::from_millisecond(ms).unwrap());
        rows.push(format!(
            "{id}\t{}\t{}",
            flight["dest"].as_str().unwrap(),
            local.strftime("%F\t%H")
        ));
    }
    rows.sort_unstable();
    (sent, rows)
}

#[test]
#[ignore = "Hive 3, Spark 3 and DuckDB read an export of a year of flights. It may take up to 120 minutes. \
            Run: tests/long export_flights"]
fn long_export_flights_are_found_once_and_in_their_hours() {
    let Some(cluster) = Cluster::start("long_export_flights_are_found_once_and_in_their_hours")
    else {
        return;
    };
    cluster.broker.create_topic("t", 1, &[]);
    let tables = format!(
        "[schema]\ncolumns = [{{name='id', type='int64'}}, {{name='origin', type='string'}}, {{name='dest', type='string'}}, \
         {{name='ts', type='timestamp_ms'}}]\n[grouping]\nevent_time = ['ts']\nzone = '{ZONE}'\n[completeness]\ngrace = '5m'\n\
         [output.parquet]\ncompatibility = 'hive3'\n[export]\npath = 'hdfs:///flights/{HOURLY}'\nunique_by = ['id']\n\
         [export.hive]\nmetastore = '{}'\ntable = 'flights'\n",
        cluster.metastore.uri()
    );
    let job = Job::at(
        TempDir::new().unwrap(),
        &cluster.broker.address,
        &["t"],
        "hdfs:///landing".to_owned(),
        &tables,
    );

    // The loads are hourly in the weeks around the changes of the clock, and otherwise daily.
    let (mut sent, expected) = flights();
    let changes = CHANGES.map(|time| time.parse::<Timestamp>().unwrap().as_millisecond() / HOUR_MS);
    let hours = *sent.keys().next().unwrap()..sent.keys().next_back().unwrap() + 72;
    for hour in hours
        .filter(|hour| hour % 24 == 0 || changes.iter().any(|change| change.abs_diff(*hour) <= 84))
    {
        let later = sent.split_off(&hour);
        let records = Vec::from_iter(std::mem::replace(&mut sent, later).into_values().flatten());
        if !records.is_empty() {
            cluster.broker.add(&records);
        }

        let now_ms = hour * HOUR_MS + 600_000;
        cluster.run_at(job.load_command(&[]), now_ms);
        let mut prune = job.command("prune");
        prune.arg("--keep-runs=2");
        cluster.run_at(prune, now_ms);
        if hour % 720 == 0 {
            println!(
                "loaded until {}",
                Timestamp::from_millisecond(now_ms).unwrap()
            );
        }
    }

    let query = "select id, dest, dt, `hour` from flights";
    assert_rows("Hive", &cluster.hive(&[query]), &expected);
    assert_rows("Spark", &cluster.spark(query), &expected);

    let copy = cluster.dir.path().join("copy").display().to_string();
    fs::create_dir(&copy).unwrap();
    // One command for the whole year would outlast the helper's patience.
    let days = cluster
        .hdfs
        .dfs(&["-ls", "-C", "-d", "/flights/dt=*"])
        .unwrap();
    for day in days.lines() {
        cluster.hdfs.dfs(&["-get", day, &copy]).unwrap();
    }
    let program = "import sys, duckdb
duckdb.sql('set enable_progress_bar = false')
files = f\"read_parquet('{sys.argv[1]}/dt=*/hour=*/*.parquet', hive_types_autocast = false)\"
for row in duckdb.sql(f'select id, dest, dt, hour from {files}').fetchall(): print(*row, sep='\\t')";
    let mut duckdb = test_support::python().command();
    duckdb.args(["-c", program, &copy]);
    assert_rows("DuckDB", &cluster.lines_of(duckdb), &expected);
}

/// Writes the events with these offsets as the sink's `HourlyPartitioner` and `ParquetFormat` do. There are ten in each hour.
const SINK: &str = "import os, sys, pyarrow as pa, pyarrow.parquet as pq
for first in range(0, int(sys.argv[2]), 10):
    ids = range(first, min(first + 10, int(sys.argv[2])))
    directory = f'{sys.argv[1]}/clicks/year=2026/month=11/day=30/hour={first // 10:02}'
    os.makedirs(directory)
    rows = {'event_id': [f'e{id}' for id in ids], 'ts': [int(sys.argv[3]) + id * 360000 for id in ids]}
    pq.write_table(pa.table(rows), f'{directory}/clicks+0+{ids[0]:010}+{ids[-1]:010}.parquet')";

#[test]
#[ignore = "An export continues a Hive table that Kafka Connect has filled. Run: tests/long export_takeover"]
fn long_export_takeover_of_the_table_of_kafka_connect_has_no_gap_and_no_repeat() {
    let Some(cluster) = Cluster::start(
        "long_export_takeover_of_the_table_of_kafka_connect_has_no_gap_and_no_repeat",
    ) else {
        return;
    };
    let produce = |ids: std::ops::Range<i64>| {
        let record = |id| {
            json!({"event_id": format!("e{id}"), "ts": FIRST_HOUR_MS + id * 360_000}).to_string()
        };
        cluster
            .broker
            .produce("clicks", 0, &Vec::from_iter(ids.map(record)));
    };
    cluster.broker.create_topic("clicks", 1, &[]);
    produce(0..28);

    // The sink stops in the middle of its third hour.
    let local = cluster.dir.path().join("topics").display().to_string();
    test_support::python()
        .run(SINK, &[&local, "25", &FIRST_HOUR_MS.to_string()])
        .unwrap();
    cluster.hdfs.dfs(&["-put", &local, "/topics"]).unwrap();
    let mut statements = vec![format!(
        "create external table clicks (event_id string, ts bigint) partitioned by (`year` string, `month` string, `day` string, \
         `hour` string) stored as parquet location '{}/topics/clicks'",
        cluster.hdfs.uri()
    )];
    statements.extend((0..3).map(|hour| format!("alter table clicks add partition (`year`='2026', `month`='11', `day`='30', `hour`='0{hour}')")));
    assert_eq!(
        cluster.hive(&Vec::from_iter(statements.iter().map(String::as_str))),
        [""; 0]
    );

    let guide = test_support::page("docs/guides/hourly-directories.md");
    let text = blocks(guide, "toml").pop().unwrap();
    let job = Job::without_file(TempDir::new().unwrap(), String::new());
    let text = text
        .replace("kafka:9092", &cluster.broker.address)
        .replace("thrift://metastore:9083", &cluster.metastore.uri());
    fs::write(&job.file, text).unwrap();

    let at = |hour: i64| FIRST_HOUR_MS + hour * HOUR_MS + 1_200_000;
    cluster.run_at(job.command("check"), at(2));
    cluster.run_at(job.load_command(&[]), at(2));
    job.edit("start = ", "# ");
    for hour in 3..6 {
        produce(hour * 10 - if hour == 3 { 2 } else { 10 }..hour * 10);
        cluster.run_at(job.load_command(&[]), at(hour));
    }

    let mut expected = Vec::from_iter((0..50).map(|id| format!("e{id}\t{:02}", id / 10)));
    expected.sort_unstable();
    let query = "select event_id, `hour` from clicks";
    assert_rows("Hive", &cluster.hive(&[query]), &expected);
    assert_rows("Spark", &cluster.spark(query), &expected);
    cluster
        .hdfs
        .dfs(&[
            "-test",
            "-e",
            "/topics/clicks/year=2026/month=11/day=30/hour=02/_SUCCESS",
        ])
        .unwrap();
}
