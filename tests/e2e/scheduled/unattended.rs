//! Jobs that run without a person: bad records, wrong clocks, renamed fields, and many topics of which some fail.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, events, logferry, now_ms, produce,
};

/// The setting with which a topic takes times in the future, as before Kafka 4.
pub(crate) const ANY_CLOCK: &str = "message.timestamp.after.max.ms=9223372036854775807";

/// Runs `init` for the topic `t`.
fn init(broker: &OurBroker, more: &[&str]) -> (Job, Loaded) {
    let job = Job::smallest(&broker.address, "t");
    fs::remove_file(&job.file).unwrap();
    let mut init = logferry();
    init.args([
        "init",
        "t",
        "--brokers",
        &broker.address,
        "--dataset",
        &job.dataset,
        "--output",
    ])
    .arg(&job.file)
    .args(more);
    (job, init.output().unwrap().into())
}

fn append(job: &Job, text: &str) {
    fs::write(&job.file, fs::read_to_string(&job.file).unwrap() + text).unwrap();
}

fn add_at(broker: &OurBroker, time_ms: i64) {
    assert_success(&produce(
        &broker.address,
        "t",
        &[
            "--format",
            "json",
            "--timestamp",
            "ts",
            "--timestamp-unit",
            "ms",
        ],
        &[json!({"n": -1, "ts": time_ms}).to_string()],
    ));
}

/// Returns the verdict of `status` for a monitor.
fn verdict(job: &Job) -> String {
    let output = job
        .command("status")
        .args(["--max-age", "1h"])
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.success(), text.starts_with("OK"));
    text
}

