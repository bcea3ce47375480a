//! Questions to public JSON in four dialects, whose answers `DuckDB` computes from the records.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;
use test_support::{node_modules, python};

use super::{is_same, rows_of, sql};
use crate::harness::{OurBroker, assert_success, produce};

/// A part of a refusal or warning, and the change to a statement that follows it.
const ADVICE: [[&str; 3]; 9] = [
    [
        "order by count(*) desc",
        r#"mode() WITHIN GROUP (ORDER BY "Major Genre")"#,
        r#"(select "Major Genre" from movies where "Major Genre" is not null group by 1 order by count(*) desc limit 1)"#,
    ],
    [
        "concat()",
        "printf('M%.2f %s', mag, place)",
        "concat('M', mag::decimal(18, 2), ' ', place)",
    ],
    [
        "one by one",
        "properties.*",
        "properties.mag, properties.place, properties.felt, properties.alert",
    ],
    [
        "any_match",
        r#"pull_request->'labels' @> '[{"name": "bug"}]'"#,
        "any_match(pull_request->'labels', x -> x.name = 'bug')",
    ],
    [
        "list_filter",
        "[s.name FOR s IN workflow_job.steps IF s.conclusion != 'success']",
        "list_transform(list_filter(workflow_job.steps, s -> s.conclusion != 'success'), s -> s.name)",
    ],
    [
        "to_date",
        r#""Release Date"::date"#,
        r#"to_date("Release Date", '%b %d %Y')"#,
    ],
    [
        "right(x, n)",
        "substring(`Release Date`, -4)",
        "right(`Release Date`, 4)",
    ],
    [
        "filter (where",
        "SELECT *",
        "select genre, count(*) filter (where rating = 'PG'), count(*) filter (where rating = 'PG-13'), count(*) filter (where rating = 'R')",
    ],
    [
        "group by the rows",
        "PIVOT (count(*) FOR rating IN ('PG', 'PG-13', 'R'))",
        "group by genre",
    ],
];

#[test]
fn questions_in_four_dialects_get_the_answers_of_duckdb() {
    ask_every(7);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_hundred_questions() {
    let advised = ask_every(1);
    assert_eq!(advised.len(), 7, "{advised:?}");
}

/// Returns the questions that needed the advice of an error.
fn ask_every(nth: usize) -> BTreeSet<String> {
    let webhooks = node_modules(
        "webhooks",
        include_str!("../columns/webhooks/package.json"),
        include_str!("../columns/webhooks/package-lock.json"),
    );
    let vega = node_modules(
        "vega-datasets",
        include_str!("questions/package.json"),
        include_str!("questions/package-lock.json"),
    );
    let (broker, records) = (OurBroker::start(), tempfile::tempdir().unwrap());
    let output = python()
        .command()
        .arg(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/e2e/sql/questions/answers.py"
        ))
        .args([
            webhooks.unwrap().join("@octokit/webhooks-examples"),
            vega.unwrap().join("vega-datasets"),
        ])
        .arg(records.path())
        .output()
        .unwrap();
    assert_success(&output);
    for topic in ["webhooks", "movies", "earthquakes"] {
        let lines = fs::read_to_string(records.path().join(format!("{topic}.json"))).unwrap();
        broker.create_topic(topic, 1, &[]);
        assert_success(&produce(
            &broker.address,
            topic,
            &[],
            &Vec::from_iter(lines.lines().map(str::to_owned)),
        ));
    }

    let (questions, mut failures): (Vec<Value>, _) =
        (serde_json::from_slice(&output.stdout).unwrap(), Vec::new());
    assert_eq!(questions.len(), 100);
    let mut advised = BTreeSet::new();
    for question in questions.iter().step_by(nth) {
        let mut statement = question["statement"].as_str().unwrap().to_owned();
        let mut output = sql(&broker.address, &[], &statement).output().unwrap();
        for [advice, old, new] in ADVICE {
            if String::from_utf8_lossy(&output.stderr).contains(advice) && statement.contains(old) {
                statement = statement.replace(old, new);
                output = sql(&broker.address, &[], &statement).output().unwrap();
                advised.insert(question["question"].to_string());
            }
        }
        // The references give a title as text even if its record has a number.
        let answer =
            String::from_utf8_lossy(&output.stdout).replace(r#""Title":300"#, r#""Title":"300""#);
        let (answer, expected) = (rows_of(answer.as_bytes()), &question["rows"]);
        if !output.status.success() || !is_same(&answer, expected) {
            failures.push(format!(
                "{statement}\n{answer}\n{expected}\n{}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
    }
    assert!(
        failures.is_empty(),
        "{} failed:\n{}",
        failures.len(),
        failures.join("\n")
    );
    advised
}
