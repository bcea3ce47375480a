//! Counts requests, and their longest chain, in a proxy that delays each of them. `--nocapture` shows the counts.

use std::fs;
use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use loader_dataset::envelope;
use loader_dataset::manifest::Manifest;
use test_support::{DelayProxy, Kafka, KafkaOptions, RequestCounts, hdfs, wait_until};

use crate::harness::{
    Job, OurBroker, assert_has, assert_success, create_topic, events, logferry, now_ms, spawn,
};
use crate::rng::Rng;

const PARTITIONS: i32 = 1_000;

/// The delay is long, so that requests which leave together also overlap on a busy machine.
fn distant(server: &str) -> DelayProxy {
    DelayProxy::start(server, Duration::from_millis(200)).unwrap()
}

/// Runs a command that must succeed, and returns its requests and its output.
#[track_caller]
fn count(what: &str, proxy: &DelayProxy, command: &mut Command) -> (RequestCounts, String) {
    proxy.take_counts();
    let (output, counts) = (command.output().unwrap(), proxy.take_counts());
    assert_success(&output);
    println!("{what}: {counts:?}");
    (counts, String::from_utf8(output.stdout).unwrap())
}

fn spread(brokers: &str, numbers: Range<u64>) {
    produce_batches(brokers, &events(numbers.start, numbers.end, 10_000), 10);
}

/// Sends the next `count` lines to each partition.
#[tokio::main]
async fn produce_batches(brokers: &str, lines: &[String], count: usize) {
    let client = Client::connect(ClientConfig::new(brokers)).await.unwrap();
    let producer = client.producer(ProducerConfig::default()).unwrap();
    for (partition, lines) in (0..).zip(lines.chunks(count)) {
        for line in lines {
            let record = ProducerRecord::new("t".parse().unwrap(), line.clone());
            drop(
                producer
                    .send(record.with_partition(partition))
                    .await
                    .unwrap(),
            );
        }
    }
    producer.close().await.unwrap();
}

