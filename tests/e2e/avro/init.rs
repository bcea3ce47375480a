//! `init` writes a job that loads the records that it saw.

use broker_client::ProducerRecord;
use serde_json::json;

use super::{Governed, output_of, plain, record, send, send_records};
use crate::harness::{Job, OurBroker, assert_has, logferry, now_ms};

const DAY_MS: i64 = 86_400_000;

/// Returns the job that `init` writes, and what it prints on standard error.
fn init(broker: &OurBroker, more: &[&str]) -> (Job, String) {
    let job = Job::smallest(&broker.address, "t");
    let mut init = logferry();
    init.args([
        "init",
        "t",
        "--brokers",
        &broker.address,
        "--dataset",
        &job.dataset,
    ])
    .args(more);
    std::fs::write(&job.file, output_of(init.args(["--output", "-"]))).unwrap();
    (
        job,
        String::from_utf8(init.output().unwrap().stderr).unwrap(),
    )
}

#[test]
fn several_record_types_a_recursive_schema_and_a_tombstone() {
    let world = Governed::start();
    let node = record(
        "Node",
        &json!({"label": "string", "children": {"type": "array", "items": "Node"}}),
    );
    let tree = world.writer(
        "tree",
        &record("shop.Tree", &json!({"id": "long", "root": node})),
    );
    let click = world.writer("click", &record("shop.Click", &json!({"id": "string"})));
    let leaf = json!({"label": "b", "children": []});
    send(
        &world.broker,
        &[
            tree(json!({"id": 1, "root": {"label": "a", "children": [leaf]}})),
            click(json!({"id": "x"})),
        ],
    );
    send_records(
        &world.broker.address,
        vec![ProducerRecord::tombstone("t".parse().unwrap())],
    );
    let (job, warnings) = init(&world.broker, &["--registry", &world.url()]);
    assert_has(&warnings, "1 tombstone");
    job.load().expect(0);
    let root = json!({"label": "a", "children": [leaf.to_string()]});
    let rows = json!([
        ["shop.Tree", "1", root, null],
        ["shop.Click", "x", null, null]
    ]);
    assert_eq!(job.select("_type, id, root, _rest"), rows);
    assert_eq!(job.verify()["counts"]["tombstones_skipped"], 1);
}

#[test]
fn a_bad_record_and_times_outside_the_default_window() {
    let broker = OurBroker::start();
    broker.create_topic(
        "t",
        1,
        &[
            "retention.ms=-1",
            "message.timestamp.after.max.ms=864000000",
        ],
    );
    let at =
        |days: i64, value: &[u8]| plain("t", value).with_timestamp_ms(now_ms() + days * DAY_MS);
    let records = vec![
        at(-400, br#"{"n":1}"#),
        at(0, b"not JSON"),
        at(3, br#"{"n":2}"#),
    ];
    send_records(&broker.address, records);
    let (job, warnings) = init(&broker, &[]);
    assert_has(&warnings, "1 bad record");
    job.load().expect(0);
    assert_eq!(job.select("n"), json!([[1], [2]]));
    assert_eq!(job.verify()["counts"]["rejected"], 1);
}
