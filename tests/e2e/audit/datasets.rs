//! The way from the source to the dataset.

use std::fs;
use std::time::Duration;

use super::*;
use crate::harness::{assert_has, assert_success, events, pause, produce, spawn, wait};

#[test]
fn produce_load_and_wait_need_no_settings() {
    let broker = OurBroker::start();
    broker.create_topic("t", 3, &[]);
    let job = job(&broker, "");
    let lines = events(6000, 6300, 1000);
    let arguments = ["--audit", "--format=json", "--timestamp=ts", "--key=n"];
    assert_success(&produce(&broker.address, "t", &arguments, &lines));
    let first: Value = serde_json::from_str(&lines[0]).unwrap();
    let hour = directory(first["ts"].as_i64().unwrap());

    let behind = audit(&job, &["--hour", &hour]).expect(76);
    assert_eq!(findings(&behind), ["behind dataset 300"]);
    let keys: usize = 300 * "6000".len();
    assert_eq!(
        behind.json["topics"][0]["bytes"],
        keys + lines.concat().len()
    );
    let in_vain = job
        .command("wait")
        .args(["--complete", &hour, "--deadline=0s"])
        .output()
        .unwrap();
    assert_eq!(in_vain.status.code(), Some(76));
    assert_has(
        &String::from_utf8_lossy(&in_vain.stdout),
        "dataset is 300 records behind source",
    );

    let mut waiting = job.command("wait");
    waiting.args(["--complete", &hour, "--every=100ms"]);
    let mut waiting = spawn(waiting);
    pause(Duration::from_millis(500));
    assert!(waiting.try_wait().unwrap().is_none());
    job.load().expect(0);
    assert_success(&wait(waiting, PATIENCE));

    let complete = audit(&job, &["--hour", &hour, "--windows"]).expect(0).json;
    assert_eq!(complete["complete_through_ms"], complete["to_ms"]);
    let windows = complete["topics"][0]["windows"].as_array().unwrap();
    let found: Vec<_> = windows.iter().map(numbers).collect();
    assert_eq!(
        found,
        [[[167, 0, 0, 0, 0, 0]; 2], [[133, 0, 0, 0, 0, 0]; 2]]
    );
}

#[test]
fn rejects_and_doubles_are_named_in_text_and_counted_in_metrics() {
    let broker = broker_with(&[]);
    let job = job(
        &broker,
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 90\n",
    );
    let web = Server::new(&broker, "web/1");
    web.send(*PAST_MS, [1, 2, 2, 5]);
    let bad = web.record(*PAST_MS, 3, "not JSON".to_owned());
    send(&broker.address, vec![bad.clone(), bad]);
    web.count(*PAST_MS, 1..=5);
    job.load().expect(0);

    let report = audit(&job, &[]).expect(65);
    assert_eq!(
        numbers(&report.json["topics"][0]),
        [[4, 1, 2, 0, 0, 0], [3, 1, 1, 0, 1, 0]]
    );
    assert_eq!(job.rows(), 3 + 1);
    assert_eq!(report.json["complete_through_ms"], *PAST_MS);

    let file = job.dir.path().join("audit.prom");
    let printed = job
        .command("audit")
        .arg("--metrics")
        .arg(&file)
        .output()
        .unwrap();
    let (text, metrics) = (
        String::from_utf8(printed.stdout).unwrap(),
        fs::read_to_string(file).unwrap(),
    );
    assert_has(&text, "t: missing, 5 records counted\n");
    assert_has(
        &text,
        "1 record never reached source, last seen at the producer: web/1, sequence 4\n",
    );
    assert_has(&text, "duplicated 2 records: web/1, sequences 2-3\n");
    assert_has(
        &text,
        "): web/1, sequence 3 (offsets 4..6 of partition 0)\n",
    );
    assert_has(
        &metrics,
        r#"logferry_audit_records{audit="job",topic="t",tier="dataset",state="rejected"} 1"#,
    );
    assert_has(
        &metrics,
        r#"logferry_audit_topics{audit="job",verdict="missing"} 1"#,
    );
    let watermark = *PAST_MS / 1000;
    assert_has(
        &metrics,
        &format!("audit_complete_through_timestamp_seconds{{audit=\"job\"}} {watermark}\n"),
    );
}

#[test]
fn records_that_retention_takes_before_the_load_are_named_although_they_are_gone() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    web.send_and_count(*PAST_MS, 1..=10);
    job.load().expect(0);
    web.send_and_count(*PAST_MS + HOUR_MS, 11..=20);
    audit(&job, &[]).expect(76);

    delete_records(&broker, 14);
    let dropped = "dropped dataset 4 web:[[11,14]]";
    assert_eq!(findings(&audit(&job, &[]).expect(65))[0], dropped);
    job.load_with(&["--accept-gap"]).expect(0);
    let report = audit(&job, &[]).expect(65);
    assert_eq!(findings(&report), [dropped, "late dataset 6 web:[[15,20]]"]);
    assert_eq!(
        report.json["topics"][0]["findings"][0]["last_seen"],
        "source"
    );
    audit(&job, &["--hour", &directory(*PAST_MS)]).expect(0);

    // Without its state, the audit cannot know what became of the deleted records.
    fs::remove_dir_all(job.dir.path().join("state")).unwrap();
    let blind = audit(&job, &["--hour", &directory(*PAST_MS)]).expect(65);
    assert_eq!(findings(&blind), ["unread source 10 web:[[1,10]]"]);
}

