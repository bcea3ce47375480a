//! The commands and settings for running loads unattended.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::{
    Job, Loaded, OurBroker, assert_has, assert_success, events, files_below, list, logferry, spawn,
    wait,
};
use crate::load::many_topics::json_lines;

/// Runs a command, and returns its exit code and standard output.
fn run(job: &Job, command: &str, more: &[&str]) -> (i32, String) {
    let output = job.command(command).args(more).output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Returns the value of the first sample of a gauge.
pub(crate) fn gauge(file: &Path, name: &str) -> f64 {
    let text = fs::read_to_string(file).unwrap();
    let line = text
        .lines()
        .find(|line| line.starts_with(&format!("{name}{{")));
    line.unwrap_or_else(|| panic!("no {name} in {text}"))
        .rsplit(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap()
}

#[test]
fn history_and_files_follow_prunes_and_rewinds() {
    let broker = OurBroker::holding(&events(0, 1, 1));
    let job = Job::new(&broker.address, "t", "");
    job.load().expect(0);
    for run in 1..4 {
        broker.add(&events(run * 10, run * 11, 1));
        job.load().expect(0);
    }
    job.prints("rewind", &["--to", "3"]);
    job.load().expect(0);
    job.prints("prune", &["--keep-runs", "3"]);

    let runs = json_lines(&job, "history", &[]).1;
    let runs: Vec<Value> = runs
        .iter()
        .map(|run| json!([run["state"], run["counts"]["rows"], run["rewind_to"]]))
        .collect();
    let expected = json!([
        ["pruned", 1, null],
        ["published", 1, null],
        ["published", 2, null],
        ["rewound", 3, null],
        ["published", 0, 3],
        ["published", 3, null]
    ]);
    assert_eq!(Value::from(runs), expected);
    let text = job.prints("history", &["--last", "3"]);
    assert_eq!(text.lines().count(), 5, "{text}");
    assert_has(&text, "0 rejected; rewound");
    assert_has(&text, "\n  total of the last 3 runs: 3 rows in ");

    let mut present: Vec<_> = files_below(Path::new(&job.dataset))
        .iter()
        .map(|file| format!("file://{}", file.display()))
        .collect();
    present.retain(|file| file.ends_with(".parquet"));
    present.sort();
    let size = |file: &String| {
        Path::new(file.trim_start_matches("file://"))
            .metadata()
            .unwrap()
            .len()
    };
    let bytes: u64 = present.iter().map(size).sum();
    assert_eq!(
        job.prints("history", &[]).lines().last().unwrap(),
        format!("  total: 6 rows in {bytes} bytes")
    );
    assert_eq!(
        job.prints("files", &[]).lines().collect::<Vec<_>>(),
        present
    );
    assert_eq!(
        job.prints("files", &["--since-run", "3"])
            .lines()
            .collect::<Vec<_>>(),
        present[3..]
    );
    assert_eq!(
        run(&job, "files", &["--since-run", "6"]),
        (0, String::new())
    );
    for (since, code) in [("0", 66), ("4", 66), ("7", 2)] {
        assert_eq!(
            run(&job, "files", &["--since-run", since]),
            (code, String::new()),
            "{since}"
        );
    }
}

#[test]
fn hooks_and_metrics_tell_of_success_and_failure() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let mut job = Job::new(
        &broker.address,
        "t",
        "[hooks]\non_success = 'cat >$OUT; echo $LOAD_PUBLISHED of $LOAD_JOB'\n\
         on_failure = 'echo \"$LOAD_EXIT $LOAD_ERROR\" >$OUT'\n[metrics]\nfile = 'METRICS'\n",
    );
    let (out, metrics) = (job.dir.path().join("out"), job.dir.path().join("job.prom"));
    job.set("OUT", out.to_str().unwrap());
    job.edit("METRICS", metrics.to_str().unwrap());

    let load = job.load().expect(0);
    assert_eq!((load.rows(), load.stderr.as_str()), (3, "1 of job\n"));
    let told: Value = serde_json::from_slice(&fs::read(&out).unwrap()).unwrap();
    assert_eq!(
        json!([told["outcome"], told["run"], told["rows"]]),
        json!(["published", 1, 3])
    );
    assert_eq!(
        ["logferry_load_exit_code", "logferry_dataset_rows"].map(|name| gauge(&metrics, name)),
        [0.0, 3.0]
    );

    let success = "logferry_dataset_last_success_timestamp_seconds";
    let time = gauge(&metrics, success).to_string();
    fs::write(
        &metrics,
        fs::read_to_string(&metrics).unwrap().replace(&time, "77"),
    )
    .unwrap();
    broker.add(&["$(touch injected)"]);
    job.load().expect(65);
    assert!(
        fs::read_to_string(&out)
            .unwrap()
            .starts_with("65 cannot convert records")
    );
    let gauges = [
        "logferry_load_exit_code",
        "logferry_dataset_rows",
        success,
        "logferry_load_last_success_timestamp_seconds",
    ];
    assert_eq!(
        gauges.map(|name| gauge(&metrics, name)),
        [65.0, 0.0, 77.0, 77.0]
    );
    assert_eq!(
        list(job.dir.path()),
        ["dataset", "job.prom", "job.toml", "out"]
    );
}

#[test]
fn a_hook_that_hangs_is_killed_with_its_children_and_the_run_stays() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(
        &broker.address,
        "t",
        "[hooks]\non_success = 'sleep 600 & sleep 600'\ntimeout = '300ms'\n",
    );
    // The output ends only when no child holds it open.
    let load = Loaded::from(wait(spawn(job.load_command(&[])), Duration::from_secs(120)));
    load.expect(76)
        .says(&["`hooks.on_success` did not end within 300ms"]);
    assert_eq!(job.rows(), 3);
    job.edit(
        "sleep 600 & sleep 600'\ntimeout = '300ms",
        "exit 3'\n[metrics]\nfile = '/nonexistent/job.prom",
    );
    job.load()
        .expect(76)
        .says(&["cannot write the metrics to /nonexistent/job.prom"]);
    assert_has(&run(&job, "check", &[]).1, "failed   metrics");
    job.edit("[metrics]\nfile", "#");
    job.load()
        .expect(76)
        .says(&["`hooks.on_success` failed (exit status: 3)"]);
}

