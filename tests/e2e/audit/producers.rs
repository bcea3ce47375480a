//! Producers that misbehave, or that mark their records in another way.

use std::io::Write as _;
use std::process::Stdio;

use super::*;
use crate::harness::{assert_has, assert_success, produce, spawn};
use crate::mirror::end_of;

fn producer(broker: &OurBroker, host: &str, window: &str) -> Command {
    let mut command = logferry();
    command.args(["produce", "t", "--brokers", &broker.address, "--audit"]);
    command.args(["--audit-host", host, "--audit-window", window]);
    command
}

/// Starts a command, and gives it three events.
fn fed(mut command: Command) -> std::process::Child {
    command.stdin(Stdio::piped());
    let mut child = spawn(command);
    let input = child.stdin.as_mut().unwrap();
    input
        .write_all(b"{\"n\":1}\n{\"n\":2}\n{\"n\":3}\n")
        .unwrap();
    child
}

#[test]
fn clocks_that_are_an_hour_off_lose_nothing_and_are_named() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = job(&broker, "");
    audit(&job, &[]).expect(0);
    for (host, time) in [("slow", "-1 hour"), ("fast", "+1 hour")] {
        let producer = fed(at_time(time, &producer(&broker, host, "10m")));
        assert_success(&producer.wait_with_output().unwrap());
    }
    job.load().expect(0);

    let report = audit(&job, &[]).expect(76);
    let expected = [
        "open source 0",
        "late source 3 slow:[[1,3]]",
        "skew source 0 slow:[]",
        "skew source 0 fast:[]",
    ];
    assert_eq!(findings(&report), expected);
    assert_has(
        &report.json.to_string(),
        "clock is 60 min ahead of the broker's: fast/",
    );
    let later = at_time("+2 hours", job.command("audit").arg("--json"))
        .output()
        .unwrap();
    let topic = &Loaded::from(later).expect(0).json["topics"][0];
    assert_eq!(numbers(topic), [[6, 0, 0, 3, 0, 0]; 2]);
}

#[test]
fn an_audit_warns_of_counted_records_that_are_older_than_its_windows() {
    let broker = broker_with(&[]);
    let job = job(&broker, "max_past = '200d'");
    let mut backfill = producer(&broker, "backfill", "10m");
    backfill
        .args(["--format=json", "--timestamp=ts"])
        .stdin(Stdio::piped());
    let mut child = spawn(backfill);
    for days_ago in [5, 7, 100, 6] {
        let line = json!({"n": 1, "ts": *PAST_MS - days_ago * 24 * HOUR_MS});
        writeln!(child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }
    assert_success(&child.wait_with_output().unwrap());
    job.load().expect(0);
    let [first, second] = [(); 2].map(|()| audit(&job, &[]).json);
    assert_has(&first["warnings"][0].to_string(), "in topic t;");
    assert_eq!(first["produced"], 0);
    assert_eq!(first["warnings"], second["warnings"]);

    let mut warnings = first["warnings"].as_array().unwrap().iter();
    let (_, advice) = warnings
        .find_map(|warning| warning.as_str()?.split_once(" and with "))
        .unwrap();
    let advised = audit(&job, &advice.split(' ').collect::<Vec<_>>()).json;
    assert_eq!(advised["produced"], 3);
    assert_eq!(numbers(&advised["topics"][0]), [[3, 0, 0, 0, 0, 0]; 2]);
    assert_eq!(advised["warnings"].as_array().unwrap().len(), 1);
    assert_has(&advised["warnings"].to_string(), "too old for any audit");
}

#[test]
fn a_producer_that_is_killed_in_mid_window_leaves_it_unproven() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let job = job(&broker, "");
    let mut killed = fed(producer(&broker, "web", "10m"));
    wait_until(PATIENCE, || end_of(&broker.address, "t", 0) == 3).unwrap();
    killed.kill().unwrap();
    killed.wait().unwrap();
    assert_success(
        &fed(producer(&broker, "web", "10m"))
            .wait_with_output()
            .unwrap(),
    );
    job.load().expect(0);

    audit(&job, &[]).expect(76);
    let later = at_time("+2 hours", job.command("audit").arg("--json"))
        .output()
        .unwrap();
    let later = Loaded::from(later).expect(65);
    assert_eq!(later.json["verdict"], "unproven");
    assert!(findings(&later).contains(&"silent source 0 web:[]".to_owned()));
    assert_eq!(numbers(&later.json["topics"][0]), [[6, 0, 0, 0, 0, 0]; 2]);
}

