//! The statements of `flights.sql` give the results of `DuckDB` on the source file, wherever the archive ends.

use std::fs;

use test_support::{kafka, python, random_topic};

use crate::harness::{Job, OurBroker, assert_success, create_topic, produce, seeds};
use crate::load::flights::{BY_DAY, json_lines, schema};
use crate::rng::Rng;

const HERE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/sql");
const LOADS: usize = 3;
/// The kinds of files, of which the seed selects one.
const FILES: [(&str, &str); 3] = [
    ("parquet", "standard"),
    ("avro", "standard"),
    ("parquet", "hive3"),
];

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_sample_of_the_flights_gives_the_results_of_duckdb() {
    compare(&OurBroker::start().address, 0, 2_000);
}

#[test]
#[ignore = "50 statements over all flights, which are split between dataset and topic at random places, give \
            DuckDB's results. Run: tests/long sql_flights"]
fn long_sql_flights() {
    let ours = OurBroker::start();
    for seed in seeds(0..3) {
        let brokers = match seed % 2 {
            0 => &ours.address,
            _ => kafka().bootstrap(),
        };
        compare(brokers, seed, 1);
    }
}

/// Loads every `step`-th flight up to random places, and leaves the rest in the tail. Odd seeds load into HDFS.
fn compare(brokers: &str, seed: u64, step: usize) {
    let topic = random_topic("flights");
    create_topic(brokers, &topic, 3, &[]);
    let (format, compatibility) = FILES[usize::try_from(seed).unwrap() % FILES.len()];
    let mut tables = format!(
        "{}{BY_DAY}keys = [{{name='dt', time='%Y-%m-%d'}}, {{name='airport', column='origin'}}]\n",
        schema("{name='dep_hour', field='hour', type='int64'}")
    );
    if format == "parquet" {
        tables.push_str(&format!(
            "[output.parquet]\ncompatibility = '{compatibility}'\n"
        ));
    }
    let job = match seed % 2 {
        0 => Job::new(brokers, &topic, &tables),
        _ => Job::on_hdfs(brokers, &topic, &tables),
    };
    job.edit("[source]", "name = 'flights'\n[source]");
    job.edit("[output]\n", &format!("[output]\nformat = '{format}'\n"));

    let flights: Vec<String> = json_lines()
        .into_iter()
        .skip(step - 1)
        .step_by(step)
        .collect();
    let mut rng = Rng(seed);
    let mut place = || usize::try_from(rng.below(flights.len() as u64)).unwrap();
    let mut ends: Vec<usize> = (0..LOADS)
        .map(|_| place())
        .chain([0, flights.len()])
        .collect();
    ends.sort_unstable();
    for (part, bounds) in ends.windows(2).enumerate() {
        let options = ["--format", "json", "--key", "flight"];
        assert_success(&produce(
            brokers,
            &topic,
            &options,
            &flights[bounds[0]..bounds[1]],
        ));
        if part < LOADS {
            job.load().expect(0);
        }
    }

    let (statements, results) = (format!("{HERE}/flights.sql"), job.dir.path());
    for (index, statement) in fs::read_to_string(&statements).unwrap().lines().enumerate() {
        let output = job.sql(&["-o", "arrow"], statement).output().unwrap();
        let warnings = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && warnings.is_empty(),
            "seed {seed}: {statement}\n{warnings}"
        );
        fs::write(results.join(index.to_string()), output.stdout).unwrap();
    }
    let mut check = python().command();
    check
        .arg(format!("{HERE}/compare.py"))
        .arg(python().flights_csv());
    let output = check
        .args([step.to_string(), statements])
        .arg(results)
        .output()
        .unwrap();
    assert_success(&output);
    assert_eq!(output.stdout, b"50\n");
    println!("seed {seed}: 50 equal results; {format}, {compatibility}, split at {ends:?}");
}