fn a_thousand_partitions_share_their_requests(brokers: &str) {
    create_topic(brokers, "t", PARTITIONS, &[]);
    let proxy = distant(brokers);
    let job = Job::new(
        &proxy.address(),
        "t",
        "# inferred\n[audit]\nallow_unmarked = true\n",
    );
    let in_few = |what, command: &mut Command| {
        let (counts, output) = count(what, &proxy, command);
        assert!(
            counts.in_sequence <= 40 && counts.total <= 80,
            "{what}: {counts:?}"
        );
        output
    };
    spread(brokers, 0..10_000);
    in_few("first load", &mut job.load_command(&[]));
    spread(brokers, 10_000..20_000);
    in_few("status", &mut job.command("status"));
    assert_has(
        &in_few(
            "sql",
            &mut job.sql(&[], "select count(distinct n) from job"),
        ),
        "20000",
    );
    in_few("later load", &mut job.load_command(&[]));
    assert!(
        count("idle load", &proxy, &mut job.load_command(&[]))
            .0
            .total
            <= 40
    );
    job.prove(20_000, "after both loads");
    for (more, lines) in [(&[][..], 20_000), (&["--last", "3000"], 3_000)] {
        assert_eq!(
            in_few(
                "cat",
                logferry()
                    .args(["cat", "t", "-b", &proxy.address()])
                    .args(more)
            )
            .lines()
            .count(),
            lines
        );
    }
    let (report, counts) = (job.command("audit").output().unwrap(), proxy.take_counts());
    println!("audit: {counts:?}");
    assert_has(
        &String::from_utf8_lossy(&report.stdout),
        "20000 records counted",
    );
    assert!(counts.total <= 40, "{counts:?}");

    // A position with another partition's record is that of a log in which only this record was replaced.
    let path = format!("{}/run=000002/_manifest.json", job.dataset);
    let run: Manifest = envelope::decode(&fs::read(&path).unwrap()).unwrap();
    for partition in [0, 617, 999] {
        let mut changed = run.clone();
        changed.partitions[partition].last_record = run.partitions[1].last_record;
        fs::write(&path, envelope::encode(&changed).unwrap()).unwrap();
        job.load().expect(66).says(&[&format!("t-{partition}")]);
    }
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_partitions_of_our_broker_share_requests() {
    a_thousand_partitions_share_their_requests(&OurBroker::start().address);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_partitions_of_apache_kafka_share_requests() {
    a_thousand_partitions_share_their_requests(
        Kafka::start(&KafkaOptions::default()).unwrap().bootstrap(),
    );
}

#[test]
fn partitions_with_a_large_batch_after_a_small_one_share_their_requests() {
    let broker = OurBroker::start();
    create_topic(&broker.address, "t", 200, &[]);
    let mut rng = Rng(1);
    for words in [1, 2_000] {
        let line = String::from_iter((0..words).map(|_| rng.next().to_string()));
        produce_batches(&broker.address, &vec![line; 200], 1);
    }
    let proxy = DelayProxy::start(&broker.address, Duration::ZERO).unwrap();
    let (counts, output) = count(
        "uneven batches",
        &proxy,
        logferry().args(["cat", "t", "-b", &proxy.address()]),
    );
    assert_eq!(output.lines().count(), 400);
    assert!(counts.total <= 40, "{counts:?}");
}

#[test]
fn the_fetches_of_a_load_and_a_mirror_grow_with_the_delay() {
    let broker = OurBroker::holding(&vec!["x".repeat(10_000); 10_000]);
    let proxy = distant(&broker.address);
    let job = Job::new(
        &proxy.address(),
        "t",
        "# inferred\n[grouping]\n[records]\nformat = 'raw'\n[engine]\nthreads = 32\n",
    );
    let (counts, _) = count(
        "100 MB of one partition",
        &proxy,
        &mut job.load_command(&[]),
    );
    assert!(counts.total <= 40, "{counts:?}");
    assert_eq!(job.rows(), 10_000);

    let (target, file) = (OurBroker::start(), job.dir.path().join("mirror.toml"));
    fs::write(
        &file,
        format!(
            "target.brokers = ['{}']\nmirror = [{{ brokers = ['{}'], topics = ['t'] }}]",
            target.address,
            proxy.address()
        ),
    )
    .unwrap();
    let mut mirror = logferry();
    mirror.arg("mirror").arg(file);
    let mut mirror = spawn(mirror);
    let copied = wait_until(Duration::from_secs(120), || {
        let last = logferry()
            .args([
                "cat",
                "t",
                "--last",
                "1",
                "--output",
                "json",
                "-b",
                &target.address,
            ])
            .output()
            .unwrap();
        String::from_utf8_lossy(&last.stdout).contains("\"offset\":9999")
    });
    mirror.kill().and_then(|()| mirror.wait()).unwrap();
    copied.unwrap();
    let counts = proxy.take_counts();
    println!("its mirror: {counts:?}");
    assert!(counts.in_sequence <= 70, "{counts:?}");
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_hundreds_of_files_of_late_events_take_few_namenode_calls_in_sequence() {
    let (broker, proxy) = (OurBroker::start(), distant(&hdfs().address()));
    broker.create_topic("t", 4, &[]);
    let mut job = Job::on_hdfs(
        &broker.address,
        "t",
        "[limits]\ntask_bytes = '1MiB'\n[engine]\nthreads = 2\n",
    );
    broker.produce("t", 0, &events(0, 1, 1));
    job.load().expect(0);
    let (mut rng, now_ms, mut files) = (Rng(1), now_ms(), std::collections::BTreeSet::new());
    for partition in 0..4 {
        let lines = (0..16_000).map(|n| {
            let hours_late = if n % 100 == 0 { rng.below(167) } else { 0 };
            files.insert((partition, hours_late));
            format!(
                r#"{{"n":{n},"ts":{}}}"#,
                now_ms - hours_late.cast_signed() * 3_600_000
            )
        });
        broker.produce("t", partition, &Vec::from_iter(lines));
    }
    job.edit(&hdfs().address(), &proxy.address());
    job.set(
        "HADOOP_CONF_DIR",
        hdfs()
            .conf_dir_for(&proxy.address())
            .unwrap()
            .to_str()
            .unwrap(),
    );
    let (counts, _) = count(
        &format!("{} files", files.len()),
        &proxy,
        &mut job.load_command(&[]),
    );
    assert!(counts.in_sequence <= 150, "{counts:?}");
    assert_eq!(job.status()["files"], files.len());
}

#[test]
fn status_and_check_warn_at_half_of_the_names_that_a_directory_may_have() {
    const KEY: &str = "dfs.namenode.fs-limits.max-directory-items";
    let broker = OurBroker::holding(&events(0, 3, 9));
    let mut job = Job::on_hdfs(&broker.address, "t", "");
    job.load().expect(0);
    for (limit, warns) in [("2", true), ("4", false)] {
        job.set(
            "HADOOP_CONF_DIR",
            hdfs()
                .conf_dir_with(&[(KEY, limit)])
                .unwrap()
                .to_str()
                .unwrap(),
        );
        assert_eq!(job.status()["run_limit"]["limit"] == 2, warns);
        for command in ["status", "check"] {
            assert_eq!(job.prints(command, &[]).contains(KEY), warns, "{command}");
        }
        job.watch()
            .shows(0, if warns { &["warning: run-limit"] } else { &[] });
    }
}