#[test]
fn a_producer_that_is_told_to_stop_sends_its_closing_count() {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let mut producer = fed(producer(&broker, "web", "1s"));
    let _still_open = producer.stdin.take();
    wait_until(PATIENCE, || end_of(&broker.address, "t", 0) == 3).unwrap();
    test_support::process::send(producer.id(), rustix::process::Signal::TERM).unwrap();
    let output = crate::harness::wait(producer, PATIENCE);
    assert_eq!(
        (output.status.code(), &*output.stdout),
        (Some(143), &b"3 records produced to t\n"[..])
    );
    complete(&broker.address, "t", 3);
}

#[test]
fn counts_wait_out_an_outage_of_the_broker() {
    let mut broker = OurBroker::start();
    broker.create_topic("t", 1, &[]);
    let producer = fed(producer(&broker, "web", "1s"));
    wait_until(PATIENCE, || end_of(&broker.address, COUNTS_TOPIC, 0) > 1).unwrap();
    broker.kill();
    crate::harness::pause(std::time::Duration::from_millis(1500));
    broker.start_again();
    assert_success(&producer.wait_with_output().unwrap());
    complete(&broker.address, "t", 3);
}

#[test]
fn a_count_of_zero_proves_nothing_and_an_invalid_one_is_reported() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    web.send(*PAST_MS, 1..=3);
    web.count(*PAST_MS, RangeInclusive::new(4, 3));
    job.load().expect(0);
    assert_eq!(
        findings(&audit(&job, &[]).expect(65)),
        ["uncounted source 3 web:[]"]
    );

    let valid = json!({
        "topic": "t", "server": "web/1", "window_start_ms": *PAST_MS, "window_end_ms": *PAST_MS + WINDOW_MS,
        "count": 3, "first_sequence": 1, "last_sequence": 3, "closing": true, "unknown": "is ignored",
    });
    let faults = [
        ("topic", json!("<b>t</b>"), "<b>t</b>"),
        ("count", json!(4), "fewer than its count"),
        ("count", json!("3"), "invalid type: string"),
        (
            "window_end_ms",
            json!(*PAST_MS + HOUR_MS),
            "see `audit.window`",
        ),
        ("server", json!(""), "its server is empty"),
        ("version", json!(2), "its version is not 1"),
    ];
    for (index, (key, value, cause)) in faults.into_iter().enumerate() {
        let mut count = valid.clone();
        count[key] = value;
        broker.produce(COUNTS_TOPIC, 0, &[count.to_string()]);
        let warning = audit(&job, &[]).expect(65).json["warnings"][0].to_string();
        assert_has(
            &warning,
            &format!(
                "({0}); the last is at offset {0} of logferry.audit-0",
                index + 1
            ),
        );
        assert_has(&warning, cause);
    }
    broker.produce(
        COUNTS_TOPIC,
        0,
        &[format!("{valid}"), format!("\u{feff}{valid} ")],
    );
    let report = audit(&job, &[]).expect(65);
    assert_eq!(findings(&report), ["invalid_count source 0"]);
    let report = report.json;
    assert_eq!(report["topics"][0]["produced"], 3);
    assert_has(&report["warnings"][0].to_string(), "(6)");
}

