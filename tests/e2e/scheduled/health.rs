//! One verdict: in `status`, in its JSON and its page, and in the metrics.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{
    Job, OurBroker, assert_has, assert_success, at_time, events, files_below, logferry, now_ms,
    produce,
};

const MARKUP: &str = "<img src=x>\u{1b}[31m";

/// Returns the exit code and the standard output.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

fn names(problems: &Value) -> Vec<String> {
    let name = |problem: &Value| problem["name"].as_str().unwrap().to_owned();
    problems.as_array().unwrap().iter().map(name).collect()
}

/// A job with limits and a metrics file, whose commands run at a chosen time.
struct Watched {
    job: Job,
    metrics: PathBuf,
    time: String,
}

impl Watched {
    fn new(broker: &OurBroker, more: &str) -> Self {
        let job = Job::new(
            &broker.address,
            "t",
            &format!("{more}[metrics]\n[health]\nmax_age = '2h'\n"),
        );
        let metrics = job.dir.path().join("load.prom");
        job.edit("[metrics]", &format!("[metrics]\nfile = {metrics:?}"));
        let time = "now".to_owned();
        Self { job, metrics, time }
    }

    fn at_hour(&mut self, hour: u32) -> &Self {
        self.time = format!("+{hour} hours");
        self
    }

    /// Loads, and checks that the metrics and `status` have these critical problems.
    #[track_caller]
    fn load(&self, exit: i32, expected: &[&str]) {
        assert_eq!(
            run(&mut at_time(&self.time, &self.job.load_command(&[]))).0,
            exit
        );
        let gauges = fs::read_to_string(&self.metrics).unwrap();
        let critical = gauges.lines().filter_map(|line| {
            line.split_once("name=\"")?
                .1
                .strip_suffix("\",severity=\"critical\"} 1")
        });
        assert_eq!(Vec::from_iter(critical), expected, "{gauges}");
        self.shows(expected);
    }

    #[track_caller]
    fn shows(&self, expected: &[&str]) {
        let status = |more: &[&str]| {
            run(&mut at_time(
                &self.time,
                self.job.command("status").args(more),
            ))
        };
        let (code, verdict) = if expected.is_empty() {
            (0, "OK: ")
        } else {
            (2, "CRITICAL: ")
        };
        let (text, json) = (status(&[]), status(&["--json"]));
        assert_eq!(
            (text.0, json.0, text.1.starts_with(verdict)),
            (code, code, true),
            "{}",
            text.1
        );

        let json: Value = serde_json::from_str(&json.1).unwrap();
        assert_eq!(names(&json["problems"]), expected);
        for name in expected {
            assert_has(&text.1, &format!("[{name}]"));
            assert_has(
                test_support::page("docs/reference/problems.md"),
                &format!("`{name}`"),
            );
        }
    }
}

#[test]
fn a_dead_schedule_and_a_dead_producer_are_told_apart() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let mut watched = Watched::new(&broker, "");
    watched.job.edit("max_age", "max_silence = '4h'\nmax_age");
    watched.load(0, &[]);

    watched.at_hour(3).shows(&["load-overdue"]);
    watched.load(0, &[]);
    watched.at_hour(5).load(0, &["topic-silent"]);
    broker.add(&events(3, 4, 10));
    watched.shows(&[]);
    watched.load(0, &[]);
}

#[test]
fn loads_that_succeed_but_never_catch_up_fall_behind() {
    let broker = OurBroker::holding(&events(0, 9, 10));
    let mut watched = Watched::new(&broker, "[limits]\nmax_offsets_per_partition = 1\n");
    watched.load(0, &[]);
    assert_has(
        &fs::read_to_string(&watched.metrics).unwrap(),
        "dataset\"} 8\n",
    );
    watched.at_hour(3).load(0, &["falling-behind"]);

    // Newer records that still wait are no problem yet.
    broker.add(&events(9, 30, 10));
    watched.job.edit("partition = 1", "partition = 7");
    watched.load(0, &[]);
}

#[test]
fn a_failed_maintenance_and_a_failed_hook_last_until_they_are_mended() {
    let broker = OurBroker::holding(&events(0, 3, 100));
    let watched = Watched::new(
        &broker,
        "[iceberg]\nmaintain_runs = 1\nmin_age = '0s'\n[hooks]\non_success = 'true'\n",
    );
    watched.load(0, &[]);

    let mut files = files_below(watched.job.dataset.as_ref()).into_iter();
    let file = files
        .find(|file| file.extension().is_some_and(|end| end == "parquet"))
        .unwrap();
    let bytes = fs::read(&file).unwrap();
    fs::write(&file, "damaged").unwrap();
    let has_failed = (3..12).any(|n| {
        broker.add(&events(n, n + 1, 100));
        watched.job.load().code == 76
    });
    assert!(has_failed);
    watched.shows(&["maintenance-failed"]);

    fs::write(&file, bytes).unwrap();
    watched.job.prints("maintain", &[]);
    watched.shows(&[]);

    watched.job.edit("'true'", "'false'");
    watched.load(76, &["reporting-failed"]);
    watched.job.edit("'false'", "'true'");
    watched.load(0, &[]);
}

