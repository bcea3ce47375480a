//! `logferry restore`: a raw dataset back into a topic.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use serde_json::{Value, json};

use crate::harness::{
    Job, Loaded, OurBroker, assert_success, create_topic, files_below, logferry, now_ms, pause,
    produce, spawn,
};
use crate::rng::Rng;

pub(crate) const RAW: &str = "# inferred\n[grouping]\n[limits]\nmax_rejected_percent = 100\n[records]\nformat = 'raw'\nbad_records = 'reject'\ntombstones = 'write'\n";
const HOUR_MS: i64 = 3_600_000;

/// Commits records of every shape to three partitions, in no order of time, and aborts some more.
#[tokio::main(flavor = "current_thread")]
async fn produce_mixed(brokers: &str, count: u64, value_bytes: usize) {
    let (client, mut random) = (
        Client::connect(ClientConfig::new(brokers)).await.unwrap(),
        Rng(count),
    );
    for (count, commits) in [(count, true), (9, false)] {
        let transaction = client
            .transaction("mixed", Duration::from_secs(60), ProducerConfig::default())
            .await
            .unwrap();
        for n in 0..count {
            let mut record = ProducerRecord::new("t".parse().unwrap(), format!("{n:value_bytes$}"));
            record.partition = Some(random.pick(&[0, 1, 2]));
            record.timestamp_ms = Some(
                now_ms()
                    - random.pick(&[0, 1, 2, 3, 9_000]) * HOUR_MS
                    - random.below(1_000).cast_signed(),
            );
            record.key = random.pick(&[None, Some(""), Some("k")]).map(Into::into);
            if random.chance(20) {
                record.value = random.pick(&[None, Some("")]).map(Into::into);
            }
            record.headers.extend((0..random.below(3)).map(|_| {
                (
                    "h".to_owned(),
                    random.pick(&[None, Some(""), Some("v")]).map(Into::into),
                )
            }));
            drop(transaction.producer().send(record).await.unwrap());
        }
        transaction.producer().flush().await.unwrap();
        if commits {
            transaction.commit().await.unwrap();
        } else {
            transaction.abort().await.unwrap();
        }
    }
    // The next producer waits for the markers.
    client
        .transaction("mixed", Duration::from_secs(60), ProducerConfig::default())
        .await
        .unwrap();
}

/// Returns the committed records as kcat sees them, by partition.
fn records(brokers: &str, topic: &str, has_offsets: bool) -> Vec<String> {
    let format = format!(
        "%p %T %K %k %S [%h] {} %s\n",
        if has_offsets { "%o" } else { "" }
    );
    let output = Command::new("timeout")
        .args([
            "60", "kcat", "-Ceq", "-b", brokers, "-t", topic, "-f", &format,
        ])
        .output()
        .unwrap();
    assert_success(&output);
    let mut lines = Vec::from_iter(
        String::from_utf8(output.stdout)
            .unwrap()
            .lines()
            .map(str::to_owned),
    );
    lines.sort_by_key(|line| line.chars().next());
    lines
}

/// Loads three runs of a topic whose fourth partition is empty.
fn backup(more: &str, count: u64, value_bytes: usize) -> (OurBroker, Job) {
    let broker = OurBroker::start();
    broker.create_topic("t", 4, &["retention.ms=-1"]);
    let job = Job::new(&broker.address, "t", &[RAW, more].concat());
    for _ in 0..3 {
        produce_mixed(&broker.address, count, value_bytes);
        job.load().expect(0);
    }
    (broker, job)
}