#[test]
fn status_with_limits_is_a_monitoring_plugin() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    let verdict = |limits: &[&str], code: i32, text: &str| {
        let (found, printed) = run(&job, "status", limits);
        assert_eq!(
            (
                found,
                printed.starts_with(if code == 0 { "OK: " } else { "CRITICAL: " })
            ),
            (code, true),
            "{printed}"
        );
        assert_has(&printed, text);
    };
    verdict(&["--max-age", "1h"], 2, "there is no dataset");
    verdict(&["--max-lag", "5"], 2, "| lag=U age=U");
    job.load().expect(0);
    broker.add(&events(3, 8, 10));
    verdict(&["--max-lag", "5", "--max-age", "1h"], 0, "| lag=5 age=");
    verdict(&["--max-lag", "4"], 2, "the lag of 5 offsets is above 4");
    verdict(&["--max-age", "1ms"], 2, "is older than 1ms");
    assert_success(&broker.topics(&["delete", "t"]));
    verdict(&["--max-lag", "5"], 2, "t-0: the topic no longer exists");
    broker.create_topic("t", 1, &[]);
    broker.add(&events(0, 3, 10));
    verdict(
        &["--max-lag", "5"],
        2,
        "t-0: the log no longer continues the dataset",
    );
    job.edit(&broker.address, "no port");
    verdict(&["--max-lag", "5"], 2, "the lag is unknown");
}

