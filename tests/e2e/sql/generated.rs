//! The answers on generated messy JSON do not depend on samples, nor on the ends of runs.

use serde::Deserialize;
use serde_json::Value;
use test_support::python;

use super::{is_same, rows_of, sql};
use crate::harness::{OurBroker, assert_success, produce, seeds};
use crate::rng::Rng;

#[derive(Deserialize)]
struct Generated {
    records: Vec<String>,
    questions: Vec<Question>,
}

#[derive(Deserialize)]
struct Question {
    statement: String,
    is_exact: bool,
    rows: Value,
}

#[test]
fn every_answer_is_that_of_duckdb_or_is_flagged() {
    compare(0, 3);
}

#[test]
#[ignore = "18 statements over generated JSON with rare and changing fields give DuckDB's results, or fail under \
            `--strict`. Run: tests/long sql_generated"]
fn long_sql_generated() {
    for seed in seeds(1..9) {
        compare(seed, 1);
    }
}

/// Every fourth seed loads a table, and every fourth writes Avro files.
/// Asks every `nth` question.
fn compare(seed: u64, nth: usize) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/sql/generated.py");
    let output = python()
        .command()
        .args([script, &seed.to_string()])
        .output()
        .unwrap();
    assert_success(&output);
    let Generated { records, questions } = serde_json::from_slice(&output.stdout).unwrap();
    let (broker, mut rng) = (OurBroker::start(), Rng(seed));
    broker.create_topic("t", 1, &[]);
    let job = super::inferred_job(&broker, if seed % 4 == 1 { "[iceberg]" } else { "" });
    job.edit("[source]", "name = 't'\n[source]");
    if seed % 4 == 2 {
        job.edit("[output]\n", "[output]\nformat = 'avro'\n");
    }
    let mut tail = &records[..];
    for _ in 0..=rng.below(3) {
        let run = tail
            .split_off(..usize::try_from(rng.below(tail.len() as u64)).unwrap())
            .unwrap();
        assert_success(&produce(&broker.address, "t", &[], run));
        job.load().expect(0);
    }
    assert_success(&produce(&broker.address, "t", &[], tail));

    let mut flagged = 0;
    for Question {
        statement,
        is_exact,
        rows,
    } in questions.iter().step_by(nth)
    {
        for (table, mut command) in [
            ("job", job.sql(&["--strict"], statement)),
            ("topic", sql(&broker.address, &["--strict"], statement)),
        ] {
            let output = command.output().unwrap();
            let (mut answer, warnings) = (
                rows_of(&output.stdout),
                String::from_utf8_lossy(&output.stderr),
            );
            if !is_exact && output.status.code() == Some(76) && warnings.contains("values") {
                flagged += 1;
                continue;
            }
            answer
                .as_array_mut()
                .unwrap()
                .sort_by_key(|row| row[0].as_u64());
            assert!(
                output.status.success() && is_same(&answer, rows),
                "seed {seed}, {table}: {statement}\n{:.200}\n{:.200}\n{warnings}",
                answer.to_string(),
                rows.to_string()
            );
        }
    }
    println!(
        "seed {seed}: {} equal, {flagged} flagged",
        2 * questions.len().div_ceil(nth) - flagged
    );
}