#[test]
fn the_verdict_follows_skips_rewinds_and_prunes() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    web.send_and_count(*PAST_MS, 1..=10);
    job.load_with(&["--skip", "t-0@3..5"]).expect(0);
    assert_eq!(
        findings(&audit(&job, &[]).expect(65)),
        ["dropped dataset 2 web:[[4,5]]"]
    );

    job.prints("rewind", &["--to", "0"]);
    assert_eq!(
        findings(&audit(&job, &[]).expect(76)),
        ["behind dataset 10"]
    );
    job.load().expect(0);
    assert_eq!(findings(&audit(&job, &[]).expect(0)), [""; 0]);

    Server::new(&broker, "web/2").send_and_count(*PAST_MS + HOUR_MS, 1..=1);
    job.load().expect(0);
    job.prints("prune", &["--older-than", "0s"]);
    let pruned = audit(&job, &["--hour", &directory(*PAST_MS)]).expect(65);
    assert_eq!(findings(&pruned), ["pruned dataset 10 web:[[1,10]]"]);
}

#[test]
fn a_pattern_finds_topics_with_their_own_datasets_and_one_that_only_counts_name() {
    let broker = broker_with(&[]);
    broker.create_topic("u", 1, &[]);
    let job = job(&broker, "");
    job.edit(
        r#"topics = ["t"]"#,
        "topics = ['*']\nexclude = ['logferry.*']",
    );
    job.edit("/dataset'", "/dataset/{topic}'");
    let server = |topic| Server {
        topic,
        ..Server::new(&broker, "web/1")
    };
    server("t").send_and_count(*PAST_MS, 1..=3);
    server("u").send_and_count(*PAST_MS, 1..=4);
    server("misspelt").count(*PAST_MS, 1..=5);
    job.load().expect(0);
    server("u").send_and_count(*PAST_MS, 5..=6);

    let report = audit(&job, &[]).expect(65).json;
    let topics = report["topics"].as_array().unwrap().iter();
    let found: Vec<_> = topics
        .map(|topic| (topic["topic"].as_str().unwrap(), numbers(topic)[1]))
        .collect();
    let expected = [
        ("misspelt", [0, 5, 0, 0, 0, 0]),
        ("t", [3, 0, 0, 0, 0, 0]),
        ("u", [4, 0, 0, 0, 0, 2]),
    ];
    assert_eq!(found, expected);
    assert_eq!(
        report["verdicts"],
        json!({"complete": 1, "not_yet": 1, "unproven": 1, "missing": 0})
    );
}

#[test]
fn filtered_records_are_present_in_the_dataset() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = job(
        &broker,
        "[records]\nfilter = [{field = 'n', matches = '0$'}]",
    );
    let lines = events(6000, 6300, 1000);
    assert_success(&produce(
        &broker.address,
        "t",
        &["--audit", "--format=json", "--timestamp=ts"],
        &lines,
    ));
    assert_eq!(job.load().expect(0).rows(), 30);
    let first: Value = serde_json::from_str(&lines[0]).unwrap();
    let report = audit(&job, &["--hour", &directory(first["ts"].as_i64().unwrap())]).expect(0);
    assert_eq!(
        numbers(&report.json["topics"][0]).last(),
        Some(&[300, 0, 0, 0, 0, 0])
    );
}

#[test]
fn a_record_is_late_also_in_a_partition_that_earlier_runs_found_empty() {
    let broker = broker_with_partitions(2, &[]);
    let (job, server) = (job(&broker, ""), Server::new(&broker, "web/1"));
    server.send(*PAST_MS, [1]);
    job.load().expect(0);
    let late = server.record(*PAST_MS, 2, r#"{"n":2}"#.to_owned());
    send(&broker.address, vec![late.with_partition(1)]);
    server.count(*PAST_MS, 1..=2);
    job.load().expect(0);
    assert_eq!(
        findings(&audit(&job, &[]).expect(0)),
        ["late dataset 1 web:[[2,2]]"]
    );
}

#[test]
fn waiting_for_a_day_names_the_setting_for_ordinary_producers_and_shows_rejected_records() {
    let broker = broker_with(&[]);
    let job = job(
        &broker,
        "[records]\nbad_records = 'reject'\n[limits]\nmax_rejected_percent = 100\n",
    );
    let time = jiff::Timestamp::from_millisecond(*PAST_MS - 24 * HOUR_MS).unwrap();
    let lines = ["bad".to_owned(), "worse".to_owned()];
    produce(&broker.address, "t", &["--time", &time.to_string()], &lines);
    job.load().expect(0);
    let day = time.strftime("%F").to_string();
    let arguments = ["--complete", &day, "--deadline", "1s"];
    let unproven = job.command("wait").args(arguments).output().unwrap();
    assert_has(
        &String::from_utf8_lossy(&unproven.stdout),
        "`audit.allow_unmarked = true`",
    );
    job.edit("[limits]", "[audit]\nallow_unmarked = true\n[limits]");
    assert_has(&job.prints("wait", &arguments), "rejected");
}
