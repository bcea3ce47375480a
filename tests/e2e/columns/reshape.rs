//! `convert --reshape`

use std::fs;

use serde_json::json;

use super::drift::{initialised, is_healthy};
use crate::harness::{Job, Loaded, OurBroker, assert_has, now_ms};

impl Job {
    /// Returns the same job with a new dataset.
    pub(crate) fn copy(&self) -> Self {
        let new = Self::smallest("", "t");
        fs::copy(&self.file, &new.file).unwrap();
        new.edit(&self.dataset, &new.dataset);
        new
    }

    pub(crate) fn reshape(&self, old: &Self) -> Loaded {
        self.run("convert", &["--reshape", "--from", &old.dataset])
    }
}

#[test]
fn it_survives_a_kill_at_each_step_and_brings_back_no_erased_row() {
    let (broker, old) = initialised(&[json!({"id": 0, "n": 1})]);
    old.load().expect(0);
    // Each new field begins a span.
    for id in 1..6 {
        broker.add(&[json!({"id": id, "n": 1.5, format!("f{id}"): true})]);
        old.load().expect(0);
    }
    old.prints("erase", &["--field", "id", "--value", "5", "--execute"]);

    let new = old.copy();
    new.edit("\"n\", type = \"int64\"", "\"n\", type = \"float64\"");
    for step in [
        "convert.written",
        "publish.after",
        "publish.last_written",
        "convert.published",
    ] {
        let mut convert = new.command("convert");
        convert
            .args(["--reshape", "--from", &old.dataset])
            .env("FAILPOINTS", format!("{step}=return(kill)"));
        assert_eq!(convert.output().unwrap().status.code(), None, "{step}");
    }
    new.edit("float64", "string");
    new.reshape(&old).expect(2).says(&["have changed since"]);
    new.edit("\"string\"", "\"float64\"");
    new.reshape(&old).expect(0);

    assert_eq!(
        new.select("id, n"),
        json!([[0, 1.0], [1, 1.5], [2, 1.5], [3, 1.5], [4, 1.5]])
    );
    assert_eq!(new.verify()["removed_before_conversion"], 1);
    assert_eq!(new.load().expect(0).json["outcome"], "nothing");
}

#[test]
fn raw_and_rejected_records_pass_through_the_decoder() {
    let broker = OurBroker::holding(&[r#"{"n":1}"#, "oops", r#"{"n":2.5}"#]);
    let raw = Job::from_init(&broker.address, "t", &["--format", "raw", "--iceberg"]);
    raw.load().expect(0);
    let strict = Job::new(&broker.address, "t", "");
    let inferred = Job::smallest(&broker.address, "t");
    drop(broker);

    assert_eq!(strict.reshape(&raw).expect(0).json["rows"], 1);
    assert_eq!(strict.verify()["counts"]["rejected"], 2);
    let corrected = strict.copy();
    corrected.edit("int64", "float64");
    for (new, old) in [(&corrected, &strict), (&inferred, &raw)] {
        new.reshape(old).expect(0);
        assert_eq!(new.select("n, _offset"), json!([[1.0, 0], [2.5, 2]]));
        assert_eq!(new.verify()["counts"]["rejected"], 1);
    }
}

#[test]
fn without_a_rest_column_it_says_what_is_missing_and_stops_at_a_misfit() {
    let broker = OurBroker::holding(&[r#"{"n":1,"name":"a","coupon":"x"}"#]);
    let old = Job::new(&broker.address, "t", "");
    old.load().expect(0);
    let new = old.copy();
    new.edit("type='string'", "type='int64'");
    new.reshape(&old).expect(65).says(&["t-0@0", "rest_column"]);

    new.edit("[schema]", "[schema]\nrest_column = '_rest'");
    let printed = new.prints("convert", &["--reshape", "--from", &old.dataset]);
    for part in ["1 run had no rest column", "dropped: `coupon` (1)"] {
        assert_has(&printed, part);
    }
    assert_eq!(new.select("_rest"), json!([[r#"{"name":"a"}"#]]));
}

#[test]
fn another_event_time_inherits_the_open_alert_but_no_complete_hours() {
    let time = jiff::Timestamp::from_millisecond(now_ms() - 3 * 86_400_000).unwrap();
    let (broker, old) = initialised(&[json!({"n": 1, "ts": time.as_second()})]);
    old.edit("[grouping]", "[completeness]\ngrace = '1m'\n[grouping]");
    broker.add(&[r#"{"n":1.5}"#; 20]);
    assert!(old.load().expect(76).manifest()["complete_before_ms"].is_number());

    let new = old.copy();
    new.edit("event_time = [\"record", "event_time = [\"ts\", \"record");
    new.reshape(&old).expect(76);
    assert_eq!(new.select("dt")[0][0], time.strftime("%F").to_string());
    assert!(new.status()["complete"].is_null() && !is_healthy(&new));
    new.run("retry", &["--acknowledge"]).expect(0);
    assert!(is_healthy(&new));
}

#[test]
fn a_number_that_was_taken_for_a_time_comes_back() {
    let (_broker, old) = initialised(&[r#"{"ts":1357034400,"a":{"time":1357034400.5}}"#]);
    old.load().expect(0);
    let new = old.copy();
    new.edit("timestamp_us>", "float64>");
    new.edit("timestamp_us", "int64");
    new.edit("[schema]", "[schema]\nunits = { ts = 's', 'a.time' = 's' }");
    new.reshape(&old).expect(0);
    assert_eq!(
        new.select("ts, a.time, _rest"),
        json!([[1_357_034_400, 1_357_034_400.5, null]])
    );
}