/// Kills each attempt at or shortly after its first append, and returns the report of the last.
fn restore_through_kills(job: &Job, kills: u64, options: &[&str]) -> Value {
    for kill in 0..kills {
        let mut command = job.command("restore");
        command
            .args(options)
            .arg("--rate=100kB")
            .env("LOGFERRY_LOG", "mirror=debug");
        let mut child = spawn(command);
        let mut log =
            std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
        let mut printed = String::new();
        while !printed.contains("appending") {
            let Some(line) = log.next() else {
                panic!("attempt {kill} has ended before its first append:\n{printed}");
            };
            printed += &(line.unwrap() + "\n");
        }
        pause(Duration::from_millis(kill * kill / 4));
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().code(), None);
    }
    job.run("restore", options).expect(0).json
}

#[test]
fn a_destroyed_cluster_returns_through_20_kills_and_its_job_continues() {
    let (old, job) = backup("", 2_000, 1_500);
    let (before, new) = (records(&old.address, "t", true), OurBroker::start());
    job.edit(&old.address, &new.address);
    drop(old);
    let report = restore_through_kills(&job, 20, &[]);
    assert!((1..6_000).contains(&report["records"].as_u64().unwrap()));
    assert!(before.len() == 6_000 && records(&new.address, "t", true) == before);
    produce_mixed(&new.address, 100, 1);
    assert_eq!(
        job.run("restore", &[]).expect(0).json["records"],
        Value::Null
    );
    job.edit(
        "[source]",
        &format!(
            "[source]\ncontinues_cluster = {}",
            report["continues_cluster"]
        ),
    );
    for job in [job, Job::new(&new.address, "t", RAW)] {
        job.load().expect(0);
        assert_eq!(
            job.rows() + job.verify()["counts"]["rejected"].as_u64().unwrap(),
            6_100
        );
    }
}

#[test]
fn apache_kafka_gets_each_record_once_in_order_and_keeps_other_records_apart() {
    let (old, job) = backup("", 2_000, 1_500);
    let (kafka, topic) = (
        test_support::kafka().bootstrap(),
        test_support::random_topic("restored"),
    );
    create_topic(kafka, &topic, 1, &[]);
    let options = ["-b", kafka, "--into", &topic];
    restore_through_kills(&job, 20, &options);
    assert_eq!(job.run("restore", &options).expect(0).json["records"], 0);
    assert!(records(kafka, &topic, false) == records(&old.address, "t", false));
    assert_success(&produce(kafka, &topic, &[], &["other".to_owned()]));
    old.add(&["later"]);
    job.load().expect(0);
    job.run("restore", &options)
        .expect(2)
        .says(&["producers have written"]);
}

#[test]
fn a_merged_table_beyond_the_memory_returns_into_its_own_cluster() {
    let (broker, job) = backup(
        "[iceberg]\nmin_age = '0s'\n[engine]\nmemory = '64MiB'\n",
        400,
        40_000,
    );
    job.edit("[grouping]", "[grouping]\nmax_past = '999d'");
    job.run("retry", &[]).expect(0);
    assert_ne!(job.run("maintain", &[]).expect(0).json["merged_files"], 0);
    let before = records(&broker.address, "t", true);
    job.run("restore", &[])
        .expect(2)
        .says(&["exists", "--into"]);
    assert_success(&broker.topics(&["delete", "t"]));
    job.run("restore", &["--compression=lz4"]).expect(0);
    assert!(records(&broker.address, "t", true) == before);
    broker.add(&["later"]);
    job.load().expect(0);
    assert_eq!(job.rows(), 1_201);
}

#[test]
fn a_range_of_time_goes_into_a_copy_that_no_other_range_continues() {
    let (broker, job) = backup("", 50, 1);
    let times = now_ms() - 5 * HOUR_MS / 2..now_ms() - HOUR_MS / 2;
    let [from, to] = [times.start, times.end]
        .map(|ms| jiff::Timestamp::from_millisecond(ms).unwrap().to_string());
    job.run("restore", &["--into=copy", "--from", &from, "--to", &to])
        .expect(0);
    let mut expected = records(&broker.address, "t", true);
    expected.retain(|line| times.contains(&line.split(' ').nth(1).unwrap().parse().unwrap()));
    assert!(expected.len() > 20);
    assert_eq!(records(&broker.address, "copy", true), expected);
    job.run("restore", &["--into=copy", "--from", &from])
        .expect(2)
        .says(&["not from this restore"]);
}