#[test]
fn check_probes_hdfs_and_the_source_and_leaves_nothing() {
    let (broker, hdfs) = (OurBroker::start(), test_support::hdfs());
    broker.create_topic("t", 1, &["retention.ms=7200000"]);
    broker.add(&events(0, 3, 10));
    let mut job = Job::on_hdfs(&broker.address, "t", "");
    let parent = job.dataset.strip_prefix(&hdfs.uri()).unwrap().to_owned();
    job.edit(&job.dataset, &format!("{}/data", job.dataset));
    hdfs.dfs(&["-mkdir", &parent]).unwrap();
    hdfs.dfsadmin(&["-setQuota", "100", &parent]).unwrap();

    let printed = job.prints("check", &[]);
    for line in [
        format!("ok       namenode  {} is active", hdfs.address()),
        format!(
            "ok       write     wrote, renamed and read a file in {}\n",
            job.dataset
        ),
        format!("ok       quota     {parent} uses 1 of 100 names"),
        "warning  retention t keeps records for 2h, so an outage of more than 1h loses some"
            .to_owned(),
        "3 offsets to load; the dataset does not exist yet".to_owned(),
    ] {
        assert_has(&printed, &line);
    }
    assert_eq!(hdfs.dfs(&["-ls", &parent]).unwrap(), "");

    let fails = |job: &Job, more: &[&str], code: i32, check: &str, text: &str| {
        let (result, lines) = json_lines(job, "check", more);
        result.expect(code);
        let failed = lines
            .iter()
            .find(|line| line["result"] == "failed")
            .unwrap();
        assert_eq!(failed["check"], check, "{failed}");
        assert_has(&format!("{} {}", failed["text"], failed["remedy"]), text);
    };
    fails(
        &job,
        &["--every", "1d"],
        2,
        "retention",
        "raise the topic's retention.ms",
    );
    job.edit(
        "[grouping]",
        "[yarn]\nmapred = '/nonexistent/mapred'\n[grouping]",
    );
    fails(&job, &[], 2, "yarn", "/nonexistent/mapred version");
    job.edit("[yarn]\nmapred", "#");
    let registry = format!(
        "[records]\nformat = 'avro'\n[source.registry]\nurl = 'http://127.0.0.1:{}'\n",
        test_support::free_ports(1).unwrap()[0]
    );
    job.edit("[grouping]", &format!("{registry}[grouping]"));
    fails(&job, &[], 69, "registry", "127.0.0.1");
    job.edit(&registry, "");
    hdfs.dfsadmin(&["-setQuota", "1", &parent]).unwrap();
    fails(&job, &[], 69, "write", "quota exceeded");
    job.set("HADOOP_USER_NAME", "stranger");
    fails(&job, &[], 69, "write", "no permission");
}

#[test]
fn tasks_come_from_standard_input_and_notice_a_recreated_topic() {
    let broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    let tasks = job.dir.path().join("tasks");
    let run_tasks = || {
        let mut command = logferry();
        command
            .args(["load", "task"])
            .stdin(Stdio::from(fs::File::open(&tasks).unwrap()));
        command
            .env("mapreduce_map_memory_mb", "512")
            .env("LOGFERRY_LOG", "info");
        Loaded::from(wait(spawn(command), Duration::from_secs(120)))
    };
    fs::write(&tasks, job.prints("load", &["--create", "--plan-only"])).unwrap();
    assert_has(&run_tasks().expect(0).stderr, "memory=128.0 MiB");
    let load = job.command("load").output().unwrap();
    assert_has(
        &String::from_utf8_lossy(&load.stderr),
        "an earlier load finished 1 task",
    );
    run_tasks().expect(75).says(&["taken over or removed"]);

    broker.add(&events(3, 4, 10));
    fs::write(&tasks, job.prints("load", &["--plan-only"])).unwrap();
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    run_tasks().expect(66);
}

#[test]
fn a_task_does_not_wait_for_records_that_the_log_has_lost() {
    let mut broker = OurBroker::holding(&events(0, 3, 10));
    let job = Job::new(&broker.address, "t", "");
    job.edit("[output]", "retry_deadline = '2s'\n[output]");
    let (data, backup) = (broker.folder().join("data"), broker.folder().join("backup"));
    broker.kill();
    assert_success(
        &std::process::Command::new("cp")
            .arg("-r")
            .args([&data, &backup])
            .output()
            .unwrap(),
    );
    broker.start_without_settings();
    broker.add(&events(3, 6, 10));
    let line = job.prints("load", &["--create", "--plan-only"]);
    broker.kill();
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&backup, &data).unwrap();
    broker.start_without_settings();
    let mut task = logferry();
    task.args(["load", "task"]).args(line.split_whitespace());
    Loaded::from(wait(spawn(task), Duration::from_secs(60)))
        .expect(66)
        .says(&["truncated"]);
}