#[test]
fn marks_and_times_may_be_fields_and_unmarked_records_need_permission() {
    let broker = broker_with(&[]);
    let fields = "[audit]\nserver_field = 'name'\nsequence_field = 'n'\ntime_field = 'ts'\n";
    let job = job(
        &broker,
        &format!("[grouping]\nevent_time = ['ts']\n{fields}"),
    );
    let mut lines = [1, 3]
        .map(|n| json!({"n": n, "name": "web/1", "ts": *PAST_MS}).to_string())
        .to_vec();
    lines.push(json!({"n": 7, "ts": *PAST_MS + HOUR_MS}).to_string());
    assert_success(&produce(&broker.address, "t", &[], &lines));
    Server::new(&broker, "web/1").count(*PAST_MS, 1..=3);
    job.load().expect(0);
    assert_eq!(
        findings(&audit(&job, &[]).expect(65)),
        ["lost source 1 web:[[2,2]]", "unmarked source 1"]
    );

    job.edit("[audit]\n", "[audit]\nallow_unmarked = true\n");
    let next = audit(&job, &["--hour", &directory(*PAST_MS + HOUR_MS)]).expect(0);
    assert_eq!(
        (&next.json["topics"][0]["produced"], &*next.stderr),
        (&json!(1), "")
    );
}

#[test]
fn a_directory_awaits_its_records_in_the_windows_of_other_hours() {
    let broker = broker_with(&[]);
    let job = job(&broker, "[grouping]\nevent_time = ['ts']\n[audit]\n");
    let wait = |hour_ms| {
        let mut wait = job.command("wait");
        wait.args(["--deadline=0s", "--complete", &directory(hour_ms)]);
        Loaded::from(wait.output().unwrap())
    };
    let (web, sent_ms) = (Server::new(&broker, "web/1"), *PAST_MS + 2 * HOUR_MS);
    let event = json!({"n": 1, "ts": *PAST_MS}).to_string();
    send(&broker.address, vec![web.record(sent_ms, 1, event)]);
    web.count(sent_ms, 1..=1);
    assert_has(&wait(*PAST_MS).expect(76).stderr, "set `audit.time_field`");
    wait(*PAST_MS + HOUR_MS).expect(0);
    job.load().expect(0);
    wait(*PAST_MS).expect(0);

    // A lost record may be of any earlier hour.
    Server::new(&broker, "web/2").count(sent_ms + HOUR_MS, 1..=1);
    job.edit("[audit]\n", "[audit]\ngrace = '0s'\n");
    assert_has(&wait(*PAST_MS).expect(65).stderr, "`audit.max_delay`");
    job.edit("[audit]\n", "[audit]\nmax_delay = '2h'\n");
    wait(*PAST_MS).expect(0);

    // So may the last records of a server that fell silent.
    Server::new(&broker, "web/3").send(*PAST_MS - 2 * HOUR_MS, [1]);
    let mut later = job.command("audit");
    later.args(["--hour", &directory(*PAST_MS - 4 * HOUR_MS)]);
    Loaded::from(at_time("+30 minutes", &later).output().unwrap()).expect(65);
}

#[test]
fn the_hour_that_occurs_twice_is_complete_only_with_both_occurrences() {
    let broker = broker_with(&[]);
    let job = job(&broker, "[grouping]\nzone = 'Europe/Berlin'\n");
    let web = Server::new(&broker, "web/1");
    let first_ms = "2025-10-26T00:30:00Z"
        .parse::<jiff::Timestamp>()
        .unwrap()
        .as_millisecond();
    let run = |command: &Command| {
        Loaded::from(at_time("2025-10-26 06:00 UTC", command).output().unwrap())
    };
    let hour = |hour: &str| run(job.command("audit").args(["--json", "--hour", hour]));
    web.send_and_count(first_ms, 1..=3);
    run(&job.load_command(&[])).expect(0);
    web.send_and_count(first_ms + HOUR_MS, 4..=5);
    assert_eq!(
        findings(&hour("dt=2025-10-26/hour=02").expect(76)),
        ["behind dataset 2"]
    );
    assert_eq!(
        hour("dt=2025-10-26/hour=03").expect(0).json["topics"][0]["produced"],
        0
    );

    run(&job.load_command(&[])).expect(0);
    assert_eq!(
        hour("dt=2025-10-26/hour=02").expect(0).json["topics"][0]["produced"],
        5
    );
    assert_eq!(job.select("distinct hour")[0], json!(["02"]));
    hour("dt=2026-03-29/hour=02")
        .expect(2)
        .says(&["does not exist in Europe/Berlin"]);
}
