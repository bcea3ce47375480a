//! The changes that raise the alert, and the harmless ones that look like them.

use serde_json::{Value, json};

use super::drift::{initialised, is_healthy};
use crate::harness::{Job, assert_has, now_ms};

/// Returns `count` records, of which the first `changed` are `new`.
fn mixed(count: usize, old: &Value, changed: usize, new: &Value) -> Vec<Value> {
    Vec::from_iter((0..count).map(|n| if n < changed { new } else { old }.clone()))
}

#[track_caller]
fn assert_problem(job: &Job, name: &str) {
    let status = job.run("status", &[]).expect(2).json;
    let problems = status.to_string();
    assert_has(&problems, &format!("\"name\":\"{name}\""));
}

#[test]
fn a_new_kind_of_event_raises_nothing() {
    let view = json!({"type": "view", "path": "/"});
    let (broker, job) = initialised(&[&view; 100]);
    job.load().expect(0);

    broker.add(&mixed(
        140,
        &view,
        40,
        &json!({"type": "signup", "plan": "pro"}),
    ));
    assert_eq!(job.load().expect(0).stderr, "");
    assert!(is_healthy(&job));
}

#[test]
fn the_usual_spellings_of_no_value_are_null() {
    let filled = json!({"age": 41, "tags": ["a"], "paid_at": 1_796_043_600});
    let blank = json!({"age": "", "tags": {}, "paid_at": -1});
    let (broker, job) = initialised(&mixed(40, &filled, 20, &blank));
    job.load().expect(0);

    broker.add(&mixed(
        40,
        &filled,
        20,
        &json!({"age": "N/A", "tags": "", "paid_at": "null"}),
    ));
    assert_eq!(job.load().expect(0).stderr, "");
    let rows = job.select("age, tags, epoch(paid_at)::bigint, json_extract_string(_rest, 'age')");
    assert_eq!(rows[0], json!([null, null, null, ""]));
    assert_eq!(rows[20], json!([41, ["a"], 1_796_043_600, null]));
    assert_eq!(rows[40], json!([null, null, null, "N/A"]));
}

#[test]
fn an_acknowledged_share_of_wrong_clocks_is_quiet_until_it_grows() {
    let right = json!({"ts": now_ms()});
    let wrong = json!({"ts": 946_684_800_000_i64});
    let (broker, job) = initialised(&[&right; 20]);
    job.load().expect(0);
    broker.add(&mixed(1_000, &right, 20, &wrong));
    job.load().expect(76);

    job.run("retry", &["--acknowledge"]).expect(0);
    broker.add(&mixed(1_000, &right, 25, &wrong));
    job.load().expect(0);
    assert!(is_healthy(&job));

    broker.add(&mixed(1_000, &right, 100, &wrong));
    job.load().expect(76);
    assert_problem(&job, "times-wrong");
}

#[test]
fn a_gradual_rename_and_that_of_an_optional_field_are_repaired_by_their_aliases() {
    let old = json!({"user_id": 1});
    let (broker, job) = initialised(&mixed(
        200,
        &old,
        20,
        &json!({"user_id": 1, "gift_note": "x"}),
    ));
    job.load().expect(0);
    let mut records = mixed(1_200, &old, 6, &json!({"userId": 1}));
    broker.add(&records);
    job.load().expect(0);

    records.extend(mixed(12, &json!({"user_id": 1, "giftNote": "x"}), 0, &old));
    broker.add(&records);
    let edits = [
        r#"{ name = "user_id", aliases = ["userId"], type = "int64" }"#,
        r#"{ name = "gift_note", aliases = ["giftNote"], type = "string" }"#,
    ];
    job.load().expect(76).warns(&edits);
    assert_problem(&job, "field-renamed");

    job.edit(r#"{ name = "user_id", type = "int64" }"#, edits[0]);
    job.edit(r#"{ name = "gift_note", type = "string" }"#, edits[1]);
    job.run("rewind", &["--to", "1"]).expect(0);
    job.load().expect(0);
    assert_eq!(
        job.select("count(user_id) over (), count(gift_note) over ()")[0],
        json!([2_612, 32])
    );
    assert!(is_healthy(&job));
}

#[test]
fn a_few_fractions_among_amounts_are_a_problem() {
    let whole = json!({"amount": 10});
    let (broker, job) = initialised(&[&whole]);
    job.load().expect(0);

    broker.add(&mixed(2_400, &whole, 12, &json!({"amount": 9_999.5})));
    job.load()
        .expect(76)
        .warns(&[r#"{ name = "amount", type = "float64" }"#]);
    assert_problem(&job, "type-changed");
}

#[test]
fn times_that_lose_their_offset_are_a_problem_until_it_is_acknowledged() {
    let (broker, job) = initialised(&[r#"{"paid":"2026-11-30T13:00:00Z"}"#; 20]);
    job.load().expect(0);
    let local = [r#"{"paid":"2026-11-30T08:00:00"}"#; 20];

    broker.add(&local);
    job.load()
        .expect(76)
        .warns(&["20 times in `paid` without the offset"]);
    assert_problem(&job, "offset-lost");

    job.run("retry", &["--acknowledge"]).expect(0);
    broker.add(&local);
    job.load().expect(0);
    assert!(is_healthy(&job));
}

#[test]
fn the_printed_steps_correct_times_that_have_lost_their_offset() {
    let (broker, job) = initialised(&[r#"{"paid":"2026-11-30T13:00:00Z"}"#; 20]);
    job.load().expect(0);
    broker.add(&[r#"{"paid":"2026-11-30T08:00:00"}"#; 20]);
    job.load()
        .expect(76)
        .warns(&["--to 1`, give the job that `grouping.zone`"]);

    job.run("rewind", &["--to", "1"]).expect(0);
    let mut new = job.copy();
    new.set("LOGFERRY__JOB__GROUPING__ZONE", "America/New_York");
    new.reshape(&job).expect(0);
    new.load().expect(76);
    new.run("retry", &["--acknowledge"]).expect(0);
    assert!(is_healthy(&new));
    assert_eq!(
        new.select("epoch(paid)::bigint"),
        json!([[1_796_043_600]; 40].to_vec())
    );
}

#[test]
fn integers_that_a_guessed_float_rounds_are_a_problem() {
    let (broker, job) = initialised(&[r#"{"id":1}"#]);
    broker.add(&[r#"{"delta":0}"#]);
    job.load().expect(0);

    broker.add(&[r#"{"delta":1234567890123456789}"#; 11]);
    job.load().expect(76).warns(&["11 numbers of `delta`"]);
}
