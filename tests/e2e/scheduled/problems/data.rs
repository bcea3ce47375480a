//! The problems of the data. The inputs are far beyond any limit, because the limits have their own tests.

use serde_json::{Value, json};

use crate::harness::{Job, OurBroker, now_ms};

/// The records that a load samples at each end of its range.
const SAMPLED: usize = 10_000;

fn records(count: usize, record: impl Fn(usize) -> Value) -> Vec<Value> {
    (0..count).map(record).collect()
}

fn usual(n: usize) -> Value {
    json!({"n": n, "user_id": format!("u{n}"), "ts": now_ms()})
}

/// Loads usual records with the job that `init` writes for them, and adds these to the topic.
fn changed_to(changed: &[impl ToString]) -> (OurBroker, Job) {
    let broker = OurBroker::holding(&records(30, usual));
    let job = Job::from_init(&broker.address, "t", &[]);
    job.load().expect(0);
    changed.chunks(SAMPLED).for_each(|part| broker.add(part));
    (broker, job)
}

#[track_caller]
fn raises(problem: &str, changed: &[impl ToString]) {
    let (_broker, job) = changed_to(changed);
    job.watch().shows(76, &[problem]);

    job.watch().follow("--accept").expect(0);
    job.watch().shows(0, &[]);
}

#[test]
fn text_that_is_no_json_is_rejected() {
    raises("records-rejected", &["not JSON"; 30]);
}

#[test]
fn times_from_2001_are_wrong() {
    let old = |n| json!({"n": n, "user_id": "u", "ts": 1_000_000_000_000_u64});
    raises("times-wrong", &records(30, old));
}

#[test]
fn words_in_a_numeric_field_are_a_changed_type() {
    let word = |_| json!({"n": "many", "user_id": "u", "ts": now_ms()});
    raises("type-changed", &records(30, word));
}

#[test]
fn another_spelling_is_a_renamed_field() {
    let renamed = |n| json!({"n": n, "userId": format!("u{n}"), "ts": now_ms()});
    raises("field-renamed", &records(30, renamed));
}

#[test]
fn a_field_that_has_gone_leaves_its_column_empty() {
    raises(
        "column-empty",
        &records(30, |n| json!({"n": n, "ts": now_ms()})),
    );
}

#[test]
fn a_time_without_its_offset_is_in_doubt() {
    let iso = |zone: &str| {
        let time = jiff::Timestamp::now().strftime("%FT%T");
        records(
            30,
            |n| json!({"n": n, "user_id": "u", "ts": format!("{time}{zone}")}),
        )
    };
    raises("offset-lost", &[iso("Z"), iso("")].concat());
}

#[test]
fn a_field_that_no_sample_has_misses_its_column_until_a_rewind() {
    let record = |n| {
        let mut record = usual(n);
        if (SAMPLED..SAMPLED + 2_000).contains(&n) {
            record["batch"] = json!("b1");
        }
        record
    };
    let (_broker, job) = changed_to(&records(2 * SAMPLED + 2_000, record));

    // A load that takes over a stored plan does not begin again for a new field.
    let watch = job.watch();
    watch.run(job.command("load").arg("--plan-only")).expect(0);
    watch.shows(76, &["column-missing"]);

    job.run("rewind", &["--to", "1"]).expect(0);
    watch.load_shows(0, &[]);
    assert_eq!(job.select("count(batch) over ()")[0], json!([2_000]));
}
