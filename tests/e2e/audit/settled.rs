//! An audit reads and writes only the state that it needs, without changing its findings.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use super::sites::copy_directory;
use super::{HOUR_MS, PAST_MS, Server, WINDOW_MS, audit, broker_with, findings, job, numbers};
use crate::harness::{Job, Loaded, OurBroker, at_time, files_below, logferry};

/// Sends and loads two records in each window of two hours, and audits them.
fn settled_job(broker: &OurBroker) -> Job {
    let (job, web) = (job(broker, ""), Server::new(broker, "web/1"));
    for window in 0..12_u64 {
        web.send_and_count(
            *PAST_MS + window.cast_signed() * WINDOW_MS,
            2 * window + 1..=2 * window + 2,
        );
    }
    job.load().expect(0);
    audit(&job, &[]).expect(0);
    job
}

fn stored_hours(job: &Job) -> PathBuf {
    let mut files = files_below(&job.dir.path().join("state")).into_iter();
    files.find(|file| file.ends_with("hours/t")).unwrap()
}

#[test]
fn only_windows_and_findings_need_the_file_and_its_loss_is_noticed() {
    let broker = broker_with(&[]);
    let job = settled_job(&broker);
    let hours = |more| audit(&job, more).expect(0).json["topics"][0]["hours"].take();
    let expected = hours(&["--windows"]);
    fs::write(stored_hours(&job), "garbage").unwrap();
    let past = |hours: &serde_json::Value| hours.as_array().unwrap()[..46].to_vec();
    assert_eq!(past(&hours(&[])), past(&expected));
    audit(&job, &["--windows"])
        .expect(69)
        .says(&["state of topic t was lost or damaged"]);
    let rebuilt = audit(&job, &["--windows"]).expect(0).json;
    assert_eq!(
        rebuilt["topics"][0]["windows"].as_array().unwrap().len(),
        12
    );
}

#[test]
fn late_counts_late_records_and_rewinds_reach_their_own_windows() {
    let broker = broker_with(&[]);
    let job = settled_job(&broker);
    let (other, time_ms) = (
        Server::new(&broker, "other/1"),
        *PAST_MS + HOUR_MS + 2 * WINDOW_MS,
    );
    let first_time = |report: &Loaded| report.json["topics"][0]["findings"][0]["from_ms"].clone();
    other.count(time_ms, 1..=1);
    let report = audit(&job, &["--grace=0s"]).expect(65);
    assert_eq!(findings(&report), ["lost source 1 other:[[1,1]]"]);
    assert_eq!(first_time(&report), time_ms);

    other.send(time_ms, [1]);
    job.load().expect(0);
    for _ in 0..2 {
        let report = audit(&job, &[]).expect(0);
        assert_eq!(findings(&report), ["late source 1 other:[[1,1]]"]);
        assert_eq!(first_time(&report), time_ms);
    }

    other.send(*PAST_MS + WINDOW_MS, [1]);
    Loaded::from(
        job.command("rewind")
            .args(["--to=0", "--json"])
            .output()
            .unwrap(),
    )
    .expect(0);
    let report = audit(&job, &["--grace=0s"]).expect(65);
    assert_eq!(
        numbers(&report.json["topics"][0]),
        [[25, 0, 1, 1, 0, 0], [0, 0, 0, 0, 0, 25]]
    );
}

#[test]
fn an_audit_with_nothing_new_leaves_the_ledger_alone_and_still_reveals_later_records_as_late() {
    let broker = broker_with(&[]);
    let state = broker.folder().join("state");
    let audit_at = |minute: i64| {
        let time = jiff::Timestamp::from_millisecond(*PAST_MS + minute * 60_000).unwrap();
        let mut audit = logferry();
        audit
            .args([
                "audit",
                "t",
                "--json",
                "--brokers",
                &broker.address,
                "--state",
            ])
            .arg(&state);
        Loaded::from(
            at_time(&time.strftime("%F %T UTC").to_string(), &audit)
                .output()
                .unwrap(),
        )
    };
    Server::new(&broker, "web/1").send_and_count(*PAST_MS, 1..=2);
    audit_at(5).expect(76);
    let ledger = files_below(&state)
        .into_iter()
        .find(|file| file.ends_with("topics/t"))
        .unwrap();
    let before = fs::read(&ledger).unwrap();
    // The window's deadline, at minute 15, lies between these audits.
    audit_at(12).expect(76);
    audit_at(30).expect(0);
    assert_eq!(fs::read(&ledger).unwrap(), before);

    Server::new(&broker, "slow/1").send_and_count(*PAST_MS, 1..=1);
    for minute in [40, 41, 42] {
        assert_eq!(
            findings(&audit_at(minute).expect(0)),
            ["late source 1 slow:[[1,1]]"]
        );
    }
}

#[test]
fn the_state_of_version_2_still_opens() {
    let broker = OurBroker::start();
    let state = broker.folder().join("state");
    copy_directory(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/samples/audit-2"),
        &state,
    );
    let mut audit = logferry();
    audit
        .args([
            "audit",
            "t",
            "--json",
            "--windows",
            "--brokers",
            &broker.address,
            "--state",
        ])
        .arg(&state);
    let report = Loaded::from(at_time("2026-12-29 23:00 UTC", &audit).output().unwrap());
    let windows = report.json["topics"][0]["windows"].as_array().unwrap();
    let present: Vec<_> = windows.iter().map(|window| numbers(window)[0][0]).collect();
    assert_eq!(present, [2; 12]);
}

#[test]
fn a_gap_beside_an_empty_count_stays_in_its_hour() {
    let broker = broker_with(&[]);
    let (job, web) = (job(&broker, ""), Server::new(&broker, "web/1"));
    let hour = |number: i64| *PAST_MS + number * HOUR_MS;
    web.send_and_count(hour(3), 1..=2);
    web.send_and_count(hour(1), 3..=4);
    web.count(hour(3) + WINDOW_MS, RangeInclusive::new(5, 4));
    web.send_and_count(hour(0), 7..=7);
    let from = jiff::Timestamp::from_millisecond(hour(2))
        .unwrap()
        .to_string();
    job.load().expect(0);
    assert_eq!(
        findings(&audit(&job, &["--from", &from]).expect(65)),
        ["gap source 2 web:[[5,6]]"]
    );
}

#[test]
fn a_lost_file_is_noticed_once_when_the_next_hour_settles() {
    let broker = broker_with(&[]);
    let job = settled_job(&broker);
    fs::remove_file(stored_hours(&job)).unwrap();
    Server::new(&broker, "web/1").send_and_count(*PAST_MS + 2 * HOUR_MS, 25..=26);
    job.load().expect(0);
    let problems = &audit(&job, &[]).expect(69).json["problems"];
    assert_eq!(problems.as_array().unwrap().len(), 1, "{problems}");
    assert_eq!(audit(&job, &[]).expect(0).json["produced"], 26);
}
