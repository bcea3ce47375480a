//! Logs and datasets that change under a statement, and records that are not plain JSON.

use std::io::Read as _;
use std::time::Duration;

use serde_json::json;
use test_support::{TransactionEnd, kafka, random_topic};

use super::{fails, printed, rows, sql};
use crate::avro::Governed;
use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, create_topic, events, produce, spawn, wait,
};

const COUNT: &str = "select count(*) from job";

#[test]
fn a_recreated_topic_stops_the_query_and_the_dataset_stays_readable() {
    let broker = OurBroker::holding(&events(0, 10, 100));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    fails(job.sql(&[], COUNT), 66, &["--no-tail"]);
    assert_eq!(rows(job.sql(&["--no-tail"], COUNT)), json!([[10]]));
    fails(
        job.sql(&["--no-tail"], "select * from t"),
        2,
        &["no such table"],
    );
}

#[test]
fn the_dataset_stays_readable_while_the_broker_is_down() {
    let broker = OurBroker::holding(&events(0, 10, 100));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);

    drop(broker);
    fails(job.sql(&[], COUNT), 69, &["--no-tail"]);
    assert_eq!(rows(job.sql(&["--no-tail"], COUNT)), json!([[10]]));
}

#[test]
fn a_tail_that_retention_has_overtaken_stops_the_query() {
    let (kafka, topic) = (kafka(), random_topic("retained"));
    kafka.create_topic(&topic, 1, 1, &[]).unwrap();
    let job = Job::on_hdfs(kafka.bootstrap(), &topic, "");
    kafka
        .produce_values(&topic, 0, &events(0, 10, 100), "none")
        .unwrap();
    job.load().expect(0);
    kafka
        .produce_values(&topic, 0, &events(10, 20, 100), "zstd")
        .unwrap();
    kafka.delete_records(&topic, 0, 10).unwrap();
    assert_eq!(rows(job.sql(&[], COUNT)), json!([[20]]));
    let (_, warnings) = printed(job.sql(&["--window", "1h", "--once"], COUNT));
    assert_has(&warnings, "begins at offset 10");

    kafka.delete_records(&topic, 0, 11).unwrap();
    fails(job.sql(&[], COUNT), 66, &["--no-tail", "--accept-gap"]);
    job.load_with(&["--accept-gap"]).expect(0);
    let (out, warnings) = printed(job.sql(&[], COUNT));
    assert_has(&out, ":19}");
    assert_has(&warnings, "gaps that loads accepted: 1");
}

#[test]
fn an_open_transaction_hides_its_records_and_holds_windows_open() {
    let (kafka, topic) = (kafka(), random_topic("open"));
    create_topic(kafka.bootstrap(), &topic, 2, &[]);
    let write = |n, end| {
        kafka
            .transaction_of(&topic, 0, &events(n, n + 1, 100), end)
            .unwrap()
    };
    write(0, TransactionEnd::Commit);
    write(1, TransactionEnd::Abort);
    write(2, TransactionEnd::Open);
    let sum = format!("select count(*) c, sum(n) s from \"{topic}\"");
    let ask = |options: &[&str]| printed(sql(kafka.bootstrap(), options, &sum));
    let windows = ["--window", "1d", "--time", "ts", "--once"];
    let (out, warnings) = ask(&[]);
    assert_eq!(out, "{\"c\":1,\"s\":0}\n");
    assert_has(&warnings, "open transaction");
    let (out, warnings) = ask(&windows);
    assert_eq!(out, "");
    assert_has(&warnings, "-0, which has an open transaction");

    // The second partition has never had a record, and the clock closes the window all the same.
    kafka
        .finish_transactions(&topic, TransactionEnd::Commit)
        .unwrap();
    test_support::wait_until(Duration::from_secs(60), || {
        ask(&windows).0.contains("\"c\":2,\"s\":2}")
    })
    .unwrap();
}

#[test]
fn a_rewind_after_the_first_rows_fails_the_query() {
    let broker = OurBroker::holding(&events(0, 1, 100));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    broker.add(&events(1, 3_000, 100));
    job.load().expect(0);
    // The unread pipe stops the scan long before its last file.
    let mut query = spawn(job.sql(&["--threads", "1"], "select repeat(name, 1000) from job"));
    query.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    job.prints("rewind", &["--to", "1"]);
    Loaded::from(wait(query, Duration::from_secs(60)))
        .expect(75)
        .says(&["run=000002", "again"]);
}

#[test]
fn an_avro_topic_has_the_columns_of_its_schemas() {
    let governed = Governed::start();
    let (job, url) = (governed.job(""), governed.url());
    let (brokers, file) = (&governed.broker.address, job.dir.path().join("t.avsc"));
    let send = |fields, record: &str| {
        let schema = json!({"type": "record", "name": "T", "fields": fields});
        std::fs::write(&file, schema.to_string()).unwrap();
        let options = ["--schema", file.to_str().unwrap(), "--registry", &url];
        assert_success(&produce(brokers, "t", &options, &[record.to_owned()]));
    };
    send(json!([{"name": "a", "type": "int"}]), r#"{"a":1}"#);
    job.load().expect(0);
    let added = json!({"name": "b", "type": "string", "default": "none"});
    send(
        json!([{"name": "a", "type": "long"}, added]),
        r#"{"a":2,"b":"x"}"#,
    );
    let topic = sql(brokers, &["--registry", &url], "select a, b from t");
    assert_eq!(rows(topic), json!([[1, null], [2, "x"]]));
    assert_eq!(
        rows(job.sql(&[], "select a, b from job order by a")),
        json!([[1, null], [2, "x"]])
    );
    assert_has(
        &printed(sql(brokers, &[], "select * from t")).1,
        "--registry",
    );
}

#[test]
fn a_pattern_is_a_table_of_all_matching_topics() {
    let broker = OurBroker::holding(&[json!({"trace": "a1"})]);
    for (topic, line) in [
        ("app.web", r#"{"trace": "a1", "path": "/"}"#),
        ("app.db", r#"{"trace": "a1", "ms": 7}"#),
    ] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(
            topic,
            0,
            &[line.to_owned(), r#"{"trace": "b2"}"#.to_owned()],
        );
    }

    let search = r#"select _topic, path, ms from "app.*" where trace = 'a1'"#;
    let expected = json!([["app.db", null, 7], ["app.web", "/", null]]);
    assert_eq!(
        rows(sql(
            &broker.address,
            &["--strict"],
            &format!("{search} order by 1")
        )),
        expected
    );
    let mut followed = rows(sql(&broker.address, &["--follow", "--once"], search));
    followed
        .as_array_mut()
        .unwrap()
        .sort_by_key(ToString::to_string);
    assert_eq!(followed, expected);

    let mut cat = crate::harness::logferry();
    cat.args(["cat", "App-*", "--brokers", &broker.address]);
    for mistyped in [cat, sql(&broker.address, &[], r#"from "App-*""#)] {
        fails(mistyped, 2, &["similar topics are app.db, app.web"]);
    }

    let mut cat = crate::harness::logferry();
    cat.args(["cat", "app.wbe", "--brokers", &broker.address]);
    fails(cat, 2, &["does not exist", "similar topics are app.web"]);
}
