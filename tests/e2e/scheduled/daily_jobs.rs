//! The next job in the chain starts when its day is whole, and reads exactly that day.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use crate::harness::{
    Job, Loaded, OurBroker, assert_success, at_time, events, list, logferry, produce, spawn, wait,
};

const HOUR_MS: i64 = 3_600_000;

fn job_in_berlin(more: &str) -> (OurBroker, Job) {
    let broker = OurBroker::start();
    broker.create_topic("t", 1, &["retention.ms=-1"]);
    let settings = format!(
        "[completeness]\ngrace = '30m'\n[grouping]\nzone = 'Europe/Berlin'\nevent_time = ['ts']\n{more}\n"
    );
    let job = Job::new(&broker.address, "t", &settings);
    (broker, job)
}

/// Produces one event for each hour from a time in UTC on.
fn add_hours(broker: &OurBroker, from: &str, hours: i64) {
    let time = format!("{from}:00Z");
    let start = time.parse::<Timestamp>().unwrap().as_millisecond();
    let event = |n| format!(r#"{{"n":{n},"name":"a","ts":{}}}"#, start + n * HOUR_MS);
    let events = Vec::from_iter((0..hours).map(event));
    assert_success(&produce(&broker.address, "t", &["--time", &time], &events));
}

fn load_at(job: &Job, utc: &str) {
    let mut load = at_time(&format!("{utc} UTC"), &job.load_command(&[]));
    Loaded::from(load.output().unwrap()).expect(0);
}

fn flags(job: &Job, day: &str) -> Vec<String> {
    list(&Path::new(&job.dataset).join(".logferry/ready").join(day))
}

fn is_whole(job: &Job, day: &str) -> bool {
    flags(job, day).contains(&"_SUCCESS".to_owned())
}

fn rows_of(job: &Job, day: &str) -> u64 {
    let rows = |line| serde_json::from_str::<Value>(line).unwrap()["rows"].as_u64();
    job.prints("files", &["--day", day, "--json"])
        .lines()
        .filter_map(rows)
        .sum()
}

#[test]
fn days_of_23_and_25_hours_are_flagged_after_their_grace_under_any_grouping() {
    let by_day = "keys = [{name = 'dt', time = '%Y-%m-%d'}]";
    let by_column = "keys = [{name = 'h', time = '%Y%m%d%H'}, {name = 'who', column = 'name'}]";
    for (keys, before, day, hours, end) in [
        ("", "2025-03-29", "2025-03-30", 23, 22),
        (by_day, "2025-10-25", "2025-10-26", 25, 23),
        (by_column, "2025-10-25", "2025-10-26", 25, 23),
    ] {
        let (broker, job) = job_in_berlin(keys);
        add_hours(&broker, &format!("{before}T00:10"), 50);
        load_at(&job, &format!("{day} {end}:29"));
        assert!(is_whole(&job, before) && !is_whole(&job, day), "{keys}");
        let until_evening = flags(&job, day);
        assert_eq!(until_evening.len() as u64, hours.min(24) - 1);
        for _ in 0..2 {
            load_at(&job, &format!("{day} {end}:31"));
            assert!(is_whole(&job, day), "{keys}");
            assert_eq!(rows_of(&job, day), hours);
            job.prints("rewind", &["--to", "1"]);
            assert_eq!(flags(&job, day), until_evening);
        }
        job.prints("prune", &["--before", day, "--execute"]);
        let pruned = job.command("files").args(["--day", before]).output();
        Loaded::from(pruned.unwrap()).expect(66).says(&["pruned"]);
    }
}

#[test]
fn a_clock_that_is_ahead_completes_no_hour_of_a_load_that_is_cut_short() {
    let (broker, job) = job_in_berlin("[limits]\nmax_offsets_per_partition = 2");
    add_hours(&broker, "2025-06-01T20:00", 1);
    add_hours(&broker, "2025-06-01T08:00", 3);
    load_at(&job, "2025-06-01 11:40");
    assert_eq!(job.status()["complete"], Value::Null);
    load_at(&job, "2025-06-01 11:45");
    assert_eq!(
        flags(&job, "2025-06-01"),
        Vec::from_iter((0..=12).map(|hour| format!("{hour:02}")))
    );
}

#[test]
fn the_day_that_retention_has_cut_is_not_flagged() {
    let (broker, job) = job_in_berlin("");
    add_hours(&broker, "2025-06-01T08:00", 48);
    crate::audit::delete_records_of(&broker.address, "t", 3);
    load_at(&job, "2025-06-03 12:00");
    assert!(!is_whole(&job, "2025-06-01") && is_whole(&job, "2025-06-02"));
}

#[test]
fn a_resumed_load_writes_the_flags_that_a_killed_one_left_out() {
    let broker = OurBroker::holding(&events(0, 5, 4));
    let job = Job::new(&broker.address, "t", "[completeness]\ngrace = '1m'\n");
    job.load_killed_at("publish.after=return(kill)");
    broker.add(&events(5, 6, 4));
    let task = job.prints("load", &["--plan-only"]);
    assert_success(
        &logferry()
            .args(["load", "task"])
            .args(task.split_whitespace())
            .output()
            .unwrap(),
    );
    job.load().expect(0);
    assert!(list(&Path::new(&job.dataset).join(".logferry/ready")).len() > 1);
}

#[test]
fn files_that_mix_days_are_not_listed_as_one_day() {
    let (broker, job) = job_in_berlin("keys = [{name = 'month', time = '%Y-%m'}]");
    add_hours(&broker, "2025-06-01T08:00", 30);
    load_at(&job, "2025-06-03 12:00");
    for (day, cause) in [
        ("2025-06-01", "mix several days"),
        ("06/01/2025", "is not a day"),
    ] {
        let listed = job.command("files").args(["--day", day]).output();
        Loaded::from(listed.unwrap()).expect(2).says(&[cause]);
    }
}

#[test]
#[ignore = "Airflow, which the test installs, runs the guide's daily job. Run: tests/long airflow"]
fn long_airflow() {
    let (broker, job) = job_in_berlin("");
    let (home, day) = (job.dir.path(), "2025-10-26");
    let guide = test_support::page("docs/guides/schedule-a-daily-job.md");
    let dag = guide
        .split("```python\n")
        .nth(1)
        .unwrap()
        .split("```")
        .next()
        .unwrap()
        .replace("/home/me/clicks", &job.dataset)
        .replace("/home/me", home.to_str().unwrap())
        .replace(
            "logferry files clicks",
            concat!(env!("CARGO_BIN_EXE_logferry"), " files job"),
        )
        .replace("./report", "cat")
        .replace("UTC", "Europe/Berlin")
        .replace("poke_interval=60", "poke_interval=1");
    fs::create_dir(home.join("dags")).unwrap();
    fs::write(home.join("dags/clicks.py"), dag).unwrap();
    let python = test_support::Python::with_packages("python-airflow", &["apache-airflow==3.4.1"])
        .unwrap()
        .command();
    let airflow = |line: &str| {
        let mut airflow = Command::new("sh");
        airflow
            .args(["-c", &format!("exec \"$0\" -u -m airflow {line} >log 2>&1")])
            .arg(python.get_program());
        airflow
            .current_dir(home)
            .env("AIRFLOW_HOME", home)
            .env("AIRFLOW__CORE__LOAD_EXAMPLES", "false");
        spawn(airflow)
    };
    let log = || fs::read_to_string(home.join("log")).unwrap();
    let patience = Duration::from_secs(120);
    assert!(
        wait(airflow("db migrate"), patience).status.success(),
        "{}",
        log()
    );

    add_hours(&broker, "2025-10-25T12:10", 24);
    load_at(&job, "2025-10-26 12:00");
    let run = airflow("dags test daily_clicks 2025-10-27T00:00:00+01:00");
    let has_waited =
        test_support::wait_until(patience, || log().matches("return code 1").count() > 1);
    let listing = home.join(format!("{day}.txt"));
    let was_early = listing.try_exists().unwrap();
    add_hours(&broker, "2025-10-26T12:10", 12);
    load_at(&job, "2025-10-26 23:40");
    assert!(
        wait(run, patience).status.success() && has_waited.is_ok() && !was_early,
        "{}",
        log()
    );
    let read = fs::read_to_string(listing).unwrap();
    assert_eq!(read, job.prints("files", &["--day", day]));
    assert!(read.lines().all(|file| file.contains(&format!("dt={day}"))));
    assert_eq!(rows_of(&job, day), 25);
}

#[test]
fn a_first_day_is_flagged_only_if_the_dataset_has_its_beginning() {
    for expired in [0, 1] {
        let (broker, job) = job_in_berlin("");
        add_hours(&broker, "2026-11-10T10:00", 3);
        crate::audit::delete_records_of(&broker.address, "t", expired);
        for time in ["2026-11-10 15:00 UTC", "2026-11-12 01:00 UTC"] {
            assert_success(&at_time(time, &job.load_command(&[])).output().unwrap());
        }
        let is_ready = |day| {
            fs::exists(format!(
                "{}/.logferry/ready/2026-11-{day}/_SUCCESS",
                job.dataset
            ))
            .unwrap()
        };
        assert_eq!([is_ready(10), is_ready(11)], [expired == 0, true]);
    }
}
