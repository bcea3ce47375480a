//! The alert on changed data, and its advice.

use std::fs;

use serde_json::json;

use crate::harness::{Job, OurBroker, assert_has, now_ms};

pub(crate) fn initialised(records: &[impl ToString]) -> (OurBroker, Job) {
    let broker = OurBroker::holding(records);
    let job = Job::from_init(&broker.address, "t", &[]);
    (broker, job)
}

pub(super) fn is_healthy(job: &Job) -> bool {
    job.command("status")
        .args(["--max-age", "2h"])
        .output()
        .unwrap()
        .status
        .success()
}

#[test]
fn harmless_drift_needs_nobody_and_new_columns_stay() {
    let (broker, job) = initialised(&[r#"{"n":1}"#]);
    job.load().expect(0);
    for record in [
        r#"{"n":10.0,"a.b":"x"}"#,
        r#"{"n":"9007199254740993"}"#,
        r#"{"n":"010","a.b":7}"#,
    ] {
        broker.add(&[record]);
        assert_eq!(job.load().expect(0).stderr, "");
    }
    assert_eq!(
        job.select("n, a_b, _rest"),
        json!([
            [1, null, null],
            [10, "x", null],
            [9_007_199_254_740_993_i64, null, null],
            [null, "7", r#"{"n":"010"}"#]
        ])
    );
    assert!(is_healthy(&job));
}

#[test]
fn few_bad_records_at_each_load_add_up_and_only_their_repair_ends_the_alert() {
    let (broker, job) = initialised(&[r#"{"n":1}"#]);
    job.edit("\"int64\" }", "\"int64\", nullable = false }");
    job.load().expect(0);
    for code in [0, 76, 76] {
        broker.add(&["{}"; 8]);
        job.load().expect(code);
    }
    assert_eq!(
        job.run("retry", &[]).expect(76).json["alert"]["rejected"],
        24
    );
    assert!(!is_healthy(&job));

    job.edit(", nullable = false", "");
    job.run("retry", &[]).expect(0);
    assert!(is_healthy(&job));
}

#[test]
fn the_printed_alias_and_reshaping_repair_a_renamed_field_of_a_struct() {
    let (broker, job) = initialised(&[r#"{"u":{"a":1,"zip":"x"}}"#; 20]);
    job.load().expect(0);
    broker.add(&[r#"{"u":{"a":1,"zipCode":"x"}}"#; 20]);
    let edit = r#"{ name = "u_zip", field = "u.zip", aliases = ["u.zipCode"], type = "string" }"#;
    let loaded = job.load().expect(76);
    loaded.warns(&[edit, "logferry fix"]);
    assert!(!loaded.stderr.contains("rewind"), "{}", loaded.stderr);

    let new = job.copy();
    new.edit("columns = [", &format!("columns = [{edit},"));
    new.reshape(&job).expect(0);
    assert_eq!(new.select("u_zip"), json!([["x"]; 40].to_vec()));
    new.load().expect(0);
    assert!(is_healthy(&new));
}

#[test]
fn an_older_job_keeps_its_rows_and_exit_codes_and_shows_the_facts() {
    let broker = OurBroker::holding(&[r#"{"n":1}"#]);
    let job = Job::from_init(&broker.address, "t", &["--no-guess"]);
    let metrics = job.dir.path().join("load.prom");
    job.edit(
        "[grouping]",
        &format!("[metrics]\nfile = '{}'\n[grouping]", metrics.display()),
    );
    for _ in 0..2 {
        broker.add(&[r#"{"n":10.0}"#; 8]);
        assert!(job.load().expect(0).manifest()["drift"].is_null());
    }

    assert!(is_healthy(&job));
    assert_has(&job.prints("status", &[]), "16 values of `n`");
    let text = fs::read_to_string(metrics).unwrap();
    assert!(
        text.lines()
            .any(|line| line.starts_with("logferry_dataset_drift_values") && line.ends_with(" 16")),
        "{text}"
    );
}

#[test]
fn late_rows_name_their_complete_day() {
    let late = jiff::Timestamp::from_millisecond(now_ms() - 3 * 86_400_000).unwrap();
    let record = [json!({"n": 1, "ts": late.as_millisecond()})];
    let broker = OurBroker::holding(&record);
    let job = Job::new(&broker.address, "t", "[completeness]\ngrace = '1m'\n");
    assert!(job.load().expect(0).json["changed_days"].is_null());
    broker.add(&record);
    assert_eq!(
        job.load().expect(0).json["changed_days"],
        json!([late.strftime("%F").to_string()])
    );
}

#[test]
fn the_advice_on_a_bad_line_under_privacy_works() {
    let (_broker, job) = initialised(&[r#"{"mail":"a"}"#, "{oops"]);
    let secret = job.dir.path().join("secret");
    fs::write(&secret, "0123456789abcdef").unwrap();
    job.edit(
        "[grouping]",
        &format!(
            "[privacy]\nmask = ['mail']\nsecret_file = '{}'\n[grouping]",
            secret.display()
        ),
    );
    job.load().expect(65).says(&[
        "bad_records = \"reject\"",
        "max_rejected_percent = 100",
        "they are lost",
    ]);
    job.edit(
        "[records]",
        "[limits]\nmax_rejected_percent = 100\n[records]\nbad_records = 'reject'",
    );
    assert_eq!(job.load().expect(0).rows(), 1);
}
