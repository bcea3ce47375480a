//! `init` on events as producers send them.

use std::fs;

use broker_client::ProducerRecord;
use serde_json::json;

use super::drift::initialised;
use crate::harness::{Job, OurBroker, assert_has, now_ms};

fn two_hours_ago() -> jiff::Timestamp {
    jiff::Timestamp::from_second(now_ms() / 1_000 - 7_200).unwrap()
}

#[test]
fn each_unit_and_spelling_gives_the_same_time_and_hour() {
    let time = two_hours_ago();
    let hour = time.strftime("%H").to_string();
    for value in [
        json!(time.as_second()),
        json!(time.as_nanosecond().to_string()),
        json!(time.strftime("%a, %d %b %Y %T GMT").to_string()),
    ] {
        let (_broker, job) = initialised(&[
            json!({"order_id": now_ms(), "meta": {"@timestamp": value}, "tags": []}),
        ]);
        assert_has(
            &job.prints("check", &[]),
            &format!("/hour={hour}  order_id="),
        );
        assert_eq!(job.prints("load", &["--create"]).lines().count(), 1);
        assert_eq!(
            job.select("hour, epoch_ms(meta_timestamp), typeof(order_id)"),
            json!([[hour, time.as_millisecond(), "BIGINT"]])
        );
    }
}

#[test]
fn an_old_file_and_a_date_of_birth_give_no_event_time_and_the_offered_lines_work() {
    let (_broker, job) =
        initialised(&[json!({"born": "1990-05-01T00:00:00Z", "ts": 1_357_034_400})]);
    assert!(!fs::read_to_string(&job.file).unwrap().contains("[\"born\""));
    job.edit("event_time = [\"record timestamp\"]\n", "");
    job.edit("# event_time", "event_time");
    job.load().expect(65).says(&["max_past"]);

    job.edit("max_past = \"30d\"\n", "");
    job.edit("# max_past", "max_past");
    job.load().expect(0);
    assert_eq!(job.select("dt, hour"), json!([["2013-01-01", "10"]]));
}

#[test]
fn no_first_run_fixes_seconds_that_are_read_as_milliseconds() {
    let broker = OurBroker::holding(&[json!({"ts": two_hours_ago().as_second()})]);
    let job = Job::from_init(&broker.address, "t", &["--no-guess"]);
    job.edit("event_time = [", "event_time = ['ts', ");
    job.run("check", &[]).expect(65);
    let advised = r#"{ column = "ts", unit = "s" }"#;
    job.load().expect(65).says(&[advised]);
    job.edit("'ts'", advised);
    assert_eq!(job.load().expect(0).manifest()["event_time_from"][0], 1);
}

#[test]
fn batches_headers_and_long_structs_load() {
    let wide = serde_json::Map::from_iter(('a'..='z').map(|name| (name.to_string(), json!(1))));
    let broker = OurBroker::holding(&[
        json!([wide, {"a": 2}]).to_string(),
        r#""{\"a\":3,\"b\":NaN}""#.to_owned(),
    ]);
    let mut record = ProducerRecord::new("t".parse().unwrap(), "{\"a\":4}\n{\"a\":5}");
    record.headers.push(("ce_type".into(), Some("x".into())));
    crate::avro::send_records(&broker.address, vec![record]);
    let job = Job::from_init(&broker.address, "t", &[]);
    assert!(
        fs::read_to_string(&job.file)
            .unwrap()
            .lines()
            .all(|line| line.len() < 160)
    );
    job.load().expect(0);
    assert_eq!(
        job.select("[e.a for e in value], len(_headers), _rest"),
        json!([[[1, 2], 0, null], [[3], 0, null], [[4, 5], 1, null]])
    );
}

#[test]
fn each_topic_of_a_pattern_gets_its_own_columns_and_event_time() {
    let broker = OurBroker::start();
    let time = two_hours_ago();
    for (topic, record) in [
        ("app.a", json!({"id": 1, "ts": time.as_second()})),
        ("app.b", json!({"id": "x", "at": time.to_string()})),
    ] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(topic, 0, &[record.to_string()]);
    }
    broker.create_topic("app.empty", 1, &[]);
    let mut job = Job::from_init(&broker.address, "app.*", &[]);
    job.load().expect(0);

    let root = job.dataset.clone();
    for (topic, id) in [("app.a", json!(1)), ("app.b", json!("x"))] {
        job.dataset = format!("{root}/{topic}");
        assert_eq!(
            job.select("id, hour"),
            json!([[id, time.strftime("%H").to_string()]])
        );
    }
    broker.produce(
        "app.a",
        0,
        &vec![json!({"id": 1.5, "ts": time.as_second()}).to_string(); 20],
    );
    job.load()
        .expect(76)
        .warns(&["[overrides.\"app.a\".schema]"]);
}