#[test]
fn a_dataset_that_is_no_full_copy_is_refused_by_what_it_lacks() {
    let broker = OurBroker::holding(&[r#"{"n":1,"mail":"m"}"#]);
    broker.add_keyed(0, &["k|"]);
    for (from, to, cause) in [
        ("'raw'", "'json'", "decodes its records"),
        ("'write'", "'skip'", "skipped tombstones"),
        ("'write'", "'write'\nheaders = false", "lacks the headers"),
        (
            "'write'",
            "'write'\nfilter = [{record_time = {to = '2000-01-01T00:00:00Z'}}]",
            "a filter",
        ),
        (
            "'raw'\nbad_records = 'reject'\ntombstones = 'write'",
            "'json'\ntombstones = 'skip'\n[privacy]\nmask = ['mail']\nsecret_env = 'SECRET'",
            "decodes and masks",
        ),
    ] {
        let mut job = Job::new(&broker.address, "t", &RAW.replace(from, to));
        job.set("SECRET", &"s".repeat(32));
        job.load().expect(0);
        job.run("restore", &["--into=copy"])
            .expect(2)
            .says(&[cause]);
    }
    let job = Job::from_init(&broker.address, "t", &["--format=raw"]);
    job.load().expect(0);
    assert_eq!(
        job.run("restore", &["--into=copy"]).expect(0).json["records"],
        2
    );
    assert_success(&broker.topics(&["delete", "t"]));
    broker.create_topic("t", 1, &[]);
    broker.add(&["new"]);
    job.load_with(&["--accept-gap"]).expect(0);
    job.run("restore", &["--into=new"]).expect(2).says(&[
        "loaded again",
        "--from-run 2",
        "--to-run 1",
    ]);
    assert_eq!(
        job.run("restore", &["--into=old", "--to-run=1"])
            .expect(0)
            .json["records"],
        2
    );
    assert_eq!(
        job.run("restore", &["--into=new", "--from-run=2"])
            .expect(0)
            .json["records"],
        1
    );
}

#[test]
fn pruned_records_are_counted_and_a_damaged_file_stops_until_it_is_back() {
    let (broker, job) = backup("", 50, 1);
    job.run("prune", &["--keep-runs=2", "--execute"]).expect(0);
    let files = files_below(&Path::new(&job.dataset).join("run=000003"));
    let file = files
        .iter()
        .find(|file| file.to_str().unwrap().contains("hour="))
        .unwrap();
    let bytes = fs::read(file).unwrap();
    fs::write(file, [b"X", &bytes[1..]].concat()).unwrap();
    job.run("restore", &["--into=copy"])
        .expect(65)
        .says(&["missing or damaged"]);
    job.run("restore", &["--into=copy", "--dry-run"]).expect(65);
    let promote = ["mirror", "promote", "copy", "-b", &broker.address];
    Loaded::from(logferry().args(promote).output().unwrap())
        .expect(2)
        .says(&["partly restored"]);
    fs::write(file, bytes).unwrap();
    assert_eq!(
        job.run("restore", &["--into=copy"]).expect(0).json["removed_records"],
        50
    );
    assert_eq!(records(&broker.address, "copy", true).len(), 100);
}

#[test]
fn a_topic_with_only_some_runs_is_not_taken_for_complete() {
    let (broker, job) = backup("", 10, 1);
    for part in ["--from-run=2", "--to-run=2"] {
        assert_success(&broker.topics(&["delete", "t"]));
        for records in [json!(20), Value::Null] {
            assert_eq!(
                job.run("restore", &[part]).expect(0).json["records"],
                records
            );
        }
        job.run("restore", &[])
            .expect(2)
            .says(&["not from this restore"]);
    }
}