#[test]
fn an_acknowledged_alert_leaves_the_metrics_at_once() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let watched = Watched::new(&broker, "[quarantine]\n");
    watched.load(0, &[]);
    broker.add(&["not JSON"; 20]);
    watched.load(76, &["records-rejected"]);

    watched.job.prints("retry", &["--acknowledge"]);
    watched.shows(&[]);
    assert!(
        !fs::read_to_string(&watched.metrics)
            .unwrap()
            .contains("records-rejected")
    );
}

#[test]
fn verify_does_not_call_a_column_unfilled_that_only_one_run_left_empty() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    broker.add(&[json!({"n": 3, "ts": now_ms()})]);
    job.load().expect(0);

    let text = job.prints("verify", &[]);
    assert_has(&text, "\ncolumns that a whole run left empty: `name`\n");
    assert!(!text.contains("never"), "{text}");
}

#[test]
fn init_limits_the_silence_only_of_a_topic_with_a_week_of_steady_traffic() {
    let broker = OurBroker::start();
    for (topic, hours, pause, is_steady) in [
        ("steady", 200, 0..0, true),
        ("young", 72, 0..0, false),
        ("weekend", 200, 60..108, false),
        ("stopped", 200, 0..12, false),
    ] {
        // The two partitions take turns, and neither is steady by itself.
        broker.create_topic(topic, 2, &["retention.ms=-1"]);
        for partition in 0..2 {
            let ages = (0..hours).rev().filter(|age| !pause.contains(age));
            let own = ages.filter(|age| age / 12 % 2 == partition);
            let lines = own.map(|age| json!({"ts": now_ms() - age * 3_600_000}).to_string());
            let flags = [
                "--format=json",
                "--timestamp=ts",
                &format!("--partition={partition}"),
            ];
            assert_success(&produce(
                &broker.address,
                topic,
                &flags,
                &Vec::from_iter(lines),
            ));
        }

        let job = Job::from_init(&broker.address, topic, &[]);
        let limits = loader_job::Job::open(&job.file).unwrap().config.health;
        assert_eq!(limits.unwrap().max_silence.is_some(), is_steady, "{topic}");
    }
}

/// Returns the page's elements as Chromium has parsed them.
fn in_browser(page: &Path) -> String {
    let profile = TempDir::new().unwrap();
    let mut chromium = Command::new("chromium");
    chromium.args([
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--no-proxy-server",
        "--dump-dom",
    ]);
    chromium.args([
        "--disable-background-networking",
        "--disable-component-update",
        "--host-resolver-rules=MAP * ~NOTFOUND",
    ]);
    chromium.arg(format!("--user-data-dir={}", profile.path().display()));
    let output = chromium
        .arg(format!("file://{}", page.display()))
        .output()
        .unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn a_directory_shows_the_worst_first_and_no_job_hides_another() {
    let (broker, directory) = (
        OurBroker::holding(&events(0, 3, 10)),
        TempDir::new().unwrap(),
    );
    let jobs = ["fine", "far", "stuck"].map(|name| {
        let job = Job::new(&broker.address, "t", "[hooks]\n");
        job.load().expect(0);
        (name, job)
    });
    let [(_, fine), (_, far), (_, stuck)] = &jobs;
    broker.add(&events(3, 5, 10));
    fine.load().expect(0);
    broker.add(&["not JSON"]);
    stuck.load().expect(65);
    far.edit(&broker.address, "127.0.0.1:1");
    far.edit("[source]", "[source]\nretry_deadline = '1s'");
    for note in ["backlog", "failed-reporting"] {
        fs::write(format!("{}/.logferry/{note}", fine.dataset), "damaged").unwrap();
    }

    let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
    for (name, job) in &jobs {
        write(
            &format!("{name}.toml"),
            &fs::read_to_string(&job.file).unwrap(),
        );
    }
    write(&format!("{MARKUP}.toml"), "[source");
    write("broker.toml", "[broker]");

    let page = directory.path().join("status.html");
    let status = |more: &str| run(logferry().arg("status").arg(directory.path()).arg(more));
    let (code, text) = status(&format!("--html={}", page.display()));
    let lines = Vec::from_iter(text.lines());
    assert_eq!(
        (code, lines[0]),
        (
            2,
            "CRITICAL: 2 critical problems and 1 warning in 3 datasets of 4 jobs"
        ),
        "{text}"
    );
    for (line, (start, end)) in lines[2..].iter().zip([
        (r"CRITICAL  <img src=x>\u{1b}[31m", "job-invalid"),
        ("CRITICAL  stuck", "load-failed"),
        ("WARNING   far", "lag-unknown"),
        ("OK        fine", ""),
    ]) {
        assert!(line.starts_with(start) && line.ends_with(end), "{text}");
    }
    assert_has(
        &text,
        &format!("`logferry load {}/stuck.toml`", directory.path().display()),
    );

    let shown = in_browser(&page);
    assert_has(&shown, "<td>&lt;img src=x&gt;");
    assert_has(&shown, "aria-label=\"2 loads of up to 3 rows\"");
    assert!(
        !shown.contains("<img") && !text.contains('\u{1b}'),
        "{shown}"
    );

    fs::remove_file(directory.path().join("far.toml")).unwrap();
    let rows = status("--json").1;
    let rows = Vec::from_iter(
        rows.lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap()),
    );
    assert_eq!(names(&rows[1]["problems"]), ["load-failed"]);
    assert!(
        rows[2]["lag"] == 1 && rows[2]["rows_per_hour"].as_u64() > Some(0),
        "{rows:?}"
    );
}
