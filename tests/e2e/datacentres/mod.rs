//! One topic name in several clusters.

mod failover;
mod loading;
mod old_sources;
mod renaming;

use std::ops::Range;

use serde_json::Value;
use test_support::wait_until;

use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, events, logferry, produce,
};
use crate::mirror::load::cluster_id;
use crate::mirror::process::{self, Process};
use crate::mirror::{PATIENCE, wait_for};

/// Returns the file of a mirror that renames all topics.
pub(crate) fn renaming(source: &str, target: &str, rule: &str) -> String {
    format!(
        "{}rename = '{rule}'\n",
        process::file(source, target, &["*"], "")
    )
}

/// Returns a page's code blocks in one language, with these words replaced.
pub(crate) fn blocks_of(page: &str, language: &str, words: &[(&str, &str)]) -> Vec<String> {
    let text = std::fs::read_to_string(format!("docs/{page}.md")).unwrap();
    let text = words
        .iter()
        .fold(text, |text, (from, to)| text.replace(from, to));
    let start = format!("```{language}\n");
    text.split(&start)
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap().to_owned())
        .collect()
}

fn fill(brokers: &str, topic: &str, numbers: Range<u64>) {
    assert_success(&produce(
        brokers,
        topic,
        &["--partition", "0"],
        &events(numbers.start, numbers.end, 100),
    ));
}

/// Runs lines of the form `logferry ARGUMENTS`, which must succeed. Returns all that they printed.
#[track_caller]
pub(crate) fn run(lines: &str) -> String {
    let mut printed = String::new();
    for line in lines.lines() {
        let output = logferry()
            .args(line.split_whitespace().skip(1))
            .output()
            .unwrap();
        assert_success(&output);
        printed += &String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    }
    printed
}

/// Returns the numbers of the events in a dataset, sorted.
fn loaded(job: &Job) -> Vec<u64> {
    job.verify();
    let mut rows: Vec<[u64; 1]> = serde_json::from_value(job.select("n")).unwrap();
    rows.sort_unstable();
    rows.into_flattened()
}

#[track_caller]
fn wait_for_log(mirror: &Process, words: &str) {
    drop(wait_until(PATIENCE, || mirror.log().contains(words)));
    assert_has(&mirror.log(), words);
}

#[test]
fn the_demo_loads_two_datacentres_and_finds_them_complete() {
    let dir = tempfile::TempDir::new().unwrap();
    for rows in [1000, 2000] {
        let printed = run(&format!(
            "logferry demo --datacentres --events 1000 --dir {}",
            dir.path().display()
        ));
        assert_has(
            &printed,
            &format!("{rows} rows: every offset is there once"),
        );
        assert_has(
            &printed,
            &format!("complete: 2 topics, {rows} records counted"),
        );
    }
}