#[test]
fn the_job_of_init_keeps_every_odd_record_and_takes_no_limit_from_an_outlier() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[ANY_CLOCK]);
    broker.add(&events(0, 50, 10));
    add_at(&broker, 86_400_000);
    add_at(&broker, now_ms() + 900 * 86_400_000);
    let (job, _) = init(&broker, &[]);
    let text = fs::read_to_string(&job.file).unwrap();
    assert!(
        text.contains("max_past = \"30d\"")
            && !text.contains("max_groups")
            && !text.contains("max_future"),
        "{text}"
    );
    broker.add(&["not JSON", r#"{"n":"0779"}"#]);
    let loaded = job.load().expect(0);
    assert_eq!([&loaded.json["rows"], &loaded.json["rejected"]], [53, 1]);
    assert_eq!(
        loaded.manifest()["untaken"]["bad_times"]["record timestamp"]["count"],
        2
    );
    let rows = job.select("coalesce(dt, '_') like '2%', _rest");
    assert_eq!(
        [&rows[50], &rows[52]],
        [&json!([false, null]), &json!([true, r#"{"n":"0779"}"#])]
    );
    assert_has(&verdict(&job), "OK");
}

#[test]
fn a_blank_line_and_a_latin_1_byte_do_not_stop_a_log_topic() {
    let broker = OurBroker::holding(&[
        r#"10.0.0.1 - - [30/Nov/2026:13:00:00 +0000] "GET / HTTP/1.1" 200 5"#,
    ]);
    let (job, _) = init(&broker, &["--format", "common_log"]);
    let lines = job.dir.path().join("lines");
    fs::write(&lines, b" \ncaf\xe9\n").unwrap();
    let mut kcat = std::process::Command::new("kcat");
    assert_success(
        &kcat
            .args(["-P", "-b", &broker.address, "-t", "t", "-l"])
            .arg(lines)
            .output()
            .unwrap(),
    );
    let loaded = job.load().expect(0).json;
    assert_eq!([&loaded["rows"], &loaded["rejected"]], [1, 2]);
}

#[test]
fn init_refuses_a_schema_that_decodes_no_record() {
    let broker = OurBroker::holding(&events(0, 5, 10));
    let schema = broker.folder().join("o.proto");
    fs::write(
        &schema,
        "syntax = \"proto3\"; message Order { int64 id = 1; }",
    )
    .unwrap();
    let (job, written) = init(&broker, &["--schema", schema.to_str().unwrap()]);
    written
        .expect(2)
        .says(&["none of the 5 sampled records", "another format"]);
    assert!(!job.file.try_exists().unwrap());
}

#[test]
fn a_wholly_bad_hour_is_published_and_alerts_until_it_is_retried_or_acknowledged() {
    let broker = OurBroker::holding(&[r#"{"name":"no n"}"#; 20]);
    let metrics = broker.folder().join("load.prom");
    let job = Job::new(
        &broker.address,
        "t",
        &format!("[quarantine]\n[metrics]\nfile = '{}'\n", metrics.display()),
    );
    let assert_open = |records: u64| {
        assert_has(
            &verdict(&job),
            if records == 0 {
                "OK"
            } else {
                "too many bad records"
            },
        );
        let text = fs::read_to_string(&metrics).unwrap();
        let sample = text
            .lines()
            .find(|line| line.starts_with("logferry_dataset_alert_records"));
        assert!(sample.unwrap().ends_with(&format!(" {records}")), "{text}");
    };
    assert_has(
        &job.load().expect(76).stderr,
        "logferry retry JOB --dry-run",
    );
    broker.add(&events(0, 5, 10));
    for _ in 0..2 {
        job.load().expect(0);
        assert_open(20);
    }
    broker.add(&["not JSON"; 30]);
    job.load().expect(76);
    job.run("retry", &[]).expect(76);
    assert_open(50);
    job.edit(", nullable=false", "");
    job.run("retry", &[]).expect(76);
    assert_open(30);
    job.run("retry", &["--acknowledge", "--dry-run"]).expect(0);
    assert_open(30);
    job.run("retry", &["--acknowledge"]).expect(0);
    assert_open(0);
    job.run("rewind", &["--to", "2"]).expect(0);
    assert_eq!(job.status()["alert"]["rejected"], 20);
    job.verify();
}

#[test]
fn under_privacy_a_bad_record_is_not_set_aside() {
    let broker = OurBroker::holding(&[r#"{"n":1,"secret":2}"#, "not JSON"]);
    let job = Job::new(
        &broker.address,
        "t",
        "[quarantine]\n[privacy]\nexclude = ['secret']\n",
    );
    job.load()
        .expect(65)
        .says(&["only their offsets are stored"]);
}

#[test]
fn the_advice_fits_the_record_and_works() {
    for (record, advice, other, (from, to)) in [
        (
            r#"{"n":1,"name":779}"#,
            "records.misfits",
            "max_past",
            (
                "[schema]",
                "[records]\nmisfits = 'rest'\n[schema]\nrest_column = '_rest'",
            ),
        ),
        (
            r#"{"n":1,"name":779}"#,
            "type = \"json\"",
            "max_past",
            (
                "name='name', type='string'",
                "name='any', field='name', type='json'",
            ),
        ),
        (
            r#"{"n":1,"ts":1000}"#,
            "records.bad_times",
            "misfits",
            ("[schema]", "[records]\nbad_times = 'keep'\n[schema]"),
        ),
        (
            r#"{"number":1}"#,
            "aliases",
            "misfits",
            ("nullable=false", "aliases=['number']"),
        ),
    ] {
        let broker = OurBroker::holding(&events(0, 5, 10));
        let job = Job::new(&broker.address, "t", "");
        job.load().expect(0);
        broker.add(&[record, &events(5, 6, 10)[0]]);
        let failed = job.load().expect(65);
        failed.says(&[advice, "[quarantine]", "--skip t-0@5"]);
        assert!(!failed.stderr.contains(other), "{}", failed.stderr);
        job.edit(from, to);
        assert_eq!(job.load().expect(0).rows(), 2);
    }
}

#[test]
fn a_column_reads_all_its_fields() {
    let broker = OurBroker::holding(&[
        r#"{"dest":"A"}"#,
        r#"{"destination":"B"}"#,
        r#"{"to":{"code":"C"}}"#,
        r#"{"dest":"D","destination":"D"}"#,
        r#"{"dest":"E","destination":"F"}"#,
    ]);
    let job = Job::new(
        &broker.address,
        "t",
        "[grouping]\n[schema]\ncolumns = [{ name = 'dest', aliases = ['destination', 'to.code'], type = 'string' }]\n",
    );
    assert_eq!(
        job.load().expect(0).manifest()["untaken"]["dropped_fields"],
        json!({"destination": {"count": 1}})
    );
    assert_eq!(
        job.select("dest"),
        json!([["A"], ["B"], ["C"], ["D"], ["E"]])
    );
    assert_has(
        &job.prints("schema", &[]),
        r#"aliases = ["destination", "to.code"]"#,
    );
    assert_eq!(
        job.run("erase", &["--field", "destination", "--value", "A"])
            .expect(0)
            .json["rows"],
        1
    );
    append(&job, "[privacy]\nexclude = ['destination']\n");
    job.load()
        .expect(2)
        .says(&["treats `dest` and `destination` differently"]);
}

/// A job for the topics `app.a` and `app.b` of JSON, and `app.log` of text.
fn mixed_topics() -> (OurBroker, Job) {
    let (broker, dir) = (OurBroker::start(), TempDir::new().unwrap());
    for (topic, record) in [
        ("app.a", r#"{"n":1}"#),
        ("app.b", r#"{"n":1}"#),
        ("app.log", "a line"),
    ] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(topic, 0, &[record.to_owned()]);
    }
    let dataset = format!("{}/{{topic}}", dir.path().display());
    let job = Job::at(
        dir,
        &broker.address,
        &["app.*"],
        dataset,
        "# inferred\n[grouping]\n",
    );
    (broker, job)
}

#[test]
fn a_failing_topic_shows_in_status_until_its_own_settings_mend_it() {
    let (broker, job) = mixed_topics();
    job.load().expect(2);
    assert_has(
        &verdict(&job),
        "failed with 2: the columns cannot be inferred",
    );
    append(&job, "[overrides.'*.log'.records]\nformat = 'text'\n");
    broker.produce("app.b", 0, &["not JSON".to_owned()]);
    job.load().expect(65);
    for text in [
        verdict(&job),
        job.prints("status", &[]),
        job.prints("check", &[]),
    ] {
        assert_has(&text, "failed with 65");
    }
    append(&job, "[overrides.'app.b'.quarantine]\n");
    broker.produce("app.a", 0, &[r#"{"n":2}"#.to_owned()]);
    let only: Value = job.load_with(&["--topic", "app.b"]).expect(0).json;
    assert_eq!(only["rejected"], 1);
    assert_has(&verdict(&job), "OK: 3 datasets within the limits | lag=1");
    job.load_with(&["--topic", "app.c"])
        .expect(2)
        .says(&["--topic"]);
}

#[test]
fn a_wrong_override_is_named() {
    let (_broker, job) = mixed_topics();
    append(
        &job,
        "[overrides.'app.log'.records]\nformat = 'text'\n[overrides.gone.limits]\nmax_groups = 5\n",
    );
    job.load()
        .expect(2)
        .says(&["`overrides.\"gone\"` selects no topic", "3 published"]);
    job.edit("max_groups", "max_group");
    job.load()
        .expect(2)
        .says(&["overrides.\"gone\"", "max_group"]);
    job.edit("gone.limits", "gone.engine");
    job.load()
        .expect(2)
        .says(&["cannot set `engine.max_group`"]);
    job.edit("{topic}", "all");
    job.load()
        .expect(2)
        .says(&["needs a dataset for each topic"]);
}
