//! A year of flights is loaded with a wrong type, a missed rename and a missing column. After one edit and one fix without
//! the topic, other engines must read what they read from a fresh load with the right job.

use std::process::Command;

use serde_json::{Value, json};
use test_support::{Metastore, MetastoreOptions, Python, jars};

use crate::harness::{Job, OurBroker, assert_success};
use crate::hive::engines::{hive_sql, spark_sql};
use crate::hive::{hive, isolated_metastore_3};
use crate::load::flights::{BY_DAY, json_lines, schema};
use crate::tables::clients::LineClient;

const FLIGHTS: usize = 336_776;
const COLUMNS: &str = "year, month, day, dep_time, sched_dep_time, dep_delay, arr_time, sched_arr_time, arr_delay, carrier, \
    flight, tailnum, origin, dest, air_time, distance, minute, time_hour, dep_hour, `_rest`, `_offset`, `_timestamp`";

/// Each mistake in the job, with the right text for it.
const MISTAKES: [(&str, &str); 3] = [
    ("'air_time', type='int64'", "'air_time', type='float64'"),
    ("'tailnum', type", "'tailnum', aliases=['tail_num'], type"),
    (
        "{name='flight'",
        "{name='carrier', type='string'}, {name='flight'",
    ),
];

/// Gives the time in the air in hours, and renames `tailnum` from July on.
fn as_produced(line: &str) -> String {
    let mut flight: Value = serde_json::from_str(line).unwrap();
    flight["air_time"] = json!(flight["air_time"].as_f64().map(|minutes| minutes / 60.0));
    if flight["month"].as_u64() >= Some(7) {
        flight["tail_num"] = flight.as_object_mut().unwrap().remove("tailnum").unwrap();
    }
    flight.to_string()
}

/// Returns the repaired job and the fresh one. `tables` gives the text that names a job's table.
fn repaired_and_fresh(
    new_job: fn(&str, &str, &str) -> Job,
    tables: impl Fn(&str) -> String,
) -> [Job; 2] {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let [repaired, fresh] = ["repaired", "fresh"].map(|name| {
        let columns = schema("{name='dep_hour', field='hour', type='int64'}");
        let rest =
            "rest_column = '_rest'\n[records]\nmisfits = 'rest'\n[drift]\nnew_columns = false\n";
        let by_day = format!("{BY_DAY}keys = [{{name='dt', time='%Y-%m-%d'}}]\n");
        let job = new_job(
            &broker.address,
            "t",
            &format!("{columns}{rest}{by_day}{}", tables(name)),
        );
        job.edit("{name='carrier', type='string'}, ", "");
        job
    });
    let correct = |job: &Job| {
        for (wrong, right) in MISTAKES {
            job.edit(wrong, right);
        }
    };
    correct(&fresh);

    let lines = Vec::from_iter(json_lines().iter().map(|line| as_produced(line)));
    for part in lines.chunks(FLIGHTS.div_ceil(12)) {
        broker.add(part);
        repaired.load().expect(76);
        assert!([0, 76].contains(&fresh.load().code));
    }
    assert_success(&broker.topics(&["delete", "t"]));

    correct(&repaired);
    assert_eq!(repaired.fix().expect(0).json["rewrite"]["rows"], FLIGHTS);
    assert_eq!(repaired.rows(), FLIGHTS as u64);
    [repaired, fresh]
}

/// Runs a program that prints one line for each row, once for each table, and compares the lines in any order.
#[track_caller]
fn assert_same_rows(engine: &str, command: impl Fn(usize, &str) -> Command) {
    let [repaired, fresh] = [(0, "repaired"), (1, "fresh")].map(|(index, name)| {
        let output = command(index, name).env("TZ", "UTC").output().unwrap();
        assert_success(&output);
        let text = String::from_utf8(output.stdout).unwrap();
        let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
        lines.sort_unstable();
        lines
    });

    assert_eq!(fresh.len(), FLIGHTS, "{engine}: {:?}", fresh.first());
    let difference = repaired
        .iter()
        .zip(&fresh)
        .find(|(one, other)| one != other);
    assert_eq!((repaired.len(), difference), (FLIGHTS, None), "{engine}");
}

#[test]
#[ignore = "Hive, Spark and DuckDB read flights that `fix` has rewritten. Run: tests/long fix_flights"]
fn long_fix_flights_on_hdfs_in_hive_and_duckdb() {
    let metastore = Metastore::start(&MetastoreOptions::default()).unwrap();
    let jobs = repaired_and_fresh(Job::on_hdfs, |name| hive(&metastore.uri(), name));

    assert_same_rows("Hive", |index, name| {
        let mut engine = hive_sql(jars::HIVE, &metastore);
        engine.arg(format!("select {COLUMNS}, dt, run from {name}"));
        engine.current_dir(jobs[index].dir.path());
        engine
    });

    let program = "import sys, duckdb
duckdb.sql('set enable_progress_bar = false')
rows = duckdb.sql(f\"from read_parquet('{sys.argv[1]}/run=*/dt=*/*.parquet')\")
names = ', '.join(f'cast({name} as varchar), typeof({name})' for name in sorted(rows.columns))
for row in rows.select(names).fetchall(): print(*row)";
    assert_same_rows("DuckDB", |index, _| {
        let copy = jobs[index].dir.path().join("copy").display().to_string();
        test_support::hdfs()
            .dfs(&["-get", &jobs[index].dataset, &copy])
            .unwrap();
        let mut python = test_support::python().command();
        python.args(["-c", program, &copy]);
        python
    });
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long fix_flights"]
fn long_fix_flights_in_spark_through_hive_3() {
    let python = Python::with_packages("python-spark", &["pyspark==4.2.0"]).unwrap();
    let Some(metastore) = isolated_metastore_3("long_fix_flights_in_spark_through_hive_3") else {
        return;
    };
    let jobs = repaired_and_fresh(Job::new, |name| hive(&metastore.uri(), name));

    assert_same_rows("Spark", |index, name| {
        let mut engine = spark_sql(&python, &metastore);
        engine.arg(format!("select {COLUMNS}, dt, run from {name}"));
        engine.current_dir(jobs[index].dir.path());
        engine
    });
}

#[test]
#[ignore = "fetches Spark, 450 MB: tests/long fix_flights"]
fn long_fix_flights_in_a_table_on_hdfs_in_spark() {
    let jobs = repaired_and_fresh(Job::on_hdfs, |_| "[iceberg]\n".to_owned());
    let warehouse = test_support::hdfs().uri();
    let mut spark =
        LineClient::spark(&["type=hadoop".to_owned(), format!("warehouse={warehouse}")]);

    let [repaired, fresh] = jobs.each_ref().map(|job| {
        let name = job.dataset.rsplit('/').next().unwrap();
        format!("select {COLUMNS} from c.`{name}`.`_iceberg`")
    });
    let mut count = |rows: String| {
        spark
            .sql(&format!("select count(*) from ({rows})"))
            .unwrap()
    };
    assert_eq!(count(repaired.clone()), json!([[FLIGHTS]]));
    assert_eq!(
        count(format!("{fresh} except all {repaired}")),
        json!([[0]])
    );
}
